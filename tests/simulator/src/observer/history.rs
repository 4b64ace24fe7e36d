//! Checks of the history of a key or a range, and of diffs (I32). Together, the pages of a listing hold exactly
//! the changes or differences that the log has made, in order, whichever nodes answer.

use std::cmp::Reverse;

use bytes::Bytes;
use raftkv_protocol::{
    Answer, At, Change, DiffPage, Difference, ErrorCode, Failure, HistoryCursor, HistoryPage, HistoryRequest,
    HistorySubject, KeySpan, Response,
};
use raftkv_raft::simulation::mark;

use super::{Floor, Observer};

/// Deadlines that differ by at most this are equal in a diff, in microseconds.
const DEADLINE_TOLERANCE_US: u64 = 1_000_000;

/// Listing of history in progress.
#[derive(Clone, Debug)]
pub(crate) struct HistoryListing {
    /// Request for the next page.
    pub(crate) request: HistoryRequest,
    floor: Floor,
    /// Older and newer revision of the first page, and the node that sent it.
    first: Option<(u64, u64, usize)>,
    /// Revision and key of the last item received.
    last: Option<(u64, Bytes)>,
}

impl HistoryListing {
    pub(crate) fn new(request: HistoryRequest, floor: Floor) -> HistoryListing {
        HistoryListing {
            request,
            floor,
            first: None,
            last: None,
        }
    }

    /// Returns the newest revision of the whole listing, if it is known.
    fn to(&self) -> Option<u64> {
        self.first.map(|(_, to, _)| to).or(self.request.to.map(|to| to.0))
    }

    /// Returns the state that the next page must include.
    fn must_see(&self) -> Option<Floor> {
        (self.to().is_none() && !self.request.consistency.is_local()).then_some(self.floor)
    }

    fn cursor(&self) -> Option<HistoryCursor> {
        self.request.cursor().expect("a node made it")
    }
}

/// An item that the log has. An optional one may be missing in a diff.
#[derive(Debug)]
struct Item {
    revision: u64,
    key: Bytes,
    is_optional: bool,
}

fn item((key, revision): (&Bytes, u64)) -> Item {
    Item {
        revision,
        key: key.clone(),
        is_optional: false,
    }
}

/// Checks that a page continues with the expected items, and that the last page leaves none out.
fn check_items(found: &[(u64, Bytes)], expected: &[Item], is_last: bool) -> Result<(), String> {
    let mut rest = expected.iter();
    for (revision, key) in found {
        let is_it = |item: &Item| item.revision == *revision && item.key == *key;
        let next = rest.find(|item| is_it(item) || !item.is_optional);
        if !next.is_some_and(is_it) {
            return Err(format!(
                "it has {key:?} at revision {revision}, the log has {next:?}"
            ));
        }
    }
    match rest.find(|item| is_last && !item.is_optional) {
        Some(missing) => Err(format!("it ends before {missing:?}")),
        None => Ok(()),
    }
}

impl Observer {
    /// Checks the answer to a request for a page. Returns the listing if it continues.
    pub(crate) fn history_answered(
        &mut self,
        slot: usize,
        mut listing: HistoryListing,
        response: &Response,
    ) -> Option<HistoryListing> {
        let before = listing.clone();
        let checked = match (&response.outcome, &before.request.subject) {
            (Ok(Answer::History(page)), HistorySubject::Key(key)) => {
                self.check_key_history(slot, &mut listing, key, page)
            }
            (Ok(Answer::Diff(page)), HistorySubject::Diff { .. } | HistorySubject::Changes(_)) => {
                self.check_differences(slot, &mut listing, page)
            }
            (Ok(_), _) => Err("it is of another kind".to_owned()),
            (Err(failure), _) => match self.is_final_refusal(&listing, failure) {
                Ok(false) => return Some(listing),
                checked => checked.map(|_| None),
            },
        };
        match checked {
            Ok(cursor) => {
                listing.request.cursor = Some(cursor?);
                Some(listing)
            }
            Err(what) => {
                let what = format!("{before:?} got {:?}: {what}", response.outcome);
                self.violate("I32", Some(slot), what);
                None
            }
        }
    }

    /// Checks a refusal, and returns whether another attempt would be refused too.
    fn is_final_refusal(&self, listing: &HistoryListing, failure: &Failure) -> Result<bool, String> {
        let oldest_kept = self.oldest_kept_anywhere();
        let from = match listing.request.subject {
            HistorySubject::Diff { from, .. } => Some(from),
            HistorySubject::Key(_) | HistorySubject::Changes(_) => None,
        };
        let is_right = match (failure.code, listing.cursor(), from) {
            (ErrorCode::Compacted, Some(cursor), _) => {
                mark("jobs: history was trimmed between two pages");
                from.map_or(cursor.to, |_| cursor.from).0 < oldest_kept
            }
            (ErrorCode::Compacted, None, Some(At::Revision(from))) => from.0 < oldest_kept,
            // States before the first recorded time of day cannot be found by age, even if they are kept.
            (ErrorCode::Compacted, None, Some(At::Ago { .. })) => true,
            (ErrorCode::Compacted, None, _) => {
                let seen = listing.must_see().map_or(1, |floor| floor.revision);
                listing.to().unwrap_or(seen) < oldest_kept
            }
            (ErrorCode::FutureRevision, None, _) => match (listing.to(), from) {
                (Some(to), _) => to > listing.floor.revision,
                (None, Some(At::Revision(from))) => {
                    listing.must_see().is_none_or(|floor| from.0 > floor.revision)
                }
                (None, _) => false,
            },
            (ErrorCode::FutureRevision | ErrorCode::BadRequest | ErrorCode::TooLarge, ..) => false,
            _ => return Ok(false),
        };
        match is_right {
            true => Ok(true),
            false => Err(format!(
                "revisions {oldest_kept} to {} are kept",
                self.model.revision()
            )),
        }
    }

    /// Checks a page of the changes of a key, and returns its cursor.
    fn check_key_history(
        &mut self,
        slot: usize,
        listing: &mut HistoryListing,
        key: &Bytes,
        page: &HistoryPage,
    ) -> Result<Option<Bytes>, String> {
        let oldest = page.oldest.0;
        // The page does not name its newest revision. The lowest possible one has the same changes.
        let newest = page.changes.first().map_or(0, |change| change.revision.0);
        let seen = listing.must_see().map_or(0, |floor| floor.revision);
        let to = listing.to().unwrap_or(newest.max(oldest).max(seen));
        self.check_oldest(listing, oldest)?;
        self.check_interval(slot, listing, (oldest, to))?;
        let to = listing.last.as_ref().map_or(to, |(last, _)| last - 1);
        let first = self
            .model
            .record_at(key, oldest)
            .map(|first| (key, first.mod_revision.0));
        let span = KeySpan::one(key);
        let changes = self.model.changes_of(&span, oldest + 1, to);
        let changes = first
            .into_iter()
            .chain(changes.map(|(key, revision, _)| (key, revision)));
        let mut expected = Vec::from_iter(changes.map(item));
        expected.reverse();
        let found = page.changes.iter().map(|change| (change.revision.0, key.clone()));
        let found = Vec::from_iter(found);
        check_items(&found, &expected, page.cursor.is_none())?;
        for change in &page.changes {
            self.check_change(key, change)?;
        }
        if page.cursor.is_some() && (found.is_empty() || found.len() == expected.len()) {
            return Err("it has a cursor without a need".to_owned());
        }
        if listing.last.is_some() && page.cursor.is_none() {
            mark("jobs: the history of a key was read in several pages");
        }
        listing.advance(found).map(|()| page.cursor.clone())
    }

    /// Checks a page of a diff or of the changes of a range, and returns its cursor.
    fn check_differences(
        &mut self,
        slot: usize,
        listing: &mut HistoryListing,
        page: &DiffPage,
    ) -> Result<Option<Bytes>, String> {
        let (from, to) = (page.from.0, page.to.0);
        let is_diff = matches!(listing.request.subject, HistorySubject::Diff { .. });
        let expected = match listing.request.subject.clone() {
            HistorySubject::Diff { span, from: asked } => {
                let wanted_from = match (listing.first, asked) {
                    (Some((first, ..)), _) => first,
                    (None, At::Revision(asked)) => asked.0,
                    (None, At::Latest) => to,
                    (None, At::Ago { ago_ms }) => {
                        // A time after the newer revision compares that with itself.
                        let floor = listing.must_see().filter(|_| from < to);
                        self.check_age(from, ago_ms, floor.map_or(0, |floor| floor.revision))?;
                        from
                    }
                };
                if (from, to) != (wanted_from, listing.to().unwrap_or(to)) {
                    return Err("it compares other revisions".to_owned());
                }
                self.check_interval(slot, listing, (from, to))?;
                self.differences(listing, &span, (from, to))
            }
            HistorySubject::Changes(span) => {
                let to = listing.to().unwrap_or(to);
                self.check_oldest(listing, from)?;
                self.check_interval(slot, listing, (from, to))?;
                self.check_advance(listing, page)?;
                self.range_changes(listing, &span, (from, to))
            }
            HistorySubject::Key(_) => unreachable!("the changes of a key have another answer"),
        };
        let place = |one: &Difference| (one.change.revision.0, one.key.clone());
        let found = Vec::from_iter(page.differences.iter().map(place));
        check_items(&found, &expected, page.cursor.is_none())?;
        for one in &page.differences {
            // A deletion says if the older record had expired by then.
            let is_expiry = one.change.record.is_none() && one.before_remaining_ms == Some(0);
            let mut change = one.change.clone();
            change.remaining_ms.take_if(|ms| is_expiry && *ms == 0);
            self.check_change(&one.key, &change)?;
            let at = if is_diff { from } else { one.change.revision.0 - 1 };
            let expected = self.model.record_at(&one.key, at);
            if one.before != expected {
                return Err(format!("{:?} was {expected:?} at revision {at}", one.key));
            }
            self.check_remaining(&one.key, (at, one.change.revision.0), one.before_remaining_ms)?;
        }
        match (&listing.last, found.first()) {
            (Some(_), Some(_)) if is_diff => mark("jobs: a diff was read in several pages"),
            (Some((last, _)), Some((next, _))) if last == next => {
                mark("jobs: a page of the changes of a range began within a revision");
            }
            _ => {}
        }
        listing.advance(found).map(|()| page.cursor.clone())
    }

    /// Checks the revisions of a page, and records those of the first one.
    fn check_interval(
        &mut self,
        slot: usize,
        listing: &mut HistoryListing,
        (from, to): (u64, u64),
    ) -> Result<(), String> {
        if from > to || to > self.model.revision() {
            return Err(format!(
                "it spans {from} to {to}, committed is {}",
                self.model.revision()
            ));
        }
        if let Some(floor) = listing.must_see() {
            if to < floor.revision || Some(from) < self.model.oldest_kept_at_index(floor.index) {
                return Err(format!(
                    "it spans {from} to {to}, older than the state it must see"
                ));
            }
            self.shown_revision = self.shown_revision.max(to);
        }
        if listing.first.get_or_insert((from, to, slot)).2 != slot {
            mark("jobs: a listing of history continued at another node");
        }
        Ok(())
    }

    /// Checks that the changes of a key or range reach as far back as the cluster keeps them.
    fn check_oldest(&self, listing: &HistoryListing, oldest: u64) -> Result<(), String> {
        let agreed = self.oldest_kept_anywhere();
        if oldest > agreed {
            return Err(format!("the cluster keeps history from {agreed} on"));
        }
        match listing.cursor().is_some_and(|cursor| cursor.to.0 < oldest) {
            true => Err("its changes were trimmed, but it was not refused".to_owned()),
            false => Ok(()),
        }
    }

    /// Checks that a page of the changes of a range passes at least one change of any key. Otherwise the number
    /// of pages would depend on the number of revisions, of which a recovery skips 10^12.
    fn check_advance(&self, listing: &HistoryListing, page: &DiffPage) -> Result<(), String> {
        let next = HistoryRequest {
            cursor: page.cursor.clone(),
            ..listing.request.clone()
        };
        let next = next.cursor().map_err(|failure| failure.message)?;
        let (all, end) = (KeySpan::all(), next.as_ref().map_or(page.from, |next| next.to));
        let passed = self.model.changes_of(&all, end.0 + 1, page.to.0).count() as u64;
        if page.to.0.saturating_sub(end.0) > passed && passed > 0 {
            mark("jobs: the changes of a range were read across the gap of a recovery");
        }
        match next {
            Some(next) if passed == 0 && next.key.is_empty() => {
                Err(format!("it only advances to {}", next.to))
            }
            _ => Ok(()),
        }
    }

    /// Returns the changes of a range that a listing has not received yet.
    fn range_changes(&self, listing: &HistoryListing, span: &KeySpan, (from, to): (u64, u64)) -> Vec<Item> {
        let last = listing
            .last
            .as_ref()
            .map(|(revision, key)| (Reverse(*revision), key));
        let changes = self.model.changes_of(span, from + 1, to);
        let rest = changes.filter(|(key, revision, _)| Some((Reverse(*revision), *key)) > last);
        let mut rest = Vec::from_iter(rest.map(|(key, revision, _)| item((key, revision))));
        // The sort is stable, so the keys of a revision ascend.
        rest.sort_by_key(|item| Reverse(item.revision));
        rest
    }

    /// Returns the differences that a listing has not received yet. A later deadline alone is optional: it may be
    /// a renewal.
    fn differences(&self, listing: &HistoryListing, span: &KeySpan, (from, to): (u64, u64)) -> Vec<Item> {
        let changes = Vec::from_iter(self.model.changes_of(span, from + 1, to));
        let last_changes = changes
            .chunk_by(|one, next| one.0 == next.0)
            .filter_map(<[_]>::last);
        let difference = |&(key, revision, _): &(&Bytes, u64, _)| {
            let content = |at| {
                self.model
                    .record_at(key, at)
                    .map(|record| (record.value, record.lease))
            };
            let is_optional = match (self.model.deadline_at(key, from), self.model.deadline_at(key, to)) {
                _ if content(from) != content(to) => false,
                (None, None) => return None,
                (Some(old), Some(new)) if old.abs_diff(new) <= DEADLINE_TOLERANCE_US => return None,
                (Some(old), Some(new)) => new > old,
                (Some(_), None) | (None, Some(_)) => false,
            };
            Some(Item {
                is_optional,
                ..item((key, revision))
            })
        };
        let last = listing.last.as_ref().map(|(_, key)| key);
        let rest = last_changes.filter(|(key, ..)| Some(*key) > last);
        rest.filter_map(difference).collect()
    }

    fn check_change(&self, key: &Bytes, change: &Change) -> Result<(), String> {
        let (at, found) = (change.revision.0, &change.record);
        let expected = self.model.record_at(key, at);
        if *found != expected {
            return Err(format!("{key:?} was {expected:?} at revision {at}"));
        }
        self.check_remaining(key, (at, at), change.remaining_ms)?;
        self.check_origin(change)
    }
}

impl HistoryListing {
    /// Records the items of a page.
    fn advance(&mut self, mut found: Vec<(u64, Bytes)>) -> Result<(), String> {
        if found.len() > self.request.limit as usize {
            return Err("it exceeds its limit".to_owned());
        }
        self.last = found.pop().or(self.last.take());
        Ok(())
    }
}

//! Finds the last write of a key that has changed it. Repeated deployments, imports and heartbeats write the same
//! value again, and the undo of such a write would do nothing.
//!
//! The history of the key shows since when it has its content. It cannot show whether a later write has changed the
//! time to live or only renewed it, but a diff can. So for a key with a time to live, diffs go back in growing steps,
//! and then bisect.
//!
//! An expiry is no write. If the key has gone with its time to live or its lease, the search begins again before that,
//! because the write that has made the key expire is the mistake.

use bytes::Bytes;

use super::Exchange;
use super::effect::{State, has_expired};
use crate::{
    Answer, At, Change, ErrorCode, Failure, HistoryPage, HistoryRequest, HistorySubject, KeySpan, LeaseId,
    LeaseQuery, MAX_PAGE_CHANGES, Request, Revision,
};

/// The search for the last change of a key.
#[derive(Debug)]
pub struct LastChange {
    key: Bytes,
    phase: Phase,
    /// The newest write.
    newest: Option<Change>,
    /// The earliest known revision since which the key has had the state of the newest write.
    since: Revision,
    /// The oldest readable revision.
    oldest: Revision,
    /// The revision at which the key has expired, if the search has passed it.
    expiry: Option<Revision>,
}

#[derive(Debug)]
enum Phase {
    /// Reads this page of the history.
    History(HistoryRequest),
    /// Compares earlier revisions with the newest write, down to `lowest`.
    Back {
        lowest: Revision,
    },
    /// The key had another state at the revision `other`.
    Bisect {
        other: Revision,
    },
    /// Asks whether the time to live of the deleted record had passed.
    TimeToLive,
    /// Asks whether the lease of the deleted record has ended.
    Lease(LeaseId),
    Done,
}

impl LastChange {
    /// Starts the search at revision `until`, or at the latest one.
    #[must_use]
    pub fn new(key: Bytes, until: Option<Revision>) -> LastChange {
        LastChange {
            phase: Phase::History(HistoryRequest {
                to: until,
                // Mostly the write before the newest one has another value.
                limit: 2,
                ..HistoryRequest::new(HistorySubject::Key(key.clone()))
            }),
            key,
            newest: None,
            since: Revision(0),
            oldest: Revision(0),
            expiry: None,
        }
    }

    /// The result of a complete search.
    ///
    /// # Errors
    /// `key_not_found` if history has no change of the key.
    pub fn revision(&self) -> Result<Revision, Failure> {
        if let Some(found) = (self.since > self.oldest).then_some(self.since).or(self.expiry) {
            return Ok(found);
        }
        let (key, oldest) = (self.key.escape_ascii(), self.oldest);
        let message =
            format!("the key \"{key}\" has not changed since revision {oldest}, where history begins");
        Err(Failure::new(ErrorCode::KeyNotFound, message))
    }

    /// The revision that is compared next, and that of the newest write.
    fn probe(&self) -> Option<(Revision, Revision)> {
        let (since, newest) = (self.since.0, self.newest.as_ref()?.revision);
        let probe = match self.phase {
            Phase::Back { lowest } => since.saturating_sub(newest.0 - since + 1).max(lowest.0),
            Phase::Bisect { other } => since - (since - other.0) / 2,
            Phase::TimeToLive => return Some((Revision(since - 1), newest)),
            Phase::History(_) | Phase::Lease(_) | Phase::Done => return None,
        };
        (probe < since).then_some((Revision(probe), newest))
    }

    fn take_history(&mut self, request: HistoryRequest, page: &HistoryPage) -> Phase {
        fn state(change: &Change) -> State<'_> {
            State::new(change.record.as_ref(), change.remaining_ms)
        }
        self.oldest = page.oldest;
        let mut is_complete = page.cursor.is_none();
        for change in &page.changes {
            let newest = self.newest.get_or_insert_with(|| change.clone());
            if !state(change).has_content_of(state(newest)) {
                match change
                    .record
                    .as_ref()
                    .filter(|_| newest.record.is_none())
                    .map(|deleted| deleted.lease)
                {
                    Some(Some(lease)) => return Phase::Lease(lease),
                    Some(None) if change.remaining_ms == Some(0) => return Phase::TimeToLive,
                    Some(None) | None => is_complete = true,
                }
                break;
            }
            self.since = change.revision;
        }
        match &self.newest {
            _ if !is_complete => Phase::History(HistoryRequest {
                limit: MAX_PAGE_CHANGES,
                cursor: page.cursor.clone(),
                ..request
            }),
            Some(newest) if newest.remaining_ms.is_some() => {
                let lowest = self.since.max(self.oldest);
                self.since = newest.revision;
                Phase::Back { lowest }
            }
            Some(_) | None => Phase::Done,
        }
    }

    /// Ends the search at the deletion of a client, or begins it again before an expiry.
    fn take_deletion(&mut self, has_expired: bool) {
        self.phase = Phase::Done;
        if has_expired {
            *self = LastChange {
                expiry: Some(self.since),
                ..LastChange::new(self.key.clone(), Some(Revision(self.since.0 - 1)))
            };
        }
    }
}

impl Exchange for LastChange {
    fn request(&mut self) -> Result<Option<Request>, Failure> {
        let request = match &self.phase {
            Phase::History(request) => Some(request.clone()),
            Phase::Lease(lease) => return Ok(Some(Request::Lease(LeaseQuery::One(*lease)))),
            _ => self.probe().map(|(probe, newest)| HistoryRequest {
                to: Some(newest),
                ..HistoryRequest::new(HistorySubject::Diff {
                    span: KeySpan::one(&self.key),
                    from: At::Revision(probe),
                })
            }),
        };
        Ok(request.map(|request| Request::History(Box::new(request))))
    }

    fn accept(&mut self, answer: &Answer) -> Option<()> {
        match (&self.phase, answer) {
            (Phase::History(request), Answer::History(page)) => {
                self.phase = self.take_history(request.clone(), page);
            }
            (Phase::TimeToLive, Answer::Diff(page)) => {
                self.take_deletion(page.differences.iter().any(has_expired));
            }
            (Phase::Lease(_), Answer::Lease(state)) => self.take_deletion(state.is_none()),
            (_, Answer::Diff(page)) => match self.probe()? {
                (probe, _) if page.differences.is_empty() => self.since = probe,
                (other, _) => self.phase = Phase::Bisect { other },
            },
            _ => return None,
        }
        Some(())
    }

    /// A client may be unable to see the lease of another one. Then the author tells, because an expiry has none.
    fn accept_denial(&mut self) -> bool {
        let is_about_lease = matches!(self.phase, Phase::Lease(_));
        if is_about_lease {
            self.take_deletion(
                self.newest
                    .as_ref()
                    .is_some_and(|deletion| deletion.author.is_none()),
            );
        }
        is_about_lease
    }
}

//! Joins the diffs of several ranges of revisions, so that an undo meets each key once.
//!
//! A page reads the diffs one after another, oldest first. The first one that overfills the page decides where it
//! ends, and the later ones can only shorten it. So memory holds one page, however many diffs there are.
//! Each diff remembers its next key, and is not read again until a page reaches that key.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;

use super::Revisions;
use super::batch::memory_bytes;
use super::effect::State;
use super::subject::span_from;
use crate::{
    At, DiffPage, Difference, HistoryRequest, HistorySubject, KeySpan, MAX_PAGE_BYTES, MAX_PAGE_CHANGES,
    Revision,
};

/// A diff that joins a full page probably has few keys for it. So its first request asks for this number of keys, and
/// each further one for this many times more.
const GROWTH: u32 = 8;

/// The diffs of an undo, and the page that is being read.
#[derive(Clone, Debug)]
pub(super) struct Merge {
    diffs: Vec<Diff>,
    max_keys: u32,
    /// Position of the diff that is being read.
    current: usize,
    /// Number of keys that it asks for next.
    limit: u32,
    found: BTreeMap<Bytes, Difference>,
    found_bytes: usize,
    /// The first key of the next page; `None` while this page can be the last one.
    end: Option<Bytes>,
}

/// The differences that consecutive revisions have made.
#[derive(Clone, Debug)]
struct Diff {
    from: Revision,
    to: Revision,
    /// The key at which reading continues; `None`: it is complete.
    unread: Option<Bytes>,
    /// The first and the last key that were read for this page.
    read: Option<(Bytes, Bytes)>,
}

impl Merge {
    /// Starts at the key `start`, with pages of up to `max_keys`.
    pub(super) fn new(revisions: &Revisions, start: &Bytes, max_keys: u32) -> Merge {
        let diffs = revisions.ranges().map(|range| Diff {
            from: Revision(range.start().0.saturating_sub(1)),
            to: *range.end(),
            unread: Some(start.clone()),
            read: None,
        });
        let max_keys = max_keys.min(MAX_PAGE_CHANGES);
        Merge {
            diffs: diffs.collect(),
            max_keys,
            current: 0,
            limit: max_keys,
            found: BTreeMap::new(),
            found_bytes: 0,
            end: None,
        }
    }

    /// The next request within these ranges of keys; `None`: the page is complete.
    pub(super) fn request(&mut self, spans: &[KeySpan]) -> Option<HistoryRequest> {
        loop {
            let diff = self.diffs.get(self.current)?;
            let unread = diff.unread.as_ref().and_then(|key| span_from(spans, key));
            if let Some(span) = unread.filter(|span| self.covers(&span.from)) {
                let from = At::Revision(diff.from);
                return Some(HistoryRequest {
                    to: Some(diff.to),
                    limit: self.limit,
                    ..HistoryRequest::new(HistorySubject::Diff { span, from })
                });
            }
            self.current += 1;
            self.limit = self
                .end
                .as_ref()
                .map_or(self.max_keys, |_| GROWTH.min(self.max_keys));
        }
    }

    /// Takes the answer to the last request.
    pub(super) fn accept(&mut self, page: &DiffPage, spans: &[KeySpan]) -> Option<()> {
        let diff = self.diffs.get_mut(self.current)?;
        let span = span_from(spans, diff.unread.as_ref()?)?;
        let next = HistoryRequest {
            cursor: page.cursor.clone(),
            ..HistoryRequest::new(HistorySubject::Changes(span.clone()))
        };
        let next = next.cursor().ok()?.map(|cursor| cursor.key);
        diff.unread = next.clone().or(span.to);
        if let Some((first, last)) = page.differences.first().zip(page.differences.last()) {
            let first = diff.read.take().map_or_else(|| first.key.clone(), |read| read.0);
            diff.read = Some((first, last.key.clone()));
        }
        self.end = self.end.take().or(next);
        for difference in &page.differences {
            if self.covers(&difference.key) {
                self.add(difference.clone());
            }
        }
        self.shorten();
        self.limit = (self.limit * GROWTH).min(self.max_keys);
        Some(())
    }

    /// Returns the complete page, and starts the next one. `cursor` encodes the first key of that one.
    pub(super) fn take_page(&mut self, cursor: impl FnOnce(&[u8]) -> Bytes) -> DiffPage {
        let end = self.end.take();
        for diff in &mut self.diffs {
            // Keys that were read beyond the end are read again.
            if let Some(((first, last), end)) = diff.read.take().zip(end.as_ref())
                && last >= *end
            {
                diff.unread = Some(first.max(end.clone()));
            }
        }
        (self.current, self.limit, self.found_bytes) = (0, self.max_keys, 0);
        DiffPage {
            from: self.diffs[0].from,
            to: self.diffs[self.diffs.len() - 1].to,
            differences: std::mem::take(&mut self.found).into_values().collect(),
            cursor: end.as_deref().map(cursor),
        }
    }

    fn covers(&self, key: &Bytes) -> bool {
        self.end.as_ref().is_none_or(|end| key < end)
    }

    /// Adds a difference that is newer than all earlier ones of its key.
    ///
    /// Suppose that revisions 7 and 9 are taken back, and that revision 8 has changed the key too. A return to the state
    /// before 7 would also take back 8. So only the difference of 7 is kept, for which the key has changed again.
    fn add(&mut self, newer: Difference) {
        let mut entry = match self.found.entry(newer.key.clone()) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => {
                self.found_bytes += memory_bytes(entry.insert(newer));
                return;
            }
        };
        let older = entry.get_mut();
        if !State::before(&newer).has_content_of(State::after(older)) {
            return;
        }
        self.found_bytes -= memory_bytes(older);
        older.change = newer.change;
        if State::after(older).equals(State::before(older)) {
            entry.remove();
        } else {
            self.found_bytes += memory_bytes(older);
        }
    }

    /// Leaves the last keys to the next page, until this one has its size.
    fn shorten(&mut self) {
        // A later diff can end the page before keys that an earlier one has added.
        if let Some(end) = &self.end {
            self.found_bytes -= self
                .found
                .split_off(end)
                .values()
                .map(memory_bytes)
                .sum::<usize>();
        }
        while self.found.len() > 1
            && (self.found.len() > self.max_keys as usize || self.found_bytes > MAX_PAGE_BYTES as usize)
            && let Some((key, difference)) = self.found.pop_last()
        {
            self.found_bytes -= memory_bytes(&difference);
            self.end = Some(key);
        }
    }
}

#[cfg(test)]
mod tests;

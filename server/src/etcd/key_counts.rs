//! Numbers of keys in the ranges that clients are listing.
//!
//! Each response to `Range` contains the number of all remaining keys. Counting them for each page would make
//! a listing quadratic. A revision never changes, so the next page subtracts from the last result.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use raftkv_protocol::{KeySpan, Revision};

/// Number of results that are kept.
const CAPACITY: usize = 256;

/// The number of keys in a range at a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KeyCount {
    pub(super) at: Revision,
    pub(super) span: KeySpan,
    pub(super) keys: u64,
}

/// The latest results.
#[derive(Debug, Default)]
pub(super) struct KeyCounts(Mutex<VecDeque<KeyCount>>);

impl KeyCounts {
    /// Finds the smallest known range that contains `span` and has the same end.
    pub(super) fn enclosing(&self, at: Revision, span: &KeySpan) -> Option<KeyCount> {
        let known = self.lock();
        let encloses =
            |known: &&KeyCount| known.at == at && known.span.to == span.to && known.span.from <= span.from;
        known
            .iter()
            .filter(encloses)
            .max_by_key(|known| &known.span.from)
            .cloned()
    }

    pub(super) fn remember(&self, count: KeyCount) {
        let mut known = self.lock();
        known.truncate(CAPACITY - 1);
        known.push_front(count);
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<KeyCount>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

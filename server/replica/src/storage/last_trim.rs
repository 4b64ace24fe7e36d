//! The flush after a trim that reaches the current revision. Only a flush frees the large values that history
//! has dropped, and without further writes none would follow soon.

use std::time::Duration;

use raftkv_protocol::Revision;
use raftkv_raft::Time;
use raftkv_store::Store;

/// Delay of the flush. Running watches can hold a trim back for 5 s, and an earlier flush frees nothing then.
const DELAY: Duration = Duration::from_secs(6);

/// The last trim, and the time of its flush.
#[derive(Debug)]
pub(crate) struct LastTrim {
    oldest_kept: Revision,
    flush_at: Time,
}

impl LastTrim {
    pub(crate) fn new(store: &Store) -> LastTrim {
        LastTrim {
            oldest_kept: store.oldest_kept(),
            flush_at: Time::NEVER,
        }
    }

    /// Plans the flush if `store` has been trimmed up to its revision.
    pub(crate) fn follow(&mut self, store: &Store, now: Time) {
        let is_trimmed = std::mem::replace(&mut self.oldest_kept, store.oldest_kept()) < store.oldest_kept();
        if store.oldest_kept() < store.revision() {
            // Clients write again, so ordinary flushes follow.
            self.flush_at = Time::NEVER;
        } else if is_trimmed {
            self.flush_at = now.after(DELAY);
        }
    }

    /// Time at which a memtable must be frozen, even an empty one.
    pub(crate) fn flush_at(&self) -> Time {
        self.flush_at
    }

    /// Records that a memtable is frozen.
    pub(crate) fn frozen(&mut self, now: Time) {
        if now >= self.flush_at {
            self.flush_at = Time::NEVER;
        }
    }
}

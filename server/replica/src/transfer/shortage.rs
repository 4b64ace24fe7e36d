//! The wait for disk space after a snapshot that did not fit (`store/snapshot/intake.rs`).
//!
//! An attempt transfers up to the whole state. So the next one begins when clearly more space is free, or else
//! after a delay that grows: the leader's data may have shrunk, or a quota may have been raised.

use std::time::Duration;

use raftkv_raft::{Index, Time};
use raftkv_store::snapshot::Shortage;

use crate::state::shared::SharedState;

/// Minimum delay between two attempts. The free space is measured again within it.
const MIN_DELAY: Duration = Duration::from_secs(2);
/// Delay after the first attempt while the free space does not grow. It doubles up to the maximum.
const FIRST_DELAY: Duration = Duration::from_secs(30);
const MAX_DELAY: Duration = Duration::from_secs(600);

/// The free space has clearly grown if the gain exceeds this fraction of itself and of the reserve.
const GROWTH: u64 = 16;

/// Facts about an attempt to receive a snapshot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    /// Last entry of the snapshot.
    pub(crate) last: Index,
    /// Free space at the start, if it was known.
    pub(crate) free_bytes: Option<u64>,
    /// Size of the snapshot, if its sender has announced it.
    pub(crate) size_bytes: Option<u64>,
}

/// The last attempt, which has failed for lack of space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiting {
    attempt: Attempt,
    since: Time,
    delay: Duration,
}

impl Waiting {
    /// Starts to wait after `attempt`. `before` is the wait that preceded it.
    pub(crate) fn after(attempt: Attempt, before: Option<Waiting>, now: Time) -> Waiting {
        Waiting {
            attempt,
            since: now,
            delay: before.map_or(FIRST_DELAY, |before| (before.delay * 2).min(MAX_DELAY)),
        }
    }

    /// Returns whether the node still lacks the entries of that snapshot. Another leader's log may have them.
    pub(crate) fn lasts(&self, shared: &SharedState) -> bool {
        shared.applied() < self.attempt.last
    }

    /// Returns whether the next attempt may begin.
    pub(crate) fn is_due(&self, shared: &SharedState, now: Time) -> bool {
        let disk = shared.space.statistics();
        let free = disk.free_bytes.zip(self.attempt.free_bytes);
        let has_grown =
            free.is_some_and(|(now, then)| now.saturating_sub(then) > then.max(disk.reserve_bytes) / GROWTH);
        now.since(self.since) >= if has_grown { MIN_DELAY } else { self.delay }
    }

    /// The missing space, for the operator.
    pub(crate) fn shortage(&self, shared: &SharedState) -> Shortage {
        let disk = shared.space.statistics();
        Shortage {
            free_bytes: disk.free_bytes.unwrap_or(0),
            reserve_bytes: disk.reserve_bytes,
            size_bytes: self.attempt.size_bytes,
        }
    }
}

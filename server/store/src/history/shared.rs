//! State shared by all handles of a history.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use raftkv_log::disk::Disk;
use raftkv_protocol::Revision;

use super::cache::Cache;
use super::damage::Losses;
use super::format::Span;
use super::memtable::MemtableHistory;
use crate::{MemtableNumber, StoreError, StoreNumber};

/// Histories of memtables, oldest first. Their revisions have no gaps.
pub(super) type MemtableHistories<F> = Arc<Vec<Arc<MemtableHistory<F>>>>;

pub(super) struct Kept<F> {
    pub(super) memtables: MemtableHistories<F>,
    pub(super) oldest_kept: Revision,
    /// The first memtable whose history is readable. Older ones are not, because a flush dropped
    /// before-images, or because of damage.
    pub(super) readable_from: MemtableNumber,
    /// The last memtable that the LSM store holds durably. A start needs its files, so no trim deletes them.
    pub(super) ingested: Option<MemtableNumber>,
    /// Revisions and log times at which the first memtable begins.
    pub(super) begin: Span,
    /// The memtable after the last one in `memtables`.
    pub(super) next: MemtableNumber,
    pub(super) losses: Losses,
}

impl<F> Kept<F> {
    /// The oldest readable revision.
    pub(super) fn oldest_readable(&self) -> Revision {
        self.oldest_kept.max(self.losses.floor)
    }
}

pub(super) struct Shared<D: Disk> {
    pub(super) disk: D,
    pub(super) store: StoreNumber,
    pub(super) kept: RwLock<Kept<D::File>>,
    /// Held while events are written or files are deleted.
    pub(super) writer: Mutex<()>,
    pub(super) cache: Arc<Cache>,
    pub(super) pending_bytes: AtomicU64,
    pub(super) trimmed_events: AtomicU64,
    stopped: AtomicBool,
}

impl<D: Disk> Shared<D> {
    pub(super) fn new(disk: D, store: StoreNumber, kept: Kept<D::File>) -> Shared<D> {
        Shared {
            disk,
            store,
            kept: RwLock::new(kept),
            writer: Mutex::new(()),
            cache: Arc::default(),
            pending_bytes: AtomicU64::new(0),
            trimmed_events: AtomicU64::new(0),
            stopped: AtomicBool::new(false),
        }
    }

    pub(super) fn read<T>(&self, ask: impl FnOnce(&Kept<D::File>) -> T) -> T {
        // No holder of the lock can panic halfway through a change.
        ask(&self.kept.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Kept<D::File>) -> T) -> T {
        change(&mut self.kept.write().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn check_running(&self) -> Result<(), StoreError> {
        if self.stopped.load(Ordering::Acquire) {
            return Err(StoreError::Stopped);
        }
        Ok(())
    }

    /// Like [`Shared::stop_on_error`], for a write that can be repeated if it only lacks space.
    pub(super) fn stop_unless_full<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        match result {
            Err(error) if error.only_lacks_space() => Err(error),
            result => self.stop_on_error(result),
        }
    }

    /// Stops all further writes after an error (R37).
    pub(super) fn stop_on_error<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if result.is_err() {
            self.stopped.store(true, Ordering::Release);
        }
        result
    }
}

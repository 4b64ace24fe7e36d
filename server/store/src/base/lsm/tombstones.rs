//! Compaction triggered by tombstones.
//!
//! The engine merges tables when a level exceeds its size, but deletes do not increase the size: tombstones
//! and the rows that they hide would stay until new writes arrive. This module merges the whole tree into its
//! last level once a quarter of its rows are tombstones. The merge drops all tombstones, including those that
//! hide nothing, and writes only live rows, so it is possible even on a nearly full disk if the store is
//! nearly empty. It costs at most four rows for each delete.
//!
//! A partial merge is not possible, because the engine's strategies for choosing tables use types that cannot
//! be named outside of its crate.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::engine::{LsmBase, TABLES};
use crate::error::{StoreError, io_error};

/// A merge is due if at least one of this many rows is a tombstone.
const ROWS_PER_TOMBSTONE: u64 = 4;

/// A merge needs a copy of the tables up to this size, in bytes. In a larger tree, the merges of neighbouring levels drop most
/// tombstones. Those of the upper levels, and the rows in memory, take a fraction of all tables.
pub(super) const MAX_COPIED_BYTES: u64 = 1 << 30;
const WAITING_OF_TABLES: u64 = 8;

/// Room for puts that are accepted, and not yet measured as tables; small tables get half of their size.
const ACCEPTED_BYTES: u64 = 64 << 20;

/// Called with the size of the live rows merged since the last call. It can sleep to slow down the
/// compaction, or end it.
pub type Pace = dyn Fn(u64) -> ControlFlow<()> + Send + Sync;

/// Result of [`LsmBase::compact_tombstones`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TombstoneCompaction {
    /// All tombstones are gone, except those of concurrent ingestions.
    Done,
    /// The store has too few tombstones.
    NotDue,
    /// The disk has no space for a second copy of the live rows.
    NoFreeSpace,
    /// The pace function ended the compaction.
    GaveWay,
}

/// Statistics of a version of the tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RowStatistics {
    /// Number of rows, including tombstones.
    pub(super) rows: u64,
    pub(super) tombstones: u64,
    pub(super) bytes: u64,
}

impl RowStatistics {
    fn is_due(self) -> bool {
        self.tombstones > 0 && self.tombstones.saturating_mul(ROWS_PER_TOMBSTONE) >= self.rows
    }

    /// Expected size of the merged tables if each tombstone hides a row, in bytes. The actual size can be
    /// larger; the merge then ends when the disk is too full.
    fn min_live_bytes(self) -> u64 {
        let values = self.rows.saturating_sub(self.tombstones).max(1);
        let live = values.saturating_sub(self.tombstones);
        let bytes = u128::from(self.bytes) * u128::from(live) / u128::from(values);
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }
}

/// The pace function of the running compaction by tombstones. The compaction filter calls it.
#[derive(Default)]
pub(super) struct Pacing {
    pace: Mutex<Option<Arc<Pace>>>,
    has_ended_it: AtomicBool,
}

impl Pacing {
    /// Reports merged live rows, in bytes. Other compactions have no pace function and continue immediately.
    pub(super) fn merged(&self, bytes: u64) -> ControlFlow<()> {
        let pace = self.pace.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let flow = pace.map_or(ControlFlow::Continue(()), |pace| pace(bytes));
        self.has_ended_it.fetch_or(flow.is_break(), Ordering::AcqRel);
        flow
    }

    fn set(&self, pace: Option<Arc<Pace>>) {
        *self.pace.lock().unwrap_or_else(PoisonError::into_inner) = pace;
    }
}

impl LsmBase {
    /// Number of tombstones.
    #[must_use]
    pub fn tombstones(&self) -> u64 {
        self.row_statistics().tombstones
    }

    /// Further disk space with which deletes can free that of the tables (R104): for the tombstones of some rows, and for a
    /// copy of the others. Tables that a running merge writes or has replaced count as free.
    #[must_use]
    pub fn bytes_for_merges(&self) -> u64 {
        let listed = self.row_statistics().bytes;
        let files = std::fs::read_dir(self.directory().join(TABLES))
            .into_iter()
            .flatten()
            .flatten();
        let on_disk: u64 = files
            .flat_map(|file| file.metadata())
            .map(|file| file.len())
            .sum();
        (listed.min(MAX_COPIED_BYTES) + listed / WAITING_OF_TABLES + ACCEPTED_BYTES.min(listed / 2))
            .saturating_sub(on_disk.saturating_sub(listed))
    }

    /// Merges the whole store if it has enough tombstones and the disk has space. Runs on the caller's
    /// thread; reads and ingestions continue. Other compactions have to wait, so `pace` should end the merge
    /// when [`LsmBase::waiting_tables`] becomes large.
    ///
    /// # Errors
    /// If the engine fails.
    pub fn compact_tombstones(&self, pace: &Arc<Pace>) -> Result<TombstoneCompaction, StoreError> {
        let statistics = self.row_statistics();
        if !statistics.is_due() {
            return Ok(TombstoneCompaction::NotDue);
        }
        let room_bytes = self.room_to_compact();
        if room_bytes.map_err(io_error("measuring the disk of", TABLES))? < statistics.min_live_bytes() {
            return Ok(TombstoneCompaction::NoFreeSpace);
        }
        self.compact_all_at(pace)
    }

    /// Like [`LsmBase::compact_tombstones`], whatever the number of tombstones.
    ///
    /// # Errors
    /// If the engine fails.
    pub fn compact_all_at(&self, pace: &Arc<Pace>) -> Result<TombstoneCompaction, StoreError> {
        let pacing = self.pacing();
        pacing.has_ended_it.store(false, Ordering::Release);
        pacing.set(Some(Arc::clone(pace)));
        let compacted = self.compact_all();
        pacing.set(None);
        match compacted {
            Ok(()) => Ok(TombstoneCompaction::Done),
            Err(StoreError::BaseFull { .. }) if pacing.has_ended_it.load(Ordering::Acquire) => {
                Ok(TombstoneCompaction::GaveWay)
            }
            Err(StoreError::BaseFull { .. }) => Ok(TombstoneCompaction::NoFreeSpace),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use bytes::Bytes;

    use super::*;
    use crate::base::tests::{changes, key, tiny};
    use crate::base::{Base, BaseConfig, BaseView, CompactionStep};

    const KEYS: u16 = 2000;

    /// Deletes all rows except every hundredth one, and writes nothing afterwards.
    fn emptied(directory: &Path, config: &BaseConfig) -> LsmBase {
        let base = LsmBase::open(directory, config).unwrap();
        let value = Bytes::from(vec![b'x'; 100]);
        let put = (0..KEYS).map(|number| (key(number), Some(value.clone())));
        changes(&base, &put.collect()).unwrap();
        let deleted = (0..KEYS).filter(|number| number % 100 > 0);
        let deleted: BTreeMap<_, _> = deleted.map(|number| (key(number), None)).collect();
        changes(&base, &deleted).unwrap();
        while base.compact_step().unwrap() == CompactionStep::Done {}
        base
    }

    fn rows(base: &LsmBase) -> usize {
        base.view().unwrap().range(b"", None).map(Result::unwrap).count()
    }

    #[test]
    fn what_deletes_hide_is_dropped_without_further_writes() {
        let directory = tempfile::tempdir().unwrap();
        // With this many overlapping tables allowed, growth alone triggers no merge.
        let config = BaseConfig {
            level_zero_tables: 100,
            ..tiny()
        };
        let base = emptied(directory.path(), &config);
        let (bytes, left) = (base.size_bytes(), rows(&base));
        assert!(base.tombstones() > 1900);
        let on: Arc<Pace> = Arc::new(|_| ControlFlow::Continue(()));
        let off: Arc<Pace> = Arc::new(|_| ControlFlow::Break(()));
        assert_eq!(
            base.compact_tombstones(&off).unwrap(),
            TombstoneCompaction::GaveWay
        );
        assert_eq!(base.size_bytes(), bytes);
        assert_eq!(base.compact_tombstones(&on).unwrap(), TombstoneCompaction::Done);
        assert_eq!((base.tombstones(), rows(&base)), (0, left));
        assert!(base.size_bytes() < bytes / 10, "{bytes} -> {}", base.size_bytes());
        assert_eq!(base.compact_tombstones(&on).unwrap(), TombstoneCompaction::NotDue);
        assert_eq!(base.compact_step().unwrap(), CompactionStep::Nothing);
    }

    #[test]
    fn a_merge_that_does_not_fit_is_not_begun() {
        let directory = tempfile::tempdir().unwrap();
        let config = BaseConfig {
            level_zero_tables: 100,
            compaction_reserve_bytes: u64::MAX,
            ..tiny()
        };
        let base = emptied(directory.path(), &config);
        let asked: Arc<Pace> = Arc::new(|_| panic!("nothing is merged"));
        assert_eq!(
            base.compact_tombstones(&asked).unwrap(),
            TombstoneCompaction::NoFreeSpace
        );
    }

    #[test]
    fn tables_that_a_view_holds_are_not_copied_into_the_reserve() {
        let directory = tempfile::tempdir().unwrap();
        // The free space is half of the reserve of puts, and twice what compactions must leave.
        let config = BaseConfig {
            level_zero_tables: 100,
            compaction_reserve_bytes: super::super::compacting::free_bytes(directory.path()).unwrap() / 2,
            ..tiny()
        };
        let base = emptied(directory.path(), &config);
        let backup = base.view().unwrap();
        changes(&base, &BTreeMap::from([(key(0), None)])).unwrap();
        let on: Arc<Pace> = Arc::new(|_| ControlFlow::Continue(()));
        assert_eq!(
            base.compact_tombstones(&on).unwrap(),
            TombstoneCompaction::NoFreeSpace
        );
        drop(backup);
        assert_eq!(base.compact_tombstones(&on).unwrap(), TombstoneCompaction::Done);
    }

    #[test]
    fn a_merge_is_due_and_fits_by_what_is_live() {
        let statistics = |rows, tombstones| RowStatistics {
            rows,
            tombstones,
            bytes: 1000,
        };
        let judged = |rows, tombstones| {
            let statistics = statistics(rows, tombstones);
            (statistics.is_due(), statistics.min_live_bytes())
        };
        assert_eq!(judged(100, 0), (false, 1000));
        assert_eq!(judged(100, 24), (false, 684));
        assert_eq!(judged(125, 25), (false, 750));
        assert_eq!(judged(130, 40), (true, 555));
        assert_eq!(judged(200, 100), (true, 0));
        assert_eq!(judged(10, 10), (true, 0));
    }
}

//! The thread that compacts the LSM store: first where tables pile up, then slowly where many records are
//! deleted. It also collects the garbage of value files, and moves the large values of older stores into them.

use std::ops::ControlFlow;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use raftkv_log::disk::RealDisk;
use raftkv_store::base::{Base, Collection, CompactionStep, LsmBase, Pace, TombstoneCompaction};
use raftkv_store::history::History;
use raftkv_store::{MigrationStep, StoreError, ValueMigration};

use super::store_workers::tell_tombstones;
use crate::queues::{EventQueue, LoopEvent, Work};

/// Number of waiting tables at which a compaction of tombstones stops, because it delays other compactions.
const MAX_WAITING_TABLES: usize = 16;

/// Number of waiting tables at which work on value files is interrupted by a compaction. Each of its steps adds
/// one, and a compaction after each would rewrite the tables that a migration is about to empty.
const TABLES_OF_VALUE_STEPS: usize = 12;

/// Delay before the next compaction after one without enough disk space, unless a flush comes first. After one that was
/// stopped early, ten times its duration is added.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// Interval at which replaced tables are deleted while readers still use some of them.
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

/// The same while work waits for disk space, which the end of such a reader can give it. Ten times the duration of the
/// last attempt is added.
const RELEASE_INTERVAL_WITHOUT_ROOM: Duration = Duration::from_millis(100);

/// State of the compaction thread.
pub(super) struct Compactor {
    base: LsmBase,
    /// The history that needs the replaced values.
    history: Option<History<RealDisk>>,
    pace: Arc<Pace>,
    has_room: bool,
    migration: ValueMigration,
    /// Earliest time of the next compaction of all tables.
    not_before: Option<Instant>,
    /// Earliest time of the next compaction of a level, after one that had no room.
    level_not_before: Option<Instant>,
}

impl Compactor {
    /// Creates the compactor. It stops early when `owner` is dropped.
    pub(super) fn new(base: LsmBase, owner: &Arc<impl Send + Sync + 'static>) -> Compactor {
        Compactor {
            pace: half_the_time(base.clone(), Arc::downgrade(owner)),
            base,
            history: None,
            has_room: true,
            migration: ValueMigration::default(),
            not_before: None,
            level_not_before: None,
        }
    }

    /// Lets a collection give up the history whose values are damaged.
    pub(super) fn with_history(self, history: History<RealDisk>) -> Compactor {
        let history = Some(history);
        Compactor { history, ..self }
    }

    /// Compacts after each flush (`rings`), until nothing is left to do.
    pub(super) fn run(mut self, rings: &Receiver<()>, event_queue: &EventQueue) -> Result<(), StoreError> {
        loop {
            let rung = match self.work(event_queue)? {
                None => rings.recv().map_err(RecvTimeoutError::from),
                Some(at) => rings.recv_timeout(at.saturating_duration_since(Instant::now())),
            };
            if rung == Err(RecvTimeoutError::Disconnected) {
                return Ok(());
            }
            while rings.try_recv().is_ok() {}
        }
    }

    /// Compacts and frees what is possible now. Returns the time of the next attempt; `None`: after the next
    /// flush.
    fn work(&mut self, event_queue: &EventQueue) -> Result<Option<Instant>, StoreError> {
        let (had_readers, work_began) = (!self.base.let_go()?, Instant::now());
        let values_at = match self.tend_values(event_queue) {
            Ok(ControlFlow::Continue(())) => None,
            Ok(ControlFlow::Break(())) | Err(StoreError::BaseFull { .. }) => {
                Some(Instant::now() + RETRY_AFTER)
            }
            Err(error) => return Err(error),
        };
        let began = Instant::now();
        self.level_not_before.take_if(|not_before| *not_before <= began);
        if self.level_not_before.is_none() {
            match self.compact_what_is_due(event_queue) {
                // No data is lost, and a compaction of tombstones can still fit, because it drops more. Each attempt
                // fills the disk for a moment, so not each flush may cause one.
                Err(StoreError::BaseFull { .. }) => {
                    self.level_not_before = Some(Instant::now() + RETRY_AFTER.min(began.elapsed() * 10));
                }
                other => other?,
            }
        }
        let is_full = self.level_not_before.is_some();
        let is_full = self.drop_tombstones(event_queue)? == TombstoneCompaction::NoFreeSpace || is_full;
        if is_full {
            self.tell_no_room();
        }
        let retry_at = is_full.then(|| Instant::now() + RETRY_AFTER);
        // Without this, the space of tables that a listing or a backup still uses would remain occupied until
        // the next flush.
        let has_readers = !self.base.let_go()?;
        let release_at = match had_readers && (is_full || values_at.is_some()) {
            true => Some(Instant::now() + RELEASE_INTERVAL_WITHOUT_ROOM + work_began.elapsed() * 10),
            false => has_readers.then(|| Instant::now() + RELEASE_INTERVAL),
        };
        Ok(retry_at
            .or(self.not_before)
            .into_iter()
            .chain(release_at)
            .chain(values_at)
            .min())
    }

    /// Collects garbage and migrates values until nothing is due. `Break`: the rest is postponed.
    fn tend_values(&mut self, event_queue: &EventQueue) -> Result<ControlFlow<()>, StoreError> {
        loop {
            let began = Instant::now();
            let collected = match (self.base.collect_values(&*self.pace), &self.history) {
                (Err(error), Some(history)) if history.absorbs(&error, &self.base) => Collection::Postponed,
                (collected, _) => collected?,
            };
            if collected == Collection::Done {
                event_queue.send(LoopEvent::Took(Work::Compaction, began.elapsed()));
            }
            let migrated = self.migrate()?;
            if collected != Collection::Done && migrated != MigrationStep::Continues {
                let waits = matches!(migrated, MigrationStep::NoFreeSpace | MigrationStep::NeedsMerge);
                return Ok(match waits || collected == Collection::Postponed {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                });
            }
            if self.base.waiting_tables() >= TABLES_OF_VALUE_STEPS {
                self.compact_what_is_due(event_queue)?;
            }
            if (self.pace)(0).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
    }

    /// Takes the next step of the migration of large values.
    fn migrate(&mut self) -> Result<MigrationStep, StoreError> {
        let (base, began) = (&self.base, Instant::now());
        let step = self
            .migration
            .step(base, |moved| base.has_room_to_separate(moved))?;
        if step == MigrationStep::NoFreeSpace && std::mem::take(&mut self.has_room) {
            tracing::warn!(
                needed_bytes = base.size_bytes(),
                "not enough disk space to move large values out of the tables; it will be retried later"
            );
        }
        if step != MigrationStep::NeedsMerge || self.not_before.is_some_and(|not_before| began < not_before) {
            return Ok(step);
        }
        if base.compact_all_at(&self.pace)? != TombstoneCompaction::Done {
            self.not_before = Some(Instant::now() + RETRY_AFTER + began.elapsed() * 10);
            return Ok(step);
        }
        self.migration.merged(base)?;
        tracing::info!(
            bytes = base.size_bytes(),
            "all large values are now stored apart from their keys"
        );
        Ok(MigrationStep::Done)
    }

    fn compact_what_is_due(&self, event_queue: &EventQueue) -> Result<(), StoreError> {
        while self.base.needs_compaction() {
            let began = Instant::now();
            if self.base.compact_step()? == CompactionStep::Nothing {
                break;
            }
            event_queue.send(LoopEvent::Took(Work::Compaction, began.elapsed()));
        }
        Ok(())
    }

    fn drop_tombstones(&mut self, event_queue: &EventQueue) -> Result<TombstoneCompaction, StoreError> {
        let began = Instant::now();
        if self.not_before.is_some_and(|not_before| began < not_before) {
            return Ok(TombstoneCompaction::NotDue);
        }
        let bytes_before = self.base.size_bytes();
        let compacted = self.base.compact_tombstones(&self.pace)?;
        let took = began.elapsed();
        self.not_before = match compacted {
            TombstoneCompaction::Done | TombstoneCompaction::NotDue => None,
            TombstoneCompaction::NoFreeSpace => Some(Instant::now() + took),
            TombstoneCompaction::GaveWay => Some(Instant::now() + RETRY_AFTER + took * 10),
        };
        if compacted == TombstoneCompaction::Done {
            self.has_room = true;
            tracing::info!(
                bytes_before,
                bytes_after = self.base.size_bytes(),
                "compaction removed deleted records from the disk"
            );
            event_queue.send(LoopEvent::Took(Work::Compaction, took));
            tell_tombstones(&self.base, event_queue);
        }
        Ok(compacted)
    }

    fn tell_no_room(&mut self) {
        if std::mem::take(&mut self.has_room) {
            tracing::warn!("not enough disk space for compaction; it will be retried later");
        }
    }
}

/// Limits the work to half of the time, so that the log and flushes on the same disk and CPU are not delayed.
fn half_the_time(base: LsmBase, owner: Weak<impl Send + Sync + 'static>) -> Arc<Pace> {
    let worked_since = Mutex::new(None::<Instant>);
    Arc::new(move |_| {
        if owner.strong_count() == 0 || base.waiting_tables() >= MAX_WAITING_TABLES {
            return ControlFlow::Break(());
        }
        let mut worked_since = worked_since.lock().unwrap_or_else(PoisonError::into_inner);
        // The time between two compactions does not count as work.
        let worked = worked_since.map_or(Duration::ZERO, |since| since.elapsed());
        std::thread::sleep(worked.min(Duration::from_millis(100)));
        *worked_since = Some(Instant::now());
        ControlFlow::Continue(())
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bytes::Bytes;
    use raftkv_protocol::{ClusterId, ClusterVersion, Revision};
    use raftkv_raft::{EntryId, Index, Term};

    use super::*;
    use raftkv_log::membership::Membership;
    use raftkv_store::base::{BaseConfig, Row};
    use raftkv_store::{
        Checkpoint, Lineage, MemtableNumber, Slot, Stored, StoredConfiguration, record_in, rewrite_checkpoint,
    };

    const ROWS: u32 = 1000;

    fn ingest(base: &LsmBase, value: Option<&Bytes>) {
        let rows = (0..ROWS).map(|number| Row {
            key: format!("\u{1}{number:08}").into(),
            value: value.cloned(),
        });
        base.ingest(&mut rows.map(Ok)).expect("the disk has room");
    }

    /// Size of all tables on disk, in bytes.
    fn tables_bytes(directory: &Path) -> u64 {
        let files = std::fs::read_dir(directory.join("tables")).expect("a directory");
        let sizes = files.flatten().filter_map(|file| file.metadata().ok());
        sizes.map(|file| file.len()).sum()
    }

    #[test]
    fn space_of_deleted_rows_is_freed_after_the_last_reader_without_further_writes() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let base = LsmBase::open(directory.path(), &BaseConfig::default()).expect("a new store");
        ingest(&base, Some(&Bytes::from(vec![b'x'; 1000])));
        let view = base.view().expect("a view");
        ingest(&base, None);
        let full_bytes = tables_bytes(directory.path());
        let owner = Arc::new(());
        let mut compactor = Compactor::new(base, &owner);
        let mut work = || compactor.work(&EventQueue::default()).expect("the disk works");
        assert!(work().is_some(), "the tables are in use");
        assert!(tables_bytes(directory.path()) > full_bytes / 2);
        drop(view);
        assert_eq!(work(), None);
        assert!(tables_bytes(directory.path()) < full_bytes / 10);
    }

    fn flushed_at(version: ClusterVersion) -> Checkpoint {
        let id = EntryId {
            term: Term(1),
            index: Index::FIRST,
        };
        let payload = Membership::of(ClusterId(1), Vec::new()).encode_at(version);
        Checkpoint {
            memtable: MemtableNumber(1),
            applied: id,
            revision: Revision(2),
            log_time_us: 0,
            effects: 0,
            oldest_kept: Revision(1),
            configurations: vec![StoredConfiguration { id, payload }],
            bootstrap: None,
            names_from: 0,
            wall_times: Vec::new(),
            authors: None,
        }
    }

    #[test]
    fn old_large_values_leave_the_tables_after_the_raise_if_the_disk_has_room() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let stored = Stored {
            value: vec![b'x'; 20_000].into(),
            mod_revision: Revision(2),
            lineage: Lineage::Known {
                create_revision: Revision(2),
                version: 1,
            },
            deadline_us: None,
            lease: None,
        };
        let mut row = Vec::new();
        Slot::Live(stored.clone()).encode(&mut row);
        let base = LsmBase::open(directory.path(), &BaseConfig::default()).expect("a new store");
        ingest(&base, Some(&row.into()));
        drop(base);
        let owner = Arc::new(());
        for (version, compaction_reserve_bytes, moves) in [
            (ClusterVersion::V1, 0, false),
            (ClusterVersion::V2, u64::MAX, false),
            (ClusterVersion::V2, 0, true),
        ] {
            let config = BaseConfig {
                compaction_reserve_bytes,
                ..BaseConfig::default()
            };
            let base = LsmBase::open(directory.path(), &config).expect("the store");
            rewrite_checkpoint(&base, &flushed_at(version)).expect("the disk has room");
            let next = Compactor::new(base.clone(), &owner).work(&EventQueue::default());
            assert_eq!(
                next.expect("the disk works").is_some(),
                compaction_reserve_bytes > 0
            );
            assert_eq!(directory.path().join("values").exists(), moves);
            assert_eq!(tables_bytes(directory.path()) < 1 << 20, moves);
            let view = base.view().expect("a view");
            for number in 0..ROWS {
                let found = record_in(&view, format!("{number:08}").as_bytes());
                assert!(found.expect("it is read").as_ref() == Some(&stored));
            }
        }
    }
}

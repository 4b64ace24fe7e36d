//! Threads of the store, so that the node thread never waits for a disk:
//!
//! ```text
//! history   writes events, seals them, removes trimmed history
//! drain     flushes immutable memtables to the LSM store, at a limited rate
//! release   frees the memory of flushed memtables at once, while the next one is flushed
//! compact   compacts the LSM store after flushes (`compactor.rs`)
//! lookup    a pool that reads records which are not in memory (`lookup_workers.rs`)
//! range     a pool that reads pages of ranges and past states (`range_workers.rs`)
//! check     verifies the checksums of log, tables and history (`checker.rs`)
//! ```

use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::Bytes;
use raftkv_log::LogReader;
use raftkv_log::disk::{Disk, RealDisk};
use raftkv_node::startup::RealDirectory;
use raftkv_protocol::Revision;
use raftkv_replica::{Input, LookupNumber, Measurement};
use raftkv_store::base::{Base, LsmBase, LsmView};
use raftkv_store::history::EventBlock;
use raftkv_store::{ImmutableMemtable, MemtableNumber, Pressure, ScanParams, StoreError};

use super::checker::{self, Check};
use super::compactor::Compactor;
use super::lookup_workers::LookupWorkers;
use super::panic_guard::PanicGuard;
use super::range_workers::RangeWorkers;
use crate::error::ServerError;
use crate::metrics::StoreStatistics;
use crate::queues::{EventQueue, LoopEvent, Work};

/// Size of the queued events at which they are written. They are only synced at the end of their memtable.
const WRITE_EVENTS_AT_BYTES: u64 = 512 << 10;

enum HistoryJob {
    /// Writes the queued events.
    Write,
    Seal(MemtableNumber),
    Trim(Revision),
}

/// Passes trims to the history thread, as long as its store is in use.
#[derive(Default)]
pub(crate) struct Trimmer(Weak<Sender<HistoryJob>>);

impl Trimmer {
    pub(crate) fn trim(&self, oldest_kept: Revision) {
        if let Some(jobs) = self.0.upgrade() {
            // If the thread has ended, it has reported the reason.
            let _ = jobs.send(HistoryJob::Trim(oldest_kept));
        }
    }
}

/// The LSM store that is in use, for the thread that measures the disk.
#[derive(Clone, Default)]
pub(crate) struct CurrentBase(Arc<Mutex<Weak<LsmBase>>>);

impl CurrentBase {
    /// See [`LsmBase::bytes_for_merges`]. It reads a directory.
    pub(crate) fn bytes_for_merges(&self) -> u64 {
        let base = self.0.lock().unwrap_or_else(PoisonError::into_inner).upgrade();
        base.map_or(0, |base| base.bytes_for_merges())
    }
}

enum FlushJob {
    /// Flushes a memtable, with this limit for its before-images.
    Memtable(Arc<ImmutableMemtable>, Option<u64>),
    /// Deletes the history that was given up.
    Repair,
}

/// Files of one store.
pub(crate) type StoreFiles = raftkv_node::jobs::StoreFiles<RealDirectory>;

/// Threads of the store with their queues.
pub(crate) struct StoreWorkers {
    files: StoreFiles,
    history_jobs: Arc<Sender<HistoryJob>>,
    flush_jobs: Sender<FlushJob>,
    released: Sender<Vec<Arc<ImmutableMemtable>>>,
    lookups: LookupWorkers<LsmView>,
    ranges: RangeWorkers,
    checks: Sender<Check>,
    pressure: Pressure,
    /// Dropped to end the compaction thread.
    owner: Arc<LsmBase>,
    pub(crate) current: CurrentBase,
    threads: Vec<JoinHandle<()>>,
}

impl StoreWorkers {
    /// Starts the threads with an open store.
    pub(crate) fn start(
        files: StoreFiles,
        current: CurrentBase,
        event_queue: &EventQueue,
    ) -> Result<StoreWorkers, ServerError> {
        let event_queue = &event_queue.of_store(files.number);
        tell_tombstones(&files.base, event_queue);
        let (history_jobs, history_queue) = mpsc::channel();
        let (flush_jobs, flush_queue) = mpsc::channel();
        let (compact_wakeup, compact_rings) = mpsc::channel();
        let pressure = Pressure::default();
        let kept = files.clone();
        let writer = worker("history", event_queue, move |event_queue| {
            keep_history(&kept, &history_queue, event_queue)
        })?;
        let flusher = Flusher {
            files: files.clone(),
            pressure: pressure.clone(),
            compact_wakeup,
        };
        let flusher = worker("flush", event_queue, move |event_queue| {
            flusher.run(&flush_queue, event_queue)
        })?;
        let (released, to_release) = mpsc::channel::<Vec<Arc<ImmutableMemtable>>>();
        let releaser = worker("release", event_queue, move |_| {
            to_release.into_iter().for_each(drop);
            Ok(())
        })?;
        let owner = Arc::new(files.base.clone());
        *current.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(&owner);
        let compactor = Compactor::new(files.base.clone(), &owner).with_history(files.history.clone());
        let compactor = worker("compact", event_queue, move |event_queue| {
            compactor.run(&compact_rings, event_queue)
        })?;
        let (lookups, reader) = LookupWorkers::start(files.base.clone(), event_queue)?;
        let (ranges, lister) = RangeWorkers::start(&files, event_queue)?;
        let (checks, wanted_checks) = mpsc::channel();
        let checked = files.clone();
        let checker = worker("check", event_queue, move |event_queue| {
            checker::run(&checked, &wanted_checks, event_queue);
            Ok(())
        })?;
        let threads = vec![writer, flusher, releaser, compactor, reader, lister, checker];
        Ok(StoreWorkers {
            files,
            history_jobs: Arc::new(history_jobs),
            flush_jobs,
            released,
            lookups,
            ranges,
            checks,
            pressure,
            owner,
            current,
            threads,
        })
    }

    /// Files that the threads work on.
    pub(crate) fn files(&self) -> &StoreFiles {
        &self.files
    }

    /// Current sizes on disk.
    pub(crate) fn statistics(&self) -> StoreStatistics {
        let history = self.files.history.statistics();
        StoreStatistics {
            base_bytes: self.files.base.size_bytes(),
            waiting_tables: self.files.base.waiting_tables(),
            tombstones: self.files.base.tombstones(),
            index_bytes: self.files.base.index_bytes(),
            history_bytes: history.bytes,
            history_events: history.events,
            trimmed_events: self.files.history.trimmed_events(),
        }
    }

    pub(crate) fn record(&self, events: EventBlock) {
        self.files.history.push(events);
        if self.files.history.pending_bytes() >= WRITE_EVENTS_AT_BYTES {
            self.ask_history(HistoryJob::Write);
        }
    }

    pub(crate) fn seal(&self, memtable: MemtableNumber) {
        self.ask_history(HistoryJob::Seal(memtable));
    }

    pub(crate) fn trimmer(&self) -> Trimmer {
        Trimmer(Arc::downgrade(&self.history_jobs))
    }

    fn ask_history(&self, job: HistoryJob) {
        // If the thread has ended, it has reported the reason.
        let _ = self.history_jobs.send(job);
    }

    pub(crate) fn flush_memtable(&self, immutable: Arc<ImmutableMemtable>, max_image_bytes: Option<u64>) {
        let _ = self
            .flush_jobs
            .send(FlushJob::Memtable(immutable, max_image_bytes));
    }

    pub(crate) fn finish_repair(&self) {
        let _ = self.flush_jobs.send(FlushJob::Repair);
    }

    pub(crate) fn discard(&self, released: Vec<Arc<ImmutableMemtable>>) {
        let _ = self.released.send(released);
    }

    pub(crate) fn look_up(&self, lookup: LookupNumber, keys: Vec<Bytes>, ranges: Option<Box<ScanParams>>) {
        self.lookups.look_up(lookup, keys, ranges);
    }

    /// Threads that read pages of ranges.
    pub(crate) fn ranges(&self) -> &RangeWorkers {
        &self.ranges
    }

    /// Verifies this log and the history; `Input::FilesChecked` reports damage.
    pub(crate) fn check_files(&self, log: LogReader<RealDisk>) {
        let _ = self.checks.send(Check::Scrub(log));
    }

    /// Verifies tables and history, which a start has no time for. A repair of history must be allowed or forbidden.
    pub(crate) fn check_after_start(&self) {
        let _ = self.checks.send(Check::AfterStart);
    }

    /// Reports that the active memtable contains `filled` of at most `limit` bytes.
    pub(crate) fn set_pressure(&self, filled: u64, limit: u64) {
        self.pressure.set(filled, limit);
    }

    /// Detaches the threads, which are replaced by others. They end on their own after this value is dropped,
    /// and may use their files until then.
    pub(crate) fn retire(&mut self) -> Vec<JoinHandle<()>> {
        std::mem::take(&mut self.threads)
    }

    /// Ends the threads. A flush in progress is completed, but no further one begins.
    pub(crate) fn stop(self) {
        let StoreWorkers {
            history_jobs,
            flush_jobs,
            released,
            lookups,
            ranges,
            checks,
            owner,
            threads,
            pressure,
            ..
        } = self;
        // The flush in progress is no longer slowed down.
        pressure.set(1, 1);
        drop((history_jobs, flush_jobs, released, lookups, ranges, checks, owner));
        for thread in threads {
            // A panic was reported by the thread's guard.
            let _ = thread.join();
        }
    }
}

/// Starts a thread. If its work returns an error, the node repairs the store or stops.
pub(super) fn worker(
    name: &'static str,
    event_queue: &EventQueue,
    work: impl FnOnce(&EventQueue) -> Result<(), StoreError> + Send + 'static,
) -> Result<JoinHandle<()>, ServerError> {
    let event_queue = event_queue.clone();
    let run = move || {
        let _guard = PanicGuard::new(name, event_queue.clone());
        if let Err(error) = work(&event_queue) {
            event_queue.store_failed(error);
        }
    };
    std::thread::Builder::new()
        .name(name.into())
        .spawn(run)
        .map_err(ServerError::Threads)
}

fn keep_history(
    files: &StoreFiles,
    jobs: &Receiver<HistoryJob>,
    event_queue: &EventQueue,
) -> Result<(), StoreError> {
    let history = &files.history;
    let mut has_room = true;
    for job in jobs {
        match job {
            // The first of several queued jobs writes all events.
            HistoryJob::Write if history.pending_bytes() < WRITE_EVENTS_AT_BYTES => {}
            HistoryJob::Write => has_room = has_room && files.write_events()?,
            HistoryJob::Seal(memtable) => {
                event_queue.input(files.seal(memtable)?);
                has_room = true;
            }
            HistoryJob::Trim(oldest_kept) => history.trim(oldest_kept)?,
        }
    }
    Ok(())
}

struct Flusher {
    files: StoreFiles,
    pressure: Pressure,
    compact_wakeup: Sender<()>,
}

impl Flusher {
    fn run(&self, jobs: &Receiver<FlushJob>, event_queue: &EventQueue) -> Result<(), StoreError> {
        for job in jobs {
            match job {
                FlushJob::Memtable(immutable, max_bytes) => {
                    self.flush_memtable(&immutable, max_bytes, event_queue)?
                }
                FlushJob::Repair => self.files.history.finish_repair(&self.files.base)?,
            }
        }
        Ok(())
    }

    fn flush_memtable(
        &self,
        immutable: &ImmutableMemtable,
        max_image_bytes: Option<u64>,
        event_queue: &EventQueue,
    ) -> Result<(), StoreError> {
        let began = Instant::now();
        let mut since = began;
        let mut rest = |bytes| {
            std::thread::sleep(self.pressure.rest(bytes, since.elapsed()));
            since = Instant::now();
        };
        let flushed = event_queue
            .with_incidents(|incidents| self.files.flush(immutable, max_image_bytes, &mut rest, incidents))?;
        if matches!(flushed, Input::FlushLacksSpace { .. }) {
            event_queue.input(flushed);
            return Ok(());
        }
        event_queue.send(LoopEvent::Took(Work::FlushEnd, since.elapsed()));
        // Measured before the next memtable becomes immutable, because a parallel compaction may have used
        // much space since the last measurement.
        if let Ok(measurement) = measure(&self.files.disk, || self.files.base.bytes_for_merges()) {
            event_queue.input(Input::FreeSpace(measurement));
        }
        event_queue.send(LoopEvent::Took(Work::FlushMemtable, began.elapsed()));
        event_queue.input(flushed);
        tell_tombstones(&self.files.base, event_queue);
        // Without the compaction thread the LSM store only grows; the thread has reported the reason for its
        // end.
        let _ = self.compact_wakeup.send(());
        Ok(())
    }
}

/// Measures the disk. The space for merges is asked afterwards, so that it covers the tables that the free space shows.
pub(crate) fn measure(disk: &impl Disk, merge_bytes: impl FnOnce() -> u64) -> std::io::Result<Measurement> {
    Ok(Measurement {
        free_bytes: disk.free_bytes()?,
        volume_bytes: disk.volume_bytes()?,
        merge_bytes: merge_bytes(),
    })
}

pub(super) fn tell_tombstones(base: &LsmBase, event_queue: &EventQueue) {
    let rows = base.tombstones();
    event_queue.input(Input::Tombstones { rows });
}

//! The log's thread with its queue: all waiting writes become one batch with one sync.
//!
//! This module only takes jobs from the queue, calls the log and reports the results. The simulator makes the
//! same calls at times of its own.

use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Weak};
#[cfg(not(any(test, feature = "simulation")))]
use std::thread::sleep;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use raftkv_raft::{Entry, EntryId, Index, Install, Write, WriteNumber};

use super::append::Log;
use super::error::LogError;
use super::spare::SparePool;
#[cfg(any(test, feature = "simulation"))]
use crate::disk::simulated::steps::sleep;
use crate::disk::{Disk, other_limit};

/// Idle time after which the last batch gets its proof. The next batch would prove it too, so a cluster with a few writes
/// a second needs no marks.
const MARK_AFTER: Duration = Duration::from_millis(500);
/// Pause between two pieces of a spare segment while the log does not need it yet.
const SPARES_REST: Duration = Duration::from_millis(10);
/// Size at which a batch is closed and synced, so that the first writes do not wait for a long queue.
const BATCH_BYTES: u64 = 8 << 20;

/// Pause between two attempts to create a segment on a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(100);

/// Lets a log wait for disk space while its [`LogThread`] exists. To the node, that is a disk which hangs.
#[derive(Debug, Default)]
pub(super) struct Patience(Weak<()>);

impl Patience {
    /// A function that pauses before another attempt, or returns `false`.
    pub(super) fn pauses(&self, disk: &impl Disk) -> impl FnMut() -> bool {
        let mut is_first = true;
        move || {
            if self.0.strong_count() == 0 {
                return false;
            }
            if std::mem::take(&mut is_first) {
                match disk.free_bytes().ok().and_then(other_limit) {
                    Some(cause) => tracing::warn!("{cause}. Meanwhile the log waits; nothing is lost"),
                    None => tracing::warn!(
                        "the disk is full, so the log waits; nothing is lost. Free disk space, or enlarge the volume"
                    ),
                }
            }
            sleep(FULL_DISK_PAUSE);
            true
        }
    }
}

impl<D: Disk> Log<D> {
    /// Lets the log wait for disk space until the returned value is dropped.
    #[must_use]
    pub fn wait_for_space(&mut self) -> Arc<()> {
        let patience = Arc::new(());
        self.patience = Patience(Arc::downgrade(&patience));
        patience
    }
}

/// Jobs of the thread, executed in order.
enum Job {
    Write(Write),
    /// Removes segments with entries before this one only.
    Cut(Index),
    /// Replaces state and log by a snapshot.
    Install(Box<InstallJob>),
}

struct InstallJob {
    install: Install,
    /// Durably makes the snapshot the current state. Called before the log is changed, so that the next start
    /// can complete an installation interrupted by a crash.
    switch: Box<dyn FnOnce() -> Result<(), String> + Send>,
}

/// Reports of the thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogReport {
    /// The thread begins to write a batch. [`LogReport::Persisted`] follows, so the receiver can measure the
    /// duration.
    Writing,
    /// All writes up to this one are durable.
    Persisted(WriteNumber),
    /// The log now begins after this entry.
    Cut(EntryId),
}

/// A log and the thread that writes it. Dropping it ends the thread after the queued writes;
/// [`LogThread::stop`] waits for that.
#[derive(Debug)]
pub struct LogThread {
    queue: Sender<Job>,
    /// Dropped to end a wait for disk space.
    patience: Arc<()>,
    queued_bytes: Arc<AtomicU64>,
    writer: JoinHandle<Result<(), LogError>>,
    spares: JoinHandle<()>,
}

impl LogThread {
    /// Starts the thread, and a second one that prepares spare segments.
    ///
    /// The thread calls `report` before and after each batch, and after each compaction that freed segments.
    /// The first error is reported as well and is the last report: then the process must stop (R37).
    ///
    /// # Errors
    /// When the system can not create a thread.
    pub fn spawn<D: Disk>(
        mut log: Log<D>,
        report: impl FnMut(Result<LogReport, LogError>) + Send + 'static,
    ) -> io::Result<LogThread>
    where
        Log<D>: Send,
    {
        let (queue, waiting) = mpsc::channel();
        let (wake_spares, wake) = mpsc::channel();
        let pool = log.spare_pool();
        let patience = log.wait_for_space();
        let spares = Builder::new()
            .name("log spares".into())
            .spawn(move || prepare_spares(&pool, &wake))?;
        let queued_bytes = Arc::new(AtomicU64::new(0));
        let mut writer = Writer {
            log,
            waiting,
            queued_bytes: Arc::clone(&queued_bytes),
            wake_spares,
            report: Box::new(report),
        };
        let writer = Builder::new().name("log".into()).spawn(move || writer.run())?;
        Ok(LogThread {
            queue,
            patience,
            queued_bytes,
            writer,
            spares,
        })
    }

    /// Queues a write. It is ignored after an error, which was reported already.
    pub fn write(&self, write: Write) {
        let bytes = queued_size(&write);
        self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        if self.queue.send(Job::Write(write)).is_err() {
            self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Queues the removal of whole segments before `keep_from`. It is ignored after an error, which was
    /// reported already.
    pub fn cut(&self, keep_from: Index) {
        let _ = self.queue.send(Job::Cut(keep_from));
    }

    /// Queues the installation of a snapshot in place of state and log: `switch` durably makes it the current
    /// state, then the log restarts after it. Reported like a write.
    pub fn install(&self, install: Install, switch: impl FnOnce() -> Result<(), String> + Send + 'static) {
        let switch = Box::new(switch);
        let _ = self
            .queue
            .send(Job::Install(Box::new(InstallJob { install, switch })));
    }

    /// Size of the writes that are queued or being written, in bytes. Callers check it before they queue
    /// more.
    #[must_use]
    pub fn queued_bytes(&self) -> u64 {
        self.queued_bytes.load(Ordering::Relaxed)
    }

    /// Writes and syncs the queue, and ends both threads: on return the log no longer uses the disk.
    ///
    /// # Errors
    /// [`LogError::Stopped`] when an error was reported, now or earlier.
    pub fn stop(self) -> Result<(), LogError> {
        drop((self.queue, self.patience));
        let outcome = self.writer.join().unwrap_or(Err(LogError::Stopped));
        // The end of the writer also ends the spares thread. A panic in that one would not harm any segment.
        let _ = self.spares.join();
        outcome
    }
}

/// Approximate memory of a queued write, in bytes.
fn queued_size(write: &Write) -> u64 {
    let entries: usize = write.entries.iter().map(Entry::size_bytes).sum();
    (entries + size_of::<Write>()) as u64
}

struct Writer<D: Disk> {
    log: Log<D>,
    waiting: Receiver<Job>,
    queued_bytes: Arc<AtomicU64>,
    wake_spares: Sender<()>,
    report: Box<dyn FnMut(Result<LogReport, LogError>) + Send>,
}

impl<D: Disk> Writer<D> {
    fn run(&mut self) -> Result<(), LogError> {
        let mut batch = Vec::new();
        let mut segment = self.log.segment_number();
        while let Some(first) = self.next_job()? {
            let done = match first {
                Job::Write(first) => self.write_all_from(first, &mut batch),
                Job::Cut(keep_from) => self.cut(keep_from),
                Job::Install(job) => self.install(*job),
            };
            self.checked(done)?;
            if segment != self.log.segment_number() {
                segment = self.log.segment_number();
                // Without the spares thread the log creates its segments itself.
                let _ = self.wake_spares.send(());
            }
        }
        // The last batch is proven before a clean end.
        self.mark()
    }

    /// Waits for the next job; `None` when the queue is closed. After a short idle time the last batch gets
    /// its proof, and from then on waiting costs nothing.
    fn next_job(&mut self) -> Result<Option<Job>, LogError> {
        match self.waiting.recv_timeout(MARK_AFTER) {
            Ok(job) => Ok(Some(job)),
            Err(RecvTimeoutError::Disconnected) => Ok(None),
            Err(RecvTimeoutError::Timeout) => {
                self.mark()?;
                Ok(self.waiting.recv().ok())
            }
        }
    }

    fn mark(&mut self) -> Result<(), LogError> {
        let marked = self.log.mark().map(|_| ());
        self.checked(marked)
    }

    /// Reports an error once and ends the thread.
    fn checked(&mut self, done: Result<(), LogError>) -> Result<(), LogError> {
        done.map_err(|error| {
            (self.report)(Err(error));
            LogError::Stopped
        })
    }

    /// Writes `first` and the writes queued after it as one batch, with one sync and one report.
    fn write_all_from(&mut self, first: Write, batch: &mut Vec<Write>) -> Result<(), LogError> {
        let mut bytes = queued_size(&first);
        batch.push(first);
        let mut then = None;
        while bytes < BATCH_BYTES && then.is_none() {
            match self.waiting.try_recv() {
                Ok(Job::Write(next)) => {
                    bytes += queued_size(&next);
                    batch.push(next);
                }
                Ok(other) => then = Some(other),
                Err(_) => break,
            }
        }
        let last = batch.last().expect("it holds `first`").number;
        (self.report)(Ok(LogReport::Writing));
        let done = self.log.append(batch).and_then(|()| self.log.sync());
        batch.clear();
        self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        done?;
        (self.report)(Ok(LogReport::Persisted(last)));
        match then {
            Some(Job::Cut(keep_from)) => self.cut(keep_from),
            Some(Job::Install(job)) => self.install(*job),
            Some(Job::Write(_)) | None => Ok(()),
        }
    }

    fn install(&mut self, job: InstallJob) -> Result<(), LogError> {
        let InstallJob { install, switch } = job;
        self.log.install(&install, switch)?;
        (self.report)(Ok(LogReport::Persisted(install.number)));
        Ok(())
    }

    fn cut(&mut self, keep_from: Index) -> Result<(), LogError> {
        if let Some(base) = self.log.cut_after(keep_from)? {
            (self.report)(Ok(LogReport::Cut(base)));
        }
        Ok(())
    }
}

/// Prepares spares at the start and after each wakeup, until the log's thread ends.
fn prepare_spares<D: Disk>(pool: &SparePool<D>, wake: &Receiver<()>) {
    let mut rest = || match wake.recv_timeout(SPARES_REST) {
        Err(RecvTimeoutError::Disconnected) => ControlFlow::Break(()),
        Ok(()) | Err(RecvTimeoutError::Timeout) => ControlFlow::Continue(()),
    };
    loop {
        // On a full disk, the next segment causes another attempt.
        if let Some(error) = pool.prepare(&mut rest).err().filter(|error| !error.is_full()) {
            tracing::warn!(
                error = error.reason(),
                "failed to prepare a spare log segment; the log will create the next one \
                 itself, if there is space"
            );
            return;
        }
        if wake.recv().is_err() {
            return;
        }
        while wake.try_recv().is_ok() {}
    }
}

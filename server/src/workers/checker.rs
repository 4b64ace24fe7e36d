//! The thread that verifies files which readers may not touch for a long time: soon after a start, and slowly with
//! each pass of the scrub.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use raftkv_log::LogReader;
use raftkv_log::disk::RealDisk;
use raftkv_store::base::Base;
use raftkv_store::{MemtableNumber, StoreError};

use super::store_workers::StoreFiles;
use crate::queues::{EventQueue, LoopEvent};

/// Rate at which the scrub verifies immutable files.
const CHECKED_BYTES_PER_SECOND: u64 = 4 << 20;

/// Duration of work after a start from which a pause of the same length follows.
const MIN_PAUSE: Duration = Duration::from_millis(5);

pub(super) enum Check {
    AfterStart,
    Scrub(LogReader<RealDisk>),
}

/// The queue of the thread.
struct Jobs<'a> {
    queue: &'a Receiver<Check>,
    /// The jobs that have arrived during a pause.
    waiting: VecDeque<Check>,
}

impl Jobs<'_> {
    fn next(&mut self) -> Option<Check> {
        self.waiting.pop_front().or_else(|| self.queue.recv().ok())
    }

    /// Waits. A shutdown ends the pause and the check.
    fn pause(&mut self, pause: Duration) -> ControlFlow<()> {
        match self.queue.recv_timeout(pause) {
            Ok(job) => self.waiting.push_back(job),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    }
}

pub(super) fn run(files: &StoreFiles, queue: &Receiver<Check>, event_queue: &EventQueue) {
    let waiting = VecDeque::new();
    let mut jobs = Jobs { queue, waiting };
    while let Some(job) = jobs.next() {
        let checked = match job {
            Check::AfterStart => after_start(files, &mut jobs),
            Check::Scrub(log) => for_scrub(files, &log, &mut jobs, event_queue),
        };
        match checked {
            Ok(()) => {}
            // Readers would accept a block in the wrong place, so the node must not go on with this table (R101).
            Err(error) if error.is_damage() => event_queue.store_failed(error),
            Err(error) => tracing::warn!("the tables were not verified: {}", error.damage()),
        }
    }
}

/// Verifies tables and history in half of the time. Returns the failure of a table.
fn after_start(files: &StoreFiles, jobs: &mut Jobs<'_>) -> Result<(), StoreError> {
    let mut since = Instant::now();
    let mut rest = |_| {
        let worked = since.elapsed();
        if worked >= MIN_PAUSE {
            jobs.pause(worked)?;
            since = Instant::now();
        }
        ControlFlow::Continue(())
    };
    files.base.check_tables(&mut rest)?;
    for file in files.history.view().files(MemtableNumber(u64::MAX)) {
        if let Err(error) = file.check(&mut rest)
            && !files.history.absorbs(&error, &files.base)
        {
            tracing::warn!("a history file has failed its check: {}", error.damage());
        }
    }
    Ok(())
}

/// Verifies all files at a limited rate. Returns the failure of a table.
fn for_scrub(
    files: &StoreFiles,
    log: &LogReader<RealDisk>,
    jobs: &mut Jobs<'_>,
    event_queue: &EventQueue,
) -> Result<(), StoreError> {
    let mut rest = |bytes: u64| {
        jobs.pause(Duration::from_micros(
            bytes * 1_000_000 / CHECKED_BYTES_PER_SECOND,
        ))
    };
    let Some(checked) = files.check(log, &mut rest) else {
        return Ok(());
    };
    event_queue.input(checked);
    // The list of tables comes first, and only the next start would read it.
    if let Err(error) = files.base.check_files(&mut |_| ControlFlow::Break(()))
        && !files.history.absorbs(&error, &files.base)
    {
        event_queue.send(LoopEvent::StoreDamaged(files.number, error));
    }
    files.base.check_tables(&mut rest)
}

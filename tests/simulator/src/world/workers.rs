//! Worker threads of a process. Each runs one job after the other, with the code of the server, and takes time for
//! every file operation. Other workers, requests and crashes come in between.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;

use raftkv_log::disk::simulated::steps::Step;
use raftkv_log::disk::{Operation, SimulatedDisk};
use raftkv_protocol::Revision;
use raftkv_raft::simulation::mark;
use raftkv_store::history::History;
use raftkv_store::{PageNumber, ScrubNumber, StoreError, StoreNumber};

use super::coroutine::{Coroutine, Progress};
use super::machine::Machine;
use super::store::StoreStep;
use super::{Micros, ProcessId, World};
use crate::observer::Needed;
use crate::random::exponential;

/// Approximate number of steps of a job, apart from a commit.
const STEPS_OF_A_JOB: u64 = 12;

/// A thread. Those of a store that a snapshot has replaced complete their jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Worker {
    History(StoreNumber),
    Flush(StoreNumber),
    Compact(StoreNumber),
    /// A thread of the pool, for the page or the chunk of the scrub with this number.
    Page(StoreNumber, PageNumber),
    Scrub(StoreNumber, ScrubNumber),
    SnapshotOut,
    SnapshotIn,
    Clean,
    /// Its file operations follow each other at once, unless it waits for disk space.
    Log,
}

impl Worker {
    fn store(self) -> Option<StoreNumber> {
        match self {
            Worker::History(store)
            | Worker::Flush(store)
            | Worker::Compact(store)
            | Worker::Page(store, _)
            | Worker::Scrub(store, _) => Some(store),
            Worker::SnapshotOut | Worker::SnapshotIn | Worker::Clean | Worker::Log => None,
        }
    }

    /// Returns a number for the hash of the trace.
    pub(super) fn word(self) -> u64 {
        match self {
            Worker::History(_) => 0,
            Worker::Flush(_) => 1,
            Worker::Compact(_) => 2,
            Worker::SnapshotOut => 3,
            Worker::SnapshotIn => 4,
            Worker::Clean => 5,
            Worker::Page(..) => 6,
            Worker::Scrub(..) => 7,
            Worker::Log => 8,
        }
    }
}

/// Passes the result of a job to the world.
type Report = Box<dyn FnOnce(&mut World, ProcessId) + Send>;

/// Work for a worker.
pub(super) struct Job {
    work: Coroutine<Report>,
    /// Mean duration; once the job is assigned, the one drawn for it.
    takes_us: Micros,
    /// History that the job may give up for lack of disk space.
    may_give_up: Option<History<SimulatedDisk>>,
    /// A write or sync of the job that an injected fault has failed.
    failed: Option<Operation>,
    /// True if its ingest refers to before-images. That of a repair does not, so a failed flush may have left some.
    needs_images: bool,
}

impl Job {
    /// Creates a job that passes the result of `work` to `then`. An error stops the process.
    pub(super) fn new<T: Send + 'static, E: Display + Send + 'static>(
        mean_us: Micros,
        work: impl FnOnce() -> Result<T, E> + Send + 'static,
        then: impl FnOnce(&mut World, T) + Send + 'static,
    ) -> Job {
        let work = Coroutine::new(move || -> Report {
            let done = work();
            Box::new(move |world, id| {
                if let Some(result) = world.survives(id, done) {
                    then(world, result);
                }
            })
        });
        Job {
            work,
            takes_us: mean_us,
            may_give_up: None,
            failed: None,
            needs_images: false,
        }
    }

    /// Lets the observer check that the before-images are synced when the job commits its ingest.
    pub(super) fn needs_images(mut self) -> Job {
        self.needs_images = true;
        self
    }

    /// Tells the observer of the step in which the job gives up this history, because readers see that at once.
    pub(super) fn may_give_up(mut self, history: History<SimulatedDisk>) -> Job {
        self.may_give_up = Some(history);
        self
    }

    /// Returns the revision before its first event, and its oldest readable revision. Either can rise alone.
    fn beginning(&self) -> Option<(Revision, Revision)> {
        let history = self.may_give_up.as_ref()?;
        Some((
            Revision(history.view().first_event().0 - 1),
            history.oldest_kept(),
        ))
    }
}

/// Jobs of the busy workers. The first of each queue is running.
#[derive(Default)]
pub(super) struct Workers(BTreeMap<Worker, VecDeque<Job>>);

impl Workers {
    /// Returns the number of jobs that a worker has not completed.
    pub(super) fn jobs_of(&self, worker: Worker) -> usize {
        self.0.get(&worker).map_or(0, VecDeque::len)
    }

    /// Returns whether a worker still uses the files of a store before this one.
    pub(super) fn use_store_before(&self, store: StoreNumber) -> bool {
        self.0
            .keys()
            .filter_map(|worker| worker.store())
            .any(|used| used < store)
    }

    /// Counts the jobs that a crash interrupts.
    pub(super) fn mark_crash(&self) {
        for worker in self.0.keys() {
            match worker {
                Worker::History(_) => mark("workers: crash between two steps of the history thread"),
                Worker::Flush(_) => mark("workers: crash between two steps of a flush"),
                Worker::Compact(_) => mark("workers: crash between two steps of a collection or migration"),
                Worker::SnapshotIn => mark("workers: crash between two steps of the receipt of a snapshot"),
                Worker::Page(..) | Worker::Scrub(..) | Worker::SnapshotOut | Worker::Clean | Worker::Log => {}
            }
        }
    }
}

impl World {
    /// Adds a job to the queue of a worker. An idle worker runs it up to its first file operation.
    pub(super) fn assign(&mut self, id: ProcessId, worker: Worker, job: Job) {
        if self.enqueue(id, worker, job) {
            self.resume(id, worker);
        }
    }

    /// Like [`World::assign`], but an idle worker begins after a delay with this mean.
    pub(super) fn assign_after(&mut self, id: ProcessId, worker: Worker, mean_us: Micros, job: Job) {
        if self.enqueue(id, worker, job) {
            self.arrange_store_step(id, mean_us, StoreStep::Resume(worker, None));
        }
    }

    /// Returns whether the worker was idle.
    fn enqueue(&mut self, id: ProcessId, worker: Worker, mut job: Job) -> bool {
        let machine = &mut self.machines[id.slot];
        job.takes_us = match worker {
            // These have one step, between their view of the LSM store and their reads.
            Worker::Page(..) | Worker::Scrub(..) => job.takes_us * STEPS_OF_A_JOB,
            Worker::Log => 0,
            _ => exponential(&mut machine.store_rng, job.takes_us),
        };
        let Some(process) = machine.process_of(id.life) else {
            return false;
        };
        let jobs = process.workers.0.entry(worker).or_default();
        jobs.push_back(job);
        jobs.len() == 1
    }

    /// Runs the next step of a worker.
    pub(super) fn resume(&mut self, id: ProcessId, worker: Worker) {
        let Machine {
            process, disk, base, ..
        } = &mut self.machines[id.slot];
        let Some(process) = process.as_mut().filter(|process| process.life == id.life) else {
            return;
        };
        let jobs = process.workers.0.get_mut(&worker).expect("the worker is busy");
        let job = jobs.front_mut().expect("a busy worker has a job");
        let before = job.beginning();
        let earlier_failures = disk.failures().len();
        let mut progress = job.work.resume();
        while worker == Worker::Log && matches!(progress, Progress::Suspended(step) if step != Step::Sleep) {
            progress = job.work.resume();
        }
        let mut failures = disk.failures().into_iter().skip(earlier_failures);
        job.failed = job.failed.or(failures.find(|failed| *failed != Operation::Read));
        if let Some((events, reads)) = job.beginning().filter(|after| Some(*after) > before) {
            self.observer.at(id.slot).past_given_up(events.max(reads));
        }
        match progress {
            Progress::Suspended(step) => {
                match (worker, step) {
                    (Worker::Flush(store), Step::Commit) if job.needs_images => {
                        self.observer.relies_on(id.slot, disk, Needed::Images(store))
                    }
                    (_, Step::Committed) => self.observer.ingested(id.slot, base),
                    (_, Step::Sleep) => mark("workers: the log waited for disk space"),
                    _ => {}
                }
                // The ingest writes its tables before the commit, which is most of a flush.
                let mean_us = match step {
                    Step::Commit => job.takes_us / 2,
                    _ => job.takes_us / STEPS_OF_A_JOB,
                };
                if self.survives(id, Ok::<_, StoreError>(())).is_some() {
                    self.arrange_store_step(id, mean_us, StoreStep::Resume(worker, Some(step)));
                }
            }
            Progress::Ended(report) => {
                let failed = jobs.pop_front().and_then(|job| job.failed);
                if jobs.is_empty() {
                    process.workers.0.remove(&worker);
                } else {
                    self.arrange_store_step(id, 0, StoreStep::Resume(worker, None));
                }
                report(self, id);
                if let Some(failed) = failed.filter(|_| self.machines[id.slot].process_id() == Some(id)) {
                    let what = format!("continues after a failed {failed:?} of {worker:?}");
                    self.observer.violate("I60", Some(id.slot), what);
                }
                self.remove_former_stores(id);
            }
        }
    }
}

//! Disk operations of the state machine: seal, flush, trim, truncate, look up. Each has its own delay, and
//! those that write run in steps (`workers.rs`). The process may be killed before and after each step, and within
//! every disk call.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_log::disk::simulated::steps::Step;
use raftkv_node::jobs::StoreFiles;
use raftkv_node::startup::SimulatedDirectory;
use raftkv_protocol::Revision;
use raftkv_raft::Index;
use raftkv_raft::simulation::{buggify, mark};
use raftkv_replica::{Input, LookupNumber, Output, Quarantine};
use raftkv_store::base::{Base, Collection, TwinView};
use raftkv_store::{
    BaseRecords, ImmutableMemtable, LOOKUP_BYTES, MemtableNumber, MigrationStep, PageReader, ScanParams,
    StoreError, StoreNumber, ValueMigration,
};

use super::scans::Scan;
use super::workers::{Job, Worker};
use super::{Happening, Micros, ProcessId, World};
use crate::observer::Needed;
use crate::random::exponential;
use crate::trace::Traced;

/// Mean time between two measurements of free disk space.
const MEASURE_EVERY_US: Micros = 300_000;
/// Mean time until the completion of an operation is reported.
const REPORTED_AFTER_US: Micros = 200;
/// Number of flushes per process that are all checked. After these only every `CHECK_FLUSHES_EVERY`-th is,
/// because consecutive flushes differ little.
const CHECK_ALL_FLUSHES: u64 = 10;
const CHECK_FLUSHES_EVERY: u64 = 8;
/// Minimum duration of an operation, except for a step of a worker.
const MIN_STEP_US: Micros = 20;
/// Pause of a log that waits for disk space.
const FULL_DISK_PAUSE_US: Micros = 100_000;
/// Mean time that events wait to be written.
const EVENTS_WAIT_US: Micros = 2_000;

/// Disk operation of the state machine.
#[derive(Debug)]
pub(super) enum StoreStep {
    WriteEvents,
    Seal(StoreNumber, MemtableNumber),
    FlushMemtable(StoreNumber, Arc<ImmutableMemtable>, Option<u64>),
    Trim(Revision),
    Cut(Index),
    Install,
    LookUp(LookupNumber, Vec<Bytes>, Option<Box<ScanParams>>),
    /// The result of a job reaches the node.
    Report(Box<Input>),
    Measure,
    Scan(Scan),

    CheckFiles,
    Quarantine(Box<Quarantine>),
    Repair,
    FinishRepair(StoreNumber),
    /// A worker continues at this place, or with its next job.
    Resume(Worker, Option<Step>),
}

impl StoreStep {
    /// Returns the number and the subject of the step, for the hash of the trace.
    fn words(&self) -> [u64; 2] {
        match self {
            StoreStep::WriteEvents => [1, 0],
            StoreStep::Seal(_, memtable) => [2, memtable.0],
            StoreStep::Report(_) => [3, 0],
            StoreStep::FlushMemtable(_, immutable, _) => [4, immutable.number().0],

            StoreStep::Trim(revision) => [6, revision.0],
            StoreStep::Cut(index) => [7, index.get()],
            StoreStep::Install => [8, 0],
            StoreStep::LookUp(lookup, ..) => [9, lookup.0],

            StoreStep::Measure => [11, 0],
            StoreStep::Scan(scan) => [12, scan.word()],

            StoreStep::CheckFiles => [16, 0],
            StoreStep::Repair => [48, 0],
            StoreStep::FinishRepair(store) => [47, store.0],
            StoreStep::Quarantine(quarantine) => [15, quarantine.found_at.get()],
            StoreStep::Resume(worker, step) => {
                [17, worker.word() << 32 | step.map_or(0, |step| 1 + step as u64)]
            }
        }
    }
}

fn is_checked(flushes: u64) -> bool {
    flushes <= CHECK_ALL_FLUSHES || flushes.is_multiple_of(CHECK_FLUSHES_EVERY)
}

impl World {
    /// Starts the continuous activities of a new process.
    pub(super) fn begin_store(&mut self, id: ProcessId) {
        self.check_whole_state(id);
        self.tend_values(id);
        match self.script {
            Some(_) => self.measure_space(id),
            None => self.arrange_store_step(id, MEASURE_EVERY_US / 10, StoreStep::Measure),
        }
        if self.scenario.plan.store.scan_pause_us > 0 {
            let pause_us = self.scenario.plan.store.scan_pause_us;
            self.arrange_store_step(id, pause_us, StoreStep::Scan(Scan::Begins));
        }
    }

    /// Schedules a disk operation after a random delay with this mean. A stalled or slow disk delays it
    /// further.
    pub(super) fn arrange_store_step(&mut self, id: ProcessId, mean_us: Micros, step: StoreStep) {
        let machine = &mut self.machines[id.slot];
        let takes = MIN_STEP_US + exponential(&mut machine.store_rng, mean_us);
        let at = match step {
            StoreStep::Seal(..)
            | StoreStep::FlushMemtable(..)
            | StoreStep::Cut(_)
            | StoreStep::Install
            | StoreStep::Repair
            | StoreStep::FinishRepair(_)
            | StoreStep::Quarantine(_) => self.now.max(machine.stalled_until) + machine.slower_us + takes,
            StoreStep::LookUp(_, _, Some(_)) => {
                self.now.max(machine.stalled_until) + takes + self.scan_us(id.slot)
            }
            StoreStep::LookUp(..) | StoreStep::WriteEvents | StoreStep::Trim(_) => {
                self.now.max(machine.stalled_until) + takes
            }
            StoreStep::Resume(_, Some(Step::Sleep)) => self.now + FULL_DISK_PAUSE_US,
            StoreStep::Resume(..) => self.now.max(machine.stalled_until) + takes - MIN_STEP_US + 1,
            StoreStep::Report(_) | StoreStep::Measure | StoreStep::CheckFiles | StoreStep::Scan(_) => {
                self.now + takes
            }
        };
        self.service.health.note_step(self.now, id.slot, &step, at);
        self.queue.push(at, Happening::Store(id, step));
    }

    pub(super) fn carry_out_for_store(&mut self, id: ProcessId, effect: Output) {
        let plan = &self.scenario.plan.store;
        let (mean_us, step) = match effect {
            Output::Record(events) => {
                let Some(process) = self.machines[id.slot].process_of(id.life) else {
                    return;
                };
                process.history.push(events.clone());
                self.watches_recorded(id, &events);
                let Some(process) = self.machines[id.slot].process_of(id.life) else {
                    return;
                };
                if std::mem::replace(&mut process.are_events_arranged, true) {
                    return;
                }
                (EVENTS_WAIT_US, StoreStep::WriteEvents)
            }
            Output::Lookup { lookup, keys, ranges } => {
                (plan.lookup_us / 2, StoreStep::LookUp(lookup, keys, ranges))
            }
            Output::ReadPage { store, job } => {
                let (worker, mean_us) = (Worker::Page(store, job.page), plan.scan_us);
                return self.read_range(id, worker, mean_us, move |files, pages| {
                    files.read_page(pages, *job)
                });
            }
            Output::Scrub { store, job } => {
                let (worker, mean_us) = (Worker::Scrub(store, job.scrub), self.scenario.plan.scrub.read_us);
                return self.read_range(id, worker, mean_us, move |files, _| files.scrub(*job));
            }
            Output::CheckFiles => (plan.seal_us, StoreStep::CheckFiles),
            Output::ReleaseState(number) => {
                if let Some(process) = self.machines[id.slot].process_of(id.life) {
                    process.pages.release(number);
                }
                return;
            }
            Output::Seal { store, memtable } => (plan.seal_us / 4, StoreStep::Seal(store, memtable)),
            Output::FlushMemtable {
                store,
                immutable,
                max_image_bytes,
            } => (
                plan.flush_us / 8,
                StoreStep::FlushMemtable(store, immutable, max_image_bytes),
            ),
            Output::TrimHistory { oldest_kept } => (plan.seal_us, StoreStep::Trim(oldest_kept)),
            Output::CutLog { keep_from } => {
                // The log removes only whole segments, so a wrong request often does no harm.
                let last = keep_from.previous().unwrap_or(keep_from);
                self.observer
                    .at(id.slot)
                    .log_cut(id.slot, last, &self.machines[id.slot].base);
                (plan.seal_us, StoreStep::Cut(keep_from))
            }
            // The simulator frees this memory when the effect is dropped.
            Output::Discard(_) => return,
            other => unreachable!("not for the state machine: {other:?}"),
        };
        self.arrange_store_step(id, mean_us, step);
    }

    pub(super) fn store_step(&mut self, id: ProcessId, step: StoreStep) {
        if self.machines[id.slot].process_of(id.life).is_none() {
            return;
        }
        let words = step.words();
        self.trace
            .note(self.now, Some(id.slot), Traced::Store, words, || {
                format!("{step:?}").chars().take(300).collect()
            });
        let is_reading = matches!(step, StoreStep::Measure | StoreStep::Scan(_));
        if !is_reading && self.is_killed_here(id) {
            return;
        }
        let reads_state = matches!(step, StoreStep::LookUp(..) | StoreStep::FlushMemtable(..));
        if reads_state && self.meets_damage(id) {
            return;
        }
        match step {
            StoreStep::Repair => self.repair_step(id),
            StoreStep::FinishRepair(store) => self.finish_repair(id, store),
            StoreStep::WriteEvents => self.write_events(id),
            StoreStep::Seal(store, memtable) => self.seal(id, store, memtable),
            StoreStep::Report(input) => self.report_arrives(id, *input),
            StoreStep::FlushMemtable(store, immutable, max_image_bytes) => {
                self.flush_memtable(id, store, immutable, max_image_bytes);
            }

            StoreStep::Trim(oldest_kept) => self.trim(id, oldest_kept),
            StoreStep::Cut(keep_from) => {
                if let Some(process) = self.machines[id.slot].process_of(id.life) {
                    process.cut = process.cut.max(Some(keep_from));
                }
                self.cut_log(id);
            }
            StoreStep::Install => self.install_next(id),
            StoreStep::LookUp(lookup, keys, ranges) => {
                let view = self.machines[id.slot].base.view();
                let room_bytes = if buggify("a lookup reads one large value") {
                    1
                } else {
                    LOOKUP_BYTES
                };
                let found = view.and_then(|view| BaseRecords::read_within(&view, &keys, ranges, room_bytes));
                let Some(found) = self.survives(id, found) else {
                    return;
                };
                let mean_us = self.scenario.plan.store.lookup_us / 2;
                self.report(id, mean_us, Input::LookedUp { lookup, found });
            }

            StoreStep::Measure => {
                self.measure_space(id);
                self.arrange_store_step(id, MEASURE_EVERY_US, StoreStep::Measure);
            }
            StoreStep::Scan(scan) => self.scan_step(id, scan),

            StoreStep::CheckFiles => self.check_files(id),
            StoreStep::Quarantine(quarantine) => self.keep_quarantine(id, &quarantine),
            StoreStep::Resume(worker, _) => self.resume(id, worker),
        }
    }

    /// Checks the files of a process. Without corruption and read errors, any reported damage is a fault of
    /// the check.
    fn check_files(&mut self, id: ProcessId) {
        let machine = &self.machines[id.slot];
        let log = machine
            .process
            .as_ref()
            .and_then(|process| process.reader.as_ref());
        let (Some(files), Some(log)) = (machine.files(id.life), log) else {
            return;
        };
        let Some(Input::FilesChecked { checked, of_log }) =
            files.check(log, &mut |_| ControlFlow::Continue(()))
        else {
            unreachable!("nothing ends the check")
        };
        if self.survives(id, Ok::<_, StoreError>(())).is_none() {
            return;
        }
        let machine = &self.machines[id.slot];
        let is_explained = |damage: &String| machine.is_rotten || machine.has_failed_with(damage);
        let is_cut = of_log.is_some() && machine.has_damaged_files();
        if let Some(damage) = checked
            .damage
            .iter()
            .skip(is_cut.into())
            .find(|damage| !is_explained(damage))
        {
            let what = format!("intact files are reported as damaged: {damage}");
            self.observer.violate("I7", Some(id.slot), what);
        }
        self.handle(id, Input::FilesChecked { checked, of_log });
    }

    fn write_events(&mut self, id: ProcessId) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        process.are_events_arranged = false;
        let store = process.store;
        let Some(files) = self.files_of(id, store) else {
            return;
        };
        let job = Job::new(0, move || files.write_events(), |_, _| {});
        self.assign(id, Worker::History(store), job);
    }

    /// Returns the files of `store` if it is still the current one. A snapshot may have replaced it.
    fn files_of(&self, id: ProcessId, store: StoreNumber) -> Option<StoreFiles<SimulatedDirectory>> {
        self.machines[id.slot]
            .files(id.life)
            .filter(|files| files.number == store)
    }

    /// Passes the result of a job to the node, after a delay with this mean.
    fn report(&mut self, id: ProcessId, mean_us: Micros, input: Input) {
        self.arrange_store_step(id, mean_us, StoreStep::Report(Box::new(input)));
    }

    fn report_arrives(&mut self, id: ProcessId, input: Input) {
        let process = self.machines[id.slot].process_of(id.life);
        let is_flush = matches!(input, Input::MemtableFlushed { .. });
        let is_due = is_flush && process.is_some_and(|process| is_checked(process.flushes));
        if let Input::FlushLacksSpace {
            widest_trim: Some(oldest_kept),
            ..
        } = input
        {
            self.observer.at(id.slot).past_given_up(oldest_kept);
        }
        self.handle(id, input);
        if is_due {
            self.check_whole_state(id);
        }
    }

    /// Starts a job of the pool that reads ranges. `mean_us` passes between its view of the LSM store and its reads.
    fn read_range(
        &mut self,
        id: ProcessId,
        worker: Worker,
        mean_us: Micros,
        read: impl FnOnce(&StoreFiles<SimulatedDirectory>, &PageReader<TwinView>) -> Result<Input, StoreError>
        + Send
        + 'static,
    ) {
        let machine = &self.machines[id.slot];
        let (Some(files), Some(process)) = (machine.files(id.life), &machine.process) else {
            return;
        };
        let (pages, wait_us) = (process.pages.clone(), self.scenario.plan.store.lookup_us / 2);
        let job = Job::new(
            mean_us,
            move || read(&files, &pages),
            move |world, input| {
                if !world.meets_damage(id) {
                    world.report(id, wait_us, input);
                }
            },
        );
        self.assign_after(id, worker, wait_us, job);
    }

    fn seal(&mut self, id: ProcessId, store: StoreNumber, memtable: MemtableNumber) {
        let Some(files) = self.files_of(id, store) else {
            return;
        };
        let job = Job::new(
            self.scenario.plan.store.seal_us,
            move || files.seal(memtable),
            move |world, sealed| world.report(id, REPORTED_AFTER_US, sealed),
        );
        self.assign(id, Worker::History(store), job);
    }

    fn flush_memtable(
        &mut self,
        id: ProcessId,
        store: StoreNumber,
        immutable: Arc<ImmutableMemtable>,
        max_image_bytes: Option<u64>,
    ) {
        let files = self.files_of(id, store);
        let machine = &mut self.machines[id.slot];
        // The reserve is larger than these small states ever need.
        let is_low = machine.disk.room_bytes() < self.scenario.plan.store.reserve_bytes;
        let max_image_bytes = if is_low { Some(0) } else { max_image_bytes };
        let (Some(files), Some(process)) = (files, machine.process_of(id.life)) else {
            return;
        };
        process.flushes += 1;
        let events = Needed::Events(store, immutable.number());
        self.observer.relies_on(id.slot, &files.disk, events);
        let (flushes, base, watched) = (process.flushes, files.base.clone(), files.history.clone());
        // The observer learns of lost history in the step that loses it, so it needs no incident.
        let flush = move || files.flush(&immutable, max_image_bytes, &mut |_| {}, &mut Vec::new());
        let job = Job::new(self.scenario.plan.store.flush_us, flush, move |world, flushed| {
            if matches!(flushed, Input::FlushLacksSpace { .. }) {
                return world.report(id, REPORTED_AFTER_US, flushed);
            }
            if world.script.is_none() {
                world.measure_space(id);
            }
            if is_checked(flushes) {
                world.observer.at(id.slot).flushed(id.slot, &base);
            }
            world.report(id, REPORTED_AFTER_US, flushed);
            match world.files_of(id, store) {
                Some(_) => world.tend_values(id),
                None => mark("workers: a flush ended after a snapshot had replaced its store"),
            }
        });
        self.assign(id, Worker::Flush(store), job.may_give_up(watched).needs_images());
    }

    /// Collects value files and moves the values of cluster version 1, until nothing is due.
    pub(super) fn tend_values(&mut self, id: ProcessId) {
        let plan = &self.scenario.plan.store;
        let machine = &mut self.machines[id.slot];
        let (base, free_bytes) = (machine.base.clone(), machine.disk.room_bytes());
        let room_bytes = free_bytes.saturating_sub(plan.reserve_bytes);
        let mut migration = ValueMigration::default().with_steps_of(machine.store_rng.usize(..1_000));
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        let worker = Worker::Compact(process.store);
        if process.workers.jobs_of(worker) > 1 {
            return;
        }
        let tend = move || loop {
            let collected = base.collect_values(free_bytes, room_bytes)?;
            match migration.step(&base, |_| room_bytes > 0)? {
                MigrationStep::Continues => {}
                // The tree in memory has nothing to merge.
                MigrationStep::NeedsMerge => return migration.merged(&base).map(|()| Some(base)),
                _ if collected == Collection::Done => {}
                _ => return Ok(None),
            }
        };
        // The compactor of a server tries again later.
        let tend = move || match tend() {
            Err(StoreError::BaseFull { .. }) => Ok(None),
            result => result,
        };
        let job = Job::new(plan.flush_us, tend, move |world, migrated| {
            if let Some(base) = migrated {
                world.observer.at(id.slot).flushed(id.slot, &base);
            }
        });
        self.assign(id, worker, job);
    }

    fn trim(&mut self, id: ProcessId, oldest_kept: Revision) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        let (store, history) = (process.store, process.history.clone());
        let mean_us = self.scenario.plan.store.seal_us;
        let job = Job::new(mean_us, move || history.trim(oldest_kept), |_, ()| {});
        self.assign(id, Worker::History(store), job);
    }

    /// Truncates the log, unless a sync is running: the log thread does one after the other.
    pub(super) fn cut_log(&mut self, id: ProcessId) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        let is_free = process.is_log_idle() && process.install.is_none();
        let Some(keep_from) = process.cut.take_if(|_| is_free) else {
            return;
        };
        self.on_log(
            id,
            move |log| log.cut_after(keep_from),
            move |world, cut| {
                if let Some(base) = cut {
                    world
                        .observer
                        .at(id.slot)
                        .log_cut(id.slot, base.index, &world.machines[id.slot].base);
                    world.report(id, REPORTED_AFTER_US, Input::LogCut { base });
                }
            },
        );
    }

    /// Checks the complete state of a process, in both directions.
    fn check_whole_state(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        let base = machine.base.clone();
        // Until its next poll, a node that has received a snapshot uses an LSM store that is not in place
        // yet.
        let store = machine
            .process_of(id.life)
            .filter(|process| {
                process.node.store_number() == Some(process.store) && !process.node.is_state_damaged()
            })
            .and_then(|process| process.node.store())
            .filter(|store| !store.is_within_entry());
        let Some(store) = store else { return };
        self.observer.at(id.slot).check_whole_state(id.slot, store, &base);
    }
}

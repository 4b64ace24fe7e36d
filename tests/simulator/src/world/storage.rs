//! Disk executor of a process. It collects the pending writes, and handles them with one append and one sync,
//! like the real log thread, and waits for space on a full disk as that does.

use std::fmt::Display;

use raftkv_log::disk::SimulatedDisk;
use raftkv_log::{Log, LogConfig, LogError, LogOwner};
use raftkv_node::jobs;
use raftkv_protocol::ClusterId;
use raftkv_raft::{Fetch, WriteNumber};
use raftkv_replica::{Handled, Input};

use super::starts::START_AGAIN_US;
use super::workers::{Job, Worker};
use super::{Happening, LogRequest, Micros, ProcessId, World};
use crate::observer::Needed;
use crate::random::exponential;
use crate::schedule::Remains;
use crate::trace::Traced;

/// Delay after which a batch without a successor is followed by a mark that proves it complete.
const MARK_AFTER_US: Micros = 50_000;

impl World {
    pub(super) fn log_config(&self) -> LogConfig {
        let plan = &self.scenario.plan;
        LogConfig {
            segment_size_bytes: plan.disk.segment_size_bytes,
            spare_segments: plan.disk.spare_segments,
            regrowth_bytes: plan.store.freeze_log_bytes,
            reserve_bytes: plan.store.reserve_bytes,
        }
    }

    /// Returns the time at which a sync that begins now completes.
    fn sync_done_at(&mut self, slot: usize) -> Micros {
        let plan = &self.scenario.plan.disk;
        let machine = &mut self.machines[slot];
        let takes = plan.sync_us + exponential(&mut machine.disk_rng, plan.jitter_us) + machine.slower_us;
        self.now.max(machine.stalled_until) + takes + std::mem::take(&mut machine.damage.next_sync_us)
    }

    /// Runs a job of the log's thread, unless an earlier one still waits for disk space. It takes no time unless it
    /// has to wait too.
    pub(super) fn on_log<T: Send + 'static>(
        &mut self,
        id: ProcessId,
        work: impl FnOnce(&mut Log<SimulatedDisk>) -> Result<T, LogError> + Send + 'static,
        then: impl FnOnce(&mut World, T) + Send + 'static,
    ) {
        let process = self.machines[id.slot].process_of(id.life);
        let Some(mut log) = process.and_then(|process| process.log.take()) else {
            return;
        };
        let work = move || work(&mut log).map(|done| (log, done));
        let job = Job::new(0, work, move |world, (log, done)| {
            if let Some(process) = world.machines[id.slot].process_of(id.life) {
                process.log = Some(log);
                then(world, done);
            }
        });
        self.assign(id, Worker::Log, job);
    }

    /// Writes the pending writes, unless the disk is busy.
    pub(super) fn write_next(&mut self, id: ProcessId) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        if !process.is_log_idle() || process.install.is_some() || process.writes.is_empty() {
            return;
        }
        let batch = Vec::from(std::mem::take(&mut process.writes));
        process.syncing = batch.last().map(|write| write.number);
        process.last_append = self.now;
        self.on_log(
            id,
            move |log| log.append(&batch),
            move |world, ()| {
                let at = world.sync_done_at(id.slot);
                world.queue.push(at, Happening::Synced(id));
            },
        );
    }

    pub(super) fn synced(&mut self, id: ProcessId) {
        let process = self.machines[id.slot].process_of(id.life);
        if let Some(number) = process.and_then(|process| process.syncing.take()) {
            self.on_log(id, Log::sync, move |world, ()| world.persisted(id, number));
        }
    }

    /// Reports that the writes up to this one are durable.
    pub(super) fn persisted(&mut self, id: ProcessId, number: WriteNumber) {
        self.observer
            .relies_on(id.slot, &self.machines[id.slot].disk, Needed::Log);
        self.observer.at(id.slot).persisted(id.slot, number);
        self.trace
            .note(self.now, Some(id.slot), Traced::Persisted, [number.0, 0], || {
                format!("{number:?}")
            });
        self.handle(id, Input::Persisted(number));
        self.arrange_mark(id);
        self.next_log_job(id);
    }

    fn next_log_job(&mut self, id: ProcessId) {
        self.cut_log(id);
        self.install_next(id);
        self.write_next(id);
    }

    /// Schedules a mark that proves the durable entries complete, unless other writes follow.
    pub(super) fn arrange_mark(&mut self, id: ProcessId) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        if !std::mem::replace(&mut process.is_mark_arranged, true) {
            self.queue.push(self.now + MARK_AFTER_US, Happening::MarkDue(id));
        }
    }

    pub(super) fn mark_due(&mut self, id: ProcessId) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        let due = process.last_append + MARK_AFTER_US;
        if due > self.now || process.syncing.is_some() {
            self.queue.push(due.max(self.now + 1_000), Happening::MarkDue(id));
            return;
        }
        process.is_mark_arranged = false;
        self.on_log(id, Log::mark, move |world, _| world.next_log_job(id));
    }

    pub(super) fn arrange_read(&mut self, id: ProcessId, fetch: Fetch) {
        let takes = 50 + exponential(&mut self.machines[id.slot].disk_rng, 50);
        self.queue.push(self.now + takes, Happening::Read(id, fetch));
    }

    pub(super) fn read(&mut self, id: ProcessId, fetch: Fetch) {
        let local = self.machines[id.slot].clock.local(self.now);
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        let Some(reader) = &process.reader else { return };
        let fetched = match jobs::fetch(reader, fetch) {
            Ok(input) => Ok(input),
            Err(failure) => match failure.damage.map(|damage| process.node.handle(local, damage)) {
                Some(Handled::Accepted) => return self.wants_poll(id),
                Some(Handled::Unrepairable) | None => Err(failure.error),
            },
        };
        let Some(input) = self.survives(id, fetched) else {
            return;
        };
        if let Input::Fetched { entries, .. } = &input {
            self.observer.at(id.slot).fetched(id.slot, fetch.from, entries);
        }
        let words = [fetch.from.get(), fetch.to.get()];
        self.trace
            .note(self.now, Some(id.slot), Traced::Fetched, words, || {
                format!("{fetch:?}")
            });
        self.handle(id, input);
    }

    pub(super) fn arrange_making(&mut self, id: ProcessId, request: LogRequest) {
        let at = self.sync_done_at(id.slot);
        self.queue.push(at, Happening::MakeLog(id, Box::new(request)));
    }

    pub(super) fn make_log(&mut self, id: ProcessId, request: &LogRequest) {
        let config = self.log_config();
        let machine = &mut self.machines[id.slot];
        let owner = LogOwner {
            cluster: ClusterId(request.membership.cluster.0),
            node: machine.identity,
        };
        if machine.process_of(id.life).is_none() {
            return;
        }
        let made = Log::create(
            machine.disk.clone(),
            config,
            owner,
            &request.bootstrap,
            request.hard_state,
        );
        let Some(log) = self.survives(id, made) else {
            return;
        };
        let machine = &mut self.machines[id.slot];
        if let Some(process) = machine.process_of(id.life) {
            process.use_log(log);
        }
        self.observer.relies_on(id.slot, &machine.disk, Needed::Log);
        self.observer
            .at(id.slot)
            .log_created(id.slot, &request.bootstrap, request.hard_state);
        self.arrange_mark(id);
        self.handle(id, Input::LogCreated);
    }

    /// Returns the result of a successful disk call. After a failed one the process has ended: it was killed
    /// within the call, or stopped on an error, as it must (R37).
    pub(super) fn survives<T, E: Display>(&mut self, id: ProcessId, done: Result<T, E>) -> Option<T> {
        self.follow_history(id);
        let machine = &mut self.machines[id.slot];
        if machine.disk.has_crashed() {
            let armed = machine.crash_in_disk.take();
            let (remains, down_us) = armed.map_or((Remains::Synced, START_AGAIN_US), |armed| {
                (armed.remains, armed.down_us)
            });
            self.kill(id.slot, remains, down_us);
            return None;
        }
        if machine.base.has_crashed() {
            let armed = machine.crash_in_flush.take();
            let (remains, down_us) = armed.map_or((Remains::Synced, START_AGAIN_US), |armed| {
                (armed.remains, armed.down_us)
            });
            self.kill(id.slot, remains, down_us);
            return None;
        }
        match done {
            Ok(value) => Some(value),
            Err(error) => {
                self.stopped_by(id, &error);
                None
            }
        }
    }

    fn stopped_by(&mut self, id: ProcessId, error: &impl Display) {
        self.trace
            .note(self.now, Some(id.slot), Traced::Stop, [0, 0], || {
                error.to_string()
            });
        let machine = &self.machines[id.slot];
        if !machine.may_stop_with(&error.to_string()) {
            let what = format!("stops, although no active fault of its disk explains that: {error}");
            self.observer.violate("I20", Some(id.slot), what);
        }
        self.kill(id.slot, Remains::PageCache, START_AGAIN_US);
    }
}

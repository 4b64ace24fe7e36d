//! Disk executor of a process. It collects the pending writes, and handles them with one append and one sync,
//! like the real log thread.

use std::fmt::Display;

use raftkv_core::data_directory::{damage_record, quarantine};
use raftkv_core::disk::{SimulatedDisk, SmallFileError};
use raftkv_core::internal::{Found, Handled, Input, Replica, ReplicaSettings, Start};
use raftkv_core::log::{Log, LogConfig, LogError, LogOwner, Marked, Recovered};
use raftkv_core::replica::{DamageRecord, Event, Restored, RestoredLog};
use raftkv_core::store::history::History;
use raftkv_protocol::ClusterId;
use raftkv_raft::Fetch;

use raftkv_core::store::{StoreError, StoreNumber};

use super::damage::CAUSE;
use super::machine::{Machine, Process, node_config};
use super::store::restored_store;
use super::{Happening, Life, LogRequest, Micros, ProcessId, World};
use crate::simulation::random::{Stream, exponential, seed_of};
use crate::simulation::schedule::Remains;
use crate::simulation::trace::Traced;

/// Delay after which a batch without a successor is followed by a mark that proves it complete.
const MARK_AFTER_US: Micros = 50_000;
/// Delay after which a process that could not start is started again.
const START_AGAIN_US: Micros = 500_000;

/// Wall-clock time at the start of the world, in microseconds since 1970.
const WORLD_BEGINS_US: u64 = 1_767_225_600_000_000;

/// Content of a machine's files.
pub(super) struct Opened {
    pub(super) restored: Option<Restored>,
    pub(super) log: Option<Log<SimulatedDisk>>,
    pub(super) store: (StoreNumber, History<SimulatedDisk>),
}

/// Reason why the files cannot be used.
pub(super) struct Refusal {
    is_damage: bool,
    pub(super) why: String,
}

impl Refusal {
    pub(super) fn damage(why: String) -> Refusal {
        Refusal { is_damage: true, why }
    }
}

impl From<LogError> for Refusal {
    fn from(error: LogError) -> Refusal {
        Refusal {
            is_damage: !matches!(error, LogError::Io { .. }),
            why: error.to_string(),
        }
    }
}

impl From<SmallFileError> for Refusal {
    fn from(error: SmallFileError) -> Refusal {
        Refusal {
            is_damage: !matches!(error, SmallFileError::Io { .. }),
            why: error.to_string(),
        }
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Refusal {
        Refusal {
            is_damage: !matches!(error, StoreError::Io { .. }),
            why: error.to_string(),
        }
    }
}

/// Opens a machine's files as a process does at its start.
pub(super) fn open_files(machine: &mut Machine, config: LogConfig) -> Result<Opened, Refusal> {
    let recovered = machine.open_log(config)?;
    let found = restored_store(machine)?;
    let (number, state) = (found.number, found.state);
    machine.lost_history_before = machine.lost_history_before.or(found.lost_before);
    let after = |recovered: Recovered<SimulatedDisk>| match &state {
        Some(state) => recovered.after(state.flush_metadata.applied),
        None => Ok(recovered),
    };
    let recovered = recovered.map(after).transpose()?;
    let quarantine = quarantine::load(&machine.disk)?;
    let (restored, log) = match recovered {
        None => (None, None),
        Some(recovered) => {
            let (restored_log, log) = RestoredLog::of(recovered);
            let restored = Restored {
                log: restored_log,
                store: number,
                state,
                quarantine,
            };
            (Some(restored), Some(log))
        }
    };
    Ok(Opened {
        restored,
        log,
        store: (number, found.history),
    })
}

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

    /// Writes the pending writes, unless the disk is busy.
    pub(super) fn write_next(&mut self, id: ProcessId) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        if process.syncing.is_some() || process.install.is_some() || process.writes.is_empty() {
            return;
        }
        let Some(log) = &mut process.log else { return };
        let batch = process.writes.make_contiguous();
        let number = batch.last().map(|write| write.number);
        let appended = log.append(batch);
        process.writes.clear();
        process.syncing = number;
        process.last_append = self.now;
        if self.survives(id, appended).is_some() {
            let at = self.sync_done_at(id.slot);
            self.queue.push(at, Happening::Synced(id));
        }
    }

    pub(super) fn synced(&mut self, id: ProcessId) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        let (Some(number), Some(log)) = (process.syncing.take(), &mut process.log) else {
            return;
        };
        let synced = log.sync();
        if self.survives(id, synced).is_none() {
            return;
        }
        self.observer.persisted(id.slot, number);
        self.trace
            .note(self.now, Some(id.slot), Traced::Persisted, [number.0, 0], || {
                format!("{number:?}")
            });
        self.handle(id, Event::Persisted(number));
        self.arrange_mark(id);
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
        let Some(log) = &mut process.log else { return };
        let marked: Result<Marked, LogError> = log.mark();
        self.survives(id, marked);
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
        let read = reader.read(fetch.from, fetch.to, fetch.max_bytes);
        if let Some(damage) = read.as_ref().err().and_then(|error| reader.damage(error))
            && process.node.handle(local, Input::FetchDamaged { fetch, damage }) == Handled::Accepted
        {
            return self.wants_poll(id);
        }
        if matches!(read, Err(LogError::NotInLog { .. })) {
            self.handle(id, Event::FetchGone(fetch));
            return;
        }
        let Some(entries) = self.survives(id, read) else {
            return;
        };
        let words = [fetch.from.get(), entries.len() as u64];
        self.trace
            .note(self.now, Some(id.slot), Traced::Fetched, words, || {
                format!("{} entries", words[1])
            });
        self.handle(id, Event::Fetched { fetch, entries });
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
            process.reader = Some(log.reader());
            process.log = Some(log);
        }
        self.observer
            .log_created(id.slot, &request.bootstrap, request.hard_state);
        self.arrange_mark(id);
        self.handle(id, Event::LogCreated);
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
        if !machine.may_fail && !machine.is_rotten {
            let what = format!("its files failed on an intact disk: {error}");
            self.observer.violate("I20", Some(id.slot), what);
        }
        self.kill(id.slot, Remains::PageCache, START_AGAIN_US);
    }

    /// Starts the process, unless it was started in the meantime.
    pub(super) fn start(&mut self, slot: usize, after: Life) {
        let machine = &mut self.machines[slot];
        if machine.process.is_some() || machine.life != after || machine.is_given_up {
            return;
        }
        machine.life += 1;
        let life = machine.life;
        let config = self.log_config();
        let machine = &mut self.machines[slot];
        if !machine.is_left_out {
            self.observer.identity_drawn(slot, machine.identity.0);
        }
        let opened = machine.open_damaged(config).and_then(|damaged| match damaged {
            Some((opened, record)) => Ok((opened, (record, true))),
            None => {
                let record = damage_record::load(&machine.disk, machine.identity)?;
                Ok((open_files(machine, config)?, (record, false)))
            }
        });
        let (opened, damage) = match opened {
            Ok(opened) => opened,
            Err(refusal) => return self.refused(slot, &refusal),
        };
        let Opened { restored, log, store } = opened;
        if let Err(refusal) = self.check_directory(slot, restored.as_ref()) {
            return self.refused(slot, &refusal);
        }
        self.run_process(slot, life, restored, (log, store), damage);
    }

    fn refused(&mut self, slot: usize, refusal: &Refusal) {
        let Refusal { is_damage, why } = refusal;
        let is_damage = *is_damage;
        self.trace
            .note(self.now, Some(slot), Traced::Refuse, [0, 0], || why.clone());
        let machine = &mut self.machines[slot];
        if machine.disk.has_crashed() {
            let remains = machine
                .crash_in_disk
                .take()
                .map_or(Remains::Synced, |armed| armed.remains);
            machine.disk_after_crash(remains);
        } else if machine.is_rotten && is_damage {
            return self.start_beside_damage(slot);
        } else if is_damage || !machine.may_fail {
            let what = format!("refuses to start on an intact disk: {why}");
            self.observer.violate("I20", Some(slot), what);
        }
        let after = self.machines[slot].life;
        self.queue
            .push(self.now + START_AGAIN_US, Happening::Start { slot, after });
    }

    fn run_process(
        &mut self,
        slot: usize,
        life: Life,
        restored: Option<Restored>,
        (log, store): (Option<Log<SimulatedDisk>>, (StoreNumber, History<SimulatedDisk>)),
        (record, is_stand_in): (DamageRecord, bool),
    ) {
        let words = [
            u64::from(life),
            restored
                .as_ref()
                .map_or(0, |restored| restored.log.last.index.get()),
        ];
        self.trace.note(self.now, Some(slot), Traced::Start, words, || {
            restored.as_ref().map_or_else(
                || "unformed".to_owned(),
                |Restored { log, state, .. }| {
                    let applied = state.as_ref().map(|state| state.flush_metadata.applied);
                    let (base, last) = (log.base, log.last);
                    format!("{:?}, log {base} to {last}, applied {applied:?}", log.hard_state)
                },
            )
        });
        self.observer.started(slot, restored.as_ref());
        let lost_before = self.machines[slot].lost_history_before;
        self.observer.past_given_up(self.machines[slot].given_up);
        self.observer.history_found(slot, &store.1, lost_before);
        let urls = self.urls(slot);
        let plan = &self.scenario.plan;
        let settings = ReplicaSettings {
            memory_defaults: plan.store.memory_defaults(),
            urls,
            ..node_config(plan, &self.machines, slot).into()
        };
        let seed = seed_of(plan.seed, Stream::Node, (slot as u64) << 32 | u64::from(life));
        let machine = &mut self.machines[slot];
        let local = machine.clock.local(self.now);
        let found = Found {
            loss: machine.loss(),
            damage: record,
            ..Found::default()
        };
        match Replica::new(Start {
            settings,
            restored,
            found,
            seed,
            now: local,
        }) {
            Ok(mut node) => {
                // Each machine's wall clock is correct at the start of its process, and then drifts with its
                // own clock.
                let origin_us = WORLD_BEGINS_US + self.now - local.0;
                node.handle(local, Event::WallClock { origin_us }.into());
                let cause = CAUSE.to_owned();
                assert!(
                    !is_stand_in || node.handle(local, Input::StateDamaged { cause }) == Handled::Accepted,
                    "its start has found another voter"
                );
                let has_log = log.is_some();
                machine.process = Some(Process::new(life, node, log, store, plan.watches.settings()));
                let id = ProcessId { slot, life };
                self.expect_refusals(id, is_stand_in);
                self.wants_poll(id);
                self.begin_store(id);
                if has_log {
                    self.arrange_mark(id);
                }
            }
            Err(error) => {
                machine.is_given_up = true;
                self.observer.violate(
                    "I20",
                    Some(slot),
                    format!("refuses to start on its own files: {error}"),
                );
            }
        }
    }
}

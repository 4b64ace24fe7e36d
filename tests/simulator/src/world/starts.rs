//! The start of a process: the real loop opens its directory (`directory.rs`), and this file judges the result.

use raftkv_node::startup::{Fault, Opened, Purpose, SimulatedDirectory};
use raftkv_replica::{
    BOOTSTRAP_WAIT, DamagedFiles, Handled, Input, Replica, ReplicaSettings, Restored, Start,
};

use super::machine::{Process, node_config};
use super::snapshots::Snapshots;
use super::{Happening, Life, Micros, ProcessId, World};
use crate::random::{Stream, seed_of};
use crate::schedule::Remains;
use crate::trace::Traced;

/// Delay after which a process that could not start is started again.
pub(super) const START_AGAIN_US: Micros = 500_000;

/// Wall-clock time at the start of the world, in microseconds since 1970.
pub(crate) const WORLD_BEGINS_US: u64 = 1_767_225_600_000_000;

/// Size of the parts of a snapshot in a script, whose states are tiny.
const SCRIPTED_PART_BYTES: usize = 200;

fn is_waiting(opened: &Opened<SimulatedDirectory>) -> bool {
    let loss = opened.found.loss.as_ref();
    loss.is_some_and(|loss| loss.files == DamagedFiles::InPlace)
}

impl World {
    /// Starts the process, unless it was started in the meantime.
    pub(super) fn start(&mut self, slot: usize, after: Life) {
        let machine = &mut self.machines[slot];
        if machine.process.is_some()
            || machine.life != after
            || machine.is_given_up
            || machine.displaced_by.is_some()
        {
            return;
        }
        machine.life += 1;
        let identity = machine.identity;
        self.observer.identity_drawn(slot, identity.0);
        let mut opened = self.open_directory(slot, Purpose::RepairOrRejoin);
        let machine = &mut self.machines[slot];
        let needs_others = opened.as_ref().map_or_else(Fault::is_damage, is_waiting);
        if needs_others && !machine.has_lost_data() && machine.damage.prevents_start().is_some() {
            // The node cannot vote without this state, and the fault budget does not cover the loss of its log.
            machine.damage.undo();
            opened = self.open_directory(slot, Purpose::RepairOrRejoin);
        }
        let opened = match opened {
            Ok(opened) => opened,
            Err(fault) => return self.refused(slot, &fault.to_string(), fault.is_damage()),
        };
        if is_waiting(&opened) && !self.may_wait(slot, &opened) {
            return;
        }
        if let Some(damage) = &opened.damage
            && !self.machines[slot].may_lose_state_with(&damage.to_string())
        {
            let what = format!("its start gives up the state on an intact disk: {damage}");
            self.observer.violate("I20", Some(slot), what);
        }
        self.follow_identity(slot, &opened);
        self.check_directory(slot, opened.restored.as_ref());
        let machine = &self.machines[slot];
        let contacts = Vec::from_iter(machine.former_members.iter().map(|member| member.address.clone()));
        // On its first disk a node has nobody to listen for.
        let bootstrap_wait = BOOTSTRAP_WAIT * machine.wipes.min(1);
        self.run_process(slot, opened, |start| {
            (start.settings.contacts, start.settings.bootstrap_wait) = (contacts, bootstrap_wait);
        });
    }

    /// Returns whether a node may ask for its place beside its files. Otherwise it stays down, or starts again.
    fn may_wait(&mut self, slot: usize, opened: &Opened<SimulatedDirectory>) -> bool {
        let machine = &mut self.machines[slot];
        if !machine.has_lost_data() {
            let cause = opened.found.loss.as_ref().map_or("", |loss| &loss.cause);
            // Reads that keep failing can cost a node its identity, which the fault budget does not cover.
            self.refused(slot, cause, true);
            return false;
        }
        machine.is_given_up = self.settling.is_some();
        !machine.is_given_up
    }

    /// Notes the identity that a start has found or drawn.
    fn follow_identity(&mut self, slot: usize, opened: &Opened<SimulatedDirectory>) {
        let machine = &mut self.machines[slot];
        let former = machine.refused_identity.unwrap_or(machine.identity);
        machine.wipes += u32::from(
            machine.has_run_with_identity && ![former, machine.identity].contains(&opened.identity),
        );
        (machine.identity, machine.has_run_with_identity) = (opened.identity, true);
        machine.refused_identity = is_waiting(opened).then_some(former);
        if !is_waiting(opened) && opened.identity != former {
            // The flipped bit may be in the history of a state that has stayed.
            if machine.is_rotten && opened.log.is_some() {
                machine.suspect_old_files();
            }
            machine.forget_files();
        }
        self.observer.identity_drawn(slot, opened.identity.0);
    }

    fn refused(&mut self, slot: usize, why: &str, is_damage: bool) {
        self.trace
            .note(self.now, Some(slot), Traced::Refuse, [0, 0], || why.to_owned());
        let machine = &mut self.machines[slot];
        if machine.disk.has_crashed() {
            let remains = machine
                .crash_in_disk
                .take()
                .map_or(Remains::Synced, |armed| armed.remains);
            machine.disk_after_crash(remains);
        } else if machine.has_lost_data() && is_damage {
            // It knows no other member, so it waits for an operator.
            machine.is_given_up = true;
        } else if !machine.may_refuse_with(why) {
            let what = format!("refuses to start on an intact disk: {why}");
            self.observer.violate("I20", Some(slot), what);
        }
        // The process ends, and the faults of its calls with it.
        self.machines[slot].disk_after_crash(Remains::PageCache);
        let after = self.machines[slot].life;
        self.queue
            .push(self.now + START_AGAIN_US, Happening::Start { slot, after });
    }

    /// Runs a process on an open directory. `prepare` can change its start.
    pub(super) fn run_process(
        &mut self,
        slot: usize,
        opened: Opened<SimulatedDirectory>,
        prepare: impl FnOnce(&mut Start),
    ) {
        let (life, is_placeholder) = (self.machines[slot].life, opened.damage.is_some());
        let Opened {
            log,
            store,
            history,
            restored,
            found,
            ..
        } = opened;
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
                    let applied = state.as_ref().map(|state| state.checkpoint.applied);
                    let (base, last) = (log.base, log.last);
                    format!("{:?}, log {base} to {last}, applied {applied:?}", log.hard_state)
                },
            )
        });
        self.observer
            .opened_directory(slot, &self.machines[slot].disk, log.is_some());
        self.observer.started(slot, restored.as_ref(), is_placeholder);
        self.locate(slot);
        let lost_before = self.machines[slot].lost_history_before;
        self.observer.at(slot).past_given_up(self.machines[slot].given_up);
        self.observer.at(slot).history_found(slot, &history, lost_before);
        let urls = self.urls(slot);
        let plan = &self.scenario.plan;
        let settings = ReplicaSettings {
            memory_defaults: plan.store.memory_defaults(),
            history_defaults: plan.store.history_defaults(),
            urls,
            lowest_serving_version: self.upgrades.lowest_serving(slot),
            ..node_config(plan, &self.machines, slot)
        };
        let seed = seed_of(plan.seed, Stream::Node, (slot as u64) << 32 | u64::from(life));
        let machine = &mut self.machines[slot];
        let local = machine.clock.local(self.now);
        let mut start = Start {
            settings,
            restored,
            found,
            seed,
            now: local,
        };
        prepare(&mut start);
        // A snapshot has several parts, but arrives within the time that a healed cluster has to come to rest.
        let part_bytes = match &self.script {
            Some(_) => SCRIPTED_PART_BYTES,
            None => plan.disk.segment_size_bytes as usize * 4,
        };
        match Replica::new(start) {
            Ok(mut node) => {
                // Each machine's wall clock is correct at the start of its process, and then drifts with its
                // own clock. A script can do without, and so must a node that writes cluster version 1.
                let has_clock = self.script.as_ref().is_none_or(|script| script.has_wall_clocks);
                if has_clock && !self.upgrades.writes_version_1(slot) {
                    let origin_us = WORLD_BEGINS_US + self.now - local.0;
                    node.handle(local, Input::WallClock { origin_us });
                }
                let report = machine.damage.report();
                assert!(
                    !is_placeholder || node.handle(local, report) == Handled::Accepted,
                    "its start has found another voter"
                );
                let has_log = log.is_some();
                machine.process = Some(Process::new(
                    (life, local),
                    node,
                    log,
                    (store, history),
                    Snapshots::new(part_bytes, machine.directory.clone(), store),
                    plan.watches.settings(),
                ));
                machine
                    .process
                    .iter_mut()
                    .for_each(|process| process.heard.started_at = local);
                let id = ProcessId { slot, life };
                self.service.note_start(self.now, slot);
                self.expect_refusals(id, is_placeholder);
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

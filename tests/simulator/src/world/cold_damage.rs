//! Flipped bits in history, and in the log up to the last flush. They cost no state, so they can hit any number of
//! nodes, and none may stop (I20).

use raftkv_log::disk::Disk;
use raftkv_log::{LogError, is_segment};
use raftkv_protocol::Revision;
use raftkv_replica::Input;
use raftkv_store::base::{Base, TwinBase};
use raftkv_store::history::store_of;
use raftkv_store::{Checkpoint, StoreNumber, checkpoint_in};

use super::promises::Risk;
use super::store::StoreStep;
use super::workers::{Job, Worker};
use super::{ProcessId, World};
use crate::schedule::Remains;
use crate::trace::Traced;

pub(super) fn flushed(base: &TwinBase) -> Option<Checkpoint> {
    checkpoint_in(&base.view().ok()?).ok()?
}

impl World {
    /// Flips a bit, and sometimes restarts the process. A segment that is not flushed yet can cost the node its log.
    pub(super) fn damage_cold(&mut self, slot: usize) {
        let may_expend = self.may_risk(Risk::Loss(&[slot]));
        let machine = &mut self.machines[slot];
        // A snapshot copies the files that it has verified without another check. A node exits if the files that its repair
        // writes are damaged twice (docs/operations/repair.md).
        let process = machine
            .process
            .as_ref()
            .filter(|process| !process.snapshots.is_sending() && !process.is_giving_up);
        let Some((process, reader)) = process.and_then(|process| Some((process, process.reader.as_ref()?)))
        else {
            return;
        };
        if process.install.is_some() || process.log.is_none() {
            return;
        }
        let through = |name: &String| {
            let (file, offset, what) = (name.clone(), 0, String::new());
            Some(reader.damage(&LogError::Damaged { file, offset, what })?.through)
        };
        let flushed = flushed(&machine.base).map(|flushed| flushed.applied.index);
        let (is_log, may_expend) = (
            machine.disk_rng.u8(..3) == 0,
            may_expend && machine.disk_rng.u8(..4) == 0,
        );
        let mut names = machine.disk.list().unwrap_or_default();
        names.sort();
        names.retain(|name| match is_log {
            true => {
                is_segment(name)
                    && through(name).is_some_and(|through| (Some(through) > flushed) == may_expend)
            }
            false => store_of(name) == Some(process.store),
        });
        let Some(name) = machine.disk_rng.choice(names) else {
            return;
        };
        let bytes = machine
            .disk
            .durable_image()
            .files
            .remove(&name)
            .unwrap_or_default();
        let written: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        // The events of the newest memtable are not durable.
        let offset = machine
            .disk_rng
            .choice(written)
            .unwrap_or(machine.disk_rng.usize(..400));
        drop(
            machine
                .disk
                .flip_bit(&name, offset as u64, machine.disk_rng.u8(..8)),
        );
        machine.damaged_files.insert(name.clone());
        machine.is_rotten |= is_log && may_expend;
        let is_restarted = machine.disk_rng.u8(..3) == 0;
        self.trace
            .note(self.now, Some(slot), Traced::Rot, [offset as u64, 2], || {
                format!("byte {offset} of {name}")
            });
        if is_restarted {
            self.kill(slot, Remains::PageCache, 7_000);
        }
    }

    /// Passes the damage that readers have met to the node, and its loss to the observer, before their results.
    pub(super) fn follow_history(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        let Some(process) = machine.process.as_mut().filter(|process| process.life == id.life) else {
            return;
        };
        let (repair, store) = (process.history.take_repair(), process.store);
        if process.is_giving_up || repair.is_some() {
            // The oldest revision is refused too while its memtable is not flushed.
            self.observer
                .at(id.slot)
                .past_given_up(Revision(process.history.oldest_kept().0 + 1));
        }
        let Some(repair) = repair else { return };
        process.is_giving_up = !repair.is_done;
        process.unflushed_damage = repair.needs_flush.then_some(repair.oldest_kept);
        if !machine.has_damaged_files() {
            let what = format!("gives up history on an intact disk: {repair:?}");
            self.observer.violate("I20", Some(id.slot), what);
        }
        self.handle(id, Input::HistoryRepair(repair));
        self.arrange_store_step(id, 0, StoreStep::FinishRepair(store));
    }

    /// Returns whether a node has found damage in history that its LSM store still lacks.
    pub(super) fn has_unflushed_damage(&self, slot: usize) -> bool {
        let machine = &self.machines[slot];
        let damaged = machine
            .process
            .as_ref()
            .and_then(|process| process.unflushed_damage);
        damaged.is_some_and(|last| flushed(&machine.base).is_none_or(|flushed| flushed.revision < last))
    }

    pub(super) fn finish_repair(&mut self, id: ProcessId, store: StoreNumber) {
        let base = self.machines[id.slot].base.clone();
        let process = self.machines[id.slot].process_of(id.life);
        let Some(process) = process.filter(|process| process.store == store) else {
            return;
        };
        let history = process.history.clone();
        let job = Job::new(
            self.scenario.plan.store.seal_us,
            move || history.finish_repair(&base),
            |_, ()| {},
        );
        self.assign(id, Worker::Flush(store), job);
    }
}

//! Damage to the state of a node, which it must repair without an operator (I36).
//!
//! The files of the LSM store stay as they are, because the observer reads them. Instead some reads of a damaged store
//! fail like a wrong checksum, and so do some starts. In an outage they fail with `EIO` for a while, on any number of
//! nodes (R100). Half of the damages are those of single values, which only the jobs of a partial repair cannot read (R124).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use raftkv_node::data_directory::damage_record;
use raftkv_node::jobs;
use raftkv_protocol::Answer;
use raftkv_protocol::backup_file::rows::{RECORDS, VALUES};
use raftkv_replica::{DamageRecord, Handled, Input, Output, Restart};
use raftkv_store::base::{Base, BaseView, TwinBase};
use raftkv_store::{StoreError, StoreNumber, current_store, make_current, record_in};

use super::machine::Machine;
use super::promises::Risk;
use super::store::StoreStep;
use super::{Micros, ProcessId, World};
use crate::schedule::{NodeSet, Remains};
use crate::trace::Traced;

/// The damage that a node finds.
pub(super) const CAUSE: &str = "values/1 is damaged at byte 24: a value's checksum is wrong";

/// The failure of a read during an outage.
const READ_ERROR: &str = "values/1 cannot be read: Input/output error (os error 5)";

/// Maximum number of faults on one disk; one more would reach the limit of repairs.
const MAX_FAULTS: u32 = 3;

/// One in this many reads of a damaged store meets the damage.
const MET_ONE_IN: u32 = 3;

/// Delay of the log after every other finding, so that the fetched state can arrive before its entries are durable.
const SLOW_SYNC_US: u64 = 2_000_000;

/// The damage of one disk.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// The damaged store, and whether it cannot be opened.
    store: Option<(StoreNumber, bool)>,
    /// The rows of its damaged values; `None` until the damage is found.
    values: Option<Arc<Mutex<BTreeSet<Bytes>>>>,
    pub(super) faults: u32,
    /// The end of the latest outage. A run has either outages or damage that stays.
    outage_until: Option<Micros>,
    /// The times of the repairs that count towards the limit.
    counted_us: BTreeSet<u64>,
    /// The stores up to this one are durably marked as damaged.
    marked: Option<StoreNumber>,
    /// Additional duration of the next sync of the log, in microseconds.
    pub(super) next_sync_us: u64,
}

impl Damage {
    /// The store that a start cannot open.
    pub(super) fn prevents_start(&self) -> Option<StoreNumber> {
        self.store
            .filter(|(_, prevents_start)| *prevents_start)
            .map(|(store, _)| store)
    }

    /// Returns whether a store of this disk was damaged or unreadable at some time.
    pub(super) fn has_struck(&self) -> bool {
        self.faults > 0 || self.outage_until.is_some()
    }

    /// An operator restores the files of the store.
    pub(super) fn undo(&mut self) {
        self.store = None;
    }

    /// Returns whether the files of a store stay damaged until a repair replaces them.
    pub(super) fn lasts(&self) -> bool {
        self.store.is_some() && self.outage_until.is_none()
    }

    /// Makes all large values of a store unreadable.
    pub(super) fn lose_values(&mut self, store: StoreNumber, base: &TwinBase) {
        self.store = Some((store, false));
        self.values = Some(Arc::new(Mutex::new(keys_in(base, VALUES))));
    }

    /// A store as the jobs of a partial repair see it.
    pub(super) fn as_mended(&self, store: StoreNumber, base: &TwinBase) -> TwinBase {
        match (self.store, &self.values) {
            (Some((damaged, _)), Some(values)) if damaged == store => base.with_unreadable(values),
            _ => base.clone(),
        }
    }

    /// The report of a reader that has met the damage.
    pub(super) fn report(&self) -> Input {
        let cause = self.cause();
        match self.outage_until {
            Some(_) => Input::StateUnreadable { cause },
            None => Input::StateDamaged { cause },
        }
    }

    /// The text with which a read fails.
    pub(super) fn cause(&self) -> String {
        self.outage_until.map_or(CAUSE, |_| READ_ERROR).to_owned()
    }

    /// Makes the store readable if its outage is over.
    fn pass(&mut self, now: Micros) {
        if self.outage_until.is_some_and(|until| until <= now) {
            self.store = None;
        }
    }
}

/// The keys of the rows of one kind.
pub(super) fn keys_in(base: &TwinBase, kind: u8) -> BTreeSet<Bytes> {
    let rows = base
        .view()
        .into_iter()
        .flat_map(|view| view.range(&[kind], Some(&[kind + 1])));
    rows.flatten().map(|(key, _)| key).collect()
}

/// Disk operation of a repair. They complete in order.
#[derive(Debug)]
pub(super) enum RepairStep {
    Record(DamageRecord),
    Switch(StoreNumber),
    Recheck,
    /// The server completes the earlier steps before it starts again.
    Restart(Restart),
}

impl Machine {
    /// Returns whether a start may give up the state for this cause.
    pub(super) fn may_lose_state_with(&self, cause: &str) -> bool {
        self.damage.prevents_start().is_some() || self.is_rotten || self.has_failed_with(cause)
    }

    /// Returns whether the current store is damaged or stands in for a damaged one.
    pub(super) fn is_damaged(&self) -> bool {
        self.process.as_ref().is_some_and(|process| {
            process.node.is_state_damaged()
                || self.damage.store.is_some_and(|(store, _)| store == process.store)
        })
    }

    /// Verifies the current store.
    fn recheck(&self) -> Input {
        let damaged = self.damage.store.map(|(store, _)| (store, self.damage.cause()));
        jobs::recheck(self.directory.with_damage(damaged))
    }
}

impl World {
    /// Damages the current store of a running node, if another member has an intact one.
    pub(super) fn damage_state(&mut self, slot: usize, prevents_start: bool) {
        let has_copy = self.may_risk(Risk::DamagedState(slot));
        let machine = &mut self.machines[slot];
        let initialized = machine
            .process
            .as_ref()
            .filter(|process| process.reader.is_some());
        let Some(store) = initialized.map(|process| process.store) else {
            return;
        };
        if !has_copy || machine.is_damaged() || machine.damage.faults >= MAX_FAULTS {
            return;
        }
        machine.damage.faults += 1;
        machine.damage.values = None;
        machine.damage.store = Some((store, prevents_start));
        self.trace
            .note(self.now, Some(slot), Traced::Rot, [store.0, 1], || {
                format!("the state of {store:?}")
            });
    }

    /// Lets reads of the current stores fail for a while.
    pub(super) fn fail_reads(&mut self, nodes: NodeSet, prevents_start: bool, for_us: Micros) {
        let may_fail = self.may_risk(Risk::UnreadableState);
        let machines = self.machines.iter_mut();
        for machine in machines.filter(|machine| may_fail && nodes.contains(machine.slot)) {
            let initialized = machine
                .process
                .as_ref()
                .filter(|process| process.reader.is_some());
            let Some(store) = initialized.and_then(|_| current_store(&machine.disk).ok()) else {
                continue;
            };
            machine.damage.store = Some((store, prevents_start));
            machine.damage.outage_until = Some(self.now + for_us);
            self.trace
                .note(self.now, Some(machine.slot), Traced::Rot, [store.0, 3], || {
                    format!("reads of {store:?} fail for {for_us} us")
                });
        }
    }

    /// Returns whether a read of the current store fails. The node learns of it, and the job ends without a result.
    pub(super) fn meets_damage(&mut self, id: ProcessId) -> bool {
        let machine = &mut self.machines[id.slot];
        machine.damage.pass(self.now);
        let Some(process) = machine.process.as_mut().filter(|process| process.life == id.life) else {
            return false;
        };
        let Some((store, _)) = machine.damage.store.filter(|(store, _)| *store == process.store) else {
            return false;
        };
        if machine.store_rng.u32(..MET_ONE_IN) != 0 {
            return false;
        }
        if process.node.store_number() != Some(store) {
            return true;
        }
        if machine.damage.values.is_none() && machine.damage.outage_until.is_none() {
            let mut values = keys_in(&machine.base, VALUES);
            let is_of_values = machine.store_rng.bool();
            values.retain(|_| is_of_values && machine.store_rng.bool());
            machine.damage.values = Some(Arc::new(Mutex::new(values)));
        }
        let (local, report) = (machine.clock.local(self.now), machine.damage.report());
        if process.node.handle(local, report) == Handled::Unrepairable {
            // The only voter stops, and an operator restores its files.
            machine.damage.store = None;
            self.kill(id.slot, Remains::PageCache, 0);
            return true;
        }
        if process.refuses_from.is_none() {
            process.refuses_from = Some(process.next_token);
            machine.damage.next_sync_us = SLOW_SYNC_US * u64::from(machine.store_rng.bool());
        }
        self.wants_poll(id);
        true
    }

    /// Checks a store that a partial repair calls complete, and ends its damage.
    pub(super) fn check_partial_repair(&mut self, id: ProcessId, store: StoreNumber, base: &TwinBase) {
        let is_readable = |key: &Bytes| base.view().and_then(|view| record_in(&view, &key[1..])).is_ok();
        if !keys_in(base, RECORDS).iter().all(is_readable) {
            let what = "a mend has left a damaged value".to_owned();
            return self.observer.violate("I36", Some(id.slot), what);
        }
        let machine = &mut self.machines[id.slot];
        if machine.damage.store.is_some_and(|(damaged, _)| damaged == store) {
            machine.damage.undo();
        }
        if machine
            .process
            .as_ref()
            .is_some_and(|process| process.store == store)
        {
            self.observer.at(id.slot).flushed(id.slot, &machine.base);
        }
    }

    /// Notes that a process starts on a store that is marked as damaged, or on an empty one in its place.
    pub(super) fn expect_refusals(&mut self, id: ProcessId, is_placeholder: bool) {
        let machine = &mut self.machines[id.slot];
        let (marked, has_lost_data) = (machine.damage.marked, machine.has_lost_data());
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        let voters = process
            .node
            .raft()
            .map_or(0, |raft| raft.configuration().voters.len());
        if is_placeholder || (marked >= Some(process.store) && voters > 1 && !has_lost_data) {
            process.refuses_from = Some(0);
            if !process.node.is_state_damaged() {
                let what = "its state is marked as damaged, but it uses it again".to_owned();
                self.observer.violate("I36", Some(id.slot), what);
            }
        }
    }

    /// Checks that a node serves no request that arrived after it found damage.
    pub(super) fn check_refusals(&mut self, id: ProcessId, outputs: &[Output]) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        if process.node.store_number() != Some(process.store) {
            process.refuses_from = None;
        }
        let is_late = |token: u64| process.refuses_from.is_some_and(|from| token >= from);
        let is_served = outputs.iter().any(|effect| match effect {
            Output::Answer { token, response } => {
                is_late(token.0)
                    && !matches!(
                        response.outcome,
                        Ok(Answer::Status(_) | Answer::MemberTable(_)) | Err(_)
                    )
            }
            Output::BeginWatch(begin) => is_late(begin.token.0),
            _ => false,
        });
        if is_served {
            let what = "its state is damaged, but it serves requests".to_owned();
            self.observer.violate("I36", Some(id.slot), what);
        }
    }

    /// Starts a disk operation of a repair.
    pub(super) fn arrange_repair(&mut self, id: ProcessId, step: RepairStep) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        if let RepairStep::Switch(store) = step
            && let Some(received) = process.snapshots.received.get(store)
        {
            self.observer
                .at(id.slot)
                .state_fetched(id.slot, received.last.index.get());
        }
        process.repair_steps.push_back(step);
        self.arrange_store_step(id, self.scenario.plan.store.seal_us, StoreStep::Repair);
    }

    /// Completes the oldest disk operation of a repair.
    pub(super) fn repair_step(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        let (disk, identity) = (machine.disk.clone(), machine.identity);
        let step = machine
            .process_of(id.life)
            .and_then(|process| process.repair_steps.pop_front());
        match step {
            None => {}
            Some(RepairStep::Recheck) => {
                machine.damage.pass(self.now);
                let result = machine.recheck();
                if self.survives(id, Ok::<_, StoreError>(())).is_some() {
                    self.handle(id, result);
                }
            }
            Some(RepairStep::Restart(restart)) => self.restart(id, restart),
            Some(RepairStep::Record(record)) => {
                let [.., counted_us] = record.began_us;
                let is_counted = counted_us != 0 && machine.damage.counted_us.insert(counted_us);
                if is_counted && record.cause.contains(READ_ERROR) {
                    let what = "a read error has used up one of its repairs".to_owned();
                    self.observer.violate("I20", Some(id.slot), what);
                }
                // A crash within the call leaves either record.
                machine.damage.marked = machine.damage.marked.min(record.store);
                if self
                    .survives(id, damage_record::store(&disk, identity, &record))
                    .is_some()
                {
                    self.machines[id.slot].damage.marked = record.store;
                }
            }
            Some(RepairStep::Switch(store)) => {
                let is_current = self.survives(id, make_current(&disk, store)).is_some();
                if is_current && !self.is_killed_here(id) {
                    self.switched(id, store);
                }
            }
        }
    }

    fn switched(&mut self, id: ProcessId, store: StoreNumber) {
        if self.use_received(id, store).is_none() {
            return;
        }
        self.observer.at(id.slot).state_switched(id.slot);
        let local = self.machines[id.slot].clock.local(self.now);
        if let Some(process) = self.machines[id.slot].process_of(id.life) {
            process.snapshots.installed = Some(store);
            process.node.handle(local, Input::StoreSwitched);
        }
        self.wants_poll(id);
        self.tend_values(id);
        self.remove_former_stores(id);
    }

    /// Returns whether any disk was damaged in this run.
    pub(super) fn has_damaged(&self) -> bool {
        let mut disks = self.machines.iter().map(|machine| &machine.damage);
        disks.any(Damage::has_struck)
    }
}

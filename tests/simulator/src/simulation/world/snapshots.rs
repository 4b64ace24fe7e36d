//! Snapshots on the disk of a machine: read in parts for other nodes, received, and installed in place of
//! state and log.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftkv_core::disk::{SimulatedDisk, SimulatedFile};
use raftkv_core::replica::{Effect, Event, PartTaken, ReceivedState, SnapshotNumber};
use raftkv_core::store::base::{TwinBase, TwinView};
use raftkv_core::store::snapshot::{
    Intake, NO_ROOM, Position, Received, Source, Taken, TwinStores, remove_history_of,
};
use raftkv_core::store::{PageReader, StoreNumber, make_current};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{EntryId, Install, NodeId};

use super::watch_threads::Order;
use super::workers::{Job, Worker};
use super::{ProcessId, World};
use crate::simulation::mutants::LOG_BEGUN_BEFORE_THE_SWITCH;
use crate::simulation::random::exponential;
use crate::simulation::schedule::Remains;
use crate::simulation::trace::Traced;

/// One in this many snapshots finds a disk without room for a second copy.
const TIGHT_ONE_IN: u32 = 4;

/// Snapshots of a process.
#[derive(Default)]
pub(super) struct Snapshots {
    /// Snapshots that it sends.
    sources: BTreeMap<SnapshotNumber, Source<TwinView, SimulatedFile>>,
    /// Snapshot that it receives.
    incoming: Option<Incoming>,
    /// Parts that wait while an earlier one is stored.
    parts: VecDeque<Part>,
    /// Complete snapshots until an installation. A second one can overtake the event of the first.
    received: Vec<Received<TwinBase, SimulatedDisk>>,
    /// Whether a snapshot has found the disk full. The node then waits for minutes, unless it measures more space.
    pub(super) lacks_room: bool,
    /// Highest store number that received a snapshot.
    newest: u64,
    /// The installed store, until the removal of the earlier ones begins.
    pub(super) installed: Option<StoreNumber>,
}

impl Snapshots {
    pub(super) fn is_sending(&self) -> bool {
        !self.sources.is_empty()
    }

    /// Returns the last entry of a received store.
    pub(super) fn last_of(&self, store: StoreNumber) -> Option<EntryId> {
        let received = self.received.iter().find(|received| received.store == store);
        received.map(|received| received.flush_metadata.applied)
    }
}

/// Arguments of `Effect::TakePart`.
#[derive(Debug)]
pub(super) struct Part {
    from: NodeId,
    snapshot: SnapshotNumber,
    last: EntryId,
    bytes: Bytes,
}

struct Incoming {
    from: NodeId,
    snapshot: SnapshotNumber,
    intake: Intake<TwinBase, SimulatedDisk>,
}

/// Disk operation for a snapshot.
#[derive(Debug)]
pub(super) enum SnapshotStep {
    Open(SnapshotNumber),
    Read(SnapshotNumber, Bytes),
    Take(Part),
    Install,
}

impl SnapshotStep {
    /// Returns the words for the hash of the trace.
    fn words(&self) -> [u64; 2] {
        match self {
            SnapshotStep::Open(snapshot) => [101, snapshot.0],
            SnapshotStep::Read(snapshot, position) => [102, snapshot.0 ^ position.len() as u64],
            SnapshotStep::Take(part) => [103, part.snapshot.0 ^ part.bytes.len() as u64],
            SnapshotStep::Install => [104, 0],
        }
    }
}

impl World {
    /// Returns the size of a part. Parts are small, so a snapshot has several. They are large enough for a
    /// snapshot to arrive within the time that a healed cluster has to come to rest.
    fn part_bytes(&self) -> usize {
        (self.scenario.plan.disk.segment_size_bytes * 4) as usize
    }

    pub(super) fn carry_out_for_snapshot(&mut self, id: ProcessId, effect: Effect) {
        let step = match effect {
            Effect::OpenSnapshot(snapshot) => SnapshotStep::Open(snapshot),
            Effect::ReadPart { snapshot, position } => SnapshotStep::Read(snapshot, position),
            Effect::TakePart {
                from,
                snapshot,
                last,
                part,
            } => SnapshotStep::Take(Part {
                from,
                snapshot,
                last,
                bytes: part,
            }),
            Effect::CloseSnapshot(snapshot) => {
                if let Some(process) = self.machines[id.slot].process_of(id.life) {
                    process.snapshots.sources.remove(&snapshot);
                }
                return;
            }
            Effect::AbandonSnapshot => {
                if let Some(process) = self.machines[id.slot].process_of(id.life) {
                    (process.snapshots.incoming, process.snapshots.received) = (None, Vec::new());
                }
                return;
            }
            Effect::Install { install, store } => return self.begin_install(id, install, store),
            other => unreachable!("not about snapshots: {other:?}"),
        };
        self.arrange_snapshot_step(id, step);
    }

    fn arrange_snapshot_step(&mut self, id: ProcessId, step: SnapshotStep) {
        // Parts are read from and written to the page cache.
        let mean_us = match step {
            SnapshotStep::Open(_) | SnapshotStep::Install => self.scenario.plan.store.seal_us,
            SnapshotStep::Read(..) | SnapshotStep::Take(_) => self.scenario.plan.store.seal_us / 10,
        };
        let machine = &mut self.machines[id.slot];
        let takes = 20 + exponential(&mut machine.store_rng, mean_us);
        let at = self.now.max(machine.stalled_until) + takes;
        self.queue
            .push(at, super::Happening::Snapshot(id, Box::new(step)));
    }

    pub(super) fn snapshot_step(&mut self, id: ProcessId, step: SnapshotStep) {
        if self.machines[id.slot].process_of(id.life).is_none() {
            return;
        }
        let words = step.words();
        self.trace
            .note(self.now, Some(id.slot), Traced::Store, words, || {
                format!("{step:?}").chars().take(200).collect()
            });
        if self.is_killed_here(id) {
            return;
        }
        match step {
            SnapshotStep::Open(snapshot) => self.open_snapshot(id, snapshot),
            SnapshotStep::Read(snapshot, _) if self.meets_damage(id) => {
                self.handle(id, Event::PartRead { snapshot, part: None });
            }
            SnapshotStep::Read(snapshot, position) => self.read_part(id, snapshot, &position),
            SnapshotStep::Take(part) => {
                if let Some(process) = self.machines[id.slot].process_of(id.life) {
                    process.snapshots.parts.push_back(part);
                }
                self.take_next_part(id);
            }
            SnapshotStep::Install => self.install_next(id),
        }
    }

    fn open_snapshot(&mut self, id: ProcessId, snapshot: SnapshotNumber) {
        let part_bytes = self.part_bytes();
        let base = self.machines[id.slot].base.clone();
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        let history = process.history.clone();
        let open = move || Source::open(&base, &history);
        let job = Job::new(self.scenario.plan.store.seal_us, open, move |world, source| {
            let source = source.map(|source| source.with_parts_of(part_bytes));
            let last = source.as_ref().map(Source::last);
            if let Some(process) = world.machines[id.slot].process_of(id.life) {
                let sources = &mut process.snapshots.sources;
                sources.extend(source.map(|source| (snapshot, source)));
            }
            world.handle(id, Event::SnapshotOpened { snapshot, last });
        });
        self.assign(id, Worker::SnapshotOut, job);
    }

    fn read_part(&mut self, id: ProcessId, snapshot: SnapshotNumber, position: &[u8]) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        let source = process.snapshots.sources.get_mut(&snapshot);
        let (part, damaged) = match (source, Position::decode(position)) {
            (Some(source), Some(position)) => {
                let part = source.part_repairing(&position, &process.history);
                let revision = source.flush_metadata().revision;
                (part, source.take_damage().map(|damage| (damage, revision)))
            }
            _ => (Ok(None), None),
        };
        let Some(part) = self.survives(id, part) else {
            return;
        };
        if let Some((damage, revision)) = damaged {
            let machine = &self.machines[id.slot];
            if !machine.is_rotten && !machine.may_fail && !machine.has_cold_damage {
                let what = format!("reports damage on an intact disk: {damage}");
                self.observer.violate("I20", Some(id.slot), what);
            }
            // The receiver of this snapshot may have no history before it.
            self.observer.past_given_up(revision);
        }
        self.handle(id, Event::PartRead { snapshot, part });
    }

    /// Begins to store the next part, unless an earlier one is being stored.
    fn take_next_part(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        let disk = machine.disk.clone();
        let Some(process) = machine.process.as_mut().filter(|process| process.life == id.life) else {
            return;
        };
        if process.workers.jobs_of(Worker::SnapshotIn) > 0 {
            return;
        }
        let snapshots = &mut process.snapshots;
        let Some(Part {
            from,
            snapshot,
            last,
            bytes,
        }) = snapshots.parts.pop_front()
        else {
            return;
        };
        let is_known = |incoming: &Incoming| incoming.from == from && incoming.snapshot == snapshot;
        let mut incoming = snapshots.incoming.take().filter(is_known).unwrap_or_else(|| {
            snapshots.newest = snapshots.newest.max(process.store.0) + 1;
            // Such a reserve leaves room for a difference only.
            let is_tight = machine.store_rng.u32(..TIGHT_ONE_IN) == 0;
            let reserve_bytes = if is_tight { (1 << 40) + 1 } else { 0 };
            let intake = Intake::new(disk.clone(), StoreNumber(snapshots.newest), last, reserve_bytes);
            Incoming {
                from,
                snapshot,
                intake,
            }
        });
        let stores = TwinStores {
            current: match process.node.is_state_damaged() {
                true => TwinBase::new(),
                false => machine.base.clone(),
            },
            disk,
        };
        let take = move || {
            let taken = incoming.intake.take(&stores, &bytes)?;
            Ok((incoming, taken))
        };
        let mean_us = self.scenario.plan.store.seal_us / 4;
        let job = Job::new(mean_us, take, move |world, (incoming, taken)| {
            world.part_taken(id, incoming, taken);
            world.take_next_part(id);
        });
        self.assign(id, Worker::SnapshotIn, job);
    }

    fn part_taken(&mut self, id: ProcessId, incoming: Incoming, taken: Taken<TwinBase, SimulatedDisk>) {
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        let (from, snapshot) = (incoming.from, incoming.snapshot);
        let taken = match taken {
            Taken::Next(position) => {
                process.snapshots.incoming = Some(incoming);
                PartTaken::Wanted(position.encode())
            }
            Taken::Broken(what) => {
                process.snapshots.lacks_room |= what == NO_ROOM;
                PartTaken::Broken(what)
            }
            Taken::Whole(received) => {
                let state = ReceivedState {
                    store: received.store,
                    flush_metadata: received.flush_metadata.clone(),
                    tables: received.tables.clone(),
                };
                if incoming.intake.omits_history() {
                    mark("snapshot: received as a difference");
                    self.observer.past_given_up(state.flush_metadata.revision);
                }
                self.observer.flushed(id.slot, &received.base);
                let base = received.base.clone();
                process.snapshots.received.push(*received);
                self.machines[id.slot].bases.insert(state.store, base);
                PartTaken::Whole(Box::new(state))
            }
        };
        self.handle(
            id,
            Event::PartTaken {
                from,
                snapshot,
                taken,
            },
        );
        if self.now >= self.scenario.plan.length_us {
            self.restart_if_without_room(id.slot);
        }
    }

    /// Ends the wait of a node whose disk was full. Its measurements do not show that fault, nor its end.
    pub(super) fn restart_if_without_room(&mut self, slot: usize) {
        let process = self.machines[slot].process.as_ref();
        if process.is_some_and(|process| process.snapshots.lacks_room) {
            self.kill(slot, Remains::Synced, 0);
        }
    }

    /// Switches the process to the received store. It becomes the current store after the running sync.
    /// Pending writes to the old log are dropped.
    fn begin_install(&mut self, id: ProcessId, install: Install, store: StoreNumber) {
        if self.use_received(id, store).is_none() {
            return;
        }
        if let Some(process) = self.machines[id.slot].process_of(id.life) {
            process.writes.clear();
            process.install = Some((install, store));
        }
        self.arrange_snapshot_step(id, SnapshotStep::Install);
        self.tend_values(id);
    }

    /// Directs all further work to a received store. Returns its last entry.
    pub(super) fn use_received(&mut self, id: ProcessId, store: StoreNumber) -> Option<EntryId> {
        let machine = &mut self.machines[id.slot];
        let process = machine
            .process
            .as_mut()
            .filter(|process| process.life == id.life)?;
        let mut all = std::mem::take(&mut process.snapshots.received).into_iter();
        let Some(received) = all.find(|received| received.store == store) else {
            let what = format!("installs {store:?}, which was not received");
            self.observer.violate("I15", Some(id.slot), what);
            return None;
        };
        (process.store, process.history) = (received.store, received.history);
        process.pages = PageReader::default();
        process.refuses_from = None;
        // A crash point stays with the current store.
        std::mem::replace(&mut machine.base, received.base).heal();
        self.order(id, Order::Replaced(received.flush_metadata.revision));
        Some(received.flush_metadata.applied)
    }

    /// Makes the received store the current one, then restarts the log. Waits for a running sync first.
    pub(super) fn install_next(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        let disk = machine.disk.clone();
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        if process.syncing.is_some() {
            return;
        }
        let Some((install, store)) = process.install.clone() else {
            return;
        };
        let announced = process
            .log
            .as_mut()
            .map(|log| log.announce_snapshot(install.last));
        if announced.is_some_and(|announced| self.survives(id, announced).is_none()) {
            return;
        }
        let begins_early = mutant(LOG_BEGUN_BEFORE_THE_SWITCH);
        if begins_early && !self.begin_log_anew(id, &install) {
            return;
        }
        let switched = make_current(&disk, store);
        if self.survives(id, switched).is_none() || !begins_early && !self.begin_log_anew(id, &install) {
            return;
        }
        if let Some(process) = self.machines[id.slot].process_of(id.life) {
            process.install = None;
            process.snapshots.installed = Some(store);
            process.last_append = self.now;
        }
        self.observer.persisted(id.slot, install.number);
        self.handle(id, Event::Persisted(install.number));
        self.arrange_mark(id);
        self.write_next(id);
        self.remove_former_stores(id);
    }

    /// Removes the stores that an installed snapshot has replaced, once their workers have ended.
    pub(super) fn remove_former_stores(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        let is_unused = |store: &mut StoreNumber| !process.workers.use_store_before(*store);
        let Some(store) = process.snapshots.installed.take_if(is_unused) else {
            return;
        };
        machine.bases.retain(|other, _| *other >= store);
        let disk = machine.disk.clone();
        let remove = move || remove_history_of(&disk, |other| other < store);
        let job = Job::new(self.scenario.plan.store.seal_us, remove, |_, ()| {});
        self.assign(id, Worker::Clean, job);
    }

    /// Restarts the log after the snapshot. Returns whether the process survived.
    fn begin_log_anew(&mut self, id: ProcessId, install: &Install) -> bool {
        let process = self.machines[id.slot].process_of(id.life);
        let Some(log) = process.and_then(|process| process.log.as_mut()) else {
            return false;
        };
        let begun = log.begin_anew(install.last, install.hard_state);
        self.survives(id, begun).is_some()
    }
}

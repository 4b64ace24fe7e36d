//! Snapshots on the disk of a machine: read in parts for other nodes, received, and installed in place of
//! state and log.

use std::sync::{Arc, Mutex};

use raftkv_node::jobs::{self, Incident, Incoming, Outgoing, Part, ReceivedStores};
use raftkv_node::startup::SimulatedDirectory;
use raftkv_raft::simulation::mark;
use raftkv_raft::{EntryId, Install};
use raftkv_replica::{Input, Output, PartOutcome, PartialRepairJob, PartialRepairResult, WarningKind};
use raftkv_store::{StoreError, StoreNumber};

use super::store::StoreStep;
use super::watch_threads::Order;
use super::workers::{Job, Worker};
use super::{ProcessId, World};
use crate::observer::Needed;

/// Snapshots of a process. A worker holds its lock while it is suspended, so the world never waits for one.
pub(super) struct Snapshots {
    outgoing: Arc<Mutex<Outgoing<SimulatedDirectory>>>,
    incoming: Arc<Mutex<Incoming<SimulatedDirectory>>>,
    pub(super) received: ReceivedStores<SimulatedDirectory>,
    /// The installed store, until the removal of the earlier ones begins.
    pub(super) installed: Option<StoreNumber>,
    /// Number of snapshots that did not fit.
    pub(super) shortages: u32,
}

impl Snapshots {
    pub(super) fn new(part_bytes: usize, directory: SimulatedDirectory, current: StoreNumber) -> Snapshots {
        let incoming = Incoming::new(directory, current);
        Snapshots {
            outgoing: Arc::new(Mutex::new(Outgoing::new(part_bytes))),
            received: incoming.received(),
            incoming: Arc::new(Mutex::new(incoming)),
            installed: None,
            shortages: 0,
        }
    }

    pub(super) fn is_receiving(&self) -> bool {
        self.incoming
            .try_lock()
            .ok()
            .is_none_or(|incoming| incoming.is_busy())
    }

    pub(super) fn is_sending(&self) -> bool {
        !self.outgoing.try_lock().is_ok_and(|outgoing| outgoing.is_empty())
    }
}

/// A job of a worker with this state. The world takes its incidents, and then its result.
fn job_on<S: Send + 'static>(
    state: &Arc<Mutex<S>>,
    id: ProcessId,
    mean_us: u64,
    work: impl FnOnce(&mut S, &mut Vec<Incident>) -> Result<Option<Input>, StoreError> + Send + 'static,
) -> Job {
    let state = state.clone();
    let work = move || {
        let mut incidents = Vec::new();
        let mut state = state.try_lock().expect("a worker runs one job at a time");
        Ok::<_, StoreError>((work(&mut state, &mut incidents)?, incidents))
    };
    Job::new(mean_us, work, move |world, (input, incidents)| {
        world.follow_history(id);
        for incident in incidents {
            world.snapshot_incident(id, incident);
        }
        input
            .into_iter()
            .for_each(|input| world.snapshot_result(id, input));
    })
}

impl World {
    pub(super) fn carry_out_for_snapshot(&mut self, id: ProcessId, output: Output) {
        let (machine, sync_us) = (&self.machines[id.slot], self.scenario.plan.store.seal_us);
        let (Some(files), Some(process)) = (machine.files(id.life), &machine.process) else {
            return;
        };
        let Snapshots {
            outgoing,
            incoming,
            received,
            ..
        } = &process.snapshots;
        // Parts are read from and written to the page cache.
        let part_us = sync_us / 10;
        let (worker, wait_us, job) = match output {
            Output::OpenSnapshot(snapshot) => {
                let job = job_on(outgoing, id, sync_us, move |outgoing, incidents| {
                    outgoing.open(snapshot, files, incidents).map(Some)
                });
                (Worker::SnapshotOut, sync_us, job)
            }
            Output::ReadPart { snapshot, position } => {
                let job = job_on(outgoing, id, 0, move |outgoing, incidents| {
                    outgoing.read(snapshot, &position, incidents).map(Some)
                });
                (Worker::SnapshotOut, part_us, job)
            }
            Output::CloseSnapshot(snapshot) => {
                let job = job_on(outgoing, id, 0, move |outgoing, _| {
                    outgoing.close(snapshot).map(|()| None)
                });
                (Worker::SnapshotOut, 0, job)
            }
            Output::TakePart {
                from,
                snapshot,
                last,
                part: bytes,
            } => {
                let part = Part {
                    from,
                    snapshot,
                    last,
                    bytes,
                };
                let history = files.history.clone();
                let intact = (!process.node.is_state_damaged()).then_some(files);
                let reserve_bytes = process.node.settings().retention.reserve_bytes;
                let job = job_on(incoming, id, sync_us / 4, move |incoming, incidents| {
                    incoming
                        .take(&part, intact.as_ref(), reserve_bytes, incidents)
                        .map(Some)
                });
                (Worker::SnapshotIn, part_us, job.may_give_up(history))
            }
            Output::AbandonSnapshot => {
                received.clear();
                let job = job_on(incoming, id, sync_us / 4, |incoming, _| {
                    incoming.give_up();
                    Ok(None)
                });
                (Worker::SnapshotIn, 0, job)
            }
            Output::PartialRepair(job) => return self.repair_partially(id, *job),
            Output::Install { install, store } => return self.begin_install(id, install, store),
            other => unreachable!("not about snapshots: {other:?}"),
        };
        self.assign_after(id, worker, wait_us, job);
    }

    fn repair_partially(&mut self, id: ProcessId, job: PartialRepairJob) {
        let (machine, sync_us) = (&self.machines[id.slot], self.scenario.plan.store.seal_us);
        let (Some(mut files), Some(process)) = (machine.files(id.life), &machine.process) else {
            return;
        };
        files.base = machine.damage.as_mended(files.number, &files.base);
        let (incoming, store, base) = (
            process.snapshots.incoming.clone(),
            files.number,
            files.base.clone(),
        );
        let reserve_bytes = process.node.settings().retention.reserve_bytes;
        let work = move || {
            let mut incoming = incoming.try_lock().expect("a worker runs one job at a time");
            incoming.repair_partially(job, &files, reserve_bytes)
        };
        let job = Job::new(sync_us / 4, work, move |world, input| {
            if matches!(&input, Some(Input::PartialRepairResult(result)) if matches!(**result, PartialRepairResult::Done { .. }))
            {
                world.check_partial_repair(id, store, &base);
            }
            input.into_iter().for_each(|input| world.handle(id, input));
        });
        self.assign_after(id, Worker::SnapshotIn, sync_us / 10, job);
    }

    fn snapshot_incident(&mut self, id: ProcessId, incident: Incident) {
        match incident {
            Incident::Damage(_, error) => drop(self.survives(id, Err::<(), _>(error))),
            Incident::HistoryGivenUp { before, warning } => {
                let machine = &self.machines[id.slot];
                if warning.kind == WarningKind::HistoryLost {
                    mark("snapshot: received as a difference");
                } else if !machine.has_damaged_files() && !machine.has_failed_with(&warning.text) {
                    let what = format!("reports damage on an intact disk: {}", warning.text);
                    self.observer.violate("I20", Some(id.slot), what);
                }
                self.observer.at(id.slot).past_given_up(before);
            }
        }
    }

    fn snapshot_result(&mut self, id: ProcessId, mut input: Input) {
        if let Input::PartRead { part, .. } = &mut input
            && self.meets_damage(id)
        {
            *part = None;
        }
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        let Input::PartTaken { taken, .. } = &input else {
            return self.handle(id, input);
        };
        process.snapshots.shortages += u32::from(matches!(taken, PartOutcome::NoFreeSpace));
        if let PartOutcome::Whole(state) = taken
            && let Some(received) = process.snapshots.received.get(state.store)
            // The state for an older copy that has elected itself is from another history.
            && !self.observer.of(id.slot).is_fork()
        {
            self.observer.at(id.slot).flushed(id.slot, &received.files.base);
        }
        self.handle(id, input);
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
        self.arrange_store_step(id, self.scenario.plan.store.seal_us, StoreStep::Install);
        self.tend_values(id);
    }

    /// Directs all further work to a received store. Returns its last entry.
    pub(super) fn use_received(&mut self, id: ProcessId, store: StoreNumber) -> Option<EntryId> {
        let machine = &mut self.machines[id.slot];
        let process = machine
            .process
            .as_mut()
            .filter(|process| process.life == id.life)?;
        let Some(received) = process.snapshots.received.take(store) else {
            let what = format!("installs {store:?}, which was not received");
            self.observer.violate("I15", Some(id.slot), what);
            return None;
        };
        self.observer
            .relies_on(id.slot, &machine.disk, Needed::History(store));
        (process.store, process.history) = (store, received.files.history);
        process.pages = Arc::default();
        process.refuses_from = None;
        // A crash point stays with the current store.
        std::mem::replace(&mut machine.base, received.files.base).heal();
        self.order(id, Order::Replaced(received.revision));
        Some(received.last)
    }

    /// Installs the received store, unless a sync is running: the log thread does one after the other.
    pub(super) fn install_next(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        let disk = machine.disk.clone();
        let Some(process) = machine
            .process_of(id.life)
            .filter(|process| process.is_log_idle())
        else {
            return;
        };
        let Some((install, store)) = process.install.take() else {
            return;
        };
        process.last_append = self.now;
        let number = install.number;
        let work = move |log: &mut _| jobs::install(log, &disk, &install, store);
        self.on_log(id, work, move |world, _| {
            if let Some(process) = world.machines[id.slot].process_of(id.life) {
                process.snapshots.installed = Some(store);
            }
            world.persisted(id, number);
        });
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
        let directory = machine.directory.clone();
        let remove = move || {
            jobs::remove_stores(&directory, |other| other < store);
            Ok::<_, StoreError>(())
        };
        let job = Job::new(self.scenario.plan.store.seal_us, remove, |_, ()| {});
        self.assign(id, Worker::Clean, job);
    }
}

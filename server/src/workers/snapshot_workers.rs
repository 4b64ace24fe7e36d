//! Threads that read snapshots for other nodes, and receive one.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, Receiver as Queue, Sender};
use std::thread::JoinHandle;

use bytes::Bytes;
use raftkv_node::data_directory::damage_record;
use raftkv_node::jobs::{self, Incoming, Outgoing, Part, ReceivedStore, ReceivedStores};
use raftkv_node::startup::{Directory, RealDirectory, store_of_base};
use raftkv_protocol::NodeId;
use raftkv_replica::{DamageRecord, Input, PartialRepairJob, SnapshotNumber};
use raftkv_store::base::damaged_table;
use raftkv_store::snapshot::PART_BYTES;
use raftkv_store::{StoreError, StoreNumber, make_current};

use super::store_workers::{StoreFiles, worker};
use crate::error::ServerError;
use crate::queues::{EventQueue, LoopEvent};

enum SendJob {
    Open(SnapshotNumber, StoreFiles),
    Read(SnapshotNumber, Bytes),
    Close(SnapshotNumber),
    /// Dropped once all earlier jobs are done.
    Fence(Sender<()>),
}

enum TakeJob {
    /// A part, and the current store unless it is damaged.
    Part(Part, Option<StoreFiles>),
    Abandon,
    PartialRepair(Box<PartialRepairJob>, StoreFiles),
    RecordDamage(NodeId, DamageRecord),
    /// Makes a received store the current one.
    Switch(StoreNumber),
    /// Removes former files until this many bytes are free.
    ReleaseAside(u64),
}

/// Queues of the threads.
pub(crate) struct SnapshotWorkers {
    sends: Sender<SendJob>,
    takes: Sender<TakeJob>,
    received: ReceivedStores<RealDirectory>,
    directory: RealDirectory,
    event_queue: EventQueue,
    threads: [JoinHandle<()>; 2],
}

impl SnapshotWorkers {
    /// A received snapshot leaves `reserve_bytes` of the disk free. `beside` has the files beside which the node waits.
    pub(crate) fn start(
        (directory, beside): (RealDirectory, Option<RealDirectory>),
        reserve_bytes: u64,
        current: StoreNumber,
        event_queue: &EventQueue,
    ) -> Result<SnapshotWorkers, ServerError> {
        let (sends, send_queue) = mpsc::channel();
        let (takes, take_queue) = mpsc::channel();

        let sender = worker("snapshot out", event_queue, move |event_queue| {
            send(&send_queue, event_queue)
        })?;
        let incoming = Incoming::new(directory.clone(), current).beside(beside);
        let (received, filled) = (incoming.received(), directory.clone());
        let taker = worker("snapshot in", event_queue, move |event_queue| {
            take(incoming, &filled, reserve_bytes, &take_queue, event_queue)
        })?;
        Ok(SnapshotWorkers {
            sends,
            takes,
            received,
            directory,
            event_queue: event_queue.clone(),
            threads: [sender, taker],
        })
    }

    /// Ends the threads after their current jobs: they use the data directory until then.
    pub(crate) fn stop(self) {
        let SnapshotWorkers {
            sends,
            takes,
            threads,
            ..
        } = self;
        drop((sends, takes));
        for thread in threads {
            // A panic was reported by the thread's guard.
            let _ = thread.join();
        }
    }

    pub(crate) fn open(&self, snapshot: SnapshotNumber, files: StoreFiles) {
        // If the thread has ended, it has reported the reason.
        let _ = self.sends.send(SendJob::Open(snapshot, files));
    }

    pub(crate) fn read(&self, snapshot: SnapshotNumber, position: Bytes) {
        let _ = self.sends.send(SendJob::Read(snapshot, position));
    }

    pub(crate) fn close(&self, snapshot: SnapshotNumber) {
        let _ = self.sends.send(SendJob::Close(snapshot));
    }

    pub(crate) fn take(&self, part: Part, intact: Option<StoreFiles>) {
        let _ = self.takes.send(TakeJob::Part(part, intact));
    }

    pub(crate) fn repair_partially(&self, job: Box<PartialRepairJob>, files: StoreFiles) {
        let _ = self.takes.send(TakeJob::PartialRepair(job, files));
    }

    /// Durably stores the record of damage, before any later part.
    pub(crate) fn record_damage(&self, identity: NodeId, record: DamageRecord) {
        let _ = self.takes.send(TakeJob::RecordDamage(identity, record));
    }

    /// Makes a received store the current one without a change of the log; answered by [`LoopEvent::Switched`].
    pub(crate) fn switch(&self, store: StoreNumber) {
        let _ = self.takes.send(TakeJob::Switch(store));
    }

    /// Removes the directories `damaged.N`, oldest first, until this much disk space is free.
    pub(crate) fn release_aside(&self, wanted_bytes: u64) {
        let _ = self.takes.send(TakeJob::ReleaseAside(wanted_bytes));
    }

    /// Searches for the damaged table behind an error of the engine. It reads all tables, so the repair does not wait.
    pub(crate) fn locate_damage(&self) {
        let (directory, event_queue) = (self.directory.clone(), self.event_queue.clone());
        let locate = move || {
            let mut names = directory.entries().unwrap_or_default();
            names.retain(|name| store_of_base(name).is_some());
            names.sort();
            let mut bases = names.iter().map(|name| directory.path().join(name));
            if let Some((file, offset)) = bases.find_map(|base| damaged_table(&base).ok().flatten()) {
                let cause = format!("{file} is damaged at byte {offset}: a block cannot be read");
                tracing::error!("{cause}");
                event_queue.input(Input::DamageLocated { cause });
            }
        };
        // Without the thread, the cause only lacks the name of the file.
        let _ = std::thread::Builder::new().name("locate".into()).spawn(locate);
    }

    /// Verifies the current store on the disk, on a thread for whose end nobody waits.
    pub(crate) fn recheck(&self) {
        let (directory, results) = (self.directory.clone(), self.event_queue.clone());
        let failed = |why: String| Input::Rechecked(Err(format!("their check {why}")));
        let run = move || {
            let result = catch_unwind(AssertUnwindSafe(|| jobs::recheck(directory)));
            results.input(result.unwrap_or_else(|_| failed("has ended unexpectedly".to_owned())));
        };
        if let Err(error) = std::thread::Builder::new().name("recheck".into()).spawn(run) {
            self.event_queue.input(failed(format!("cannot start: {error}")));
        }
    }

    pub(crate) fn abandon(&self) {
        self.received.clear();
        let _ = self.takes.send(TakeJob::Abandon);
    }

    pub(crate) fn take_received(&self, store: StoreNumber) -> Option<ReceivedStore<RealDirectory>> {
        self.received.take(store)
    }

    /// Returns the function for the log's thread that makes `store` the current one. It also removes all
    /// others once the threads that use them have ended.
    pub(crate) fn switch_to(
        &self,
        store: StoreNumber,
        former: Vec<JoinHandle<()>>,
    ) -> impl FnOnce() -> Result<(), String> + Send + 'static {
        let (disk, clean) = (self.directory.disk.clone(), self.cleaner(store, former));
        move || {
            make_current(&disk, store).map_err(|error| error.to_string())?;
            clean();
            Ok(())
        }
    }

    /// Returns the function that removes the stores before the current one, once the `former` threads have ended.
    pub(crate) fn cleaner(
        &self,
        store: StoreNumber,
        former: Vec<JoinHandle<()>>,
    ) -> impl FnOnce() + Send + 'static {
        let directory = self.directory.clone();
        let sends = self.sends.clone();
        move || {
            // Removing large files takes time, and nothing depends on it. The next start would remove them as
            // well.
            let clean = move || {
                // A flush would fail if its files were removed, and the node with it.
                for thread in former {
                    // A panic was reported by the thread's guard.
                    let _ = thread.join();
                }
                // A backup may also still read from these files.
                let (done, is_done) = mpsc::channel();
                let _ = sends.send(SendJob::Fence(done));
                let _ = is_done.recv();
                jobs::remove_stores(&directory, |other| other < store);
            };
            let _ = std::thread::Builder::new().name("clean".into()).spawn(clean);
        }
    }
}

fn send(queue: &Queue<SendJob>, event_queue: &EventQueue) -> Result<(), StoreError> {
    let mut outgoing = Outgoing::new(PART_BYTES);
    for job in queue {
        let result = event_queue.with_incidents(|incidents| match job {
            SendJob::Open(snapshot, files) => outgoing.open(snapshot, files, incidents).map(Some),
            SendJob::Read(snapshot, position) => outgoing.read(snapshot, &position, incidents).map(Some),
            SendJob::Close(snapshot) => outgoing.close(snapshot).map(|()| None),
            SendJob::Fence(done) => {
                drop(done);
                Ok(None)
            }
        })?;
        result.into_iter().for_each(|input| event_queue.input(input));
    }
    Ok(())
}

fn take(
    mut incoming: Incoming<RealDirectory>,
    directory: &RealDirectory,
    reserve_bytes: u64,
    queue: &Queue<TakeJob>,
    event_queue: &EventQueue,
) -> Result<(), StoreError> {
    for job in queue {
        match job {
            TakeJob::Part(part, intact) => {
                let take =
                    |incidents: &mut _| incoming.take(&part, intact.as_ref(), reserve_bytes, incidents);
                event_queue.input(event_queue.with_incidents(take)?);
            }
            TakeJob::PartialRepair(job, files) => {
                let result = incoming.repair_partially(*job, &files, reserve_bytes)?;
                result.into_iter().for_each(|input| event_queue.input(input));
            }
            TakeJob::Abandon => incoming.give_up(),
            TakeJob::ReleaseAside(wanted_bytes) => jobs::release_former_files(&directory.disk, wanted_bytes),
            TakeJob::RecordDamage(identity, record) => {
                if let Err(error) = damage_record::store(&directory.disk, identity, &record) {
                    event_queue.send(LoopEvent::QuarantineFailed(error));
                    return Ok(());
                }
            }
            TakeJob::Switch(store) => {
                make_current(&directory.disk, store)?;
                event_queue.send(LoopEvent::Switched(store));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;

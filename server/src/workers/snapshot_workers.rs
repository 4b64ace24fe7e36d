//! Threads that read snapshots for other nodes, and receive one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver as Queue, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use bytes::Bytes;
use raftkv_protocol::internal::Reason;
use raftkv_protocol::{NodeId as Identity, Revision};
use raftkv_raft::{EntryId, NodeId};

use super::recheck;
use super::store_workers::{StoreFiles, worker};
use crate::data_directory::damage_record;
use crate::disk::Folders;
use crate::disk::{Disk, RealDisk, RealFile};
use crate::error::ServerError;
use crate::life::{base_directory, release_aside, store_of_base};
use crate::queues::{EventQueue, LoopEvent};
use crate::replica::{DamageRecord, Event, PartTaken, ReceivedState, SnapshotNumber, WarningKind};
use crate::store::base::{BaseConfig, LsmBase, LsmView, damaged_table};
use crate::store::snapshot::{Intake, Position, Source, Stores, Taken, remove_history_of};
use crate::store::{StoreError, StoreNumber, make_current};

enum SendJob {
    Open(SnapshotNumber, StoreFiles),
    Read(SnapshotNumber, Bytes),
    Close(SnapshotNumber),
    /// Dropped once all earlier jobs are done.
    Fence(Sender<()>),
}

enum TakeJob {
    Part {
        from: NodeId,
        snapshot: SnapshotNumber,
        last: EntryId,
        part: Bytes,
        /// The current store, unless it is damaged.
        intact: Option<StoreFiles>,
    },
    Abandon,
    RecordDamage(Identity, DamageRecord),
    /// Makes a received store the current one.
    Switch(StoreNumber),
    /// Removes former files until this many bytes are free.
    ReleaseAside(u64),
}

/// The received snapshot until its installation, with the last revision in its LSM store, so that the node
/// thread need not read it from disk.
///
/// A second snapshot can be complete before the node has installed the first one.
type Slot = Arc<Mutex<Vec<(StoreFiles, Revision)>>>;

/// Queues of the threads.
pub(crate) struct SnapshotWorkers {
    sends: Sender<SendJob>,
    takes: Sender<TakeJob>,
    received: Slot,
    place: Place,
    event_queue: EventQueue,
    threads: [JoinHandle<()>; 2],
}

/// Location and settings for new stores.
#[derive(Clone)]
pub(crate) struct Place {
    pub(crate) disk: RealDisk,
    pub(crate) directory: PathBuf,
    pub(crate) base: BaseConfig,
    /// Disk space that a received snapshot leaves free, in bytes.
    pub(crate) reserve_bytes: u64,
}

impl SnapshotWorkers {
    pub(crate) fn start(
        place: Place,
        current: StoreNumber,
        event_queue: &EventQueue,
    ) -> Result<SnapshotWorkers, ServerError> {
        let (sends, send_queue) = mpsc::channel();
        let (takes, take_queue) = mpsc::channel();
        let received = Slot::default();
        let sender = worker("snapshot out", event_queue, move |event_queue| {
            send(&send_queue, event_queue)
        })?;
        let taker = Taker {
            place: place.clone(),
            first: current,
            newest: current,
            current: None,
            received: received.clone(),
        };
        let taker = worker("snapshot in", event_queue, move |event_queue| {
            taker.run(&take_queue, event_queue)
        })?;
        Ok(SnapshotWorkers {
            sends,
            takes,
            received,
            place,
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

    pub(crate) fn take(
        &self,
        (from, snapshot): (NodeId, SnapshotNumber),
        last: EntryId,
        part: Bytes,
        intact: Option<StoreFiles>,
    ) {
        let _ = self.takes.send(TakeJob::Part {
            from,
            snapshot,
            last,
            part,
            intact,
        });
    }

    /// Durably stores the record of damage, before any later part.
    pub(crate) fn record_damage(&self, identity: Identity, record: DamageRecord) {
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
        let (place, event_queue) = (self.place.clone(), self.event_queue.clone());
        let locate = move || {
            let mut stores = place.stores();
            stores.sort();
            let mut bases = stores
                .into_iter()
                .map(|store| place.directory.join(base_directory(store)));
            if let Some((file, offset)) = bases.find_map(|base| damaged_table(&base).ok().flatten()) {
                let cause = format!("{file} is damaged at byte {offset}: a block cannot be read");
                tracing::error!("{cause}");
                event_queue.send(LoopEvent::DamageLocated(cause));
            }
        };
        // Without the thread, the cause only lacks the name of the file.
        let _ = std::thread::Builder::new().name("locate".into()).spawn(locate);
    }

    /// Verifies the current store on the disk; answered by [`LoopEvent::Rechecked`].
    pub(crate) fn recheck(&self) {
        recheck::start(self.place.clone(), &self.event_queue);
    }

    pub(crate) fn abandon(&self) {
        self.received
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clear();
        let _ = self.takes.send(TakeJob::Abandon);
    }

    /// Files of the received snapshot, if they belong to `store`, and the last revision in its LSM store.
    pub(crate) fn take_received(&self, store: StoreNumber) -> Option<(StoreFiles, Revision)> {
        let mut received = self.received.lock().unwrap_or_else(PoisonError::into_inner);
        received.drain(..).find(|(files, _)| files.number == store)
    }

    /// Returns the function for the log's thread that makes `store` the current one. It also removes all
    /// others once the threads that use them have ended.
    pub(crate) fn switch_to(
        &self,
        store: StoreNumber,
        former: Vec<JoinHandle<()>>,
    ) -> impl FnOnce() -> Result<(), String> + Send + 'static {
        let (disk, clean) = (self.place.disk.clone(), self.cleaner(store, former));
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
        let place = self.place.clone();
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
                place.remove(|other| other < store);
            };
            let _ = std::thread::Builder::new().name("clean".into()).spawn(clean);
        }
    }
}

impl Place {
    /// A failure costs only the space, and the replica asks again.
    fn release_aside(&self, wanted_bytes: u64) {
        while self.disk.free_bytes().is_ok_and(|free| free < wanted_bytes) {
            match release_aside(&self.disk) {
                Ok(Some(name)) => {
                    tracing::warn!("the disk is nearly full, so the former files in {name} were removed")
                }
                Ok(None) => return,
                Err(error) => {
                    return tracing::warn!(%error, "failed to remove former files from the nearly full disk");
                }
            }
        }
    }

    /// Removes the files of abandoned stores.
    pub(crate) fn remove(&self, is_given_up: impl Fn(StoreNumber) -> bool) {
        if let Err(error) = remove_history_of(&self.disk, &is_given_up) {
            tracing::warn!(%error, "failed to remove the files of an old state from the data directory");
        }
        for number in self.stores().into_iter().filter(|store| is_given_up(*store)) {
            let name = base_directory(number);
            if let Err(error) = self.disk.remove_all(&name) {
                tracing::warn!(%error, name, "failed to remove an old state from the data directory");
            }
        }
    }

    /// Numbers of all stores with a directory, complete or not.
    pub(crate) fn stores(&self) -> Vec<StoreNumber> {
        let entries = std::fs::read_dir(&self.directory).into_iter().flatten().flatten();
        entries
            .filter_map(|entry| store_of_base(entry.file_name().to_str()?))
            .collect()
    }
}

fn send(jobs: &Queue<SendJob>, event_queue: &EventQueue) -> Result<(), StoreError> {
    let mut sources: BTreeMap<SnapshotNumber, (Source<LsmView, RealFile>, StoreFiles)> = BTreeMap::new();
    for job in jobs {
        let event = match job {
            SendJob::Open(snapshot, files) => {
                let source = unless_damaged(Source::open(&files.base, &files.history), &files, event_queue)?;
                let last = source.as_ref().map(Source::last);
                sources.extend(source.map(|source| (snapshot, (source, files))));
                Event::SnapshotOpened { snapshot, last }
            }
            SendJob::Read(snapshot, position) => {
                let part = match (sources.get_mut(&snapshot), Position::decode(&position)) {
                    (Some((source, files)), Some(position)) => {
                        let part = source.part_repairing(&position, &files.history);
                        let part = unless_damaged(part, files, event_queue)?;
                        if let Some(damage) = source.take_damage() {
                            tracing::error!(
                                "a history file is damaged, so a snapshot or backup omits it and all older \
                                 history: {damage}"
                            );
                            event_queue.warn(WarningKind::DamagedFile, format!(
                                "a history file is damaged, so snapshots and backups of this node omit it and all \
                                 older history: {damage}; check the disk, and take backups from another node"
                            ));
                        }
                        part
                    }
                    _ => None,
                };
                Event::PartRead { snapshot, part }
            }
            SendJob::Close(snapshot) => {
                if let Some((source, files)) = sources.remove(&snapshot) {
                    drop(source);
                    // Frees the disk space at once instead of with the next flush.
                    files.base.let_go()?;
                }
                continue;
            }
            SendJob::Fence(done) => {
                drop(done);
                continue;
            }
        };
        event_queue.send(LoopEvent::Event(event));
    }
    Ok(())
}

/// Reports damage in `files` and returns `None` for it, because the threads outlive a repair.
fn unless_damaged<T>(
    read: Result<Option<T>, StoreError>,
    files: &StoreFiles,
    event_queue: &EventQueue,
) -> Result<Option<T>, StoreError> {
    match read {
        Err(error) if error.is_damage() => {
            event_queue.of_store(files.number).store_failed(error);
            Ok(None)
        }
        other => other,
    }
}

/// The snapshot being received.
struct Current {
    from: NodeId,
    snapshot: SnapshotNumber,
    intake: Intake<LsmBase, RealDisk>,
}

struct Taker {
    place: Place,
    /// Number of the current store at startup.
    first: StoreNumber,
    /// Highest store number used so far.
    newest: StoreNumber,
    current: Option<Current>,
    received: Slot,
}

impl Taker {
    fn run(mut self, jobs: &Queue<TakeJob>, event_queue: &EventQueue) -> Result<(), StoreError> {
        for job in jobs {
            match job {
                TakeJob::Abandon => self.give_up(),
                TakeJob::ReleaseAside(wanted_bytes) => self.place.release_aside(wanted_bytes),
                TakeJob::RecordDamage(identity, record) => {
                    if let Err(error) = damage_record::store(&self.place.disk, identity, &record) {
                        event_queue.send(LoopEvent::QuarantineFailed(error));
                        return Ok(());
                    }
                }
                TakeJob::Switch(store) => {
                    make_current(&self.place.disk, store)?;
                    event_queue.send(LoopEvent::Switched(store));
                }
                TakeJob::Part {
                    from,
                    snapshot,
                    last,
                    part,
                    intact,
                } => {
                    let taken = self.take((from, snapshot), last, &part, intact.as_ref(), event_queue)?;
                    event_queue.send(LoopEvent::Event(Event::PartTaken {
                        from,
                        snapshot,
                        taken,
                    }));
                }
            }
        }
        Ok(())
    }

    fn take(
        &mut self,
        (from, snapshot): (NodeId, SnapshotNumber),
        last: EntryId,
        part: &Bytes,
        intact: Option<&StoreFiles>,
        event_queue: &EventQueue,
    ) -> Result<PartTaken, StoreError> {
        let is_known = |current: &Current| current.from == from && current.snapshot == snapshot;
        if !self.current.as_ref().is_some_and(is_known) {
            if self.current.is_some() {
                self.give_up();
            }
            self.newest = StoreNumber(self.newest.0 + 1);
            let place = &self.place;
            let intake = Intake::new(place.disk.clone(), self.newest, last, place.reserve_bytes);
            self.current = Some(Current {
                from,
                snapshot,
                intake,
            });
        }
        let intake = &mut self.current.as_mut().expect("it was created before").intake;
        let directory = Directory {
            place: &self.place,
            current: intact.map(|files| &files.base),
        };
        let taken = match intake.take(&directory, part) {
            Err(error) if error.is_damage() => {
                // Only a difference reads the files of the current store.
                match intact.filter(|_| intake.omits_history()) {
                    Some(files) => event_queue.of_store(files.number).store_failed(error),
                    None => tracing::error!("the files of a received snapshot cannot be read: {error}"),
                }
                Taken::Broken("its files on this node are damaged")
            }
            taken => taken?,
        };
        Ok(match taken {
            Taken::Next(position) => PartTaken::Wanted(position.encode()),
            Taken::Broken(what) => {
                if Reason::NoRoom.is_stated_by(what) {
                    tracing::warn!("{}", intake.shortage());
                }
                self.give_up();
                PartTaken::Broken(what)
            }
            Taken::Whole(received) => {
                if intake.omits_history() {
                    let text = format!(
                        "not enough disk space for a second copy of the data: this node has taken only the changed \
                         records of a snapshot, and no history before revision {}; free disk space",
                        received.flush_metadata.revision
                    );
                    tracing::warn!("{text}");
                    event_queue.warn(WarningKind::HistoryLost, text);
                }
                self.current = None;
                let files = StoreFiles {
                    number: received.store,
                    base: received.base,
                    history: received.history,
                    disk: self.place.disk.clone(),
                };
                let revision = received.flush_metadata.revision;
                self.received
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push((files, revision));
                PartTaken::Whole(Box::new(ReceivedState {
                    store: received.store,
                    flush_metadata: received.flush_metadata,
                    tables: received.tables,
                }))
            }
        })
    }

    /// Removes the store created last, which will never be installed. Its files would remain until the next
    /// installation.
    fn give_up(&mut self) {
        self.current = None;
        let given_up = self.newest;
        if given_up > self.first {
            self.place.remove(|store| store == given_up);
        }
    }
}

/// The stores in the data directory, with the LSM store of the current one unless it is damaged.
struct Directory<'a> {
    place: &'a Place,
    current: Option<&'a LsmBase>,
}

impl Directory<'_> {
    /// Path for the LSM store of `store`, with nothing in its place.
    fn vacant(&self, store: StoreNumber) -> Result<PathBuf, StoreError> {
        let directory = self.place.directory.join(base_directory(store));
        match std::fs::remove_dir_all(&directory) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => Err(StoreError::Io {
                action: "emptying",
                file: directory.display().to_string(),
                source,
            }),
            Ok(()) | Err(_) => Ok(directory),
        }
    }
}

impl Stores for Directory<'_> {
    type Base = LsmBase;

    fn create(&self, store: StoreNumber) -> Result<LsmBase, StoreError> {
        LsmBase::open(&self.vacant(store)?, &self.place.base)
    }

    fn fork(&self, store: StoreNumber) -> Result<LsmBase, StoreError> {
        let Some(current) = self.current else {
            return self.create(store);
        };
        let forked = current.fork(&self.vacant(store)?, &self.place.base);
        forked.or_else(|error| {
            let cause = std::error::Error::source(&error).map_or(error.to_string(), ToString::to_string);
            tracing::warn!(
                cause,
                "a snapshot cannot share files with the current data, so it needs space for all of its own"
            );
            self.create(store)
        })
    }

    fn remove(&self, store: StoreNumber) {
        self.place.remove(|other| other == store);
    }
}

#[cfg(test)]
mod tests;

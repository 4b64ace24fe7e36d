//! Threads that read snapshots for other nodes, and receive one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver as Queue, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use bytes::Bytes;
use raftkv_protocol::Revision;
use raftkv_raft::{EntryId, NodeId};

use super::store_workers::{StoreFiles, worker};
use crate::disk::{RealDisk, RealFile};
use crate::error::ServerError;
use crate::queues::{EventQueue, LoopEvent};
use crate::replica::{Event, PartTaken, ReceivedState, SnapshotNumber, WarningKind};
use crate::store::base::{BaseConfig, LsmBase, LsmView};
use crate::store::snapshot::{Intake, NO_ROOM, Position, Source, Stores, Taken, remove_history_of};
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
        /// LSM store of the current store.
        base: LsmBase,
    },
    Abandon,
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

/// Directory of a store's LSM store, relative to the data directory.
pub(crate) fn base_directory(store: StoreNumber) -> String {
    format!("base-{:04}", store.0)
}

/// Number of the store with this directory name.
pub(crate) fn store_of_base(name: &str) -> Option<StoreNumber> {
    name.strip_prefix("base-")?.parse().ok().map(StoreNumber)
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
        current: &StoreFiles,
    ) {
        let _ = self.takes.send(TakeJob::Part {
            from,
            snapshot,
            last,
            part,
            base: current.base.clone(),
        });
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
        let place = self.place.clone();
        let sends = self.sends.clone();
        move || {
            make_current(&place.disk, store).map_err(|error| error.to_string())?;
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
            Ok(())
        }
    }
}

impl Place {
    /// Removes all stores except the current one: those replaced by a snapshot, and incomplete snapshots.
    /// Called at startup, when no snapshot is being received.
    pub(crate) fn remove_all_but(&self, current: StoreNumber) {
        self.remove(|store| store != current);
    }

    /// Removes the files of abandoned stores.
    fn remove(&self, is_given_up: impl Fn(StoreNumber) -> bool) {
        if let Err(error) = remove_history_of(&self.disk, &is_given_up) {
            tracing::warn!(%error, "failed to remove the files of an old state from the data directory");
        }
        for number in self.stores().into_iter().filter(|store| is_given_up(*store)) {
            let directory = self.directory.join(base_directory(number));
            match std::fs::remove_dir_all(&directory) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    tracing::warn!(%error, directory = %directory.display(), "failed to remove an old state \
                         from the data directory");
                }
                Ok(()) | Err(_) => {}
            }
        }
    }

    /// Numbers of all stores with a directory, complete or not.
    fn stores(&self) -> Vec<StoreNumber> {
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
                let source = Source::open(&files.base, &files.history)?;
                let last = source.as_ref().map(Source::last);
                sources.extend(source.map(|source| (snapshot, (source, files))));
                Event::SnapshotOpened { snapshot, last }
            }
            SendJob::Read(snapshot, position) => {
                let part = match (sources.get_mut(&snapshot), Position::decode(&position)) {
                    (Some((source, files)), Some(position)) => {
                        let part = source.part_repairing(&position, &files.history)?;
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
                TakeJob::Part {
                    from,
                    snapshot,
                    last,
                    part,
                    base,
                } => {
                    let taken = self.take((from, snapshot), last, &part, &base, event_queue)?;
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
        base: &LsmBase,
        event_queue: &EventQueue,
    ) -> Result<PartTaken, StoreError> {
        let is_known = |current: &Current| current.from == from && current.snapshot == snapshot;
        if !self.current.as_ref().is_some_and(is_known) {
            if self.current.is_some() {
                self.give_up();
            }
            self.newest = StoreNumber(self.newest.0 + 1);
            let intake = Intake::new(
                self.place.disk.clone(),
                self.newest,
                last,
                self.place.reserve_bytes,
            );
            self.current = Some(Current {
                from,
                snapshot,
                intake,
            });
        }
        let intake = &mut self.current.as_mut().expect("it was created before").intake;
        let directory = Directory {
            place: &self.place,
            current: base,
        };
        Ok(match intake.take(&directory, part)? {
            Taken::Next(position) => PartTaken::Wanted(position.encode()),
            Taken::Broken(what) => {
                if what == NO_ROOM {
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

/// The stores in the data directory, with the LSM store of the current one.
struct Directory<'a> {
    place: &'a Place,
    current: &'a LsmBase,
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
        let forked = self.current.fork(&self.vacant(store)?, &self.place.base);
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

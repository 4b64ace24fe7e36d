//! The snapshot that a node receives. It fills a new store beside the current one.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raftkv_protocol::Revision;
use raftkv_raft::simulation::planted;
use raftkv_raft::{EntryId, NodeId};
use raftkv_replica::{
    Input, PartOutcome, PartialRepairJob, PartialRepairResult, ReceivedState, SnapshotNumber, WarningKind,
};
use raftkv_store::snapshot::{Intake, Received, Stores, Taken};
use raftkv_store::{StoreError, StoreNumber};

use super::partial_repair::PartialRepairer;
use super::{Incident, StoreFiles, remove_stores};
use crate::startup::{Directory, base_directory};

/// The fields of `Output::TakePart`.
#[derive(Debug)]
#[allow(missing_docs)]
pub struct Part {
    pub from: NodeId,
    pub snapshot: SnapshotNumber,
    pub last: EntryId,
    pub bytes: Bytes,
}

/// A complete snapshot until its installation.
#[derive(Clone)]
pub struct ReceivedStore<D: Directory> {
    /// Its files.
    pub files: StoreFiles<D>,
    /// Its last entry.
    pub last: EntryId,
    /// Its last revision.
    pub revision: Revision,
}

/// The complete snapshots, which the worker shares with the driver. A second one can be complete before the replica has
/// installed the first.
#[derive(Clone)]
pub struct ReceivedStores<D: Directory>(Arc<Mutex<Vec<ReceivedStore<D>>>>);

impl<D: Directory> ReceivedStores<D> {
    fn lock(&self) -> MutexGuard<'_, Vec<ReceivedStore<D>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The snapshot in this store.
    #[must_use]
    pub fn get(&self, store: StoreNumber) -> Option<ReceivedStore<D>> {
        self.lock().iter().find(|one| one.files.number == store).cloned()
    }

    /// Takes the snapshot in this store, and forgets all others.
    #[must_use]
    pub fn take(&self, store: StoreNumber) -> Option<ReceivedStore<D>> {
        self.lock().drain(..).find(|one| one.files.number == store)
    }

    /// Forgets all.
    pub fn clear(&self) {
        self.lock().clear();
    }
}

/// The receipt of snapshots. One worker runs all its jobs, in order.
pub struct Incoming<D: Directory> {
    directory: D,
    /// Number of the current store at the start, or of a partly repaired one.
    first: StoreNumber,
    /// Highest store number used so far.
    newest: StoreNumber,
    current: Option<Reception<D>>,
    received: ReceivedStores<D>,
    repairer: PartialRepairer<D>,
}

/// An incomplete snapshot.
struct Reception<D: Directory> {
    from: NodeId,
    snapshot: SnapshotNumber,
    intake: Intake<D::Base, D::Disk>,
}

impl<D: Directory> Incoming<D> {
    /// Prepares for snapshots that replace the store `current`.
    pub fn new(directory: D, current: StoreNumber) -> Incoming<D> {
        Incoming {
            repairer: PartialRepairer::new(directory.clone()),
            directory,
            first: current,
            newest: current,
            current: None,
            received: ReceivedStores(Arc::default()),
        }
    }

    /// Reads the rows for other members from the files beside which the node waits, if it does.
    #[must_use]
    pub fn beside(mut self, files: Option<D>) -> Incoming<D> {
        self.repairer = files.map_or(self.repairer, PartialRepairer::beside);
        self
    }

    /// The place of the complete snapshots.
    #[must_use]
    pub fn received(&self) -> ReceivedStores<D> {
        self.received.clone()
    }

    /// Returns whether a snapshot is incomplete.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.current.is_some()
    }

    /// Adds a part. `intact` is the current store, unless that is damaged. A snapshot leaves free the `reserve_bytes` of
    /// its first part.
    ///
    /// # Errors
    /// If the disk fails for another reason than a lack of space.
    pub fn take(
        &mut self,
        part: &Part,
        intact: Option<&StoreFiles<D>>,
        reserve_bytes: u64,
        incidents: &mut Vec<Incident>,
    ) -> Result<Input, StoreError> {
        let Part { from, snapshot, .. } = *part;
        let mut intake = self.intake_for(part, reserve_bytes);
        let stores = NewStores {
            directory: &self.directory,
            current: intact.map(|files| &files.base),
        };
        let taken = match intake.take_if_it_fits(&stores, &part.bytes) {
            Err(error) if error.is_damage() => {
                // Only a difference reads the files of the current store.
                match intact.filter(|_| intake.omits_history()) {
                    Some(files) => incidents.push(Incident::Damage(files.number, error)),
                    None => tracing::error!("the files of a received snapshot cannot be read: {error}"),
                }
                Some(Taken::Broken("its files on this node are damaged"))
            }
            taken => taken?,
        };
        let taken = match taken {
            Some(Taken::Next(position)) => {
                self.current = Some(Reception {
                    from,
                    snapshot,
                    intake,
                });
                PartOutcome::Wanted(position.encode())
            }
            None => {
                tracing::warn!("{}", intake.shortage());
                intact.map_or(Ok(()), |files| drop_history(files, incidents))?;
                drop(intake);
                self.give_up();
                PartOutcome::NoFreeSpace
            }
            Some(Taken::Broken(what)) => {
                drop(intake);
                self.give_up();
                PartOutcome::Broken(what)
            }
            Some(Taken::Whole(received)) => {
                incidents.extend(
                    intake
                        .omits_history()
                        .then(|| without_history(received.checkpoint.revision)),
                );
                PartOutcome::Whole(Box::new(self.keep(*received)))
            }
        };
        Ok(Input::PartTaken {
            from,
            snapshot,
            taken,
        })
    }

    /// Runs a job of a partial repair. `files` are those of the open store, which can be an empty one in place of the damaged
    /// one. A new store leaves `reserve_bytes` free.
    ///
    /// # Errors
    /// If a write fails for another reason than a lack of space.
    pub fn repair_partially(
        &mut self,
        job: PartialRepairJob,
        files: &StoreFiles<D>,
        reserve_bytes: u64,
    ) -> Result<Option<Input>, StoreError> {
        let place = (!self.is_busy()).then_some((StoreNumber(self.newest.0 + 1), reserve_bytes));
        let result = self.repairer.run(job, files, place)?;
        if let Some(PartialRepairResult::Done {
            store: Some(store), ..
        }) = result
        {
            (self.first, self.newest) = (store, store);
        }
        Ok(result.map(|result| Input::PartialRepairResult(Box::new(result))))
    }

    /// Continues the snapshot of this part, or begins it in place of an incomplete one.
    fn intake_for(&mut self, part: &Part, reserve_bytes: u64) -> Intake<D::Base, D::Disk> {
        let is_known = |cached_response: &mut Reception<D>| {
            (cached_response.from, cached_response.snapshot) == (part.from, part.snapshot)
        };
        if let Some(cached_response) = self.current.take_if(is_known) {
            return cached_response.intake;
        }
        if self.is_busy() {
            self.give_up();
        }
        self.newest = StoreNumber(self.newest.0 + 1);
        Intake::new(
            self.directory.disk().clone(),
            self.newest,
            part.last,
            reserve_bytes,
        )
    }

    fn keep(&self, received: Received<D::Base, D::Disk>) -> ReceivedState {
        let history = received.history.statistics();
        self.received.lock().push(ReceivedStore {
            files: StoreFiles {
                number: received.store,
                base: received.base,
                history: received.history,
                disk: self.directory.disk().clone(),
            },
            last: received.checkpoint.applied,
            revision: received.checkpoint.revision,
        });
        ReceivedState {
            store: received.store,
            checkpoint: received.checkpoint,
            tables: received.tables,
            history,
        }
    }

    /// Removes the store created last, which will never be installed. Its files would remain until the next
    /// installation.
    pub fn give_up(&mut self) {
        self.current = None;
        if self.newest > self.first {
            remove_stores(&self.directory, |store| store == self.newest);
        }
    }
}

fn without_history(before: Revision) -> Incident {
    let text = format!(
        "not enough disk space for a second copy of the data: this node has taken only the changed records of a \
         snapshot, and no history before revision {before}; free disk space"
    );
    tracing::warn!("{text}");
    let warning = WarningKind::HistoryLost.warning(text);
    Incident::HistoryGivenUp { before, warning }
}

/// The stores in a directory, with the LSM store of the current one unless it is damaged.
struct NewStores<'a, D: Directory> {
    directory: &'a D,
    current: Option<&'a D::Base>,
}

impl<D: Directory> NewStores<'_, D> {
    fn vacate(&self, store: StoreNumber) -> Result<(), StoreError> {
        let file = base_directory(store);
        let removed = self.directory.remove_entry(&file);
        removed.map_err(|source| StoreError::Io {
            action: "emptying",
            file,
            source,
        })
    }
}

impl<D: Directory> Stores for NewStores<'_, D> {
    type Base = D::Base;

    fn create(&self, store: StoreNumber) -> Result<D::Base, StoreError> {
        self.vacate(store)?;
        self.directory.open_base(store)
    }

    fn fork(&self, store: StoreNumber) -> Result<D::Base, StoreError> {
        let Some(current) = self.current else {
            return self.create(store);
        };
        self.vacate(store)?;
        self.directory.fork_base(current, store).or_else(|error| {
            let cause = std::error::Error::source(&error).map_or(error.to_string(), ToString::to_string);
            tracing::warn!(
                cause,
                "a snapshot cannot share files with the current data, so it needs space for all of its own"
            );
            self.create(store)
        })
    }

    fn remove(&self, store: StoreNumber) {
        remove_stores(self.directory, |other| other == store);
    }
}

/// Makes room for the next attempt. The snapshot would replace this history anyway (R130).
fn drop_history<D: Directory>(
    files: &StoreFiles<D>,
    incidents: &mut Vec<Incident>,
) -> Result<(), StoreError> {
    planted!("history_blocks_a_snapshot" => return Ok(()));
    let Some(before) = files.history.widest_trim() else {
        return Ok(());
    };
    let warning = WarningKind::HistoryLost.warning(format!(
        "not enough disk space for a snapshot: this node has dropped its history before revision {before}; free disk space"
    ));
    incidents.push(Incident::HistoryGivenUp { before, warning });
    files.history.trim(before)
}

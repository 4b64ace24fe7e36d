//! Repairs a damaged state with rows of other members, and reads rows for them (R123, R124).
//!
//! Damaged values of an open store are written again, in place. Any other damage needs a new store, which is filled from
//! the readable parts of the old one. Nothing is written before all rows are known.

use bytes::Bytes;
use raftkv_log::disk::Disk;
use raftkv_log::membership::Membership;
use raftkv_protocol::{ClusterId, FoundRows, Pieces, WantedRows};
use raftkv_raft::Index;
use raftkv_raft::simulation::{mark, mutant};
use raftkv_replica::{Lacking, PartialRepairJob, PartialRepairResult, PartialRepairScope};
use raftkv_store::base::{Base, BaseView};
use raftkv_store::salvage::{Flushed, Lacks, Readable};
use raftkv_store::snapshot::{Builder, digests_of};
use raftkv_store::{Checkpoint, StoreError, StoreNumber, checkpoint_in, current_store_again, make_current};

use super::{StoreFiles, remove_stores};
use crate::recovery::{RecoveryError, Remains};
use crate::startup::{Directory, base_directory};

/// A version of the open store.
struct Open<D: Directory> {
    files: StoreFiles<D>,
    view: <D::Base as Base>::View,
    metadata: Checkpoint,
}

impl<D: Directory> Open<D> {
    fn of(files: &StoreFiles<D>, cluster: ClusterId) -> Result<Open<D>, String> {
        let view = files.base.view().map_err(described)?;
        let metadata = checkpoint_in(&view).map_err(described)?;
        let is_ours = |metadata: &Checkpoint| {
            let stored = metadata.configurations.last();
            stored.is_some_and(|stored| {
                Membership::decode(&stored.payload).is_ok_and(|it| it.cluster == cluster)
            })
        };
        Ok(Open {
            files: files.clone(),
            view,
            metadata: metadata.filter(is_ours).ok_or("it has no open state")?,
        })
    }

    fn flushed(&self) -> Flushed<'_, <D::Base as Base>::View, <D::Disk as Disk>::File> {
        Flushed {
            base: Readable::Open(&self.view),
            history: Some(self.files.history.view()),
            metadata: &self.metadata,
            digests: digests_of(&self.files.disk, self.files.number, &self.metadata),
        }
    }
}

/// The current store as its files show it.
struct Unopened<D: Directory> {
    store: StoreNumber,
    remains: Remains<D::Disk>,
    /// Set while it is being partly repaired.
    lacks: Option<Lacks>,
}

/// The number of a new store, and the disk space in bytes that it leaves free. `None`: a snapshot is being received.
type NewStore = Option<(StoreNumber, u64)>;

/// The jobs of `Output::PartialRepair`.
pub(super) struct PartialRepairer<D: Directory> {
    directory: D,
    /// Whether the node only reads this directory, and cannot repeat its log.
    is_beside: bool,
    /// The partial repair in place.
    patch: Option<(Open<D>, Lacks)>,
    unopened: Option<Unopened<D>>,
}

fn described(error: impl Into<RecoveryError>) -> String {
    match error.into() {
        RecoveryError::Store(error) => error.damage(),
        other => other.to_string(),
    }
}

/// Damage and a full disk only end a partial repair. Any other failed write stops the process (R37).
fn unless_failed(
    written: Result<(), StoreError>,
    done: PartialRepairResult,
) -> Result<PartialRepairResult, StoreError> {
    match written {
        Err(error) if error.is_full() => Ok(PartialRepairResult::Failed(
            "the disk has no room for that".to_owned(),
        )),
        Err(error) if error.is_damage() => Ok(PartialRepairResult::Failed(error.damage())),
        written => written.map(|()| done),
    }
}

impl<D: Directory> PartialRepairer<D> {
    pub(super) fn new(directory: D) -> PartialRepairer<D> {
        PartialRepairer {
            directory,
            is_beside: false,
            patch: None,
            unopened: None,
        }
    }

    pub(super) fn beside(directory: D) -> PartialRepairer<D> {
        PartialRepairer {
            is_beside: true,
            ..PartialRepairer::new(directory)
        }
    }

    pub(super) fn run(
        &mut self,
        job: PartialRepairJob,
        files: &StoreFiles<D>,
        place: NewStore,
    ) -> Result<Option<PartialRepairResult>, StoreError> {
        let result = match job {
            PartialRepairJob::Begin {
                scope,
                cluster,
                log_base,
            } => match self.begin(&scope, (cluster, log_base), files) {
                Ok(()) => self.next_step(None, place)?,
                Err(why) => PartialRepairResult::Failed(why),
            },
            PartialRepairJob::Take(found) => {
                self.take(&found);
                self.next_step(Some(&found.next), place)?
            }
            PartialRepairJob::Adopt(store) => {
                return make_current(self.directory.disk(), store).map(|()| None);
            }
            PartialRepairJob::End => {
                (self.patch, self.unopened) = (None, None);
                return Ok(None);
            }
            PartialRepairJob::Read { request, is_damaged } => PartialRepairResult::Read(Pieces {
                rows: self.read(&request, is_damaged, files),
                cluster: request.cluster,
                from: request.from,
                number: request.number,
            }),
        };
        Ok(Some(result))
    }

    fn begin(
        &mut self,
        scope: &PartialRepairScope,
        (cluster, log_base): (ClusterId, Index),
        files: &StoreFiles<D>,
    ) -> Result<(), String> {
        (self.patch, self.unopened) = (None, None);
        let patch = Open::of(files, cluster).and_then(|open| Ok((lost_values(&open, scope)?, open)));
        // A log that repeats the whole state needs no other member.
        let rebuilds = *scope == PartialRepairScope::Everything
            && patch.as_ref().ok().is_none_or(|(lacks, _)| {
                lacks.count() > 0 && self.surveyed(cluster).is_ok_and(|it| it.remains.starts_empty())
            });
        if !rebuilds {
            let (lacks, open) = patch?;
            self.patch = Some((open, lacks));
            return Ok(());
        }
        let unopened = self.surveyed(cluster)?;
        if unopened
            .remains
            .metadata()
            .map_or(Index::FIRST, |flushed| flushed.applied.index)
            < log_base
        {
            return Err("its state is missing or older than its log".to_owned());
        }
        let lacks = unopened.remains.flushed().map(|own| Lacks::of(&own, None));
        unopened.lacks = Some(lacks.transpose().map_err(described)?.unwrap_or_default());
        Ok(())
    }

    /// Reads all tables of the current store, unless that was done since the partial repair began.
    fn surveyed(&mut self, cluster: ClusterId) -> Result<&mut Unopened<D>, String> {
        let store = current_store_again(self.directory.disk()).map_err(described)?;
        if let Some(known) = self.unopened.take().filter(|known| known.store == store) {
            return Ok(self.unopened.insert(known));
        }
        let path = self.directory.base_path(store).ok_or("its store has no files")?;
        let surveyed = match self.is_beside {
            true => Remains::survey_rows(self.directory.disk(), &path, store),
            false => Remains::survey_store(self.directory.disk(), &path, Some(store)),
        };
        let mut remains = surveyed.map_err(described)?;
        if !remains.give_up_misplaced().map_err(described)? {
            return Err("the last entry of its state is unknown".to_owned());
        }
        if remains.cluster() != Some(cluster) {
            return Err("its state belongs to another cluster".to_owned());
        }
        let lacks = None;
        Ok(self.unopened.insert(Unopened {
            store,
            remains,
            lacks,
        }))
    }

    fn take(&mut self, found: &FoundRows) {
        if let Some((open, lacks)) = &mut self.patch {
            lacks.take(&open.flushed(), found);
        } else if let Some(Unopened { remains, lacks, .. }) = &mut self.unopened
            && let Some((own, lacks)) = remains.flushed().zip(lacks.as_mut())
        {
            lacks.take(&own, found);
        }
    }

    /// Completes the partial repair, or says what it lacks. The member that was asked last has stopped at the key `next`.
    fn next_step(
        &mut self,
        next: Option<&Bytes>,
        place: NewStore,
    ) -> Result<PartialRepairResult, StoreError> {
        let requests = |wanted: &dyn Fn(&Bytes) -> Option<WantedRows>| {
            Some((wanted(&Bytes::new())?, next.and_then(wanted)))
        };
        let of_patch = self.patch.as_ref().map(|(open, lacks)| {
            let own = open.flushed();
            (
                Some(&open.metadata),
                lacks,
                requests(&|from| lacks.wanted(&own, from)),
            )
        });
        let of_files = self.unopened.as_ref().and_then(|it| {
            let (own, lacks) = (it.remains.flushed(), it.lacks.as_ref()?);
            Some((
                it.remains.metadata(),
                lacks,
                requests(&|from| lacks.wanted(own.as_ref()?, from)),
            ))
        });
        let Some((metadata, lacks, requests)) = of_patch.or(of_files) else {
            return Ok(PartialRepairResult::Failed(
                "its files have changed meanwhile".to_owned(),
            ));
        };

        if let Err(why) = lacks.check_size() {
            (self.patch, self.unopened) = (None, None);
            return Ok(PartialRepairResult::Failed(why));
        }
        if let Some((first, rest)) = requests
            && !mutant("mend_ends_with_lacking_values")
        {
            return Ok(PartialRepairResult::Lacks(Lacking {
                first,
                rest,
                count: lacks.count(),
                names: lacks.names(),
            }));
        }
        let applied = metadata.map(|metadata| metadata.applied.index);
        let unopened = self.unopened.take();
        if let Some((open, lacks)) = self.patch.take() {
            mark("mend: values written again");
            return unless_failed(
                lacks.patch(&open.files.base),
                PartialRepairResult::Done { applied, store: None },
            );
        }
        let Some((unopened, (store, reserve_bytes))) = unopened.zip(place) else {
            return Ok(PartialRepairResult::Failed("it receives a snapshot".to_owned()));
        };
        let rebuilt = self.rebuild(unopened, store, reserve_bytes);
        if rebuilt.is_err() {
            remove_stores(&self.directory, |other| other == store);
        }
        let store = Some(store);
        unless_failed(rebuilt, PartialRepairResult::Done { applied, store })
    }

    /// Fills and verifies a new store.
    fn rebuild(
        &self,
        Unopened { remains, lacks, .. }: Unopened<D>,
        store: StoreNumber,
        reserve_bytes: u64,
    ) -> Result<(), StoreError> {
        let file = base_directory(store);
        self.directory
            .remove_entry(&file)
            .map_err(|source| StoreError::Io {
                action: "emptying",
                file,
                source,
            })?;
        let before = remains.metadata().map(|metadata| metadata.revision);
        let builder = Builder::new(
            self.directory.open_base(store)?,
            self.directory.disk().clone(),
            store,
        );
        remains.rebuild(lacks.unwrap_or_default(), builder.leaving_free(reserve_bytes))?;
        self.directory.clone().verify_base(store)?;
        match before {
            Some(before) => tracing::warn!(
                "the state was mended in a new store, without the history before revision {before}"
            ),
            None => tracing::warn!("the log repeats the whole state in a new store"),
        }
        Ok(())
    }

    /// The rows for another member. An open store fails at a damaged block, so a damaged node reads its files.
    fn read(
        &mut self,
        request: &Pieces<WantedRows>,
        is_damaged: bool,
        files: &StoreFiles<D>,
    ) -> Option<FoundRows> {
        if is_damaged && let Ok(unopened) = self.surveyed(request.cluster) {
            match unopened.remains.flushed().map(|own| own.read(&request.rows)) {
                Some(Ok(found)) => return Some(found),
                Some(Err(_)) => self.unopened = None,
                None => {}
            }
        }
        Open::of(files, request.cluster)
            .ok()?
            .flushed()
            .read(&request.rows)
            .ok()
    }
}

/// The lost values of a store in which nothing else is known to be damaged.
fn lost_values<D: Directory>(open: &Open<D>, scope: &PartialRepairScope) -> Result<Lacks, String> {
    let damaged = match scope {
        PartialRepairScope::File(cause) => open.view.damaged_values(Some(cause)),
        PartialRepairScope::Values | PartialRepairScope::Everything => {
            open.view.doubt_tables();
            let checked = open.view.verify_tables(&[], None);
            checked.and_then(|()| open.view.damaged_values(None))
        }
    };
    let damaged = Some(damaged.map_err(described)?).filter(|damaged| !damaged.is_empty());
    let lacks = damaged.map(|damaged| Lacks::of(&open.flushed(), Some(&damaged)));
    let lacks = lacks.transpose().map_err(described)?;
    Ok(lacks
        .filter(|lacks| !lacks.has_lost_no_value())
        .ok_or("no current value is damaged")?)
}

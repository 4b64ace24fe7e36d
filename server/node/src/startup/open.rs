//! The steps that end a start: they open the files on which the node runs.

use raftkv_log::Log;
use raftkv_log::disk::Folders;
use raftkv_protocol::{Member, NodeId, Revision};
use raftkv_raft::Index;
use raftkv_raft::simulation::{mark, planted};
use raftkv_replica::{DamagedFiles, Found, Restart, Restored, RestoredLog, RestoredState};
use raftkv_store::base::Base;
use raftkv_store::history::History;
use raftkv_store::snapshot::{copy_flush, metadata_copies, remove_history_of};
use raftkv_store::{Checkpoint, StoreNumber, checkpoint_in, tables_in};

use super::decide::{Step, decide};
use super::files::{self, SCRATCH, store_of_base};
use super::survey::{Survey, Tried, members_in, remains_in, state_in};
use super::{Directory, Fault, Purpose, Settings};

/// The files on which a node runs.
pub struct Opened<D: Directory> {
    /// Their directory. It is a folder of the data directory if the node waits beside its files.
    pub directory: D,
    /// The data directory, if the node waits beside its files.
    pub beside: Option<D>,
    /// The identity of the node.
    pub identity: NodeId,
    /// The log; `None`: the node belongs to no cluster yet.
    pub log: Option<Log<D::Disk>>,
    /// The number of the store.
    pub store: StoreNumber,
    /// Its LSM store.
    pub base: D::Base,
    /// Its history.
    pub history: History<D::Disk>,
    /// Log and state, for the replica.
    pub restored: Option<Restored>,
    /// What else the replica must know.
    pub found: Found,
    /// The members in the files that the node has lost.
    pub former_members: Vec<Member>,
    /// Set if the history before this revision is missing.
    pub history_lost_before: Option<Revision>,
    /// The damage for which an empty store stands in. The driver must report it before the first poll.
    pub damage: Option<Fault>,
    /// Set if the node does not use files because of a fault that can pass.
    pub recheck: Option<Recheck<D>>,
}

/// A verdict about files, which the driver tests again at intervals.
pub struct Recheck<D> {
    directory: D,
    subject: Subject,
}

enum Subject {
    /// All files. The node does not use them meanwhile.
    Files(Settings),
    /// The state. The node uses its log, which begins after `log_base`.
    State { stand_in: StoreNumber, log_base: Index },
}

impl<D: Directory> Recheck<D> {
    /// Returns whether a start could use the files now. It only reads.
    #[must_use]
    pub fn passes(&self) -> bool {
        match &self.subject {
            Subject::Files(settings) => {
                let survey = Survey::of(&self.directory, settings, &mut Tried::default());
                // A directory that was emptied has not recovered.
                let step = decide(&survey.facts, settings.purpose, None);
                step != Step::Refuse && survey.facts.log != super::decide::Log::Missing
            }
            Subject::State { stand_in, log_base } => {
                state_in(&self.directory, Some(*log_base)).is_ok_and(|(store, flushed)| {
                    store < *stand_in
                        && History::survey(self.directory.disk(), store, flushed.as_ref()).is_ok()
                })
            }
        }
    }
}

/// An open LSM store with its content.
type OpenState<D> = (<D as Directory>::Base, Option<RestoredState>);

pub(super) fn state<D: Directory>(directory: &D, store: StoreNumber) -> Result<OpenState<D>, Fault> {
    let base = directory.open_base(store)?;
    let view = base.view()?;
    let Some(checkpoint) = checkpoint_in(&view)? else {
        return Ok((base, None));
    };
    let tables = tables_in(&view)?;
    Ok((base, Some(RestoredState { checkpoint, tables })))
}

/// Opens a directory in which nothing is wrong.
pub(super) fn whole<D: Directory>(
    directory: &D,
    settings: &Settings,
    mut survey: Survey<D>,
    (base, state): OpenState<D>,
    mut found: Found,
) -> Result<Opened<D>, Fault> {
    let (disk, store) = (directory.disk(), survey.store);
    let may_repair = matches!(settings.purpose, Purpose::Repair | Purpose::RepairOrRejoin);
    let flushed = state.as_ref().map(|state| &state.checkpoint);
    let (history, history_lost_before) = History::open_or_repair(disk.clone(), store, flushed)?;
    let mut recovered = survey.log.take().map(|log| log.open()).transpose()?;
    if let Some(tail) = recovered
        .as_ref()
        .and_then(|recovered| recovered.torn_tail.as_ref())
    {
        tracing::warn!(
            file = tail.file,
            offset = tail.offset,
            "the log ended with an incomplete write that was never confirmed; it was truncated"
        );
    }
    if let Some(flushed) = flushed {
        recovered = recovered
            .map(|recovered| recovered.after(flushed.applied))
            .transpose()?;
    }
    // A full disk must not prevent the start, because the node frees space.
    let tidied = remove_leftovers(directory, &survey, store, |other| other != store).and_then(|()| {
        flushed
            .filter(|_| may_repair)
            .map_or(Ok(()), |flushed| renew_copy(directory, (store, &base), flushed))
    });
    if let Err(error) = tidied {
        tracing::warn!(
            cause = error.store_damage(),
            "failed to tidy the data directory; the node starts anyway"
        );
    }
    let (restored_log, log) = recovered.map(RestoredLog::of).unzip();
    found.log_extents = log.as_ref().map(Log::extents).unwrap_or_default();
    found.history = Some(history.statistics());
    let restored = restored_log.map(|log| Restored {
        log,
        store,
        state,
        quarantine: survey.quarantine,
    });
    let mut former_members = Vec::new();
    if restored.is_none()
        && may_repair
        && let Some((loss, members)) = files::last_loss(directory, &settings.name)?
    {
        (found.loss, former_members) = (Some(loss), members);
    }
    found.origin = survey.origin.filter(|_| restored.is_some());
    (found.fence, found.damage) = (survey.fence, survey.record);
    Ok(Opened {
        directory: directory.clone(),
        beside: None,
        identity: survey.identity,
        log,
        store,
        base,
        history,
        restored,
        found,
        former_members,
        history_lost_before,
        damage: None,
        recheck: None,
    })
}

/// Opens the log, and an empty store in place of the damaged one, which stays untouched.
pub(super) fn without_state<D: Directory>(
    directory: &D,
    mut survey: Survey<D>,
    mut found: Found,
) -> Result<Opened<D>, Fault> {
    mark("damage: started without a state");
    let store = survey.store;
    let mut restored = survey.stand_in.take().expect("the state is replaceable");
    let recovered = survey.log.take().expect("the log is intact").open()?;
    let log;
    (restored.log, log) = RestoredLog::of(recovered);
    planted!("log_dropped_by_the_repair" => let log = super::planted::drop_log(log, &mut restored));
    restored.quarantine = survey.quarantine.take();
    remove_leftovers(directory, &survey, store, |other| other >= store)?;
    let (base, _) = state(directory, store)?;
    let (history, _) = History::open_or_repair(directory.disk().clone(), store, None)?;
    let log_base = restored.log.base.index;
    let recheck = survey.shows_the_fault.then(|| Recheck {
        directory: directory.clone(),
        subject: Subject::State {
            stand_in: store,
            log_base,
        },
    });
    let damage = Some(survey.refusal());
    (found.origin, found.damage) = (survey.origin, survey.record);
    found.fence = survey.fence;
    Ok(Opened {
        directory: directory.clone(),
        beside: None,
        identity: survey.identity,
        log: Some(log),
        store,
        base,
        history,
        restored: Some(restored),
        found,
        former_members: Vec::new(),
        history_lost_before: None,
        damage,
        recheck,
    })
}

/// Opens an empty folder for a node that asks for its place under the identity `fresh`. That identity is stored only
/// when it is admitted, so it has promised nothing before.
pub(super) fn beside<D: Directory>(
    directory: &D,
    settings: &Settings,
    mut survey: Survey<D>,
    left: Option<Restart>,
    fresh: NodeId,
) -> Result<Opened<D>, Fault> {
    let (cause, can_pass) = match left {
        Some(Restart::Removed) => {
            let cause = "the data directory belongs to a member that was removed";
            tracing::warn!(
                "{cause}. Its files stay until the cluster admits this node as a new member. If \
                 the removal was intended, stop this node; otherwise add it again with `kvctl member add`"
            );
            (cause.to_owned(), false)
        }
        Some(Restart::SecondCluster) => {
            let cause = "the data directory was empty, and this node has created a second cluster in it";
            tracing::warn!("{cause}. That cluster has no keys, so the node rejoins its former one");
            (cause.to_owned(), false)
        }
        _ => {
            let cause = survey.refusal().cause();
            tracing::error!(
                "{cause}. This node asks its cluster to let it rejoin under a new identity, and then gets \
                 the data from the other nodes. It changes no file before a majority has agreed, and it \
                 resumes if its own files return. If no other node has the data, stop it and run `raftkv \
                 recover --data-dir DIR --new-cluster --salvage`"
            );
            (cause, survey.shows_the_fault)
        }
    };
    let disk = directory.disk();
    let folder = disk
        .remove_all(SCRATCH)
        .and_then(|()| disk.create_folder(SCRATCH));
    let scratch = directory.within(folder.map_err(files::failed(directory, "creating a folder in"))?);
    let store = StoreNumber::FIRST;
    let (base, _) = state(&scratch, store)?;
    let (history, _) = History::open_or_repair(scratch.disk().clone(), store, None)?;
    let former_members = members_in(disk, survey.flushed.as_ref());
    let mut loss = files::loss(cause, DamagedFiles::InPlace, &former_members, &settings.name);
    loss.was_removed = left == Some(Restart::Removed);
    if !matches!(left, Some(Restart::Removed | Restart::SecondCluster)) {
        loss.remains = remains_in(disk, &survey);
    }
    let recheck = can_pass.then(|| Recheck {
        directory: directory.clone(),
        subject: Subject::Files(Settings {
            purpose: Purpose::Repair,
            // This spares the search for members.
            has_contacts: true,
            ..settings.clone()
        }),
    });
    Ok(Opened {
        directory: scratch,
        beside: Some(directory.clone()),
        identity: fresh,
        log: None,
        store,
        base,
        history,
        restored: None,
        found: Found {
            loss: Some(loss),
            ..Found::default()
        },
        former_members,
        history_lost_before: None,
        damage: None,
        recheck,
    })
}

/// Removes the stores that a snapshot has replaced or not completed, and the folder of a former wait.
fn remove_leftovers<D: Directory>(
    directory: &D,
    survey: &Survey<D>,
    store: StoreNumber,
    is_leftover: impl Fn(StoreNumber) -> bool,
) -> Result<(), Fault> {
    // Each received snapshot takes the next number. A much higher one is an operator's, such as the date of a copy.
    let is_leftover = |other: StoreNumber| is_leftover(other) && other.0.saturating_sub(store.0) < 1_000;
    remove_history_of(directory.disk(), is_leftover)?;
    let is_unused = |name: &&String| *name == SCRATCH || store_of_base(name).is_some_and(is_leftover);
    let mut unused = survey.entries.iter().filter(is_unused);
    let removed = unused.try_for_each(|name| directory.remove_entry(name));
    removed.map_err(files::failed(directory, "removing an old state from"))
}

/// Copies the checkpoint, which an earlier release or a crash has left uncopied.
fn renew_copy<D: Directory>(
    directory: &D,
    store: (StoreNumber, &D::Base),
    flushed: &Checkpoint,
) -> Result<(), Fault> {
    if !metadata_copies(directory.disk())?.contains(flushed) {
        copy_flush(directory.disk(), store, flushed)?;
    }
    Ok(())
}

//! The files of `server recover --salvage`. [`Remains`] decides what is saved.
//!
//! ```text
//! 1. progress file, stage 1   no server starts any more
//! 2. damaged-ID.moving/       receives all files of the old state, and is then renamed to damaged-ID/
//! 3. a new first store        is filled from there; the lists of losses go there too (`losses.rs`)
//! 4. progress file, stage 2   the recovery ends as usual
//! ```
//! ID is the id of the new cluster. After a crash, either directory shows that the operator has asked for a salvage.
//! Step 2 then continues, or step 3 begins again. The moved files are only read, and so are the directories of other
//! nodes. A salvage that uses those says so in the name of a file, so that it does not continue without them.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use raftkv_log::disk::{DataDirectoryError, Folders, RealDisk, SmallFileError};
use raftkv_node::data_directory::identity::{self, IdentityError};
use raftkv_node::data_directory::quarantine;
use raftkv_node::recovery::{Remains, SalvageTarget};
use raftkv_node::startup::recovery_mark::{self, RecoveryMark, Stage};
use raftkv_node::startup::{self, RealDirectory, base_directory};
use raftkv_protocol::{Member, NodeId, NodeName, SigningKey};
use raftkv_store::base::{BaseConfig, LsmBase};
use raftkv_store::{StoreError, StoreNumber, current_store, make_current};

use super::losses::{self, Losses};
use super::{new_mark, nothing_in, random, server_error};
use crate::config::HostPort;
use crate::error::ServerError;
use crate::startup::StorageSettings;
use crate::startup::damage::stores_in;

const POINTER: &str = "store.current";
/// A file beside the old ones.
const NEEDS_OTHERS: &str = "salvaged-with-others";

fn aside_name(mark: RecoveryMark) -> String {
    format!("damaged-{}", mark.cluster)
}

fn moving_name(mark: RecoveryMark) -> String {
    aside_name(mark) + ".moving"
}

fn aside(directory: &Path, mark: RecoveryMark) -> PathBuf {
    directory.join(aside_name(mark))
}

fn moving(directory: &Path, mark: RecoveryMark) -> PathBuf {
    directory.join(moving_name(mark))
}

/// Returns whether a salvage has begun and has not filled its store.
pub(super) fn is_unfinished(directory: &Path, mark: RecoveryMark) -> bool {
    mark.stage == Stage::Log && (aside(directory, mark).exists() || moving(directory, mark).exists())
}

/// The summary of the losses, if this recovery is a salvage.
pub(super) fn summary(directory: &Path, mark: RecoveryMark) -> Vec<String> {
    losses::summary_in(&aside(directory, mark))
}

/// Checks that a salvage is possible, and performs step 1.
pub(super) fn begin(
    directory: &Path,
    disk: &RealDisk,
    others: &[PathBuf],
) -> Result<RecoveryMark, ServerError> {
    refuse_quarantine(directory, disk)?;
    let (own, _) = survey(directory, disk)?;
    survey_others(&own, others)?;
    let mark = new_mark()?;
    recovery_mark::write(disk, mark)?;
    let created = disk.create_folder(&moving_name(mark));
    let moving = moving(directory, mark);
    created.map_err(failed("creating", &moving))?;
    if !others.is_empty() {
        // The move makes its name durable.
        File::create(moving.join(NEEDS_OTHERS)).map_err(failed("creating a file in", &moving))?;
    }
    Ok(mark)
}

fn refuse_quarantine(directory: &Path, disk: &RealDisk) -> Result<(), ServerError> {
    quarantine::load(disk)?.map_or(Ok(()), |quarantine| {
        Err(ServerError::RecoveryFromQuarantine {
            directory: directory.to_owned(),
            explanation: quarantine.report(),
        })
    })
}

/// Locks and reads the directories of other nodes.
fn survey_others(own: &Remains<RealDisk>, others: &[PathBuf]) -> Result<Vec<Remains<RealDisk>>, ServerError> {
    let survey = |directory: &PathBuf| {
        // Opening would create a missing directory.
        if !directory.is_dir() {
            return Err(nothing_in(directory));
        }
        let disk = RealDisk::open(directory)?;
        refuse_quarantine(directory, &disk)?;
        let remains = remains_in(directory, &disk)?;
        match (remains.cluster(), own.cluster()) {
            (Some(theirs), Some(ours)) if theirs == ours => Ok(remains),
            (None, _) => Err(nothing_in(directory)),
            (Some(_), _) => Err(refusal(
                directory,
                "it belongs to another cluster than --data-dir: leave it out",
            )),
        }
    };
    others.iter().map(survey).collect()
}

fn refusal(directory: &Path, reason: &str) -> ServerError {
    let (action, path, source) = ("salvaging", directory.to_owned(), io::Error::other(reason));
    DataDirectoryError::Io { action, path, source }.into()
}

/// Performs steps 2 to 4. Returns the new progress and the number of applied entries.
pub(super) fn run(
    directory: &Path,
    disk: &RealDisk,
    mark: RecoveryMark,
    others: &[PathBuf],
) -> Result<(RecoveryMark, u64), ServerError> {
    let aside = aside(directory, mark);
    let files = RealDirectory {
        disk: disk.clone(),
        base: BaseConfig::default(),
    };
    let refused = |fault| ServerError::of(directory, fault);
    if moving(directory, mark).exists() {
        startup::move_aside(&files, &moving_name(mark), &aside_name(mark)).map_err(refused)?;
    }
    if others.is_empty() && aside.join(NEEDS_OTHERS).exists() {
        return Err(refusal(
            directory,
            "it has begun with other directories: repeat it with --salvage and each --with",
        ));
    }
    startup::remove_files(&files).map_err(refused)?;
    let (own, name) = survey(&aside, &RealDisk::open(&aside)?)?;
    let others = survey_others(&own, others)?;
    let remains = own
        .combined(others)
        .map_err(|error| server_error(directory, error))?;
    let config = StorageSettings::new(&name.0, directory.to_owned());
    let base = LsmBase::open(&directory.join(base_directory(StoreNumber::FIRST)), &config.base)?;
    let mut key = [0; 32];
    getrandom::fill(&mut key).map_err(ServerError::Randomness)?;
    let target = SalvageTarget {
        base: &base,
        disk,
        store: config.store,
        // The node corrects its addresses when it starts.
        member: Member {
            name: name.clone(),
            identity: NodeId(random()?),
            address: (&HostPort::loopback(0)).into(),
            http: None,
            voter: true,
        },
        key: SigningKey(key),
    };
    let writing = || failed("writing the list of losses in", &aside);
    let mut losses = Losses::create(&aside).map_err(writing())?;
    let saved = remains.save(&target, &mut |loss| losses.add(&loss).map_err(writing()));
    let replayed = saved.map_err(|error| server_error(directory, error))?;
    losses.finish(&remains.damaged_files()).map_err(writing())?;
    identity::replace(disk, &name, mark.identity).map_err(|error| server_error(directory, error.into()))?;
    make_current(disk, StoreNumber::FIRST)?;
    let mark = RecoveryMark {
        stage: Stage::Base,
        ..mark
    };
    recovery_mark::write(disk, mark)?;
    Ok((mark, replayed))
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError + use<> {
    let file = path.display().to_string();
    move |source| StoreError::Io { action, file, source }
}

fn remains_in(directory: &Path, disk: &RealDisk) -> Result<Remains<RealDisk>, ServerError> {
    let store = store_in(directory, disk)?;
    let remains = Remains::survey_store(disk, &directory.join(base_directory(store)), Some(store));
    remains.map_err(|error| server_error(directory, error))
}

/// Reads the old files, and finds the name of their node.
fn survey(directory: &Path, disk: &RealDisk) -> Result<(Remains<RealDisk>, NodeName), ServerError> {
    let remains = remains_in(directory, disk)?;
    let name = match identity::load(disk) {
        Ok(Some((_, name))) => Ok(name),
        Ok(None) => remains.name().ok_or(IdentityError::LogWithoutIdentity),
        Err(error @ IdentityError::File(SmallFileError::Damaged { .. })) => remains.name().ok_or(error),
        Err(error) => Err(error),
    };
    let name = name.map_err(|error| server_error(directory, error.into()))?;
    match remains.members() {
        Some(members) if members.everyone().all(|member| member.name != name) => Err(nothing_in(directory)),
        Some(_) | None => Ok((remains, name)),
    }
}

/// The current store. Without its pointer it must be the only one, because another may be an incomplete snapshot.
fn store_in(directory: &Path, disk: &RealDisk) -> Result<StoreNumber, ServerError> {
    let stores: Vec<StoreNumber> = stores_in(directory)
        .into_iter()
        .map(|(number, _)| number)
        .collect();
    match (current_store(disk), &stores[..]) {
        (Ok(number), _) if stores.contains(&number) || directory.join(POINTER).exists() => Ok(number),
        (Ok(_) | Err(StoreError::Damaged { .. }), []) => Ok(StoreNumber::FIRST),
        (Ok(_) | Err(StoreError::Damaged { .. }), [only]) => Ok(*only),
        (Ok(_) | Err(StoreError::Damaged { .. }), _) => Err(ServerError::Store(StoreError::Damaged {
            file: POINTER.to_owned(),
            offset: 0,
            what: "it does not tell which of the directories base-* is complete; move the others away"
                .to_owned(),
        })),
        (Err(error), _) => Err(error.into()),
    }
}

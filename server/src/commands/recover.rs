//! `server recover`: creates a cluster of one node from a surviving data directory, after the majority is
//! lost for ever.
//!
//! ```text
//! 1. stage 1     apply the old log and flush the state to the LSM store, which then contains everything
//! 2. stage 2     replace the old log by a new one with a new identity, and adapt the LSM store to it
//! 3. no file     the recovery is complete, and a server can start
//! ```
//! After a crash each step can be repeated: the progress file contains the stage, the id of the new cluster
//! and the new identity. [`raftkv_node::recovery`] implements the steps.
//!
//! A damaged directory is refused, unless the operator has asked for a salvage. That takes the place of step 1
//! (`recover/salvage.rs`).

mod losses;
mod salvage;

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use raftkv_log::disk::{Disk, RealDisk};
use raftkv_log::membership::Membership;
use raftkv_log::{LogConfig, is_segment};
use raftkv_node::data_directory::identity::{self, IdentityError};
use raftkv_node::data_directory::{fence, origin};
use raftkv_node::recovery::{self, Moment, NewCluster, RecoveryError, StateFiles, Succession, Successor};
use raftkv_node::startup::Purpose;
use raftkv_node::startup::recovery_mark::{self, RecoveryMark, Stage};
use raftkv_protocol::{ClusterId, NodeId, NodeName, Revision, SigningKey};
use raftkv_store::MemtableNumber;
use raftkv_store::base::{Base, LsmBase};
use raftkv_store::history::History;
use raftkv_store::snapshot::replace_login_key;

use crate::config::RecoverFlags;
use crate::error::ServerError;
use crate::logging::tell;
use crate::startup::storage::{self, Storage};
use crate::startup::{StorageSettings, damage, etcd_data};
use crate::workers::StoreFiles;

/// Result of a recovery, for the operator.
#[derive(Debug)]
pub(super) struct Report {
    name: NodeName,
    membership: Membership,
    pub(super) revision: Revision,
    replayed: u64,
    superseded: Option<ClusterId>,
    /// Lines about the losses of a salvage.
    losses: Vec<String>,
}

/// The treatment of damaged files in a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OnDamage<'a> {
    Refuse,
    /// With the directories of these other nodes.
    Salvage(&'a [PathBuf]),
}

/// Runs `server recover` and prints the result.
///
/// # Errors
/// When a server uses the directory, when it belongs to no member, or when the disk fails.
pub(super) fn run_recover(flags: &RecoverFlags) -> Result<(), ServerError> {
    let on_damage = match flags.salvage {
        true => OnDamage::Salvage(&flags.with),
        false => OnDamage::Refuse,
    };
    let succession = match flags.drill {
        true => Succession::Independent,
        false => Succession::Superseding,
    };
    super::ownership::keeping_owner(&flags.data_dir, || {
        let report = recover_with(&flags.data_dir, LogConfig::default(), on_damage, succession)?;
        print(&report, succession);
        Ok(())
    })
}

/// Says which kind of cluster a recovery or a restore has made. `asked` is the kind that its flags name.
pub(super) fn print_kind(superseded: Option<ClusterId>, asked: Succession) {
    match (superseded, asked) {
        (Some(old), _) => tell(format_args!(
            "It is a superseding cluster: it fences the nodes of cluster {old} that reach it at the address of one of their \
             members. If a leader of that cluster calls it before it has begun, it waits until you restart it."
        )),
        (None, Succession::Independent) => tell(format_args!(
            "It is an independent cluster, as for a test: it fences no node of the old cluster, so both can serve side by side."
        )),
        (None, Succession::Superseding) => tell(format_args!(
            "It is an independent cluster, because data of etcd or of cluster version 1 cannot supersede a cluster. It fences \
             no old node, so keep the old machines off."
        )),
    }
}

fn print(report: &Report, succession: Succession) {
    let Report { name, membership, .. } = report;
    tell(format_args!(
        "{name} is now the only member of the new cluster {}, history epoch {}.",
        membership.cluster, membership.epoch
    ));
    tell(format_args!(
        "It continues at revision {}, above any revision that may have been lost. {} entries of the old log \
         were applied.",
        report.revision, report.replayed
    ));
    print_kind(report.superseded, succession);
    match succession {
        Succession::Superseding => tell(format_args!(
            "Recover no other node. Move the data directories of the others away and keep them, because one may have later \
             writes. Start all nodes with the same --peers. \
             They form one cluster when all of them run; without --peers this node serves alone."
        )),
        Succession::Independent => tell(format_args!(
            "Start it at an address that no client of the old cluster uses, without --peers and --join."
        )),
    }
    for line in &report.losses {
        tell(format_args!("{line}"));
    }
}

/// Makes an independent cluster of an intact directory, as etcd's `--force-new-cluster` does.
pub(super) fn recover(directory: &Path, log: LogConfig) -> Result<Report, ServerError> {
    recover_with(directory, log, OnDamage::Refuse, Succession::Independent)
}

fn nothing_in(directory: &Path) -> ServerError {
    ServerError::NothingToRecover {
        directory: directory.to_owned(),
    }
}

fn recover_with(
    directory: &Path,
    log: LogConfig,
    on_damage: OnDamage<'_>,
    succession: Succession,
) -> Result<Report, ServerError> {
    // Opening would create a missing directory.
    if !directory.is_dir() {
        return Err(nothing_in(directory));
    }
    etcd_data::check_subdirectory(directory)?;
    etcd_data::check_directory(directory)?;
    let disk = RealDisk::open(directory)?;
    let mark = recovery_mark::read(&disk)?;
    if mark.is_some_and(|mark| mark.stage.holds_nothing()) {
        let directory = directory.to_owned();
        return Err(ServerError::RestoreUnfinished { directory });
    }
    let steps = |mark| run_steps((directory, &disk), log, mark, on_damage, succession);
    let others = match on_damage {
        OnDamage::Salvage(others) => others,
        OnDamage::Refuse => &[],
    };
    let mark = match mark.filter(|mark| salvage::is_unfinished(directory, *mark)) {
        Some(begun) => begun,
        // The others can have newer entries, even if this directory is intact.
        None if !others.is_empty() && mark.is_none_or(|mark| mark.stage == Stage::Log) => {
            salvage::begin(directory, &disk, others)?
        }
        None => match steps(mark).map_err(|error| damage::with_file(directory, error)) {
            Err(error) if on_damage != OnDamage::Refuse && error.is_damage() => {
                tracing::info!("salvaging the directory, because: {error}");
                salvage::begin(directory, &disk, others)?
            }
            ended => return ended,
        },
    };
    let (mark, replayed) = salvage::run(directory, &disk, mark, others)?;
    Ok(Report {
        replayed,
        ..steps(Some(mark))?
    })
}

fn new_mark() -> Result<RecoveryMark, ServerError> {
    Ok(RecoveryMark {
        stage: Stage::Log,
        cluster: ClusterId(random()?.max(1)),
        identity: NodeId(random()?),
    })
}

/// Performs the steps that `mark` has left.
fn run_steps(
    (directory, disk): (&Path, &RealDisk),
    log: LogConfig,
    mark: Option<RecoveryMark>,
    on_damage: OnDamage<'_>,
    succession: Succession,
) -> Result<Report, ServerError> {
    let nothing = || nothing_in(directory);
    let has_log = || {
        disk.list()
            .is_ok_and(|names| names.iter().any(|name| is_segment(name)))
    };
    let known = match identity::load(disk) {
        Ok(None) if has_log() => Err(IdentityError::LogWithoutIdentity),
        known => known,
    };
    let known = known.map_err(|source| server_error(directory, source.into()))?;
    let (_, name) = known.ok_or_else(nothing)?;
    let mut config = StorageSettings::new(&name.0, directory.to_owned());
    config.log = log;
    let mut mark = mark.map_or_else(new_mark, Ok)?;
    let mut replayed = 0;
    if mark.stage == Stage::Log {
        let storage = storage::open_on(&config, disk, Purpose::Recover.into())?;
        // Checked before the progress file is written, so that the directory stays unchanged.
        let restored = storage.restored.as_ref();
        let Some(restored) = restored.filter(|restored| recovery::holds_anything(restored)) else {
            return Err(nothing());
        };
        if !recovery::is_of_a_member(restored, &name)
            .map_err(|error| server_error(directory, error.into()))?
        {
            return Err(nothing());
        }
        if let Some(quarantine) = &restored.quarantine {
            return Err(ServerError::RecoveryFromQuarantine {
                directory: directory.to_owned(),
                explanation: quarantine.report(),
            });
        }
        verify(&storage, on_damage)?;
        recovery_mark::write(disk, mark)?;
        replayed = fold(&config, storage)?;
        mark.stage = Stage::Base;
        recovery_mark::write(disk, mark)?;
    }
    let NewCluster { begun, superseded } = begin_anew(&config, disk, &name, mark, succession)?;
    origin::store(disk, begun.origin(None))?;
    fence::remove(disk)?;
    recovery_mark::remove(disk)?;
    Ok(Report {
        name,
        membership: begun.membership,
        revision: begun.revision,
        replayed,
        superseded,
        losses: salvage::summary(directory, mark),
    })
}

/// Reads all current data, so that no damage passes into the new cluster. A salvage also cures what only history
/// needs.
fn verify(storage: &Storage, on_damage: OnDamage<'_>) -> Result<(), ServerError> {
    let StoreFiles { base, history, .. } = &storage.store;
    recovery::verify_state(base)?;
    if on_damage != OnDamage::Refuse {
        let mut go_on = |_| ControlFlow::Continue(());
        base.check_files(&mut go_on)?;
        for file in history.view().files(MemtableNumber(u64::MAX)) {
            file.check(&mut go_on)?;
        }
    }
    Ok(())
}

/// Performs step 1. Returns the number of log entries that the LSM store did not contain.
fn fold(config: &StorageSettings, mut storage: Storage) -> Result<u64, ServerError> {
    let restored = storage.restored.take();
    let (Some(log), Some(restored)) = (&storage.log, restored) else {
        return Ok(0);
    };
    let files = StateFiles {
        base: &storage.store.base,
        history: &storage.store.history,
        store: config.store,
    };
    recovery::fold_log_into_base(&log.reader(), restored, &files)
        .map_err(|error| server_error(&config.data_dir, error))
}

/// Performs step 2.
fn begin_anew(
    config: &StorageSettings,
    disk: &RealDisk,
    name: &NodeName,
    mark: RecoveryMark,
    succession: Succession,
) -> Result<NewCluster, ServerError> {
    let files = storage::open_current_store(config, disk)?;
    let successor = Successor {
        cluster: mark.cluster,
        identity: mark.identity,
    };
    let state = (&files.base, &files.history);
    begin_cluster(
        (config, disk),
        state,
        name,
        (successor, this_moment(true, succession)),
    )
}

/// The present time, for a recovery or a restore.
pub(super) fn this_moment(is_recovery: bool, succession: Succession) -> Moment {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok();
    let now_us = now.and_then(|now| now.as_micros().try_into().ok());
    Moment {
        now_us,
        is_recovery,
        succession,
    }
}

/// Makes a state that of a new cluster. Every restore, import and recovery ends with this step.
pub(super) fn begin_cluster(
    (config, disk): (&StorageSettings, &RealDisk),
    (base, history): (&LsmBase, &History<RealDisk>),
    name: &NodeName,
    successor: (Successor, Moment),
) -> Result<NewCluster, ServerError> {
    // A login token names its password by an auth revision, which the new cluster can give to another password. And
    // the readers of a backup may know its key.
    let mut key = [0; 32];
    getrandom::fill(&mut key).map_err(ServerError::Randomness)?;
    replace_login_key(base, SigningKey(key))?;
    recovery::begin_anew_at((disk, config.log), (base, history), name, successor)
        .map_err(|error| server_error(&config.data_dir, error))
}

/// Converts an error of a recovery of this directory.
pub(super) fn server_error(directory: &Path, error: RecoveryError) -> ServerError {
    let directory = directory.to_owned();
    match error {
        RecoveryError::Log(source) => source.into(),
        RecoveryError::Store(source) => source.into(),
        RecoveryError::Members(source) => source.into(),
        RecoveryError::Identity(source) => ServerError::Identity { directory, source },
        RecoveryError::Nothing => ServerError::NothingToRecover { directory },
    }
}

pub(super) fn random() -> Result<u64, ServerError> {
    getrandom::u64().map_err(ServerError::Randomness)
}

#[cfg(test)]
pub(crate) mod tests;

//! Opens the data directory at startup: locks it, reads or creates its identity, and recovers its log.

mod damaged_state;
mod giving_up;

use std::path::{Path, PathBuf};

use raftkv_protocol::NodeId;
use raftkv_raft::{Entry, Index};

use self::giving_up::GivenUp;
use super::recovery_mark::{self, Stage};
use super::{StorageSettings, etcd_data, superseded};
use crate::data_directory::{identity, origin, quarantine};
use crate::disk::RealDisk;
use crate::error::ServerError;
use crate::log::{Log, Recovered};
use crate::membership::Membership;
use crate::replica::{DamageRecord, Origin, Restored, RestoredLog, RestoredState};
use crate::store::base::{Base, LsmBase};
use crate::store::history::History;
use crate::store::{StoreError, StoreNumber, current_store, flush_metadata_in, tables_in};
use crate::workers::{Place, StoreFiles, base_directory};

/// Names of the directory of the LSM store's tables, and of the file that lists the valid ones.
const TABLES: &str = "tables";
const LIST_OF_TABLES: &str = "current";

/// Content of the data directory.
pub(crate) struct Storage {
    pub(crate) disk: RealDisk,
    pub(crate) identity: NodeId,
    /// The log; `None`: the node belongs to no cluster yet.
    pub(crate) log: Option<Log<RealDisk>>,
    pub(crate) store: StoreFiles,
    /// Location and settings for new stores.
    pub(crate) place: Place,
    pub(crate) restored: Option<Restored>,
    /// Membership of the last known configuration entry.
    pub(crate) membership: Option<Membership>,
    pub(crate) origin: Option<Origin>,
    /// Warning about history that this start has not found.
    pub(crate) history_lost: Option<String>,
    pub(crate) given_up: GivenUp,
    pub(crate) damage_record: DamageRecord,
    /// The reason why the state cannot be opened. `store` is then an empty one, and the node must repair itself.
    pub(crate) damage: Option<ServerError>,
}

impl Storage {
    /// The origin, if the log is still as the restore or recovery has left it.
    pub(crate) fn unused_origin(&self) -> Option<Origin> {
        let (cluster, last) = (
            self.membership.as_ref()?.cluster,
            self.restored.as_ref()?.log.last.index,
        );
        self.origin
            .filter(|origin| (origin.cluster, origin.last) == (cluster, last))
    }

    /// The members of the cluster from which this one was restored or recovered.
    pub(super) fn former_members(&self) -> Vec<NodeId> {
        let state = self
            .restored
            .as_ref()
            .and_then(|restored| restored.state.as_ref());
        let bootstrap = state.and_then(|state| state.flush_metadata.bootstrap.as_ref());
        let bootstrap = bootstrap.and_then(|bootstrap| Membership::decode(&bootstrap.payload).ok());
        let removed = bootstrap.into_iter().flat_map(|bootstrap| bootstrap.removed);
        removed.map(|tombstone| tombstone.identity).collect()
    }
}

/// Opens the data directory, and creates it if it is missing. It repairs nothing.
pub(crate) fn open(config: &StorageSettings) -> Result<Storage, ServerError> {
    let mut config = config.clone();
    config.may_repair = false;
    open_for_node(&config)
}

/// Like [`open`]. With `may_repair`, a damaged state is no error: the node fetches it again.
pub(super) fn open_for_node(config: &StorageSettings) -> Result<Storage, ServerError> {
    etcd_data::check_subdirectory(&config.data_dir)?;
    etcd_data::check_directory(&config.data_dir)?;
    let disk = RealDisk::open(&config.data_dir)?;
    match recovery_mark::read(&disk)? {
        Some(mark) if mark.stage == Stage::Superseded => superseded::empty(config, &disk, mark)?,
        Some(mark) => return Err(mark.refusal(&config.data_dir)),
        None => {}
    }
    let identity = read_or_make_identity(config, &disk)?;
    damaged_state::open(config, disk, identity)
}

/// Opens the content of a locked disk with its existing identity.
///
/// The consistency of log and state is checked before any file of the state is created or removed. So after
/// an error because of a missing file, the operator can restore the file and start again.
pub(crate) fn open_on(
    config: &StorageSettings,
    disk: RealDisk,
    identity: NodeId,
) -> Result<Storage, ServerError> {
    let number = current_store(&disk)?;
    let place = place(config, &disk);
    let has_base = has_base(&place, number)?;
    let quarantine = quarantine::load(&disk)?;
    let origin = origin::load(&disk)?;
    let recovered = Log::open(disk.clone(), config.log, identity)?;
    let found = has_base.then(|| open_base(&place, number)).transpose()?;
    let state = found.as_ref().and_then(|(_, state)| state.as_ref());
    check_fits(&place, number, recovered.as_ref(), state)?;
    let (base, state) = found.map_or_else(|| open_base(&place, number), Ok)?;
    let (store, history_lost) = with_history(&place, number, base, state.as_ref())?;
    place.remove_all_but(number);
    let Some(recovered) = recovered else {
        return Ok(Storage {
            disk,
            identity,
            log: None,
            store,
            place,
            restored: None,
            membership: None,
            origin: None,
            history_lost,
            given_up: GivenUp::default(),
            damage_record: DamageRecord::default(),
            damage: None,
        });
    };
    if let Some(tail) = &recovered.torn_tail {
        tracing::warn!(
            file = tail.file,
            offset = tail.offset,
            "the log ended with an incomplete write that was never confirmed; it was truncated"
        );
    }
    let recovered = match &state {
        Some(state) => recovered.after(state.flush_metadata.applied)?,
        None => recovered,
    };
    let membership = membership(&recovered.configurations, state.as_ref())?;
    let (restored_log, log) = RestoredLog::of(recovered);
    Ok(Storage {
        disk,
        identity,
        log: Some(log),
        store,
        place,
        restored: Some(Restored {
            log: restored_log,
            store: number,
            state,
            quarantine,
        }),
        membership,
        origin,
        history_lost,
        given_up: GivenUp::default(),
        damage_record: DamageRecord::default(),
        damage: None,
    })
}

fn place(config: &StorageSettings, disk: &RealDisk) -> Place {
    Place {
        disk: disk.clone(),
        directory: config.data_dir.clone(),
        base: config.base.clone(),
        reserve_bytes: config.reserve_bytes,
    }
}

/// Opens only the LSM store and history, of a directory whose LSM store contains everything.
pub(crate) fn open_current_store(
    config: &StorageSettings,
    disk: &RealDisk,
) -> Result<StoreFiles, ServerError> {
    let (number, place) = (current_store(disk)?, place(config, disk));
    if !has_base(&place, number)? {
        return Err(ServerError::NothingToRecover {
            directory: config.data_dir.clone(),
        });
    }
    let (base, state) = open_base(&place, number)?;
    Ok(with_history(&place, number, base, state.as_ref())?.0)
}

/// Is there an LSM store, empty or not? If there are tables without the list of them, opening would create a
/// new list and remove the tables.
fn has_base(place: &Place, number: StoreNumber) -> Result<bool, ServerError> {
    let directory = place.directory.join(base_directory(number));
    if directory.join(LIST_OF_TABLES).exists() {
        return Ok(true);
    }
    let entries = std::fs::read_dir(directory.join(TABLES)).into_iter().flatten();
    // Tables have numbers as names. Other files are checked when the LSM store is opened.
    let is_table = |name: &std::ffi::OsStr| name.to_str().is_some_and(|name| name.parse::<u64>().is_ok());
    match entries.flatten().any(|entry| is_table(&entry.file_name())) {
        true => Err(ServerError::TablesWithoutList { directory }),
        false => Ok(false),
    }
}

fn open_base(place: &Place, number: StoreNumber) -> Result<(LsmBase, Option<RestoredState>), ServerError> {
    let base = LsmBase::open(&place.directory.join(base_directory(number)), &place.base)?;
    let view = base.view()?;
    let state = flush_metadata_in(&view)?.map(|flush_metadata| {
        let tables = tables_in(&view)?;
        Ok::<_, StoreError>(RestoredState {
            flush_metadata,
            tables,
        })
    });
    Ok((base, state.transpose()?))
}

/// Checks that the log begins at the end of the state or before.
fn check_fits(
    place: &Place,
    number: StoreNumber,
    log: Option<&Recovered<RealDisk>>,
    state: Option<&RestoredState>,
) -> Result<(), ServerError> {
    let Some(log) = log else {
        return match state {
            Some(_) => Err(ServerError::StateWithoutLog),
            None => Ok(()),
        };
    };
    let applied = state.map_or(Index::FIRST, |state| state.flush_metadata.applied.index);
    if log.base.index <= applied {
        return Ok(());
    }
    Err(ServerError::StateBeforeLog {
        directory: place.directory.join(base_directory(number)),
        applied: applied.get(),
        starts_after: log.base.index.get(),
    })
}

fn with_history(
    place: &Place,
    number: StoreNumber,
    base: LsmBase,
    state: Option<&RestoredState>,
) -> Result<(StoreFiles, Option<String>), ServerError> {
    let flush_metadata = state.map(|state| &state.flush_metadata);
    let (history, lost_before) = History::open_or_repair(place.disk.clone(), number, flush_metadata)?;
    let warning = lost_before.map(|oldest| {
        format!("the history files are missing: all keys are intact, but this node cannot read before revision {oldest}")
    });
    if let Some(warning) = &warning {
        tracing::warn!("{warning}");
    }
    Ok((
        StoreFiles {
            number,
            base,
            history,
            disk: place.disk.clone(),
        },
        warning,
    ))
}

/// The latest known membership, from the log or the LSM store.
fn membership(in_log: &[Entry], state: Option<&RestoredState>) -> Result<Option<Membership>, ServerError> {
    let in_log = in_log.last().map(|entry| &entry.payload);
    let in_base = state.and_then(|state| state.flush_metadata.configurations.last());
    let payload = in_log.or(in_base.map(|stored| &stored.payload));
    Ok(payload.map(|payload| Membership::decode(payload)).transpose()?)
}

/// Absolute path of a directory for messages: `data/node1` is ambiguous without the working directory of the
/// process.
pub(crate) fn full_path(directory: &Path) -> PathBuf {
    // Fails only for an empty path, or without a working directory.
    std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned())
}

fn read_or_make_identity(config: &StorageSettings, disk: &RealDisk) -> Result<NodeId, ServerError> {
    let fresh = NodeId(getrandom::u64().map_err(ServerError::Randomness)?);
    let identity = identity::load_or_create(disk, &config.name, fresh);
    identity.map_err(|source| ServerError::Identity {
        directory: config.data_dir.clone(),
        source,
    })
}

#[cfg(test)]
mod tests;

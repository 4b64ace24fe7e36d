//! Locks a real data directory, and opens it by the loop of [`raftkv_node::startup`].

use std::path::{Path, PathBuf};

use raftkv_log::Log;
use raftkv_log::disk::RealDisk;
use raftkv_log::membership::Membership;
use raftkv_node::startup::{self, Directory, Left, Opened, Purpose, RealDirectory, Recheck};
use raftkv_protocol::{Member, NodeId};
use raftkv_replica::{Found, Origin, Restored};
use raftkv_store::base::Base;
use raftkv_store::history::History;
use raftkv_store::{checkpoint_in, current_store};

use super::{StorageSettings, etcd_data};
use crate::error::ServerError;
use crate::workers::StoreFiles;

/// Content of the data directory; see [`Opened`].
pub(crate) struct Storage {
    pub(crate) disk: RealDisk,
    pub(crate) identity: NodeId,
    /// The log; `None`: the node belongs to no cluster yet.
    pub(crate) log: Option<Log<RealDisk>>,
    pub(crate) store: StoreFiles,
    pub(crate) directory: RealDirectory,
    /// The data directory, if the node waits beside its files.
    pub(crate) beside: Option<RealDirectory>,
    /// Disk space that a received snapshot leaves free.
    pub(crate) reserve_bytes: u64,
    pub(crate) restored: Option<Restored>,
    /// Membership of the last known configuration entry.
    pub(crate) membership: Option<Membership>,
    pub(crate) found: Found,
    /// The members in the files that the node has lost.
    pub(crate) members_before_loss: Vec<Member>,
    /// Warning about history that this start has not found.
    pub(crate) history_lost: Option<String>,
    /// The reason why the state cannot be opened. `store` is then an empty one, and the node must repair itself.
    pub(crate) damage: Option<ServerError>,
    pub(crate) recheck: Option<Recheck<RealDirectory>>,
}

/// The reason for a start.
#[derive(Debug)]
pub(crate) struct Occasion {
    pub(crate) purpose: Purpose,
    /// Whether the flags name another node.
    pub(crate) has_contacts: bool,
    pub(crate) left: Option<Left>,
}

impl From<Purpose> for Occasion {
    fn from(purpose: Purpose) -> Occasion {
        Occasion {
            purpose,
            has_contacts: false,
            left: None,
        }
    }
}

impl Storage {
    fn new(config: &StorageSettings, opened: Opened<RealDirectory>) -> Result<Storage, ServerError> {
        let disk = opened.directory.disk.clone();
        let history_lost = opened.history_lost_before.map(|oldest| {
            format!("the history files are missing: all keys are intact, but this node cannot read before revision {oldest}")
        });
        if let Some(warning) = &history_lost {
            tracing::warn!("{warning}");
        }
        Ok(Storage {
            identity: opened.identity,
            log: opened.log,
            store: StoreFiles {
                number: opened.store,
                base: opened.base,
                history: opened.history,
                disk: disk.clone(),
            },
            directory: opened.directory,
            beside: opened.beside,
            reserve_bytes: config.reserve_bytes,
            membership: opened
                .restored
                .as_ref()
                .map(Restored::membership)
                .transpose()?
                .flatten(),
            restored: opened.restored,
            found: opened.found,
            members_before_loss: opened.former_members,
            history_lost,
            damage: opened
                .damage
                .map(|fault| ServerError::of(&config.data_dir, fault)),
            recheck: opened.recheck,
            disk,
        })
    }

    /// The origin, if the log is still as the restore or recovery has left it.
    pub(crate) fn unused_origin(&self) -> Option<Origin> {
        let (cluster, last) = (
            self.membership.as_ref()?.cluster,
            self.restored.as_ref()?.log.last.index,
        );
        self.found
            .origin
            .filter(|origin| (origin.cluster, origin.last) == (cluster, last))
    }

    /// The members of the cluster from which this one was restored or recovered.
    pub(super) fn former_members(&self) -> Vec<NodeId> {
        let state = self
            .restored
            .as_ref()
            .and_then(|restored| restored.state.as_ref());
        let bootstrap = state.and_then(|state| state.checkpoint.bootstrap.as_ref());
        let bootstrap = bootstrap.and_then(|bootstrap| Membership::decode(&bootstrap.payload).ok());
        let removed = bootstrap.into_iter().flat_map(|bootstrap| bootstrap.removed);
        removed.map(|tombstone| tombstone.identity).collect()
    }
}

/// Opens the data directory, and creates it if it is missing. It repairs nothing.
pub(crate) fn open(config: &StorageSettings) -> Result<Storage, ServerError> {
    open_for(config, Purpose::Use.into())
}

/// Like [`open`], with the repairs that the occasion allows.
pub(super) fn open_for(config: &StorageSettings, occasion: Occasion) -> Result<Storage, ServerError> {
    etcd_data::check_subdirectory(&config.data_dir)?;
    etcd_data::check_directory(&config.data_dir)?;
    open_on(config, &RealDisk::open(&config.data_dir)?, occasion)
}

/// Opens the content of a locked disk.
pub(crate) fn open_on(
    config: &StorageSettings,
    disk: &RealDisk,
    occasion: Occasion,
) -> Result<Storage, ServerError> {
    let settings = startup::Settings {
        name: config.name.clone(),
        log: config.log,
        purpose: occasion.purpose,
        has_contacts: occasion.has_contacts,
    };
    let fresh = NodeId(getrandom::u64().map_err(ServerError::Randomness)?);
    let opened = startup::start(&directory(config, disk), &settings, occasion.left, fresh);
    Storage::new(
        config,
        opened.map_err(|fault| ServerError::of(&config.data_dir, fault))?,
    )
}

pub(crate) fn directory(config: &StorageSettings, disk: &RealDisk) -> RealDirectory {
    RealDirectory {
        disk: disk.clone(),
        base: config.base.clone(),
    }
}

/// Opens only the LSM store and history, of a directory whose LSM store contains everything.
pub(crate) fn open_current_store(
    config: &StorageSettings,
    disk: &RealDisk,
) -> Result<StoreFiles, ServerError> {
    let (number, directory) = (current_store(disk)?, directory(config, disk));
    let surveyed = directory.survey_base(number);
    if surveyed
        .map_err(|fault| ServerError::of(&config.data_dir, fault))?
        .is_none()
    {
        return Err(ServerError::NothingToRecover {
            directory: config.data_dir.clone(),
        });
    }
    let base = directory.open_base(number)?;
    let flushed = checkpoint_in(&base.view()?)?;
    let (history, _) = History::open_or_repair(disk.clone(), number, flushed.as_ref())?;
    Ok(StoreFiles {
        number,
        base,
        history,
        disk: disk.clone(),
    })
}

/// Absolute path of a directory for messages: `data/node1` is ambiguous without the working directory of the
/// process.
pub(crate) fn full_path(directory: &Path) -> PathBuf {
    // Fails only for an empty path, or without a working directory.
    std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned())
}

#[cfg(test)]
mod tests;

//! Empties the data directory of a restored node that has never served, so that it can join the cluster which a peer
//! has started from the same backup. The replica decides that; see [`crate::internal::Restart`].
//!
//! The progress file (`recovery_mark.rs`) exists while files are removed. After a crash the next start continues.

use std::{fs, io};

use raftkv_protocol::NodeId;

use super::recovery_mark::{self, RecoveryMark, Stage};
use super::{StorageSettings, storage};
use crate::data_directory::{identity, origin};
use crate::disk::RealDisk;
use crate::error::ServerError;
use crate::store::StoreNumber;
use crate::store::snapshot::remove_history_of;
use crate::workers::base_directory;

/// The next start of a superseded node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Usual,
    /// The node has created a cluster in place of a member, and treats its files as damaged.
    Rejoin,
}

/// Prepares the directory of a stopped node for its next start: a restored one is marked, so that it is emptied, and
/// one without a log gets a new identity. A directory that another process has used meanwhile stays as it is.
pub(super) fn give_up(config: &StorageSettings) -> Result<Next, ServerError> {
    let storage = storage::open(config)?;
    let identity = NodeId(getrandom::u64().map_err(ServerError::Randomness)?);
    if let Some(origin) = storage.unused_origin() {
        tracing::info!(
            "a peer has started the cluster from the same backup: this node starts again with an empty data \
             directory, and joins it"
        );
        let (stage, cluster) = (Stage::Superseded, origin.cluster);
        recovery_mark::write(
            &storage.disk,
            RecoveryMark {
                stage,
                cluster,
                identity,
            },
        )?;
    } else if storage.log.is_none() {
        tracing::warn!("the log of this member is missing: it starts again with a new identity");
        let directory = config.data_dir.clone();
        identity::replace(&storage.disk, &config.name, identity)
            .map_err(|source| ServerError::Identity { directory, source })?;
    } else if storage.origin.is_none() && storage.membership.is_some_and(|own| own.members.len() == 1) {
        return Ok(Next::Rejoin);
    }
    Ok(Next::Usual)
}

/// Removes the files of the restore, and no others. The node gets the identity in the mark.
pub(super) fn empty(
    config: &StorageSettings,
    disk: &RealDisk,
    mark: RecoveryMark,
) -> Result<(), ServerError> {
    let directory = config.data_dir.clone();
    // A node that has never served has received no snapshot, so it has only its first store.
    match fs::remove_dir_all(directory.join(base_directory(StoreNumber::FIRST))) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            return Err(ServerError::RestoreDirectory { directory, source });
        }
        Ok(()) | Err(_) => {}
    }
    remove_history_of(disk, |_| true)?;
    crate::log::discard(disk)?;
    origin::remove(disk)?;
    identity::replace(disk, &config.name, mark.identity)
        .map_err(|source| ServerError::Identity { directory, source })?;
    Ok(recovery_mark::remove(disk)?)
}

#[cfg(test)]
mod tests;

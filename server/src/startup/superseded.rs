//! Empties the data directory of a restored node that has never served, so that it can join the cluster which a peer
//! has started from the same backup. The replica decides that; see [`crate::replica::Node::is_superseded`].
//!
//! The progress file (`recovery_mark.rs`) exists while files are removed. After a crash the next start continues.

use std::time::Duration;
use std::{fs, io};

use raftkv_protocol::NodeId;
use tokio::sync::oneshot;

use super::recovery_mark::{self, RecoveryMark, Stage};
use super::storage;
use crate::config::Config;
use crate::data_directory::{identity, origin};
use crate::disk::RealDisk;
use crate::error::ServerError;
use crate::queues::{EventQueue, LoopEvent};
use crate::store::StoreNumber;
use crate::store::snapshot::remove_history_of;
use crate::workers::base_directory;

const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Returns true when the node is superseded, and false when it is ready or has ended.
pub(super) async fn wait(node: EventQueue) -> bool {
    loop {
        let (answer, answered) = oneshot::channel();
        node.send(LoopEvent::Statistics(answer));
        match answered.await {
            Ok(statistics) if statistics.is_superseded => return true,
            Ok(statistics) if !statistics.node.status.ready => tokio::time::sleep(LOOK_INTERVAL).await,
            Ok(_) | Err(_) => return false,
        }
    }
}

/// Marks the directory of a stopped node, so that its next start empties it. A directory that another process has
/// used meanwhile stays as it is.
pub(super) fn give_up(config: &Config) -> Result<(), ServerError> {
    let storage = storage::open(config)?;
    let Some(origin) = storage.unused_origin() else {
        return Ok(());
    };
    let mark = RecoveryMark {
        stage: Stage::Superseded,
        cluster: origin.cluster,
        identity: NodeId(getrandom::u64().map_err(ServerError::Randomness)?),
    };
    Ok(recovery_mark::write(&storage.disk, mark)?)
}

/// Removes the files of the restore, and no others. The node gets the identity in the mark.
pub(super) fn empty(config: &Config, disk: &RealDisk, mark: RecoveryMark) -> Result<(), ServerError> {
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

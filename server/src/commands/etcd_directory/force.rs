//! `--force-new-cluster`. etcd drops the other members at each start with this flag. Here it acts only at the first
//! of consecutive starts that have it, so a flag that stays in a unit file does not split the cluster later.
//!
//! The file [`USED`] records that the previous start had the flag. It is written after the new cluster exists and
//! before that can grow, so a crash in between only repeats the step.

use std::{fs, io};

use raftkv_node::startup::recovery_mark;

use super::{Directories, lock, steps};
use crate::commands::recover::recover;
use crate::error::ServerError;
use crate::startup::{StorageSettings, storage};

pub(super) const USED: &str = "force-new-cluster.used";

/// Makes a member the only one of a new cluster, unless the previous start had the flag too.
pub(super) fn recover_once(directories: &Directories, config: &StorageSettings) -> Result<(), ServerError> {
    let used = directories.own.join(USED);
    if recovery_mark::read(&lock(&directories.own)?)?.is_none() {
        if steps::exists(&used).map_err(directories.failed())? {
            tracing::warn!(
                "--force-new-cluster has no effect, because the previous start had it too: remove the setting. If the \
                 majority is lost again, delete {} and start with it",
                used.display()
            );
            return Ok(());
        }
        // A restored or recovered node that has never served is alone already.
        if storage::open(config)?.unused_origin().is_some() {
            return Ok(());
        }
    }
    let revision = recover(&directories.own, config.log)?.revision;
    tracing::warn!(
        revision = revision.0,
        "--force-new-cluster: this node is the only member of a new cluster. Remove the setting. Delete `member` on \
         the other nodes, and add them with `etcdctl member add`"
    );
    Ok(())
}

/// Records whether this start has the flag. A node without data records it too, because it may join a cluster.
pub(super) fn remember(directories: &Directories, is_forced: bool) -> io::Result<()> {
    let used = directories.own.join(USED);
    match is_forced {
        true if steps::exists(&used)? => Ok(()),
        true => steps::change(&used, |used| fs::write(used, "")),
        false => steps::remove(&used),
    }
}

//! `server resume`: lets a fenced node try again, whether or not it runs.
//!
//! It only removes the file that holds the fence, without the lock of the directory. A running node notices that
//! (`startup/fence.rs`). Nothing records the decision, so a cause that is still there fences the node again.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use raftkv_log::disk::DataDirectoryError;
use raftkv_node::data_directory::fence;
use raftkv_protocol::FenceCause;

use crate::error::ServerError;
use crate::logging::tell;
use crate::startup::etcd_data;

const NO_NODE: &str = "it is not the data directory of a node; give the --data-dir with which the node runs";

/// Its vote could elect a leader that lacks acknowledged writes, before any member could fence it again.
const FORMER_MACHINE: &str = "it is the former machine of a node that has moved, and lacks the writes since then. If the \
    moved node is lost, start this one with --join and an empty data directory, and run `kvctl member replace` with its name";

/// Runs `server resume` and prints the result.
///
/// # Errors
/// When the directory belongs to no node, when that node has moved, or when the disk fails.
pub(super) fn run_resume(directory: &Path) -> Result<(), ServerError> {
    etcd_data::check_subdirectory(directory)?;
    let was_fenced = lift_fence(directory).map_err(|source| DataDirectoryError::Io {
        action: "resuming the node in",
        path: directory.to_owned(),
        source,
    })?;
    let outcome = match was_fenced {
        true => {
            "is no longer fenced. If it runs, it tries again now; otherwise start it. Check it with `kvctl status`: it is \
             fenced again if the cause is still there"
        }
        false => "is not fenced, so nothing was changed",
    };
    tell(format_args!("The node in {} {outcome}.", directory.display()));
    Ok(())
}

/// Returns whether there was a fence.
fn lift_fence(directory: &Path) -> io::Result<bool> {
    let file = directory.join(fence::NAME);
    let bytes = match fs::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return match directory.join("identity").exists() {
                true => Ok(false),
                false => Err(io::Error::other(NO_NODE)),
            };
        }
        read => read?,
    };
    if fence::decode(&bytes).map_err(io::Error::other)?.cause == FenceCause::Outdated {
        return Err(io::Error::other(FORMER_MACHINE));
    }
    fs::remove_file(file)?;
    File::open(directory)?.sync_all()?;
    Ok(true)
}

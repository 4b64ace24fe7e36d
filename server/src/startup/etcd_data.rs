//! Recognises the files of etcd. A node that ignored them would serve an empty store in their place.

use std::path::{Path, PathBuf};
use std::{fs, io};

use raftkv_log::disk::DataDirectoryError;
use raftkv_protocol::shell_word;
use raftkv_replica::{Warning, WarningKind};

use crate::config::ETCD_SUBDIRECTORY;

/// Refuses a directory with data of etcd. One that also has a log of raftkv causes only a warning, because
/// versions before 0.3 started in such directories.
pub(crate) fn check_directory(directory: &Path) -> Result<(), DataDirectoryError> {
    let Some(found) = find_member(directory) else {
        return Ok(());
    };
    let problem = format!(
        "{} holds data of etcd: import it with `raftkv etcd` and the flags of that etcd, or with `raftkv restore` \
         and a snapshot",
        found.display()
    );
    if has_file(directory, "raftlog") {
        tracing::warn!("this node has only the keys that were written to raftkv; {problem}");
        return Ok(());
    }
    Err(DataDirectoryError::Io {
        action: "opening the data directory",
        path: directory.to_owned(),
        source: io::Error::other(format!("{problem}. Nothing was changed")),
    })
}

/// Warns if a node runs in a directory with data of etcd.
pub(super) fn warning(directory: &Path) -> Option<Warning> {
    Some(WarningKind::EtcdData.warning(format!(
        "{} holds data of etcd, but this node has only the keys that were written to raftkv: import that data with \
         `raftkv etcd` or `raftkv restore`, or move it away",
        find_member(directory)?.display()
    )))
}

/// Refuses a data directory of `server etcd`, whose node is in a subdirectory.
pub(crate) fn check_subdirectory(directory: &Path) -> Result<(), DataDirectoryError> {
    let own = directory.join(ETCD_SUBDIRECTORY);
    if has_file(directory, "raftlog") || !has_file(&own, "raftlog") {
        return Ok(());
    }
    let problem = format!(
        "it holds a node of `raftkv etcd`: set --data-dir {}",
        shell_word(&own)
    );
    Err(DataDirectoryError::Io {
        action: "opening the data directory",
        path: directory.to_owned(),
        source: io::Error::other(problem),
    })
}

/// Finds etcd's directory `member` at, in or two levels below `directory` (Debian uses `default/member`).
/// `directory` can also be that of `--wal-dir`.
fn find_member(directory: &Path) -> Option<PathBuf> {
    let member = directory.join("member");
    // Only etcd's own user can look into it.
    if member.is_dir() && fs::read_dir(&member).is_err() {
        return Some(member);
    }
    let below = entries(directory).map(|entry| entry.join("member"));
    [directory.to_owned(), member]
        .into_iter()
        .chain(below)
        .find(|path| {
            path.join("snap/db").is_file() || has_file(&path.join("wal"), "wal") || has_file(path, "wal")
        })
}

pub(crate) fn has_file(directory: &Path, extension: &str) -> bool {
    entries(directory).any(|path| path.extension().is_some_and(|found| found == extension))
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
}

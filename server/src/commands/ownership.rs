//! The owner of the files that a subcommand writes into a data directory.
//!
//! Operators often run `recover` and `restore` as root, while the service has a user of its own. It could not open the
//! new files, which only their owner may read. Files that were there before keep their owner: the directory may be a
//! mistake, such as somebody's home, and a file may have further links elsewhere.

use std::collections::HashSet;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use raftkv_log::disk::DataDirectoryError;
use raftkv_protocol::shell_word;

use crate::error::ServerError;
use crate::logging::tell;

/// Runs `write`. If this process is root, the owner of the directory gets the new files, also after a failure. For a
/// new directory that is the owner of the one in which it is created.
pub(super) fn keeping_owner<T>(
    directory: &Path,
    write: impl FnOnce() -> Result<T, ServerError>,
) -> Result<T, ServerError> {
    if !rustix::process::geteuid().is_root() {
        return write();
    }
    let absolute = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    let existing = absolute
        .ancestors()
        .find_map(|path| Some((path, fs::metadata(path).ok()?)));
    let Some((existing, owner)) = existing.filter(|(_, owner)| owner.uid() != 0) else {
        return write().inspect(|_| remind("The files", directory));
    };
    let created = absolute.ancestors().take_while(|path| *path != existing);
    let top = created.last().unwrap_or(existing);
    let failed = |source| DataDirectoryError::Io {
        action: "changing the owner of the files in",
        path: directory.to_owned(),
        source,
    };
    let before: HashSet<FileId> = files_of_root(top)
        .map_err(failed)?
        .into_iter()
        .map(|(_, id)| id)
        .collect();
    let written = write();
    let kept = files_of_root(top).and_then(|files| {
        let (old, new): (Vec<_>, Vec<_>) = files.iter().partition(|(_, id)| before.contains(id));
        for (path, _) in new {
            lchown(path, Some(owner.uid()), Some(owner.gid()))?;
        }
        Ok(old.len())
    });
    let written = written?;
    if kept.map_err(failed)? > 0 {
        remind("Some older files", directory);
    }
    Ok(written)
}

fn remind(files: &str, directory: &Path) {
    let directory = shell_word(directory);
    tell(format_args!(
        "{files} belong to root. If the node runs as another user, run: chown -R USER: {directory}"
    ));
}

/// The identity of a file, whatever its name.
#[derive(Debug, PartialEq, Eq, Hash)]
struct FileId {
    device: u64,
    inode: u64,
    /// A new file can get the inode of a deleted one.
    created: Option<SystemTime>,
}

impl FileId {
    fn of(metadata: &Metadata) -> FileId {
        FileId {
            device: metadata.dev(),
            inode: metadata.ino(),
            created: metadata.created().ok(),
        }
    }
}

/// Lists root's files at and below `top`, the content of a folder before the folder.
fn files_of_root(top: &Path) -> io::Result<Vec<(PathBuf, FileId)>> {
    let mut files = Vec::new();
    if top.try_exists()? {
        collect(fs::canonicalize(top)?, &mut files)?;
    }
    Ok(files)
}

/// Follows no symbolic link, and leaves out the folder of the file system's own checker.
fn collect(path: PathBuf, files: &mut Vec<(PathBuf, FileId)>) -> io::Result<()> {
    if path.ends_with("lost+found") {
        return Ok(());
    }
    let metadata = fs::symlink_metadata(&path)?;
    if metadata.is_dir() {
        for entry in fs::read_dir(&path)? {
            collect(entry?.path(), files)?;
        }
    }
    if metadata.uid() == 0 {
        files.push((path, FileId::of(&metadata)));
    }
    Ok(())
}

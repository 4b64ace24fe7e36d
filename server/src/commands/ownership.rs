//! The owner of the files that a subcommand writes into a data directory.
//!
//! Operators often run `recover` and `restore` as root, while the service has a user of its own. It could not open the
//! new files, which only their owner may read.

use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;
use std::{fs, io};

use crate::disk::DataDirectoryError;
use crate::error::ServerError;
use crate::logging::tell;

/// Runs `write`. If this process is root, the owner of the directory gets the files, also after a failure. For a new
/// directory that is the owner of the one in which it is created.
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
        return write().inspect(|_| {
            let directory = directory.display();
            tell(format_args!(
                "The files belong to root. If the node runs as another user, run: chown -R USER: {directory}"
            ));
        });
    };
    let written = write();
    let created = absolute.ancestors().take_while(|path| *path != existing);
    let top = created.last().unwrap_or(existing);
    let given = match fs::canonicalize(top) {
        Ok(top) => give(&top, (owner.uid(), owner.gid())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    };
    let written = written?;
    given.map_err(|source| DataDirectoryError::Io {
        action: "changing the owner of the files in",
        path: directory.to_owned(),
        source,
    })?;
    Ok(written)
}

/// Gives root's files at and below `path` to a user and a group. It follows no symbolic link, and leaves the folder of the file
/// system's own checker alone.
fn give(path: &Path, (user, group): (u32, u32)) -> io::Result<()> {
    if path.ends_with("lost+found") {
        return Ok(());
    }
    let metadata = fs::symlink_metadata(path)?;
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            give(&entry?.path(), (user, group))?;
        }
    }
    match metadata.uid() {
        0 => lchown(path, Some(user), Some(group)),
        _ => Ok(()),
    }
}

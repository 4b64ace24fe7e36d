//! `server restore`: creates a new cluster of one node from a backup.
//!
//! All files are created in the given directory itself, which may be a mount point. The progress file
//! (`startup/recovery_mark.rs`) prevents a server from starting with an incomplete directory after a crash; the
//! next restore begins again.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::fd::AsFd;
use std::path::Path;

use raftkv_protocol::{ClusterId, NodeId, NodeName};

use super::recover::{random, server_error};
use crate::config::{Config, RestoreFlags};
use crate::disk::{LOCK_FILE, RealDisk};
use crate::error::ServerError;
use crate::logging::tell;
use crate::recovery::{self, BegunAnew, Successor};
use crate::startup::etcd_data;
use crate::startup::recovery_mark::{self, RecoveryMark, Stage};
use crate::store::base::LsmBase;
use crate::store::snapshot::{BackupError, BackupFile, Receiver};
use crate::store::{StoreNumber, make_current};
use crate::workers::base_directory;

/// Runs the restore and prints the result.
///
/// # Errors
/// When the file is not a complete backup, when the directory is not empty, or when the disk fails.
pub(super) fn run_restore(flags: &RestoreFlags) -> Result<(), ServerError> {
    let directory = match &flags.data_dir {
        Some(directory) => directory.clone(),
        None => Config::default_data_dir(&flags.id),
    };
    let begun = restore(&flags.file, &flags.id, &directory)?;
    let BegunAnew {
        membership, revision, ..
    } = &begun;
    tell(format_args!(
        "{} is now the only member of the new cluster {}, history epoch {}, at revision {revision}, higher \
         than any revision the old cluster can have reached.",
        flags.id, membership.cluster, membership.epoch
    ));
    tell(format_args!(
        "Start it with --id {} --data-dir {}, without --peers. Start the other nodes with empty data \
         directories and --join, and admit them with `kvctl member add NAME`.",
        flags.id,
        directory.display()
    ));
    Ok(())
}

fn restore(file: &Path, id: &str, directory: &Path) -> Result<BegunAnew, ServerError> {
    let unreadable = |source| ServerError::Backup {
        file: file.to_owned(),
        source,
    };
    let backup = open_backup(file).map_err(unreadable)?;
    etcd_data::check_directory(directory)?;
    let was_there = directory.exists();
    // Checked before the lock file is created: nothing is written to a directory with other data.
    if !is_free(directory)? {
        return Err(over_data(directory));
    }
    let disk = RealDisk::open(directory)?;
    let mark = begin(&disk, directory)?;
    let restored =
        fill(backup, &NodeName::from(id), (&disk, directory), mark, unreadable).and_then(|begun| {
            recovery_mark::remove(&disk)?;
            Ok(begun)
        });
    if restored.is_err() {
        // The error is reported, and an incomplete directory would only occupy disk space.
        let _ = clean_up(&disk, directory, was_there);
    }
    restored
}

/// Opens a backup; `-` is standard input.
fn open_backup(path: &Path) -> io::Result<BackupFile<BufReader<File>>> {
    let file = match path == Path::new("-") {
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        false => File::open(path),
    };
    let mut file = BufReader::new(file.map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => io::Error::other(format!(
            "{error}; pass the backup of another user on standard input: `restore - < FILE`"
        )),
        _ => error,
    })?);
    etcd_data::check_backup(file.fill_buf()?)?;
    BackupFile::open(file)
}

fn over_data(directory: &Path) -> ServerError {
    ServerError::RestoreOverData {
        directory: directory.to_owned(),
    }
}

/// Names in the directory, except the lock file and `lost+found`.
fn names_in(directory: &Path) -> Result<Vec<OsString>, ServerError> {
    let failed = |source| ServerError::RestoreDirectory {
        directory: directory.to_owned(),
        source,
    };
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed)?,
    };
    let names = entries.map(|entry| entry.map(|entry| entry.file_name()));
    let names: Vec<OsString> = names.collect::<io::Result<_>>().map_err(failed)?;
    let is_ours = |name: &OsString| name != LOCK_FILE && name != "lost+found";
    Ok(names.into_iter().filter(is_ours).collect())
}

/// Can the directory be overwritten? It must be empty, or contain the progress file of an incomplete restore,
/// so that no last copy of data is lost.
fn is_free(directory: &Path) -> Result<bool, ServerError> {
    let names = names_in(directory)?;
    Ok(names.is_empty() || names.iter().any(|name| name == recovery_mark::FILE.name))
}

/// Writes the progress file into the locked directory, and removes the files of an earlier restore.
fn begin(disk: &RealDisk, directory: &Path) -> Result<RecoveryMark, ServerError> {
    match recovery_mark::read(disk)? {
        Some(mark) if mark.stage == Stage::Restore => {}
        // Checked again, because another process may have created files meanwhile.
        None if names_in(directory)?.is_empty() => {}
        Some(_) | None => return Err(over_data(directory)),
    }
    let mark = RecoveryMark {
        stage: Stage::Restore,
        cluster: ClusterId(random()?.max(1)),
        identity: NodeId(random()?),
    };
    recovery_mark::write(disk, mark)?;
    empty(directory)?;
    Ok(mark)
}

/// Removes everything but the progress file.
fn empty(directory: &Path) -> Result<(), ServerError> {
    let names = names_in(directory)?.into_iter();
    for path in names
        .filter(|name| name != recovery_mark::FILE.name)
        .map(|name| directory.join(name))
    {
        let removed = match path.is_dir() {
            true => fs::remove_dir_all(&path),
            false => fs::remove_file(&path),
        };
        removed.map_err(|source| ServerError::RestoreDirectory {
            directory: directory.to_owned(),
            source,
        })?;
    }
    Ok(())
}

/// Restores the original state of the directory. The progress file is removed after all others, and the lock
/// file last.
fn clean_up(disk: &RealDisk, directory: &Path, was_there: bool) -> Result<(), ServerError> {
    empty(directory)?;
    recovery_mark::remove(disk)?;
    let removed = fs::remove_file(directory.join(LOCK_FILE)).and_then(|()| match was_there {
        true => Ok(()),
        false => fs::remove_dir(directory),
    });
    removed.map_err(|source| ServerError::RestoreDirectory {
        directory: directory.to_owned(),
        source,
    })
}

fn fill<R: io::Read>(
    backup: BackupFile<R>,
    name: &NodeName,
    (disk, directory): (&RealDisk, &Path),
    mark: RecoveryMark,
    unreadable: impl Fn(io::Error) -> ServerError,
) -> Result<BegunAnew, ServerError> {
    let config = Config::local(&name.0, directory.to_owned());
    let base = LsmBase::open(&directory.join(base_directory(StoreNumber::FIRST)), &config.base)?;
    let receiver = Receiver::begin(base, disk.clone(), StoreNumber::FIRST, backup.last())?;
    let received = backup.read_into(receiver).map_err(|error| match error {
        BackupError::File(source) => unreadable(source),
        BackupError::Store(source) => source.into(),
    })?;
    make_current(disk, received.store)?;
    let successor = Successor {
        cluster: mark.cluster,
        identity: mark.identity,
    };
    let state = (&received.base, &received.history);
    recovery::begin_anew((disk, config.log), state, name, successor)
        .map_err(|error| server_error(directory, error))
}

#[cfg(test)]
mod tests;

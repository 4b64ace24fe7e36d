//! `server restore`: creates a new cluster of one node from a backup, an extract of an archive, or a snapshot of
//! etcd.
//!
//! All files are created in the given directory itself, which may be a mount point. The progress file
//! (`node/startup/recovery_mark.rs`) prevents a server from starting with an incomplete directory after a crash; the
//! next restore begins again.

mod input;
mod notice;

use std::ffi::OsString;
use std::fs;
use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

use raftkv_log::disk::{LOCK_FILE, RealDisk};
use raftkv_log::membership::MemberTable;
use raftkv_node::data_directory::origin;
use raftkv_node::recovery::{BegunAnew, NewCluster, Succession, Successor};
use raftkv_node::startup::recovery_mark::{self, RecoveryMark, Stage};
use raftkv_node::startup::{self, base_directory};
use raftkv_protocol::archive::{STATE_MAGIC, StateReader};
use raftkv_protocol::{ClusterId, Member, NodeId, shell_word};
use raftkv_store::base::LsmBase;
use raftkv_store::history::History;
use raftkv_store::snapshot::{BackupError, BackupFile, Receiver, load_state};
use raftkv_store::{StoreNumber, make_current};

use self::notice::Notice;
use super::etcd_import::{BALLOT, FOUND, Source};
use super::recover::{begin_cluster, print_kind, random, this_moment};
use crate::config::{HostPort, RestoreFlags, default_data_dir};
use crate::error::ServerError;
use crate::logging::tell;
use crate::startup::{StorageSettings, etcd_data, storage};

/// Runs `server restore` and prints the result.
///
/// # Errors
/// When the file is not a complete backup, when the directory is not empty, or when the disk fails.
pub(super) fn run_restore(flags: &RestoreFlags) -> Result<(), ServerError> {
    flags.check()?;
    let directory = flags
        .data_dir
        .clone()
        .unwrap_or_else(|| default_data_dir(&flags.id));
    super::ownership::keeping_owner(&directory, || restore_and_print(flags, directory.clone()))
}

fn restore_and_print(flags: &RestoreFlags, directory: PathBuf) -> Result<(), ServerError> {
    let succession = match flags.supersede {
        true => Succession::Superseding,
        false => Succession::Independent,
    };
    let (NewCluster { begun, superseded }, is_of_etcd) =
        restore((&flags.file, &flags.key_file), &flags.id, &directory, succession)?;
    let BegunAnew {
        membership, revision, ..
    } = &begun;
    let which = match is_of_etcd {
        true => "as in etcd. Restart the clients that have seen a later revision",
        false => "higher than any revision the old cluster can have reached",
    };
    tell(format_args!(
        "{} is now the only member of the new cluster {}, history epoch {}, at revision {revision}, {which}.",
        flags.id, membership.cluster, membership.epoch
    ));
    print_kind(superseded, succession);
    if succession == Succession::Independent && !is_of_etcd {
        tell(format_args!(
            "If it is to replace a cluster whose nodes could return, restore into an empty directory again, with --supersede."
        ));
    }
    tell(format_args!(
        "Restore the same file on each other node, or leave its data directory \
         empty. Then start all nodes of the new cluster with the same --peers, this one with --id {} --data-dir {}. They form one \
         cluster when all of them run; without --peers this node serves alone.",
        flags.id,
        shell_word(&directory)
    ));
    match Notice::read(&StorageSettings::new(&flags.id, directory)) {
        Ok(notice) => tell(format_args!("{notice}")),
        Err(error) => {
            tracing::warn!(%error, "the restored users cannot be listed: check them with `kvctl user list`")
        }
    }
    Ok(())
}

/// Returns the new cluster, and whether the file is a snapshot of etcd.
fn restore(
    (file, key_files): (&Path, &[PathBuf]),
    id: &str,
    directory: &Path,
    succession: Succession,
) -> Result<(NewCluster, bool), ServerError> {
    let unreadable = |source| ServerError::Backup {
        file: file.to_owned(),
        source,
    };
    let config = StorageSettings::new(id, directory.to_owned());
    let mut input = input::open(file, key_files).map_err(unreadable)?;
    if raftkv_etcd_data::is_database(input.fill_buf().map_err(unreadable)?) {
        let (database, hash) = input::seekable(input).map_err(unreadable)?;
        let source = Source::open(file, database)?;
        // No cluster of raftkv precedes the data of etcd.
        let begun = create(&config, Succession::Independent, |new| {
            Ok((
                source.load(new, (new.member(), &MemberTable::default()))?,
                Some(hash),
            ))
        })?;
        return Ok((begun, true));
    }
    let failed = |error| match error {
        BackupError::File(source) => unreadable(source),
        BackupError::Store(source) => source.into(),
    };
    if input.fill_buf().map_err(unreadable)?.starts_with(STATE_MAGIC) {
        let begun = create(&config, succession, |new| {
            let state = StateReader::open(&mut input).map_err(unreadable)?;
            // The file names no members. This one is removed like those of a backup.
            let former = Member {
                identity: NodeId(random()?),
                ..new.member()
            };
            let history = load_state(state, (&new.base, new.disk), former).map_err(failed)?;
            Ok((history, Some(input::hash(&mut input).map_err(unreadable)?)))
        })?;
        return Ok((begun, false));
    }
    let begun = create(&config, succession, |new| {
        let backup = BackupFile::open(&mut input).map_err(unreadable)?;
        let receiver = Receiver::begin(
            new.base.clone(),
            new.disk.clone(),
            StoreNumber::FIRST,
            backup.last(),
        )?;
        let history = backup.read_into(receiver).map_err(failed)?.history;
        Ok((history, Some(input::hash(&mut input).map_err(unreadable)?)))
    })?;
    Ok((begun, false))
}

/// The empty files of a new cluster.
pub(super) struct NewFiles<'a> {
    pub(super) config: &'a StorageSettings,
    pub(super) disk: &'a RealDisk,
    pub(super) base: LsmBase,
    pub(super) successor: Successor,
}

impl NewFiles<'_> {
    /// The only member. It corrects its addresses when it starts.
    pub(super) fn member(&self) -> Member {
        Member {
            name: self.config.name.clone(),
            identity: self.successor.identity,
            address: (&HostPort::loopback(0)).into(),
            http: None,
            voter: true,
        }
    }
}

/// The history of a new state, and the hash of its file if other nodes may restore that too.
type Filled = (History<RealDisk>, Option<u64>);

/// Creates a cluster of one node in the data directory. `fill` writes its state.
pub(super) fn create(
    config: &StorageSettings,
    succession: Succession,
    fill: impl FnOnce(&NewFiles<'_>) -> Result<Filled, ServerError>,
) -> Result<NewCluster, ServerError> {
    let directory = &config.data_dir;
    etcd_data::check_directory(directory)?;
    let was_there = directory.exists();
    // Checked before the lock file is created: nothing is written to a directory with other data.
    if !is_free(directory)? {
        return Err(over_data(directory));
    }
    let disk = RealDisk::open(directory)?;
    let mark = begin(config, &disk)?;
    let restored = fill_and_begin(config, &disk, (mark, succession), fill).and_then(|begun| {
        recovery_mark::remove(&disk)?;
        Ok(begun)
    });
    if restored.is_err() {
        // The error is reported, and an incomplete directory would only occupy disk space.
        let _ = clean_up(config, &disk, was_there);
    }
    restored
}

fn over_data(directory: &Path) -> ServerError {
    ServerError::RestoreOverData {
        directory: directory.to_owned(),
    }
}

/// Names in the directory, except the lock file, the records of the import from etcd and `lost+found`.
pub(super) fn names_in(directory: &Path) -> Result<Vec<OsString>, ServerError> {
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
    let is_ours = |name: &OsString| {
        ![LOCK_FILE, FOUND.name, BALLOT.name, "lost+found"]
            .iter()
            .any(|kept| name == kept)
    };
    Ok(names.into_iter().filter(is_ours).collect())
}

/// Can the directory be overwritten? It must be empty, or contain the progress file of an incomplete restore,
/// so that no last copy of data is lost.
fn is_free(directory: &Path) -> Result<bool, ServerError> {
    let names = names_in(directory)?;
    Ok(names.is_empty() || names.iter().any(|name| name == recovery_mark::FILE.name))
}

/// Writes the progress file into the locked directory, and removes the files of an earlier restore.
fn begin(config: &StorageSettings, disk: &RealDisk) -> Result<RecoveryMark, ServerError> {
    let directory = &config.data_dir;
    match recovery_mark::read(disk)? {
        Some(mark) if mark.stage.holds_nothing() => {}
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
    empty(config, disk)?;
    Ok(mark)
}

/// Removes the files of a restore, and no others.
fn empty(config: &StorageSettings, disk: &RealDisk) -> Result<(), ServerError> {
    startup::remove_files(&storage::directory(config, disk))
        .map_err(|fault| ServerError::of(&config.data_dir, fault))
}

/// Restores the original state of the directory. The progress file is removed after all others, and the lock
/// file last.
fn clean_up(config: &StorageSettings, disk: &RealDisk, was_there: bool) -> Result<(), ServerError> {
    let directory = &config.data_dir;
    empty(config, disk)?;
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

fn fill_and_begin(
    config: &StorageSettings,
    disk: &RealDisk,
    (mark, succession): (RecoveryMark, Succession),
    fill: impl FnOnce(&NewFiles<'_>) -> Result<Filled, ServerError>,
) -> Result<NewCluster, ServerError> {
    let directory = &config.data_dir;
    let new = NewFiles {
        config,
        disk,
        base: LsmBase::open(&directory.join(base_directory(StoreNumber::FIRST)), &config.base)?,
        successor: Successor {
            cluster: mark.cluster,
            identity: mark.identity,
        },
    };
    let (history, backup) = fill(&new)?;
    make_current(disk, StoreNumber::FIRST)?;
    let cluster = begin_cluster(
        (config, disk),
        (&new.base, &history),
        &config.name,
        (new.successor, this_moment(false, succession)),
    )?;
    if backup.is_some() {
        origin::store(disk, cluster.begun.origin(backup))?;
    }
    Ok(cluster)
}

#[cfg(test)]
mod tests;

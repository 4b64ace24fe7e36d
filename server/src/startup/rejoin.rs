//! The start of a node whose files are damaged, in a cluster with other members. The replica decides when it may give
//! them up; see [`crate::replica::Node::set_loss`].
//!
//! ```text
//! rejoin.new/       an empty directory with a new identity, in which the node runs until it is admitted
//! damaged.moving/   then receives the old files; while it exists, each start continues the move
//! damaged.N/        its final name. `cause.txt` names the damage
//! ```
//! A node without a log and with such a directory was a member, so it never bootstraps a cluster.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use raftkv_protocol::{Address, Member, NodeId};

use super::damage::{state_in, stores_in};
use super::storage::{self, Storage};
use super::{ServerSettings, StorageSettings};
use crate::data_directory::identity;
use crate::disk::{DataDirectoryError, Disk, RealDisk};
use crate::error::ServerError;
use crate::recovery::Remains;
use crate::replica::{DamagedFiles, DataLoss};
use crate::store::current_store;
use crate::store::history::store_of;
use crate::workers::{base_directory, store_of_base};

const SCRATCH: &str = "rejoin.new";
const MOVING: &str = "damaged.moving";
const ASIDE: &str = "damaged.";
const CAUSE: &str = "cause.txt";

/// Number of directories with damaged files that are kept.
const KEPT: usize = 2;

/// The knowledge of a process about the former life of its node.
#[derive(Debug, Default)]
pub(super) struct Rejoin {
    /// The damage, and the lock of the directory, while the damaged files are in place.
    damaged: Option<(String, RealDisk)>,
    /// The members, as far as those files show them.
    pub(super) members: Vec<Member>,
}

impl Rejoin {
    /// Prepares a start beside the damaged files. Returns false if no other node is known that could repair this one.
    pub(super) fn begin(&mut self, settings: &ServerSettings, cause: String, has_contacts: bool) -> bool {
        let (config, network) = (&settings.storage, &settings.network);
        let Ok(disk) = RealDisk::open(&config.data_dir) else {
            return false;
        };
        let has_flags =
            !network.endpoints.join.is_empty() || network.peers.iter().any(|(name, _)| *name != config.name);
        // The survey reads all tables.
        if !has_flags {
            self.members = members_in(&config.data_dir, &disk).unwrap_or_default();
        }
        let has_voters = self
            .members
            .iter()
            .any(|member| member.voter && member.name != config.name);
        let may_begin = has_flags || has_contacts || has_voters;
        self.damaged = may_begin.then_some((cause, disk));
        may_begin
    }

    pub(super) fn has_damaged_files(&self) -> bool {
        self.damaged.is_some()
    }

    /// Opens the directory in which the node runs.
    pub(super) fn open(&self, config: &StorageSettings) -> Result<Storage, ServerError> {
        let (directory, scratch) = (&config.data_dir, config.data_dir.join(SCRATCH));
        let remove_scratch = || remove_directory(&scratch).map_err(failed("removing", &scratch));
        if self.has_damaged_files() {
            remove_scratch()?;
            return storage::open(&StorageSettings {
                data_dir: scratch.clone(),
                ..config.clone()
            });
        }
        if directory.join(MOVING).exists() {
            move_aside(config, &RealDisk::open(directory)?)?;
        }
        let storage = storage::open_for_node(config)?;
        remove_scratch()?;
        Ok(storage)
    }

    /// The loss that a node without a log has to know of.
    pub(super) fn loss(&self, config: &StorageSettings, contacts: &[Address]) -> Option<DataLoss> {
        let (cause, files) = match &self.damaged {
            Some((cause, _)) => (cause.clone(), DamagedFiles::InPlace),
            None => {
                let (_, last) = directories_aside(&config.data_dir).pop()?;
                let cause = fs::read_to_string(last.join(CAUSE)).unwrap_or_default();
                let cause = cause.lines().next().unwrap_or("the data was damaged");
                let cause = format!("{cause} (the former files are in {})", last.display());
                (cause, DamagedFiles::Aside)
            }
        };
        let others = self.members.iter().filter(|member| member.name != config.name);
        let mut addresses: Vec<_> = others.map(|member| member.address.clone()).collect();
        addresses.extend_from_slice(contacts);
        addresses.sort();
        addresses.dedup();
        Some(DataLoss::new(cause, files, addresses))
    }

    /// Moves the damaged files of a stopped node aside, and gives the directory the identity that was admitted. After
    /// a crash before that, the node asks for its place again.
    pub(super) fn give_up(&mut self, config: &StorageSettings, admitted: NodeId) -> Result<(), ServerError> {
        let Some((cause, disk)) = self.damaged.take() else {
            return Ok(());
        };
        let moving = config.data_dir.join(MOVING);
        let begin = fs::create_dir_all(&moving).and_then(|()| fs::write(moving.join(CAUSE), cause + "\n"));
        begin.map_err(failed("creating", &moving))?;
        move_aside(config, &disk)?;
        identity::replace(&disk, &config.name, admitted).map_err(|source| ServerError::Identity {
            directory: config.data_dir.clone(),
            source,
        })
    }
}

/// The last readable list of members.
fn members_in(directory: &Path, disk: &RealDisk) -> Option<Vec<Member>> {
    let stores = stores_in(directory).into_iter().map(|(number, _)| number);
    let stores: Vec<_> = stores.collect();
    let current = current_store(disk).ok();
    let present = current.filter(|number| stores.contains(number));
    let number = present.or(stores.iter().min().copied()).or(current)?;
    let remains = Remains::survey(disk, &directory.join(base_directory(number))).ok()?;
    Some(remains.members()?.members)
}

/// Completes the move into the directory [`MOVING`].
fn move_aside(config: &StorageSettings, disk: &RealDisk) -> Result<(), ServerError> {
    let directory = &config.data_dir;
    let path = |number: u64| directory.join(format!("{ASIDE}{number}"));
    let mut number = directories_aside(directory).pop().map_or(0, |(last, _)| last) + 1;
    while path(number).exists() {
        number += 1;
    }
    let aside = path(number);
    move_files(directory, &aside).map_err(failed("moving the damaged files to", &aside))?;
    tracing::warn!(
        "the damaged files are in {}: delete that directory when you no longer need it",
        aside.display()
    );
    let needed = size_of(&aside).saturating_add(config.reserve_bytes);
    let has_room = || disk.free_bytes().map_or(true, |free| free >= needed);
    make_room(directory, has_room).map_err(failed("removing damaged files from", directory))?;
    Ok(())
}

fn move_files(directory: &Path, aside: &Path) -> io::Result<()> {
    let moving = directory.join(MOVING);
    let sync = || {
        File::open(&moving)?.sync_all()?;
        File::open(directory)?.sync_all()
    };
    File::options()
        .create(true)
        .append(true)
        .open(moving.join(CAUSE))?
        .sync_all()?;
    sync()?;
    let (identity, others): (Vec<_>, Vec<_>) = state_in(directory)?
        .into_iter()
        .partition(|entry| entry.file_name() == "identity");
    // The identity goes first. So no build can use it with a part of the other files (R44).
    for entries in [identity, others] {
        for entry in entries {
            fs::rename(entry.path(), moving.join(entry.file_name()))?;
        }
        sync()?;
    }
    fs::rename(&moving, aside)?;
    File::open(directory)?.sync_all()
}

/// Removes the oldest directories beyond [`KEPT`]. While the new data would not fit, it removes the others too, and at
/// last the state and the history in the newest one. A majority has them.
fn make_room(directory: &Path, has_room: impl Fn() -> bool) -> io::Result<()> {
    let mut older = directories_aside(directory);
    let Some((_, newest)) = older.pop() else {
        return Ok(());
    };
    for (position, (_, path)) in older.iter().enumerate() {
        if older.len() - position >= KEPT || !has_room() {
            tracing::warn!("removing {}, the files of an earlier damage", path.display());
            remove_directory(path)?;
        }
    }
    if has_room() {
        return Ok(());
    }
    tracing::warn!(
        "the disk has no room for a second copy of the data, so {} keeps only the log and the small files",
        newest.display()
    );
    for entry in state_in(&newest)? {
        let name = entry.file_name().to_string_lossy().into_owned();
        if store_of_base(&name).is_some() {
            remove_directory(&entry.path())?;
        } else if store_of(&name).is_some() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// The directories with damaged files, oldest first.
fn directories_aside(directory: &Path) -> Vec<(u64, PathBuf)> {
    let numbered = |entry: fs::DirEntry| {
        let number = entry.file_name().to_str()?.strip_prefix(ASIDE)?.parse().ok()?;
        // An operator may have given such a name to a copy of their own.
        entry.path().join(CAUSE).exists().then(|| (number, entry.path()))
    };
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut found: Vec<_> = entries.filter_map(numbered).collect();
    found.sort();
    found
}

/// Total size of the files in a directory, in bytes.
fn size_of(directory: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size_of(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    };
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(size)
        .sum()
}

fn remove_directory(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DataDirectoryError + use<> {
    let path = path.to_owned();
    move |source| DataDirectoryError::Io { action, path, source }
}

#[cfg(test)]
mod tests;

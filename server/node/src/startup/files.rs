//! The list of a node's files, and the one way to move them aside.
//!
//! ```text
//! rejoin.new/       an empty directory with a new identity, in which a node waits for its admission
//! damaged.moving/   then receives the old files; while it exists, each start continues the move
//! damaged.N/        its final name. `cause.txt` names the damage
//! ```
//! A node without a log and with such a folder was a member, so it never founds a cluster.

use std::io;

use raftkv_log::disk::{DataDirectoryError, Disk, DiskFile, Folders};
use raftkv_log::membership::cluster_version_in;
use raftkv_log::{Log, LogDamage, identity_file};
use raftkv_protocol::{ClusterVersion, Member, NodeId, NodeName};
use raftkv_raft::Index;
use raftkv_raft::simulation::planted;
use raftkv_replica::{DamagedFiles, DataLoss};
use raftkv_store::StoreNumber;
use raftkv_store::history::store_of;

use super::survey::{last_configuration, members_in};
use super::{Directory, Fault};
use crate::data_directory::identity;

pub(super) const SCRATCH: &str = "rejoin.new";
pub(super) const MOVING: &str = "damaged.moving";
/// The name of the file `identity` after the node has given it up. No release starts without the usual name.
pub(super) const GIVEN_UP: &str = "identity.given-up";
const ASIDE: &str = "damaged.";
const CAUSE: &str = "cause.txt";
/// A file in [`MOVING`] that excludes the state from the move.
const STATE_STAYS: &str = "state-stays";
/// Number of folders with former files that are kept.
const KEPT: usize = 2;
const MAX_CAUSE_BYTES: u64 = 4096;

/// The kinds of a node's entries, in the order in which they leave. The identity is first, so that no build can use
/// it with a part of the others (R44).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Identity,
    State,
    LogOrMark,
}

/// The kind of an entry; `None`: it belongs to etcd, to the operator, or to the procedure that moves the others.
fn kind_of(name: &str) -> Option<Kind> {
    let complete = name.strip_suffix(".new").unwrap_or(name);
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    match complete {
        "identity" | GIVEN_UP => Some(Kind::Identity),
        "origin" | "quarantine" | "repairs" | "rival" | "stopped" => Some(Kind::LogOrMark),
        "store.current" => Some(Kind::State),
        _ if complete.strip_suffix(".metadata").is_some_and(is_number) => Some(Kind::State),
        _ if store_of(name).or(store_of_base(name)).is_some() => Some(Kind::State),
        _ => (raftkv_log::owns(name) || raftkv_log::is_unfinished(name)).then_some(Kind::LogOrMark),
    }
}

/// The name of the folder of an LSM store.
#[must_use]
pub fn base_directory(store: StoreNumber) -> String {
    format!("base-{:04}", store.0)
}

/// The number of the store with this folder.
#[must_use]
pub fn store_of_base(name: &str) -> Option<StoreNumber> {
    let store = StoreNumber(name.strip_prefix("base-")?.parse().ok()?);
    (base_directory(store) == name).then_some(store)
}

/// Calls `act` for the node's entries of one kind.
fn for_each<D: Directory>(directory: &D, kind: Kind, act: impl Fn(&str) -> io::Result<()>) -> io::Result<()> {
    let mut names = directory.entries()?;
    names.sort();
    names.retain(|name| kind_of(name) == Some(kind));
    names.iter().try_for_each(|name| act(name))
}

/// Durably moves the node's files into the folder `moving`, which then gets the name `aside`. It can be repeated after
/// a crash.
///
/// # Errors
/// When the disk fails.
pub fn move_aside<D: Directory>(directory: &D, moving: &str, aside: &str) -> Result<(), Fault> {
    let disk = directory.disk();
    let steps = || {
        let folder = disk.create_folder(moving)?;
        let keeps_state = folder.list()?.iter().any(|name| name == STATE_STAYS);
        for kind in [Kind::Identity, Kind::State, Kind::LogOrMark] {
            let is_state = kind == Kind::State;
            if !(is_state && keeps_state) {
                for_each(directory, kind, |name| {
                    planted!("rejoin_deletes_the_state" if is_state => return directory.remove_entry(name));
                    directory.move_entry(name, moving)
                })?;
                folder.sync_directory()?;
                disk.sync_directory()?;
            }
        }
        disk.rename(moving, aside)?;
        disk.sync_directory()
    };
    steps().map_err(failed(directory, "moving aside the files in"))
}

/// Durably removes the node's files. Only for those that can be made again, under a mark that prevents a start.
///
/// # Errors
/// When the disk fails.
pub fn remove_files<D: Directory>(directory: &D) -> Result<(), Fault> {
    let remove = |kind| for_each(directory, kind, |name| directory.remove_entry(name));
    let kinds = [Kind::Identity, Kind::State, Kind::LogOrMark];
    let removed = kinds.into_iter().try_for_each(remove);
    let synced = removed.and_then(|()| directory.disk().sync_directory());
    synced.map_err(failed(directory, "removing the files in"))
}

/// Writes the file `identity` again, with the cluster version that keeps older builds out.
pub(super) fn restore_identity<D: Directory>(
    directory: &D,
    name: &NodeName,
    owner: NodeId,
) -> Result<(), Fault> {
    let disk = directory.disk();
    let version =
        last_configuration(disk, None).map_or(ClusterVersion::V1, |payload| cluster_version_in(&payload));
    identity::replace(disk, name, owner)?;
    identity_file::raise_version(disk, version).map_err(failed(directory, "raising the version of"))
}

/// Makes the directory unusable for its identity.
pub(super) fn give_up_identity<D: Directory>(directory: &D) -> Result<(), Fault> {
    let disk = directory.disk();
    let renamed = disk.rename(identity_file::FILE.name, GIVEN_UP);
    let synced = renamed.and_then(|()| disk.sync_directory());
    synced.map_err(failed(directory, "giving up the identity of"))
}

/// Commits the directory to a move. A crash within it leads to a move of all files, without a cause.
pub(super) fn begin_move<D: Directory>(directory: &D, cause: &str, keeps_state: bool) -> Result<(), Fault> {
    let steps = || {
        let folder = directory.disk().create_folder(MOVING)?;
        if keeps_state {
            folder.create(STATE_STAYS)?;
        }
        let file = folder.create(CAUSE)?;
        file.write_all_at(format!("{cause}\n").as_bytes(), 0)?;
        file.sync_data()?;
        folder.sync_directory()
    };
    steps().map_err(failed(directory, "creating a folder in"))
}

/// Completes the move into [`MOVING`].
pub(super) fn finish_move<D: Directory>(directory: &D) -> Result<(), Fault> {
    let disk = directory.disk();
    let free_name = || {
        // The file tells the folder from those of the operator.
        match disk.folder(MOVING)?.create(CAUSE) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Ok(_) | Err(_) => {}
        }
        free_aside_name(disk)
    };
    let aside = free_name().map_err(failed(directory, "creating a folder in"))?;
    move_aside(directory, MOVING, &aside)?;
    tracing::warn!(
        "the damaged files are in {}: delete that directory when you no longer need it",
        directory.path().join(aside).display()
    );
    Ok(())
}

fn free_aside_name(disk: &impl Folders) -> io::Result<String> {
    let names = disk.list()?;
    let mut number = folders_aside(disk)?.pop().map_or(0, |(last, _)| last) + 1;
    while names.contains(&aside_name(number)) {
        number += 1;
    }
    Ok(aside_name(number))
}

/// Cuts the log like [`Log::cut_damaged`], and keeps the segments in a folder: the damaged state can lack their entries.
pub(super) fn move_log_aside<D: Directory>(
    directory: &D,
    node: NodeId,
    flushed: Index,
) -> Result<Option<LogDamage>, Fault> {
    let disk = directory.disk();
    let create = || {
        let aside = free_aside_name(disk)?;
        let folder = disk.create_folder(&aside)?;
        folder
            .create(CAUSE)?
            .write_all_at(b"a flushed part of the log and the state were damaged\n", 0)?;
        folder.sync_directory()?;
        disk.sync_directory().map(|()| (aside, folder))
    };
    let (aside, folder) = create().map_err(failed(directory, "creating a folder in"))?;
    let keep = |name: &str| {
        directory
            .move_entry(name, &aside)
            .and_then(|()| folder.sync_directory())
    };
    let damage = Log::cut_damaged_by(disk, node, flushed, keep)?;
    tracing::warn!(
        "the damaged part of the log is in {}: delete that directory when this node is repaired",
        directory.path().join(&aside).display()
    );
    Ok(damage)
}

/// The latest loss, with the members that its files name.
pub(super) fn last_loss<D: Directory>(
    directory: &D,
    name: &NodeName,
) -> Result<Option<(DataLoss, Vec<Member>)>, Fault> {
    let folders = folders_aside(directory.disk()).map_err(failed(directory, "listing"))?;
    let Some((number, folder)) = folders.last() else {
        return Ok(None);
    };
    let read_cause = || {
        let file = folder.open_to_read(CAUSE).ok()?;
        let mut bytes = vec![0; file.len().ok()?.min(MAX_CAUSE_BYTES) as usize];
        file.read_exact_at(&mut bytes, 0).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        Some(text.lines().next().filter(|line| !line.is_empty())?.to_owned())
    };
    let cause = format!(
        "{} (the former files are in {})",
        read_cause().as_deref().unwrap_or("the data was damaged"),
        directory.path().join(aside_name(*number)).display()
    );
    let members = members_in(folder, None);
    Ok(Some((loss(cause, DamagedFiles::Aside, &members, name), members)))
}

/// A loss whose contacts are the members other than `name`.
pub(super) fn loss(cause: String, files: DamagedFiles, members: &[Member], name: &NodeName) -> DataLoss {
    let others = members.iter().filter(|member| member.name != *name);
    DataLoss::new(
        cause,
        files,
        others.map(|member| member.address.clone()).collect(),
    )
}

/// Removes the oldest folder of former files, and returns its name. Only for a node with a complete state (R96).
///
/// # Errors
/// When the disk fails.
pub fn release_aside(disk: &impl Folders) -> io::Result<Option<String>> {
    release_beyond(disk, 0)
}

/// Removes the folders before the last [`KEPT`] ones. The last one must be that of a voter, which had caught up with
/// all that the older ones have.
pub(super) fn release_older(disk: &impl Folders) {
    while let Ok(Some(name)) = release_beyond(disk, KEPT) {
        tracing::warn!("removed {name}, the files of an earlier damage");
    }
}

fn release_beyond(disk: &impl Folders, kept: usize) -> io::Result<Option<String>> {
    let folders = folders_aside(disk)?;
    let Some((number, folder)) = folders.first().filter(|_| folders.len() > kept) else {
        return Ok(None);
    };
    // The cause goes last, so that a crash leaves no folder that looks like the operator's.
    for name in folder.list()?.iter().filter(|name| *name != CAUSE) {
        folder.remove_all(name)?;
    }
    let name = aside_name(*number);
    // No sync follows, because its failure would have to stop the node (R37). A folder that returns can be removed again.
    disk.remove_all(&name)?;
    Ok(Some(name))
}

fn aside_name(number: u64) -> String {
    format!("{ASIDE}{number}")
}

/// The folders of former files, oldest first. An operator may have given such a name to a copy, which has no cause.
fn folders_aside<F: Folders>(disk: &F) -> io::Result<Vec<(u64, F)>> {
    let numbered = |name: &String| {
        let number = name.strip_prefix(ASIDE)?.parse().ok()?;
        let folder = disk.folder(name).ok()?;
        folder.open_to_read(CAUSE).is_ok().then_some((number, folder))
    };
    let mut folders: Vec<_> = disk.list()?.iter().filter_map(numbered).collect();
    folders.sort_by_key(|(number, _)| *number);
    Ok(folders)
}

/// Adds the action and the directory to an error.
pub(super) fn failed<D: Directory>(directory: &D, action: &'static str) -> impl FnOnce(io::Error) -> Fault {
    move |source| {
        let path = directory.path().to_owned();
        DataDirectoryError::Io { action, path, source }.into()
    }
}

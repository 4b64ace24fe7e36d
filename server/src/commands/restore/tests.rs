//! Tests of valid targets of a restore, and of the state after a failed one.

use std::path::PathBuf;

use raftkv_log::disk::DataDirectoryError;
use raftkv_store::snapshot::{Position, Source, backup_title, positions_of};
use tempfile::TempDir;

use super::super::recover::tests::{flushed, open};
use super::*;
use crate::startup::storage;

/// A backup as written by `kvctl backup`.
fn backup(elsewhere: &Path) -> PathBuf {
    let data = elsewhere.join("data");
    flushed(&data);
    let files = open(&data).expect("a server can start").store;
    let source = Source::open(&files.base, &files.history).expect("readable");
    let mut source = source.expect("a state");
    let mut bytes = Vec::new();
    let mut push = |piece: &[u8]| {
        bytes.extend_from_slice(&(piece.len() as u32).to_le_bytes());
        bytes.extend_from_slice(piece);
    };
    push(&backup_title(source.last(), raftkv_protocol::ClusterVersion::V1));
    let mut position = Position::START;
    while position != Position::End {
        let part = source.part(&position).expect("readable").expect("a part");
        push(&part);
        (_, position) = positions_of(&part).expect("a part");
    }
    let file = elsewhere.join("backup");
    fs::write(&file, bytes).expect("room");
    file
}

fn names(directory: &Path) -> Vec<OsString> {
    let entries = fs::read_dir(directory).expect("a directory");
    let mut names: Vec<_> = entries
        .map(|entry| entry.expect("readable").file_name())
        .collect();
    names.sort();
    names
}

fn two_directories() -> (TempDir, TempDir) {
    let directory = || tempfile::tempdir().expect("a directory");
    (directory(), directory())
}

fn start(directory: &Path) -> Result<storage::Storage, ServerError> {
    storage::open(&StorageSettings::new("r1", directory.to_owned()))
}

fn restore_r1(file: &Path, directory: &Path) -> Result<NewCluster, ServerError> {
    restore((file, &[]), "r1", directory, Succession::Independent).map(|(cluster, _)| cluster)
}

#[test]
fn a_backup_is_restored_into_whatever_is_an_empty_directory() {
    let (elsewhere, place) = two_directories();
    let file = backup(elsewhere.path());
    let path = |name: &str| place.path().join(name);
    for name in ["root-of-a-disk/lost+found", "empty", "target", "here"] {
        fs::create_dir_all(path(name)).expect("room");
    }
    std::os::unix::fs::symlink(path("target"), path("link")).expect("room");
    for name in [
        "root-of-a-disk",
        "empty",
        "link",
        "here/.",
        "new",
        "new-too/below",
    ] {
        restore_r1(&file, &path(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
        let started = start(&path(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(started.restored.expect("a log").state.is_some(), "{name}");
    }
    assert!(path("link").is_symlink() && path("root-of-a-disk/lost+found").exists());
}

#[test]
fn two_restores_of_one_backup_begin_two_histories() {
    let (elsewhere, place) = two_directories();
    let file = backup(elsewhere.path());
    let restored = |name: &str| {
        restore_r1(&file, &place.path().join(name))
            .expect("a whole backup")
            .begun
    };
    let (one, other) = (restored("one"), restored("other"));
    assert_ne!(one.membership.epoch, other.membership.epoch);
    assert!(one.revision < other.revision, "a fencing token falls");
}

#[test]
fn what_is_no_whole_backup_leaves_the_directory_as_it_was() {
    let (elsewhere, place) = two_directories();
    let file = backup(elsewhere.path());
    let whole = fs::read(&file).expect("it was written");
    let there = place.path().join("there");
    fs::create_dir_all(there.join("lost+found")).expect("room");
    let longer = [&whole[..], b"x"].concat();
    for (bytes, why) in [
        (&longer[..], "follows the end"),
        (&whole[..whole.len() - 1], "truncated"),
    ] {
        fs::write(&file, bytes).expect("room");
        for directory in [&there, &place.path().join("new")] {
            let refused = restore_r1(&file, directory).map(|_| ());
            let refused = refused.expect_err("it is no whole backup").to_string();
            assert!(refused.contains(why), "{refused}");
        }
        assert_eq!(names(place.path()), ["there"]);
        assert_eq!(names(&there), ["lost+found"]);
    }
}

#[test]
fn a_restore_that_was_killed_is_not_started_on_and_can_be_run_again() {
    let (elsewhere, place) = two_directories();
    let file = backup(elsewhere.path());
    let disk = RealDisk::open(place.path()).expect("a disk");
    begin(&StorageSettings::new("r1", place.path().to_owned()), &disk).expect("it is empty");
    fs::create_dir(place.path().join("base-0001")).expect("room");
    fs::write(place.path().join("0001-0000000000000001.events"), "half").expect("room");
    let second = restore_r1(&file, place.path()).map(|_| ());
    assert!(
        matches!(
            second,
            Err(ServerError::DataDirectory(DataDirectoryError::Locked { .. }))
        ),
        "{second:?}"
    );
    drop(disk);
    let refused = start(place.path()).map(|_| ());
    assert!(
        matches!(refused, Err(ServerError::RestoreUnfinished { .. })),
        "{refused:?}"
    );
    restore_r1(&file, place.path()).expect("it begins again");
    start(place.path()).expect("a server can start");
}

#[test]
fn what_holds_something_is_left_alone() {
    let (elsewhere, place) = two_directories();
    let file = backup(elsewhere.path());
    fs::write(place.path().join("letter"), "dear").expect("room");
    let refused = restore_r1(&file, place.path()).map(|_| ());
    assert!(
        matches!(refused, Err(ServerError::RestoreOverData { .. })),
        "{refused:?}"
    );
    assert_eq!(names(place.path()), ["letter"]);
}

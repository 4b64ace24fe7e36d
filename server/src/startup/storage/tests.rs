//! A refused start leaves the directory unchanged: when the missing file is restored, the node starts.

mod flipped_bits;

use std::path::Path;

use raftkv_protocol::Revision;
use raftkv_store::{StoreNumber, make_current};

use super::*;
use crate::commands::recover::tests::{flushed, open};

/// Names of the files of history and of the LSM stores.
fn files_of_state(directory: &Path) -> Vec<String> {
    let mut names = Vec::new();
    let mut waiting = vec![directory.to_owned()];
    while let Some(next) = waiting.pop() {
        for entry in std::fs::read_dir(next).expect("readable").flatten() {
            match entry.file_type().expect("known").is_dir() {
                true => waiting.push(entry.path()),
                false => names.push(entry.path().display().to_string()),
            }
        }
    }
    names.retain(|name| !name.ends_with(".raftlog") && !name.ends_with(".unfinished"));
    names.sort();
    names
}

/// Moves a path of the directory away, starts, restores it, and starts again.
fn start_without(missing: &str) -> ServerError {
    let directory = tempfile::tempdir().expect("a directory");
    let elsewhere = tempfile::tempdir().expect("a directory");
    flushed(directory.path());
    let whole = files_of_state(directory.path());
    let (path, kept) = (directory.path().join(missing), elsewhere.path().join("kept"));
    std::fs::rename(&path, &kept).expect("taken away");
    let before = files_of_state(directory.path());
    let refused = open(directory.path())
        .map(|_| ())
        .expect_err("something is missing");
    assert_eq!(files_of_state(directory.path()), before, "{refused}");
    std::fs::rename(&kept, &path).expect("put back");
    assert_eq!(files_of_state(directory.path()), whole);
    let storage = open(directory.path()).expect("everything is there again");
    let state = storage.restored.expect("a log").state.expect("a state");
    assert!(state.checkpoint.revision > Revision(1));
    refused
}

#[test]
fn a_base_without_its_list_of_tables_is_refused() {
    let refused = start_without("base-0001/current");
    assert!(
        matches!(refused, ServerError::TablesWithoutList { .. }),
        "{refused}"
    );
    assert!(refused.to_string().contains("base-0001/current"), "{refused}");
}

#[test]
fn a_log_that_begins_after_the_state_is_refused() {
    let refused = start_without("base-0001");
    assert!(matches!(refused, ServerError::StateBeforeLog { .. }), "{refused}");
}

#[test]
fn a_pointer_to_a_state_that_is_not_there_removes_no_other() {
    let directory = tempfile::tempdir().expect("a directory");
    flushed(directory.path());
    let disk = RealDisk::open(directory.path()).expect("a disk");
    make_current(&disk, StoreNumber(2)).expect("room");
    drop(disk);
    let before = files_of_state(directory.path());
    let refused = open(directory.path()).map(|_| ()).expect_err("it is not there");
    assert!(matches!(refused, ServerError::StateBeforeLog { .. }), "{refused}");
    assert_eq!(files_of_state(directory.path()), before);
}

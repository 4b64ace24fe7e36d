//! Tests of which directories are emptied, and of a crash meanwhile.

use std::path::Path;

use super::*;
use crate::commands::recover::tests::{flushed, retried};
use crate::recovery::BegunAnew;

/// A directory with data and a file of the operator. Its log has this many entries after those of its origin.
fn restored(directory: &Path, later_entries: u64) -> StorageSettings {
    flushed(directory);
    fs::write(directory.join("monday.backup"), "kept").unwrap();
    let (_, name) = identity::load(&retried(|| Ok(RealDisk::open(directory)?)).unwrap())
        .unwrap()
        .unwrap();
    let config = StorageSettings::new(&name.0, directory.to_owned());
    let storage = retried(|| storage::open(&config)).unwrap();
    let mut base = storage.restored.as_ref().unwrap().log.last;
    base.index = raftkv_raft::Index::new(base.index.get() - 1 - later_entries).unwrap();
    let begun = BegunAnew {
        membership: storage.membership.clone().unwrap(),
        revision: raftkv_protocol::Revision(1),
        base,
        names_from: 0,
    };
    origin::store(&storage.disk, begun.origin(Some(7))).unwrap();
    config
}

#[test]
fn a_directory_whose_log_has_grown_is_kept() {
    let directory = tempfile::tempdir().unwrap();
    let config = restored(directory.path(), 1);
    retried(|| give_up(&config)).unwrap();
    assert!(
        retried(|| storage::open(&config))
            .unwrap()
            .restored
            .unwrap()
            .state
            .is_some()
    );
}

#[test]
fn the_next_start_empties_the_directory_whichever_file_a_crash_has_removed() {
    for removed in 0.. {
        let directory = tempfile::tempdir().unwrap();
        let config = restored(directory.path(), 0);
        let former = retried(|| storage::open(&config)).unwrap().identity;
        retried(|| give_up(&config)).unwrap();
        let paths = fs::read_dir(directory.path())
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let is_kept =
            |path: &Path| path.ends_with(recovery_mark::FILE.name) || path.ends_with("monday.backup");
        let mut paths: Vec<_> = paths.filter(|path| !is_kept(path)).collect();
        paths.sort();
        let Some(path) = paths.get(removed) else { break };
        fs::remove_dir_all(path)
            .or_else(|_| fs::remove_file(path))
            .unwrap();
        let storage = retried(|| storage::open(&config)).unwrap();
        assert!(
            storage.restored.is_none() && storage.origin.is_none(),
            "{}",
            path.display()
        );
        assert_ne!(storage.identity, former);
        assert!(directory.path().join("monday.backup").exists());
    }
}

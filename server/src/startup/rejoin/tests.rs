//! Tests of the move of damaged files, of a crash meanwhile, and of the limits of what is kept.

use std::cell::Cell;

use super::*;
use crate::commands::recover::tests::{flushed, retried};
use crate::config::Config;

fn names(directory: &Path) -> Vec<String> {
    let entries = state_in(directory).unwrap().into_iter();
    let mut names: Vec<_> = entries
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// A directory with data, and with a file of the operator.
fn member(directory: &Path) -> (StorageSettings, NodeId) {
    flushed(directory);
    fs::write(directory.join("monday.backup"), "kept").unwrap();
    let disk = retried(|| Ok(RealDisk::open(directory)?)).unwrap();
    let (identity, name) = identity::load(&disk).unwrap().unwrap();
    (StorageSettings::new(&name.0, directory.to_owned()), identity)
}

#[test]
fn the_next_start_completes_the_move_after_any_file() {
    for moved in 0.. {
        let directory = tempfile::tempdir().unwrap();
        let (config, former) = member(directory.path());
        let (all, moving) = (names(directory.path()), directory.path().join(MOVING));
        let Some(moved) = all.get(..moved) else { break };
        fs::create_dir(&moving).unwrap();
        for name in moved {
            fs::rename(directory.path().join(name), moving.join(name)).unwrap();
        }
        let storage = retried(|| Rejoin::default().open(&config)).unwrap();
        assert!(storage.log.is_none() && storage.identity != former, "{moved:?}");
        assert_eq!(names(&directory.path().join("damaged.1")), all);
        assert!(directory.path().join("monday.backup").exists());
        let loss = Rejoin::default().loss(&config, &[]).unwrap();
        assert_eq!(loss.files, DamagedFiles::Aside);
    }
}

#[test]
fn the_only_voter_does_not_wait_for_a_repair() {
    let directory = tempfile::tempdir().unwrap();
    let (config, _) = member(directory.path());
    let settings = ServerSettings::new(&Config::local(&config.name.0, config.data_dir), None).unwrap();
    let mut rejoin = Rejoin::default();
    assert!(!rejoin.begin(&settings, "damage".to_owned(), false));
    assert!(!rejoin.has_damaged_files());
}

#[test]
fn older_directories_go_first_and_the_newest_log_stays() {
    let kept = |refusals: u32| {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("damaged.1")).unwrap();
        for number in [8, 9, 10] {
            let aside = directory.path().join(format!("{ASIDE}{number}"));
            fs::create_dir_all(aside.join("base-0001")).unwrap();
            for name in [CAUSE, "0000000000000001.raftlog", "0001-0000000000000001.events"] {
                fs::write(aside.join(name), "").unwrap();
            }
        }
        let asked = Cell::new(0);
        make_room(directory.path(), || asked.replace(asked.get() + 1) >= refusals).unwrap();
        assert!(
            directory.path().join("damaged.1").exists(),
            "it is the operator's"
        );
        let left = directories_aside(directory.path()).into_iter();
        left.map(|(number, path)| (number, names(&path).len()))
            .collect::<Vec<_>>()
    };
    assert_eq!(kept(0), [(9, 3), (10, 3)]);
    assert_eq!(kept(1), [(10, 3)]);
    assert_eq!(kept(2), [(10, 1)]);
}

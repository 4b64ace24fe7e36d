//! Flips a bit in any file outside the LSM store. Either the start or the read is refused, or the data is
//! unchanged: no other data is served, and no synced entry is missing.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use raftkv_node::data_directory::quarantine;
use raftkv_node::startup::recovery_mark::{self, RecoveryMark, Stage};
use raftkv_protocol::{KeySpan, Revision};
use raftkv_raft::{Entry, HardState, Index};
use raftkv_replica::{Finding, Hashes, Quarantine};
use raftkv_store::{LazyRecord, StoreNumber, make_current};

use super::*;
use crate::commands::recover::tests::survivor;

const FLIPS_A_FILE: usize = 30;

/// Data of a node after a start.
#[derive(Debug, PartialEq)]
struct Known {
    identity: NodeId,
    store: StoreNumber,
    quarantine: Option<Quarantine>,
    hard_state: HardState,
    entries: Vec<Entry>,
    events: Vec<(Revision, Bytes)>,
    images: Vec<Option<Option<LazyRecord>>>,
}

/// Starts with the directory and reads everything; returns the reason if that is refused.
fn read_all(directory: &Path) -> Result<Known, String> {
    let storage = open(directory).map_err(|error| error.to_string())?;
    let (log, restored) = (
        storage.log.ok_or("there is no log")?,
        storage.restored.ok_or("nothing is restored")?,
    );
    let last = restored.log.last.index;
    let (mut entries, mut next) = (Vec::new(), Index::FIRST);
    while next <= last {
        entries.extend(
            log.reader()
                .read(next, last, 1 << 20)
                .map_err(|error| error.to_string())?,
        );
        next = entries.last().map_or(last, |entry: &Entry| entry.id.index).next();
    }
    let view = storage.store.history.view();
    let flushed = restored.state.ok_or("the base is empty")?.checkpoint.revision;
    let events = view
        .events(Revision(2), flushed, KeySpan::all())
        .map_err(|error| error.to_string())?;
    let events: Result<Vec<_>, _> = events
        .map(|event| event.map(|event| (event.revision, event.key)))
        .collect();
    let image = |key: &str| view.first_image_after(key.as_bytes(), Revision(1));
    let images: Result<Vec<_>, _> = ["k1", "k3", "k6"].into_iter().map(image).collect();
    Ok(Known {
        identity: storage.identity,
        store: restored.store,
        quarantine: restored.quarantine,
        hard_state: restored.log.hard_state,
        entries,
        events: events.map_err(|error| error.to_string())?,
        images: images.map_err(|error| error.to_string())?,
    })
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).expect("it is new");
    for entry in fs::read_dir(from).expect("readable").flatten() {
        let copied = to.join(entry.file_name());
        match entry.file_type().expect("known").is_dir() {
            true => copy(&entry.path(), &copied),
            false => drop(fs::copy(entry.path(), copied).expect("room")),
        }
    }
}

/// A member that has flushed once, was found to differ, and has a file of each kind.
fn member(directory: &Path) {
    survivor(directory);
    let disk = RealDisk::open(directory).expect("a disk");
    make_current(&disk, StoreNumber(1)).expect("room");
    let hashes = Hashes { own: 5, majority: 6 };
    let keys = "a to b".to_owned();
    let quarantine = Quarantine {
        found_at: Index::FIRST,
        finding: Finding::Records { keys, hashes },
    };
    quarantine::store(&disk, &quarantine).expect("room");
}

#[test]
fn a_flipped_bit_is_refused_or_harmless_in_every_file() {
    let place = tempfile::tempdir().expect("a directory");
    let (whole, trial) = (place.path().join("whole"), place.path().join("trial"));
    fs::create_dir(&whole).expect("it is new");
    member(&whole);
    copy(&whole, &trial);
    let expected = read_all(&trial).expect("it is whole");
    assert_eq!((expected.entries.len(), expected.events.len()), (13, 6));
    let mut rng = fastrand::Rng::with_seed(4);
    let files = fs::read_dir(&whole).expect("readable").flatten();
    let mut names: Vec<_> = files
        .filter(|entry| entry.file_type().expect("known").is_file() && entry.file_name() != "LOCK")
        .map(|entry| entry.file_name().into_string().expect("a text"))
        .collect();
    names.sort();
    let mut refused = Vec::new();
    for name in &names {
        let bytes = fs::read(whole.join(name)).expect("readable");
        let written: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        let before = refused.len();
        for _ in 0..FLIPS_A_FILE.min(written.len() * 8) {
            // One in ten flips a bit in the zeros, if there are any.
            let at = match rng.u8(..10) {
                0 => rng.usize(..bytes.len()),
                _ => written[rng.usize(..written.len())],
            };
            let bit = rng.u8(..8);
            fs::remove_dir_all(&trial).expect("it is there");
            copy(&whole, &trial);
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << bit;
            fs::write(trial.join(name), flipped).expect("room");
            match read_all(&trial) {
                Ok(known) => assert_eq!(known, expected, "bit {bit} of byte {at} of {name}"),
                Err(why) => refused.push(why),
            }
        }
        let is_only_a_hint = name == "log.made";
        assert!(
            refused.len() > before || is_only_a_hint,
            "no flip in {name} was found"
        );
    }
    assert!(names.len() >= 8, "{names:?}");
}

#[test]
fn a_recovery_under_way_is_never_overlooked() {
    let directory = tempfile::tempdir().expect("a directory");
    let disk = RealDisk::open(directory.path()).expect("a disk");
    let mark = RecoveryMark {
        stage: Stage::Restore,
        cluster: raftkv_protocol::ClusterId(5),
        identity: NodeId(6),
    };
    recovery_mark::write(&disk, mark).expect("room");
    drop(disk);
    let path = directory.path().join(recovery_mark::FILE.name);
    let whole = fs::read(&path).expect("readable");
    for bit in 0..whole.len() * 8 {
        let mut flipped = whole.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        fs::write(&path, flipped).expect("room");
        assert!(open(directory.path()).is_err(), "bit {bit}");
    }
}

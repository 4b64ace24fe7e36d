//! A survey only reads, and finds a log that has less than its node has promised.

use raftkv_protocol::{ClusterVersion, NodeId};

use super::model::*;
use crate::disk::{Disk, DiskFile, SimulatedDisk};
use crate::{Log, LogError, ReadableLog, SurveyedLog, identity_file, is_segment, owns};

fn survey(disk: &SimulatedDisk) -> Result<Option<SurveyedLog<SimulatedDisk>>, LogError> {
    Log::survey(disk.clone(), config(), NODE)
}

fn write_identity(disk: &SimulatedDisk, node: NodeId) {
    let fields = identity_file::Fields {
        version: ClusterVersion::V1.0.into(),
        name_bytes: 2,
        identity: node.0,
    };
    identity_file::FILE.replace(disk, &fields, "n1").unwrap();
}

fn disk_with_identity(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    write_identity(&disk, NODE);
    disk
}

/// A log with the entries 1 to 6, each in a batch of its own, and the name of its newest segment.
fn six_entries() -> (SimulatedDisk, Log<SimulatedDisk>, String) {
    let (disk, mut model) = (disk_with_identity(1), Model::new());
    let mut log = create(&disk);
    for _ in 0..5 {
        log.append(&[model.commands(1, 10)]).unwrap();
        log.sync().unwrap();
    }
    let names = disk.list().unwrap().into_iter();
    let newest = names.filter(|name| is_segment(name)).max().unwrap();
    (disk, log, newest)
}

#[test]
fn a_survey_changes_nothing() {
    let (disk, _, newest) = six_entries();
    disk.create("spare-0000000000000009.unfinished").unwrap();
    disk.sync_directory().unwrap();
    disk.flip_bit(&newest, 2 * 4096 + 90, 0).unwrap();
    assert!(matches!(survey(&disk), Err(LogError::Damaged { .. })));
    // Without the note of its sync, the batch counts as torn.
    let made = disk.open("log.made").unwrap();
    made.shrink(12).unwrap();
    made.sync_data().unwrap();
    let before = disk.durable_image().files;
    let surveyed = survey(&disk).unwrap().unwrap();
    assert_eq!((surveyed.owner(), surveyed.base()), (OWNER, id(1, 1)));
    assert_eq!((surveyed.last(), surveyed.configurations().len()), (id(1, 5), 1));
    assert!(!Log::can_cut_damaged(&disk, NODE, index(5)).unwrap());
    for name in disk.list().unwrap() {
        disk.open(&name).unwrap().sync_data().unwrap();
    }
    disk.sync_directory().unwrap();
    assert!(disk.durable_image().files == before);
    let recovered = surveyed.open().unwrap();
    assert!(recovered.last == id(1, 5) && recovered.torn_tail.is_some());
}

#[test]
fn r98_a_newest_segment_that_was_cut_anywhere_is_damaged() {
    for length in (512..16 << 10).step_by(256) {
        let (disk, _, newest) = six_entries();
        disk.open(&newest).unwrap().shrink(length).unwrap();
        let refused = survey(&disk).err();
        assert!(
            matches!(&refused, Some(LogError::Damaged { file, .. }) if *file == newest),
            "{length}: {refused:?}"
        );
        assert!(!Log::can_cut_damaged(&disk, NODE, index(6)).unwrap());
        // A salvage knows the end of the log only if unused space follows the last batch.
        let readable = ReadableLog::survey(&disk).unwrap();
        assert_eq!(readable.end, (length > 3 * 4096).then_some(6), "{length}");
        assert!(readable.damaged.contains(&newest));
    }
}

#[test]
fn r98_only_an_announced_snapshot_can_be_ahead_of_the_log() {
    let (disk, mut log, _) = six_entries();
    let fits = |applied| survey(&disk).unwrap().unwrap().check_against(applied).is_ok();
    assert!(fits(None) && fits(Some(id(1, 1))) && fits(Some(id(1, 6))));
    assert!(!fits(Some(id(1, 7))) && !fits(Some(id(2, 5))) && !fits(Some(id(2, 9))));
    log.announce_snapshot(id(2, 9)).unwrap();
    // Each start can crash before it has completed the installation.
    for _ in 0..3 {
        disk.power_lost();
        assert!(fits(Some(id(2, 9))) && fits(Some(id(1, 6))) && !fits(Some(id(2, 10))));
        open(&disk);
    }
    open(&disk).after(id(2, 9)).unwrap();
    assert!(fits(Some(id(2, 9))) && !fits(Some(id(2, 10))));
}

#[test]
fn r98_an_identity_remembers_that_it_has_had_a_log() {
    let (disk, mut log, _) = six_entries();
    let length_of_name = || disk.durable_image().files["identity"][10..12].to_vec();
    assert_eq!(length_of_name(), [2, 0], "release 0.1 can read it");
    identity_file::raise_version(&disk, ClusterVersion::V2).unwrap();
    let entries = vec![configuration(id(1, 7))];
    log.append(&[Model::new().write(hard_state(1, 1), None, entries)])
        .unwrap();
    assert_eq!(length_of_name(), [2, 0x80]);
    for name in disk.list().unwrap().iter().filter(|name| owns(name)) {
        disk.remove(name).unwrap();
    }
    assert_eq!(disk.list().unwrap(), ["identity"]);
    assert!(matches!(survey(&disk), Err(LogError::Lost { file: "identity" })));
    let (fields, name) = identity_file::read(&disk, ClusterVersion::HIGHEST)
        .unwrap()
        .unwrap();
    assert_eq!((fields.identity, name.as_str()), (NODE.0, "n1"));
    write_identity(&disk, NodeId(7));
    assert!(Log::survey(disk, config(), NodeId(7)).unwrap().is_none());
}

#[test]
fn a_log_after_a_kept_state_appears_whole_or_not_at_all() {
    for operations in 0.. {
        let disk = disk_with_identity(operations);
        disk.crash_after(operations);
        let created = Log::create_after(disk.clone(), config(), OWNER, id(3, 40), ClusterVersion::HIGHEST);
        disk.power_lost();
        let Some(recovered) = Log::open(disk.clone(), config(), NODE).unwrap() else {
            assert!(created.is_err());
            continue;
        };
        assert_eq!((recovered.base, recovered.last), (id(3, 40), id(3, 40)));
        assert_eq!(recovered.hard_state, hard_state(3, 40));
        assert!(identity_file::read(&disk, ClusterVersion::V1).is_err());
        if created.is_ok() {
            break;
        }
    }
}

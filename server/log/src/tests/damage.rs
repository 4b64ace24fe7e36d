//! Any damage is refused; only unacknowledged batches are truncated.

use std::ops::ControlFlow;

use raftkv_protocol::NodeId;

use super::model::*;
use crate::disk::{Disk, DiskFile, DurableImage, SimulatedDisk, UnsyncedSectors, WriteFault};
use crate::{Log, LogError, LogOwner};

/// A log with several segments, all synced and proven.
fn proven_log(seed: u64) -> (SimulatedDisk, Model) {
    let disk = SimulatedDisk::new(seed);
    let mut model = Model::new();
    let mut log = create(&disk);
    for round in 0..9 {
        log.append(&[model.commands(2, 40 * round)]).unwrap();
        log.sync().unwrap();
    }
    log.append(&[model.conflict(14), model.commands(1, 700)]).unwrap();
    log.mark().unwrap();
    (disk, model)
}

fn segments(image: &DurableImage) -> Vec<String> {
    image
        .files
        .keys()
        .filter(|name| name.ends_with(".raftlog"))
        .cloned()
        .collect()
}

fn opened(image: &DurableImage) -> Result<(), LogError> {
    Log::open(SimulatedDisk::with_image(1, image.clone()), config(), NODE).map(|_| ())
}

/// Opens a damaged image: it must be refused, or the damage be harmless.
fn expect_no_other_log(image: DurableImage, model: &Model, what: &str) {
    let disk = SimulatedDisk::with_image(1, image);
    match Log::open(disk, config(), NODE) {
        Ok(Some(recovered)) => expect(&recovered, model),
        Ok(None) => panic!("{what}: no log"),
        Err(LogError::Damaged { .. } | LogError::Foreign { .. } | LogError::NewerFormat { .. }) => {}
        Err(error) => panic!("{what}: {error}"),
    }
}

#[test]
fn d04_a_flipped_bit_anywhere_is_detected_or_harmless() {
    let (disk, model) = proven_log(1);
    let image = disk.durable_image();
    let segments = segments(&image);
    assert!(segments.len() > 1);
    let mut refused = 0;
    for name in segments {
        for (at, byte) in image.files[&name].iter().enumerate() {
            // Most of a segment is zeros, so a sample of them suffices.
            if *byte == 0 && at % 512 >= 80 && at % 61 != 0 {
                continue;
            }
            let mut rotten = image.clone();
            rotten.files.get_mut(&name).unwrap()[at] ^= 1 << (at % 8);
            refused += usize::from(opened(&rotten).is_err());
            expect_no_other_log(rotten, &model, &format!("{name} byte {at}"));
        }
    }
    assert!(refused > 3000, "{refused}");
}

#[test]
fn r107_a_log_that_has_lost_its_last_blocks_is_damaged() {
    let disk = SimulatedDisk::new(1);
    let (mut model, mut log) = (Model::new(), create(&disk));
    let earlier = disk.durable_image();
    log.append(&[model.commands(1, 10)]).unwrap();
    // A busy log writes no mark.
    log.sync().unwrap();
    disk.open("log.made").unwrap().sync_data().unwrap();
    let mut image = disk.durable_image();
    opened(&image).unwrap();
    let [segment] = &segments(&image)[..] else {
        panic!("one segment")
    };
    image
        .files
        .insert(segment.clone(), earlier.files[segment].clone());
    assert!(matches!(opened(&image), Err(LogError::Damaged { .. })));
    // A release up to 0.5 has no such note.
    image.files.get_mut("log.made").unwrap().truncate(12);
    opened(&image).unwrap();
}

#[test]
fn r47_a_look_at_all_entries_finds_what_rotted_since_the_start() {
    let (disk, _) = proven_log(2);
    let log = open(&disk).log;
    let check = || {
        let mut bytes = 0;
        let outcome = log.reader().check(&mut |more| {
            bytes += more;
            ControlFlow::Continue(())
        });
        (outcome, bytes)
    };
    let (sound, bytes) = check();
    assert!(sound.is_ok() && bytes > 2000, "{sound:?}, {bytes} bytes");
    let oldest = segments(&disk.durable_image()).remove(0);
    disk.flip_bit(&oldest, 512 + 100, 3).unwrap();
    let (rotten, _) = check();
    assert!(
        matches!(&rotten, Err(LogError::Damaged { file, .. }) if *file == oldest),
        "{rotten:?} of {oldest}"
    );
}

/// A leader commits nothing more while its followers wait for the cut of a damaged segment.
#[test]
fn r48_a_segment_that_ends_at_the_commit_index_is_cut() {
    let disk = SimulatedDisk::new(1);
    let (mut model, mut log) = (Model::new(), create(&disk));
    // Each of these writes fills a segment.
    for _ in 0..3 {
        log.append(&[model.commands(1, 20_000)]).unwrap();
        log.sync().unwrap();
    }
    log.append(&[model.write(hard_state(1, 3), None, Vec::new())])
        .unwrap();
    log.sync().unwrap();
    assert_eq!(log.cut_after(index(5)).unwrap(), Some(id(1, 3)));
    drop(log);
    disk.power_lost();
    assert_eq!(entries(&open(&disk).log), model.entries[3..]);
}

#[test]
fn r48_a_damaged_or_missing_segment_is_cut_only_if_the_state_has_all_its_entries() {
    let (disk, mut model) = proven_log(3);
    let mut log = open(&disk).log;
    log.append(&[model.commands(1, 9)]).unwrap();
    log.mark().unwrap();
    let image = disk.durable_image();
    let names = segments(&image);
    let mut bases = Vec::new();
    // The header, a batch, and the whole file.
    for (name, offset) in names
        .iter()
        .flat_map(|name| [Some(20), Some(520), None].map(|at| (name, at)))
    {
        let disk = SimulatedDisk::with_image(1, image.clone());
        match offset {
            Some(offset) => disk.flip_bit(name, offset, 0).unwrap(),
            None if *name == names[0] => continue,
            None => disk.remove(name).and_then(|()| disk.sync_directory()).unwrap(),
        }
        let damaged = disk.durable_image();
        let cut = (1..=model.last().index.get()).find_map(|flushed| {
            assert!(
                disk.durable_image().files == damaged.files,
                "a refusal changes nothing"
            );
            let is_possible = Log::can_cut_damaged(&disk, NODE, index(flushed)).unwrap();
            let cut = Log::cut_damaged(&disk, NODE, index(flushed)).ok().flatten();
            assert_eq!(is_possible, cut.is_some());
            Some((flushed, cut?))
        });
        assert_eq!(cut.is_none(), Some(name) == names.last(), "{name} at {offset:?}");
        let Some((flushed, damage)) = cut else { continue };
        assert!(damage.cause.contains(name.as_str()), "{damage:?}");
        disk.power_lost();
        let recovered = open(&disk);
        assert_eq!(
            (recovered.base.index, damage.through),
            (index(flushed), index(flushed))
        );
        assert_eq!(recovered.hard_state, model.hard_state);
        assert!(is_suffix(&entries(&recovered.log), recovered.base, &model));
        bases.push(flushed);
    }
    assert!(bases.len() > 5 && bases[0] < bases[bases.len() - 1], "{bases:?}");
}

/// A flipped bit in a proven batch of the newest segment is damage, never a torn tail.
fn rot_is_refused(seed: u64) {
    for has_noted_end in [true, false] {
        let mut image = proven_log(seed).0.durable_image();
        if !has_noted_end {
            // As a release writes it. The headers of later batches are the only proof then.
            image.files.get_mut(crate::names::MADE).unwrap().truncate(12);
        }
        let newest = segments(&image).pop().unwrap();
        let disk = SimulatedDisk::with_image(seed, image);
        disk.flip_bit(&newest, 512 + 100, 3).unwrap();
        let refused = Log::open(disk, config(), NODE).map(|_| ());
        assert!(matches!(refused, Err(LogError::Damaged { .. })), "{refused:?}");
    }
}

#[test]
fn r41_rot_below_the_proven_point_is_refused_with_what_to_do() {
    rot_is_refused(1);
    let (disk, _) = proven_log(1);
    let newest = segments(&disk.durable_image()).pop().unwrap();
    disk.flip_bit(&newest, 512, 0).unwrap();
    let refused = Log::open(disk, config(), NODE)
        .map(|_| ())
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains(&newest) && refused.contains("byte 512"),
        "{refused}"
    );
    assert!(refused.contains("kvctl member replace"), "{refused}");
}

/// The log trusts no sync after a failed one.
fn a_failed_sync_is_final(seed: u64) {
    let disk = SimulatedDisk::new(seed);
    let mut model = Model::new();
    let mut log = create(&disk);
    log.append(&[model.commands(3, 500)]).unwrap();
    disk.fail_sync_after(0);
    assert!(matches!(log.sync(), Err(LogError::Io { .. })));
    assert!(matches!(log.sync(), Err(LogError::Stopped)));
    assert!(matches!(
        log.append(&[model.commands(1, 1)]),
        Err(LogError::Stopped)
    ));
    assert!(matches!(log.mark(), Err(LogError::Stopped)));
}

#[test]
fn d01_a_failed_sync_poisons_the_log() {
    a_failed_sync_is_final(1);
}

#[test]
fn d03_a_torn_tail_is_cut_and_said_and_never_comes_back() {
    let mut cut = 0;
    for seed in 0..300 {
        let disk = SimulatedDisk::new(seed);
        let mut model = Model::new();
        let mut log = create(&disk);
        log.append(&[model.commands(1, 100)]).unwrap();
        log.sync().unwrap();
        let synced = model.clone();
        for _ in 0..3 {
            log.append(&[model.commands(1, 300)]).unwrap();
        }
        drop(log);
        disk.power_lost();
        let recovered = open(&disk);
        assert!(recovered.last >= synced.last());
        let Some(tail) = recovered.torn_tail.clone() else {
            continue;
        };
        cut += 1;
        assert!(tail.file.ends_with(".raftlog") && tail.offset % 4096 == 0);
        // Another batch gets the same number, and a second recovery must not mistake the old one for it.
        let mut model = Model {
            entries: model.entries[..recovered.last.index.get() as usize].to_vec(),
            ..model
        };
        let mut log = recovered.log;
        log.append(&[model.commands(1, 200)]).unwrap();
        log.sync().unwrap();
        drop(log);
        disk.power_lost();
        let again = open(&disk);
        expect(&again, &model);
        assert_eq!(again.torn_tail, None);
    }
    assert!(cut > 50, "{cut}");
}

#[test]
fn a_recycled_segments_former_batches_never_pass() {
    let disk = SimulatedDisk::new(1);
    let mut model = Model::new();
    let mut log = create(&disk);
    for _ in 0..80 {
        // All batches have the same size, so old ones are exactly where new ones are expected.
        log.append(&[model.commands(1, 300)]).unwrap();
        let commit = model.last().index.get();
        log.append(&[model.write(hard_state(1, commit), None, Vec::new())])
            .unwrap();
        log.sync().unwrap();
        log.compact(index(commit)).unwrap();
        let image = disk.durable_image();
        let recovered = open(&SimulatedDisk::with_image(1, image));
        assert_eq!((recovered.last, recovered.torn_tail), (model.last(), None));
    }
}

#[test]
fn d08_foreign_swapped_and_missing_segments_are_refused() {
    let (disk, _) = proven_log(1);
    let image = disk.durable_image();
    let names = segments(&image);
    assert!(names.len() >= 3);
    let other = Log::open(disk, config(), NodeId(0x99)).map(|_| ());
    assert!(matches!(other, Err(LogError::Foreign { .. })), "{other:?}");

    let mut swapped = image.clone();
    let (one, two) = (image.files[&names[0]].clone(), image.files[&names[1]].clone());
    swapped.files.insert(names[0].clone(), two);
    swapped.files.insert(names[1].clone(), one);
    assert!(matches!(opened(&swapped), Err(LogError::Damaged { .. })));

    let mut missing = image.clone();
    missing.files.remove(&names[1]);
    let refused = opened(&missing).unwrap_err().to_string();
    assert!(
        refused.contains(&names[1]) && refused.contains("missing"),
        "{refused}"
    );

    let mut mixed = image;
    mixed
        .files
        .insert(names[1].clone(), of_another_cluster().files[&names[1]].clone());
    assert!(matches!(opened(&mixed), Err(LogError::Foreign { .. })));
}

fn of_another_cluster() -> DurableImage {
    let disk = SimulatedDisk::new(1);
    let owner = LogOwner {
        cluster: raftkv_protocol::ClusterId(0xbad),
        ..OWNER
    };
    drop(Log::create(disk.clone(), config(), owner, &bootstrap(), hard_state(1, 1)).unwrap());
    open(&disk);
    disk.durable_image()
}

#[test]
fn d08_lost_and_misdirected_writes_are_found() {
    let spoil = |fault: WriteFault| {
        let disk = SimulatedDisk::new(1);
        let mut model = Model::new();
        let mut log = create(&disk);
        log.append(&[model.commands(1, 10)]).unwrap();
        log.sync().unwrap();
        disk.spoil_write_after(0, fault);
        log.append(&[model.commands(1, 10)]).unwrap();
        log.sync().unwrap();
        log.append(&[model.commands(1, 10)]).unwrap();
        log.mark().unwrap();
        drop(log);
        disk.power_lost();
        Log::open(disk, config(), NODE).map(|_| ())
    };
    let lost = spoil(WriteFault::Lost);
    assert!(matches!(lost, Err(LogError::Damaged { .. })), "{lost:?}");
    for offset in [0, 512, 1024, 3072] {
        let fault = WriteFault::Misdirected {
            file: "0000000000000001.raftlog".to_owned(),
            offset,
        };
        let misdirected = spoil(fault);
        assert!(
            matches!(misdirected, Err(LogError::Damaged { .. })),
            "{offset}: {misdirected:?}"
        );
    }
}

#[test]
fn r44_a_log_whose_segments_are_gone_is_not_a_new_node() {
    let (disk, _) = proven_log(1);
    let mut image = disk.durable_image();
    image.files.retain(|name, _| !name.ends_with(".raftlog"));
    let refused = opened(&image);
    assert!(matches!(refused, Err(LogError::Lost { .. })), "{refused:?}");
}

#[test]
fn r44_a_log_whose_newest_segment_is_gone_is_refused_and_named() {
    let (disk, _) = proven_log(1);
    open(&disk);
    let image = disk.durable_image();
    let mut left = segments(&image);
    let whole = left.len();
    while let Some(newest) = left.pop() {
        if left.is_empty() {
            break;
        }
        let mut image = image.clone();
        image
            .files
            .retain(|name, _| !name.ends_with(".raftlog") || left.contains(name));
        let refused = opened(&image).unwrap_err();
        assert!(matches!(refused, LogError::NewestLost { .. }), "{refused}");
        let missing = format!("{whole:016}.raftlog");
        assert!(refused.to_string().contains(&missing), "{newest}: {refused}");
        // The note of an older version without a number: the log opens, or returns its specific error.
        image.files.get_mut("log.made").unwrap().clear();
        let opened = opened(&image);
        assert!(!matches!(opened, Err(LogError::NewestLost { .. })), "{opened:?}");
    }
}

#[test]
fn r44_a_crash_before_the_log_was_noted_is_made_good_at_the_next_start() {
    let (disk, _) = proven_log(1);
    let mut image = disk.durable_image();
    image.files.remove("log.made");
    let disk = SimulatedDisk::with_image(1, image);
    open(&disk);
    disk.power_lost();
    let mut image = disk.durable_image();
    image.files.retain(|name, _| !name.ends_with(".raftlog"));
    assert!(matches!(opened(&image), Err(LogError::Lost { .. })));
}

#[test]
fn a_newer_format_is_not_read() {
    let (disk, _) = proven_log(1);
    let file = disk.open("0000000000000001.raftlog").unwrap();
    let mut header = [0; 512];
    file.read_exact_at(&mut header, 0).unwrap();
    header[8] = 2;
    header[12..16].fill(0);
    let checksum = crc32c::crc32c(&header);
    header[12..16].copy_from_slice(&checksum.to_le_bytes());
    file.write_all_at(&header, 0).unwrap();
    let refused = Log::open(disk, config(), NODE).map(|_| ());
    assert!(
        matches!(
            refused,
            Err(LogError::NewerFormat {
                found: 2,
                supported: 1,
                ..
            })
        ),
        "{refused:?}"
    );
}

#[test]
fn r25_a_rotten_entry_is_never_read_as_another() {
    let disk = SimulatedDisk::new(1);
    let mut model = Model::new();
    let mut log = create(&disk);
    log.append(&[model.commands(1, 900)]).unwrap();
    log.sync().unwrap();
    disk.flip_bit("0000000000000001.raftlog", 4096 + 400, 1).unwrap();
    let read = log.reader().read(index(2), index(2), 1);
    assert!(matches!(read, Err(LogError::Damaged { .. })), "{read:?}");
    disk.fail_read_after(0);
    assert!(matches!(
        log.reader().read(index(1), index(1), 1),
        Err(LogError::Io { .. })
    ));
}

#[test]
fn d02_a_disk_full_inside_a_segment_leaves_the_log_whole() {
    let disk = SimulatedDisk::new(1);
    let mut model = Model::new();
    let mut log = create(&disk);
    disk.limit_free_bytes(Some(1000));
    let mut synced = model.clone();
    let full = loop {
        if let Err(error) = log.append(&[model.commands(1, 300)]).and_then(|()| log.sync()) {
            break error;
        }
        synced = model.clone();
    };
    assert!(full.to_string().contains("must stop"), "{full}");
    assert!(!full.reason().contains("must stop"), "{}", full.reason());
    disk.limit_free_bytes(None);
    assert!(matches!(
        log.append(&[model.commands(1, 1)]),
        Err(LogError::Stopped)
    ));
    drop(log);
    disk.set_unsynced(UnsyncedSectors::Mixed);
    disk.power_lost();
    expect(&open(&disk), &synced);
}

//! Tests of spare segments: their number, their size, and the time of their preparation.

use std::ops::ControlFlow;

use super::model::*;
use crate::disk::{Disk, RealDisk, SimulatedDisk};
use crate::{Log, LogConfig};

fn files(disk: &SimulatedDisk, ending: &str) -> usize {
    let names = disk.list().unwrap();
    names.iter().filter(|name| name.ends_with(ending)).count()
}

#[test]
fn a_log_that_grows_and_is_cut_fills_no_segments_after_a_while() {
    let disk = SimulatedDisk::new(1);
    let mut model = Model::new();
    let mut log = create(&disk);
    let pool = log.spare_pool();
    let mut filled = Vec::new();
    for _ in 0..100 {
        log.append(&[model.commands(2, 100)]).unwrap();
        let commit = model.last().index.get();
        log.append(&[model.write(hard_state(1, commit), None, Vec::new())])
            .unwrap();
        // Like the thread, which wakes when a spare is taken: before the log is compacted.
        filled.push(pool.prepare(&mut || ControlFlow::Continue(())).unwrap());
        log.compact(index(commit)).unwrap();
    }
    let (early, late) = filled.split_at(50);
    assert!(early.iter().sum::<usize>() <= 2, "{filled:?}");
    assert_eq!(late.iter().sum::<usize>(), 0, "{filled:?}");
    assert!(log.segment_number() > 5, "segments were used up");
}

#[test]
fn a_log_grows_again_into_what_it_gave_back_while_the_disk_has_room() {
    let disk = SimulatedDisk::new(1);
    let config = LogConfig {
        regrowth_bytes: 6 * config().segment_size_bytes,
        reserve_bytes: 1000,
        ..config()
    };
    let mut model = Model::new();
    let mut log = Log::create(disk.clone(), config, OWNER, &bootstrap(), hard_state(1, 1)).unwrap();
    let pool = log.spare_pool();
    let spares = || files(&disk, ".spare");
    let mut filled = Vec::new();
    for round in 0..20 {
        let grown_to = log.segment_number() + 5;
        while log.segment_number() < grown_to {
            log.append(&[model.commands(2, 100)]).unwrap();
            filled.push((round, pool.prepare(&mut || ControlFlow::Continue(())).unwrap()));
        }
        let commit = model.last().index.get();
        log.append(&[model.write(hard_state(1, commit), None, Vec::new())])
            .unwrap();
        log.compact(index(commit)).unwrap();
    }
    let late = filled.iter().filter(|(round, _)| *round > 1);
    assert_eq!(late.map(|(_, count)| count).sum::<usize>(), 0, "{filled:?}");
    assert!(spares() >= 5, "{} spares", spares());

    disk.limit_free_bytes(Some(config.reserve_bytes + config.regrowth_bytes - 1));
    let commit = model.last().index.get();
    log.compact(index(commit)).unwrap();
    assert_eq!(spares(), 2, "on a full disk there are better uses for it");
}

#[test]
fn a_spare_is_filled_no_faster_than_the_log_needs_it() {
    const PIECES: u64 = 16;
    let disk = SimulatedDisk::new(1);
    let config = LogConfig {
        segment_size_bytes: PIECES * (256 << 10),
        ..config()
    };
    let mut model = Model::new();
    let mut log = Log::create(disk.clone(), config, OWNER, &bootstrap(), hard_state(1, 1)).unwrap();
    let pool = log.spare_pool();
    let mut rests = 0;
    let mut left_off = pool.prepare(&mut || {
        rests += 1;
        if rests == 3 {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    assert_eq!((left_off.as_mut().ok(), rests), (Some(&mut 0), 3));
    assert_eq!((files(&disk, ".spare"), files(&disk, ".unfinished")), (0, 0));

    // A tenth of the segment is free: nine tenths of the spare must be filled before the first pause.
    log.append(&[model.commands(1, (config.segment_size_bytes * 9 / 10) as usize)])
        .unwrap();
    let mut rests = 0;
    let made = pool.prepare(&mut || {
        rests += 1;
        ControlFlow::Continue(())
    });
    assert_eq!((made.unwrap(), rests), (1, 2));
}

#[test]
fn new_files_take_a_quarter_of_the_free_space_at_most() {
    const FREE_BYTES: u64 = 64 << 10;
    let config = LogConfig {
        segment_size_bytes: FREE_BYTES,
        reserve_bytes: 1 << 20,
        ..LogConfig::default()
    };
    let disk = SimulatedDisk::new(1);
    drop(create(&disk));
    disk.limit_free_bytes(Some(FREE_BYTES));
    let log = Log::open(disk.clone(), config, NODE).unwrap().unwrap().log;
    assert!(disk.free_bytes().unwrap() >= FREE_BYTES / 4 * 3);
    let prepare = || {
        log.spare_pool()
            .prepare(&mut || ControlFlow::Continue(()))
            .unwrap()
    };
    assert_eq!(prepare(), 0);
    disk.limit_free_bytes(Some(4 * FREE_BYTES));
    assert_eq!(prepare(), 1);
}

#[test]
fn a_spare_that_cannot_be_opened_is_removed() {
    let directory = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(directory.path()).unwrap();
    drop(Log::create(disk.clone(), config(), OWNER, &bootstrap(), hard_state(1, 1)).unwrap());
    // Not even root can open a link to itself.
    let spare = directory.path().join(crate::names::spare(7));
    std::os::unix::fs::symlink(&spare, &spare).unwrap();
    let recovered = Log::open(disk, config(), NODE).unwrap().unwrap();
    assert_eq!(recovered.last, Model::new().last());
    assert!(!spare.is_symlink());
}

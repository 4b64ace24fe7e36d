//! Jobs on a disk that is full, or whose syncs fail.

#[allow(dead_code, reason = "the tests of the store use all of it")]
#[path = "../../../store/src/tests/rig.rs"]
mod rig;

use raftkv_protocol::{ClusterId, Condition, Record, Revision};
use raftkv_raft::Index;
use raftkv_replica::{Input, PartialRepairJob, PartialRepairScope};
use raftkv_store::base::Base;
use raftkv_store::history::Past;
use raftkv_store::{StoreNumber, checkpoint_in, make_current};

use self::rig::{Applier, delete, put};
use crate::jobs::{Incoming, StoreFiles, recheck};
use crate::startup::SimulatedDirectory;

/// Their errors do not stop the process, as a failed sync must (R37).
#[test]
fn a_recheck_and_the_beginning_of_a_mend_make_no_sync() {
    let applier = Applier::with_memtables(0);
    let files = StoreFiles::<SimulatedDirectory> {
        number: StoreNumber::FIRST,
        base: applier.base().clone(),
        history: applier.history().clone(),
        disk: applier.disk().clone(),
    };
    let directory = SimulatedDirectory::new(files.disk.clone());
    make_current(&files.disk, files.number).unwrap();
    files.disk.fail_sync_after(0);
    let begin = PartialRepairJob::Begin {
        scope: PartialRepairScope::Everything,
        cluster: ClusterId(1),
        log_base: Index::FIRST,
    };
    let mut incoming = Incoming::new(directory.clone(), files.number);
    incoming.repair_partially(begin, &files, 0).unwrap();
    assert_eq!(files.disk.failures(), []);
    recheck(directory);
    assert_eq!(files.disk.failures(), []);
}

/// Applies blind puts and deletes, whose results depend on the flushed records.
fn write(applier: &mut Applier, round: u8) {
    let mut random = fastrand::Rng::with_seed(round.into());
    for key in 0..20 {
        let value = Vec::from_iter((0..random.usize(100..900)).map(|_| random.u8(..)));
        let key = [key];
        match round > 0 && random.u8(..4) == 0 {
            true => applier.execute(0, &delete(&key, Condition::Always)),
            false => applier.execute(0, &put(&key, &value, Condition::Always, None)),
        };
    }
}

/// Each record at each readable revision.
fn all_records(applier: &Applier) -> Vec<Option<Record>> {
    let current = applier.store.revision();
    let past = Past::new(applier.history(), applier.hold(), current);
    let revisions = applier.history().oldest_kept().0..=current.0;
    let places = revisions.flat_map(|at| (0..20).map(move |key| ([key], Revision(at))));
    places
        .map(|(key, at)| past.record_at(&key, at).unwrap())
        .collect()
}

/// Flushes a second memtable, with this much more space for each attempt. Returns the store and the number of failures.
fn flushed(step_bytes: u64, max_image_bytes: Option<u64>, mut are_tables_full: bool) -> (Applier, u32) {
    let mut applier = Applier::with_memtables(0);
    applier.raise_version();
    write(&mut applier, 0);
    applier.freeze();
    applier.flush_memtable();
    let files = StoreFiles::<SimulatedDirectory> {
        number: StoreNumber::FIRST,
        base: applier.base().clone(),
        history: applier.history().clone(),
        disk: applier.disk().clone(),
    };
    write(&mut applier, 1);
    assert!(files.write_events().unwrap());
    write(&mut applier, 2);
    files.disk.limit_free_bytes(Some(step_bytes));
    assert_eq!(files.write_events().unwrap(), step_bytes > 1 << 20);
    let metadata = checkpoint_in(&files.base.view().unwrap()).unwrap().unwrap();
    let immutable = applier.store.freeze(metadata.configurations, None);
    let (before, mut failures) = (files.base.ingests(), 0);
    let mut lacks_space = |input: Input| {
        let lacks_space = matches!(input, Input::FlushLacksSpace { .. });
        failures += u32::from(lacks_space);
        // A job that has failed keeps what it has written, or replaces it.
        let free_bytes = files.history.free_bytes().unwrap();
        files.disk.limit_free_bytes(Some(free_bytes + step_bytes));
        lacks_space
    };
    while lacks_space(files.seal(immutable.number()).unwrap()) {}
    loop {
        files.base.set_full(are_tables_full);
        let input = files.flush(&immutable, max_image_bytes, &mut |_| {}, &mut Vec::new());
        if !lacks_space(input.unwrap()) {
            break;
        }
        // After one attempt has reached the tables, the next finds no free space for the step that follows its ingest.
        if are_tables_full && files.history.finished_images(immutable.number()).is_some() {
            are_tables_full = false;
            files.disk.limit_free_bytes(Some(0));
        }
    }
    assert_eq!(files.base.ingests(), before + 1);
    files.disk.limit_free_bytes(None);
    applier.store.flushed_up_to(immutable.number());
    applier.store.release();
    (applier, failures)
}

#[test]
fn a_flush_that_finds_the_disk_full_at_any_point_continues_later() {
    for max_image_bytes in [None, Some(0)] {
        let (mut usual, failures) = flushed(1 << 30, max_image_bytes, false);
        assert_eq!(failures, 0);
        let running = all_records(&usual);
        usual.restart();
        for (step_bytes, are_tables_full) in [(30, false), (30, true), (700, true), (3000, false)] {
            let (mut applier, failures) = flushed(step_bytes, max_image_bytes, are_tables_full);
            assert!(failures > 1, "{failures}");
            assert_eq!(all_records(&applier), running);
            applier.disk().power_lost();
            applier.restart();
            assert_eq!(all_records(&applier), all_records(&usual));
        }
    }
}

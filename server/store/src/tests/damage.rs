//! Damaged history is given up: each read is right or refused, also after a crash in the repair.

use std::cell::RefCell;

use bytes::Bytes;
use raftkv_log::disk::simulated::WriteFault;
use raftkv_log::disk::simulated::steps::{Step, suspend_with};
use raftkv_log::disk::{Disk, DiskFile, SimulatedDisk};
use raftkv_protocol::{ClusterVersion, Command, Condition, KeySpan, Order, Revision, Shape};

use super::rig::{Applier, put};
use crate::base::Base;
use crate::history::{History, HistoryError, HistoryFile};
use crate::snapshot::Position;
use crate::watch::{Reader, Records, Window, WindowRead};
use crate::{
    HistoryParams, HistoryQuery, Keep, MemtableNumber, PageAt, PageContent, PageNumber, PageOutcome,
    PageParams, PageReader, StoreError, StoreNumber, checkpoint_in,
};

/// The last revision. Revisions 2 to 13 are in three flushed memtables, and the others in a fourth one.
const LAST: u64 = 17;

fn key(revision: u64) -> [u8; 1] {
    [(revision % 3) as u8]
}

fn value(revision: u64) -> Bytes {
    format!("value {revision:02}").into()
}

/// Each revision writes one of three keys, at its number of milliseconds.
fn written() -> Applier {
    let mut applier = Applier::new();
    applier.raise_version();
    for revision in 2..=LAST {
        applier.apply(
            revision,
            &put(&key(revision), &value(revision), Condition::Always, None),
        );
        if [5, 9, 13].contains(&revision) {
            applier.freeze();
            applier.flush_memtable();
        }
    }
    applier.history().write_pending().unwrap();
    applier
}

fn read_page(applier: &Applier, wanted: &PageContent) -> Result<PageOutcome, StoreError> {
    let (state, page) = (applier.hold(), (PageNumber(1), Keep::Nothing));
    PageReader::default().read(applier.history(), state, page, wanted)
}

fn page(applier: &Applier, at: PageAt) -> Result<PageOutcome, StoreError> {
    let wanted = PageContent::Records(PageParams {
        range: KeySpan::all(),
        direction: Order::Ascending,
        shape: Shape::Records,
        max_keys: 9,
        max_bytes: 9999,
        at,
    });
    read_page(applier, &wanted)
}

/// Checks the state, the event and the previous record of each revision. Returns the last one with a refusal.
#[track_caller]
fn last_refused(applier: &Applier) -> u64 {
    let reader = Reader::new(applier.history().clone(), applier.base().clone());
    let mut refused = 0;
    for at in (2..=LAST).rev() {
        let mut expected: Vec<u64> = (at.max(4) - 2..=at).collect();
        expected.sort_by_key(|revision| key(*revision));
        for read in [PageAt::Revision(Revision(at)), PageAt::LogTime(at * 1000)] {
            match page(applier, read).unwrap() {
                PageOutcome::Read(page) => {
                    let values = page.kvs.into_iter().map(|kv| kv.record.value);
                    assert!(values.eq(expected.iter().copied().map(value)), "{read:?}");
                }
                PageOutcome::Compacted { .. } => refused = refused.max(at),
                other => panic!("{other:?}"),
            }
        }
        let (from, to) = (Revision(at), Revision(at));
        match reader.read(Window { from, to }).unwrap() {
            WindowRead::Events { events, .. } => assert_eq!(events[0].slot.live().unwrap().value, value(at)),
            WindowRead::Compacted { oldest_kept } => {
                assert!(oldest_kept > from, "a watch would repeat its read forever");
                refused = refused.max(at);
            }
        }
        match reader.now().before(&key(at), from) {
            Ok(before) => assert_eq!(before.map(|record| record.value), (at > 4).then(|| value(at - 3))),
            Err(HistoryError::Compacted { .. }) => refused = refused.max(at),
            Err(error) => panic!("{error}"),
        }
    }
    refused
}

fn file(memtable: u64, ending: &str) -> String {
    format!("0001-{memtable:016}.{ending}")
}

/// Flips a bit in the first place of `text`.
fn flip(disk: &SimulatedDisk, text: &[u8]) {
    let files = disk.durable_image().files;
    let found = files
        .iter()
        .find_map(|(name, bytes)| Some((name, bytes.windows(text.len()).position(|part| part == text)?)));
    let (name, offset) = found.expect("a file has the text");
    disk.flip_bit(name, offset as u64, 0).unwrap();
}

#[test]
fn a_watch_restarts_after_the_event_that_needs_a_damaged_memtable() {
    let (mut applier, at) = (written(), LAST + 2);
    applier.freeze();
    for revision in LAST + 1..=at {
        applier.apply(
            revision,
            &put(&key(revision), &value(revision), Condition::Always, None),
        );
    }
    applier.history().seal(MemtableNumber(4)).unwrap();
    flip(applier.disk(), &value(at - 3));
    let reader = Reader::new(applier.history().clone(), applier.base().clone());
    let refused = reader.now().before(&key(at), Revision(at));
    assert!(
        matches!(refused, Err(HistoryError::Compacted { oldest_kept }) if oldest_kept.0 == at + 1),
        "{refused:?}"
    );
}

fn reader_meets_damage((memtable, last): (u64, u64), ending: &str, offset: u64) {
    let (mut applier, name) = (written(), file(memtable, ending));
    applier.disk().flip_bit(&name, offset, 1).unwrap();
    assert!(last_refused(&applier) <= last);
    let repair = applier
        .history()
        .take_repair()
        .expect("a read has met the damage");
    assert!(repair.cause.starts_with(&name), "{repair:?}");
    assert_eq!((repair.oldest_kept.0, repair.needs_flush), (last, memtable == 4));
    applier.history().finish_repair(applier.base()).unwrap();
    if repair.needs_flush {
        assert_eq!(applier.history().take_repair(), None);
        applier.freeze();
        applier.flush_memtable();
        applier.history().finish_repair(applier.base()).unwrap();
    }
    assert!(applier.history().take_repair().unwrap().is_done);
    for _ in 0..2 {
        assert_eq!(last_refused(&applier), last);
        assert_eq!(applier.history().take_repair(), None);
        applier.disk().power_lost();
        applier.restart();
    }
}

#[test]
fn a_reader_gives_up_history_through_the_damaged_memtable_and_no_more() {
    // The header of the first block, and its first entry.
    for offset in [70, 116, 130] {
        for memtable in [(1, 5), (2, 9), (3, 13)] {
            reader_meets_damage(memtable, "events", offset);
            reader_meets_damage(memtable, "images", offset);
        }
        reader_meets_damage((4, LAST), "events", offset);
    }
}

#[test]
fn a_trim_spares_the_files_of_a_repair_although_a_later_memtable_is_damaged_meanwhile() {
    thread_local! {
        /// The number of syncs that pass before the damage and the trim.
        static WAITING: RefCell<Option<(usize, History<SimulatedDisk>)>> = const { RefCell::new(None) };
    }
    let interfere = |step| match WAITING.with_borrow_mut(|waiting| waiting.take_if(|_| step == Step::Sync)) {
        Some((0, history)) => {
            assert!(history.give_up_file(&StoreError::Damaged {
                file: file(3, "events"),
                offset: 0,
                what: "a bad block".into(),
            }));
            history.trim(Revision(12)).unwrap();
        }
        Some((syncs, history)) => WAITING.set(Some((syncs - 1, history))),
        None => {}
    };
    for syncs in 0..5 {
        let mut applier = written();
        applier.disk().flip_bit(&file(2, "events"), 70, 1).unwrap();
        assert_eq!(last_refused(&applier), 9);
        WAITING.set(Some((syncs, applier.history().clone())));
        suspend_with(Some(interfere));
        let repaired = applier.history().finish_repair(applier.base());
        suspend_with(None);
        assert!(
            repaired.is_ok() && WAITING.take().is_none(),
            "{syncs}: {repaired:?}"
        );
        applier.history().finish_repair(applier.base()).unwrap();
        applier.restart();
        assert_eq!(last_refused(&applier), 13);
    }
}

/// Damages the second memtable, and repairs it on a disk that loses its next `lost` writes.
fn repair_with_lost_writes(applier: &Applier, lost: usize) -> Result<(), StoreError> {
    thread_local! {
        static LOSING: RefCell<Vec<SimulatedDisk>> = const { RefCell::new(Vec::new()) };
    }
    applier.disk().flip_bit(&file(2, "events"), 70, 1).unwrap();
    assert_eq!(last_refused(applier), 9);
    LOSING.set(vec![applier.disk().clone(); lost]);
    suspend_with(Some(|step| {
        if step == Step::Write
            && let Some(disk) = LOSING.with_borrow_mut(Vec::pop)
        {
            disk.spoil_write_after(0, WriteFault::Lost);
        }
    }));
    let repaired = applier.history().finish_repair(applier.base());
    suspend_with(None);
    assert!(LOSING.take().is_empty());
    repaired
}

#[test]
fn a_repair_writes_its_two_files_once_more_and_then_stops() {
    let applier = written();
    repair_with_lost_writes(&applier, 2).unwrap();
    assert!(applier.history().take_repair().unwrap().is_done);
    assert_eq!(last_refused(&applier), 9);

    let applier = written();
    let failed = repair_with_lost_writes(&applier, 4);
    assert!(matches!(failed, Err(StoreError::Damaged { .. })), "{failed:?}");
    assert!(applier.history().write_pending().is_err());
}

#[test]
fn the_latest_changes_are_read_although_several_older_files_are_damaged() {
    let mut applier = written();
    for revision in [18, 19] {
        applier.freeze();
        applier.flush_memtable();
        applier.apply(
            revision,
            &put(&key(revision), &value(revision), Condition::Always, None),
        );
    }
    applier.history().write_pending().unwrap();
    flip(applier.disk(), &value(17));
    flip(applier.disk(), &value(18));
    let wanted = PageContent::History(HistoryParams {
        query: HistoryQuery::Changes {
            range: KeySpan::all(),
            first: Bytes::new(),
        },
        to: Revision(19),
        oldest_kept: Revision(1),
        max_items: 100,
    });
    match read_page(&applier, &wanted).unwrap() {
        PageOutcome::History(found) => assert_eq!((found.from, found.to), (Revision(18), Revision(19))),
        other => panic!("{other:?}"),
    }
}

/// The pages that need no revision before [`LAST`]: each state, and the changes of each key.
fn pages_from_the_last(applier: &Applier) -> Vec<PageOutcome> {
    let to = applier.hold().revision();
    let changes = (0..3).map(|number| {
        let wanted = PageContent::History(HistoryParams {
            query: HistoryQuery::Key(Bytes::copy_from_slice(&key(number))),
            to,
            oldest_kept: Revision(LAST),
            max_items: 100,
        });
        let mut read = read_page(applier, &wanted).unwrap();
        // Only the damaged events have the earlier authors and times.
        if let PageOutcome::History(found) = &mut read {
            found.origins.retain(|revision, _| revision.0 > LAST);
        }
        read
    });
    let places = (LAST..=to.0).flat_map(|at| [PageAt::Revision(Revision(at)), PageAt::LogTime(at * 1000)]);
    let states = places.map(|at| page(applier, at).unwrap());
    changes.chain(states).collect()
}

#[test]
fn later_history_is_read_before_the_flush_of_a_damaged_memtable() {
    for later in 0..8 {
        let mut applier = written();
        if later > 0 {
            applier.freeze();
        }
        for revision in LAST + 1..=LAST + later {
            applier.apply(
                revision,
                &put(&key(revision), &value(revision), Condition::Always, None),
            );
        }
        let intact = pages_from_the_last(&applier);
        assert!(
            intact
                .iter()
                .all(|page| matches!(page, PageOutcome::Read(_) | PageOutcome::History(_)))
        );
        for offset in 70..1000 {
            applier.disk().flip_bit(&file(4, "events"), offset, 1).unwrap();
        }
        let lost = page(&applier, PageAt::Revision(Revision(LAST - 1))).unwrap();
        assert!(matches!(lost, PageOutcome::Compacted { .. }), "{lost:?}");
        assert!(applier.history().take_repair().unwrap().needs_flush);
        assert_eq!(pages_from_the_last(&applier), intact, "{later} later changes");
    }
}

#[test]
fn a_start_gives_up_damaged_and_missing_files_also_after_a_crash_in_that() {
    type Fault = fn(&SimulatedDisk, &str);
    let faults: [Fault; 3] = [
        |disk, name| disk.flip_bit(name, 3, 0).unwrap(),
        |disk, name| {
            disk.flip_bit(name, disk.durable_image().files[name].len() as u64 - 60, 0)
                .unwrap()
        },
        |disk, name| disk.remove(name).and_then(|()| disk.sync_directory()).unwrap(),
    ];
    for (name, last) in [(file(2, "events"), 9), (file(3, "images"), 13)] {
        for (fault, calls) in faults
            .into_iter()
            .flat_map(|fault| (1..24).map(move |calls| (fault, calls)))
        {
            let mut applier = written();
            let flushed = checkpoint_in(&applier.base().view().unwrap()).unwrap().unwrap();
            let disk = applier.disk().clone();
            let open = || History::open_or_repair(disk.clone(), StoreNumber::FIRST, Some(&flushed));
            let give_up = || History::give_up_damaged(&disk, StoreNumber::FIRST, &flushed);
            fault(&disk, &name);
            let surveyed = History::survey(&disk, StoreNumber::FIRST, Some(&flushed)).unwrap_err();
            assert!(matches!(open(), Err(StoreError::Damaged { .. })));
            assert_eq!(open().err().map(|error| error.damage()), Some(surveyed.damage()));
            disk.crash_after(calls + 8);
            drop(give_up());
            disk.power_lost();
            disk.heal();
            if open().is_err() {
                assert_eq!(give_up().unwrap(), Some(Revision(last)));
            }
            applier.restart();
            assert_eq!(last_refused(&applier), last, "{name}, {calls} calls");
        }
    }
}

#[test]
fn a_snapshot_reports_the_damage_of_a_file_that_its_node_has_dropped_meanwhile() {
    let mut applier = written();
    applier.raise_to(ClusterVersion::HIGHEST);
    let flush = |applier: &mut Applier| {
        applier.apply(LAST, &Command::Tick);
        applier.freeze();
        applier.flush_memtable();
    };
    // The fifth memtable has no changes.
    (4..=5).for_each(|_| flush(&mut applier));
    let mut source = applier.source();
    let name = file(5, "images");
    applier.disk().flip_bit(&name, 24, 0).unwrap();
    flush(&mut applier);
    let flushed = checkpoint_in(&applier.base().view().unwrap()).unwrap();
    applier.history().drop_empty(&flushed.unwrap()).unwrap();

    let first_file = Position::File { number: 0, offset: 0 };
    source.part_repairing(&first_file, applier.history()).unwrap();
    assert_eq!(applier.history().oldest_kept(), Revision(1));
    assert!(source.take_damage().is_some());
}

#[test]
fn a_damaged_replaced_value_costs_the_history_that_needs_it_and_leaves_the_snapshots() {
    let mut applier = written();
    // Revision 7 has replaced it.
    flip(&applier.base().value_disk(), &value(4));
    let first_part = |applier: &Applier| {
        let part = applier
            .source()
            .part_repairing(&Position::START, applier.history());
        part.unwrap()
    };
    assert_eq!(first_part(&applier), None);
    assert!(applier.history().take_repair().unwrap().has_value);
    applier.history().finish_repair(applier.base()).unwrap();
    assert!(first_part(&applier).is_some());
    applier.restart();
    assert_eq!(last_refused(&applier), 9);

    let applier = written();
    flip(&applier.base().value_disk(), &value(4));
    assert!(last_refused(&applier) <= 9);
    assert_eq!(last_refused(&applier), 9);
}

#[test]
fn a_value_of_the_state_and_a_forbidden_repair_stay_errors() {
    let applier = written();
    flip(&applier.base().value_disk(), &value(13));
    assert!(
        applier
            .source()
            .part_repairing(&Position::START, applier.history())
            .is_err()
    );
    applier.history().forbid_repair();
    applier.disk().flip_bit(&file(2, "images"), 130, 0).unwrap();
    assert!(page(&applier, PageAt::Revision(Revision(5))).is_err());
    assert_eq!(applier.history().take_repair(), None);
    assert_eq!(applier.history().oldest_kept(), Revision(1));
}

/// The leader proposes the oldest revision of its statistics to all members.
#[test]
fn the_loss_stays_local() {
    let mut applier = written();
    flip(applier.disk(), &value(7));
    last_refused(&applier);
    for _ in 0..2 {
        let history = applier.history();
        assert_eq!(
            (history.oldest_kept().0, history.statistics().oldest_kept.0),
            (9, 1)
        );
        history.finish_repair(applier.base()).unwrap();
        applier.restart();
    }
}

/// The positions in a file of history at which a block, an entry, the index or its end begins.
fn borders(file: &[u8]) -> Vec<usize> {
    let (mut borders, mut at) = (Vec::new(), 64);
    // These files have one page, which has a checksum and the number of its entries where an entry has its length.
    loop {
        borders.push(at);
        let length = u32::from_le_bytes(file[at + 4..at + 8].try_into().unwrap()) as usize;
        at += match &file[at..at + 4] {
            b"RKVH" => 48,
            _ if length > 20 => length,
            _ => return [borders, vec![at + 4096]].concat(),
        };
    }
}

#[test]
fn valid_bytes_from_another_place_are_damage() {
    for seed in 0..200 {
        let (applier, rng) = (written(), &mut fastrand::Rng::with_seed(seed));
        let (files, ending) = (
            applier.disk().durable_image().files,
            ["events", "images"][rng.usize(..2)],
        );
        let (name, other) = (file(3, ending), file(rng.u64(2..=3), ending));
        let (before, source) = (&files[&name], &files[&other]);
        let (places, origins) = (borders(before), borders(source));
        let (place, first) = (rng.usize(..places.len() - 1), rng.usize(..origins.len() - 1));
        let moved = &source[origins[first]..origins[rng.usize(first + 1..origins.len())]];
        let place = places[if name == other {
            place
        } else {
            first.min(places.len() - 2)
        }];
        if before
            .get(place..place + moved.len())
            .is_none_or(|own| own == moved)
        {
            continue;
        }
        let damaged = applier.disk().open(&name).unwrap();
        damaged.write_all_at(moved, place as u64).unwrap();
        let sealed = applier.history().view().files(MemtableNumber(3));
        let verified = sealed.iter().try_for_each(HistoryFile::verify);
        assert!(matches!(verified, Err(StoreError::Damaged { .. })), "seed {seed}");
        // A reader alone notices the blocks and entries of another file.
        if name != other && moved.len() < 4096 {
            assert!(last_refused(&applier) <= 13, "seed {seed}");
        }
    }
}

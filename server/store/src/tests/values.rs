//! Large values that are stored apart: every reader finds them while history has them, their rows end after
//! that, and the migration changes no record.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use proptest::prelude::*;
use raftkv_log::disk::SimulatedDisk;
use raftkv_protocol::archive::{ChangeCursor, Moment, Source};
use raftkv_protocol::{
    ClusterId, ClusterVersion, Command, Condition, HistoryEpoch, KeySpan, Lifetime, MAX_PAGE_BYTES,
    MAX_PAGE_KEYS, Op, Order, Previous, Revision, Shape, Txn,
};

use super::rig::{Applier, delete, put};
use crate::base::{
    Base, BaseConfig, BaseView, Collection, CompactionStep, LsmBase, TwinBase, TwinView, VALUES,
};
use crate::history::{History, HistoryError, Past};
use crate::records::reading::record_of_row;
use crate::records::rows;
use crate::snapshot::tests::tight::difference;
use crate::snapshot::{Contents, Position, Received, Receiver, Stores, Taken, TwinStores, positions_of};
use crate::values::{freed_at, replaced_in};
use crate::watch::{Reader, Records};
use crate::{
    HistoryParams, HistoryQuery, LazyRecord, MemtableNumber, MigrationStep, PageAt, PageParams, State, Store,
    StoreConfig, StoreNumber, Tables, Value, ValueMigration, read_page,
};

type Map = BTreeMap<Bytes, Bytes>;

#[derive(Clone, Debug)]
enum Step {
    Put(u8, u8),
    Delete(u8),
    Freeze,
    /// Flushes a memtable, with or without space for its before-images.
    Flush(bool),
    Raise,
    Migrate,
    /// Keeps this many earlier revisions.
    Trim(u64),
    Hold,
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        12 => (0..6_u8, prop_oneof![0..8_u8, 40..90_u8]).prop_map(|(key, length)| Step::Put(key, length)),
        3 => (0..6_u8).prop_map(Step::Delete),
        6 => Just(Step::Freeze),
        6 => proptest::bool::weighted(0.95).prop_map(Step::Flush),
        2 => Just(Step::Raise),
        3 => Just(Step::Migrate),
        2 => (0..8_u64).prop_map(Step::Trim),
        2 => Just(Step::Hold),
        1 => Just(Step::Restart),
    ];
    proptest::collection::vec(step, 1..90)
}

fn records(view: &impl BaseView) -> impl Iterator<Item = LazyRecord> {
    let rows = view.range(&[rows::RECORDS], Some(rows::RECORDS_END));
    rows.map(|row| record_of_row(row.unwrap().1).unwrap())
}

/// Checks that each value belongs to one record or one list. Returns the numbers of current and replaced values.
fn count_values(view: &impl BaseView) -> (usize, usize) {
    let apart = |record: LazyRecord| match record.value {
        Value::Apart(reference) => Some(reference.number),
        Value::Inline(_) => None,
    };
    let mut needed: Vec<u64> = records(view).filter_map(apart).collect();
    let current = needed.len();
    for (key, list) in view
        .range(&[rows::VALUE_LISTS], Some(&[VALUES]))
        .map(Result::unwrap)
    {
        needed.extend(replaced_in(&key, &list).unwrap().iter().map(|(_, number)| number));
    }
    if freed_at(view).unwrap().is_some() {
        needed.remove(current);
    }
    needed.sort_unstable();
    let stored = view.range(&[VALUES], None);
    let stored: Vec<u64> = stored
        .map(|row| rows::number_of_row(&row.unwrap().0).unwrap())
        .collect();
    assert_eq!(needed, stored);
    (current, needed.len() - current)
}

/// Checks all revisions that `history` and `state` can read.
fn check_past(history: &History<SimulatedDisk>, state: &State<TwinView>, then: &BTreeMap<Revision, Map>) {
    let past = Past::new(history, state.clone(), state.revision());
    let readable = |at: &Revision| (history.oldest_kept()..=state.revision()).contains(at);
    for (at, expected) in then.iter().filter(|(at, _)| readable(at)) {
        let range = past.range_at(&KeySpan::all(), *at, Order::Ascending).unwrap();
        let found: Map = range
            .map(Result::unwrap)
            .map(|(key, record)| (key, record.value))
            .collect();
        assert_eq!(&found, expected, "at {at}");
        for key in 0..6 {
            let found = past.record_at(&[key], *at).unwrap().map(|record| record.value);
            assert_eq!(found.as_ref(), expected.get(&[key][..]), "key {key} at {at}");
        }
    }
}

/// Checks the previous records that a watch gets.
fn check_previous(applier: &Applier, then: &BTreeMap<Revision, Map>) {
    let history = applier.history().view();
    let first = history.first_event().max(history.oldest_kept()).max(Revision(2));
    let reader = Reader::new(applier.history().clone(), applier.base().clone());
    let freed = freed_at(&applier.base().view().unwrap()).unwrap();
    for (at, after) in then.range(first..) {
        let before = &then[&Revision(at.0 - 1)];
        for key in (0..6).filter(|key| before.get(&[*key][..]) != after.get(&[*key][..])) {
            let found = reader
                .now()
                .before(&[key], *at)
                .unwrap()
                .map(|record| record.value);
            if found.is_none() && freed == Some(*at) {
                continue;
            }
            assert_eq!(found.as_ref(), before.get(&[key][..]), "key {key} before {at}");
        }
    }
}

/// Receives the snapshot of `applier`, and shows each part to `see`.
fn receive(applier: &Applier, mut see: impl FnMut(&Bytes)) -> Box<Received<TwinBase, SimulatedDisk>> {
    let mut source = applier.source().with_parts_of(100);
    let disk = SimulatedDisk::new(2);
    let mut receiver = Receiver::begin(TwinBase::new(), disk, StoreNumber(2), source.last()).unwrap();
    loop {
        let part = source.part(receiver.expected()).unwrap().unwrap();
        see(&part);
        match receiver.take(part).unwrap() {
            Taken::Next(_) => {}
            Taken::Whole(received) => return received,
            Taken::Broken(what) => panic!("{what}"),
        }
    }
}

/// Checks that a receiver and a conversion find all values in a snapshot.
fn check_snapshot(applier: &Applier, then: &BTreeMap<Revision, Map>) {
    let (mut contents, mut converted) = (Contents::default(), Vec::new());
    let received = receive(applier, |part| {
        if let Some((Position::Rows { .. }, _)) = positions_of(part) {
            let records = contents.read(part.clone()).unwrap();
            converted.extend(records.into_iter().map(|(key, stored)| (key, stored.value)));
        }
    });
    converted.sort();
    assert_eq!(
        converted,
        Vec::from_iter(then[&received.checkpoint.revision].clone())
    );
    check_received(&received, then);
}

/// Checks the snapshot as a difference from each of `others`, and replaces them with the results.
fn check_differences(applier: &Applier, others: &mut [TwinBase], then: &BTreeMap<Revision, Map>) {
    for other in others {
        let received = difference(applier, other);
        assert_eq!(count_values(&received.base.view().unwrap()).1, 0);
        check_received(&received, then);
        *other = received.base;
    }
}

fn check_received(received: &Received<TwinBase, SimulatedDisk>, then: &BTreeMap<Revision, Map>) {
    let store = Store::over_base(&received.checkpoint, Tables::default(), StoreConfig::default());
    let state = store.pin().over(received.base.view().unwrap()).unwrap().unwrap();
    check_past(&received.history, &state, then);
}

fn trim<B: Base>(applier: &mut Applier<B>, earlier: u64) {
    let oldest = Revision(applier.store.revision().0.saturating_sub(earlier).max(1));
    applier.apply(0, &Command::KeepHistoryFrom { oldest });
    applier.history().trim(applier.store.oldest_kept()).unwrap();
}

pub(super) fn flush<B: Base>(applier: &mut Applier<B>) {
    applier.freeze();
    applier.flush_memtable();
}

fn migrate(migration: &mut ValueMigration, base: &impl Base) -> MigrationStep {
    let step = migration.step(base, |_| true).unwrap();
    if step == MigrationStep::NeedsMerge {
        migration.merged(base).unwrap();
    }
    step
}

proptest! {
    #[test]
    fn every_reader_finds_the_values_of_all_retained_revisions(steps in steps(), memtables_bytes in 0..3000u64) {
        let mut applier = Applier::with_memtables(memtables_bytes);
        let (mut map, mut held) = (Map::new(), Vec::new());
        let mut followers = vec![TwinBase::new()];
        let mut then = BTreeMap::from([(Revision(1), Map::new())]);
        let (mut migration, mut is_raised) = (ValueMigration::default(), false);
        for (number, step) in (0_u8..).zip(steps) {
            match step {
                Step::Put(key, length) => {
                    let value = vec![number; length.into()];
                    applier.apply(0, &put(&[key], &value, Condition::Always, None));
                    map.insert(vec![key].into(), value.into());
                }
                Step::Delete(key) => {
                    applier.apply(0, &delete(&[key], Condition::Always));
                    map.remove(&[key][..]);
                }
                Step::Freeze => applier.freeze(),
                Step::Flush(has_room) => applier.flush_with_images((!has_room).then_some(0)),
                Step::Raise if !std::mem::replace(&mut is_raised, true) => applier.raise_version(),
                Step::Raise | Step::Migrate => drop(migrate(&mut migration, applier.base())),
                Step::Trim(earlier) => trim(&mut applier, earlier),
                Step::Hold => {
                    held.push(applier.hold());
                    if applier.base().ingests() > 0 {
                        check_differences(&applier, &mut followers[..1], &then);
                    }
                    let stores = TwinStores { current: applier.base().clone(), disk: applier.disk().clone() };
                    followers.push(stores.fork(StoreNumber(2)).unwrap());
                }
                Step::Restart => {
                    applier.restart();
                    (migration, held) = (ValueMigration::default(), Vec::new());
                }
            }
            then.insert(applier.store.revision(), map.clone());
            let values = count_values(&applier.base().view().unwrap());
            prop_assert!(is_raised || values == (0, 0), "older builds can open the store");
        }
        for state in held.iter().chain([&applier.hold()]) {
            check_past(applier.history(), state, &then);
        }
        check_previous(&applier, &then);
        if applier.base().ingests() > 0 {
            check_snapshot(&applier, &then);
            check_differences(&applier, &mut followers, &then);
        }
    }
}

#[test]
fn a_replaced_value_ends_with_the_change_that_replaced_it() {
    let mut applier = Applier::with_memtables(0);
    applier.raise_version();
    for key in [b"a", b"b", b"c"] {
        applier.apply(0, &put(key, b"first", Condition::Always, None));
    }
    flush(&mut applier);
    applier.apply(0, &put(b"a", b"second", Condition::Always, None));
    applier.apply(0, &delete(b"b", Condition::Always));
    for (earlier, replaced) in [(1, 2), (0, 1)] {
        trim(&mut applier, earlier);
        flush(&mut applier);
        assert_eq!(count_values(&applier.base().view().unwrap()), (2, replaced));
    }
    // The before-image of a large value needs little space. Without that space the value ends at once.
    for (max_image_bytes, replaced) in [(4000, 3), (0, 0)] {
        applier.apply(0, &put(b"c", &[1; 5000], Condition::Always, None));
        flush(&mut applier);
        applier.apply(0, &delete(b"c", Condition::Always));
        applier.freeze();
        applier.flush_with_images(Some(max_image_bytes));
        assert_eq!(count_values(&applier.base().view().unwrap()), (1, replaced));
    }
}

#[test]
fn the_oldest_change_loses_its_large_previous_values_and_keeps_its_event() {
    // The delete is flushed before the trim or with it, and is the last change or not.
    for (is_flushed, is_last) in [(true, true), (false, true), (true, false), (false, false)] {
        let mut applier = Applier::with_memtables(0);
        applier.raise_version();
        applier.apply(0, &put(b"a", &[1; 100], Condition::Always, None));
        flush(&mut applier);
        applier.apply(0, &delete(b"a", Condition::Always));
        if is_flushed {
            flush(&mut applier);
        }
        trim(&mut applier, 0);
        if !is_last {
            applier.apply(0, &put(b"b", b"", Condition::Always, None));
        }
        flush(&mut applier);
        applier.restart();
        let is_freed = is_flushed || is_last;
        let view = applier.base().view().unwrap();
        assert_eq!(count_values(&view), (0, usize::from(!is_freed)));
        let events = applier
            .history()
            .view()
            .events(Revision(3), Revision(3), KeySpan::all());
        assert_eq!(events.unwrap().count(), 1);
        let reader = Reader::new(applier.history().clone(), applier.base().clone());
        assert_eq!(
            reader.now().before(b"a", Revision(3)).unwrap().is_none(),
            is_freed
        );

        // An older build that receives this state never looks for the value, and has all later changes.
        let received = receive(&applier, |_| {});
        assert_eq!(
            received.history.view().first_event().0,
            if is_freed { 4 } else { 3 }
        );
        assert_eq!(received.history.oldest_kept(), Revision(3));
    }
}

#[test]
fn a_snapshot_has_no_value_that_a_compaction_has_made_unreadable() {
    // Each bit of `flushes` flushes after one of the writes. Only the longer secret is stored apart.
    for (flushes, secret) in (0..16).flat_map(|flushes| [(flushes, "S#!"), (flushes, "SECRET")]) {
        let (mut applier, mut then) = (Applier::with_memtables(0), BTreeMap::new());
        applier.raise_version();
        let mut state = Map::new();
        for (at, (key, value)) in [(0, secret), (0, "kept"), (1, "other"), (0, "last")]
            .into_iter()
            .enumerate()
        {
            applier.apply(0, &put(&[key], value.as_bytes(), Condition::Always, None));
            state.insert(vec![key].into(), value.into());
            then.insert(applier.store.revision(), state.clone());
            if flushes & 1 << at != 0 {
                flush(&mut applier);
            }
        }
        // The node's own trim can wait for a watch.
        let oldest = Revision(4);
        applier.apply(0, &Command::KeepHistoryFrom { oldest });
        flush(&mut applier);
        let received = receive(&applier, |_| {});
        let rows = received.base.view().unwrap().range(&[], None);
        let mut copies: Vec<Vec<u8>> = rows.map(|row| row.unwrap().1.into()).collect();
        for file in received.history.view().files(MemtableNumber(u64::MAX)) {
            file.verify().unwrap();
            let mut bytes = vec![0; file.size_bytes() as usize];
            file.read(0, &mut bytes).unwrap();
            copies.push(bytes);
        }
        let has = |text: &str| {
            copies
                .concat()
                .windows(text.len())
                .any(|found| found == text.as_bytes())
        };
        assert!(has("kept") && !has(secret), "{flushes:04b}, {secret}");
        let past = Past::new(&received.history, applier.hold(), Revision(5));
        let kept = past.record_at(&[0], oldest).unwrap().unwrap();
        assert_eq!((kept.value, kept.version), ("kept".into(), 2));
        check_snapshot(&applier, &then);
    }
}

#[test]
fn an_archive_gets_no_erased_value() {
    let (zeros, secret): (&[u8], &[u8]) = (&[0; 8], b"secret");
    for version in [ClusterVersion::V4, ClusterVersion::V5] {
        let mut applier = Applier::with_memtables(0);
        applier.raise_to(version);
        for (key, value) in [
            (b"a", secret),
            (b"a", zeros),
            (b"b", zeros),
            (b"c", zeros),
            (b"d", zeros),
        ] {
            applier.apply(0, &put(key, value, Condition::Always, None));
        }
        let oldest = Revision(5);
        applier.apply(0, &Command::KeepHistoryFrom { oldest });
        flush(&mut applier);
        let received = receive(&applier, |_| {});
        let values_after = |revision| archived_values(&applier, &received.history, Revision(revision));
        assert_eq!(values_after(2).unwrap(), [zeros; 4], "trimmed, but not replaced");
        match (version, values_after(1)) {
            (ClusterVersion::V4, Ok(values)) => assert_eq!(values, [secret, zeros, zeros, zeros, zeros]),
            (ClusterVersion::V5, Err(HistoryError::Compacted { oldest_kept })) => {
                assert_eq!(oldest_kept, oldest)
            }
            other => panic!("{other:?}"),
        }
    }
}

/// The values that an archive at revision `after` gets from `history`.
fn archived_values(
    applier: &Applier,
    history: &History<SimulatedDisk>,
    after: Revision,
) -> Result<Vec<Bytes>, HistoryError> {
    let source = Source {
        cluster: ClusterId(1),
        epoch: HistoryEpoch(1),
    };
    let now = Moment {
        time_us: 0,
        log_time_us: 0,
    };
    let (store, mut next, mut values) = (&applier.store, ChangeCursor::after(after), Vec::new());
    while next.revision < store.revision() {
        let wanted = HistoryParams {
            query: HistoryQuery::Archive(Box::new(store.archive_wanted((source, next), None, now))),
            to: store.revision(),
            oldest_kept: store.oldest_kept(),
            max_items: u32::MAX,
        };
        let page = raftkv_protocol::OwnedPage::decode(&wanted.read(&applier.hold(), history)?.archived)
            .unwrap()
            .page;
        values.extend(page.changes.into_iter().map(|change| change.put.unwrap().value));
        next = page.next;
    }
    Ok(values)
}

#[test]
fn the_migration_continues_after_a_crash_at_any_row() {
    for crash_after in 0.. {
        let mut applier = Applier::with_memtables(0);
        for key in 0..9_u8 {
            applier.apply(0, &put(&[key], &vec![key; key.into()], Condition::Always, None));
        }
        flush(&mut applier);
        let (base, mut migration) = (applier.base().clone(), ValueMigration::default());
        let all = |applier: &Applier| {
            applier
                .hold()
                .range(b"", None)
                .map(Result::unwrap)
                .collect::<Vec<_>>()
        };
        let before = all(&applier);
        applier.raise_version();
        assert_eq!(migrate(&mut migration, &base), MigrationStep::TooEarly);
        flush(&mut applier);
        let mut without_free_space = std::iter::repeat_with(|| migration.step(&base, |_| false).unwrap());
        assert_eq!(
            without_free_space.find(|step| *step != MigrationStep::Continues),
            Some(MigrationStep::NoFreeSpace)
        );
        assert_eq!(count_values(&base.view().unwrap()), (0, 0));
        base.crash_after(crash_after);
        while let Ok(MigrationStep::Continues) = migration.step(&base, |_| true) {}
        let has_crashed = base.has_crashed();
        base.process_crashed();
        base.heal();
        applier.restart();
        assert_eq!(all(&applier), before);
        let mut migration = ValueMigration::default();
        while migrate(&mut migration, &base) != MigrationStep::Done {}
        assert_eq!(
            (count_values(&base.view().unwrap()), all(&applier)),
            ((5, 0), before)
        );
        if !has_crashed {
            return assert!(crash_after > 10);
        }
    }
}

/// Number of bytes that this thread has read from files (`rchar`) or written to them (`wchar`).
pub(super) fn thread_bytes(name: &str) -> u64 {
    let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    let value = counters
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.unwrap().parse().unwrap()
}

/// Counts all keys, and returns their number and the bytes read for each.
fn count<B: Base>(applier: &Applier<B>, at: PageAt) -> (u64, u64) {
    let mut wanted = PageParams {
        range: KeySpan::all(),
        direction: Order::Ascending,
        shape: Shape::CountOnly,
        max_keys: MAX_PAGE_KEYS,
        max_bytes: MAX_PAGE_BYTES,
        at,
    };
    let (mut keys, before) = (0, thread_bytes("rchar"));
    loop {
        let page = read_page(&applier.hold(), applier.history(), &wanted).unwrap();
        keys += page.count;
        match page.last {
            Some(last) => wanted.range.from = [&last[..], &[0]].concat().into(),
            None => return (keys, (thread_bytes("rchar") - before) / keys),
        }
    }
}

/// Random updates of 4 KiB, with memtables, tables and history in the proportions that 200,000 such objects have
/// by default. `RAFTKV_TEST_OBJECTS` sets their number, and `RAFTKV_TEST_INLINE` keeps cluster version 1.
#[test]
fn an_update_writes_its_value_about_twice_and_a_count_reads_none() {
    const PER_FLUSH: u64 = 100;
    let objects = std::env::var("RAFTKV_TEST_OBJECTS").map_or(1100, |number| number.parse().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let config = BaseConfig {
        block_cache_bytes: 0,
        table_size_bytes: PER_FLUSH * 4096,
        ..BaseConfig::default()
    };
    let base = LsmBase::open(directory.path(), &config).unwrap();
    let mut applier = Applier::over(base.clone(), 0);
    if std::env::var_os("RAFTKV_TEST_INLINE").is_none() {
        applier.raise_version();
    }
    let (mut random, mut value) = (fastrand::Rng::with_seed(1), [0; 4096]);
    let (mut before, mut history) = (0, BTreeSet::new());
    for number in 0..6 * objects {
        let object = if number < objects {
            number
        } else {
            random.u64(..objects)
        };
        let key = format!("/registry/pods/namespace/pod-{object:08}");
        random.fill(&mut value);
        applier.apply(0, &put(key.as_bytes(), &value, Condition::Always, None));
        if (number + 1) % PER_FLUSH > 0 {
            continue;
        }
        trim(&mut applier, 7 * PER_FLUSH);
        flush(&mut applier);
        while base.collect_values(&|_| ControlFlow::Continue(())).unwrap() == Collection::Done {}
        while base.compact_step().unwrap() == CompactionStep::Done {}
        base.compact_tombstones(&(std::sync::Arc::new(|_| ControlFlow::Continue(())) as _))
            .unwrap();
        if number < 4 * objects {
            before = thread_bytes("wchar");
            continue;
        }
        let files = applier
            .history()
            .view()
            .files(applier.source().checkpoint().memtable);
        history.extend(
            files
                .iter()
                .rev()
                .take(2)
                .map(|file| (file.name(), file.size_bytes())),
        );
    }
    let store_bytes = (thread_bytes("wchar") - before) / (2 * objects);
    let history_bytes = history.iter().map(|(_, bytes)| bytes).sum::<u64>() / (2 * objects);
    let earlier = PageAt::Revision(Revision(applier.store.revision().0 - 5 * PER_FLUSH));
    let counts = [count(&applier, PageAt::Held), count(&applier, earlier)];
    let (file_bytes, live_bytes) = base.value_bytes();
    println!(
        "written: store {store_bytes}, history {history_bytes}; counts {counts:?}; {file_bytes} for {live_bytes}"
    );
    assert!(store_bytes + history_bytes < 10_700, "the log adds 4,300");
    assert!(
        counts
            .iter()
            .all(|(keys, bytes)| *keys == objects && *bytes < 400)
    );
    assert!(file_bytes < live_bytes * 21 / 10);
}

#[test]
fn events_are_compressed_only_from_cluster_version_2_on() {
    let text = "name: value\n".repeat(400);
    for (is_raised, most_bytes) in [(false, 50_000..60_000), (true, 1000..10_000)] {
        let mut applier = Applier::new();
        if is_raised {
            applier.raise_version();
        }
        // One block has small and large values.
        let keys: Vec<[u8; 1]> = (0..21).map(|key| [key]).collect();
        let value_of = |key: &[u8]| &text.as_bytes()[..usize::from(key[0] % 2) * text.len()];
        applier.apply(0, &put(b"old", b"", Condition::Always, None));
        let puts = keys.iter().map(|key| Op::Put {
            key,
            value: value_of(key),
            lifetime: Lifetime::Unlimited,
            previous: Previous::Unwanted,
        });
        let txn = Txn {
            then: puts.collect(),
            ..Txn::default()
        };
        applier.apply(0, &Command::Txn(txn));
        applier.history().write_pending().unwrap();
        let pending_bytes = applier.history().statistics().bytes;
        flush(&mut applier);
        assert!(most_bytes.contains(&applier.history().statistics().memtables[0].event_bytes));
        assert_eq!(pending_bytes < 5000, is_raised);
        let history = applier.history().view();
        history
            .files(MemtableNumber(1))
            .iter()
            .for_each(|file| file.verify().unwrap());
        let events = history.events(Revision(3), Revision(3), KeySpan::all()).unwrap();
        let events: Vec<_> = events.map(Result::unwrap).collect();
        assert_eq!(events.len(), keys.len());
        for event in events {
            assert_eq!(event.slot.live().unwrap().value, value_of(&event.key));
            assert_eq!(
                history.newest_event(&event.key, Revision(3)).unwrap(),
                Some(event.slot)
            );
        }
    }
}

#[test]
fn a_watch_finds_previous_values_that_were_flushed_after_its_view() {
    let mut applier = Applier::with_memtables(0);
    applier.raise_version();
    for value in [b"first", b"other", b"third"] {
        applier.apply(0, &put(b"a", value, Condition::Always, None));
        applier.freeze();
    }
    let reader = Reader::new(applier.history().clone(), applier.base().clone());
    let now = reader.now();
    assert_eq!(now.before(b"a", Revision(2)).unwrap(), None);
    (0..3).for_each(|_| applier.flush_memtable());
    assert_eq!(now.before(b"a", Revision(4)).unwrap().unwrap().value, "other");
}

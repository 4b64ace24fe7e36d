//! History trimmed within a memtable: unreadable states get no before-image, and all other reads work as
//! before.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::{
    Command, Condition, KeySpan, KeyValue, Lifetime, Op, Order, Previous, Revision, Shape, Txn,
};

use super::rig::{Applier, delete, put};
use crate::{PageAt, PageParams, Slot, read_page};

const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];

fn give_up(applier: &mut Applier, oldest: Revision) {
    applier.apply(0, &Command::KeepHistoryFrom { oldest });
    applier
        .history()
        .trim(applier.store.oldest_kept())
        .expect("a trim");
}

fn import<'a>(floor: u64, keys: &[&'a [u8]]) -> Command<'a> {
    let puts = keys.iter().map(|key| Op::Put {
        key,
        value: b"imported",
        lifetime: Lifetime::Unlimited,
        previous: Previous::Unwanted,
    });
    Command::Import {
        floor: Revision(floor),
        txn: Txn {
            then: puts.collect(),
            ..Txn::default()
        },
    }
}

fn records(applier: &Applier, at: Revision, direction: Order) -> Vec<KeyValue> {
    let wanted = PageParams {
        range: KeySpan::all(),
        direction,
        shape: Shape::Records,
        max_keys: 100,
        max_bytes: 100_000,
        at: PageAt::Revision(at),
    };
    let page = read_page(&applier.hold(), applier.history(), &wanted).expect("a kept revision");
    page.kvs
}

fn image_bytes(applier: &Applier) -> u64 {
    let memtables = applier.history().statistics().memtables;
    memtables.iter().map(|memtable| memtable.image_bytes).sum()
}

#[test]
fn what_is_deleted_and_given_up_is_not_written_again() {
    for (oldest, images_at_most) in [(Revision(1), 60_000), (Revision(u64::MAX), 15_000)] {
        let mut applier = Applier::new();
        for key in KEYS {
            applier.apply(0, &put(key.as_bytes(), &[b'x'; 10_000], Condition::Always, None));
        }
        applier.freeze();
        applier.flush_memtable();
        let before = image_bytes(&applier);
        for key in KEYS {
            applier.apply(0, &delete(key.as_bytes(), Condition::Always));
        }
        assert_eq!(applier.store.deleted_bytes(), 50_000);
        give_up(&mut applier, oldest);
        let expected = [10_000, 50_000][usize::from(oldest == Revision(1))];
        assert_eq!(
            applier.store.deleted_bytes(),
            expected,
            "of the last change, or of all"
        );
        applier.freeze();
        applier.flush_memtable();
        let images = image_bytes(&applier) - before;
        assert_eq!(images > 50_000, oldest == Revision(1), "{images} bytes");
        assert!(images < images_at_most, "{images} bytes");
        applier.restart();
        assert_eq!(applier.keys(), Vec::<Vec<u8>>::new());
    }
}

#[test]
fn each_revision_that_is_kept_reads_as_it_was() {
    for seed in 0..300 {
        live(seed);
    }
}

fn live(seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut applier = Applier::with_memtables([600, 1 << 30][random.usize(..2)]);
    applier.raise_version();
    let mut states: BTreeMap<Revision, Vec<KeyValue>> = BTreeMap::new();
    for _ in 0..60 {
        let key = KEYS[random.usize(..KEYS.len())].as_bytes();
        match random.u8(..13) {
            0..5 => {
                let value = vec![b'v'; random.usize(..30)];
                applier.apply(0, &put(key, &value, Condition::Always, None));
            }
            5..8 => {
                applier.apply(0, &delete(key, Condition::Always));
            }
            8 => {
                let oldest = random.u64(applier.store.oldest_kept().0..=applier.store.revision().0 + 1);
                give_up(&mut applier, Revision(oldest));
            }
            9 => applier.freeze(),
            10 => applier.flush_with_images((random.u8(..3) == 0).then_some(0)),
            11 => {
                let floor = random.u64(..applier.store.revision().0 * 2);
                applier.apply(0, &import(floor, &[b"d", b"b"]));
            }
            _ => applier.flush_memtable(),
        }
        let revision = applier.store.revision();
        states.entry(revision).or_insert_with(|| {
            let state = applier.hold();
            let record = |item: Result<(Bytes, crate::Stored), _>| {
                let (key, stored) = item.expect("a record");
                let record = stored.record().expect("resolved");
                KeyValue { key, record }
            };
            state.range(&[], None).map(record).collect()
        });
        let oldest_kept = applier.store.oldest_kept().max(applier.history().oldest_kept());
        for (at, expected) in states.range(oldest_kept..) {
            let reported = records(&applier, *at, Order::Ascending);
            assert_eq!(&reported, expected, "seed {seed}: at {at} of {revision}");
            let mut back = records(&applier, *at, Order::Descending);
            back.reverse();
            assert_eq!(&back, expected, "seed {seed}: backwards, at {at} of {revision}");
        }
    }
}

#[test]
fn an_import_continues_at_its_floor_with_one_revision_for_each_change() {
    const FLOOR: u64 = 5_000_000_000;
    let mut applier = Applier::new();
    applier.raise_version();
    applier.apply(0, &put(b"a", b"value", Condition::Always, None));
    applier.apply(0, &import(FLOOR, &[]));
    assert_eq!(
        (applier.store.revision().0, applier.store.oldest_kept().0),
        (2, 1)
    );
    applier.apply(0, &import(FLOOR, &[b"c", b"b"]));
    applier.apply(0, &import(7, &[b"d"]));
    let floor_above = |at| {
        applier
            .history()
            .view()
            .floor_above(Revision(at))
            .unwrap()
            .map(|floor| floor.0)
    };
    assert_eq!(
        [1, 2, 3, FLOOR - 1, FLOOR].map(floor_above),
        [None, None, Some(FLOOR), Some(FLOOR), None]
    );
    // The first restart replays the log, and the second one opens the flushed files.
    for _ in 0..2 {
        applier.restart();
        assert_eq!(applier.store.oldest_kept().0, FLOOR);
        let created = [b"a", b"c", b"b", b"d"].map(|key| applier.get(key).unwrap().create_revision.0);
        assert_eq!(created, [2, FLOOR, FLOOR + 1, FLOOR + 2]);
        assert_eq!(records(&applier, Revision(FLOOR), Order::Ascending).len(), 2);
        applier.apply(0, &put(b"e", b"value", Condition::Always, None));
        applier.freeze();
        applier.flush_memtable();
    }
}

/// A watch that resumes at the delete returns the deleted record.
#[test]
fn what_a_delete_took_away_is_known_as_long_as_the_delete_is_kept() {
    let mut applier = Applier::new();
    applier.apply(0, &put(b"a", b"value", Condition::Always, None));
    applier.freeze();
    applier.flush_memtable();
    applier.apply(0, &delete(b"a", Condition::Always));
    let deleted = applier.store.revision();
    give_up(&mut applier, deleted);
    applier.freeze();
    applier.flush_memtable();
    // Trims the put's event, so that only its before-image is left.
    give_up(&mut applier, deleted);
    let before = applier.history().view().explained(b"a", Revision(deleted.0 - 1));
    let before = before.expect("history can be read").flatten();
    assert!(matches!(before, Some(Slot::Live(stored)) if stored.value == Bytes::from("value").into()));
}

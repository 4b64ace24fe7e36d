//! Pages compared with a plain map, on the in-memory and the real LSM store, with flushes in between.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use raftkv_protocol::{Command, Condition, KeySpan, Keys, Op, Order, Previous, Revision, Shape, Txn};

use super::rig::{Applier, delete, put};
use crate::base::{Base, BaseConfig, LsmBase, TwinBase};
use crate::history::HistoryError;
use crate::{
    EmptyRange, Keep, Page, PageAt, PageContent, PageNumber, PageOutcome, PageParams, PageReader, PageSource,
    read_page,
};

type Map = BTreeMap<Bytes, (Bytes, Revision)>;

#[derive(Clone, Debug)]
enum Step {
    Put(u8, u8),
    Delete(u8),
    /// Deletes all keys between two keys.
    DeleteRange(u8, u8),
    Freeze,
    FlushMemtable,
    /// Starts a listing. Each later step reads one of its pages.
    List(Listing),
}

#[derive(Clone, Debug)]
struct Listing {
    wanted: PageParams,
    way: Way,
}

/// Source of the further pages of a listing.
#[derive(Clone, Copy, Debug)]
enum Way {
    Kept,
    History,
}

fn key(number: u8) -> Bytes {
    Bytes::from(format!("key{number:02}"))
}

fn delete_range<'a>(from: &'a [u8], to: &'a [u8]) -> Command<'a> {
    let keys = Keys::Range { from, to: Some(to) };
    let previous = Previous::Unwanted;
    Command::Txn(Txn {
        then: vec![Op::Delete { keys, previous }],
        ..Txn::default()
    })
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let bound = || proptest::option::of((0..14_u8).prop_map(key));
    let direction = prop_oneof![Just(Order::Ascending), Just(Order::Descending)];
    let shape = prop_oneof![
        2 => Just(Shape::Records),
        1 => Just(Shape::KeysOnly),
        1 => Just(Shape::CountOnly)
    ];
    let way = prop_oneof![Just(Way::Kept), Just(Way::History)];
    let listing = (bound(), bound(), direction, shape, 1..5_u32, 0..400_u32, way);
    let listing = listing.prop_map(|(from, to, direction, shape, max_keys, max_bytes, way)| Listing {
        wanted: PageParams {
            range: KeySpan {
                from: from.unwrap_or_default(),
                to,
            },
            direction,
            shape,
            max_keys,
            max_bytes,
            at: PageAt::Held,
        },
        way,
    });
    let step = prop_oneof![
        6 => (0..12_u8, 0..60_u8).prop_map(|(key, bytes)| Step::Put(key, bytes)),
        2 => (0..12_u8).prop_map(Step::Delete),
        1 => (0..12_u8, 0..12_u8).prop_map(|(from, to)| Step::DeleteRange(from, to)),
        1 => Just(Step::Freeze),
        2 => Just(Step::FlushMemtable),
        2 => listing.prop_map(Step::List),
    ];
    proptest::collection::vec(step, 0..60)
}

/// A listing in progress, with the records returned so far.
struct Open {
    number: PageNumber,
    at: Revision,
    wanted: PageParams,
    way: Way,
    reported: Vec<(Bytes, Bytes, Revision)>,
    count: u64,
    is_over: bool,
}

impl Open {
    fn take(&mut self, page: Page) {
        assert_eq!(page.at, self.at, "all pages are of one state");
        let limit = u64::from(self.wanted.max_keys);
        assert!(page.count <= limit, "{page:?}");
        self.count += page.count;
        let reported = page.kvs.into_iter();
        self.reported
            .extend(reported.map(|kv| (kv.key, kv.record.value, kv.record.mod_revision)));
        match (page.last, self.wanted.direction) {
            (None, _) => self.is_over = true,
            (Some(last), Order::Ascending) => {
                self.wanted.range.from = [&last[..], &[0]].concat().into();
            }
            (Some(last), Order::Descending) => self.wanted.range.to = Some(last),
        }
    }

    fn expected(&self, whole: &KeySpan, state: &Map) -> Vec<(Bytes, Bytes, Revision)> {
        let inside = state.iter().filter(|(key, _)| whole.contains(key));
        let mut expected: Vec<_> = inside
            .map(|(key, (value, revision))| match self.wanted.shape {
                Shape::Records => (key.clone(), value.clone(), *revision),
                Shape::KeysOnly | Shape::CountOnly => (key.clone(), Bytes::new(), *revision),
            })
            .collect();
        if self.wanted.direction == Order::Descending {
            expected.reverse();
        }
        expected
    }
}

/// A store with its listings.
struct World<B: Base> {
    applier: Applier<B>,
    reader: PageReader<B::View>,
    map: Map,
    /// The expected content at each revision.
    then: BTreeMap<Revision, Map>,
    open: Vec<(Open, KeySpan)>,
    /// Empty ranges found by pages. The store receives them after the next step.
    empty: Vec<(Revision, Vec<EmptyRange>)>,
}

impl<B: Base> World<B> {
    fn new(base: B, memtables_bytes: u64) -> World<B> {
        World {
            applier: Applier::over(base, memtables_bytes),
            reader: PageReader::default(),
            map: Map::new(),
            then: BTreeMap::from([(Revision(1), Map::new())]),
            open: Vec::new(),
            empty: Vec::new(),
        }
    }

    fn run(&mut self, now_ms: u64, step: &Step) {
        match step {
            Step::Put(number, bytes) => {
                let (key, value) = (key(*number), vec![*number; usize::from(*bytes)]);
                self.applier
                    .apply(now_ms, &put(&key, &value, Condition::Always, None));
                self.map
                    .insert(key, (value.into(), self.applier.store.revision()));
            }
            Step::Delete(number) => {
                self.applier
                    .apply(now_ms, &delete(&key(*number), Condition::Always));
                self.map.remove(&key(*number));
            }
            Step::DeleteRange(from, to) => {
                let (from, to) = (key(*from), key(*to));
                self.applier.apply(now_ms, &delete_range(&from, &to));
                self.map.retain(|key, _| *key < from || *key >= to);
            }
            Step::Freeze => self.applier.freeze(),
            Step::FlushMemtable => self.applier.flush_memtable(),
            Step::List(listing) => self.begin(listing),
        }
        self.then.insert(self.applier.store.revision(), self.map.clone());
        for (at, empty) in std::mem::take(&mut self.empty) {
            self.applier.store.learn_empty_ranges(at, empty);
        }
    }

    fn begin(&mut self, listing: &Listing) {
        let mut open = Open {
            number: PageNumber(self.open.len() as u64),
            at: self.applier.store.revision(),
            wanted: listing.wanted.clone(),
            way: listing.way,
            reported: Vec::new(),
            count: 0,
            is_over: false,
        };
        let memory = PageSource::Memory(Box::new(self.applier.store.pin()));
        let page = self.read(memory, &open, Keep::ForMore);
        open.take(page);
        self.open.push((open, listing.wanted.range.clone()));
    }

    fn read(&mut self, source: PageSource, open: &Open, keep: Keep) -> Page {
        let base = self.applier.base().clone();
        let state = self.reader.open(&base, source).expect("the base reads");
        let state = state.expect("no flush in between");
        self.applier.store.expect_empty_ranges();
        let history = self.applier.history();
        let page = (open.number, keep);
        match self
            .reader
            .read(history, state, page, &PageContent::Records(open.wanted.clone()))
        {
            Ok(PageOutcome::Read(page)) => {
                self.empty.push((page.at, page.empty.clone()));
                page
            }
            other => panic!("{other:?}"),
        }
    }

    /// Reads the next page of each listing.
    fn go_on(&mut self) {
        let mut open = std::mem::take(&mut self.open);
        for (listing, _) in open.iter_mut().filter(|(listing, _)| !listing.is_over) {
            let source = match listing.way {
                Way::Kept => {
                    listing.wanted.at = PageAt::Held;
                    PageSource::Kept(listing.number)
                }
                Way::History => {
                    listing.wanted.at = PageAt::Revision(listing.at);
                    PageSource::Memory(Box::new(self.applier.store.pin()))
                }
            };
            let page = self.read(source, listing, Keep::Nothing);
            listing.take(page);
        }
        self.open = open;
    }

    fn finish(mut self) {
        while self.open.iter().any(|(listing, _)| !listing.is_over) {
            self.go_on();
        }
        for (listing, whole) in &self.open {
            let expected = listing.expected(whole, &self.then[&listing.at]);
            assert_eq!(listing.count, expected.len() as u64, "{:?}", listing.wanted);
            if listing.wanted.shape != Shape::CountOnly {
                assert_eq!(listing.reported, expected, "{:?}", listing.wanted);
            }
        }
        let kept: Vec<_> = self.open.iter().map(|(listing, _)| listing.number).collect();
        kept.into_iter().for_each(|number| self.reader.release(number));
        assert_eq!(self.reader.kept(), 0);
        for (at, map) in &self.then {
            assert_eq!(self.count_at(*at), map.len() as u64, "at revision {at}");
        }
    }

    fn count_at(&self, at: Revision) -> u64 {
        let mut wanted = PageParams {
            range: KeySpan::all(),
            direction: Order::Ascending,
            shape: Shape::CountOnly,
            max_keys: 5,
            max_bytes: 0,
            at: PageAt::Revision(at),
        };
        let (state, mut count) = (self.applier.hold(), 0);
        loop {
            let page = read_page(&state, self.applier.history(), &wanted).expect("the page is read");
            count += page.count;
            let Some(last) = page.last else { return count };
            wanted.range.from = [&last[..], &[0]].concat().into();
        }
    }
}

fn run_all<B: Base>(base: B, memtables_bytes: u64, steps: &[Step]) {
    let mut world = World::new(base, memtables_bytes);
    for (number, step) in steps.iter().enumerate() {
        world.go_on();
        world.run(number as u64, step);
    }
    world.finish();
}

proptest! {
    #[test]
    fn pages_over_the_twin_tell_one_state(steps in steps(), memtables_bytes in 0..3000u64) {
        run_all(TwinBase::new(), memtables_bytes, &steps);
    }

    #[test]
    fn what_was_at_a_log_time_is_the_state_of_the_last_batch_until_then(
        steps in steps(),
        memtables_bytes in 0..3000u64,
        ends in proptest::collection::vec(any::<bool>(), 60),
    ) {
        let mut world = World::new(TwinBase::new(), memtables_bytes);
        let mut at_time = Vec::new();
        for (number, (step, ends_here)) in steps.iter().zip(ends).enumerate() {
            // Several steps can share a log time.
            let now_ms = number as u64 / 2;
            world.run(now_ms, step);
            if ends_here {
                // Restarts the process from the flushed state and the log.
                world.applier.restart();
            }
            at_time.resize(now_ms as usize + 1, Revision(1));
            at_time[now_ms as usize] = world.applier.store.revision();
        }
        let view = world.applier.history().view();
        let current = world.applier.store.revision();
        for (now_ms, expected) in at_time.iter().enumerate() {
            let found = view.revision_at(now_ms as u64 * 1000 + 999, current).expect("all is kept");
            prop_assert_eq!(found, *expected, "at {} ms", now_ms);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn pages_over_the_engine_tell_one_state(steps in steps(), memtables_bytes in 0..3000u64) {
        let directory = tempfile::tempdir().expect("a directory");
        let base = LsmBase::open(directory.path(), &BaseConfig::default()).expect("an empty base");
        run_all(base, memtables_bytes, &steps);
    }
}

#[test]
fn log_time_before_what_is_kept_is_refused() {
    let mut applier = Applier::with_memtables(0);
    for number in 0..30 {
        applier.put(number, "k", None);
        if number % 10 == 9 {
            applier.freeze();
            applier.flush_memtable();
        }
    }
    let wanted = |at| PageParams {
        range: KeySpan::all(),
        direction: Order::Ascending,
        shape: Shape::Records,
        max_keys: 1,
        max_bytes: 100,
        at,
    };
    let read = |applier: &Applier, at| read_page(&applier.hold(), applier.history(), &wanted(at));
    assert_eq!(
        read(&applier, PageAt::LogTime(5000)).expect("kept").at,
        Revision(7)
    );
    applier.history().trim(Revision(12)).expect("a trim");
    assert_eq!(
        read(&applier, PageAt::LogTime(10_000)).expect("kept").at,
        Revision(12)
    );
    for at in [PageAt::LogTime(9_999), PageAt::Revision(Revision(11))] {
        let refused = read(&applier, at);
        assert!(
            matches!(
                refused,
                Err(HistoryError::Compacted {
                    oldest_kept: Revision(12)
                })
            ),
            "{refused:?}"
        );
    }
}

#[test]
fn a_page_of_the_past_passes_a_limited_number_of_newer_keys() {
    let mut applier = Applier::with_memtables(0);
    applier.put(0, "old", None);
    let at = applier.store.revision();
    for number in 0..50 {
        applier.put(1, &format!("new{number:02}"), None);
    }
    let mut wanted = PageParams {
        range: KeySpan::all(),
        direction: Order::Ascending,
        shape: Shape::Records,
        max_keys: 2,
        max_bytes: 1000,
        at: PageAt::Revision(at),
    };
    let read = |wanted: &PageParams| read_page(&applier.hold(), applier.history(), wanted).expect("kept");
    // In tests a page passes five keys.
    for _ in 0..10 {
        let page = read(&wanted);
        assert_eq!(page.count, 0);
        wanted.range.from = [&page.last.expect("more follows")[..], &[0]].concat().into();
    }
    let page = read(&wanted);
    assert_eq!((&page.kvs[0].key[..], page.last), (&b"old"[..], None));
}

/// The first page of all keys, with the limits of a client.
fn first_page<B: Base>(applier: &Applier<B>, shape: Shape, at: PageAt) -> Page {
    let wanted = PageParams {
        range: KeySpan::all(),
        direction: Order::Ascending,
        shape,
        max_keys: raftkv_protocol::MAX_PAGE_KEYS,
        max_bytes: raftkv_protocol::MAX_PAGE_BYTES,
        at,
    };
    read_page(&applier.hold(), applier.history(), &wanted).expect("the page is read")
}

#[test]
fn a_page_without_values_ends_after_one_mebibyte_on_disk_or_many_keys() {
    let mut applier = Applier::with_memtables(0);
    let value = vec![7; 100_000];
    for number in 0..30_u32 {
        applier.apply(0, &put(&number.to_be_bytes(), &value, Condition::Always, None));
    }
    assert_eq!(first_page(&applier, Shape::CountOnly, PageAt::Held).count, 30);
    applier.freeze();
    applier.flush_memtable();
    for at in [PageAt::Held, PageAt::Revision(Revision(21))] {
        let counted = first_page(&applier, Shape::CountOnly, at);
        assert_eq!((counted.count, counted.last.is_some()), (10, true));
        let listed = first_page(&applier, Shape::KeysOnly, at);
        assert_eq!(listed.value_lengths, [100_000; 10]);
    }
    let mut applier = Applier::new();
    for number in 0..9000_u32 {
        applier.apply(0, &put(&number.to_be_bytes(), b"", Condition::Always, None));
    }
    assert_eq!(first_page(&applier, Shape::CountOnly, PageAt::Held).count, 8192);
}

//! The cost of a read of history follows its answer, and not the store. The tests count the reads of the disk.

use bytes::Bytes;
use raftkv_protocol::{Command, Condition, KeySpan, Lifetime, Op, Order, Previous, Revision, Shape, Txn};

use super::history_pages::continue_after;
use super::rig::{Applier, put};
use crate::{HistoryParams, HistoryQuery, PageAt, PageParams, Since, read_page};

/// The first read for an event has this size.
const EVENT_READ_BYTES: u64 = 512;

/// What a read has cost, and the number of its results.
#[derive(Debug, Default)]
struct Cost {
    items: u64,
    pages: u64,
    reads: u64,
    bytes: u64,
    largest_page_bytes: u64,
}

impl Cost {
    /// Reads a page. `read` returns the number of its items, and whether more pages follow.
    fn add_page(&mut self, applier: &Applier, read: impl FnOnce() -> (usize, bool)) -> bool {
        let disk = applier.disk();
        let (reads, bytes) = (disk.operations(), disk.read_bytes());
        let (items, has_more) = read();
        self.items += items as u64;
        self.pages += 1;
        self.reads += disk.operations() - reads;
        self.bytes += disk.read_bytes() - bytes;
        self.largest_page_bytes = self.largest_page_bytes.max(disk.read_bytes() - bytes);
        has_more
    }
}

fn wanted(applier: &Applier, query: HistoryQuery) -> HistoryParams {
    HistoryParams {
        query,
        to: applier.store.revision(),
        oldest_kept: Revision(1),
        max_items: 1000,
    }
}

/// Reads pages until they have `items`, or end.
fn cost_of(applier: &Applier, mut wanted: HistoryParams, items: u64) -> Cost {
    let (state, mut cost) = (applier.hold(), Cost::default());
    while cost.items < items
        && cost.add_page(applier, || {
            let page = wanted.read(&state, applier.history()).expect("all is kept");
            (page.items.len(), continue_after(&mut wanted, &page))
        })
    {}
    cost
}

fn cost_of_all(applier: &Applier, query: HistoryQuery) -> Cost {
    cost_of(applier, wanted(applier, query), u64::MAX)
}

fn changes_of(prefix: &str) -> HistoryQuery {
    HistoryQuery::Changes {
        range: KeySpan::prefix(prefix.as_bytes()),
        first: Bytes::new(),
    }
}

fn diff_since(from: Revision) -> HistoryQuery {
    HistoryQuery::Diff(KeySpan::all(), Since::Revision(from))
}

fn cost_of_listing(applier: &Applier, at: Revision) -> Cost {
    let wanted = PageParams {
        range: KeySpan::all(),
        direction: Order::Ascending,
        shape: Shape::Records,
        max_keys: u32::MAX,
        max_bytes: u32::MAX,
        at: PageAt::Revision(at),
    };
    let mut cost = Cost::default();
    let has_more = cost.add_page(applier, || {
        let page = read_page(&applier.hold(), applier.history(), &wanted).expect("all is kept");
        (page.kvs.len(), page.last.is_some())
    });
    assert!(!has_more);
    cost
}

/// Puts a new value of 100 bytes for each number, in a revision of its own. Returns the last revision.
fn put_each(applier: &mut Applier, prefix: &str, numbers: impl IntoIterator<Item = u32>) -> Revision {
    for number in numbers {
        let key = format!("{prefix}{number:05}");
        let value = format!("{:100}", applier.store.revision().0);
        applier.apply(1, &put(key.as_bytes(), value.as_bytes(), Condition::Always, None));
    }
    applier.history().write_pending().unwrap();
    applier.store.revision()
}

/// Puts a key for each number in one revision.
fn put_together(applier: &mut Applier, prefix: &str, numbers: impl IntoIterator<Item = u32>) {
    let keys: Vec<String> = numbers
        .into_iter()
        .map(|number| format!("{prefix}{number:05}"))
        .collect();
    let put = |key| Op::Put {
        key: String::as_bytes(key),
        value: &[b'v'; 100],
        lifetime: Lifetime::Unlimited,
        previous: Previous::Unwanted,
    };
    let then = keys.iter().map(put).collect();
    applier.apply(
        1,
        &Command::Txn(Txn {
            then,
            ..Txn::default()
        }),
    );
    applier.history().write_pending().unwrap();
}

/// The numbers below `count`, in an order that depends on the seed.
fn shuffled(count: u32, seed: u64) -> Vec<u32> {
    let mut numbers: Vec<u32> = (0..count).collect();
    fastrand::Rng::with_seed(seed).shuffle(&mut numbers);
    numbers
}

/// Runs `check` before a flush, and again after a flush and a restart. The caches of history are empty at first.
fn before_and_after_a_flush(mut applier: Applier, check: impl Fn(&Applier)) {
    check(&applier);
    applier.freeze();
    applier.flush_memtable();
    applier.restart();
    check(&applier);
}

/// Ten quiet keys, and then 40,000 changes of 2,000 other keys, which take 6 MB.
fn quiet_keys_in_a_busy_store() -> Applier {
    let mut applier = Applier::new();
    put_each(&mut applier, "quiet/", (0..10).chain(0..2));
    for round in 0..80 {
        put_together(
            &mut applier,
            "busy/",
            (0..500).map(|number| round % 4 * 500 + number),
        );
    }
    applier
}

#[test]
fn the_history_of_a_quiet_prefix_costs_as_much_as_those_of_its_keys() {
    before_and_after_a_flush(quiet_keys_in_a_busy_store(), |applier| {
        let prefix = cost_of_all(applier, changes_of("quiet/"));
        assert_eq!((prefix.items, prefix.pages), (12, 1), "{prefix:?}");
        assert!(prefix.bytes < 512 << 10, "{prefix:?}");
        let of_key = |number| cost_of_all(applier, HistoryQuery::Key(format!("quiet/{number:05}").into()));
        let reads_of_keys: u64 = (0..10).map(|number| of_key(number).reads).sum();
        assert!(prefix.reads <= 3 * reads_of_keys, "{prefix:?}, {reads_of_keys}");
    });
}

#[test]
fn the_latest_changes_of_all_keys_cost_only_the_end_of_history() {
    before_and_after_a_flush(quiet_keys_in_a_busy_store(), |applier| {
        let wanted = HistoryParams {
            max_items: 20,
            ..wanted(applier, changes_of(""))
        };
        let cost = cost_of(applier, wanted, 20);
        assert_eq!((cost.items, cost.pages), (20, 1), "{cost:?}");
        assert!(cost.bytes < 256 << 10, "{cost:?}");
    });
}

#[test]
fn a_prefix_with_too_many_keys_to_look_up_is_scanned_once_and_in_bounded_pages() {
    let mut applier = Applier::new();
    for prefix in ["many/", "other/", "third/"] {
        for first in (0..40_000).step_by(500) {
            put_together(&mut applier, prefix, first..first + 500);
        }
    }
    let wanted = HistoryParams {
        max_items: 1,
        ..wanted(&applier, changes_of("many/"))
    };
    let cost = cost_of(&applier, wanted, 1);
    assert_eq!((cost.items, cost.pages), (1, 3), "{cost:?}");
    assert!(cost.bytes < applier.history().event_bytes(), "{cost:?}");
    assert!(cost.largest_page_bytes < 8 << 20, "{cost:?}");
}

#[test]
fn a_diff_reads_two_events_for_each_key() {
    const KEYS: u32 = 3000;
    let mut applier = Applier::new();
    let rounds = [1, 2, 3, 4].map(|seed| put_each(&mut applier, "key/", shuffled(KEYS, seed)));
    before_and_after_a_flush(applier, |applier| {
        let cost = cost_of_all(applier, diff_since(rounds[1]));
        assert_eq!(cost.items, u64::from(KEYS));
        assert!(cost.reads < cost.items * 9 / 4, "{cost:?}");
        let history_bytes = applier.history().statistics().bytes;
        assert!(
            cost.bytes < cost.items * 2 * EVENT_READ_BYTES + history_bytes,
            "{cost:?}"
        );
    });
}

#[test]
fn a_diff_of_one_revision_reads_little_of_a_large_memtable() {
    let mut applier = Applier::new();
    for first in (0..20_000).step_by(500) {
        put_together(&mut applier, "key/", first..first + 500);
    }
    let last = put_each(&mut applier, "key/", [7]);
    before_and_after_a_flush(applier, |applier| {
        let cost = cost_of_all(applier, diff_since(Revision(last.0 - 1)));
        assert_eq!((cost.items, cost.pages), (1, 1), "{cost:?}");
        assert!(cost.bytes < 256 << 10, "{cost:?}");
    });
}

#[test]
fn a_past_listing_reads_one_event_for_each_key_however_many_versions_it_has() {
    let mut applier = Applier::new();
    (0..80).for_each(|_| put_together(&mut applier, "key/", 0..500));
    before_and_after_a_flush(applier, |applier| {
        let cost = cost_of_listing(applier, Revision(40));
        assert_eq!(cost.items, 500);
        // The others are pages of the index.
        assert!(cost.reads < 600, "{cost:?}");
        let again = cost_of_listing(applier, Revision(20));
        assert!(again.reads < 510, "{again:?}");
    });
}

#[test]
fn the_search_for_a_version_of_a_busy_key_reads_few_of_its_neighbours() {
    let mut applier = Applier::new();
    put_each(&mut applier, "key/", [0; 2000]);
    before_and_after_a_flush(applier, |applier| {
        for at in (2..2000).step_by(37) {
            let cost = cost_of_listing(applier, Revision(at));
            assert!(cost.items == 1 && cost.reads <= 24, "{cost:?} at {at}");
        }
    });
}

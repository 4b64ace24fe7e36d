//! Known empty ranges: they make scans shorter, and never hide a key.

use bytes::Bytes;
use raftkv_protocol::{Condition, KeySpan, Order, Shape};

use super::rig::{Applier, delete, put};
use crate::{Page, PageAt, PageParams, State, read_page};

fn key(number: u32) -> Bytes {
    format!("key{number:04}").into()
}

fn first_page<V: crate::base::BaseView>(applier: &Applier, state: &State<V>) -> Page {
    let wanted = PageParams {
        range: KeySpan::all(),
        direction: Order::Ascending,
        shape: Shape::KeysOnly,
        max_keys: 1,
        max_bytes: 1000,
        at: PageAt::Held,
    };
    read_page(state, applier.history(), &wanted).expect("the latest state")
}

/// Finds the first key as a node does: continues after pages with only tombstones, and remembers empty
/// ranges. Also returns the number of pages read.
fn first_key(applier: &mut Applier) -> (Option<Bytes>, usize) {
    for pages in 1..1000 {
        applier.store.expect_empty_ranges();
        let page = first_page(applier, &applier.hold());
        applier.store.learn_empty_ranges(page.at, page.empty);
        if page.count > 0 || page.last.is_none() {
            return (page.kvs.first().map(|kv| kv.key.clone()), pages);
        }
    }
    panic!("the scan does not end")
}

fn filled(keys: u32) -> Applier {
    let mut applier = Applier::with_memtables(0);
    for number in 0..keys {
        applier.apply(0, &put(&key(number), b"value", Condition::Always, None));
    }
    applier.freeze();
    applier.flush_memtable();
    applier
}

#[test]
fn taking_the_first_key_of_a_queue_costs_the_same_however_many_were_taken() {
    let mut applier = filled(300);
    for number in 0..299 {
        let (first, pages) = first_key(&mut applier);
        assert_eq!((first, pages), (Some(key(number)), 1), "one page is enough");
        applier.apply(0, &delete(&key(number), Condition::Always));
    }
}

#[test]
fn what_was_passed_once_is_jumped_over_until_a_key_is_put_there() {
    let mut applier = filled(100);
    for number in 0..99 {
        applier.apply(0, &delete(&key(number), Condition::Always));
    }
    let (first, pages) = first_key(&mut applier);
    assert_eq!(first, Some(key(99)));
    assert!(pages > 10, "{pages} pages: each passes few keys in a test");
    assert_eq!(first_key(&mut applier), (Some(key(99)), 1));
    applier.apply(0, &put(&key(50), b"new", Condition::Always, None));
    assert_eq!(first_key(&mut applier), (Some(key(50)), 1));
}

/// Puts a key after the scanned state, but before the scan reports its empty ranges.
fn put_beside_a_scan() -> Option<Bytes> {
    let mut applier = filled(4);
    for number in 0..4 {
        applier.apply(0, &delete(&key(number), Condition::Always));
    }
    applier.store.expect_empty_ranges();
    let held = applier.hold();
    applier.apply(0, &put(&key(2), b"new", Condition::Always, None));
    let page = first_page(&applier, &held);
    assert!(!page.empty.is_empty());
    applier.store.learn_empty_ranges(page.at, page.empty);
    first_key(&mut applier).0
}

fn put_after_a_scan() -> Option<Bytes> {
    let mut applier = filled(4);
    for number in 0..4 {
        applier.apply(0, &delete(&key(number), Condition::Always));
    }
    assert_eq!(first_key(&mut applier).0, None);
    applier.apply(0, &put(&key(2), b"new", Condition::Always, None));
    first_key(&mut applier).0
}

#[test]
fn a_put_ends_the_emptiness_of_its_range_whenever_that_was_found() {
    assert_eq!(put_beside_a_scan(), Some(key(2)));
    assert_eq!(put_after_a_scan(), Some(key(2)));
}

//! Tests of the changes of a key and of diffs, against a copy of the state at each revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::prelude::*;
use raftkv_protocol::{Command, Condition, KeySpan, Keys, Op, Previous, Record, Revision, Txn};

use super::rig::{Applier, put};
use crate::base::Base;
use crate::history::HistoryError;
use crate::reads::history_page::PageLimits;
use crate::{HistoryFound, HistoryParams, HistoryQuery, Since, Stored, checkpoint_in, rewrite_checkpoint};

const KEYS: u8 = 8;

#[derive(Clone, Debug)]
enum Step {
    Put(u8, u8),
    Delete {
        from: u8,
        keys: u8,
    },
    /// Writes the pending events to their file.
    Write,
    Freeze,
    Flush,
    Restart,
}

/// Limits that the few keys of these tests reach.
const SMALL: PageLimits = PageLimits {
    keys: 3,
    page_effort: 4,
};

fn limits() -> impl Strategy<Value = PageLimits> {
    let any = (1..6usize, 1..300usize).prop_map(|(keys, page_effort)| PageLimits { keys, page_effort });
    prop_oneof![Just(SMALL), Just(PageLimits::USUAL), any]
}

/// One of the values is so large that three of its events fill a segment.
fn value(number: u8) -> Vec<u8> {
    vec![number; if number == 0 { 25_000 } else { 1 }]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        10 => (0..KEYS, 0..3u8).prop_map(|(key, value)| Step::Put(key, value)),
        3 => (0..KEYS, 1..7u8).prop_map(|(from, keys)| Step::Delete { from, keys }),
        3 => Just(Step::Write),
        2 => Just(Step::Freeze),
        2 => Just(Step::Flush),
        1 => Just(Step::Restart),
    ];
    proptest::collection::vec(step, 0..60)
}

/// Log time in microseconds, and the record of each key, at each revision.
type States = BTreeMap<u64, (u64, Vec<Option<Record>>)>;

fn run(steps: &[Step], memtables_bytes: u64) -> (Applier, States) {
    let mut applier = Applier::with_memtables(memtables_bytes);
    let mut states = States::from([(1, (0, vec![None; KEYS.into()]))]);
    for (now_ms, step) in (1..).zip(steps) {
        match *step {
            Step::Put(key, number) => {
                drop(applier.apply(now_ms, &put(&[key], &value(number), Condition::Always, None)))
            }
            Step::Delete { from, keys } => {
                let keys = Keys::Range {
                    from: &[from],
                    to: Some(&[from + keys]),
                };
                let then = vec![Op::Delete {
                    keys,
                    previous: Previous::Unwanted,
                }];
                applier.apply(
                    now_ms,
                    &Command::Txn(Txn {
                        then,
                        ..Txn::default()
                    }),
                );
            }
            Step::Write => applier.history().write_pending().expect("room"),
            Step::Freeze => applier.freeze(),
            Step::Flush => applier.flush_memtable(),
            Step::Restart => applier.restart(),
        }
        let records = (0..KEYS).map(|key| applier.get(&[key])).collect();
        states
            .entry(applier.store.revision().0)
            .or_insert((now_ms * 1000, records));
    }
    (applier, states)
}

/// Reads all pages.
fn pages(applier: &Applier, query: HistoryQuery, to: u64) -> Result<Vec<HistoryFound>, HistoryError> {
    pages_within(applier, query, to, (SMALL, 2))
}

fn pages_within(
    applier: &Applier,
    query: HistoryQuery,
    to: u64,
    (limits, max_items): (PageLimits, u32),
) -> Result<Vec<HistoryFound>, HistoryError> {
    let mut wanted = HistoryParams {
        query,
        to: Revision(to),
        oldest_kept: Revision(1),
        max_items,
    };
    let mut pages = Vec::new();
    loop {
        let page = wanted.read_within(&applier.hold(), applier.history(), limits)?;
        assert!(page.items.len() <= max_items as usize, "{page:?}");
        pages.push(page.clone());
        if !continue_after(&mut wanted, &page) {
            return Ok(pages);
        }
    }
}

/// Turns a request into that for the next page. Returns false if there is none.
pub(super) fn continue_after(wanted: &mut HistoryParams, page: &HistoryFound) -> bool {
    let Some((key, to)) = page.next.clone() else {
        return false;
    };
    wanted.to = to;
    match &mut wanted.query {
        HistoryQuery::Diff(range, _) => range.from = key,
        HistoryQuery::Changes { first, .. } => *first = key,
        HistoryQuery::Key(_) | HistoryQuery::Archive(_) => {}
    }
    true
}

fn diff(range: KeySpan, from: u64) -> HistoryQuery {
    HistoryQuery::Diff(range, Since::Revision(Revision(from)))
}

fn record(stored: Option<&Stored>) -> Option<Record> {
    stored.map(|stored| stored.record().expect("the lineage is resolved"))
}

proptest! {
    #[test]
    fn changes_and_differences_agree_with_the_states(
        steps in steps(),
        memtables_bytes in 0..3000u64,
        revisions in any::<[u64; 3]>(),
        first_key in 0..7u8,
        limits in (limits(), prop_oneof![1..4u32, Just(100)]),
    ) {
        let (applier, states) = run(&steps, memtables_bytes);
        let mut revisions = revisions.map(|any| 1 + any % applier.store.revision().0);
        revisions.sort_unstable();
        let [oldest, from, to] = revisions;
        applier.history().trim(Revision(oldest)).expect("a trim");
        let state = |key: u8, at: u64| states[&at].1[usize::from(key)].clone();
        let changes = |key| (oldest + 1..=to).rev().filter(move |at| state(key, *at) != state(key, at - 1));
        let read = |query| {
            let mut items = Vec::new();
            for page in pages_within(&applier, query, to, limits).expect("the revisions are kept") {
                for item in page.items {
                    let at = item.after.mod_revision();
                    let time = page.origins.get(&at).map(|origin| origin.log_time_us);
                    assert_eq!(time, (at.0 >= oldest).then_some(states[&at.0].0));
                    items.push((item.key[0], record(item.before.as_ref()), at.0, record(item.after.live())));
                }
            }
            items
        };

        for key in 0..KEYS {
            let revisions = changes(key).chain(state(key, oldest).map(|first| first.mod_revision.0));
            let expected: Vec<_> = revisions.map(|at| (key, None, at, state(key, at))).collect();
            prop_assert_eq!(read(HistoryQuery::Key(vec![key].into())), expected);
        }

        let value = |key, at| state(key, at).map(|record| record.value);
        let expected: Vec<_> = (first_key..KEYS - 1)
            .filter(|key| value(*key, from) != value(*key, to))
            .map(|key| (key, state(key, from), changes(key).next().expect("it differs"), state(key, to)))
            .collect();
        let range = KeySpan { from: vec![first_key].into(), to: Some(vec![KEYS - 1].into()) };
        prop_assert_eq!(read(diff(range.clone(), from)), expected);
        let all = (oldest + 1..=to).rev().flat_map(|at| (first_key..KEYS - 1).map(move |key| (key, at)));
        let expected: Vec<_> = all
            .map(|(key, at)| (key, state(key, at - 1), at, state(key, at)))
            .filter(|(_, before, _, after)| before != after)
            .collect();
        prop_assert_eq!(read(HistoryQuery::Changes { range: range.clone(), first: Bytes::new() }), expected);
        let refused = pages(&applier, diff(range, oldest - 1), to);
        prop_assert!(matches!(refused, Err(HistoryError::Compacted { .. })), "{:?}", refused);
    }
}

#[test]
fn a_diff_does_not_visit_unchanged_keys() {
    let mut applier = Applier::with_memtables(0);
    for keys in [300, 2] {
        for number in 0..300 {
            applier.put(1, &format!("{keys}/{:03}", number % keys), None);
        }
        applier.freeze();
        applier.flush_memtable();
    }
    // A page compares at most three keys here. The first interval is read from the events.
    for (from, to, expected) in [(151, 153, ["300/150", "300/151"]), (301, 601, ["2/000", "2/001"])] {
        let pages = pages(&applier, diff(KeySpan::all(), from), to).expect("all is kept");
        assert_eq!(pages.len(), 1);
        let keys: BTreeSet<_> = pages[0].items.iter().map(|item| item.key.clone()).collect();
        assert_eq!(keys, expected.map(Bytes::from).into());
    }
}

#[test]
fn a_key_outside_the_range_with_the_same_hash_is_left_out() {
    let (quiet, busy) = ("quiet/curpmnq", "busy/imphqhu");
    assert_eq!(crc32c::crc32c(quiet.as_bytes()), crc32c::crc32c(busy.as_bytes()));
    let mut applier = Applier::new();
    for key in [quiet, busy, quiet].into_iter().chain([busy; 20]) {
        applier.put(1, key, None);
    }
    for _ in 0..2 {
        for limits in [SMALL, PageLimits::USUAL] {
            let (range, first) = (KeySpan::prefix(b"quiet/"), Bytes::new());
            let pages = pages_within(&applier, HistoryQuery::Changes { range, first }, 24, (limits, 9));
            let items = pages
                .expect("all is kept")
                .into_iter()
                .flat_map(|page| page.items);
            let revisions = items.map(|item| {
                (
                    item.before.map(|old| old.mod_revision.0),
                    item.after.mod_revision().0,
                )
            });
            assert_eq!(revisions.collect::<Vec<_>>(), [(Some(2), 4), (None, 2)]);
        }
        applier.freeze();
        applier.flush_memtable();
    }
}

/// A restore or recovery skips at least 10^12 revisions.
#[test]
fn the_changes_of_a_range_pass_the_gaps_of_restores_in_one_page() {
    let mut applier = Applier::new();
    applier.put(1, "before", None);
    applier.freeze();
    applier.flush_memtable();
    for end in [1000, 2000] {
        let view = applier.base().view().expect("a view");
        let mut metadata = checkpoint_in(&view).expect("readable").expect("flushed");
        (metadata.memtable, metadata.revision) = (metadata.memtable.next(), Revision(end));
        let leapt = applier.history().leap(metadata.memtable, metadata.revision);
        leapt.expect("room");
        rewrite_checkpoint(applier.base(), &metadata).expect("room");
        applier.restart();
    }
    applier.put(2, "after", None);
    let revisions = |to| -> Vec<Vec<u64>> {
        let (range, first) = (KeySpan::all(), Bytes::new());
        let pages = pages(&applier, HistoryQuery::Changes { range, first }, to).expect("all is kept");
        let of_page = |page: &HistoryFound| {
            page.items
                .iter()
                .map(|item| item.after.mod_revision().0)
                .collect()
        };
        pages.iter().map(of_page).collect()
    };
    assert_eq!(revisions(2001), [[2001, 2]]);
    for within_a_gap in [2000, 1500, 1000, 3] {
        assert_eq!(revisions(within_a_gap), [[2]], "from {within_a_gap}");
    }
}

/// Commit 57e2480 records no wall-clock times. An undo by age must not take its keys for new ones.
#[test]
fn a_time_before_the_first_record_is_known_only_for_an_empty_store() {
    let mut applier = Applier::new();
    applier.put(5, "k", None);
    let read = |log_time_us| {
        pages(
            &applier,
            HistoryQuery::Diff(KeySpan::all(), Since::UpToLogTime(log_time_us)),
            2,
        )
    };
    assert_eq!(read(4_999).expect("it was empty")[0].from, Revision(1));
    assert!(matches!(read(5_000), Err(HistoryError::Compacted { .. })));
}

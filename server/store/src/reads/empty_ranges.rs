//! Key ranges that are known to be empty. A scan skips them instead of reading the tombstones in them.
//!
//! Tombstones stay in memory and on disk until a compaction drops them, and a scan has to read all of them to
//! find the next live key. Therefore a scan that passed many tombstones reports the empty range, and a range
//! delete adds its range. A put splits the range that contains its key. The ranges only save time: without
//! them a scan returns the same keys.
//!
//! A scan reads an older state than the one that receives its report. [`KnownEmpty::expect_empty_ranges`]
//! therefore records puts while scans are running, and each reported range is split at the keys put after the
//! scanned state.

#[cfg(any(test, feature = "simulation"))]
mod planted;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::{KeySpan, Order, Revision, key_after};
use raftkv_raft::simulation::{buggify, is_buggify_on, mark, planted};

use crate::records::key::Key;

/// Minimum number of tombstones that makes an empty range worth remembering. Lower in tests, which have few
/// keys.
const MIN_PASSED: u64 = if cfg!(test) { 2 } else { 1000 };

/// Maximum number of remembered ranges. Beyond it, the range with the fewest tombstones is dropped.
const MAX_RANGES: usize = 128;

/// Maximum number of puts recorded while scans are running. Reports from scans that began before the oldest
/// recorded put are ignored.
const MAX_RECORDED: usize = 8192;

/// A key range without live keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmptyRange {
    /// The key range.
    pub range: KeySpan,
    /// Approximate number of tombstones in the range.
    pub passed: u64,
}

/// Known empty ranges, ascending and disjoint. A clone is a snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct EmptyRanges(Arc<Vec<EmptyRange>>);

impl EmptyRanges {
    /// Adds a range and merges it with overlapping and adjacent ones.
    pub(super) fn learn(&mut self, found: EmptyRange) {
        let EmptyRange {
            mut range,
            mut passed,
        } = found;
        if has_no_keys(&range) {
            return;
        }
        let is_before = |known: &EmptyRange| known.range.to.as_ref().is_some_and(|to| *to < range.from);
        let begin = self.0.partition_point(is_before);
        let is_reached = |known: &EmptyRange| range.to.as_ref().is_none_or(|to| known.range.from <= *to);
        let end = begin + self.0[begin..].partition_point(is_reached);
        for known in &self.0[begin..end] {
            passed = passed.saturating_add(known.passed);
            range.from = range.from.min(known.range.from.clone());
            range.to = match (range.to.take(), &known.range.to) {
                (Some(to), Some(other)) => Some(to.max(other.clone())),
                (None, _) | (_, None) => None,
            };
        }
        if passed < min_passed() {
            return;
        }
        mark("empty range remembered");
        self.replace(begin..end, [EmptyRange { range, passed }]);
    }

    /// Replaces the ranges at `places`, and keeps the limit. The weight of an evicted range is taken off all others. So
    /// heavy ranges whose tombstones are long gone cannot keep new ones out for good.
    fn replace(&mut self, places: Range<usize>, new: impl IntoIterator<Item = EmptyRange>) {
        let ranges = Arc::make_mut(&mut self.0);
        ranges.splice(places, new);
        if ranges.len() > MAX_RANGES
            && let Some(lightest) = (0..ranges.len()).min_by_key(|at| ranges[*at].passed)
        {
            let evicted = ranges.remove(lightest);
            ranges.iter_mut().for_each(|known| known.passed -= evicted.passed);
        }
    }

    /// Splits the range that contains `key`, which is live now. The parts share its weight. If a half would be too light
    /// to remember, the part before the key gets all of it, because most queues grow at their end.
    fn put(&mut self, key: &[u8]) {
        let Some(at) = self.place_of(key) else { return };
        planted!("empty_range_outlives_a_put" => return);
        mark("empty range split by a put");
        let EmptyRange { range, passed } = self.0[at].clone();
        let before = KeySpan {
            from: range.from,
            to: Some(Bytes::copy_from_slice(key)),
        };
        let after = KeySpan {
            from: key_after(key),
            to: range.to,
        };
        planted!("empty_ranges_split_without_a_limit" => return planted::split(self, at, (before, after)));
        let part = |range, passed| EmptyRange { range, passed };
        let half = passed / 2;
        match (has_no_keys(&before), has_no_keys(&after)) {
            (true, true) => self.replace(at..at + 1, []),
            (true, false) => self.replace(at..at + 1, [part(after, passed)]),
            (false, false) if half >= min_passed() => {
                self.replace(at..at + 1, [part(before, passed - half), part(after, half)]);
            }
            (false, _) => self.replace(at..at + 1, [part(before, passed)]),
        }
    }

    /// The number of tombstones that all ranges are thought to have.
    fn weight(&self) -> u128 {
        self.0.iter().map(|known| u128::from(known.passed)).sum()
    }

    fn place_of(&self, key: &[u8]) -> Option<usize> {
        let at = self
            .0
            .partition_point(|known| known.range.from <= key)
            .checked_sub(1)?;
        self.0[at].range.contains(key).then_some(at)
    }

    /// The first range, in the given direction, that overlaps `range`.
    pub(super) fn next_in(&self, range: &KeySpan, direction: Order) -> Option<&KeySpan> {
        let at = match direction {
            Order::Ascending => self
                .0
                .partition_point(|known| known.range.to.as_ref().is_some_and(|to| *to <= range.from)),
            Order::Descending => self
                .0
                .partition_point(|known| range.to.as_ref().is_none_or(|to| known.range.from < *to))
                .checked_sub(1)?,
        };
        let known = &self.0.get(at)?.range;
        let begins_before =
            |one: &KeySpan, other: &KeySpan| other.to.as_ref().is_none_or(|to| one.from < *to);
        (begins_before(known, range) && begins_before(range, known)).then_some(known)
    }
}

fn has_no_keys(range: &KeySpan) -> bool {
    range.to.as_ref().is_some_and(|to| *to <= range.from)
}

fn min_passed() -> u64 {
    match buggify("one deleted key makes an empty range") {
        true => 1,
        false => MIN_PASSED,
    }
}

/// Known empty ranges, and the puts since running scans began.
#[derive(Debug, Default)]
pub(crate) struct KnownEmpty {
    pub(crate) ranges: EmptyRanges,
    /// Revision after which all puts are recorded; `None`: no scan is running.
    since: Option<Revision>,
    puts: VecDeque<(Revision, Key)>,
}

impl KnownEmpty {
    /// Records a put of `key` at `revision`.
    pub(crate) fn put(&mut self, key: &[u8], revision: Revision) {
        if !self.ranges.0.is_empty() {
            // Runs of the simulator are too short for the harm of a growing weight, so they check the cause. Real nodes must
            // live on, because the tests of ageing measure that harm.
            let before = is_buggify_on().then(|| self.ranges.weight());
            self.ranges.put(key);
            debug_assert!(
                before.is_none_or(|before| self.ranges.weight() <= before),
                "a put adds no tombstones (R140)"
            );
        }
        if self.since.is_none() {
            return;
        }
        self.puts.push_back((revision, key.into()));
        if self.puts.len() > MAX_RECORDED {
            self.since = self.puts.pop_front().map(|(revision, _)| revision);
        }
    }

    /// Adds a range that is empty in the current state.
    pub(crate) fn learn(&mut self, found: EmptyRange) {
        self.ranges.learn(found);
    }

    /// Starts recording puts, because a scan of the current state begins. Recording ends with
    /// [`KnownEmpty::expect_no_empty_ranges`].
    pub(crate) fn expect_empty_ranges(&mut self, revision: Revision) {
        self.since.get_or_insert(revision);
    }

    /// Stops recording puts, because no scan is running.
    pub(crate) fn expect_no_empty_ranges(&mut self) {
        self.since = None;
        self.puts.clear();
    }

    /// Adds the empty ranges found by a scan of the state at revision `at`.
    pub(crate) fn learn_empty_ranges(&mut self, at: Revision, found: Vec<EmptyRange>) {
        if found.is_empty() || self.since.is_none_or(|since| at < since) {
            return;
        }
        for found in found {
            self.ranges.learn(found);
        }
        let KnownEmpty { ranges, puts, .. } = self;
        let later = puts.partition_point(|(revision, _)| *revision <= at);
        planted!("empty_range_reported_late_believed" => return);
        for (_, key) in puts.range(later..) {
            ranges.put(key.as_bytes());
        }
    }
}

/// Collects empty ranges during a scan.
#[derive(Debug)]
pub(crate) struct EmptyFinder {
    range: KeySpan,
    direction: Order,
    last_live: Option<Bytes>,
    /// Number of tombstones since the last live key.
    passed: u64,
    has_jumped: bool,
    found: Vec<EmptyRange>,
}

impl EmptyFinder {
    pub(crate) fn new(range: &KeySpan, direction: Order) -> EmptyFinder {
        EmptyFinder {
            range: range.clone(),
            direction,
            last_live: None,
            passed: 0,
            has_jumped: false,
            found: Vec::new(),
        }
    }

    /// Counts a tombstone.
    pub(crate) fn passed(&mut self) {
        self.passed += match buggify("a deleted key counts as many") {
            true => MIN_PASSED,
            false => 1,
        };
    }

    /// Records that the scan skipped a known empty range.
    pub(crate) fn jumped(&mut self) {
        self.has_jumped = true;
    }

    /// Records that the scan reached a live key.
    pub(crate) fn live(&mut self, key: &Bytes) {
        self.ends_at(Some(key), true);
        self.last_live = Some(key.clone());
    }

    /// Ends the scan and returns the ranges found. `last` is the tombstone at which the scan stopped; `None`:
    /// it reached the end of the range.
    pub(crate) fn finish(mut self, last: Option<&Bytes>) -> Vec<EmptyRange> {
        self.ends_at(last, false);
        self.found
    }

    fn ends_at(&mut self, key: Option<&Bytes>, is_live: bool) {
        let passed = std::mem::take(&mut self.passed);
        let has_jumped = std::mem::take(&mut self.has_jumped);
        // A skipped range joins the tombstones on its two sides.
        if passed == 0 || (passed < min_passed() && !has_jumped) {
            return;
        }
        let KeySpan { from, to } = self.range.clone();
        let range = match self.direction {
            Order::Ascending => KeySpan {
                from: self.last_live.as_deref().map_or(from, key_after),
                to: match key {
                    Some(key) if is_live => Some(key.clone()),
                    Some(key) => Some(key_after(key)),
                    None => to,
                },
            },
            Order::Descending => KeySpan {
                from: match key {
                    Some(key) if is_live => key_after(key),
                    Some(key) => key.clone(),
                    None => from,
                },
                to: self.last_live.clone().or(to),
            },
        };
        self.found.push(EmptyRange { range, passed });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(from: &str, to: &str) -> KeySpan {
        KeySpan {
            from: Bytes::copy_from_slice(from.as_bytes()),
            to: (!to.is_empty()).then(|| Bytes::copy_from_slice(to.as_bytes())),
        }
    }

    fn known(ranges: &[(&str, &str)]) -> EmptyRanges {
        let mut known = EmptyRanges::default();
        for (from, to) in ranges {
            let range = range(from, to);
            known.learn(EmptyRange {
                range,
                passed: MIN_PASSED,
            });
        }
        known
    }

    fn reported(known: &EmptyRanges) -> Vec<KeySpan> {
        known.0.iter().map(|known| known.range.clone()).collect()
    }

    #[test]
    fn ranges_that_overlap_or_touch_are_one() {
        for (learnt, expected) in [
            (vec![("a", "b"), ("c", "d")], vec![("a", "b"), ("c", "d")]),
            (vec![("c", "d"), ("a", "b"), ("b", "c")], vec![("a", "d")]),
            (
                vec![("b", "d"), ("a", "c"), ("x", "")],
                vec![("a", "d"), ("x", "")],
            ),
            (vec![("b", "c"), ("a", "")], vec![("a", "")]),
            (vec![("b", "b"), ("c", "a")], vec![]),
        ] {
            let expected: Vec<_> = expected.iter().map(|(from, to)| range(from, to)).collect();
            assert_eq!(reported(&known(&learnt)), expected, "{learnt:?}");
        }
    }

    #[test]
    fn a_put_splits_the_range_that_holds_its_key() {
        let mut known = known(&[("a", "c"), ("x", "")]);
        known.learn(EmptyRange {
            range: range("a", "c"),
            passed: MIN_PASSED,
        });
        for outside in ["c", "d", "A"] {
            known.put(outside.as_bytes());
        }
        assert_eq!(reported(&known), [range("a", "c"), range("x", "")]);
        known.put(b"b");
        assert_eq!(
            reported(&known),
            [range("a", "b"), range("b\0", "c"), range("x", "")]
        );
        known.put(b"a");
        assert_eq!(
            reported(&known),
            [range("a\0", "b"), range("b\0", "c"), range("x", "")]
        );
    }

    /// A queue with random ids is polled, and then its consumer pauses.
    #[test]
    fn puts_neither_add_weight_nor_exceed_the_limit() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut known = EmptyRanges::default();
        for poll in 1..=60 {
            let range = range("jobs/", "jobs0");
            known.learn(EmptyRange { range, passed: 100 });
            (0..100).for_each(|_| known.put(format!("jobs/{:016x}", rng.u64(..)).as_bytes()));
            assert_eq!(known.weight(), poll * 100);
        }
        for _ in 0..5000 {
            known.put(format!("jobs/{:016x}", rng.u64(..)).as_bytes());
            assert!(known.0.len() <= MAX_RANGES, "{} ranges", known.0.len());
        }
    }

    #[test]
    fn heavy_old_ranges_do_not_keep_a_new_one_out_for_good() {
        let mut known = EmptyRanges::default();
        for number in 0..MAX_RANGES {
            let range = range(&format!("old/{number:03}/"), &format!("old/{number:03}0"));
            known.learn(EmptyRange { range, passed: 100 });
        }
        let is_remembered = |_: &u32| {
            let range = range("jobs/", "jobs0");
            known.learn(EmptyRange { range, passed: 10 });
            known.place_of(b"jobs/1").is_some()
        };
        // By then its scans have passed more tombstones than an old range saves.
        assert_eq!((1..=100).find(is_remembered), Some(11));
    }

    #[test]
    fn the_next_range_is_found_from_both_sides() {
        let known = known(&[("b", "d"), ("f", "h"), ("x", "")]);
        let next = |from, to, direction| known.next_in(&range(from, to), direction).cloned();
        use Order::{Ascending, Descending};
        assert_eq!(next("a", "", Ascending), Some(range("b", "d")));
        assert_eq!(next("c", "e", Ascending), Some(range("b", "d")));
        assert_eq!(next("d", "f", Ascending), None);
        assert_eq!(next("d", "g", Ascending), Some(range("f", "h")));
        assert_eq!(next("a", "", Descending), Some(range("x", "")));
        assert_eq!(next("a", "x", Descending), Some(range("f", "h")));
        assert_eq!(next("d", "f", Descending), None);
        assert_eq!(next("a", "b", Descending), None);
    }
}

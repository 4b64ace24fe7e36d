//! A set of key ranges.

use std::borrow::Borrow;
use std::collections::{BTreeMap, btree_map};
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;

use crate::KeySpan;

/// A union of key ranges, each with its lower bound (inclusive) and upper bound (exclusive; `None`: it has none).
/// `K` is an owned or a borrowed key.
///
/// # Invariants
/// * The ranges are disjoint, not adjacent, and not empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spans<K>(BTreeMap<K, Option<K>>);

impl<K: Borrow<[u8]> + Clone + Ord> Spans<K> {
    /// Adds a range, and merges it with those that it overlaps or touches.
    pub fn insert(&mut self, from: K, to: Option<K>) {
        if to.as_ref().is_some_and(|to| *to <= from) {
            return;
        }
        let (mut first, mut end) = (from, to);
        if let Some((other, other_end)) = self.0.range::<K, _>(..=&first).next_back()
            && other_end.as_ref().is_none_or(|other_end| *other_end >= first)
        {
            first = other.clone();
        }
        while let Some((other, _)) = self.0.range::<K, _>(&first..).next()
            && end.as_ref().is_none_or(|end| other <= end)
        {
            let other = other.clone();
            end = further(end, self.0.remove::<K>(&other).flatten());
        }
        self.0.insert(first, end);
    }

    /// Returns whether `key` is in one of the ranges.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        let mut before = self.0.range::<[u8], _>((Unbounded, Included(key)));
        before
            .next_back()
            .is_some_and(|(_, to)| to.as_ref().is_none_or(|to| key < to.borrow()))
    }
}

/// The larger of two upper bounds; `None` stands for no upper bound.
fn further<K: Ord>(one: Option<K>, other: Option<K>) -> Option<K> {
    Some(one?.max(other?))
}

impl<K: Borrow<[u8]> + Clone + Ord> Extend<(K, Option<K>)> for Spans<K> {
    fn extend<I: IntoIterator<Item = (K, Option<K>)>>(&mut self, ranges: I) {
        ranges.into_iter().for_each(|(from, to)| self.insert(from, to));
    }
}

impl<K: Borrow<[u8]> + Clone + Ord> FromIterator<(K, Option<K>)> for Spans<K> {
    fn from_iter<I: IntoIterator<Item = (K, Option<K>)>>(ranges: I) -> Spans<K> {
        let mut spans = Spans(BTreeMap::new());
        spans.extend(ranges);
        spans
    }
}

/// The bounds of the ranges, ascending.
impl<K> IntoIterator for Spans<K> {
    type Item = (K, Option<K>);
    type IntoIter = btree_map::IntoIter<K, Option<K>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

/// The keys that two lists of ranges have in common, as ascending ranges that do not touch.
#[must_use]
pub fn common_spans(some: &[KeySpan], others: &[KeySpan]) -> Vec<KeySpan> {
    let common = |one: &KeySpan, other: &KeySpan| KeySpan {
        from: (&one.from).max(&other.from).clone(),
        to: one.to.iter().chain(&other.to).min().cloned(),
    };
    let parts = some
        .iter()
        .flat_map(|one| others.iter().map(move |other| common(one, other)));
    KeySpan::joined(parts.filter(|part| !part.is_empty()).collect())
}

/// Splits a range into the adjacent prefixes from which it was merged. Parts of prefixes are left out.
pub fn whole_prefixes(span: &KeySpan) -> impl Iterator<Item = Bytes> {
    let starts = std::iter::successors(Some(span.from.clone()), |prefix| {
        KeySpan::prefix(prefix).to.filter(|next| span.contains(next))
    });
    starts.filter(|prefix| further(KeySpan::prefix(prefix).to, span.to.clone()) == span.to)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option::weighted;
    use proptest::prelude::*;
    use proptest::test_runner::TestRunner;

    use super::*;

    /// All keys of up to two bytes out of four, ascending. Some are direct neighbours, such as `[1]` and `[1, 0]`.
    fn keys() -> Vec<Bytes> {
        let with_longer = |first| {
            [vec![first]]
                .into_iter()
                .chain((0..4).map(move |last| vec![first, last]))
        };
        let keys = [Vec::new()].into_iter().chain((0..4).flat_map(with_longer));
        keys.map(Bytes::from).collect()
    }

    /// The longest runs of `keys` that lie in any of `spans`.
    fn runs(keys: &[Bytes], spans: &[KeySpan]) -> Vec<KeySpan> {
        let is_in = |key: &Bytes| spans.iter().any(|span| span.contains(key));
        let mut runs: Vec<KeySpan> = Vec::new();
        for key in keys {
            match (runs.last_mut().filter(|run| run.to.is_none()), is_in(key)) {
                (Some(run), false) => run.to = Some(key.clone()),
                (None, true) => runs.push(KeySpan {
                    from: key.clone(),
                    to: None,
                }),
                (Some(_), true) | (None, false) => {}
            }
        }
        runs
    }

    #[test]
    fn merged_ranges_are_the_longest_runs_of_the_keys_in_their_parts() {
        let keys = keys();
        // A length of 0 gives an empty range, and one of -1 a reversed one.
        let span = (0..keys.len(), weighted(0.95, -1..6_isize)).prop_map(|(first, length)| KeySpan {
            from: keys[first].clone(),
            to: length.and_then(|length| keys.get(first.saturating_add_signed(length)).cloned()),
        });
        let outcome = TestRunner::deterministic().run(&vec(span, 0..8), |parts| {
            let borrowed = parts.iter().map(|part| (&part.from[..], part.to.as_deref()));
            let spans: Spans<&[u8]> = borrowed.collect();
            for key in &keys {
                prop_assert_eq!(spans.contains(key), parts.iter().any(|part| part.contains(key)));
            }
            let (some, others) = parts.split_at(parts.len() / 2);
            let common = common_spans(some, others);
            for key in &keys {
                let is_in = |spans: &[KeySpan]| spans.iter().any(|span| span.contains(key));
                prop_assert_eq!(is_in(&common), is_in(some) && is_in(others));
            }
            prop_assert_eq!(runs(&keys, &parts), KeySpan::joined(parts));
            Ok(())
        });
        outcome.unwrap();
    }
}

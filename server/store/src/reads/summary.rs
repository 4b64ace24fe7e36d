//! A bounded summary of all changes: which ranges of keys have changed, and when?
//!
//! Each key begins as a range of its own. When there are too many, keys with a common prefix are joined. The
//! prefixes share the limit fairly, so one with millions of keys does not coarsen its small neighbours. A summary
//! can report a change that did not happen, and never omits one.

use bytes::Bytes;
use raftkv_protocol::{KeySpan, Revision};
use serde::{Deserialize, Serialize};

const FORMAT_VERSION: u8 = 1;

/// Maximum number of ranges.
const MAX_RANGES: usize = 4096;

/// Keys count as equal if they agree in this many bytes.
const KEY_BYTES: usize = 256;

/// The changes of one key within some revisions.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyChanges<'a> {
    pub(super) key: &'a [u8],
    pub(super) first: Revision,
    pub(super) last: Revision,
    /// The last change is a deletion.
    pub(super) is_deleted: bool,
}

/// The revisions at which a range of keys has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Revisions {
    /// The last change that is known to have left history; 0 if there is none.
    trimmed: Revision,
    /// The first and last of the other changes. They are apart, so that a watch can resume and receive them.
    recent: Option<(Revision, Revision)>,
    /// The last deletion, unless its key was created again; 0 if there is none.
    deleted: Revision,
}

impl Revisions {
    fn join(&mut self, other: Revisions) {
        self.trimmed = self.trimmed.max(other.trimmed);
        self.deleted = self.deleted.max(other.deleted);
        self.recent = match (self.recent, other.recent) {
            (Some(own), Some(other)) => Some((own.0.min(other.0), own.1.max(other.1))),
            (own, other) => own.or(other),
        };
    }

    fn aged(mut self, oldest_kept: Revision) -> Revisions {
        if let Some((_, last)) = self.recent.take_if(|(_, last)| *last < oldest_kept) {
            self.trimmed = self.trimmed.max(last);
        }
        self
    }

    /// The first revision from `from` on that can be a change.
    fn next_change(self, from: Revision) -> Option<Revision> {
        if self.trimmed >= from {
            return Some(from);
        }
        let (first, last) = self.recent?;
        (last >= from).then_some(first.max(from))
    }
}

/// The keys from `first` to `last`, both inclusive and cut to [`KEY_BYTES`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Range<K> {
    first: K,
    last: K,
    revisions: Revisions,
}

/// The changes of some consecutive revisions.
///
/// # Invariants
/// The ranges ascend and do not overlap. There are at most [`MAX_RANGES`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Summary {
    /// Changes up to this revision are unknown.
    after: Revision,
    through: Revision,
    ranges: Vec<Range<Bytes>>,
}

impl Summary {
    /// Creates a summary that begins after `revision`.
    pub(super) fn after(revision: Revision) -> Summary {
        Summary {
            after: revision,
            through: revision,
            ranges: Vec::new(),
        }
    }

    /// The last revision that the summary covers.
    pub(super) fn through(&self) -> Revision {
        self.through
    }

    pub(super) fn covers(&self, revision: Revision) -> bool {
        self.after < revision && revision <= self.through
    }

    /// Adds all later changes up to revision `through`. Their keys must ascend.
    pub(super) fn extended<'a>(
        &'a self,
        changes: impl Iterator<Item = KeyChanges<'a>>,
        through: Revision,
        oldest_kept: Revision,
    ) -> Summary {
        assert!(through >= self.through, "a summary only grows");
        let borrowed = self.ranges.iter().map(|range| Range {
            first: &range.first[..],
            last: &range.last[..],
            revisions: range.revisions.aged(oldest_kept),
        });
        let (mut earlier, mut ranges) = (borrowed.peekable(), Vec::new());
        for change in changes {
            assert!(change.last <= through, "a change lies within the summary");
            let key = cut(change.key);
            let revisions = Revisions {
                trimmed: Revision(0),
                recent: Some((change.first, change.last)),
                deleted: if change.is_deleted {
                    change.last
                } else {
                    Revision(0)
                },
            }
            .aged(oldest_kept);
            ranges.extend(std::iter::from_fn(|| earlier.next_if(|range| range.first <= key)));
            match ranges.last_mut() {
                Some(range) if key <= range.last => {
                    assert!(key >= range.first, "the keys ascend");
                    range.revisions.join(revisions);
                }
                _ => ranges.push(Range {
                    first: key,
                    last: key,
                    revisions,
                }),
            }
            if ranges.len() >= 4 * MAX_RANGES {
                coarsen(&mut ranges);
            }
        }
        ranges.extend(earlier);
        coarsen(&mut ranges);
        let owned = ranges.iter().map(|range| Range {
            first: Bytes::copy_from_slice(range.first),
            last: Bytes::copy_from_slice(range.last),
            revisions: range.revisions,
        });
        Summary {
            after: self.after,
            through,
            ranges: owned.collect(),
        }
    }

    /// The first revision from `from` on at which a key of `span` can have changed. Every revision that the summary
    /// does not cover counts as such.
    pub(super) fn next_change(&self, span: &KeySpan, from: Revision) -> Revision {
        if !self.covers(from) {
            return from;
        }
        let changes = self.within(span).filter_map(|range| range.next_change(from));
        changes.min().unwrap_or(Revision(self.through.0 + 1))
    }

    /// Returns whether a key of `span` that does not exist at the end can have been deleted from `from` on.
    pub(super) fn has_deletion(&self, span: &KeySpan, from: Revision) -> bool {
        !self.covers(from) || self.within(span).any(|range| range.deleted >= from)
    }

    fn within(&self, span: &KeySpan) -> impl Iterator<Item = Revisions> {
        let start = self.ranges.partition_point(|range| range.last < cut(&span.from));
        let begins_within = |range: &&Range<Bytes>| span.to.as_ref().is_none_or(|to| range.first < to);
        let ranges = self.ranges[start..].iter().take_while(begins_within);
        ranges.map(|range| range.revisions)
    }

    pub(super) fn encode(&self) -> Bytes {
        let encoded = postcard::to_extend(self, vec![FORMAT_VERSION]);
        encoded.expect("numbers and bytes always encode").into()
    }

    /// # Errors
    /// A description of the problem, if the bytes are invalid or of an unknown version.
    pub(super) fn decode(bytes: &[u8]) -> Result<Summary, &'static str> {
        let known = bytes.strip_prefix(&[FORMAT_VERSION]);
        postcard::from_bytes(known.ok_or("the summary of changes has an unknown format version")?)
            .map_err(|_| "the summary of changes cannot be decoded")
    }
}

fn cut(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEY_BYTES)]
}

/// Joins neighbours until at most [`MAX_RANGES`] are left. The ranges form a tree of prefixes. Each prefix divides
/// its share among the longer ones below it, and becomes one range if it has less than one for each.
fn coarsen(ranges: &mut Vec<Range<&[u8]>>) {
    if ranges.len() <= MAX_RANGES {
        return;
    }
    // The length of the prefix that each range has in common with the next one.
    let common = Vec::from_iter(ranges.windows(2).map(|pair| {
        let bytes = pair[0].last.iter().zip(pair[1].first);
        bytes.take_while(|(one, other)| one == other).count()
    }));
    let mut joins_previous = vec![false; ranges.len()];
    let mut prefixes = vec![(0..ranges.len(), MAX_RANGES)];
    while let Some((prefix, mut share)) = prefixes.pop() {
        if prefix.len() <= share {
            continue;
        }
        let gaps = &common[prefix.start..prefix.end - 1];
        let shortest = gaps.iter().min();
        let ends = (prefix.start + 1..)
            .zip(gaps)
            .filter(|(_, gap)| Some(*gap) == shortest);
        let mut start = prefix.start;
        let ends = ends.map(|(end, _)| end).chain([prefix.end]);
        let mut below = Vec::from_iter(ends.map(|end| std::mem::replace(&mut start, end)..end));
        if below.len() > share {
            joins_previous[prefix.start + 1..prefix.end].fill(true);
            continue;
        }
        below.sort_by_key(ExactSizeIterator::len);
        for (left, longer) in (1..=below.len()).rev().zip(below) {
            let own = longer.len().min(share / left);
            share -= own;
            prefixes.push((longer, own));
        }
    }
    for (range, joins) in std::mem::take(ranges).into_iter().zip(joins_previous) {
        match ranges.last_mut().filter(|_| joins) {
            Some(previous) => {
                previous.last = range.last;
                previous.revisions.join(range.revisions);
            }
            None => ranges.push(range),
        }
    }
    assert!(ranges.len() <= MAX_RANGES, "the shares add up to the limit");
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Adds one revision that changes these keys. All earlier ones have left history.
    fn with(summary: &Summary, keys: impl IntoIterator<Item = Vec<u8>>) -> Summary {
        let revision = Revision(summary.through.0 + 1);
        let mut keys = Vec::from_iter(keys);
        keys.sort_unstable();
        let changes = keys.iter().map(|key| KeyChanges {
            key,
            first: revision,
            last: revision,
            is_deleted: true,
        });
        summary.extended(changes, revision, revision)
    }

    #[test]
    fn a_busy_prefix_does_not_hide_its_quiet_neighbours() {
        let keys = std::env::var("SUMMARY_KEYS").map_or(100_000, |keys| keys.parse().unwrap());
        let mut rng = fastrand::Rng::with_seed(1);
        let quiet = |number| format!("d/services/production/europe/{number:03}").into_bytes();
        let mut summary = with(&Summary::after(Revision(1)), (0..500).map(quiet));
        for _ in 0..10 {
            let busy = (0..keys / 10).map(|_| format!("d/pods/{:x}", rng.u64(..)).into_bytes());
            summary = with(&summary, busy.chain([quiet(250)]));
        }
        let next = |span| summary.next_change(&span, Revision(3)).0;
        for number in 0..500 {
            assert_eq!(
                next(KeySpan::one(&quiet(number))),
                if number == 250 { 3 } else { 13 }
            );
        }
        let prefixes: [&[u8]; 4] = [b"d/pods/", b"d/pods0", b"d/pod/", b"never"];
        assert_eq!(
            prefixes.map(|prefix| next(KeySpan::prefix(prefix))),
            [3, 13, 13, 13]
        );
        assert!(summary.encode().len() < 250_000, "{}", summary.encode().len());
    }

    #[test]
    fn no_change_is_omitted_whatever_the_keys_are() {
        let mut rng = fastrand::Rng::with_seed(2);
        let mut summary = Summary::after(Revision(1));
        let mut changed = BTreeMap::new();
        for revision in 2..8 {
            let keys = Vec::from_iter((0..rng.usize(..25_000)).map(|_| {
                let shared = [0, 1, KEY_BYTES - 3, KEY_BYTES][rng.usize(..4)];
                let own = rng.usize(1..6);
                [vec![7; shared], Vec::from_iter((0..own).map(|_| rng.u8(..20)))].concat()
            }));
            changed.extend(keys.iter().map(|key| (key.clone(), Revision(revision))));
            summary = Summary::decode(&with(&summary, keys).encode()).unwrap();
        }
        assert!(changed.len() > 4 * MAX_RANGES && summary.ranges.len() <= MAX_RANGES);
        for (key, revision) in changed {
            let span = KeySpan::one(&key);
            assert_eq!(summary.next_change(&span, revision), revision);
            assert!(summary.has_deletion(&span, revision));
        }
    }

    #[test]
    fn the_bytes_of_version_1_never_change() {
        let summary = with(
            &with(&Summary::after(Revision(4)), [b"a".to_vec()]),
            [b"b".to_vec()],
        );
        let golden = [
            1, 4, 6, 2, 1, b'a', 1, b'a', 5, 0, 5, 1, b'b', 1, b'b', 0, 1, 6, 6, 6,
        ];
        assert_eq!(summary.encode()[..], golden);
        assert!(Summary::decode(&golden[..9]).is_err() && Summary::decode(&[2, 4, 6, 0]).is_err());
    }
}

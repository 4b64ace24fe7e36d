//! Snapshot of a memtable for readers. The rows are sorted when a reader first needs an order.
//!
//! A memtable stores its rows in the order in which their keys were first written. Few memtables are read in
//! key order before their flush, and a sorted tree would cost each put more than all its other work. The
//! reader's thread therefore does the sorting: the rows are divided into *runs* whose sizes are powers of
//! two, like the binary digits of the number of rows. The keys of a run and their positions never change, so
//! all later readers share a sorted run, and only new rows need sorting.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use raftkv_protocol::Revision;

use super::held_rows::{HeldRow, HeldRows};
use super::memtable::Held;

/// Minimum size of a shared run, in rows. The remaining last rows are sorted by each reader.
const SMALLEST_RUN: usize = 64;

/// Number of rows that an ascending reader prefetches at a time.
const PREFETCHED_ROWS: usize = 32;

/// Positions of rows, sorted by key.
type Run = Arc<[u32]>;

/// Sorted runs of the active memtable, by start and length.
#[derive(Debug, Default)]
pub(super) struct Runs {
    sorted: Mutex<BTreeMap<(usize, usize), Run>>,
}

impl Runs {
    fn get(&self, rows: &HeldRows, range: Range<usize>) -> Run {
        let name = (range.start, range.len());
        let lock = || self.sorted.lock().unwrap_or_else(PoisonError::into_inner);
        let mut already = Vec::new();
        {
            let runs = lock();
            let mut at = range.start;
            let longest = |at: usize| runs.range((at, 1)..=(at, range.end - at)).next_back();
            while at < range.end
                && let Some(((_, len), run)) = longest(at)
            {
                if *len == range.len() {
                    return run.clone();
                }
                already.push(run.clone());
                at += len;
            }
        }
        // Sorts without the lock, so that other readers can use the existing runs.
        let run = sorted(rows, &range, &already);
        let mut runs = lock();
        runs.retain(|(start, len), _| *start < range.start || start + len > range.end);
        runs.insert(name, run.clone());
        run
    }
}

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Layer {
    rows: HeldRows,
    /// Runs shared with other readers of the active memtable; `None`: the memtable is immutable, and its rows
    /// form a single run.
    growing: Option<Arc<Runs>>,
    runs: OnceLock<Vec<Run>>,
}

impl Layer {
    /// Creates a snapshot of the active memtable.
    pub(super) fn growing(rows: HeldRows, runs: Arc<Runs>) -> Layer {
        Layer {
            rows,
            growing: Some(runs),
            runs: OnceLock::new(),
        }
    }

    /// Creates a snapshot of an immutable memtable.
    pub(super) fn complete(rows: HeldRows) -> Layer {
        Layer {
            rows,
            growing: None,
            runs: OnceLock::new(),
        }
    }

    fn runs(&self) -> &[Run] {
        self.runs.get_or_init(|| match &self.growing {
            None => vec![sorted(&self.rows, &(0..self.rows.len()), &[])],
            Some(runs) => cut(self.rows.len())
                .map(|range| match range.len() < SMALLEST_RUN {
                    true => sorted(&self.rows, &range, &[]),
                    false => runs.get(&self.rows, range),
                })
                .collect(),
        })
    }

    /// Revision of the memtable's first change; `None` if it has none.
    pub(crate) fn first_revision(&self) -> Option<Revision> {
        self.rows.get(0).map(|row| row.held.first_revision)
    }

    /// State of a key in this memtable.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Held> {
        let found = |run: &Run| {
            let at = run.binary_search_by(|&at| self.key(at).cmp(key)).ok()?;
            self.rows.get(run[at] as usize)
        };
        self.runs().iter().find_map(found).map(|row| &row.held)
    }

    /// Rows with keys in `from..to` (`None`: no upper bound), one iterator for each run. Each key is in
    /// exactly one run.
    pub(crate) fn range(&self, from: &[u8], to: Option<&[u8]>) -> impl Iterator<Item = SortedRows<'_>> {
        let bounds = (from.to_vec(), to.map(<[u8]>::to_vec));
        self.runs().iter().map(move |run| {
            let (from, to) = (&bounds.0[..], bounds.1.as_deref());
            let begin = run.partition_point(|&at| self.key(at) < from);
            let end = to.map_or(run.len(), |to| run.partition_point(|&at| self.key(at) < to));
            SortedRows {
                rows: &self.rows,
                run: &run[begin..end.max(begin)],
            }
        })
    }

    /// All rows of an immutable memtable.
    ///
    /// # Panics
    /// If the memtable is still active.
    pub(crate) fn whole(&self) -> SortedRows<'_> {
        let [run] = self.runs() else {
            panic!("the active memtable has no single sorted run");
        };
        SortedRows {
            rows: &self.rows,
            run,
        }
    }

    fn key(&self, at: u32) -> &[u8] {
        self.rows[at as usize].key.as_bytes()
    }
}

/// Divides this number of rows into runs. Only the last one can be smaller than [`SMALLEST_RUN`].
fn cut(rows: usize) -> impl Iterator<Item = Range<usize>> {
    let mut start = 0;
    std::iter::from_fn(move || {
        let rest = rows - start;
        let len = match rest.checked_ilog2()? {
            log if rest >= SMALLEST_RUN => 1 << log,
            _ => rest,
        };
        start += len;
        Some(start - len..start)
    })
}

/// Positions in `range`, sorted by key. `already` contains the sorted runs at the start of the range, which
/// are only merged.
fn sorted(rows: &HeldRows, range: &Range<usize>, already: &[Run]) -> Run {
    let known = already.iter().flat_map(|run| run.iter().copied());
    let rest = range.start + already.iter().map(|run| run.len()).sum::<usize>();
    let places = known.chain(rest as u32..range.end as u32);
    let key = |at: u32| rows[at as usize].key.as_bytes();
    // Keys of one run often share a prefix. The eight bytes after it distinguish nearly all of them without
    // loading the row.
    let alike = shared_prefix(range.clone().map(|at| key(at as u32)));
    let mut order: Vec<(u64, u32)> = places.map(|at| (head(&key(at)[alike..]), at)).collect();
    let by_key = |(head, at): &(u64, u32), (other_head, other_at): &(u64, u32)| {
        head.cmp(other_head).then_with(|| key(*at).cmp(key(*other_at)))
    };
    match already.is_empty() {
        // Sorts in place to use as little extra memory as possible.
        true => order.sort_unstable_by(by_key),
        // Detects the sorted runs and merges them.
        false => order.sort_by(by_key),
    }
    order.into_iter().map(|(_, at)| at).collect()
}

/// Length of the longest common prefix, in bytes.
fn shared_prefix<'k>(mut keys: impl Iterator<Item = &'k [u8]>) -> usize {
    let Some(first) = keys.next() else { return 0 };
    keys.fold(first.len(), |alike, key| {
        let pairs = first[..alike].iter().zip(key);
        pairs.take_while(|(one, other)| one == other).count()
    })
}

/// First eight bytes as a number with the same order. Equal numbers need a comparison of the full keys.
fn head(bytes: &[u8]) -> u64 {
    let mut head = [0; 8];
    let len = bytes.len().min(head.len());
    head[..len].copy_from_slice(&bytes[..len]);
    u64::from_be_bytes(head)
}

/// Sorted rows of one run; iterates from both ends.
#[derive(Debug)]
pub(crate) struct SortedRows<'l> {
    rows: &'l HeldRows,
    run: &'l [u32],
}

impl SortedRows<'_> {
    /// Number of the remaining rows.
    pub(crate) fn len(&self) -> usize {
        self.run.len()
    }

    /// Loads the next rows, and then their keys, into the processor's cache. They are scattered in memory, and
    /// independent loads run in parallel (`prefetch.rs`).
    fn prefetch(&self) {
        let next = self.run.iter().take(PREFETCHED_ROWS);
        let rows = next.map(|&at| &self.rows[at as usize]);
        for row in rows.clone() {
            black_box((row.held.first_revision, row.held.slot.mod_revision()));
        }
        for key in rows.map(|row| row.key.as_bytes()) {
            black_box((key.first().copied(), key.last().copied()));
        }
    }
}

impl<'l> Iterator for SortedRows<'l> {
    type Item = &'l HeldRow;

    fn next(&mut self) -> Option<&'l HeldRow> {
        if self.run.len().is_multiple_of(PREFETCHED_ROWS) {
            self.prefetch();
        }
        let at = self.run.split_off_first()?;
        self.rows.get(*at as usize)
    }
}

impl DoubleEndedIterator for SortedRows<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let at = self.run.split_off_last()?;
        self.rows.get(*at as usize)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::records::record::Slot;

    fn row(key: &[u8]) -> HeldRow {
        HeldRow {
            key: key.into(),
            held: Held {
                slot: Slot::Deleted(Revision(1)),
                first_revision: Revision(1),
            },
        }
    }

    fn rows_of<'k>(keys: impl Iterator<Item = &'k [u8]>) -> HeldRows {
        let mut rows = HeldRows::default();
        keys.for_each(|key| rows.push(row(key)));
        rows
    }

    /// Unsorted keys with a common prefix, both longer and shorter than the eight bytes that are compared
    /// first.
    fn keys(count: u32) -> Vec<Bytes> {
        let one = |n: u32| {
            let scattered = n.wrapping_mul(0x9e37_79b9);
            let filler = "x".repeat((scattered % 40) as usize);
            format!("shared/{filler}/{scattered:010}").into()
        };
        (0..count).map(one).collect()
    }

    fn in_order(layer: &Layer, from: &[u8], to: Option<&[u8]>) -> Vec<Bytes> {
        let rows = layer.range(from, to).flat_map(|run| {
            let run: Vec<_> = run
                .map(|row| Bytes::copy_from_slice(row.key.as_bytes()))
                .collect();
            assert!(run.is_sorted(), "a run is in order");
            run
        });
        let mut rows: Vec<_> = rows.collect();
        rows.sort_unstable();
        rows
    }

    #[test]
    fn readers_of_a_growing_memtable_find_what_was_there_when_they_came() {
        let keys = keys(77 * SMALLEST_RUN as u32 + 17);
        let (mut rows, runs) = (HeldRows::default(), Arc::<Runs>::default());
        let mut layers = Vec::new();
        for (before, key) in keys.iter().enumerate() {
            if before % 700 == 0 {
                layers.push((before, Layer::growing(rows.clone(), runs.clone())));
            }
            rows.push(row(key));
        }
        // Starts with the newest snapshot: an older one must not use runs with rows that it does not contain.
        for (len, layer) in layers.iter().rev() {
            let mut expected = keys[..*len].to_vec();
            expected.sort_unstable();
            assert_eq!(in_order(layer, b"", None), expected, "{len} rows");
            let (from, to) = (&expected[len / 3..], &expected[len / 2..]);
            if let (Some(from), Some(to)) = (from.first(), to.first()) {
                let inside = &expected[len / 3..len / 2];
                assert_eq!(in_order(layer, from, Some(to)), inside, "{len} rows");
                assert_eq!(in_order(layer, to, Some(from)), Vec::<Bytes>::new(), "backwards");
            }
            for (place, key) in keys.iter().enumerate() {
                assert_eq!(layer.get(key).is_some(), place < *len, "{key:?} of {len}");
            }
        }
    }

    #[test]
    fn what_was_sorted_serves_the_next_reader_and_goes_when_a_longer_run_holds_it() {
        let (mut rows, runs) = (HeldRows::default(), Arc::<Runs>::default());
        let names = |rows: &HeldRows| -> Vec<(usize, usize)> {
            Layer::growing(rows.clone(), runs.clone()).runs();
            runs.sorted
                .lock()
                .expect("not poisoned")
                .keys()
                .copied()
                .collect()
        };
        let all = keys(4 * SMALLEST_RUN as u32);
        let mut seen = Vec::new();
        for key in &all {
            rows.push(row(key));
            if rows.len() % SMALLEST_RUN == 0 {
                seen.push(names(&rows));
            }
        }
        let run = SMALLEST_RUN;
        let expected = vec![
            vec![(0, run)],
            vec![(0, 2 * run)],
            vec![(0, 2 * run), (2 * run, run)],
            vec![(0, 4 * run)],
        ];
        assert_eq!(seen, expected);
    }

    #[test]
    fn a_complete_memtable_is_one_run_from_both_ends() {
        let mut keys = keys(3000);
        let layer = Layer::complete(rows_of(keys.iter().map(|key| &key[..])));
        keys.sort_unstable();
        let bytes = |row: &HeldRow| Bytes::copy_from_slice(row.key.as_bytes());
        assert_eq!(layer.whole().map(bytes).collect::<Vec<_>>(), keys);
        keys.reverse();
        assert_eq!(layer.whole().rev().map(bytes).collect::<Vec<_>>(), keys);
        let mut ends = layer.whole();
        assert_eq!(ends.by_ref().take(1000).count(), 1000);
        assert_eq!(ends.rev().count(), 2000);
    }

    #[test]
    fn keys_of_which_one_is_the_beginning_of_the_other_are_in_order() {
        let keys = [
            &b""[..],
            b"\0",
            b"a",
            b"a\0",
            b"a\0\0",
            b"a\0b",
            b"aaaaaaaaaaaaaaaa",
            b"aaaaaaaaaaaaaaaa\0",
        ];
        let layer = Layer::complete(rows_of(keys.iter().rev().copied()));
        let found: Vec<_> = layer.whole().map(|row| row.key.as_bytes()).collect();
        assert_eq!(found, keys);
    }
}

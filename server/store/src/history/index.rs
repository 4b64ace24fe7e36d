//! Index of a key's entries: sorted pairs of hash and position, eight bytes each. In memory while the history
//! of a memtable is written, later in pages on disk.

use std::ops::Range;
use std::sync::Arc;

use bytes::BufMut;

use super::cache::Item;
use super::format::PAGE_BYTES;
use crate::StoreError;

/// Hash of a key and the position of one of its entries. Ordered by hash, then by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pointer(u64);

impl Pointer {
    pub(super) fn new(hash: u32, offset: u32) -> Pointer {
        Pointer(u64::from(hash) << 32 | u64::from(offset))
    }

    /// The lowest pointer above all those with this hash and these offsets.
    pub(super) fn end_of(hash: u32, offsets: &Range<u64>) -> Pointer {
        Pointer::new(hash, u32::try_from(offsets.end).unwrap_or(u32::MAX))
    }

    pub(super) fn hash(self) -> u32 {
        (self.0 >> 32) as u32
    }

    pub(super) fn offset(self) -> u64 {
        u64::from(self.0 as u32)
    }

    /// Position of the same entry in a file where its block begins at `start`.
    pub(super) fn moved(self, start: u64) -> Pointer {
        let offset =
            u32::try_from(self.offset() + start).expect("a memtable's blocks are smaller than 4 GiB");
        Pointer::new(self.hash(), offset)
    }
}

/// The last of these offsets to which a pointer with this hash leads. The pointers are sorted.
pub(super) fn last_in(pointers: &[Pointer], hash: u32, offsets: &Range<u64>) -> Option<u64> {
    let end = Pointer::end_of(hash, offsets);
    let last = pointers[..pointers.partition_point(|pointer| *pointer < end)].last()?;
    (last.hash() == hash && last.offset() >= offsets.start).then(|| last.offset())
}

/// The first position in `range` for which `holds` is false.
pub(super) fn partition(
    range: Range<usize>,
    mut holds: impl FnMut(usize) -> Result<bool, StoreError>,
) -> Result<usize, StoreError> {
    let Range { mut start, mut end } = range;
    while start < end {
        let middle = start + (end - start) / 2;
        if holds(middle)? {
            start = middle + 1;
        } else {
            end = middle;
        }
    }
    Ok(start)
}

/// Number of runs of similar length that are merged into one.
const RUNS_MERGED_AT_ONCE: usize = 8;

/// Sorted runs. Whenever [`RUNS_MERGED_AT_ONCE`] runs have a similar length, they are merged into one. Each
/// entry moves once for every three bits of the number of entries, and a search reads at most a few dozen
/// runs.
#[derive(Clone, Debug, Default)]
pub(super) struct Runs(Vec<Run>);

#[derive(Clone, Debug)]
struct Run {
    /// The lowest offset. The offsets of earlier runs are below it.
    start: u64,
    pointers: Arc<Vec<Pointer>>,
}

impl Runs {
    /// Adds pointers, in the order of their entries, that follow all existing ones.
    pub(super) fn add(&mut self, mut pointers: Vec<Pointer>) {
        let Some(start) = pointers.first().map(|first| first.offset()) else {
            return;
        };
        pointers.sort_unstable();
        let pointers = Arc::new(pointers);
        self.0.push(Run { start, pointers });
        while let Some(merged) = self.like_the_last() {
            self.0[merged].pointers = Arc::new(in_order(&self.0[merged..]));
            self.0.truncate(merged + 1);
        }
    }

    /// Position of the first run that must be merged with the last one, if a merge is due.
    fn like_the_last(&self) -> Option<usize> {
        let class = |run: &Run| run.pointers.len().ilog2() / RUNS_MERGED_AT_ONCE.ilog2();
        let last = class(self.0.last()?);
        let alike = self.0.iter().rev().take_while(|run| class(run) <= last).count();
        (alike >= RUNS_MERGED_AT_ONCE).then(|| self.0.len() - alike)
    }

    /// All pointers in order.
    pub(super) fn all(&self) -> Vec<Pointer> {
        in_order(&self.0)
    }

    /// Like [`last_in`], for all runs.
    pub(super) fn last_in(&self, hash: u32, offsets: &Range<u64>) -> Option<u64> {
        let begun = self.0.partition_point(|run| run.start < offsets.end);
        for run in self.0[..begun].iter().rev() {
            let found = last_in(&run.pointers, hash, offsets);
            if found.is_some() || run.start <= offsets.start {
                return found;
            }
        }
        None
    }
}

fn in_order(runs: &[Run]) -> Vec<Pointer> {
    let mut all = Vec::with_capacity(runs.iter().map(|run| run.pointers.len()).sum());
    runs.iter().for_each(|run| all.extend_from_slice(&run.pointers));
    // The stable sort detects the sorted runs and merges them.
    all.sort();
    all
}

/// Appends one page with at most [`PAGE_ENTRIES`](super::format::PAGE_ENTRIES) pointers.
pub(super) fn put_page(out: &mut Vec<u8>, pointers: &[Pointer]) {
    let start = out.len();
    out.put_u32_le(0);
    out.put_u32_le(pointers.len() as u32);
    for pointer in pointers {
        out.put_u32_le(pointer.hash());
        out.put_u32_le(pointer.offset() as u32);
    }
    out.resize(start + PAGE_BYTES, 0);
    let checksum = crc32c::crc32c(&out[start + 4..]);
    out[start..start + 4].copy_from_slice(&checksum.to_le_bytes());
}

/// A page of the index.
pub(super) struct Page(pub(super) Vec<Pointer>);

impl Page {
    /// Decodes a page with this number of pointers; `None` if its checksum is wrong.
    pub(super) fn decode(bytes: &[u8], pointers: usize) -> Option<Page> {
        assert_eq!(bytes.len(), PAGE_BYTES, "pages are read whole");
        let pointer = |bytes| Pointer::new(field(bytes, 0), field(bytes, 4));
        let page = || Page(bytes[8..][..pointers * 8].chunks_exact(8).map(pointer).collect());
        (crc32c::crc32c(&bytes[4..]) == field(bytes, 0)).then(page)
    }
}

impl Item for Page {
    fn size_bytes(&self) -> usize {
        size_of_val(&self.0[..])
    }
}

fn field(bytes: &[u8], at: usize) -> u32 {
    let field = bytes[at..at + 4].try_into().expect("four bytes are four bytes");
    u32::from_le_bytes(field)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::format::key_hash;

    #[test]
    fn runs_hold_everything_in_order_and_stay_few() {
        let mut runs = Runs::default();
        let mut all = Vec::new();
        let mut max = 0;
        for batch in 0..3000_u32 {
            let length = [1, 1, 40, 3, 0, 700][batch as usize % 6];
            let begun = all.len() as u32;
            let run: Vec<Pointer> = (begun..begun + length)
                .map(|place| Pointer::new(key_hash(&(place % 977).to_le_bytes()), place))
                .collect();
            all.extend_from_slice(&run);
            runs.add(run);
            max = max.max(runs.0.len());
        }
        assert!(runs.0.iter().all(|run| run.pointers.is_sorted()));
        assert!(max <= 40, "{max} runs of {} pointers", all.len());
        all.sort_unstable();
        assert_eq!(runs.all(), all);
        let rng = &mut fastrand::Rng::with_seed(1);
        for _ in 0..2000 {
            let (key, start) = (rng.u32(..977), rng.u64(..all.len() as u64));
            let offsets = start..(start + rng.u64(..2000)).min(all.len() as u64);
            let expected = offsets.clone().rfind(|offset| offset % 977 == u64::from(key));
            assert_eq!(runs.last_in(key_hash(&key.to_le_bytes()), &offsets), expected);
        }
    }
}

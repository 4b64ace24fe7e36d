//! Search for the entries of a key.
//!
//! The index has no revisions. But events are stored in the order of their revisions, so the strides turn a revision into
//! a position, to within one segment. A search therefore reads one entry, unless the key has several in that segment.

use std::ops::Range;
use std::sync::Arc;

use raftkv_log::disk::DiskFile;
use raftkv_protocol::Revision;

use super::cache::Cache;
use super::file::{Blocks, Sealed};
use super::format::{Entry, Stride, key_hash};
use super::index::Runs;
use super::pending::PendingIndex;
use crate::StoreError;

/// Entries with an index.
pub(super) trait Indexed {
    /// The last of these offsets at which an entry with this hash begins.
    fn last_in(&self, hash: u32, offsets: Range<u64>) -> Result<Option<u64>, StoreError>;

    /// Reads the entry at `offset` and verifies it.
    fn entry(&self, offset: u64) -> Result<Entry, StoreError>;

    /// The newest entry of `key` within the bounds. Entries with the same hash are in the order of their revisions.
    fn newest(&self, key: &[u8], bounds: &Bounds) -> Result<Option<Entry>, StoreError> {
        let hash = key_hash(key);
        let (mut low, mut high) = (bounds.last_segment, bounds.offsets.end);
        while let Some(offset) = self.last_in(hash, bounds.offsets.start..high)? {
            let entry = self.entry(offset)?;
            high = offset;
            if entry.revision <= bounds.after {
                break;
            }
            if entry.revision <= bounds.through {
                if entry.key == key {
                    return Ok(Some(entry));
                }
                continue;
            }
            // A busy key can have thousands of later entries in the segment, so this halves the rest of it.
            let middle = low.midpoint(high).min(high);
            match self.last_in(hash, low..middle)? {
                Some(offset) if self.entry(offset)?.revision > bounds.through => high = offset,
                Some(_) | None => low = middle,
            }
        }
        Ok(None)
    }
}

/// A range of revisions, and the part of a file that has their entries.
#[derive(Debug)]
pub(super) struct Bounds {
    after: Revision,
    through: Revision,
    /// Whole segments, so the first and the last one can have entries of other revisions.
    pub(super) offsets: Range<u64>,
    /// Start of the last segment.
    last_segment: u64,
}

impl Bounds {
    /// The bounds of all entries of a file.
    pub(super) const ALL: Bounds = Bounds {
        after: Revision(0),
        through: Revision(u64::MAX),
        offsets: 0..u64::MAX,
        last_segment: 0,
    };

    /// The bounds of the events after one revision up to another one, given the strides of their file.
    pub(super) fn of(strides: &[Stride], (after, through): (Revision, Revision)) -> Bounds {
        let begun_by = |revision| strides.partition_point(|stride| stride.first <= revision);
        let start = |begun: usize| strides[..begun].last().map_or(0, |stride| stride.offset);
        let (first, last) = (begun_by(Revision(after.0 + 1)), begun_by(through));
        Bounds {
            after,
            through,
            offsets: start(first)..strides.get(last).map_or(u64::MAX, |next| next.offset),
            last_segment: start(last),
        }
    }
}

/// The events of a memtable that one index covers: those in its file, or the pending ones.
pub(super) enum Part<'c, F> {
    Sealed(Arc<Sealed<F>>, &'c Cache),
    Written(Blocks<F>, Arc<Runs>),
    Pending(Arc<PendingIndex>),
}

impl<F: DiskFile> Indexed for Part<'_, F> {
    fn last_in(&self, hash: u32, offsets: Range<u64>) -> Result<Option<u64>, StoreError> {
        match self {
            Part::Sealed(sealed, cache) => sealed.indexed(cache).last_in(hash, offsets),
            Part::Written(_, runs) => Ok(runs.last_in(hash, &offsets)),
            Part::Pending(pending) => Ok(pending.runs().last_in(hash, &offsets)),
        }
    }

    fn entry(&self, offset: u64) -> Result<Entry, StoreError> {
        match self {
            Part::Sealed(sealed, _) => sealed.blocks.entry(offset),
            Part::Written(blocks, _) => blocks.entry(offset),
            Part::Pending(pending) => Ok(pending.entry(offset)),
        }
    }
}

/// The part that has the newest events of a range of revisions.
pub(super) struct Located<'c, F> {
    pub(super) part: Part<'c, F>,
    pub(super) bounds: Bounds,
    /// The last revision before the part.
    pub(super) before: Revision,
}

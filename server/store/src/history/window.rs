//! The latest changes of a range of keys up to a revision, found in one of two ways: by a scan of one segment, or through
//! the index if the keys are known. The caller chooses, and continues with the revisions before the window.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use bytes::Bytes;
use raftkv_log::disk::DiskFile;
use raftkv_protocol::{KeySpan, Revision};

use super::error::HistoryError;
use super::events::Events;
use super::format::{Entry, key_hash};
use super::search::{Indexed, Located};
use super::view::HistoryView;
use crate::StoreError;

/// The number of bytes whose reading costs as much as a small entry.
const BYTES_PER_EFFORT: usize = 256;

/// The effort of reading entries. Its unit is one small entry.
pub(super) fn effort_of(entries: usize, bytes: usize) -> usize {
    entries + bytes / BYTES_PER_EFFORT
}

/// The changes of a range of keys after one revision up to another one.
#[derive(Debug)]
pub(crate) struct Window<'r> {
    range: &'r KeySpan,
    /// Maximum number of changes. Those that come last are left out.
    max: usize,
    /// Revisions and keys: the newest revision first, and its keys in ascending order.
    pub(crate) changes: BTreeSet<(Reverse<Revision>, Bytes)>,
    /// The last revision before the window.
    pub(crate) after: Revision,
    /// The effort for all events that were read, and for those of keys outside the range.
    pub(crate) effort: usize,
    pub(crate) wasted: usize,
}

impl<'r> Window<'r> {
    /// Returns whether the window has passed revisions below `to`, and has found no event in them.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn is_gap(&self, to: Revision) -> bool {
        self.effort == 0 && self.after < to
    }

    /// An empty window that ends at revision `to`.
    pub(crate) fn ending_at(to: Revision, range: &'r KeySpan, max: usize) -> Window<'r> {
        Window {
            range,
            max,
            changes: BTreeSet::new(),
            after: to,
            effort: 0,
            wasted: 0,
        }
    }

    fn add(&mut self, event: &Entry) {
        let effort = effort_of(1, event.key.len() + event.record.len());
        self.effort += effort;
        if !self.range.contains(&event.key) {
            self.wasted += effort;
            return;
        }
        let key = Bytes::copy_from_slice(&event.key);
        self.changes.insert((Reverse(event.revision), key));
        if self.changes.len() > self.max {
            self.changes.pop_last();
        }
    }

    /// Extends the window by the events with these hashes, newest first. Returns false if it has had enough before the
    /// beginning of the part.
    fn merge<F: DiskFile>(
        &mut self,
        Located { part, bounds, before }: &Located<'_, F>,
        hashes: &BTreeSet<u32>,
        (oldest, max_effort): (Revision, usize),
    ) -> Result<bool, StoreError> {
        let next = |hash: u32, end: u64| {
            let offset = part.last_in(hash, bounds.offsets.start..end);
            offset.map(|offset| offset.map(|offset| (offset, hash)))
        };
        let mut heads = BinaryHeap::new();
        for &hash in hashes {
            heads.extend(next(hash, bounds.offsets.end)?);
        }
        let (to, mut begun) = (self.after, None);
        while let Some((offset, hash)) = heads.pop() {
            let event = part.entry(offset)?;
            if event.revision <= oldest {
                break;
            }
            let has_enough = self.changes.len() == self.max || self.effort >= max_effort;
            if has_enough && begun.is_some_and(|begun| event.revision < begun) {
                self.after = event.revision;
                return Ok(false);
            }
            if event.revision <= to {
                begun = Some(event.revision);
                self.add(&event);
            }
            heads.extend(next(hash, offset)?);
        }
        self.after = oldest.max(*before);
        Ok(true)
    }
}

impl<F: DiskFile> HistoryView<F> {
    /// The last revision before the memtable that has this one.
    ///
    /// # Errors
    /// [`HistoryError::Compacted`] if no memtable has it.
    pub(crate) fn before_memtable_of(&self, revision: Revision) -> Result<Revision, HistoryError> {
        match self.memtable_of(revision) {
            Some(memtable) => Ok(memtable.span().before),
            None => Err(HistoryError::Compacted {
                oldest_kept: self.oldest_kept().max(self.first_event()),
            }),
        }
    }

    /// Fills an empty window from the segment in which it ends, but only after revision `oldest`. If its last revision has
    /// more than `max_events`, it stays empty.
    pub(crate) fn scan_window(
        &self,
        window: &mut Window<'_>,
        oldest: Revision,
        max_events: usize,
    ) -> Result<(), StoreError> {
        let to = window.after;
        let Some(memtable) = self.memtable_of(to) else {
            return Ok(());
        };
        let segment = memtable.segment_of(to);
        let from = segment.revisions.0.max(Revision(oldest.0 + 1));
        let mut events = Events::of_scan(segment.scan, from, to);
        let mut of_the_last = 0;
        while let Some(event) = events.next_entry()? {
            window.add(&event);
            of_the_last += usize::from(event.revision == to);
            if of_the_last > max_events {
                window.changes.clear();
                return Ok(());
            }
        }
        window.after = Revision(from.0 - 1);
        Ok(())
    }

    /// Fills an empty window from the index of the memtable in which it ends, but only after revision `oldest`. `keys` are
    /// all keys of its range that this memtable has changed. No further revision is begun after `max_effort`.
    pub(crate) fn look_up_window(
        &self,
        window: &mut Window<'_>,
        keys: &[Bytes],
        (oldest, max_effort): (Revision, usize),
    ) -> Result<(), StoreError> {
        let Some(memtable) = self.memtable_of(window.after) else {
            return Ok(());
        };
        let hashes = keys.iter().map(|key| key_hash(key)).collect();
        while let Some(located) = memtable.locate((oldest, window.after), &self.cache) {
            if !window.merge(&located, &hashes, (oldest, max_effort))? {
                return Ok(());
            }
        }
        window.after = oldest.max(memtable.span().before);
        Ok(())
    }
}

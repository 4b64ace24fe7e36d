//! The keys that changed between two revisions.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftkv_log::disk::DiskFile;
use raftkv_protocol::{KeySpan, Order, Revision};

use super::error::HistoryError;
use super::images::Images;
use super::view::HistoryView;
use super::window::effort_of;
use crate::StoreError;

/// Keys in ascending order.
pub(crate) type SortedKeys<'a> = Box<dyn Iterator<Item = Result<Bytes, StoreError>> + 'a>;

impl<F: DiskFile> HistoryView<F> {
    /// Keys of a range with events after revision `from` up to `to`; `None` if reading the events of all keys takes more
    /// than `max_effort`.
    pub(crate) fn keys_of_few_events(
        &self,
        range: &KeySpan,
        (from, to): (Revision, Revision),
        max_effort: usize,
    ) -> Result<Option<BTreeSet<Bytes>>, HistoryError> {
        if to.0 - from.0 > max_effort as u64 {
            return Ok(None);
        }
        let mut events = self.events(Revision(from.0 + 1), to, KeySpan::all())?;
        let (mut keys, mut effort) = (BTreeSet::new(), 0);
        while let Some(event) = events.next_entry()? {
            effort += effort_of(1, event.key.len() + event.record.len());
            if effort > max_effort {
                return Ok(None);
            }
            if range.contains(&event.key) {
                keys.insert(Bytes::copy_from_slice(&event.key));
            }
        }
        Ok(Some(keys))
    }

    /// For each flushed memtable with revisions after `from` up to `to`, oldest first: its before-images of a range.
    pub(crate) fn flushed_images(
        &self,
        range: &KeySpan,
        (from, to): (Revision, Revision),
    ) -> Result<Vec<Images<F>>, StoreError> {
        let memtables = self.changed_after(from).iter();
        let memtables = memtables.take_while(|memtable| memtable.span().before < to);
        memtables
            .map_while(|memtable| memtable.images())
            .map(|images| Images::new(images.clone(), range.clone(), Order::Ascending))
            .collect()
    }

    /// The keys of [`HistoryView::flushed_images`].
    pub(crate) fn flushed_keys(
        &self,
        range: &KeySpan,
        revisions: (Revision, Revision),
    ) -> Result<Vec<SortedKeys<'_>>, StoreError> {
        let keys = |images: Images<F>| -> SortedKeys<'_> {
            Box::new(images.map(|image| Ok(Bytes::copy_from_slice(&image?.key))))
        };
        Ok(self
            .flushed_images(range, revisions)?
            .into_iter()
            .map(keys)
            .collect())
    }

    /// The last revision before the first memtable that has changes after `at`; at most `at`.
    pub(crate) fn before_memtable_after(&self, at: Revision) -> Revision {
        let first = self.changed_after(at).first();
        first.map_or(at, |memtable| memtable.span().before.min(at))
    }

    /// The last revision of the memtable that has revision `at`.
    pub(crate) fn end_of_memtable(&self, at: Revision) -> Revision {
        self.memtable_of(at).map_or(at, |memtable| memtable.span().last)
    }
}

//! Queries about changes: the keys that changed between two revisions, and the origin of a revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_protocol::Revision;

use super::error::HistoryError;
use super::events::Events;
use super::images::Images;
use super::range::{Direction, KeyRange};
use super::view::HistoryView;
use crate::disk::DiskFile;
use crate::store::StoreError;

/// Maximum number of events that are read to find changed keys. Lower in tests, which have few events.
const MOST_EVENTS: u64 = if cfg!(test) { 4 } else { 1 << 14 };
/// Maximum size of these events, in bytes.
const MOST_EVENT_BYTES: usize = 8 << 20;

/// Keys in ascending order.
pub(in crate::store) type SortedKeys<'a> = Box<dyn Iterator<Item = Result<Bytes, StoreError>> + 'a>;

/// Time and author of a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Log time of the revision's batch, in microseconds.
    pub log_time_us: u64,
    /// Name of the client that wrote the revision, if it was recorded.
    pub author: Option<String>,
}

impl<F: DiskFile> HistoryView<F> {
    /// Origins of those revisions whose events are retained.
    pub(in crate::store) fn origins(
        &self,
        revisions: &BTreeSet<Revision>,
    ) -> Result<BTreeMap<Revision, Origin>, HistoryError> {
        let mut origins = BTreeMap::new();
        let mut open: Option<Events<F>> = None;
        let intact = self.first_event().max(Revision(self.damaged_through.0 + 1));
        for &revision in revisions.range(self.oldest_kept().max(intact)..) {
            let mut events = match open.take().filter(|events| events.is_near(revision)) {
                Some(events) => events,
                None => self.events(revision, Revision(u64::MAX), KeyRange::all())?,
            };
            origins.extend(events.origin(revision)?.map(|origin| (revision, origin)));
            open = Some(events);
        }
        Ok(origins)
    }

    /// Keys of a range with events after revision `from` up to `to`; `None` if there are too many events to
    /// read them all.
    pub(in crate::store) fn keys_of_few_events(
        &self,
        range: &KeyRange,
        (from, to): (Revision, Revision),
    ) -> Result<Option<BTreeSet<Bytes>>, HistoryError> {
        if to.0 - from.0 > MOST_EVENTS {
            return Ok(None);
        }
        let (mut keys, mut bytes) = (BTreeSet::new(), 0);
        for (count, event) in (1..).zip(self.events(Revision(from.0 + 1), to, KeyRange::all())?) {
            let event = event?;
            bytes += event.key.len() + event.slot.encoded_len();
            if count > MOST_EVENTS || bytes > MOST_EVENT_BYTES {
                return Ok(None);
            }
            if range.contains(&event.key) {
                keys.insert(Bytes::copy_from_slice(&event.key));
            }
        }
        Ok(Some(keys))
    }

    /// For each flushed memtable with revisions after `from` up to `to`: the keys of a range that it changed.
    pub(in crate::store) fn flushed_keys(
        &self,
        range: &KeyRange,
        (from, to): (Revision, Revision),
    ) -> Result<Vec<SortedKeys<'_>>, StoreError> {
        let memtables = self.changed_after(from).iter();
        let memtables = memtables.take_while(|memtable| memtable.span().before < to);
        let mut lists: Vec<SortedKeys<'_>> = Vec::new();
        for images in memtables.map_while(|memtable| memtable.images()) {
            let images = Images::new(images.clone(), range.clone(), Direction::Ascending)?;
            lists.push(Box::new(
                images.map(|image| Ok(Bytes::copy_from_slice(&image?.key))),
            ));
        }
        Ok(lists)
    }
}

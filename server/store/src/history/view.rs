//! History as of one moment, for readers.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_log::disk::DiskFile;
use raftkv_protocol::{KeySpan, Order, Revision};

use super::bookmarks::BookmarkedImages;
use super::cache::Cache;
use super::error::HistoryError;
use super::events::Events;
use super::file::{Sealed, bad_file};
use super::format::{Bad, Entry};
use super::images::decode_image;
use super::memtable::MemtableHistory;
use super::names::Content;
use super::search::{Bounds, Indexed};
use super::shared::{Kept, MemtableHistories};
use super::transfer::HistoryFile;
use crate::{LazyRecord, MemtableNumber, Slot, StoreError, Value};

/// The history retained when the view was created. Later trims do not affect it; later events of its newest
/// memtable are visible. Cheap to create and to clone.
#[derive(Debug)]
pub struct HistoryView<F> {
    memtables: MemtableHistories<F>,
    /// The first memtable whose history is readable.
    readable_from: MemtableNumber,
    oldest_kept: Revision,
    /// See [`Kept::damaged_through`].
    pub(super) damaged_through: Revision,
    pub(super) cache: Arc<Cache>,
}

/// An event that was found by its key.
#[derive(Debug)]
pub(crate) struct KeyChange {
    /// New state of the key. The lineage is not resolved.
    pub(crate) slot: Slot,
    /// The author in the event, for [`HistoryView::origin`].
    pub(crate) author: Bytes,
}

impl<F> Clone for HistoryView<F> {
    fn clone(&self) -> Self {
        HistoryView {
            memtables: self.memtables.clone(),
            readable_from: self.readable_from,
            damaged_through: self.damaged_through,
            oldest_kept: self.oldest_kept,
            cache: Arc::clone(&self.cache),
        }
    }
}

impl<F: DiskFile> HistoryView<F> {
    pub(super) fn new(kept: &Kept<F>, cache: &Arc<Cache>) -> HistoryView<F> {
        HistoryView {
            memtables: kept.memtables.clone(),
            readable_from: kept.readable_from,
            oldest_kept: kept.oldest_readable(),
            damaged_through: kept.damaged_through(),
            cache: Arc::clone(cache),
        }
    }

    fn readable(&self) -> &[Arc<MemtableHistory<F>>] {
        let begin = self
            .memtables
            .partition_point(|memtable| memtable.number < self.readable_from);
        &self.memtables[begin..]
    }

    /// The oldest readable revision.
    #[must_use]
    pub fn oldest_kept(&self) -> Revision {
        self.oldest_kept
    }

    /// Files of all memtables up to `through`, which must be flushed, oldest first. A snapshot contains these
    /// files.
    #[must_use]
    pub fn files(&self, through: MemtableNumber) -> Vec<HistoryFile<F>> {
        let flushed = self.memtables.iter().filter(|g| g.number <= through);
        flushed
            .filter_map(|memtable| Some((memtable.sealed()?, memtable.images()?.clone())))
            .flat_map(|(events, images)| [HistoryFile::of(events), HistoryFile::of(images)])
            .collect()
    }

    /// Returns whether [`HistoryView::files`] has those of this memtable.
    pub(crate) fn has_flushed(&self, number: MemtableNumber) -> bool {
        let is_it = |g: &Arc<MemtableHistory<F>>| g.number == number && g.images().is_some();
        self.memtables.iter().any(is_it)
    }

    /// The newest event of `key` at or below revision `at`, if it is retained. The lineage is not resolved.
    ///
    /// # Errors
    /// If the disk fails or a file is damaged.
    pub fn newest_event(&self, key: &[u8], at: Revision) -> Result<Option<Slot>, StoreError> {
        self.newest_slot(self.readable(), key, at)
    }

    /// Like [`HistoryView::newest_event`], but only for revisions after `from`.
    pub(crate) fn newest_event_after(
        &self,
        key: &[u8],
        from: Revision,
        at: Revision,
    ) -> Result<Option<Slot>, StoreError> {
        Ok(self.last_change(key, (from, at))?.map(|change| change.slot))
    }

    /// The newest event of `key` after one revision up to another one.
    pub(crate) fn last_change(
        &self,
        key: &[u8],
        revisions @ (after, _): (Revision, Revision),
    ) -> Result<Option<KeyChange>, StoreError> {
        self.last_change_in(self.changed_after(after), key, revisions)
    }

    fn last_change_in(
        &self,
        memtables: &[Arc<MemtableHistory<F>>],
        key: &[u8],
        revisions @ (_, through): (Revision, Revision),
    ) -> Result<Option<KeyChange>, StoreError> {
        let end = memtables.partition_point(|g| g.span().before < through);
        for memtable in memtables[..end].iter().rev() {
            let Some(Entry { record, author, .. }) = memtable.newest(key, revisions, &self.cache)? else {
                continue;
            };
            let id = memtable.file_id(Content::Events);
            let slot = decode_slot(record).map_err(|bad| bad_file(id, 0, bad))?;
            return Ok(Some(KeyChange { slot, author }));
        }
        Ok(None)
    }

    fn newest_slot(
        &self,
        memtables: &[Arc<MemtableHistory<F>>],
        key: &[u8],
        at: Revision,
    ) -> Result<Option<Slot>, StoreError> {
        let change = self.last_change_in(memtables, key, (Revision(0), at))?;
        Ok(change.map(|change| change.slot))
    }

    fn image_of(&self, images: &Sealed<F>, key: &[u8]) -> Result<Option<Entry>, StoreError> {
        images.indexed(&self.cache).newest(key, &Bounds::ALL)
    }

    /// Like [`HistoryView::newest_event`], but only for memtables after `flushed`, that is for changes
    /// missing in an LSM store that contains this one.
    ///
    /// # Errors
    /// If the disk fails or a file is damaged.
    pub fn newest_unflushed_event(
        &self,
        key: &[u8],
        at: Revision,
        flushed: Option<MemtableNumber>,
    ) -> Result<Option<Slot>, StoreError> {
        // A memtable whose before-images were dropped is unreadable before its ingest commits, but still counts.
        let memtables = &self.memtables;
        let begin = memtables.partition_point(|memtable| Some(memtable.number) <= flushed);
        self.newest_slot(&memtables[begin..], key, at)
    }

    /// Returns whether a trim or a repair can have dropped events that an LSM store with the memtables up to `flushed` lacks.
    pub(crate) fn has_gap_after(&self, flushed: Option<MemtableNumber>) -> bool {
        let next = flushed.map_or(MemtableNumber(1), MemtableNumber::next);
        self.readable_from > next || self.memtables.first().is_some_and(|first| first.number > next)
    }

    /// The before-image of `key` from the first memtable that changed the key only after revision `at`.
    /// `Some(None)`: the key did not exist. `None`: there is no before-image.
    ///
    /// # Errors
    /// If the disk fails or a file is damaged.
    pub fn first_image_after(
        &self,
        key: &[u8],
        at: Revision,
    ) -> Result<Option<Option<LazyRecord>>, StoreError> {
        for memtable in self.changed_after(at) {
            // Memtables are flushed in order.
            let Some(images) = memtable.images() else { break };
            // The before-images were dropped while this view existed, and those of later memtables have the
            // state after this one. A reader of an earlier revision has the layers from before.
            if memtable.is_given_up() {
                break;
            }
            let image = self.image_of(images, key)?;
            let Some(entry) = image.filter(|entry| entry.revision > at) else {
                continue;
            };
            let bad = |what| images.blocks.bad(0, Bad::Damaged(what));
            return decode_image(entry.record).map(Some).map_err(bad);
        }
        Ok(None)
    }

    /// State of `key` at revision `at`, as far as history determines it: the newest event, or else the first
    /// later before-image. `None`: use the state in the layers.
    ///
    /// # Errors
    /// If the disk fails or a file is damaged.
    pub fn explained(&self, key: &[u8], at: Revision) -> Result<Option<Option<Slot<Value>>>, StoreError> {
        self.explained_after(key, Revision(0), at)
    }

    /// Like [`HistoryView::explained`], but only with the events after revision `from`.
    pub(super) fn explained_after(
        &self,
        key: &[u8],
        from: Revision,
        at: Revision,
    ) -> Result<Option<Option<Slot<Value>>>, StoreError> {
        if let Some(slot) = self.newest_event_after(key, from, at)? {
            return Ok(Some(Some(slot.into())));
        }
        let image = self.first_image_after(key, at)?;
        Ok(image.map(|image| image.map(Slot::Live)))
    }

    /// State of `key` right before its event at `revision`, if the memtable of that event is flushed. Unlike
    /// [`HistoryView::explained`], it searches no other memtable.
    pub(crate) fn before_event(
        &self,
        key: &[u8],
        revision: Revision,
    ) -> Result<Option<Option<Slot<Value>>>, StoreError> {
        let at = Revision(revision.0 - 1);
        let Some(memtable) = self.changed_after(at).first().filter(|g| !g.is_given_up()) else {
            return Ok(None);
        };
        let Some(images) = memtable.images() else {
            return Ok(None);
        };
        match self.image_of(images, key)? {
            Some(entry) if entry.revision == revision => {
                let bad = |what| images.blocks.bad(0, Bad::Damaged(what));
                Ok(Some(decode_image(entry.record).map_err(bad)?.map(Slot::Live)))
            }
            Some(_) => Ok(self
                .newest_slot(std::slice::from_ref(memtable), key, at)?
                .map(|slot| Some(slot.into()))),
            None => Ok(None),
        }
    }

    pub(super) fn changed_after(&self, at: Revision) -> &[Arc<MemtableHistory<F>>] {
        let readable = self.readable();
        let start = readable.partition_point(|g| g.span().last <= at);
        &readable[start..]
    }

    /// The readable memtable that has this revision.
    pub(super) fn memtable_of(&self, revision: Revision) -> Option<&Arc<MemtableHistory<F>>> {
        let first = self.changed_after(Revision(revision.0.checked_sub(1)?)).first();
        first.filter(|memtable| memtable.span().before < revision)
    }

    /// The last revision of a gap that begins after `at`. A recovery creates such a gap. Returns `at` if
    /// there is none.
    #[must_use]
    pub fn leapt(&self, at: Revision) -> Revision {
        let readable = self.readable();
        let memtable = readable.get(readable.partition_point(|g| g.span().last < at));
        memtable.and_then(|g| g.ends_without_events()).unwrap_or(at)
    }

    /// The floor of the import that has skipped revision `at`; `None` if no import has.
    pub(crate) fn floor_above(&self, at: Revision) -> Result<Option<Revision>, StoreError> {
        let memtable = self.changed_after(at).first().filter(|g| g.span().before < at);
        let memtables = memtable.into_iter().cloned().collect();
        let next = Events::new(memtables, at, Revision(u64::MAX), KeySpan::all()).next();
        Ok(next
            .transpose()?
            .map(|event| event.revision)
            .filter(|floor| *floor > at))
    }

    /// The first revision whose events are available.
    #[must_use]
    pub fn first_event(&self) -> Revision {
        // No event created revision 1, the revision of an empty store.
        let begins = self.readable().first().map(|first| first.span().before);
        let first_event = begins.filter(|begins| *begins > Revision(1));
        first_event.map_or(Revision(1), |begins| Revision(begins.0 + 1))
    }

    /// The newest revision at a log time, that is the last revision of the last batch not later than it, but
    /// at most `current`. Each node forms its own batches, so the result can differ between nodes by the size
    /// of a batch.
    ///
    /// # Errors
    /// [`HistoryError::Compacted`] if the revision is no longer retained. Other errors if the disk fails or a
    /// file is damaged.
    pub fn revision_at(&self, log_time_us: u64, current: Revision) -> Result<Revision, HistoryError> {
        let has_begun = |g: &std::sync::Arc<super::memtable::MemtableHistory<F>>| {
            g.span().first_log_time_us <= log_time_us
        };
        let readable = self.readable();
        let begun = readable.partition_point(has_begun);
        let found = match (begun.checked_sub(1), readable.first()) {
            (Some(last), _) => {
                let memtable = &readable[last];
                let found = memtable.newest_by(log_time_us)?;
                found.unwrap_or_else(|| memtable.span().before)
            }
            (None, Some(first)) if self.begins_by(first, log_time_us) => first.span().before,
            (None, Some(_)) => Revision(0),
            (None, None) => current,
        };
        if found < self.oldest_kept {
            return Err(HistoryError::Compacted {
                oldest_kept: self.oldest_kept,
            });
        }
        Ok(found.min(current))
    }

    /// Returns whether the state before `first`, the first readable memtable, is known to exist at a log time
    /// before that memtable.
    fn begins_by(&self, first: &MemtableHistory<F>, log_time_us: u64) -> bool {
        let previous = self.memtables.iter().rfind(|g| g.number < first.number);
        first.span().before <= Revision(1)
            || (first.number == MemtableNumber(1) && first.events() > 0)
            || previous.is_some_and(|previous| previous.span().last_log_time_us <= log_time_us)
    }

    /// All events of a key range from revision `from` to `to`, both inclusive, in order. Uses memory for a
    /// chunk of 64 KiB (or one larger event), and for the newest memtable's events that were pending when the
    /// iteration reached it.
    ///
    /// # Errors
    /// [`HistoryError::Compacted`] if events from `from` on are no longer retained.
    pub fn events(&self, from: Revision, to: Revision, keys: KeySpan) -> Result<Events<F>, HistoryError> {
        let first_event = self.first_event();
        let oldest_kept = self.oldest_kept.max(first_event);
        if from < self.oldest_kept || from < first_event {
            return Err(HistoryError::Compacted { oldest_kept });
        }
        let readable = self.readable();
        let start = readable.partition_point(|g| g.span().last < from);
        Ok(Events::new(readable[start..].into(), from, to, keys))
    }

    /// The events after revision `after` up to `to` that are still in the files, also trimmed ones. They are
    /// complete from [`HistoryView::first_event`] on, except for the values that [`Events::is_erased`] reports.
    pub(crate) fn stored_events(&self, after: Revision, to: Revision) -> Events<F> {
        Events::new(
            self.changed_after(after).into(),
            Revision(after.0 + 1),
            to,
            KeySpan::all(),
        )
    }

    /// Before-images of the flushed memtables that changed something after revision `at`, oldest first. Like
    /// [`HistoryView::first_image_after`], ends before a memtable whose before-images were dropped.
    pub(super) fn images_after(
        &self,
        at: Revision,
        range: &KeySpan,
        direction: Order,
    ) -> Vec<BookmarkedImages<F>> {
        let kept = self.changed_after(at).iter().take_while(|g| !g.is_given_up());
        kept.map_while(|memtable| memtable.images())
            .map(|images| BookmarkedImages::new(images.clone(), range.clone(), direction))
            .collect()
    }
}

/// Decodes the slot in an event's record.
pub(super) fn decode_slot(record: Bytes) -> Result<Slot, Bad> {
    Slot::decode(record).map_err(Bad::Damaged)
}

//! Reads data for the hub: windows of history, pages of a snapshot, and the records of events.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use raftkv_log::disk::Disk;
use raftkv_protocol::{KeySpan, KeyValue, Record, Revision, key_after};
use raftkv_raft::simulation::planted;

use super::catching_up::{Page, PageParams, Window, WindowRead};
use super::recent::{Change, Recent, WINDOW_BYTES, change, content_bytes};
use crate::base::{Base, BaseView};
use crate::history::{Event, History, HistoryError, HistoryView};
use crate::{
    Checkpoint, MemtableNumber, Slot, State, StoreError, Stored, TrimmedChanges, Value, checkpoint_in,
    lazy_record_in, loaded_before,
};

/// Source of records that events do not contain completely.
pub trait Records {
    /// Record of a blind put, whose creation revision and version depend on the previous record.
    ///
    /// # Errors
    /// When history no longer contains the previous record, because it was trimmed after the event was read;
    /// or when reading fails.
    fn resolved(&self, key: &[u8], stored: &Stored) -> Result<Record, HistoryError>;

    /// Record of a key just before the event of this revision.
    ///
    /// # Errors
    /// As for [`Records::resolved`].
    fn before(&self, key: &[u8], revision: Revision) -> Result<Option<Record>, HistoryError>;

    /// Returns whether [`Records::before`] has the previous record of an event in memory.
    fn has_previous(&self, _event: &Event) -> bool {
        true
    }

    /// Where a lagging watch of `span` can continue, now that history lacks the events from `from` to `oldest_kept`:
    /// none of its keys has changed from `from` up to the result. By default nothing is known.
    ///
    /// # Errors
    /// When reading fails.
    fn next_change(
        &self,
        _span: &KeySpan,
        from: Revision,
        _oldest_kept: Revision,
    ) -> Result<Revision, StoreError> {
        Ok(from)
    }
}

/// Reads history and the LSM store.
pub struct Reader<D: Disk, B: Base> {
    history: History<D>,
    base: B,
    trimmed: Mutex<TrimmedChanges>,
    recent: Mutex<Recent>,
}

/// Views of history and the LSM store. The one of the LSM store is taken first, so that history contains the
/// previous image of every record that it has overwritten.
struct Views<D: Disk, B: Base> {
    base: B::View,
    checkpoint: Option<Checkpoint>,
    history: HistoryView<D::File>,
}

/// Consistent view of the records, from the first read until it is dropped.
pub struct Now<'a, D: Disk, B: Base> {
    reader: &'a Reader<D, B>,
    /// Taken at the first read; most uses need none.
    views: OnceCell<Views<D, B>>,
    /// Previous records that were read before.
    loaded: BTreeMap<Change, Option<Record>>,
}

impl<D: Disk, B: Base> Reader<D, B> {
    /// Creates a reader of a store's history and LSM store.
    pub fn new(history: History<D>, base: B) -> Reader<D, B> {
        Reader {
            history,
            base,
            trimmed: Mutex::default(),
            recent: Mutex::default(),
        }
    }

    pub(super) fn recent(&self) -> MutexGuard<'_, Recent> {
        self.recent.lock().expect("a panic ends the thread that reads")
    }

    /// Frees the events and records that are kept in memory.
    pub fn forget_recent(&self) {
        *self.recent() = Recent::default();
    }

    /// Frees those from before this revision, up to which history is trimmed.
    pub fn forget_before(&self, oldest_kept: Revision) {
        self.recent().forget_before(oldest_kept);
    }

    fn trimmed(&self) -> MutexGuard<'_, TrimmedChanges> {
        self.trimmed.lock().expect("a panic ends the thread that reads")
    }

    /// The oldest revision whose events this node can read.
    pub(super) fn oldest_event(&self) -> Revision {
        let history = self.history.view();
        history.first_event().max(history.oldest_kept())
    }

    /// A revision from `from` on, before which no key of `span` has changed.
    pub(super) fn next_change(
        &self,
        span: &KeySpan,
        from: Revision,
        oldest_kept: Revision,
    ) -> Result<Revision, StoreError> {
        // In this order, the LSM store has everything that history has dropped.
        let (history, base) = (self.history.view(), self.base.view()?);
        let next = self
            .trimmed()
            .next_change((&base, &history), span, (from, oldest_kept));
        next.or_else(|error| self.history.give_up(&error, &base).map(|_| from).ok_or(error))
    }

    /// Opens a view of the current records.
    pub fn now(&self) -> Now<'_, D, B> {
        Now {
            reader: self,
            views: OnceCell::new(),
            loaded: BTreeMap::new(),
        }
    }

    /// Reads the events of a window up to the size limit, and at least one whole revision.
    ///
    /// # Errors
    /// When reading fails. Damaged history is given up instead.
    pub fn read(&self, window: Window) -> Result<WindowRead, StoreError> {
        if window.from >= self.oldest_event()
            && let Some(read) = self.recent().window(window)
        {
            return Ok(read);
        }
        let read = match self.read_history(window) {
            Err(error) if self.history.absorbs(&error, &self.base) => {
                planted!("damaged_events_skipped" => return Ok(self.skip(window)));
                WindowRead::Compacted {
                    oldest_kept: Revision(self.history.oldest_kept().0 + 1),
                }
            }
            read => read?,
        };
        if let WindowRead::Events { events, through } = &read {
            self.recent().keep_events((window.from, *through), events);
        }
        Ok(read)
    }

    fn read_history(&self, window: Window) -> Result<WindowRead, StoreError> {
        let view = self.history.view();
        let events = match view.events(window.from, window.to, KeySpan::all()) {
            Ok(events) => events,
            Err(HistoryError::Compacted { oldest_kept }) => return Ok(WindowRead::Compacted { oldest_kept }),
            Err(HistoryError::Future { .. }) => unreachable!("reads of events have no future revision"),
            Err(HistoryError::Store(error)) => return Err(error),
        };
        let (mut read, mut bytes) = (Vec::new(), 0);
        for event in events {
            let event = event?;
            let last = read.last().map(|event: &Event| event.revision);
            if bytes > WINDOW_BYTES && last.is_some_and(|last| last < event.revision) {
                let through = last.unwrap_or(window.from);
                return Ok(WindowRead::Events {
                    events: read,
                    through,
                });
            }
            bytes += content_bytes(&event);
            read.push(event);
        }
        // The trim that belongs to an import may not have reached history yet.
        if read.is_empty()
            && let Some(oldest_kept) = view.floor_above(window.to)?
        {
            return Ok(WindowRead::Compacted { oldest_kept });
        }
        Ok(WindowRead::Events {
            events: read,
            through: view.leapt(window.to),
        })
    }
}

impl<V: BaseView> State<V> {
    /// Reads a page for a watch that begins with this state.
    ///
    /// # Errors
    /// When reading the LSM store fails.
    pub fn watch_page(&self, wanted: &PageParams) -> Result<Page, StoreError> {
        let from = wanted
            .after
            .as_deref()
            .map_or_else(|| wanted.span.from.clone(), key_after);
        let mut page = Page {
            kvs: Vec::new(),
            is_last: true,
        };
        let mut bytes = 0;
        for found in self.range(&from, wanted.span.to.as_deref()) {
            let (key, stored) = found?;
            if bytes >= wanted.bytes {
                page.is_last = false;
                break;
            }
            bytes += (key.len() + stored.value.len()) as u64;
            let record = stored.record().expect("a held state contains complete records");
            page.kvs.push(KeyValue { key, record });
        }
        Ok(page)
    }
}

impl<D: Disk, B: Base> Views<D, B> {
    fn of(reader: &Reader<D, B>) -> Result<Views<D, B>, StoreError> {
        let base = reader.base.view()?;
        let checkpoint = checkpoint_in(&base)?;
        let views = Views {
            base,
            checkpoint,
            history: reader.history.view(),
        };
        // Two flushes and a trim can come between the two views.
        if views.history.has_gap_after(views.flushed())
            && checkpoint_in(&reader.base.view()?)? != views.checkpoint
        {
            return Views::of(reader);
        }
        Ok(views)
    }

    /// Checks that history still has the previous records for the event of this revision. Without the images
    /// of its memtable, or if history was trimmed within it, the LSM store's record, which may be newer,
    /// would be mistaken for the previous one.
    fn check(&self, revision: Revision) -> Result<(), HistoryError> {
        let oldest_kept = self.history.first_event().max(self.history.oldest_kept());
        match revision < oldest_kept {
            true => Err(HistoryError::Compacted { oldest_kept }),
            false => Ok(()),
        }
    }

    fn flushed(&self) -> Option<MemtableNumber> {
        self.checkpoint.as_ref().map(|checkpoint| checkpoint.memtable)
    }

    /// State of the key at revision `at`; the lineage of a blind put may still be unresolved.
    fn state_at(&self, key: &[u8], at: Revision) -> Result<Option<Slot<Value>>, StoreError> {
        let flushed = self
            .checkpoint
            .as_ref()
            .map_or(Revision(1), |checkpoint| checkpoint.revision);
        // The LSM store contains everything up to some revision. After it, only events of memtables that are
        // not flushed yet count.
        if flushed <= at {
            if let Some(slot) = self.history.newest_unflushed_event(key, at, self.flushed())? {
                return Ok(Some(slot.into()));
            }
            return Ok(lazy_record_in(&self.base, key)?.map(Slot::Live));
        }
        if let Some(explained) = self.history.explained(key, at)? {
            return Ok(explained);
        }
        let base = lazy_record_in(&self.base, key)?;
        Ok(base.filter(|stored| stored.mod_revision <= at).map(Slot::Live))
    }

    fn resolved(&self, key: &[u8], stored: Stored) -> Result<Record, StoreError> {
        let resolved = stored.resolved_by(|at| self.state_at(key, at))?;
        Ok(resolved.record().expect("its lineage is resolved"))
    }
}

impl<D: Disk, B: Base> Now<'_, D, B> {
    pub(super) fn with(self, loaded: BTreeMap<Change, Option<Record>>) -> Self {
        Now { loaded, ..self }
    }

    /// Runs a read for the event of `revision`. If it meets damaged history, it is repeated with the history that
    /// remains.
    fn repairing<T>(
        &self,
        revision: Revision,
        read: impl Fn(&Self) -> Result<T, HistoryError>,
    ) -> Result<T, HistoryError> {
        let given_up = |now: &Self, read: &Result<T, HistoryError>| match read {
            Err(HistoryError::Store(error)) => self.reader.history.give_up(error, &now.views.get()?.base),
            Ok(_) | Err(_) => None,
        };
        let first = read(self);
        if given_up(self, &first).is_none() {
            return first;
        }
        let now = self.reader.now();
        let second = read(&now);
        given_up(&now, &second).map_or(second, |last| {
            // Until a damaged memtable is flushed, later events can need its records too.
            let oldest_kept = Revision(last.max(revision).0 + 1);
            Err(HistoryError::Compacted { oldest_kept })
        })
    }

    /// Completes a record that the event of this revision needs.
    fn completed(&self, key: &[u8], stored: &Stored, revision: Revision) -> Result<Record, HistoryError> {
        if let Some(record) = self.reader.recent().resolved(key, stored) {
            return Ok(record);
        }
        let views = self.views()?;
        views.check(revision)?;
        let record = views.resolved(key, stored.clone())?;
        self.reader.recent().keep_lineage(key, stored, &record);
        Ok(record)
    }

    fn read_before(&self, key: &[u8], revision: Revision) -> Result<Option<Stored>, HistoryError> {
        let views = self.views()?;
        views.check(revision)?;
        // A before-image of a later flush can refer to a value that this view of the LSM store lacks.
        let is_flushed = views
            .checkpoint
            .as_ref()
            .is_some_and(|flushed| revision <= flushed.revision);
        let before = is_flushed.then(|| views.history.before_event(key, revision));
        let slot = match before.transpose()?.flatten() {
            Some(slot) => slot,
            None => views.state_at(key, Revision(revision.0 - 1))?,
        };
        match slot {
            Some(Slot::Live(record)) => Ok(loaded_before(&views.base, key, record, revision)?),
            Some(Slot::Deleted(_)) | None => Ok(None),
        }
    }

    fn views(&self) -> Result<&Views<D, B>, StoreError> {
        match self.views.get() {
            Some(views) => Ok(views),
            None => {
                let views = Views::of(self.reader)?;
                Ok(self.views.get_or_init(|| views))
            }
        }
    }
}

impl<D: Disk, B: Base> Records for Now<'_, D, B> {
    /// Uses only flushed changes: the later ones can include an import, which ends all older watches.
    fn next_change(
        &self,
        span: &KeySpan,
        from: Revision,
        oldest_kept: Revision,
    ) -> Result<Revision, StoreError> {
        self.reader
            .trimmed()
            .next_flushed_change(&self.views()?.base, span, (from, oldest_kept))
    }

    fn resolved(&self, key: &[u8], stored: &Stored) -> Result<Record, HistoryError> {
        self.repairing(stored.mod_revision, |now| {
            now.completed(key, stored, stored.mod_revision)
        })
    }

    fn before(&self, key: &[u8], revision: Revision) -> Result<Option<Record>, HistoryError> {
        let change = change(key, revision);
        if let Some(loaded) = self.loaded.get(&change) {
            return Ok(loaded.clone());
        }
        if let Some(previous) = self.reader.recent().previous(&change) {
            return Ok(previous);
        }
        self.repairing(revision, |now| {
            now.read_before(key, revision)?
                .map(|stored| now.completed(key, &stored, revision))
                .transpose()
        })
    }

    fn has_previous(&self, event: &Event) -> bool {
        let change = (event.revision, event.key.clone());
        self.reader.recent().previous(&change).is_some()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::base::TwinBase;
    use crate::history::EventBuffer;
    use crate::{Lineage, StoreNumber};
    use raftkv_log::disk::SimulatedDisk;

    #[test]
    fn the_previous_record_is_found_while_a_flush_drops_its_before_images() {
        let history = History::open(SimulatedDisk::new(1), StoreNumber(1), None, Revision(1))
            .expect("nothing is there");
        let stored = Stored {
            value: Bytes::from("value"),
            mod_revision: Revision(2),
            lineage: Lineage::Known {
                create_revision: Revision(2),
                version: 1,
            },
            deadline_us: None,
            lease: None,
        };
        for (memtable, slot) in [(1, Slot::Live(stored)), (2, Slot::Deleted(Revision(3)))] {
            let mut buffer = EventBuffer::default();
            buffer.push(b"key", slot.borrowed());
            history.push(
                buffer
                    .take(MemtableNumber(memtable), 7)
                    .expect("an event was pushed"),
            );
            history.seal(MemtableNumber(memtable)).expect("room");
        }
        let mut images = history.image_writer(MemtableNumber(1), Some(0)).expect("room");
        images.push(b"key", Revision(2), None).expect("room");
        assert_eq!(
            images.finish().expect("room"),
            Some(Revision(2)),
            "they are dropped"
        );
        // The ingest has not committed, so the LSM store is still empty.
        let reader = Reader::new(history, TwinBase::new());
        let previous = reader.now().before(b"key", Revision(3)).expect("it is kept");
        assert_eq!(
            previous.map(|record| (record.value, record.version)),
            Some(("value".into(), 1))
        );
    }

    /// Recovery can skip a million revisions. One window for every few thousand of them would take for ever.
    #[test]
    fn a_window_that_ends_within_a_leap_goes_through_all_of_it() {
        let history = History::open(SimulatedDisk::new(1), StoreNumber(1), None, Revision(1))
            .expect("nothing is there");
        let mut buffer = EventBuffer::default();
        buffer.push(b"key", Slot::Deleted(Revision(2)).borrowed());
        history.push(buffer.take(MemtableNumber(1), 7).expect("an event was pushed"));
        history.seal(MemtableNumber(1)).expect("room");
        let images = history.image_writer(MemtableNumber(1), None).expect("room");
        images.finish().expect("room");
        history
            .leap(MemtableNumber(2), Revision(1_000_000))
            .expect("room");
        let reader = Reader::new(history, TwinBase::new());
        let read = |from, to| {
            reader.forget_recent();
            let window = Window {
                from: Revision(from),
                to: Revision(to),
            };
            match reader.read(window).expect("it is whole") {
                WindowRead::Events { events, through } => (events.len(), through.0),
                WindowRead::Compacted { .. } => panic!("all is kept"),
            }
        };
        assert_eq!(read(2, 2), (1, 2));
        assert_eq!(read(2, 3), (1, 1_000_000));
        assert_eq!(read(500, 600), (0, 1_000_000));
    }
}

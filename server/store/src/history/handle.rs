//! Handle of a store's history, shared by all threads.

use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};

use raftkv_log::disk::Disk;
use raftkv_protocol::Revision;
use raftkv_raft::simulation::{mark, planted};

use super::buffer::EventBlock;
use super::format::Span;
use super::images::ImageWriter;
use super::memtable::MemtableHistory;
use super::names::Content;
use super::repair::remove;
use super::shared::{Kept, Shared};
use super::view::HistoryView;
use crate::error::io_error;
use crate::{Checkpoint, MemtableNumber, StoreError};

/// History of a store, opened with [`History::open`]. All clones share the same data.
///
/// Applying entries calls [`History::push`]. [`History::write_pending`] and [`History::trim`] exclude each
/// other; [`History::seal`] lets them run while it syncs. The [`ImageWriter`] of a flush can run at the same
/// time, and readers are never blocked. Only one seal and one image writer can be active at a time.
///
/// A write that finds the disk full does not stop the store: its data stays in memory, and the call can be repeated.
pub struct History<D: Disk> {
    pub(super) shared: Arc<Shared<D>>,
}

impl<D: Disk> Clone for History<D> {
    fn clone(&self) -> Self {
        History {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl<D: Disk> History<D> {
    /// Adds the events of an applied batch. They are readable immediately, and the next
    /// [`History::write_pending`] writes them. Must be called before any reader learns the revision.
    ///
    /// # Panics
    /// If the block's revisions do not follow the last ones, if its memtable is sealed or older than that of
    /// the previous block, or if the memtable's events reach 4 GiB.
    pub fn push(&self, block: EventBlock) {
        let newest = self.memtable(block.memtable());
        self.shared
            .pending_bytes
            .fetch_add(block.size_bytes(), Ordering::Relaxed);
        newest.push(block);
    }

    /// History of memtable `number`, which must be the newest or the next one.
    fn memtable(&self, number: MemtableNumber) -> Arc<MemtableHistory<D::File>> {
        let newest = self.shared.read(|kept| kept.memtables.last().cloned());
        if let Some(newest) = newest.filter(|newest| newest.number >= number) {
            assert_eq!(
                newest.number, number,
                "only the newest memtable can receive events"
            );
            return newest;
        }
        self.shared
            .change(|kept| begin_through(kept, self.shared.store, number));
        self.memtable(number)
    }

    /// Size of the events that wait to be written, in bytes. Writes are throttled when it grows.
    #[must_use]
    pub fn pending_bytes(&self) -> u64 {
        self.shared.pending_bytes.load(Ordering::Relaxed)
    }

    /// Writes the pending events without a sync, in one write for each memtable or for each 4 MiB.
    ///
    /// # Errors
    /// If the disk fails. The store then accepts no more writes.
    pub fn write_pending(&self) -> Result<(), StoreError> {
        let _writer = self.writer();
        self.shared.check_running()?;
        let unsealed = self.shared.read(|kept| kept.memtables.clone());
        for memtable in unsealed.iter().filter(|memtable| memtable.sealed().is_none()) {
            self.write_of(memtable)?;
        }
        Ok(())
    }

    fn writer(&self) -> MutexGuard<'_, ()> {
        #[cfg(any(test, feature = "simulation"))]
        raftkv_log::disk::simulated::steps::wait_for(&self.shared.writer);
        self.shared.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_of(&self, memtable: &MemtableHistory<D::File>) -> Result<(), StoreError> {
        self.shared.check_running()?;
        let written = memtable.write_pending(&self.shared.disk, &mut |bytes| {
            self.shared.pending_bytes.fetch_sub(bytes, Ordering::Relaxed);
        });
        self.shared.stop_unless_full(written)
    }

    /// Seals the history of a frozen memtable, which receives no more events: writes the remaining events,
    /// index and footer. Durable on return. The previous memtable must already be sealed.
    ///
    /// # Errors
    /// If the disk fails. The store then accepts no more writes.
    ///
    /// # Panics
    /// If `number` is not the oldest unsealed memtable.
    pub fn seal(&self, number: MemtableNumber) -> Result<(), StoreError> {
        let writer = self.writer();
        self.shared.check_running()?;
        self.shared
            .change(|kept| begin_through(kept, self.shared.store, number));
        let kept = self.shared.read(|kept| kept.memtables.clone());
        let oldest = kept.iter().find(|memtable| memtable.sealed().is_none());
        let memtable = oldest
            .filter(|oldest| oldest.number == number)
            .unwrap_or_else(|| panic!("memtable {} is not the next to seal", number.0));
        self.write_of(memtable)?;
        // The sync can take long; events of the next memtable can be written in the meantime.
        drop(writer);
        self.shared.stop_unless_full(memtable.seal(&self.shared.disk))
    }

    /// Creates a gap in the revisions: the next memtable has no events and ends at revision `to`. The
    /// revisions up to it are never assigned to a change. Events and before-images are durable on return.
    ///
    /// # Errors
    /// If the disk fails. The store then accepts no more writes.
    ///
    /// # Panics
    /// If `number` is not the next memtable to seal and flush, or if `to` is below the last revision.
    pub fn leap(&self, number: MemtableNumber, to: Revision) -> Result<(), StoreError> {
        self.memtable(number).leap(to);
        self.seal(number)?;
        self.image_writer(number, None)?.finish()?;
        Ok(())
    }

    /// Starts writing the before-images of a sealed memtable, which can take at most `max_bytes`. Replaces
    /// an unfinished earlier attempt.
    ///
    /// # Errors
    /// If the disk fails. The store then accepts no more writes.
    ///
    /// # Panics
    /// If `number` is not the oldest memtable without before-images.
    pub fn image_writer(
        &self,
        number: MemtableNumber,
        max_bytes: Option<u64>,
    ) -> Result<ImageWriter<D>, StoreError> {
        self.shared.check_running()?;
        let kept = self.shared.read(|kept| kept.memtables.clone());
        let oldest = kept.iter().find(|memtable| memtable.images().is_none());
        let memtable = oldest
            .filter(|oldest| oldest.number == number && oldest.sealed().is_some())
            .unwrap_or_else(|| panic!("memtable {} is not the next to flush, or not sealed", number.0));
        let begun = ImageWriter::begin(Arc::clone(&self.shared), Arc::clone(memtable), max_bytes);
        self.shared.stop_unless_full(begun)
    }

    /// Records that the ingest of memtable `number` has committed. Only then can a trim drop earlier ones.
    /// [`flush_memtable`](crate::flush_memtable) calls it.
    pub fn note_ingested(&self, number: MemtableNumber) {
        self.shared.change(|kept| kept.ingested = Some(number));
    }

    /// Returns whether the ingest of memtable `number` has committed.
    pub(crate) fn is_ingested(&self, number: MemtableNumber) -> bool {
        self.shared.read(|kept| kept.ingested >= Some(number))
    }

    /// The result of [`ImageWriter::finish`] for memtable `number`; `None`: its before-images are not finished.
    pub fn finished_images(&self, number: MemtableNumber) -> Option<Option<Revision>> {
        let kept = self.shared.read(|kept| kept.memtables.clone());
        let memtable = kept.iter().find(|memtable| memtable.number == number)?;
        memtable.images()?;
        Some(memtable.is_given_up().then(|| memtable.span().last))
    }

    /// Free space on the disk of the history, in bytes.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn free_bytes(&self) -> std::io::Result<u64> {
        self.shared.disk.free_bytes()
    }

    /// Trims history before revision `oldest_kept`: drops the memtables that end before it, except the last
    /// one that the LSM store holds and later ones; later calls drop those. Existing readers are not
    /// affected. `oldest_kept` never decreases.
    ///
    /// # Errors
    /// If the disk fails. The store then accepts no more writes.
    pub fn trim(&self, oldest_kept: Revision) -> Result<(), StoreError> {
        self.delete(|kept| forget(kept, oldest_kept))
    }

    /// Drops the flushed memtables without events, if the cluster version of this flush allows it. No trim would reach them in
    /// a cluster that only renews leases, because they follow its last change.
    ///
    /// # Errors
    /// If the disk fails. The store then accepts no more writes.
    pub fn drop_empty(&self, flushed: &Checkpoint) -> Result<(), StoreError> {
        planted!("empty_history_files_stay" => return Ok(()));
        match flushed.rules().drops_empty_history {
            true => self.delete(forget_empty),
            false => Ok(()),
        }
    }

    /// Durably deletes the files of the memtables that `forget` removes.
    fn delete(
        &self,
        forget: impl FnOnce(&mut Kept<D::File>) -> Vec<Arc<MemtableHistory<D::File>>>,
    ) -> Result<(), StoreError> {
        let _writer = self.writer();
        self.shared.check_running()?;
        let dropped = self.shared.change(forget);
        if dropped.is_empty() {
            return Ok(());
        }
        self.shared.cache.clear();
        let events = dropped.iter().map(|memtable| memtable.events()).sum();
        self.shared.trimmed_events.fetch_add(events, Ordering::Relaxed);
        let removed = dropped.iter().try_for_each(|memtable| {
            let mut contents = [Content::Events, Content::Images].into_iter();
            contents.try_for_each(|content| remove(&self.shared.disk, &memtable.file_id(content).name()))
        });
        self.shared.stop_on_error(removed)?;
        let synced = self.shared.disk.sync_directory();
        let synced = synced.map_err(io_error("syncing", "the directory of history"));
        mark("history: generations trimmed");
        self.shared.stop_on_error(synced)
    }

    /// The trim that drops all flushed memtables except the last; `None`: there is no such history.
    pub fn widest_trim(&self) -> Option<Revision> {
        self.shared.read(|kept| {
            let mut later = kept.memtables.iter().skip(1);
            let span = later
                .find(|memtable| Some(memtable.number) == kept.ingested)?
                .span();
            Some(span.last.min(Revision(span.before.0 + 1)))
        })
    }

    /// The oldest readable revision.
    #[must_use]
    pub fn oldest_kept(&self) -> Revision {
        self.shared.read(Kept::oldest_readable)
    }

    /// The revision before which history was trimmed or given up.
    pub(crate) fn trimmed_before(&self) -> Revision {
        self.shared.read(|kept| kept.oldest_kept)
    }

    /// Size of the newest memtable's events, including pending ones, in bytes. A memtable must be frozen
    /// before this exceeds 1 GiB: repeated writes to one key add events here, while the memtable has only one
    /// record.
    #[must_use]
    pub fn event_bytes(&self) -> u64 {
        let newest = self.shared.read(|kept| kept.memtables.last().cloned());
        newest.map_or(0, |newest| newest.event_bytes())
    }

    /// View of the retained history. Take the snapshot view of the layers first; this view then has the
    /// before-image of every record that was overwritten in the LSM store since.
    #[must_use]
    pub fn view(&self) -> HistoryView<D::File> {
        self.shared
            .read(|kept| HistoryView::new(kept, &self.shared.cache))
    }
}

impl<D: Disk> ImageWriter<D> {
    /// The history that receives the before-images.
    pub(crate) fn history(&self) -> History<D> {
        History {
            shared: Arc::clone(&self.shared),
        }
    }
}

/// Adds memtables up to `number`; the ones in between have no events.
pub(super) fn begin_through<F: raftkv_log::disk::DiskFile>(
    kept: &mut Kept<F>,
    store: crate::StoreNumber,
    number: MemtableNumber,
) {
    let mut memtables = None;
    while kept.next <= number {
        let list = memtables.get_or_insert_with(|| (*kept.memtables).clone());
        let before: Span = list.last().map_or(kept.begin, |last| last.span());
        list.push(Arc::new(MemtableHistory::new(store, kept.next, before)));
        kept.next = kept.next.next();
    }
    if let Some(memtables) = memtables {
        kept.memtables = Arc::new(memtables);
    }
}

/// Starts readable history after memtable `memtable`, which ends at revision `last` and whose before-images
/// were dropped. Without them, neither this memtable nor older ones can be used for historical reads.
pub(super) fn begin_after<F: raftkv_log::disk::DiskFile>(
    kept: &mut Kept<F>,
    store: crate::StoreNumber,
    (memtable, last): (MemtableNumber, Revision),
) {
    kept.oldest_kept = kept.oldest_kept.max(last);
    kept.readable_from = memtable.next();
    begin_through(kept, store, memtable.next());
}

/// Removes the memtables that a trim drops, and returns them.
fn forget<F: raftkv_log::disk::DiskFile>(
    kept: &mut Kept<F>,
    oldest_kept: Revision,
) -> Vec<Arc<MemtableHistory<F>>> {
    kept.oldest_kept = kept.oldest_kept.max(oldest_kept);
    let needed_from = kept.ingested;
    planted!("history_trimmed_before_the_ingest" => let needed_from = super::planted::last_with_images(kept));
    let needed_from = needed_from.min(kept.losses.needed_from().or(needed_from));
    let may_go = |memtable: &&Arc<MemtableHistory<F>>| {
        Some(memtable.number) < needed_from && memtable.span().last < kept.oldest_kept
    };
    let count = kept.memtables.iter().take_while(may_go).count();
    let named = kept
        .memtables
        .partition_point(|memtable| Some(memtable.number) < kept.ingested);
    let next = kept.memtables.get(named..named + 2);
    if next.is_some_and(|next| next[0].span().last < kept.oldest_kept && next[1].images().is_some()) {
        mark("history: trim between the before-images and the ingest of a flush");
    }
    let dropped = kept.memtables[..count].to_vec();
    if count > 0 {
        kept.memtables = Arc::new(kept.memtables[count..].to_vec());
    }
    dropped
}

/// Removes the memtables that have neither events nor a gap in the revisions, and returns them. The first one stays, because it
/// marks the start of history, and so do those that a start or a repair needs.
fn forget_empty<F: raftkv_log::disk::DiskFile>(kept: &mut Kept<F>) -> Vec<Arc<MemtableHistory<F>>> {
    let needed_from = kept.ingested.min(kept.losses.needed_from().or(kept.ingested));
    let is_needless = |memtable: &mut Arc<MemtableHistory<F>>| {
        Some(memtable.number) < needed_from && memtable.ends_without_events() == Some(memtable.span().before)
    };
    let memtables = Arc::make_mut(&mut kept.memtables);
    let after_first = memtables.len().min(1);
    memtables.extract_if(after_first.., is_needless).collect()
}

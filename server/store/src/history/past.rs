//! Historical reads: records and ranges at a retained revision.

use std::iter::Peekable;

use bytes::Bytes;
use raftkv_log::disk::{Disk, DiskFile};
use raftkv_protocol::{KeySpan, Order, Record, Revision};
use raftkv_raft::simulation::mark;

use super::bookmarks::BookmarkedImages;
use super::error::HistoryError;
use super::handle::History;
use super::images::{Image, owned};
use super::view::HistoryView;
use crate::{LazyRecord, Lineage, Slot, StoreError, Stored, Value};

/// State of a key at a revision, as far as the layers alone determine it. If a flushed memtable changed the
/// key later, the before-image of the first such memtable takes precedence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Known {
    /// The record, with a resolved lineage.
    Record(LazyRecord),
    /// The key did not exist.
    Absent,
    /// A memtable changed the key both before and after the revision, so only its events have the state in
    /// between.
    Changed {
        /// Revision of the memtable's first change of the key.
        first_revision: Revision,
        /// The record in the older layers, with a resolved lineage.
        replaced: Option<LazyRecord>,
    },
    /// Only history has the state.
    Unknown,
}

/// The record that a key had right before one of its changes.
///
/// The lineage of a blind put counts on from the record before its memtable's first change of the key. A reader that goes
/// through the keys in order has that record at hand, and passes it on to save the search for it.
#[derive(Debug)]
pub(crate) struct BeforeChange {
    /// Revision of the change.
    pub(crate) revision: Revision,
    /// The record, with a resolved lineage; `None`: the key did not exist.
    pub(crate) record: Option<LazyRecord>,
}

impl<V: Into<Value>> From<Option<Stored<V>>> for Known {
    fn from(state: Option<Stored<V>>) -> Known {
        match state {
            None => Known::Absent,
            Some(stored) if matches!(stored.lineage, Lineage::Known { .. }) => {
                Known::Record(stored.map(V::into))
            }
            Some(_) => Known::Unknown,
        }
    }
}

/// The current state as of one moment: memtables and LSM store.
pub trait Layers {
    /// The newest slot of `key` in any layer, with a resolved lineage; `None` if no layer has the key.
    ///
    /// # Errors
    /// If the LSM store fails.
    fn newest(&self, key: &[u8]) -> Result<Option<Slot>, StoreError>;

    /// The newest slot of `key` at or below revision `at` in any layer; each layer has only its newest slot.
    /// The lineage is always resolved for rows of the LSM store; otherwise it can be unresolved.
    ///
    /// # Errors
    /// If the LSM store fails.
    fn newest_at_or_below(&self, key: &[u8], at: Revision) -> Result<Option<Slot>, StoreError>;

    /// Completes a record of `key` with its value. It comes from these layers, or from a before-image of a
    /// revision that they include.
    ///
    /// # Errors
    /// If the LSM store fails or lacks the value.
    fn load(&self, key: &[u8], record: LazyRecord) -> Result<Stored, StoreError>;

    /// All keys of a range in any layer, including deleted ones, in order and without duplicates, with their
    /// state at revision `at`.
    fn known_at(
        &self,
        range: &KeySpan,
        at: Revision,
        direction: Order,
    ) -> Box<dyn Iterator<Item = Result<(Bytes, Known), StoreError>> + '_>;
}

/// Reads the state at any retained revision, as of one moment.
pub struct Past<F, L> {
    view: HistoryView<F>,
    layers: L,
    pub(super) current: Revision,
}

impl<F: DiskFile, L: Layers> Past<F, L> {
    /// Creates a reader. `layers` must be a snapshot view at revision `current`, taken before this call. The
    /// view of history taken here then has the before-image of every record that was overwritten in the LSM
    /// store since.
    pub fn new<D: Disk<File = F>>(history: &History<D>, layers: L, current: Revision) -> Past<F, L> {
        Past {
            view: history.view(),
            layers,
            current,
        }
    }

    /// The view of history used by the reads.
    pub fn view(&self) -> &HistoryView<F> {
        &self.view
    }

    pub(crate) fn check(&self, at: Revision) -> Result<(), HistoryError> {
        let oldest_kept = self.view.oldest_kept();
        if at < oldest_kept {
            return Err(HistoryError::Compacted { oldest_kept });
        }
        if at > self.current {
            return Err(HistoryError::Future {
                current: self.current,
            });
        }
        Ok(())
    }

    /// Record of `key` at revision `at`.
    ///
    /// # Errors
    /// If the revision is no longer retained or does not exist yet, if the disk fails, or if a file is
    /// damaged.
    pub fn record_at(&self, key: &[u8], at: Revision) -> Result<Option<Record>, HistoryError> {
        Ok(self.stored_at(key, at)?.as_ref().map(record))
    }

    /// Stored form of the record of `key` at revision `at`. It includes the deadline of the key.
    ///
    /// # Errors
    /// Same as [`Past::record_at`].
    pub fn stored_at(&self, key: &[u8], at: Revision) -> Result<Option<Stored>, HistoryError> {
        self.check(at)?;
        let newest = self.layers.newest(key)?;
        let record = self.state_at(key, newest, at)?;
        Ok(record.map(|record| self.layers.load(key, record)).transpose()?)
    }

    /// Records of a range at revision `at`, in order. Uses memory for one block of before-images (32 KiB) for
    /// each flushed memtable after `at`.
    ///
    /// # Errors
    /// Same as [`Past::record_at`].
    pub fn range_at(
        &self,
        range: &KeySpan,
        at: Revision,
        direction: Order,
    ) -> Result<PastRange<'_, F, L>, HistoryError> {
        self.check(at)?;
        let changed = self.view.images_after(at, range, direction);
        Ok(PastRange {
            past: self,
            at,
            direction,
            current: self.layers.known_at(range, at, direction).peekable(),
            changed: changed.into_iter().map(Iterator::peekable).collect(),
        })
    }

    /// Resolves the lineage of an event's slot and returns its record; `None` for a tombstone.
    ///
    /// # Errors
    /// If the disk fails or a file is damaged.
    pub fn resolve(&self, key: &[u8], slot: Slot) -> Result<Option<Record>, HistoryError> {
        let resolved = self.resolve_slot(key, slot, None)?;
        Ok(resolved.map(|stored| record(&stored)))
    }

    fn state_at(
        &self,
        key: &[u8],
        newest: Option<Slot>,
        at: Revision,
    ) -> Result<Option<LazyRecord>, StoreError> {
        match newest {
            Some(Slot::Live(stored)) if stored.mod_revision <= at => Ok(Some(stored.into())),
            Some(Slot::Deleted(revision)) if revision <= at => Ok(None),
            Some(_) | None => self.search(key, at, None),
        }
    }

    /// Record of `key` at revision `at`, without a look at its current record.
    pub(crate) fn search(
        &self,
        key: &[u8],
        at: Revision,
        known: Option<&BeforeChange>,
    ) -> Result<Option<LazyRecord>, StoreError> {
        match self.unresolved_at(key, at, known)? {
            Some(slot) => self.resolve_slot(key, slot, known),
            None => Ok(None),
        }
    }

    fn unresolved_at(
        &self,
        key: &[u8],
        at: Revision,
        known: Option<&BeforeChange>,
    ) -> Result<Option<Slot<Value>>, StoreError> {
        if let Some(known) = known.filter(|known| known.revision.0 == at.0 + 1) {
            return Ok(known.record.clone().map(Slot::Live));
        }
        // What earlier memtables have left is in a before-image or in the layers, so their events are not searched.
        let from = self.view.before_memtable_after(at);
        match self.view.explained_after(key, from, at)? {
            Some(explained) => Ok(explained),
            None => Ok(self.layers.newest_at_or_below(key, at)?.map(Slot::into)),
        }
    }

    /// The record from which the lineage of a blind put counts on; `None` for any other slot.
    pub(crate) fn below_blind_puts(
        &self,
        key: &[u8],
        slot: &Slot,
    ) -> Result<Option<BeforeChange>, StoreError> {
        let Some(Lineage::Over { first, .. }) = slot.live().map(|stored| stored.lineage) else {
            return Ok(None);
        };
        Ok(Some(BeforeChange {
            revision: first,
            record: self.search(key, Revision(first.0 - 1), None)?,
        }))
    }

    pub(crate) fn resolve_slot<V>(
        &self,
        key: &[u8],
        slot: Slot<V>,
        known: Option<&BeforeChange>,
    ) -> Result<Option<Stored<V>>, StoreError> {
        let Slot::Live(stored) = slot else {
            return Ok(None);
        };
        stored
            .resolved_by(|at| self.unresolved_at(key, at, known))
            .map(Some)
    }
}

fn record(stored: &Stored) -> Record {
    stored.record().expect("the lineage was resolved")
}

type KnownKeys<'a> = Peekable<Box<dyn Iterator<Item = Result<(Bytes, Known), StoreError>> + 'a>>;

/// Iterator over records at a revision; see [`Past::range_at`]. Ends after an error.
///
/// Merges layers and before-images in key order, which nearly always determines the state. A key created
/// after the revision therefore costs one step of the iteration, not a search in history.
pub struct PastRange<'a, F: DiskFile, L> {
    past: &'a Past<F, L>,
    at: Revision,
    direction: Order,
    current: KnownKeys<'a>,
    /// Before-images of each memtable, oldest memtable first.
    changed: Vec<Peekable<BookmarkedImages<F>>>,
}

impl<F: DiskFile, L: Layers> PastRange<'_, F, L> {
    /// The next key in layers or before-images, with its record at the revision, if it existed.
    pub fn pass(&mut self) -> Option<Result<(Bytes, Option<LazyRecord>), StoreError>> {
        let passed = self.advance();
        if passed.is_err() {
            self.end();
        }
        passed.transpose()
    }

    fn advance(&mut self) -> Result<Option<(Bytes, Option<LazyRecord>)>, StoreError> {
        let Some(key) = self.next_key()? else {
            return Ok(None);
        };
        let known = match self.current.next_if(|item| is_of(item, &key)) {
            Some(item) => item?.1,
            None => Known::Absent,
        };
        let mut first_image = None;
        let mut has_changed_since = false;
        for images in &mut self.changed {
            let image = images.next_if(|item| item.as_ref().is_ok_and(|next| next.key == key));
            if let Some(image) = image.transpose()? {
                has_changed_since |= image.first_revision > self.at;
                first_image.get_or_insert(image);
            }
        }
        let stored = match (first_image, known) {
            (Some(image), _) if image.first_revision > self.at => image.stored.map(owned),
            (_, Known::Record(stored)) if !has_changed_since => Some(stored),
            (None, Known::Absent) => None,
            (Some(image), _) => self.search(&key, image.first_revision, image.stored)?,
            (
                None,
                Known::Changed {
                    first_revision,
                    replaced,
                },
            ) => self.search(&key, first_revision, replaced)?,
            (None, Known::Record(_) | Known::Unknown) => self.past.search(&key, self.at, None)?,
        };
        Ok(Some((key, stored)))
    }

    /// Record of a key that the memtable of the revision has changed before it, first at `revision`.
    fn search(
        &self,
        key: &[u8],
        revision: Revision,
        record: Option<LazyRecord>,
    ) -> Result<Option<LazyRecord>, StoreError> {
        mark("history: key of a past range searched");
        self.past
            .search(key, self.at, Some(&BeforeChange { revision, record }))
    }

    /// The next key of all inputs, in the given direction.
    fn next_key(&mut self) -> Result<Option<Bytes>, StoreError> {
        if let Some(failed) = self.current.next_if(Result::is_err) {
            failed?;
        }
        let mut first = match self.current.peek() {
            Some(Ok((key, _))) => Some(key.clone()),
            Some(Err(_)) | None => None,
        };
        for keys in &mut self.changed {
            if let Some(failed) = keys.next_if(Result::is_err) {
                failed?;
            }
            let Some(Ok(Image { key, .. })) = keys.peek() else {
                continue;
            };
            let is_first = first.as_ref().is_none_or(|first| match self.direction {
                Order::Ascending => key < first,
                Order::Descending => key > first,
            });
            if is_first {
                first = Some(key.clone());
            }
        }
        Ok(first)
    }

    fn end(&mut self) {
        let none: Box<dyn Iterator<Item = _>> = Box::new(std::iter::empty());
        self.current = none.peekable();
        self.changed.clear();
    }
}

fn is_of(item: &Result<(Bytes, Known), StoreError>, key: &Bytes) -> bool {
    item.as_ref().is_ok_and(|(next, _)| next == key)
}

impl<F: DiskFile, L: Layers> Iterator for PastRange<'_, F, L> {
    type Item = Result<(Bytes, Record), StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.pass()? {
                Ok((key, Some(stored))) => {
                    let stored = self.past.layers.load(&key, stored).inspect_err(|_| self.end());
                    return Some(stored.map(|stored| (Bytes::copy_from_slice(&key), record(&stored))));
                }
                Ok((_, None)) => {}
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

//! Snapshot view of the state at one moment: snapshots of the memtables on top of a version of the LSM store.
//! Reads, also in key order from both ends, are not affected by later writes, flushes and compactions.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::{KeySpan, Order, Revision};
use raftkv_raft::simulation::mutant;

use super::empty_ranges::{EmptyRange, EmptyRanges};
use super::keys::{PresenceVisitor, visit_keys};
use super::merged::{Merged, Records, Side};
use crate::base::{BaseView, RowAndTombstoneIter};
use crate::error::StoreError;
use crate::history::{Known, Layers};
use crate::memory::layer::{Layer, SortedRows};
use crate::memory::memtable::Held;
use crate::memory::memtables::Memtables;
use crate::records::reading::{checkpoint_in, lazy_record_in, record_of_row};
use crate::records::record::{LazyRecord, MemtableNumber, Slot, Stored, Value};
use crate::records::rows;
use crate::values::{loaded, missing_value, try_load};

/// Snapshots of all memtables at one moment; taken in constant time. Needs a view of the LSM store to become
/// a [`State`].
#[derive(Clone, Debug)]
pub struct MemoryView {
    /// Snapshots of the memtables, newest first.
    layers: Vec<Arc<Layer>>,
    active: MemtableNumber,
    dropped: Option<MemtableNumber>,
    revision: Revision,
    empty: EmptyRanges,
}

/// The LSM store already contains newer memtables than the snapshot. Retry with a new one. Rare, because a
/// whole memtable must have been filled and flushed in between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overtaken;

/// See the module documentation.
#[derive(Clone, Debug)]
pub struct State<V> {
    /// Snapshots of the memtables, newest first.
    layers: Vec<Arc<Layer>>,
    view: V,
    /// Last revision in `view`.
    flushed: Revision,
    revision: Revision,
    empty: EmptyRanges,
}

impl<V> State<V> {
    pub(super) fn base_view(&self) -> &V {
        &self.view
    }
}

impl MemoryView {
    pub(crate) fn of(memtables: &Memtables, revision: Revision, empty: EmptyRanges) -> MemoryView {
        MemoryView {
            layers: memtables.layers(),
            active: memtables.active().number(),
            dropped: memtables.dropped(),
            revision,
            empty,
        }
    }

    /// Combines the snapshot with `view`, if the view contains all memtables that memory had dropped and none
    /// that is newer than the snapshot. The view must belong to the same store, not to a snapshot installed
    /// since.
    ///
    /// # Errors
    /// If the LSM store fails; the inner result is the outcome of the check.
    pub fn over<V: BaseView>(self, view: V) -> Result<Result<State<V>, Overtaken>, StoreError> {
        let checkpoint = checkpoint_in(&view)?;
        let through = checkpoint.as_ref().map(|metadata| metadata.memtable);
        let is_newer = through >= Some(self.active) && !mutant("scan_mixes_two_states");
        if is_newer || through < self.dropped {
            return Ok(Err(Overtaken));
        }
        Ok(Ok(State {
            layers: self.layers,
            view,
            flushed: checkpoint.map_or(Revision(1), |metadata| metadata.revision),
            revision: self.revision,
            empty: self.empty,
        }))
    }
}

/// Record of a key in a version of the LSM store.
///
/// # Errors
/// If the LSM store fails or the row is damaged.
pub fn record_in(view: &impl BaseView, key: &[u8]) -> Result<Option<Stored>, StoreError> {
    let record = lazy_record_in(view, key)?;
    record.map(|record| loaded(view, key, record)).transpose()
}

/// Records of `keys`, which must be ascending, in a version of the LSM store. Calls `found` for each key in
/// turn. Cheaper than single lookups.
///
/// # Errors
/// If the LSM store fails or a row is damaged.
pub fn records_of(
    view: &impl BaseView,
    keys: &[Bytes],
    found: &mut dyn FnMut(Bytes, Option<Stored>),
) -> Result<(), StoreError> {
    lazy_records_of(view, keys.iter(), &mut |key, record| {
        let record = record.map(|record| loaded(view, &key, record)).transpose()?;
        found(key, record);
        Ok(())
    })
}

/// Like [`records_of`], but reads no value that is stored apart.
pub(crate) fn lazy_records_of<'k>(
    view: &impl BaseView,
    keys: impl Iterator<Item = &'k Bytes>,
    found: &mut dyn FnMut(Bytes, Option<LazyRecord>) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    view.get_ascending(&mut keys.map(|key| rows::record_row(key)), &mut |row, value| {
        found(rows::key_of_row(&row), value.map(record_of_row).transpose()?)
    })
}

impl<V: BaseView> State<V> {
    /// Revision of the store at the moment of the snapshot.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The version of the LSM store below the memtables.
    pub fn view(&self) -> &V {
        &self.view
    }

    /// Last revision in the LSM store.
    pub(super) fn flushed(&self) -> Revision {
        self.flushed
    }

    /// Record of a key, with a resolved lineage.
    ///
    /// # Errors
    /// If the LSM store fails.
    pub fn get(&self, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        let record = self.get_lazily(key)?;
        record.map(|record| loaded(&self.view, key, record)).transpose()
    }

    /// Like [`State::get`], but does not read a value that is stored apart.
    pub(crate) fn get_lazily(&self, key: &[u8]) -> Result<Option<LazyRecord>, StoreError> {
        let newest = self.layers.iter().find_map(|layer| layer.get(key));
        match newest.map(|held| &held.slot) {
            Some(Slot::Deleted(_)) => return Ok(None),
            Some(Slot::Live(stored)) if stored.record().is_some() => {
                return Ok(Some(stored.clone().map(Value::Inline)));
            }
            Some(Slot::Live(_)) | None => {}
        }
        let base = lazy_record_in(&self.view, key)?;
        let slots = self.layers.iter().rev().filter_map(|layer| layer.get(key));
        Ok(slots.fold(base, |beneath, held| held.slot.on_top_of(beneath)))
    }

    /// Newest slot of a key at or below `revision` in any layer. Each layer has only its newest slot; the LSM
    /// store comes last. The lineage is unresolved only if the LSM store has already overwritten the older
    /// record.
    ///
    /// # Errors
    /// If the LSM store fails.
    pub fn newest_up_to(&self, key: &[u8], revision: Revision) -> Result<Option<Slot>, StoreError> {
        let is_old = |layer: &Arc<Layer>| {
            layer
                .get(key)
                .is_some_and(|held| held.slot.mod_revision() <= revision)
        };
        let at = self.layers.iter().position(is_old);
        let live = |record| loaded(&self.view, key, record).map(Slot::Live);
        let base = lazy_record_in(&self.view, key)?;
        if let Some(at) = at
            && let Some(Held { slot, .. }) = self.layers[at].get(key)
        {
            // The LSM store already contains this memtable and possibly newer changes; the older record can
            // then be found only in history, unless it was trimmed there.
            let is_beneath = base
                .as_ref()
                .is_none_or(|base| base.mod_revision <= slot.mod_revision());
            if !is_beneath {
                return Ok(Some(slot.clone()));
            }
            let slots = self.layers[at..].iter().rev().filter_map(|layer| layer.get(key));
            let resolved = slots.fold(base, |beneath, held| held.slot.on_top_of(beneath));
            return resolved.map_or_else(|| Ok(slot.clone()), live).map(Some);
        }
        let base = base.filter(|stored| stored.mod_revision <= revision);
        base.map(live).transpose()
    }

    /// Live records of `from..to` in key order (`None`: no upper bound); iterates from both ends.
    #[must_use]
    pub fn range<'s>(&'s self, from: &[u8], to: Option<&[u8]>) -> Records<'s> {
        Records {
            merged: self.merged(from, to),
            layers: self,
        }
    }

    /// Merging iterator over all layers of `from..to`, including tombstones.
    pub(super) fn merged<'s>(&'s self, from: &[u8], to: Option<&[u8]>) -> Merged<'s> {
        let is_empty = to.is_some_and(|to| to <= from);
        let layers = self.layers.iter().rev();
        let runs = layers.flat_map(|layer| layer.range(from, to)).collect();
        let end = to.map_or_else(|| Bytes::from_static(rows::RECORDS_END), rows::record_row);
        let base: RowAndTombstoneIter = match is_empty {
            true => Box::new(std::iter::empty()),
            false => self
                .view
                .range_with_tombstones(&rows::record_row(from), Some(&end)),
        };
        Merged::new(runs, base)
    }

    /// Visits the keys of a range in ascending order, as of a revision from [`State::flushed`] on.
    pub(super) fn visit_keys(
        &self,
        range: &KeySpan,
        at: Revision,
        visit: PresenceVisitor<'_>,
    ) -> Result<(), StoreError> {
        let layers = self.layers.iter();
        let runs = layers.flat_map(|layer| layer.range(&range.from, range.to.as_deref()));
        visit_keys(runs, &self.view, (range, at), visit)
    }

    /// The sorted runs of a range in the memtables whose revisions are after `from` up to `to`, oldest memtable first. Each
    /// has the position of its layer.
    pub(super) fn rows_of_memtables(
        &self,
        range: &KeySpan,
        (from, to): (Revision, Revision),
    ) -> impl Iterator<Item = (usize, SortedRows<'_>)> {
        let is_within = move |revision| from < revision && revision <= to;
        let layers = self.layers.iter().enumerate().rev();
        layers
            .filter(move |(_, layer)| layer.first_revision().is_some_and(is_within))
            .flat_map(move |(position, layer)| {
                let runs = layer.range(&range.from, range.to.as_deref());
                runs.map(move |rows| (position, rows))
            })
    }

    /// Record of a key below the layer at this position, which must not be in the LSM store yet.
    pub(super) fn record_below(&self, position: usize, key: &[u8]) -> Result<Option<LazyRecord>, StoreError> {
        let base = lazy_record_in(&self.view, key)?;
        let older = self.layers[position + 1..].iter().rev();
        // The LSM store has what the flushed memtables have.
        let older = older.filter(|layer| layer.first_revision() > Some(self.flushed));
        let slots = older.filter_map(|layer| layer.get(key));
        Ok(slots.fold(base, |beneath, held| held.slot.on_top_of(beneath)))
    }

    /// The deadlines of the records that the LSM store lacks, in no order. Some can be outdated.
    pub(crate) fn unflushed_deadlines(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let rows = self
            .layers
            .iter()
            .flat_map(|layer| layer.range(&[], None))
            .flatten();
        rows.filter(|row| row.held.slot.mod_revision() > self.flushed)
            .filter_map(|row| Some((row.held.slot.live()?.deadline_us?, row.key.as_bytes())))
    }

    /// Lets later scans skip a range that a scan of this state has found empty.
    pub(crate) fn learn(&mut self, found: EmptyRange) {
        self.empty.learn(found);
    }

    /// Ranges that were known to be empty at the moment of the snapshot.
    pub(super) fn empty_ranges(&self) -> &EmptyRanges {
        &self.empty
    }
}

/// Layers for historical reads.
impl<V: BaseView> Layers for State<V> {
    fn newest(&self, key: &[u8]) -> Result<Option<Slot>, StoreError> {
        let newest = self.layers.iter().find_map(|layer| layer.get(key));
        match newest.map(|held| &held.slot) {
            Some(Slot::Deleted(revision)) => Ok(Some(Slot::Deleted(*revision))),
            Some(Slot::Live(_)) | None => Ok(self.get(key)?.map(Slot::Live)),
        }
    }

    fn newest_at_or_below(&self, key: &[u8], at: Revision) -> Result<Option<Slot>, StoreError> {
        self.newest_up_to(key, at)
    }

    fn load(&self, key: &[u8], record: LazyRecord) -> Result<Stored, StoreError> {
        if let Value::Inline(_) = record.value {
            return loaded(&self.view, key, record);
        }
        let revision = record.mod_revision;
        if let Some(stored) = try_load(&self.view, key, record.clone())? {
            return Ok(stored);
        }
        // The record is a before-image from a later flush, and one of these memtables has written it.
        let mut slots = self.layers.iter().filter_map(|layer| layer.get(key)?.slot.live());
        let written = slots.find(|stored| stored.mod_revision == revision);
        let written = written.ok_or_else(missing_value)?;
        Ok(record.map(|_| written.value.clone()))
    }

    fn known_at(
        &self,
        range: &KeySpan,
        at: Revision,
        direction: Order,
    ) -> Box<dyn Iterator<Item = Result<(Bytes, Known), StoreError>> + '_> {
        let mut merged = self.merged(&range.from, range.to.as_deref());
        let side = Side::of(direction);
        Box::new(std::iter::from_fn(move || merged.next_at(side, at)))
    }
}

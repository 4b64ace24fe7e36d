//! Flush of an immutable memtable to the LSM store: one pass in key order, one atomic ingest.
//!
//! The flush looks up the old record of each key. This record provides the creation revision and version for
//! blind puts, it becomes the before-image in history, and its deadline row is deleted. Before-images are
//! durable before the ingest commits, and events were durable before the flush began. History can therefore
//! explain everything in the LSM store. Until the commit, trims keep the history of the previous memtable.
//!
//! From cluster version 2 on, large values are the last rows of the ingest (`values/`).
//!
//! No before-image is written for a key whose deletion is older than the retained history: on a full disk
//! there would be no space for it.

#[cfg(any(test, feature = "simulation"))]
mod planted;
pub(super) mod pressure;

use std::collections::{BTreeMap, VecDeque};
use std::iter::Peekable;

use bytes::{Bytes, BytesMut};
use raftkv_log::disk::Disk;
use raftkv_protocol::Revision;
use raftkv_raft::simulation::{mark, mutant, planted};

use crate::base::{Base, BaseView, Row};
use crate::compression::with_prefix;
use crate::error::StoreError;
use crate::history::{CompressedValues, History, ImageWriter};
use crate::memory::held_rows::HeldRow;
use crate::memory::layer::SortedRows;
use crate::memory::memtables::ImmutableMemtable;
use crate::reads::trimmed::summary_row;
use crate::records::key::Key;
use crate::records::reading::record_of_row;
use crate::records::record::{LazyRecord, SlotRef};
use crate::records::{checkpoint, rows};
use crate::values::{Separation, record_of_value_row};

/// Number of keys in the first lookup. Large enough to start a walk through the tables of the LSM store
/// (`base/lsm/ascending.rs`) instead of single lookups.
const FIRST_KEYS: usize = 512;
/// Number of keys in each later lookup. Large enough that neighbouring keys share blocks of the LSM store;
/// small enough that the records stay in the processor's cache until their rows are built, and that the flush
/// can be paced.
const CHUNK_KEYS: usize = 64;
/// Amount of large values after which the flush can be paced, in bytes.
const CHUNK_VALUE_BYTES: u64 = 256 << 10;

/// Result of a flush.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushReport {
    /// Number of rows written.
    pub rows: u64,
    /// Size of the rows, including keys, in bytes.
    pub bytes: u64,
    /// Set if history had to be trimmed because there was no disk space for the before-images: the oldest
    /// revision that this node can still read.
    pub past_given_up: Option<Revision>,
}

/// Flushes `immutable` to `base` and its before-images to `images`. Calls `rest` with the size of each chunk of
/// rows; the call may block to slow down the flush.
///
/// # Errors
/// If the LSM store or history fails. The LSM store is then unchanged, or the process must stop.
pub fn flush_memtable<B: Base, D: Disk>(
    immutable: &ImmutableMemtable,
    base: &B,
    images: ImageWriter<D>,
    rest: &mut dyn FnMut(u64),
) -> Result<FlushReport, StoreError> {
    ingest(
        immutable,
        base,
        &images.history(),
        Images::Writing(Box::new(images)),
        rest,
    )
}

/// Like [`flush_memtable`], but leaves out the steps that an attempt on a full disk has completed.
pub fn continue_flush<B: Base, D: Disk>(
    immutable: &ImmutableMemtable,
    (base, history): (&B, &History<D>),
    max_image_bytes: Option<u64>,
    rest: &mut dyn FnMut(u64),
) -> Result<FlushReport, StoreError> {
    let memtable = immutable.number();
    let Some(past_given_up) = history.finished_images(memtable) else {
        let images = history.image_writer(memtable, max_image_bytes)?;
        return flush_memtable(immutable, base, images, rest);
    };
    if history.is_ingested(memtable) && !mutant("memtable_ingested_twice") {
        return Ok(FlushReport {
            past_given_up,
            ..FlushReport::default()
        });
    }
    ingest(immutable, base, history, Images::Durable(past_given_up), rest)
}

/// The before-images of a flush.
enum Images<D: Disk> {
    Writing(Box<ImageWriter<D>>),
    /// See [`FlushReport::past_given_up`].
    Durable(Option<Revision>),
}

fn ingest<B: Base, D: Disk>(
    immutable: &ImmutableMemtable,
    base: &B,
    history: &History<D>,
    images: Images<D>,
    rest: &mut dyn FnMut(u64),
) -> Result<FlushReport, StoreError> {
    let checkpoint = Row {
        key: Bytes::from_static(checkpoint::ROW_KEY),
        value: Some(immutable.checkpoint().encode()),
    };
    let (mut compressed, images, past_given_up) = match images {
        Images::Writing(images) => (images.take_compressed_values(), Some(*images), None),
        Images::Durable(past_given_up) => (CompressedValues::default(), None, past_given_up),
    };
    let _alone = base.lock_for_update();
    let view = base.view()?;
    let summary = summary_row(immutable, &view)?;
    let tables = inserted(summary, immutable.table_rows()).chain(immutable.cached_responses().rows(&view)?);
    let last: Box<dyn Iterator<Item = Row> + '_> = Box::new(std::iter::once(checkpoint).chain(tables));
    let held = immutable.layer().whole();
    let mut flushed = FlushRows {
        held,
        separation: Separation::of(immutable.checkpoint(), &view)?,
        values: Box::new(std::iter::empty()),
        unpaced_bytes: 0,
        view,
        oldest_kept: immutable.checkpoint().oldest_kept.min(history.trimmed_before()),
        images,
        next_chunk: FIRST_KEYS,
        ready: VecDeque::new(),
        hints: BTreeMap::new(),
        last: last.peekable(),
        report: FlushReport {
            past_given_up,
            ..FlushReport::default()
        },
        rest,
    };
    planted!("flush_split_in_two" => return planted::split_in_two(base, flushed, history, immutable));
    base.ingest_reusing(&mut flushed, &mut |row| compressed_row(row, &mut compressed))?;
    history.note_ingested(immutable.number());
    Ok(flushed.report)
}

/// The compressed form of the row of a large value, if history has compressed that value.
fn compressed_row(row: &Bytes, compressed: &mut CompressedValues) -> Option<Vec<u8>> {
    let (key, record) = record_of_value_row(row.clone()).ok()?;
    let value = compressed.take(&key, record.mod_revision)?;
    Some(with_prefix(&row[..row.len() - record.value.len()], &value))
}

/// Adds `row` to ascending rows at its place.
fn inserted(mut row: Option<Row>, rows: impl Iterator<Item = Row>) -> impl Iterator<Item = Row> {
    let mut rows = rows.peekable();
    std::iter::from_fn(move || {
        let is_next = |row: &mut Row| rows.peek().is_none_or(|next| row.key < next.key);
        row.take_if(is_next).or_else(|| rows.next())
    })
}

/// Replaces the checkpoint of an LSM store that contains the complete state, so that the state can
/// continue under another log.
///
/// # Errors
/// If the LSM store fails.
pub fn rewrite_checkpoint<B: Base>(base: &B, checkpoint: &checkpoint::Checkpoint) -> Result<(), StoreError> {
    let row = Row {
        key: Bytes::from_static(checkpoint::ROW_KEY),
        value: Some(checkpoint.encode()),
    };
    base.ingest(&mut std::iter::once(Ok(row)))
}

/// Iterator over the rows of a flush. Looks up old records and builds rows on demand.
struct FlushRows<'a, V, D: Disk> {
    held: SortedRows<'a>,
    view: V,
    /// Writer of before-images; `None` once they are durable.
    images: Option<ImageWriter<D>>,
    /// Oldest readable revision. History before it was trimmed, also after a restart from this memtable.
    oldest_kept: Revision,
    /// Number of keys in the next lookup.
    next_chunk: usize,
    ready: VecDeque<Row>,
    /// Changes to the rows of deadlines and lease attachments. Complete once all records were processed.
    hints: BTreeMap<Bytes, Announcement>,
    /// The checkpoint and the rows of the tables, ascending.
    last: Peekable<Box<dyn Iterator<Item = Row> + 'a>>,
    /// Large values so far; `None`: they stay in their records, or `values` has their rows.
    separation: Option<Separation<'a>>,
    values: Box<dyn Iterator<Item = Row> + 'a>,
    /// Size of the rows of `values` since the last call of `rest`.
    unpaced_bytes: u64,
    report: FlushReport,
    /// Receives the size of each chunk of rows, and may block.
    rest: &'a mut dyn FnMut(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Announcement {
    Gone,
    There,
}

impl<'a, V: BaseView, D: Disk> FlushRows<'a, V, D> {
    fn next_row(&mut self) -> Result<Option<Row>, StoreError> {
        while self.ready.is_empty() {
            let keys = std::mem::replace(&mut self.next_chunk, CHUNK_KEYS);
            let chunk: Vec<&'a HeldRow> = self.held.by_ref().take(keys).collect();
            if chunk.is_empty() {
                return self.after_the_records();
            }
            self.make_rows(&chunk)?;
        }
        Ok(self.ready.pop_front())
    }

    fn after_the_records(&mut self) -> Result<Option<Row>, StoreError> {
        if let Some(images) = self.images.take() {
            self.report.past_given_up = images.finish()?;
        }
        let next = self.last.peek();
        let is_next = |hint: &Bytes| next.is_none_or(|next| *hint < next.key);
        if let Some(hint) = self.hints.first_entry().filter(|hint| is_next(hint.key())) {
            let (key, announcement) = hint.remove_entry();
            let value = match announcement {
                Announcement::Gone => None,
                Announcement::There => Some(Bytes::new()),
            };
            return Ok(Some(Row { key, value }));
        }
        match self.last.next() {
            Some(row) => Ok(Some(row)),
            None => self.after_the_tables(),
        }
    }

    fn after_the_tables(&mut self) -> Result<Option<Row>, StoreError> {
        if let Some(separation) = self.separation.take() {
            // Without its before-images, history has no change of this memtable.
            let after_given_up = self.report.past_given_up.map(|last| Revision(last.0 + 1));
            let oldest_change = after_given_up.unwrap_or(self.oldest_kept);
            self.values = separation.into_rows(&self.view, oldest_change)?;
        }
        let row = self.values.next();
        let bytes = row.as_ref().map_or(0, row_bytes);
        self.report.bytes += bytes;
        self.unpaced_bytes += bytes;
        if self.unpaced_bytes >= CHUNK_VALUE_BYTES {
            (self.rest)(std::mem::take(&mut self.unpaced_bytes));
        }
        Ok(row)
    }

    fn make_rows(&mut self, chunk: &[&'a HeldRow]) -> Result<(), StoreError> {
        let mut old = Vec::with_capacity(chunk.len());
        // All keys of a chunk share one allocation, and so do its values below; they are freed together after
        // the LSM store has written them.
        let key_bytes = chunk.iter().map(|row| 1 + row.key.as_bytes().len()).sum();
        let mut room = BytesMut::with_capacity(key_bytes);
        let mut keys = chunk.iter().map(|row| {
            rows::put_record_row(&mut room, row.key.as_bytes());
            room.split().freeze()
        });
        // An index of all keys in memory would save half of this time, but it would grow with the data, and
        // the history needs the old records anyway.
        self.view.get_ascending(&mut keys, &mut |key, value| {
            old.push((key, value.map(record_of_row).transpose()?));
            Ok(())
        })?;
        assert_eq!(
            old.len(),
            chunk.len(),
            "the LSM store reports every requested key"
        );
        for (row, (_, old)) in chunk.iter().zip(&old) {
            let Some(images) = &mut self.images else { break };
            if needs_no_image(row.held.slot.borrowed(), self.oldest_kept) {
                mark("before-image left out: history is given up");
                continue;
            }
            images.push(row.key.as_bytes(), row.held.first_revision, old.as_ref())?;
        }
        let separation = self.separation.as_ref();
        let of_row = |row: &&HeldRow| match separation {
            Some(_) => Separation::record_bytes(row.key.as_bytes(), row.held.slot.borrowed()),
            None => row.held.slot.encoded_len(),
        };
        let mut values = BytesMut::with_capacity(chunk.iter().map(of_row).sum());
        let bytes = chunk
            .iter()
            .zip(old)
            .map(|(row, (key, old))| self.make_row(row, key, old.as_ref(), &mut values))
            .sum();
        (self.rest)(bytes);
        Ok(())
    }

    fn make_row(
        &mut self,
        held: &'a HeldRow,
        key: Bytes,
        old: Option<&LazyRecord>,
        values: &mut BytesMut,
    ) -> u64 {
        if held.held.slot.is_held_by(old) {
            return 0;
        }
        let new = held.held.slot.over(old);
        self.change_hints(&held.key, old.map(|old| old.borrowed_with(&[])), new);
        if let Some((separation, old)) = self.separation.as_mut().zip(old) {
            separation.replace(old, held.held.first_revision);
        }
        let value = match new {
            Some(new) => {
                let separation = self.separation.as_mut();
                match separation.and_then(|separation| separation.add(held.key.as_bytes(), new)) {
                    Some(reference) => new.encode_apart(reference, values),
                    None => new.encode(values),
                }
                Some(values.split().freeze())
            }
            None if old.is_some() => None,
            // The key was created and deleted within this memtable.
            None => return 0,
        };
        let row = Row { key, value };
        let bytes = row_bytes(&row);
        self.report.rows += 1;
        planted!("flush_loses_a_record" if self.report.rows.is_multiple_of(8) => return bytes);
        self.report.bytes += bytes;
        self.ready.push_back(row);
        bytes
    }

    fn change_hints(&mut self, key: &Key, old: Option<SlotRef<'_>>, new: Option<SlotRef<'_>>) {
        for (slot, announcement) in [(old, Announcement::Gone), (new, Announcement::There)] {
            let Some(SlotRef::Live {
                deadline_us, lease, ..
            }) = slot
            else {
                continue;
            };
            if let Some(deadline_us) = deadline_us {
                let row = rows::deadline_row(deadline_us, key.as_bytes());
                self.hints.insert(row, announcement);
            }
            if let Some(lease) = lease {
                let row = rows::attached_row(lease, key.as_bytes());
                self.hints.insert(row, announcement);
            }
        }
    }
}

fn row_bytes(row: &Row) -> u64 {
    (row.key.len() + row.value.as_ref().map_or(0, Bytes::len)) as u64
}

/// Returns whether the key was deleted before the retained history begins; no read can then need its earlier
/// state. The before-image of an existing key is still needed, to compute its creation revision and version.
fn needs_no_image(last: SlotRef<'_>, oldest_kept: Revision) -> bool {
    planted!("image_of_the_oldest_kept_change_left_out" => let oldest_kept = Revision(oldest_kept.0 + 1));
    matches!(last, SlotRef::Deleted(revision) if revision < oldest_kept)
}

impl<V: BaseView, D: Disk> Iterator for FlushRows<'_, V, D> {
    type Item = Result<Row, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_row().transpose()
    }
}

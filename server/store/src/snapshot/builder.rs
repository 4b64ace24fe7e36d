//! Fills a new store, for snapshots, restores and salvage.
//!
//! Each batch of rows is one atomic and durable ingest. The store as a whole is not written atomically, so it must
//! not become the current one before it is complete. Memory holds a batch of rows and a batch of hints. Hints are
//! the rows of deadlines and attached keys, which follow from the records.

#[cfg(test)]
mod tests;

use bytes::{Bytes, BytesMut};
use raftkv_log::disk::Disk;
use raftkv_protocol::Revision;
use raftkv_raft::{EntryId, Index, Term};

use super::free_space;
use super::metadata_copy::copy_flush;
use crate::base::{Base, Row};
use crate::history::History;
use crate::records::{checkpoint, rows};
use crate::values::value_key;
use crate::{
    Checkpoint, LazyRecord, MemtableNumber, StoreError, StoreNumber, Stored, StoredConfiguration, ValueRef,
};

/// Size of the batches in which received rows are ingested, in bytes.
pub const BATCH_BYTES: usize = 16 << 20;

/// Space that a row takes in a table besides its key and value, in bytes.
const ROW_OVERHEAD_BYTES: usize = 32;

/// The only memtable of a store without history.
pub(super) const MEMTABLE: MemtableNumber = MemtableNumber(1);

/// The reason why a store cannot be filled.
#[derive(Debug)]
pub(super) enum Failure {
    /// The input is invalid.
    Broken(&'static str),
    Store(StoreError),
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Failure {
        Failure::Store(error)
    }
}

/// Changes of rows, in the order in which they were made.
#[derive(Default)]
struct Batch {
    rows: Vec<Row>,
    /// Size of their keys and values.
    bytes: usize,
}

impl Batch {
    fn push(&mut self, key: Bytes, value: Option<Bytes>) {
        self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        self.rows.push(Row { key, value });
    }

    fn table_bytes(&self) -> usize {
        self.bytes + self.rows.len() * ROW_OVERHEAD_BYTES
    }
}

/// Hints have batches of their own, so that the tables of ascending records do not overlap.
const HINTS: usize = 0;
/// The batch of all other rows. It is ingested last.
pub(super) const ROWS: usize = 1;

/// A store that is being filled.
pub struct Builder<B, D> {
    pub(crate) base: B,
    pub(super) disk: D,
    pub(super) store: StoreNumber,
    /// Disk space that stays free, in bytes; `None`: only a failed write shows a full disk.
    pub(super) floor_bytes: Option<u64>,
    batches: [Batch; 2],
}

impl<B: Base, D: Disk> Builder<B, D> {
    /// Begins to fill `base`, the LSM store of `store`.
    pub fn new(base: B, disk: D, store: StoreNumber) -> Builder<B, D> {
        Builder {
            base,
            disk,
            store,
            floor_bytes: None,
            batches: Default::default(),
        }
    }

    /// Fails like a full disk if a write of `bytes` would take space that must stay free.
    pub(super) fn check_room(&self, bytes: usize) -> Result<(), StoreError> {
        self.floor_bytes
            .map_or(Ok(()), |floor| free_space::check(&self.disk, floor, bytes as u64))
    }

    /// Adds the rows of a part to one batch, within which the keys must ascend.
    pub(super) fn append(
        &mut self,
        part: impl Iterator<Item = Result<(Bytes, Bytes), Failure>>,
    ) -> Result<(), Failure> {
        let batch = &mut self.batches[ROWS];
        for row in part {
            let (key, value) = row?;
            if batch.rows.last().is_some_and(|last| last.key >= key) {
                return Err(Failure::Broken("the rows are not in order"));
            }
            batch.push(key, Some(value));
        }
        if batch.bytes >= BATCH_BYTES {
            self.ingest()?;
        }
        Ok(())
    }

    /// Sets a row, or deletes it. Keys can come in any order, and the last change of a row counts. The row is
    /// copied, so that it does not keep a whole part or block in memory.
    pub(crate) fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), StoreError> {
        let key = Bytes::copy_from_slice(key);
        self.add(ROWS, key, value.map(Bytes::copy_from_slice))
    }

    fn add(&mut self, batch: usize, key: Bytes, value: Option<Bytes>) -> Result<(), StoreError> {
        self.batches[batch].push(key, value);
        if self.batches[batch].table_bytes() >= BATCH_BYTES {
            self.ingest_batch(batch)?;
        }
        Ok(())
    }

    /// Adds the record of a new key, and its hints. A large value stays in the record until the migration of the
    /// running node moves it.
    pub(crate) fn put(&mut self, key: &[u8], record: &Stored) -> Result<(), StoreError> {
        let mut row = BytesMut::with_capacity(record.borrowed().encoded_len());
        record.borrowed().encode(&mut row);
        self.add(ROWS, rows::record_row(key), Some(row.freeze()))?;
        hints_of(key, record).try_for_each(|hint| self.add(HINTS, hint, Some(Bytes::new())))
    }

    /// Deletes an ingested record with its hints and its large value. The key must not be put again.
    pub(crate) fn delete(&mut self, key: &[u8], record: &LazyRecord) -> Result<(), StoreError> {
        let mut rows = hints_of(key, record).chain([rows::record_row(key)]);
        rows.try_for_each(|row| self.add(ROWS, row, None))?;
        self.delete_value(record.reference())
    }

    /// Deletes the large value that a record refers to, if any.
    pub(super) fn delete_value(&mut self, reference: Option<ValueRef>) -> Result<(), StoreError> {
        reference.map_or(Ok(()), |reference| self.set(&value_key(reference.number), None))
    }

    /// Makes all changes durable and visible.
    pub(crate) fn ingest(&mut self) -> Result<(), StoreError> {
        for batch in [HINTS, ROWS] {
            if !self.batches[batch].rows.is_empty() {
                self.ingest_batch(batch)?;
            }
        }
        Ok(())
    }

    /// Ingests the last change of each row in a batch. Checks the free space even if the batch is empty.
    pub(super) fn ingest_batch(&mut self, batch: usize) -> Result<(), StoreError> {
        self.check_room(self.batches[batch].table_bytes())?;
        let mut rows = std::mem::take(&mut self.batches[batch]).rows;
        // The sort is stable, so the last change of a row comes first. It takes one pass if the keys ascended.
        rows.reverse();
        rows.sort_by(|one, other| one.key.cmp(&other.key));
        rows.dedup_by(|one, other| one.key == other.key);
        self.base.ingest(&mut rows.into_iter().map(Ok))
    }

    /// Like [`Builder::ingest`], with the checkpoint. No other row becomes durable after that one.
    pub(super) fn commit(&mut self, metadata: &Checkpoint) -> Result<(), StoreError> {
        let key = Bytes::from_static(checkpoint::ROW_KEY);
        self.batches[ROWS].push(key, Some(metadata.encode()));
        self.ingest()
    }

    /// Makes each write fail like on a full disk if it would leave less than `bytes` free.
    pub fn leaving_free(self, bytes: u64) -> Builder<B, D> {
        let floor_bytes = Some(bytes);
        Builder { floor_bytes, ..self }
    }

    /// Completes a store that has this state, and no history.
    pub(crate) fn finish(mut self, metadata: &Checkpoint) -> Result<(), StoreError> {
        let metadata = Checkpoint {
            memtable: MEMTABLE,
            ..metadata.clone()
        };
        self.commit(&metadata)?;
        self.empty_history(metadata.revision)?;
        copy_flush(&self.disk, (self.store, &self.base), &metadata)
    }

    /// Creates the files of one flushed memtable without events.
    pub(super) fn empty_history(&self, revision: Revision) -> Result<History<D>, StoreError> {
        let history = History::open(self.disk.clone(), self.store, None, revision)?;
        history.seal(MEMTABLE)?;
        history.image_writer(MEMTABLE, None)?.finish()?;
        Ok(history)
    }
}

fn hints_of<V>(key: &[u8], record: &Stored<V>) -> impl Iterator<Item = Bytes> {
    let deadline = record.deadline_us.map(|at_us| rows::deadline_row(at_us, key));
    let attached = record.lease.map(|id| rows::attached_row(id, key));
    deadline.into_iter().chain(attached)
}

/// The checkpoint of a store that has applied only a bootstrap entry with this encoded membership.
pub fn first_metadata(payload: Bytes) -> Checkpoint {
    let id = EntryId {
        term: Term(1),
        index: Index::FIRST,
    };
    Checkpoint {
        memtable: MEMTABLE,
        applied: id,
        revision: Revision(1),
        log_time_us: 0,
        effects: 0,
        oldest_kept: Revision(1),
        configurations: vec![StoredConfiguration { id, payload }],
        bootstrap: None,
        names_from: 0,
        wall_times: Vec::new(),
        authors: None,
    }
}

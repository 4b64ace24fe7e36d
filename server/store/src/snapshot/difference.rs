//! Receives a snapshot into a fork of the current store, and writes only the rows that differ.
//!
//! The result has the rows of the snapshot, except for these:
//! - Large values have the numbers of this node. An unchanged value keeps its number, and so its place on disk.
//! - There is no history, because its before-images have the numbers of the sender. So the replaced values of
//!   both nodes are left out, and the checkpoint names a first memtable without events.
//!
//! The result does not depend on the content of the fork: every row and every value is compared.

use std::iter::Peekable;

use bytes::Bytes;
use raftkv_log::disk::Disk;
use raftkv_raft::EntryId;

use super::builder::{Builder, Failure, MEMTABLE, ROWS};
use super::free_space;
use super::part::{Content, Position, decode};
use super::receiver::{Receiver, Taken, rows_in, verified};
use crate::base::{Base, BaseView, RowIter, VALUES};
use crate::records::checkpoint;
use crate::records::reading::record_of_row;
use crate::records::rows::{RECORDS, VALUE_LISTS};
use crate::values::{PROGRESS_ROW, Progress, record_of_value_row, replaced_in, value_key};
use crate::{Checkpoint, LazyRecord, StoreError, Value, checkpoint_in, lazy_record_in};

fn invalid_row(_: StoreError) -> Failure {
    Failure::Broken("a row cannot be decoded")
}

/// Size of a row with its large value, if it is a record.
fn record_bytes(key: &[u8], row: &Bytes) -> u64 {
    if key[0] != RECORDS {
        return 0;
    }
    let apart = record_of_row(row.clone())
        .ok()
        .and_then(|record| record.reference());
    (key.len() + row.len()) as u64 + apart.map_or(0, |apart| u64::from(apart.bytes))
}

/// A snapshot that is being received as a difference.
pub(super) struct Difference<B: Base, D: Disk> {
    builder: Builder<B, D>,
    last: EntryId,
    expected: Position,
    last_key: Bytes,
    /// Rows of the fork that the snapshot has not reached, without those about large values.
    old: Peekable<RowIter>,
    /// The store with all records of the snapshot, once they have arrived.
    records: Option<B::View>,
    progress: Progress,
    /// Number of records whose large values have not arrived.
    awaited_values: u64,
    /// Whether the difference is given up unless it deletes more than it writes, and these two sizes.
    must_shrink: bool,
    deleted_bytes: u64,
    written_bytes: u64,
}

impl<B: Base, D: Disk> Difference<B, D> {
    /// Takes the place of a receiver that has begun in a fork. An empty fork need not shrink: it replaces a damaged
    /// store, whose space returns, or none.
    pub(super) fn begin(receiver: Receiver<B, D>, must_shrink: bool) -> Result<Difference<B, D>, StoreError> {
        let Receiver { builder, last, .. } = receiver;
        let view = builder.base.view()?;
        let mut old = view.range(&[], Some(&[VALUE_LISTS])).peekable();
        Ok(Difference {
            must_shrink: must_shrink && old.peek().is_some(),
            deleted_bytes: 0,
            written_bytes: 0,
            builder,
            last,
            expected: Position::START,
            last_key: Bytes::new(),
            old,
            records: None,
            progress: Progress::default().numbering_after(&Progress::of(&view)?),
            awaited_values: 0,
        })
    }

    /// Processes a part. The snapshot is complete with its last row.
    pub(super) fn take(&mut self, part: Bytes) -> Result<Taken<B, D>, StoreError> {
        self.take_part(part).or_else(Taken::of_failure)
    }

    fn take_part(&mut self, part: Bytes) -> Result<Taken<B, D>, Failure> {
        let Some((head, body)) = decode(part).filter(|(head, _)| head.position == self.expected) else {
            return Ok(Taken::Next(self.expected.clone()));
        };
        if head.content != Content::Rows {
            return Err(Failure::Broken("file data is in the place of rows"));
        }
        for row in rows_in(body) {
            let (key, value) = row?;
            if std::mem::replace(&mut self.last_key, key.clone()) >= key {
                return Err(Failure::Broken("the rows are not in order"));
            }
            match key[0] {
                space if space < VALUE_LISTS => self.take_keyed(&key, value)?,
                VALUES => self.take_value(&value)?,
                _ if key == PROGRESS_ROW => {
                    let theirs = Progress::decode(&value).map_err(invalid_row)?;
                    self.progress = theirs.numbering_after(&self.progress);
                }
                _ => {}
            }
        }
        self.expected = head.next;
        match self.expected {
            Position::Rows { .. } => Ok(Taken::Next(self.expected.clone())),
            Position::File { .. } | Position::End => self.finish(),
        }
    }

    /// Takes a row that has the same key on all nodes.
    fn take_keyed(&mut self, key: &Bytes, mut value: Bytes) -> Result<(), Failure> {
        self.delete_old_below(key)?;
        let old = self.old.next_if(|old| old.as_ref().is_ok_and(|old| old.0 == key));
        let old = old.transpose()?.map(|(_, old)| old);
        if key[0] == RECORDS {
            value = self.renumbered(value, old.clone())?;
        } else if key == checkpoint::ROW_KEY {
            let mut metadata = Checkpoint::decode(&value).map_err(Failure::Broken)?;
            metadata.memtable = MEMTABLE;
            value = metadata.encode();
        }
        if old.as_ref() != Some(&value) {
            self.written_bytes += record_bytes(key, &value);
            self.builder.set(key, Some(&value))?;
        }
        Ok(())
    }

    /// The row of a record with this node's number for its value. Deletes the value of `old` if it is another.
    fn renumbered(&mut self, row: Bytes, old: Option<Bytes>) -> Result<Bytes, Failure> {
        let mut record = record_of_row(row.clone()).map_err(invalid_row)?;
        let old = old.map(record_of_row).transpose()?;
        let ours = old.as_ref().and_then(LazyRecord::reference);
        let Some(theirs) = record.reference() else {
            self.builder.delete_value(ours)?;
            return Ok(row);
        };
        self.awaited_values += 1;
        let ours_fits = ours.filter(|ours| ours.bytes == theirs.bytes);
        record.value = Value::Apart(ours_fits.unwrap_or(theirs));
        if ours_fits.is_none() || old.as_ref() != Some(&record) {
            self.builder.delete_value(ours)?;
            record.value = Value::Apart(self.progress.assign_length(theirs.bytes));
        }
        let mut row = Vec::with_capacity(row.len());
        record.encode(&mut row);
        Ok(row.into())
    }

    /// Deletes the rows of the fork that the snapshot has skipped before `key`.
    fn delete_old_below(&mut self, key: &[u8]) -> Result<(), StoreError> {
        let is_skipped = |old: &Result<(Bytes, Bytes), _>| !old.as_ref().is_ok_and(|old| old.0[..] >= *key);
        while let Some((key, value)) = self.old.next_if(is_skipped).transpose()? {
            self.deleted_bytes += record_bytes(&key, &value);
            if key[0] == RECORDS {
                self.builder.delete_value(record_of_row(value)?.reference())?;
            }
            self.builder.set(&key, None)?;
        }
        Ok(())
    }

    /// Completes the records, if that has not happened yet. Returns a view with all of them.
    fn records(&mut self) -> Result<B::View, StoreError> {
        if let Some(view) = &self.records {
            return Ok(view.clone());
        }
        self.delete_old_below(&[VALUE_LISTS])?;
        if self.must_shrink && self.written_bytes > self.deleted_bytes {
            return Err(free_space::lacking());
        }
        for list in self.builder.base.view()?.range(&[VALUE_LISTS], Some(&[VALUES])) {
            let (key, list) = list?;
            for (_, number) in replaced_in(&key, &list)? {
                self.builder.set(&value_key(number), None)?;
            }
            self.builder.set(&key, None)?;
        }
        // Builds of cluster version 1 do not know this row.
        if self.progress != Progress::default() {
            let row = self.progress.row();
            self.builder.set(&row.key, row.value.as_deref())?;
        }
        self.builder.ingest_batch(ROWS)?;
        Ok(self.records.insert(self.builder.base.view()?).clone())
    }

    /// Takes the row of a large value, if it belongs to a current record.
    fn take_value(&mut self, row: &Bytes) -> Result<(), Failure> {
        let view = self.records()?;
        let (key, stored) = record_of_value_row(row.clone()).map_err(invalid_row)?;
        let current = lazy_record_in(&view, &key)?;
        let current = current.filter(|current| current.clone().map(drop) == stored.map(drop));
        let Some(reference) = current.as_ref().and_then(LazyRecord::reference) else {
            return Ok(());
        };
        self.awaited_values = self.awaited_values.saturating_sub(1);
        let key = value_key(reference.number);
        match view.get(&key) {
            Ok(Some(ours)) if ours == row => Ok(()),
            Ok(_) | Err(StoreError::Damaged { .. }) => Ok(self.builder.set(&key, Some(row))?),
            Err(error) => Err(error.into()),
        }
    }

    fn finish(&mut self) -> Result<Taken<B, D>, Failure> {
        let metadata = checkpoint_in(&self.records()?)?;
        self.builder.ingest_batch(ROWS)?;
        if self.awaited_values > 0 {
            return Err(Failure::Broken("the value of a record is missing"));
        }
        if let Some(metadata) = metadata {
            self.builder.empty_history(metadata.revision)?;
        }
        verified(&self.builder, self.last)
    }
}

//! Large values: how are they stored apart from their keys, and when is their space freed?
//!
//! From cluster version 2 on, a flush gives each large value a number and a row of its own. The record and any
//! later before-image contain only this number and the length. A scan of keys therefore reads no large value,
//! and the flush of a change copies none. The real LSM store keeps these rows in value files, which its
//! compactions do not rewrite. Snapshots and backups carry them like all other rows.
//!
//! # Rows
//! ```text
//! 253 0                               the next number, and the progress of the migration, in postcard
//! 253 1 revision (BE) number (BE)     replaced values: revision of the change and number, u64 LE each
//! 254 number (BE)                     length of the key: u32 LE, key, complete record (`records/record.rs`)
//! ```
//! The key of a list of replaced values is its first entry, or an earlier one that a snapshot has left out. Each list is sorted.
//!
//! # Invariants
//! - Numbers belong to one node's store, are never reused, and are no part of the replicated state.
//! - Each value belongs to the current record of its key, or is in exactly one list of replaced values.
//! - A replaced value is deleted by the first flush at which the change that replaced it is no longer in
//!   history. No reader of that version of the LSM store can ask for it, also after a restart.
//! - The oldest change in history stays for watches that begin there, and no later one may ever displace it. So
//!   the values that it has replaced are deleted too, if they take much space and the change ends a memtable. Like
//!   in etcd, such a watch then gets no previous records. One of the values stays in its list, as a mark.
//!
//! # Files
//! ```text
//! mod.rs         rows, and the reading of values
//! separation.rs  the part of a flush that writes and deletes values
//! replaced.rs    finds and deletes replaced values that are damaged
//! omitted.rs     replaced values that a snapshot leaves out
//! migration.rs   moves the large values that were flushed at cluster version 1
//! ```

mod migration;
mod omitted;
mod replaced;
mod separation;

use bytes::{Buf, BufMut, Bytes};
use raftkv_protocol::Revision;
use serde::{Deserialize, Serialize};

pub use migration::{MigrationStep, ValueMigration};
pub(super) use omitted::OmittedValues;
pub(super) use replaced::{delete_replaced, replaced_at};
pub(super) use separation::Separation;

use super::base::{BaseView, Row, VALUES};
use super::error::StoreError;
use super::records::reading::{damaged, lazy_record_in, record_of_row};
use super::records::record::{LazyRecord, SlotRef, Stored, Value, ValueRef};

/// Minimum size of a value that is stored apart, in bytes. Below it, the second row costs more than the copies
/// that it saves. Lower in tests, which have small values.
pub(super) const LARGE_BYTES: usize = if cfg!(test) { 4 } else { 512 };

pub(super) const PROGRESS_ROW: &[u8] = raftkv_protocol::backup_file::rows::PROGRESS_ROW;
const REPLACED: [u8; 2] = raftkv_protocol::backup_file::rows::REPLACED;

/// Returns whether a value is stored apart. Its row repeats the key, so it must be the larger part.
fn is_large(key: &[u8], value: &[u8]) -> bool {
    value.len() >= LARGE_BYTES && (value.len() >= key.len() || cfg!(test))
}

/// Content of the row [`PROGRESS_ROW`]. The default is that of a store from cluster version 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    next_number: u64,
    /// The migration has passed the records below this key.
    moved_below: Bytes,
    /// Size of the values that it has moved, in bytes.
    moved_bytes: u64,
    phase: Phase,
}

/// Phase of the migration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    #[default]
    Moving,
    /// All large values are stored apart, but tables still contain the old rows.
    Merging,
    Done,
}

impl Progress {
    pub(super) fn of(view: &impl BaseView) -> Result<Progress, StoreError> {
        let Some(row) = view.get(PROGRESS_ROW)? else {
            return Ok(Progress::default());
        };
        Progress::decode(&row)
    }

    pub(super) fn decode(row: &[u8]) -> Result<Progress, StoreError> {
        postcard::from_bytes(row).map_err(|_| damaged("the number of the next value cannot be decoded"))
    }

    /// The same progress of the migration, with the next number of `other`.
    pub(super) fn numbering_after(self, other: &Progress) -> Progress {
        Progress {
            next_number: other.next_number,
            ..self
        }
    }

    pub(super) fn row(&self) -> Row {
        let encoded = postcard::to_allocvec(self).expect("numbers and bytes always encode");
        Row {
            key: Bytes::from_static(PROGRESS_ROW),
            value: Some(encoded.into()),
        }
    }

    /// Assigns the next number to a value.
    fn assign(&mut self, value: &[u8]) -> ValueRef {
        self.assign_length(u32::try_from(value.len()).expect("values are far below 4 GiB"))
    }

    /// Assigns the next number to a value of this length.
    pub(super) fn assign_length(&mut self, bytes: u32) -> ValueRef {
        self.next_number += 1;
        ValueRef {
            number: self.next_number - 1,
            bytes,
        }
    }
}

pub(super) fn value_key(number: u64) -> [u8; 9] {
    let mut key = [VALUES; 9];
    key[1..].copy_from_slice(&number.to_be_bytes());
    key
}

/// The row of a value. It has the key and the whole record, so that a backup can be converted in one pass, and
/// so that no reader takes the value of another record.
pub(super) fn value_row(number: u64, key: &[u8], record: SlotRef<'_>) -> Row {
    let mut value = Vec::with_capacity(4 + key.len() + record.encoded_len());
    value.put_u32_le(u32::try_from(key.len()).expect("keys are far below 4 GiB"));
    value.put_slice(key);
    record.encode(&mut value);
    Row {
        key: Bytes::copy_from_slice(&value_key(number)),
        value: Some(value.into()),
    }
}

/// Decodes the key and the record in the row of a value.
pub(super) fn record_of_value_row(mut row: Bytes) -> Result<(Bytes, Stored), StoreError> {
    let key_bytes = row.try_get_u32_le().ok().map(|length| length as usize);
    let key_bytes = key_bytes.filter(|length| *length <= row.len());
    let key = row.split_to(key_bytes.ok_or_else(|| damaged("the row of a value is truncated"))?);
    let stored = record_of_row(row)?.into_inline();
    Ok((
        key,
        stored.ok_or_else(|| damaged("the row of a value has no value"))?,
    ))
}

/// The values in a row of the key space `VALUE_LISTS`, each with the revision that replaced it.
pub(super) fn replaced_in(key: &[u8], value: &[u8]) -> Result<Vec<(Revision, u64)>, StoreError> {
    if key == PROGRESS_ROW {
        return Ok(Vec::new());
    }
    if !key.starts_with(&REPLACED) || !value.len().is_multiple_of(16) {
        return Err(damaged("a list of replaced values cannot be decoded"));
    }
    let entry = |mut entry: &[u8]| (Revision(entry.get_u64_le()), entry.get_u64_le());
    Ok(value.chunks_exact(16).map(entry).collect())
}

/// Completes a record of `key` with its value. The record comes from `view`, or from history that was viewed
/// after it. `None`: the value was still in a memtable when the view was taken.
pub(super) fn try_load(
    view: &impl BaseView,
    key: &[u8],
    record: LazyRecord,
) -> Result<Option<Stored>, StoreError> {
    let Value::Apart(reference) = record.value else {
        return Ok(record.into_inline());
    };
    let Some(row) = view.get(&value_key(reference.number))? else {
        // The migration may have moved the value after the view was taken.
        let current = lazy_record_in(view, key)?.and_then(LazyRecord::into_inline);
        return Ok(current.filter(|current| current.mod_revision == record.mod_revision));
    };
    let (owner, stored) = record_of_value_row(row)?;
    if owner != key || stored.mod_revision != record.mod_revision {
        return Err(damaged("a record refers to the value of another one"));
    }
    Ok(Some(stored))
}

/// The revision of the change that is still in history although the values that it replaced are deleted.
pub(super) fn freed_at(view: &impl BaseView) -> Result<Option<Revision>, StoreError> {
    let Some((key, list)) = view.range(&REPLACED, Some(&[VALUES])).next().transpose()? else {
        return Ok(None);
    };
    let is_gone = |(_, number): &(Revision, u64)| matches!(view.get(&value_key(*number)), Ok(None));
    let first = replaced_in(&key, &list)?.into_iter().next();
    Ok(first.filter(is_gone).map(|(at, _)| at))
}

/// Like [`loaded`], for the record that the change at `revision` has replaced. `None`: its value is deleted.
pub(crate) fn loaded_before(
    view: &impl BaseView,
    key: &[u8],
    record: LazyRecord,
    revision: Revision,
) -> Result<Option<Stored>, StoreError> {
    match try_load(view, key, record)? {
        None if freed_at(view)? != Some(revision) => Err(missing_value()),
        stored => Ok(stored),
    }
}

/// Error for a record whose value does not exist.
pub(super) fn missing_value() -> StoreError {
    damaged("the value of a record is missing")
}

/// Completes a record of `key` with its value. The record must have been current in `view` or before it.
///
/// # Errors
/// If the LSM store fails or lacks the value.
pub fn loaded(view: &impl BaseView, key: &[u8], record: LazyRecord) -> Result<Stored, StoreError> {
    try_load(view, key, record)?.ok_or_else(missing_value)
}

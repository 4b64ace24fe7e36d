//! Keys of the LSM store's rows. `base/mod.rs` lists the key spaces.

use bytes::{BufMut, Bytes, BytesMut};
use raftkv_protocol::{LeaseId, SessionId};
use raftkv_raft::Index;

use super::key::Key;

pub(in crate::store) const RECORDS: u8 = raftkv_protocol::backup_file::rows::RECORDS;
pub(in crate::store) const DEADLINES: u8 = 2;
pub(in crate::store) const LEASES: u8 = 4;
pub(in crate::store) const ATTACHED: u8 = 5;
pub(in crate::store) const SESSIONS: u8 = 6;
pub(in crate::store) const REMEMBERED: u8 = 7;
pub(in crate::store) const TRIMMED: u8 = 8;
pub(in crate::store) const AUTH: u8 = 9;
pub(in crate::store) const HOLD: u8 = 10;
pub(in crate::store) const BATCHES: u8 = 250;
/// The first key space that a start does not read.
pub(in crate::store) const RECEIPT_ORDER: u8 = 251;
pub(in crate::store) const RECEIPTS: u8 = 252;
/// The first key space of `values/`. All tables are below it.
pub(in crate::store) const VALUE_LISTS: u8 = raftkv_protocol::backup_file::rows::VALUE_LISTS;

/// LSM key of the last compaction and import.
pub(in crate::store) const COMPACTIONS_ROW: &[u8] = &[TRIMMED, 0];

/// LSM key of the summary of changes.
pub(in crate::store) const SUMMARY_ROW: &[u8] = &[TRIMMED, 1];

/// LSM key of a key's record.
pub(in crate::store) fn record_row(key: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(1 + key.len());
    put_record_row(&mut row, key);
    row.freeze()
}

/// Appends the LSM key of a key's record.
pub(in crate::store) fn put_record_row(out: &mut BytesMut, key: &[u8]) {
    out.put_u8(RECORDS);
    out.put_slice(key);
}

/// End of the key space of records.
pub(in crate::store) const RECORDS_END: &[u8] = &[DEADLINES];

/// User key of a record's row.
pub(in crate::store) fn key_of_row(row: &Bytes) -> Bytes {
    row.slice(1..)
}

/// LSM key of the row that stores a key's deadline.
pub(in crate::store) fn deadline_row(deadline_us: u64, key: &[u8]) -> Bytes {
    numbered_row(DEADLINES, deadline_us, key)
}

/// Deadline and user key of a deadline row; `None` if the LSM key is too short.
pub(in crate::store) fn deadline_of_row(row: &[u8]) -> Option<(u64, Key)> {
    let (deadline, key) = row.get(1..)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*deadline), key.into()))
}

/// LSM key of a lease.
pub(in crate::store) fn lease_row(id: LeaseId) -> Bytes {
    numbered_row(LEASES, id.0, &[])
}

/// LSM key of the row that attaches a key to a lease.
pub(in crate::store) fn attached_row(id: LeaseId, key: &[u8]) -> Bytes {
    numbered_row(ATTACHED, id.0, key)
}

/// Lease and user key of an attachment row; `None` if the LSM key is too short.
pub(in crate::store) fn attached_of_row(row: &[u8]) -> Option<(LeaseId, Key)> {
    let (id, key) = deadline_of_row(row)?;
    Some((LeaseId(id), key))
}

/// LSM key of a session.
pub(in crate::store) fn session_row(id: SessionId) -> Bytes {
    numbered_row(SESSIONS, id.0, &[])
}

/// LSM key of the idempotency key used by the entry at `index`.
pub(in crate::store) fn once_row(index: Index) -> Bytes {
    numbered_row(REMEMBERED, index.get(), &[])
}

/// LSM key of the batch that begins with this receipt.
pub(in crate::store) fn batch_row(first: u64) -> Bytes {
    numbered_row(BATCHES, first, &[])
}

/// LSM key of the row that has the idempotency key of a receipt.
pub(in crate::store) fn receipt_order_row(owner: u64, number: u64) -> Bytes {
    numbered_row(RECEIPT_ORDER, owner, &number.to_be_bytes())
}

/// LSM key of the receipt of an idempotency key.
pub(in crate::store) fn receipt_row(key: &[u8]) -> Bytes {
    [&[RECEIPTS], key].concat().into()
}

/// Number in an LSM key that consists only of the key space and a number.
pub(in crate::store) fn number_of_row(row: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(row.get(1..)?.try_into().ok()?))
}

fn numbered_row(space: u8, number: u64, key: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(9 + key.len());
    row.put_u8(space);
    row.put_u64(number);
    row.put_slice(key);
    row.freeze()
}

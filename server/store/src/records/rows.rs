//! Keys of the LSM store's rows. `base/mod.rs` lists the key spaces.

use bytes::{BufMut, Bytes, BytesMut};
use raftkv_protocol::{LeaseId, SessionId};
use raftkv_raft::Index;

use super::key::Key;

pub(crate) const RECORDS: u8 = raftkv_protocol::backup_file::rows::RECORDS;
pub(crate) const DEADLINES: u8 = 2;
pub(crate) const LEASES: u8 = 4;
pub(crate) const ATTACHED: u8 = 5;
pub(crate) const SESSIONS: u8 = 6;
pub(crate) const REMEMBERED: u8 = 7;
pub(crate) const TRIMMED: u8 = 8;
pub(crate) const AUTH: u8 = 9;
pub(crate) const HOLD: u8 = 10;
pub(crate) const BATCHES: u8 = 250;
/// The first key space that a start does not read.
pub(crate) const CACHED_RESPONSE_ORDER: u8 = 251;
pub(crate) const CACHED_RESPONSES: u8 = 252;
/// The first key space of `values/`. All tables are below it.
pub(crate) const VALUE_LISTS: u8 = raftkv_protocol::backup_file::rows::VALUE_LISTS;

/// LSM key of the last compaction and import.
pub(crate) const COMPACTIONS_ROW: &[u8] = &[TRIMMED, 0];

/// LSM key of the summary of changes.
pub(crate) const SUMMARY_ROW: &[u8] = &[TRIMMED, 1];

/// LSM key of a key's record.
pub(crate) fn record_row(key: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(1 + key.len());
    put_record_row(&mut row, key);
    row.freeze()
}

/// Appends the LSM key of a key's record.
pub(crate) fn put_record_row(out: &mut BytesMut, key: &[u8]) {
    out.put_u8(RECORDS);
    out.put_slice(key);
}

/// End of the key space of records.
pub(crate) const RECORDS_END: &[u8] = &[DEADLINES];

/// User key of a record's row.
pub(crate) fn key_of_row(row: &Bytes) -> Bytes {
    row.slice(1..)
}

/// LSM key of the row that stores a key's deadline.
pub(crate) fn deadline_row(deadline_us: u64, key: &[u8]) -> Bytes {
    numbered_row(DEADLINES, deadline_us, key)
}

/// Deadline and user key of a deadline row; `None` if the LSM key is too short.
pub(crate) fn deadline_of_row(row: &[u8]) -> Option<(u64, Key)> {
    let (deadline, key) = row.get(1..)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*deadline), key.into()))
}

/// LSM key of a lease.
pub(crate) fn lease_row(id: LeaseId) -> Bytes {
    numbered_row(LEASES, id.0, &[])
}

/// LSM key of the row that attaches a key to a lease.
pub(crate) fn attached_row(id: LeaseId, key: &[u8]) -> Bytes {
    numbered_row(ATTACHED, id.0, key)
}

/// Lease and user key of an attachment row; `None` if the LSM key is too short.
pub(crate) fn attached_of_row(row: &[u8]) -> Option<(LeaseId, Key)> {
    let (id, key) = deadline_of_row(row)?;
    Some((LeaseId(id), key))
}

/// LSM key of a session.
pub(crate) fn session_row(id: SessionId) -> Bytes {
    numbered_row(SESSIONS, id.0, &[])
}

/// LSM key of the idempotency key used by the entry at `index`.
pub(crate) fn once_row(index: Index) -> Bytes {
    numbered_row(REMEMBERED, index.get(), &[])
}

/// LSM key of the batch that begins with this cached response.
pub(crate) fn batch_row(first: u64) -> Bytes {
    numbered_row(BATCHES, first, &[])
}

/// LSM key of the row that has the idempotency key of a cached response.
pub(crate) fn cached_response_order_row(owner: u64, number: u64) -> Bytes {
    numbered_row(CACHED_RESPONSE_ORDER, owner, &number.to_be_bytes())
}

/// LSM key of the cached response of an idempotency key.
pub(crate) fn cached_response_row(key: &[u8]) -> Bytes {
    [&[CACHED_RESPONSES], key].concat().into()
}

/// Number in an LSM key that consists only of the key space and a number.
pub(crate) fn number_of_row(row: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(row.get(1..)?.try_into().ok()?))
}

fn numbered_row(space: u8, number: u64, key: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(9 + key.len());
    row.put_u8(space);
    row.put_u64(number);
    row.put_slice(key);
    row.freeze()
}

//! Cached responses: the stored results of commands with idempotency keys, from cluster version 4 on.
//!
//! Like a record, a cached response is in memory until its memtable is dropped, and is looked up in the LSM store
//! afterwards. Its batch alone decides whether it still counts (`batches.rs`), so it does not matter when a
//! replica deletes the row. A second row, in the order of queues and numbers, lets a flush find the cached responses
//! of forgotten batches.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use raftkv_protocol::Owner;
use raftkv_raft::simulation::{mark, mutant};

use super::{answer_again, decode_row, encode_row};
use crate::base::{BaseView, Row};
use crate::error::StoreError;
use crate::records::reading::damaged;
use crate::records::rows;
use crate::tables::outcome::{Kept, Outcome};

/// The number of the owner of an idempotency key; 0: clients without a name. Its low 32 bits are 0.
pub(super) fn owner_of(key: &[u8]) -> u64 {
    Owner::of_idempotency_key(key).map_or(0, |owner| owner.id(0))
}

/// The result of a command that was executed under an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CachedResponse {
    /// Position among all cached responses of the cluster.
    pub(super) number: u64,
    /// Log time at which the idempotency key expires, in microseconds.
    pub(super) until_us: u64,
    /// Hash of the command.
    pub(super) fingerprint: u64,
    pub(super) kept: Kept,
    /// The time of its queue in seconds; 0: a day.
    pub(super) queue_seconds: u32,
}

impl CachedResponse {
    /// The number of the queue in which the cached response of this key is (`batches.rs`).
    pub(super) fn queue(&self, key: &[u8]) -> u64 {
        owner_of(key) | u64::from(self.queue_seconds)
    }

    /// Answer to a command with this hash and the idempotency key of the cached response.
    pub(crate) fn answer(&self, fingerprint: u64) -> Outcome {
        answer_again((self.fingerprint, &self.kept), fingerprint)
    }

    fn encode(&self) -> Bytes {
        let fields = (self.number, self.until_us, self.fingerprint, self.kept.encode());
        match self.queue_seconds {
            0 => encode_row(&fields),
            seconds => encode_row(&(fields, seconds)),
        }
    }

    fn decode(row: &[u8]) -> Result<CachedResponse, &'static str> {
        type Fields<'a> = (u64, u64, u64, &'a [u8]);
        let fields =
            decode_row::<(Fields<'_>, u32)>(row).or_else(|_| decode_row(row).map(|fields| (fields, 0)));
        let ((number, until_us, fingerprint, kept), queue_seconds) = fields?;
        Ok(CachedResponse {
            number,
            until_us,
            fingerprint,
            kept: Kept::decode(kept)?,
            queue_seconds,
        })
    }
}

/// Idempotency keys, each with its cached response in the LSM store.
pub(crate) type StoredCachedResponses = Vec<(Bytes, Option<CachedResponse>)>;

/// Looks up the cached responses of `keys`, which must be ascending.
///
/// # Errors
/// If the LSM store fails or a row is damaged.
pub(crate) fn cached_responses_of<'k>(
    view: &impl BaseView,
    keys: impl Iterator<Item = &'k Bytes>,
) -> Result<StoredCachedResponses, StoreError> {
    let mut found = Vec::new();
    view.get_ascending(
        &mut keys.map(|key| rows::cached_response_row(key)),
        &mut |key, row| {
            let cached_response = row.map(|row| CachedResponse::decode(&row).map_err(damaged));
            found.push((rows::key_of_row(&key), cached_response.transpose()?));
            Ok(())
        },
    )?;
    Ok(found)
}

/// Reads all idempotency keys that count in a version of the LSM store, with their results.
///
/// # Errors
/// If the LSM store fails or a row is damaged.
#[cfg(any(test, feature = "simulation"))]
pub fn remembered_in(view: &impl BaseView) -> Result<BTreeMap<Vec<u8>, Outcome>, StoreError> {
    let tables = crate::tables::tables_in(view)?;
    let state = crate::records::reading::checkpoint_in(view)?;
    let log_time_us = state.map_or(0, |state| state.log_time_us);
    let earlier = tables.remembered();
    let mut all: BTreeMap<_, _> = earlier.map(|(_, key, outcome)| (key.to_vec(), outcome)).collect();
    for row in view.range(&[rows::CACHED_RESPONSES], Some(&[rows::CACHED_RESPONSES + 1])) {
        let (key, row) = row?;
        let cached_response = CachedResponse::decode(&row).map_err(damaged)?;
        if tables.batches.counts(&key[1..], &cached_response, log_time_us) {
            all.insert(key[1..].to_vec(), cached_response.kept.outcome());
        }
    }
    Ok(all)
}

/// The changes of cached responses in one memtable.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChangedCachedResponses {
    pub(super) added: BTreeMap<Box<[u8]>, CachedResponse>,
    /// For each queue, the numbers from its first to its last forgotten cached response.
    pub(super) forgotten: BTreeMap<u64, RangeInclusive<u64>>,
}

impl ChangedCachedResponses {
    /// The last cached response that was added for this idempotency key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&CachedResponse> {
        self.added.get(key)
    }

    fn is_forgotten(&self, key: &[u8], cached_response: &CachedResponse) -> bool {
        let numbers = self.forgotten.get(&cached_response.queue(key));
        numbers.is_some_and(|numbers| numbers.contains(&cached_response.number))
    }

    /// The rows of the flush, ascending. `view` has all earlier memtables.
    ///
    /// # Errors
    /// If the LSM store fails or a row is damaged.
    pub(crate) fn rows(&self, view: &impl BaseView) -> Result<Vec<Row>, StoreError> {
        let (mut changes, mut keys) = (Vec::new(), Vec::new());
        let mut change = |key, value| changes.push(Row { key, value });
        for (&queue, numbers) in &self.forgotten {
            let from = rows::cached_response_order_row(queue, *numbers.start());
            let to = rows::cached_response_order_row(queue, *numbers.end() + 1);
            for row in view.range(&from, Some(&to)) {
                // The copies do not keep blocks of the LSM store in memory.
                let (row, key) = row?;
                change(Bytes::copy_from_slice(&row), None);
                if !self.added.contains_key(&key[..]) {
                    keys.push(Bytes::copy_from_slice(&key));
                }
            }
        }
        keys.sort_unstable();
        keys.dedup();
        for chunk in keys.chunks(KEYS_PER_CHECK) {
            for (key, cached_response) in cached_responses_of(view, chunk.iter())? {
                // A key that was used again after its expiry has a newer cached response.
                if cached_response.is_some_and(|cached_response| self.is_forgotten(&key, &cached_response)) {
                    change(rows::cached_response_row(&key), None);
                }
            }
        }
        for (key, cached_response) in &self.added {
            if self.is_forgotten(key, cached_response) || mutant("flush_loses_the_receipts") {
                change(rows::cached_response_row(key), None);
                continue;
            }
            mark("idempotency key: cached response flushed");
            let order_row =
                rows::cached_response_order_row(cached_response.queue(key), cached_response.number);
            change(order_row, Some(Bytes::copy_from_slice(key)));
            change(rows::cached_response_row(key), Some(cached_response.encode()));
        }
        changes.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        Ok(changes)
    }
}

/// Number of old cached responses that a flush holds in memory at a time.
const KEYS_PER_CHECK: usize = 256;

#[cfg(test)]
mod tests {
    use raftkv_protocol::Revision;

    use super::*;

    #[test]
    fn the_bytes_of_a_receipt_never_change() {
        let cached_response = CachedResponse {
            number: 5,
            until_us: 300,
            fingerprint: 0x1234,
            kept: Kept::Put(Revision(3)),
            queue_seconds: 0,
        };
        let row = cached_response.encode();
        assert_eq!(row[..], *b"\x01\x05\xac\x02\xb4\x24\x02\x00\x03");
        let short = CachedResponse {
            queue_seconds: 64,
            ..cached_response.clone()
        };
        assert_eq!(short.encode(), [&row[..], &[64]].concat());
        assert_eq!(CachedResponse::decode(&short.encode()), Ok(short));
        assert_eq!(CachedResponse::decode(&row), Ok(cached_response));
        for length in 0..row.len() {
            assert!(CachedResponse::decode(&row[..length]).is_err(), "{length} bytes");
        }
        assert_eq!(rows::cached_response_row(b"key")[..], *b"\xfckey");
        assert_eq!(owner_of(b"key"), 0);
        assert_eq!(owner_of(b"\0\x20\0\0\x07key"), 0x2000_0007 << 32);
        assert_eq!(
            rows::cached_response_order_row(1, 2)[..],
            *b"\xfb\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02"
        );
    }
}

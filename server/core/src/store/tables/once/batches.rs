//! Batches of receipts: which idempotency keys still count, from cluster version 4 on?
//!
//! Memory cannot hold millions of receipts, and applying an entry cannot read them. So consecutive receipts of
//! one owner form a batch, and this table holds only the totals of each batch. Receipts are forgotten in whole
//! batches, and each owner loses its oldest batch first. A receipt therefore counts if it has not expired, and
//! its number is not below the first batch of its owner.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use raftkv_protocol::{Owner, Revision, SessionId};
use raftkv_raft::simulation::planted;
use serde::{Deserialize, Serialize};

use super::receipts::{ChangedReceipts, Receipt, owner_of};
use super::{REMEMBERED_US, decode_row, encode_row, is_of_a_client};
use crate::store::base::Row;
use crate::store::effects::kind;
use crate::store::records::rows;
use crate::store::tables::context::Context;
use crate::store::tables::outcome::{Kept, MAX_KEPT_BYTES, Outcome};
use crate::store::tables::{ChangedRows, SHORT_KEY, Table};

/// Size of keys and results at which a batch is complete, in bytes.
const BATCH_BYTES: u64 = 1 << 20;
/// Log time after which a batch is complete, in microseconds. An expired key takes room for at most this long.
const BATCH_US: u64 = 3600 * 1_000_000;

/// Approximate memory to add or delete a receipt, in addition to its key and result, in bytes.
const RECEIPT_BYTES: u64 = 320;

/// Consecutive receipts of one owner. Format on disk: a released struct never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Batch {
    owner: u64,
    /// Number of the last receipt.
    last: u64,
    /// Log times of the first and the last receipt, in microseconds.
    first_us: u64,
    last_us: u64,
    size: Size,
}

/// The number of some receipts, and the size of their keys and results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Size {
    keys: u64,
    bytes: u64,
}

impl Size {
    fn add(&mut self, other: Size) {
        self.keys += other.keys;
        self.bytes += other.bytes;
    }

    fn subtract(&mut self, other: Size) {
        self.keys -= other.keys;
        self.bytes -= other.bytes;
    }

    /// Approximate memory that a memtable and its flush need to add or delete these receipts, in bytes.
    fn memory_bytes(self) -> u64 {
        self.keys * RECEIPT_BYTES + 3 * self.bytes
    }
}

/// The numbers of the whole table. Format on disk: a released struct never changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    /// Number of the next receipt.
    next: u64,
    /// The latest expiry of a receipt that a limit has displaced, in microseconds of log time.
    displaced_until_us: u64,
}

/// The batches of one owner.
#[derive(Clone, Debug, Default)]
struct Share {
    /// Numbers of their first receipts, ascending.
    batches: VecDeque<u64>,
    size: Size,
}

/// All batches.
///
/// # Invariants
/// * `by_first` is ordered by the number of the first receipt, and therefore also by `first_us`.
/// * `by_owner` has the same batches, and no empty share. Each size is the sum of its batches.
#[derive(Clone, Debug, Default)]
pub(in crate::store) struct Batches {
    head: Head,
    by_first: BTreeMap<u64, Batch>,
    by_owner: BTreeMap<u64, Share>,
    size: Size,
    /// Batches that were extended or forgotten since the last freeze.
    changed: BTreeSet<u64>,
    changed_bytes: u64,
    /// The receipts of the active memtable.
    pub(in crate::store) receipts: ChangedReceipts,
}

impl Batches {
    /// Returns whether the last receipt of `key` still answers a retry.
    pub(in crate::store) fn counts(&self, key: &[u8], receipt: &Receipt, log_time_us: u64) -> bool {
        let share = self.by_owner.get(&owner_of(key));
        let first = share.and_then(|share| share.batches.front());
        log_time_us < receipt.until_us && first.is_some_and(|first| *first <= receipt.number)
    }

    /// Number of receipts in all batches.
    pub(in crate::store) fn key_count(&self) -> u64 {
        self.size.keys
    }

    /// Number of the receipts of each owner.
    pub(in crate::store) fn counts_by_owner(&self) -> impl Iterator<Item = (Option<Owner>, u64)> {
        let shares = self.by_owner.iter();
        shares.map(|(owner, share)| (Owner::of_session(SessionId(*owner)), share.size.keys))
    }

    /// The latest expiry of a receipt that a limit has displaced, in microseconds of log time.
    pub(in crate::store) fn displaced_until_us(&self) -> u64 {
        self.head.displaced_until_us
    }

    /// Stores the result of a command that was executed under `key`.
    pub(in crate::store) fn remember(
        &mut self,
        (key, fingerprint): (&[u8], u64),
        (outcome, revision): (&Outcome, Revision),
        context: &mut Context<'_>,
    ) {
        let receipt = Receipt {
            number: self.head.next,
            until_us: context.log_time_us.saturating_add(REMEMBERED_US),
            fingerprint,
            kept: Kept::of(outcome, revision, MAX_KEPT_BYTES, context.rules),
        };
        let size = Size {
            keys: 1,
            bytes: (key.len() + receipt.kept.size_bytes()) as u64,
        };
        self.receipts.added.insert(key.into(), receipt);
        self.extend(owner_of(key), size, context);
        while self.size.keys > context.rules.max_receipts {
            self.displace(|size| size.keys, context);
        }
        while self.size.bytes > context.rules.max_receipt_bytes {
            self.displace(|size| size.bytes, context);
        }
    }

    /// Adds the next receipt to the last batch of its owner, or to a new one.
    fn extend(&mut self, owner: u64, size: Size, context: &Context<'_>) {
        let (number, now_us) = (self.head.next, context.log_time_us);
        self.head.next += 1;
        let share = self.by_owner.entry(owner).or_default();
        let open = share.batches.back().copied().filter(|first| {
            let batch = &self.by_first[first];
            batch.size.keys < context.rules.receipts_per_batch
                && batch.size.bytes < BATCH_BYTES
                && now_us.saturating_sub(batch.first_us) < BATCH_US
        });
        let first = open.unwrap_or(number);
        let batch = self.by_first.entry(first).or_insert_with(|| {
            share.batches.push_back(first);
            Batch {
                owner,
                last: number,
                first_us: now_us,
                last_us: now_us,
                size: Size::default(),
            }
        });
        (batch.last, batch.last_us) = (number, now_us);
        for total in [&mut batch.size, &mut share.size, &mut self.size] {
            total.add(size);
        }
        self.changed.insert(first);
        self.changed_bytes += size.memory_bytes();
    }

    /// Forgets the oldest batch of the largest owner, so that a client with many writes displaces only its own
    /// receipts.
    fn displace(&mut self, measure: impl Fn(Size) -> u64, context: &mut Context<'_>) {
        let largest = self.by_owner.values().max_by_key(|share| measure(share.size));
        let first = largest.expect("a limit is exceeded").batches[0];
        let batch = self.forget(first, context);
        if is_of_a_client(batch.owner) {
            let until_us = batch.last_us.saturating_add(REMEMBERED_US);
            self.head.displaced_until_us = self.head.displaced_until_us.max(until_us);
        }
    }

    /// Forgets the oldest batches whose receipts have all expired. Each receipt counts towards `left`.
    pub(in crate::store) fn expire(&mut self, left: &mut usize, context: &mut Context<'_>) {
        while *left > 0
            && let Some((&first, batch)) = self.by_first.first_key_value()
            && batch.last_us.saturating_add(REMEMBERED_US) <= context.log_time_us
        {
            *left = left.saturating_sub(self.forget(first, context).size.keys as usize);
        }
    }

    /// Forgets a batch, which is the oldest one of its owner.
    fn forget(&mut self, first: u64, context: &mut Context<'_>) -> Batch {
        let batch = self.by_first.remove(&first).expect("the batch exists");
        let share = self.by_owner.get_mut(&batch.owner).expect("a batch has a share");
        assert_eq!(share.batches.pop_front(), Some(first), "the oldest goes first");
        share.size.subtract(batch.size);
        if share.batches.is_empty() {
            self.by_owner.remove(&batch.owner);
        }
        self.size.subtract(batch.size);
        let forgotten = self.receipts.forgotten.entry(batch.owner);
        let numbers = forgotten.or_insert(first..=batch.last);
        *numbers = *numbers.start()..=batch.last;
        self.changed.insert(first);
        self.changed_bytes += batch.size.memory_bytes();
        context.effects.add(kind::FORGOTTEN, first);
        batch
    }
}

impl Table for Batches {
    fn key_spaces(&self) -> &'static [u8] {
        &[rows::BATCHES]
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        if key == [rows::BATCHES] {
            self.head = decode_row(value)?;
            return Ok(());
        }
        let first = rows::number_of_row(key).ok_or(SHORT_KEY)?;
        let batch: Batch = decode_row(value)?;
        if !(first..self.head.next).contains(&batch.last) {
            return Err("a batch of idempotency keys has impossible numbers");
        }
        planted!("idempotency_keys_lost_at_a_restart" => return Ok(()));
        let share = self.by_owner.entry(batch.owner).or_default();
        share.batches.push_back(first);
        share.size.add(batch.size);
        self.size.add(batch.size);
        self.by_first.insert(first, batch);
        Ok(())
    }

    fn changed_bytes(&self) -> u64 {
        self.changed_bytes
    }

    fn take_changed(&mut self) -> Box<dyn ChangedRows> {
        self.changed_bytes = 0;
        let changed = std::mem::take(&mut self.changed);
        // Builds without cluster version 4 do not know this row.
        let head = (!changed.is_empty()).then(|| Row {
            key: Bytes::from_static(&[rows::BATCHES]),
            value: Some(encode_row(&self.head)),
        });
        let batches = changed.into_iter().map(|first| Row {
            key: rows::batch_row(first),
            value: self.by_first.get(&first).map(encode_row),
        });
        Box::new(head.into_iter().chain(batches).collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_the_rows_never_change() {
        let head: (&[u8], &[u8]) = (b"\xfa", b"\x01\x09\x08");
        let batch: (&[u8], &[u8]) = (b"\xfa\0\0\0\0\0\0\0\x01", b"\x01\x07\x06\x04\x05\x02\x03");
        let mut table = Batches::default();
        assert!(table.restore(batch.0, batch.1).is_err(), "the head is missing");
        for (key, value) in [head, batch] {
            table.restore(key, value).unwrap();
        }
        let expected = Batch {
            owner: 7,
            last: 6,
            first_us: 4,
            last_us: 5,
            size: Size { keys: 2, bytes: 3 },
        };
        assert_eq!(table.by_first[&1], expected);
        assert_eq!((table.head.next, table.displaced_until_us()), (9, 8));
        assert_eq!(table.take_changed().rows().count(), 0);
        table.changed.insert(1);
        let rows: Vec<Row> = table.take_changed().rows().collect();
        let rows = rows
            .iter()
            .map(|row| (&row.key[..], row.value.as_deref().unwrap()));
        assert_eq!(rows.collect::<Vec<_>>(), [head, batch]);
    }
}

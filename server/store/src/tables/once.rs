//! Idempotency keys: a command is not executed again if its idempotency key was used recently; the client
//! gets the earlier result.
//!
//! From cluster version 4 on, the results are cached responses in the LSM store (`once/cached_responses.rs`), and memory holds
//! only totals (`once/batches.rs`). This file has the table of the earlier versions, which is completely in
//! memory. After a raise it gets no new keys, and answers until its last one has expired.

pub(crate) mod batches;
pub(crate) mod cached_responses;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use raftkv_protocol::{ErrorCode, Failure, MAX_KEY_SECONDS, Owner, Revision};
use raftkv_raft::Index;
use raftkv_raft::simulation::{mark, mutant, planted};
use serde::{Deserialize, Serialize};

use super::context::Context;
use super::outcome::{Kept, MAX_KEPT_BYTES, Outcome};
use super::{ChangedRows, SHORT_KEY, Table};
use crate::base::Row;
use crate::effects::{EffectsHash, kind};
use crate::records::rows;
use crate::rules::Rules;

/// Maximum number of stored idempotency keys. Beyond it, the client with the most keys loses its oldest ones.
pub(super) const MAX_REMEMBERED: usize = 100_000;
/// Lifetime of an idempotency key, in microseconds of log time: one day.
pub(crate) const REMEMBERED_US: u64 = MAX_KEY_SECONDS as u64 * 1_000_000;
/// Maximum size of all stored results, in bytes.
const MAX_BYTES: usize = 256 << 20;

/// Owner of the idempotency keys that the server makes for etcd's locks and elections, so that they do not displace
/// the keys of clients.
pub const LOCK_KEY_OWNER: &str = "etcd locks";

const FORMAT_VERSION: u8 = 1;

/// Approximate memory use of a row in addition to its key and result, in bytes.
const ROW_BYTES: u64 = 96;

/// Value of an idempotency key's row. The LSM key of the row is the index of the log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Remembered {
    key: Vec<u8>,
    /// Log time at which the idempotency key expires, in microseconds.
    until_us: u64,
    /// Hash of the command.
    fingerprint: u64,
    kept: Kept,
}

/// Format on disk: a version byte, then this struct in postcard. A released struct never changes.
#[derive(Serialize, Deserialize)]
struct Version1 {
    #[serde(with = "serde_bytes")]
    key: Vec<u8>,
    until_us: u64,
    fingerprint: u64,
    #[serde(with = "serde_bytes")]
    outcome: Vec<u8>,
}

impl Remembered {
    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    pub(super) fn outcome(&self) -> Outcome {
        self.kept.outcome()
    }

    fn encode(&self) -> Bytes {
        let version_1 = Version1 {
            key: self.key.clone(),
            until_us: self.until_us,
            fingerprint: self.fingerprint,
            outcome: self.kept.encode(),
        };
        encode_row(&version_1)
    }

    /// Decodes the value of a row.
    ///
    /// # Errors
    /// A description of the problem, if the bytes are invalid or of an unknown version.
    pub(super) fn decode(bytes: &[u8]) -> Result<Remembered, &'static str> {
        let read: Version1 = decode_row(bytes)?;
        Ok(Remembered {
            key: read.key,
            until_us: read.until_us,
            fingerprint: read.fingerprint,
            kept: Kept::decode(&read.outcome)?,
        })
    }
}

/// Returns whether the keys of this owner must last a day. A lock needs its key only during one call.
fn is_of_a_client(owner: u64) -> bool {
    owner != Owner::of(LOCK_KEY_OWNER).id(0)
}

/// Encodes the value of a row: a version byte, then the fields in postcard.
fn encode_row(fields: &impl Serialize) -> Bytes {
    let encoded = postcard::to_extend(fields, vec![FORMAT_VERSION]);
    encoded.expect("numbers and bytes always encode").into()
}

fn decode_row<'a, T: Deserialize<'a>>(row: &'a [u8]) -> Result<T, &'static str> {
    let (version, fields) = row.split_first().ok_or("an idempotency key row is empty")?;
    if *version != FORMAT_VERSION {
        return Err("an idempotency key has an unknown format version");
    }
    postcard::from_bytes(fields).map_err(|_| "an idempotency key is invalid")
}

/// Answer to a command with the hash `fingerprint`, whose idempotency key has this hash and result already.
fn answer_again((executed, kept): (u64, &Kept), fingerprint: u64) -> Outcome {
    if executed == fingerprint || mutant("idempotency_key_taken_for_the_command") {
        mark("idempotency key: command answered again");
        return kept.outcome();
    }
    mark("idempotency key: another command refused");
    Err(Failure::new(
        ErrorCode::IdempotencyConflict,
        "another request was executed under the same idempotency key; this one was not",
    ))
}

/// Hash that identifies a command. Equal bytes have the same hash on every machine.
pub(crate) fn fingerprint(command: &[u8]) -> u64 {
    let mut hash = EffectsHash::EMPTY;
    hash.add_bytes(command);
    hash.value()
}

/// Recently used idempotency keys.
///
/// # Invariants
/// * `by_index` is ordered by the index of the entry, and therefore also by expiry, because log time never
///   decreases.
/// * `by_key` and `by_owner` contain the same entries as `by_index`; no value of `by_owner` is empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct OnceTable {
    by_index: BTreeMap<Index, Remembered>,
    by_key: BTreeMap<Vec<u8>, Index>,
    /// Entries of each owner; `None`: clients with unrestricted permissions.
    by_owner: BTreeMap<Option<Owner>, Share>,
    kept_bytes: usize,
    /// The latest expiry of an entry that a limit has displaced, in microseconds of log time. It is not stored.
    displaced_until_us: u64,
    /// Entries added or removed since the last freeze, in order.
    changed: VecDeque<Index>,
    /// Upper bound of the size of their rows, in bytes.
    changed_bytes: u64,
}

/// Entries of one owner.
#[derive(Clone, Debug, Default)]
struct Share {
    indexes: BTreeSet<Index>,
    kept_bytes: usize,
}

impl OnceTable {
    /// Each owner, with the number of its keys and their approximate size in bytes.
    pub(super) fn sizes_by_owner(&self) -> impl Iterator<Item = (Option<Owner>, u64, u64)> {
        let shares = self.by_owner.iter();
        shares.map(|(owner, share)| {
            let keys = share.indexes.len() as u64;
            (*owner, keys, keys * ROW_BYTES + share.kept_bytes as u64)
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Index, &Remembered)> {
        self.by_index.iter()
    }

    pub(crate) fn key_count(&self) -> u64 {
        self.by_index.len() as u64
    }

    /// An upper limit for the expiry of the displaced entries of clients, in microseconds of log time. A restart
    /// forgets them, but a full table shows that they can reach up to the next entry that a limit would displace.
    pub(crate) fn displaced_until_us(&self) -> u64 {
        let next = if self.by_index.len() >= MAX_REMEMBERED {
            self.first_of_the_largest(|share| share.indexes.len())
        } else if self.kept_bytes + MAX_KEPT_BYTES > MAX_BYTES {
            self.first_of_the_largest(|share| share.kept_bytes)
        } else {
            None
        };
        let next_us = next.map_or(0, |index| self.promised_until_us(index));
        self.displaced_until_us.max(next_us)
    }

    /// The expiry of an entry; 0: it is not that of a client.
    fn promised_until_us(&self, index: Index) -> u64 {
        let one = &self.by_index[&index];
        match is_of_a_client(cached_responses::owner_of(&one.key)) {
            true => one.until_us,
            false => 0,
        }
    }

    fn first_of_the_largest(&self, size: impl Fn(&Share) -> usize) -> Option<Index> {
        let largest = self.by_owner.values().max_by_key(|share| size(share))?;
        largest.indexes.first().copied()
    }

    fn add(&mut self, index: Index, one: Remembered) {
        let size_bytes = one.kept.size_bytes();
        let share = self.by_owner.entry(Owner::of_idempotency_key(&one.key));
        let share = share.or_default();
        share.indexes.insert(index);
        share.kept_bytes += size_bytes;
        self.kept_bytes += size_bytes;
        self.by_key.insert(one.key.clone(), index);
        self.by_index.insert(index, one);
    }

    /// Answer to a command with this hash and idempotency key; `None`: the command must be executed.
    pub(crate) fn find(&self, key: &[u8], fingerprint: u64) -> Option<Outcome> {
        let remembered = self.by_index.get(self.by_key.get(key)?)?;
        Some(answer_again(
            (remembered.fingerprint, &remembered.kept),
            fingerprint,
        ))
    }

    /// Stores the result of a command that the entry at `index` executed under `key`.
    pub(crate) fn remember(
        &mut self,
        index: Index,
        (key, fingerprint): (&[u8], u64),
        log_time_us: u64,
        (outcome, revision): (&Outcome, Revision),
        rules: &Rules,
    ) {
        let kept = Kept::of(outcome, revision, MAX_KEPT_BYTES, rules);
        self.changed_bytes += ROW_BYTES + (key.len() + kept.size_bytes()) as u64;
        let remembered = Remembered {
            key: key.to_vec(),
            until_us: log_time_us.saturating_add(REMEMBERED_US),
            fingerprint,
            kept,
        };
        self.add(index, remembered);
        self.changed.push_back(index);
        while self.by_index.len() > MAX_REMEMBERED {
            self.forget_first_of_the_largest(|share| share.indexes.len());
        }
        while self.kept_bytes > MAX_BYTES {
            self.forget_first_of_the_largest(|share| share.kept_bytes);
        }
    }

    /// Removes the oldest entry of the largest owner, so that a client with many writes displaces only its
    /// own entries.
    fn forget_first_of_the_largest(&mut self, size: impl Fn(&Share) -> usize) {
        if let Some(index) = self.first_of_the_largest(size) {
            self.displaced_until_us = self.displaced_until_us.max(self.promised_until_us(index));
            self.forget(index);
        }
    }

    /// Expiry of the oldest entry, in microseconds of log time.
    pub(super) fn next_us(&self) -> Option<u64> {
        self.by_index.first_key_value().map(|(_, first)| first.until_us)
    }

    /// Removes the oldest entry.
    pub(super) fn forget_first(&mut self) {
        if let Some((&index, _)) = self.by_index.first_key_value() {
            self.forget(index);
        }
    }

    pub(crate) fn forget_names(&mut self, left: &mut usize, context: &mut Context<'_>) {
        while *left > 0
            && self
                .next_us()
                .is_some_and(|until_us| until_us <= context.log_time_us)
        {
            self.forget_first();
            context.effects.add(kind::FORGOTTEN, 0);
            *left -= 1;
        }
    }

    fn forget(&mut self, index: Index) {
        let Some(one) = self.by_index.remove(&index) else {
            return;
        };
        let size_bytes = one.kept.size_bytes();
        let owner = Owner::of_idempotency_key(&one.key);
        if let Some(share) = self.by_owner.get_mut(&owner) {
            share.indexes.remove(&index);
            share.kept_bytes -= size_bytes;
            if share.indexes.is_empty() {
                self.by_owner.remove(&owner);
            }
        }
        self.kept_bytes -= size_bytes;
        self.by_key.remove(&one.key);
        self.changed.push_back(index);
        self.changed_bytes += ROW_BYTES;
    }
}

impl Table for OnceTable {
    fn key_spaces(&self) -> &'static [u8] {
        &[rows::REMEMBERED]
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        let index = rows::number_of_row(key).ok_or(SHORT_KEY)?;
        let index = Index::new(index).ok_or("the key of a row has no index")?;
        planted!("idempotency_keys_lost_at_a_restart" => return Ok(()));
        self.add(index, Remembered::decode(value)?);
        Ok(())
    }

    fn changed_bytes(&self) -> u64 {
        self.changed_bytes
    }

    fn take_changed(&mut self) -> Box<dyn ChangedRows> {
        self.changed_bytes = 0;
        let mut changed: Vec<Index> = std::mem::take(&mut self.changed).into();
        changed.sort_unstable();
        changed.dedup();
        let row = |index: Index| Row {
            key: rows::once_row(index),
            value: self.by_index.get(&index).map(Remembered::encode),
        };
        Box::new(changed.into_iter().map(row).collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_protocol::Answer;

    fn index(index: u64) -> Index {
        Index::new(index).expect("not 0")
    }

    #[test]
    fn the_bytes_of_version_1_never_change() {
        let mut table = OnceTable::default();
        let outcome = Ok(Answer::Put {
            revision: Revision(3),
        });
        table.remember(index(5), (b"key", 0x1234), 0, (&outcome, Revision(3)), &Rules::V1);
        let rows: Vec<_> = table.take_changed().rows().collect();
        let value = rows[0].value.as_ref().expect("it is remembered");
        let hex: String = value.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "01036b657980c0ddeec102b424020003");
        let read = Remembered::decode(value).expect("just encoded");
        assert_eq!(Some(&read), table.by_index.get(&index(5)));
        for length in 0..value.len() {
            assert!(Remembered::decode(&value[..length]).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn who_writes_much_forgets_his_own_first() {
        let mut table = OnceTable::default();
        let outcome = Ok(Answer::SessionDone);
        let (alice, bob) = (Owner::of("alice"), Owner::of("bob"));
        table.remember(
            index(1),
            (&bob.idempotency_key(b"order"), 7),
            0,
            (&outcome, Revision(1)),
            &Rules::V1,
        );
        for at in 2..=MAX_REMEMBERED as u64 + 9 {
            let key = alice.idempotency_key(&at.to_le_bytes());
            table.remember(index(at), (&key, at), 0, (&outcome, Revision(1)), &Rules::V1);
        }
        assert_eq!(
            table.find(&bob.idempotency_key(b"order"), 7),
            Some(outcome.clone())
        );
        assert_eq!(table.by_index.len(), MAX_REMEMBERED);
        assert_eq!(
            table.find(&alice.idempotency_key(&10_u64.to_le_bytes()), 10),
            None
        );
        assert!(
            table
                .find(&alice.idempotency_key(&11_u64.to_le_bytes()), 11)
                .is_some()
        );
        // A restored table removes the same entries.
        let mut restored = OnceTable::default();
        for (index, one) in table.iter() {
            restored.restore(&rows::once_row(*index), &one.encode()).unwrap();
        }
        for table in [&mut table, &mut restored] {
            let at = MAX_REMEMBERED as u64 + 10;
            table.remember(
                index(at),
                (b"another", at),
                0,
                (&outcome, Revision(1)),
                &Rules::V1,
            );
            assert_eq!(
                table.find(&alice.idempotency_key(&11_u64.to_le_bytes()), 11),
                None
            );
        }
    }

    #[test]
    fn the_oldest_is_forgotten_first() {
        let mut table = OnceTable::default();
        let outcome = Ok(Answer::SessionDone);
        for at in 1..=MAX_REMEMBERED as u64 + 1 {
            table.remember(
                index(at),
                (&at.to_le_bytes(), at),
                at,
                (&outcome, Revision(1)),
                &Rules::V1,
            );
        }
        assert_eq!(table.find(&1_u64.to_le_bytes(), 1), None);
        assert_eq!(table.find(&2_u64.to_le_bytes(), 2), Some(Ok(Answer::SessionDone)));
        let conflict = table
            .find(&2_u64.to_le_bytes(), 3)
            .expect("it is remembered")
            .unwrap_err();
        assert_eq!(conflict.code, ErrorCode::IdempotencyConflict);
        assert_eq!(table.next_us(), Some(2 + REMEMBERED_US));
        assert_eq!(table.take_changed().rows().count(), MAX_REMEMBERED + 1);
    }
}

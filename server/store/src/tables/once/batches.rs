//! Batches of cached responses: which idempotency keys still count, from cluster version 4 on?
//!
//! Memory cannot hold millions of cached responses, and applying an entry cannot read them. So consecutive cached responses of
//! one queue form a batch, and this table holds only the totals of each batch. Cached responses are forgotten in whole
//! batches, and each queue loses its oldest batch first. A cached response therefore counts if it has not expired, and
//! its number is not below the first batch of its queue.
//!
//! A queue has the cached responses of one owner whose times are about equal. Its number is that of the owner, plus the
//! seconds for which it keeps them; 0 stands for a day, the only time before cluster version 5.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use raftkv_protocol::{MAX_KEY_SECONDS, Owner, Revision, SessionId};
use raftkv_raft::simulation::planted;
use serde::{Deserialize, Serialize};

use super::cached_responses::{CachedResponse, ChangedCachedResponses};
use super::{REMEMBERED_US, decode_row, encode_row, is_of_a_client};
use crate::base::Row;
use crate::effects::kind;
use crate::records::rows;
use crate::tables::context::Context;
use crate::tables::outcome::{Kept, MAX_KEPT_BYTES, Outcome};
use crate::tables::{ChangedRows, SHORT_KEY, Table};

/// Size of keys and results at which a batch is complete, in bytes.
const BATCH_BYTES: u64 = 1 << 20;
/// Log time after which a batch is complete, in microseconds. An expired key takes room for at most this long.
const BATCH_US: u64 = 3600 * 1_000_000;

/// Approximate memory to add or delete a cached response, in addition to its key and result, in bytes.
const CACHED_RESPONSE_BYTES: u64 = 320;

/// Approximate disk space of a cached response, in addition to its key and result, in bytes.
const ROWS_BYTES: u64 = 96;

/// The time of the shortest queue, in seconds.
const MIN_QUEUE_SECONDS: u32 = 64;

/// Memory after which one command forgets no further batch, in bytes; see [`Size::memory_bytes`].
const FORGOTTEN_AT_ONCE_BYTES: u64 = if cfg!(test) { 200 << 10 } else { 8 << 20 };

/// The owner of a queue.
fn owner_in(queue: u64) -> u64 {
    queue >> 32 << 32
}

/// The time for which a queue keeps its cached responses, in microseconds.
fn kept_us(queue: u64) -> u64 {
    match queue as u32 {
        0 => REMEMBERED_US,
        seconds => u64::from(seconds) * 1_000_000,
    }
}

/// Consecutive cached responses of one queue. Format on disk: a released struct never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Batch {
    queue: u64,
    /// Number of the last cached response.
    last: u64,
    /// Log times of the first and the last cached response, in microseconds.
    first_us: u64,
    last_us: u64,
    size: Size,
}

/// The number of some cached responses, and the size of their keys and results.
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

    fn disk_bytes(self) -> u64 {
        self.keys * ROWS_BYTES + self.bytes
    }

    /// Approximate memory that a memtable and its flush need to add or delete these cached responses, in bytes.
    fn memory_bytes(self) -> u64 {
        self.keys * CACHED_RESPONSE_BYTES + 3 * self.bytes
    }
}

/// The numbers of the whole table. Format on disk: a released struct never changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    /// Number of the next cached response.
    next: u64,
    /// The latest expiry of a cached response that a limit has displaced, in microseconds of log time.
    displaced_until_us: u64,
}

/// The batches of one queue.
#[derive(Clone, Debug, Default)]
struct Share {
    /// Numbers of their first cached responses, ascending.
    batches: VecDeque<u64>,
    size: Size,
}

/// All batches.
///
/// # Invariants
/// * `by_first` is ordered by the number of the first cached response, and therefore also by `first_us`.
/// * `by_time` and `by_queue` have the same batches. No share is empty. Each size is the sum of its batches.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batches {
    head: Head,
    by_first: BTreeMap<u64, Batch>,
    /// The seconds of the queue of each batch, and the number of its first cached response.
    by_time: BTreeSet<(u32, u64)>,
    by_queue: BTreeMap<u64, Share>,
    size: Size,
    /// Batches that were extended or forgotten since the last freeze.
    changed: BTreeSet<u64>,
    changed_bytes: u64,
    /// The cached responses of the active memtable.
    pub(crate) cached_responses: ChangedCachedResponses,
}

impl Batches {
    /// Returns whether the last cached response of `key` still answers a retry.
    pub(crate) fn counts(&self, key: &[u8], cached_response: &CachedResponse, log_time_us: u64) -> bool {
        let share = self.by_queue.get(&cached_response.queue(key));
        let first = share.and_then(|share| share.batches.front());
        log_time_us < cached_response.until_us && first.is_some_and(|first| *first <= cached_response.number)
    }

    /// Number of cached responses in all batches.
    pub(crate) fn key_count(&self) -> u64 {
        self.size.keys
    }

    /// Approximate disk space of all cached responses, in bytes.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.size.disk_bytes()
    }

    /// The owner of each queue, with the number of its cached responses and their disk space in bytes.
    pub(crate) fn sizes_by_owner(&self) -> impl Iterator<Item = (Option<Owner>, u64, u64)> {
        self.by_queue.iter().map(|(queue, Share { size, .. })| {
            (Owner::of_session(SessionId(*queue)), size.keys, size.disk_bytes())
        })
    }

    /// The queues of an owner; `None`: clients without a name.
    fn queues_of(&self, owner: Option<Owner>) -> impl Iterator<Item = &Share> {
        let first = owner.map_or(0, |owner| owner.id(0));
        let queues = self.by_queue.range(first..=first | u64::from(u32::MAX));
        queues.map(|(_, share)| share)
    }

    /// Returns whether an owner has any cached response.
    pub(crate) fn has_keys_of(&self, owner: Option<Owner>) -> bool {
        self.queues_of(owner).next().is_some()
    }

    /// The latest expiry of a cached response that a limit has displaced, in microseconds of log time.
    pub(crate) fn displaced_until_us(&self) -> u64 {
        self.head.displaced_until_us
    }

    /// Stores the result of a command that was executed under `key`, for `seconds` or else for a day.
    pub(crate) fn remember(
        &mut self,
        (key, fingerprint): (&[u8], u64),
        (outcome, revision): (&Outcome, Revision),
        seconds: Option<u32>,
        context: &mut Context<'_>,
    ) {
        let seconds = seconds.unwrap_or(MAX_KEY_SECONDS);
        let rounded = seconds.next_power_of_two().max(MIN_QUEUE_SECONDS);
        let cached_response = CachedResponse {
            number: self.head.next,
            until_us: context.log_time_us.saturating_add(u64::from(seconds) * 1_000_000),
            queue_seconds: if rounded < MAX_KEY_SECONDS { rounded } else { 0 },
            fingerprint,
            kept: Kept::of(outcome, revision, MAX_KEPT_BYTES, context.rules),
        };
        let size = Size {
            keys: 1,
            bytes: (key.len() + cached_response.kept.size_bytes()) as u64,
        };
        self.extend(cached_response.queue(key), size, context);
        self.cached_responses.added.insert(key.into(), cached_response);
        while self.size.keys > context.rules.max_cached_responses {
            self.displace(|size| size.keys, context);
        }
        while self.size.bytes > context.rules.max_cached_response_bytes {
            self.displace(|size| size.bytes, context);
        }
    }

    /// Adds the next cached response to the last batch of its queue, or to a new one.
    fn extend(&mut self, queue: u64, size: Size, context: &Context<'_>) {
        let (number, now_us) = (self.head.next, context.log_time_us);
        self.head.next += 1;
        let share = self.by_queue.entry(queue).or_default();
        let open = share.batches.back().copied().filter(|first| {
            let batch = &self.by_first[first];
            batch.size.keys < context.rules.cached_responses_per_batch
                && batch.size.bytes < BATCH_BYTES
                && now_us.saturating_sub(batch.first_us) < BATCH_US.min(kept_us(queue) / 4)
        });
        let first = open.unwrap_or(number);
        let batch = self.by_first.entry(first).or_insert_with(|| {
            share.batches.push_back(first);
            self.by_time.insert((queue as u32, first));
            Batch {
                queue,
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

    /// Forgets the oldest batch in the largest queue of the largest owner, so that a client with many writes displaces
    /// only its own cached responses.
    fn displace(&mut self, measure: impl Fn(Size) -> u64, context: &mut Context<'_>) {
        let mut totals = BTreeMap::<u64, u64>::new();
        for (queue, share) in &self.by_queue {
            *totals.entry(owner_in(*queue)).or_default() += measure(share.size);
        }
        let largest = totals.into_iter().max_by_key(|(_, total)| *total);
        let (owner, _) = largest.expect("a limit is exceeded");
        let queues = self.queues_of(Owner::of_session(SessionId(owner)));
        let largest = queues.max_by_key(|share| measure(share.size));
        let first = largest.expect("an owner has a queue").batches[0];
        let batch = self.forget(first, context);
        if is_of_a_client(owner) {
            let until_us = batch.last_us.saturating_add(REMEMBERED_US);
            self.head.displaced_until_us = self.head.displaced_until_us.max(until_us);
        }
    }

    /// Displaces some batches while the cached responses take more than `max_bytes` on disk.
    pub(crate) fn forget_beyond(&mut self, max_bytes: u64, context: &mut Context<'_>) {
        let until_bytes = self.size.memory_bytes().saturating_sub(FORGOTTEN_AT_ONCE_BYTES);
        while self.disk_bytes() > max_bytes && self.size.memory_bytes() > until_bytes {
            self.displace(Size::disk_bytes, context);
        }
    }

    /// Forgets some batches of an owner.
    pub(crate) fn forget_keys_of(&mut self, owner: Option<Owner>, context: &mut Context<'_>) {
        let until_bytes = self.size.memory_bytes().saturating_sub(FORGOTTEN_AT_ONCE_BYTES);
        let oldest = |this: &Batches| Some(this.queues_of(owner).next()?.batches[0]);
        while self.size.memory_bytes() > until_bytes
            && let Some(first) = oldest(self)
        {
            self.forget(first, context);
        }
    }

    /// Forgets the oldest batches of each time whose cached responses have all expired. Each cached response counts towards `left`.
    pub(crate) fn expire(&mut self, left: &mut usize, context: &mut Context<'_>) {
        let mut from_seconds = 0;
        while *left > 0
            && let Some(&(seconds, first)) = self.by_time.range((from_seconds, 0)..).next()
        {
            let batch = self.by_first[&first];
            match batch.last_us.saturating_add(kept_us(batch.queue)) <= context.log_time_us {
                true => *left = left.saturating_sub(self.forget(first, context).size.keys as usize),
                false => from_seconds = seconds + 1,
            }
        }
    }

    /// Forgets a batch, which is the oldest one of its queue.
    fn forget(&mut self, first: u64, context: &mut Context<'_>) -> Batch {
        let batch = self.by_first.remove(&first).expect("the batch exists");
        self.by_time.remove(&(batch.queue as u32, first));
        let share = self.by_queue.get_mut(&batch.queue).expect("a batch has a share");
        assert_eq!(share.batches.pop_front(), Some(first), "the oldest goes first");
        share.size.subtract(batch.size);
        if share.batches.is_empty() {
            self.by_queue.remove(&batch.queue);
        }
        self.size.subtract(batch.size);
        let forgotten = self.cached_responses.forgotten.entry(batch.queue);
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
        self.by_time.insert((batch.queue as u32, first));
        let share = self.by_queue.entry(batch.queue).or_default();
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
            queue: 7,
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

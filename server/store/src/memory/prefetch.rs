//! Prefetch: loads the keys of many entries or reads into the processor's cache at the same time.
//!
//! The data for a put or a read is rarely in the cache, and each load depends on the previous one: index,
//! row, value. One after the other, the processor waits for every load. For many keys, the first loads are
//! independent of each other, and so are the second ones, so the processor runs them in parallel.

use std::hint::black_box;

use bytes::Bytes;
use raftkv_protocol::split_guard;
use raftkv_raft::{Entry, EntryKind};

use super::memtable::{Hash, LikelyPlace};
use super::memtables::Memtables;

/// Number of entries or reads to prefetch at a time. Small enough that the data stays in the cache until it
/// is used.
pub const PREFETCHED_AT_ONCE: usize = 64;

/// Minimum number of reads to prefetch. For fewer reads the gain is small, and their keys are hashed twice.
const MIN_READS: usize = 4;

/// Size of a cache line, and the number of lines of a value to load. The processor's own prefetcher loads the
/// following ones.
const LINE_BYTES: usize = 64;
const LINES_OF_A_VALUE: usize = 8;

/// The key of an encoded put. It is the first field of the first command, so the rest needs no decoding.
fn key_of_put(payload: &[u8]) -> Option<&[u8]> {
    let fields = split_guard(payload).ok()?.1.strip_prefix(&[0])?;
    postcard::from_bytes(fields).ok()
}

impl Memtables {
    /// Prefetches the data for puts among the first [`PREFETCHED_AT_ONCE`] of `entries`. Changes nothing, and
    /// has no effect on results.
    pub(crate) fn prefetch<'a>(&self, entries: impl Iterator<Item = &'a Entry>) {
        let mut hashes = [None; PREFETCHED_AT_ONCE];
        for (hash, entry) in hashes.iter_mut().zip(entries) {
            if entry.kind == EntryKind::Command {
                *hash = key_of_put(&entry.payload).map(|key| self.hash(key));
            }
        }
        self.prefetch_rows(&hashes);
    }

    /// Prefetches the data for reads of the first [`PREFETCHED_AT_ONCE`] of `keys`; `None` stands for another
    /// kind of request. Changes nothing, and has no effect on results.
    pub(crate) fn prefetch_for_reads<'a>(&self, keys: impl ExactSizeIterator<Item = Option<&'a Bytes>>) {
        if keys.len() < MIN_READS {
            return;
        }
        let mut hashes = [None; PREFETCHED_AT_ONCE];
        for (hash, key) in hashes.iter_mut().zip(keys) {
            *hash = key.map(|key| self.hash(key));
        }
        self.prefetch_rows(&hashes);
    }

    /// Each loop performs one kind of load, so that its iterations do not depend on each other.
    fn prefetch_rows(&self, hashes: &[Option<Hash>; PREFETCHED_AT_ONCE]) {
        // With 256 clients, this raises linearizable reads from 351,000/s to 426,000/s. `black_box` of a
        // reference loads nothing.
        let places = hashes.map(|hash| self.likely_place(hash?));
        let rows = || places.iter().flatten().filter_map(LikelyPlace::row);
        for row in rows() {
            black_box((row.key.as_bytes().first().copied(), row.held.first_revision));
        }
        // The value will be read, overwritten in place, or freed.
        for row in rows() {
            let value = row.held.slot.live().map_or(&[][..], |stored| &stored.value);
            for byte in value.iter().step_by(LINE_BYTES).take(LINES_OF_A_VALUE) {
                black_box(*byte);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{Command, Condition};

    use super::key_of_put;
    use crate::tests::rig::Applier;

    #[test]
    fn only_a_put_has_a_key_to_prefetch() {
        let (key, condition) = (&[7; 300][..], Condition::Always);
        let put = Command::Put {
            key,
            value: b"value",
            condition,
            ttl_ms: None,
        };
        for (command, expected) in [(put, Some(key)), (Command::Delete { key, condition }, None)] {
            assert_eq!(key_of_put(&postcard::to_allocvec(&command).unwrap()), expected);
        }
    }

    #[test]
    fn a_likely_place_is_that_of_the_newest_row() {
        let mut applier = Applier::new();
        let keys: Vec<String> = (0..200).map(|number| format!("key{number}")).collect();
        for key in &keys {
            applier.put(1, key, None);
        }
        applier.freeze();
        for key in &keys[50..100] {
            applier.put(2, key, None);
        }
        let memtables = &applier.store.memtables;
        for key in &keys {
            let place = memtables.likely_place(memtables.hash(key.as_bytes()));
            let row = place.and_then(|place| place.row()).expect("it was put");
            // Two keys can have the same hash; among 200 keys this happens in one of a hundred thousand runs.
            assert_eq!(row.key.as_bytes(), key.as_bytes());
            assert_eq!(Some(&row.held), memtables.find(key.as_bytes()));
        }
    }
}

//! A memtable: the newest state of each key written since the previous memtable was frozen.
//!
//! Lookups use a hash index, and a new key takes the next row. The rows are unsorted; [`Layer`] sorts them on
//! the thread of the first reader that needs an order.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::{fmt, mem};

use bytes::Bytes;
use hashbrown::{DefaultHashBuilder, HashTable};
use raftkv_protocol::{LeaseId, Revision};

use super::held_rows::{HeldRow, HeldRows};
use super::layer::{Layer, Runs};
use crate::records::record::{Lineage, MemtableNumber, Slot, Stored};

/// Memory charged for each key in addition to the bytes of key and value: the rest of the row, its places in
/// the index and in a sorted run, and the header of the value's allocation.
pub(super) const ENTRY_OVERHEAD_BYTES: u64 = 176;

/// The bytes of a value beyond this number are its bulk. Lower in tests, which have small values.
const SMALL_VALUE_BYTES: usize = if cfg!(test) { 32 } else { 512 };

/// The newest state of a key in a memtable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) slot: Slot,
    /// Revision of this memtable's first change of the key. Up to it, the older layers have the key's state.
    pub(crate) first_revision: Revision,
}

/// A memtable.
///
/// # Invariants
/// The lineage of each slot is relative to the older memtables and the LSM store.
pub(crate) struct Memtable {
    number: MemtableNumber,
    /// Rows in the order in which their keys were first written. Rows never move and are never removed.
    rows: HeldRows,
    /// Index of the rows by key.
    index: HashTable<Place>,
    hasher: KeyHasher,
    runs: Arc<Runs>,
    size_bytes: u64,
    bulk_bytes: u64,
}

/// Leaves out the index, whose order is random. Two traces of one simulated run are then equal.
impl fmt::Debug for Memtable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("Memtable");
        fields.field("number", &self.number).field("rows", &self.rows);
        fields.finish_non_exhaustive()
    }
}

impl Memtable {
    /// Creates an empty memtable whose index has space for `keys` keys. Growing the index later would block
    /// writes.
    pub(super) fn with_capacity(number: MemtableNumber, keys: usize, hasher: KeyHasher) -> Memtable {
        Memtable {
            number,
            rows: HeldRows::default(),
            // With ordered trees in place of this index, a put took 931 instead of 333 ns, a read 281 instead
            // of 70 ns.
            index: HashTable::with_capacity(keys),
            hasher,
            runs: Arc::default(),
            size_bytes: 0,
            bulk_bytes: 0,
        }
    }

    pub(crate) fn number(&self) -> MemtableNumber {
        self.number
    }

    /// Number of keys in the memtable.
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Approximate memory use, in bytes.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Part of the memory use that is the bulk of large values, in bytes.
    pub(super) fn bulk_bytes(&self) -> u64 {
        self.bulk_bytes
    }

    /// Counts a value of `new` bytes in the place of one of `old` bytes.
    fn count_value(&mut self, old: usize, new: usize) {
        let bulk = |bytes: usize| bytes.saturating_sub(SMALL_VALUE_BYTES) as u64;
        self.size_bytes = self.size_bytes + new as u64 - old as u64;
        self.bulk_bytes = self.bulk_bytes + bulk(new) - bulk(old);
    }

    /// Snapshot of the current content for readers; takes constant time.
    pub(super) fn layer(&self) -> Layer {
        Layer::growing(self.rows.clone(), self.runs.clone())
    }

    /// Snapshot of the final content, after the last write.
    pub(super) fn last_layer(&self) -> Layer {
        Layer::complete(self.rows.clone())
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Held> {
        self.rows.get(self.find(key)?).map(|row| &row.held)
    }

    /// Writes a live record for a key that is already in this memtable. Returns its lineage; `None`: the key
    /// is not in this memtable.
    pub(crate) fn put_again(&mut self, key: &[u8], put: Put<'_>) -> Option<Lineage> {
        let held = self.get_mut(key)?;
        let (lineage, old_value) = match &mut held.slot {
            Slot::Live(old) => (after_another(old.lineage), mem::take(&mut old.value)),
            Slot::Deleted(_) => (created_at(put.revision), Bytes::new()),
        };
        let old_bytes = old_value.len();
        held.slot = Slot::Live(put.stored(lineage, written_over(old_value, put.value)));
        self.count_value(old_bytes, put.value.len());
        Some(lineage)
    }

    /// Writes a live record for a key that is not in this memtable yet. `beneath` is the state in the older
    /// layers. Returns the lineage.
    pub(crate) fn put_first(&mut self, key: &[u8], put: Put<'_>, beneath: Beneath) -> Lineage {
        let lineage = beneath.after_put(put.revision);
        let value = Bytes::copy_from_slice(put.value);
        self.insert(key, Slot::Live(put.stored(lineage, value)), put.revision);
        lineage
    }

    /// Writes a tombstone.
    pub(crate) fn delete(&mut self, key: &[u8], revision: Revision) {
        match self.get_mut(key) {
            Some(held) => {
                let old_bytes = held.slot.live().map_or(0, |old| old.value.len());
                held.slot = Slot::Deleted(revision);
                self.count_value(old_bytes, 0);
            }
            None => self.insert(key, Slot::Deleted(revision), revision),
        }
    }

    /// Sets the lineage of a record after the older layers were read.
    pub(crate) fn resolve(&mut self, key: &[u8], lineage: Lineage) {
        if let Some(Held {
            slot: Slot::Live(stored),
            ..
        }) = self.get_mut(key)
        {
            stored.lineage = lineage;
        }
    }

    fn find(&self, key: &[u8]) -> Option<usize> {
        let hash = self.hasher.hash(key);
        let is_it = |place: &Place| place.hash == hash && self.rows[place.row()].key.as_bytes() == key;
        self.index.find(hash.spread(), is_it).map(Place::row)
    }

    /// Row of the first key with this hash, which is almost always the requested key.
    pub(super) fn likely_place(&self, hash: Hash) -> Option<LikelyPlace<'_>> {
        let place = self.index.find(hash.spread(), |place| place.hash == hash)?;
        Some(LikelyPlace {
            rows: &self.rows,
            row: place.row(),
        })
    }

    fn get_mut(&mut self, key: &[u8]) -> Option<&mut Held> {
        let at = self.find(key)?;
        self.rows.get_mut(at).map(|row| &mut row.held)
    }

    fn insert(&mut self, key: &[u8], slot: Slot, first_revision: Revision) {
        let value_bytes = slot.live().map_or(0, |stored| stored.value.len());
        self.size_bytes += key.len() as u64 + ENTRY_OVERHEAD_BYTES;
        self.count_value(0, value_bytes);
        let hash = self.hasher.hash(key);
        let place = Place {
            hash,
            row: u32::try_from(self.rows.len()).expect("a memtable has a size limit, far below 2^32 keys"),
        };
        self.index
            .insert_unique(hash.spread(), place, |place| place.hash.spread());
        self.rows.push(HeldRow {
            key: key.into(),
            held: Held { slot, first_revision },
        });
    }
}

/// Position of a key's row. Storing the hash avoids loading rows when the table grows or when a search passes
/// other keys.
#[derive(Clone, Copy, Debug)]
struct Place {
    hash: Hash,
    row: u32,
}

impl Place {
    fn row(&self) -> usize {
        self.row as usize
    }
}

/// A row whose key was not compared yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct LikelyPlace<'a> {
    rows: &'a HeldRows,
    row: usize,
}

impl<'a> LikelyPlace<'a> {
    pub(super) fn row(&self) -> Option<&'a HeldRow> {
        self.rows.get(self.row)
    }
}

/// Hash function for the keys of all memtables. It uses a random key, so that clients cannot choose colliding
/// keys. The hashes affect only positions in the index.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyHasher(DefaultHashBuilder);

impl KeyHasher {
    pub(super) fn hash(&self, key: &[u8]) -> Hash {
        Hash(self.0.hash_one(key) as u32)
    }
}

/// Hash of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hash(u32);

impl Hash {
    /// Expands the hash to 64 bits, because the table takes buckets from the low bits and tags from the high
    /// ones.
    fn spread(self) -> u64 {
        u64::from(self.0) << 32 | u64::from(self.0)
    }
}

/// The content of a put.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Put<'a> {
    pub(crate) value: &'a [u8],
    pub(crate) revision: Revision,
    pub(crate) deadline_us: Option<u64>,
    pub(crate) lease: Option<LeaseId>,
}

impl Put<'_> {
    /// Creates the record. `value` is a copy of the put's value.
    fn stored(self, lineage: Lineage, value: Bytes) -> Stored {
        Stored {
            value,
            mod_revision: self.revision,
            lineage,
            deadline_us: self.deadline_us,
            lease: self.lease,
        }
    }
}

/// State of a key in the older layers, when a memtable writes the key for the first time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Beneath {
    /// The state was not looked up.
    Unknown,
    /// The key does not exist.
    Absent,
    /// The key exists and has this lineage.
    Live(Lineage),
}

impl Beneath {
    fn after_put(self, revision: Revision) -> Lineage {
        match self {
            Beneath::Absent => created_at(revision),
            Beneath::Live(Lineage::Known {
                create_revision,
                version,
            }) => Lineage::Known {
                create_revision,
                version: version + 1,
            },
            // The older lineage is unresolved itself, so this memtable starts its own count.
            Beneath::Unknown | Beneath::Live(Lineage::Over { .. }) => Lineage::Over {
                first: revision,
                writes: 1,
            },
        }
    }
}

/// Copies `new` into the memory of `old` if the length is the same and no reader holds it. Repeated writes to
/// the same key then need no allocation.
fn written_over(old: Bytes, new: &[u8]) -> Bytes {
    if old.len() == new.len()
        && let Ok(mut memory) = old.try_into_mut()
    {
        memory.copy_from_slice(new);
        return memory.freeze();
    }
    Bytes::copy_from_slice(new)
}

fn created_at(revision: Revision) -> Lineage {
    Lineage::Known {
        create_revision: revision,
        version: 1,
    }
}

/// The lineage after another put in the same memtable.
fn after_another(lineage: Lineage) -> Lineage {
    match lineage {
        Lineage::Known {
            create_revision,
            version,
        } => Lineage::Known {
            create_revision,
            version: version + 1,
        },
        Lineage::Over { first, writes } => Lineage::Over {
            first,
            writes: writes + 1,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(value: &[u8], revision: u64) -> Put<'_> {
        Put {
            value,
            revision: Revision(revision),
            deadline_us: None,
            lease: None,
        }
    }

    fn value(held: Option<&Held>) -> &Bytes {
        let stored = held.and_then(|held| held.slot.live());
        &stored.expect("the key was put").value
    }

    #[test]
    fn a_value_takes_the_memory_of_the_one_before_unless_somebody_reads_that() {
        let mut memtable = Memtable::with_capacity(MemtableNumber(1), 1, KeyHasher::default());
        memtable.put_first(b"key", put(b"first", 1), Beneath::Absent);
        let of_the_first = value(memtable.get(b"key")).as_ptr();
        memtable.put_again(b"key", put(b"again", 2));
        assert_eq!(value(memtable.get(b"key")), "again");
        assert_eq!(value(memtable.get(b"key")).as_ptr(), of_the_first);

        let read = value(memtable.get(b"key")).clone();
        memtable.put_again(b"key", put(b"third", 3));
        assert_eq!(read, "again", "a reader's value does not change");
        let layer = memtable.layer();
        memtable.put_again(b"key", put(b"forth", 4));
        assert_eq!(value(layer.get(b"key")), "third", "a snapshot never changes");
        assert_eq!(value(memtable.get(b"key")), "forth");

        memtable.put_again(b"key", put(b"of another length", 5));
        assert_eq!(value(memtable.get(b"key")), "of another length");
    }
}

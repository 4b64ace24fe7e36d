//! Cache of records recently read from the LSM store.

use std::hash::{BuildHasherDefault, DefaultHasher};

use quick_cache::Weighter;
use quick_cache::unsync::{Cache as Bounded, DefaultLifecycle};

use crate::records::key::Key;
use crate::records::record::Stored;

/// Memory charged for each entry in addition to its key and value, in bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 220;
/// Assumed size of a record, in bytes. Determines the initial size of the table, which grows on demand.
const USUAL_RECORD_BYTES: u64 = 512;

/// Results of recent lookups in the LSM store: a record, or the fact that the key has none. Every write of a
/// key removes its entry, so an entry is the key's current state unless a memtable has a newer one.
///
/// The hash has no random key, so that evictions are the same in every simulation run with the same seed.
pub(crate) struct Cache {
    records: Bounded<Key, Option<Stored>, Weight, BuildHasherDefault<DefaultHasher>>,
}

impl Cache {
    pub(crate) fn with_capacity(bytes: u64) -> Cache {
        let items = (bytes / USUAL_RECORD_BYTES).clamp(16, 1 << 20) as usize;
        Cache {
            records: Bounded::with(
                items,
                bytes,
                Weight,
                BuildHasherDefault::default(),
                DefaultLifecycle::default(),
            ),
        }
    }

    /// Cached state of a key. `Some(None)`: the key does not exist in the LSM store.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Option<&Stored>> {
        if self.records.is_empty() {
            return None;
        }
        self.records.get(key).map(Option::as_ref)
    }

    pub(crate) fn insert(&mut self, key: Key, record: Option<Stored>) {
        self.records.insert(key, record);
    }

    /// Memory use of the entries, in bytes.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.records.weight()
    }

    /// Removes the entry of a key and returns it.
    pub(crate) fn take(&mut self, key: &[u8]) -> Option<Option<Stored>> {
        if self.records.is_empty() {
            return None;
        }
        self.records.remove(key).map(|(_, record)| record)
    }
}

impl std::fmt::Debug for Cache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cache")
            .field("records", &self.records.len())
            .finish()
    }
}

#[derive(Clone)]
struct Weight;

impl Weighter<Key, Option<Stored>> for Weight {
    fn weight(&self, key: &Key, record: &Option<Stored>) -> u64 {
        let value_bytes = record.as_ref().map_or(0, |stored| stored.value.len());
        (key.as_bytes().len() + value_bytes) as u64 + ENTRY_OVERHEAD_BYTES
    }
}

//! Cache of what many lookups share: pages of the indexes, and the origins of revisions. It has no keys or values.
//!
//! Items are verified when they are read from their file. The check of a file does not use the cache.

use std::hash::{BuildHasherDefault, DefaultHasher, Hash};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quick_cache::Weighter;
use quick_cache::unsync::{Cache as Bounded, DefaultLifecycle};
use raftkv_protocol::Revision;

use super::format::PAGE_BYTES;
use super::index::Page;
use super::names::Content;
use super::origins::Origins;
use crate::{MemtableNumber, StoreError};

/// Memory for index pages, in bytes. It holds the index of two million entries.
const PAGES_BYTES: u64 = 16 << 20;
/// Memory for origins, in bytes. It holds those of half a million batches.
const ORIGINS_BYTES: u64 = 8 << 20;
/// Memory charged for each item in addition to its content, in bytes.
const ITEM_OVERHEAD_BYTES: usize = 192;

/// The cache of one history.
pub(super) struct Cache {
    /// By file and number of the page.
    pub(super) pages: Items<(MemtableNumber, Content, usize), Page>,
    /// By the first and the last revision of the segment.
    pub(super) origins: Items<(Revision, Revision), Origins>,
}

impl Default for Cache {
    fn default() -> Cache {
        Cache {
            pages: Items::with_capacity(PAGES_BYTES),
            origins: Items::with_capacity(ORIGINS_BYTES),
        }
    }
}

impl Cache {
    pub(super) fn clear(&self) {
        self.pages.lock().clear();
        self.origins.lock().clear();
    }
}

impl std::fmt::Debug for Cache {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Cache").finish_non_exhaustive()
    }
}

/// An item of the cache.
pub(super) trait Item {
    /// Memory use, in bytes.
    fn size_bytes(&self) -> usize;
}

/// The hash has no random key, so that evictions are the same in every simulation run with the same seed.
type Table<K, V> = Bounded<K, Arc<V>, Weight, BuildHasherDefault<DefaultHasher>>;

/// The items of one kind.
pub(super) struct Items<K, V>(Mutex<Table<K, V>>);

impl<K: Hash + Eq, V: Item> Items<K, V> {
    fn with_capacity(bytes: u64) -> Items<K, V> {
        Items(Mutex::new(Bounded::with(
            bytes as usize / PAGE_BYTES,
            bytes,
            Weight,
            BuildHasherDefault::default(),
            DefaultLifecycle::default(),
        )))
    }

    fn lock(&self) -> MutexGuard<'_, Table<K, V>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The item with this key. `read` runs without the lock, so a slow disk delays no other reader.
    pub(super) fn get_or_read(
        &self,
        key: K,
        read: impl FnOnce() -> Result<V, StoreError>,
    ) -> Result<Arc<V>, StoreError> {
        if let Some(item) = self.lock().get(&key) {
            return Ok(Arc::clone(item));
        }
        let item = Arc::new(read()?);
        self.lock().insert(key, Arc::clone(&item));
        Ok(item)
    }
}

#[derive(Clone)]
struct Weight;

impl<K, V: Item> Weighter<K, Arc<V>> for Weight {
    fn weight(&self, _: &K, item: &Arc<V>) -> u64 {
        (item.size_bytes() + ITEM_OVERHEAD_BYTES) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Item for Vec<u8> {
        fn size_bytes(&self) -> usize {
            self.len()
        }
    }

    #[test]
    fn the_items_stay_within_their_memory() {
        let items = Items::with_capacity(100_000);
        let read = |key: u32| items.get_or_read(key, || Ok(vec![key as u8; 1000])).unwrap();
        let all: Vec<_> = (0..1000).map(read).collect();
        let cached = all.iter().filter(|item| Arc::strong_count(item) > 1).count();
        assert!((50..100).contains(&cached), "{cached} items of 1,000 bytes");
        assert!((0..1000).all(|key| read(key) == all[key as usize]));
    }
}

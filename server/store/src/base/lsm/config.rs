//! Settings of the LSM store, and the engine's configuration.

use std::path::Path;
use std::sync::Arc;
use std::{env, io};

use lsm_tree::config::{
    BlockSizePolicy, BloomConstructionPolicy, FilterPolicy, FilterPolicyEntry, PartitioningPolicy,
    PinningPolicy,
};
use lsm_tree::{Cache, Config, DescriptorTable, SequenceNumberCounter};

/// Settings of an [`LsmBase`](super::LsmBase). The defaults are based on measurements, see `bench/storage.md`.
#[derive(Clone, Debug)]
pub struct BaseConfig {
    /// Size of the block cache, in bytes. The page cache of the operating system is additional.
    pub block_cache_bytes: u64,
    /// Memory for complete indexes and filters of tables, in bytes. Tables beyond this limit, and those with
    /// very long keys, use a sparse index with fewer keys; a lookup in them reads more blocks.
    pub index_bytes: u64,
    /// Size of a data block, in bytes. Larger blocks make the index smaller, but each lookup reads more data.
    pub block_size_bytes: u32,
    /// Number of overlapping tables in level 0 that triggers a compaction into level 1. A higher number
    /// rewrites less data, but each lookup checks more filters.
    pub level_zero_tables: u8,
    /// Size of the tables written by compactions, in bytes.
    pub table_size_bytes: u64,
    /// Size ratio between one level and the next larger one.
    pub level_ratio: u16,
    /// Disk space that compactions leave free for the log and for flushes, in bytes.
    pub compaction_reserve_bytes: u64,
}

impl Default for BaseConfig {
    fn default() -> Self {
        BaseConfig {
            block_cache_bytes: 32 << 20,
            index_bytes: 128 << 20,
            // Measured with 1 and 10 million keys: smaller and larger blocks gave no gain. 2 tables in level
            // 0 write a quarter more, 8 save nothing.
            block_size_bytes: 4096,
            level_zero_tables: 4,
            table_size_bytes: 64 << 20,
            level_ratio: 10,
            compaction_reserve_bytes: 128 << 20,
        }
    }
}

/// Maximum number of open table files. Further tables are reopened when they are read.
const OPEN_TABLES: usize = 256;

/// Block cache and open files, shared by the engine and readers.
pub(super) struct Caches {
    pub(super) blocks: Arc<Cache>,
    pub(super) files: Arc<DescriptorTable>,
}

impl Caches {
    pub(super) fn new(config: &BaseConfig) -> Caches {
        Caches {
            blocks: Arc::new(Cache::with_capacity_bytes(config.block_cache_bytes)),
            files: Arc::new(DescriptorTable::new(OPEN_TABLES)),
        }
    }
}

/// Leaves a working directory that was removed, because [`Config::new`] panics in one, even for an absolute path.
/// The new one is the parent of the store. It has only our own files, so no relative path gains a meaning there.
pub(super) fn leave_removed_directory(store: &Path) -> io::Result<()> {
    if env::current_dir().is_ok() {
        return Ok(());
    }
    env::set_current_dir(std::path::absolute(store)?.join(".."))
}

pub(super) fn engine_config(
    directory: &Path,
    config: &BaseConfig,
    next_number: &SequenceNumberCounter,
    caches: &Caches,
) -> Config {
    let bloom = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(10.0));
    // The second counter controls snapshots by sequence number, which this store does not use.
    Config::new(directory, next_number.clone(), SequenceNumberCounter::default())
        .use_cache(Arc::clone(&caches.blocks))
        .use_descriptor_table(Some(Arc::clone(&caches.files)))
        .data_block_size_policy(BlockSizePolicy::all(config.block_size_bytes))
        .filter_policy(FilterPolicy::all(bloom))
        .expect_point_read_hits(false)
        // Readers keep filters and indexes in memory (`tables.rs`); compactions need none.
        .filter_block_pinning_policy(PinningPolicy::all(false))
        .index_block_pinning_policy(PinningPolicy::all(false))
        .filter_block_partitioning_policy(PartitioningPolicy::all(false))
        .index_block_partitioning_policy(PartitioningPolicy::all(false))
}

//! Settings of the store on one node. They never affect the replicated state.

/// Settings of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// Memory budget of the memtables, in bytes. The active memtable takes at most half of it, is then
    /// frozen, and is flushed to the LSM store. A larger budget means fewer and larger flushes (less CPU time
    /// for each write), but more memory, and more log entries to replay after a crash.
    pub memtables_bytes: u64,
    /// Memory budget of the cache for records read from the LSM store, in bytes.
    pub cache_bytes: u64,
}

impl StoreConfig {
    /// Maximum size of the active memtable, in bytes. When it is reached, applying entries pauses until the
    /// previous memtable is flushed.
    #[must_use]
    pub fn memtable_bytes(&self) -> u64 {
        self.memtables_bytes / 2
    }

    /// Size at which the active memtable is frozen, if the previous one is flushed, in bytes. It is below the
    /// maximum, so that the next memtable has space while this one is flushed.
    #[must_use]
    pub fn freeze_bytes(&self) -> u64 {
        self.memtables_bytes / 8 * 3
    }
}

impl Default for StoreConfig {
    fn default() -> Self {
        StoreConfig {
            // Measured with 1 million keys and puts at full speed: 128 instead of 64 MiB saves a fifth of the
            // CPU of a put. With 192 MiB the process stays below 300 MiB.
            memtables_bytes: 192 << 20,
            cache_bytes: 64 << 20,
        }
    }
}

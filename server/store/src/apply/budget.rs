//! How much memory do the memtables and the cache get?
//!
//! Large memtables make small puts cheap, because a flush passes through the tables once for all its keys. A large
//! value is written once, to a value file, whatever the size of its memtable. So a flexible budget shrinks with the
//! share of large values: to a half for the limits of writes, and to a third for flushed memtables, which only serve
//! reads.

use std::sync::Arc;

use super::machine::Store;
use crate::config::StoreConfig;
use crate::memory::cache::Cache;
use crate::memory::memtables::ImmutableMemtable;

/// An idle store keeps memtables and cache up to this fraction of their budgets.
const KEPT_WHILE_IDLE: u64 = 48;

impl Store {
    /// Sets whether large values lower the budget of the memtables.
    pub fn set_flexible_budget(&mut self, is_flexible: bool) {
        self.has_flexible_budget = is_flexible;
    }

    /// Limits the memtables that are not flushed yet, because their rows will need disk space.
    pub fn set_disk_budget(&mut self, bytes: u64) {
        self.disk_budget_bytes = bytes;
    }

    /// The settings, with the budget that the memtables have at present.
    #[must_use]
    pub fn budget(&self) -> StoreConfig {
        StoreConfig {
            memtables_bytes: self.memtables_budget(1).min(self.disk_budget_bytes),
            ..self.config
        }
    }

    /// The budget of the memtables if the bulk of large values is charged `extra` more times, in bytes.
    fn memtables_budget(&self, extra: u64) -> u64 {
        let (whole, bulk) = (self.config.memtables_bytes, self.memtables.bulk_bytes());
        if bulk == 0 || !self.has_flexible_budget || !self.rules.stores_values_apart {
            return whole;
        }
        let size = self.memtables_bytes().0.max(1);
        let share_per_mille = bulk * 1000 / size;
        whole.saturating_mul(1000) / (1000 + extra * share_per_mille)
    }

    /// Drops flushed memtables while they are too many, or the memtables exceed their memory budget. Returns them, so that
    /// the caller can free their memory where this does not delay other work.
    pub fn release(&mut self) -> Vec<Arc<ImmutableMemtable>> {
        self.release_above(self.memtables_budget(2))
    }

    /// Like [`Store::release`], with the budget of an idle store.
    pub fn release_while_idle(&mut self) -> Vec<Arc<ImmutableMemtable>> {
        self.release_above(self.config.memtables_bytes / KEPT_WHILE_IDLE)
    }

    fn release_above(&mut self, limit_bytes: u64) -> Vec<Arc<ImmutableMemtable>> {
        // The changes to the tables count towards the budget as well.
        let left = limit_bytes.saturating_sub(self.tables.changed_bytes());
        let released = self.memtables.release(left);
        if !released.is_empty() {
            // An earlier entry may have overwritten a preloaded record; the newer one could be in a dropped
            // memtable.
            self.gathered.clear();
        }
        released
    }

    /// Returns whether the active memtable is larger than an idle store keeps it.
    pub fn is_worth_an_idle_flush(&self) -> bool {
        self.memtables_bytes().1 > self.config.memtables_bytes / KEPT_WHILE_IDLE
    }

    /// Empties the cache if it is larger than an idle store keeps it.
    pub fn shrink_cache(&mut self) {
        if self.cache.size_bytes() > self.config.cache_bytes / KEPT_WHILE_IDLE {
            self.cache = Cache::with_capacity(self.config.cache_bytes);
        }
    }
}

//! The size of a simulated disk. Its errors and its measurements both follow from this one number.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// Space that the tables of one LSM store take. The simulator keeps them in memory, and not in files of the disk.
/// The space returns when this value is dropped.
#[derive(Debug, Default)]
pub struct Tables {
    bytes: AtomicU64,
    /// The store from which this one was forked. While both exist, they share their files.
    origin: Weak<Tables>,
}

impl Tables {
    /// Sets their size.
    pub fn resize(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    fn size_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    fn own_bytes(&self) -> u64 {
        let shared = self.origin.upgrade().map_or(0, |origin| origin.size_bytes());
        self.size_bytes().saturating_sub(shared)
    }
}

/// The size of a disk, and everything on it besides its files.
#[derive(Debug, Default)]
pub(super) struct Volume {
    /// `None`: the disk has no size, and never fills.
    pub(super) size_bytes: Option<u64>,
    /// The space that another program has taken.
    pub(super) taken_bytes: u64,
    tables: Vec<Weak<Tables>>,
}

impl Volume {
    pub(super) fn add_tables(&mut self, origin: Option<&Arc<Tables>>) -> Arc<Tables> {
        let tables = Arc::new(Tables {
            origin: origin.map_or_else(Weak::new, Arc::downgrade),
            ..Tables::default()
        });
        self.tables.retain(|tables| tables.strong_count() > 0);
        self.tables.push(Arc::downgrade(&tables));
        tables
    }

    /// The free space beside files of this size.
    pub(super) fn free_bytes(&self, file_bytes: impl FnOnce() -> u64) -> Option<u64> {
        let size_bytes = self.size_bytes?;
        let tables = self.tables.iter().filter_map(Weak::upgrade);
        let table_bytes: u64 = tables.map(|tables| tables.own_bytes()).sum();
        Some(size_bytes.saturating_sub(self.taken_bytes + table_bytes + file_bytes()))
    }
}

//! Content of a simulated file in two versions: as the page cache shows it, and as stored durably.

use std::collections::BTreeSet;
use std::ops::Range;

use fastrand::Rng;

use super::UnsyncedSectors;

/// Smallest unit that a write changes, in bytes.
pub(super) const SECTOR_BYTES: usize = 512;
/// Physical block of the disk, in bytes. A power loss during its write can destroy all of it.
pub(super) const BLOCK_BYTES: usize = 4096;

/// Content of a file. Invariants: `dirty` contains each sector in which `cached` and `durable` may differ,
/// except after a failed sync, when the kernel regards the sectors as clean (fsyncgate); `durable` is longer
/// than `cached` only after an unsynced truncation.
#[derive(Debug, Default)]
pub(super) struct Inode {
    cached: Vec<u8>,
    durable: Vec<u8>,
    dirty: BTreeSet<usize>,
}

impl Inode {
    pub(super) fn durable_with(bytes: Vec<u8>) -> Inode {
        Inode {
            cached: bytes.clone(),
            durable: bytes,
            dirty: BTreeSet::new(),
        }
    }

    pub(super) fn cached(&self) -> &[u8] {
        &self.cached
    }

    pub(super) fn is_synced(&self) -> bool {
        self.dirty.is_empty()
    }

    /// Minimum that survives a power loss: blocks with unsynced writes lose their whole content.
    pub(super) fn min_durable(&self) -> Vec<u8> {
        let mut bytes = self.durable.clone();
        for block in self.dirty_blocks() {
            bytes[block_range(block, self.durable.len())].fill(0);
        }
        bytes
    }

    /// Number of bytes by which a write of `length` bytes at `offset` would extend the file.
    pub(super) fn growth(&self, offset: usize, length: usize) -> usize {
        (offset + length).saturating_sub(self.cached.len())
    }

    pub(super) fn write(&mut self, bytes: &[u8], offset: usize) {
        if bytes.is_empty() {
            return;
        }
        let end = offset + bytes.len();
        let changed_from = offset.min(self.cached.len());
        if end > self.cached.len() {
            self.cached.resize(end, 0);
        }
        self.cached[offset..end].copy_from_slice(bytes);
        self.dirty
            .extend(changed_from / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES));
    }

    /// Truncates the file and returns the number of removed bytes. A block that is cut in two must be written
    /// again.
    pub(super) fn shrink(&mut self, length: usize) -> usize {
        let freed = self.cached.len().saturating_sub(length);
        self.cached.truncate(length);
        if freed > 0 && !length.is_multiple_of(BLOCK_BYTES) {
            self.dirty.insert(length / SECTOR_BYTES);
        }
        freed
    }

    pub(super) fn sync(&mut self) {
        self.durable.resize(self.cached.len(), 0);
        for sector in std::mem::take(&mut self.dirty) {
            let range = sector_range(sector, self.cached.len());
            self.durable[range.clone()].copy_from_slice(&self.cached[range]);
        }
    }

    /// Makes some dirty sectors durable and leaves the others dirty: a sync interrupted by a crash.
    pub(super) fn sync_some(&mut self, rng: &mut Rng) {
        let dirty = std::mem::take(&mut self.dirty);
        for sector in dirty {
            if rng.bool() {
                self.persist(sector, SECTOR_BYTES);
            } else {
                self.dirty.insert(sector);
            }
        }
    }

    /// Lets a sync fail as on Linux: some sectors are durable, and the others count as clean, so that the
    /// next sync reports success. The page cache then shows the new bytes or the old ones, depending on the
    /// file system.
    pub(super) fn fail_sync(&mut self, rng: &mut Rng) {
        self.sync_some(rng);
        self.dirty.clear();
        if rng.bool() {
            self.cached.clone_from(&self.durable);
        }
    }

    /// Returns to the durable content after a power loss.
    pub(super) fn lose_power(&mut self, policy: UnsyncedSectors, rng: &mut Rng) {
        let blocks = self.dirty_blocks();
        for sector in std::mem::take(&mut self.dirty) {
            match policy.draw(rng) {
                UnsyncedSectors::Kept => self.persist(sector, SECTOR_BYTES),
                UnsyncedSectors::Torn => self.persist(sector, rng.usize(1..SECTOR_BYTES)),
                UnsyncedSectors::Lost | UnsyncedSectors::Destroyed | UnsyncedSectors::Mixed => {}
            }
        }
        for block in blocks {
            if policy.destroys(rng) {
                self.destroy(block, rng);
            }
        }
        // An unsynced truncation is kept or lost, too.
        if self.cached.len() < self.durable.len() && rng.bool() {
            self.durable.truncate(self.cached.len());
        }
        self.cached.clone_from(&self.durable);
    }

    /// Flips a bit in both versions; the sector does not become dirty.
    pub(super) fn flip(&mut self, offset: usize, bit: u8) {
        for copy in [&mut self.cached, &mut self.durable] {
            if let Some(byte) = copy.get_mut(offset) {
                *byte ^= 1 << (bit % 8);
            }
        }
    }

    /// Blocks with dirty sectors.
    fn dirty_blocks(&self) -> BTreeSet<usize> {
        let sectors = self.dirty.iter();
        sectors
            .map(|sector| sector * SECTOR_BYTES / BLOCK_BYTES)
            .collect()
    }

    /// Destroys a block that was being written at the power loss, including sectors synced long before.
    fn destroy(&mut self, block: usize, rng: &mut Rng) {
        let range = block_range(block, self.durable.len());
        match rng.bool() {
            true => self.durable[range].fill(0),
            false => rng.fill(&mut self.durable[range]),
        }
    }

    /// Makes the first `length` bytes of a sector durable.
    fn persist(&mut self, sector: usize, length: usize) {
        let mut range = sector_range(sector, self.cached.len());
        if range.len() > length {
            range.end = range.start + length;
        }
        if self.durable.len() < range.end {
            self.durable.resize(range.end, 0);
        }
        self.durable[range.clone()].copy_from_slice(&self.cached[range]);
    }
}

fn sector_range(sector: usize, file_length: usize) -> Range<usize> {
    let start = sector * SECTOR_BYTES;
    start.min(file_length)..(start + SECTOR_BYTES).min(file_length)
}

fn block_range(block: usize, file_length: usize) -> Range<usize> {
    let start = block * BLOCK_BYTES;
    start.min(file_length)..(start + BLOCK_BYTES).min(file_length)
}

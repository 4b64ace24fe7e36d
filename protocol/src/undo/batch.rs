//! The pages of an undo that one transaction takes back.

use super::UndoCapacity;
use super::transaction::Size;
use crate::{DiffPage, Difference, MAX_TXN_RANGE_BYTES};

/// Memory of a difference without its key and values, in bytes.
const DIFFERENCE_BYTES: usize = 256;

/// Maximum memory of a batch. It also holds the newer values and the skipped keys, which its transaction lacks.
const MAX_MEMORY_BYTES: usize = MAX_TXN_RANGE_BYTES;

/// Consecutive pages of an undo, joined into one.
#[derive(Debug)]
pub struct UndoBatch {
    capacity: UndoCapacity,
    joined: Option<DiffPage>,
    pages: usize,
    size: Size,
    memory_bytes: usize,
}

impl UndoBatch {
    /// Starts a batch without pages.
    #[must_use]
    pub fn new(capacity: UndoCapacity) -> UndoBatch {
        UndoBatch {
            capacity,
            joined: None,
            pages: 0,
            size: Size::default(),
            memory_bytes: 0,
        }
    }

    /// The memory that a page takes, in bytes.
    #[must_use]
    pub fn memory_of(page: &DiffPage) -> usize {
        page.differences.iter().map(memory_bytes).sum()
    }

    /// Adds the next page, and returns whether it fits. The first one always does.
    pub fn add(&mut self, page: DiffPage) -> bool {
        let size = self.size.with_differences(&page.differences);
        let memory_bytes = self.memory_bytes + UndoBatch::memory_of(&page);
        match &mut self.joined {
            None => self.joined = Some(page),
            Some(joined) => {
                let keys = joined.differences.len() + page.differences.len();
                if !self.capacity.holds(size) || keys > self.capacity.keys || memory_bytes > MAX_MEMORY_BYTES
                {
                    return false;
                }
                joined.differences.extend(page.differences);
                joined.cursor = page.cursor;
            }
        }
        (self.pages, self.size, self.memory_bytes) = (self.pages + 1, size, memory_bytes);
        true
    }

    /// Number of pages.
    #[must_use]
    pub fn pages(&self) -> usize {
        self.pages
    }

    /// The joined pages, with the cursor of the last one; `None` if there are none.
    #[must_use]
    pub fn finish(self) -> Option<DiffPage> {
        self.joined
    }
}

pub(super) fn memory_bytes(difference: &Difference) -> usize {
    let records = difference.before.iter().chain(&difference.change.record);
    DIFFERENCE_BYTES + difference.key.len() + records.map(|record| record.value.len()).sum::<usize>()
}

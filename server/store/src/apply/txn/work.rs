//! The limit for the bytes that a transaction examines, for which all later entries wait (R131).
//!
//! Each visit of a key in a range counts with the key. A value counts whenever a condition, an order or an increment
//! depends on its content. The limit grows with the distinct records in the ranges, so a few passes cover any amount
//! of data. Nothing here depends on where a node keeps a record.

use std::cell::Cell;

use raftkv_protocol::{ErrorCode, Failure};

use crate::rules::Rules;

/// Number of times that the key and the value of each record in the ranges are free.
const KEY_PASSES: u64 = 9;
const VALUE_PASSES: u64 = 2;

/// The bytes that a transaction may still examine.
pub(super) struct Work {
    rules: &'static Rules,
    left: Cell<u64>,
}

impl Work {
    pub(super) fn new(rules: &'static Rules) -> Work {
        Work {
            rules,
            left: Cell::new(rules.max_examined_bytes),
        }
    }

    /// Raises the limit for the first visit of a record.
    pub(super) fn allow(&self, key_bytes: usize, value_bytes: usize) {
        let bytes = KEY_PASSES * key_bytes as u64 + VALUE_PASSES * value_bytes as u64;
        self.left.set(self.left.get().saturating_add(bytes));
    }

    pub(super) fn examine(&self, bytes: usize) -> Result<(), Failure> {
        let left = self.left.get().checked_sub(bytes as u64).ok_or_else(|| {
            let message = format!(
                "the transaction examines the same keys and values too often: it may read each value in its ranges \
                 {VALUE_PASSES} times, and {} bytes more; nothing was changed. Compare revisions instead of values, or \
                 use fewer ranges",
                self.rules.max_examined_bytes
            );
            Failure::new(ErrorCode::TooLarge, message)
        })?;
        self.left.set(left);
        Ok(())
    }
}

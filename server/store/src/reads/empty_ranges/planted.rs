//! The wrong logic of the planted bugs in `empty_ranges.rs`.

use std::sync::Arc;

use raftkv_protocol::KeySpan;

use super::{EmptyRange, EmptyRanges, has_no_keys, min_passed};

/// Gives the parts one and a half times the weight of the whole, and evicts nothing.
pub(super) fn split(known: &mut EmptyRanges, at: usize, (before, after): (KeySpan, KeySpan)) {
    let ranges = Arc::make_mut(&mut known.0);
    let passed = ranges.remove(at).passed;
    for (range, passed) in [(after, passed / 2), (before, passed)] {
        if !has_no_keys(&range) && passed >= min_passed() {
            ranges.insert(at, EmptyRange { range, passed });
        }
    }
}

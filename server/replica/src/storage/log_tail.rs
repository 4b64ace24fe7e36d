//! How much of the log stays after a flush, so that a lagging follower can catch up without a snapshot?
//!
//! The tail has a budget of bytes and of entries. A running node counts what it writes. What earlier processes have
//! written is counted by the size of its files, or a device that is switched off every night would never reach the budget.

use std::collections::VecDeque;

use raftkv_log::{BLOCK_BYTES, Extent};
use raftkv_raft::Index;

use crate::settings::RetentionConfig;

/// Approximate number of points at which the retained part of the log can be cut.
const MARKS_A_TAIL: u64 = 16;

/// Amount of log retained for a follower that is catching up, as a multiple of the usual amount. Sending a
/// snapshot of a large state can take longer than a busy log needs to grow by the usual amount. If the
/// entries after the snapshot were gone when it arrives, the follower would need another snapshot, forever.
const CATCH_UP_TAILS: u64 = 16;

/// Bytes that each write counts besides its entries. A write takes at least a block of 4096 bytes in the log
/// files, and a quarter of that is counted. With small writes the files take up to four times the configured
/// size, and still reach back for about a minute.
const TAIL_BYTES_A_WRITE: u64 = 1024;

/// Number of files of earlier processes that fill the tail, or make a flush due, however small they are. Each start
/// begins a new file.
const MAX_FILES: u64 = 64;

/// Part of the log that a follower needs to catch up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Need {
    /// First entry that the follower needs.
    pub(crate) from: Index,
    /// Size of the snapshot that was sent to the follower, in bytes. The same amount of log is retained for
    /// it, if that is more than `CATCH_UP_TAILS` allow. Then one snapshot suffices wherever it is sent faster
    /// than the log grows, and the log takes no more space than the state.
    pub(crate) snapshot_bytes: u64,
}

/// The size of the applied part of the log.
#[derive(Debug)]
pub(super) struct LogTail {
    total_bytes: u64,
    /// Points at which the log can be cut: an index, and the total bytes of entries up to it. Ascending.
    marks: VecDeque<(Index, u64)>,
    /// First entry that the log was last asked to keep.
    cut: Index,
    /// The parts of the log that the start has found, and that are not applied yet.
    found: VecDeque<Extent>,
}

impl LogTail {
    /// Begins with a log whose entries follow `base`, and are applied up to `applied`. `found` has their sizes, as far as
    /// those are known.
    pub(super) fn new(
        (base, applied): (Index, Index),
        found: Vec<Extent>,
        retention: &RetentionConfig,
    ) -> LogTail {
        let first = if found.is_empty() {
            applied
        } else {
            base.min(applied)
        };
        let mut tail = LogTail {
            total_bytes: 0,
            marks: VecDeque::from([(first, 0)]),
            cut: base.next(),
            found: found.into(),
        };
        tail.count_found(applied, retention);
        tail.mark(applied);
        tail
    }

    /// Counts a write to the log.
    pub(super) fn note_written(&mut self) {
        self.total_bytes += TAIL_BYTES_A_WRITE;
    }

    /// Counts an applied entry. If an earlier process has written it, returns the number of small writes that take as much
    /// of the log as the part that it completes.
    pub(super) fn note_applied(&mut self, index: Index, bytes: u64, retention: &RetentionConfig) -> u64 {
        if !self.found.is_empty() {
            return self.count_found(index, retention);
        }
        self.add(index, bytes, retention);
        0
    }

    /// Counts the parts of the log that end at or before `applied`, and returns their size as a number of small writes.
    fn count_found(&mut self, applied: Index, retention: &RetentionConfig) -> u64 {
        let mut writes = 0;
        while let Some(extent) = self.found.pop_front_if(|extent| extent.last <= applied) {
            let share_of = |limit: u64| limit.div_ceil(MAX_FILES).saturating_mul(extent.files);
            let bytes = extent.bytes.max(share_of(retention.log_tail_bytes));
            self.add(extent.last, bytes, retention);
            let blocks = extent.bytes / BLOCK_BYTES;
            writes = blocks
                .max(share_of(retention.freeze_log_writes))
                .saturating_add(writes);
        }
        writes
    }

    fn add(&mut self, index: Index, bytes: u64, retention: &RetentionConfig) {
        self.total_bytes = self.total_bytes.saturating_add(bytes);
        let is_far = self.marks.back().is_none_or(|(marked, bytes)| {
            self.total_bytes - bytes > retention.log_tail_bytes / MARKS_A_TAIL
                || index.distance_from(*marked) > retention.log_tail_entries / MARKS_A_TAIL
        });
        if is_far {
            self.mark(index);
        }
    }

    /// Lets the log be cut after this entry.
    pub(super) fn mark(&mut self, index: Index) {
        if self.marks.back().is_none_or(|(marked, _)| *marked < index) {
            self.marks.push_back((index, self.total_bytes));
        }
    }

    /// Returns the first entry to keep in the log when the LSM store holds everything up to `flushed`. Kept
    /// are a limited number of entries and bytes for lagging followers, and up to a multiple of that for
    /// `needs`.
    pub(super) fn keep_from(&mut self, flushed: Index, needs: &[Need], retention: &RetentionConfig) -> Index {
        let of_flushed = self.marks.iter().rev().find(|(index, _)| *index <= flushed);
        let flushed_bytes = of_flushed.map_or(0, |(_, bytes)| *bytes);
        let mut is_cut = false;
        while let Some(&(index, bytes)) = self.marks.front() {
            let lag_bytes = flushed_bytes.saturating_sub(bytes);
            let is_within = |tails: u64| {
                lag_bytes <= retention.log_tail_bytes.saturating_mul(tails)
                    && flushed.distance_from(index) <= retention.log_tail_entries.saturating_mul(tails)
            };
            let next = self.marks.get(1).map_or(flushed, |(index, _)| *index);
            let is_granted = |need: &Need| is_within(CATCH_UP_TAILS) || lag_bytes <= need.snapshot_bytes;
            let is_needed = needs.iter().any(|need| need.from <= next && is_granted(need));
            if is_within(1) || is_needed || index >= flushed {
                break;
            }
            self.marks.pop_front();
            is_cut = true;
        }
        if let (true, Some((index, _))) = (is_cut, self.marks.front()) {
            self.cut = self.cut.max((*index).min(flushed).next());
        }
        self.cut
    }
}

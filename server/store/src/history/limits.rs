//! Limits for the retained history, and its statistics.

use std::sync::atomic::Ordering;

use raftkv_log::disk::Disk;
use raftkv_protocol::Revision;

use super::handle::History;
use crate::MemtableNumber;

/// Limits for the retained history. When one of them is exceeded, the history of the oldest memtables is
/// trimmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryLimits {
    /// Maximum age of a memtable's last change, in microseconds of log time.
    pub max_age_us: u64,
    /// Maximum number of events.
    pub max_events: u64,
    /// Maximum size of all files, in bytes.
    pub max_bytes: u64,
}

/// Statistics of the retained history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryStatistics {
    /// The oldest readable revision, without the losses by damage: other nodes must not follow those.
    pub oldest_kept: Revision,
    /// Size of all files, including pending events, in bytes.
    pub bytes: u64,
    /// Number of events.
    pub events: u64,
    /// Size of the events that wait to be written, in bytes.
    pub pending_bytes: u64,
    /// Statistics of each memtable, oldest first. Those without events can be missing.
    pub memtables: Vec<MemtableHistoryStatistics>,
}

/// Statistics of one memtable's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemtableHistoryStatistics {
    /// Number of the memtable.
    pub number: MemtableNumber,
    /// Revisions of its first and last event; `None` if it has no events.
    pub revisions: Option<(Revision, Revision)>,
    /// Log times of its first and last batch, in microseconds. Without events, those of the last earlier one.
    pub log_times_us: (u64, u64),
    /// Number of events.
    pub events: u64,
    /// Size of its events, in bytes.
    pub event_bytes: u64,
    /// Size of its before-images, in bytes; 0 until they are finished.
    pub image_bytes: u64,
    /// True if its before-images are finished.
    pub is_flushed: bool,
}

impl<D: Disk> History<D> {
    /// Statistics of the retained history.
    #[must_use]
    pub fn statistics(&self) -> HistoryStatistics {
        let (kept, oldest_kept) = self
            .shared
            .read(|kept| (kept.memtables.clone(), kept.oldest_kept));
        let memtables: Vec<_> = kept
            .iter()
            .map(|memtable| {
                let (span, events) = (memtable.span(), memtable.events());
                MemtableHistoryStatistics {
                    number: memtable.number,
                    revisions: (events > 0).then(|| (Revision(span.before.0 + 1), span.last)),
                    log_times_us: (span.first_log_time_us, span.last_log_time_us),
                    events,
                    event_bytes: memtable.event_bytes(),
                    image_bytes: memtable.image_bytes(),
                    is_flushed: memtable.images().is_some(),
                }
            })
            .collect();
        HistoryStatistics {
            oldest_kept,
            bytes: memtables.iter().map(|g| g.event_bytes + g.image_bytes).sum(),
            events: memtables.iter().map(|g| g.events).sum(),
            pending_bytes: self.pending_bytes(),
            memtables,
        }
    }

    /// Number of the events whose files were trimmed since this history was opened.
    #[must_use]
    pub fn trimmed_events(&self) -> u64 {
        self.shared.trimmed_events.load(Ordering::Relaxed)
    }

    /// The oldest revision to retain so that the limits are met; `None` if they are already met. Only whole
    /// flushed memtables can be trimmed, and the newest of them always stays. The leader proposes the result
    /// to the log; this call changes nothing.
    #[must_use]
    pub fn oldest_to_keep(&self, limits: HistoryLimits, now_log_time_us: u64) -> Option<Revision> {
        let HistoryStatistics {
            mut bytes,
            mut events,
            memtables,
            ..
        } = self.statistics();
        let flushed = memtables.iter().filter(|memtable| memtable.is_flushed).count();
        let mut oldest = None;
        let mut last = self
            .shared
            .read(|kept| kept.memtables.first().map(|g| g.span().before));
        for memtable in &memtables[..flushed.saturating_sub(1)] {
            let age_us = now_log_time_us.saturating_sub(memtable.log_times_us.1);
            let is_within = age_us <= limits.max_age_us;
            if is_within && events <= limits.max_events && bytes <= limits.max_bytes {
                break;
            }
            events -= memtable.events;
            bytes -= memtable.event_bytes + memtable.image_bytes;
            last = memtable.revisions.map(|(_, last)| last).or(last);
            oldest = last.map(|last| Revision(last.0 + 1));
        }
        oldest
    }
}

//! How far back the history of this node reaches.
//!
//! The replica reads no files, so it remembers the log times of some revisions, and dates any other revision by the next
//! one that it knows. An age is therefore never too high. It is too low by at most a second or a 64th. For the history
//! that a start or a snapshot has brought, only the ends of each memtable are known, which are up to five minutes apart.

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_protocol::Revision;
use raftkv_raft::Time;
use raftkv_store::history::HistoryStatistics;

use crate::state::shared::SharedState;

/// A revision may be dated too late by this fraction of its age, or by [`MIN_TOLERANCE_US`].
const TOLERANCE_OF_AGE: u64 = 64;
const MIN_TOLERANCE_US: u64 = 1_000_000;

/// Number of samples at which the needless ones are dropped. A history of a hundred years needs fewer than 2,500.
const MAX_SAMPLES: usize = 4096;

#[derive(Clone, Copy, Debug)]
struct Sample {
    revision: Revision,
    log_time_us: u64,
}

/// The log times of some revisions of the history, in ascending order.
#[derive(Debug, Default)]
pub(crate) struct HistoryTimes(VecDeque<Sample>);

impl HistoryTimes {
    /// The times of a history that is already in files.
    pub(crate) fn of_files(history: &HistoryStatistics) -> HistoryTimes {
        let mut times = HistoryTimes::default();
        for memtable in &history.memtables {
            if let Some((first, last)) = memtable.revisions {
                times.record(first, memtable.log_times_us.0);
                times.record(last, memtable.log_times_us.1);
            }
        }
        times.forget_before(history.oldest_kept);
        times
    }

    /// Notes that the changes up to `revision` were made by this log time.
    pub(crate) fn record(&mut self, revision: Revision, log_time_us: u64) {
        if self.0.len() >= MAX_SAMPLES {
            self.thin_out(log_time_us);
        }
        self.0.push_back(Sample {
            revision,
            log_time_us,
        });
    }

    /// Drops each sample whose neighbours are close enough to each other.
    fn thin_out(&mut self, now_us: u64) {
        let mut kept = VecDeque::<Sample>::new();
        for next in self.0.drain(..) {
            let age_us = now_us.saturating_sub(next.log_time_us);
            let tolerance_us = (age_us / TOLERANCE_OF_AGE).max(MIN_TOLERANCE_US);
            let before_last = kept.iter().nth_back(1);
            if before_last.is_some_and(|it| next.log_time_us.saturating_sub(it.log_time_us) <= tolerance_us) {
                kept.pop_back();
            }
            kept.push_back(next);
        }
        self.0 = kept;
    }

    /// Notes that this node no longer has the history before `oldest`.
    pub(crate) fn forget_before(&mut self, oldest: Revision) {
        while self.0.pop_front_if(|sample| sample.revision < oldest).is_some() {}
    }

    /// The log time of the first change at or after `revision`; `None`: the history has none.
    pub(crate) fn log_time_us(&self, revision: Revision) -> Option<u64> {
        let at = self.0.partition_point(|sample| sample.revision < revision);
        self.0.get(at).map(|sample| sample.log_time_us)
    }

    /// The age of the oldest change; `None`: the history has none.
    pub(crate) fn age(&self, shared: &SharedState, now: Time) -> Option<Duration> {
        let oldest_us = self.log_time_us(shared.store.oldest_kept())?;
        Some(time_since(shared, now, oldest_us))
    }
}

/// The time that has passed since a log time. As in a read of "an hour ago", time without a leader counts if the
/// wall-clock time was recorded.
pub(super) fn time_since(shared: &SharedState, now: Time, log_time_us: u64) -> Duration {
    let by_wall_clock = shared
        .wall_time_ago(now, 0)
        .zip(shared.store.wall_clock().wall_at(log_time_us));
    let (now_us, then_us) = by_wall_clock.unwrap_or((shared.log_time_now_us(now), log_time_us));
    Duration::from_micros(now_us.saturating_sub(then_us))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    #[test]
    fn few_samples_date_each_revision_within_the_tolerance_and_never_too_early() {
        for interval_us in [1_000, SECOND, 3600 * SECOND] {
            let time_of = |revision: u64| revision * interval_us;
            let mut times = HistoryTimes::default();
            (1..=100_000).for_each(|revision| times.record(Revision(revision), time_of(revision)));
            assert!(times.0.len() <= MAX_SAMPLES);
            for revision in 1..=100_000 {
                let (exact_us, age_us) = (time_of(revision), time_of(100_000 - revision));
                let allowed = exact_us..=exact_us + (age_us / 64).max(SECOND);
                let dated_us = times
                    .log_time_us(Revision(revision))
                    .expect("it is in the history");
                assert!(allowed.contains(&dated_us), "{revision}: {dated_us}, {allowed:?}");
            }
        }
    }
}

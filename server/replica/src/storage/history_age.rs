//! Trims history because of its age, through an entry in the log and independently of flushes.
//!
//! History files are deleted as a whole, some minutes later, but revisions that are too old become unreadable
//! as soon as the log says so. The leader proposes that when a revision has been replaced for the retention
//! time, and up to an eighth of it later.

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_protocol::Revision;
use raftkv_raft::simulation::mark;
use raftkv_raft::{RoleName, Time};
use raftkv_store::Store;

use super::history_limits::age_applies_from_us;
use crate::state::shared::SharedState;

/// Number of marks within the retention time. They are never closer than [`MIN_INTERVAL`].
const MARKS: u64 = 8;
/// Minimum interval between marks, and between proposals.
const MIN_INTERVAL: Duration = Duration::from_millis(500);

/// The newest revision at a log time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    log_time_us: u64,
    revision: Revision,
}

/// Log times of past revisions.
#[derive(Debug)]
pub(crate) struct HistoryAge {
    max_age_us: u64,
    /// Ascending. The last mark moves with the state until it is far enough from the one before.
    marks: VecDeque<Mark>,
    proposed_at: Time,
}

impl HistoryAge {
    /// Creates the marks for `store` as it is before further entries are applied.
    pub(crate) fn new(max_age_us: u64, store: &Store) -> HistoryAge {
        let mut age = HistoryAge::without_marks(max_age_us);
        age.applied(store.log_time_us(), store.revision(), store.oldest_kept());
        age
    }

    fn without_marks(max_age_us: u64) -> HistoryAge {
        HistoryAge {
            max_age_us,
            marks: VecDeque::new(),
            proposed_at: Time(0),
        }
    }

    /// Notes that the state has reached `revision`. Revisions before `oldest_kept` are trimmed already.
    pub(crate) fn applied(&mut self, log_time_us: u64, revision: Revision, oldest_kept: Revision) {
        while self
            .marks
            .pop_front_if(|mark| mark.revision <= oldest_kept)
            .is_some()
        {}
        if self.marks.back().is_some_and(|last| last.revision == revision) || revision <= oldest_kept {
            return;
        }
        let interval_us = (self.max_age_us / MARKS).max(MIN_INTERVAL.as_micros() as u64);
        let mark = Mark {
            log_time_us,
            revision,
        };
        let before_last = self.marks.len().checked_sub(2).map(|at| self.marks[at]);
        match (self.marks.back_mut(), before_last) {
            (Some(last), Some(before))
                if last.log_time_us < before.log_time_us.saturating_add(interval_us) =>
            {
                *last = mark;
            }
            _ => self.marks.push_back(mark),
        }
    }

    /// Oldest revision to keep at this log time, as far as the marks show.
    fn oldest_to_keep(&self, log_time_us: u64) -> Option<Revision> {
        let is_too_old = |mark: &&Mark| mark.log_time_us.saturating_add(self.max_age_us) <= log_time_us;
        let too_old = self.marks.iter().take_while(is_too_old);
        too_old.last().map(|mark| mark.revision)
    }

    /// Log time at which the next mark becomes too old.
    fn next_us(&self) -> u64 {
        let first = self.marks.front();
        first.map_or(u64::MAX, |mark| mark.log_time_us.saturating_add(self.max_age_us))
    }
}

impl HistoryAge {
    /// Returns the oldest revision to keep, if this node leads and older ones have become too old.
    pub(crate) fn take_too_old(&mut self, shared: &SharedState, now: Time) -> Option<Revision> {
        if now < self.next_deadline(shared) {
            return None;
        }
        self.proposed_at = now;
        let oldest = self.oldest_to_keep(shared.log_time_now_us(now))?;
        mark("history given up for its age");
        Some(oldest)
    }

    /// Time at which [`HistoryAge::take_too_old`] may find something.
    pub(crate) fn next_deadline(&self, shared: &SharedState) -> Time {
        if shared.raft.role() != RoleName::Leader {
            return Time::NEVER;
        }
        let due = shared.clock.when(self.next_us().max(age_applies_from_us(shared)));
        due.max(self.proposed_at.after(MIN_INTERVAL))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    #[test]
    fn a_revision_is_given_up_between_its_age_and_an_eighth_more() {
        let mut age = HistoryAge::without_marks(40 * SECOND);
        // One revision every 100 ms.
        for number in 1..=2000 {
            age.applied(number * SECOND / 10, Revision(1 + number), Revision(1));
        }
        assert!(age.marks.len() <= 42, "{:?}", age.marks);
        for now in [50, 100, 199, 239] {
            let kept = age.oldest_to_keep(now * SECOND).expect("some is too old").0;
            // The newest revision of 40 s ago, or a slightly older one.
            let exact = 1 + (now - 40) * 10;
            assert!(
                (exact.saturating_sub(52)..=exact).contains(&kept),
                "{now} s: {kept}, {exact}"
            );
        }
        assert_eq!(
            age.oldest_to_keep(240 * SECOND),
            Some(Revision(2001)),
            "the last one has no successor"
        );
    }

    #[test]
    fn what_is_given_up_is_not_asked_for_again() {
        let mut age = HistoryAge::without_marks(SECOND);
        age.applied(SECOND, Revision(2), Revision(1));
        assert_eq!(age.next_us(), 2 * SECOND);
        age.applied(2 * SECOND, Revision(2), Revision(2));
        assert_eq!((age.next_us(), age.oldest_to_keep(u64::MAX)), (u64::MAX, None));
    }

    #[test]
    fn without_a_limit_nothing_is_too_old() {
        let mut age = HistoryAge::without_marks(u64::MAX);
        age.applied(SECOND, Revision(2), Revision(1));
        assert_eq!(age.oldest_to_keep(u64::MAX - 1), None);
    }
}

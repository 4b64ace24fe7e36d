//! Relation between wall-clock time and log time.
//!
//! Log time stops while there is no leader, so log time alone cannot answer which state was current five
//! minutes ago. A leader therefore records its wall-clock time in the log when it does not follow from the
//! previous record: after an election, or when the clock was set. Between two records both times advance at
//! the same rate. All replicas have the same records and return the same results.
//!
//! The record is a [`Command::WallTime`]. Cluster version 1 lacks this command. There it is part of the stamp of
//! a [`Command::Tick`]: if the session is 0, "sequence" is the wall-clock time.

use std::collections::VecDeque;

use raftkv_protocol::{CheckedCommand, Command, decode_command};
use raftkv_raft::{Entry, EntryKind, Proposal, Stamp};
use serde::{Deserialize, Serialize};

/// Maximum number of records; older ones are dropped. Each record adds up to 20 bytes to every flush.
const MAX_RECORDS: usize = 1000;

/// Maximum size of an encoded [`Command::WallTime`]: its variant and a number.
const COMMAND_BYTES: usize = 11;

/// A log time with the wall-clock time recorded for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WallTime {
    /// Log time, in microseconds.
    pub log_time_us: u64,
    /// Wall-clock time, in microseconds since 1970.
    pub wall_us: u64,
}

impl WallTime {
    /// The entry that records this time.
    #[must_use]
    pub fn proposal(self) -> Proposal {
        Proposal {
            kind: EntryKind::Command,
            stamp: Stamp {
                log_time_us: self.log_time_us,
                ..Stamp::default()
            },
            payload: CheckedCommand::wall_time(self.wall_us).encoded().clone(),
        }
    }

    /// Wall-clock time recorded by `entry`.
    pub(crate) fn recorded_by(entry: &Entry) -> Option<u64> {
        let Stamp {
            session, sequence, ..
        } = entry.stamp;
        if entry.kind != EntryKind::Command || session != 0 || entry.payload.len() > COMMAND_BYTES {
            return None;
        }
        match decode_command(&entry.payload) {
            Ok(Command::WallTime { wall_us }) => Some(wall_us),
            _ => (sequence != 0).then_some(sequence),
        }
    }

    /// Wall-clock time at this log time or a later one, if no other record lies in between.
    #[must_use]
    pub fn wall_at(self, log_time_us: u64) -> u64 {
        self.wall_us
            .saturating_add(log_time_us.saturating_sub(self.log_time_us))
    }
}

/// All stored records, oldest first, with strictly ascending log times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WallClock(VecDeque<WallTime>);

/// The wall-clock time is before the first record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BeforeFirstRecord;

impl WallClock {
    pub(crate) fn restored(records: &[WallTime]) -> WallClock {
        WallClock(records.iter().copied().collect())
    }

    pub(crate) fn records(&self) -> Vec<WallTime> {
        self.0.iter().copied().collect()
    }

    /// Adds the record of `entry`, if it has one. `log_time_us` is the log time at which the entry was
    /// applied.
    pub(crate) fn applied(&mut self, entry: &Entry, log_time_us: u64) {
        let Some(wall_us) = WallTime::recorded_by(entry) else {
            return;
        };
        while self
            .0
            .pop_back_if(|last| last.log_time_us >= log_time_us)
            .is_some()
        {}
        if self.0.len() == MAX_RECORDS {
            self.0.pop_front();
        }
        self.0.push_back(WallTime { log_time_us, wall_us });
    }

    /// The newest record; `None` if there is none.
    #[must_use]
    pub fn newest(&self) -> Option<WallTime> {
        self.0.back().copied()
    }

    /// Returns whether there is a record with exactly this log time.
    pub fn has_record_at(&self, log_time_us: u64) -> bool {
        let found = self
            .0
            .binary_search_by_key(&log_time_us, |record| record.log_time_us);
        found.is_ok()
    }

    /// Returns whether a later state comes from another log (R109): its last record before `log_time_us`, the log time
    /// of this state, is another one. Either state may have dropped its older records.
    pub fn contradicts(&self, later: &[WallTime], log_time_us: u64) -> bool {
        let is_passed = |record: &&WallTime| record.log_time_us < log_time_us;
        let both = self.0.iter().rfind(is_passed).zip(later.iter().rfind(is_passed));
        both.is_some_and(|(own, theirs)| own != theirs)
    }

    /// The oldest record; `None` if there is none.
    #[must_use]
    pub fn oldest(&self) -> Option<WallTime> {
        self.0.front().copied()
    }

    /// Wall-clock time at a log time; `None` before the first record.
    #[must_use]
    pub fn wall_at(&self, log_time_us: u64) -> Option<u64> {
        let later = self.0.partition_point(|record| record.log_time_us <= log_time_us);
        Some(self.0[later.checked_sub(1)?].wall_at(log_time_us))
    }

    /// The last log time at which the wall clock was not after `wall_us`.
    ///
    /// # Errors
    /// If `wall_us` is before the first record.
    pub fn log_time_at(&self, wall_us: u64) -> Result<u64, BeforeFirstRecord> {
        let at = self.0.iter().rposition(|record| record.wall_us <= wall_us);
        let at = at.ok_or(BeforeFirstRecord)?;
        let record = self.0[at];
        let log_time_us = record.log_time_us.saturating_add(wall_us - record.wall_us);
        // The next record begins at a later wall-clock time.
        let end = self.0.get(at + 1).map_or(u64::MAX, |next| next.log_time_us - 1);
        Ok(log_time_us.min(end))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftkv_raft::{EntryId, Index, Term};

    use super::*;

    fn clock(records: &[(u64, u64)]) -> WallClock {
        let mut clock = WallClock::default();
        for (log_time_us, wall_us) in records.iter().copied() {
            let entry = Entry {
                id: EntryId {
                    term: Term(1),
                    index: Index::FIRST,
                },
                kind: EntryKind::Command,
                stamp: Stamp {
                    log_time_us,
                    sequence: wall_us,
                    ..Stamp::default()
                },
                payload: Bytes::new(),
                configuration: None,
            };
            clock.applied(&entry, log_time_us);
        }
        clock
    }

    #[test]
    fn an_outage_lies_between_two_records() {
        // No leader between 10,100 and 10,900.
        let clock = clock(&[(50, 10_050), (101, 10_900)]);
        let expected = [
            (10_049, Err(BeforeFirstRecord)),
            (10_050, Ok(50)),
            (10_090, Ok(90)),
            (10_100, Ok(100)),
            (10_500, Ok(100)),
            (10_899, Ok(100)),
            (10_900, Ok(101)),
            (11_000, Ok(201)),
        ];
        for (wall_us, log_time_us) in expected {
            assert_eq!(clock.log_time_at(wall_us), log_time_us, "at {wall_us}");
        }
        assert_eq!(clock.newest().unwrap().wall_at(201), 11_000);
        let times = [49, 100, 101].map(|log_time_us| clock.wall_at(log_time_us));
        assert_eq!(times, [None, Some(10_100), Some(10_900)]);
    }

    #[test]
    fn r109_only_a_record_within_the_own_times_proves_another_history() {
        let own = clock(&[(50, 10_050), (100, 20_000)]);
        let differs = |theirs| own.contradicts(&clock(theirs).records(), 200);
        assert!(differs(&[(50, 10_050), (70, 30_000), (300, 40_000)]));
        assert!(differs(&[(50, 10_050), (100, 30_000)]));
        assert!(differs(&[(100, 20_000), (199, 30_000)]));
        assert!(differs(&[(50, 10_050), (300, 40_000)]));
        assert!(!differs(&[(100, 20_000), (200, 30_000)]));
        assert!(!differs(&[(300, 40_000)]) && !differs(&[]));
        assert!(!clock(&[]).contradicts(&own.records(), 200));
    }

    #[test]
    fn a_clock_that_was_set_back_shows_some_times_twice_and_the_later_one_counts() {
        let clock = clock(&[(50, 10_050), (100, 10_020)]);
        assert_eq!(clock.log_time_at(10_060), Ok(140));
        assert_eq!(clock.log_time_at(10_010), Err(BeforeFirstRecord));
    }

    #[test]
    fn records_are_bounded() {
        let records: Vec<_> = (1..5_000).map(|at| (at * 10, at * 20)).collect();
        let clock = clock(&records);
        assert_eq!(clock.records().len(), MAX_RECORDS);
        assert_eq!(WallClock::restored(&clock.records()), clock);
    }
}

//! The free space of this node's disk, and the state that follows from it (R104).
//!
//! | state | when | the node |
//! |---|---|---|
//! | normal | The free space is above the reserve. After being low, it needs a quarter more. | does everything |
//! | low | It is below the reserve. | reports that, hands over its leadership, and releases the files that it can spare |
//! | full | It lacks an entry or a snapshot for want of space, or is at the floor. | also sends its clients away (`running/gatekeeper.rs`) |
//!
//! The *floor* is an eighth of the configured reserve, and at most 64 MiB. There, or after a flush has found the disk full, a
//! node stores no entry, and does not lead.
//!
//! Only a merge frees the space of deleted rows, so the reserve grows by what merges need. The floor does not, because a
//! merge may use that space.
//!
//! The state of one node decides nothing for the others. Their leader acts on the states of a majority (`voters.rs`).
//!
//! ```text
//! limits.rs   the most that memtables, before-images, deletes, history and stored answers may take
//! voters.rs   why a leader has no quorum with enough space
//! ```

mod limits;
mod voters;

use std::time::Duration;

use raftkv_raft::Time;
use raftkv_raft::simulation::planted;

use crate::io::measurement::Measurement;

pub(crate) use self::limits::{MIN_DELETED_BYTES, deleted_bytes};
pub(crate) use self::voters::{Lack, Voters};
use raftkv_log::disk::other_limit;

/// Free space on the disk of the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskStatistics {
    /// Result of the last measurement; `None` before the first one.
    pub free_bytes: Option<u64>,
    /// Free space below which puts are refused.
    pub reserve_bytes: u64,
    /// Whether puts are refused at present.
    pub is_low: bool,
}

/// Maximum number of bytes on disk for each written byte until the next measurement: in log, history event,
/// LSM store and before-image.
const WRITTEN_FOR_EACH: u64 = 4;

/// The floor is this fraction of the configured reserve.
const MIN_FREE_OF_RESERVE: u64 = 8;

/// The highest floor, which is that of the default reserve. An operator who reserves 100 GiB wants puts to stop early, and not
/// a cluster that stops with 12 GiB free.
const HIGHEST_MIN_FREE_BYTES: u64 = 64 << 20;

/// Longest pause of a flush that has found the disk full. Each attempt fills the disk for a moment.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The state of a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Normal,
    Low,
    Full,
}

/// All that decides the state.
#[derive(Clone, Copy, Debug)]
struct Facts {
    free_bytes: u64,
    /// The configured reserve.
    reserve_bytes: u64,
    /// Space that merges need beyond their part of the reserve.
    merge_bytes: u64,
    /// A flush has found the disk full, and has not ended since.
    has_failed_write: bool,
    /// The node has cut an append for want of space, and still lacks that entry.
    lacks_entry: bool,
    /// The snapshot that it needs did not fit.
    lacks_snapshot: bool,
}

impl Facts {
    fn min_free_bytes(&self) -> u64 {
        HIGHEST_MIN_FREE_BYTES.min(self.reserve_bytes / MIN_FREE_OF_RESERVE)
    }

    fn is_at_min_free(&self) -> bool {
        self.has_failed_write || self.free_bytes < self.min_free_bytes()
    }

    /// The free space that a node needs to be normal. Without the margin after being low, each new file would change its state.
    fn needed_bytes(&self, previous: State) -> u64 {
        let margin = match previous {
            State::Normal => 0,
            State::Low | State::Full => self.reserve_bytes / 4,
        };
        self.merge_bytes + self.reserve_bytes + margin
    }

    /// Decides the state. A follower with enough space can cut an append too, when a burst overtakes its measurements. It
    /// continues a second later, so that alone does not make it full.
    fn state(&self, previous: State) -> State {
        let is_low = self.free_bytes < self.needed_bytes(previous);
        if self.is_at_min_free() || self.lacks_snapshot || (is_low && self.lacks_entry) {
            State::Full
        } else if is_low {
            State::Low
        } else {
            State::Normal
        }
    }
}

/// A flush that has found the disk full.
#[derive(Clone, Copy, Debug)]
struct Postponed {
    /// Time of its first failure.
    since: Time,
    /// Time of its next attempt, unless space appears; `None`: that attempt has begun.
    until: Option<Time>,
    /// The free space before its last attempt.
    free_bytes: u64,
}

/// Whether a put fits on the leader's own disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    Yes,
    /// Not beside the puts since the last measurement, which may have taken less than they count.
    Later,
    /// Not even alone.
    No,
}

/// Free space and reserve.
#[derive(Clone, Debug)]
pub(crate) struct Space {
    state: State,
    facts: Facts,
    is_measured: bool,
    volume_bytes: u64,
    /// Maximum space that the puts accepted since the last measurement may have used.
    spent_bytes: u64,
    /// Like `spent_bytes`, for the entries of a leader that this node has stored.
    appended_bytes: u64,
    /// Space for recent deletes of ranges. They take it only with their flush, so each measurement forgets half of it.
    deleting_bytes: u64,
    postponed: Option<Postponed>,
    pub(crate) voters: Voters,
}

impl Space {
    /// Creates the state before the first measurement.
    pub(crate) fn new(reserve_bytes: u64) -> Space {
        Space {
            state: State::Normal,
            facts: Facts {
                free_bytes: u64::MAX,
                reserve_bytes,
                merge_bytes: 0,
                has_failed_write: false,
                lacks_entry: false,
                lacks_snapshot: false,
            },
            is_measured: false,
            volume_bytes: u64::MAX,
            spent_bytes: 0,
            appended_bytes: 0,
            deleting_bytes: 0,
            postponed: None,
            voters: Voters::default(),
        }
    }

    fn update(&mut self, change: impl FnOnce(&mut Facts)) {
        change(&mut self.facts);
        self.state = self.facts.state(self.state);
    }

    /// Stores a measurement. It ends the pause of a flush if that is over, or if a quarter more space is free.
    pub(crate) fn measured(&mut self, now: Time, measurement: Measurement) {
        let Measurement {
            free_bytes,
            volume_bytes,
            merge_bytes,
        } = measurement;
        planted!("returned_space_unnoticed" => let free_bytes = free_bytes.min(self.facts.free_bytes));
        (self.is_measured, self.volume_bytes) = (true, volume_bytes);
        (self.spent_bytes, self.appended_bytes) = (0, 0);
        self.deleting_bytes /= 2;
        if let Some(postponed) = &mut self.postponed {
            let has_grown = free_bytes - free_bytes / 5 > postponed.free_bytes;
            postponed.until.take_if(|until| has_grown || *until <= now);
        }
        self.update(|facts| {
            facts.free_bytes = free_bytes;
            facts.merge_bytes = match facts.reserve_bytes {
                0 => 0,
                reserve_bytes => merge_bytes.saturating_sub(reserve_bytes / 8),
            };
        });
    }

    /// Notes whether the node lacks an entry, or a snapshot, for want of space.
    pub(crate) fn set_lacking(&mut self, entry: bool, snapshot: bool) {
        self.update(|facts| (facts.lacks_entry, facts.lacks_snapshot) = (entry, snapshot));
    }

    pub(crate) fn is_measured(&self) -> bool {
        self.is_measured
    }

    /// Returns whether the node is low or full.
    pub(crate) fn is_low(&self) -> bool {
        self.state != State::Normal
    }

    pub(crate) fn is_full(&self) -> bool {
        self.state == State::Full
    }

    /// Returns whether the node must neither store entries nor lead.
    pub(crate) fn is_at_min_free(&self) -> bool {
        self.facts.is_at_min_free()
    }

    /// Free space from which a low node is normal again.
    pub(crate) fn enough_bytes(&self) -> u64 {
        self.facts.needed_bytes(State::Low)
    }

    /// The free space that merges do not need.
    fn spare_bytes(&self) -> u64 {
        self.facts.free_bytes.saturating_sub(self.facts.merge_bytes)
    }

    pub(crate) fn statistics(&self) -> DiskStatistics {
        DiskStatistics {
            free_bytes: Some(self.facts.free_bytes).filter(|bytes| *bytes != u64::MAX),
            reserve_bytes: self.facts.needed_bytes(State::Normal),
            is_low: self.is_low(),
        }
    }

    /// Notes that a step of the flush has found the disk full. The pause grows with the time for which it has waited.
    pub(crate) fn postpone_flush(&mut self, now: Time) {
        let since = self.postponed.map_or(now, |postponed| postponed.since);
        self.postponed = Some(Postponed {
            since,
            until: Some(now.after(now.since(since).min(LONGEST_PAUSE))),
            free_bytes: self.facts.free_bytes,
        });
        self.update(|facts| facts.has_failed_write = true);
    }

    /// Returns whether the next step of a flush may begin.
    pub(crate) fn may_flush(&self) -> bool {
        self.postponed.is_none_or(|postponed| postponed.until.is_none())
    }

    /// Returns whether a flush has found the disk full, and has not ended since.
    pub(crate) fn flush_waits(&self) -> bool {
        self.postponed.is_some()
    }

    /// Notes that the flush is complete, or not needed any more.
    pub(crate) fn end_flush(&mut self) {
        self.postponed = None;
        self.update(|facts| facts.has_failed_write = false);
    }

    /// Decides whether a put of this size fits, and counts it if so: between two measurements a fast disk can take more
    /// than the reserve.
    ///
    /// The first put after a measurement may reach into the reserve. Otherwise a node with 1 MiB beyond its reserve would refuse
    /// each put of 1 MiB for ever, and never become low, so that nothing would give way.
    pub(crate) fn take(&mut self, bytes: u64) -> Fit {
        let (reserve_bytes, bytes) = (self.facts.reserve_bytes, bytes.saturating_mul(WRITTEN_FOR_EACH));
        if reserve_bytes > 0 {
            let left_bytes = self.spare_bytes().saturating_sub(bytes);
            if left_bytes < reserve_bytes / 2 {
                return Fit::No;
            }
            if self.spent_bytes > 0 && left_bytes.saturating_sub(self.spent_bytes) < reserve_bytes {
                return Fit::Later;
            }
        }
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        Fit::Yes
    }

    /// Returns whether entries of this size leave the fraction `1 / kept` of the reserve free.
    pub(crate) fn can_append(&self, bytes: u64, kept: u64) -> bool {
        let used = self.appended_bytes.saturating_add(bytes);
        let free_bytes = self
            .spare_bytes()
            .saturating_sub(used.saturating_mul(WRITTEN_FOR_EACH));
        free_bytes >= self.facts.reserve_bytes / kept
    }

    /// Counts entries of the leader until the next measurement.
    pub(crate) fn note_appended(&mut self, bytes: u64) {
        self.appended_bytes = self.appended_bytes.saturating_add(bytes);
    }

    /// The cause of a failed flush, if the free space was enough before that attempt, and still is.
    pub(crate) fn other_limit(&self) -> Option<String> {
        let free_bytes = self.facts.free_bytes.min(self.postponed?.free_bytes);
        other_limit(free_bytes).filter(|_| free_bytes >= self.facts.needed_bytes(State::Normal))
    }

    /// Describes the state for an operator; `None`: it is normal.
    pub(crate) fn explanation(&self) -> Option<String> {
        if let Some(cause) = self.other_limit() {
            return Some(format!(
                "{cause}. This node has stopped storing new entries, does not lead, and answers only stale \
                 reads. No acknowledged write is lost; the node keeps voting, and continues by itself"
            ));
        }
        let (free, enough) = (self.facts.free_bytes >> 20, self.enough_bytes().div_ceil(1 << 20));
        match self.state {
            State::Normal => None,
            State::Low => Some(format!(
                "its disk is nearly full: {free} MiB are free, and it needs {enough} MiB; free disk space or delete keys"
            )),
            State::Full if self.is_at_min_free() => Some(format!(
                "this node's disk is full: {free} MiB are free, so it has stopped storing new entries, \
                 does not lead, and answers only stale reads. No acknowledged write is lost. Free disk \
                 space or enlarge the volume; the node keeps voting, and continues by itself"
            )),
            State::Full => Some(format!(
                "this node's disk is full: {free} MiB are free, so it has stopped storing new entries, and \
                 answers only stale reads. No acknowledged write is lost. Free disk space or delete keys; \
                 the node keeps voting, and continues by itself"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn measure(space: &mut Space, free_bytes: u64) {
        space.measured(Time(0), Measurement::of_free(free_bytes));
    }

    #[test]
    fn a_measurement_lasts_longer_the_further_the_reserve_is() {
        const GIB: u64 = 1 << 30;
        let lasts = |free_bytes, merge_bytes| {
            let measurement = Measurement {
                merge_bytes,
                ..Measurement::of_free(free_bytes)
            };
            measurement.lasts(GIB).as_millis()
        };
        assert_eq!(
            [0, GIB, 3 * GIB, 5 * GIB].map(|free| lasts(free, 0)),
            [100, 100, 512, 1000]
        );
        assert_eq!(lasts(5 * GIB, 4 * GIB), 100);
    }

    #[test]
    fn a_node_is_low_below_the_reserve_and_full_below_an_eighth_of_it() {
        let mut space = Space::new(1000);
        assert_eq!(space.state, State::Normal);
        for (free_bytes, state) in [
            (1000, State::Normal),
            (999, State::Low),
            (125, State::Low),
            (124, State::Full),
            (1249, State::Low),
            (1250, State::Normal),
            (1000, State::Normal),
        ] {
            measure(&mut space, free_bytes);
            assert_eq!(space.state, state, "{free_bytes} bytes are free");
            assert_eq!(space.is_at_min_free(), state == State::Full);
        }
    }

    #[test]
    fn a_large_reserve_does_not_raise_the_floor() {
        let mut space = Space::new(100 << 30);
        for (free_bytes, state) in [(64 << 20, State::Low), ((64 << 20) - 1, State::Full)] {
            measure(&mut space, free_bytes);
            assert_eq!(space.state, state);
        }
    }

    #[test]
    fn a_missing_entry_makes_only_a_low_node_full_and_a_missing_snapshot_any() {
        let state = |free_bytes, entry, snapshot| {
            let mut space = Space::new(1000);
            measure(&mut space, free_bytes);
            space.set_lacking(entry, snapshot);
            assert!(!space.is_at_min_free());
            space.state
        };
        assert_eq!(state(5000, true, false), State::Normal);
        assert_eq!(state(999, true, false), State::Full);
        assert_eq!(state(5000, false, true), State::Full);
    }

    #[test]
    fn merges_raise_the_reserve_but_not_the_floor() {
        let mut space = Space::new(32 << 20);
        let mut with = |free_mib: u64, merge_mib: u64| {
            let measurement = Measurement {
                merge_bytes: merge_mib << 20,
                ..Measurement::of_free(free_mib << 20)
            };
            space.measured(Time(0), measurement);
            (space.state, space.statistics().reserve_bytes >> 20)
        };
        assert_eq!(with(100, 4), (State::Normal, 32));
        assert_eq!(with(100, 64), (State::Normal, 92));
        assert_eq!(with(100, 73), (State::Low, 101));
        assert_eq!(with(4, 73), (State::Low, 101));
    }

    #[test]
    fn a_flush_that_finds_the_disk_full_pauses_ever_longer_until_space_appears() {
        let at = |seconds| Time(0).after(Duration::from_secs(seconds));
        let mut space = Space::new(0);
        let mut attempts = Vec::new();
        for second in 0..100 {
            let free_bytes = if second < 97 { 1000 } else { 1300 };
            space.measured(at(second), Measurement::of_free(free_bytes));
            if space.may_flush() {
                attempts.push(second);
                space.postpone_flush(at(second));
            }
        }
        assert_eq!(attempts, [0, 1, 2, 4, 8, 16, 32, 62, 92, 97]);
        assert!(space.is_full() && space.is_at_min_free());
        space.end_flush();
        assert!(space.may_flush() && !space.is_low());
    }

    #[test]
    fn a_failed_flush_blames_other_limits_only_if_much_space_is_free() {
        let names_inodes = |before_mib: u64, after_mib: u64| {
            let mut space = Space::new(100 << 20);
            measure(&mut space, before_mib << 20);
            space.postpone_flush(Time(0));
            measure(&mut space, after_mib << 20);
            let explanation = space.explanation().expect("it is full");
            assert_ne!(
                explanation.contains("inodes"),
                explanation.contains("disk is full")
            );
            explanation.contains("inodes")
        };
        assert!(names_inodes(443, 443));
        assert!(!names_inodes(99, 99), "it is below the reserve");
        assert!(!names_inodes(443, 1), "another program has been fast");
        assert!(!names_inodes(1, 443), "space has just been freed");
    }

    #[test]
    fn puts_count_four_times_until_the_disk_is_measured_again() {
        let mut space = Space::new(1000);
        assert_eq!(space.take(1 << 40), Fit::Yes, "nothing is known yet");
        measure(&mut space, 1800);
        let fits = [150, 51, 50, 1].map(|bytes| space.take(bytes));
        assert_eq!(fits, [Fit::Yes, Fit::Later, Fit::Yes, Fit::Later]);
        assert!(!space.is_low(), "only a measurement decides");
    }

    #[test]
    fn the_first_put_after_a_measurement_may_take_half_of_the_reserve() {
        let mut space = Space::new(1000);
        measure(&mut space, 1000);
        let fits = [126, 125, 1].map(|bytes| space.take(bytes));
        assert_eq!(fits, [Fit::No, Fit::Yes, Fit::Later]);
    }
}

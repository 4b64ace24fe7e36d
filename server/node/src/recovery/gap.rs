//! The gap of revisions and ids between a cluster and its successor (R151).
//!
//! Suppose that a backup is restored on Monday, and the same one or an older one on Tuesday. Other systems remember
//! Monday's fencing tokens, but no backup knows of them. Only the clock can order the two clusters. So a restored
//! cluster begins at the number of microseconds since 1970, and falls behind that number from then on, because no
//! cluster makes a million revisions each second. Such revisions are exact in JSON until the year 2255.

use std::ops::Range;

use raftkv_protocol::ClusterId;
use raftkv_store::Checkpoint;

use super::Moment;

/// Minimum gap if it does not follow from the clock. It exceeds the length of any log that continued without this
/// node: at a million entries per second it lasts for twelve days.
pub(super) const SHORTEST_LEAP: u64 = 1_000_000_000_000;

/// Granularity of the gap of a recovery.
pub const LEAP_STEP: u64 = 1_000_000;

/// Number of different random gaps. The range of exact JSON numbers has space for over a thousand of them in sequence.
const LEAPS: u64 = 4_000_000;

/// The times that a right clock can show, in microseconds since 1970: from 2020 to 2096. The end is below
/// [`MAX_REPLAYED_REVISION`](raftkv_protocol::MAX_REPLAYED_REVISION).
const PLAUSIBLE_US: Range<u64> = 1_600_000_000_000_000..4_000_000_000_000_000;

/// The time by which the clocks of two machines can differ and still count as right, in microseconds.
const SKEW_US: u64 = 60_000_000;

/// Gap of revisions and ids in the restore or recovery that creates this cluster, if the clock is unusable.
#[must_use]
pub fn leap_into(cluster: ClusterId) -> u64 {
    SHORTEST_LEAP + cluster.0 % LEAPS * LEAP_STEP
}

/// The gap after `state`, with which the cluster `successor` begins.
pub(super) fn after(state: &Checkpoint, moment: Moment, successor: ClusterId) -> u64 {
    let to_clock = moment.now_us.and_then(|now_us| to_clock(state, now_us));
    let by_age = moment.now_us.and_then(|now_us| by_age(state, now_us));
    let long = by_age.unwrap_or(leap_into(successor));
    match to_clock {
        // A recovery also runs unattended, for etcd's `--force-new-cluster`. So its gap is long whatever the clock shows.
        Some(gap) if moment.is_recovery => long.max(gap - gap % LEAP_STEP),
        Some(gap) => gap,
        None => long,
    }
}

/// The gap up to the revision `now_us`. `None`: this clock or an earlier one is wrong, or recoveries have taken the
/// state beyond that revision.
fn to_clock(state: &Checkpoint, now_us: u64) -> Option<u64> {
    let last = state.wall_times.last();
    let state_us = last.map_or(0, |time| time.wall_at(state.log_time_us));
    let is_right = PLAUSIBLE_US.contains(&now_us) && state_us <= now_us + SKEW_US;
    (is_right && state.revision.0 < now_us).then(|| now_us - state.revision.0)
}

/// A long gap that grows by a million each second, so that it orders the successors of one state. `None`: the state
/// has no time, or the two clocks are too far apart to be right.
fn by_age(state: &Checkpoint, now_us: u64) -> Option<u64> {
    const MAX_AGE_US: u64 = 20 * 365 * 86_400 * 1_000_000;

    let leap = (now_us + 2 * SHORTEST_LEAP).checked_sub(state.wall_times.last()?.wall_us)?;
    (SHORTEST_LEAP..MAX_AGE_US)
        .contains(&leap)
        .then_some(leap - leap % LEAP_STEP)
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::Revision;

    use super::*;
    use raftkv_store::WallTime;
    use raftkv_store::snapshot::first_metadata;

    const NOON_US: u64 = 1_800_000_000_000_000;
    const HOUR_US: u64 = 3_600_000_000;

    fn state(revision: u64, wall_us: Option<u64>) -> Checkpoint {
        let log_time_us = 0;
        Checkpoint {
            revision: Revision(revision),
            wall_times: Vec::from_iter(wall_us.map(|wall_us| WallTime { log_time_us, wall_us })),
            ..first_metadata(bytes::Bytes::new())
        }
    }

    fn start(state: &Checkpoint, now_us: u64, moment: Moment) -> u64 {
        let now_us = Some(now_us);
        state.revision.0 + after(state, Moment { now_us, ..moment }, ClusterId(7))
    }

    fn restored(state: &Checkpoint, now_us: u64) -> u64 {
        start(state, now_us, Moment::default())
    }

    fn recovered(state: &Checkpoint, now_us: u64) -> u64 {
        let recovery = Moment {
            is_recovery: true,
            ..Moment::default()
        };
        start(state, now_us, recovery)
    }

    #[test]
    fn each_restore_begins_above_the_earlier_ones_whichever_backup_it_takes() {
        let (old, new) = (state(5, Some(NOON_US - HOUR_US)), state(9000, Some(NOON_US)));
        let first = restored(&new, NOON_US);
        let of_restored = state(first + 100, Some(NOON_US + HOUR_US));
        let later = [&of_restored, &old, &of_restored, &state(5, None), &new];
        let times_us = (NOON_US + HOUR_US..).step_by(1000);
        let mut starts = vec![first];
        starts.extend((later.into_iter().zip(times_us)).map(|(state, now_us)| restored(state, now_us)));
        assert!(starts.is_sorted_by(|one, next| one + 100 < *next), "{starts:?}");
        assert!(recovered(&old, NOON_US + 2 * HOUR_US) > starts[5]);
        assert!(restored(&old, NOON_US + 3 * HOUR_US) > recovered(&new, NOON_US + 2 * HOUR_US));
    }

    #[test]
    fn a_wrong_clock_gives_a_long_gap_and_exact_json_numbers() {
        let ahead = state(NOON_US + 9 * HOUR_US, Some(NOON_US));
        let restored_before = state(NOON_US - 2 * HOUR_US, Some(NOON_US));
        for (state, now_us) in [
            (&state(5, None), 10),
            (&state(5, None), 1 << 54),
            (&state(5, Some(NOON_US)), 1 << 54),
            (&restored_before, NOON_US - HOUR_US),
            (&ahead, NOON_US + HOUR_US),
        ] {
            let allowed = state.revision.0 + SHORTEST_LEAP..1 << 53;
            assert!(
                allowed.contains(&restored(state, now_us)),
                "{state:?} at {now_us}"
            );
            assert!(
                allowed.contains(&recovered(state, now_us)),
                "{state:?} at {now_us}"
            );
        }
    }
}

//! Pace of reads. Between distant nodes, several batches are in flight, so that a read does not wait for the
//! round trip of the batch before it. Between near nodes that would only make the batches smaller.
//!
//! Safety depends on none of this (R72).

use std::time::Duration;

use crate::Time;
use crate::raft::Raft;
use crate::role::Role;

/// Number of batches in one round trip. A read waits for at most one such part before it leaves.
const BATCHES_PER_ROUND_TRIP: u32 = 8;

/// Least interval between overlapping batches, which limits their cost. Nodes with a shorter round trip are near.
const MIN_INTERVAL: Duration = Duration::from_millis(1);

/// Time for which the shortest round trip counts.
const MEMORY: Duration = Duration::from_secs(1);

/// The shortest recent time that a confirmation took. Load makes most round trips long, but only distance makes
/// all of them long.
#[derive(Debug, Default)]
pub(crate) struct Distance {
    /// The round trip, and the time at which it ended.
    shortest: Option<(Duration, Time)>,
}

impl Distance {
    pub(crate) fn measure(&mut self, sent: Time, now: Time) {
        let took = now.since(sent);
        let is_outdated = |(shortest, at)| took <= shortest || now.since(at) >= MEMORY;
        if self.shortest.is_none_or(is_outdated) {
            self.shortest = Some((took, now));
        }
    }

    /// Interval between overlapping batches; `None`: the nodes are near, or nothing was measured yet.
    pub(crate) fn interval(&self) -> Option<Duration> {
        let (shortest, _) = self.shortest?;
        (shortest >= MIN_INTERVAL).then(|| MIN_INTERVAL.max(shortest / BATCHES_PER_ROUND_TRIP))
    }
}

impl Raft {
    /// Time after a call of [`Raft::read`] from which another one is worth its messages, although the first has
    /// no outcome yet. `None`: outcomes come so soon that further reads should wait for them.
    #[must_use]
    pub fn read_interval(&self) -> Option<Duration> {
        match &self.role {
            Role::Leader(leader) => leader.read_interval(),
            Role::Follower(follower) => follower.read_interval(),
            Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_is_a_part_of_the_round_trip() {
        assert_eq!(Distance::default().interval(), None);
        for (round_trip_us, interval_us) in [(999, None), (2_000, Some(1_000)), (32_000, Some(4_000))] {
            let mut distance = Distance::default();
            distance.measure(Time(0), Time(round_trip_us));
            assert_eq!(distance.interval(), interval_us.map(Duration::from_micros));
        }
    }

    #[test]
    fn one_short_round_trip_in_a_second_shows_that_nodes_are_near() {
        let mut distance = Distance::default();
        distance.measure(Time(0), Time(200));
        distance.measure(Time(900_000), Time(932_000));
        assert_eq!(distance.interval(), None);
        distance.measure(Time(1_000_000), Time(1_032_000));
        assert_eq!(distance.interval(), Some(Duration::from_millis(4)));
        distance.measure(Time(1_040_000), Time(1_040_200));
        assert_eq!(distance.interval(), None);
    }
}

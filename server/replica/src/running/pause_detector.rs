//! Detects that this node's process was suspended or got no CPU. It could not hear the other nodes during that time, so their
//! silence proves nothing. Nor could it hear its clients, which may have given up their calls (R172).

use std::time::Duration;

use raftkv_raft::{Config, Time};

use crate::state::shared::SharedState;
use crate::writing::queue::Writes;

/// Time for reading what has arrived during a pause, in heartbeat intervals.
const READING: u32 = 2;

/// Time without an event after which the node wakes itself up, just to measure this. A follower hears its leader earlier.
fn look_interval(config: &Config) -> Duration {
    config.rest_interval() + config.heartbeat_interval
}

/// The last wakeup of a node, and its latest pause. Other threads can ask a copy, even if they wake before the node does.
#[derive(Clone, Copy, Debug)]
pub struct PauseDetector {
    looked: Time,
    /// A wakeup after this time ends a pause.
    overdue_at: Time,
    pause_began: Time,
    /// What has arrived during the pause is read by this time.
    read_by: Time,
}

impl PauseDetector {
    pub(super) fn starting(now: Time, config: &Config) -> PauseDetector {
        PauseDetector {
            looked: now,
            overdue_at: now.after(look_interval(config) + config.heartbeat_interval),
            pause_began: now,
            read_by: now,
        }
    }

    /// The time for which a request that is read at `now` may have waited because of a pause.
    #[must_use]
    pub fn unread_for(&self, now: Time) -> Duration {
        match (now > self.overdue_at, now < self.read_by) {
            (true, _) => now.since(self.looked),
            (false, true) => now.since(self.pause_began),
            (false, false) => Duration::ZERO,
        }
    }

    pub(super) fn next_look(self, config: &Config) -> Time {
        self.looked.after(look_interval(config))
    }

    /// Reports lost running time to consensus and to the writes. Called before anything else that happens at `now`.
    pub(super) fn look_around(&mut self, shared: &mut SharedState, writes: &mut Writes, now: Time) {
        if let Some(by) = self.look(now, &shared.config.raft) {
            shared.raft.overslept(by);
            writes.paused(self.read_by);
        }
    }

    /// Notes a wakeup. Returns for how long the process did not run although it wanted to, if that is more than a
    /// heartbeat interval.
    fn look(&mut self, now: Time, config: &Config) -> Option<Duration> {
        if now <= self.looked {
            return None;
        }
        let late = (now > self.overdue_at).then(|| now.since(self.next_look(config)));
        if late.is_some() {
            self.pause_began = self.looked;
            self.read_by = now.after(config.heartbeat_interval * READING);
        }
        self.looked = now;
        self.overdue_at = self.next_look(config).after(config.heartbeat_interval);
        late
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> Config {
        Config {
            election_timeout: Duration::from_secs(1),
            ..Config::default()
        }
    }

    #[test]
    fn a_pause_shows_before_and_shortly_after_the_node_has_noticed_it() {
        let mut detector = PauseDetector::starting(Time(0), &config());
        let unread_ms =
            |detector: PauseDetector, millis: u64| detector.unread_for(Time(millis * 1000)).as_millis();
        assert_eq!([200, 1000].map(|millis| unread_ms(detector, millis)), [0, 1000]);
        detector.look(Time(1_000_000), &config());
        assert_eq!([1050, 1100].map(|millis| unread_ms(detector, millis)), [1050, 0]);
    }

    #[test]
    fn late_is_who_did_not_run_when_he_wanted_to() {
        let config = config();
        let mut pause_detector = PauseDetector::starting(Time(0), &config);
        let mut look = |millis: u64| {
            let by = pause_detector.look(Time(millis * 1000), &config);
            by.map(|by| by.as_millis())
        };
        assert_eq!(look(150), None);
        assert_eq!(look(350), None, "a little late is nothing");
        assert_eq!(look(750), Some(250));
        assert_eq!(look(750), None);
        assert_eq!(pause_detector.next_look(&config), Time(900_000));
    }
}

//! Detects that this node's process was suspended or got no CPU. It could not hear the other nodes during
//! that time, so their silence proves nothing.

use std::time::Duration;

use raftkv_raft::{Config, Time};

use crate::replica::shared::core::Core;

/// Time without an event after which the node wakes itself up, just to measure this. A follower hears its leader earlier.
fn look_interval(config: &Config) -> Duration {
    config.rest_interval() + config.heartbeat_interval
}

/// Time of the last wakeup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PauseDetector {
    looked: Time,
}

impl PauseDetector {
    pub(crate) fn starting(now: Time) -> PauseDetector {
        PauseDetector { looked: now }
    }

    pub(crate) fn next_look(self, config: &Config) -> Time {
        self.looked.after(look_interval(config))
    }

    /// Reports lost running time to consensus. Called before anything else that happens at `now`.
    pub(crate) fn look_around(&mut self, core: &mut Core, now: Time) {
        if let Some(by) = self.look(now, &core.config.raft) {
            core.raft.overslept(by);
        }
    }

    /// Notes a wakeup. Returns for how long the process did not run although it wanted to, if that is more than a
    /// heartbeat interval.
    fn look(&mut self, now: Time, config: &Config) -> Option<Duration> {
        let late = now.since(self.next_look(config));
        self.looked = self.looked.max(now);
        (late > config.heartbeat_interval).then_some(late)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_is_who_did_not_run_when_he_wanted_to() {
        let config = Config {
            election_timeout: Duration::from_secs(1),
            ..Config::default()
        };
        let mut pause_detector = PauseDetector::starting(Time(0));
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

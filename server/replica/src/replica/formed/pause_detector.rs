//! Detects that this node's process was suspended or got no CPU. It could not hear the other nodes during
//! that time, so their silence proves nothing.

use std::time::Duration;

use raftkv_raft::Time;

use crate::replica::shared::core::Core;

/// Number of heartbeat intervals without an event after which the node wakes itself up, just to measure this.
const LOOK_AFTER: u32 = 2;

/// Number of heartbeat intervals without a wakeup that prove that the process did not run.
const OVERSLEPT_AFTER: u32 = 3;

/// Time of the last wakeup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PauseDetector {
    looked: Time,
}

impl PauseDetector {
    pub(crate) fn starting(now: Time) -> PauseDetector {
        PauseDetector { looked: now }
    }

    pub(crate) fn next_look(self, heartbeat: Duration) -> Time {
        self.looked.after(heartbeat * LOOK_AFTER)
    }

    /// Reports lost running time to consensus. Called before anything else that happens at `now`.
    pub(crate) fn look_around(&mut self, core: &mut Core, now: Time) {
        if let Some(by) = self.look(now, core.config.raft.heartbeat_interval) {
            core.raft.overslept(by);
        }
    }

    /// Notes a wakeup. Returns for how long the process did not run although it wanted to.
    fn look(&mut self, now: Time, heartbeat: Duration) -> Option<Duration> {
        let passed = now.since(self.looked);
        self.looked = self.looked.max(now);
        (passed > heartbeat * OVERSLEPT_AFTER).then(|| passed - heartbeat * LOOK_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_is_who_did_not_run_when_he_wanted_to() {
        const HEARTBEAT: Duration = Duration::from_millis(50);
        let mut pause_detector = PauseDetector::starting(Time(0));
        let mut look = |millis: u64| {
            let by = pause_detector.look(Time(millis * 1000), HEARTBEAT);
            by.map(|by| by.as_millis())
        };
        assert_eq!(look(100), None);
        assert_eq!(look(250), None, "a little late is nothing");
        assert_eq!(look(750), Some(400));
        assert_eq!(look(750), None);
        assert_eq!(pause_detector.next_look(HEARTBEAT), Time(850_000));
    }
}

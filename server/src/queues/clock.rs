//! Clocks for the deterministic modules.

use std::time::{Duration, Instant, SystemTime};

use raftkv_raft::Time;

use crate::system;

/// Monotonic clock in microseconds since the start of the server. It also counts the time while the machine
/// sleeps, because a leader must not rely on a lease that has expired meanwhile.
///
/// The timers of the runtime use [`Instant`], which stops while the machine sleeps. So a timer set before
/// fires late, by its remaining time at most, and the event loop then reads this clock again. Neither clock
/// counts the time while a virtual machine is paused or migrated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin: Reading,
}

/// Both clocks at one moment.
#[derive(Clone, Copy, Debug)]
struct Reading {
    /// Time since boot, including sleep.
    since_boot: Duration,
    /// Time on the clock of the timers.
    instant: Instant,
}

/// Minimum difference that counts as sleep. Smaller ones are the time between the readings of the two clocks.
const MIN_SLEEP: Duration = Duration::from_millis(1);

impl Reading {
    fn now() -> Reading {
        Reading {
            since_boot: system::time_since_boot(),
            instant: Instant::now(),
        }
    }
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock {
            origin: Reading::now(),
        }
    }

    pub(crate) fn now(self) -> Time {
        self.time_at(Reading::now())
    }

    /// Converts `time` to the clock of the runtime; [`Time::NEVER`] becomes a time in the far future.
    pub(crate) fn instant(self, time: Time) -> tokio::time::Instant {
        tokio::time::Instant::from_std(self.instant_at(Reading::now(), time))
    }

    fn time_at(self, now: Reading) -> Time {
        Time::default().after(now.since_boot.saturating_sub(self.origin.since_boot))
    }

    fn instant_at(self, now: Reading, time: Time) -> Instant {
        const FAR: Duration = Duration::from_secs(365 * 86_400);
        let awake = now.instant.saturating_duration_since(self.origin.instant);
        let slept = self.time_at(now).since(Time::default().after(awake));
        let slept = if slept < MIN_SLEEP { Duration::ZERO } else { slept };
        let since_origin = time.since(Time::default()).saturating_sub(slept);
        self.origin.instant + since_origin.min(awake + FAR)
    }
}

/// Detects changes of the machine's wall clock, which it reads at most once a second.
#[derive(Debug, Default)]
pub(crate) struct WallClock {
    looked_at: Option<Time>,
    answered_us: Option<u64>,
}

const BETWEEN_LOOKS: Duration = Duration::from_secs(1);
/// Minimum change to report; clocks are adjusted a little all the time.
const MIN_CHANGE_US: u64 = 10_000;

impl WallClock {
    /// Time of day at which the [`Clock`] started, in microseconds since 1970, if it differs from the last
    /// reported value. `now` is the time of the [`Clock`].
    pub(crate) fn changed(&mut self, now: Time) -> Option<u64> {
        if self.looked_at.is_some_and(|at| now.since(at) < BETWEEN_LOOKS) {
            return None;
        }
        self.looked_at = Some(now);
        let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).ok()?;
        self.compare(u64::try_from(since_1970.as_micros()).ok()?.checked_sub(now.0)?)
    }

    fn compare(&mut self, origin_us: u64) -> Option<u64> {
        if self
            .answered_us
            .is_some_and(|answered| answered.abs_diff(origin_us) < MIN_CHANGE_US)
        {
            return None;
        }
        self.answered_us = Some(origin_us);
        self.answered_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_on_while_the_machine_sleeps_and_timers_are_set_by_it() {
        let clock = Clock::start();
        let (awake, asleep) = (Duration::from_secs(2), Duration::from_secs(3600));
        let woken = Reading {
            since_boot: clock.origin.since_boot + awake + asleep,
            instant: clock.origin.instant + awake,
        };
        let now = clock.time_at(woken);
        assert_eq!(now, Time::default().after(awake + asleep));
        let second = Duration::from_secs(1);
        assert_eq!(clock.instant_at(woken, now.after(second)), woken.instant + second);
        assert!(
            clock.instant_at(woken, Time::default()) <= woken.instant,
            "it is due"
        );
        assert!(clock.instant_at(woken, Time::NEVER) > woken.instant + second * 86_400);
    }

    #[test]
    fn the_time_of_day_is_answered_at_first_and_after_it_was_set() {
        let mut wall = WallClock::default();
        assert!(wall.changed(Time(5)).is_some());
        assert_eq!(wall.changed(Time(6)), None, "it is not looked at so soon");
        let first_us = wall.answered_us.expect("it was asked");
        assert_eq!(wall.compare(first_us + MIN_CHANGE_US / 2), None);
        assert_eq!(
            wall.compare(first_us - 3_600_000_000),
            Some(first_us - 3_600_000_000)
        );
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_clock_is_the_one_that_counts_sleep() {
        use rustix::time::{ClockId, clock_gettime};
        let read = || {
            let now = clock_gettime(ClockId::Boottime);
            Duration::new(now.tv_sec.unsigned_abs(), now.tv_nsec as u32)
        };
        let (before, origin, after) = (read(), Reading::now().since_boot, read());
        assert!((before..=after).contains(&origin));
    }

    /// On a machine that never slept, all monotonic clocks are equal. A time namespace adds an hour of sleep.
    #[test]
    fn the_clock_counts_sleep_on_a_machine_that_slept() {
        let after_sleep = || {
            let mut command = std::process::Command::new("unshare");
            command.args(["--map-root-user", "--time", "--boottime", "3600", "--fork"]);
            command
        };
        if !after_sleep()
            .arg("true")
            .status()
            .is_ok_and(|status| status.success())
        {
            raftkv_harness::skip("time namespaces are not available");
            return;
        }
        let tests = std::env::current_exe().expect("the program of the tests");
        let run = after_sleep()
            .arg(tests)
            .arg("the_clock_is_the_one_that_counts_sleep")
            .output();
        let printed = String::from_utf8(run.expect("it ran before").stdout).expect("text");
        assert!(printed.contains("ok. 1 passed"), "{printed}");
    }
}

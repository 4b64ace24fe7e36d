//! Delays trims of history while running watches still need the events.
//!
//! Even a watch that keeps up reads history, whenever a burst fills the queue of its connection. New requests
//! do not see the delay, because the node refuses them by the revision that the log has agreed on.

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_protocol::Revision;
use raftkv_raft::Time;

/// Maximum delay of a trim.
const GRACE: Duration = Duration::from_secs(5);

/// Minimum interval between checks, each of which visits all watches.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which a lack of disk space suspends the delay.
const HURRY: Duration = Duration::from_secs(1);

/// The trims that wait.
#[derive(Debug, Default)]
pub(super) struct DelayedTrims {
    /// The oldest revision to keep, and the end of the delay. Ascending.
    waiting: VecDeque<(Revision, Time)>,
    /// Revision of the last trim that was released.
    released: Revision,
    check_at: Time,
    /// Time until which no trim waits.
    hurried_until: Time,
}

impl DelayedTrims {
    pub(super) fn push(&mut self, now: Time, oldest_kept: Revision) {
        self.waiting.push_back((oldest_kept, now.after(GRACE)));
        if now < self.hurried_until {
            self.check_at = now;
        }
    }

    /// Suspends all delays for [`HURRY`]. Each measurement that finds too little space renews that.
    pub(super) fn hurry(&mut self, now: Time) {
        (self.check_at, self.hurried_until) = (now, now.after(HURRY));
    }

    /// Time for the next call of [`DelayedTrims::release`].
    pub(super) fn next_check(&self) -> Time {
        match self.waiting.is_empty() {
            true => Time::NEVER,
            false => self.check_at,
        }
    }

    /// Returns the newest trim that may run now. `oldest_needed` is the function of the hub with that name.
    pub(super) fn release(
        &mut self,
        now: Time,
        oldest_needed: impl FnOnce(Revision) -> Option<Revision>,
    ) -> Option<Revision> {
        if now < self.next_check() {
            return None;
        }
        self.check_at = now.after(CHECK_INTERVAL);
        let needed = oldest_needed(self.released).unwrap_or(Revision(u64::MAX));
        let count = self.waiting.partition_point(|(oldest_kept, until)| {
            *oldest_kept <= needed || *until <= now || now < self.hurried_until
        });
        self.released = self.waiting.drain(..count).next_back()?.0;
        Some(self.released)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_trim_waits_while_the_disk_lacks_space() {
        let mut trims = DelayedTrims::default();
        trims.hurry(Time(0));
        for (at, released) in [(Time(1), Some(Revision(10))), (Time(0).after(HURRY), None)] {
            trims.push(at, Revision(10));
            assert_eq!(trims.release(at, |_| Some(Revision(1))), released);
        }
    }

    #[test]
    fn a_trim_waits_for_watches_until_its_grace_ends() {
        let second = |count: u64| Time(count * 1_000_000);
        let mut trims = DelayedTrims::default();
        for (at, oldest_kept) in [(0, 10), (0, 20), (1, 30)] {
            trims.push(second(at), Revision(oldest_kept));
        }
        for (at, needed, expected) in [
            (1, Some(9), None),
            (2, Some(10), Some(10)),
            (4, Some(10), None),
            (5, Some(10), Some(20)),
            (6, None, Some(30)),
        ] {
            assert_eq!(
                trims.release(second(at), |_| needed.map(Revision)),
                expected.map(Revision)
            );
        }
        assert_eq!(trims.next_check(), Time::NEVER);
    }
}

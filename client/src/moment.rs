//! Time that keeps counting while the machine sleeps.

use std::time::{Duration, SystemTime};

use tokio::time::{Instant, sleep};

/// Timers stand still during a suspend, so a long wait looks at the clocks this often.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A point in time, by two clocks. The monotonic clock stops while a laptop or a virtual machine is suspended,
/// and the wall clock can be set back. Either would make a lease look younger than it is, so the greater age
/// counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    monotonic: Instant,
    wall: SystemTime,
}

impl Moment {
    pub(crate) fn now() -> Moment {
        Moment {
            monotonic: Instant::now(),
            wall: SystemTime::now(),
        }
    }

    /// Assumes that the machine has not slept since this instant.
    pub(crate) fn at(instant: std::time::Instant) -> Moment {
        let (monotonic, now) = (Instant::from_std(instant), SystemTime::now());
        Moment {
            monotonic,
            wall: now.checked_sub(monotonic.elapsed()).unwrap_or(now),
        }
    }

    pub(crate) fn instant(self) -> std::time::Instant {
        self.monotonic.into_std()
    }

    pub(crate) fn age(self) -> Duration {
        let by_wall = self.wall.elapsed().unwrap_or_default();
        self.monotonic.elapsed().max(by_wall)
    }

    /// Waits until the moment has this age.
    pub(crate) async fn reach(self, age: Duration) {
        while let Some(left) = age.checked_sub(self.age()).filter(|left| !left.is_zero()) {
            sleep(left.min(LOOK_EVERY)).await;
        }
    }
}

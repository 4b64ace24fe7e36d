//! Waits for conditions, never for a fixed time.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// Bounds of the interval between checks of a condition. Within them it is a tenth of the time waited so far, because
/// most checks are requests to servers.
const LOOK_EVERY: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(100));

/// Sufficient for one operation on any machine. A test that exceeds it has failed.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// Sufficient for many operations, or for a large transfer, on a busy machine. It only ends a test that hangs.
pub const LONG_PATIENCE: Duration = Duration::from_secs(300);

/// Time by which an event must have happened.
#[derive(Clone, Copy, Debug)]
pub struct Deadline(Instant);

impl Deadline {
    /// Returns the deadline after this duration.
    #[must_use]
    pub fn after(time: Duration) -> Deadline {
        Deadline(Instant::now() + time)
    }

    /// Returns the deadline after this number of seconds.
    #[must_use]
    pub fn seconds(seconds: u64) -> Deadline {
        Deadline::after(Duration::from_secs(seconds))
    }

    /// Returns whether the deadline has passed.
    #[must_use]
    pub fn has_passed(self) -> bool {
        Instant::now() >= self.0
    }

    /// Returns the remaining time.
    #[must_use]
    pub fn left(self) -> Duration {
        self.0.saturating_duration_since(Instant::now())
    }
}

/// Waits until `look` returns a value, and returns it. The error of `look` describes the current state.
///
/// # Panics
/// Panics if the deadline passes, with `what` and the last observed state.
#[track_caller]
pub fn wait_for<T, E: Display>(what: &str, deadline: Deadline, mut look: impl FnMut() -> Result<T, E>) -> T {
    let start = Instant::now();
    loop {
        match look() {
            Ok(value) => return value,
            Err(seen) if deadline.has_passed() => panic!("timed out waiting for {what}: {seen}"),
            Err(_) => std::thread::sleep((start.elapsed() / 10).clamp(LOOK_EVERY.0, LOOK_EVERY.1)),
        }
    }
}

/// Waits until a condition holds.
///
/// # Panics
/// Panics if it does not hold within [`PATIENCE`].
#[track_caller]
pub fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    wait_for(what, Deadline::after(PATIENCE), || {
        holds().then_some(()).ok_or("not yet")
    });
}

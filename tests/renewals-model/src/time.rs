//! The scale of time. The model keeps the order of the real durations, and not their ratios.

/// A real time, a log time or a duration.
pub(crate) type Time = i8;

/// The time by which a record of the wall-clock time advances log time. All records of a run add up to less than
/// [`INTERVAL`].
pub(crate) const MICROSECOND: Time = 1;

/// The time for which promises gather for one entry. It stands for 20 ms.
pub(crate) const INTERVAL: Time = 5;

/// The time that passes in one action. It exceeds [`INTERVAL`], so each wait with a gathered promise is a pause of the
/// leader.
pub(crate) const STEP: Time = 10;

/// The largest log time between a promise and the previous renewal. It stands for a minute.
pub(crate) const REACH: Time = 2 * STEP;

/// A clock for log time. It runs at the rate of real time, so only its distance from that is state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Clock {
    behind: Time,
}

impl Clock {
    /// The clock that shows `log_time` at the real time `now`.
    pub(crate) fn showing(log_time: Time, now: Time) -> Clock {
        Clock {
            behind: now - log_time,
        }
    }

    pub(crate) fn read(self, now: Time) -> Time {
        now - self.behind
    }
}

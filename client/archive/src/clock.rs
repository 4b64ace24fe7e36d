//! Follows the clocks of the leaders through the segments of an archive.
//!
//! Each revision and each sample is a reading of two clocks: the time of day, and the log time, which nobody can set.
//! Their difference grows while there is no leader, and when a clock is set forward; an archive cannot tell these two
//! apart. It shrinks only in a [`Setback`]. Times ascend between two setbacks, so the archiver records each one, and
//! readers can still use binary searches.

use std::fmt;

use raftkv_protocol::archive::Moment;
use raftkv_protocol::{Revision, format_utc};
use serde::{Deserialize, Serialize};

use super::format::{Header, Segment};

/// Largest change of the difference of the two clocks that is no jump, in microseconds. Leaders record no smaller one.
const TOLERANCE_US: u64 = 100_000;
/// The same for a reading without a log time. A change can be stamped before a sample, and committed after it.
pub(crate) const ROUGH_TOLERANCE_US: u64 = 1_000_000;

/// The time of day at which the log time was 0, by this reading.
pub(crate) fn origin_us(moment: Moment) -> i128 {
    i128::from(moment.time_us) - i128::from(moment.log_time_us)
}

/// Returns whether a clock was set between two readings, or the cluster had no leader.
pub(crate) fn jumps(from: Moment, to: Moment) -> bool {
    origin_us(from).abs_diff(origin_us(to)) > TOLERANCE_US.into()
}

/// The time between two consecutive readings, in which no key has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Interval {
    /// The number of the segment that has the second reading.
    pub(crate) segment: u64,
    /// The revision right before that reading.
    pub(crate) revision: Revision,
    pub(crate) from: Moment,
    pub(crate) to: Moment,
}

impl Interval {
    fn elapsed_us(&self) -> u64 {
        self.to.log_time_us.saturating_sub(self.from.log_time_us)
    }

    /// The start by the clock of the second reading, and the end by that of the first.
    fn extrapolated_us(&self) -> (u64, u64) {
        let start_us = self.to.time_us.saturating_sub(self.elapsed_us());
        (start_us, self.from.time_us.saturating_add(self.elapsed_us()))
    }

    fn jumps(&self) -> bool {
        jumps(self.from, self.to)
    }

    /// Returns whether the clock went from this time or an earlier one to a later one.
    pub(crate) fn crosses(&self, time_us: u64) -> bool {
        (self.from.time_us..self.to.time_us).contains(&time_us)
    }

    /// Returns whether the clock can have shown this time. The moment of a jump is unknown.
    pub(crate) fn shows(&self, time_us: u64) -> bool {
        let (start_us, end_us) = self.extrapolated_us();
        let by_each_clock = [self.from.time_us..end_us, start_us..self.to.time_us];
        match self.jumps() {
            true => by_each_clock.iter().any(|times| times.contains(&time_us)),
            false => self.crosses(time_us),
        }
    }

    pub(crate) fn setback(self) -> Option<Setback> {
        // All changes before the oldest time that a node knows get that time.
        let stands_still = self.from.time_us == self.to.time_us;
        (self.jumps() && origin_us(self.to) < origin_us(self.from) && !stands_still).then_some(Setback(self))
    }
}

/// An interval in which a clock was set back, or a leader with an earlier clock took over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setback(pub(crate) Interval);

impl Setback {
    /// The latest time that the clock can have shown before it was set.
    #[must_use]
    pub fn latest_us(&self) -> u64 {
        self.0.extrapolated_us().1
    }

    /// The first time that the clock has shown afterwards.
    #[must_use]
    pub fn next_us(&self) -> u64 {
        self.0.to.time_us
    }

    /// The last revision before the clock was set.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.0.revision
    }

    /// Returns whether the clock can have passed this time before it was set.
    pub(crate) fn follows(&self, time_us: u64) -> bool {
        time_us <= self.latest_us().saturating_add(ROUGH_TOLERANCE_US)
    }

    /// Returns whether the clock can have been set back across this time.
    pub(crate) fn covers(&self, time_us: u64) -> bool {
        self.0.extrapolated_us().0 <= time_us && self.follows(time_us)
    }
}

impl fmt::Display for Setback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to) = (format_utc(self.latest_us()), format_utc(self.0.to.time_us));
        write!(
            f,
            "went back from {from} to {to} after revision {}",
            self.0.revision
        )
    }
}

/// The readings of ascending segments.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock {
    header: Option<Header>,
    last: Option<Moment>,
    earliest_origin_us: Option<i128>,
}

impl Clock {
    /// Continues after a segment of which only the header is known.
    pub(crate) fn after(header: Option<Header>) -> Clock {
        Clock {
            header,
            ..Clock::default()
        }
    }

    pub(crate) fn last(&self) -> Option<Moment> {
        self.last
    }

    /// Returns whether no changes are missing between the last segment and this one.
    pub(crate) fn leads_to(&self, next: &Header) -> bool {
        self.header
            .is_none_or(|last| (last.number + 1, last.span) == (next.number, next.span))
    }

    /// Takes the next segment, and returns the intervals that end in it. The very first one is empty.
    pub(crate) fn take(&mut self, segment: &Segment) -> Vec<Interval> {
        let header = segment.header;
        // The first change of a revision decides for all: nodes can report different times for one revision.
        let revisions = segment
            .body
            .changes
            .chunk_by(|one, next| one.revision == next.revision);
        let changes = revisions.map(|all| (Revision(all[0].revision.0.saturating_sub(1)), all[0].moment));
        // The time of the header counts, which lacks the fraction of a millisecond.
        let sample = segment.body.sample.iter().map(|sample| {
            let fraction_us = sample.moment.time_us.saturating_sub(header.time_us);
            let (time_us, log_time_us) = (
                header.time_us,
                sample.moment.log_time_us.saturating_sub(fraction_us),
            );
            (header.through.revision, Moment { time_us, log_time_us })
        });
        let readings = changes.chain(sample);
        let intervals =
            Vec::from_iter(readings.map(|(revision, to)| self.advance(header.number, revision, to)));
        self.header = Some(header);
        intervals
    }

    fn advance(&mut self, segment: u64, revision: Revision, to: Moment) -> Interval {
        let by_header = self.header.map(|header| header.time_us);
        let by_header = by_header.filter(|time_us| time_us.saturating_sub(to.time_us) > ROUGH_TOLERANCE_US);
        let from = self
            .last
            .or(by_header.map(|time_us| Moment { time_us, ..to }))
            .unwrap_or(to);
        let mut interval = Interval {
            segment,
            revision,
            from,
            to,
        };
        if !interval.jumps() && to.time_us < from.time_us {
            // The change was stamped before the sample, and committed after it.
            interval.to = from;
        }
        self.last = Some(interval.to);
        let earliest_us = self.earliest_origin_us.get_or_insert(origin_us(to));
        *earliest_us = origin_us(to).min(*earliest_us);
        interval
    }

    /// Returns whether the clock is past this time, and none of the `recorded` setbacks leads back to it.
    pub(crate) fn has_passed(&self, time_us: u64, recorded: &[Setback]) -> bool {
        self.header.is_some_and(|header| {
            let returns = |Setback(at): &Setback| at.segment > header.number && at.to.time_us <= time_us;
            header.time_us > time_us && !recorded.iter().any(returns)
        })
    }

    /// Returns whether the clock would be past this time without its jumps forward. A setback that an older archiver
    /// has not recorded can take them back.
    pub(crate) fn has_run_past(&self, time_us: u64) -> bool {
        let known = self.earliest_origin_us.zip(self.last);
        known.is_some_and(|(origin_us, last)| origin_us + i128::from(last.log_time_us) > time_us.into())
    }
}

//! The clocks of a run. A fault of a clock turns the checks of time off only while it lasts, and only in its direction.

use std::ops::RangeInclusive;

use crate::clock::TRUE_RATE_PPM;
use crate::queue::Micros;
use crate::schedule::{Action, LeaderFault, Scenario, Step};

type Span = RangeInclusive<Micros>;

/// Guarantees about time in this run.
#[derive(Clone, Debug)]
pub(crate) struct Timekeeping {
    /// Maximum deviation of any clock from true speed, outside of the spans.
    drift_ppm: u64,
    fast: Vec<Span>,
    slow: Vec<Span>,
    /// Maximum delay of an expiry after its deadline, under one leader that no fault affects.
    pub(super) ends_within_us: Option<Micros>,
}

impl Timekeeping {
    pub(crate) fn of(Scenario { plan, steps }: &Scenario) -> Timekeeping {
        let (mut fast, mut slow) = (Vec::new(), Vec::new());
        for Step { at_us, action } in steps {
            // A fault that outlasts the schedule can become permanent.
            let span = |for_us: Micros| match at_us + for_us {
                end if end < plan.length_us => *at_us..=end,
                _ => *at_us..=Micros::MAX,
            };
            match *action {
                Action::ClockJump { .. } => fast.push(span(0)),
                Action::ClockRate { rate_ppm, for_us, .. } if rate_ppm > TRUE_RATE_PPM => {
                    fast.push(span(for_us))
                }
                Action::ClockRate { for_us, .. }
                | Action::Leader {
                    fault: LeaderFault::SlowClock,
                    for_us,
                } => {
                    slow.push(span(for_us));
                }
                _ => {}
            }
        }
        Timekeeping {
            drift_ppm: plan.clock_drift_ppm,
            fast,
            slow,
            // A leader sends a message every 500 ms at the latest. One of them may find no space in a queue.
            ends_within_us: (plan.kinds.is_empty() && !plan.busy).then_some(1_100_000),
        }
    }

    /// The error of an intact clock within this time.
    pub(super) fn drift_us(&self, duration_us: Micros) -> Micros {
        duration_us * self.drift_ppm / TRUE_RATE_PPM + 1
    }

    pub(super) fn may_be_fast(&self, from: Micros, to: Micros) -> bool {
        overlaps(&self.fast, from, to)
    }

    pub(super) fn may_be_slow(&self, from: Micros, to: Micros) -> bool {
        overlaps(&self.slow, from, to)
    }

    /// Returns whether no clock can have measured `ttl_us` between these times.
    pub(super) fn is_early(&self, from: Micros, to: Micros, ttl_us: Micros) -> bool {
        to + self.drift_us(ttl_us) < from + ttl_us && !self.may_be_fast(from, to)
    }
}

fn overlaps(spans: &[Span], from: Micros, to: Micros) -> bool {
    spans
        .iter()
        .any(|span| *span.start() <= to && from <= *span.end())
}

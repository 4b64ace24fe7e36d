//! Results of all rounds for one store and one cell.

use std::time::Duration;

use crate::recorder::percentile_us;
use crate::report::Report;

/// Minimum share of the due operations that must be answered for an open loop to count as keeping up.
const KEEPS_UP: f64 = 0.98;

/// Result of one measurement.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Load(LoadStatistics),
    /// Fail-over times, one per trial.
    Gaps(Vec<Duration>),
    Failed(String),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct LoadStatistics {
    pub(super) rate: f64,
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    /// CPU time of all server processes together, per operation.
    pub(super) server_cpu_us: f64,
    /// CPU time of the load generator, per operation.
    pub(super) client_cpu_us: f64,
    /// Number of failed operations.
    pub(super) failures: u64,
}

impl Outcome {
    pub(super) fn load(report: &Report) -> Outcome {
        let latencies = report.latencies();
        Outcome::Load(LoadStatistics {
            rate: report.operations_per_second(),
            p50_us: percentile_us(&latencies, 50.0),
            p99_us: percentile_us(&latencies, 99.0),
            server_cpu_us: report.server_cpu_us().unwrap_or_default(),
            client_cpu_us: report.client_cpu_us(),
            failures: report.recorder.failures(),
        })
    }
}

/// Results of all rounds of a cell; empty if the store does not support the cell.
#[derive(Clone, Debug, Default)]
pub(super) struct Statistics {
    rounds: Vec<Outcome>,
}

impl Statistics {
    pub(super) fn add(&mut self, outcome: Outcome) {
        self.rounds.push(outcome);
    }

    /// Returns the reason of a failed round, if there is one.
    pub(super) fn failure(&self) -> Option<&str> {
        self.rounds.iter().find_map(|outcome| match outcome {
            Outcome::Failed(why) => Some(why.as_str()),
            Outcome::Load(_) | Outcome::Gaps(_) => None,
        })
    }

    /// Returns the median of each number; failures are added up.
    pub(super) fn load(&self) -> Option<LoadStatistics> {
        let loads: Vec<LoadStatistics> = self
            .rounds
            .iter()
            .filter_map(|outcome| match outcome {
                Outcome::Load(statistics) => Some(*statistics),
                Outcome::Gaps(_) | Outcome::Failed(_) => None,
            })
            .collect();
        let of = |statistic: fn(&LoadStatistics) -> f64| median(loads.iter().map(statistic).collect());
        Some(LoadStatistics {
            rate: of(|statistics| statistics.rate)?,
            p50_us: of(|statistics| statistics.p50_us)?,
            p99_us: of(|statistics| statistics.p99_us)?,
            server_cpu_us: of(|statistics| statistics.server_cpu_us)?,
            client_cpu_us: of(|statistics| statistics.client_cpu_us)?,
            failures: loads.iter().map(|statistics| statistics.failures).sum(),
        })
    }

    /// Returns the median and the maximum of all fail-over times of all rounds, in milliseconds.
    pub(super) fn gap_ms(&self) -> Option<(f64, f64)> {
        let gaps: Vec<f64> = self
            .rounds
            .iter()
            .flat_map(|outcome| match outcome {
                Outcome::Gaps(gaps) => gaps.as_slice(),
                Outcome::Load(_) | Outcome::Failed(_) => &[],
            })
            .map(|gap| gap.as_secs_f64() * 1e3)
            .collect();
        let max = gaps.iter().copied().fold(0.0, f64::max);
        median(gaps).map(|median| (median, max))
    }
}

impl LoadStatistics {
    /// Reports whether the store answered the operations that were due.
    pub(super) fn keeps_up(&self, rate_due: f64) -> bool {
        self.rate >= rate_due * KEEPS_UP
    }
}

/// Returns the median. For an even count it is the lower of the two middle numbers,
/// so that it is a measured value.
fn median(mut numbers: Vec<f64>) -> Option<f64> {
    numbers.sort_by(f64::total_cmp);
    let middle = numbers.len().checked_sub(1)? / 2;
    numbers.get(middle).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_taken_statistic_by_statistic_and_failures_add_up() {
        let mut statistics = Statistics::default();
        assert_eq!(statistics.load(), None);
        for (rate, p50_us) in [(10.0, 3.0), (30.0, 1.0), (20.0, 2.0)] {
            statistics.add(Outcome::Load(LoadStatistics {
                rate,
                p50_us,
                p99_us: 9.0,
                server_cpu_us: 1.0,
                client_cpu_us: 1.0,
                failures: 2,
            }));
        }
        let medians = statistics.load().unwrap();
        assert_eq!((medians.rate, medians.p50_us, medians.failures), (20.0, 2.0, 6));
        assert!(medians.keeps_up(20.0) && !medians.keeps_up(25.0));
        assert_eq!(statistics.failure(), None);
        statistics.add(Outcome::Failed("gone".to_owned()));
        assert_eq!(statistics.failure(), Some("gone"));
    }

    #[test]
    fn gaps_of_all_rounds_are_one_sample() {
        let mut statistics = Statistics::default();
        let ms = Duration::from_millis;
        statistics.add(Outcome::Gaps(vec![ms(300), ms(100)]));
        statistics.add(Outcome::Gaps(vec![ms(200)]));
        assert_eq!(statistics.gap_ms(), Some((200.0, 300.0)));
    }
}

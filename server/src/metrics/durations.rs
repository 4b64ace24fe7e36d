//! Histograms of durations. One thread writes them without locks; a request for metrics copies them.

use std::time::Duration;

/// Upper bounds of the buckets, in microseconds; longer durations are counted in an additional bucket. A sync
/// takes tenths of a millisecond, a read from memory less, and no request waits longer than the last bound:
/// so each bound is about twice the one before.
pub(super) const BOUNDS_US: [u64; 17] = [
    50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000,
    2_000_000, 5_000_000, 10_000_000,
];

/// Histogram with the buckets of [`BOUNDS_US`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Durations {
    counts: [u64; BOUNDS_US.len() + 1],
    sum_us: u64,
}

impl Durations {
    /// Adds one duration.
    pub(crate) fn record(&mut self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.counts[BOUNDS_US.partition_point(|bound| *bound < us)] += 1;
        self.sum_us = self.sum_us.saturating_add(us);
    }

    /// Adds all durations of another histogram.
    pub(super) fn add(&mut self, other: &Durations) {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count += more;
        }
        self.sum_us = self.sum_us.saturating_add(other.sum_us);
    }

    /// Records a number of durations of zero.
    pub(super) fn record_instant(&mut self, count: u64) {
        self.counts[0] += count;
    }

    /// Number of recorded durations.
    #[must_use]
    pub(crate) fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Sum of the recorded durations.
    #[must_use]
    pub(crate) fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us)
    }

    /// Upper bound of each bucket in seconds, and the number of durations in that bucket alone.
    pub(super) fn buckets(&self) -> Vec<(f64, u64)> {
        let bounds = BOUNDS_US
            .iter()
            .map(|us| Duration::from_micros(*us).as_secs_f64());
        bounds
            .chain([f64::INFINITY])
            .zip(self.counts.iter().copied())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_is_the_last_of_its_bucket() {
        let mut durations = Durations::default();
        for us in [0, 50, 51, 10_000_000, 10_000_001, u64::MAX] {
            durations.record(Duration::from_micros(us));
        }
        let filled: Vec<_> = durations
            .buckets()
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .collect();
        assert_eq!(
            filled,
            [(0.000_05, 2), (0.000_1, 1), (10.0, 1), (f64::INFINITY, 2)]
        );
        assert_eq!(durations.count(), 6);
        assert_eq!(durations.sum(), Duration::from_micros(u64::MAX));
    }
}

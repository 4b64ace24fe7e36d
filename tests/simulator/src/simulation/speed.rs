//! Measurement of simulated time per CPU time.

use super::run::{Options, run};
use super::schedule::Scenario;

/// Speed of the simulator for a five-node cluster under load.
#[derive(Clone, Copy, Debug)]
pub struct Speed {
    /// Simulated time in seconds.
    pub simulated_seconds: f64,
    /// CPU time used, in seconds.
    pub cpu_seconds: f64,
    /// Simulated events per CPU second.
    pub events_per_second: f64,
    /// Answered operations per simulated second.
    pub operations_per_second: f64,
}

impl Speed {
    /// Returns the simulated hours per CPU minute.
    #[must_use]
    pub fn hours_per_minute(&self) -> f64 {
        (self.simulated_seconds / 3600.0) / (self.cpu_seconds / 60.0)
    }
}

/// Runs a healthy five-node cluster under a steady load for `simulated_seconds`.
///
/// # Errors
/// Returns the violations, if any: the speed of a failed run means nothing.
pub fn measure(simulated_seconds: u64) -> Result<Speed, Vec<super::Violation>> {
    let scenario = Scenario::healthy(7, simulated_seconds);
    let before = thread_cpu_seconds();
    let outcome = run(&scenario, Options::default());
    let cpu_seconds = thread_cpu_seconds() - before;
    if !outcome.violations.is_empty() {
        return Err(outcome.violations);
    }
    let simulated = outcome.statistics.simulated_us as f64 / 1e6;
    Ok(Speed {
        simulated_seconds: simulated,
        cpu_seconds,
        events_per_second: outcome.statistics.events as f64 / cpu_seconds,
        operations_per_second: outcome.statistics.answered as f64 / simulated,
    })
}

/// Returns the CPU time of this thread in seconds. If the system does not report it, elapsed time is used
/// instead.
#[must_use]
pub fn thread_cpu_seconds() -> f64 {
    use std::sync::LazyLock;
    use std::time::Instant;
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let reported = std::fs::read_to_string("/proc/thread-self/schedstat").ok();
    let nanoseconds = reported.and_then(|text| text.split_whitespace().next()?.parse::<f64>().ok());
    nanoseconds.map_or_else(|| START.elapsed().as_secs_f64(), |nanoseconds| nanoseconds / 1e9)
}

//! Runs of many seeds on many threads. The hooks of the code under test are thread-local, so runs do not
//! affect each other.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::end::End;
use super::run::{Options, Outcome, Statistics, run};
use super::schedule::Scenario;

/// Time after which a warning names work that still runs. That is no failure, because CI searches at idle priority.
const LONG_RUN: Duration = Duration::from_secs(300);

/// Result of a search.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// Number of runs.
    pub runs: u64,
    /// CPU time of all threads, in seconds.
    pub cpu_seconds: f64,
    /// Sums of the statistics of all runs.
    pub total: Statistics,
    /// Number of runs that have ended in each way, without those that have failed.
    pub ends: BTreeMap<End, u64>,
    /// Number of runs in which some node was not allowed to refuse its clients for a time.
    pub runs_with_service: u64,
    /// Number of runs that have reached each coverage mark.
    pub marks: BTreeMap<&'static str, u64>,
    /// Failing seeds with their outcomes, ascending.
    pub failures: Vec<(u64, Outcome)>,
}

/// Runs all seeds of `seeds` on `jobs` threads, until `max_failures` seeds have failed.
#[must_use]
pub fn search(seeds: Range<u64>, jobs: usize, max_failures: usize, mutant: Option<&'static str>) -> Found {
    let is_enough = |found: &Found| found.failures.len() >= max_failures;
    search_until(seeds, jobs, &is_enough, &|seed| run_seed(seed, mutant))
}

/// Calls `run` for all seeds on `jobs` threads, until `is_enough` accepts the result so far.
#[must_use]
pub fn search_until(
    seeds: Range<u64>,
    jobs: usize,
    is_enough: &(dyn Fn(&Found) -> bool + Sync),
    run: &(dyn Fn(u64) -> Outcome + Sync),
) -> Found {
    let found = Mutex::new(Found::default());
    let lock = || found.lock().unwrap_or_else(PoisonError::into_inner);
    let open = seeds.take_while(|_| !is_enough(&lock()));
    let name = |seed: &u64| format!("seed {seed}");
    in_parallel(open, jobs, name, |seed| {
        let before = thread_cpu_seconds();
        let outcome = run(seed);
        lock().add(seed, outcome, thread_cpu_seconds() - before);
    });
    let mut found = found.into_inner().unwrap_or_else(PoisonError::into_inner);
    found.failures.sort_by_key(|(seed, _)| *seed);
    found
}

/// Does the work, and calls `warn` on another thread if it still runs after `limit`.
fn warning_after<T>(limit: Duration, warn: impl FnOnce() + Send, work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let (_running, ended) = channel::<()>();
        scope.spawn(move || (ended.recv_timeout(limit) == Err(RecvTimeoutError::Timeout)).then(warn));
        work()
    })
}

/// Does the work for each item, on `jobs` threads. Each thread takes the next item when it is free.
/// A warning has the `name` of an item that takes very long.
pub fn in_parallel<T>(
    items: impl Iterator<Item = T> + Send,
    jobs: usize,
    name: impl Fn(&T) -> String + Sync,
    work: impl Fn(T) + Sync,
) {
    let work = |item| {
        let name = name(&item);
        let warn = || eprintln!("warning: {name} has run for {LONG_RUN:?}, and may hang");
        warning_after(LONG_RUN, warn, || work(item));
    };
    let items = Mutex::new(items.fuse());
    let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
    thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| std::iter::from_fn(next).for_each(work));
        }
    });
}

/// Returns the CPU time of this thread in seconds, or the elapsed time if the system does not report it.
#[must_use]
pub fn thread_cpu_seconds() -> f64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let reported = std::fs::read_to_string("/proc/thread-self/schedstat").ok();
    let nanoseconds = reported.and_then(|text| text.split_whitespace().next()?.parse::<f64>().ok());
    nanoseconds.map_or_else(|| START.elapsed().as_secs_f64(), |nanoseconds| nanoseconds / 1e9)
}

/// Runs the scenario of a seed.
#[must_use]
pub fn run_seed(seed: u64, mutant: Option<&'static str>) -> Outcome {
    run(&Scenario::from_seed(seed), Options::with(mutant))
}

impl Found {
    fn add(&mut self, seed: u64, outcome: Outcome, cpu_seconds: f64) {
        self.runs += 1;
        self.cpu_seconds += cpu_seconds;
        let (total, one) = (&mut self.total, &outcome.statistics);
        total.simulated_us += one.simulated_us;
        total.events += one.events;
        total.effects += one.effects;
        total.elections += one.elections;
        total.entries += one.entries;
        total.longest_gap_us = total.longest_gap_us.max(one.longest_gap_us);
        total.answered += one.answered;
        total.failed += one.failed;
        total.unknown += one.unknown;
        total.service.add(&one.service);
        self.runs_with_service += u64::from(one.service.established_us > 0);
        if let Some(end) = outcome.end {
            *self.ends.entry(end).or_default() += 1;
        }
        for mark in outcome.marks.keys() {
            *self.marks.entry(mark).or_default() += 1;
        }
        if !outcome.violations.is_empty() {
            self.failures.push((seed, outcome));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_work_that_still_runs_gets_a_warning() {
        let (warnings, warned) = channel();
        let warn = || warnings.send(()).unwrap();
        warning_after(LONG_RUN, warn, || ());
        assert!(warned.try_recv().is_err());
        assert_eq!(
            warning_after(Duration::ZERO, warn, || warned.recv_timeout(LONG_RUN)),
            Ok(())
        );
    }
}

//! Runs of many seeds on many threads. The hooks of the code under test are thread-local, so runs do not
//! affect each other.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

use super::founding::{self, run_founding};
use super::run::{Options, Outcome, Statistics, run};
use super::schedule::Scenario;
use super::speed::thread_cpu_seconds;

/// Result of a search.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// Number of runs.
    pub runs: u64,
    /// CPU time of all threads, in seconds.
    pub cpu_seconds: f64,
    /// Sums of the statistics of all runs.
    pub total: Statistics,
    /// Sums of the coverage marks of all runs.
    pub marks: BTreeMap<&'static str, u64>,
    /// Failing seeds with their outcomes, ascending.
    pub failures: Vec<(u64, Outcome)>,
}

/// Runs all seeds of `seeds` on `jobs` threads, until `most_failures` seeds have failed. Calls `progress`
/// after each run.
#[must_use]
pub fn search(
    seeds: Range<u64>,
    jobs: usize,
    most_failures: usize,
    mutant: Option<&'static str>,
    progress: &(dyn Fn(&Outcome) + Sync),
) -> Found {
    let is_enough = |found: &Found| found.failures.len() >= most_failures;
    search_until(seeds, jobs, &is_enough, mutant, progress)
}

/// Like [`search`], but ends when `is_enough` accepts the result so far.
#[must_use]
pub fn search_until(
    seeds: Range<u64>,
    jobs: usize,
    is_enough: &(dyn Fn(&Found) -> bool + Sync),
    mutant: Option<&'static str>,
    progress: &(dyn Fn(&Outcome) + Sync),
) -> Found {
    let next = AtomicU64::new(seeds.start);
    let found = Mutex::new(Found::default());
    thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                let cpu_before = thread_cpu_seconds();
                while !is_enough(&found.lock().unwrap_or_else(PoisonError::into_inner)) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        break;
                    }
                    let Some(outcome) = run_worlds(seed, mutant) else {
                        continue;
                    };
                    progress(&outcome);
                    found
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .add(seed, outcome);
                }
                let spent = thread_cpu_seconds() - cpu_before;
                found.lock().unwrap_or_else(PoisonError::into_inner).cpu_seconds += spent;
            });
        }
    });
    let mut found = found.into_inner().unwrap_or_else(PoisonError::into_inner);
    found.failures.sort_by_key(|(seed, _)| *seed);
    found
}

/// Runs the worlds of a seed in which the planted bug can show.
fn run_worlds(seed: u64, mutant: Option<&'static str>) -> Option<Outcome> {
    let founding = || run_founding(seed, Options { mutant, trace: None });
    if mutant.is_some_and(|name| founding::MUTANTS.contains(&name)) {
        return founding();
    }
    let mut outcome = run(&Scenario::from_seed(seed), Options { mutant, trace: None });
    if let Some(founding) = mutant.is_none().then(founding).flatten() {
        outcome.violations.extend(founding.violations);
        for (mark, count) in founding.marks {
            *outcome.marks.entry(mark).or_default() += count;
        }
    }
    Some(outcome)
}

impl Found {
    fn add(&mut self, seed: u64, outcome: Outcome) {
        self.runs += 1;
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
        total.quorums_lost += one.quorums_lost;
        for (mark, count) in &outcome.marks {
            *self.marks.entry(mark).or_default() += count;
        }
        if !outcome.violations.is_empty() {
            self.failures.push((seed, outcome));
        }
    }
}

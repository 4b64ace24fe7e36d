//! The names of all planted bugs, and a blind search that measures how often the usual runs find each.

use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use raftkv_raft::simulation as core;

use super::search::{in_parallel, run_worlds};
use super::speed::thread_cpu_seconds;

/// Returns name and description of all planted bugs.
#[must_use]
pub fn known() -> Vec<(&'static str, &'static str)> {
    let lists = [
        core::MUTANTS,
        raftkv_core::replica::MUTANTS,
        raftkv_core::log::simulation::MUTANTS,
        raftkv_core::store::base::MUTANTS,
        raftkv_core::store::history::simulation::MUTANTS,
        raftkv_core::watch::MUTANTS,
        raftkv_core::recovery::MUTANTS,
        raftkv_core::life::MUTANTS,
    ];
    lists.into_iter().flatten().copied().collect()
}

/// Returns the planted bug with this name.
///
/// # Errors
/// If there is none.
pub fn named(name: &str) -> Result<&'static str, String> {
    let found = known().into_iter().find(|(known, _)| *known == name);
    let missing = || format!("there is no planted bug {name}; tests/planted/bugs.txt lists all");
    found.map(|(name, _)| name).ok_or_else(missing)
}

/// The blind search for a bug ends when so many seeds have found it, which leaves the time to the rare ones.
const ENOUGH_FINDS: usize = 3;

/// State of the blind search for one planted bug.
#[derive(Clone, Debug, Default)]
pub struct Hunt {
    /// Name of the bug.
    pub name: &'static str,
    /// Number of seeds tried.
    pub runs: u64,
    /// CPU time used, in seconds.
    pub cpu_seconds: f64,
    /// The seeds that fail only with the bug, and their broken invariants.
    pub finds: Vec<(u64, &'static str)>,
    /// The seeds that also fail without it.
    pub faults: Vec<u64>,
}

/// Searches these seeds for each of the bugs in turn, until `is_over` or until all are found often enough.
#[must_use]
pub fn hunt(
    names: &[&'static str],
    seeds: Range<u64>,
    jobs: usize,
    is_over: &(dyn Fn() -> bool + Sync),
) -> Vec<Hunt> {
    let begin = |&name| Hunt {
        name,
        ..Hunt::default()
    };
    let hunts = Mutex::new(Vec::from_iter(names.iter().map(begin)));
    let lock = || hunts.lock().unwrap_or_else(PoisonError::into_inner);
    let turns = std::iter::from_fn(|| {
        let mut hunts = lock();
        let is_open = |hunt: &Hunt| hunt.finds.len() < ENOUGH_FINDS && seeds.start + hunt.runs < seeds.end;
        let open = hunts.iter_mut().enumerate().filter(|(_, hunt)| is_open(hunt));
        let (place, hunt) = open.min_by_key(|(_, hunt)| hunt.runs).filter(|_| !is_over())?;
        hunt.runs += 1;
        Some((place, seeds.start + hunt.runs - 1))
    });
    let name = |&(place, seed): &(usize, u64)| format!("seed {seed} with {}", names[place]);
    in_parallel(turns, jobs, name, |(place, seed)| {
        let before = thread_cpu_seconds();
        let broken = run_worlds(seed, Some(names[place])).broken();
        let is_fault = broken.is_some() && run_worlds(seed, None).broken().is_some();
        let hunt = &mut lock()[place];
        hunt.cpu_seconds += thread_cpu_seconds() - before;
        match is_fault {
            true => hunt.faults.push(seed),
            false => hunt.finds.extend(broken.map(|invariant| (seed, invariant))),
        }
    });
    hunts.into_inner().unwrap_or_else(PoisonError::into_inner)
}

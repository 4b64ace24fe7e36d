//! The names of all planted bugs, and a blind search that measures how soon the usual runs find each.

use super::search::run_seed;
use super::search::thread_cpu_seconds;

/// The bug that a line of `tests/planted/bugs.txt` describes; `None`: it is another kind of line.
pub(super) fn described_by(line: &str) -> Option<&str> {
    line.split(' ').next()?.strip_suffix(':')
}

/// Returns the names of all planted bugs.
pub fn known() -> impl Iterator<Item = &'static str> {
    include_str!("../../planted/bugs.txt")
        .lines()
        .filter_map(described_by)
}

/// Returns the planted bug with this name.
///
/// # Errors
/// If there is none.
pub fn named(name: &str) -> Result<&'static str, String> {
    let found = known().find(|known| *known == name);
    let missing = || format!("there is no planted bug {name}; tests/planted/bugs.txt lists all");
    found.ok_or_else(missing)
}

/// Result of the blind search for one bug.
#[derive(Clone, Copy, Debug)]
pub struct Hunt {
    /// CPU time until the first violation, or until the search gave up, in seconds.
    pub cpu_seconds: f64,
    /// The seed that failed, and its broken invariant.
    pub find: Option<(u64, &'static str)>,
}

/// Runs the usual seeds with a planted bug, until one fails or the CPU time is used up.
#[must_use]
pub fn hunt(name: &'static str, first_seed: u64, max_seconds: f64) -> Hunt {
    let start = thread_cpu_seconds();
    let used = || thread_cpu_seconds() - start;
    let mut seeds = (first_seed..).take_while(|_| used() < max_seconds);
    let find = seeds.find_map(|seed| Some((seed, run_seed(seed, Some(name)).broken()?)));
    Hunt {
        cpu_seconds: used().min(max_seconds),
        find,
    }
}

//! Two searches for violations, which drive the real core. Their oracles know no rule of quorums, so they do not
//! share a mistake with the code.
//!
//! ```text
//! member.rs      one node with its disk, and the promises of a single node
//! history.rs     the oracle: leaders, applied entries and reads
//! random.rs      the random search: an adversary's moves
//! cluster.rs     its nodes, clocks and links, and the oracle for leader leases
//! older_disks.rs nodes that return with an older copy of their disk
//! fork.rs        all nodes but one return with older copies
//! liveness.rs    the recovery at the end of a run, and three last faults
//! exhaustive.rs  the exhaustive search
//! scenarios.rs   its scenarios
//! strength.rs    tests that both searches find planted bugs
//! ```
//!
//! | variable | effect |
//! |---|---|
//! | `SEARCH_MINUTES=N` | both searches take this long; the exhaustive one adds its large scenarios |
//! | `SEARCH_FROM=N` | the random search starts at this seed |
//! | `SEED=N` | the random search runs only this seed, and prints each step |

mod cluster;
mod exhaustive;
mod fork;
mod history;
mod liveness;
mod member;
mod older_disks;
mod random;
mod scenarios;
#[cfg(all(feature = "simulation", debug_assertions))]
mod strength;

use std::panic::catch_unwind;
use std::time::{Duration, Instant};

use cluster::Totals;

/// Number of random runs without `SEARCH_MINUTES`.
const RUNS: u64 = 3_000;

/// Number of states at which the search of a scenario stops, because each one stays in memory.
const MAX_STATES: usize = 15_000_000;

fn variable(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    let number = value.parse();
    Some(number.unwrap_or_else(|_| panic!("{name} must be a number, but is {value:?}")))
}

fn long_search() -> Option<Duration> {
    variable("SEARCH_MINUTES").map(|minutes| Duration::from_secs(60 * minutes))
}

#[expect(clippy::disallowed_methods, reason = "the clock only ends a long search")]
fn timer(limit: Duration) -> impl Fn() -> bool {
    let start = Instant::now();
    move || start.elapsed() >= limit
}

#[test]
fn random_runs_are_safe_and_recover() {
    if let Some(seed) = variable("SEED") {
        println!("{:?}", random::run(seed, true));
        return;
    }
    let first = variable("SEARCH_FROM").unwrap_or(0);
    let timer = long_search().map(timer);
    let is_over = |seed: u64| timer.as_ref().map_or(seed == first + RUNS, |is_over| is_over());
    let (mut runs, mut totals) = (0, Totals::default());
    for seed in (first..).take_while(|seed| !is_over(*seed)) {
        let one = catch_unwind(|| random::run(seed, false));
        totals += one.unwrap_or_else(|_| panic!("SEED={seed} repeats this violation with a trace"));
        runs += 1;
    }
    println!("{runs} runs from seed {first}: {totals:?}");
    let counts = [
        totals.elections,
        totals.commits,
        totals.reads,
        totals.lease_checks,
    ];
    assert!(counts.iter().all(|count| *count > runs), "the runs do little");
}

#[test]
fn all_schedules_of_the_scenarios_are_safe() {
    for scenario in scenarios::SMALL {
        let explored = exhaustive::search(scenario, |states| states > MAX_STATES);
        println!("{}: {explored:?}", scenario.name);
        assert!(explored.is_complete && explored.states > 100, "{}", scenario.name);
    }
    let Some(limit) = long_search() else { return };
    for scenario in scenarios::LARGE {
        let is_over = timer(limit / scenarios::LARGE.len() as u32);
        let explored = exhaustive::search(scenario, |states| states > MAX_STATES || is_over());
        println!("{}: {explored:?}", scenario.name);
    }
}

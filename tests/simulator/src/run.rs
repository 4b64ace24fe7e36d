//! Execution of one scenario.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::Write;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use raftkv_raft::simulation::{set_buggify, set_mutant, take_marks};

use super::end::End;
use super::observer::Violation;
use super::random::{Stream, seed_of};
use super::schedule::Scenario;
use super::world::{ServiceCoverage, World};
use raftkv_linearizability::{StepLimit, check};

/// Interval, in seeds, at which the whole history is also passed to the general checker. That checker does
/// not use the positions of revisions in the log.
const GENERAL_CHECK_EVERY: u64 = 3;
/// Maximum number of clients, and of unknown outcomes, for the general checker. Above these it may not
/// finish.
const GENERAL_CHECK_CLIENTS: usize = 8;
const GENERAL_CHECK_UNKNOWN: u64 = 40;

/// Options of a run that are not part of its scenario.
#[derive(Default)]
pub struct Options {
    /// Planted bug that is enabled.
    pub mutant: Option<&'static str>,
    /// Destination of a readable trace.
    pub trace: Option<Box<dyn Write>>,
}

impl Options {
    /// Returns the options of a run with this planted bug, and without a trace.
    #[must_use]
    pub fn with(mutant: Option<&'static str>) -> Options {
        Options { mutant, trace: None }
    }
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Virtual time covered, in microseconds.
    pub simulated_us: u64,
    /// Number of simulated events.
    pub events: u64,
    /// Number of effects that the nodes requested.
    pub effects: u64,
    /// Number of effects within the range of the sweep.
    pub swept_effects: u64,
    /// Number of elections won.
    pub elections: u64,
    /// Number of committed entries.
    pub entries: u64,
    /// Longest time between two commits, in microseconds.
    pub longest_gap_us: u64,
    /// Number of operations answered.
    pub answered: u64,
    /// Number of operations that certainly had no effect.
    pub failed: u64,
    /// Number of operations whose outcome stayed unknown.
    pub unknown: u64,
    /// The part of the run in which nodes had to serve.
    pub service: ServiceCoverage,
}

/// Result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Hash of the trace. Equal runs have equal hashes (I22).
    pub trace_hash: u64,
    /// First broken invariants, in order. Empty if the run succeeded.
    pub violations: Vec<Violation>,
    /// The way in which the run has ended; `None`: with a violation.
    pub end: Option<End>,
    /// Number of occurrences of each coverage mark.
    pub marks: BTreeMap<&'static str, u64>,
    /// Statistics of the run.
    pub statistics: Statistics,
    /// Calls to each node's disk within the range of the sweep. Empty if the run belongs to no sweep.
    pub swept_disk_calls: Vec<u64>,
}

impl Outcome {
    /// Returns the invariant that broke first.
    #[must_use]
    pub fn broken(&self) -> Option<&'static str> {
        self.violations.first().map(|violation| violation.invariant)
    }
}

/// Runs a scenario to its end, or to the first violation.
#[must_use]
pub fn run(scenario: &Scenario, options: Options) -> Outcome {
    silence_panics();
    set_mutant(options.mutant);
    let buggify = scenario
        .plan
        .buggify
        .then(|| seed_of(scenario.plan.seed, Stream::Buggify, 0));
    set_buggify(buggify);
    drop(take_marks());
    let mut world = World::new(scenario.clone(), options.trace);
    IS_SIMULATING.set(true);
    let ended = panic::catch_unwind(AssertUnwindSafe(|| world.run()));
    IS_SIMULATING.set(false);
    if ended.is_err() {
        let message = LAST_PANIC.take();
        world.observer.violate("panic", None, message);
    } else if world.observer.violations().is_empty() && suits_general_check(scenario, &world) {
        check_history(&mut world);
    }
    set_mutant(None);
    set_buggify(None);
    outcome(&world)
}

/// Returns whether the general checker can check this history. Its search is exponential in the number of
/// concurrent operations. Histories with many clients and unknown outcomes are therefore checked only by the
/// order of the log, as every run is.
fn suits_general_check(scenario: &Scenario, world: &World) -> bool {
    scenario.plan.seed.is_multiple_of(GENERAL_CHECK_EVERY)
        // Acknowledged writes may be lost in a recovery.
        && !world.was_recovered()
        && scenario.plan.workload.clients <= GENERAL_CHECK_CLIENTS
        && world.operations().unknown <= GENERAL_CHECK_UNKNOWN
}

fn check_history(world: &mut World) {
    if let Err(error) = check(&world.history(), StepLimit::default()).into_result() {
        world.observer.violate("I16", None, error.to_string());
    }
}

fn outcome(world: &World) -> Outcome {
    let counts = world.operations();
    Outcome {
        trace_hash: world.trace.hash(),
        violations: world.observer.violations().to_vec(),
        end: world.observer.violations().is_empty().then(|| world.end()),
        marks: world.strikes.marks.clone(),
        swept_disk_calls: world.crossed().disk_calls.clone(),
        statistics: Statistics {
            simulated_us: world.now(),
            events: world.happened(),
            effects: world.effects_carried_out(),
            swept_effects: world.crossed().effects,
            elections: world.observer.elections(),
            entries: world.observer.decided_entries(),
            longest_gap_us: world.observer.longest_gap_us(),
            answered: counts.answered,
            failed: counts.failed,
            unknown: counts.unknown,
            service: world.service_coverage(),
        },
    }
}

thread_local! {
    static IS_SIMULATING: Cell<bool> = const { Cell::new(false) };
    static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Suppresses the output of panics in the system under test: each is a violation, and is reported with its
/// run. Panics of other threads are printed as usual.
fn silence_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if IS_SIMULATING.get() {
                LAST_PANIC.set(info.to_string().replace('\n', " "));
            } else {
                previous(info);
            }
        }));
    });
}

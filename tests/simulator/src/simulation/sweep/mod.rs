//! Does a cluster survive a crash at every single boundary of a scenario?
//!
//! A crash-point sweep runs a scripted scenario once to count its boundaries. It then runs the scenario twice
//! per boundary, with a process crash and with a power failure there. Boundaries are the effects of all
//! nodes, and every call to selected disks.
//!
//! ```text
//! writes.rs      bootstrap, writes and flushes
//! snapshots.rs   installation of a snapshot
//! membership.rs  changes of members
//! ```

mod membership;
mod snapshots;
mod writes;

use super::plan::{Boundary, CrashPoint, Ending, Plan, Swept};
use super::run::{Options, Outcome, run};
use super::schedule::{Action, Asked, NodeSet, Remains, Scenario, Step};

/// Time for which a killed process stays down, in microseconds.
const DOWN_US: u64 = 50_000;

/// Scripted scenario with the expectations of its sweep.
pub struct Sweep {
    /// Description of the scenario.
    pub name: &'static str,
    /// Scenario to run.
    pub scenario: Scenario,
    /// Nodes whose disk calls are boundaries, too.
    pub disks: &'static [usize],
    /// Marks that must occur in the run without a crash. They prove that the scenario matches its
    /// description.
    pub marks: &'static [&'static str],
    /// Planted bug that this sweep finds, and the scenario without a crash does not.
    pub finds: &'static str,
}

/// Number of boundaries in a completed sweep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Crossed {
    /// Number of effects with a crash, each tested twice.
    pub effects: u64,
    /// Number of disk calls with a crash, each tested twice.
    pub disk_calls: u64,
}

/// Failure that ended a sweep.
pub struct Failure {
    /// Scenario of the failing run.
    pub scenario: Scenario,
    /// Outcome of the failing run.
    pub outcome: Outcome,
    /// Description of the failure.
    pub what: String,
}

/// Returns all sweeps.
#[must_use]
pub fn all() -> Vec<Sweep> {
    [writes::sweeps(), snapshots::sweeps(), membership::sweeps()]
        .into_iter()
        .flatten()
        .collect()
}

impl Sweep {
    /// Crashes at every `stride`-th boundary, until the first failure.
    ///
    /// # Errors
    /// Returns the failing scenario and its outcome.
    pub fn run(&self, stride: usize, mutant: Option<&'static str>) -> Result<Crossed, Box<Failure>> {
        let whole = self.run_one(self.scenario.clone(), mutant)?;
        if let Some(mark) = self.marks.iter().find(|mark| !whole.marks.contains_key(*mark)) {
            let what = format!("does not match its description: {mark:?} never occurred");
            return Err(Box::new(Failure {
                scenario: self.scenario.clone(),
                outcome: whole,
                what,
            }));
        }
        let mut crossed = Crossed::default();
        // There are far fewer calls to a disk than effects, so a failure among them is found sooner.
        for &node in self.disks {
            for call in (1..=whole.swept_disk_calls[node]).step_by(stride) {
                self.crash_at(Boundary::DiskCall { node, call }, mutant)?;
                crossed.disk_calls += 1;
            }
        }
        for effect in (1..=whole.statistics.swept_effects).step_by(stride) {
            self.crash_at(Boundary::Effect(effect), mutant)?;
            crossed.effects += 1;
        }
        Ok(crossed)
    }

    fn crash_at(&self, at: Boundary, mutant: Option<&'static str>) -> Result<(), Box<Failure>> {
        for remains in [Remains::PageCache, Remains::Synced] {
            let mut crashing = self.scenario.clone();
            crashing.plan.crash_point = Some(CrashPoint {
                at,
                remains,
                down_us: DOWN_US,
            });
            self.run_one(crashing, mutant)?;
        }
        Ok(())
    }

    fn run_one(&self, scenario: Scenario, mutant: Option<&'static str>) -> Result<Outcome, Box<Failure>> {
        let outcome = run(&scenario, Options { mutant, trace: None });
        match outcome.violations.first() {
            None => Ok(outcome),
            Some(violation) => {
                let what = violation.to_string();
                Err(Box::new(Failure {
                    scenario,
                    outcome,
                    what,
                }))
            }
        }
    }
}

fn scripted_plan(nodes: usize, length_us: u64) -> Plan {
    let mut plan = Plan::healthy(1);
    plan.nodes = nodes;
    plan.length_us = length_us;
    plan.ending = Ending::Settled;
    plan.disk.segment_size_bytes = 4096;
    plan
}

/// Returns a plan that counts boundaries within this time range, and ends with these machines as voters.
fn swept_plan(nodes: usize, length_us: u64, (from_us, until_us): (u64, u64), voters: &[usize]) -> Plan {
    let mut plan = scripted_plan(nodes, length_us);
    plan.ending = Ending::Whole;
    plan.swept = Some(Swept {
        from_us,
        until_us,
        voters: NodeSet::of(voters),
    });
    plan
}

fn operations(from_us: u64, count: u64, nodes: usize) -> Vec<Step> {
    let kinds = [
        Asked::Put,
        Asked::Get,
        Asked::PutIf,
        Asked::Delete,
        Asked::PutTtl { ttl_ms: 100 },
        Asked::Put,
    ];
    (0..count)
        .map(|number| Step {
            at_us: from_us + number * 20_000,
            action: Action::Ask {
                client: number as usize % 3,
                asked: kinds[number as usize % kinds.len()],
                key: (number % 2) as u8,
                via: number as usize % nodes,
            },
        })
        .collect()
}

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
//! upgrades.rs    the raise of an old cluster version
//! ```

mod membership;
mod snapshots;
mod upgrades;
mod writes;

use std::sync::OnceLock;

use super::plan::{Boundary, CrashPoint, Ending, Plan, Swept};
use super::run::{Options, Outcome, run};
use super::schedule::{Action, Asked, NodeSet, Remains, Scenario, Step};
use super::search::in_parallel;

/// Time for which a killed process stays down, in microseconds.
const DOWN_US: u64 = 50_000;

/// Scripted scenario with the expectations of its sweep.
pub struct Sweep {
    /// Name of the sweep.
    pub name: &'static str,
    /// Description of the scenario.
    pub what: &'static str,
    /// Scenario to run.
    pub scenario: Scenario,
    /// Nodes whose disk calls are boundaries, too.
    pub disks: &'static [usize],
    /// Marks that must occur in the run without a crash. They prove that the scenario matches its
    /// description.
    pub marks: &'static [&'static str],
}

/// Failure that ended a sweep.
pub struct Failure {
    /// Scenario of the failing run.
    pub scenario: Scenario,
    /// Description of the failure.
    pub what: String,
}

/// Returns all sweeps.
#[must_use]
pub fn all() -> Vec<Sweep> {
    [
        writes::sweeps(),
        snapshots::sweeps(),
        membership::sweeps(),
        upgrades::sweeps(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Returns the sweep with this name.
#[must_use]
pub fn named(name: &str) -> Option<Sweep> {
    all().into_iter().find(|sweep| sweep.name == name)
}

/// A part of all crashes of a sweep.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// One in this many crashes is tested.
    pub stride: usize,
    /// Selects the part. All remainders of a division by `stride` together give all crashes.
    pub seed: u64,
}

impl Sweep {
    /// Tests a sample of the crashes on `jobs` threads, and returns their number.
    ///
    /// # Errors
    /// Returns the first failing scenario.
    pub fn run(
        &self,
        sample: Sample,
        jobs: usize,
        mutant: Option<&'static str>,
    ) -> Result<usize, Box<Failure>> {
        let crashes = Vec::from_iter(self.crash_points(mutant)?);
        // Neighbours in this order lie far apart in time, so each part covers the whole scenario.
        let part = (sample.seed % sample.stride as u64) as usize;
        let bound = |part| crashes.len() * part / sample.stride;
        let crashes = &crashes[bound(part)..bound(part + 1)];
        let failure = OnceLock::new();
        let open = crashes.iter().take_while(|_| failure.get().is_none());
        let name = |point: &&CrashPoint| format!("{point:?}");
        in_parallel(open, jobs, name, |point| {
            if let Err(failed) = run_one(self.crashing(*point), mutant) {
                failure.get_or_init(|| failed);
            }
        });
        failure.into_inner().map_or(Ok(crashes.len()), Err)
    }

    /// Returns the scenario with each crash.
    ///
    /// # Errors
    /// If the scenario fails without a crash, or does not match its description.
    pub fn crashes(
        &self,
        mutant: Option<&'static str>,
    ) -> Result<impl Iterator<Item = Scenario>, Box<Failure>> {
        Ok(self.crash_points(mutant)?.map(|point| self.crashing(point)))
    }

    /// The order is scattered, so that a search soon meets each phase of the scenario.
    fn crash_points(
        &self,
        mutant: Option<&'static str>,
    ) -> Result<impl Iterator<Item = CrashPoint> + use<>, Box<Failure>> {
        let whole = run_one(self.scenario.clone(), mutant)?;
        let calls = |node: usize| whole.swept_disk_calls[node];
        let mark = self.marks.iter().find(|mark| !whole.marks.contains_key(*mark));
        let disk = self.disks.iter().find(|node| calls(**node) == 0);
        let missing = (mark.map(|mark| format!("{mark:?}")))
            .or(disk.map(|node| format!("a call to the disk of slot {node}")))
            .or((whole.statistics.swept_effects == 0).then(|| "an effect".to_owned()));
        if let Some(missing) = missing {
            return Err(Box::new(Failure {
                scenario: self.scenario.clone(),
                what: format!("does not match its description: {missing} never occurred"),
            }));
        }
        let on_disk = |&node| (1..=calls(node)).map(move |call| Boundary::DiskCall { node, call });
        let effects = (1..=whole.statistics.swept_effects).map(Boundary::Effect);
        let mut boundaries =
            Vec::from_iter((0_usize..).zip(self.disks.iter().flat_map(on_disk).chain(effects)));
        boundaries.sort_by_key(|(number, _)| number.reverse_bits());
        Ok(boundaries.into_iter().flat_map(|(_, at)| {
            [Remains::PageCache, Remains::Synced].map(|remains| CrashPoint {
                at,
                remains,
                down_us: DOWN_US,
            })
        }))
    }

    fn crashing(&self, point: CrashPoint) -> Scenario {
        let mut scenario = self.scenario.clone();
        scenario.plan.crash_point = Some(point);
        scenario
    }
}

fn run_one(scenario: Scenario, mutant: Option<&'static str>) -> Result<Outcome, Box<Failure>> {
    let outcome = run(&scenario, Options::with(mutant));
    match outcome.violations.first().map(ToString::to_string) {
        Some(what) => Err(Box::new(Failure { scenario, what })),
        None => Ok(outcome),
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
        learners: NodeSet(0),
        leader: None,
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

//! Plan for a client that floods the cluster with transactions over a range.

use serde::{Deserialize, Serialize};

use super::plan::{CALM_AFTER_US, Ending, Plan};
use super::profile::{Part, Profile};
use super::random::{Stream, log_uniform, stream};

/// A flood, and the cost of ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloodPlan {
    /// Start of the flood, in microseconds.
    pub from_us: u64,
    /// Time at which its client leaves, in microseconds.
    pub until_us: u64,
    /// Number of transactions that the client sends at once. It replaces each one that is answered.
    pub calls: usize,
    /// Time for which a node reads the ranges of one entry, in microseconds.
    pub scan_us: u64,
    /// Factor by which followers read more slowly than the leader.
    pub follower_slowness: u64,
    /// Whether the run has no faults, so that times are checked (I40).
    pub is_timed: bool,
}

/// Returns the plan of a run that has only a flood.
pub(super) fn plan_without_faults(seed: u64) -> Plan {
    let rng = &mut stream(seed, Stream::Floods, 0);
    let mut plan = Plan::healthy(seed);
    let from_us = CALM_AFTER_US + 500_000;
    let follower_slowness = rng.u64(1..=2);
    plan.nodes = [3, 5, 1][rng.usize(..if follower_slowness > 1 { 2 } else { 3 })];
    plan.length_us = from_us + 6_000_000;
    plan.workload.clients = 2;
    plan.flood = Some(FloodPlan {
        from_us,
        until_us: from_us + 4_000_000,
        calls: rng.usize(200..400),
        scan_us: log_uniform(rng, 10_000, 40_000 / follower_slowness),
        follower_slowness,
        is_timed: true,
    });
    plan
}

/// Adds a short flood to one in 32 plans with faults.
pub(super) fn draw_flood(plan: &mut Plan, profile: &Profile) {
    let rng = &mut stream(plan.seed, Stream::Floods, 0);
    if !profile.has(Part::Flood, rng.u32(..32) == 0 && plan.ending != Ending::Calm) {
        return;
    }
    let from_us = rng.u64(..plan.length_us / 2);
    plan.flood = Some(FloodPlan {
        from_us,
        until_us: from_us + (plan.length_us / 4).min(3_000_000),
        calls: rng.usize(8..48),
        scan_us: log_uniform(rng, 5_000, 60_000),
        follower_slowness: rng.u64(1..4),
        is_timed: false,
    });
}

//! The load of a run: the habits of its clients, their single-key operations and listings, and the times without writes.

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use super::fault::FaultKind;
use super::mix::Mix;
use super::plan::Plan;
use super::profile::{Part, Profile};
use super::random::{Stream, exponential, log_uniform, stream};
use super::schedule::{Action, Asked, Step};

/// A time in which clients do not write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lull {
    /// Its start, in microseconds.
    pub from_us: u64,
    /// Its end, in microseconds.
    pub until_us: u64,
    /// Whether they do not read either.
    pub is_idle: bool,
}

/// Gives three in four runs a mix of their own, with the sizes and settings that go with it.
pub(super) fn draw_variety(plan: &mut Plan, profile: &Profile) {
    let rng = &mut stream(plan.seed, Stream::Variety, 0);
    if !profile.has(Part::Variety, rng.u32(..4) != 0) {
        return;
    }
    plan.workload.mix = Mix::of_seed(rng.u64(..));
    draw_sizes(plan, rng);
    draw_settings(plan, rng);
    draw_lull(plan, rng);
    draw_time_skips(plan, rng);
}

/// Draws long keys, many keys or large values. Each makes a run slower, so few runs have one, and none has two.
fn draw_sizes(plan: &mut Plan, rng: &mut Rng) {
    let fills_disks = |kind: &FaultKind| matches!(kind, FaultKind::FullDisk | FaultKind::LowSpace);
    // A disk that clients have filled stays full after the healing.
    let has_space = !plan.kinds.iter().any(fills_disks) && plan.is_short();
    let load = &mut plan.workload;
    match rng.u32(..16) {
        0..3 => load.key_padding = log_uniform(rng, 12, 300) as usize,
        3 | 4 if has_space => load.large_value_bytes = log_uniform(rng, 2_000, 130_000),
        5 if has_space => load.keys = rng.u8(40..200),
        6 | 7 if has_space && plan.tenants.tenants > 0 => plan.tenants.keys = rng.u8(12..160),
        8 if has_space && plan.tenants.tenants > 0 => {
            // An entry expires 1,000 keys, and applies 1,024 changes in one step.
            plan.tenants.load_keys = [200, 1_100][rng.usize(..2)];
            // The observer reads all keys after each flush.
            let store = &mut plan.store;
            store.memtables_bytes = store.memtables_bytes.max(30_000);
            store.freeze_log_bytes = store.freeze_log_bytes.max(10_000);
            store.freeze_age_us = store.freeze_age_us.max(500_000);
        }
        _ => {}
    }
}

fn draw_settings(plan: &mut Plan, rng: &mut Rng) {
    // A scrub adds entries to the log all the time.
    if rng.u32(..4) == 0 {
        plan.scrub.interval_us = None;
    }
    let store = &mut plan.store;
    store.page_readers = Some(rng.usize(1..=4));
    store.has_default_history = rng.u32(..3) == 0;
    // Otherwise this limit is nearly always the one that trims history, and it keeps little.
    if rng.u32(..3) == 0 {
        store.history_events = u64::MAX;
    }
    store.history_revisions = (rng.u32(..4) == 0).then(|| log_uniform(rng, 1, 200));
    let watches = &mut plan.watches;
    watches.max_reads = Some(log_uniform(rng, 1, 16) as usize);
    watches.shared_bytes = rng.bool().then(|| log_uniform(rng, 100, 100_000));
}

/// Draws a lull in one of five runs. It can be the whole run, in which case the store stays empty.
fn draw_lull(plan: &mut Plan, rng: &mut Rng) {
    if rng.u32(..5) != 0 {
        return;
    }
    let from_us = u64::from(rng.u32(..6) != 0) * rng.u64(..plan.length_us * 2 / 3);
    let until_us = match rng.bool() {
        true => u64::MAX,
        false => from_us + rng.u64(plan.length_us / 6..plan.length_us / 2),
    };
    plan.workload.lull = Some(Lull {
        from_us,
        until_us,
        is_idle: rng.u32(..3) == 0,
    });
    plan.scrub.interval_us = None;
}

/// Lets minutes or hours pass in one of six runs with faults, and stretches the times to live accordingly.
fn draw_time_skips(plan: &mut Plan, rng: &mut Rng) {
    if rng.u32(..6) != 0 || plan.kinds.is_empty() {
        return;
    }
    let seconds: u64 = [4, 15, 60, 300, 1_200, 3 * 3_600, 6 * 3_600][rng.usize(..7)];
    plan.time_skip_us = seconds * 1_000_000;
    let tenants = &mut plan.tenants;
    (tenants.lease_ttl_ms, tenants.session_ttl_ms) = (16_000 * seconds, 16_000 * seconds);
    tenants.must_end = false;
    if rng.bool() {
        plan.store.history_age_us = plan.time_skip_us * rng.u64(1..8);
        plan.store.freeze_age_us = plan.time_skip_us * rng.u64(1..8);
    }
}

/// Draws the moments at which all clocks skip ahead together. So a run of seconds reaches the rules that count in minutes
/// or hours, such as the end of an idempotency key after a day, with their real constants.
pub(super) fn draw_skips(plan: &Plan) -> Vec<Step> {
    let rng = &mut stream(plan.seed, Stream::Variety, 1);
    let count = if plan.time_skip_us > 0 { rng.u32(4..24) } else { 0 };
    let skip = |_| {
        let at_us = rng.u64(plan.length_us / 6..plan.length_us);
        let by_us = rng.u64(plan.time_skip_us / 4..2 * plan.time_skip_us);
        (0..plan.nodes).map(move |node| Step {
            at_us,
            action: Action::ClockJump { node, by_us },
        })
    };
    (0..count).flat_map(skip).collect()
}

impl Lull {
    /// Returns whether clients send no such request at this time.
    pub(crate) fn silences(self, at_us: u64, is_write: bool) -> bool {
        (self.from_us..self.until_us).contains(&at_us) && (is_write || self.is_idle)
    }
}

/// Removes the requests that clients do not send during a lull.
pub(super) fn keep_lull(plan: &Plan, steps: &mut Vec<Step>) {
    let Some(lull) = plan.workload.lull else {
        return;
    };
    steps.retain(|step| {
        // A strike can come at any time after its step.
        let (action, at_us) = match &step.action {
            Action::Strike(strike) => (&*strike.action, step.at_us.max(lull.from_us)),
            action => (action, step.at_us),
        };
        match action {
            Action::Ask { asked, .. } => !lull.silences(at_us, asked.is_write()),
            Action::Call { call, .. } => !lull.silences(at_us, call.is_write()),
            _ => true,
        }
    });
}

pub(super) fn draw_operations(plan: &Plan) -> Vec<Step> {
    let load = &plan.workload;
    let rng = &mut stream(plan.seed, Stream::Clients, 0);
    let Some(mean_us) = 1_000_000_u64.checked_div(load.operations_per_second) else {
        return Vec::new();
    };
    let mut steps = Vec::new();
    let mut at_us = exponential(rng, mean_us);
    let mut burst_ends = at_us;
    while at_us < plan.length_us {
        if load.comes_in_bursts && at_us > burst_ends {
            at_us += log_uniform(rng, 100_000, 3_000_000);
            burst_ends = at_us + log_uniform(rng, 50_000, 1_000_000);
        }
        let action = Action::Ask {
            client: rng.usize(..load.clients),
            asked: Asked::draw(rng, load.mix),
            key: draw_key(rng, load.mix, load.keys),
            via: rng.usize(..plan.nodes),
        };
        steps.push(Step { at_us, action });
        at_us += draw_pause(rng, load.mix, mean_us);
    }
    steps
}

/// Draws the number of a key. In some runs a few keys get most requests, and the others leave the memory of a node.
pub(super) fn draw_key(rng: &mut Rng, mix: Mix, keys: u8) -> u8 {
    match mix.varies(rng, "hot keys") {
        true => rng.u8(..keys.min(2)),
        false => rng.u8(..keys),
    }
}

/// Draws the time until the next request. In some runs requests come in groups, which then share a batch.
pub(super) fn draw_pause(rng: &mut Rng, mix: Mix, mean_us: u64) -> u64 {
    let mean_us = match mix.has("groups of requests", 3) {
        true => [0, 0, 0, 4 * mean_us][rng.usize(..4)],
        false => mean_us,
    };
    exponential(rng, mean_us).max(1)
}

/// Draws a listing. Some revisions are slightly above the latest one.
fn draw_listing(rng: &mut Rng, mix: Mix) -> Asked {
    let permille = rng.u16(..1050);
    mix.draw(
        rng,
        "kinds of listings",
        &[
            (4, &|_| Asked::List),
            (1, &|_| Asked::LeaseList),
            (1, &|_| Asked::StaleList),
            (1, &|_| Asked::ListCount),
            (1, &|_| Asked::ListPast { permille }),
            (1, &|rng| Asked::ListAgo {
                ago_ms: log_uniform(rng, 1, 20_000) - 1,
            }),
            (1, &|_| Asked::GetPast { permille }),
        ],
    )
}

impl Asked {
    pub(super) fn draw(rng: &mut Rng, mix: Mix) -> Asked {
        mix.draw(
            rng,
            "kinds of operations",
            &[
                (29, &|_| Asked::Put),
                (10, &|_| Asked::Get),
                (10, &|_| Asked::LeaseGet),
                (5, &|rng| draw_listing(rng, mix)),
                (10, &|_| Asked::PutIf),
                (5, &|_| Asked::PutAbsent),
                (8, &|_| Asked::Delete),
                (5, &|_| Asked::DeleteIf),
                (2, &|_| Asked::StaleGet),
                (2, &|rng| Asked::RecentGet {
                    within_ms: log_uniform(rng, 5, 2_000),
                }),
                (7, &|rng| Asked::PutTtl {
                    ttl_ms: log_uniform(rng, 1, 5_000),
                }),
                (2, &|_| Asked::PutOverTtl),
                (2, &|_| Asked::DeleteTtl),
                (3, &|_| Asked::GetTtl),
                // Listings have the most arguments.
                (0, &|rng| draw_listing(rng, mix)),
            ],
        )
    }

    fn is_write(self) -> bool {
        matches!(
            self,
            Asked::Put
                | Asked::PutIf
                | Asked::PutAbsent
                | Asked::Delete
                | Asked::DeleteIf
                | Asked::PutTtl { .. }
                | Asked::PutOverTtl
                | Asked::DeleteTtl
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scenario;

    #[test]
    fn some_runs_only_read_and_some_are_idle() {
        // Whether the clients of each run read, and whether they write.
        let loads = Vec::from_iter((0..3_000).filter_map(|seed| {
            let lull = Plan::draw(seed, &Profile::default()).workload.lull?;
            let steps = (lull.from_us == 0).then(|| Scenario::from_seed(seed).steps)?;
            let kinds = Vec::from_iter(steps.iter().filter_map(|step| match step.action {
                Action::Ask { asked, .. } => Some(asked.is_write()),
                Action::Call { call, .. } => Some(call.is_write()),
                _ => None,
            }));
            Some((kinds.contains(&false), kinds.contains(&true)))
        }));
        assert!(loads.contains(&(true, false)) && loads.contains(&(false, false)));
    }
}

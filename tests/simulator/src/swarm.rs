//! Generation of a scenario from a seed: the kinds of faults, their rates, and limits, some of them extremely
//! small.

use fastrand::Rng;
use raftkv_protocol::ClusterVersion;

use super::damage::draw_damage;
use super::disasters::{draw_disasters, draw_growth};
use super::fault::FaultKind;
use super::floods;
use super::jobs;
use super::operators;
use super::plan::{Accusation, CALM_AFTER_US, Ending, Plan, StorePlan};
use super::profile::{Part, Profile};
use super::random::{Stream, chance, exponential, log_uniform, stream};
use super::schedule::{Action, NodeSet, Scenario, Step};
use super::stalls::draw_stalls;
use super::strikes::draw_strikes;
use super::tenants;
use super::workload;

impl Scenario {
    /// Returns the scenario of a seed.
    #[must_use]
    pub fn from_seed(seed: u64) -> Scenario {
        let profile = Profile::default();
        Scenario::from_plan(Plan::draw(seed, &profile), &profile)
    }

    /// Draws the steps of a plan.
    pub(super) fn from_plan(plan: Plan, profile: &Profile) -> Scenario {
        let steps = draw_steps(&plan, profile);
        Scenario { plan, steps }
    }

    /// Returns a healthy cluster under load, for `seconds` of virtual time.
    #[must_use]
    pub fn healthy(seed: u64, seconds: u64) -> Scenario {
        let mut plan = Plan::healthy(seed);
        plan.length_us = seconds * 1_000_000;
        Scenario::from_plan(plan, &Profile::default())
    }
}

/// Selection of faults in a run.
enum Style {
    /// No faults.
    Calm,
    /// One kind of fault at a high rate.
    OneKind,
    /// Several kinds, each at its own rate.
    Mix,
}

impl Plan {
    /// Draws all options that the profile leaves open.
    pub(super) fn draw(seed: u64, profile: &Profile) -> Plan {
        // A long run costs about ten times as much as a short one, so the short ones get four fifths of the CPU time.
        // Only the long ones have large clusters, long faults, and no faults at all.
        let shape = stream(seed, Stream::Shape, 0).u32(..400);
        match profile.has(Part::TimedFlood, shape == 0) {
            true => floods::plan_without_faults(seed),
            false => draw_plan(seed, profile, profile.has(Part::Short, shape > 12)),
        }
    }
}

fn draw_plan(seed: u64, profile: &Profile, is_short: bool) -> Plan {
    let rng = &mut stream(seed, Stream::Plan, 0);
    let mut plan = Plan::healthy(seed);
    plan.nodes = [1, 2, 3, 3, 3, 3, 4, 5, 5, 5, 6, 7][rng.usize(..12)];
    plan.length_us = log_uniform(rng, 3_000_000, 40_000_000);
    if is_short {
        plan.nodes = [1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5][rng.usize(..12)];
        plan.length_us = rng.u64(2_000_000..4_500_000);
        // The election timeout is not known yet.
        plan.longest_fault_us = Some(u64::MAX);
    }
    let style = match rng.u32(..20) {
        0..5 if !is_short => Style::Calm,
        0..9 => Style::OneKind,
        _ => Style::Mix,
    };
    plan.kinds = match style {
        Style::Calm => Vec::new(),
        Style::OneKind => vec![FaultKind::ALL[rng.usize(..FaultKind::ALL.len())]],
        Style::Mix => {
            let density = [0.1, 0.25, 0.5][rng.usize(..3)];
            let first = FaultKind::ALL[rng.usize(..FaultKind::ALL.len())];
            FaultKind::ALL
                .into_iter()
                .filter(|kind| chance(rng, density) || *kind == first)
                .collect()
        }
    };
    plan.nodes = profile.nodes.unwrap_or(plan.nodes);
    plan.length_us = profile.length_us.unwrap_or(plan.length_us);
    plan.kinds = profile.kinds.clone().unwrap_or(plan.kinds);
    let style = match (profile.ending, &profile.kinds) {
        (Some(Ending::Calm), _) => Style::Calm,
        (Some(_), _) | (_, Some(_)) => Style::Mix,
        (None, None) => style,
    };
    draw_limits(&mut plan, rng);
    draw_speeds(&mut plan, rng);
    draw_store(&mut plan, rng);
    draw_timeouts(&mut plan, rng, &style);
    for kind in plan.kinds.clone() {
        kind.tune(&mut plan, rng);
    }
    plan.longest_fault_us = is_short.then_some(4 * plan.raft.election_timeout_us);
    draw_leases(&mut plan, rng);
    if profile.has(Part::Watchers, true) {
        draw_watches(&mut plan);
    }
    if profile.has(Part::Scrubs, true) {
        draw_scrub(&mut plan);
    }
    plan.ending = match style {
        Style::Calm => Ending::Calm,
        _ if rng.u32(..4) == 0 => Ending::Abrupt,
        _ => Ending::Settled,
    };
    plan.ending = profile.ending.unwrap_or(plan.ending);
    if plan.ending == Ending::Calm {
        // Work that takes five seconds is a fault, and the leader hands over. A trim can remove hundreds of files.
        plan.store.scan_us = plan.store.scan_us.min(100_000);
        plan.store.seal_us = plan.store.seal_us.min(1_000);
    }
    plan.buggify = profile.has(Part::Buggify, !matches!(style, Style::Calm) && rng.bool());
    draw_optional_parts(&mut plan, profile);
    plan
}

/// Each of these parts has a random stream of its own.
fn draw_optional_parts(plan: &mut Plan, profile: &Profile) {
    draw_accusation(plan, profile);
    operators::draw_operators(plan, profile);
    draw_growth(plan, profile);
    draw_upgrades(plan, profile);
    tenants::draw_tenants(plan, profile);
    draw_backups(plan, profile);
    jobs::draw_jobs(plan, profile);
    floods::draw_flood(plan, profile);
    let extras = &mut stream(plan.seed, Stream::Extras, 1);
    plan.disk.loses_files = profile.has(Part::LostFiles, extras.u32(..3) == 0);
    plan.impostor_of = profile
        .has(Part::Impostor, extras.u32(..6) == 0)
        .then(|| extras.usize(..plan.nodes));
    plan.workload.holds_connections = profile.has(Part::Connections, extras.u32(..3) == 0);
    if plan.workload.holds_connections {
        // A node must be able to lose its leader for so long within a short fault.
        plan.leader_wait_us = extras.u64(1..=4) * plan.raft.election_timeout_us;
    }
    if profile.has(
        Part::UnequalTimeouts,
        extras.u32(..6) == 0 && plan.ending != Ending::Calm,
    ) {
        plan.raft.doubled_timeouts = NodeSet(extras.u8(..));
    }
    // Visitors have the rights that tenants give them.
    if profile.has(Part::Visitors, plan.tenants.changes_users) {
        plan.visit_pause_us = log_uniform(&mut stream(plan.seed, Stream::Visitors, 1), 2_000, 20_000);
    }
    let is_busy = stream(plan.seed, Stream::Busy, 0).bool();
    plan.busy = profile.has(Part::Busy, is_busy && plan.ending == Ending::Calm);
    workload::draw_variety(plan, profile);
}

/// Draws delays below the election timeout. One process at a time sleeps for a good part of it, and one disk
/// stalls, or all disks do, each at a time of its own.
fn draw_lateness(plan: &Plan) -> Vec<Step> {
    let mut steps = Vec::new();
    if !plan.busy {
        return steps;
    }
    let rng = &mut stream(plan.seed, Stream::Busy, 1);
    let timeout_us = plan.raft.election_timeout_us;
    let awake_us = 4 * plan.raft.heartbeat_interval_us;
    // Messages from before the delay, and the first ones after it, also need time.
    let longest_us = (timeout_us / 2).saturating_sub(plan.raft.heartbeat_interval_us);
    let mut at_us = CALM_AFTER_US;
    while at_us < plan.length_us {
        let node = rng.usize(..plan.nodes);
        let for_us = log_uniform(rng, 1_000, longest_us.max(1_000));
        steps.push(Step {
            at_us,
            action: Action::Pause { node, for_us },
        });
        at_us += for_us + awake_us + exponential(rng, timeout_us);
    }
    let mut at_us = CALM_AFTER_US;
    while at_us < plan.length_us {
        let all = rng.u32(..4) == 0;
        let first = rng.usize(..plan.nodes);
        let for_us = log_uniform(rng, 1_000, 2 * timeout_us);
        let nodes = if all { 0..plan.nodes } else { first..first + 1 };
        steps.extend(nodes.map(|node| Step {
            at_us: at_us + rng.u64(..for_us),
            action: Action::DiskStall { node, for_us },
        }));
        at_us += 2 * for_us + timeout_us + exponential(rng, 4 * timeout_us);
    }
    steps
}

/// Draws damage to history and log, in one of four runs with faults.
fn draw_cold_damage(plan: &Plan, profile: &Profile) -> Vec<Step> {
    let rng = &mut stream(plan.seed, Stream::ColdDamage, 0);
    let count = match profile.has(Part::ColdDamage, rng.u32(..4) == 0 && !plan.kinds.is_empty()) {
        true => log_uniform(rng, 2, 40),
        false => 0,
    };
    let step = |_| Step {
        at_us: rng.u64(..plan.length_us.max(1)),
        action: Action::DamageCold {
            node: rng.usize(..plan.nodes),
        },
    };
    (0..count).map(step).collect()
}

/// Draws mixed builds in one of four runs with faults.
fn draw_upgrades(plan: &mut Plan, profile: &Profile) {
    let rng = &mut stream(plan.seed, Stream::Upgrades, 0);
    if profile.has(Part::Upgrades, rng.u32(..4) == 0 && !plan.kinds.is_empty()) {
        plan.upgrade_pause_us = log_uniform(rng, 100_000, plan.length_us / 4);
        // Today's code can write version 1 only while nothing needs a member table, so profiles and sweeps cover it.
        plan.old_version = Some(rng.u8(2..ClusterVersion::HIGHEST.0));
        plan.full_upgrade_at_us = rng.bool().then(|| rng.u64(1..plan.length_us));
    }
}

/// Draws backups in one of four runs.
fn draw_backups(plan: &mut Plan, profile: &Profile) {
    let rng = &mut stream(plan.seed, Stream::Backups, 0);
    if profile.has(Part::Backups, rng.u32(..4) == 0) {
        plan.backup_pause_us = log_uniform(rng, 20_000, 3_000_000);
    }
}

/// Draws leader leases. They guarantee something only while no clock deviates by more than the bound.
fn draw_leases(plan: &mut Plan, rng: &mut Rng) {
    let bound = plan.clock_bound_ppm();
    if rng.bool() {
        plan.raft.lease_drift_ppm = bound.and_then(|ppm| u32::try_from(ppm).ok());
    }
}

/// Draws watchers from a separate random stream, so the rest of a seed's plan does not depend on them.
fn draw_watches(plan: &mut Plan) {
    let rng = &mut stream(plan.seed, Stream::Watch, u64::MAX);
    let watches = &mut plan.watches;
    watches.watchers = [0, 0, 1, 3, 8][rng.usize(..5)];
    watches.stay_us = log_uniform(rng, 50_000, 60_000_000);
    watches.think_us = log_uniform(rng, 10, 500_000);
    watches.credit_bytes = log_uniform(rng, 1, 20_000) as u32;
    watches.order_us = log_uniform(rng, 1, 50_000);
    watches.queue = log_uniform(rng, 1, 200) as usize;
    watches.read_us = log_uniform(rng, 10, 50_000);
    watches.part_bytes = log_uniform(rng, 1, 20_000);
    watches.max_queued_bytes = log_uniform(rng, 100, 50_000);
    watches.window_revisions = log_uniform(rng, 1, 500);
    watches.conflate_after = log_uniform(rng, 1, 100);
    watches.held_state_idle_us = log_uniform(rng, 10_000, 10_000_000);
    watches.max_matches = log_uniform(rng, 1, 1000) as usize;
}

/// Draws scrubs, some of them without a pause between them, with chunks from a single key to all keys. A
/// separate random stream is used, as for watches.
fn draw_scrub(plan: &mut Plan) {
    let rng = &mut stream(plan.seed, Stream::Scrub, 0);
    let (network, disk) = (&plan.network, &plan.disk);
    let spread_us = network.delay_us + 3 * network.jitter_us + plan.gather_us;
    let applied_us = spread_us + disk.sync_us + 3 * disk.jitter_us + plan.store.lookup_us;
    // Number of log entries of usual size that a leader retains for followers. The smaller it is, the fewer
    // may arrive while a follower installs a snapshot, which takes seconds at worst. Otherwise the follower
    // needs one snapshot after another forever.
    let tail_entries = plan.store.log_tail_entries.min(plan.store.log_tail_bytes / 100);
    let caught_up_us = 4_000_000 / tail_entries.max(1);
    let scrub = &mut plan.scrub;
    scrub.interval_us = Some(log_uniform(rng, 10_000, 5_000_000));
    // A cluster at rest has usually applied one entry everywhere before the next one arrives.
    let min_pace_us = caught_up_us.max(20 * applied_us);
    scrub.pace_us = log_uniform(rng, 20_000, 500_000).max(min_pace_us);
    scrub.piece_keys = log_uniform(rng, 1, 100) as u32;
    scrub.piece_bytes = log_uniform(rng, 1, 10_000) as u32;
    scrub.read_us = log_uniform(rng, 10, 200_000);
}

/// Draws, in one of eight runs, a node that is reported as the diverged replica.
fn draw_accusation(plan: &mut Plan, profile: &Profile) {
    let rng = &mut stream(plan.seed, Stream::Quarantine, 0);
    // Calm runs have no faults.
    if profile.has(Part::Accusation, rng.u32(..8) == 0 && plan.ending != Ending::Calm) {
        plan.scrub.accused = Some(Accusation {
            node: rng.usize(..plan.nodes),
            at_us: rng.u64(..plan.length_us.max(1)),
        });
    }
}

fn draw_limits(plan: &mut Plan, rng: &mut Rng) {
    let raft = &mut plan.raft;
    if rng.bool() {
        raft.max_append_entries = log_uniform(rng, 1, 64) as usize;
        raft.max_append_bytes = log_uniform(rng, 1, 4096) as usize;
        raft.max_inflight_appends = log_uniform(rng, 1, 8) as usize;
        raft.max_inflight_bytes = log_uniform(rng, 1, 16_384) as usize;
    }
    if rng.bool() {
        raft.tail_bytes = log_uniform(rng, 1, 4096) as usize;
        raft.max_apply_bytes = log_uniform(rng, 1, 4096) as usize;
    }
    if rng.u32(..4) == 0 {
        raft.max_uncommitted_bytes = log_uniform(rng, 200, 8192) as usize;
        raft.max_pending_reads = log_uniform(rng, 1, 16) as usize;
        plan.max_pending_requests = log_uniform(rng, 2, 64) as usize;
    }
    plan.disk.segment_size_bytes = 4096 * log_uniform(rng, 1, 16);
    plan.disk.spare_segments = rng.usize(..3);
}

/// Draws the settings of the store: a memtable so small that nearly every batch causes a flush, or so large
/// that none does, and disks that flush quickly or slowly.
fn draw_store(plan: &mut Plan, rng: &mut Rng) {
    let store = &mut plan.store;
    let slowest_us = match rng.u32(..10) {
        0 => {
            *store = StorePlan::default();
            return;
        }
        1..6 => {
            store.memtables_bytes = log_uniform(rng, 16, 4_000);
            store.cache_bytes = log_uniform(rng, 1, 2_000);
            50_000
        }
        _ => {
            store.memtables_bytes = log_uniform(rng, 4_000, 100_000);
            store.cache_bytes = log_uniform(rng, 1, 20_000);
            500_000
        }
    };
    if rng.bool() {
        store.freeze_log_bytes = log_uniform(rng, 1, 20_000);
    }
    if rng.bool() {
        store.freeze_age_us = log_uniform(rng, 5_000, 5_000_000);
        store.has_default_memory = store.freeze_age_us.is_multiple_of(3);
    }
    store.log_tail_bytes = log_uniform(rng, 1, 50_000);
    store.log_tail_entries = log_uniform(rng, 1, 500);
    // Many small memtables are slow to search.
    store.history_events = log_uniform(rng, 1, 300);
    if rng.u32(..4) == 0 {
        store.history_bytes = log_uniform(rng, 1, 50_000);
    }
    if rng.u32(..4) == 0 {
        store.history_age_us = log_uniform(rng, 1_000, 10_000_000);
    }
    store.seal_us = log_uniform(rng, 20, 20_000);
    store.flush_us = log_uniform(rng, 20, slowest_us);
    store.lookup_us = log_uniform(rng, 20, 50_000);
    store.scan_pause_us = log_uniform(rng, 100_000, 3_000_000);
    store.scan_us = log_uniform(rng, 20, 2 * slowest_us);
}

fn draw_speeds(plan: &mut Plan, rng: &mut Rng) {
    plan.network.delay_us = log_uniform(rng, 20, 5_000);
    plan.network.jitter_us = log_uniform(rng, 20, 10_000);
    plan.network.encoded = rng.u32(..4) == 0;
    plan.network.resets_told = rng.u32(..4) != 0;
    plan.disk.sync_us = log_uniform(rng, 20, 5_000);
    plan.disk.jitter_us = log_uniform(rng, 20, 5_000);
    plan.gather_us = log_uniform(rng, 1, 3_000);
    let is_short = plan.is_short();
    // While a slow disk syncs, much can happen to its node.
    if is_short && rng.bool() {
        plan.disk.jitter_us = log_uniform(rng, 2_000, 20_000);
    }
    let load = &mut plan.workload;
    load.clients = log_uniform(rng, 1, 40) as usize;
    load.comes_in_bursts = rng.bool();
    load.keys = log_uniform(rng, 1, 40) as u8;
    load.operations_per_second = log_uniform(rng, if is_short { 20 } else { 5 }, 200);
    load.value_bytes = log_uniform(rng, 1, 600) as usize;
    load.timeout_us = log_uniform(rng, 200_000, if is_short { 1_000_000 } else { 4_000_000 });
}

/// Draws timeouts down to little more than the network and the disks need, so that elections collide.
fn draw_timeouts(plan: &mut Plan, rng: &mut Rng, style: &Style) {
    let (round_us, is_short) = (plan.round_us(), plan.is_short());
    let raft = &mut plan.raft;
    if !matches!(style, Style::Calm) && (rng.bool() || is_short) {
        raft.heartbeat_interval_us = log_uniform(rng, 10_000, if is_short { 60_000 } else { 100_000 });
        raft.election_timeout_us = raft.heartbeat_interval_us * rng.u64(3..8);
        raft.reset_campaign_jitter_us = log_uniform(rng, 100, 50_000);
    }
    raft.election_timeout_us = raft.election_timeout_us.max(5 * round_us);
}

/// Draws all steps of a plan, ascending by time.
fn draw_steps(plan: &Plan, profile: &Profile) -> Vec<Step> {
    let mut steps = workload::draw_operations(plan);
    steps.extend(operators::draw_operations(plan));
    steps.extend(draw_disasters(plan, profile));
    steps.extend(draw_damage(plan, profile));
    steps.extend(draw_cold_damage(plan, profile));
    steps.extend(tenants::draw_calls(plan));
    jobs::make_way_for_replay(plan, &mut steps);
    steps.extend(draw_lateness(plan));
    steps.extend(draw_stalls(plan, profile));
    if profile.has(Part::Strikes, !plan.kinds.is_empty()) {
        steps.extend(draw_strikes(plan));
    }
    workload::keep_lull(plan, &mut steps);
    steps.extend(workload::draw_skips(plan));
    for (number, kind) in plan.kinds.iter().enumerate() {
        let rng = &mut stream(plan.seed, Stream::Faults, *kind as u64);
        let Some((min, max)) = kind.per_minute() else {
            continue;
        };
        let rate = match plan.kinds.len() {
            1 => max,
            _ => log_uniform(rng, min, max),
        };
        let mean_us = 60_000_000 / profile.per_minute.unwrap_or(rate).max(1);
        // A cluster that never completes its bootstrap shows little, so most runs have no faults during it.
        let peace = if (plan.seed + number as u64).is_multiple_of(8) {
            0
        } else {
            400_000
        };
        let mut at_us = peace + exponential(rng, mean_us);
        while at_us < plan.length_us {
            steps.extend(kind.draw(rng, plan).map(|action| Step { at_us, action }));
            at_us += exponential(rng, mean_us).max(1);
        }
    }
    steps.sort_by_key(|step| step.at_us);
    steps
}

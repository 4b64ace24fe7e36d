//! Faults that strike where something is happening.
//!
//! The dangerous moments of a cluster are short: a node has voted but not yet synced, or has received half of a snapshot.
//! A fault at a time that was drawn in advance rarely hits one. The code names such moments with coverage marks, so a
//! *strike* waits for a mark, and then hits the node that has passed it. `world/strikes.rs` carries strikes out.

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use super::fault::FaultKind;
use super::marks;
use super::operators::Operation;
use super::plan::Plan;
use super::random::{Stream, log_uniform, mix_bytes, stream};
use super::schedule::{Action, Asked, Step};

/// An action that waits for a coverage mark, from the time of its step on. It happens at most once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Strike {
    /// Name of the mark.
    pub mark: String,
    /// Number of events with this mark that pass before the strike.
    #[serde(default)]
    pub skips: u32,
    /// Time between the mark and the action, in microseconds.
    #[serde(default)]
    pub after_us: u64,
    /// The node that the action concerns. It replaces the node, or the leader, that the action names.
    #[serde(default)]
    pub victim: Victim,
    /// What happens.
    #[serde(rename = "do")]
    pub action: Box<Action>,
}

/// The node that a strike hits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Victim {
    /// The node that has passed the mark. For a mark of a client, that is the leader.
    #[default]
    Passer,
    /// The node that leads when the action begins.
    Leader,
    /// The node so many slots after the one that has passed the mark.
    After(usize),
}

/// The faults that can strike, the most useful ones repeatedly. Faults of clocks are missing, because the observer must
/// know their times in advance.
const KINDS: [FaultKind; 16] = [
    FaultKind::Crash,
    FaultKind::PowerLoss,
    FaultKind::PowerLoss,
    FaultKind::PowerLoss,
    FaultKind::CrashAtEffect,
    FaultKind::CrashInDisk,
    FaultKind::CrashInDisk,
    FaultKind::ClusterPowerFailure,
    FaultKind::Pause,
    FaultKind::LeaderCut,
    FaultKind::LeaderCut,
    FaultKind::LeaderCut,
    FaultKind::DiskStall,
    FaultKind::DiskStall,
    FaultKind::ConnectionReset,
    FaultKind::SyncError,
];

/// Draws the strikes of a run: either many marks with one strike each, or few marks with a series. A series finds the
/// bugs that need the same accident several times, such as three leaders in a row that each lose their first entry.
pub(super) fn draw_strikes(plan: &Plan) -> Vec<Step> {
    let rng = &mut stream(plan.seed, Stream::Strikes, 0);
    let series = log_uniform(rng, 1, 7);
    let one_in = series * log_uniform(rng, 4, 31);
    let kinds = Vec::from_iter((0..rng.u32(1..=5)).map(|_| KINDS[rng.usize(..KINDS.len())]));
    let mut steps = Vec::new();
    for mark in marks::known() {
        // Each mark has its own stream, so a new mark in the code changes no other strike.
        let rng = &mut stream(plan.seed, Stream::Strikes, mix_bytes(0, mark.as_bytes()));
        if rng.u64(..one_in) != 0 {
            continue;
        }
        // A rare mark needs a strike that is ready early, and a frequent one would spend it on the bootstrap.
        let at_us = rng.u64(..plan.length_us).min(rng.u64(..plan.length_us));
        let mut skips = 0;
        for _ in 0..series {
            for strike in draw_strike(plan, &kinds, rng, mark, skips) {
                let action = Action::Strike(strike);
                steps.push(Step { at_us, action });
            }
            skips += log_uniform(rng, 1, 7) as u32;
        }
    }
    steps
}

/// Draws a fault, requests that arrive at this very moment, or both.
fn draw_strike(plan: &Plan, kinds: &[FaultKind], rng: &mut Rng, mark: &str, skips: u32) -> Vec<Strike> {
    let mut actions = Vec::new();
    let choice = rng.u32(..8);
    if choice < 6 {
        actions.extend(kinds[rng.usize(..kinds.len())].draw(rng, plan));
    }
    if choice >= 5 {
        actions.extend((0..rng.u32(1..=3)).map(|_| draw_request(plan, rng)));
    }
    let strike = |action| Strike {
        mark: mark.to_owned(),
        skips,
        after_us: u64::from(rng.bool()) * log_uniform(rng, 10, plan.round_us()),
        victim: match rng.u32(..8) {
            0 => Victim::Leader,
            1 => Victim::After(rng.usize(1..=plan.nodes)),
            _ => Victim::Passer,
        },
        action: Box::new(action),
    };
    actions.into_iter().map(strike).collect()
}

fn draw_request(plan: &Plan, rng: &mut Rng) -> Action {
    let node = rng.usize(..plan.nodes);
    let operators = &plan.operators;
    let operation = match rng.u32(..6) {
        0 if operators.transfers_per_minute > 0 => Operation::Transfer { to: Some(node) },
        1 | 2 if operators.changes_per_minute > 0 => Operation::draw_change(rng, plan.nodes),
        _ => {
            return Action::Ask {
                client: rng.usize(..plan.workload.clients),
                asked: Asked::draw(rng, plan.workload.mix),
                key: rng.u8(..plan.workload.keys),
                via: 0,
            };
        }
    };
    Action::Operate {
        operation,
        via: 0,
        patience_us: 4 * plan.raft.election_timeout_us,
    }
}

//! Schedules that damage the states of nodes, together with the faults that make a repair hard.

use fastrand::Rng;

use super::plan::Plan;
use super::profile::{Part, Profile};
use super::random::{Stream, log_uniform, stream};
use super::schedule::{Action, NodeSet, Remains, Step};

/// Time by which a slow disk or a cut precedes the damage, and time for which it lasts.
const BEFORE_US: u64 = 300_000;
const LASTS_US: u64 = 2_000_000;

/// Draws damage in one of four runs with faults. It is either permanent or passing.
pub(super) fn draw_damage(plan: &Plan, profile: &Profile) -> Vec<Step> {
    let rng = &mut stream(plan.seed, Stream::Damage, 0);
    let mut steps = Vec::new();
    let is_drawn = rng.u32(..4) == 0 && !plan.kinds.is_empty();
    let is_passing = stream(plan.seed, Stream::Damage, 100).u32(..3) == 0;
    if profile.has(Part::ReadOutages, is_drawn && is_passing) {
        return draw_outages(plan, rng);
    }
    if !profile.has(Part::Damage, is_drawn) {
        return steps;
    }
    let mut at_us = plan.length_us / 2;
    for _ in 0..2 * plan.nodes {
        // Every other fault comes with the previous one, so that two nodes are damaged together.
        if rng.bool() {
            at_us = rng.u64(..plan.length_us.max(1));
        }
        let (node, prevents_start) = (rng.usize(..plan.nodes), rng.bool());
        let action = Action::DamageState { node, prevents_start };
        steps.push(Step { at_us, action });
        steps.extend(draw_lag(rng, plan.nodes, node, at_us));
        if rng.bool() {
            let (remains, down_us) = (Remains::Synced, log_uniform(rng, 1_000, 500_000));
            steps.push(Step {
                at_us: at_us + log_uniform(rng, 10_000, LASTS_US),
                action: Action::Crash {
                    node,
                    remains,
                    down_us,
                },
            });
        }
    }
    steps
}

/// Draws times in which reads fail, mostly on all nodes, as with shared network storage. A crash can follow.
fn draw_outages(plan: &Plan, rng: &mut Rng) -> Vec<Step> {
    let all = ((1_u16 << plan.nodes) - 1) as u8;
    let mut steps = Vec::new();
    for _ in 0..rng.u32(1..=5) {
        let (at_us, for_us) = (
            rng.u64(..plan.length_us.max(1)),
            log_uniform(rng, 100_000, 2 * LASTS_US),
        );
        let action = Action::ReadsFail {
            nodes: NodeSet(if rng.u32(..3) == 0 { rng.u8(..) & all } else { all }),
            prevents_start: rng.bool(),
            for_us,
        };
        steps.push(Step { at_us, action });
        if rng.bool() {
            let (node, remains) = (rng.usize(..plan.nodes), Remains::Synced);
            let down_us = log_uniform(rng, 1_000, 500_000);
            steps.push(Step {
                at_us: at_us + rng.u64(..for_us),
                action: Action::Crash {
                    node,
                    remains,
                    down_us,
                },
            });
        }
    }
    steps
}

/// Lets the log of the damaged node lag behind the fetched state, or another member behind the damaged node. That member is cut
/// off, or is down as in a rolling restart.
fn draw_lag(rng: &mut Rng, nodes: usize, node: usize, damaged_at_us: u64) -> Option<Step> {
    let others = NodeSet(((1_u16 << nodes) - 1) as u8 & !NodeSet::one(node).0);
    let mut before_us = BEFORE_US;
    let action = match rng.u32(..4) {
        0 => Action::DiskSlow {
            node,
            by_us: log_uniform(rng, 100_000, 500_000),
            for_us: LASTS_US,
        },
        1 => Action::Cut {
            from: others,
            to: NodeSet(NodeSet::one(rng.usize(..nodes)).0 & others.0),
            for_us: LASTS_US,
        },
        2 if nodes > 1 => {
            before_us = log_uniform(rng, BEFORE_US, LASTS_US);
            Action::Crash {
                node: (node + rng.usize(1..nodes)) % nodes,
                remains: Remains::PageCache,
                down_us: before_us + rng.u64(..BEFORE_US),
            }
        }
        _ => return None,
    };
    let at_us = damaged_at_us.saturating_sub(before_us);
    Some(Step { at_us, action })
}

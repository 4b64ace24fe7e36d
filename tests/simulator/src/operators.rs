//! Operations on a cluster: leadership transfers and changes of members. They use a random stream of their
//! own, so the rest of a seed's scenario does not depend on them.

use fastrand::Rng;
use raftkv_protocol::{Force, Promotion};
use serde::{Deserialize, Serialize};

use super::plan::{Ending, Plan};
use super::profile::{Part, Profile};
use super::random::{Stream, exponential, log_uniform, stream};
use super::schedule::{Action, NodeSet, Remains, Step};

/// Rates of the operations in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorPlan {
    /// Leadership transfers per minute; 0: none.
    pub transfers_per_minute: u64,
    /// Changes of members per minute; 0: none.
    pub changes_per_minute: u64,
    /// End of the operations, in microseconds.
    pub until_us: u64,
    /// Percentage of changes that are forced. A forced change does not check that a majority of live nodes
    /// remains.
    #[serde(default)]
    pub forced_percent: u64,
    /// Changes of node addresses per minute; 0: none.
    #[serde(default)]
    pub moves_per_minute: u64,
    /// Requests by public id per minute; 0: none.
    #[serde(default)]
    pub member_table_calls_per_minute: u64,
    /// Preferences and switches of the voters per minute; 0: none.
    #[serde(default)]
    pub placements_per_minute: u64,
    /// Number of machines, the last ones, that do not take part in the bootstrap.
    pub spares: usize,
    /// How these machines are added.
    pub spares_come: SparesCome,
}

/// How machines are added that do not take part in the bootstrap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SparesCome {
    /// The machines are configured to join the cluster.
    #[default]
    Asking,
    /// The first machine bootstraps a cluster alone. From its second start on it lists all machines as its
    /// peers, as they do.
    Named,
}

/// Request of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Transfers leadership to this node; `None`: to the node that can take over soonest.
    Transfer {
        /// Slot of the node.
        to: Option<usize>,
    },
    /// Removes a node from the members, if enough others hold the data.
    Leave {
        /// Slot of the node.
        node: usize,
        /// Whether the removal is forced even if too few other nodes run.
        #[serde(default = "unforced")]
        force: Force,
    },
    /// Adds a node as a voting member: sends the next command that this requires.
    Enter {
        /// Slot of the node.
        node: usize,
        /// Slot that receives the join request if the node has to restart.
        at: usize,
        /// Time of the promotion to a voter.
        promotion: Promotion,
        /// Whether the change is forced even if the node lags or too few nodes run.
        #[serde(default = "unforced")]
        force: Force,
    },
    /// Restarts a node under another address, with its identity and data.
    Move {
        /// Slot of the node.
        node: usize,
    },
    /// Restarts two nodes, each under the address of the other.
    Swap {
        /// Slot of one node.
        node: usize,
        /// Slot of the other.
        other: usize,
    },
    /// Sends a request that refers to members by their public ids.
    MemberTable(MemberTableCall),
    /// Names the members that should lead.
    Prefer(NodeSet),
    /// Makes these members the voters, if a majority of them holds the data.
    Voters(NodeSet),
}

/// Request of an operator who uses public ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberTableCall {
    /// Lists the members and reservations.
    List,
    /// Reserves the place of a node, or promotes it if it is a member.
    Join {
        /// Slot of the node.
        node: usize,
        /// Slot that receives the join request if the node has to restart.
        at: usize,
        /// Time of the promotion to a voter.
        promotion: Promotion,
    },
    /// Removes a node from the members, if enough others hold the data.
    Leave {
        /// Slot of the node.
        node: usize,
    },
    /// Changes URLs, or a reservation without a machine.
    Edit {
        /// Seed of the change.
        draw: u32,
    },
}

/// Default for schedules saved before changes could be forced.
fn unforced() -> Force {
    Force::No
}

impl Operation {
    /// Draws the removal or the addition of a member.
    pub(super) fn draw_change(rng: &mut Rng, nodes: usize) -> Operation {
        let node = rng.usize(..nodes);
        match rng.u32(..5) {
            0..2 => Operation::Leave {
                node,
                force: Force::No,
            },
            _ => Operation::Enter {
                node,
                at: rng.usize(..nodes),
                promotion: match rng.u32(..4) {
                    0 => Promotion::Asked,
                    _ => Promotion::CaughtUp,
                },
                force: Force::No,
            },
        }
    }

    fn forced(self) -> Operation {
        match self {
            Operation::Leave { node, .. } => Operation::Leave {
                node,
                force: Force::Yes,
            },
            Operation::Enter {
                node, at, promotion, ..
            } => Operation::Enter {
                node,
                at,
                promotion,
                force: Force::Yes,
            },
            Operation::Transfer { .. }
            | Operation::Move { .. }
            | Operation::Swap { .. }
            | Operation::Prefer(_)
            | Operation::Voters(_)
            | Operation::MemberTable(_) => self,
        }
    }
}

/// Draws operators in half of the runs. Calm runs have none, because their only leader must stay.
pub(super) fn draw_operators(plan: &mut Plan, profile: &Profile) {
    let rng = &mut stream(plan.seed, Stream::Operators, u64::MAX);
    if !profile.has(Part::Operators, rng.bool() && plan.ending != Ending::Calm) {
        return;
    }
    // Each kind of operation should occur several times, even in a short run.
    let min = if plan.is_short() { 60 } else { 0 };
    let rate = |rng: &mut Rng, low: u64, high: u64| log_uniform(rng, low.max(min), high);
    let operators = &mut plan.operators;
    operators.until_us = plan.length_us / 100 * rng.u64(50..=100);
    if rng.u32(..4) != 0 {
        operators.transfers_per_minute = rate(rng, 4, 600);
    }
    if rng.u32(..4) != 0 {
        operators.changes_per_minute = rate(rng, 15, 600);
        match rng.u32(..8) {
            0..3 => operators.spares = rng.usize(..plan.nodes),
            3 => {
                operators.spares = plan.nodes - 1;
                operators.spares_come = SparesCome::Named;
            }
            _ => {}
        }
        operators.forced_percent = [0, 0, 20, 100][rng.usize(..4)];
    }
    if rng.u32(..3) == 0 {
        operators.moves_per_minute = rate(rng, 4, 120);
    }
    let rng = &mut stream(plan.seed, Stream::MemberTable, u64::MAX);
    if operators.changes_per_minute > 0 && rng.bool() {
        operators.member_table_calls_per_minute = rate(rng, 100, 1_000);
    }
    if rng.u32(..3) == 0 {
        operators.placements_per_minute = rate(rng, 10, 300);
    }
}

pub(super) fn draw_operations(plan: &Plan) -> Vec<Step> {
    let rng = &mut stream(plan.seed, Stream::Operators, 0);
    let nodes = plan.nodes;
    let transfer = |rng: &mut Rng| Operation::Transfer {
        to: (rng.u32(..4) != 0).then(|| rng.usize(..nodes)),
    };
    let mut steps = repeat(plan, plan.operators.transfers_per_minute, rng, &transfer);
    let rng = &mut stream(plan.seed, Stream::Operators, 1);
    let change = |rng: &mut Rng| Operation::draw_change(rng, nodes);
    let mut changes = repeat(plan, plan.operators.changes_per_minute, rng, &change);
    force_some(&mut changes, plan);
    steps.extend(changes);
    let rng = &mut stream(plan.seed, Stream::Operators, 5);
    let moves = |rng: &mut Rng| Operation::Move {
        node: rng.usize(..nodes),
    };
    steps.extend(repeat(plan, plan.operators.moves_per_minute, rng, &moves));
    steps.extend(draw_member_table_calls(plan));
    steps.extend(draw_placements(plan));
    let rng = &mut stream(plan.seed, Stream::Operators, 6);
    if plan.operators.spares_come == SparesCome::Named {
        steps.push(Step {
            at_us: rng.u64(..plan.length_us / 4),
            action: Action::Crash {
                node: 0,
                remains: Remains::Synced,
                down_us: log_uniform(rng, 1_000, 500_000),
            },
        });
    }
    steps
}

fn draw_member_table_calls(plan: &Plan) -> Vec<Step> {
    let rng = &mut stream(plan.seed, Stream::MemberTable, 0);
    let call = |rng: &mut Rng| {
        let node = rng.usize(..plan.nodes);
        Operation::MemberTable(match rng.u32(..10) {
            0 => MemberTableCall::List,
            1 => MemberTableCall::Leave { node },
            2..6 => MemberTableCall::Join {
                node,
                at: rng.usize(..plan.nodes),
                promotion: [Promotion::Asked, Promotion::CaughtUp][rng.usize(..2)],
            },
            _ => MemberTableCall::Edit { draw: rng.u32(..) },
        })
    };
    repeat(plan, plan.operators.member_table_calls_per_minute, rng, &call)
}

fn draw_placements(plan: &Plan) -> Vec<Step> {
    let rng = &mut stream(plan.seed, Stream::Operators, 8);
    let placement =
        |rng: &mut Rng| [Operation::Prefer, Operation::Voters][rng.usize(..2)](NodeSet(rng.u8(..)));
    repeat(plan, plan.operators.placements_per_minute, rng, &placement)
}

fn force_some(changes: &mut [Step], plan: &Plan) {
    let rng = &mut stream(plan.seed, Stream::Operators, 4);
    for change in changes {
        let is_forced = rng.u64(..100) < plan.operators.forced_percent;
        if let Action::Operate { operation, .. } = &mut change.action
            && is_forced
        {
            *operation = operation.forced();
        }
    }
}

/// Draws operations of one kind at random moments.
fn repeat(plan: &Plan, per_minute: u64, rng: &mut Rng, draw: &dyn Fn(&mut Rng) -> Operation) -> Vec<Step> {
    let mut steps = Vec::new();
    let Some(mean_us) = 60_000_000_u64.checked_div(per_minute) else {
        return steps;
    };
    let mut at_us = exponential(rng, mean_us);
    while at_us < plan.operators.until_us {
        let action = Action::Operate {
            operation: draw(rng),
            via: rng.usize(..plan.nodes),
            patience_us: log_uniform(rng, 50_000, 8_000_000),
        };
        steps.push(Step { at_us, action });
        at_us += exponential(rng, mean_us).max(1);
    }
    steps
}

//! Sweeps over changes of members (R56 to R64). Wherever a node dies, the cluster ends with the
//! same voters.
//!
//! Operators repeat their requests, because a request may have been lost with the node that received it.

use raftkv_protocol::{Force, Promotion};

use super::{Sweep, operations, swept_plan};
use crate::operators::{Operation, SparesCome};
use crate::plan::Plan;
use crate::schedule::{Action, NodeSet, Remains, Scenario, Step};

/// Time of the first request of the operator, in microseconds.
const ASKED_US: u64 = 700_000;
/// End of the counted boundaries. An unfinished change is requested again by then.
const DONE_US: u64 = 1_350_000;
const LENGTH_US: u64 = 3_000_000;

/// Marks of a node that was admitted and became a voter.
const CAME_TO_VOTE: &[&str] = &[
    "node let into a running cluster",
    "learner promoted",
    "joint configuration left",
];

pub(super) fn sweeps() -> Vec<Sweep> {
    vec![
        Sweep {
            name: "join",
            what: "a node joins as a learner, and becomes a voter once it has caught up",
            scenario: joining(Promotion::CaughtUp),
            disks: &[3],
            marks: CAME_TO_VOTE,
        },
        Sweep {
            name: "promotion",
            what: "a learner without automatic promotion is promoted on request",
            scenario: joining(Promotion::Asked),
            disks: &[3],
            marks: &[
                "node let into a running cluster",
                "change of members proposed",
                "joint configuration left",
            ],
        },
        Sweep {
            name: "rejoin",
            what: "a node whose disk was lost rejoins without an operator",
            scenario: rejoining(),
            // The next sweep covers the disk of the new node.
            disks: &[],
            marks: &["member replaced without an operator", "joint configuration left"],
        },
        Sweep {
            name: "replacement",
            what: "a node whose disk was lost is replaced",
            scenario: replacing(),
            disks: &[2],
            marks: CAME_TO_VOTE,
        },
        Sweep {
            name: "removal",
            what: "the leader is removed",
            scenario: removing_the_leader(),
            disks: &[],
            marks: &[
                "leader hands over before it is removed",
                "joint configuration left",
            ],
        },
        Sweep {
            name: "switch",
            what: "the voters become learners, and the learners voters",
            scenario: switching(),
            disks: &[],
            marks: &[
                "leader hands over before it is demoted",
                "joint configuration left",
            ],
        },
        Sweep {
            name: "preference",
            what: "the leadership moves to a preferred member",
            scenario: preferring(),
            disks: &[],
            marks: &["leader hands over to a preferred member"],
        },
        Sweep {
            name: "growth",
            what: "a cluster of one node grows to three",
            scenario: growing(),
            disks: &[1, 2],
            marks: &[
                "peer of a node that was formed alone let in",
                "learner promoted",
                "joint configuration left",
            ],
        },
    ]
}

fn joining(promotion: Promotion) -> Scenario {
    let mut plan = swept_plan(4, LENGTH_US, (ASKED_US, DONE_US), &[0, 1, 2, 3]);
    plan.operators.spares = 1;
    let operation = |via| Operation::Enter {
        node: 3,
        at: via,
        promotion,
        force: Force::No,
    };
    let mut steps = asked_again(operation);
    steps.extend(operations(400_000, 40, 4));
    scenario(plan, steps)
}

fn replacing() -> Scenario {
    let plan = swept_plan(3, LENGTH_US, (ASKED_US, DONE_US), &[0, 1, 2]);
    let mut steps = asked_again(|via| Operation::Enter {
        node: 2,
        at: via,
        promotion: Promotion::CaughtUp,
        force: Force::No,
    });
    steps.push(Step {
        at_us: ASKED_US - 100_000,
        action: Action::Wipe {
            node: 2,
            down_us: 20_000,
        },
    });
    steps.extend(operations(400_000, 40, 3));
    scenario(plan, steps)
}

fn rejoining() -> Scenario {
    let plan = swept_plan(3, LENGTH_US, (1_000_000, DONE_US), &[0, 1, 2]);
    let mut steps = operations(400_000, 40, 3);
    steps.push(Step {
        at_us: 500_000,
        action: Action::Wipe {
            node: 2,
            down_us: 20_000,
        },
    });
    scenario(plan, steps)
}

fn removing_the_leader() -> Scenario {
    let mut others = vec![0, 1, 2, 3];
    others.retain(|&node| node != FIRST_LEADER);
    let plan = swept_plan(4, LENGTH_US, (ASKED_US, DONE_US), &others);
    let mut steps = asked_again(|_| Operation::Leave {
        node: FIRST_LEADER,
        force: Force::No,
    });
    steps.extend(operations(400_000, 40, 4));
    scenario(plan, steps)
}

/// First leader of these four nodes: the bootstrapping node. A mark confirms that it leads.
const FIRST_LEADER: usize = 0;

fn switching() -> Scenario {
    let (first, second) = (NodeSet::of(&[0, 1]), NodeSet::of(&[2, 3]));
    let mut plan = swept_plan(4, LENGTH_US, (ASKED_US, ASKED_US + 100_000), &[2, 3]);
    plan.swept.iter_mut().for_each(|swept| swept.learners = first);
    let mut steps = asked_again(|_| Operation::Voters(second));
    let action = Action::Operate {
        operation: Operation::Voters(first),
        via: FIRST_LEADER,
        patience_us: 150_000,
    };
    steps.push(Step {
        at_us: ASKED_US - 200_000,
        action,
    });
    steps.extend(operations(400_000, 40, 4));
    scenario(plan, steps)
}

fn preferring() -> Scenario {
    let mut plan = swept_plan(3, LENGTH_US, (ASKED_US, ASKED_US + 1_700_000), &[0, 1, 2]);
    plan.swept.iter_mut().for_each(|swept| swept.leader = Some(2));
    let mut steps = asked_again(|_| Operation::Prefer(NodeSet::of(&[2])));
    steps.truncate(3);
    steps.extend(operations(1_500_000, 40, 3));
    scenario(plan, steps)
}

fn growing() -> Scenario {
    let from_us = 200_000;
    // The first node hears its peers, elects itself, and admits them when they speak again.
    let mut plan = swept_plan(3, LENGTH_US, (from_us, from_us + 1_000_000), &[0, 1, 2]);
    plan.operators.spares = 2;
    plan.operators.spares_come = SparesCome::Named;
    let mut steps = operations(50_000, 40, 3);
    steps.push(Step {
        at_us: from_us,
        action: Action::Crash {
            node: 0,
            remains: Remains::Synced,
            down_us: 10_000,
        },
    });
    scenario(plan, steps)
}

/// Repeats an operation, each time at another node, because a node that is down receives nothing.
fn asked_again(operation: impl Fn(usize) -> Operation) -> Vec<Step> {
    let times = [0, 350_000, 700_000, 1_050_000, 1_400_000, 1_750_000];
    times
        .into_iter()
        .enumerate()
        .map(|(number, after_us)| Step {
            at_us: ASKED_US + after_us,
            action: Action::Operate {
                operation: operation(number % 3),
                via: number % 3,
                patience_us: 300_000,
            },
        })
        .collect()
}

fn scenario(plan: Plan, mut steps: Vec<Step>) -> Scenario {
    steps.sort_by_key(|step| step.at_us);
    Scenario { plan, steps }
}

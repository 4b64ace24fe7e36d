//! Schedules in which something stops without an error: a worker hangs, a link stalls, or messages reach another
//! machine than the one that had their address.

use fastrand::Rng;

use super::operators::Operation;
use super::plan::Plan;
use super::profile::{Part, Profile};
use super::random::{Stream, log_uniform, stream};
use super::schedule::{Action, LeaderFault, Remains, Step, Thread};

/// One in this many runs with faults has each of these kinds.
const ONE_IN: u32 = 6;

/// The threads that can hang. Those on which all writes depend are repeated.
const THREADS: [Thread; 14] = [
    Thread::Log,
    Thread::LogReader,
    Thread::History,
    Thread::History,
    Thread::Flush,
    Thread::Flush,
    Thread::Compact,
    Thread::Lookup,
    Thread::Lookup,
    Thread::Range,
    Thread::SnapshotOut,
    Thread::SnapshotIn,
    Thread::Check,
    Thread::FreeSpace,
];

/// Draws the steps of all three kinds.
pub(super) fn draw_stalls(plan: &Plan, profile: &Profile) -> Vec<Step> {
    let mut steps = Vec::new();
    if plan.nodes < 2 {
        return steps;
    }
    let draws = [draw_hang, draw_stalled_link, draw_crossing];
    let parts = [Part::Hang, Part::StalledLink, Part::Crossing];
    for ((draw, part), which) in draws.into_iter().zip(parts).zip(0..) {
        let rng = &mut stream(plan.seed, Stream::Stalls, which);
        if profile.has(part, rng.u32(..ONE_IN) == 0 && !plan.kinds.is_empty()) {
            for _ in 0..rng.u32(1..=2) {
                steps.extend(draw(plan, rng));
            }
        }
    }
    steps
}

/// Draws a hang, mostly at the leader. Only a lagging follower makes a leader read its log or a snapshot.
fn draw_hang(plan: &Plan, rng: &mut Rng) -> Vec<Step> {
    let at_us = rng.u64(plan.length_us / 3..plan.length_us);
    let thread = THREADS[rng.usize(..THREADS.len())];
    let node = (rng.u32(..4) == 0).then(|| rng.usize(..plan.nodes));
    let action = Action::Hang { node, thread };
    let mut steps = vec![Step { at_us, action }];
    if matches!(
        thread,
        Thread::LogReader | Thread::SnapshotOut | Thread::SnapshotIn
    ) {
        let action = Action::Crash {
            node: rng.usize(..plan.nodes),
            remains: Remains::PageCache,
            down_us: log_uniform(rng, 500_000, 5_000_000),
        };
        steps.push(Step { at_us, action });
    }
    steps
}

/// Draws a link of the leader that stalls, and the changes of leadership during that time.
fn draw_stalled_link(plan: &Plan, rng: &mut Rng) -> Vec<Step> {
    let timeout_us = plan.raft.election_timeout_us;
    let (for_us, back_us) = (rng.u64(2..8) * timeout_us, rng.u64(..8) * timeout_us);
    let at_us = rng.u64(plan.length_us / 10..plan.length_us);
    let action = Action::StallLink {
        peer: rng.usize(1..plan.nodes),
        for_us,
        back_us,
    };
    let mut steps = vec![Step { at_us, action }];
    for _ in 0..rng.u32(3..10) {
        let action = match rng.u32(..4) {
            0 => Action::Leader {
                fault: LeaderFault::Isolated,
                for_us: 3 * timeout_us,
            },
            _ => Action::Operate {
                operation: Operation::Transfer {
                    to: Some(rng.usize(..plan.nodes)),
                },
                via: rng.usize(..plan.nodes),
                patience_us: timeout_us,
            },
        };
        let at_us = at_us + rng.u64(..for_us + back_us);
        steps.push(Step { at_us, action });
    }
    steps
}

/// Draws two machines that get each other's addresses, with or without their knowledge.
fn draw_crossing(plan: &Plan, rng: &mut Rng) -> Vec<Step> {
    let node = rng.usize(..plan.nodes);
    let other = (node + rng.usize(1..plan.nodes)) % plan.nodes;
    let action = match rng.bool() {
        true => Action::CrossAddresses {
            node,
            other,
            for_us: log_uniform(rng, 100_000, 8_000_000),
        },
        false => Action::Operate {
            operation: Operation::Swap { node, other },
            via: node,
            patience_us: 0,
        },
    };
    let at_us = rng.u64(..plan.length_us);
    vec![Step { at_us, action }]
}

//! Sweeps over the installation of a snapshot at a follower (S03, R48, R49). A crash leaves the old state or
//! the new one, and the follower catches up.

use super::{Sweep, swept_plan};
use crate::plan::{Plan, StorePlan};
use crate::schedule::{Action, Asked, LeaderFault, Remains, Scenario, Step};

/// Time at which the isolated node is reachable again, and the first counted boundary, in microseconds.
const BACK_US: u64 = 1_000_000;
/// Time by which the node has installed the snapshot and the later entries, in microseconds.
const LEVEL_US: u64 = 1_600_000;

const MARKS: &[&str] = &[
    "peer needs a snapshot",
    "snapshot: received whole",
    "snapshot installed",
    "snapshot arrived at a peer",
];

pub(super) fn sweeps() -> Vec<Sweep> {
    vec![
        Sweep {
            name: "snapshot",
            what: "a follower that was down installs a snapshot",
            scenario: after(Action::Crash {
                node: 2,
                remains: Remains::Synced,
                down_us: BACK_US - AWAY_US,
            }),
            disks: &[2],
            marks: MARKS,
        },
        Sweep {
            name: "snapshot_over_a_conflict",
            what: "a deposed leader installs a snapshot over a conflicting log",
            scenario: after(Action::Leader {
                fault: LeaderFault::Isolated,
                for_us: BACK_US - AWAY_US,
            }),
            disks: &[0, 1, 2],
            marks: MARKS,
        },
    ]
}

/// Start of the isolation of one node, in microseconds.
const AWAY_US: u64 = 450_000;

/// Returns a scenario in which the others write more than the log retains while `gone` lasts.
fn after(gone: Action) -> Scenario {
    let mut steps = vec![Step {
        at_us: AWAY_US,
        action: gone,
    }];
    steps.extend(writes(400_000, BACK_US - 20_000, 8_000));
    // Writes continue during the snapshot.
    steps.extend(writes(BACK_US, LEVEL_US, 25_000));
    steps.sort_by_key(|step| step.at_us);
    Scenario { plan: plan(), steps }
}

/// Returns a plan with a short log, and with snapshots of several parts.
fn plan() -> Plan {
    let mut plan = swept_plan(3, 2_000_000, (BACK_US, LEVEL_US), &[0, 1, 2]);
    plan.raft.tail_bytes = 200;
    plan.store = StorePlan {
        memtables_bytes: 20_000,
        cache_bytes: 300,
        freeze_log_bytes: 4_000,
        log_tail_bytes: 2_000,
        log_tail_entries: 4,
        history_events: 20,
        seal_us: 300,
        flush_us: 1_000,
        lookup_us: 100,
        ..StorePlan::default()
    };
    plan.workload.value_bytes = 800;
    plan.workload.keys = 40;
    plan
}

fn writes(from_us: u64, until_us: u64, every_us: u64) -> Vec<Step> {
    let times = (from_us..until_us).step_by(every_us as usize);
    times
        .enumerate()
        .map(|(number, at_us)| Step {
            at_us,
            action: Action::Ask {
                client: number % 6,
                asked: Asked::Put,
                key: (number % 40) as u8,
                via: number % 3,
            },
        })
        .collect()
}

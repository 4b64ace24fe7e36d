//! Sweeps over the bootstrap, writes and flushes.

use super::{Sweep, operations, scripted_plan, swept_plan};
use crate::plan::StorePlan;
use crate::schedule::{Action, Remains, Scenario, Step};

pub(super) fn sweeps() -> Vec<Sweep> {
    vec![
        Sweep {
            name: "three_nodes",
            what: "three nodes bootstrap, elect a leader and write; the leader dies and restarts",
            scenario: three_nodes(),
            disks: &[],
            marks: &["cluster founded"],
        },
        Sweep {
            name: "one_node",
            what: "one node bootstraps alone and writes",
            scenario: one_node(),
            disks: &[],
            marks: &["cluster founded"],
        },
        Sweep {
            name: "flushes",
            what: "nearly every batch causes a flush, after which the log and the history are trimmed",
            scenario: flushing(),
            disks: &[],
            marks: &[
                "memtable flushed",
                "log cut after the base",
                "history given up through the log",
            ],
        },
        Sweep {
            name: "trims",
            what: "history becomes too old while slow flushes write large values",
            scenario: trimming(),
            disks: &[0],
            marks: &[
                "memtable flushed",
                "history: generations trimmed",
                "history: trim between the before-images and the ingest of a flush",
            ],
        },
    ]
}

fn three_nodes() -> Scenario {
    let mut plan = scripted_plan(3, 1_500_000);
    plan.raft.tail_bytes = 200;
    plan.raft.max_append_entries = 2;
    let mut steps = operations(400_000, 12, 3);
    steps.extend((0..3).map(|node| Step {
        at_us: 900_000 + 40_000 * node as u64,
        action: Action::Crash {
            node,
            remains: if node == 1 {
                Remains::PageCache
            } else {
                Remains::Synced
            },
            down_us: 30_000,
        },
    }));
    steps.extend(operations(1_200_000, 6, 3));
    steps.sort_by_key(|step| step.at_us);
    Scenario { plan, steps }
}

fn one_node() -> Scenario {
    Scenario {
        plan: scripted_plan(1, 300_000),
        steps: operations(50_000, 10, 1),
    }
}

fn flushing() -> Scenario {
    let mut plan = scripted_plan(2, 1_200_000);
    plan.store = StorePlan {
        memtables_bytes: 1_000,
        cache_bytes: 300,
        freeze_log_bytes: 200,
        log_tail_bytes: 100,
        log_tail_entries: 2,
        history_events: 6,
        seal_us: 300,
        flush_us: 2_000,
        lookup_us: 500,
        scan_pause_us: 50_000,
        scan_us: 5_000,
        ..StorePlan::default()
    };
    plan.workload.value_bytes = 300;
    Scenario {
        plan,
        steps: operations(400_000, 36, 2),
    }
}

fn trimming() -> Scenario {
    let mut plan = swept_plan(1, 2_200_000, (50_000, 2_200_000), &[0]);
    plan.store = StorePlan {
        freeze_log_bytes: 200,
        history_age_us: 1_000,
        seal_us: 300,
        flush_us: 130_000,
        ..StorePlan::default()
    };
    plan.workload.value_bytes = 2_000;
    Scenario {
        plan,
        steps: operations(50_000, 105, 1),
    }
}

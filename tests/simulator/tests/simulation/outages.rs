//! Time without a leader, with the timeouts of a real server.

use raftkv_simulator::{
    Action, Asked, Ending, LeaderFault, NodeSet, Options, Plan, Remains, Scenario, Statistics, Step, run,
};

const SECOND: u64 = 1_000_000;
const SEEDS: std::ops::Range<u64> = 0..5;

/// Runs three nodes with a write every 50 ms, and a fault after each `interval_us`.
fn run_series(seed: u64, interval_us: u64, faults: &[Action]) -> Statistics {
    let mut plan = Plan::healthy(seed);
    plan.nodes = 3;
    plan.ending = Ending::Abrupt;
    plan.length_us = (faults.len() as u64 + 1) * interval_us;
    plan.raft.election_timeout_us = SECOND;
    plan.workload.timeout_us = 200_000;
    let writes = (0..plan.length_us / 50_000).map(|number| Step {
        at_us: number * 50_000,
        action: Action::Ask {
            client: number as usize % plan.workload.clients,
            asked: Asked::Put,
            key: 0,
            via: number as usize % plan.nodes,
        },
    });
    let faults = faults.iter().zip(1..).map(|(fault, number)| Step {
        at_us: number * interval_us,
        action: fault.clone(),
    });
    let mut steps = Vec::from_iter(writes.chain(faults));
    steps.sort_by_key(|step| step.at_us);
    let outcome = run(&Scenario { plan, steps }, Options::default());
    assert_eq!(outcome.violations, [], "seed {seed}");
    outcome.statistics
}

fn of_leader(fault: LeaderFault, for_us: u64) -> Action {
    Action::Leader { fault, for_us }
}

#[test]
fn earlier_faults_do_not_delay_an_election() {
    let cut_off = of_leader(LeaderFault::Isolated, 5 * SECOND);
    let series = [
        Action::Pause {
            node: 1,
            for_us: 1_500_000,
        },
        of_leader(LeaderFault::Paused, 700_000),
        cut_off.clone(),
        Action::Split {
            half: NodeSet::one(2),
            bridge: NodeSet(0),
            for_us: 3 * SECOND,
        },
        of_leader(LeaderFault::Paused, 5 * SECOND),
        of_leader(LeaderFault::Crash(Remains::PageCache), 1_500_000),
        cut_off.clone(),
        of_leader(LeaderFault::Crash(Remains::Synced), 5 * SECOND),
        cut_off,
    ];
    for seed in SEEDS {
        let gap_us = run_series(seed, 7 * SECOND, &series).longest_gap_us;
        assert!((SECOND..1_600_000).contains(&gap_us), "seed {seed}: {gap_us} us");
    }
}

#[test]
fn a_cluster_that_restarts_has_a_leader_within_400_ms() {
    let down_us = 500_000;
    let series = vec![Action::PowerFailure { down_us }; 3];
    for seed in SEEDS {
        let gap_us = run_series(seed, 3 * SECOND, &series).longest_gap_us;
        assert!(
            (down_us..down_us + 400_000).contains(&gap_us),
            "seed {seed}: {gap_us} us"
        );
    }
}

#[test]
fn a_leader_that_is_often_late_survives_pauses_beyond_the_timeout() {
    let pauses_ms = [600, 800, 700, 1_600, 500, 1_800, 900, 1_700, 1_600];
    let series = pauses_ms.map(|pause_ms| of_leader(LeaderFault::Paused, pause_ms * 1000));
    for seed in SEEDS {
        assert_eq!(run_series(seed, 4 * SECOND, &series).elections, 1, "seed {seed}");
    }
}

#[test]
fn a_follower_that_restarts_causes_no_election() {
    // The node with the smallest name is the first leader.
    let series = [1, 2, 1, 2].map(|node| Action::Crash {
        node,
        remains: Remains::PageCache,
        down_us: 100_000,
    });
    for seed in SEEDS {
        assert_eq!(run_series(seed, SECOND, &series).elections, 1, "seed {seed}");
    }
}

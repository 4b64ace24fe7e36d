//! The gate of a node that starts, has no leader, or has a hanging disk.

use std::time::Duration;

use raftkv_core::internal::{Gate, Outage};
use raftkv_protocol::{Consistency, ErrorCode};

use super::steps::{
    Cluster, Moves, add_held, assert_refuses_at_once, code, config, ends_of_watches, found, get, joiner,
    name, put, three_and, write,
};

const SECOND: Duration = Duration::from_secs(1);

fn gate(cluster: &Cluster, machine: usize) -> Gate {
    cluster.node(machine).gate()
}

fn wait_for(cluster: &mut Cluster, machine: usize, expected: Gate) {
    cluster.run_until(&format!("{expected:?}"), |cluster| {
        gate(cluster, machine) == expected
    });
}

fn assert_serves_stale_reads(cluster: &mut Cluster, machine: usize) {
    assert!(found(&cluster.call(machine, get("k", Consistency::Stale))).is_some());
}

#[test]
fn r160_a_node_without_a_leader_closes_its_gate_after_the_time_of_an_election() {
    for is_leader in [false, true] {
        let mut cluster = Cluster::ready(1);
        let apart = if is_leader {
            cluster.leader().unwrap()
        } else {
            cluster.follower()
        };
        write(&mut cluster, apart, "k");
        cluster.isolate(apart);
        cluster.run_until("it misses the leader", |cluster| {
            cluster.node(apart).leader_term(cluster.now).is_none()
        });
        let wait = cluster.settings(apart).leader_wait;
        cluster.run_for(wait * 9 / 10);
        let waiting = cluster.ask(apart, put("k", "waits"));
        assert_eq!(
            (gate(&cluster, apart), cluster.answer(waiting)),
            (Gate::Open, None)
        );

        cluster.run_for(wait / 5);
        assert_eq!(gate(&cluster, apart), Gate::Leaderless);
        assert_eq!(cluster.answer(waiting).and_then(code), Some(ErrorCode::NoLeader));
        assert_refuses_at_once(&mut cluster, apart, ErrorCode::NoLeader);
        assert_serves_stale_reads(&mut cluster, apart);
        cluster.run_for(10 * SECOND);
        assert_eq!(ends_of_watches(&mut cluster, apart), 1);

        cluster.rejoin(apart);
        wait_for(&mut cluster, apart, Gate::Open);
        write(&mut cluster, apart, "after");
    }
}

#[test]
fn r160_a_follower_whose_disk_hangs_closes_its_gate_until_the_disk_returns() {
    let mut cluster = Cluster::ready(2);
    let (leader, stalled) = (cluster.leader().unwrap(), cluster.follower());
    write(&mut cluster, stalled, "k");
    cluster.stall_disk(stalled);
    write(&mut cluster, leader, "missed");
    wait_for(&mut cluster, stalled, Gate::Stalled);
    assert!(!cluster.node(stalled).status(cluster.now).ready);
    assert_eq!(ends_of_watches(&mut cluster, stalled), 1);
    assert_refuses_at_once(&mut cluster, stalled, ErrorCode::NotServing);
    assert_serves_stale_reads(&mut cluster, stalled);

    cluster.resume_disk(stalled);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    assert_eq!(gate(&cluster, stalled), Gate::Open);
    write(&mut cluster, stalled, "after");
}

#[test]
fn r160_no_gate_closes_while_all_disks_hang() {
    let mut cluster = Cluster::ready(3);
    (0..3).for_each(|machine| cluster.stall_disk(machine));
    cluster.ask(cluster.leader().unwrap(), put("k", "v"));
    cluster.run_for(20 * SECOND);
    for machine in 0..3 {
        assert_eq!(
            (gate(&cluster, machine), ends_of_watches(&mut cluster, machine)),
            (Gate::Open, 0)
        );
    }
}

#[test]
fn r160_a_new_node_is_about_to_serve_only_for_a_moment_and_a_lost_one_not_at_all() {
    let mut cluster = Cluster::new((1..=3).map(|number| config(number, &[1, 2, 3])).collect(), 4);
    cluster.start(0);
    assert_eq!(gate(&cluster, 0), Gate::Opening);
    cluster.run_for(2 * SECOND);
    assert_eq!(gate(&cluster, 0), Gate::Closed(Outage::Unformed));
    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    assert_eq!([0, 1, 2].map(|machine| gate(&cluster, machine)), [Gate::Open; 3]);

    let lost = cluster.follower();
    cluster.wipe(lost);
    cluster.start(lost);
    cluster.run_until("it knows its loss", |cluster| {
        !cluster.node(lost).repairs().is_empty()
    });
    assert_eq!(gate(&cluster, lost), Gate::Closed(Outage::Unformed));
}

#[test]
fn r160_a_new_member_refuses_calls_until_it_has_applied_its_admission() {
    let mut cluster = three_and(vec![joiner(4, 1)], 5);
    cluster.start(3);
    cluster.run_for(2 * SECOND);
    cluster.ask(0, add_held(name(4)));
    cluster.run_until("it is admitted", |cluster| cluster.is_formed(3));
    cluster.isolate(3);
    assert_eq!(gate(&cluster, 3), Gate::Closed(Outage::Unformed));
    assert_refuses_at_once(&mut cluster, 3, ErrorCode::NoLeader);
    cluster.rejoin(3);
    wait_for(&mut cluster, 3, Gate::Open);
}

#[test]
fn r112_an_empty_node_that_misses_only_the_leader_advises_no_recovery() {
    let mut cluster = Cluster::ready(6);
    let (leader, lost) = (cluster.leader().unwrap(), cluster.follower());
    cluster.set_apart(&[[leader, lost]]);
    cluster.wipe(lost);
    cluster.start(lost);
    let advice = |cluster: &Cluster| {
        let reason = cluster.node(lost).status(cluster.now).not_ready_because;
        format!("{reason:?} {:?}", cluster.node(lost).repairs())
    };
    for _ in 0..100 {
        cluster.run_for(SECOND / 5);
        assert!(!advice(&cluster).contains("recover"), "{}", advice(&cluster));
    }
    assert!(advice(&cluster).contains(&format!("does not hear {}", name(leader + 1))));

    cluster.kill(leader);
    cluster.run_until("the majority is really lost", |cluster| {
        advice(cluster).contains("recover")
    });
}

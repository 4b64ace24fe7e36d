//! An old cluster version is replayed and raised, and serves no client (R173).

use std::time::Duration;

use raftkv_protocol::{ClusterVersion, Consistency, ErrorCode, Request};

use super::steps::{
    Cluster, code, config, get, has, is_ready, name, put, remove, wait_for, why_not_ready, write,
};

/// Three nodes that serve at this version, and have the key `old`.
fn old_cluster(version: u8) -> Cluster {
    let mut cluster = Cluster::new((1..=3).map(|number| config(number, &[1, 2, 3])).collect(), 710);
    cluster.set_builds_of(ClusterVersion(version), &[1]);
    (0..3).for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, 0..3);
    cluster.set_builds_of(ClusterVersion(version), &[]);
    assert_eq!((cluster.leader(), version_of(&cluster, 0)), (Some(0), version));
    write(&mut cluster, 0, "old");
    cluster
}

fn version_of(cluster: &Cluster, machine: usize) -> u8 {
    cluster
        .node(machine)
        .store()
        .expect("it has a log")
        .cluster_version()
        .0
}

/// Stops all nodes, and starts these with the present build.
fn upgrade(cluster: &mut Cluster, machines: &[usize]) {
    for machine in 0..3 {
        cluster.kill(machine);
        cluster.set_present_build(machine);
    }
    machines.iter().for_each(|machine| cluster.start(*machine));
}

#[test]
fn r173_a_quorum_raises_each_old_version_and_an_absent_member_follows() {
    for version in 1..7 {
        let mut cluster = old_cluster(version);
        cluster.isolate(2);
        write(&mut cluster, 0, "late");
        cluster.rejoin(2);
        upgrade(&mut cluster, &[1]);
        cluster.run_for(Duration::from_secs(5));
        let stale = cluster.call(1, get("old", Consistency::Stale));
        assert_eq!(code(&stale), Some(ErrorCode::NotServing));
        assert!(why_not_ready(&cluster, 1).contains("a majority of the voters"));

        cluster.start(2);
        wait_for(&mut cluster, [1, 2]);
        cluster.start(0);
        wait_for(&mut cluster, 0..3);
        for machine in 0..3 {
            assert!(has(&mut cluster, machine, "old") && has(&mut cluster, machine, "late"));
            assert_eq!(version_of(&cluster, machine), 7);
        }
    }
}

#[test]
fn r173_a_joint_configuration_is_left_before_the_raise() {
    for version in [1, 6] {
        let mut cluster = old_cluster(version);
        cluster.ask(0, remove(name(3)));
        cluster.run_until("the followers have the joint configuration", |cluster| {
            let raft = cluster.node(1).raft().expect("it has a log");
            raft.configuration().outgoing.is_some() && raft.persisted_index() == raft.last().index
        });
        upgrade(&mut cluster, &[0, 1]);
        wait_for(&mut cluster, [0, 1]);
        assert_eq!(cluster.node(0).status(cluster.now).members.len(), 2);
        assert!(version_of(&cluster, 0) == 7 && has(&mut cluster, 1, "old"));
    }
}

#[test]
fn r173_low_disks_do_not_prevent_the_raise() {
    let mut cluster = old_cluster(1);
    upgrade(&mut cluster, &[0, 1, 2]);
    for machine in 0..3 {
        cluster.measure(machine, cluster.settings(machine).retention.reserve_bytes - 1);
    }
    wait_for(&mut cluster, 0..3);
    assert_eq!(code(&cluster.call(0, put("new", "v"))), Some(ErrorCode::NoSpace));
    assert!(has(&mut cluster, 0, "old"));
}

#[test]
fn r173_beside_a_leader_that_serves_an_old_version_the_status_names_the_command() {
    let mut cluster = old_cluster(6);
    cluster.kill(2);
    cluster.set_present_build(2);
    cluster.start(2);
    cluster.run_for(Duration::from_secs(5));
    assert!(why_not_ready(&cluster, 2).ends_with("run: kvctl cluster-version raise"));
    assert_eq!(
        code(&cluster.call(2, put("new", "v"))),
        Some(ErrorCode::NotServing)
    );

    // Its vote and its log still count.
    cluster.kill(1);
    write(&mut cluster, 0, "new");
    cluster.start(1);
    wait_for(&mut cluster, [1]);
    assert_eq!(code(&cluster.call(0, Request::RaiseClusterVersion)), None);
    cluster.run_until("it serves", |cluster| is_ready(cluster, 2));
    assert!(has(&mut cluster, 2, "new"));
}

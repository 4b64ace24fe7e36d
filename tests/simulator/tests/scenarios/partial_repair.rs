//! A damaged leader whose only follower needs a snapshot. Only a partial repair can end that outage.

use std::time::Duration;

use raftkv_protocol::Consistency;
use raftkv_replica::{ReplicaSettings, Restart, RetentionConfig};
use raftkv_store::StoreConfig;

use super::steps::{
    Cluster, Moves, WHILE, found, get, name, put, tiny, transfer, wait_for, why_not_ready, write, write_many,
};

const LEADER: usize = 0;
const WIPED: usize = 1;
const LAGGING: usize = 2;

fn large_value() -> String {
    "large".repeat(120)
}

fn put_large(cluster: &mut Cluster) {
    cluster
        .call(LEADER, put("large", &large_value()))
        .outcome
        .unwrap();
    cluster.run_for(Duration::from_secs(2));
}

/// Three nodes, of which the lagging one has the default limits, and so keeps its few writes in memory.
fn three_nodes() -> Cluster {
    let roomy = ReplicaSettings {
        store: StoreConfig::default(),
        retention: RetentionConfig::default(),
        ..tiny(3)
    };
    let mut cluster = Cluster::ready_with(vec![tiny(1), tiny(2), roomy], 1);
    cluster.call(LEADER, transfer(Some(name(1)))).outcome.unwrap();
    cluster
}

/// The leader writes beyond its log and its history. Then it finds its large value damaged, the second node loses its disk,
/// and the lagging node returns.
fn lose_the_large_value(cluster: &mut Cluster) {
    write_many(cluster, &[LEADER], 200);
    cluster.wipe(WIPED);
    cluster.damage_values(LEADER);
    cluster.start(WIPED);
    cluster.start(LAGGING);
    let log = |machine: usize| cluster.node(machine).raft().unwrap();
    assert!(log(LAGGING).last().index < log(LEADER).base().index);
}

#[test]
fn r170_a_lagging_member_supplies_a_value_that_it_has_not_flushed() {
    let mut cluster = three_nodes();
    put_large(&mut cluster);
    cluster.kill(LAGGING);
    lose_the_large_value(&mut cluster);
    cluster.run_until("the leader is mended", |cluster| {
        cluster.restart_wanted(LEADER) == Some(Restart::PartialRepairResult)
    });
    // The server completes the pending writes before it starts again.
    cluster.run_for(Duration::from_millis(100));
    cluster.leave(LEADER);
    cluster.start(LEADER);
    wait_for(&mut cluster, 0..3);
    write(&mut cluster, WIPED, "later");
    for machine in 0..3 {
        let read = cluster.call(machine, get("large", Consistency::Linearizable));
        assert_eq!(found(&read).unwrap().value, large_value());
    }
}

#[test]
fn a_damaged_leader_waits_for_a_value_that_no_member_has() {
    let mut cluster = three_nodes();
    cluster.kill(LAGGING);
    put_large(&mut cluster);
    lose_the_large_value(&mut cluster);
    cluster.run_for(WHILE * 3);
    assert_eq!(cluster.restart_wanted(LEADER), None);
    let obstacle = why_not_ready(&cluster, LEADER);
    assert!(obstacle.contains("asks them for 1 keys"), "{obstacle}");
}

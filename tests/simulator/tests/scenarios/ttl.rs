//! Keys with a time to live: identical on every node, across leaders and pauses.

use std::time::Duration;

use raftkv_protocol::{
    Command, Consistency, GroupId, LeaseId, Lifetime, Op, PeerMessage, Previous, RaftBody, RaftMessage, Txn,
};
use raftkv_store::Looked;

use super::steps::{Cluster, Moves, found, get, put, put_with_ttl, write_request};

fn is_present(cluster: &Cluster, machine: usize, key: &str) -> bool {
    let store = cluster.node(machine).store().unwrap();
    matches!(store.look(key.as_bytes()), Looked::Found(_))
}

#[test]
fn key_expires_on_all_nodes_without_any_request() {
    let mut cluster = Cluster::ready(1);
    assert!(
        cluster
            .call(0, put_with_ttl("k", "v", Some(2000)))
            .outcome
            .is_ok()
    );
    cluster.run_for(Duration::from_millis(1800));
    assert!((0..3).all(|machine| is_present(&cluster, machine, "k")));
    cluster.run_for(Duration::from_millis(400));
    assert!((0..3).all(|machine| !is_present(&cluster, machine, "k")));
    let hashes: Vec<_> = (0..3)
        .map(|machine| cluster.node(machine).store().unwrap().state_hash())
        .collect();
    assert!(hashes.iter().all(|hash| *hash == hashes[0]));
}

#[test]
fn ticks_end_when_no_key_can_expire() {
    let mut cluster = Cluster::ready(2);
    assert!(cluster.call(0, put_with_ttl("k", "v", Some(100))).outcome.is_ok());
    cluster.run_for(Duration::from_secs(1));
    let last = cluster.node(0).raft().unwrap().last();
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(cluster.node(0).raft().unwrap().last(), last);
}

#[test]
fn time_without_a_leader_does_not_count() {
    let mut cluster = Cluster::ready(3);
    assert!(
        cluster
            .call(0, put_with_ttl("k", "v", Some(3000)))
            .outcome
            .is_ok()
    );
    cluster.run_for(Duration::from_millis(1000));
    (0..3).for_each(|machine| cluster.kill(machine));
    cluster.run_for(Duration::from_secs(20));
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all are ready", Cluster::all_ready);
    cluster.run_for(Duration::from_secs(1));
    assert!(
        is_present(&cluster, 0, "k"),
        "two seconds had been left, one has passed"
    );
    cluster.run_for(Duration::from_secs(2));
    assert!((0..3).all(|machine| !is_present(&cluster, machine, "k")));
}

/// The links stall and the leader fails. They recover much later, and deliver its last heartbeats.
#[test]
fn late_heartbeat_does_not_count_the_time_without_a_leader() {
    let mut cluster = Cluster::ready(7);
    cluster
        .call(0, put_with_ttl("k", "v", Some(3000)))
        .outcome
        .unwrap();
    cluster.run_for(Duration::from_millis(1000));
    let old = cluster.leader().unwrap();
    let followers = [(old + 1) % 3, (old + 2) % 3];
    let heartbeats = followers.map(|machine| RaftMessage {
        cluster: cluster.membership(old).unwrap().cluster,
        group: GroupId(0),
        from: cluster.node(old).identity(),
        to: cluster.node(machine).identity(),
        term: cluster.node(old).raft().unwrap().term().0,
        body: RaftBody::Heartbeat {
            session: 1,
            commit: None,
            round: 0,
        },
    });
    (0..3).for_each(|machine| cluster.isolate(machine));
    cluster.kill(old);
    cluster.run_for(Duration::from_secs(20));
    for (machine, heartbeat) in followers.into_iter().zip(heartbeats) {
        cluster.inject(machine, PeerMessage::Raft(heartbeat));
        cluster.rejoin(machine);
    }
    cluster.run_until("a new leader", |cluster| cluster.leader().is_some());
    cluster.run_for(Duration::from_secs(1));
    assert!(
        is_present(&cluster, followers[0], "k"),
        "two seconds had been left, one has passed"
    );
    cluster.run_for(Duration::from_secs(2));
    assert!(!is_present(&cluster, followers[0], "k"));
}

#[test]
fn new_leader_goes_on_where_log_time_stood() {
    let mut cluster = Cluster::ready(4);
    assert!(
        cluster
            .call(0, put_with_ttl("k", "v", Some(4000)))
            .outcome
            .is_ok()
    );
    cluster.run_for(Duration::from_millis(1500));
    let old = cluster.leader().unwrap();
    cluster.kill(old);
    cluster.run_until("a new leader", |cluster| cluster.leader().is_some());
    let leader = cluster.leader().unwrap();
    cluster.run_for(Duration::from_millis(1500));
    assert!(is_present(&cluster, leader, "k"));
    cluster.run_for(Duration::from_millis(2500));
    assert!(!is_present(&cluster, leader, "k"));
}

#[test]
fn write_without_ttl_keeps_the_key() {
    let mut cluster = Cluster::ready(5);
    assert!(cluster.call(1, put_with_ttl("k", "v", Some(500))).outcome.is_ok());
    assert!(cluster.call(2, put("k", "w")).outcome.is_ok());
    cluster.run_for(Duration::from_secs(3));
    assert!(found(&cluster.call(0, get("k", Consistency::Linearizable))).is_some());
}

#[test]
fn thirty_thousand_due_keys_expire_within_a_second() {
    let mut cluster = Cluster::ready(6);
    let leader = cluster.leader().unwrap();
    let ids = Vec::from_iter((1..=30).map(LeaseId));
    for &id in &ids {
        let keys = Vec::from_iter((0..1000).map(|number| format!("{}/{number}", id.0)));
        let puts = keys.iter().map(|key| Op::Put {
            key: key.as_bytes(),
            value: b"",
            lifetime: Lifetime::Lease(id),
            previous: Previous::Unwanted,
        });
        let grant = Command::GrantLease {
            id: Some(id),
            ttl_ms: 5000,
        };
        let attach = Command::Txn(Txn {
            then: puts.collect(),
            ..Txn::default()
        });
        for command in [grant, attach] {
            cluster.call(leader, write_request(&command)).outcome.unwrap();
        }
    }
    cluster
        .call(leader, write_request(&Command::RenewLeases { ids }))
        .outcome
        .unwrap();
    let leases =
        |cluster: &Cluster| [0, 1, 2].map(|machine| cluster.node(machine).store().unwrap().lease_count());
    let ticks = |cluster: &Cluster| cluster.logged(leader, |command| *command == Command::Tick);
    cluster.run_for(Duration::from_millis(4900));
    assert_eq!(leases(&cluster), [30; 3]);
    let before = ticks(&cluster);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(leases(&cluster), [0; 3]);
    assert!(!is_present(&cluster, leader, "30/999"));
    assert!(ticks(&cluster) <= before + 31, "one tick for each lease");
}

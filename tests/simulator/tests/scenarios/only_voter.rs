//! A node that once ran alone never serves alone again because it has forgotten its cluster (R164).

use std::time::Duration;

use raftkv_protocol::{Consistency, ErrorCode};
use raftkv_replica::ReplicaSettings;

use super::steps::{
    Cluster, add, code, config, get, has, is_ready, joiner, kill_each, name, put, refusal, remove,
    start_each, voters, wait_for, why_not_ready, write,
};

const ALL: [usize; 3] = [1, 2, 3];
const A_WHILE: Duration = Duration::from_secs(15);

/// Node 1 has run alone, has written the key `old`, and is stopped. Its settings now name the two others, which are off.
fn about_to_grow(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(vec![config(1, &[]), config(2, &ALL), config(3, &ALL)], seed);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    write(&mut cluster, 0, "old");
    cluster.kill(0);
    cluster.reconfigure(0, config(1, &ALL));
    cluster
}

fn grow(cluster: &mut Cluster) {
    start_each(cluster, 0..3);
    cluster.run_until("three vote", |cluster| voters(cluster).len() == 3);
}

#[track_caller]
fn assert_waits_for(cluster: &mut Cluster, peers: &str) {
    let reason = format!("waits for an answer from {peers}. ");
    assert!(why_not_ready(cluster, 0).contains(&reason));
    for request in [put("lost", "1"), get("old", Consistency::Linearizable)] {
        let failure = cluster.call(0, request).outcome.unwrap_err();
        assert_eq!(failure.code, ErrorCode::NoLeader);
    }
}

#[test]
fn r164_a_copy_from_the_time_alone_serves_nothing_until_it_has_caught_up() {
    for seed in 0..4 {
        let mut cluster = about_to_grow(seed);
        let older = cluster.files(0);
        grow(&mut cluster);
        write(&mut cluster, 0, "new");
        kill_each(&mut cluster, 0..3);
        cluster.put_files(0, older);
        cluster.start(0);
        cluster.run_for(A_WHILE);
        assert_waits_for(&mut cluster, "node2 (127.0.0.1:7002), node3 (127.0.0.1:7003)");

        // The answer of a member is no permission.
        cluster.start(1);
        cluster.run_for(Duration::from_millis(seed * 300));
        assert_ne!(cluster.leader(), Some(0));
        cluster.start(2);
        cluster.run_until("all are ready", Cluster::all_ready);
        assert!(has(&mut cluster, 0, "new") && !has(&mut cluster, 1, "lost"));
    }
}

#[test]
fn a_growing_node_serves_when_all_new_peers_have_answered() {
    let mut cluster = about_to_grow(10);
    start_each(&mut cluster, 0..2);
    cluster.run_for(A_WHILE);
    assert_waits_for(&mut cluster, "node3 (127.0.0.1:7003)");
    assert!(!cluster.is_initialized(1));
    cluster.start(2);
    cluster.run_until("three vote", |cluster| voters(cluster).len() == 3);
    assert!(has(&mut cluster, 2, "old"));
}

#[test]
fn the_only_voter_does_not_wait_for_former_members() {
    let mut cluster = about_to_grow(11);
    grow(&mut cluster);
    for number in [2, 3] {
        assert_eq!(code(&cluster.call(0, remove(name(number)))), None);
    }
    kill_each(&mut cluster, 0..3);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    assert!(has(&mut cluster, 0, "old"));
}

#[test]
fn a_single_node_admits_no_member_before_its_settings_name_one() {
    let mut cluster = Cluster::new(vec![config(1, &[]), joiner(2, 1)], 12);
    let settings = ReplicaSettings {
        lacks_peers: true,
        ..cluster.settings(0).clone()
    };
    cluster.start_with(0, |start| start.settings = settings);
    cluster.start(1);
    cluster.run_for(Duration::from_secs(2));
    let refused = cluster.call(0, add(name(2)));
    assert!(refusal(&refused).contains("--peers node2=127.0.0.1:7002"));

    cluster.kill(0);
    cluster.reconfigure(0, config(1, &[1, 2]));
    cluster.start(0);
    cluster.run_until("it serves", |cluster| is_ready(cluster, 0));
    assert_eq!(code(&cluster.call(0, add(name(2)))), None);
    cluster.run_until("two vote", |cluster| voters(cluster).len() == 2);
}

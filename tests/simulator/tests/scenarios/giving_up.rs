//! Writes whose clients may have given up, where the node cannot know that yet.

use std::time::Duration;

use raftkv_protocol::ErrorCode;
use raftkv_replica::Input;

use super::steps::{Cluster, Moves, code, config, from, has, put, write};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn r161_a_forwarded_write_that_was_overwritten_is_not_sent_again() {
    let configs = (1..=5).map(|number| config(number, &[1, 2, 3, 4, 5]));
    let mut cluster = Cluster::ready_with(configs.collect(), 1);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    let others = Vec::from_iter((0..5).filter(|machine| ![leader, follower].contains(machine)));
    let pairs = others
        .iter()
        .flat_map(|&other| [[leader, other], [follower, other]]);
    cluster.set_apart(&Vec::from_iter(pairs));
    let token = cluster.ask_patiently(follower, put("lost", "v"), 60 * SECOND);
    cluster.run_for(6 * SECOND);
    write(&mut cluster, others[0], "other");
    cluster.set_apart(&[]);
    assert_eq!(code(&cluster.wait(token)), Some(ErrorCode::NoLeader));
    assert!(!has(&mut cluster, follower, "lost"));
}

/// They are more than the leader lets into its log at a time.
#[test]
fn r161_no_write_outlasts_a_leader_that_is_cut_off() {
    let mut cluster = Cluster::ready(5);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.isolate(leader);
    let large = put("lost", &"v".repeat(50_000));
    let ask = |sender| cluster.ask_patiently(leader, from(sender, large.clone()), 60 * SECOND);
    let writes = Vec::from_iter((1..=400).map(ask));
    assert!(cluster.node(leader).backlog(cluster.now).queued_writes > 0);
    cluster.run_for(6 * SECOND);
    write(&mut cluster, follower, "other");
    cluster.rejoin(leader);
    cluster.run_for(5 * SECOND);
    assert!(
        writes
            .into_iter()
            .all(|token| cluster.answer(token).map(code) != Some(None))
    );
    assert!(!has(&mut cluster, follower, "lost"));
}

#[test]
fn r172_after_a_pause_a_write_waits_for_its_cancellation() {
    for is_leader in [false, true] {
        let mut cluster = Cluster::ready(2);
        let paused = if is_leader {
            cluster.leader().unwrap()
        } else {
            cluster.follower()
        };
        let heartbeat = cluster.settings(paused).raft.heartbeat_interval;
        cluster.sleep([paused], heartbeat * 5);
        let [cancelled, kept] = ["cancelled", "kept"].map(|key| cluster.ask(paused, put(key, "v")));
        cluster.run_for(heartbeat);
        cluster.tell(paused, Input::Cancelled([cancelled].into()));
        assert_eq!(code(&cluster.wait(kept)), None);
        assert!(!has(&mut cluster, paused, "cancelled"));
    }
}

#[test]
fn r172_a_leader_that_was_replaced_during_its_pause_forwards_the_waiting_writes() {
    let mut cluster = Cluster::ready(3);
    let former = cluster.leader().unwrap();
    cluster.sleep([former], 10 * SECOND);
    let token = cluster.ask_patiently(former, put("k", "v"), 7 * SECOND);
    assert_eq!(code(&cluster.wait(token)), None);
}

#[test]
fn r172_a_node_that_pauses_all_the_time_still_writes() {
    let mut cluster = Cluster::ready_with(vec![config(1, &[])], 4);
    let pause = cluster.settings(0).raft.heartbeat_interval * 4;
    cluster.sleep([0], pause);
    let token = cluster.ask_patiently(0, put("k", "v"), 60 * SECOND);
    for _ in 0..5 {
        cluster.sleep([0], pause);
        cluster.settle(0);
    }
    assert_eq!(cluster.answer(token).map(code), Some(None));
}

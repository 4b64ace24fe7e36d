//! The messages and syncs of a quiet cluster with the default timers, and what its savings must not delay.

use std::time::Duration;

use raftkv_protocol::Consistency::Linearizable;

use super::steps::{Cluster, Moves, config, get, put};

const SECOND: Duration = Duration::from_secs(1);
const ROUND_TRIP: Duration = Duration::from_micros(400);

/// A cluster that has been idle for a while, and its leader.
fn idle_cluster() -> (Cluster, usize) {
    let with_defaults = |number| {
        let mut config = config(number, &[1, 2, 3]);
        config.raft.election_timeout = SECOND;
        config
    };
    let mut cluster = Cluster::ready_with((1..=3).map(with_defaults).collect(), 1);
    cluster.run_for(5 * SECOND);
    let leader = cluster.leader().unwrap();
    (cluster, leader)
}

/// Returns the messages and the syncs during `act`.
fn cost(cluster: &mut Cluster, act: impl FnOnce(&mut Cluster)) -> (usize, usize) {
    cluster.senders.clear();
    cluster.syncs.clear();
    act(cluster);
    (cluster.senders.len(), cluster.syncs.values().sum())
}

/// Runs until the next periodic heartbeat has been answered, so that none falls into the following 10 ms.
fn pass_a_heartbeat(cluster: &mut Cluster, leader: usize) {
    cluster.senders.clear();
    cluster.run_until("a heartbeat", |cluster| {
        cluster.senders.ends_with(&[leader, leader])
    });
    cluster.run_for(10 * ROUND_TRIP);
}

#[test]
fn an_idle_second_has_ten_rounds_of_heartbeats_and_no_sync() {
    let (mut cluster, _) = idle_cluster();
    let (messages, syncs) = cost(&mut cluster, |cluster| cluster.run_for(10 * SECOND));
    // The rest are the announcements, by which nodes notice copies and other clusters.
    assert!(
        (400..=500).contains(&messages),
        "{messages} messages in ten seconds"
    );
    assert_eq!(syncs, 0);
}

#[test]
fn a_put_takes_three_messages_for_each_follower_and_all_nodes_apply_it_at_once() {
    let (mut cluster, leader) = idle_cluster();
    pass_a_heartbeat(&mut cluster, leader);
    let used = cost(&mut cluster, |cluster| {
        assert!(cluster.call(leader, put("k", "v")).outcome.is_ok());
        cluster.run_for(ROUND_TRIP);
        let revision = |machine| cluster.node(machine).status(cluster.now).revision;
        assert!((0..3).all(|machine| revision(machine) == revision(leader)));
        cluster.run_for(10 * ROUND_TRIP);
    });
    // The append, its acknowledgement, and the notice of the commit.
    assert_eq!(used, (6, 3));
}

#[test]
fn a_follower_with_a_slow_disk_applies_a_put_without_waiting_for_a_heartbeat() {
    let (mut cluster, leader) = idle_cluster();
    let slow = cluster.follower();
    cluster.stall_disk(slow);
    pass_a_heartbeat(&mut cluster, leader);
    assert!(cluster.call(leader, put("k", "v")).outcome.is_ok());
    cluster.run_for(Duration::from_millis(2) + ROUND_TRIP);
    let revision = |machine| cluster.node(machine).status(cluster.now).revision;
    assert_eq!(revision(slow), revision(leader));
}

#[test]
fn a_lone_read_asks_one_follower_and_soon_the_other_if_that_one_is_silent() {
    let (mut cluster, leader) = idle_cluster();
    pass_a_heartbeat(&mut cluster, leader);
    let used = cost(&mut cluster, |cluster| {
        assert!(cluster.call(leader, get("k", Linearizable)).outcome.is_ok());
        cluster.run_for(10 * ROUND_TRIP);
    });
    assert_eq!(used, (2, 0));
    let asked = cluster.senders[1];
    cluster.isolate(asked);
    let mut timed_read = || {
        let began = cluster.now;
        assert!(cluster.call(leader, get("k", Linearizable)).outcome.is_ok());
        cluster.now.since(began)
    };
    assert_eq!(timed_read(), Duration::from_millis(2) + ROUND_TRIP);
    assert_eq!(timed_read(), ROUND_TRIP);
}

#[test]
fn a_leader_does_not_rest_while_a_heartbeat_is_unanswered() {
    let (mut cluster, leader) = idle_cluster();
    let sent_in_a_second = |cluster: &mut Cluster| {
        cost(cluster, |cluster| cluster.run_for(SECOND));
        cluster.senders.iter().filter(|sender| **sender == leader).count()
    };
    let at_rest = sent_in_a_second(&mut cluster);
    let follower = cluster.follower();
    cluster.set_cuts(vec![[follower, leader]]);
    cluster.run_for(SECOND);
    let sent = sent_in_a_second(&mut cluster);
    assert!(sent >= at_rest + 16, "{sent} messages, and {at_rest} at rest");
}

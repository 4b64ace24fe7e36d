//! The state after which a watch begins without a confirmation.

use std::time::Duration;

use raftkv_protocol::Revision;

use super::steps::{Cluster, Moves, delete, put, tiny, write_many};

const SECOND: Duration = Duration::from_secs(1);

fn start(cluster: &Cluster, machine: usize) -> Option<Revision> {
    Some(cluster.node(machine).local_watch_start()?.revision)
}

#[test]
fn a_node_offers_its_applied_revision_only_with_a_leader_and_until_its_stop() {
    let mut cluster = Cluster::ready(1);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    let revision = Some(cluster.call(follower, put("k", "v")).header.revision);
    assert_eq!(
        [start(&cluster, leader), start(&cluster, follower)],
        [revision; 2]
    );
    cluster.isolate(follower);
    cluster.call(leader, put("k", "missed")).outcome.unwrap();
    assert_eq!(start(&cluster, follower), revision);
    cluster.run_until("it misses the leader", |cluster| {
        cluster.node(follower).raft().unwrap().leader().is_none()
    });
    assert_eq!(start(&cluster, follower), None);
    cluster.shut_down(leader);
    assert_eq!(start(&cluster, leader), None);
}

#[test]
fn a_restarted_node_offers_nothing_before_it_has_caught_up() {
    let mut cluster = Cluster::ready(2);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.kill(follower);
    write_many(&mut cluster, &[leader], 20);
    cluster.start(follower);
    cluster.run_until("it offers a start", |cluster| start(cluster, follower).is_some());
    assert_eq!(start(&cluster, follower), start(&cluster, leader));
    assert!(cluster.node(follower).knows_users(cluster.now));
}

#[test]
fn a_follower_offers_no_revision_before_a_write_that_it_has_answered() {
    let mut cluster = Cluster::new((1..=3).map(tiny).collect(), 3);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.call(leader, put("cold", "v")).outcome.unwrap();
    write_many(&mut cluster, &[leader], 60);
    cluster.run_for(SECOND);
    cluster.kill(follower);
    cluster.start(follower);
    cluster.run_until("it offers a start", |cluster| start(cluster, follower).is_some());
    cluster.silence_base(follower);
    let written = cluster.call(follower, delete("cold")).header.revision;
    assert!(cluster.node(follower).store().unwrap().revision() < written);
    assert_eq!(start(&cluster, follower), None);
    cluster.end_silence_of_base();
    cluster.run_for(SECOND);
    assert_eq!(start(&cluster, follower), Some(written));
}

//! Changes of the members that an operator requests too early, or with a slip.

use std::time::Duration;

use raftkv_protocol::{ErrorCode, Placement};

use super::steps::{
    Cluster, Moves, add, address, code, joiner, name, place, refusal, replace, roles, three_and, voters,
};

#[test]
fn a_new_node_that_has_just_been_stopped_is_not_admitted() {
    let mut cluster = three_and(vec![joiner(4, 1)], 1);
    cluster.start(3);
    cluster.run_for(Duration::from_secs(1));
    cluster.kill(3);
    cluster.run_for(Duration::from_millis(50));
    let refused = cluster.call(0, add(name(4)));
    assert!(refusal(&refused).contains("no new node named node4"));
    assert_eq!(cluster.node(0).status(cluster.now).members.len(), 3);
}

#[test]
fn a_member_that_has_just_been_killed_is_replaced() {
    let mut cluster = three_and(vec![joiner(4, 1)], 2);
    let (leader, [old, _]) = roles(&cluster);
    let mut successor = joiner(4, leader + 1);
    successor.introduction.name = name(old + 1);
    cluster.reconfigure(3, successor);
    cluster.start(3);
    cluster.run_for(Duration::from_secs(1));
    assert!(refusal(&cluster.call(leader, replace(name(old + 1)))).contains("is still running"));
    cluster.kill(old);
    cluster.run_for(Duration::from_millis(50));
    assert_eq!(code(&cluster.call(leader, replace(name(old + 1)))), None);
    let members = cluster.node(leader).status(cluster.now).members;
    assert!(members.iter().any(|member| member.address == address(4)));
}

#[test]
fn a_change_that_reaches_no_leader_says_so() {
    let mut cluster = Cluster::ready(3);
    let (leader, [follower, _]) = roles(&cluster);
    cluster.isolate(leader);
    let token = cluster.ask_within(follower, add(name(4)), Duration::from_millis(50));
    assert_eq!(code(&cluster.wait(token)), Some(ErrorCode::NoLeader));
}

#[test]
fn a_list_of_voters_with_a_repeated_name_is_refused() {
    let mut cluster = Cluster::ready(4);
    let refused = cluster.call(0, place(Placement::Voters, &[0, 1, 1]));
    assert!(refusal(&refused).contains("a name twice"));
    assert_eq!(voters(&cluster).len(), 3);
}

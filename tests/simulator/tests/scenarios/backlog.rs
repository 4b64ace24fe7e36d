//! A backlog is reported as what it is, and a node that has one for long does not stop the others.

use std::time::Duration;

use raftkv_protocol::{
    BACKLOG, Command, Compare, Consistency, ErrorCode, Keys, NodeMessage, Op, PeerMessage, Previous, Request,
    Test, Txn,
};

use super::steps::{Cluster, Moves, code, from, get, put, transfer, two_sites, write_request};

fn range() -> Request {
    range_then(Vec::new())
}

/// A range that followers have to read too, because their state can depend on it.
fn range_with_a_write() -> Request {
    let (keys, previous) = (Keys::One(b"p"), Previous::Unwanted);
    range_then(vec![Op::Delete { keys, previous }])
}

fn range_then(then: Vec<Op<'_>>) -> Request {
    let (keys, test) = (Keys::Range { from: b"p", to: None }, Test::Absent);
    write_request(&Command::Txn(Txn {
        compare: vec![Compare { keys, test }],
        then,
        ..Txn::default()
    }))
}

/// Returns whether the node is ready, and whether it reports a backlog.
fn health(cluster: &Cluster, machine: usize) -> (bool, bool) {
    let status = cluster.node(machine).status(cluster.now);
    let remark = status.not_ready_because.unwrap_or_default();
    (status.ready, remark.starts_with(BACKLOG))
}

#[test]
fn a_leader_with_a_backlog_stays_ready_and_no_answer_blames_a_missing_leader() {
    let mut cluster = Cluster::ready(1);
    let leader = cluster.leader().expect("a leader");
    // Without reports of waits, the leader has no successor.
    cluster.loses = Some(|message| matches!(message, PeerMessage::Node(NodeMessage::Waits { .. })));
    cluster.silence_base(leader);
    let first = cluster.ask(leader, range());
    let second = cluster.ask(leader, range());
    let other = cluster.ask(leader, from(2, put("k", "v")));
    cluster.run_for(Duration::from_millis(100));
    let read = cluster.ask(leader, get("k", Consistency::Linearizable));
    assert_eq!(health(&cluster, leader), (true, false));
    assert_eq!(cluster.node(leader).backlog(cluster.now).queued_writes, 1);
    cluster.run_for(Duration::from_secs(6));
    assert_eq!(health(&cluster, leader), (true, true));
    for (token, expected, text) in [
        (first, ErrorCode::Overloaded, "backlog"),
        (second, ErrorCode::Overloaded, "nothing was proposed"),
        (other, ErrorCode::OutcomeUnknown, "backlog"),
        (read, ErrorCode::Overloaded, "backlog"),
    ] {
        let failure = cluster.wait(token).outcome.expect_err("it has timed out");
        assert!(
            failure.code == expected && failure.message.contains(text),
            "{failure:?}"
        );
    }
    cluster.end_silence_of_base();
    cluster.run_for(Duration::from_millis(10));
    assert_eq!(health(&cluster, leader), (true, false));
}

#[test]
fn a_follower_that_applies_nothing_delays_only_large_shares_and_not_for_long() {
    let mut cluster = Cluster::ready(2);
    let (leader, follower) = (cluster.leader().expect("a leader"), cluster.follower());
    cluster.silence_base(follower);
    assert_eq!(code(&cluster.call(leader, range_with_a_write())), None);
    cluster.run_for(Duration::from_millis(300));
    let value = "v".repeat(900_000);
    let large: Vec<_> = (0..8)
        .map(|_| cluster.ask(leader, put("large", &value)))
        .collect();
    let small = cluster.ask(leader, from(2, put("small", "v")));
    cluster.run_for(Duration::from_millis(10));
    assert_eq!(cluster.answer(small).map(code), Some(None));
    assert_eq!(code(&cluster.wait(large[7])), Some(ErrorCode::Overloaded));
    assert!(cluster.node(leader).backlog(cluster.now).is_refusing);
    assert_eq!(health(&cluster, follower), (true, true));
    cluster.run_for(Duration::from_secs(4));
    assert_eq!(
        (health(&cluster, follower), health(&cluster, leader)),
        ((false, true), (true, false))
    );
    let large: Vec<_> = (0..8)
        .map(|_| cluster.ask(leader, put("large", &value)))
        .collect();
    assert_eq!(code(&cluster.wait(large[7])), None);
}

#[test]
fn reading_transactions_that_wait_for_their_turn_go_to_the_next_leader() {
    let mut cluster = Cluster::ready(3);
    let leader = cluster.leader().expect("a leader");
    cluster.isolate(leader);
    let tokens = [(); 2].map(|()| cluster.ask(leader, range()));
    cluster.run_until("another node leads", |cluster| cluster.leader().is_some());
    cluster.rejoin(leader);
    assert_eq!(code(&cluster.wait(tokens[1])), None);
}

#[test]
fn writes_that_wait_for_their_turn_follow_a_transfer_of_the_leadership() {
    let mut cluster = Cluster::ready(3);
    let leader = cluster.leader().expect("a leader");
    cluster.silence_base(leader);
    let tokens = [(); 2].map(|()| cluster.ask(leader, range_with_a_write()));
    assert_eq!(cluster.node(leader).backlog(cluster.now).queued_writes, 1);
    cluster.ask(leader, transfer(None));
    assert_eq!(code(&cluster.wait(tokens[1])), None);
    assert_ne!(cluster.leader(), Some(leader));
}

#[test]
fn r150_the_backlog_of_a_learner_delays_no_write() {
    let mut cluster = two_sites(4);
    let leader = cluster.leader().expect("a leader");
    cluster.silence_base(3);
    assert_eq!(code(&cluster.call(leader, range_with_a_write())), None);
    cluster.run_for(Duration::from_millis(300));
    let value = "v".repeat(900_000);
    let large = [(); 8].map(|()| cluster.ask(leader, put("large", &value)));
    cluster.run_for(Duration::from_millis(10));
    assert_eq!(cluster.answer(large[7]).map(code), Some(None));
}

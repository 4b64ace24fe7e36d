//! The mode of a node in each state, and its agreement with refusals and the status.

use raftkv_protocol::{Consistency, ErrorCode};
use raftkv_replica::{Mode, Outage};

use super::steps::{Cluster, Moves, config, get, put, quarantined, write_many};

fn mode(cluster: &Cluster, machine: usize) -> Mode {
    cluster.node(machine).mode()
}

/// Checks that a node has this mode, and gives one reason in its refusals and in its status.
fn assert_outage(cluster: &mut Cluster, machine: usize, expected: Mode, code: ErrorCode) {
    assert_eq!(mode(cluster, machine), expected);
    let refusal = cluster
        .call(machine, get("k", Consistency::Stale))
        .outcome
        .unwrap_err();
    assert_eq!(refusal.code, code);
    let status = cluster.node(machine).status(cluster.now);
    let reason = status.not_ready_because.expect("a reason");
    assert!(
        !status.ready && reason.starts_with(&refusal.message),
        "{reason}; {refusal}"
    );
}

fn with(outage: Outage, votes: bool, applies: bool) -> Mode {
    let outage = Some(outage);
    Mode {
        votes,
        applies,
        outage,
    }
}

#[test]
fn a_node_without_a_log_does_nothing() {
    let mut cluster = Cluster::new(vec![config(1, &[1, 2, 3])], 1);
    cluster.start(0);
    assert_outage(
        &mut cluster,
        0,
        with(Outage::Uninitialized, false, false),
        ErrorCode::NoLeader,
    );
}

#[test]
fn a_damaged_node_votes() {
    let mut cluster = Cluster::ready(2);
    let damaged = cluster.follower();
    assert_eq!(mode(&cluster, damaged).outage, None);
    cluster.isolate(damaged);
    cluster.damage_state(damaged);
    assert_outage(
        &mut cluster,
        damaged,
        with(Outage::Damaged, true, false),
        ErrorCode::NotServing,
    );
}

#[test]
fn a_diverged_node_votes_and_applies_until_it_is_also_damaged() {
    let mut cluster = Cluster::ready(3);
    write_many(&mut cluster, &[0, 1, 2], 20);
    let odd = cluster.follower();
    cluster.corrupt(odd);
    cluster.call((odd + 1) % 3, put("k", "v")).outcome.unwrap();
    cluster.run_until("it is found", |cluster| !quarantined(cluster).is_empty());
    assert_outage(
        &mut cluster,
        odd,
        with(Outage::Diverged, true, true),
        ErrorCode::NoLeader,
    );
    cluster.damage_state(odd);
    assert_outage(
        &mut cluster,
        odd,
        with(Outage::Diverged, true, false),
        ErrorCode::NoLeader,
    );
}

#[test]
fn a_node_at_another_address_does_not_vote_until_it_is_confirmed() {
    let mut cluster = Cluster::ready(4);
    let moved = cluster.follower();
    let mut settings = cluster.settings(moved).clone();
    settings.introduction.address = "elsewhere:7000".into();
    cluster.kill(moved);
    cluster.reconfigure(moved, settings);
    cluster.isolate(moved);
    cluster.start(moved);
    assert_outage(
        &mut cluster,
        moved,
        with(Outage::Suspended, false, true),
        ErrorCode::NotServing,
    );
}

#[test]
fn a_stopping_node_votes_and_applies() {
    let mut cluster = Cluster::ready(5);
    cluster.shut_down(0);
    assert_eq!(mode(&cluster, 0), with(Outage::Stopping, true, true));
    let refusal = cluster.call(0, put("k", "v")).outcome.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::NotServing);
}

//! Renewals of leases share their syncs.

use std::time::Duration;

use raftkv_protocol::{Answer, Command, LeaseId, Request};

use super::cluster::{Cluster, put};
use super::tenure::{granted, lease, write};
use crate::replica::Token;

/// Longer than a commit, and shorter than the delay of a renewal.
const AT_ONCE: Duration = Duration::from_millis(2);

/// A cluster with one lease, and its leader.
pub(super) fn with_lease(seed: u64, ttl_ms: u64) -> (Cluster, usize, LeaseId) {
    let mut cluster = Cluster::ready(seed);
    let id = granted(&cluster.call(0, write(&Command::GrantLease { id: None, ttl_ms })));
    let leader = cluster.leader().unwrap();
    (cluster, leader, id)
}

fn renewal(id: LeaseId) -> Request {
    write(&Command::RenewLeases { ids: vec![id] })
}

fn is_renewed(cluster: &Cluster, token: Token) -> bool {
    let outcome = cluster.answer(token).map(|response| &response.outcome);
    matches!(outcome, Some(Ok(Answer::LeasesRenewed(times))) if times[0].is_some())
}

/// Sends two renewals in a row, and returns the second one after the time of a commit.
fn second_renewal(cluster: &mut Cluster, machine: usize, id: LeaseId) -> Token {
    cluster.call(machine, renewal(id)).outcome.unwrap();
    let token = cluster.ask(machine, renewal(id));
    cluster.run_for(AT_ONCE);
    token
}

#[test]
fn two_thousand_renewals_a_second_cause_less_than_a_hundred_syncs() {
    let (mut cluster, _, id) = with_lease(1, 10_000);
    cluster.syncs.clear();
    let mut streams = [None; 200];
    for number in 0..2_000 {
        let stream = number % streams.len();
        let previous = streams[stream].replace(cluster.ask(stream % 3, renewal(id)));
        assert!(previous.is_none_or(|previous| is_renewed(&cluster, previous)));
        cluster.run_for(Duration::from_micros(500));
    }
    assert_eq!(cluster.syncs.len(), 3);
    let most = cluster.syncs.values().max().unwrap();
    assert!(*most <= 70, "{:?}", cluster.syncs);
}

#[test]
fn a_lone_renewal_is_not_delayed() {
    let (mut cluster, _, id) = with_lease(2, 10_000);
    for machine in 0..3 {
        cluster.call(machine, put("k", "v")).outcome.unwrap();
        let token = cluster.ask(machine, renewal(id));
        cluster.run_for(AT_ONCE);
        assert!(is_renewed(&cluster, token));
        cluster.run_for(Duration::from_millis(20));
    }
}

#[test]
fn a_client_that_renews_one_lease_after_the_other_keeps_its_rate() {
    let (mut cluster, leader, id) = with_lease(3, 10_000);
    let mut time_of = |request: Request| {
        let begun = cluster.now;
        for _ in 0..2_000 {
            cluster.call(leader, request.clone()).outcome.unwrap();
        }
        cluster.now.since(begun)
    };
    let (puts, renewals) = (time_of(put("k", "v")), time_of(renewal(id)));
    assert!(renewals < puts * 5 / 4, "{renewals:?}, {puts:?}");
}

#[test]
fn a_hundred_clients_that_wait_for_each_answer_keep_their_rate_and_share_syncs() {
    const REQUESTS: usize = 2_000;
    let (mut cluster, leader, id) = with_lease(7, 10_000);
    // The clients share a processor, so their requests arrive during most of an interval.
    let mut steps_of = |request: Request| {
        cluster.run_for(Duration::from_millis(20));
        cluster.syncs.clear();
        let (mut clients, mut sent, mut steps) = ([None; 100], 0, 0);
        while sent < REQUESTS {
            let client = &mut clients[sent % 100];
            if client.is_none_or(|token| cluster.answer(token).is_some_and(|last| last.outcome.is_ok())) {
                *client = Some(cluster.ask(leader, request.clone()));
                sent += 1;
            }
            cluster.run_for(Duration::from_micros(90));
            steps += 1;
            assert!(steps < 10 * REQUESTS, "a request has failed");
        }
        (steps, cluster.syncs[&leader])
    };
    let ((puts, _), (renewals, syncs)) = (steps_of(put("k", "v")), steps_of(renewal(id)));
    assert!(renewals <= puts * 21 / 20, "{renewals}, {puts}");
    assert!(syncs <= REQUESTS / 40, "{syncs}");
}

#[test]
fn another_write_takes_the_gathered_renewals_along_in_order() {
    let (mut cluster, leader, id) = with_lease(4, 10_000);
    let token = second_renewal(&mut cluster, leader, id);
    assert!(cluster.answer(token).is_none());
    let revoke = write(&Command::RevokeLease { id });
    cluster.call(leader, revoke).outcome.unwrap();
    assert!(is_renewed(&cluster, token));
}

#[test]
fn the_renewal_of_a_lease_that_ends_soon_is_not_delayed() {
    let (mut cluster, leader, id) = with_lease(5, 10);
    let token = second_renewal(&mut cluster, leader, id);
    assert!(is_renewed(&cluster, token));
}

#[test]
fn gathered_renewals_follow_the_leadership() {
    let (mut cluster, leader, id) = with_lease(6, 10_000);
    let token = second_renewal(&mut cluster, leader, id);
    cluster.shut_down(leader);
    cluster.wait(token);
    assert!(is_renewed(&cluster, token));
    let successor = cluster.leader().unwrap();
    assert_ne!(successor, leader);
    assert!(lease(&mut cluster, successor, id).unwrap().remaining_ms > 9_990);
}

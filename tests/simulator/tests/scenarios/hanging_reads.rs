//! Nodes that can apply entries, while their reads from disk hang.

use std::time::Duration;

use raftkv_protocol::{Consistency, ErrorCode, KeySpan, RangeRequest, Request};
use raftkv_replica::{Gate, Input};
use raftkv_simulator::Results;

use super::steps::{
    Cluster, FOR_GOOD, assert_refuses_at_once, code, elections, ends_of_watches, get, ready, reports_ready,
    why_not_ready, write, write_many,
};

const SECOND: Duration = Duration::from_secs(1);

fn listing(consistency: Consistency) -> Request {
    Request::Range(RangeRequest {
        consistency,
        ..RangeRequest::new(KeySpan::all())
    })
}

/// For each thread that reads, its results, a request that needs it, and the name of that work in the status.
fn reads() -> [(Results, Request, &'static str); 2] {
    let is_lookup: Results = |input| matches!(input, Input::LookedUp { .. });
    let is_page: Results = |input| matches!(input, Input::PageRead { .. });
    [
        (
            is_lookup,
            get("cold", Consistency::Linearizable),
            "the read of a key",
        ),
        (is_page, listing(Consistency::Linearizable), "the scan of a range"),
    ]
}

/// An idle cluster with the key `cold` only on its disks.
fn with_cold_key() -> Cluster {
    let mut cluster = ready(1);
    let leader = cluster.leader().unwrap();
    write(&mut cluster, leader, "cold");
    write_many(&mut cluster, &[leader], 100);
    cluster.run_for(SECOND);
    cluster
}

#[test]
fn r160_a_follower_whose_reads_hang_closes_its_gate_until_they_return() {
    for (results, request, work) in reads() {
        let mut cluster = with_cold_key();
        let stuck = cluster.follower();
        cluster.slow_down(stuck, results, 10 * SECOND);
        let waiting = cluster.ask_within(stuck, request.clone(), 20 * SECOND);
        cluster.run_for(5 * SECOND);
        assert_eq!(
            (cluster.node(stuck).gate(), cluster.answer(waiting)),
            (Gate::Open, None)
        );

        cluster.run_for(SECOND);
        assert_eq!(cluster.node(stuck).gate(), Gate::Stalled);
        assert_eq!(
            cluster.answer(waiting).and_then(code),
            Some(ErrorCode::NotServing)
        );
        assert!(!reports_ready(&cluster, stuck) && why_not_ready(&cluster, stuck).contains(work));
        assert_eq!(ends_of_watches(&mut cluster, stuck), 1);
        assert_refuses_at_once(&mut cluster, stuck, ErrorCode::NotServing);
        let of_the_other_thread = match request {
            Request::Get { .. } => listing(Consistency::Stale),
            _ => get("cold", Consistency::Stale),
        };
        assert_eq!(code(&cluster.call(stuck, of_the_other_thread)), None);

        cluster.slow_down(stuck, results, Duration::ZERO);
        cluster.run_for(5 * SECOND);
        assert!(cluster.node(stuck).gate() == Gate::Open && reports_ready(&cluster, stuck));
        assert_eq!(code(&cluster.call(stuck, request)), None);
    }
}

#[test]
fn r160_a_stale_read_is_refused_at_once_if_it_needs_a_hanging_lookup() {
    let mut cluster = with_cold_key();
    let stuck = cluster.follower();
    cluster.silence_base(stuck);
    cluster.ask(stuck, get("cold", Consistency::Stale));
    cluster.run_for(6 * SECOND);
    let lookups = cluster.lookups;
    let token = cluster.ask(stuck, get("cold", Consistency::Stale));
    assert_eq!(cluster.answer(token).and_then(code), Some(ErrorCode::NotServing));
    assert_eq!(cluster.lookups, lookups, "no further job waits for the thread");
}

#[test]
fn r160_a_leader_whose_reads_hang_hands_over_and_then_closes_its_gate() {
    for (results, request, _) in reads() {
        let mut cluster = with_cold_key();
        let stuck = cluster.leader().unwrap();
        cluster.slow_down(stuck, results, FOR_GOOD);
        cluster.ask(stuck, request.clone());
        cluster.run_for(7 * SECOND);
        assert_eq!(cluster.node(stuck).gate(), Gate::Stalled);
        let leader = cluster.leader().unwrap();
        assert_eq!(code(&cluster.call(leader, request)), None);
    }
}

#[test]
fn r160_no_gate_closes_while_the_reads_of_all_nodes_hang() {
    for (results, request, _) in reads() {
        let mut cluster = with_cold_key();
        let before = elections(&cluster);
        for machine in 0..3 {
            cluster.slow_down(machine, results, FOR_GOOD);
            cluster.ask(machine, request.clone());
        }
        cluster.run_for(20 * SECOND);
        assert_eq!(
            [0, 1, 2].map(|machine| ends_of_watches(&mut cluster, machine)),
            [0; 3]
        );
        assert_eq!(elections(&cluster), before);
    }
}

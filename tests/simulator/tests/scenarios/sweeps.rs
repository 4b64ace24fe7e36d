//! A node that applies a large delete in steps keeps its role, and shows no part of the delete.

use std::time::Duration;

use raftkv_protocol::{
    Answer, Command, Consistency, KeySpan, LeaseId, Lifetime, Op, Previous, RangeRequest, Request, Shape, Txn,
};
use raftkv_store::Store;

use super::steps::{Cluster, found, get, hashes_agree, put, tiny, write_request};

const LEASE: LeaseId = LeaseId(7);
const KEYS: u64 = 4200;

fn store(cluster: &Cluster, machine: usize) -> &Store {
    cluster.node(machine).store().expect("the node is formed")
}

/// Three nodes that flush often, with a lease of more keys than one step deletes.
fn with_large_lease() -> Cluster {
    let mut cluster = Cluster::new((1..=3).map(tiny).collect(), 90);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    attach_keys(&mut cluster, LEASE, "key");
    cluster
}

fn attach_keys(cluster: &mut Cluster, lease: LeaseId, prefix: &str) {
    let keys: Vec<_> = (0..KEYS).map(|number| format!("{prefix}{number:04}")).collect();
    let puts = keys.iter().map(|key| Op::Put {
        key: key.as_bytes(),
        value: b"",
        lifetime: Lifetime::Lease(lease),
        previous: Previous::Unwanted,
    });
    let grant = Command::GrantLease {
        id: Some(lease),
        ttl_ms: 3_600_000,
    };
    let attach = Command::Txn(Txn {
        then: puts.collect(),
        ..Txn::default()
    });
    for command in [grant, attach] {
        assert!(cluster.call(0, write_request(&command)).outcome.is_ok());
    }
    cluster.run_until("all nodes have the same state", hashes_agree);
}

/// Lets the node apply the first step of a revocation, and no further one.
fn stop_within_revocation(cluster: &mut Cluster, machine: usize) {
    cluster.silence_base(machine);
    cluster.ask(machine, write_request(&Command::RevokeLease { id: LEASE }));
    cluster.run_until("the revocation has begun", |cluster| {
        store(cluster, machine).is_within_entry()
    });
    cluster.end_silence_of_base();
    cluster.silence_base(machine);
    cluster.run_for(Duration::from_millis(100));
    assert!(store(cluster, machine).is_within_entry());
}

fn count(consistency: Consistency) -> Request {
    Request::Range(RangeRequest {
        shape: Shape::CountOnly,
        consistency,
        ..RangeRequest::new(KeySpan::prefix(b"key"))
    })
}

#[test]
fn a_leader_stays_and_readers_wait_while_a_delete_is_applied_in_part() {
    let mut cluster = with_large_lease();
    let leader = cluster.leader().expect("a leader");
    let term = cluster.call(leader, put("other", "v")).header.term;
    stop_within_revocation(&mut cluster, leader);
    let reads = [Consistency::Stale, Consistency::Linearizable]
        .map(|consistency| {
            [
                get("key0000", consistency),
                get("key4199", consistency),
                count(consistency),
            ]
        })
        .concat();
    let patience = Duration::from_secs(60);
    let reads: Vec<_> = reads
        .into_iter()
        .map(|read| cluster.ask_within(leader, read, patience))
        .collect();
    // That is many election time-outs. After 5 s without progress, the leader would give way on purpose.
    cluster.run_for(Duration::from_secs(4));
    assert!(reads.iter().all(|read| cluster.answer(*read).is_none()));
    cluster.end_silence_of_base();
    for read in reads {
        let response = cluster.wait(read);
        assert_eq!(response.header.term, term);
        match &response.outcome {
            Ok(Answer::Range(page)) => assert_eq!(page.count, 0),
            outcome => assert!(outcome.is_ok() && found(&response).is_none(), "{response:?}"),
        }
    }
    cluster.run_until("all nodes have the same state", hashes_agree);
}

#[test]
fn a_node_that_is_killed_within_a_delete_repeats_all_of_it() {
    let mut cluster = with_large_lease();
    let follower = cluster.follower();
    let before = store(&cluster, follower).revision();
    stop_within_revocation(&mut cluster, follower);
    // The memtable is over its limit, so a flush would start now if it could.
    cluster.run_for(Duration::from_secs(1));
    cluster.kill(follower);
    cluster.start(follower);
    cluster.end_silence_of_base();
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    cluster.run_until("all nodes have the same state", hashes_agree);
    let response = cluster.call(follower, count(Consistency::Stale));
    assert!(
        matches!(&response.outcome, Ok(Answer::Range(page)) if page.count == 0),
        "{response:?}"
    );
    assert_eq!(response.header.revision.0, before.0 + 1);
}

#[test]
fn a_read_is_served_between_two_large_deletes() {
    let mut cluster = with_large_lease();
    let (leader, second) = (cluster.leader().expect("a leader"), LeaseId(8));
    attach_keys(&mut cluster, second, "other");
    let follower = cluster.follower();
    stop_within_revocation(&mut cluster, follower);
    let later = cluster.call(leader, write_request(&Command::RevokeLease { id: second }));
    assert!(later.outcome.is_ok());
    let read = cluster.ask(follower, get("other0000", Consistency::Stale));
    cluster.run_for(Duration::from_millis(100));
    cluster.end_silence_of_base();
    assert!(
        found(&cluster.wait(read)).is_some(),
        "it has waited for both deletes"
    );
    cluster.run_until("all nodes have the same state", hashes_agree);
}

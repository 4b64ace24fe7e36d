//! Nodes that lag too far for the log receive a snapshot, whatever is lost on the way.

use std::time::Duration;

use raftkv_protocol::{Answer, Command, Consistency, ErrorCode, LeaseId, Once, Request};

use super::steps::{
    Cluster, code, found, get, hashes_agree, installs, opened, put, put_on_lease, ready, write_many,
    write_request,
};

fn follower(cluster: &Cluster) -> usize {
    let leader = cluster.leader().expect("a leader");
    (0..3).find(|machine| *machine != leader).expect("three nodes")
}

#[test]
fn s02_a_node_without_the_entries_of_the_log_catches_up_by_snapshot_while_writes_go_on() {
    let mut cluster = ready(11);
    let lagging = follower(&cluster);
    cluster.kill(lagging);
    write_many(&mut cluster, &[(lagging + 1) % 3, (lagging + 2) % 3], 100);
    cluster.run_for(Duration::from_secs(1));
    cluster.start(lagging);
    write_many(&mut cluster, &[(lagging + 1) % 3], 30);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    assert!(installs(&cluster, lagging) > 0, "it lagged too far for the log");
    assert!(cluster.parts > 5, "it came in several parts");
    cluster.run_until("all nodes have the same state", hashes_agree);
    let answer = cluster.call(lagging, get("key5", Consistency::Linearizable));
    assert_eq!(found(&answer).expect("there").value[..], b"value25"[..]);
    // The node continues from there, also after restarts.
    cluster.kill(lagging);
    cluster.start(lagging);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    write_many(&mut cluster, &[lagging], 10);
    cluster.run_until("all nodes have the same state", hashes_agree);
}

/// The entries after a snapshot are not cut while it is being sent. Otherwise, under a load that rewrites the
/// retained log faster than that, each snapshot would only be followed by the next.
#[test]
fn one_snapshot_is_enough_however_much_is_written_meanwhile() {
    for seed in 0..8 {
        let mut cluster = ready(300 + seed);
        let lagging = follower(&cluster);
        let others = [(lagging + 1) % 3, (lagging + 2) % 3];
        cluster.kill(lagging);
        write_many(&mut cluster, &others, 100);
        cluster.run_for(Duration::from_secs(1));
        cluster.start(lagging);
        cluster.run_until("it gets a snapshot", |cluster| cluster.parts > 0);
        // Many times as much as the log retains, which is five entries.
        write_many(&mut cluster, &others, 20);
        cluster.run_until("all nodes are ready", Cluster::all_ready);
        assert_eq!(installs(&cluster, lagging), 1, "seed {seed}");
        cluster.run_until("all nodes have the same state", hashes_agree);
    }
}

/// Like the test above, but with more writes than any multiple of the retained log. The snapshot only has to
/// be sent faster than the log grows.
#[test]
fn one_snapshot_of_a_large_state_is_enough() {
    for seed in 0..4 {
        let mut cluster = ready(400 + seed);
        cluster.run_until("all nodes have the same state", hashes_agree);
        let lagging = follower(&cluster);
        let others = [(lagging + 1) % 3, (lagging + 2) % 3];
        cluster.kill(lagging);
        for number in 0..200 {
            // Parts have 200 bytes here, or one larger row. Short rows of keys would be slower than the log.
            let key = format!("large{number:04000}");
            let answer = cluster.call(others[0], put(&key, &"x".repeat(10_000)));
            assert!(answer.outcome.is_ok(), "{answer:?}");
        }
        cluster.run_for(Duration::from_secs(1));
        let (had, parts) = (installs(&cluster, lagging), cluster.parts);
        cluster.start(lagging);
        cluster.run_until("it gets a snapshot", |cluster| cluster.parts > parts);
        let mut written = 0;
        while installs(&cluster, lagging) == had {
            write_many(&mut cluster, &others, 10);
            written += 10;
            assert!(written < 5_000, "seed {seed}: no snapshot arrives");
        }
        assert!(written > 16 * 5, "{written} entries are no more than 16 tails");
        cluster.run_until("all nodes are ready", Cluster::all_ready);
        cluster.run_until("all nodes have the same state", hashes_agree);
        assert_eq!(installs(&cluster, lagging), had + 1, "seed {seed}");
    }
}

#[test]
fn s09_lost_messages_and_a_restart_of_either_end_only_delay_a_snapshot() {
    for seed in 0..6 {
        let mut cluster = ready(20 + seed);
        let lagging = follower(&cluster);
        cluster.kill(lagging);
        write_many(&mut cluster, &[(lagging + 1) % 3, (lagging + 2) % 3], 80);
        cluster.set_loss(0.2);
        cluster.start(lagging);
        cluster.run_for(Duration::from_millis(100 + 150 * seed));
        if seed % 2 == 0 {
            cluster.kill(lagging);
            cluster.start(lagging);
        } else if let Some(leader) = cluster.leader() {
            cluster.kill(leader);
            cluster.start(leader);
        }
        cluster.run_for(Duration::from_secs(2));
        cluster.set_loss(0.0);
        cluster.run_until("all nodes are ready", Cluster::all_ready);
        cluster.run_until("all nodes have the same state", hashes_agree);
        assert!(
            installs(&cluster, lagging) > 0,
            "seed {seed}: it lagged too far for the log"
        );
    }
}

#[test]
fn s07_writes_that_vanish_under_a_snapshot_end_as_unknown() {
    let mut cluster = ready(40);
    let former = cluster.leader().expect("a leader");
    cluster.isolate(former);
    let token = cluster.ask(former, put("lost", "x"));
    let others = [(former + 1) % 3, (former + 2) % 3];
    cluster.run_until("another leads", |cluster| {
        cluster.leader().is_some_and(|leader| leader != former)
    });
    write_many(&mut cluster, &others, 80);
    cluster.run_for(Duration::from_millis(200));
    cluster.rejoin(former);
    let answer = cluster.wait(token);
    assert!(
        matches!(
            code(&answer),
            Some(ErrorCode::OutcomeUnknown | ErrorCode::NoLeader)
        ),
        "{answer:?}"
    );
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    cluster.run_until("all nodes have the same state", hashes_agree);
}

#[test]
fn leases_and_sessions_travel_with_a_snapshot() {
    let mut cluster = ready(14);
    let lagging = follower(&cluster);
    let others = [(lagging + 1) % 3, (lagging + 2) % 3];
    cluster.kill(lagging);
    let (id, ttl_ms) = (LeaseId(5), 600_000);
    let grant = write_request(&Command::GrantLease { id: Some(id), ttl_ms });
    assert!(cluster.call(others[0], grant).outcome.is_ok());
    assert!(cluster.call(others[1], put_on_lease(id)).outcome.is_ok());
    let session = opened(&cluster.call(others[0], write_request(&Command::OpenSession { ttl_ms })));
    let put = match put("once", "first") {
        Request::Write(command) => Request::Write(command.within(Once {
            session,
            sequence: 1,
            first_unacknowledged: 1,
        })),
        other => panic!("{other:?}"),
    };
    let first = cluster.call(others[0], put.clone());
    write_many(&mut cluster, &others, 100);
    cluster.run_for(Duration::from_secs(1));
    cluster.start(lagging);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    assert!(installs(&cluster, lagging) > 0, "it lagged too far for the log");
    cluster.run_until("all nodes have the same state", hashes_agree);
    let state = |machine: usize| cluster.node(machine).store().expect("formed").lease(id, 0);
    assert_eq!(state(lagging), state(others[0]));
    assert_eq!(state(lagging).expect("it is there").key_count, 2);
    // The node executes commands that depend on the snapshot like the others: the end of the lease, and a
    // repeated write.
    let again = cluster.call(lagging, put);
    assert_eq!(again.outcome, first.outcome);
    let revoked = cluster.call(lagging, write_request(&Command::RevokeLease { id }));
    assert!(matches!(
        revoked.outcome,
        Ok(Answer::LeaseRevoked { deleted: 2, .. })
    ));
    cluster.run_until("all nodes have the same state", hashes_agree);
}

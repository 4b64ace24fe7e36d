//! Tests of processes that are scheduled late: real ones are paused for some hundred milliseconds, and this
//! causes no election. Outages must not be taken for such delays.
//!
//! These tests measure time, so they are a program of their own, which does not run beside the other system tests.

use std::time::{Duration, Instant};

use raftkv_harness::{Binaries, Cluster, Deadline, skip, wait_for};
use raftkv_tests::outages::{Fault, Outage, Program, Store, Victim};

/// Duration of a pause: a large part of the election timeout, which is at least a second.
const STANDS_STILL: Duration = Duration::from_millis(400);

fn stand_still(cluster: &Cluster, node: usize, time: Duration) -> Duration {
    let since = Instant::now();
    cluster.node(node).pause();
    std::thread::sleep(time);
    cluster.node(node).resume();
    since.elapsed()
}

fn terms(cluster: &Cluster) -> Vec<u64> {
    let term = |node: &raftkv_harness::Node| node.http().status().expect("a status").term;
    cluster.nodes().iter().map(term).collect()
}

#[test]
fn late_processes_bring_no_election_and_a_dead_leader_is_replaced_at_once() {
    let mut cluster = Cluster::start(3);
    let mut leader = cluster.wait_for_leader(Deadline::seconds(60));
    let mut before = terms(&cluster);
    let deadline = Deadline::seconds(60);
    let mut rounds = 0;
    while rounds < 3 {
        // On a very busy machine the pause may have been too long. Then the round proves nothing.
        let longest = (0..3).map(|node| stand_still(&cluster, node, STANDS_STILL)).max();
        if longest > Some(2 * STANDS_STILL) {
            if deadline.has_passed() {
                return skip("the machine is too busy for pauses of an exact length");
            }
            leader = cluster.wait_for_leader(Deadline::seconds(60));
            cluster.wait_until_caught_up();
            before = terms(&cluster);
            continue;
        }
        rounds += 1;
        assert!(
            cluster
                .node(leader)
                .http()
                .set("k", "v")
                .expect("an answer")
                .status
                == 200
        );
        assert_eq!(terms(&cluster), before);
    }
    // A follower may be paused for any time.
    let follower = (leader + 1) % 3;
    stand_still(&cluster, follower, Duration::from_millis(2_500));
    assert!(cluster.node(follower).http().get("k").expect("an answer").status == 200);
    assert_eq!(terms(&cluster), before);

    cluster.node_mut(leader).kill9();
    let killed = Instant::now();
    let written = cluster.node(follower).http().set("k", "w").expect("an answer");
    assert_eq!(written.status, 200);
    // This takes much less time on an idle machine, and much more if the other nodes wait for the election
    // timeout.
    assert!(
        killed.elapsed() < Duration::from_millis(900),
        "{:?}",
        killed.elapsed()
    );
}

fn start_store() -> Store {
    let program = Program::Raftkv(Binaries::get().server.clone());
    Store::start(program, &std::env::temp_dir())
}

/// Repeats a measurement until it is below `limit`, because a busy machine or a split vote can prolong it.
fn wait_for_gap_below(limit: Duration, mut measure: impl FnMut() -> Duration) {
    wait_for("a short gap", Deadline::seconds(30), || match measure() {
        gap if gap < limit => Ok(()),
        gap => Err(format!("{gap:?} without writes")),
    });
}

#[test]
fn an_earlier_outage_does_not_delay_the_next_election() {
    let mut store = start_store();
    let partition = Outage {
        fault: Fault::Partition,
        victim: Victim::Leader,
        length: Duration::from_millis(2_200),
    };
    store.suffer(partition);
    // The other nodes must elect a leader before the old one returns.
    wait_for_gap_below(partition.length, || store.suffer(partition));
}

#[test]
fn a_cluster_that_restarts_does_not_wait_for_the_election_timeout() {
    let mut store = start_store();
    wait_for_gap_below(Duration::from_secs(1), || store.restart());
}

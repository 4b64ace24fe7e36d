//! Syncs that hang, in one thread or in all. A preloaded library holds them.

use std::time::Duration;

use raftkv_etcd::messages::{Lease, LeaseResponse};
use raftkv_harness::{Cluster, Deadline, Links, block_on, incompressible, ok, post, wait_for};
use raftkv_tests::hanging_syncs::HangingSyncs;

use super::PROGRESS_SECONDS;
use crate::etcd::Etcd;

/// Together the values are three times as large as the memtables.
const VALUES: usize = 120;
const VALUE_BYTES: usize = 100 << 10;

/// Starts a cluster, with a switch for the syncs of each node's `thread`.
fn start(nodes: usize, flags: &[&str], thread: &str) -> (Cluster, Vec<HangingSyncs>) {
    let mut cluster = Cluster::prepare_with(nodes, Links::Direct, flags);
    let switch = |node: usize| HangingSyncs::new(cluster.directory(), &node.to_string());
    let switches = Vec::from_iter((0..nodes).map(switch));
    for (node, switch) in switches.iter().enumerate() {
        cluster.node_mut(node).start_with(switch.server(thread));
    }
    cluster.wait_until_ready();
    (cluster, switches)
}

fn a_renewed_lease_outlasts_a_stall_of_all_disks(nodes: usize) {
    // An election would need the disks.
    let (cluster, switches) = start(nodes, &["--election-timeout-ms", "5000"], "");
    let kvctl = cluster.kvctl();
    let lease = ok(kvctl.run(&["lease", "grant", "5s"])).trim().to_owned();
    ok(kvctl.run(&["set", "k", "v", "--lease", &lease]));
    switches.iter().for_each(HangingSyncs::hold);
    let id = u64::from_str_radix(&lease, 16).expect("hexadecimal digits");
    for round in 0..16 {
        // These pauses are the length of the stall.
        std::thread::sleep(Duration::from_millis(500));
        let url = |path: &str| cluster.url(round % nodes, path);
        assert_eq!(post(&url(&format!("/v1/leases/{lease}/renew")), "").status, 200);
        let renewed = post(&url("/v3/lease/keepalive"), &format!(r#"{{"ID":"{id}"}}"#));
        assert_eq!(renewed.body["result"]["TTL"], "5", "{renewed:?}");
        ok(kvctl.run(&["lease", "renew", &lease]));
    }
    switches.iter().for_each(HangingSyncs::release);
    assert_eq!(cluster.set(0, "after", "the stall").status, 200);
    assert_eq!(cluster.get(0, "k").status, 200);
}

#[test]
fn a_renewed_lease_outlasts_a_stall_of_its_only_disk() {
    a_renewed_lease_outlasts_a_stall_of_all_disks(1);
}

#[test]
fn a_renewed_lease_outlasts_a_stall_of_three_disks() {
    a_renewed_lease_outlasts_a_stall_of_all_disks(3);
}

#[test]
fn renewals_that_wait_for_the_disk_hold_up_no_other_of_their_stream() {
    const ENDED: i64 = 1500;
    let (cluster, switches) = start(1, &["--request-timeout-ms", "2000"], "");
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let id = etcd.grant().await;
        switches[0].hold();
        let mut stream = etcd.keep_alive(1).await;
        (2..=ENDED).for_each(|id| stream.send(&Lease { id }).unwrap());
        for _ in 0..6 {
            stream.send(&Lease { id }).unwrap();
            let renewed: LeaseResponse = stream.next().await.unwrap().unwrap();
            assert_eq!((renewed.id, renewed.ttl), (id, 600));
            // These pauses make the stall longer than the timeout of a request.
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        switches[0].release();
        for id in 1..=ENDED {
            let ended: LeaseResponse = stream.next().await.unwrap().unwrap();
            assert_eq!((ended.id, ended.ttl), (id, 0));
        }
    });
}

#[test]
fn leader_whose_flush_hangs_gives_way_and_catches_up_afterwards() {
    let (cluster, switches) = start(3, &["--overlay-mib", "4"], "flush");
    let stuck = cluster.wait_for_leader(Deadline::seconds(PROGRESS_SECONDS));
    switches[stuck].hold();

    let (client, value) = (cluster.node((stuck + 1) % 3).http(), incompressible(VALUE_BYTES));
    for number in 0..VALUES {
        let write = || match client.set(&format!("key{number}"), &value) {
            Ok(reply) if reply.status == 200 => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait_for("a write", Deadline::seconds(PROGRESS_SECONDS), write);
    }
    let names_the_flush = || match cluster.node(stuck).ready() {
        Err(reason) if reason.contains("the flush of its memtable") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait_for("the reason", Deadline::seconds(PROGRESS_SECONDS), names_the_flush);

    switches[stuck].release();
    cluster.wait_until_ready();
    cluster.wait_until_caught_up();
    assert_eq!(cluster.get(stuck, &format!("key{}", VALUES - 1)).status, 200);
}

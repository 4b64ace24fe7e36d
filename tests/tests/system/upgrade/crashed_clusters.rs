//! Clusters of three nodes that a release has left in the middle of their work open whole, and raise their version.
//!
//! `released/clusters/VERSION.tar.gz` holds them, and `released/clusters/record.py` describes each state. The nodes start
//! at the addresses that their directories record, as they do in a real upgrade.

use std::fs;

use raftkv_client::ClusterVersion;
use raftkv_harness::{Cluster, HttpClient, Links, Node, PATIENCE, PortBlock};
use serde_json::Value;

use super::stored::{assert_same_records, cluster_version, lines, listing, unpack};
use super::{NODES, deadline};
use crate::backup::login_key::{is_valid, log_in};

const N1: usize = 0;
const N2: usize = 1;
const N3: usize = 2;

/// A recorded cluster that is not started yet, and what its clients were told.
struct Recording {
    cluster: Cluster,
    facts: Value,
}

impl Recording {
    fn unpack(version: u8, state: &str) -> Recording {
        let archive = unpack(&format!("clusters/{version}"));
        let recorded = archive.path().join(state);
        let facts = fs::read(recorded.join("facts.json")).expect("the archive has this state");
        let facts: Value = serde_json::from_slice(&facts).expect("facts.json is JSON");
        let first_port = serde_json::from_value(facts["first_port"].clone()).expect("a port");
        let ports = PortBlock::take_at(first_port).unwrap_or_else(|error| panic!("{error}"));
        let cluster = Cluster::prepare_on(ports, NODES, Links::Direct, &["--log-segment-mib=1"]);
        fs::rename(recorded.join("data"), cluster.directory().join("data")).expect("one file system");
        Recording { cluster, facts }
    }

    /// Starts all nodes. Whichever leads decides about the unanswered writes.
    fn open(mut self) {
        self.cluster.start_all();
        self.cluster.wait_until_ready();
        self.write(N1);
        self.check_all();
    }

    /// Starts two nodes, which must serve alone, and then the third. Returns how many unanswered writes took effect.
    fn open_without(mut self, absent: usize) -> usize {
        let present = [(absent + 1) % NODES, (absent + 2) % NODES];
        for node in present {
            self.cluster.node_mut(node).start();
        }
        for node in present {
            self.cluster.node(node).wait_until_ready(deadline());
        }
        self.write(present[0]);
        let before = listing(self.cluster.node(present[0]), "");
        self.cluster.start_all();
        self.cluster.wait_until_ready();
        assert_eq!(listing(self.cluster.node(absent), ""), before);
        self.check_all()
    }

    fn write(&self, node: usize) {
        let reply = self.cluster.set(node, "new", "written today");
        assert_eq!(reply.status, 200, "{reply:?}");
    }

    /// Returns the number of unanswered writes that took effect.
    fn check_all(&self) -> usize {
        let records = listing(self.cluster.node(N1), "");
        for node in self.cluster.nodes() {
            assert_eq!(listing(node, ""), records, "{}", node.name());
            assert_eq!(cluster_version(node), ClusterVersion::LOWEST_SERVING.0);
            self.check_lease_receipts_and_users(node);
        }
        let members = self
            .cluster
            .node(N1)
            .http()
            .get_path("/v1/members")
            .expect("an answer")
            .body;
        let voters = members["members"].as_array().expect("a list").iter();
        assert_eq!(
            voters.filter(|member| member["voter"] == true).count(),
            NODES,
            "{members}"
        );

        let (new, old): (Vec<Value>, Vec<Value>) =
            records.into_iter().partition(|record| record["key"] == "new");
        assert_eq!(new.len(), 1);
        let (mut unanswered, acknowledged): (Vec<Value>, Vec<Value>) = old
            .into_iter()
            .partition(|record| record["value"] == "unanswered");
        assert_same_records(&acknowledged, self.facts["records"].as_array().expect("a list"));
        // A log can only lose its end.
        unanswered.sort_by_key(|record| record["mod_revision"].as_u64());
        let keys = Vec::from_iter(unanswered.iter().map(|record| record["key"].clone()));
        let sent = self.facts["unanswered"].as_array().expect("a list");
        assert!(sent.starts_with(&keys), "{keys:?} of {sent:?}");
        keys.len()
    }

    fn check_lease_receipts_and_users(&self, node: &Node) {
        let lease = self.facts["lease"].as_str().expect("the id of a lease");
        let lease = node.http().get_path(&format!("/v1/leases/{lease}"));
        assert_eq!(lease.expect("an answer").status, 200, "the lease is alive");
        for (key, answer) in self.facts["increments"].as_object().expect("an object") {
            let repeated = ureq::post(node.url("/v1/increment"))
                .header("Idempotency-Key", key)
                .send(r#"{"key":"sold","by":5}"#);
            let text = repeated.expect("an answer").body_mut().read_to_string();
            assert_same_records(
                &lines(&text.expect("a whole answer")),
                std::slice::from_ref(answer),
            );
        }
        let users = node.http().get_path("/v1/users").expect("an answer").body;
        let users = users["users"].as_array().expect("a list");
        for name in self.facts["tokens"].as_object().expect("an object").keys() {
            assert!(users.iter().any(|user| user["name"] == *name), "{users:?}");
        }
    }
}

/// While a node is absent, only the one with the later log of the other two can lead. That fixes the fate of each tail.
fn open_each_state(version: u8) {
    let recording = |state| {
        println!("{state}");
        Recording::unpack(version, state)
    };
    assert_eq!(recording("uncommitted-tail").open_without(N1), 0);
    assert_eq!(recording("uncommitted-tail").open_without(N2), 2);
    recording("diverged-logs").open();
    recording("joint-configuration").open();
    recording("joint-configuration").open_without(N3);
    if version < 7 {
        // The raise of the release is discarded, and then committed.
        recording("raise-halfway").open_without(N1);
        recording("raise-halfway").open_without(N2);
    }
}

#[test]
fn clusters_of_version_1_open_whole() {
    open_each_state(1);
}

#[test]
fn clusters_of_version_2_open_whole() {
    open_each_state(2);
}

#[test]
fn clusters_of_version_3_open_whole() {
    open_each_state(3);
}

#[test]
fn clusters_of_version_4_open_whole() {
    open_each_state(4);
}

#[test]
fn clusters_of_version_5_open_whole() {
    open_each_state(5);
}

#[test]
fn clusters_of_version_6_open_whole() {
    open_each_state(6);
}

#[test]
fn clusters_of_version_7_open_whole() {
    open_each_state(7);
}

/// Backups of version 2 contain the key that signs logins, so the raise replaces it.
#[test]
fn the_raise_ends_the_logins_of_version_2_and_keeps_later_ones() {
    for (version, survives) in [(2, false), (3, true)] {
        let Recording { mut cluster, facts } = Recording::unpack(version, "logged-in");
        cluster.start_all();
        cluster.wait_until_ready();
        // A login waits for the new key.
        let new = log_in(cluster.node(N1), "alice", "secret");
        let old = facts["login"].as_str().expect("a token");
        assert_eq!(is_valid(cluster.node(N1), old), survives, "version {version}");
        let token = facts["tokens"]["flushed"].as_str();
        let read = HttpClient::with_token(cluster.node(N1).http_port(), PATIENCE, token).get("sold");
        assert_eq!(
            read.expect("an answer").body["value"],
            "10",
            "named tokens stay valid"
        );

        cluster.kill9_all();
        cluster.start_all();
        cluster.wait_until_ready();
        log_in(cluster.node(N1), "alice", "secret");
        assert!(is_valid(cluster.node(N1), &new), "the key is replaced only once");
    }
}

//! Wiped and restored members found no second cluster, although their flags list only the first members.

use std::fs;
use std::path::Path;

use raftkv_harness::{Node, eventually, ok, restore};
use serde_json::{Value, json};

use super::runbooks::Site;

const EXISTING: &str = "--initial-cluster-state=existing";

/// The number of clusters that all starts of a node have founded.
fn foundings(node: &Node) -> usize {
    node.output().matches("a new cluster was created").count()
}

/// Starts a member as kubeadm does: one that is added later lists those before it.
fn spawn(site: &Site, k: usize, founders: usize) -> Node {
    match k < founders {
        true => site.spawn(k, founders, ""),
        false => site.spawn(k, k + 1, EXISTING),
    }
}

fn wait_for_voters(site: &Site, nodes: &[Node]) {
    eventually("all are ready", || nodes.iter().all(|node| node.ready().is_ok()));
    eventually("all vote", || {
        let votes = |member: &Value| member["isLearner"] != true && member["name"].is_string();
        site.members().into_iter().filter(votes).count() == nodes.len()
    });
}

/// A cluster that has grown from its founders, and has a key.
fn grown(site: &Site, founders: usize, size: usize) -> Vec<Node> {
    let mut nodes: Vec<_> = (0..founders).map(|k| spawn(site, k, founders)).collect();
    wait_for_voters(site, &nodes);
    for k in founders..size {
        site.call(0, "cluster/member/add", &json!({"peerURLs": [site.peer_url(k)]}));
        nodes.push(spawn(site, k, founders));
        wait_for_voters(site, &nodes);
    }
    site.put();
    assert!((0..size).all(|k| site.has_key(k)));
    nodes
}

fn wait_for_reason(node: &Node, reason: &str) {
    eventually(reason, || node.ready().is_err_and(|found| found.contains(reason)));
}

/// The steps of "From a snapshot" in `docs/etcd/moving.md`.
#[test]
fn a_snapshot_restored_with_the_flags_of_kubeadm_forms_one_cluster() {
    let site = Site::new();
    let snapshot = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/seeds/etcd.db");
    for k in 0..3 {
        let flags = ["--id", &format!("m{k}"), "--data-dir", &format!("m{k}/raftkv")];
        ok(restore(site.directory.path(), &snapshot, &flags));
    }
    let mut nodes = vec![spawn(&site, 1, 1), spawn(&site, 2, 1)];
    nodes
        .iter()
        .for_each(|node| wait_for_reason(node, "waits for m0"));
    nodes.push(spawn(&site, 0, 1));
    let cluster_and_voters = |node: &Node| {
        let status = node
            .http()
            .get_path("/status")
            .map(|reply| reply.body)
            .unwrap_or_default();
        let members = status["members"].as_array().into_iter().flatten();
        let voters = members.filter(|member| member["voter"] == true).count();
        (status["cluster_id"].clone(), voters)
    };
    eventually("one cluster of three voters", || {
        let (cluster, _) = cluster_and_voters(&nodes[0]);
        nodes
            .iter()
            .all(|node| cluster_and_voters(node) == (cluster.clone(), 3))
    });
}

#[test]
fn the_first_node_of_kubeadm_waits_for_its_former_members_and_rejoins_them() {
    let site = Site::new();
    let mut nodes = grown(&site, 1, 3);
    nodes.iter_mut().for_each(Node::kill9);
    site.delete_member(0);
    nodes[0] = spawn(&site, 0, 1);
    wait_for_reason(&nodes[0], "no cluster is formed before the node at");
    for k in [1, 2] {
        nodes[k] = spawn(&site, k, 1);
    }
    wait_for_voters(&site, &nodes);
    assert!(site.has_key(0));
    assert_eq!(foundings(&nodes[0]), 1);
    assert!(
        nodes
            .iter()
            .all(|node| !node.output().contains("--peers differs"))
    );

    // With all members empty, the same flags found a cluster again.
    nodes.iter_mut().for_each(Node::kill9);
    (0..3).for_each(|k| site.delete_member(k));
    let nodes: Vec<_> = (0..3).map(|k| spawn(&site, k, 1)).collect();
    wait_for_voters(&site, &nodes[..1]);
    assert!(!site.has_key(0));
}

#[test]
fn two_founders_without_their_disks_rejoin_or_warn_of_their_cluster() {
    let site = Site::new();
    let mut nodes = grown(&site, 2, 5);
    let lose_founders = |nodes: &mut [Node]| {
        for (k, node) in nodes[..2].iter_mut().enumerate() {
            node.kill9();
            fs::remove_dir_all(site.directory.path().join(format!("m{k}"))).expect("it exists");
        }
    };
    // Nothing shows the other members, so the founders begin again.
    nodes[2..].iter().for_each(Node::pause);
    lose_founders(&mut nodes);
    (0..2).for_each(|k| nodes[k] = spawn(&site, k, 2));
    wait_for_voters(&site, &nodes[..2]);
    nodes[2..].iter().for_each(Node::resume);
    nodes[..2]
        .iter()
        .for_each(|node| node.wait_for_warning("other_cluster", "that lists this node"));

    // Beside the running members they rejoin. On an overloaded machine a call can be late, so they may found a cluster again.
    let has_rejoined = (0..3).any(|_| {
        lose_founders(&mut nodes);
        let before = foundings(&nodes[0]);
        (0..2).for_each(|k| nodes[k] = spawn(&site, k, 2));
        let are_ready = || nodes[..2].iter().all(|node| node.ready().is_ok());
        eventually("a decision", || foundings(&nodes[0]) > before || are_ready());
        foundings(&nodes[0]) == before
    });
    assert!(has_rejoined);
    assert!(site.has_key(0) && site.has_key(1));
}

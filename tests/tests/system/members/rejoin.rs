//! Nodes that have lost their disk, log or identity return with their unchanged command lines.

use std::fs;
use std::path::{Path, PathBuf};

use raftkv_harness::{Deadline, Exit, Kvctl, Node, PortBlock, ok, wait_for};
use serde_json::Value;

use super::{GENEROUS, Load, newcomer, one_node, three_nodes, wait_for_voters};

const ALL: [&str; 3] = ["n1", "n2", "n3"];

pub(super) fn data_of(node: &Node, directory: &Path) -> PathBuf {
    directory.join("data").join(node.name())
}

/// The members as etcd's clients see them.
fn etcd_members(node: &Node) -> Value {
    let list = node
        .http()
        .post("/v3/cluster/member/list", br#"{"linearizable":true}"#);
    list.expect("an answer").body["members"].clone()
}

pub(super) fn identity(node: &Node) -> Option<u64> {
    node.http().get("k").ok()?.node_identity()
}

pub(super) fn wait_for_reason(node: &Node, text: &str) {
    wait_for(text, Deadline::seconds(GENEROUS), || match node.ready() {
        Err(reason) if reason.contains(text) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

/// Waits until the node is a voter with a new identity, and has the key `k`.
pub(super) fn wait_for_rejoin(node: &Node, former: Option<u64>) {
    wait_for("the rejoin", Deadline::seconds(GENEROUS), || {
        let status = node.http().status()?;
        match (status.role.as_str(), identity(node)) {
            ("follower" | "leader", new @ Some(_)) if new != former => node.ready(),
            _ => Err(format!("{status:?}\n{}", node.output_tail())),
        }
    });
    wait_for_voters(node, &ALL);
    assert_eq!(node.http().get("k").expect("an answer").body["value"], "v");
}

/// Stops a node, changes its directory and starts it. Returns its former identity.
pub(super) fn restart_after(node: &mut Node, directory: &Path, change: impl FnOnce(&Path)) -> Option<u64> {
    let former = identity(node);
    assert!(former.is_some());
    assert_eq!(node.stop(), Exit::Code(0));
    change(&data_of(node, directory));
    node.start();
    former
}

fn wipe(data: &Path) {
    fs::remove_dir_all(data).expect("the disk is lost");
}

fn first_segment(data: &Path) -> PathBuf {
    let paths = fs::read_dir(data)
        .expect("a directory")
        .map(|entry| entry.expect("a file").path());
    let segments = paths.filter(|path| path.extension().is_some_and(|ending| ending == "raftlog"));
    segments.min().expect("a log")
}

/// Flips a bit of the value that the last entry but one has written.
fn damage_log(data: &Path) {
    let mut bytes = fs::read(first_segment(data)).expect("a log");
    let at = bytes.windows(6).position(|text| text == b"marker");
    bytes[at.expect("the entry is in the log")] ^= 1;
    fs::write(first_segment(data), bytes).expect("it can be written");
}

pub(super) fn write_marker(nodes: &[Node]) {
    for (key, value) in [("m", "marker"), ("k", "v")] {
        assert_eq!(nodes[0].http().set(key, value).expect("an answer").status, 200);
    }
}

#[test]
fn each_node_is_wiped_in_turn_under_writes_and_needs_no_command() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = three_nodes(&ports, directory.path());
    write_marker(&nodes);
    let members = etcd_members(&nodes[0]);
    assert_eq!(members.as_array().map(Vec::len), Some(3));
    let load = Load::start(&nodes.iter().collect::<Vec<_>>());
    for node in &mut nodes {
        load.wait_for_writes(10);
        let former = restart_after(node, directory.path(), wipe);
        wait_for_rejoin(node, former);
        assert_eq!(etcd_members(node), members);
    }
    let seen = load.end();
    assert_eq!(seen.failures, Vec::<String>::new());
    for key in (0..seen.written).map(|number| format!("k{number}")) {
        assert_eq!(nodes[2].http().get(&key).expect("an answer").body["value"], key);
    }
    // The script of an operator comes late.
    ok(Kvctl::of(&nodes).run(&["member", "replace", "n3"]));
    assert_eq!(etcd_members(&nodes[0]), members);
}

#[test]
fn a_rolling_wipe_that_waits_only_for_readiness_keeps_the_majority() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = three_nodes(&ports, directory.path());
    write_marker(&nodes);
    for node in &mut nodes {
        node.kill9();
        wipe(&data_of(node, directory.path()));
        node.start();
        let deadline = Deadline::seconds(GENEROUS);
        // A pause would give the promotion the time that the probe must not need.
        while let Err(reason) = node.ready() {
            assert!(!deadline.has_passed(), "{reason}\n{}", node.output_tail());
        }
    }
    wait_for_voters(&nodes[0], &ALL);
    assert_eq!(nodes[0].http().get("k").expect("an answer").body["value"], "v");
}

#[test]
fn damaged_files_are_moved_aside_until_the_limit_stops_the_repair() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = three_nodes(&ports, directory.path());
    write_marker(&nodes);
    let data = data_of(&nodes[2], directory.path());
    let lose_log = |data: &Path| fs::remove_file(first_segment(data)).expect("a log");
    // An intact log would give the identity back.
    let lose_identity = |data: &Path| {
        fs::remove_file(data.join("identity")).expect("a file");
        damage_log(data);
    };
    type Damage<'a> = &'a dyn Fn(&Path);
    let damages: [(Damage<'_>, _); 3] = [
        (&damage_log, ".raftlog is damaged at byte"),
        (&lose_log, "the files of the log are missing"),
        (&lose_identity, "the file identity is missing"),
    ];
    for (number, (damage, cause)) in (1..).zip(damages) {
        let former = restart_after(&mut nodes[2], directory.path(), damage);
        wait_for_rejoin(&nodes[2], former);
        let noted = fs::read_to_string(data.join(format!("damaged.{number}/cause.txt"))).expect("a cause");
        assert!(noted.contains(cause), "{noted}");
    }
    assert!(!data.join("damaged.1").exists() && !data.join("rejoin.new").exists());
    first_segment(&data.join("damaged.3"));

    let former = restart_after(&mut nodes[2], directory.path(), lose_identity);
    wait_for_reason(&nodes[2], "after 3 automatic replacements within 24 hours");
    for healthy in &nodes[..2] {
        healthy.wait_for_warning("repair_stopped", "kvctl member replace n3");
    }
    assert!(!data.join("damaged.4").exists());
    ok(Kvctl::of(&nodes[..2]).run(&["member", "replace", "n3"]));
    wait_for_rejoin(&nodes[2], former);
}

#[test]
fn nodes_of_a_grown_cluster_return_with_join_and_without_any_flag() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = vec![one_node(&ports, directory.path())];
    for number in 2..=3 {
        nodes.push(newcomer(number, &ports, &nodes[0], directory.path()));
    }
    write_marker(&nodes);
    nodes[0].remove_flag("--peers");
    for (place, change) in [(1, wipe as fn(&Path)), (0, damage_log), (0, wipe)] {
        let former = restart_after(&mut nodes[place], directory.path(), change);
        wait_for_rejoin(&nodes[place], former);
    }
}

#[test]
fn a_lost_majority_forms_no_cluster_and_moves_no_file() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = three_nodes(&ports, directory.path());
    write_marker(&nodes);
    assert!(nodes.iter().all(|node| identity(node).is_some()));
    nodes[..2].iter_mut().for_each(Node::kill9);
    for node in &mut nodes[..2] {
        wipe(&data_of(node, directory.path()));
        node.start();
    }
    for node in &nodes[..2] {
        wait_for_reason(node, "no majority can admit this node");
        assert!(!node.output().contains("kvctl member"), "{}", node.output());
    }

    let data = data_of(&nodes[2], directory.path());
    assert_eq!(nodes[2].stop(), Exit::Code(0));
    let intact = fs::read(first_segment(&data)).expect("a log");
    damage_log(&data);
    nodes[0].kill9();
    nodes.iter_mut().step_by(2).for_each(Node::start);
    wait_for_reason(&nodes[2], "no majority can admit this node");
    wait_for("the wait for n3", Deadline::seconds(GENEROUS), || {
        let output = nodes[0].output();
        output.contains("waiting for peers").then_some(()).ok_or(output)
    });
    assert!(nodes.iter().all(|node| node.ready().is_err()));

    assert_eq!(nodes[2].stop(), Exit::Code(0));
    assert!(!data.join("damaged.1").exists());
    fs::write(first_segment(&data), intact).expect("the operator restores the file");
    nodes[2].start();
    wait_for_reason(&nodes[2], "no leader is known");
    assert!(!data.join("rejoin.new").exists());
}

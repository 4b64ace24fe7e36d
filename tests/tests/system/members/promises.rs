//! An identity never returns with less than it has promised, and a copy never replaces its original.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use raftkv_harness::{Deadline, Exit, Kvctl, Node, PortBlock};

use super::rejoin::{data_of, identity, restart_after, wait_for_reason, wait_for_rejoin, write_marker};
use super::{GENEROUS, node_at, one_node, three_nodes};

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.expect("cp runs").success());
}

fn paths_in(data: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(data).expect("a directory");
    entries.map(|entry| entry.expect("a file").path())
}

/// Cuts the newest log file at the end of a block, where it looks like the end of the log.
fn cut_log(data: &Path) {
    let segments = paths_in(data).filter(|path| path.extension().is_some_and(|ending| ending == "raftlog"));
    let file = fs::File::options()
        .write(true)
        .open(segments.max().expect("a log"));
    file.and_then(|file| file.set_len(8192)).expect("it can be cut");
}

fn keep_only_identity(data: &Path) {
    for path in paths_in(data).filter(|path| !path.ends_with("identity")) {
        let removed = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
        removed.expect("it can be removed");
    }
}

#[test]
fn a_node_with_a_cut_or_lost_log_gives_up_its_identity_before_it_hears_anyone() {
    for lose in [cut_log, keep_only_identity] {
        let ports = PortBlock::take().expect("ports");
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut nodes = three_nodes(&ports, directory.path());
        write_marker(&nodes);
        let former = identity(&nodes[2]);
        nodes.iter_mut().for_each(Node::kill9);
        lose(&data_of(&nodes[2], directory.path()));
        nodes[2].start();
        wait_for_reason(&nodes[2], "no member has answered");
        nodes[..2].iter_mut().for_each(Node::start);
        wait_for_rejoin(&nodes[2], former);
    }
}

#[test]
fn a_single_node_refuses_a_cut_log() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = [one_node(&ports, directory.path())];
    write_marker(&nodes);
    nodes[0].kill9();
    cut_log(&data_of(&nodes[0], directory.path()));
    nodes[0].start();
    assert_eq!(nodes[0].wait_for_exit(), Exit::Code(1));
    let output = nodes[0].output();
    assert!(
        output.contains("at byte 8192") && output.contains("--salvage"),
        "{output}"
    );
}

#[test]
fn a_node_with_an_older_copy_of_its_directory_rejoins() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = three_nodes(&ports, directory.path());
    let older = directory.path().join("older");
    let former = restart_after(&mut nodes[2], directory.path(), |data| copy(data, &older));
    // Only the leader that got the acknowledgements can notice the loss, and a slow machine can change it.
    let is_noticed = (0..3).any(|_| {
        nodes[2].wait_until_ready(Deadline::seconds(GENEROUS));
        write_marker(&nodes);
        restart_after(&mut nodes[2], directory.path(), |data| {
            fs::remove_dir_all(data).expect("it can be removed");
            copy(&older, data);
        });
        nodes[2].wait_until_ready(Deadline::seconds(GENEROUS));
        identity(&nodes[2]) != former
    });
    assert!(is_noticed, "{}", nodes[2].output_tail());
    wait_for_rejoin(&nodes[2], former);
}

#[test]
fn a_copy_at_another_address_is_reported_and_leaves_its_original_in_place() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let elsewhere = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = three_nodes(&ports, directory.path());
    write_marker(&nodes);
    let mut second = node_at(3, 4, &ports, &[], elsewhere.path());
    fs::create_dir_all(elsewhere.path().join("data")).expect("a directory");
    let target = data_of(&second, elsewhere.path());
    let former = restart_after(&mut nodes[2], directory.path(), |data| copy(data, &target));
    nodes[2].wait_until_ready(Deadline::seconds(GENEROUS));
    second.start();
    let address = format!("127.0.0.1:{}", second.native_port());
    for _ in 0..2 {
        nodes[2].wait_for_warning("copied_directory", &address);
        wait_for_reason(&second, "a copy of the other");
        nodes[2].kill9();
        nodes[2].start();
        nodes[2].wait_until_ready(Deadline::seconds(GENEROUS));
        assert_eq!(identity(&nodes[2]), former);
    }
    assert!(second.ready().is_err());
    let status = Kvctl::of([&second]).run(&["status"]).stdout;
    let original = format!("127.0.0.1:{}", nodes[2].native_port());
    let places = [&original, &address].map(|address| status.find(address));
    assert!(places[0].is_some() && places[0] < places[1], "{status}");
}

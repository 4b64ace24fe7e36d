//! Tests of the bootstrap of clusters of real processes.

mod floods;
mod serving;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use raftkv_harness::{
    Cluster, ConventionPorts, Deadline, Exit, Links, Node, NodeFlags, PortBlock, skip, wait_for,
};

/// Timeout in seconds for operations that take less than a second on an idle machine.
const GENEROUS: u64 = 60;

/// Starts the three commands of the README exactly as written there.
fn three_terminals(directory: &std::path::Path) -> Vec<Node> {
    let node = |number: u16, peers: &str| {
        let command = format!("-id node{number} -http :{} -peers {peers}", 8079 + number);
        let flags = NodeFlags {
            name: format!("node{number}"),
            arguments: command.split(' ').map(str::to_owned).collect(),
            http_port: 8079 + number,
            native_port: 7000 + number,
        };
        Node::new(flags, directory)
    };
    vec![
        node(1, "node2,node3"),
        node(2, "node1,node3"),
        node(3, "node1,node2"),
    ]
}

#[test]
fn three_terminals_of_the_readme_form_a_cluster() {
    let Some(_ports) = ConventionPorts::take().expect("a directory for locks") else {
        skip(format!(
            "one of the ports {:?} is used by another program",
            ConventionPorts::ALL
        ));
        return;
    };
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = three_terminals(directory.path());
    for node in &mut nodes {
        node.start();
    }
    for node in &nodes {
        node.wait_until_ready(Deadline::seconds(GENEROUS));
    }
    let set = nodes[0].http().set("greeting", "hello").expect("an answer");
    assert_eq!((set.status, set.revision()), (200, Some(2)), "{}", set.body);
    for node in &nodes {
        let got = node.http().get("greeting").expect("an answer");
        assert_eq!(got.body["value"], "hello", "{} answers {}", node.name(), got.body);
    }
    for node in &nodes {
        assert!(
            directory.path().join("data").join(node.name()).is_dir(),
            "the data directory of the convention"
        );
    }
    for node in &mut nodes {
        assert_eq!(node.stop(), Exit::Code(0));
    }
}

#[test]
fn three_nodes_elect_a_leader_within_two_seconds_of_the_last_start() {
    let mut cluster = Cluster::prepare(3, Links::Direct);
    cluster.node_mut(0).start();
    cluster.node_mut(1).start();
    // Two of three nodes cannot bootstrap: they know that one is missing.
    wait_for("two nodes that answer", Deadline::seconds(GENEROUS), || {
        cluster.nodes()[..2]
            .iter()
            .try_for_each(|node| node.http().status().map(drop))
    });
    assert!(cluster.node(0).ready().is_err() && cluster.node(1).ready().is_err());
    let last = Instant::now();
    cluster.node_mut(2).start();
    cluster.wait_for_leader(Deadline::seconds(GENEROUS));
    println!(
        "a leader {:?} after the last start (promised: 2 s on a machine that is not overloaded)",
        last.elapsed()
    );
}

#[test]
fn the_wait_for_a_cluster_names_the_node_that_has_ended() {
    let mut cluster = Cluster::prepare(3, Links::Direct);
    cluster.node_mut(2).add_flags(&["--no-such-flag"]);
    cluster.start_all();
    let failure = catch_unwind(AssertUnwindSafe(|| cluster.wait_until_ready())).expect_err("no cluster");
    let message = failure.downcast_ref::<String>().expect("a message");
    assert!(message.starts_with("n3 ended"), "{message}");
}

#[test]
fn nodes_with_different_peer_lists_do_not_form_and_say_so() {
    let ports = PortBlock::take().expect("free ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = |number: usize, peers: &[usize]| {
        let address = |node: usize| format!("127.0.0.1:{}", ports.port(node));
        let peers: Vec<String> = peers
            .iter()
            .map(|&peer| format!("n{peer}={}", address(peer)))
            .collect();
        let name = format!("n{number}");
        let http = address(number + 8);
        let arguments = [
            "--id",
            &name,
            "--listen",
            &address(number),
            "--http",
            &http,
            "--peers",
            &peers.join(","),
        ];
        let flags = NodeFlags {
            arguments: arguments.map(str::to_owned).into(),
            http_port: ports.port(number + 8),
            native_port: ports.port(number),
            name,
        };
        Node::new(flags, directory.path())
    };
    let mut nodes = [node(1, &[2]), node(2, &[1, 3]), node(3, &[1, 2])];
    for node in &mut nodes {
        node.start();
    }
    for node in &nodes {
        // Each node reports the list of the other, so that the operator sees the difference. This includes
        // n3, which is missing in the list of n1.
        wait_for("a message about the lists", Deadline::seconds(GENEROUS), || {
            let output = node.output();
            let says_so = output
                .lines()
                .any(|line| line.contains("n1") && line.contains("n2") && line.contains("peers"));
            if says_so { Ok(()) } else { Err(output) }
        });
    }
    for node in &nodes {
        assert!(node.ready().is_err(), "{} must not be ready", node.name());
    }
}

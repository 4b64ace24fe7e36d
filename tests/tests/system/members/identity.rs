//! Tests of real processes that were started with the wrong directory, or with a wrong address to join.

use std::path::Path;

use raftkv_harness::{Deadline, Exit, Kvctl, Node, NodeFlags, PortBlock, eventually, ok, wait_for};

/// Timeout in seconds for operations that take less than a second on an idle machine.
const GENEROUS: u64 = 60;

/// Returns node `number` (from 1) with additional flags.
fn node(number: usize, ports: &PortBlock, more: &[&str], directory: &Path) -> Node {
    let (native, http) = (ports.port(2 * number - 2), ports.port(2 * number - 1));
    let name = format!("n{number}");
    let listen = format!("127.0.0.1:{native}");
    let serve = format!("127.0.0.1:{http}");
    let own = ["--id", &name, "--listen", &listen, "--http", &serve];
    let flags = NodeFlags {
        arguments: own.iter().chain(more).map(|text| (*text).to_owned()).collect(),
        name: name.clone(),
        http_port: http,
        native_port: native,
    };
    Node::new(flags, directory)
}

fn ready(mut node: Node) -> Node {
    node.start();
    node.wait_until_ready(Deadline::seconds(GENEROUS));
    node
}

/// Waits until the node is not ready for this reason.
#[track_caller]
fn wait_for_reason(node: &Node, expected: &str) -> String {
    let mut reason = String::new();
    wait_for(expected, Deadline::seconds(GENEROUS), || match node.ready() {
        Err(why) if why.contains(expected) => {
            reason = why;
            Ok(())
        }
        other => Err(format!("{other:?}")),
    });
    reason
}

/// Starts node 2, which joins node 1 and becomes a voter.
fn joined(first: &Node, ports: &PortBlock, directory: &Path) -> Node {
    let join = format!("127.0.0.1:{}", first.native_port());
    let mut second = node(2, ports, &["--join", &join], directory);
    second.start();
    ok(first.kvctl().run(&["member", "add", "n2"]));
    second.wait_until_ready(Deadline::seconds(GENEROUS));
    wait_for("the promotion to voter", Deadline::seconds(GENEROUS), || {
        let members = first.http().get_path("/v1/members").expect("an answer").body;
        let listed = members["members"].as_array().into_iter().flatten();
        let voters = listed.filter(|member| member["voter"] == true).count();
        if voters == 2 { Ok(()) } else { Err(members) }
    });
    second
}

#[test]
fn the_status_lists_a_member_whose_address_another_node_has() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let first = ready(node(1, &ports, &["--peers", "n1"], directory.path()));
    let mut second = joined(&first, &ports, directory.path());
    assert_eq!(second.stop(), Exit::Code(0));
    let mut other = node(2, &ports, &[], directory.path());
    other.remove_flag("--id");
    other.add_flags(&["--id", "other"]);
    other.start();
    let mut status = String::new();
    eventually("the other node answers", || {
        status = ok(first.kvctl().run(&["status"]));
        status.lines().any(|line| line.starts_with("other"))
    });
    let absent = status.lines().find(|line| line.starts_with("n2"));
    let absent = absent.unwrap_or_else(|| panic!("n2 has no line: {status}"));
    assert!(
        absent.contains("unreachable") && absent.ends_with("the node there is other"),
        "{status}"
    );
    assert_eq!(status.lines().count(), 3, "{status}");
}

#[test]
fn member_on_an_empty_directory_serves_no_second_cluster() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut first = ready(node(1, &ports, &["--peers", "n1"], directory.path()));
    let mut second = joined(&first, &ports, directory.path());
    assert_eq!(first.http().set("a", "1").expect("an answer").status, 200);
    assert_eq!(first.stop(), Exit::Code(0));
    let (data, kept) = (directory.path().join("data/n1"), directory.path().join("kept"));
    std::fs::rename(&data, &kept).expect("the data of a node that does not run");

    // A member that runs would be heard before the cluster is founded.
    assert_eq!(second.stop(), Exit::Code(0));
    first.start();
    first.wait_until_ready(Deadline::seconds(GENEROUS));
    second.start();
    let reason = wait_for_reason(&first, "lists it as a member");
    assert!(
        reason.contains(&format!("--join 127.0.0.1:{}", second.native_port())),
        "{reason}"
    );
    assert_eq!(first.http().set("a", "2").expect("an answer").status, 503);
    assert_eq!(first.http().get("a").expect("an answer").status, 503);
    let status = ok(second.kvctl().run(&["status"]));
    let other = status
        .lines()
        .find(|line| line.starts_with("n1"))
        .expect("it answers");
    assert!(other.contains("belongs to another cluster"), "{status}");
    let said = first.output();
    let full_path = data.canonicalize().expect("it was made");
    let created = said
        .lines()
        .find(|line| line.contains("a new cluster was created"));
    let created = created.expect("a log line about it");
    assert!(created.contains(&*full_path.to_string_lossy()), "{created}");

    // The original directory was moved, and is restored now.
    assert_eq!(first.stop(), Exit::Code(0));
    std::fs::remove_dir_all(&data).expect("the second cluster is removed");
    std::fs::rename(&kept, &data).expect("the first one is restored");
    first.start();
    first.wait_until_ready(Deadline::seconds(GENEROUS));
    assert_eq!(first.http().get("a").expect("an answer").body["value"], "1");
}

#[test]
fn nodes_that_are_out_or_cut_off_do_not_say_who_the_members_are() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let first = ready(node(1, &ports, &["--peers", "n1"], directory.path()));
    let mut second = joined(&first, &ports, directory.path());
    ok(first.kvctl().run(&["member", "remove", "n2"]));
    assert!(wait_for_reason(&second, "kvctl member add n2").contains("removed"));
    let members = second.http().get_path("/v1/members").expect("an answer");
    assert_eq!(members.status, 503, "{}", members.body);
    let listed = ok(Kvctl::of([&second, &first]).run(&["member", "list"]));
    assert!(
        listed.contains("n1") && !listed.contains("n2"),
        "answered by n1: {listed}"
    );

    // One of two members is left. It cannot know which entries the other one commits.
    assert_eq!(second.stop(), Exit::Code(0));
    std::fs::remove_dir_all(directory.path().join("data/n2")).expect("the node joins again");
    let mut second = joined(&first, &ports, directory.path());
    second.kill9();
    wait_for_reason(&first, "no leader is known");
    let status = ok(first.kvctl().run(&["status"]));
    let down = status
        .lines()
        .find(|line| line.starts_with("n2"))
        .expect("a member");
    assert!(
        down.contains("refused") && !down.contains("--endpoints"),
        "{status}"
    );
    let members = first.http().get_path("/v1/members").expect("an answer");
    assert_eq!(members.status, 503, "{}", members.body);
    let refused = first.kvctl().run(&["member", "list", "--timeout", "1s"]);
    assert_eq!(refused.code, Some(3), "{refused:?}");
    assert!(refused.stderr.contains("kvctl status"), "{refused:?}");
}

#[test]
fn own_address_to_join_is_refused_only_before_there_is_a_cluster() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let own = format!("127.0.0.1:{}", ports.port(0));
    let mut alone = node(1, &ports, &["--join", &own], directory.path());
    alone.start();
    assert_eq!(alone.wait_for_exit(), Exit::Code(2));
    assert!(
        alone.output().contains("--listen address of any member"),
        "{}",
        alone.output()
    );
    drop(alone);
    let mut first = ready(node(1, &ports, &[], directory.path()));
    assert_eq!(first.stop(), Exit::Code(0));
    let mut member = ready(node(1, &ports, &["--join", &own], directory.path()));
    // All nodes can have the same list.
    let all = format!("127.0.0.1:{},{own}", ports.port(2));
    let mut second = node(2, &ports, &["--join", &all], directory.path());
    second.start();
    eventually("it waits for its admission", || {
        second.output().contains("member add")
    });
    assert_eq!(member.stop(), Exit::Code(0));
}

/// Runs `server dev` with these flags, with node1 at the first ports of a block of ten.
fn dev(ports: [u16; 2], more: &[&str], directory: &Path) -> Node {
    let [native_port, http_port] = ports;
    let (native, http) = (native_port.to_string(), http_port.to_string());
    let own = [
        "dev",
        "--data-dir",
        "data/dev",
        "--port",
        &native,
        "--http-port",
        &http,
    ];
    let flags = NodeFlags {
        arguments: own.iter().chain(more).map(|text| (*text).to_owned()).collect(),
        name: "dev".to_owned(),
        http_port,
        native_port,
    };
    Node::new(flags, directory)
}

#[test]
fn local_cluster_runs_on_other_ports_each_time_and_keeps_its_size() {
    let ports = PortBlock::take().expect("ports");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ready(dev(
        [ports.port(0), ports.port(3)],
        &["--nodes", "3"],
        directory.path(),
    ));
    assert_eq!(cluster.http().set("k", "v").expect("an answer").status, 200);
    assert_eq!(cluster.stop(), Exit::Code(0));

    let mut other = dev(
        [ports.port(0), ports.port(3)],
        &["--nodes", "2"],
        directory.path(),
    );
    other.start();
    assert_eq!(other.wait_for_exit(), Exit::Code(1));
    assert!(
        other
            .output()
            .contains("contains a cluster of 3 nodes: omit --nodes"),
        "{}",
        other.output()
    );

    let mut moved = ready(dev([ports.port(6), ports.port(0)], &[], directory.path()));
    assert_eq!(moved.http().get("k").expect("an answer").body["value"], "v");
    assert_eq!(moved.stop(), Exit::Code(0));
}

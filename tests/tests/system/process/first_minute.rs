//! What a newcomer sees first, on Linux and with the fallbacks for macOS.

use std::path::Path;
use std::process::Command;

use raftkv_harness::{Binaries, Cluster, Deadline, Exit, Node, NodeFlags, PATIENCE, PortBlock, ok};

use crate::start_nodes;

const LAST_LINE: &str = "Press Ctrl-C";

/// Prepares `server dev` with three nodes.
fn dev(ports: &PortBlock, more: &str, directory: &Path) -> Node {
    let (native_port, http_port) = (ports.port(0), ports.port(3));
    let arguments = format!("dev --port {native_port} --http-port {http_port} {more}");
    let flags = NodeFlags {
        name: "dev".to_owned(),
        arguments: arguments.split_whitespace().map(str::to_owned).collect(),
        http_port,
        native_port,
    };
    Node::new(flags, directory)
}

fn place() -> (PortBlock, tempfile::TempDir) {
    (
        PortBlock::take().expect("ports"),
        tempfile::tempdir().expect("a directory"),
    )
}

#[test]
fn a_local_cluster_prints_only_how_to_use_it() {
    let (ports, directory) = place();
    let mut cluster = dev(&ports, "", directory.path());
    for _ in ["first start", "restart"] {
        cluster.start();
        cluster.log_until(LAST_LINE);
        assert_eq!(cluster.stop(), Exit::Code(0));
    }
    let said = cluster.output();
    assert!(!said.contains(" | "), "it has log lines: {said}");
}

#[test]
fn a_local_cluster_on_other_ports_prints_the_variable_for_clients() {
    let (ports, directory) = place();
    let mut cluster = dev(&ports, "", directory.path());
    cluster.start();
    let said = cluster.log_until(LAST_LINE);
    let urls = said
        .lines()
        .find_map(|line| line.strip_prefix("  export KVCTL_ENDPOINTS="));
    let urls = urls.unwrap_or_else(|| panic!("no variable in {said}"));
    assert_eq!(urls.matches("http://127.0.0.1:").count(), 3);
    let mut kvctl = cluster.kvctl().command(&["set", "greeting", "hello"]);
    ok(kvctl
        .env("KVCTL_ENDPOINTS", urls)
        .output()
        .expect("it runs")
        .into());
    assert_eq!(cluster.stop(), Exit::Code(0));
}

#[test]
fn a_local_cluster_shows_its_logs_on_request() {
    let (ports, directory) = place();
    let mut cluster = dev(&ports, "--verbose", directory.path());
    cluster.start();
    cluster.log_until(LAST_LINE);
    assert_eq!(cluster.stop(), Exit::Code(0));
    assert_eq!(cluster.output().matches("opening the data directory").count(), 3);
}

#[test]
fn a_first_start_and_graceful_restarts_log_no_warning() {
    let mut cluster = Cluster::start(3);
    for _ in 0..2 {
        let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
        assert_eq!(cluster.set(leader, "key", "value").status, 200);
        cluster.wait_until_caught_up();
        cluster.stop(leader);
        cluster.start_node(leader);
        cluster.wait_until_ready();
    }
    // The last two nodes find no successor.
    (0..3).for_each(|node| cluster.stop(node));
    let said: String = cluster.nodes().iter().map(Node::output).collect();
    assert!(said.contains("no longer the leader"), "{said}");
    // A busy machine can make calls slow, and the nodes inherit the variables of the tests.
    let is_excused = |line: &str| line.contains("slow call") || line.contains("RAFTKV_BIN_DIR");
    let is_warning = |line: &&str| line.contains("WARN") && !is_excused(line);
    assert_eq!(said.lines().find(is_warning), None);
}

#[test]
fn a_leader_that_loses_its_quorum_warns() {
    let mut cluster = Cluster::start(2);
    let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
    cluster.node_mut(1 - leader).kill9();
    let said = cluster.node_mut(leader).log_until("no majority answered");
    assert!(
        said.lines().last().is_some_and(|line| line.contains("WARN")),
        "{said}"
    );
}

#[test]
fn the_fallbacks_for_macos_keep_data_across_a_restart() {
    let (ports, directory) = place();
    let mut cluster = dev(&ports, "", directory.path());
    let start = |cluster: &mut Node| {
        let mut command = Command::new(&Binaries::get().server);
        command.env("PORTABLE_FALLBACKS", "1");
        cluster.start_with(command);
        cluster.log_until(LAST_LINE);
    };
    start(&mut cluster);
    let value = "v".repeat(100_000);
    assert_eq!(cluster.http().set("key", &value).expect("an answer").status, 200);
    // The switch is on: there is no /proc, and the limit of open files is not the hard one.
    assert_eq!(cluster.metric("process_open_fds"), None);
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let expected = limit
        .maximum
        .unwrap_or(u64::MAX)
        .min(10_240)
        .max(limit.current.expect("a limit"));
    assert_eq!(cluster.metric("process_max_fds"), Some(expected as f64));

    let backup = directory.path().join("backup");
    let mut kvctl = cluster
        .kvctl()
        .command(&["backup", backup.to_str().expect("UTF-8")]);
    ok(kvctl
        .env("PORTABLE_FALLBACKS", "1")
        .output()
        .expect("it runs")
        .into());
    assert!(backup.is_file());

    assert_eq!(cluster.stop(), Exit::Code(0));
    start(&mut cluster);
    assert_eq!(cluster.http().get("key").expect("an answer").body["value"], value);
    assert_eq!(cluster.stop(), Exit::Code(0));
}

#[test]
fn a_token_for_an_access_file_is_printed_with_its_line() {
    let printed = start_nodes(1).kvctl().run(&["token", "for-access-file", "app"]);
    assert_eq!(printed.stderr, "");
    let lines = ok(printed);
    let line = lines.lines().nth(1);
    assert!(line.is_some_and(|line| line.starts_with("app token ")), "{lines}");
}

#[test]
fn the_list_of_quotas_has_a_header_only_on_a_terminal() {
    let cluster = start_nodes(1);
    ok(cluster.kvctl().run(&["lease", "grant", "60s"]));
    assert!(!ok(cluster.kvctl().run(&["quota", "list"])).contains("LEASES"));
    let screen = Command::new("script")
        .args(["-qec", "\"$KVCTL\" quota list", "/dev/null"])
        .env("SHELL", "/bin/sh")
        .env("KVCTL", &Binaries::get().kvctl)
        .env("KVCTL_ENDPOINTS", &cluster.endpoints()[0])
        .output();
    let screen = ok(screen.expect("it runs").into());
    assert!(screen.contains("LEASES"), "{screen}");
}

//! Tests of the load generator against real clusters: its report matches the state of the cluster.

use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::Duration;

use raftkv_harness::{Binaries, Cluster, Deadline, ok};
use serde_json::Value;

/// Timeout in seconds for operations that take less than a second on an idle machine.
const GENEROUS: u64 = 60;

fn addresses(cluster: &Cluster, target: &str) -> String {
    let ports = cluster.nodes().iter().map(|node| match target {
        "http" => node.http_port(),
        _ => node.native_port(),
    });
    let addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
    addresses.join(",")
}

fn run(line: &str, endpoints: &str) -> Output {
    let mut kvbench = Command::new(&Binaries::get().kvbench);
    let kvbench = kvbench.args(line.split(' ')).args(["--endpoints", endpoints]);
    kvbench.output().expect("kvbench can be started")
}

fn kvbench(line: &str, endpoints: &str) -> Value {
    let output = run(&format!("{line} --output json"), endpoints);
    assert!(output.status.success(), "{line}: {output:?}");
    serde_json::from_slice(&output.stdout).expect("one JSON document")
}

#[test]
fn every_workload_runs_over_both_protocols_and_is_verified() {
    let cluster = Cluster::start(3);
    let server = cluster.node(0).process_id().expect("it runs");
    for target in ["native", "http"] {
        let endpoints = addresses(&cluster, target);
        for workload in [
            "put",
            "get",
            "mixed --read-ratio 0.5",
            "cas --distribution zipfian",
            "put --distribution zipfian --rate 2000",
        ] {
            let line = format!(
                "{workload} --target {target} --clients 32 --connections 8 --keys 200 --operations 500 --warmup 50ms --verify \
                 --server-pids {server}"
            );
            let report = kvbench(&line, &endpoints);
            assert_eq!(report["operations"], 500, "{line}: {report}");
            assert_eq!(report["latency_us"]["all"]["count"], 500, "{line}: {report}");
            assert_eq!(report["errors"], serde_json::json!({}), "{line}: {report}");
            assert_eq!(report["misses"], 0, "{line}: {report}");
            assert_eq!(report["verified"]["wrong"], 0, "{line}: {report}");
            assert!(
                report["verified"]["acknowledged"].as_u64() >= Some(200),
                "{line}: {report}"
            );
            assert!(report["server_cpu_us_per_operation"].is_f64(), "{line}: {report}");
        }
    }
}

#[test]
fn reports_contain_settings_versions_machine_and_a_time_series() {
    let cluster = Cluster::start(1);
    let endpoints = addresses(&cluster, "native");
    let page = cluster.directory().join("report.html");
    let line = format!(
        "mixed --read-ratio 0.5 --clients 8 --keys 50 --duration 500ms --warmup 0s --report {}",
        page.display()
    );
    let report = kvbench(&line, &endpoints);
    for (field, expected) in [
        ("/settings/workload", "mixed"),
        ("/settings/target", "native"),
        ("/settings/consistency", "linearizable"),
        ("/settings/distribution", "uniform"),
        ("/versions/kvbench", env!("CARGO_PKG_VERSION")),
        ("/versions/server", env!("CARGO_PKG_VERSION")),
    ] {
        let found = report.pointer(field).and_then(Value::as_str);
        assert_eq!(found, Some(expected), "{report}");
    }
    assert!(report["machine"]["cores"].is_u64(), "{report}");
    let series = report["series"].as_array().expect("a series");
    assert_eq!(series.len(), 10, "{report}");
    assert!(
        series.iter().any(|point| point["p99_us"].as_f64() > Some(0.0)),
        "{report}"
    );

    let page = std::fs::read_to_string(page).expect("a page");
    assert_eq!(page.matches("<svg").count(), 3);
    for text in [
        "Throughput over time",
        "Latency over time",
        "Latency by percentile",
        "mixed, 50 % reads, linearizable",
        "8 clients over 8 connections",
        concat!("native ", env!("CARGO_PKG_VERSION")),
        "cores",
        "prefers-color-scheme:dark",
    ] {
        assert!(page.contains(text), "{text}");
    }
    // The namespace is only a name and is not fetched.
    let page = page.replace("http://www.w3.org/2000/svg", "");
    for from_elsewhere in ["http://", "https://", "<script", "<link", "@import"] {
        assert!(!page.contains(from_elsewhere), "{from_elsewhere}");
    }
}

#[test]
fn a_report_that_cannot_be_written_is_an_error() {
    let cluster = Cluster::start(1);
    let line = "put --keys 10 --operations 10 --warmup 0s --report /no/such/directory/report.html";
    let output = run(line, &addresses(&cluster, "native"));
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("/no/such/directory"));
}

/// Returns the complete content of the cluster, as listed by `kvctl`.
fn listing(cluster: &Cluster) -> Value {
    let kvctl = cluster.node(0).kvctl();
    let printed = ok(kvctl.run(&["get", "--prefix", "", "--output", "json"]));
    serde_json::from_str(&printed).expect("one JSON document")
}

/// Returns the amount in a value of the `txn` workload: eight digits after an eight-digit stamp.
fn amount(kv: &Value) -> u64 {
    let value = kv["value"].as_str().expect("a text");
    value[8..16].parse().expect("digits")
}

#[test]
fn a_load_keeps_to_keys_of_its_own_and_they_can_be_removed() {
    let cluster = Cluster::start(1);
    let kvctl = cluster.node(0).kvctl();
    ok(kvctl.run(&["set", "0000000000000001", "not of a load"]));
    let endpoints = addresses(&cluster, "native");
    kvbench(
        "put --keys 20 --operations 200 --warmup 0s --distribution sequential",
        &endpoints,
    );
    let count = || ok(kvctl.run(&["get", "--prefix", "", "--count-only"]));
    assert_eq!(count(), "21\n");
    let cleaned = run("clean", &endpoints);
    assert_eq!(cleaned.stdout, b"deleted 20 keys\n", "{cleaned:?}");
    assert_eq!(ok(kvctl.run(&["get", "0000000000000001"])), "not of a load\n");
    assert_eq!(count(), "1\n");
}

#[test]
fn transfers_keep_the_sum_and_write_two_keys_each_unless_another_came_before() {
    const ACCOUNTS: u64 = 10;
    for target in ["native", "http"] {
        let cluster = Cluster::start(3);
        cluster.wait_until_ready();
        let line = format!(
            "txn --target {target} --clients 16 --connections 8 --keys {ACCOUNTS} --operations 500 --warmup 0s --verify"
        );
        let report = kvbench(&line, &addresses(&cluster, target));
        assert_eq!(report["operations"], 500, "{report}");
        assert_eq!(report["errors"], serde_json::json!({}), "{report}");
        assert_eq!(report["verified"]["wrong"], 0, "{report}");
        let conflicts = report["conflicts"].as_u64().expect("a number");
        assert!(
            conflicts > 0,
            "sixteen clients conflict on ten accounts: {report}"
        );
        let listing = listing(&cluster);
        let kvs = listing["kvs"].as_array().expect("a list");
        assert_eq!(kvs.len() as u64, ACCOUNTS, "{listing}");
        let sum: u64 = kvs.iter().map(amount).sum();
        assert_eq!(sum, ACCOUNTS * 1_000, "{listing}");
        assert!(
            kvs.iter().any(|kv| amount(kv) != 1_000),
            "no amount was moved: {listing}"
        );
        let versions = kvs.iter().map(|kv| kv["version"].as_u64().expect("a number"));
        let written = versions.sum::<u64>() - ACCOUNTS;
        assert_eq!(written, 2 * (500 - conflicts), "{report}");
    }
}

#[test]
fn the_churn_of_leases_makes_two_revisions_each_and_leaves_no_lease_and_no_key() {
    for target in ["native", "http"] {
        let cluster = Cluster::start(3);
        cluster.wait_until_ready();
        let before = listing(&cluster)["revision"].as_u64().expect("a number");
        // The sequential distribution keeps two leases from using the same key.
        let line = format!(
            "lease --target {target} --clients 16 --connections 8 --distribution sequential --operations 300 --warmup 0s"
        );
        let report = kvbench(&line, &addresses(&cluster, target));
        assert_eq!(report["operations"], 300, "{report}");
        assert_eq!(report["errors"], serde_json::json!({}), "{report}");
        let kvctl = cluster.node(0).kvctl();
        assert_eq!(ok(kvctl.run(&["lease", "list"])), "");
        let after = listing(&cluster);
        assert_eq!(after["kvs"], serde_json::json!([]), "{after}");
        // Each operation changes its key twice: by the put and by the deletion. The grant of a lease changes
        // no key.
        assert_eq!(after["revision"], before + 600, "{report}");
    }
}

#[test]
fn no_acknowledged_write_of_either_interface_is_lost_when_the_leader_is_killed() {
    for target in ["native", "http"] {
        let mut cluster = Cluster::start(3);
        cluster.wait_until_ready();
        let leader = cluster.wait_for_leader(Deadline::seconds(GENEROUS));
        let endpoints = addresses(&cluster, target);
        let load = thread::spawn(move || {
            let line =
                format!("put --target {target} --clients 16 --keys 500 --duration 4s --warmup 0s --verify");
            kvbench(&line, &endpoints)
        });
        thread::sleep(Duration::from_secs(1));
        cluster.node_mut(leader).kill9();
        let report = load.join().expect("the load does not panic");
        assert_eq!(report["verified"]["wrong"], 0, "{report}");
        assert!(
            report["errors"]
                .as_object()
                .is_some_and(|errors| !errors.is_empty()),
            "{report}"
        );
        let series = report["series"].as_array().expect("a series");
        let last = series.last().expect("points");
        assert!(
            last["rate"].as_f64() > Some(0.0),
            "the load continues after the election: {report}"
        );
    }
}

#[cfg(unix)]
#[test]
fn the_measurement_until_an_interrupt_is_reported() {
    let cluster = Cluster::start(1);
    cluster.wait_until_ready();
    let line = "put --clients 4 --keys 100 --warmup 0s --duration 5m --verify --output json";
    let child = Command::new(&Binaries::get().kvbench)
        .args(line.split(' '))
        .args(["--endpoints", &addresses(&cluster, "native")])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("kvbench can be started");
    thread::sleep(Duration::from_secs(2));
    let interrupted = Command::new("kill")
        .args(["-INT", &child.id().to_string()])
        .status();
    assert!(interrupted.expect("kill can be run").success());
    let output = child.wait_with_output().expect("a child can be waited for");
    assert_eq!(output.status.code(), Some(130), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("one JSON document");
    assert!(report["operations"].as_u64() > Some(0), "{report}");
    assert_eq!(report["verified"]["wrong"], 0, "{report}");
}

#[test]
fn a_scan_needs_only_the_right_to_the_keys_of_the_load() {
    let mut cluster = Cluster::start(1);
    cluster.enable_users();
    let root = cluster.token().expect("users are enabled");
    let kvctl = |line: &str| {
        ok(cluster
            .kvctl()
            .run(&Vec::from_iter(line.split(' ').chain(["--token", root]))))
    };
    kvctl("role add load");
    kvctl("role grant load read,write --prefix kvbench/");
    kvctl("user add load --no-password --role load");
    let token = kvctl("token issue load");
    let line = format!(
        "scan --keys 10 --operations 5 --warmup 0s --timeout {GENEROUS}s --token {}",
        token.trim()
    );
    let result = kvbench(&line, &addresses(&cluster, "native"));
    assert_eq!(result["errors"], serde_json::json!({}));
    assert_eq!(result["operations"], 5);
}

//! What an operator sees of a full node, and what time alone does to a healthy one.

use raftkv_harness::{Cluster, Deadline, Links, eventually, get, ok, post, wait_for};
use serde_json::json;

use super::{PATIENCE_SECONDS, mount};

#[test]
fn a_change_of_members_passes_a_first_endpoint_that_is_full() {
    let mut cluster = Cluster::prepare_with(3, Links::Direct, &[]);
    let Some(disk) = mount(&cluster.data_directory(0)) else {
        return;
    };
    cluster.start_all();
    cluster.wait_until_ready();
    eventually("a put", || cluster.set(0, "k", "v").status == 200);
    let taken = disk.leave_mib(1);
    eventually("the node is full", || {
        cluster
            .node(0)
            .ready()
            .is_err_and(|reason| reason.contains("disk is full"))
    });
    let refused = cluster.set(0, "k", "w");
    assert_eq!(refused.code(), Some("no_leader"), "{refused:?}");
    let stale = get(&cluster.url(0, "/get?key=k&consistency=stale"));
    assert_eq!(stale.body["value"], "v");

    let learner = cluster.start_joining(1);
    let (kvctl, name) = (cluster.kvctl(), cluster.node(learner).name());
    ok(kvctl.run(&["member", "add", name, "--learner"]));
    ok(kvctl.run(&["member", "remove", name]));
    assert!(kvctl.output(&["backup", "-"], b"").status.success());
    std::fs::remove_file(taken).expect("the file");
    cluster
        .node(0)
        .wait_until_ready(Deadline::seconds(PATIENCE_SECONDS));
}

#[test]
fn an_empty_node_without_space_waits_and_says_so() {
    for left_mib in [0, 2] {
        let mut cluster = Cluster::prepare_with(3, Links::Direct, &[]);
        cluster.start_all();
        cluster.wait_until_ready();
        eventually("a put", || cluster.set(0, "k", "v").status == 200);
        cluster.node_mut(2).kill9();
        // The new volume hides the files of the node.
        let Some(disk) = mount(&cluster.data_directory(2)) else {
            return;
        };
        let taken = disk.leave_mib(left_mib);
        cluster.node_mut(2).start();
        wait_for("the warning", Deadline::seconds(PATIENCE_SECONDS), || {
            let node = cluster.node(2);
            assert!(node.is_running(), "{}", node.output_tail());
            node.output()
                .contains("disk is full")
                .then_some(())
                .ok_or(node.output_tail())
        });
        std::fs::remove_file(taken).expect("the file");
        cluster.wait_until_ready();
        assert_eq!(cluster.get(2, "k").body["value"], "v");
    }
}

/// The files of history, the open files, and the memory in MiB, of each node.
fn resources(cluster: &Cluster) -> Vec<[f64; 3]> {
    let of_node = |node| {
        let files = std::fs::read_dir(cluster.data_directory(node)).expect("a directory");
        let metric = |name| cluster.node(node).metric(name).expect("a metric");
        let memory_mib = metric("process_resident_memory_bytes") / f64::from(1 << 20);
        [
            files.count() as f64,
            metric("process_open_fds"),
            memory_mib.round(),
        ]
    };
    (0..cluster.nodes().len()).map(of_node).collect()
}

/// Renews a lease, and lets each node flush after each renewal.
fn only_renewals_leave_nothing_behind(nodes: usize, flushes: u32) {
    // The cache, and the log that is kept for lagging nodes, must have reached their limits before the first measurement.
    let cluster = crate::start_nodes_with(nodes, &["--log-tail-mib", "1", "--cache-mib", "1"]);
    let granted = post(&cluster.url(0, "/v1/leases"), r#"{"ttl_seconds":3600}"#);
    let id = granted.body["id"].as_str().expect("an id");
    let renewal = cluster.url(0, &format!("/v1/leases/{id}/renew"));
    assert_eq!(cluster.set(0, "k", "v").status, 200);
    let read = json!({"then": [{"get": {"key": "k"}}]}).to_string();
    let flush = |times| {
        crate::client::run(async {
            let endpoints = cluster.endpoints().into_iter();
            let client = |endpoint| raftkv_client::Client::builder().endpoints([endpoint]).build();
            let clients = Vec::from_iter(endpoints.map(|endpoint| client(endpoint).expect("an address")));
            for _ in 0..times {
                assert_eq!(post(&renewal, "").status, 200);
                // This transaction passes the log without a change, and takes the renewal along.
                assert_eq!(post(&cluster.url(0, "/v1/txn"), &read).status, 200);
                for client in &clients {
                    // A backup begins with a flush.
                    let mut backup = client.stale_backup().await.expect("a backup");
                    while backup.next().await.expect("a piece").is_some() {}
                }
            }
        });
    };
    flush(flushes / 5);
    let before = resources(&cluster);
    flush(flushes);
    let after = resources(&cluster);
    println!("files, open files and MiB of each node: {before:?}, and after {flushes} flushes {after:?}");
    for (node, (before, after)) in before.iter().zip(&after).enumerate() {
        let flushed = cluster.node(node).metric("raftkv_drain_duration_seconds_count");
        assert!(flushed >= Some(flushes.into()), "{flushed:?} flushes");
        // The tables of the LSM store and the connections come and go.
        let is_flat = |index: usize, margin| after[index] <= before[index] + margin;
        assert!(
            is_flat(0, 6.0) && is_flat(1, 30.0) && is_flat(2, 16.0),
            "{before:?}, {after:?}"
        );
    }
}

#[test]
fn flushes_without_changes_leave_no_files() {
    only_renewals_leave_nothing_behind(1, 50);
}

#[test]
#[ignore = "it takes minutes"]
fn five_thousand_flushes_without_changes_leave_no_files_and_no_memory() {
    only_renewals_leave_nothing_behind(3, 5_000);
}

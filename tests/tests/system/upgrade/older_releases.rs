//! Upgrades from 0.7, which this build does not talk to, and from a cluster of 0.8.0 that still has the version of 0.7.

use std::process::Command;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use raftkv_client::ClusterVersion;
use raftkv_harness::{Cluster, HttpClient, Node, Printed, eventually, ok, wait_for};
use serde_json::{Value, json};

use super::stored::{assert_same_records, cluster_version, listing};
use super::{NODES, deadline, prepare, program_in, released};

/// A part of the refusal of an older release.
const ADVICE: &str = "stop all nodes";

/// Time after which a writer gives up a request, and after which it tries a node again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Returns a program of 0.7.
fn older(program: &str) -> Command {
    program_in("OLDER_BINARIES", program)
}

fn older_kvctl(cluster: &Cluster, arguments: &[&str]) -> Printed {
    let mut kvctl = older("kvctl");
    kvctl.args(arguments).current_dir(cluster.directory());
    kvctl.args(["--timeout=20s", "--endpoints", &cluster.endpoints().join(",")]);
    kvctl.output().expect("kvctl runs").into()
}

/// Starts three nodes of 0.7 at version 6, and writes the key `old`.
fn start_older_cluster() -> Cluster {
    let mut cluster = prepare(&[]);
    (0..NODES).for_each(|node| cluster.node_mut(node).start_with(older("server")));
    cluster.wait_until_ready();
    // 0.7 starts a cluster at version 1 if the report of a node is late.
    assert_eq!(
        ok(older_kvctl(&cluster, &["cluster-version", "raise"])),
        "cluster version 6\n"
    );
    ok(older_kvctl(&cluster, &["set", "old", "by 0.7"]));
    cluster.wait_until_caught_up();
    cluster
}

fn upgrade_to_0_8(cluster: &mut Cluster, node: usize) {
    cluster.stop(node);
    cluster.node_mut(node).start_with(released("server"));
    cluster.wait_until_ready();
}

fn wait_for_outage(node: &Node, text: &str) {
    wait_for(text, deadline(), || match node.ready() {
        Ok(()) => panic!("{} is ready", node.name()),
        Err(why) if why.contains(text) => Ok(()),
        Err(why) => Err(why),
    });
}

/// Waits until all nodes are ready, and checks that each has these records and has left the old version.
fn assert_upgraded(cluster: &Cluster, records: &[Value]) {
    cluster.wait_until_ready();
    for node in cluster.nodes() {
        assert_same_records(&listing(node, ""), records);
        assert_eq!(cluster_version(node), ClusterVersion::LOWEST_SERVING.0);
    }
    assert_eq!(cluster.set(0, "new", "written today").status, 200);
}

#[test]
#[ignore = "needs the released programs: run tests/released/upgrade.sh"]
fn nodes_of_0_7_are_refused_with_advice_that_works() {
    let mut cluster = start_older_cluster();
    let refused = cluster.node(1).kvctl().run(&["get", "old"]);
    assert!(
        refused.code != Some(0) && refused.stderr.contains(ADVICE),
        "{refused:?}"
    );

    cluster.stop(0);
    cluster.start_node(0);
    eventually("the advice in the log or the status", || {
        let status = cluster
            .node(0)
            .http()
            .get_path("/status")
            .expect("an answer")
            .body;
        cluster.node(0).output().contains(ADVICE) || status.to_string().contains(ADVICE)
    });
    wait_for_outage(cluster.node(0), "0.7");
    cluster.wait_for_leader(deadline());
    assert_eq!(cluster.set(1, "meanwhile", "the others serve").status, 200);

    let records = listing(cluster.node(1), "");
    (0..NODES).for_each(|node| cluster.stop(node));
    cluster.start_all();
    assert_upgraded(&cluster, &records);
    assert!(
        cluster
            .node(1)
            .output()
            .contains("the cluster version has been raised")
    );
}

#[test]
#[ignore = "needs the released programs: run tests/released/upgrade.sh"]
fn a_cluster_of_0_7_is_upgraded_with_a_full_stop_and_its_backup_is_restored() {
    let mut cluster = start_older_cluster();
    ok(older_kvctl(&cluster, &["backup", "before-upgrade"]));
    let records = listing(cluster.node(0), "");
    (0..NODES).for_each(|node| cluster.stop(node));
    cluster.start_all();
    assert_upgraded(&cluster, &records);

    cluster.kill9_all();
    (0..NODES).for_each(|node| cluster.restore(node, "before-upgrade"));
    cluster.start_all();
    assert_upgraded(&cluster, &records);
}

#[test]
#[ignore = "needs the released programs: run tests/released/upgrade.sh"]
fn beside_a_leader_of_0_8_at_version_6_a_node_waits_for_the_raise_and_names_it() {
    let mut cluster = start_older_cluster();
    (0..NODES).for_each(|node| upgrade_to_0_8(&mut cluster, node));
    let records = listing(cluster.node(0), "");
    cluster.stop(0);
    cluster.wait_for_leader(deadline());
    cluster.start_node(0);
    wait_for_outage(cluster.node(0), "kvctl cluster-version raise");
    let read = cluster.node(0).http().get("old");
    assert!(!read.as_ref().is_ok_and(|reply| reply.status == 200), "{read:?}");
    assert_eq!(cluster_version(cluster.node(0)), ClusterVersion::V6.0);

    // The operator's endpoints begin with the node that waits.
    let raised = cluster
        .kvctl()
        .run(&["cluster-version", "raise", "--timeout=20s"]);
    assert_eq!(ok(raised), "cluster version 7\n");
    assert_upgraded(&cluster, &records);
}

/// One writer for each node. They continue after a failure, because some nodes cannot serve.
#[derive(Default)]
struct Writers {
    /// The key and the revision of each acknowledged write.
    acknowledged: Mutex<Vec<(String, u64)>>,
}

impl Writers {
    fn write(&self, port: u16, is_over: impl Fn() -> bool) {
        let http = HttpClient::new(port, WRITE_TIMEOUT);
        for round in (1_u64..).take_while(|_| !is_over()) {
            let key = format!("keys/{port}/{round}");
            if let Some(reply) = http.set(&key, &key).ok().filter(|reply| reply.status == 200) {
                let revision = reply.revision().expect("a revision");
                self.acknowledged.lock().expect("no panic").push((key, revision));
            }
            thread::sleep(RETRY_INTERVAL);
        }
    }

    fn acknowledged(&self) -> Vec<(String, u64)> {
        self.acknowledged.lock().expect("no panic").clone()
    }

    fn wait_for_progress(&self) {
        let goal = self.acknowledged().len() + 10;
        wait_for("more writes", deadline(), || {
            (self.acknowledged().len() >= goal).then_some(()).ok_or("too few")
        });
    }
}

/// Lets n1 of this build, n2 of 0.8.0 and n3 of 0.7 run at once, and then finishes the upgrade. Only n2 talks to both others.
fn mix_three_releases(cluster: &mut Cluster, writers: &Writers) {
    upgrade_to_0_8(cluster, 1);
    cluster.stop(0);
    cluster.start_node(0);
    writers.wait_for_progress();

    // With the vote of n2, n1 raises the version above what n3 can apply.
    cluster.stop(2);
    wait_for("n1 to lead", deadline(), || {
        if cluster.wait_for_leader(deadline()) == 0 {
            return Ok(());
        }
        cluster.stop(1);
        cluster.node_mut(1).start_with(released("server"));
        Err("n2 leads")
    });
    cluster.node(0).wait_until_ready(deadline());
    writers.wait_for_progress();

    // n2 sends that raise to n3, which stops before it.
    cluster.node_mut(2).start_with(older("server"));
    wait_for("n2 to lead", deadline(), || {
        let transfer = cluster.node(0).kvctl().run(&["member", "transfer-leader", "n2"]);
        (cluster.leader() == Ok(1)).then_some(()).ok_or(transfer.stderr)
    });
    eventually("n3 follows n2", || {
        cluster.node(2).status().leader.as_deref() == Some("n2")
    });
    writers.wait_for_progress();
    assert_eq!(cluster_version(cluster.node(2)), ClusterVersion::V6.0);

    for node in [2, 1] {
        cluster.node_mut(node).kill9();
        cluster.start_node(node);
        cluster.wait_until_ready();
        writers.wait_for_progress();
    }
}

#[test]
#[ignore = "needs the released programs: run tests/released/upgrade.sh"]
fn three_releases_at_once_lose_no_acknowledged_write() {
    let (mut cluster, writers) = (start_older_cluster(), &Writers::default());
    let ports = Vec::from_iter(cluster.nodes().iter().map(Node::http_port));
    thread::scope(|scope| {
        let operator = scope.spawn(|| mix_three_releases(&mut cluster, writers));
        let is_over = || operator.is_finished();
        thread::scope(|scope| {
            for &port in &ports {
                scope.spawn(move || writers.write(port, is_over));
            }
        });
    });

    // This write follows all those that got no answer.
    assert_eq!(cluster.set(0, "last", "of the load").status, 200);
    let records = listing(cluster.node(0), "");
    for (key, revision) in writers.acknowledged() {
        let stored = records.iter().find(|record| record["key"] == key);
        let stored = stored.unwrap_or_else(|| panic!("{key} is lost"));
        assert_same_records(
            std::slice::from_ref(stored),
            &[json!({"value": key, "mod_revision": revision})],
        );
    }
    assert_upgraded(&cluster, &records);
}

//! `server restore` on several nodes: they form one cluster, and none serves beside another one.

use std::fs;
use std::path::{Path, PathBuf};

use raftkv_harness::{Cluster, Deadline, Kvctl, PATIENCE, eventually, get, ok, post, restore, wait_for};
use serde_json::Value;

use crate::start_nodes;

/// Kills a node and removes its data directory.
fn wipe(cluster: &mut Cluster, k: usize) {
    cluster.node_mut(k).kill9();
    fs::remove_dir_all(cluster.data_directory(k)).expect("it exists");
}

/// Sets the key `k`, and takes a backup. The value is also the name of the file.
pub(crate) fn backup(cluster: &Cluster, value: &str) -> PathBuf {
    eventually("a write", || cluster.set(0, "k", value).status == 200);
    let file = cluster.directory().join(value);
    let kvctl = cluster.kvctl();
    ok(kvctl.run(&["backup", file.to_str().expect("a text"), "--timeout=60s"]));
    file
}

/// The status of a node, which closes its ports for a moment when it empties its directory.
fn status(cluster: &Cluster, k: usize) -> Value {
    let reply = cluster.node(k).http().get_path("/status");
    reply.map(|reply| reply.body).unwrap_or_default()
}

fn assert_one_cluster(cluster: &Cluster) {
    wait_for(
        "one cluster of three voters",
        Deadline::after(PATIENCE * 2),
        || {
            let all: Vec<_> = (0..3).map(|k| status(cluster, k)).collect();
            let is_member = |status: &Value| {
                let members = status["members"].as_array().into_iter().flatten();
                let voters = members.filter(|member| member["voter"] == true);
                voters.count() == 3 && status["ready"] == true && status["cluster_id"] == all[0]["cluster_id"]
            };
            all.iter()
                .all(is_member)
                .then_some(())
                .ok_or_else(|| format!("{all:?}"))
        },
    );
    eventually("a write", || cluster.set(2, "later", "v").status == 200);
    assert_holds(cluster, "later", "v");
}

fn assert_holds(cluster: &Cluster, key: &str, value: &str) {
    for k in 0..3 {
        eventually(key, || cluster.get(k, key).body["value"] == value);
    }
}

fn wait_for_refusal(cluster: &Cluster, k: usize, reason: &str) {
    wait_for(reason, Deadline::after(PATIENCE), || {
        let reply = get(&cluster.url(k, "/readyz"));
        let is_it = reply.status == 503 && reply.body["error"].to_string().contains(reason);
        is_it.then_some(()).ok_or_else(|| format!("{reply:?}"))
    });
    assert_eq!(cluster.set(k, "refused", "v").status, 503);
}

#[test]
fn one_backup_restored_on_each_node_forms_one_cluster() {
    let mut cluster = start_nodes(3);
    let file = backup(&cluster, "noon");
    backup(&cluster, "evening");
    (0..3).for_each(|k| cluster.restore(k, &file));
    let own_file = cluster.data_directory(2).join("notes");
    fs::write(&own_file, "kept").unwrap();
    for k in [2, 0] {
        cluster.start_node(k);
    }
    for k in [2, 0] {
        wait_for_refusal(&cluster, k, "waits for n2");
    }
    cluster.kill9_all();
    cluster.start_all();
    assert_one_cluster(&cluster);
    assert_holds(&cluster, "k", "noon");
    assert!(own_file.exists());
    cluster.kill9_all();
    cluster.start_all();
    assert_one_cluster(&cluster);
    assert!((0..3).all(|k| status(&cluster, k)["warnings"] == serde_json::json!([])));
}

#[test]
fn an_extract_of_an_archive_forms_one_cluster_but_the_archive_is_no_file() {
    let mut cluster = start_nodes(3);
    backup(&cluster, "noon");
    let path = |name: &str| cluster.directory().join(name).display().to_string();
    let (archive, files) = (path("archive"), ["a", "b", "c"].map(path));
    let kvctl = cluster.kvctl();
    let archiver = kvctl.start(&["archive", "run", &archive, "--timeout=60s"]);
    eventually("an extract", || {
        kvctl.run(&["archive", "extract", &archive, &files[0]]).code == Some(0)
    });
    archiver.interrupt(Deadline::after(PATIENCE));
    let refused = restore(
        cluster.directory(),
        &archive,
        &["--id", "n1", "--data-dir", "never"],
    );
    let said = refused.stderr;
    assert!(
        said.contains(&format!("kvctl archive extract {archive} FILE")),
        "{said}"
    );
    for (k, file) in files.iter().enumerate() {
        ok(kvctl.run(&["archive", "extract", &archive, file]));
        cluster.restore(k, file);
    }
    cluster.start_all();
    assert_one_cluster(&cluster);
    assert_holds(&cluster, "k", "noon");
}

#[test]
fn a_snapshot_of_etcd_forms_one_cluster() {
    let mut cluster = start_nodes(3);
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fuzz/seeds/etcd.db");
    (0..3).for_each(|k| cluster.restore(k, &file));
    cluster.start_all();
    assert_one_cluster(&cluster);
}

#[test]
fn a_restored_node_does_not_serve_beside_another_cluster_and_every_interface_says_why() {
    const REASON: &str = "of --peers belongs to another cluster";
    let mut cluster = start_nodes(3);
    let (noon, evening) = (backup(&cluster, "noon"), backup(&cluster, "evening"));
    cluster.restore(1, &noon);
    cluster.start_node(1);
    wait_for_refusal(&cluster, 1, REASON);
    let says_why = |what: &str, answer: &dyn Fn() -> String| {
        wait_for(what, Deadline::after(PATIENCE), || {
            let answer = answer();
            answer.contains(REASON).then_some(()).ok_or(answer)
        });
    };
    says_why("status", &|| status(&cluster, 1)["not_ready_because"].to_string());
    says_why("health", &|| get(&cluster.url(1, "/health")).body.to_string());
    let range = post(
        &cluster.url(1, "/v3/kv/range"),
        r#"{"key":"aw==","serializable":true}"#,
    );
    assert_eq!(range.status, 503, "{range:?}");
    for ports in [&cluster.native_ports()[1..2], &cluster.native_ports()] {
        says_why("kvctl status", &|| Kvctl::new(ports).run(&["status"]).stdout);
        says_why("kvctl status --wait", &|| {
            let waited = Kvctl::new(ports).run(&["status", "--wait", "1s"]);
            assert_eq!(waited.code, Some(3), "{waited:?}");
            assert!(!waited.stderr.contains("raftkv recover"), "{waited:?}");
            waited.stderr
        });
    }
    eventually("the old cluster serves", || {
        cluster.set(0, "old", "v").status == 200
    });

    wipe(&mut cluster, 2);
    cluster.restore(0, &evening);
    cluster.start_node(2);
    cluster.start_node(0);
    wait_for_refusal(&cluster, 0, REASON);
    wipe(&mut cluster, 0);
    cluster.start_node(0);
    assert_one_cluster(&cluster);
    assert_holds(&cluster, "k", "noon");
}

#[test]
fn a_node_without_peers_serves_beside_the_old_majority_and_shows_in_status_and_metrics() {
    let mut cluster = start_nodes(3);
    let file = backup(&cluster, "noon");
    cluster.restore(0, &file);
    cluster.node_mut(0).remove_flag("--peers");
    cluster.start_node(0);
    for k in 0..3 {
        eventually("a warning", || {
            status(&cluster, k)["warnings"]
                .to_string()
                .contains("another cluster")
        });
        let metrics = cluster.node(k).metrics();
        assert!(
            metrics.contains("raftkv_warnings{kind=\"other_cluster\"} 1"),
            "{metrics}"
        );
        eventually("it serves", || cluster.set(k, "beside", "v").status == 200);
    }
}

#[test]
fn a_superseding_restore_waits_for_the_end_of_the_old_leader_and_then_fences_the_old_nodes() {
    let mut cluster = start_nodes(3);
    let file = backup(&cluster, "noon");
    wipe(&mut cluster, 0);
    eventually("the others have a leader", || {
        cluster.set(1, "k", "evening").status == 200
    });
    let data = cluster.data_directory(0).display().to_string();
    let flags = ["--id", "n1", "--data-dir", &data, "--supersede"];
    let printed = raftkv_harness::ok(raftkv_harness::restore(&std::env::temp_dir(), &file, &flags));
    assert!(printed.contains("It is a superseding cluster"), "{printed}");
    cluster.node_mut(0).remove_flag("--peers");
    cluster.start_node(0);
    wait_for_refusal(&cluster, 0, "still had a leader");

    cluster.stop(2);
    eventually("the old leader is gone", || {
        cluster.node(1).status().leader.is_none()
    });
    cluster.stop(0);
    cluster.start_node(0);
    wait_for_refusal(&cluster, 1, "this node is fenced");
    cluster.start_node(2);
    wait_for_refusal(&cluster, 2, "this node is fenced");
    assert_eq!(cluster.get(0, "k").body["value"], "noon");
}

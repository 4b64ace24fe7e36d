//! The ids that clients keep from a former cluster mean nothing else in a new one.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use raftkv_harness::{Cluster, agent, block_on, eventually, ok, post, recover};
use serde_json::{Value, json};

use super::login_key::{etcd_snapshot, is_valid, log_in};
use crate::client::client;
use crate::start_nodes;

const TTL: &str = r#"{"ttl_seconds":600}"#;

fn start(cluster: &mut Cluster) {
    cluster.start_node(0);
    cluster.wait_until_ready();
}

/// Starts the node with the same flags and no data.
fn wipe(cluster: &mut Cluster) {
    cluster.kill9_all();
    fs::remove_dir_all(cluster.data_directory(0)).expect("the node has data");
    start(cluster);
}

fn restore(cluster: &mut Cluster, file: &str) {
    cluster.restore(0, file);
    start(cluster);
}

/// Copies the data directory, like the disk of a member that misses all later entries.
fn save_survivor(cluster: &mut Cluster) {
    cluster.stop(0);
    copy(&cluster.data_directory(0), &cluster.directory().join("survivor"));
    start(cluster);
}

fn recover_survivor(cluster: &mut Cluster) {
    cluster.kill9_all();
    let data = cluster.data_directory(0);
    fs::remove_dir_all(&data).expect("the node has data");
    copy(&cluster.directory().join("survivor"), &data);
    ok(recover(&data, &["--new-cluster"]));
    start(cluster);
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.expect("cp runs").success());
}

/// Sends a `POST` that must succeed, with those of the header fields that have a value.
fn call(cluster: &Cluster, path: &str, fields: &[(&str, &str)], body: &str) -> Value {
    let fields = fields.iter().filter(|(_, value)| !value.is_empty());
    let request = fields.fold(agent().post(cluster.url(0, path)), |request, (name, value)| {
        request.header(*name, *value)
    });
    let mut response = request.send(body).expect("an answer");
    let text = response.body_mut().read_to_string().expect("a body");
    assert_eq!(response.status(), 200, "{path}: {text}");
    serde_json::from_str(&text).expect("JSON")
}

fn grant_as_etcd(cluster: &Cluster, token: &str) -> u64 {
    let granted = call(
        cluster,
        "/v3/lease/grant",
        &[("authorization", token)],
        r#"{"TTL":600}"#,
    );
    granted["ID"]
        .as_str()
        .expect("an id")
        .parse()
        .expect("a positive number")
}

/// Grants a lease in each way. An empty token stands for a cluster without users.
fn grant_in_each_way(cluster: &Cluster, token: &str, key: &str) -> [u64; 4] {
    let hex = |id: &str| u64::from_str_radix(id.trim(), 16).expect("an id");
    let (bearer, flag) = (format!("Bearer {token}"), format!("--token={token}"));
    let (bearer, flag) = match token {
        "" => ("", &[][..]),
        _ => (&bearer[..], &[&flag[..]][..]),
    };
    let by_http = |key| {
        let fields = [("authorization", bearer), ("idempotency-key", key)];
        hex(call(cluster, "/v1/leases", &fields, TTL)["id"]
            .as_str()
            .expect("an id"))
    };
    let by_kvctl = ok(cluster.kvctl().run(&[&["lease", "grant", "10m"], flag].concat()));
    let with_key = by_http(key);
    assert_eq!(by_http(key), with_key, "a retry gets the same lease");
    [
        by_http(""),
        with_key,
        grant_as_etcd(cluster, token),
        hex(&by_kvctl),
    ]
}

fn add_user(cluster: &Cluster, arguments: &[&str], password: &str) {
    let line = [&["user", "add"], arguments].concat();
    ok(cluster
        .kvctl()
        .run_with_input(&line, format!("{password}\n").as_bytes()));
}

#[test]
fn the_holder_of_a_lock_from_before_a_restore_cannot_renew_its_lease() {
    let mut cluster = start_nodes(1);
    let snapshot = etcd_snapshot(cluster.node(0), "");
    fs::write(cluster.directory().join("snapshot"), snapshot).expect("room");
    let lock_after = |cluster: &Cluster, grants: usize| {
        let lease = (0..=grants).map(|_| grant_as_etcd(cluster, "")).max();
        let lease = lease.expect("a lease");
        let request = json!({ "name": "am9i", "lease": lease.to_string() });
        call(cluster, "/v3/lock/lock", &[], &request.to_string());
        lease
    };
    let first = lock_after(&cluster, 20);
    restore(&mut cluster, "snapshot");
    lock_after(&cluster, 30);
    let renewed = post(&cluster.url(0, &format!("/v1/leases/{first:016x}/renew")), "");
    assert_eq!(renewed.code(), Some("lease_not_found"), "{renewed:?}");
}

#[test]
fn no_beginning_of_a_cluster_repeats_a_lease_id() {
    let mut cluster = start_nodes(1);
    let kvctl = cluster.kvctl();
    let path = |name: &str| cluster.directory().join(name).display().to_string();
    ok(kvctl.run(&["set", "k", "v"]));
    ok(kvctl.run(&["backup", &path("backup")]));
    fs::write(path("snapshot"), etcd_snapshot(cluster.node(0), "")).expect("room");
    let archiver = kvctl.start(&["archive", "run", &path("archive"), "--interval=50ms"]);
    eventually("a full backup", || {
        kvctl.run(&["archive", "status", &path("archive")]).code == Some(0)
    });
    drop(archiver);
    ok(kvctl.run(&["archive", "extract", &path("archive"), &path("extract")]));
    save_survivor(&mut cluster);

    let mut seen = BTreeMap::new();
    for beginning in ["empty", "snapshot", "backup", "extract", "survivor"] {
        for _ in 0..2 {
            match beginning {
                "empty" => wipe(&mut cluster),
                "survivor" => recover_survivor(&mut cluster),
                file => restore(&mut cluster, file),
            }
            let mut ids = grant_in_each_way(&cluster, "", "of nobody").to_vec();
            let run = |line: &str| ok(kvctl.run(&Vec::from_iter(line.split(' '))));
            run("user add root --no-password --role root");
            run("user add app --no-password");
            let [root, app] = ["root", "app"].map(|user| run(&format!("token issue {user}")));
            run("auth enable");
            ids.extend(grant_in_each_way(&cluster, root.trim(), "of root"));
            ids.extend(grant_in_each_way(&cluster, app.trim(), "of app"));
            for id in ids {
                assert_eq!(
                    seen.insert(id, beginning),
                    None,
                    "{id:016x} returns after: {beginning}"
                );
            }
        }
    }
}

#[test]
fn a_write_in_a_session_of_the_former_cluster_does_not_get_the_answer_of_another() {
    let mut cluster = start_nodes(1);
    block_on(async {
        let former = client(&cluster);
        former.set("former", "1").await.expect("a write");
        wipe(&mut cluster);
        // One of these sessions begins at the same index of the log, and has stored the answer to its second write.
        let others = [(); 4].map(|()| client(&cluster));
        for _ in 0..2 {
            for other in &others {
                other.set("other", "v").await.expect("a write");
            }
        }
        former.set("former", "2").await.expect("a write");
    });
    assert_eq!(cluster.get(0, "former").body["value"], "2");
}

#[test]
fn a_login_that_a_recovery_has_lost_is_not_that_of_a_later_user() {
    let mut cluster = start_nodes(1);
    cluster.enable_users();
    let as_root = format!("--token={}", cluster.token().expect("users are enabled"));
    save_survivor(&mut cluster);
    add_user(&cluster, &["bob", &as_root], "of the first");
    let lost = log_in(cluster.node(0), "bob", "of the first");
    recover_survivor(&mut cluster);
    add_user(&cluster, &["bob", &as_root], "of the second");
    let node = cluster.node(0);
    assert!(is_valid(node, &log_in(node, "bob", "of the second")));
    assert!(!is_valid(node, &lost));
}

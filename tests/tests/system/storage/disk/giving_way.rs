//! History and stored answers give way before a put fails, with the defaults for a small volume.
//!
//! Each test writes twice the size of the volume. `VOLUMES_WRITTEN=20` makes that ten times as much.

use raftkv_harness::{Cluster, Links, agent, incompressible};
use serde_json::json;

use super::{SMALL_MIB, SmallDisk, leave_mib, node_with_reserve};

const VALUE_BYTES: usize = 60_000;

fn node_with_defaults() -> Option<(Cluster, SmallDisk)> {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &[]);
    let disk = SmallDisk::mount(&cluster.data_directory(0))?;
    cluster.start_all();
    cluster.wait_until_ready();
    Some((cluster, disk))
}

fn writes() -> usize {
    let volumes = std::env::var("VOLUMES_WRITTEN").map_or(2, |count| count.parse().expect("a number"));
    volumes * ((SMALL_MIB as usize) << 20) / VALUE_BYTES
}

#[track_caller]
fn put(cluster: &Cluster, key: &str, value: &str) {
    let reply = cluster.node(0).http().set(key, value).expect("an answer");
    assert_eq!(reply.status, 200, "{key}: {}", reply.body);
}

#[test]
fn history_gives_way() {
    let Some((cluster, _disk)) = node_with_defaults() else {
        return;
    };
    let value = incompressible(VALUE_BYTES);
    (0..writes()).for_each(|number| put(&cluster, &format!("key {}", number % 20), &value));
    let metric = |name| cluster.node(0).metric(name).expect("a metric");
    let history = metric("raftkv_history_bytes");
    assert!(history > 20e6, "history has only {history} bytes");
    assert!(metric("etcd_mvcc_db_total_size_in_bytes") > history * 0.8);
}

#[test]
fn stored_answers_give_way() {
    let Some((cluster, _disk)) = node_with_defaults() else {
        return;
    };
    put(&cluster, "large", &incompressible(VALUE_BYTES));
    let body = json!({"then": [{"get": {"key": "large"}}, {"delete": {"key": "absent"}}]}).to_string();
    let agent = agent();
    for number in 0..writes() {
        let request = agent
            .post(cluster.url(0, "/v1/txn"))
            .header("idempotency-key", number.to_string());
        let mut response = request.send(&body).expect("an answer");
        assert_eq!(response.status(), 200);
        response.body_mut().read_to_vec().expect("a body");
        if number % 20 == 0 {
            put(&cluster, &format!("of another team {number}"), "value");
        }
    }
    cluster.node(0).wait_for_warning("idempotency_window", "");
}

#[test]
fn a_new_client_deletes_on_a_full_disk() {
    let Some((cluster, disk)) = node_with_reserve() else {
        return;
    };
    put(&cluster, "key", "value");
    leave_mib(&disk, 30);
    raftkv_harness::eventually("puts are refused", || {
        cluster
            .node(0)
            .http()
            .set("other", "value")
            .is_ok_and(|reply| reply.status == 503)
    });
    let client = crate::client::client(&cluster);
    crate::client::run(async { client.delete("key").await }).expect("the delete opens a session");
    assert_eq!(cluster.get(0, "key").status, 404);
}

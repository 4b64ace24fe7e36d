//! History and stored answers stay within their budgets, with the defaults for a small volume.
//!
//! Each test writes twice the size of the volume. `VOLUMES_WRITTEN=20` makes that ten times as much.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use raftkv_harness::{Cluster, Links, Reply, agent, eventually, get, incompressible, ok, post};
use serde_json::{Value, json};

use super::{LARGE_MIB, SMALL_MIB, SmallDisk, mount, node_with_reserve};

const VALUE_BYTES: usize = 60_000;

fn node_with_defaults() -> Option<(Cluster, SmallDisk)> {
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &[]);
    let disk = mount(&cluster.data_directory(0))?;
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
    eventually("a put that is not part of a burst", || {
        let reply = cluster.node(0).http().set(key, value).expect("an answer");
        assert!(
            matches!(reply.code(), None | Some("overloaded")),
            "{key}: {}",
            reply.body
        );
        reply.status == 200
    });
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
fn the_snapshot_of_a_slow_watch_gives_way() {
    let Some((cluster, disk)) = node_with_defaults() else {
        return;
    };
    let value = incompressible(VALUE_BYTES);
    (0..500).for_each(|number| put(&cluster, &format!("key{number}"), &value));
    let mut watch = TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).expect("a connection");
    let request =
        "GET /v1/watch?prefix=key&snapshot=true HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let opened = Instant::now();
    watch.write_all(request.as_bytes()).expect("it is sent");
    watch.read_exact(&mut [0; 1000]).expect("the first keys");
    put(&cluster, "later", "v");
    disk.leave_mib(10);
    eventually("the watch ends", || {
        cluster.node(0).metric("raftkv_watches") == Some(0.0)
    });
    assert!(
        opened.elapsed() < Duration::from_secs(10),
        "it has ended only because it was idle"
    );
}

#[test]
fn updates_that_keep_large_values_do_not_stop_the_node() {
    let Some((cluster, disk)) = node_with_defaults() else {
        return;
    };
    // Several fit at each moment then, but not all.
    disk.resize(LARGE_MIB);
    // In base64 each key is `AAA` and a letter.
    let letters = ('A'..='Z').zip(0..);
    let value = incompressible(1 << 20);
    let updates = Vec::from_iter(letters.map(|(letter, byte)| {
        put(&cluster, &format!("\0\0{}", char::from(byte)), &value);
        json!({"request_put": {"key": format!("AAA{letter}"), "ignore_value": true}})
    }));
    let (url, body) = (
        cluster.url(0, "/v3/kv/txn"),
        json!({"success": updates}).to_string(),
    );
    let send = || usize::from(post(&url, &body).status == 200);
    let accepted: usize = std::thread::scope(|scope| {
        let clients = [(); 64].map(|()| scope.spawn(send));
        clients.map(|client| client.join().expect("answers")).iter().sum()
    });
    assert!(accepted > 0);
    eventually("a put", || {
        let reply = cluster.node(0).http().set("key", "value");
        reply.is_ok_and(|reply| reply.status == 200)
    });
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
    disk.leave_mib(30);
    eventually("puts are refused", || {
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

/// Puts 1,000 keys of 1,000 bytes.
fn put_long_keys(cluster: &Cluster, prefix: &str, lease: &Value) -> Reply {
    let key = || String::from_iter(std::iter::repeat_with(fastrand::alphanumeric).take(1000));
    let put = |_| json!({"put": {"key": format!("{prefix}{}", key()), "value": "v", "lease": lease}});
    let body = json!({"then": Vec::from_iter((0..1000).map(put))}).to_string();
    cluster
        .node(0)
        .http()
        .post("/v1/txn", body.as_bytes())
        .expect("an answer")
}

/// A node with 25 MB of keys, whose disk has too little room to delete them at once.
fn node_with_long_keys() -> Option<(Cluster, SmallDisk)> {
    let (cluster, disk) = node_with_defaults()?;
    for part in 0..25 {
        let prefix = format!("k/{part:02}/");
        eventually("a put", || {
            put_long_keys(&cluster, &prefix, &Value::Null).status == 200
        });
    }
    disk.leave_mib(32);
    eventually("a full disk", || {
        cluster.node(0).metric("raftkv_disk_is_low") == Some(1.0)
    });
    Some((cluster, disk))
}

#[test]
fn a_delete_that_does_not_fit_on_the_disk_is_refused_and_a_narrower_one_succeeds() {
    // A merge of tables holds 35 MiB until it ends, and no metric shows that one runs. If it ends after the other program
    // has filled the disk, the delete does fit. Its keys are gone then, so the test needs a new node.
    let mut nodes_left = 5;
    let (cluster, disk) = loop {
        let Some((cluster, disk)) = node_with_long_keys() else {
            return;
        };
        let delete = cluster.kvctl().run(&["delete", "--prefix", "k/"]);
        if delete.stderr.contains("narrower ranges") {
            break (cluster, disk);
        }
        nodes_left -= 1;
        assert!(delete.code == Some(0) && nodes_left > 0, "{delete:?}");
    };
    for part in 0..5 {
        let prefix = format!("k/{part:02}/");
        eventually("room for the delete", || {
            cluster.kvctl().run(&["delete", "--prefix", &prefix]).code == Some(0)
        });
    }
    // The node may still be freeing its log and merged tables, so the other program takes the space again before each delete.
    let mut deletes = (5..25).map(|part| {
        disk.leave_mib(18);
        let prefix = format!("k/{part:02}/");
        cluster
            .kvctl()
            .run(&["delete", "--prefix", &prefix, "--in-portions"])
    });
    let stopped = deletes.find(|delete| delete.code != Some(0)).expect("a refusal");
    assert!(stopped.stderr.contains("the disk has no room"), "{stopped:?}");
    assert!(cluster.node(0).is_running());
}

#[test]
fn a_lease_takes_no_more_keys_than_a_full_disk_can_delete() {
    let Some((mut cluster, disk)) = node_with_defaults() else {
        return;
    };
    let http = cluster.node(0).http();
    let granted = http
        .post("/v1/leases", br#"{"ttl_seconds":1000}"#)
        .expect("an answer");
    let mut replies = (0..30).map(|_| put_long_keys(&cluster, "k/", &granted.body["id"]));
    let refusal = replies
        .find(|reply| reply.code() == Some("too_large"))
        .expect("a refusal");
    assert!(refusal.body.to_string().contains("another lease"), "{refusal:?}");
    disk.leave_mib(30);
    let id = granted.body["id"].to_string();
    ok(cluster.kvctl().run(&["lease", "revoke", id.trim_matches('"')]));
    cluster.stop(0);
    cluster.start_node(0);
    cluster.wait_until_ready();
    assert_eq!(get(&cluster.url(0, "/v1/kv?prefix=k/")).body["count"], 0);
}

#[test]
fn a_transaction_with_more_deletes_than_the_disk_can_take_is_refused() {
    let Some((cluster, disk)) = node_with_defaults() else {
        return;
    };
    disk.leave_mib(10);
    eventually("puts are refused", || cluster.set(0, "k", "v").status == 503);
    let deletes = |count: usize| {
        let delete = |number: usize| json!({"delete": {"key": format!("{number:01000}")}});
        let body = json!({"then": Vec::from_iter((0..count).map(delete))}).to_string();
        post(&cluster.url(0, "/v1/txn"), &body)
    };
    assert_eq!(
        (deletes(3000).code(), deletes(10).status),
        (Some("no_space"), 200)
    );
}

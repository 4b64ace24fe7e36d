//! The rate 0 leaves a client only its own leases and locks.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftkv_client::{Client, KeySpan, Revision};
use raftkv_etcd::Channel;
use raftkv_etcd::messages::{WatchRequest, WatchResponse};
use raftkv_harness::{Cluster, PATIENCE, agent, block_on, eventually, get, ok, post};
use serde_json::{Value, json};

use super::rate_limits::{as_root, assert_kvctl_is_refused, assert_refused, run};
use crate::start_nodes;

const LIMIT: &str = "address 127.0.0.1";

fn stop_this_address(cluster: &Cluster) {
    ok(run(&cluster.kvctl(), "limit set --address 127.0.0.1 --rate 0"));
}

fn wait_for_watches(cluster: &Cluster, count: u8) {
    eventually("the number of watches", || {
        cluster.node(0).metric("raftkv_watches") == Some(count.into())
    });
}

#[test]
fn unlock_and_resign_delete_only_the_keys_of_locks() {
    let cluster = start_nodes(1);
    let call = |path: &str, body: Value| post(&cluster.url(0, &format!("/v3/{path}")), &body.to_string());
    assert_eq!(call("lease/grant", json!({"ID": 10, "TTL": 3600})).status, 200);
    let lock = call("lock/lock", json!({"name": "bA==", "lease": 10})).body["key"].take();
    let leader = call("election/campaign", json!({"name": "ZQ==", "lease": 10})).body["leader"].take();
    // The second one has the name of a participant, but not its lease.
    let ordinary = ["plain", "plain/a"].map(|key| (key, cluster.set(0, key, "v").body["revision"].take()));
    stop_this_address(&cluster);

    for (key, revision) in &ordinary {
        let key = STANDARD.encode(key);
        assert_refused(&call("lock/unlock", json!({"key": key})), LIMIT);
        let leader = json!({"leader": {"key": key, "rev": revision, "lease": 10}});
        assert_refused(&call("election/resign", leader), LIMIT);
    }
    assert_eq!(call("lock/unlock", json!({"key": lock})).status, 200);
    assert_eq!(call("election/resign", json!({"leader": leader})).status, 200);

    ok(run(&cluster.kvctl(), "limit remove --address 127.0.0.1"));
    let status = ["plain", "plain/a", "l/a", "e/a"].map(|key| cluster.get(0, key).status);
    assert_eq!(status, [200, 200, 404, 404]);
}

#[test]
fn calls_that_no_rate_counts_read_and_change_nothing() {
    let cluster = start_nodes(1);
    let url = |path: &str| cluster.url(0, path);
    assert_eq!(cluster.set(0, "health", "secret").status, 200);
    // The grant of its lease is a write, after which a rate refuses no further step of the call.
    ok(run(&cluster.kvctl(), "limit set --prefix l --rate 0"));
    assert_refused(&post(&url("/v3/lock/lock"), r#"{"name":"bA=="}"#), "prefix");
    ok(run(&cluster.kvctl(), "limit remove --prefix l"));
    stop_this_address(&cluster);

    for path in ["/get?key=health", "/v1/backup"] {
        assert_refused(&get(&url(path)), LIMIT);
    }
    for (path, body) in [
        ("/v3/kv/range", r#"{"key":"aGVhbHRo"}"#),
        ("/v3/kv/compaction", r#"{"revision":2}"#),
        ("/v3/maintenance/hashkv", "{}"),
    ] {
        assert_refused(&post(&url(path), body), LIMIT);
    }
    let snapshot = post(&url("/v3/maintenance/snapshot"), "{}");
    assert_eq!(snapshot.body["error"]["http_code"], 429, "{snapshot:?}");
    assert_kvctl_is_refused(&cluster.kvctl(), "get health", LIMIT);
}

#[test]
fn a_user_revokes_only_the_own_leases_and_keeps_the_password() {
    let mut cluster = start_nodes(1);
    let anonymous = cluster.kvctl();
    for name in ["alice", "bob"] {
        ok(anonymous.run_with_input(&["user", "add", name, "--timeout=60s"], b"secret\n"));
    }
    cluster.enable_users();
    let as_user = |name: &str, line: &str| format!("--user {name}:secret {line}");
    let [own, foreign] = ["alice", "bob"].map(|name| ok(run(&anonymous, &as_user(name, "lease grant 1h"))));
    ok(as_root(&cluster, "limit set --for-user alice --rate 0"));

    let call = |path: &str, body: Value| {
        // The name is `alice`, and the password `secret`.
        let request = agent().post(cluster.url(0, path));
        let request = request.header("authorization", "Basic YWxpY2U6c2VjcmV0");
        request.send(body.to_string()).expect("an answer").status()
    };
    assert_eq!(
        call(
            "/v1/password",
            json!({"current_password": "secret", "new_password": "other"})
        ),
        429
    );
    let refused = agent()
        .delete(cluster.url(0, &format!("/v1/leases/{}", foreign.trim())))
        .header("authorization", "Basic YWxpY2U6c2VjcmV0");
    assert_eq!(refused.call().expect("an answer").status(), 429);
    ok(run(
        &anonymous,
        &as_user("alice", &format!("lease revoke {}", own.trim())),
    ));
}

#[test]
fn open_streams_end_in_all_protocols() {
    let cluster = start_nodes(1);
    let url = |path: &str| cluster.url(0, path);
    let held = post(&url("/v3/election/campaign"), r#"{"name":"aw=="}"#);
    assert_eq!(held.status, 200);
    let streams = [
        agent().get(url("/v1/watch?key=k")).call(),
        agent()
            .post(url("/v3/watch"))
            .send(r#"{"create_request":{"key":"aw=="}}"#),
        agent()
            .post(url("/v3/election/observe"))
            .send(r#"{"name":"aw=="}"#),
    ]
    .map(|stream| stream.expect("a stream"));
    let waiting = url("/v3/lock/lock");
    let waiting = std::thread::spawn(move || post(&waiting, r#"{"name":"aw=="}"#));
    let client = Client::builder().endpoints(cluster.endpoints()).timeout(PATIENCE);
    let native = std::thread::spawn(move || {
        block_on(async {
            let watch = client.build().expect("a client").watch(KeySpan::one(b"k"));
            let mut watch = watch.from_revision(Revision(1)).stream();
            tokio::time::timeout(PATIENCE, watch.next()).await
        })
    });
    // A call that waits for a lock has two watches.
    wait_for_watches(&cluster, 6);
    stop_this_address(&cluster);
    wait_for_watches(&cluster, 0);

    assert_refused(&waiting.join().expect("no panic"), LIMIT);
    drop(streams);
    ok(run(&cluster.kvctl(), "limit remove --address 127.0.0.1"));
    assert_eq!(cluster.set(0, "k", "v").status, 200);
    let resumed = native.join().expect("no panic");
    assert!(matches!(resumed, Ok(Some(Ok(_)))), "{resumed:?}");
    assert_eq!(get(&url("/v1/kv?prefix=k/")).body["count"], 1, "only the holder");
}

#[test]
fn watches_that_nobody_reads_end_too() {
    let cluster = start_nodes(1);
    let (node, create) = (cluster.node(0), r#"{"create_request":{"key":"aw=="}}"#);
    let unread = [("GET /v1/watch?key=k", ""), ("POST /v3/watch", create)].map(|(target, body)| {
        let mut stream = std::net::TcpStream::connect(("127.0.0.1", node.http_port())).expect("a socket");
        let length = body.len();
        write!(
            stream,
            "{target} HTTP/1.1\r\nHost: h\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .expect("sent");
        stream
    });
    wait_for_watches(&cluster, 2);
    // The events exceed the buffers of the sockets, and the queue of a connection holds several.
    let value = "v".repeat(100 << 10);
    (0..160).for_each(|_| assert_eq!(cluster.set(0, "k", &value).status, 200));
    let pending = || node.metric("etcd_debugging_mvcc_pending_events_total");
    eventually("events wait", || pending() > Some(0.0));

    stop_this_address(&cluster);
    wait_for_watches(&cluster, 0);
    eventually("their memory is free", || pending() == Some(0.0));
    drop(unread);
}

#[test]
fn a_prefix_ends_only_its_own_watches_of_a_stream() {
    let mut cluster = start_nodes(1);
    cluster.enable_users();
    block_on(async {
        let tcp = tokio::net::TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).await;
        let channel = Channel::new(tcp.expect("a socket"), cluster.url(0, "")).await;
        let mut channel = channel.expect("HTTP/2");
        let token = cluster.token().and_then(|token| token.parse().ok());
        channel.metadata.insert("token", token.expect("a token"));
        let [first, second] = ["a", "b"].map(|key| {
            let mut watch = WatchRequest::default();
            watch.create_request.get_or_insert_default().key = key.into();
            watch
        });
        let stream = channel.stream("/etcdserverpb.Watch/Watch", &first).await;
        let mut stream = stream.expect("a stream");
        stream.send(&second).expect("sent");
        let mut next = async || -> WatchResponse { stream.next().await.expect("no error").expect("more") };
        assert!(next().await.created && next().await.created);

        ok(as_root(&cluster, "limit set --prefix a --rate 0"));
        let ended = next().await;
        assert_eq!(
            (ended.watch_id, ended.canceled, &*ended.cancel_reason),
            (0, true, "etcdserver: too many requests")
        );
        ok(as_root(&cluster, "set b v"));
        let event = next().await;
        assert_eq!((event.watch_id, event.events.len()), (1, 1));
    });
}

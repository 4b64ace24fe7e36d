//! The data that a node shows right after its start or its join.

use std::io::{Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raftkv_etcd::messages::*;
use raftkv_harness::{Cluster, Deadline, Kvctl, PATIENCE, agent, block_on, eventually, get, ok, post};
use raftkv_protocol::{Consistency, Request, Speaker};
use serde_json::Value;

use super::enable;
use crate::etcd::{Etcd, WATCH, filled, message};
use crate::protocols::native_input::Connection;
use crate::start_nodes;

const HISTORY: &str = "/v1/watch?prefix=&start_revision=1";

const SERIALIZABLE: &str = r#"{"key":"aw==","serializable":true}"#;

/// Starts a node, and waits only until its port is open.
fn start(cluster: &mut Cluster, node: usize) {
    cluster.node_mut(node).start();
    let address = ("127.0.0.1", cluster.node(node).http_port());
    eventually("the port is open", || {
        std::net::TcpStream::connect(address).is_ok()
    });
}

/// Returns whether an HTTP answer contains the secret before it ends.
fn shows_secret(url: &str) -> bool {
    // A watch without events has no other end.
    let request = agent().get(url).config().timeout_recv_body(Some(PATIENCE));
    let Ok(response) = request.build().call() else {
        return false;
    };
    let (mut body, mut text, mut piece) = (response.into_body().into_reader(), Vec::new(), [0; 4096]);
    while let Ok(count @ 1..) = body.read(&mut piece) {
        text.extend_from_slice(&piece[..count]);
        if String::from_utf8_lossy(&text).contains("secret") {
            return true;
        }
    }
    false
}

/// Watches the history of `k`, and returns whether an event arrives before the end.
async fn receives_event(etcd: &Etcd) -> bool {
    let create = message!(WatchCreateRequest {
        key: "k",
        start_revision: 1
    });
    let request = message!(WatchRequest {
        create_request: create
    });
    let Ok(mut stream) = etcd.0.stream(WATCH, &request).await else {
        return false;
    };
    while let Ok(Some(response)) = stream.next::<WatchResponse>().await {
        if response.canceled || !response.events.is_empty() {
            return !response.canceled;
        }
    }
    false
}

/// A node with a leader would close the connection, so this is only for one without.
fn assert_refuses_native_read(cluster: &Cluster, node: usize) {
    let mut connection = Connection::open(([127, 0, 0, 1], cluster.node(node).native_port()).into());
    let welcome = connection.welcome(Speaker::Client);
    let (key, consistency) = ("k".into(), Consistency::Stale);
    connection.ask(1, &Request::Get { key, consistency });
    connection.response(&welcome).1.outcome.expect_err("a refusal");
}

fn assert_shows_nothing(cluster: &Cluster, node: usize) {
    std::thread::scope(|scope| {
        for path in ["/v1/kv/k?consistency=stale", "/v1/kv/k?revision=2", HISTORY] {
            let url = cluster.url(node, path);
            scope.spawn(move || assert!(!shows_secret(&url), "{path}"));
        }
        // gRPC gets no connection before the node has caught up.
        let watch = r#"{"create_request":{"key":"aw==","start_revision":1}}"#;
        for (path, body) in [("/v3/kv/range", SERIALIZABLE), ("/v3/watch", watch)] {
            let request = agent().post(cluster.url(node, path)).header("Grpc-Timeout", "3S");
            scope.spawn(move || {
                let text = request
                    .send(body)
                    .expect("an answer")
                    .body_mut()
                    .read_to_string()
                    .expect("text");
                assert!(text.contains("code") && !text.contains("value"), "{text}");
            });
        }
    });
}

#[test]
fn a_restarted_node_remembers_that_authentication_is_enabled() {
    let mut cluster = start_nodes(3);
    block_on(async {
        Etcd::of(&cluster, 0).await.put("k", "secret").await;
        enable(&cluster, 0).await;
    });
    cluster.kill9_all();
    for node in 0..3 {
        start(&mut cluster, node);
        assert_shows_nothing(&cluster, node);
        assert_refuses_native_read(&cluster, node);
        for probe in ["/metrics", "/status", "/livez", "/health?serializable=true"] {
            let response = agent().get(cluster.url(node, probe)).call().unwrap();
            assert_eq!(response.status(), 200, "{probe}");
        }
        cluster.node_mut(node).kill9();
    }
}

#[test]
fn a_node_that_was_down_when_authentication_was_enabled_shows_nothing() {
    let mut cluster = start_nodes(3);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.put("k", "secret").await;
        etcd.add_users().await;
        cluster.wait_until_caught_up();
        cluster.stop(2);
        cluster.wait_for_leader(Deadline::after(PATIENCE));
        etcd.auth("AuthEnable", Empty {}).await;
    });
    (0..2).for_each(|node| cluster.node(node).pause());
    start(&mut cluster, 2);
    assert_shows_nothing(&cluster, 2);
    (0..2).for_each(|node| cluster.node(node).resume());
    assert_shows_nothing(&cluster, 2);
}

/// Clients without a password do not repeat a call after `revision of auth store is old`.
#[test]
fn a_call_that_arrives_before_the_users_is_served_by_them() {
    let mut cluster = start_nodes(3);
    let token = block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.add_users().await;
        cluster.wait_until_caught_up();
        cluster.stop(2);
        cluster.wait_for_leader(Deadline::after(PATIENCE));
        etcd.auth("AuthEnable", Empty {}).await;
        etcd.log_in("alice", "alice").await.expect("a login")
    });
    (0..2).for_each(|node| cluster.node(node).pause());
    start(&mut cluster, 2);
    let request = agent()
        .post(cluster.url(2, "/v3/kv/put"))
        .header("authorization", &token);
    let put = std::thread::spawn(|| request.send(r#"{"key":"aw=="}"#).unwrap().status());
    eventually("the call has arrived", || {
        put.is_finished() || cluster.node(2).metric("raftkv_requests_waiting") > Some(0.0)
    });
    (0..2).for_each(|node| cluster.node(node).resume());
    // An election can take longer than the call waits.
    let status = put.join().unwrap();
    assert!(status == 200 || status == 503, "{status}");
}

#[test]
fn a_joining_node_admits_no_watch_of_the_history_before_authentication() {
    let mut cluster = Cluster::start_to_grow();
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.put("k", "secret").await;
        // The new node applies the secret many batches before the users.
        for _ in 0..24 {
            etcd.put("padding", vec![b'v'; 1 << 20]).await;
        }
        enable(&cluster, 0).await;
    });
    let node = cluster.start_joining(0);
    let has_asked = |why: String| why.contains("waiting for admission");
    eventually("the node has asked to join", || {
        cluster.node(node).ready().is_err_and(has_asked)
    });
    let (url, is_ready) = (cluster.url(node, HISTORY), AtomicBool::new(false));
    let (kvctl, deadline) = (
        Kvctl::new(&cluster.native_ports()[..1]),
        Deadline::after(2 * PATIENCE),
    );
    std::thread::scope(|scope| {
        let added = scope.spawn(|| {
            let add = ["--user", "root", "--password-file", "-", "member", "add", "n2"];
            kvctl.output(&add, b"root\n")
        });
        scope.spawn(|| {
            while !is_ready.load(Ordering::Relaxed) && !deadline.has_passed() {
                assert!(!shows_secret(&url));
            }
        });
        while cluster.node(node).ready().is_err() && !deadline.has_passed() {
            assert!(!block_on(async {
                receives_event(&Etcd::of(&cluster, node).await).await
            }));
        }
        is_ready.store(true, Ordering::Relaxed);
        let added = added.join().unwrap();
        assert_eq!(cluster.node(node).ready(), Ok(()), "{added:?}");
    });
}

#[test]
fn a_node_that_waits_for_its_admission_claims_nothing_and_takes_no_grpc_client() {
    let mut cluster = Cluster::start_to_grow();
    cluster.enable_users();
    let token = cluster.token().expect("a token").to_owned();
    let node = cluster.start_joining(0);
    eventually("the node has asked to join", || {
        cluster
            .node(node)
            .ready()
            .is_err_and(|why| why.contains("waiting for admission"))
    });
    for (call, body) in [
        ("auth/authenticate", r#"{"name":"root","password":"root"}"#),
        ("auth/status", "{}"),
        ("maintenance/status", "{}"),
        ("maintenance/alarm", "{}"),
        ("maintenance/defragment", "{}"),
        ("cluster/member/list", "{}"),
    ] {
        let answer = post(&cluster.url(node, &format!("/v3/{call}")), body);
        assert_eq!(
            (answer.status, answer.body["code"].as_u64()),
            (503, Some(14)),
            "{call}: {answer:?}"
        );
    }
    assert_eq!(get(&cluster.url(node, "/v1/whoami")).status, 503);
    assert_eq!(get(&cluster.url(node, "/status")).body["revision"], 0);

    let ports = cluster.native_ports();
    let (alone, both) = (Kvctl::new(&ports[node..]), Kvctl::new(&[ports[node], ports[0]]));
    for line in [
        &["whoami", "--timeout=500ms"][..],
        &["auth", "status", "--timeout=500ms"],
    ] {
        let printed = alone.run(line);
        assert!(
            printed.code != Some(0) && printed.stdout.is_empty(),
            "{printed:?}"
        );
    }
    assert!(ok(alone.run(&["status", "--token", &token])).contains("waiting for admission"));
    ok(both.run(&["set", "k", "secret", "--token", &token]));
    let watch = both.start(&["watch", "k", "--from-revision", "1", "--token", &token]);
    assert!(watch.line(Deadline::after(PATIENCE)).contains("secret"));

    // A gRPC client uses an endpoint as soon as that answers its preface.
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", cluster.node(node).http_port())).unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    let mut is_answered_within = |time| {
        stream.set_read_timeout(Some(time)).unwrap();
        stream.read_exact(&mut [0]).is_ok()
    };
    assert!(!is_answered_within(Duration::from_secs(3)));
    ok(both.run(&["member", "add", "n2", "--token", &token, "--timeout=60s"]));
    assert!(is_answered_within(PATIENCE));
}

/// The revision, the value of `k` in base64, and the number of members, from the node's own state.
fn reported(cluster: &Cluster, node: usize) -> (Value, Value, usize) {
    let call = |path, body| {
        let reply = post(&cluster.url(node, path), body);
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.body
    };
    let revision = call("/v3/maintenance/status", "{}")["header"]["revision"].take();
    let members = call("/v3/cluster/member/list", "{}")["members"]
        .as_array()
        .map_or(0, Vec::len);
    (
        revision,
        call("/v3/kv/range", SERIALIZABLE)["kvs"][0]["value"].take(),
        members,
    )
}

#[test]
fn a_restarted_node_reports_nothing_older_than_before() {
    let mut cluster = start_nodes(3);
    for (round, is_graceful) in [true, false].into_iter().enumerate() {
        let node = (cluster.wait_for_leader(Deadline::after(PATIENCE)) + 1) % 3;
        let before = block_on(async {
            let etcd = Etcd::of(&cluster, node).await;
            etcd.put("k", "old").await;
            let reserve = message!(MemberAddRequest {
                peer_urls: vec![format!("http://127.0.0.1:{}", round + 1)],
                is_learner: true
            });
            let added: MemberAddResponse = etcd.call("Cluster/MemberAdd", reserve).await.unwrap();
            let id = added.member.unwrap().id;
            let remove = etcd.call::<Done>("Cluster/MemberRemove", MemberRequest { id });
            // The last entry is the one that a restart can miss.
            if is_graceful {
                remove.await.unwrap();
                etcd.put("k", "new").await;
            } else {
                etcd.put("k", "new").await;
                remove.await.unwrap();
            }
            etcd.range(filled()).await;
            reported(&cluster, node)
        });
        assert_eq!((before.1.as_str(), before.2), (Some("bmV3"), 3));
        match is_graceful {
            true => cluster.stop(node),
            // The promise holds after one second without writes; the rest is for a slow disk.
            false => std::thread::sleep(Duration::from_secs(3)),
        }
        cluster.kill9_all();
        start(&mut cluster, node);
        assert_eq!(reported(&cluster, node), before);
        cluster.kill9_all();
        cluster.start_all();
        cluster.wait_until_ready();
    }
}

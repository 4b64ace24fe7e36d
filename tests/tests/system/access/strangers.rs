//! A client without a login reads public keys, and costs the cluster nothing else.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use raftkv_harness::{Cluster, PATIENCE, ok};
use serde_json::{Value, json};

use super::users_http::Caller;
use crate::start_nodes;

/// A cluster with users, in which the keys below `p/` are public.
fn with_public_keys(nodes: usize) -> Cluster {
    let mut cluster = start_nodes(nodes);
    ok(cluster.kvctl().run(&["auth", "public", "p/"]));
    cluster.enable_users();
    cluster
}

fn get(prefix: &str, options: &Value) -> Value {
    let mut get = options.clone();
    get["prefix"] = json!(prefix);
    json!({ "get": get })
}

#[test]
fn the_transactions_of_a_stranger_have_the_usual_results_and_add_nothing_to_the_log() {
    let cluster = with_public_keys(3);
    // The large values need several pages.
    let large = "v".repeat(900_000);
    for (key, value) in [
        ("p/a", "1"),
        ("p/b", "2"),
        ("p/l/1", &large),
        ("p/l/2", &large),
        ("p/l/3", &large),
    ] {
        assert_eq!(cluster.set(0, key, value).status, 200);
    }
    let (a, none) = (json!({"get": {"key": "p/a"}}), json!({}));
    let branching =
        |condition: Value| json!({"compare": [condition], "then": [a], "else": [get("p/b", &none)]});
    let transactions = [
        json!({"then": [a, {"get": {"key": "p/missing"}}, get("p/", &none), get("p/x", &none)]}),
        json!({"then": [get("p/", &json!({"limit": 4})), get("p/", &json!({"limit": 5})), get("p/", &json!({"limit": 9}))]}),
        json!({"then": [get("p/", &json!({"keys_only": true})), get("p/", &json!({"count_only": true}))]}),
        json!({"then": [{"txn": branching(json!({"key": "p/a", "value": "2"}))}, a]}),
        json!({"else": [a]}),
        branching(json!({"key": "p/a", "value": "1"})),
        branching(json!({"key": "p/missing", "exists": false})),
        branching(json!({"prefix": "p/x", "exists": true})),
        branching(json!({"prefix": "p/l/", "value": large})),
        branching(json!({"prefix": "p/", "value": "1"})),
    ];
    let root = Caller::new(&cluster, 0, cluster.token());
    let expected = transactions.each_ref().map(|txn| root.post("/v1/txn", txn));
    let too_large = json!({"then": vec![get("p/l/", &none); 10]});
    assert_eq!(root.post("/v1/txn", &too_large).code(), Some("too_large"));

    cluster.wait_until_caught_up();
    let committed = || {
        root.get("/status").body["commit_index"]
            .as_u64()
            .expect("a number")
    };
    let before = committed();
    for node in 0..3 {
        let stranger = Caller::new(&cluster, node, None);
        for (number, (txn, expected)) in transactions.iter().zip(&expected).enumerate() {
            let reply = stranger.post("/v1/txn", txn);
            assert_eq!(
                (reply.status, expected.status),
                (200, 200),
                "{number}: {}",
                reply.body
            );
            assert!(
                reply.body == expected.body,
                "transaction {number} has another result"
            );
        }
        assert_eq!(stranger.post("/v1/txn", &too_large).code(), Some("too_large"));
        for refused in [
            json!({}),
            json!({"then": [{"txn": {}}]}),
            json!({"then": [a], "else": [{"get": {"key": "secret"}}]}),
            json!({"then": [a], "else": [{"delete": {"key": "p/a"}}]}),
        ] {
            assert_eq!(
                stranger.post("/v1/txn", &refused).code(),
                Some("unauthenticated"),
                "{refused}"
            );
        }
        // Like etcd, its gateway answers an empty transaction.
        assert_eq!(stranger.post("/v3/kv/txn", &none).status, 200);
    }
    // The leader can add a few entries of its own, to advance the log time.
    let added = committed() - before;
    assert!(added < 10, "{added} entries");
    assert_eq!(root.post("/v1/txn", &none).status, 200);
}

#[test]
fn scrub_status_reports_a_missing_permission_as_such() {
    let cluster = with_public_keys(1);
    let refused = cluster.kvctl().run(&["scrub", "status"]);
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(
        refused.stdout.contains("refused") && !refused.stdout.contains("unreachable"),
        "{refused:?}"
    );
    assert!(
        refused.stderr.contains("reserved for administrators"),
        "{refused:?}"
    );
}

#[test]
fn both_http_interfaces_refuse_a_body_by_its_announced_length() {
    let cluster = start_nodes(1);
    for (call, status) in [("PUT /v1/kv/k", "413"), ("POST /v3/kv/put", "400")] {
        let mut stream = TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).expect("connected");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
        let head = "Host: localhost\r\nContent-Length: 1000000000\r\nExpect: 100-continue";
        write!(stream, "{call} HTTP/1.1\r\n{head}\r\n\r\n").expect("sent");
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line).expect("an answer");
        assert_eq!(line.split(' ').nth(1), Some(status), "{call}: {line}");
    }
}

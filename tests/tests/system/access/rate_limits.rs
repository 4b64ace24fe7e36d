//! Rate limits in all protocols. A rate of 0, or a debt of hours, makes the results independent of time.

use raftkv_client::{AuthError, AuthFailure, Client, LimitScope, RateLimit};
use raftkv_etcd::messages::{PutRequest, PutResponse, WatchRequest, WatchResponse};
use raftkv_etcd::{Channel, Code};
use raftkv_harness::{Cluster, Kvctl, PATIENCE, Printed, Reply, block_on, delete, eventually, get, ok, post};
use serde_json::{Value, json};

use crate::{start_nodes, start_nodes_with};

const TOO_MANY: &str = "etcdserver: too many requests";

pub(super) fn run(kvctl: &Kvctl, line: &str) -> Printed {
    kvctl.run(&Vec::from_iter(line.split(' ').chain(["--timeout=60s"])))
}

/// Runs a command with the token of [`Cluster::enable_users`].
pub(super) fn as_root(cluster: &Cluster, line: &str) -> Printed {
    let token = cluster.token().expect("users are enabled");
    run(&cluster.kvctl(), &format!("--token {token} {line}"))
}

/// `kvctl` repeats a refused call until its time has passed.
pub(super) fn assert_kvctl_is_refused(kvctl: &Kvctl, line: &str, limit: &str) {
    eventually("a refusal that names the limit", || {
        let printed = kvctl.run(&Vec::from_iter(line.split(' ').chain(["--timeout=300ms"])));
        assert_eq!(printed.code, Some(3), "{line}: {printed:?}");
        printed
            .stderr
            .contains(&format!("the rate limit of {limit} is reached"))
    });
}

#[track_caller]
pub(super) fn assert_refused(reply: &Reply, limit: &str) {
    assert_eq!(
        (reply.status, reply.headers["retry-after"].as_bytes()),
        (429, &b"1"[..]),
        "{reply:?}"
    );
    let explanation = match reply.headers.get("raftkv-limit") {
        Some(field) => {
            assert_eq!(reply.body["message"], TOO_MANY);
            field.to_str().ok()
        }
        None => reply.body["error"]
            .as_str()
            .filter(|_| reply.code() == Some("overloaded")),
    };
    assert!(explanation.is_some_and(|text| text.contains(limit)), "{reply:?}");
}

fn assert_grpc_is_refused(cluster: &Cluster) {
    block_on(async {
        let tcp = tokio::net::TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).await;
        let channel = Channel::new(tcp.expect("a socket"), cluster.url(0, ""))
            .await
            .expect("HTTP/2");
        let put = PutRequest {
            key: "k".into(),
            ..PutRequest::default()
        };
        let refused: Result<PutResponse, _> = channel.call("/etcdserverpb.KV/Put", &put).await;
        let refused = refused.expect_err("a refusal");
        assert_eq!(
            (refused.code, &*refused.message),
            (Code::ResourceExhausted, TOO_MANY)
        );
        let mut watch = WatchRequest::default();
        watch.create_request.get_or_insert_default().key = "k".into();
        let mut stream = channel
            .stream("/etcdserverpb.Watch/Watch", &watch)
            .await
            .expect("a stream");
        let first: WatchResponse = stream.next().await.expect("no error").expect("a response");
        assert_eq!((first.canceled, &*first.cancel_reason), (true, TOO_MANY));
    });
}

/// The limits, which this node has applied afterwards.
fn limits(cluster: &Cluster, node: usize) -> Value {
    let listed = ok(run(&cluster.node(node).kvctl(), "limit list -o json"));
    serde_json::from_str::<Value>(&listed).expect("JSON")["limits"].take()
}

#[test]
fn a_limit_refuses_calls_in_all_protocols_and_never_the_operator() {
    let cluster = start_nodes(1);
    let (kvctl, url) = (cluster.kvctl(), |path: &str| cluster.url(0, path));
    let lease = ok(run(&kvctl, "lease grant 1h"));
    let lease = lease.trim();
    let set = ok(run(&kvctl, "limit set --address 127.0.0.0/8 --rate 0"));
    let limit = "address 127.0.0.0/8";
    assert_eq!(set, format!("{limit}: 0 calls per second at each node\n"));

    for line in ["set k v", "get k", "lease grant 1h"] {
        assert_kvctl_is_refused(&kvctl, line, limit);
    }
    assert_kvctl_is_refused(&Kvctl::new(&[]), &format!("get k --endpoints {}", url("")), limit);
    for path in [
        "/get?key=k",
        "/v1/kv?prefix=k",
        "/v1/watch?prefix=k",
        "/v1/history?key=k",
    ] {
        assert_refused(&get(&url(path)), limit);
    }
    for (path, body) in [
        ("/set", r#"{"key":"k","value":"v"}"#),
        ("/v3/kv/put", r#"{"key":"aw=="}"#),
        ("/v3/kv/range", r#"{"key":"aw==","range_end":"bA=="}"#),
        ("/v3/lock/lock", r#"{"name":"aw=="}"#),
    ] {
        assert_refused(&post(&url(path), body), limit);
    }
    assert_grpc_is_refused(&cluster);

    for line in [
        "status",
        "member list",
        "user list",
        &format!("lease renew {lease}"),
    ] {
        ok(run(&kvctl, line));
    }
    for path in [
        "/readyz",
        "/health",
        "/status",
        "/metrics",
        "/v1/members",
        "/v1/cluster",
        "/v1/limits",
    ] {
        assert_eq!(get(&url(path)).status, 200, "{path}");
    }
    let id = json!({"ID": i64::from_str_radix(lease, 16).expect("an id").to_string()}).to_string();
    for (path, body) in [
        (&*format!("/v1/leases/{lease}/renew"), ""),
        ("/v3/lease/keepalive", &id),
        ("/v3/lease/revoke", &id),
        ("/v3/maintenance/status", "{}"),
        ("/v3/kv/range", r#"{"key":"aGVhbHRo"}"#),
    ] {
        let reply = post(&url(path), body);
        assert!(
            reply.status == 200 && reply.body["error"].is_null(),
            "{path}: {reply:?}"
        );
    }
    assert_eq!(
        delete(&url("/v1/limits?address=127.0.0.0/8")).body,
        json!({"limits": []})
    );
    assert_eq!(cluster.get(0, "k").status, 404, "no refused write had an effect");
    assert!(
        cluster
            .node(0)
            .output()
            .contains(r#"address="127.0.0.1" limit="address 127.0.0.0/8""#)
    );
}

#[test]
fn a_call_counts_once_and_the_bytes_of_its_answer_count() {
    let cluster = start_nodes(1);
    let (kvctl, url) = (cluster.kvctl(), |path: &str| cluster.url(0, path));
    let limit = |limit: Value| assert_eq!(post(&url("/v1/limits"), &limit.to_string()).status, 200);
    for key in ["k/1", "k/2", "k/3", "k/4", "k/5"] {
        assert_eq!(cluster.set(0, key, &"v".repeat(1 << 20)).status, 200);
    }
    let calls: [&dyn Fn() -> bool; 3] = [
        &|| get(&url("/v1/kv?prefix=k/")).body["count"] == 5,
        // One page, and the count of the other keys.
        &|| {
            post(
                &url("/v3/kv/range"),
                r#"{"key":"ay8=","range_end":"azA=","limit":1}"#,
            )
            .body["count"]
                == "5"
        },
        &|| run(&kvctl, "get k/1").code == Some(0),
    ];
    for (bytes, call) in (50..).zip(calls) {
        // Other rates begin a new count. The requests alone would leave room.
        limit(json!({"prefix": "k/", "rate": 1, "bytes": bytes}));
        assert!(call(), "{bytes}");
        limit(json!({"prefix": "other", "rate": bytes}));
        assert_refused(&cluster.get(0, "k/1"), r#"prefix "k/""#);
        assert_eq!(cluster.get(0, "l").status, 404);
        // Without a limit of calls, only the answer causes the refusal.
        limit(json!({"prefix": "k/", "bytes": bytes}));
        assert!(call(), "{bytes}");
        assert_refused(&cluster.get(0, "k/1"), &format!("{bytes} bytes per second"));
    }
}

#[test]
fn each_node_counts_its_own_clients_and_limits_outlast_restarts_and_a_restore() {
    let mut cluster = start_nodes_with(3, &["--overlay-mib=1"]);
    ok(run(&cluster.kvctl(), "limit set --prefix k --bytes 1"));
    ok(run(
        &cluster.kvctl(),
        "limit set --address 192.0.2.1 --rate 7 --for 10h",
    ));
    ok(run(
        &cluster.kvctl(),
        "limit set --prefix brief --rate 0 --for 1s",
    ));
    for node in 0..3 {
        eventually("the end of the brief limit", || {
            limits(&cluster, node)[2].is_null()
        });
        assert_eq!(cluster.get(node, "brief").status, 404);
    }
    let check = |cluster: &Cluster, node: usize| {
        let mut listed = limits(cluster, node);
        let remaining = listed[0]
            .as_object_mut()
            .and_then(|first| first.remove("remaining_seconds"));
        let remaining = remaining.and_then(|seconds| seconds.as_f64()).expect("a time");
        assert!((35_000.0..35_999.1).contains(&remaining), "{remaining}");
        assert_eq!(
            listed,
            json!([{"address": "192.0.2.1", "rate": 7}, {"prefix": "k", "bytes": 1}])
        );
        // The leader does not count the writes that the others forward.
        assert_eq!(cluster.set(node, "k", &"v".repeat(10_000)).status, 200);
        assert_refused(&cluster.get(node, "k"), r#"prefix "k""#);
    };
    (0..3).for_each(|node| check(&cluster, node));
    let backup = cluster.directory().join("backup");
    ok(run(&cluster.kvctl(), &format!("backup {}", backup.display())));
    cluster.kill9_all();
    cluster.start_all();
    cluster.wait_until_ready();
    (0..3).for_each(|node| check(&cluster, node));
    cluster.kill9_all();

    let mut restored = start_nodes(1);
    restored.restore(0, &backup);
    restored.start_node(0);
    restored.wait_until_ready();
    check(&restored, 0);
}

#[test]
fn only_administrators_set_limits_and_a_user_has_only_the_own_one() {
    let cluster = start_nodes(1);
    let kvctl = cluster.kvctl();
    let add = ["user", "add", "root", "--role", "root", "--timeout=60s"];
    ok(kvctl.run_with_input(&add, b"secret\n"));
    let mistyped = run(&kvctl, "limit set --for-user alice --rate 0");
    assert!(mistyped.stderr.contains("no user is named alice"), "{mistyped:?}");
    assert_eq!(ok(run(&kvctl, "limit list")), "");
    ok(run(&kvctl, "limit set --for-user alice --rate 0 --force"));
    for line in ["user add alice --no-password", "auth public k --force"] {
        ok(run(&kvctl, line));
    }
    let alice = format!("--token {}", ok(run(&kvctl, "token issue alice --name a")).trim());
    ok(run(&kvctl, "auth enable"));

    assert_kvctl_is_refused(&kvctl, &format!("{alice} get k"), r#"user "alice""#);
    assert_eq!(run(&kvctl, "get k").code, Some(1));
    for line in [
        "limit list",
        "limit remove --for-user alice",
        "limit set --for-user alice --rate 9",
    ] {
        let denied = run(&kvctl, &format!("{alice} {line}"));
        assert!(
            denied.stderr.contains("reserved for administrators"),
            "{denied:?}"
        );
    }
    assert_eq!(get(&cluster.url(0, "/v1/limits")).status, 401);
    ok(run(
        &kvctl,
        "--user root:secret limit set --for-user root --rate 0",
    ));
    assert_eq!(
        ok(run(&kvctl, "limit list --user root:secret")),
        "user  alice  0 calls per second  no end\nuser  root   0 calls per second  no end\n"
    );
    ok(run(&kvctl, "limit remove --for-user alice --user root:secret"));
    assert_eq!(run(&kvctl, &format!("{alice} get k")).code, Some(1));
    assert_eq!(
        run(&kvctl, "--user root:secret limit remove --for-user alice").code,
        Some(1)
    );
}

#[test]
fn invalid_limits_and_one_too_many_are_refused_with_the_cause() {
    let cluster = start_nodes(1);
    let url = cluster.url(0, "/v1/limits");
    for (body, cause) in [
        (json!({"rate": 1}), "exactly one of"),
        (json!({"user": "u", "prefix": "p", "rate": 1}), "exactly one of"),
        (json!({"user": "u"}), "needs a rate"),
        (json!({"user": "", "rate": 1}), "1 to 255 bytes"),
        (json!({"address": "10.1.2.3/16", "rate": 1}), "give 10.1.0.0/16"),
        (
            json!({"prefix": "p".repeat(1025), "rate": 1}),
            "at most 1024 bytes",
        ),
    ] {
        let reply = post(&url, &body.to_string());
        assert!(
            reply.status == 400 && reply.body.to_string().contains(cause),
            "{reply:?}"
        );
    }
    assert_eq!(delete(&format!("{url}?user=u")).status, 404);
    for (line, cause) in [
        ("limit set --for-user u", "--rate"),
        ("limit set --rate 1", "--prefix"),
        (
            "limit set --for-user u --prefix p --rate 1",
            "cannot be used with",
        ),
        ("limit set --prefix p --rate 1 --for 0s", "from 1 ms"),
    ] {
        let refused = run(&cluster.kvctl(), line);
        assert!(
            refused.code == Some(2) && refused.stderr.contains(cause),
            "{refused:?}"
        );
    }
    block_on(async {
        let client = Client::builder().endpoints(cluster.endpoints()).timeout(PATIENCE);
        let auth = client.build().expect("a client").auth();
        let set = |number: u32, rate| {
            let mut limit = RateLimit::new(LimitScope::Prefix(format!("{number:01024}").into()));
            limit.calls_per_second = Some(rate);
            auth.set_limit(limit)
        };
        for number in 0..100 {
            set(number, 1).await.expect("there is room");
        }
        let refused = set(100, 1).await;
        let is_named = |cause: &str| cause.contains("at most 100 rate limits");
        assert!(matches!(&refused, Err(AuthFailure::Refused(AuthError::Invalid(cause))) if is_named(cause)));
        set(99, 2).await.expect("a replacement");
        assert_eq!(auth.limits().await.expect("a list").len(), 100);
    });
}

#[test]
fn the_metrics_count_each_refusal_of_http_and_etcd_once() {
    let mut cluster = start_nodes(1);
    let url = cluster.url(0, "");
    let (get, post) = (
        |path: &str| get(&format!("{url}{path}")).status,
        |path: &str, body: &str| post(&format!("{url}{path}"), body).status,
    );
    let calls = || {
        [
            get("/get?key=k"),
            post("/v3/kv/range", r#"{"key":"aw=="}"#),
            post("/set", r#"{"key":"k","value":"v"}"#),
            post("/v3/kv/put", r#"{"key":"aw=="}"#),
            get("/v1/watch?key=k"),
        ]
    };
    let counts = |cluster: &Cluster, code: &str| {
        ["get", "write", "watch"].map(|kind| {
            let series = format!(r#"raftkv_requests_total{{kind="{kind}",from="client",code="{code}"}}"#);
            cluster.node(0).metric(&series).unwrap_or_default()
        })
    };
    ok(run(&cluster.kvctl(), "limit set --prefix k --rate 0"));
    assert_eq!(calls(), [429; 5]);
    assert_grpc_is_refused(&cluster);
    assert_eq!(counts(&cluster, "overloaded"), [2.0, 3.0, 2.0]);
    cluster.enable_users();
    assert_eq!(calls(), [401, 400, 401, 400, 401]);
    assert_eq!(counts(&cluster, "permission_denied"), [2.0, 2.0, 1.0]);
}

#[test]
fn status_and_top_show_the_limits_to_administrators() {
    let mut cluster = start_nodes(1);
    cluster.enable_users();
    let set = as_root(&cluster, "limit set --prefix app/* --rate 5");
    assert!(set.stderr.contains("* is no wildcard"), "{set:?}");
    assert_eq!(
        as_root(&cluster, "limit set --prefix app/* --rate 5 --force").stderr,
        ""
    );
    assert_eq!(cluster.node(0).metric("raftkv_rate_limits"), Some(1.0));

    // The commands omit the limits if the node is slow.
    for command in ["status", "status --wait 60s", "top"] {
        eventually("a line for the limit", || {
            let line = "limit: prefix \"app/*\": 5 calls per second, no end\n";
            as_root(&cluster, command).stderr.contains(line)
        });
    }
    for command in ["status -o json", "top -o json"] {
        eventually("a field for the limit", || {
            let document: Value = serde_json::from_str(&ok(as_root(&cluster, command))).expect("JSON");
            document["limits"] == json!([{"prefix": "app/*", "rate": 5}])
        });
    }
    let status = run(&cluster.kvctl(), "status");
    assert!(
        status.code == Some(0) && !status.stderr.contains("limit"),
        "{status:?}"
    );
    ok(as_root(&cluster, "role add last"));
    assert!(!cluster.node_mut(0).log_until("add role").contains("was denied"));
}

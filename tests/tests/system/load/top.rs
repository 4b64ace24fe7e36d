//! `kvctl top` and `GET /v1/top`.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raftkv_client::Client;
use raftkv_etcd::Channel;
use raftkv_etcd::messages::{PutRequest, PutResponse};
use raftkv_harness::{
    Binaries, Certificates, Cluster, Deadline, HttpClient, Links, Node, PATIENCE, TLS_FLAGS, eventually, ok,
    wait_for,
};
use serde_json::{Value, json};

use crate::client::run;
use crate::start_nodes;
use crate::storage::compiled;

/// Pause between the calls of a client.
const PACE: Duration = Duration::from_millis(50);

type Call<'a> = Box<dyn FnMut() + 'a>;

/// Repeats the calls, each on a thread of its own, until `look` returns.
fn while_calling<T>(clients: &[&(dyn Fn() -> Call<'static> + Sync)], look: impl FnOnce() -> T) -> T {
    struct Ends<'a>(&'a AtomicBool);
    impl Drop for Ends<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let has_ended = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _ends = Ends(has_ended);
        for client in clients {
            scope.spawn(move || {
                let mut call = client();
                while !has_ended.load(Ordering::Relaxed) {
                    call();
                    std::thread::sleep(PACE);
                }
            });
        }
        look()
    })
}

/// Takes samples at a node until one has the property.
#[track_caller]
fn sample(node: &Node, query: &str, holds: impl Fn(&Value) -> bool) -> Value {
    wait_for(query, Deadline::after(PATIENCE), || {
        let reply = node.http().get_path(&format!("/v1/top?{query}"));
        let top = reply.map_err(|error| error.to_string())?.body;
        holds(&top).then(|| top.clone()).ok_or(top.to_string())
    })
}

/// An amount in the row of a user, address or prefix.
fn amount(top: &Value, (property, name): (&str, &str), column: &str) -> u64 {
    let mut rows = top["rows"].as_array().into_iter().flatten();
    let row = rows.find(|row| row[property] == name);
    row.and_then(|row| row["load"][column].as_u64()).unwrap_or(0)
}

/// Adds users that may write everything, enables authentication, and returns their tokens.
fn users<const N: usize>(cluster: &mut Cluster, names: [&str; N]) -> [String; N] {
    let kvctl = cluster.kvctl();
    let run = |line: String| ok(kvctl.run(&Vec::from_iter(line.split(' ').chain(["--timeout", "60s"]))));
    run("role add app".into());
    run("role grant app read,write --prefix app/".into());
    let tokens = names.map(|name| {
        run(format!("user add {name} --no-password --role app"));
        run(format!("token issue {name} --name {name}")).trim().to_owned()
    });
    cluster.enable_users();
    tokens
}

fn runtime() -> tokio::runtime::Runtime {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime")
}

fn native(endpoint: &str, token: &str, key: &'static str) -> Call<'static> {
    let client = Client::builder().endpoints([endpoint]).token(token);
    let (runtime, client) = (runtime(), client.build().expect("an endpoint"));
    Box::new(move || drop(runtime.block_on(client.set(key, "the secret").into_future())))
}

fn http(port: u16, token: Option<&str>, path: &'static str, body: &Value) -> Call<'static> {
    let (client, body) = (HttpClient::with_token(port, PATIENCE, token), body.to_string());
    Box::new(move || drop(client.post(path, body.as_bytes())))
}

fn grpc(port: u16, token: &str, key: &'static str) -> Call<'static> {
    let runtime = runtime();
    let tcp = runtime.block_on(tokio::net::TcpStream::connect(("127.0.0.1", port)));
    let channel = Channel::new(tcp.expect("the node listens"), format!("http://127.0.0.1:{port}"));
    let mut channel = runtime.block_on(channel).expect("HTTP/2");
    channel.metadata.insert("token", token.parse().expect("a token"));
    let mut put = PutRequest::default();
    (put.key, put.value) = (key.into(), "the secret".into());
    Box::new(move || drop(runtime.block_on(channel.call::<PutResponse>("/etcdserverpb.KV/Put", &put))))
}

#[test]
fn one_node_shows_the_clients_of_all_nodes_and_protocols_to_administrators() {
    let mut cluster = start_nodes(3);
    let names = ["native", "tunnel", "http", "grpc", "gateway"];
    let tokens = users(&mut cluster, names);
    let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
    let (follower, asked) = ((leader + 1) % 3, cluster.node((leader + 2) % 3));
    let (endpoint, url) = (cluster.endpoints().remove(leader), cluster.url(follower, ""));
    let port = cluster.node(follower).http_port();
    let clients: [&(dyn Fn() -> Call<'static> + Sync); 5] = [
        &|| native(&endpoint, &tokens[0], "app/native/k"),
        &|| native(&url, &tokens[1], "app/tunnel/k"),
        &|| {
            http(
                port,
                Some(&tokens[2]),
                "/set",
                &json!({"key": "app/http/k", "value": "the secret"}),
            )
        },
        &|| grpc(port, &tokens[3], "app/grpc/k"),
        // The key is app/gateway/k.
        &|| {
            http(
                port,
                Some(&tokens[4]),
                "/v3/kv/put",
                &json!({"key": "YXBwL2dhdGV3YXkvaw=="}),
            )
        },
    ];
    let is_writer = |top: &Value, row: (&str, &str)| {
        let columns = ["calls", "keys", "bytes_in", "time_us"];
        columns.iter().all(|column| amount(top, row, column) > 0)
    };
    while_calling(&clients, || {
        let by_user = sample(asked, "", |top| {
            names.iter().all(|name| is_writer(top, ("user", name)))
        });
        // The leader does not count the forwarded writes again.
        let rows = by_user["rows"].as_array().expect("rows");
        let is_named = |row: &&Value| row["user"].is_string();
        assert!(
            rows.iter()
                .all(|row| is_named(&row) || row["load"]["bytes_in"] == 0),
            "{by_user}"
        );
        assert_eq!((&by_user["nodes"], &by_user["missing"]), (&json!(3), &json!([])));
        let by_prefix = sample(asked, "by=prefix", |top| {
            names
                .iter()
                .all(|name| is_writer(top, ("prefix", &format!("app/{name}/"))))
        });
        assert!(!by_prefix.to_string().contains("secret"));
        sample(asked, "by=prefix&depth=1&limit=1", |top| {
            is_writer(top, ("prefix", "app/")) && top["rows"][1].is_null()
        });
        sample(asked, "by=address", |top| {
            is_writer(top, ("address", "127.0.0.1"))
        });
    });

    for (token, status) in [(Some(&*tokens[0]), 403), (None, 401)] {
        let reply = HttpClient::with_token(port, PATIENCE, token).get_path("/v1/top");
        assert_eq!(reply.expect("an answer").status, status);
        let builder = Client::builder().endpoints([&*endpoint]).timeout(PATIENCE);
        let client = token
            .into_iter()
            .fold(builder, |builder, token| builder.token(token))
            .build();
        let refusal =
            run(client.expect("an endpoint").top(raftkv_client::Grouping::User)).expect_err("no rights");
        assert_eq!(refusal.code(), Some(raftkv_client::ErrorCode::PermissionDenied));
    }
}

#[test]
fn refused_calls_and_failed_logins_count() {
    let mut cluster = start_nodes(1);
    let names = ["native", "http", "grpc"];
    let tokens = users(&mut cluster, names);
    let (node, endpoint) = (cluster.node(0), cluster.endpoints().remove(0));
    let port = node.http_port();
    let denied: [&(dyn Fn() -> Call<'static> + Sync); 3] = [
        &|| native(&endpoint, &tokens[0], "other"),
        &|| {
            http(
                port,
                Some(&tokens[1]),
                "/set",
                &json!({"key": "other", "value": ""}),
            )
        },
        &|| grpc(port, &tokens[2], "other"),
    ];
    while_calling(&denied, || {
        sample(node, "", |top| {
            names.iter().all(|name| amount(top, ("user", name), "failed") > 0)
        })
    });
    let unknown = format!("rkv_{}", "0".repeat(64));
    let login = json!({"name": "root", "password": "wrong"});
    let strangers: [&(dyn Fn() -> Call<'static> + Sync); 3] = [
        &|| http(port, None, "/v3/auth/authenticate", &login),
        &|| http(port, Some(&unknown), "/set", &json!({})),
        &|| grpc(port, &unknown, "app/k"),
    ];
    for stranger in strangers {
        while_calling(&[stranger], || {
            sample(node, "", |top| {
                amount(top, ("address", "127.0.0.1"), "failed") > 0
            })
        });
    }
}

#[test]
fn clients_that_only_hold_watches_or_memory_come_first() {
    let mut cluster = start_nodes(1);
    let [leaking, stalled] = users(&mut cluster, ["leaking", "stalled"]);
    let node = cluster.node(0);
    let open = |token: &str, target: &str| {
        let mut stream = TcpStream::connect(("127.0.0.1", node.http_port())).expect("the node listens");
        let request =
            format!("GET {target} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("sent");
        stream
    };
    let is_first =
        |top: &Value, user: &str| top["rows"][0]["user"] == user && top["rows"][0]["load"]["calls"] == 0;
    let watches = Vec::from_iter((0..30).map(|_| open(&leaking, "/v1/watch?prefix=app/leak/")));
    sample(node, "", |top| {
        is_first(top, "leaking") && top["total"]["watches"] == 30
    });
    let port = node.http_port();
    let body = json!({"key": "app/leak/k", "value": "v"});
    while_calling(&[&|| http(port, Some(&stalled), "/set", &body)], || {
        sample(node, "", |top| amount(top, ("user", "leaking"), "bytes_out") > 0)
    });
    drop(watches);
    sample(node, "", |top| top["total"]["watches"] == 0);

    // The listing is larger than the buffers of both sockets.
    for number in 0..12 {
        let reply = node
            .http()
            .set(&format!("app/large/{number}"), &"v".repeat(1 << 20));
        assert_eq!(reply.expect("an answer").status, 200);
    }
    let _unread = open(&stalled, "/v1/kv?prefix=app/large/");
    sample(node, "", |top| {
        is_first(top, "stalled") && amount(top, ("user", "stalled"), "held_bytes") > 0
    });
}

#[test]
fn the_sender_of_a_running_entry_is_named_after_its_call_has_ended() {
    let mut cluster = start_nodes(1);
    let value = "v".repeat(1000);
    assert_eq!(cluster.set(0, "app/k", &value).status, 200);
    // A backup begins with a flush.
    let backup = cluster.directory().join("backup");
    ok(cluster.kvctl().run(&["backup", backup.to_str().unwrap()]));
    let [token] = users(&mut cluster, ["sender"]);
    cluster.stop(0);
    let (mut server, switch) = (
        Command::new(&Binaries::get().server),
        cluster.directory().join("stall"),
    );
    let library = compiled(cluster.directory(), include_str!("stalled_reads.c"));
    server.env("LD_PRELOAD", library).env("STALLED_READS", &switch);
    cluster.node_mut(0).start_with(server);
    cluster.wait_until_ready();

    std::fs::write(&switch, "").unwrap();
    let client = HttpClient::with_token(cluster.node(0).http_port(), PATIENCE, Some(&token));
    assert_eq!(client.delete("app/k").unwrap().code(), Some("outcome_unknown"));
    let costly = |top: &Value| amount(top, ("user", "sender"), "costly_us");
    sample(cluster.node(0), "", |top| costly(top) > 0);
    std::fs::remove_file(&switch).unwrap();
    sample(cluster.node(0), "", |top| costly(top) == 0);
}

#[test]
fn kvctl_prints_one_sample_without_a_leader_and_names_the_missing_members() {
    let mut cluster = start_nodes(3);
    cluster.node_mut(1).kill9();
    cluster.node(2).pause();
    let kvctl = cluster.node(0).kvctl();
    let printed = kvctl.run(&["top", "--timeout", "60s"]);
    assert_eq!(printed.code, Some(0), "{printed:?}");
    assert!(
        printed.stdout.starts_with("CALLS  ") && printed.stdout.ends_with("(total)\n"),
        "{printed:?}"
    );
    for (node, reason) in [(1, ""), (2, "no answer within 3s")] {
        let remark = format!(
            "the clients of {} are missing: {reason}",
            cluster.node(node).name()
        );
        assert!(printed.stderr.contains(&remark), "{printed:?}");
    }
    cluster.node_mut(2).kill9();
    // A sample can include the call with which kvctl finds its node.
    let without_load = |top: &Value| ["nodes", "missing"].map(|field| top[field].clone());
    let printed = ok(kvctl.run(&["top", "--by", "prefix", "--output", "json", "--timeout", "60s"]));
    let top: Value = serde_json::from_str(&printed).expect("a document");
    let over_http = sample(cluster.node(0), "by=prefix", |top| top["nodes"] == 1);
    assert_eq!(without_load(&top), without_load(&over_http));
    let fields = |top: &Value| Vec::from_iter(top.as_object().expect("an object").keys().cloned());
    assert_eq!(fields(&top), fields(&over_http));

    for line in [
        "top --by key",
        "top --depth 2",
        "top --by prefix --depth 9",
        "top -n 201",
    ] {
        assert_eq!(
            kvctl.run(&Vec::from_iter(line.split(' '))).code,
            Some(2),
            "{line}"
        );
    }
    for query in ["by=key", "depth=2", "by=prefix&depth=9", "limit=0", "limit=201"] {
        let reply = cluster.node(0).http().get_path(&format!("/v1/top?{query}"));
        assert_eq!(reply.expect("an answer").status, 400, "{query}");
    }
}

#[test]
fn members_are_asked_with_the_certificate_of_the_node() {
    let flags = [&TLS_FLAGS[..], &["--log-segment-mib", "1"]].concat();
    let mut cluster = Cluster::prepare_with(2, Links::Direct, &flags);
    let certificates = Certificates::make(&cluster.directory().join("certificates"));
    cluster.start_all();
    eventually("both nodes count", || {
        let answer = certificates.https(Some("client"), cluster.node(0).http_port(), "GET /v1/top", "");
        answer.is_ok_and(|(_, body)| body.contains(r#""nodes":2,"missing":[]"#))
    });
}

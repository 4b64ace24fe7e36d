//! Tokens over HTTP and the native protocol, on the loopback interface without TLS.

use std::fs;
use std::io::Read;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftkv_client::{Client, ClientBuilder, Error, ErrorCode, KeySpan};
use raftkv_harness::{Cluster, PATIENCE, agent, eventually};
use raftkv_tls::token::{Expiry, TokenHash};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::time::timeout;
use ureq::Body;
use ureq::http::Response;

use crate::client::run;
use crate::start_nodes_with;

const PERMISSIONS: &str = "alice read,write app/\nops admin\n* read public/\n";
const ALICE: (&str, &str) = ("Authorization", "Bearer rkv_alice");

fn line(name: &str, token: &str) -> String {
    format!("{name} token {}", TokenHash::of(token.as_bytes()))
}

struct Protected {
    cluster: Cluster,
    file: NamedTempFile,
    /// One agent, so that requests of different clients share a connection.
    agent: ureq::Agent,
}

impl Protected {
    fn start(nodes: usize, tokens: &[String]) -> Protected {
        let file = NamedTempFile::new().expect("a file");
        write_rules(&file, tokens);
        let cluster = start_nodes_with(nodes, &["--access", file.path().to_str().expect("UTF-8")]);
        Protected {
            cluster,
            file,
            agent: agent(),
        }
    }

    fn open(&self, path: &str, fields: &[(&str, &str)]) -> Response<Body> {
        let mut request = self.agent.get(self.cluster.url(0, path));
        for (name, value) in fields {
            request = request.header(*name, *value);
        }
        request.call().expect("an answer")
    }

    fn get(&self, path: &str, fields: &[(&str, &str)]) -> (u16, Value) {
        let (head, body) = self.open(path, fields).into_parts();
        (
            head.status.as_u16(),
            serde_json::from_reader(body.into_reader()).expect("JSON"),
        )
    }

    fn client(&self) -> ClientBuilder {
        Client::builder()
            .endpoints(self.cluster.endpoints())
            .timeout(PATIENCE)
    }
}

fn write_rules(file: &NamedTempFile, tokens: &[String]) {
    fs::write(file, format!("{PERMISSIONS}{}\n", tokens.join("\n"))).expect("written");
}

#[track_caller]
fn assert_denied(error: &Error, reason: &str) {
    assert_eq!(error.code(), Some(ErrorCode::PermissionDenied), "{error}");
    assert!(error.to_string().contains(reason), "{error}");
}

#[test]
fn each_http_request_has_the_permissions_of_its_own_token() {
    let node = Protected::start(1, &[line("alice", "rkv_alice"), line("ops", "rkv_ops")]);
    let basic = format!("basic {}", STANDARD.encode("ops:rkv_alice"));
    let field = |value| ("Authorization", value);
    for (fields, statuses) in [
        (&[field("Bearer rkv_ops")][..], [404, 404, 404]),
        (&[], [404, 401, 401]),
        (&[ALICE], [404, 404, 403]),
        (&[field(&basic)], [404, 404, 403]),
        (&[field("Bearer wrong")], [401; 3]),
        (&[field("Basic !")], [401; 3]),
        (&[field("rkv_ops")], [401; 3]),
        (&[ALICE, ALICE], [401; 3]),
    ] {
        let status = |key| node.get(&format!("/get?key={key}"), fields).0;
        assert_eq!(
            ["public/a", "app/a", "secret"].map(status),
            statuses,
            "{fields:?}"
        );
    }
    assert_eq!(node.get("/get?key=a", &[]).1["code"], "unauthenticated");
    assert_ne!(node.open("/ui/", &[field("Bearer wrong")]).status(), 401);
    for (mode, has_dialog) in [("navigate", true), ("cors", false)] {
        let refused = node.open("/get?key=a", &[("Sec-Fetch-Mode", mode)]);
        let first = refused.headers()["www-authenticate"].as_bytes();
        assert_eq!(first.starts_with(b"Basic"), has_dialog, "{mode}");
    }
    let large = node
        .agent
        .put(node.cluster.url(0, "/v1/kv/a"))
        .header("Authorization", "Bearer wrong");
    assert_eq!(large.send(vec![0; 6 << 20]).expect("an answer").status(), 401);
    assert_eq!(node.get("/v1/whoami", &[]).1["method"], "none");
    let alice = json!({
        "name": "alice", "method": "token", "access_control": true, "tokens": true, "admin": false,
        "read": ["app/", "public/"], "write": ["app/"], "expires": null, "users": false, "roles": [],
        "read_ranges": [{"from": "app/", "to": "app0"}, {"from": "public/", "to": "public0"}],
        "write_ranges": [{"from": "app/", "to": "app0"}],
    });
    assert_eq!(node.get("/v1/whoami", &[ALICE]), (200, alice));

    fs::write(
        &node.file,
        format!("alice read other/\n{}\n", line("alice", "rkv_alice")),
    )
    .expect("written");
    eventually("new permissions", || {
        node.get("/get?key=app/a", &[ALICE]).0 == 403
    });
}

#[test]
fn a_node_without_tokens_ignores_the_passwords_of_a_proxy() {
    let node = Protected::start(1, &[]);
    let of_proxy = [("Authorization", "Basic YTpi")];
    assert_eq!(node.get("/get?key=public/a", &of_proxy).0, 404);
    assert_eq!(node.get("/get?key=app/a", &of_proxy).0, 403);
}

#[test]
fn a_token_that_expires_soon_is_announced_from_its_use_until_its_revocation() {
    const METRIC: &str = "raftkv_token_expires_timestamp_seconds";
    let soon = Expiry::at(SystemTime::now() + Duration::from_secs(3600)).expect("a time");
    let ops = line("ops", "rkv_ops");
    let mut node = Protected::start(
        1,
        &[
            format!("{} expires={soon}", line("alice", "rkv_alice")),
            ops.clone(),
        ],
    );
    let warnings = |node: &Protected| node.cluster.kvctl().run(&["status", "--token", "rkv_ops"]).stderr;
    assert_eq!(node.cluster.node(0).metric(METRIC), None);
    assert_eq!(node.get("/get?key=app/a", &[ALICE]).0, 404);
    let seconds = soon
        .time()
        .duration_since(SystemTime::UNIX_EPOCH)
        .expect("a time");
    assert_eq!(node.cluster.node(0).metric(METRIC), Some(seconds.as_secs_f64()));
    assert!(warnings(&node).contains(&format!("a token in use expires at {soon}")));
    let log = node.cluster.node_mut(0).log_until("a token in use expires soon");
    assert!(log.contains("alice") && !log.contains("rkv_alice"), "{log}");
    write_rules(&node.file, &[ops]);
    eventually("the end of the warning", || !warnings(&node).contains("token"));
    assert_eq!(node.cluster.node(0).metric(METRIC), None);
}

#[test]
fn a_token_of_a_user_that_expires_soon_is_announced_after_a_native_call() {
    let mut cluster = start_nodes_with(1, &[]);
    cluster.enable_users();
    let kvctl = cluster.kvctl();
    let run = |token: &str, line: &str| kvctl.run(&Vec::from_iter(line.split(' ').chain(["--token", token])));
    let root = cluster.token().expect("a token").to_owned();
    let token = run(&root, "token issue root --name nightly --expires 2d").stdout;
    assert!(!run(&root, "status").stderr.contains("token"));
    assert_eq!(run(token.trim(), "set a 1").code, Some(0));
    assert!(run(&root, "status").stderr.contains("a token in use expires at"));
    cluster.node_mut(0).log_until("nightly");
}

#[test]
fn revocation_and_expiry_end_open_watches() {
    for reason in ["revoked", "expired"] {
        let node = Protected::start(1, &[line("alice", "rkv_alice")]);
        let events = node.open("/v1/watch?prefix=app/", &[ALICE]);
        assert_eq!(events.status(), 200);
        run(async {
            let client = node.client().token("rkv_alice").build().expect("valid");
            let mut mirror = client
                .mirror_range(KeySpan::prefix(b"app/"))
                .await
                .expect("permitted");
            // The node normally reads the file before this time, so that its timer ends the login.
            let soon = Expiry::at(SystemTime::now() + Duration::from_secs(3)).expect("a time");
            let limited =
                (reason == "expired").then(|| format!("{} expires={soon}", line("alice", "rkv_alice")));
            write_rules(&node.file, limited.as_slice());
            let ended = timeout(PATIENCE, mirror.changed()).await.expect("in time");
            assert_denied(&ended.expect_err("ended"), reason);
        });
        let broken = events.into_body().into_reader().read_to_end(&mut Vec::new());
        assert_eq!(
            broken.expect_err("broken off").kind(),
            std::io::ErrorKind::UnexpectedEof
        );
        let (status, body) = node.get("/get?key=public/a", &[ALICE]);
        assert!(status == 401 && body.to_string().contains(reason), "{body}");
        assert!(!node.cluster.node(0).output().contains("rkv_alice"));
    }
}

#[test]
fn a_file_that_stays_invalid_revokes_its_deleted_lines_and_grants_nothing() {
    let ops = line("ops", "rkv_ops");
    let node = Protected::start(1, &[line("alice", "rkv_alice"), ops.clone()]);
    let status = |token: &str| {
        let field = format!("Bearer {token}");
        node.get("/get?key=app/a", &[("Authorization", &field)]).0
    };
    assert_eq!(status("rkv_alice"), 404);
    let edited = [ops, line("ops", "rkv_new"), "bob raed app/".to_owned()];
    write_rules(&node.file, &edited);
    eventually("the deleted token ends", || status("rkv_alice") == 401);
    assert_eq!(["rkv_ops", "rkv_new"].map(status), [404, 401]);
    assert_eq!(
        node.cluster.node(0).metric("raftkv_access_reload_failed"),
        Some(1.0)
    );
    write_rules(&node.file, &edited[..2]);
    eventually("the corrected file applies", || status("rkv_new") == 404);
}

#[test]
fn a_client_follows_its_token_file_and_keeps_its_leases() {
    let nodes = Protected::start(3, &[line("alice", "rkv_old"), line("alice", "rkv_new")]);
    let file = NamedTempFile::new().expect("a file");
    let build = || nodes.client().token_file(file.path()).build();
    assert_eq!(build().expect_err("empty").code(), Some(ErrorCode::BadRequest));
    let device = nodes.client().token_file("/dev/null").build();
    assert!(device.expect_err("a device").to_string().contains("regular file"));
    fs::write(&file, "rkv_old\n").expect("written");
    run(async {
        let anonymous = nodes.client().build().expect("valid");
        assert_denied(
            &anonymous.get("app/a").await.expect_err("denied"),
            "without a token",
        );
        let client = build().expect("valid");
        assert_denied(
            &client.set("secret", "1").await.expect_err("denied"),
            "alice may not",
        );
        let lease = client.grant_lease(PATIENCE * 9).await.expect("granted");

        fs::write(&file, "rkv_new\n").expect("written");
        write_rules(&nodes.file, &[line("alice", "rkv_new")]);
        for node in nodes.cluster.nodes() {
            eventually("a reload", || node.output().contains("--access reloaded"));
        }
        client
            .set("app/a", "1")
            .lease(lease.id)
            .idempotency_key("a")
            .await
            .expect("permitted");
    });
}

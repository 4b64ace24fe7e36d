//! Tests of permissions (`--access`) on real nodes, over both protocols.

mod audit;
mod backup_role;
mod connections;
mod idempotency_keys;
mod lockout;
mod logins;
mod node_rights;
mod own_password;
mod proxies;
mod quotas;
mod rate_limits;
mod rate_zero;
mod size_limits;
mod strangers;
mod tls;
mod tokens;
mod users_http;
mod users_library;

use std::path::Path;

use raftkv_client::{Client, Error, ErrorCode, TypedValue, to_json};
use raftkv_harness::{
    Binaries, Certificates, Cluster, Deadline, Links, Printed, TLS_FLAGS, block_on, ok, wait_for,
};

/// Timeout in seconds for operations that take less than a second on an idle machine. Nodes check their files
/// every second.
const GENEROUS: u64 = 90;

const DENIED: Option<i32> = Some(2);

const WHO_MAY: &str = "\
client  admin
alice   read,write  app/
bob     read,write  app/bob/
bob     read        app/
";

fn write(directory: &Path, text: &str) {
    std::fs::write(directory.join("access"), text).expect("written");
}

fn start(count: usize) -> (Cluster, Certificates) {
    let flags = [&TLS_FLAGS[..], &["--access", "access"]].concat();
    let mut cluster = Cluster::prepare_with(count, Links::Direct, &flags);
    let certificates = Certificates::make(&cluster.directory().join("certificates"));
    certificates.issue(&["client", "alice"]);
    certificates.issue(&["client", "bob"]);
    write(cluster.directory(), WHO_MAY);
    cluster.start_all();
    let ports = cluster.native_ports();
    wait_for("a cluster that takes writes", Deadline::seconds(GENEROUS), || {
        let printed = certificates.kvctl(&ports, Some("client"), &["set", "secret", "1"]);
        match printed.code {
            Some(0) => Ok(()),
            _ => Err(printed.stderr),
        }
    });
    (cluster, certificates)
}

#[track_caller]
fn assert_denied(printed: &Printed) {
    assert_eq!(printed.code, DENIED, "{printed:?}");
    assert!(printed.stderr.contains(" may not "), "{printed:?}");
}

#[test]
fn what_is_not_granted_is_refused_at_every_interface_of_every_node() {
    let (cluster, certificates) = start(3);
    for node in cluster.nodes() {
        let kvctl = |who, arguments: &[&str]| certificates.kvctl(&[node.native_port()], Some(who), arguments);
        ok(kvctl("alice", &["set", "app/a", "1"]));
        assert_eq!(ok(kvctl("bob", &["get", "app/a"])), "1\n");
        assert_eq!(
            ok(kvctl("alice", &["get", "--prefix", "app/", "--count-only"])),
            "1\n"
        );
        ok(kvctl("alice", &["lock", "app/lock", "--", "true"]));
        for (who, arguments) in [
            ("alice", &["get", "secret"][..]),
            ("alice", &["set", "secret", "2"]),
            ("alice", &["get", "--prefix", ""]),
            ("alice", &["watch", "--prefix", ""]),
            ("alice", &["delete", "--prefix", "ap"]),
            ("alice", &["lock", "lock", "--", "true"]),
            ("alice", &["member", "remove", "n3"]),
            ("alice", &["backup", "-"]),
            ("bob", &["set", "app/a", "2"]),
            ("bob", &["delete", "app/a"]),
            ("node", &["get", "nothing"]),
        ] {
            let printed = kvctl(who, arguments);
            match who {
                // A node certificate would have the rights of a node.
                "node" => assert_eq!(printed.code, Some(1), "{printed:?}"),
                _ => assert_denied(&printed),
            }
        }
        let https = |asked, body| {
            let (status, body) = certificates
                .https(Some("alice"), node.http_port(), asked, body)
                .expect("an answer");
            (
                status.split(' ').nth(1).map(str::to_owned).unwrap_or_default(),
                body,
            )
        };
        assert_eq!(https("GET /get?key=app/a", "").0, "200");
        assert_eq!(https("GET /status", "").0, "200");
        for (asked, body) in [
            ("GET /get?key=secret", ""),
            ("POST /set", r#"{"key":"secret","value":"2"}"#),
            ("GET /v1/watch?prefix=", ""),
            ("GET /v1/backup", ""),
        ] {
            let (status, body) = https(asked, body);
            assert_eq!(status, "403", "{asked}: {body}");
            assert!(body.contains("permission_denied"), "{asked}: {body}");
        }
    }
    let kvctl = |who, arguments: &[&str]| certificates.kvctl(&cluster.native_ports(), Some(who), arguments);
    assert_eq!(
        ok(kvctl("client", &["get", "secret"])),
        "1\n",
        "no other client wrote it"
    );
}

#[test]
fn leases_and_sessions_are_whose_they_are() {
    let (cluster, certificates) = start(1);
    let ports = cluster.native_ports();
    let kvctl = |who, arguments: &[&str]| certificates.kvctl(&ports, Some(who), arguments);
    let lease = ok(kvctl("alice", &["lease", "grant", "1h"]));
    let lease = lease.trim();
    ok(kvctl("alice", &["set", "app/leased", "1", "--lease", lease]));
    assert_denied(&kvctl("bob", &["lease", "revoke", lease]));
    assert_denied(&kvctl("bob", &["set", "app/bob/x", "1", "--lease", lease]));
    assert_eq!(ok(kvctl("bob", &["get", "app/leased"])), "1\n");
    ok(kvctl("alice", &["lease", "revoke", lease]));
    assert_eq!(kvctl("bob", &["get", "app/leased"]).code, Some(1));

    // The client library numbers its writes within a session.
    block_on(async {
        let endpoint = format!("127.0.0.1:{}", ports[0]);
        let client = Client::builder()
            .endpoints([endpoint])
            .tls(certificates.files(Some("bob")));
        let client = client.build().expect("a client");
        client.set("app/bob/a", "1").await.expect("granted");
        match client.set("app/a", "1").await {
            Err(Error::Rejected(failure)) => assert_eq!(failure.code, ErrorCode::PermissionDenied),
            other => panic!("expected a refusal: {other:?}"),
        }
        client.set("app/bob/b", "1").await.expect("granted");
    });
}

#[test]
fn a_change_of_the_file_holds_without_a_restart_and_a_line_of_nonsense_changes_nothing() {
    let (cluster, certificates) = start(1);
    let ports = cluster.native_ports();
    let kvctl = |who, arguments: &[&str]| certificates.kvctl(&ports, Some(who), arguments);
    ok(kvctl("alice", &["set", "app/a", "1"]));
    let flags = certificates.flags(Some("alice"));
    let watch: Vec<&str> = ["watch", "--prefix", "app/"]
        .into_iter()
        .chain(flags.iter().map(String::as_str))
        .collect();
    let watch = raftkv_harness::Kvctl::new(&ports).start(&watch);
    write(cluster.directory(), &format!("alice may do anything\n{WHO_MAY}"));
    wait_for("a complaint", Deadline::seconds(GENEROUS), || {
        match cluster.node(0).output().contains("access line 1") {
            true => Ok(()),
            false => Err("not yet"),
        }
    });
    ok(kvctl("alice", &["set", "app/a", "2"]));
    let status = kvctl("alice", &["status"]);
    assert!(
        status.stderr.contains("warning: n1: line 1 of the access file"),
        "{status:?}"
    );
    assert!(ok(status).ends_with("ready, 1 warning\n"));
    assert!(ok(kvctl("alice", &["status", "-o", "json"])).contains("line 1 of the access file"));

    write(cluster.directory(), "client admin\nalice read public/\n");
    let ended = watch.wait(Deadline::seconds(GENEROUS));
    assert_denied(&ended);
    assert_denied(&kvctl("alice", &["get", "app/a"]));
    assert_eq!(ok(kvctl("client", &["get", "app/a"])), "2\n");
}

#[test]
fn a_client_that_may_do_less_from_now_on_goes_on_with_what_is_left() {
    let (cluster, certificates) = start(1);
    let ports = cluster.native_ports();
    write(cluster.directory(), "client admin\nalice admin\n");
    let set = |key: &str| certificates.kvctl(&ports, Some("alice"), &["set", key, "1"]);
    wait_for(
        "alice to do everything",
        Deadline::seconds(GENEROUS),
        || match set("secret").code {
            Some(0) => Ok(()),
            _ => Err("not yet"),
        },
    );
    let endpoint = format!("127.0.0.1:{}", ports[0]);
    block_on(async {
        let client = Client::builder()
            .endpoints([endpoint])
            .tls(certificates.files(Some("alice")));
        let client = client.build().expect("a client");
        client.set("secret", "2").await.expect("an administrator");
        write(cluster.directory(), "client admin\nalice read,write app/\n");
        // A new connection makes the node check the file.
        while set("secret").code != DENIED {}
        // The session is not available with the reduced permissions. The outcome of a write in progress when
        // the connection was closed is unknown.
        loop {
            match client.set("app/a", "3").await {
                Ok(_) => break,
                Err(Error::OutcomeUnknown { .. }) => {}
                Err(error) => panic!("this write is permitted: {error}"),
            }
        }
    });
}

#[test]
fn a_token_from_kvctl_works_over_tls_beside_certificates() {
    let flags = [
        &TLS_FLAGS[..],
        &["--access", "access", "--tls-client-certificates", "optional"],
    ]
    .concat();
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &flags);
    let certificates = Certificates::make(&cluster.directory().join("certificates"));
    let ports = cluster.native_ports();
    let kvctl = |who, arguments: &[&str]| certificates.kvctl(&ports, who, arguments);
    let created = ok(kvctl(
        None,
        &["token", "for-access-file", "alice", "--expires", "1d"],
    ));
    let (token, line) = created.split_once('\n').expect("two lines");
    assert!(!line.contains(token) && line.contains(" expires="), "{line}");
    write(cluster.directory(), &format!("{WHO_MAY}{line}"));
    cluster.start_all();
    block_on(async {
        let builder = Client::builder()
            .endpoints(cluster.endpoints())
            .tls(certificates.files(None));
        let client = builder
            .token(token)
            .timeout(Deadline::seconds(GENEROUS).left())
            .build()
            .expect("valid");
        client
            .set("app/a", to_json(&[1, 2]).expect("JSON"))
            .await
            .expect("permitted");
        let record = client.get("app/a").await.expect("permitted").expect("set");
        assert_eq!(record.json::<Vec<u8>>().expect("JSON"), [1, 2]);
        assert!(record.json::<String>().is_err());
    });
    ok(kvctl(Some("client"), &["set", "secret", "1"]));
    assert_denied(&kvctl(Some("client"), &["get", "secret", "--token", token]));
    assert_denied(&kvctl(None, &["get", "app/a"]));
    assert_eq!(kvctl(None, &["status", "--token", "wrong"]).code, DENIED);

    // The command under a lock receives the token through the environment.
    let file = certificates.path("token");
    std::fs::write(&file, token).expect("written");
    let program = Binaries::get().kvctl.to_str().expect("UTF-8");
    for (flag, value) in [("--token", token), ("--token-file", &file)] {
        let inner = kvctl(
            None,
            &["lock", flag, value, "app/lock", "--", program, "get", "app/a"],
        );
        assert_eq!(ok(inner), "[1,2]\n");
    }
}

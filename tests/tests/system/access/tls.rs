//! Tests of a cluster with TLS: it works like one without, and clients without a valid certificate are
//! refused.

mod authority;

use std::fmt::Write as _;
use std::net::{Ipv4Addr, TcpStream as StdStream};
use std::process::Command;

use bytes::BytesMut;
use raftkv_harness::{
    Binaries, Certificates, Cluster, Deadline, HttpClient, Kvctl, Links, PortBlock, TLS_FLAGS, block_on,
    dial, ok, wait_for,
};
use raftkv_protocol::{
    FrameDecoder, HANDSHAKE_BYTES, HandshakeReply, Hello, NodeId, RejectionCode, Speaker,
    decode_handshake_reply, encode_hello,
};
use raftkv_tls::{ClientTls, Stream};
use rustix::fs::{Mode, OFlags};
use tokio_util::codec::Decoder as _;

/// Timeout in seconds for operations that take less than a second on an idle machine.
const GENEROUS: u64 = 60;

fn prepare(count: usize, more: &[&str]) -> (Cluster, Certificates) {
    let cluster = Cluster::prepare_with(count, Links::Direct, &[&TLS_FLAGS, more].concat());
    let certificates = Certificates::make(&cluster.directory().join("certificates"));
    (cluster, certificates)
}

fn start(count: usize, more: &[&str]) -> (Cluster, Certificates) {
    let (mut cluster, certificates) = prepare(count, more);
    cluster.start_all();
    wait_for_writes(&cluster.native_ports(), &certificates, "begin");
    (cluster, certificates)
}

/// Waits until the nodes on these ports accept a write of this key.
fn wait_for_writes(ports: &[u16], certificates: &Certificates, key: &str) {
    wait_for("a cluster that takes writes", Deadline::seconds(GENEROUS), || {
        let printed = certificates.kvctl(ports, Some("client"), &["set", key, "1"]);
        match printed.code {
            Some(0) => Ok(()),
            _ => Err(printed.stderr),
        }
    });
}

#[test]
fn a_cluster_within_tls_forms_serves_at_every_interface_and_survives_its_leader() {
    let (mut cluster, certificates) = start(3, &[]);
    let client = Some("client");
    for number in 0..3 {
        let (port, key) = (cluster.node(number).http_port(), format!("k{number}"));
        let body = format!("{{\"key\":\"{key}\",\"value\":\"value\"}}");
        let (status, body) = certificates
            .https(client, port, "POST /set", &body)
            .expect("an answer");
        assert!(status.contains(" 200 "), "{status} {body}");
        for reader in 0..3 {
            let get = format!("GET /get?key={key}");
            let (status, body) = certificates
                .https(client, cluster.node(reader).http_port(), &get, "")
                .expect("an answer");
            assert!(
                status.contains(" 200 ") && body.contains("\"value\":\"value\""),
                "{status} {body}"
            );
        }
    }
    // The command that runs under a lock is a client of the same cluster.
    let lock = ["lock", "l", "--", "sh", "-c", "\"$KVCTL\" set --guarded locked 1"];
    let flags = certificates.flags(client);
    let line: Vec<&str> = flags.iter().map(String::as_str).chain(lock).collect();
    ok(cluster.kvctl().run(&line));
    let port = cluster.node(0).http_port();
    let (_, metrics) = certificates
        .https(client, port, "GET /metrics", "")
        .expect("an answer");
    let expires = metrics
        .lines()
        .find(|line| line.starts_with("raftkv_certificate_expires_timestamp_seconds "));
    assert!(expires.is_some(), "{metrics}");
    let status = ok(certificates.kvctl(&cluster.native_ports(), client, &["status", "--output", "json"]));
    let leader = cluster
        .nodes()
        .iter()
        .position(|node| status.contains(&format!("\"leader\":\"{}\"", node.name())));
    let leader = leader.unwrap_or_else(|| panic!("a leader in {status}"));
    cluster.node_mut(leader).kill9();
    let survivors: Vec<u16> = (0..3)
        .filter(|number| *number != leader)
        .map(|number| cluster.node(number).native_port())
        .collect();
    wait_for_writes(&survivors, &certificates, "after");
    cluster.node_mut(leader).start();
    let back = cluster.node(leader).native_port();
    wait_for("the node that was killed", Deadline::seconds(GENEROUS), || {
        let printed = certificates.kvctl(&[back], client, &["get", "after"]);
        match &*printed.stdout {
            "1\n" => Ok(()),
            _ => Err(printed.stderr),
        }
    });
}

#[test]
fn a_client_that_has_no_certificate_gets_nothing_and_learns_what_is_missing() {
    let (cluster, certificates) = start(1, &[]);
    let (native, http) = (cluster.node(0).native_port(), cluster.node(0).http_port());
    let plain = Kvctl::new(&[native]).run(&["get", "begin"]);
    assert_eq!(plain.code, Some(3), "{plain:?}");
    assert!(
        plain.stderr.contains("got TLS on a plain connection"),
        "{plain:?}"
    );
    let anonymous = certificates.kvctl(&[native], None, &["get", "begin"]);
    assert_eq!(anonymous.code, Some(3), "{anonymous:?}");
    assert!(
        anonymous.stderr.contains("configure one with its key"),
        "{anonymous:?}"
    );
    let error = certificates
        .https(None, http, "GET /get?key=begin", "")
        .expect_err("no certificate");
    assert!(error.contains("configure one with its key"), "{error}");

    let (_, metrics) = certificates
        .https(Some("client"), http, "GET /metrics", "")
        .expect("an answer");
    let refused = metrics
        .lines()
        .find_map(|line| line.strip_prefix("raftkv_tls_handshakes_refused_total "));
    let refused: u32 = refused.and_then(|count| count.parse().ok()).expect("the metric");
    assert!(refused >= 2, "one on each port: {refused}");
    assert!(cluster.node(0).output().contains("a TLS handshake failed"));

    let stranger = Certificates::make(&cluster.directory().join("foreign"));
    let distrusts = stranger.kvctl(&[native], Some("client"), &["get", "begin"]);
    assert_eq!(distrusts.code, Some(3), "{distrusts:?}");
    assert!(
        distrusts
            .stderr
            .contains("is not signed by the authority configured here"),
        "{distrusts:?}"
    );

    let mut plain = String::new();
    let mut stream = StdStream::connect((Ipv4Addr::LOCALHOST, http)).expect("it listens");
    std::io::Write::write_all(
        &mut stream,
        b"GET /get?key=begin HTTP/1.1\r\nHost: localhost\r\n\r\n",
    )
    .expect("sent");
    std::io::Read::read_to_string(&mut stream, &mut plain).expect("an answer");
    assert!(
        plain.starts_with("HTTP/1.1 400 ") && plain.contains("use https://"),
        "{plain}"
    );
}

#[test]
fn a_node_serves_while_its_certificate_can_not_be_read() {
    let (cluster, certificates) = start(1, &[]);
    // Reading a pipe blocks until its writer provides data, like reading a file on a lost network volume.
    let slow = certificates.path("node.pem");
    std::fs::remove_file(&slow).expect("it was there");
    let made = std::process::Command::new("mkfifo").arg(&slow).status();
    assert!(made.expect("mkfifo runs").success());
    let flags = OFlags::WRONLY | OFlags::NONBLOCK;
    // Opening the pipe for writing succeeds once the node reads it.
    let writer = wait_for("the node to read it", Deadline::seconds(GENEROUS), || {
        rustix::fs::open(&slow, flags, Mode::empty())
    });
    for key in ["a", "b", "c"] {
        let set = ["set", key, "1"];
        ok(certificates.kvctl(&cluster.native_ports(), Some("client"), &set));
        let get = format!("GET /get?key={key}");
        let http = cluster.node(0).http_port();
        let (status, _) = certificates
            .https(Some("client"), http, &get, "")
            .expect("an answer");
        assert!(status.contains(" 200 "), "{status}");
    }
    drop(writer);
}

#[test]
fn a_failed_reload_of_the_certificate_shows_in_status_and_metrics_until_it_is_fixed() {
    let (cluster, certificates) = start(1, &[]);
    let get = |path: &str| {
        let request = format!("GET {path}");
        let answer = certificates.https(Some("client"), cluster.node(0).http_port(), &request, "");
        answer.expect("an answer").1
    };
    let assert_shown = |has_failed: bool| {
        let metric = format!("\nraftkv_tls_reload_failed {}\n", u8::from(has_failed));
        wait_for(&metric, Deadline::seconds(GENEROUS), || {
            get("/metrics")
                .contains(&metric)
                .then_some(())
                .ok_or("it is missing")
        });
        let status = get("/status");
        let warns = status.contains("the changed certificate files can not be used");
        assert_eq!(warns, has_failed, "{status}");
    };
    let install = |extension: &str| {
        let [new, old] = ["new", "node"].map(|name| certificates.path(&format!("{name}.{extension}")));
        std::fs::rename(new, old).expect("moved");
    };
    assert_shown(false);
    certificates.issue(&["node", "new", "--host", "127.0.0.1"]);
    // The operator forgets the key.
    install("pem");
    assert_shown(true);
    install("key");
    assert_shown(false);
}

#[test]
fn probes_and_monitoring_need_no_certificate_where_they_have_a_port_of_their_own() {
    let ports = PortBlock::take().expect("free ports");
    let address = format!("127.0.0.1:{}", ports.port(0));
    let (cluster, _certificates) = start(1, &["--probes", &address]);
    let probes = HttpClient::new(ports.port(0), Deadline::seconds(GENEROUS).left());
    for (path, status) in [
        ("/readyz", 200),
        ("/healthz", 200),
        ("/metrics", 200),
        ("/get?key=begin", 404),
    ] {
        let reply = probes.get_path(path).expect("an answer without TLS");
        assert_eq!(reply.status, status, "{path}: {}", reply.body);
    }
    let output = cluster.node(0).output();
    assert!(
        output.contains(&address) && output.contains("without TLS"),
        "{output}"
    );
}

/// Connects to the native port, and returns the node's reply to this kind of client.
async fn greet(client: &ClientTls, port: u16, speaker: Speaker) -> (Stream, HandshakeReply) {
    let stream = dial(client, port).await.expect("it listens");
    let mut bytes = BytesMut::new();
    encode_hello(&mut bytes, &Hello::new(speaker, None, Some(NodeId(99))));
    stream.write_all(&bytes).await.expect("sent");
    let (mut arrived, mut decoder) = (BytesMut::new(), FrameDecoder::awaiting_handshake(HANDSHAKE_BYTES));
    loop {
        if let Some(frame) = decoder.decode(&mut arrived).expect("a frame") {
            let reply = decode_handshake_reply(&frame).expect("a reply");
            return (stream, reply);
        }
        assert_ne!(stream.read(&mut arrived).await.expect("a reply"), 0);
    }
}

/// Reads until the other side closes or resets the connection.
async fn end_of(stream: &Stream) {
    let mut bytes = BytesMut::new();
    while stream.read(&mut bytes).await.is_ok_and(|count| count > 0) {}
}

#[test]
fn who_is_revoked_is_cut_off_and_not_let_in_again_while_others_go_on() {
    let (cluster, certificates) = start(3, &["--tls-crl", "certificates/ca.crl"]);
    certificates.issue(&["client", "alice"]);
    let (ports, http) = (cluster.native_ports(), cluster.node(0).http_port());
    let get = ["get", "begin"];
    assert_eq!(ok(certificates.kvctl(&ports, Some("alice"), &get)), "1\n");
    block_on(async {
        let (alice, other) = (
            certificates.client(Some("alice")),
            certificates.client(Some("client")),
        );
        let (native, welcome) = greet(&alice, ports[0], Speaker::Client).await;
        assert!(matches!(welcome, HandshakeReply::Welcome(_)), "{welcome:?}");
        let (trusted, _) = greet(&other, ports[0], Speaker::Client).await;
        let web = dial(&alice, http).await.expect("it listens");
        let request = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n";
        web.write_all(request).await.expect("sent");
        assert_ne!(web.read(&mut BytesMut::new()).await.expect("an answer"), 0);

        certificates.issue(&["revoke", "alice"]);
        end_of(&native).await;
        end_of(&web).await;
        let still_open = tokio::select! {
            biased;
            () = end_of(&trusted) => false,
            () = std::future::ready(()) => true,
        };
        assert!(still_open, "this certificate was not revoked");
    });
    for port in ports {
        let refused = wait_for(
            "all nodes to have read the list",
            Deadline::seconds(GENEROUS),
            || {
                let printed = certificates.kvctl(&[port], Some("alice"), &get);
                match printed.code {
                    Some(0) => Err("alice is still accepted"),
                    _ => Ok(printed),
                }
            },
        );
        assert_eq!(refused.code, Some(3), "{refused:?}");
        assert!(refused.stderr.contains("has been revoked"), "{refused:?}");
    }
    ok(certificates.kvctl(&cluster.native_ports(), Some("client"), &["set", "after", "1"]));
}

#[test]
fn a_clients_certificate_makes_no_node() {
    let (cluster, certificates) = start(1, &["--tls-client-certificates", "optional"]);
    let port = cluster.node(0).native_port();
    assert_eq!(ok(certificates.kvctl(&[port], None, &["get", "begin"])), "1\n");
    let reply = |name, speaker| block_on(greet(&certificates.client(name), port, speaker)).1;
    for speaker in [Speaker::Peer, Speaker::Forwarder] {
        for name in [None, Some("client")] {
            let reply = reply(name, speaker);
            let is_refused = matches!(&reply, HandshakeReply::Rejection(rejection) if rejection.code == RejectionCode::Authentication);
            assert!(is_refused, "{name:?} as {speaker:?}: {reply:?}");
        }
        let reply = reply(Some("node"), speaker);
        assert!(
            matches!(reply, HandshakeReply::Welcome(_)),
            "{speaker:?}: {reply:?}"
        );
    }
}

#[test]
fn a_certificate_that_does_not_name_its_node_is_reported() {
    let (mut cluster, certificates) = prepare(1, &[]);
    certificates.issue(&[
        "node",
        "node",
        "--host",
        "elsewhere.example",
        "--renew",
        "--force",
    ]);
    cluster.node_mut(0).start();
    wait_for(
        "a message about the host name",
        Deadline::seconds(GENEROUS),
        || {
            let output = cluster.node(0).output();
            match output.contains("does not cover the host at which others reach it") {
                true => Ok(()),
                false => Err(output),
            }
        },
    );
    let refused = certificates.kvctl(&cluster.native_ports(), Some("client"), &["get", "k"]);
    assert!(
        refused
            .stderr
            .contains("must name the host or IP address that was dialled"),
        "{refused:?}"
    );
}

#[test]
fn nodes_that_do_not_agree_on_tls_say_so_and_certificates_are_renewed_without_a_restart() {
    let (mut cluster, certificates) = prepare(2, &[]);
    cluster.node_mut(0).start();
    // The certificates of the second node come from a different authority.
    let foreign = cluster.directory().join("foreign");
    let _ = Certificates::make(&foreign);
    let mut server = Command::new(&Binaries::get().server);
    for flag in TLS_FLAGS.chunks(2) {
        cluster.node_mut(1).remove_flag(flag[0]);
        server.args([flag[0], &flag[1].replace("certificates", "foreign")]);
    }
    cluster.node_mut(1).start_with(server);
    wait_for(
        "a log message with the reason for the missing connections",
        Deadline::seconds(GENEROUS),
        || {
            let mut silent = String::new();
            for node in cluster.nodes() {
                if !node
                    .output()
                    .contains("failed to connect to another node with TLS")
                {
                    let _ = write!(silent, "{} reports nothing; ", node.name());
                }
            }
            if silent.is_empty() { Ok(()) } else { Err(silent) }
        },
    );
    // The correct certificates replace them while both nodes run.
    std::fs::remove_dir_all(&foreign).expect("a directory is removed");
    std::os::unix::fs::symlink("certificates", &foreign).expect("a link is made");
    certificates.issue(&["node", "node", "--host", "127.0.0.1", "--renew"]);
    wait_for_writes(&cluster.native_ports(), &certificates, "begin");
    let renewed = cluster.node(1).output();
    assert!(renewed.contains("certificate files reloaded"), "{renewed}");
}

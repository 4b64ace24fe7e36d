//! kvctl with URLs of the HTTP port, plain `undo KEY`, and `history --prefix`.

use std::io::{Read, Write};
use std::net::TcpStream;

use bytes::BytesMut;
use raftkv_harness::{Binaries, Certificates, Cluster, Deadline, Kvctl, Links, PATIENCE, Printed, ok};
use raftkv_protocol::{Hello, NodeId, Speaker, encode_hello};
use raftkv_tls::token::TokenHash;
use serde_json::{Value, json};

use crate::start_nodes;

/// Runs kvctl with these endpoints.
pub(crate) fn run(endpoints: &str, line: &str) -> Printed {
    let words = ["--timeout", "30s", "--endpoints", endpoints].into_iter();
    Kvctl::new(&[]).run(&words.chain(line.split(' ')).collect::<Vec<_>>())
}

pub(crate) fn document(printed: Printed) -> Value {
    serde_json::from_str(&ok(printed)).expect("JSON")
}

#[track_caller]
fn assert_fails(printed: &Printed, code: i32, reason: &str) {
    assert!(
        printed.code == Some(code) && printed.stderr.contains(reason),
        "{printed:?}"
    );
}

#[test]
fn commands_work_through_the_http_port_of_a_follower() {
    let mut cluster = start_nodes(3);
    let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
    let [follower, other] = [1, 2].map(|step| (leader + step) % 3);
    let url = cluster.url(follower, "/");
    let large = vec![b'x'; 2 << 20];
    let set = ["--endpoints", &url, "--timeout", "30s", "set", "large", "-"];
    ok(Kvctl::new(&[]).run_with_input(&set, &large));
    assert!(ok(run(&url, "get large --raw")).as_bytes() == large);
    assert_eq!(ok(run(&url, "member list")).lines().count(), 3);
    let kvctl = Binaries::get().kvctl.display();
    ok(run(&url, &format!("lock l -- {kvctl} set --guarded a 1")));
    ok(run(
        &url,
        &format!("backup {}", cluster.directory().join("backup").display()),
    ));
    for line in [
        "lease grant 60",
        "cluster-version",
        "scrub start",
        "export",
        "user list",
        "whoami",
    ] {
        ok(run(&url, line));
    }

    let both = format!("{url},{}", cluster.url(other, ""));
    let watch = Kvctl::new(&[]).start(&["--endpoints", &both, "watch", "a", "--prefix", "--snapshot"]);
    let line = || watch.line(Deadline::after(PATIENCE));
    while !line().starts_with("snapshot_end") {}
    cluster.stop(follower);
    ok(run(&both, "set a 2"));
    assert!(line().trim_end().ends_with("\ta\t2"));
    let status = document(run(&cluster.url(other, ""), "status -w json"));
    let members = status["members"].as_array().expect("a list");
    let down: Vec<_> = members.iter().filter(|node| node["reachable"] == false).collect();
    assert_eq!((members.len(), down.len()), (3, 1), "{status}");
    assert_eq!(down[0]["endpoint"], cluster.url(follower, ""));
    assert!(down[0]["id"].is_string(), "{status}");

    let native = format!("http://{}", cluster.endpoints()[other]);
    assert_fails(&run(&native, "get a"), 3, "the HTTP API is at");
    assert_fails(
        &run(&cluster.url(other, "")[7..], "get a"),
        3,
        "as http://HOST:PORT",
    );
}

#[test]
fn certificates_and_tokens_identify_a_client_of_https() {
    let directory = tempfile::tempdir().expect("a directory");
    let files = Certificates::make(directory.path());
    let rules = format!(
        "client read,write c/\nalice read,write a/\nalice token {}\n",
        TokenHash::of(b"rkv_alice")
    );
    std::fs::write(files.path("access"), rules).expect("written");
    let flags = format!(
        "--log-segment-mib 1 --tls-client-certificates optional --access {} {}",
        files.path("access"),
        files.flags(Some("node")).join(" ")
    );
    let mut cluster = Cluster::prepare_with(1, Links::Direct, &flags.split(' ').collect::<Vec<_>>());
    cluster.start_all();
    let (plain, url) = (cluster.url(0, ""), cluster.url(0, "").replace("http", "https"));
    let with = |name, line: &str| run(&url, &format!("{line} {}", files.flags(name).join(" ")));
    ok(with(Some("client"), "status --wait 30s"));
    ok(with(Some("client"), "set c/1 v"));
    assert_fails(&with(Some("client"), "set a/1 v"), 2, "may not");
    ok(with(None, "set a/1 v --token rkv_alice"));
    assert_fails(&with(None, "history c/ --prefix --token rkv_alice"), 2, "may not");
    assert_eq!(ok(with(None, "du a/ --token rkv_alice")), "4 B  1  a/1\n");
    assert_fails(&with(None, "du c/ --token rkv_alice"), 2, "may not");
    assert_fails(&with(None, "get a/1 --token rkv_wrong"), 2, "token");
    assert_eq!(with(None, "get a/1").code, Some(2));
    assert!(ok(with(None, "history -p a/ --token rkv_alice")).contains("by alice"));
    assert_fails(&run(&url, "get a/1"), 2, "--tls-ca FILE");
    assert_fails(&run(&plain, "get a/1"), 3, "use https://");
}

#[test]
fn the_http_port_serves_no_node() {
    let cluster = start_nodes(1);
    for speaker in [Speaker::Peer, Speaker::Forwarder] {
        let mut sent = BytesMut::from(
            &b"GET /v1/native HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: raftkv\r\n\r\n"[..],
        );
        encode_hello(&mut sent, &Hello::new(speaker, None, Some(NodeId(7))));
        let mut socket = TcpStream::connect(&cluster.url(0, "")[7..]).expect("it listens");
        socket.set_read_timeout(Some(PATIENCE)).expect("a socket");
        socket.write_all(&sent).expect("sent");
        let mut answer = Vec::new();
        socket.read_to_end(&mut answer).expect("it is closed");
        let answer = String::from_utf8_lossy(&answer);
        assert!(
            answer.starts_with("HTTP/1.1 101") && answer.contains("serves only clients"),
            "{answer}"
        );
    }
}

#[test]
fn the_history_of_a_prefix_has_every_change_and_undo_takes_back_the_last_of_a_key() {
    let cluster = start_nodes(1);
    let run = |line| run(&cluster.endpoints()[0], line);
    for line in [
        "set p/a 1",
        "set p/b 1",
        "set q 1",
        "set p/a 2",
        "del p/ --prefix",
        "set q 2",
    ] {
        ok(run(line));
    }
    let changes = |line| {
        let all = document(run(line))["changes"].take();
        let short = |change: &Value| json!([change["revision"], change["key"], change["value"]]);
        all.as_array()
            .expect("a list")
            .iter()
            .map(short)
            .collect::<Value>()
    };
    assert_eq!(
        changes("history --prefix p/ -o json"),
        json!([
            [6, "p/a", null],
            [6, "p/b", null],
            [5, "p/a", "2"],
            [3, "p/b", "1"],
            [2, "p/a", "1"]
        ])
    );
    assert_eq!(
        changes("history -p p/ --until 5 -n 1 -o json"),
        json!([[5, "p/a", "2"]])
    );
    assert!(ok(run("history -p p/")).contains("  - 1\n  + 2\n"));

    assert!(run("undo p/a").stderr.contains("undo p/a --revision 6 --apply"));
    assert_eq!(run("get p/a").code, Some(1));
    ok(run("undo p/a --apply"));
    assert_eq!(ok(run("get p/ --prefix")), "p/a\t2\n");
    assert_fails(&run("undo never --apply"), 1, "has not changed");
    assert_fails(&run("undo --prefix p/"), 2, "--to");
}

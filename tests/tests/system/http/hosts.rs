//! The check of `Host`, which keeps web pages away from a node that has neither TLS nor users.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use raftkv_harness::{Cluster, agent};

use crate::{start_nodes, start_nodes_with};

const FOREIGN: &str = "evil.example:8080";

/// Sends a request as a page of this host would, and returns the status.
fn status(cluster: &Cluster, host: &str, (call, fields, body): (&str, &str, &str)) -> u16 {
    let mut stream =
        TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).expect("the node listens");
    let length = body.len();
    let request = format!(
        "{call} HTTP/1.1\r\nHost: {host}\r\nOrigin: http://{host}\r\nContent-Length: {length}\r\n{fields}\r\n{body}"
    );
    stream.write_all(request.as_bytes()).expect("sent");
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).expect("an answer");
    line["HTTP/1.1 ".len()..][..3].parse().expect("a status")
}

#[test]
fn a_page_of_a_foreign_host_reaches_only_the_probes() {
    let cluster = start_nodes(1);
    let socket = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                  Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
    for (request, served) in [
        (("POST /set", "", r#"{"key":"k","value":"v"}"#), 200),
        (("GET /get?key=k", "", ""), 200),
        (("GET /v1/kv?prefix=", "", ""), 200),
        (("GET /v1/backup", "", ""), 200),
        (("GET /status", "", ""), 200),
        (("GET /ui/", "", ""), 200),
        (("POST /v3/kv/range", "", r#"{"key":"aw=="}"#), 200),
        (("GET /v3/watch", socket, ""), 101),
    ] {
        let statuses = [FOREIGN, "localhost:8080"].map(|host| status(&cluster, host, request));
        assert_eq!(statuses, [403, served], "{}", request.0);
    }
    for probe in ["/healthz", "/readyz", "/metrics", "/health", "/livez"] {
        let call = format!("GET {probe}");
        assert_eq!(status(&cluster, FOREIGN, (&call, "", "")), 200, "{probe}");
    }
    let request = agent().get(cluster.url(0, "/status")).header("host", FOREIGN);
    let refusal = request.call().expect("an answer").into_body().read_to_string();
    let refusal = refusal.expect("text");
    assert!(
        refusal.contains("evil.example,") && refusal.contains("--allowed-hosts"),
        "{refusal}"
    );
}

#[test]
fn listed_and_advertised_names_are_served_and_with_users_all() {
    let flags = [
        "--allowed-hosts=kv.example.com, *.example.org",
        "--advertise-http=n1.example.net:8080",
    ];
    let mut cluster = start_nodes_with(1, &flags);
    let read = ("GET /status", "", "");
    for host in [
        "kv.example.com",
        "a.example.org:80",
        "n1.example.net:8080",
        "[::1]",
        "[::1]:8080",
    ] {
        assert_eq!(status(&cluster, host, read), 200, "{host}");
    }
    assert_eq!(status(&cluster, FOREIGN, read), 403);
    cluster.enable_users();
    assert_eq!(status(&cluster, FOREIGN, read), 200);
}

//! The address that a trusted proxy forwards. The test is the proxy at one loopback address, and a client at another.

use raftkv_harness::{Cluster, block_on, eventually, ok};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::rate_limits::run;
use super::users_http::add_users;
use crate::start_nodes_with;

/// The last byte of the source address.
const PROXY: u8 = 2;
const STRANGER: u8 = 3;

const TRUST: &str = "--trusted-proxies=10.0.0.0/8,127.0.0.2";

async fn connect(cluster: &Cluster, source: u8) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket
        .bind(([127, 0, 0, source], 0).into())
        .expect("a loopback address");
    let target = ([127, 0, 0, 1], cluster.node(0).http_port());
    socket.connect(target.into()).await.expect("the node listens")
}

/// Sends requests with these values of `X-Forwarded-For` on one connection, and returns their statuses.
fn statuses(cluster: &Cluster, source: u8, head: &str, forwarded: &[&str]) -> Vec<u16> {
    let request = |address| format!("{head}\r\nHost: h\r\nX-Forwarded-For: {address}\r\n\r\n");
    let requests: String = forwarded.iter().map(request).collect();
    let requests = format!(
        "{}Connection: close\r\n\r\n",
        requests.strip_suffix("\r\n").expect("a request")
    );
    let mut answers = String::new();
    block_on(async {
        let mut stream = connect(cluster, source).await;
        stream.write_all(requests.as_bytes()).await.expect("sent");
        stream.read_to_string(&mut answers).await.expect("the answers");
    });
    let answers = answers.split("HTTP/1.1 ").skip(1);
    answers
        .map(|answer| answer[..3].parse().expect("a status"))
        .collect()
}

#[test]
fn a_limit_follows_the_forwarded_address_which_only_a_trusted_proxy_can_set() {
    let cluster = start_nodes_with(1, &[TRUST]);
    ok(run(&cluster.kvctl(), "set k v"));
    ok(run(&cluster.kvctl(), "limit set --address 192.0.2.1 --rate 0"));
    let get = |source, forwarded: &[&str]| statuses(&cluster, source, "GET /get?key=k HTTP/1.1", forwarded);
    eventually("the limit holds", || get(PROXY, &["192.0.2.1"]) == [429]);
    let forwarded = [
        "192.0.2.2",
        "192.0.2.2, 192.0.2.1",
        "192.0.2.1, 192.0.2.2",
        "192.0.2.1, 10.0.0.1",
    ];
    assert_eq!(get(PROXY, &forwarded), [200, 429, 200, 429]);
    assert_eq!(get(STRANGER, &forwarded), [200; 4]);
}

#[test]
fn the_audit_trail_has_the_forwarded_address() {
    let mut cluster = start_nodes_with(1, &[TRUST]);
    add_users(&cluster);
    // The name and the password are `root:guess`.
    let head = "GET /v1/whoami HTTP/1.1\r\nAuthorization: Basic cm9vdDpndWVzcw==";
    assert_eq!(statuses(&cluster, PROXY, head, &["192.0.2.1"]), [401]);
    let line = cluster.node_mut(0).log_until("a login has failed");
    assert!(line.contains("192.0.2.1"), "{line}");
}

#[test]
fn the_clients_of_a_proxy_have_their_own_shares_of_connections() {
    let cluster = start_nodes_with(1, &[TRUST, "--max-connections=8"]);
    let get = |forwarded| statuses(&cluster, PROXY, "GET /status HTTP/1.1", &[forwarded]);
    let half_a_write =
        b"POST /set HTTP/1.1\r\nHost: h\r\nX-Forwarded-For: 192.0.2.1\r\nContent-Length: 9\r\n\r\n{";
    let mut flood = Vec::new();
    eventually("one client has all connections", || {
        flood.push(block_on(async {
            let mut stream = connect(&cluster, PROXY).await;
            stream.write_all(half_a_write).await.expect("sent");
            stream
        }));
        get("192.0.2.1") == [429]
    });
    assert_eq!(get("192.0.2.2"), [200]);
}

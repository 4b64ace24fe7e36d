//! One client takes all connections, and an administrator at the same address still gets in.

use std::io::Write;
use std::net::TcpStream;

use bytes::BytesMut;
use raftkv_client::Token;
use raftkv_client::connection::Connection;
use raftkv_harness::{Cluster, PATIENCE, block_on, eventually, ok};
use raftkv_protocol::{Address, Hello, Speaker, encode_hello};

use super::rate_limits::run;
use super::users_http::{Caller, add_users};
use crate::start_nodes_with;

const LIMIT: usize = 8;

/// More connections than a port has, with its reserve.
const FLOOD: usize = 100;

fn start() -> (Cluster, String) {
    let cluster = start_nodes_with(1, &[&format!("--max-connections={LIMIT}")]);
    let token = add_users(&cluster);
    (cluster, token)
}

fn assert_root_sets_limits(cluster: &Cluster) {
    for endpoint in [cluster.endpoints().remove(0), cluster.url(0, "")] {
        let line = format!("--endpoints {endpoint} --user root:root limit set --for-user alice --rate 1");
        ok(run(&cluster.kvctl(), &line));
    }
}

#[test]
fn connections_without_a_login_give_way_to_an_administrator() {
    let (mut cluster, _) = start();
    let mut hello = BytesMut::new();
    encode_hello(&mut hello, &Hello::new(Speaker::Client, None, None));
    let half_a_write = b"POST /set HTTP/1.1\r\nHost: h\r\nContent-Length: 100\r\n\r\n{";
    let node = cluster.node(0);
    let mut flood = Vec::new();
    for (port, bytes) in [
        (node.native_port(), &hello[..]),
        (node.http_port(), &half_a_write[..]),
    ] {
        for _ in 0..FLOOD {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the node listens");
            // The node may have closed the connection.
            let _ = stream.write_all(bytes);
            flood.push(stream);
        }
    }
    assert_root_sets_limits(&cluster);
    let warning = cluster.node_mut(0).log_until("connection limit reached");
    assert!(warning.contains("address 127.0.0.1"), "{warning}");
}

#[test]
fn a_user_with_all_connections_is_refused_and_gives_way_to_an_administrator() {
    let (cluster, of_root) = start();
    let of_alice = Caller::new(&cluster, 0, Some(&of_root)).issue("alice");
    let token: Token = of_alice.parse().expect("a token");
    let open = |address: &str| {
        block_on(Connection::open_with_token(
            Address::from(address),
            None,
            Some(&token),
            PATIENCE,
        ))
    };
    // Each connection through the HTTP port has a slot of both ports.
    let (native, url, mut held) = (cluster.endpoints().remove(0), cluster.url(0, ""), Vec::new());
    eventually("alice has all connections", || {
        held.extend(open(&url).ok());
        held.len() == LIMIT
    });
    for address in [&native, &url] {
        let refusal = open(address).expect_err("one too many").to_string();
        assert!(refusal.contains("connection limit"), "{refusal}");
    }
    let refused = Caller::new(&cluster, 0, Some(&of_alice)).get("/v1/whoami");
    assert_eq!(
        (refused.status, &refused.body["code"]),
        (429, &"overloaded".into())
    );
    assert_root_sets_limits(&cluster);
    let root = Caller::log_in(&cluster, 0, "root", "root").expect("a login");
    assert_eq!(root.get("/v1/whoami").body["admin"], true);
}

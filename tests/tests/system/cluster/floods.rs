//! One client floods a cluster with transactions over a range, through a follower.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use raftkv_harness::{Cluster, Deadline, PATIENCE, get, post, wait_for};
use serde_json::json;
use socket2::{Domain, Socket, Type};

use crate::start_nodes;

const CALLS: usize = 200;

/// Least time of one transaction. The flood is then several seconds of work on any machine.
const SLOW: Duration = Duration::from_millis(20);

const TXN: &str =
    r#"{"compare":[{"prefix":"p/","value":"","relation":"!="}],"then":[{"put":{"key":"z","value":"1"}}]}"#;

/// Adds keys until the transaction is slow.
fn fill(cluster: &Cluster, node: usize) {
    let url = cluster.url(node, "/v1/txn");
    for round in 0.. {
        let put = |number| json!({"put": {"key": format!("p/{round}/{number}"), "value": "v"}});
        let puts = json!({"then": (0..4000).map(put).collect::<Vec<_>>()});
        assert_eq!(post(&url, &puts.to_string()).status, 200);
        let is_slow = |_| {
            let start = Instant::now();
            assert_eq!(post(&url, TXN).status, 200);
            start.elapsed() >= SLOW
        };
        if (0..5).all(is_slow) {
            return;
        }
    }
}

/// Sends the transaction from another address than that of the other clients.
fn send(port: u16) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    let (from, to) = (
        SocketAddr::from(([127, 0, 0, 2], 0)),
        SocketAddr::from(([127, 0, 0, 1], port)),
    );
    socket.bind(&from.into()).expect("a loopback address");
    socket.connect(&to.into()).expect("the node listens");
    let mut stream = TcpStream::from(socket);
    let head =
        "POST /v1/txn HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json";
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{TXN}", TXN.len());
    stream.write_all(request.as_bytes()).expect("the node reads");
    stream
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs a second loopback address")]
fn a_flood_of_range_transactions_is_refused_before_the_log_and_another_client_overtakes_it() {
    let cluster = start_nodes(2);
    let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
    let follower = 1 - leader;
    fill(&cluster, leader);
    let before = cluster
        .set(follower, "quiet", "before")
        .revision()
        .expect("a revision");
    let flood: Vec<_> = (0..CALLS)
        .map(|_| send(cluster.node(follower).http_port()))
        .collect();
    wait_for("the flood reaches the leader", Deadline::after(PATIENCE), || {
        let metric = |series| cluster.node(leader).metric(series).unwrap_or(0.0);
        let arrived = metric("raftkv_requests_waiting") + metric("raftkv_writes_refused_total");
        (arrived >= (CALLS / 2) as f64)
            .then_some(())
            .ok_or(format!("{arrived} calls"))
    });
    let quiet = cluster.set(follower, "quiet", "during");
    assert_eq!(quiet.status, 200, "{quiet:?}");
    let ahead = quiet.revision().expect("a revision") - before - 1;
    assert!(ahead < CALLS as u64 / 2, "{ahead} transactions came first");
    let (mut done, mut refused) = (0, 0);
    for mut stream in flood {
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer");
        if answer.starts_with("HTTP/1.1 200") {
            done += 1;
        } else {
            assert!(
                answer.starts_with("HTTP/1.1 429") && answer.contains("Retry-After: 1"),
                "{answer}"
            );
            refused += 1;
        }
    }
    assert!(done > 0 && refused > 0, "{done} done, {refused} refused");
    for (path, field) in [("/readyz", "warning"), ("/health", "reason")] {
        let answer = get(&cluster.url(leader, path));
        let remark = answer.body[field].as_str().unwrap_or_default();
        assert!(
            answer.status == 200 && remark.contains("overloaded"),
            "{answer:?}"
        );
    }
    // No refused transaction is applied later.
    assert_eq!(
        cluster.set(follower, "quiet", "after").revision(),
        Some(before + done + 2)
    );
    let counted = cluster.node(leader).metric("raftkv_writes_refused_total");
    assert_eq!(counted, Some(f64::from(refused)));
}

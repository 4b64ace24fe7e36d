//! The end of calls and connections: stops of nodes, clients that leave, deadlines, pings, and bursts of requests.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures_util::future::join_all;
use raftkv_etcd::messages::*;
use raftkv_etcd::{Channel, Code};
use raftkv_harness::{Cluster, Deadline, PATIENCE, agent, block_on, eventually, post};
use socket2::{Domain, Socket, Type};
use tokio::net::TcpStream;

use super::{Etcd, message, next};
use crate::{start_nodes, start_nodes_with};

/// Puts like etcd's Go client: it leaves a node only when the connection refuses to begin a call, and repeats
/// nothing else. Returns the errors.
async fn write_until(
    is_done: &AtomicBool,
    ports: impl Iterator<Item = u16>,
    puts: &AtomicU64,
) -> Vec<String> {
    let mut errors = Vec::new();
    for port in ports.take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let Ok(tcp) = TcpStream::connect(("127.0.0.1", port)).await else {
            continue;
        };
        tcp.set_nodelay(true).expect("a socket");
        let Ok(etcd) = Channel::new(tcp, "http://node".into()).await.map(Etcd) else {
            continue;
        };
        // gRPC uses a connection only after the server has answered on it.
        if etcd.call::<Done>("Auth/AuthStatus", Empty {}).await.is_err() {
            continue;
        }
        while !is_done.load(Ordering::Relaxed) {
            match etcd
                .call::<Done>("KV/Put", message!(PutRequest { key: "k" }))
                .await
            {
                Ok(_) => drop(puts.fetch_add(1, Ordering::Relaxed)),
                // The text of GOAWAY with NO_ERROR.
                Err(status) if status.message.contains("not a result of an error") => break,
                Err(status) => {
                    errors.push(status.to_string());
                    break;
                }
            }
        }
    }
    errors
}

#[test]
fn a_rolling_restart_fails_no_put() {
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    static PUTS: AtomicU64 = AtomicU64::new(0);
    let mut cluster = start_nodes(3);
    let ports = [0, 1, 2].map(|node| cluster.node(node).http_port());
    let writer = move |first| write_until(&IS_DONE, ports.into_iter().cycle().skip(first), &PUTS);
    let writers = std::thread::spawn(move || block_on(join_all((0..6).map(writer))));
    let leader = cluster.wait_for_leader(Deadline::seconds(60));
    for node in (leader..leader + 3).map(|node| node % 3) {
        let before = PUTS.load(Ordering::Relaxed);
        eventually("more puts", || PUTS.load(Ordering::Relaxed) > before + 50);
        cluster.stop(node);
        cluster.start_node(node);
        cluster.wait_until_ready();
    }
    IS_DONE.store(true, Ordering::Relaxed);
    assert_eq!(writers.join().unwrap().concat(), Vec::<String>::new());
}

/// Opens an HTTP/2 connection that sends nothing on its own.
fn quiet_connection(cluster: &Cluster) -> std::net::TcpStream {
    begin_http2(
        std::net::TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).expect("the node listens"),
    )
}

fn begin_http2(mut client: std::net::TcpStream) -> std::net::TcpStream {
    client.set_read_timeout(Some(PATIENCE)).expect("a socket");
    let preface_and_settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    client.write_all(preface_and_settings).expect("a connection");
    client
}

#[test]
fn a_quiet_client_gets_pings_and_stays_connected_while_it_answers_them() {
    const PING: u8 = 6;
    let cluster = start_nodes_with(
        1,
        &["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=1h"],
    );
    let (mut client, mut pings) = (quiet_connection(&cluster), 0);
    while pings < 2 {
        let mut frame = vec![0; 9];
        client.read_exact(&mut frame).expect("a frame");
        frame.resize(9 + usize::from(frame[2]), 0);
        client.read_exact(&mut frame[9..]).expect("its payload");
        if frame[3] == PING {
            pings += 1;
            // The answer is the same frame with the flag ACK.
            frame[4] = 1;
            client.write_all(&frame).unwrap();
        }
    }
}

#[test]
fn a_client_that_does_not_answer_a_ping_loses_its_connection() {
    let cluster = start_nodes_with(
        1,
        &["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=100ms"],
    );
    let ended = quiet_connection(&cluster).read_to_end(&mut Vec::new());
    assert!(ended.is_ok(), "{ended:?}");
}

#[test]
fn a_client_that_does_not_answer_a_ping_loses_its_connection_although_its_socket_is_full() {
    let cluster = start_nodes_with(
        1,
        &["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=2s"],
    );
    let value = "v".repeat(1 << 20);
    for key in 0..12 {
        assert_eq!(cluster.set(0, &format!("k{key}"), &value).status, 200);
    }
    // The client of the puts keeps one connection, and another one asks for the metric.
    let has_two = || cluster.node(0).metric(r#"raftkv_connections{protocol="http"}"#) == Some(2.0);
    eventually("two connections", has_two);
    block_on(async {
        let tcp = TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).await;
        let handshake = h2::client::Builder::new()
            .initial_window_size(1 << 30)
            .initial_connection_window_size(1 << 30)
            .handshake::<_, bytes::Bytes>(tcp.unwrap());
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let request = ureq::http::Request::get("http://localhost/v1/kv?prefix=k").body(());
        let (response, _body) = sender.send_request(request.unwrap(), true).unwrap();
        let response = response.await.unwrap();
        assert_eq!(response.status(), 200);
        // The wait blocks the runtime, so the client hangs.
        eventually("the end of the connection", has_two);
    });
}

/// A request for the lock or election `l`.
const JOIN: &str = r#"{"name":"bA==","lease":2}"#;

#[test]
fn a_client_above_the_limit_displaces_no_idle_grpc_client_with_an_equal_share() {
    let cluster = start_nodes_with(1, &["--max-connections", "4"]);
    block_on(async {
        let mut served = Vec::new();
        while served.len() < 4 {
            let etcd = Etcd::of(&cluster, 0).await;
            let put = etcd
                .call::<Done>("KV/Put", message!(PutRequest { key: "k" }))
                .await;
            served.extend(put.ok().map(|_| etcd));
        }
        // That is longer than the time for which any idle connection is spared.
        let until = Deadline::seconds(1);
        while !until.has_passed() {
            let etcd = Etcd::of(&cluster, 0).await;
            assert!(
                etcd.call::<Done>("KV/Put", message!(PutRequest { key: "k" }))
                    .await
                    .is_err()
            );
        }
        for etcd in served {
            etcd.put("k", "v").await;
        }
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs a second loopback address")]
fn a_connection_that_gives_way_to_a_smaller_share_gets_goaway_first() {
    const GOAWAY: u8 = 7;
    let cluster = start_nodes_with(1, &["--max-connections", "4"]);
    let next_frame = |client: &mut std::net::TcpStream| {
        let mut head = [0; 9];
        client.read_exact(&mut head).ok()?;
        client.read_exact(&mut vec![0; head[2].into()]).ok()?;
        Some(head[3])
    };
    let connect = |from: u8| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket
            .bind(&SocketAddr::from(([127, 0, 0, from], 0)).into())
            .unwrap();
        let to = SocketAddr::from(([127, 0, 0, 1], cluster.node(0).http_port()));
        socket.connect(&to.into()).unwrap();
        let mut client = begin_http2(socket.into());
        assert_eq!(next_frame(&mut client), Some(4), "SETTINGS from {from}");
        client
    };
    // The harness has at most one connection, so the fourth of these addresses displaces the oldest of the first.
    let mut oldest = connect(2);
    let _others = [2, 2, 3].map(connect);
    let _newcomer = connect(4);
    let frames = Vec::from_iter(std::iter::from_fn(|| next_frame(&mut oldest)));
    assert!(frames.contains(&GOAWAY), "{frames:?}");
    assert_eq!(oldest.read(&mut [0]).ok(), Some(0), "the connection has ended");
}

fn with_held_lock() -> Cluster {
    let cluster = start_nodes(1);
    for (path, body) in [
        ("/v3/lease/grant", r#"{"ID":1,"TTL":600}"#),
        ("/v3/lease/grant", r#"{"ID":2,"TTL":600}"#),
        ("/v3/lock/lock", r#"{"name":"bA==","lease":1}"#),
    ] {
        assert_eq!(post(&cluster.url(0, path), body).status, 200);
    }
    cluster
}

#[test]
fn a_waiting_call_of_the_gateway_ends_with_its_client() {
    let cluster = with_held_lock();
    for path in ["/v3/lock/lock", "/v3beta/election/campaign"] {
        let mut client = std::net::TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).unwrap();
        let length = JOIN.len();
        write!(
            client,
            "POST {path} HTTP/1.1\r\nHost: h\r\nContent-Length: {length}\r\n\r\n{JOIN}"
        )
        .unwrap();
        eventually("the waiter has joined", || cluster.get(0, "l/2").status == 200);
        drop(client);
        eventually("the waiter has left", || cluster.get(0, "l/2").status == 404);
    }
}

#[test]
fn a_waiting_call_ends_at_its_deadline() {
    let cluster = with_held_lock();
    for (path, timeout, status) in [("/v3/lock/lock", "200m", 504), ("/v3/lease/leases", "soon", 200)] {
        let request = agent().post(cluster.url(0, path));
        assert_eq!(
            request
                .header("Grpc-Timeout", timeout)
                .send(JOIN)
                .unwrap()
                .status(),
            status
        );
    }
    eventually("a warning", || {
        cluster.node(0).output().contains("invalid Grpc-Timeout")
    });
    block_on(async {
        let mut etcd = Etcd::of(&cluster, 0).await;
        etcd.0.metadata.insert("grpc-timeout", "200000u".parse().unwrap());
        let request = LockRequest {
            name: "l".into(),
            lease: 2,
        };
        let ended = etcd.0.call::<Done>("/v3lockpb.Lock/Lock", &request).await;
        assert_eq!(ended.unwrap_err().code, Code::DeadlineExceeded);
    });
    eventually("the waiter has left", || cluster.get(0, "l/2").status == 404);
}

#[test]
fn a_burst_of_requests_waits_for_a_busy_stream() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let create = message!(WatchCreateRequest { key: "k" });
        let mut stream = etcd.watch(create.clone()).await;
        let create = message!(WatchRequest {
            create_request: create
        });
        let unknown = message!(WatchRequest {
            cancel_request: WatchCancelRequest { watch_id: 9999 }
        });
        // The handler waits for the node after each new watch.
        for (request, count) in [(&create, 500), (&unknown, 20_000), (&create, 1)] {
            (0..count).for_each(|_| stream.send(request).unwrap());
        }
        for id in 1..=501 {
            assert_eq!(next(&mut stream).await.watch_id, id);
        }
    });
}

#[test]
fn a_read_of_the_past_needs_a_majority_unless_it_is_serializable() {
    let mut cluster = start_nodes(2);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let revision = etcd.put("k", "old").await;
        let latest = Etcd::of(&cluster, 1).await.put("k", "new").await;
        let past = |serializable: bool| {
            message!(RangeRequest {
                key: "k",
                revision: revision,
                serializable: serializable
            })
        };
        assert_eq!(etcd.range(past(false)).await.header.unwrap().revision, latest);
        cluster.node_mut(1).kill9();
        assert_eq!(etcd.range(past(true)).await.kvs[0].value, "old");
        for refused in <[_; 2]>::from(tokio::join!(
            etcd.call::<Done>("KV/Range", past(false)),
            etcd.call::<Done>("KV/RangeStream", past(false)),
        )) {
            assert_eq!(refused.unwrap_err().code, Code::Unavailable);
        }
    });
}

//! One client uses up a budget of the node, and another one is still served. They differ in their addresses.

use std::net::SocketAddr;

use bytes::BytesMut;
use raftkv_etcd::Channel;
use raftkv_etcd::messages::*;
use raftkv_harness::{Cluster, PATIENCE, block_on, eventually, get};
use raftkv_protocol::{self as native, Hello, KeySpan, RequestId, Speaker};
use raftkv_server::testing::TestServer;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};

use super::memory::{expect_text, http, native_write, unread};
use super::{Etcd, filled, message, next};
use crate::{start_nodes, start_nodes_with};

/// The last byte of the source address.
const FLOODER: u8 = 1;
const QUIET: u8 = 2;

const MB: usize = 1_000_000;

async fn send(source: u8, port: u16, bytes: &[u8]) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket
        .bind(([127, 0, 0, source], 0).into())
        .expect("a loopback address");
    let target = SocketAddr::from(([127, 0, 0, 1], port));
    let mut stream = socket.connect(target).await.expect("the node listens");
    stream.write_all(bytes).await.expect("the node reads");
    stream
}

async fn etcd_from(source: u8, port: u16) -> Etcd {
    let channel = Channel::new(send(source, port, b"").await, format!("http://127.0.0.1:{port}"));
    Etcd(channel.await.expect("HTTP/2"))
}

/// A call that had waited for the memory of the flooder would have ended one of its connections.
#[track_caller]
fn assert_none_waited(cluster: &mut Cluster) {
    cluster.stop(0);
    let output = cluster.node(0).output();
    assert!(!output.contains("slow client"), "{output}");
}

#[test]
fn readers_do_not_wait_for_stalled_ones() {
    let mut cluster = start_nodes(1);
    let port = cluster.node(0).http_port();
    block_on(async {
        let (flooder, quiet) = (etcd_from(FLOODER, port).await, etcd_from(QUIET, port).await);
        flooder.fill(5, MB).await;
        flooder.put("short", vec![0; 400_000]).await;
        // These take the room and the overdraft.
        let mut stalled = Vec::new();
        for _ in 0..11 {
            stalled.push(unread(&cluster, "Range", filled()).await);
        }
        assert_eq!(
            quiet.range(message!(RangeRequest { key: "k00000" })).await.count,
            1
        );
        for request in [
            http("GET /v1/kv/k00000", ""),
            http("POST /v3/kv/range", r#"{"key":"azAwMDAw"}"#),
        ] {
            expect_text(&mut send(QUIET, port, &request).await, "200 OK").await;
        }
        assert_eq!(
            flooder.range(message!(RangeRequest { key: "short" })).await.count,
            1
        );
    });
    assert_none_waited(&mut cluster);
}

#[test]
fn writers_do_not_wait_for_the_large_requests_of_another_client() {
    let mut cluster = start_nodes(1);
    let (port, native_port) = (cluster.node(0).http_port(), cluster.node(0).native_port());
    let (large, value) = (http("POST /set", &" ".repeat(8 * MB)), "v".repeat(MB));
    block_on(async {
        // These take the room and the overdraft.
        let mut incomplete = Vec::new();
        for _ in 0..8 {
            incomplete.push(send(FLOODER, port, &large[..7_150_000]).await);
        }
        etcd_from(QUIET, port).await.put("k", value.clone()).await;
        let of_http = http("PUT /v1/kv/k", &value);
        expect_text(&mut send(QUIET, port, &of_http).await, "200 OK").await;
        let of_native = native_write(&native::Command::Put {
            key: &value.as_bytes()[..5000],
            value: value.as_bytes(),
            condition: native::Condition::Always,
            ttl_ms: None,
        });
        // The refusal of the key shows that the whole request was read.
        expect_text(&mut send(QUIET, native_port, &of_native).await, "4096").await;
    });
    assert_none_waited(&mut cluster);
}

#[test]
fn a_sorted_stream_does_not_wait_for_the_unread_ones_of_another_client() {
    let cluster = start_nodes(1);
    let sorted = || RangeRequest {
        sort_order: SortOrder::Descend as i32,
        sort_target: SortTarget::Mod as i32,
        ..filled()
    };
    block_on(async {
        let quiet = etcd_from(QUIET, cluster.node(0).http_port()).await;
        quiet.fill(30, 100_000).await;
        let mut stalled = Vec::new();
        for _ in 0..4 {
            let mut body = unread(&cluster, "RangeStream", sorted()).await;
            body.data().await.expect("a first part").unwrap();
            stalled.push(body);
        }
        let first = async {
            let stream = quiet.0.stream("/etcdserverpb.KV/RangeStream", &sorted()).await;
            stream.unwrap().next::<RangeStreamResponse>().await.unwrap()
        };
        let first = tokio::time::timeout(PATIENCE, first).await.expect("a permit");
        assert!(!first.unwrap().range_response.unwrap().kvs.is_empty());
    });
}

#[test]
fn a_client_with_all_streams_of_http_leaves_some_to_others() {
    let cluster = start_nodes_with(1, &["--max-connections", "32"]);
    let port = cluster.node(0).http_port();
    let watches = [
        http("GET /v1/watch?key=k", ""),
        http("POST /v3/watch", r#"{"create_request":{"key":"aw=="}}"#),
    ];
    block_on(async {
        let mut open = Vec::new();
        for (source, request) in [(FLOODER, &watches[0]); 24]
            .into_iter()
            .chain(watches.iter().map(|watch| (QUIET, watch)))
        {
            let mut stream = send(source, port, request).await;
            expect_text(&mut stream, "200 OK").await;
            open.push(stream);
        }
        expect_text(&mut send(FLOODER, port, &watches[0]).await, "429").await;
    });
}

#[test]
fn the_client_with_the_most_connections_loses_one_to_a_client_of_either_port() {
    let cluster = start_nodes_with(1, &["--max-connections", "8"]);
    let node = cluster.node(0);
    let mut native_watch = BytesMut::new();
    native::encode_hello(&mut native_watch, &Hello::new(Speaker::Client, None, None));
    let watch = native::Request::Watch(native::WatchRequest::new(KeySpan::one(b"k")));
    native::encode_request(&mut native_watch, RequestId(1), 0, &watch);
    block_on(async {
        let mut flood = Vec::new();
        for _ in 0..20 {
            let half_a_write = b"POST /set HTTP/1.1\r\nHost: h\r\nContent-Length: 100\r\n\r\n{";
            flood.push(send(FLOODER, node.http_port(), half_a_write).await);
            flood.push(send(FLOODER, node.native_port(), &native_watch).await);
        }
        let quiet = etcd_from(QUIET, node.http_port()).await;
        quiet.put("k", "changed").await;
        let get = native::Request::Get {
            key: "k".into(),
            consistency: native::Consistency::Linearizable,
        };
        native::encode_request(&mut native_watch, RequestId(2), 0, &get);
        expect_text(
            &mut send(QUIET, node.native_port(), &native_watch).await,
            "changed",
        )
        .await;
    });
}

fn start_with_few_watches(directory: &tempfile::TempDir) -> TestServer {
    let server = TestServer::start(&directory.path().join("data"), "--http 127.0.0.1:0", |bounds| {
        bounds.max_watches = 8
    })
    .expect("a node");
    let address = server.http_address().expect("a port");
    eventually("the node is ready", || {
        get(&format!("http://{address}/readyz")).status == 200
    });
    server
}

#[test]
fn the_client_with_the_most_watches_loses_its_newest_to_clients_of_all_protocols() {
    let directory = tempfile::tempdir().unwrap();
    let server = start_with_few_watches(&directory);
    let (port, native_port) = (
        server.http_address().unwrap().port(),
        server.native_address().port(),
    );
    let create = || message!(WatchCreateRequest { key: "k" });
    block_on(async {
        let (flooder, quiet) = (etcd_from(FLOODER, port).await, etcd_from(QUIET, port).await);
        let mut leaked = flooder.watch(create()).await;
        for id in 1..=8 {
            leaked
                .send(&message!(WatchRequest {
                    create_request: create()
                }))
                .unwrap();
            let answer = next(&mut leaked).await;
            assert_eq!((answer.created, answer.canceled), (true, id == 8));
        }
        let mut expect_loss = async |id: i64| {
            let lost = next(&mut leaked).await;
            assert_eq!((lost.watch_id, lost.created, lost.canceled), (id, false, true));
            assert!(lost.cancel_reason.contains("limit of 8 watches"), "{lost:?}");
        };
        let mut of_grpc = quiet.watch(create()).await;
        expect_loss(7).await;
        let mut of_http = send(QUIET, port, &http("GET /v1/watch?key=k", "")).await;
        expect_loss(6).await;
        let mut request = BytesMut::new();
        native::encode_hello(&mut request, &Hello::new(Speaker::Client, None, None));
        let watch = native::WatchRequest::new(KeySpan::one(b"k"));
        native::encode_request(&mut request, RequestId(1), 0, &native::Request::Watch(watch));
        let mut of_native = send(QUIET, native_port, &request).await;
        expect_loss(5).await;

        quiet.put("k", "changed").await;
        assert_eq!(next(&mut of_grpc).await.events.len(), 1);
        expect_text(&mut of_http, "changed").await;
        expect_text(&mut of_native, "changed").await;
        for _ in 0..5 {
            let kept = next(&mut leaked).await;
            assert!(kept.watch_id < 5 && kept.events.len() == 1, "{kept:?}");
        }
    });
    server.stop().unwrap();
}

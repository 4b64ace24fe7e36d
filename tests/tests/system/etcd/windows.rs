//! The flow control of HTTP/2: large requests need no further round trips, and their unread data is limited.

use bytes::{Bytes, BytesMut};
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use raftkv_etcd::messages::*;
use raftkv_harness::{Cluster, block_on};

use super::memory::{http, send};
use super::message;

/// Returns a connection that has the settings of the node.
async fn connect(cluster: &Cluster) -> SendRequest<Bytes> {
    let tcp = send(cluster.node(0).http_port(), b"").await;
    let handshake = h2::client::Builder::new()
        .max_send_buffer_size(4 << 20)
        .handshake(tcp);
    let (mut sender, connection) = handshake.await.expect("HTTP/2");
    tokio::spawn(connection);
    let (response, mut body) = begin_put(&mut sender);
    body.send_data(framed_put(0).freeze(), true)
        .expect("an open stream");
    response.await.expect("a header");
    sender
}

fn begin_put(sender: &mut SendRequest<Bytes>) -> (ResponseFuture, SendStream<Bytes>) {
    let request = ureq::http::Request::post("http://node/etcdserverpb.KV/Put")
        .header("content-type", "application/grpc");
    sender
        .send_request(request.body(()).expect("a request"), false)
        .expect("a stream")
}

fn framed_put(value_bytes: usize) -> BytesMut {
    let mut data = BytesMut::new();
    let put = message!(PutRequest {
        key: vec![b'k'; 1000],
        value: vec![0; value_bytes]
    });
    raftkv_etcd::write_frame(&mut data, &put);
    data
}

#[test]
fn a_put_of_one_mebibyte_is_sent_without_waiting_for_the_node() {
    let cluster = Cluster::start(1);
    block_on(async {
        let data = framed_put(1 << 20).freeze();
        let (response, mut body) = begin_put(&mut connect(&cluster).await);
        body.reserve_capacity(data.len());
        let granted = std::future::poll_fn(|context| body.poll_capacity(context)).await;
        assert_eq!(granted.unwrap().unwrap(), data.len());
        body.send_data(data, true).unwrap();
        assert_eq!(response.await.unwrap().headers().get("grpc-status"), None);
    });
}

#[test]
fn a_waiting_request_cannot_send_more_than_it_has_announced() {
    let cluster = Cluster::start(1);
    let stalling = http("POST /set", &" ".repeat(8_000_000));
    block_on(async {
        let mut sender = connect(&cluster).await;
        // These take the room and the overdraft.
        let mut stalled = Vec::new();
        for bytes in [8_000_000; 7].into_iter().chain([2_300_000]) {
            stalled.push(send(cluster.node(0).http_port(), &stalling[..bytes]).await);
        }
        let mut data = framed_put(1_050_000);
        data.extend_from_slice(&vec![0; 50_000]);
        let (response, mut body) = begin_put(&mut sender);
        body.send_data(data.freeze(), false).unwrap();
        let response = response.await.unwrap();
        assert_eq!(response.headers()["grpc-status"], "3");
        assert!(!cluster.node(0).output().contains("slow client"));
    });
}

#[test]
fn each_call_of_a_connection_can_have_an_empty_data_frame() {
    let cluster = crate::start_nodes(1);
    block_on(async {
        let mut sender = connect(&cluster).await;
        for _ in 0..120 {
            let (response, mut body) = begin_put(&mut sender);
            body.send_data(Bytes::new(), false).unwrap();
            body.send_data(framed_put(0).freeze(), true).unwrap();
            assert!(!response.await.unwrap().headers().contains_key("grpc-status"));
        }
    });
}

//! The etcd API where it has no counterpart to compare with: limits, faults, permissions, large data.
//! `tests/etcd` compares it with etcd, and runs real clients.

mod availability;
mod budgets;
mod capacity;
mod compaction;
mod connections;
mod deletes;
mod gateway;
mod gzip;
mod health;
mod idempotency;
mod kv;
mod leases;
mod limits;
mod memory;
mod migrate;
mod node;
mod permissions;
mod range_stream;
mod round_trips;
mod streams;
mod tools;
mod txn;
mod watch;
mod windows;

use bytes::Bytes;
use raftkv_etcd::messages::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use raftkv_etcd::{Channel, Message, Status, Streaming};
use raftkv_harness::{Cluster, Deadline, PATIENCE, eventually};
use tokio::net::TcpStream;

/// Creates a message whose other fields have their default value.
macro_rules! message {
    ($name:ident { $($field:ident: $value:expr),* $(,)? }) => {
        {
            // A test can name all fields of a short message.
            #[allow(clippy::needless_update)]
            let message = $name { $($field: $value.into(),)* ..Default::default() };
            message
        }
    };
}
use message;

const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// A client of one node.
#[derive(Clone)]
pub(crate) struct Etcd(Channel);

impl Etcd {
    pub(crate) async fn of(cluster: &Cluster, node: usize) -> Etcd {
        let tcp = TcpStream::connect(("127.0.0.1", cluster.node(node).http_port()))
            .await
            .expect("the node listens");
        tcp.set_nodelay(true).expect("a socket");
        Etcd(Channel::new(tcp, cluster.url(node, "")).await.expect("HTTP/2"))
    }

    async fn call<R: Message>(&self, method: &str, request: impl Message) -> Result<R, Status> {
        self.0.call(&format!("/etcdserverpb.{method}"), &request).await
    }

    /// Returns the revision of the put.
    async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> i64 {
        let put: PutResponse = self
            .call(
                "KV/Put",
                message!(PutRequest {
                    key: key,
                    value: value
                }),
            )
            .await
            .expect("a put");
        put.header.expect("a header").revision
    }

    async fn range(&self, request: RangeRequest) -> RangeResponse {
        self.call("KV/Range", request).await.expect("a range")
    }

    /// Writes the keys from `k00000` on.
    async fn fill(&self, keys: usize, value_bytes: usize) {
        let put = |number| {
            message!(RequestOp {
                request_put: message!(PutRequest {
                    key: format!("k{number:05}"),
                    value: vec![b'v'; value_bytes]
                })
            })
        };
        let puts: Vec<RequestOp> = (0..keys).map(put).collect();
        for puts in puts.chunks(((1 << 20) / value_bytes).min(128)) {
            let deadline = Deadline::after(PATIENCE);
            let txn = message!(TxnRequest { success: puts });
            // A node refuses writes while its flushes lag.
            while let Err(status) = self.call::<TxnResponse>("KV/Txn", txn.clone()).await {
                let is_overloaded = status.message == "etcdserver: too many requests";
                assert!(is_overloaded && !deadline.has_passed(), "{status:?}");
            }
        }
    }

    /// Opens a stream with one watch, and waits until it is created.
    async fn watch(&self, create: WatchCreateRequest) -> Streaming {
        let mut stream = self
            .0
            .stream(
                WATCH,
                &message!(WatchRequest {
                    create_request: create
                }),
            )
            .await
            .expect("a stream");
        let first = next(&mut stream).await;
        assert!(first.created && !first.canceled, "{first:?}");
        stream
    }
}

async fn next(stream: &mut Streaming) -> WatchResponse {
    stream.next().await.expect("no error").expect("a response")
}

/// The keys of [`Etcd::fill`].
fn filled() -> RangeRequest {
    message!(RangeRequest {
        key: "k",
        range_end: "l"
    })
}

fn metrics(cluster: &Cluster) -> String {
    cluster.node(0).metrics()
}

fn wait_for_metric(cluster: &Cluster, line: &str) {
    eventually(line, || metrics(cluster).lines().any(|found| found == line));
}

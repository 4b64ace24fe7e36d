//! Clients without a login. They try each read that a node can answer without a leader, also while it starts.

use std::collections::BTreeSet;
use std::thread::JoinHandle;
use std::time::Duration;

use raftkv_client::{Consistency, Error, WatchItem};
use raftkv_etcd::messages::{RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse};
use raftkv_etcd::{Code, Status};
use raftkv_protocol::ErrorCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch as latest;
use tokio::task::JoinSet;

use super::client;
use super::etcd_interface::{ALL, Port, RANGE, WATCH};
use super::etcd_watchers::spawn;
use crate::harness::{Cluster, Deadline, Node, PATIENCE, wait_for};

/// Interval of the attempts at a node that refuses them.
const REFUSED_WAIT: Duration = Duration::from_millis(200);
/// Interval of the attempts at a node that is down. It is short, so that a call arrives early in each start.
const DOWN_WAIT: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Call {
    HttpList,
    HttpWatch,
    EtcdRange,
    EtcdWatch,
    NativeList,
    NativeWatch,
}

const CALLS: [Call; 6] = [
    Call::HttpList,
    Call::HttpWatch,
    Call::EtcdRange,
    Call::EtcdWatch,
    Call::NativeList,
    Call::NativeWatch,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    /// The answer contained a key.
    Data,
    /// The node has asked for a login.
    Refusal,
}

/// Each kind of answer to each kind of call so far.
type Seen = latest::Sender<BTreeSet<(Answer, Call)>>;

/// Running clients. They end when this value is dropped.
#[derive(Debug)]
pub struct AnonymousClients {
    seen: Seen,
    /// The clients run while this receiver exists.
    latest: latest::Receiver<BTreeSet<(Answer, Call)>>,
    threads: Vec<JoinHandle<()>>,
}

impl AnonymousClients {
    /// Starts a client for each node and each kind of call.
    #[must_use]
    pub fn start(cluster: &Cluster) -> AnonymousClients {
        let (seen, latest) = latest::channel(BTreeSet::new());
        let mut clients = AnonymousClients {
            seen,
            latest,
            threads: Vec::new(),
        };
        cluster.nodes().iter().for_each(|node| clients.add(node));
        clients
    }

    /// Starts the clients of another node.
    pub fn add(&mut self, node: &Node) {
        let (seen, http, native) = (self.seen.clone(), node.http_port(), node.native_port());
        self.threads.push(spawn(async move {
            let repeat = |&call| repeat(call, http, native, seen.clone());
            let _running: JoinSet<()> = CALLS.iter().map(repeat).collect();
            seen.closed().await;
        }));
    }

    /// Checks that each kind of call was refused, and that none has ever returned a key.
    ///
    /// # Panics
    /// Panics otherwise.
    #[track_caller]
    pub fn assert_refused(self) {
        self.assert_only(Answer::Refusal);
    }

    /// Checks that each kind of call returns a key, and that none was ever refused.
    ///
    /// # Panics
    /// Panics otherwise.
    #[track_caller]
    pub fn assert_served(self) {
        self.assert_only(Answer::Data);
    }

    #[track_caller]
    fn assert_only(self, answer: Answer) {
        let expected: BTreeSet<_> = CALLS.iter().map(|&call| (answer, call)).collect();
        let seen = wait_for("an answer to each call", Deadline::after(PATIENCE), || {
            let seen = self.latest.borrow().clone();
            if seen.is_superset(&expected) {
                Ok(seen)
            } else {
                Err(format!("{seen:?}"))
            }
        });
        assert_eq!(seen, expected, "answers to clients without a login");
        drop(self.latest);
        for thread in self.threads {
            thread.join().expect("a client that only records its answers");
        }
    }
}

async fn repeat(call: Call, http: u16, native: u16, seen: Seen) {
    let port = Port {
        number: http,
        token: None,
    };
    loop {
        let answer = match call {
            Call::HttpList => ask_http(http, "/v1/kv?prefix=&limit=1&consistency=stale").await,
            Call::HttpWatch => ask_http(http, "/v1/watch?prefix=&snapshot=true").await,
            Call::EtcdRange => etcd_range(&port).await.unwrap_or_else(|status| of_etcd(&status)),
            Call::EtcdWatch => etcd_watch(&port).await.unwrap_or_else(|status| of_etcd(&status)),
            Call::NativeList => native_list(native)
                .await
                .unwrap_or_else(|error| of_native(&error)),
            Call::NativeWatch => native_watch(native)
                .await
                .unwrap_or_else(|error| of_native(&error)),
        };
        if let Some(answer) = answer {
            seen.send_if_modified(|seen| seen.insert((answer, call)));
        }
        tokio::time::sleep(answer.map_or(DOWN_WAIT, |_| REFUSED_WAIT)).await;
    }
}

/// Reads the response until it has a value. An admitted watch stays open that long.
async fn ask_http(port: u16, path: &str) -> Option<Answer> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut response = Vec::new();
    while stream.read_buf(&mut response).await.ok()? > 0 {
        if String::from_utf8_lossy(&response).contains("\"value\":") {
            return Some(Answer::Data);
        }
    }
    response.starts_with(b"HTTP/1.1 401").then_some(Answer::Refusal)
}

async fn etcd_range(port: &Port) -> Result<Option<Answer>, Status> {
    let request = RangeRequest {
        key: ALL,
        range_end: ALL,
        limit: 1,
        serializable: true,
        ..Default::default()
    };
    let response: RangeResponse = port.connect().await?.call(RANGE, &request).await?;
    Ok((response.count > 0).then_some(Answer::Data))
}

async fn etcd_watch(port: &Port) -> Result<Option<Answer>, Status> {
    let create = |start_revision| WatchRequest {
        create_request: Some(WatchCreateRequest {
            key: ALL,
            range_end: ALL,
            start_revision,
            ..Default::default()
        }),
        ..Default::default()
    };
    let mut stream = port.connect().await?.stream(WATCH, &create(1)).await?;
    while let Some(response) = stream.next::<WatchResponse>().await? {
        if !response.events.is_empty() {
            return Ok(Some(Answer::Data));
        } else if response.compact_revision > 0 {
            stream.send(&create(response.compact_revision))?;
        } else if response.canceled {
            return Ok(Some(Answer::Refusal));
        }
    }
    Ok(None)
}

fn of_etcd(status: &Status) -> Option<Answer> {
    (status.code != Code::Unavailable).then_some(Answer::Refusal)
}

async fn native_list(port: u16) -> Result<Option<Answer>, Error> {
    let client = client(&[port], PATIENCE, None);
    let keys = client.prefix("").consistency(Consistency::Stale).count().await?;
    Ok((keys > 0).then_some(Answer::Data))
}

async fn native_watch(port: u16) -> Result<Option<Answer>, Error> {
    let mut watch = client(&[port], PATIENCE, None)
        .watch_prefix("")
        .from_snapshot()
        .stream();
    while let Some(item) = watch.next().await {
        if let WatchItem::Current(_) | WatchItem::Change(_) = item? {
            return Ok(Some(Answer::Data));
        }
    }
    Ok(None)
}

fn of_native(error: &Error) -> Option<Answer> {
    matches!(error, Error::Rejected(failure) if failure.code == ErrorCode::PermissionDenied)
        .then_some(Answer::Refusal)
}

//! Fake server that speaks the native protocol and follows a script, for tests of the client.
#![allow(dead_code, reason = "shared by test binaries that each use a part of it")]

pub(crate) mod forwarder;
pub(crate) mod runtime;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftkv_client::{Client, ClientBuilder, Writes};
use raftkv_protocol::{
    Address, Answer, Availability, ClientRequest, ClusterId, Failure, FrameDecoder, HandshakeReply, Header,
    HistoryEpoch, KNOWN_FEATURES, KeyValue, Limits, Listener, Member, NodeId, NodeName, PROTOCOL_VERSIONS,
    PartKind, Proof, Record, Request, RequestId, Response, Revision, RoleName, Status, WatchEvent, WatchPart,
    decode_hello, decode_request, encode_handshake_reply, encode_response, negotiate,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::broadcast;
use tokio::task::AbortHandle;
use tokio_util::codec::Decoder;

/// Time limit of the tests: longer than any of their steps.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// Returns the builder of a client that sends only the requested operations: it opens no session.
pub(crate) fn builder() -> ClientBuilder {
    Client::builder().writes(Writes::AtMostOnce)
}

/// Returns a client for these servers that opens no session.
pub(crate) fn client_of(servers: &[&FakeServer]) -> Client {
    let endpoints = servers.iter().map(|server| server.address().to_string());
    builder().endpoints(endpoints).timeout(PATIENCE).build().unwrap()
}

/// Action of the server.
pub(crate) enum Act {
    /// Answers a request.
    Answer(RequestId, Result<Answer, Failure>),
    /// Sends these bytes, valid or not.
    Raw(Bytes),
    /// Closes the connection.
    Close,
}

/// Script that returns the reaction to each request except `Status`. Its first argument is the number of the
/// connection, from 1. A request without a reaction is never answered.
pub(crate) type Script = dyn FnMut(usize, &ClientRequest) -> Vec<Act> + Send;

/// Running fake server, which stops when dropped.
pub(crate) struct FakeServer {
    address: Address,
    shared: Arc<Shared>,
    task: AbortHandle,
}

struct Shared {
    script: Mutex<Box<Script>>,
    status: Mutex<Status>,
    features: Mutex<u64>,
    seen: Mutex<Seen>,
    /// Messages that are sent to all connections without a request.
    said: broadcast::Sender<(RequestId, Result<Answer, Failure>)>,
}

/// Numbers of events so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    /// Completed handshakes.
    pub(crate) connections: usize,
    /// Requests except `Status`.
    pub(crate) requests: usize,
    /// `Status` requests.
    pub(crate) statuses: usize,
}

impl Drop for FakeServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl FakeServer {
    /// Starts a server on a free port.
    pub(crate) async fn start(script: impl FnMut(&ClientRequest) -> Vec<Act> + Send + 'static) -> FakeServer {
        Self::start_at("127.0.0.1:0", script).await
    }

    /// Starts a server on this address.
    pub(crate) async fn start_at(
        address: &str,
        mut script: impl FnMut(&ClientRequest) -> Vec<Act> + Send + 'static,
    ) -> FakeServer {
        Self::start_with(address, move |_, request| script(request)).await
    }

    /// Starts a server on this address. The script receives the number of the connection with each request.
    pub(crate) async fn start_with(
        address: &str,
        script: impl FnMut(usize, &ClientRequest) -> Vec<Act> + Send + 'static,
    ) -> FakeServer {
        let listener = TcpListener::bind(address).await.expect("a free port");
        let address = Address::from(listener.local_addr().expect("it is bound").to_string().as_str());
        let shared = Arc::new(Shared {
            script: Mutex::new(Box::new(script)),
            status: Mutex::new(status("fake")),
            features: Mutex::new(KNOWN_FEATURES),
            seen: Mutex::default(),
            said: broadcast::channel(1024).0,
        });
        let task = tokio::spawn(accept(listener, Arc::clone(&shared))).abort_handle();
        FakeServer {
            address,
            shared,
            task,
        }
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    pub(crate) fn seen(&self) -> Seen {
        *self.shared.seen.lock().unwrap()
    }

    /// Sends an event of a watch on every connection. Clients ignore events of watches that they do not have.
    pub(crate) fn say(&self, watch: RequestId, part: Result<Answer, Failure>) {
        // An error means that there is no connection.
        drop(self.shared.said.send((watch, part)));
    }

    /// Sets the feature bits of later handshakes.
    #[allow(dead_code, reason = "only the unit tests of the library call it")]
    pub(crate) fn set_features(&self, features: u64) {
        *self.shared.features.lock().unwrap() = features;
    }

    /// Changes the answer to `Status`.
    pub(crate) fn set_status(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.shared.status.lock().unwrap());
    }
}

/// Returns the status of a cluster member that knows no leader.
pub(crate) fn status(name: &str) -> Status {
    Status {
        name: NodeName::from(name),
        role: RoleName::Follower,
        leader: None,
        term: 1,
        commit_index: 4,
        applied_index: 4,
        revision: Revision(3),
        cluster: Some(ClusterId(7)),
        version: "0.1.0".to_owned(),
        members: Vec::new(),
        ready: true,
        not_ready_because: None,
    }
}

pub(crate) fn member(name: &str, address: &Address) -> Member {
    Member {
        name: NodeName::from(name),
        identity: NodeId(1),
        address: address.clone(),
        http: None,
        voter: true,
    }
}

/// Returns the answer to a put.
pub(crate) fn put_at(revision: u64) -> Result<Answer, Failure> {
    Ok(Answer::Put {
        revision: Revision(revision),
    })
}

/// Encodes a frame with its header.
pub(crate) fn answer_frame(id: RequestId, outcome: Result<Answer, Failure>) -> BytesMut {
    let header = Header {
        cluster: Some(ClusterId(7)),
        node: NodeId(1),
        term: 1,
        revision: Revision(3),
        epoch: HistoryEpoch(1),
    };
    let mut out = BytesMut::new();
    encode_response(&mut out, id, &Response { header, outcome });
    out
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    // The task owns the connections, so stopping the server closes them.
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.expect("accepting on loopback works");
        connections.spawn(serve(stream, Arc::clone(&shared)));
    }
}

async fn next_frame(
    stream: &mut TcpStream,
    decoder: &mut FrameDecoder,
    buffer: &mut BytesMut,
) -> Option<Bytes> {
    loop {
        if let Some(body) = decoder.decode(buffer).expect("the client sends valid frames") {
            return Some(body);
        }
        if stream.read_buf(buffer).await.ok()? == 0 {
            return None;
        }
    }
}

async fn serve(mut stream: TcpStream, shared: Arc<Shared>) -> Option<()> {
    let limits = Limits::default();
    let (mut decoder, mut buffer) = (
        FrameDecoder::awaiting_handshake(limits.request_bytes),
        BytesMut::new(),
    );
    let hello = decode_hello(&next_frame(&mut stream, &mut decoder, &mut buffer).await?).expect("a hello");
    let listener = Listener {
        versions: PROTOCOL_VERSIONS,
        features: *shared.features.lock().unwrap(),
        cluster: Some(ClusterId(7)),
        node: NodeId(1),
        epoch: HistoryEpoch(1),
        limits,
        availability: Availability::Serving,
        proof: Proof::NotAsked,
    };
    let mut reply = BytesMut::new();
    encode_handshake_reply(&mut reply, &HandshakeReply::from(negotiate(&hello, &listener)));
    stream.write_all(&reply).await.ok()?;
    let connection = {
        let mut seen = shared.seen.lock().unwrap();
        seen.connections += 1;
        seen.connections
    };
    let mut said = shared.said.subscribe();
    loop {
        let body = tokio::select! {
            body = next_frame(&mut stream, &mut decoder, &mut buffer) => body?,
            said = said.recv() => {
                let (watch, part) = said.expect("no connection lags by a thousand parts");
                stream.write_all(&answer_frame(watch, part)).await.ok()?;
                continue;
            }
        };
        let request = decode_request(body, &limits).expect("a request");
        for act in shared.react(connection, &request) {
            match act {
                Act::Answer(id, outcome) => stream.write_all(&answer_frame(id, outcome)).await.ok()?,
                Act::Raw(bytes) => stream.write_all(&bytes).await.ok()?,
                Act::Close => return None,
            }
        }
    }
}

impl Shared {
    fn react(&self, connection: usize, request: &ClientRequest) -> Vec<Act> {
        if let Ok(Request::Status) = request.request {
            self.seen.lock().unwrap().statuses += 1;
            let status = self.status.lock().unwrap().clone();
            return vec![Act::Answer(request.id, Ok(Answer::Status(Box::new(status))))];
        }
        self.seen.lock().unwrap().requests += 1;
        (self.script.lock().unwrap())(connection, request)
    }
}

/// Returns a watch event with one change.
pub(crate) fn change(key: &'static str, revision: u64) -> Result<Answer, Failure> {
    let record = Record {
        value: Bytes::from_static(b"value"),
        create_revision: Revision(revision),
        mod_revision: Revision(revision),
        version: 1,
        lease: None,
    };
    let kv = KeyValue {
        key: Bytes::from_static(key.as_bytes()),
        record,
    };
    part(revision, vec![WatchEvent::Put { kv, previous: None }])
}

/// Returns a watch event that reports progress.
pub(crate) fn progress(through: u64) -> Result<Answer, Failure> {
    part(through, Vec::new())
}

fn part(through: u64, events: Vec<WatchEvent>) -> Result<Answer, Failure> {
    let kind = match events.is_empty() {
        true => PartKind::Progress,
        false => PartKind::Changes,
    };
    Ok(Answer::Watch(WatchPart {
        kind,
        through: Revision(through),
        events,
    }))
}

//! The native port: its answers to valid requests, and to invalid input.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Stdio;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftkv_harness::{Cluster, Kvctl, Node, NodeFlags, PATIENCE, PortBlock, Printed, eventually};
use raftkv_protocol::{
    Answer, BASE_FEATURES, CheckedCommand, ClusterId, Command, Condition, Consistency, ErrorCode,
    FrameDecoder, HandshakeReply, Hello, HistoryEpoch, Limits, MAGIC, NodeId, RejectionCode, Request,
    RequestId, Response, Speaker, Welcome, decode_handshake_reply, decode_response, encode_handshake_reply,
    encode_hello, encode_request, write_frame,
};
use raftkv_server::testing::TestServer;
use tokio_util::codec::Decoder;

use crate::start_nodes;

/// A blocking connection.
pub(crate) struct Connection {
    stream: TcpStream,
    received: BytesMut,
    decoder: FrameDecoder,
}

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> Connection {
        let stream = TcpStream::connect(address).expect("connects");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
        Connection {
            stream,
            received: BytesMut::new(),
            decoder: FrameDecoder::new(64 << 20),
        }
    }

    fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("sent");
    }

    fn frame(&mut self) -> Bytes {
        loop {
            if let Some(frame) = self.decoder.decode(&mut self.received).expect("frames") {
                return frame;
            }
            let mut piece = [0; 65_536];
            let count = self.stream.read(&mut piece).expect("an answer in time");
            assert!(count > 0, "the connection was closed instead of an answer");
            self.received.extend_from_slice(&piece[..count]);
        }
    }

    pub(crate) fn greet(&mut self, hello: &Hello) -> HandshakeReply {
        let mut out = BytesMut::new();
        encode_hello(&mut out, hello);
        self.send(&out);
        decode_handshake_reply(&self.frame()).expect("a reply")
    }

    pub(crate) fn welcome(&mut self, speaker: Speaker) -> Welcome {
        match self.greet(&Hello::new(speaker, None, None)) {
            HandshakeReply::Welcome(welcome) => welcome,
            HandshakeReply::Rejection(rejection) => panic!("{rejection}"),
        }
    }

    pub(crate) fn ask(&mut self, id: u64, request: &Request) {
        self.ask_within(id, request, 5000);
    }

    pub(crate) fn ask_within(&mut self, id: u64, request: &Request, timeout_ms: u32) {
        let mut out = BytesMut::new();
        encode_request(&mut out, RequestId(id), timeout_ms, request);
        self.send(&out);
    }

    pub(crate) fn response(&mut self, welcome: &Welcome) -> (u64, Response) {
        let (id, response) = decode_response(self.frame(), &welcome.into()).expect("an answer");
        (id.0, response)
    }

    /// Waits for the end of the connection and returns the data before it.
    pub(crate) fn wait_closed(&mut self) -> Vec<u8> {
        let mut rest = Vec::new();
        match self.stream.read_to_end(&mut rest) {
            Ok(_) => {}
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "{error}"),
        }
        rest
    }
}

pub(crate) fn put(key: &str, value: &[u8]) -> Request {
    let command = Command::Put {
        key: key.as_bytes(),
        value,
        condition: Condition::Always,
        ttl_ms: None,
    };
    Request::Write(CheckedCommand::new(&command, &Limits::default()).expect("within limits"))
}

fn get(key: &str) -> Request {
    Request::Get {
        key: Bytes::copy_from_slice(key.as_bytes()),
        consistency: Consistency::Linearizable,
    }
}

fn hello() -> Vec<u8> {
    let mut bytes = BytesMut::new();
    encode_hello(&mut bytes, &Hello::new(Speaker::Client, None, None));
    bytes.to_vec()
}

fn serving() -> (Cluster, SocketAddr) {
    let cluster = start_nodes(1);
    let address = SocketAddr::from(([127, 0, 0, 1], cluster.node(0).native_port()));
    (cluster, address)
}

#[test]
fn a_client_that_closes_its_direction_gets_its_pending_answers() {
    let (_cluster, address) = serving();
    let mut connection = Connection::open(address);
    let welcome = connection.welcome(Speaker::Client);
    connection.ask(1, &put("last", b"words"));
    connection.stream.shutdown(Shutdown::Write).expect("it is open");
    assert!(connection.response(&welcome).1.outcome.is_ok());
    assert_eq!(connection.wait_closed(), b"");
}

fn assert_serves(address: SocketAddr) {
    let mut connection = Connection::open(address);
    let welcome = connection.welcome(Speaker::Client);
    connection.ask(1, &put("still", b"here"));
    assert!(connection.response(&welcome).1.outcome.is_ok());
}

#[test]
fn many_requests_are_under_way_on_one_connection() {
    let (_cluster, address) = serving();
    let mut connection = Connection::open(address);
    let welcome = connection.welcome(Speaker::Client);
    assert!(welcome.cluster.is_some());
    for id in 0..1000 {
        connection.ask(id, &put(&format!("k{id}"), b"v"));
    }
    let mut answered: Vec<u64> = (0..1000).map(|_| connection.response(&welcome).0).collect();
    answered.sort_unstable();
    assert_eq!(answered, (0..1000).collect::<Vec<_>>());
}

#[test]
fn a_client_that_does_not_read_holds_only_itself_up() {
    let (_cluster, address) = serving();
    let mut greedy = Connection::open(address);
    let welcome = greedy.welcome(Speaker::Client);
    greedy.ask(0, &put("big", &vec![7; 1 << 20]));
    assert!(greedy.response(&welcome).1.outcome.is_ok());
    // Requests 500 MiB of answers before it reads the first one.
    for id in 1..=500 {
        greedy.ask(id, &get("big"));
    }
    assert_serves(address);
    for _ in 1..=500 {
        match greedy.response(&welcome).1.outcome {
            Ok(Answer::Found(record)) => assert_eq!(record.value.len(), 1 << 20),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_request_over_a_limit_is_answered_and_the_connection_goes_on() {
    let (_cluster, address) = serving();
    let mut connection = Connection::open(address);
    let welcome = connection.welcome(Speaker::Client);
    connection.ask(1, &get(""));
    connection.ask(2, &get(&"k".repeat(5000)));
    connection.ask(3, &get("absent"));
    let mut outcomes: Vec<_> = (0..3).map(|_| connection.response(&welcome)).collect();
    outcomes.sort_by_key(|(id, _)| *id);
    let code = |k: usize| outcomes[k].1.outcome.as_ref().expect_err("refused").code;
    assert_eq!(code(0), ErrorCode::BadRequest);
    assert_eq!(code(1), ErrorCode::TooLarge);
    assert_eq!(outcomes[2].1.outcome, Ok(Answer::NotFound));
}

#[test]
fn another_cluster_is_refused_with_the_reason() {
    let (_cluster, address) = serving();
    let mut connection = Connection::open(address);
    match connection.greet(&Hello::new(Speaker::Client, Some(ClusterId(1)), None)) {
        HandshakeReply::Rejection(rejection) => assert_eq!(rejection.code, RejectionCode::WrongCluster),
        HandshakeReply::Welcome(_) => panic!("welcomed"),
    }
    connection.wait_closed();
}

#[test]
fn nonsense_closes_the_connection_and_the_server_serves_on() {
    let (_cluster, address) = serving();
    let mut pieces: Vec<Vec<u8>> = vec![
        b"\x16\x03\x01\x02\x00\x01".into(),
        b"SSH-2.0-x\r\n".into(),
        b"GET /status HTTP/1.1\r\nHost: here\r\n\r\n".into(),
    ];
    let mut rng = fastrand::Rng::with_seed(1);
    let garbage = |length| (0..length).map(|_| rng.u8(..)).collect();
    pieces.extend([1, 7, 8, 64, 4096, 100_000].map(garbage));
    // Lengths of the first frame that are not allowed.
    let announced = |length: u32| [&length.to_le_bytes()[..], &[0; 4], &MAGIC].concat();
    pieces.extend([u32::MAX, 1 << 30, 0].map(announced));
    let mut damaged = hello();
    *damaged.last_mut().expect("not empty") ^= 1;
    pieces.push(damaged);
    for piece in pieces {
        let mut connection = Connection::open(address);
        // The server may close the connection during the write.
        let _ = connection.stream.write_all(&piece);
        let _ = connection.stream.shutdown(Shutdown::Write);
        connection.wait_closed();
    }
    assert_serves(address);
}

#[test]
fn nonsense_after_the_handshake_closes_the_connection_too() {
    let (_cluster, address) = serving();
    for speaker in [Speaker::Client, Speaker::Forwarder] {
        let mut connection = Connection::open(address);
        connection.welcome(speaker);
        let mut frame = BytesMut::new();
        write_frame(&mut frame, |body| {
            body.extend_from_slice(b"\xff\xff\xff no request")
        });
        connection.send(&frame);
        connection.wait_closed();
        let mut connection = Connection::open(address);
        connection.welcome(speaker);
        connection.send(&[&u32::MAX.to_le_bytes()[..], &[0; 4]].concat());
        connection.wait_closed();
    }
    assert_serves(address);
}

#[test]
fn half_a_frame_costs_nobody_else_anything() {
    let (_cluster, address) = serving();
    let hello = hello();
    for length in 0..hello.len() {
        Connection::open(address).send(&hello[..length]);
    }
    let mut connection = Connection::open(address);
    let welcome = connection.welcome(Speaker::Client);
    let mut frame = BytesMut::new();
    encode_request(&mut frame, RequestId(1), 5000, &put("k", b"v"));
    let (first, second) = frame.split_at(frame.len() / 2);
    connection.send(first);
    assert_serves(address);
    connection.send(second);
    assert!(connection.response(&welcome).1.outcome.is_ok());
    connection.send(first);
    connection.stream.shutdown(Shutdown::Write).expect("half closed");
    connection.wait_closed();
}

#[test]
fn a_handshake_one_byte_a_second_is_given_up() {
    let (cluster, address) = serving();
    let mut slow = Connection::open(address);
    let mut slow_http = TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).expect("connects");
    let mut closed = false;
    for byte in hello().iter().take(15) {
        let _ = slow_http.write_all(b"G");
        // The delay is the subject of this test; it does not wait for a condition.
        std::thread::sleep(Duration::from_secs(1));
        if slow.stream.write_all(&[*byte]).is_err() {
            closed = true;
            break;
        }
        assert_serves(address);
    }
    assert!(closed, "the connection was still open after 15 s");
}

#[test]
fn hundreds_of_silent_connections_hinder_nobody() {
    let (_cluster, address) = serving();
    let silent: Vec<Connection> = (0..300).map(|_| Connection::open(address)).collect();
    assert_serves(address);
    drop(silent);
    assert_serves(address);
}

#[test]
fn http_on_the_native_port_learns_where_to_go() {
    let (cluster, address) = serving();
    let answer = raftkv_harness::get(&format!("http://{address}/status"));
    assert_eq!(answer.status, 400);
    let http = format!("127.0.0.1:{}", cluster.node(0).http_port());
    assert!(
        answer.body["error"]
            .as_str()
            .is_some_and(|error| error.contains(&http)),
        "{answer:?}"
    );
}

/// The features of a release before 0.8.0, which lack at least one of the present ones.
const OLD_FEATURES: u64 = BASE_FEATURES & (BASE_FEATURES - 1);

const UPGRADE_ADVICE: &str = "stop all nodes";

#[test]
fn a_node_of_an_older_release_is_refused_with_advice_in_the_log() {
    let cluster = start_nodes(1);
    let reply_to = |speaker, node| {
        let hello = Hello {
            features: OLD_FEATURES,
            ..Hello::new(speaker, None, node)
        };
        Connection::open(SocketAddr::from(([127, 0, 0, 1], cluster.node(0).native_port()))).greet(&hello)
    };
    for speaker in [Speaker::Peer, Speaker::Forwarder] {
        let reply = reply_to(speaker, Some(NodeId(7)));
        assert!(
            matches!(&reply, HandshakeReply::Rejection(rejection) if rejection.message.contains(UPGRADE_ADVICE)),
            "{speaker:?}: {reply:?}"
        );
    }
    eventually("the advice", || cluster.node(0).output().contains(UPGRADE_ADVICE));
    // A node of 0.8.0 asks for a single feature without naming itself, to learn whether logins expire.
    for speaker in [Speaker::Client, Speaker::Forwarder] {
        let reply = reply_to(speaker, None);
        assert!(
            matches!(reply, HandshakeReply::Welcome(_)),
            "{speaker:?}: {reply:?}"
        );
    }
}

#[test]
fn a_node_or_client_that_reaches_an_older_release_gives_the_advice() {
    let (directory, ports) = (tempfile::tempdir().unwrap(), PortBlock::take().unwrap());
    let old = TcpListener::bind("127.0.0.1:0").unwrap();
    let (native_port, http_port, join) = (ports.port(0), ports.port(1), old.local_addr().unwrap());
    let line = format!("--id n2 --listen 127.0.0.1:{native_port} --join {join} --data-dir node");
    let flags = NodeFlags {
        name: "n2".to_owned(),
        arguments: line.split(' ').map(str::to_owned).collect(),
        http_port,
        native_port,
    };
    let mut node = Node::new(flags, directory.path());
    node.start();
    let welcome = HandshakeReply::Welcome(Welcome {
        version: 1,
        features: OLD_FEATURES,
        cluster: Some(ClusterId(1)),
        node: NodeId(7),
        epoch: HistoryEpoch(1),
        limits: Limits::default(),
    });
    let (mut reply, mut connections) = (BytesMut::new(), Vec::new());
    encode_handshake_reply(&mut reply, &welcome);
    old.set_nonblocking(true).unwrap();
    let mut welcome_one = || {
        if let Ok((mut stream, _)) = old.accept() {
            stream.write_all(&reply).unwrap();
            connections.push(stream);
        }
    };
    eventually("the advice", || {
        welcome_one();
        node.output().contains(UPGRADE_ADVICE)
    });

    let mut kvctl = Kvctl::new(&[join.port()])
        .command(&["get", "k", "--timeout=1h"])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    eventually("that kvctl gives up before its time-out", || {
        welcome_one();
        kvctl.try_wait().unwrap().is_some()
    });
    let printed = Printed::from(kvctl.wait_with_output().unwrap());
    assert!(printed.stderr.contains(UPGRADE_ADVICE), "{printed:?}");
}

#[test]
fn clients_over_the_limit_are_refused_and_other_nodes_still_get_through() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let server = TestServer::start(&dir.path().join("node1"), "", |bounds| bounds.max_connections = 1)
        .expect("starts");
    let open = |speaker| {
        let mut connection = Connection::open(server.native_address());
        let reply = connection.greet(&Hello::new(speaker, None, Some(NodeId(7))));
        (connection, reply)
    };
    let (_first, reply) = open(Speaker::Client);
    assert!(matches!(reply, HandshakeReply::Welcome(_)), "{reply:?}");
    let (_second, reply) = open(Speaker::Client);
    match reply {
        HandshakeReply::Rejection(rejection) => {
            assert_eq!(rejection.code, RejectionCode::TooManyConnections);
        }
        HandshakeReply::Welcome(_) => panic!("one client too many was welcomed"),
    }
    for speaker in [Speaker::Peer, Speaker::Forwarder] {
        let (_node, reply) = open(speaker);
        assert!(
            matches!(reply, HandshakeReply::Welcome(_)),
            "{speaker:?}: {reply:?}"
        );
    }
    server.stop().expect("stops");
}

#[test]
fn a_large_put_that_waits_for_memory_is_refused_in_time_and_its_connection_continues() {
    let cluster = start_nodes(1);
    let open = || {
        let mut connection = Connection::open(([127, 0, 0, 1], cluster.node(0).native_port()).into());
        let welcome = connection.welcome(Speaker::Client);
        (connection, welcome)
    };
    let mut large = BytesMut::new();
    encode_request(&mut large, RequestId(1), 1000, &put("k", &vec![7; 1_000_000]));
    // Each of these holds memory, until the node closes it as too slow.
    let mut unfinished = Vec::new();
    let (mut connection, welcome) = open();
    raftkv_harness::eventually("a refusal", || {
        for _ in 0..20 {
            let (mut other, _) = open();
            other
                .stream
                .set_write_timeout(Some(Duration::from_millis(10)))
                .expect("a socket");
            let _ = other.stream.write_all(&large[..900_000]);
            unfinished.push(other);
        }
        connection.send(&large);
        let (id, response) = connection.response(&welcome);
        id == 1
            && response
                .outcome
                .is_err_and(|failure| failure.message.contains("too many large requests"))
    });
    connection.ask(2, &get("other"));
    let (id, response) = connection.response(&welcome);
    assert!(id == 2 && response.outcome.is_ok(), "{response:?}");
}

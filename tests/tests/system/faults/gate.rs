//! What the connections of clients see of a node that cannot serve. `tests/sick-node` has the matrix with real clients.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use raftkv_etcd::messages::{PutRequest, PutResponse, RangeRequest, RangeResponse};
use raftkv_etcd::{Channel, Code};
use raftkv_harness::{
    Binaries, Cluster, Deadline, HttpClient, Kvctl, Links, PATIENCE, block_on, eventually, ok, post, recover,
};
use raftkv_protocol::{Consistency, ErrorCode, Request, Speaker, Welcome};
use raftkv_tests::outages::{Program, Victim};
use raftkv_tests::sick_node::{Fault, Patient};

use crate::protocols::native_input::Connection;
use crate::{start_nodes, start_nodes_with};

// Types of HTTP/2 frames.
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).expect("the node listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
    stream
}

/// A connection that answers no ping, so that it outlasts a GOAWAY.
struct Http2(TcpStream);

impl Http2 {
    /// Sends the client's part of the handshake.
    fn greet(port: u16) -> Http2 {
        let mut client = Http2(connect(port));
        let preface_and_settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
        client.0.write_all(preface_and_settings).expect("a connection");
        client
    }

    /// Returns `None` if the node closes the connection without an answer.
    fn open(port: u16) -> Option<Http2> {
        let mut client = Http2::greet(port);
        client.frame(SETTINGS).map(|_| client)
    }

    /// Waits for a frame of this type, and returns its payload.
    fn frame(&mut self, kind: u8) -> Option<Vec<u8>> {
        loop {
            let mut head = [0; 9];
            self.0.read_exact(&mut head).ok()?;
            let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
            self.0.read_exact(&mut payload).ok()?;
            if head[3] == kind {
                return Some(payload);
            }
        }
    }

    /// Sends a gRPC call, and returns the error code with which the node resets it.
    fn reset_of_a_call(&mut self) -> Option<Vec<u8>> {
        // POST, http, the path /, a host, and the content type.
        let fields = b"\x83\x86\x84\x01\x01h\x0f\x10\x10application/grpc";
        let head = [0, 0, fields.len() as u8, 1, 5, 0, 0, 0, 1];
        self.0
            .write_all(&[&head[..], fields].concat())
            .expect("a connection");
        self.frame(RST_STREAM)
    }
}

/// Sends a request of HTTP/1 with a short answer, and returns the head of that.
fn head_of(stream: &mut TcpStream, path: &str) -> String {
    write!(stream, "HEAD {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("a connection");
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("an answer");
        head.extend(byte);
    }
    String::from_utf8(head).expect("text")
}

struct Native(Connection, Welcome);

impl Native {
    fn open(port: u16) -> Native {
        let mut connection = Connection::open(SocketAddr::from(([127, 0, 0, 1], port)));
        let welcome = connection.welcome(Speaker::Client);
        Native(connection, welcome)
    }

    fn failure_of_a_read(&mut self, consistency: Consistency) -> Option<ErrorCode> {
        let key = "k".into();
        self.0.ask(1, &Request::Get { key, consistency });
        self.0
            .response(&self.1)
            .1
            .outcome
            .err()
            .map(|failure| failure.code)
    }
}

/// A connection of each protocol, which the node has served.
struct Clients(Http2, TcpStream, Native);

impl Clients {
    fn open(http: u16, native: u16) -> Clients {
        let mut http1 = connect(http);
        assert!(!head_of(&mut http1, "/healthz").contains("Connection: close"));
        let mut native = Native::open(native);
        assert_eq!(native.failure_of_a_read(Consistency::Stale), None);
        Clients(Http2::open(http).expect("the node serves"), http1, native)
    }

    fn assert_sent_away(&mut self) {
        let Clients(_, http1, native) = self;
        assert_eq!(http1.read(&mut [0]).ok(), Some(0), "HTTP/1 is closed");
        let refusal = native.failure_of_a_read(Consistency::Linearizable);
        assert!(
            matches!(refusal, Some(ErrorCode::NoLeader | ErrorCode::NotServing)),
            "{refusal:?}"
        );
        native.0.wait_closed();
    }
}

fn admit(fault: Fault) -> Patient {
    let server = Program::Raftkv(Binaries::get().server.clone());
    Patient::admit(server, (fault, Victim::Follower), &std::env::temp_dir())
}

/// Returns the node, after it has sent its clients away and closed the connections of new ones.
fn assert_gate_closes(fault: Fault) -> Patient {
    let mut patient = admit(fault);
    let (http, native) = patient.ports();
    let mut clients = Clients::open(http[0], native[0]);
    patient.fall_sick();
    assert_keeps_out(&mut clients, &patient);
    assert!(Http2::open(http[0]).is_none(), "gRPC gets no connection");
    patient
}

fn assert_keeps_out(clients: &mut Clients, patient: &Patient) {
    let (http, native) = patient.ports();
    assert!(clients.0.frame(GOAWAY).is_some(), "HTTP/2 gets GOAWAY");
    clients.assert_sent_away();
    assert_eq!(
        clients.0.reset_of_a_call(),
        Some(vec![0, 0, 0, 7]),
        "REFUSED_STREAM"
    );

    let refusal = head_of(&mut connect(http[0]), "/get?key=k");
    assert!(
        refusal.contains(" 503 ") && refusal.contains("Connection: close"),
        "{refusal}"
    );
    assert!(head_of(&mut connect(http[0]), "/metrics").contains(" 200 "));
    let url = format!("http://127.0.0.1:{}", http[0]);
    ok(Kvctl::new(&native[..1]).run(&["status"]));
    let mut by_url = std::process::Command::new(&Binaries::get().kvctl);
    ok(by_url
        .args(["status", "--endpoints", &url])
        .output()
        .expect("kvctl runs")
        .into());
}

#[test]
fn a_damaged_node_sends_its_clients_away_until_it_is_repaired() {
    let patient = assert_gate_closes(Fault::Damaged);
    patient.resume_disk();
    let (http, _) = patient.ports();
    eventually("gRPC gets a connection", || Http2::open(http[0]).is_some());
}

#[test]
fn a_diverged_node_sends_its_clients_away() {
    assert_gate_closes(Fault::Diverged);
}

#[test]
fn a_removed_node_sends_its_clients_away() {
    assert_gate_closes(Fault::Fenced);
}

#[test]
fn a_node_whose_disk_hangs_serves_until_it_misses_entries_and_then_only_stale_reads() {
    let mut patient = admit(Fault::HangingDisk);
    let (http, native) = patient.ports();
    let mut clients = Clients::open(http[0], native[0]);
    patient.fall_sick();
    block_on(async {
        // Its log has been stuck for 5 s now.
        let (channel, until) = (grpc(http[0]).await, Deadline::seconds(2));
        while !until.has_passed() {
            put(&channel).await.expect("the node serves");
            assert_eq!(clients.2.failure_of_a_read(Consistency::Linearizable), None);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });

    // The leader sends at most 16 MiB that the node has not acknowledged.
    let (healthy, value) = (HttpClient::new(http[1], PATIENCE), "v".repeat(1 << 20));
    for _ in 0..20 {
        eventually("a write", || {
            healthy
                .set("large", &value)
                .is_ok_and(|reply| reply.status == 200)
        });
    }
    assert_keeps_out(&mut clients, &patient);
    let mut waiting = Http2::greet(http[0]);
    assert_eq!(
        Native::open(native[0]).failure_of_a_read(Consistency::Stale),
        None
    );
    let stale = HttpClient::new(http[0], PATIENCE).get_path("/get?key=k&consistency=stale");
    assert_eq!(stale.unwrap().status, 200);
    // The client has not had to connect again, so it is back at once.
    patient.resume_disk();
    assert!(waiting.frame(SETTINGS).is_some());
}

async fn grpc(port: u16) -> Channel {
    let tcp = tokio::net::TcpStream::connect(("127.0.0.1", port)).await;
    let channel = Channel::new(tcp.expect("the node listens"), "http://node".into());
    channel.await.expect("HTTP/2")
}

async fn put(channel: &Channel) -> Result<PutResponse, Code> {
    let request = PutRequest {
        key: "k".into(),
        ..PutRequest::default()
    };
    let put = channel.call("/etcdserverpb.KV/Put", &request).await;
    put.map_err(|status| status.code)
}

#[test]
fn a_node_without_a_quorum_sends_its_clients_away_once_and_then_serves_stale_reads() {
    let mut cluster = start_nodes(2);
    assert_eq!(cluster.set(0, "k", "v").status, 200);
    let (http, native) = (cluster.node(0).http_port(), cluster.node(0).native_port());
    let mut clients = Clients::open(http, native);
    cluster.node_mut(1).kill9();
    clients.assert_sent_away();

    let Clients(_, mut http1, mut native) = Clients::open(http, native);
    let stale = RangeRequest {
        key: "k".into(),
        serializable: true,
        ..RangeRequest::default()
    };
    block_on(async {
        // That is longer than any connection stays after it was sent away.
        let (reader, until) = (grpc(http).await, Deadline::seconds(1));
        let mut channel = reader.clone();
        channel.metadata.insert("grpc-timeout", "100m".parse().unwrap());
        while !until.has_passed() {
            assert_eq!(put(&channel).await.err(), Some(Code::DeadlineExceeded));
            let read: RangeResponse = reader.call("/etcdserverpb.KV/Range", &stale).await.unwrap();
            assert_eq!(read.kvs[0].value, "v");
            assert!(head_of(&mut http1, "/get?key=k").contains(" 503 "));
            assert_eq!(
                native.failure_of_a_read(Consistency::Linearizable),
                Some(ErrorCode::NoLeader)
            );
        }
    });
}

/// Starts the node, and returns as soon as its port accepts connections.
fn start_until_it_listens(cluster: &mut Cluster) {
    cluster.start_all();
    let address = ("127.0.0.1", cluster.node(0).http_port());
    eventually("the port is open", || TcpStream::connect(address).is_ok());
}

#[test]
fn the_first_write_after_a_first_start_waits_for_the_cluster() {
    for (path, body) in [
        ("/v3/kv/put", r#"{"key":"aw=="}"#),
        ("/set", r#"{"key":"k","value":"v"}"#),
    ] {
        let mut cluster = Cluster::prepare_with(1, Links::Direct, &["--log-segment-mib", "1"]);
        start_until_it_listens(&mut cluster);
        let reply = post(&cluster.url(0, path), body);
        assert_eq!(reply.status, 200, "{path}: {}", reply.body);
    }
}

#[test]
fn the_first_write_after_a_recovery_waits_for_the_cluster() {
    let mut cluster = start_nodes(1);
    cluster.stop(0);
    ok(recover(&cluster.data_directory(0), &["--new-cluster"]));
    start_until_it_listens(&mut cluster);
    let kvctl = cluster.kvctl().start(&["set", "k", "v"]);
    assert!(block_on(async { put(&grpc(cluster.node(0).http_port()).await).await }).is_ok());
    ok(kvctl.wait(Deadline::after(PATIENCE)));
}

#[test]
fn an_interrupted_change_of_the_members_advises_to_list_them() {
    // The leader outlasts the pause of its follower.
    let cluster = start_nodes_with(2, &["--election-timeout-ms", "5000"]);
    let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
    let (kvctl, other) = (cluster.node(leader).kvctl(), cluster.node(1 - leader));
    other.pause();
    let printed = kvctl.run(&["member", "remove", other.name(), "--force", "--timeout", "1s"]);
    let said = format!("{printed:?}");
    assert_eq!(printed.code, Some(5), "{said}");
    assert!(
        said.contains("kvctl member list") && !said.contains("the key"),
        "{said}"
    );
}

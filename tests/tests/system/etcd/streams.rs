//! Streams of requests in the gateway: open bodies and WebSockets.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use raftkv_harness::{Cluster, PATIENCE, post};
use raftkv_tls::token::TokenHash;
use serde_json::Value;

use super::wait_for_metric;
use crate::{start_nodes, start_nodes_with};

const WATCH_K: &str = r#"{"create_request":{"key":"aw=="}}"#;
const RENEW_7: &str = r#"{"ID":7}"#;

/// The opening handshake with the example of RFC 6455.
pub(super) const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                                  Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";

const TEXT: u8 = 0x81;
const CLOSE: u8 = 0x88;

/// A WebSocket frame of a client, with a mask of zeros.
pub(super) fn frame(first_byte: u8, payload: &[u8]) -> Vec<u8> {
    let length = match payload.len() {
        length @ ..126 => vec![0x80 | length as u8],
        length @ ..65_536 => [&[0xfe][..], &(length as u16).to_be_bytes()].concat(),
        length => [&[0xff][..], &(length as u64).to_be_bytes()].concat(),
    };
    [&[first_byte], &length[..], &[0; 4], payload].concat()
}

struct Peer(BufReader<TcpStream>);

impl Peer {
    fn ask(cluster: &Cluster, target: &str, fields: &str) -> Peer {
        let tcp = TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).expect("the node listens");
        tcp.set_read_timeout(Some(PATIENCE)).expect("a socket");
        let mut peer = Peer(BufReader::new(tcp));
        peer.write(format!("{target} HTTP/1.1\r\nHost: kv\r\n{fields}\r\n"));
        peer
    }

    fn chunked(cluster: &Cluster, path: &str, fields: &str) -> Peer {
        let fields = format!("Transfer-Encoding: chunked\r\n{fields}");
        Peer::ask(cluster, &format!("POST {path}"), &fields)
    }

    fn socket(cluster: &Cluster, path: &str, fields: &str) -> Peer {
        let mut peer = Peer::ask(cluster, &format!("GET {path}"), &format!("{UPGRADE}{fields}"));
        let head = peer.head(101);
        assert!(head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{head}");
        assert_eq!(
            head.contains("Protocol: Bearer\r"),
            fields.contains("Protocol: Bearer")
        );
        peer
    }

    fn write(&mut self, bytes: impl AsRef<[u8]>) {
        self.0
            .get_mut()
            .write_all(bytes.as_ref())
            .expect("the node reads");
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(self.0.read_line(&mut line).expect("a line"), 0);
        line
    }

    fn bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        self.0.read_exact(&mut bytes).expect("more bytes");
        bytes
    }

    #[track_caller]
    fn head(&mut self, status: u16) -> String {
        let head: String = std::iter::repeat_with(|| self.line())
            .take_while(|line| line != "\r\n")
            .collect();
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{head}");
        head
    }

    fn send_chunk(&mut self, text: &str) {
        self.write(format!("{:x}\r\n{text}\r\n", text.len()));
    }

    /// The next chunk; `Null`: the body has ended.
    fn chunk(&mut self) -> Value {
        let length = usize::from_str_radix(self.line().trim(), 16).expect("a length");
        serde_json::from_slice(&self.bytes(length + 2)).unwrap_or_default()
    }

    fn send(&mut self, text: &str) {
        self.write(frame(TEXT, text.as_bytes()));
    }

    fn frame(&mut self) -> (u8, Vec<u8>) {
        let head = self.bytes(2);
        let length = match head[1] {
            126 => self.bytes(2),
            127 => self.bytes(8),
            length => vec![length],
        };
        let length = length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        (head[0], self.bytes(length))
    }

    fn message(&mut self) -> Value {
        let (kind, text) = self.frame();
        assert!(kind == TEXT && text.ends_with(b"}"), "{kind} {text:?}");
        serde_json::from_slice(&text).expect("JSON")
    }

    #[track_caller]
    fn expect_close(&mut self, code: u16) {
        let (kind, reason) = self.frame();
        assert_eq!((kind, &reason[..2]), (CLOSE, &code.to_be_bytes()[..]));
    }
}

fn grant_7(cluster: &Cluster) {
    assert_eq!(
        post(&cluster.url(0, "/v3/lease/grant"), r#"{"ID":7,"TTL":900}"#).status,
        200
    );
}

#[test]
fn each_request_of_an_open_body_is_answered_at_once() {
    let cluster = start_nodes(1);
    let mut watch = Peer::chunked(&cluster, "/v3/watch", "Expect: 100-continue\r\n");
    watch.head(100);
    watch.send_chunk(&WATCH_K[..9]);
    watch.send_chunk(&WATCH_K[9..]);
    watch.head(200);
    assert_eq!(watch.chunk()["result"]["created"], true);
    cluster.set(0, "k", "v");
    assert_eq!(watch.chunk()["result"]["events"][0]["kv"]["value"], "dg==");
    watch.send_chunk("\n{\"progress_request\":{}}\n");
    assert_eq!(watch.chunk()["result"]["watch_id"], "-1");
    watch.send_chunk(&format!(r#"{{"cancel_request":{{}}}}{WATCH_K}"#));
    assert_eq!(watch.chunk()["result"]["canceled"], true);
    assert_eq!(watch.chunk()["result"]["watch_id"], "1");
    drop(watch);
    wait_for_metric(&cluster, "raftkv_watches 0");

    grant_7(&cluster);
    for last in ["", "[]", "{", &format!("}}{RENEW_7}")] {
        let mut renewals = Peer::chunked(&cluster, "/v3/lease/keepalive", "");
        renewals.send_chunk(RENEW_7);
        renewals.head(200);
        assert_eq!(renewals.chunk()["result"]["TTL"], "900");
        renewals.send_chunk(RENEW_7);
        assert_eq!(renewals.chunk()["result"]["TTL"], "900");
        renewals.write(format!("{:x}\r\n {last}\r\n0\r\n\r\n", last.len() + 1));
        assert_eq!(renewals.chunk(), Value::Null);
    }
    for first in [r#"{"create_request":1}"#, "[]", "{"] {
        assert_eq!(post(&cluster.url(0, "/v3/watch"), first).status, 400, "{first}");
    }
}

#[test]
fn the_gateway_ignores_what_follows_a_request() {
    let cluster = start_nodes(1);
    for rest in ["}", ",", r#"{"key":"eA==","create_request":1}"#] {
        let mut watch = Peer::chunked(&cluster, "/v3/watch", "");
        watch.send_chunk(&format!("{WATCH_K}{rest}"));
        watch.head(200);
        assert_eq!(watch.chunk()["result"]["created"], true);
        // The value has spare bits.
        let put = format!(r#"{{"key":"aw==","value":"dh=="}}{rest}"#);
        assert_eq!(post(&cluster.url(0, "/v3/kv/put"), &put).status, 200, "{put}");
        assert_eq!(watch.chunk()["result"]["events"][0]["kv"]["value"], "dg==");
    }
}

#[test]
fn a_websocket_carries_streams_and_single_calls() {
    let cluster = start_nodes(1);
    let mut watch = Peer::socket(&cluster, "/v3/watch", "");
    // A message in two fragments, with a ping between them.
    let (begin, end) = WATCH_K.as_bytes().split_at(5);
    watch.write([frame(0x01, begin), frame(0x89, b"hi"), frame(0x80, end)].concat());
    assert_eq!(watch.frame(), (0x8a, b"hi".to_vec()));
    assert_eq!(watch.message()["result"]["created"], true);

    let (mut put, value) = (Peer::socket(&cluster, "/v3/kv/put", ""), "dnZ2".repeat(100_000));
    put.send(&format!(r#"{{"key":"aw==","value":"{value}"}}"#));
    assert_eq!(put.message()["header"]["revision"], "2");
    put.expect_close(1000);
    assert!(watch.message()["result"]["events"][0]["kv"]["value"] == value);
    watch.send(r#"{"progress_request":{}}"#);
    assert_eq!(watch.message()["result"]["watch_id"], "-1");
    watch.write(frame(CLOSE, &1000_u16.to_be_bytes()));
    watch.expect_close(1000);
    wait_for_metric(&cluster, "raftkv_watches 0");

    let mut large = Peer::socket(&cluster, "/v3/watch", "");
    large.write(&frame(TEXT, &[b' '; 32_769])[..8]);
    large.expect_close(1009);
    Peer::ask(&cluster, "GET /v3/watch", &UPGRADE.replace("13", "8")).head(400);
}

#[test]
fn a_lock_call_ends_with_its_websocket() {
    let cluster = start_nodes(1);
    grant_7(&cluster);
    post(&cluster.url(0, "/v3/lease/grant"), r#"{"ID":8,"TTL":900}"#);
    post(&cluster.url(0, "/v3/lock/lock"), r#"{"name":"aw==","lease":8}"#);
    let mut watch = Peer::socket(&cluster, "/v3/watch", "");
    watch.send(r#"{"create_request":{"key":"aw==","range_end":"bA=="}}"#);
    watch.message();
    let mut waiter = Peer::socket(&cluster, "/v3/lock/lock", "");
    waiter.send(r#"{"name":"aw==","lease":7}"#);
    assert_eq!(watch.message()["result"]["events"][0]["kv"]["lease"], "7");
    drop(waiter);
    assert_eq!(watch.message()["result"]["events"][0]["type"], "DELETE");
}

#[test]
fn a_websocket_needs_a_token_and_refuses_foreign_pages() {
    let directory = tempfile::tempdir().unwrap();
    let (file, token) = (directory.path().join("access"), format!("rkv_{}", "a".repeat(43)));
    let hash = TokenHash::of(token.as_bytes());
    std::fs::write(&file, format!("app read k\napp token {hash}\n")).unwrap();
    let cluster = start_nodes_with(1, &["--access", file.to_str().unwrap()]);
    for (fields, expected) in [
        (format!("Sec-WebSocket-Protocol: Bearer, {token}\r\n"), "revision"),
        (
            format!("Sec-WebSocket-Protocol: Bearer,{token}\r\nOrigin: http://kv\r\n"),
            "revision",
        ),
        (format!("Authorization: {token}\r\n"), "revision"),
        (
            "Sec-WebSocket-Protocol: Bearer, wrong\r\n".to_owned(),
            "invalid auth token",
        ),
        (String::new(), "user name is empty"),
    ] {
        let mut range = Peer::socket(&cluster, "/v3/kv/range", &fields);
        range.send(r#"{"key":"aw=="}"#);
        let answer = range.message().to_string();
        assert!(answer.contains(expected), "{fields}: {answer}");
    }
    for field in ["Origin: http://other.example", "Sec-Fetch-Site: cross-site"] {
        Peer::ask(&cluster, "GET /v3/watch", &format!("{UPGRADE}{field}\r\n")).head(403);
    }
}

#[test]
fn a_stopping_node_ends_open_streams_with_the_reason() {
    let mut cluster = start_nodes(1);
    grant_7(&cluster);
    let mut body = Peer::chunked(&cluster, "/v3/lease/keepalive", "");
    body.send_chunk(RENEW_7);
    body.head(200);
    body.chunk();
    let mut sockets = [("/v3/watch", WATCH_K), ("/v3/lease/keepalive", RENEW_7)].map(|(path, request)| {
        let mut socket = Peer::socket(&cluster, path, "");
        socket.send(request);
        assert!(socket.message()["result"].is_object());
        socket
    });
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.stop(0));
        assert_eq!(body.chunk()["error"]["message"], "etcdserver: server stopped");
        for socket in &mut sockets {
            assert_eq!(socket.message()["error"]["message"], "etcdserver: server stopped");
            socket.expect_close(1000);
            socket.write(frame(CLOSE, &[]));
        }
    });
}

//! More HTTP clients than connections.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use raftkv_harness::{PATIENCE, eventually, get, post};
use raftkv_server::testing::TestServer;

/// Starts a node with this connection limit.
fn start(max_http_connections: usize) -> (TestServer, tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let server = TestServer::start(&dir.path().join("data"), "--http 127.0.0.1:0", |bounds| {
        bounds.max_http_connections = max_http_connections
    })
    .expect("starts");
    eventually("the node is ready", || {
        get(&url(&server, "/readyz")).status == 200
    });
    (server, dir)
}

fn url(server: &TestServer, path: &str) -> String {
    format!("http://{}{path}", server.http_address().expect("is served"))
}

/// Opens a connection and sends this text.
fn connection(server: &TestServer, sent: &str) -> TcpStream {
    let mut stream = TcpStream::connect(server.http_address().expect("is served")).expect("it listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
    stream.write_all(sent.as_bytes()).expect("sent");
    stream
}

fn status(stream: &mut TcpStream) -> String {
    let mut line = [0; 12];
    stream.read_exact(&mut line).expect("an answer");
    String::from_utf8_lossy(&line["HTTP/1.1 ".len()..]).into_owned()
}

const WATCH: &str = "GET /v1/watch?key=a HTTP/1.1\r\nHost: h\r\n\r\n";
const HALF_A_WRITE: &str = "POST /set HTTP/1.1\r\nHost: h\r\nContent-Length: 100\r\n\r\n{";

#[test]
fn idle_connections_give_way() {
    let (server, _dir) = start(4);
    let mut kept = connection(&server, "GET /healthz HTTP/1.1\r\nHost: h\r\n\r\n");
    assert_eq!(status(&mut kept), "200");
    let idle: Vec<_> = (0..12)
        .map(|_| {
            // Very recent connections are not replaced.
            std::thread::sleep(Duration::from_millis(50));
            connection(&server, "")
        })
        .collect();
    eventually("a write gets through", || {
        post(&url(&server, "/set"), r#"{"key":"a","value":"1"}"#).status == 200
    });
    kept.read_to_end(&mut Vec::new())
        .expect("it was closed, for it had waited longest");
    drop(idle);
    server.stop().expect("stops");
}

#[test]
fn watches_leave_places_to_others() {
    let (server, _dir) = start(8);
    let mut watches: Vec<_> = (0..6).map(|_| connection(&server, WATCH)).collect();
    for watch in &mut watches {
        assert_eq!(status(watch), "200");
    }
    let refused = get(&url(&server, "/v1/watch?key=a"));
    assert_eq!(
        (refused.status, &refused.body["code"]),
        (429, &"overloaded".into())
    );
    assert_eq!(
        post(&url(&server, "/set"), r#"{"key":"a","value":"1"}"#).status,
        200
    );
    drop(watches);
    eventually("their places are free again", || {
        status(&mut connection(&server, WATCH)) == "200"
    });
    server.stop().expect("stops");
}

#[test]
fn probes_are_answered_when_all_others_are_served() {
    let (server, _dir) = start(2);
    // The previous connections must be closed first.
    std::thread::sleep(Duration::from_millis(200));
    let served = [
        connection(&server, HALF_A_WRITE),
        connection(&server, HALF_A_WRITE),
    ];
    eventually("every place is taken", || {
        get(&url(&server, "/status")).status == 429
    });
    for path in ["/healthz", "/readyz"] {
        assert_eq!(get(&url(&server, path)).status, 200, "{path}");
    }
    let refused = post(&url(&server, "/set"), r#"{"key":"a","value":"1"}"#);
    assert_eq!(
        (refused.status, &refused.body["code"]),
        (429, &"overloaded".into())
    );
    assert_eq!(refused.headers["connection"], "close");
    drop(served);
    eventually("places are free again", || {
        get(&url(&server, "/status")).status == 200
    });
    server.stop().expect("stops");
}

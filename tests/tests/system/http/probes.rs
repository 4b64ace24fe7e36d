//! The port for probes: reports the state of the node to every client, but none of the stored data.

use std::net::TcpStream;

use raftkv_harness::{agent, eventually, get, post};
use raftkv_server::testing::{Bounds, TestServer};
use ureq::http::Request;

const WITH_API: &str = "--probes 127.0.0.1:0 --http 127.0.0.1:0";

fn start(flags: &str, limit: impl FnOnce(&mut Bounds)) -> (TestServer, tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let server = TestServer::start(&dir.path().join("data"), flags, limit);
    (server.expect("starts"), dir)
}

fn probe(server: &TestServer, path: &str) -> String {
    format!("http://{}{path}", server.probes_address().expect("is served"))
}

fn text(url: &str) -> String {
    let mut answer = agent().get(url).call().expect("an answer");
    assert_eq!(answer.status(), 200, "{url}");
    answer.body_mut().read_to_string().expect("text")
}

#[test]
fn probes_are_answered_there_and_nothing_else() {
    let (server, _dir) = start(WITH_API, |_| {});
    eventually("the node is ready", || {
        get(&probe(&server, "/readyz")).status == 200
    });
    text(&probe(&server, "/healthz"));
    assert!(text(&probe(&server, "/metrics")).contains("raftkv_term "));
    let all = format!("http://{}", server.http_address().expect("is served"));
    assert_eq!(
        post(&format!("{all}/set"), r#"{"key":"a","value":"1"}"#).status,
        200
    );
    for path in ["/get?key=a", "/v1/kv/a", "/status", "/openapi.json", "/ui/", "/"] {
        let refused = get(&probe(&server, path));
        assert_eq!(refused.status, 404, "{path}: {}", refused.body);
        let sentence = refused.body["error"].as_str().expect("a sentence");
        assert!(
            sentence.contains("/healthz") && !sentence.contains("/set"),
            "{sentence}"
        );
    }
    // HAProxy's default health check.
    let answer = agent().run(Request::options(probe(&server, "/")).body(()).expect("a request"));
    assert_eq!(answer.expect("an answer").status(), 200);
    let refused = post(&probe(&server, "/set"), r#"{"key":"a","value":"2"}"#);
    assert_eq!(refused.status, 404, "{}", refused.body);
    assert_eq!(get(&format!("{all}/get?key=a")).body["value"], "1");
    server.stop().expect("stops");
}

#[test]
fn probes_are_answered_when_every_place_of_the_api_is_taken() {
    let (server, _dir) = start(WITH_API, |bounds| bounds.max_http_connections = 1);
    let http = server.http_address().expect("is served");
    let held = TcpStream::connect(http).expect("it listens");
    eventually("the place is taken", || {
        text(&probe(&server, "/metrics")).contains("raftkv_connections{protocol=\"http\"} 2\n")
    });
    eventually("the node is ready", || {
        get(&probe(&server, "/readyz")).status == 200
    });
    drop(held);
    server.stop().expect("stops");
}

#[test]
fn probes_need_no_api_beside_them() {
    let (server, _dir) = start("--probes 127.0.0.1:0", |_| {});
    assert_eq!(server.http_address(), None);
    eventually("the node is ready", || {
        get(&probe(&server, "/readyz")).status == 200
    });
    server.stop().expect("stops");
}

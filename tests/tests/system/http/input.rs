//! Invalid input over HTTP: each request gets a clear error, and the server keeps serving.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use raftkv_harness::{Cluster, PATIENCE, Reply};
use raftkv_protocol::Limits;

use crate::start_nodes;

fn assert_serves(cluster: &Cluster) {
    assert_eq!(cluster.set(0, "still", "here").status, 200);
    assert_eq!(cluster.get(0, "still").body["value"], "here");
}

#[test]
fn an_answer_before_the_body_announces_the_end_of_the_connection() {
    let cluster = start_nodes(1);
    for target in ["PUT /v1/kv/a?unknown=0", "PUT /v1/kv/a?ttl=x", "GET /healthz"] {
        let mut stream =
            TcpStream::connect(("127.0.0.1", cluster.node(0).http_port())).expect("a connection");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
        write!(
            stream,
            "{target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 3\r\n\r\n"
        )
        .expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer");
        assert!(answer.contains("Connection: close\r\n"), "{target}: {answer}");
    }
}

#[test]
fn bad_requests_get_a_clear_error() {
    let cluster = start_nodes(1);
    let http = cluster.node(0).http();
    let sent = |body: &[u8]| http.post("/set", body).expect("an answer");
    let asked = |path: &str| http.get_path(path).expect("an answer");
    let bodies: [&[u8]; 15] = [
        b"",
        b"{",
        b"{}",
        b"[]",
        b"null",
        b"{\"key\":\"k\"",
        br#"{"key":"k"}"#,
        br#"{"value":"v"}"#,
        br#"{"key":"","value":"v"}"#,
        br#"{"key":"k","value":"v"} trailing"#,
        br#"{"key":1,"value":"v"}"#,
        br#"{"key":"k","value":[]}"#,
        br#"{"key":"k","value_base64":"not base64!"}"#,
        br#"{"key":"k","value":"v","if_revision":-1}"#,
        b"\xff\xfe\x00garbage",
    ];
    let mut cases: Vec<(Reply, u16, &str)> = bodies.map(|body| (sent(body), 400, "bad_request")).into();
    for path in ["/get", "/get?key=", "/get?other=1", "/get?key=%zz", "/get?key=%f"] {
        cases.push((asked(path), 400, "bad_request"));
    }
    cases.push((http.delete("").expect("an answer"), 400, "bad_request"));
    for path in ["/", "/no/such/path", "/get/k", "/set/"] {
        cases.push((asked(path), 404, "bad_request"));
    }
    for path in ["/set", "/delete?key=k"] {
        cases.push((asked(path), 405, "bad_request"));
    }
    cases.push((
        http.post("/get?key=k", b"").expect("an answer"),
        405,
        "bad_request",
    ));
    for (answer, status, code) in cases {
        assert_refused(&answer, status, code);
    }
    assert_serves(&cluster);
}

#[track_caller]
fn assert_refused(answer: &Reply, status: u16, code: &str) {
    assert_eq!((answer.status, answer.code()), (status, Some(code)), "{answer:?}");
    let message = answer.body["error"].as_str().unwrap_or_default();
    assert!(message.len() > 10, "{answer:?}");
}

#[test]
fn keys_and_values_up_to_their_limits_are_taken() {
    let cluster = start_nodes(1);
    let http = cluster.node(0).http();
    let limits = Limits::default();
    let (key, value) = ("k".repeat(limits.key_bytes), "v".repeat(limits.value_bytes));
    assert_eq!(cluster.set(0, &key, &value).status, 200);
    assert_eq!(cluster.get(0, &key).body["value"], value);
    let long_key = format!("{key}k");
    for answer in [
        cluster.set(0, &long_key, "v"),
        cluster.get(0, &long_key),
        http.delete(&long_key).expect("an answer"),
        cluster.set(0, "k", &format!("{value}v")),
        http.post("/set", &vec![b' '; limits.request_bytes + 1])
            .expect("an answer"),
    ] {
        assert_refused(&answer, 413, "too_large");
    }
    assert_serves(&cluster);
}

#[test]
fn garbage_instead_of_http_is_refused() {
    let cluster = start_nodes(1);
    let address = ("127.0.0.1", cluster.node(0).http_port());
    let mut stream = TcpStream::connect(address).expect("connects");
    stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
    stream
        .write_all(b"\x00\xff\x16\x03garbage\r\n\r\n")
        .expect("sent");
    let mut answer = Vec::new();
    // The connection is refused with or without an answer, but always closed.
    let _ = stream.read_to_end(&mut answer);
    assert_serves(&cluster);
}

#[test]
fn a_write_is_answered_though_its_client_has_ended_its_side() {
    let cluster = start_nodes(1);
    let address = ("127.0.0.1", cluster.node(0).http_port());
    for version in ["1.0", "1.1"] {
        let mut stream = TcpStream::connect(address).expect("connects");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
        let body = format!(r#"{{"key":"k","value":"{version}"}}"#);
        let length = body.len();
        let request =
            format!("POST /set HTTP/{version}\r\nHost: h\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).expect("sent");
        // The client behaves like `nc -N`.
        stream.shutdown(Shutdown::Write).expect("a connection");
        let mut answer = String::new();
        stream
            .read_to_string(&mut answer)
            .expect("an answer, then the end");
        assert!(answer.contains(" 200 OK\r\n"), "{version}: {answer}");
        assert_eq!(cluster.get(0, "k").body["value"], version);
    }
}

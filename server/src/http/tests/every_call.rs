//! Properties of all calls of the API, tested with each call of the table.

use std::net::Shutdown;

use super::super::calls::{Sample, samples};
use super::*;

/// A node with a single answer, which most calls turn into an error.
fn rote() -> Rote {
    Rote::answering(Ok(Answer::NotFound))
}

fn send(rote: &Rote, call: &Sample, fields: &str, body: &[u8]) -> (String, String) {
    ask(rote, call.method, &call.target, fields, body)
}

fn ask(rote: &Rote, method: &str, target: &str, fields: &str, body: &[u8]) -> (String, String) {
    let length = body.len();
    let head = format!(
        "{method} {target} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Length: {length}\r\n{fields}\r\n"
    );
    rote.raw(&[head.as_bytes(), body].concat())
}

fn assert_is_complete(answer: &(String, String), what: &str) {
    let (head, body) = answer;
    assert!(head.contains("\r\ncache-control: no-"), "{what}: {head}");
    if head.contains("application/json") && !head.contains("chunked") {
        assert!(body.ends_with("}\n"), "{what}: {body}");
    }
}

#[test]
fn no_cache_keeps_an_answer_and_json_ends_with_a_line() {
    let rote = rote();
    for call in samples() {
        let what = format!("{} {}", call.method, call.target);
        assert_is_complete(&send(&rote, &call, "", b""), &what);
        let foreign = send(&rote, &call, "Origin: http://other.example\r\n", b"{}");
        assert_is_complete(&foreign, &what);
        assert_is_complete(&ask(&rote, "PATCH", &call.target, "", b""), &what);
    }
    assert_is_complete(&ask(&rote, "GET", "/no/such/path", "", b""), "an unknown path");
    let found = Rote::answering(Ok(Answer::Found(record(b"v"))));
    assert_is_complete(&ask(&found, "GET", "/get?key=k", "", b""), "a key that exists");
    let known = found.call("GET", "/v1/kv/k", "");
    assert!(known.0.contains("cache-control: no-cache"), "{}", known.0);
}

#[test]
fn options_names_the_methods_of_each_path() {
    let rote = rote();
    for call in samples() {
        // The request of HAProxy, in HTTP/1.0 and without a host.
        let path = call.target.split('?').next().unwrap_or_default();
        let answer = rote.raw(format!("OPTIONS {path} HTTP/1.0\r\n\r\n").as_bytes());
        assert!(answer.0.starts_with("http/1.0 200"), "{path}: {}", answer.0);
        let allow = answer.0.lines().find_map(|line| line.strip_prefix("allow: "));
        let mut methods = allow.expect(path).split(", ");
        assert!(
            methods.any(|method| method == call.method.to_lowercase()),
            "{path}: {allow:?}"
        );
        assert!(methods.any(|method| method == "options"), "{path}: {allow:?}");
    }
    for server in ["/", "*"] {
        let answer = rote.raw(format!("OPTIONS {server} HTTP/1.0\r\n\r\n").as_bytes());
        assert!(answer.0.starts_with("http/1.0 200"), "{server}: {}", answer.0);
    }
    assert_eq!(status(&rote.call("OPTIONS", "/no/such/path", "")), "404");
}

#[test]
fn a_client_that_has_ended_its_side_gets_its_answer() {
    let rote = rote();
    for call in samples() {
        let (method, target) = (call.method, &call.target);
        let mut stream = rote.connect();
        let request = format!("{method} {target} HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\n{{}}");
        stream.write_all(request.as_bytes()).expect("sent");
        stream.shutdown(Shutdown::Write).expect("a connection");
        let mut answer = String::new();
        stream
            .read_to_string(&mut answer)
            .expect("an answer, then the end");
        assert!(answer.starts_with("HTTP/1.1 "), "{method} {target}: {answer:?}");
    }
}

#[test]
fn a_body_that_is_not_the_value_itself_is_refused() {
    let rote = Rote::deciding(|request| panic!("reached the node: {request:?}"));
    for call in samples().filter(|call| call.takes_body) {
        for (field, expected) in [
            ("Content-Range: bytes 0-1/5", "400"),
            ("Content-Encoding: gzip", "415"),
        ] {
            let answer = send(&rote, &call, &format!("{field}\r\n"), b"{}");
            let what = format!("{} {} with {field}: {}", call.method, call.target, answer.1);
            assert_eq!(status(&answer), expected, "{what}");
            assert_eq!(
                answer.0.contains("accept-encoding: identity"),
                expected == "415",
                "{what}"
            );
        }
    }
}

#[test]
fn a_condition_is_never_ignored() {
    let rote = Rote::deciding(|request| panic!("reached the node: {request:?}"));
    let reads_conditions = |call: &Sample| call.method == "GET" || call.target.starts_with("/v1/kv/");
    for call in samples().filter(|call| !reads_conditions(call)) {
        for field in ["If-Match: \"7\"", "If-None-Match: *"] {
            let answer = send(&rote, &call, &format!("{field}\r\n"), b"{}");
            let what = format!("{} {} with {field}: {}", call.method, call.target, answer.1);
            assert_eq!(status(&answer), "400", "{what}");
            assert!(answer.1.contains("if_revision"), "{what}");
        }
    }
}

#[test]
fn a_body_that_is_no_json_is_named_with_a_right_one() {
    let rote = Rote::deciding(|request| panic!("reached the node: {request:?}"));
    for call in samples().filter(|call| call.takes_json) {
        for (body, expected) in [
            (&b" "[..], "the body is empty"),
            (b"key=a&value=1", "form data"),
            (b"{\0}\0", "UTF-16"),
            (b"{", "invalid body"),
        ] {
            let answer = send(&rote, &call, "", body);
            let what = format!("{} {}: {}", call.method, call.target, answer.1);
            assert_eq!(status(&answer), "400", "{what}");
            assert!(answer.1.contains(expected), "{what}");
            assert!(answer.1.contains("send JSON such as {"), "{what}");
        }
        // A body with a byte-order mark is parsed, and refused only for missing or unknown fields.
        let answer = send(&rote, &call, "", b"\xef\xbb\xbf{\"no such field\":1}");
        assert!(
            answer.1.contains("no such field"),
            "{} {}: {}",
            call.method,
            call.target,
            answer.1
        );
    }
}

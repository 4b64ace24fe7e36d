//! Watches as server-sent events.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use raftkv_harness::{Cluster, PATIENCE, agent, delete, eventually, get};
use serde_json::{Value, json};

use crate::{start_nodes, start_nodes_with};

/// One event.
#[derive(Debug)]
struct Event {
    name: String,
    id: Option<String>,
    data: Value,
}

/// An open stream of events.
struct Stream {
    /// The history epoch in the answer.
    epoch: String,
    lines: BufReader<ureq::BodyReader<'static>>,
}

impl Stream {
    fn open(url: &str, last: Option<&str>) -> Stream {
        let mut request = agent().get(url);
        if let Some(last) = last {
            request = request.header("Last-Event-ID", last);
        }
        let response = request.call().expect("an answer");
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        assert!(response.headers().contains_key("raftkv-revision"));
        let epoch = response.headers()["raftkv-history-epoch"].to_str();
        assert_eq!(
            response.headers()["x-accel-buffering"],
            "no",
            "or nginx holds events back"
        );
        Stream {
            epoch: epoch.expect("digits").to_owned(),
            lines: BufReader::new(response.into_body().into_reader()),
        }
    }

    /// The id of the last event of this revision.
    fn id(&self, revision: u64) -> Option<String> {
        Some(format!("{}.{revision}", self.epoch))
    }

    fn next(&mut self) -> Option<Event> {
        let mut event = Event {
            name: String::new(),
            id: None,
            data: Value::Null,
        };
        loop {
            let mut line = String::new();
            if self.lines.read_line(&mut line).expect("a line") == 0 {
                return None;
            }
            match line.trim_end().split_once(": ") {
                Some(("event", name)) => event.name = name.to_owned(),
                Some(("id", id)) => event.id = Some(id.to_owned()),
                Some(("data", data)) => event.data = serde_json::from_str(data).expect("JSON"),
                Some(_) => {}
                None if event.name.is_empty() => {}
                None => return Some(event),
            }
        }
    }

    fn expect(&mut self, name: &str) -> Event {
        let event = self.next().expect("an event");
        assert_eq!(event.name, name, "{event:?}");
        event
    }
}

#[test]
fn changes_come_as_events_and_a_stream_goes_on_after_the_last_id() {
    let cluster = start_nodes(1);
    let url = cluster.url(0, "/v1/watch?prefix=a&previous=true");
    let mut stream = Stream::open(&url, None);
    assert_eq!(stream.expect("progress").id, stream.id(1));
    cluster.set(0, "a1", "one");
    cluster.set(0, "b1", "other");
    cluster.set(0, "a1", "two");
    let first = stream.expect("put");
    let expected =
        json!({ "key": "a1", "value": "one", "create_revision": 2, "mod_revision": 2, "version": 1 });
    assert_eq!((&first.id, first.data), (&stream.id(2), expected));
    drop(stream);
    let mut resumed = Stream::open(&url, first.id.as_deref());
    assert_eq!(resumed.expect("progress").id, first.id);
    let second = resumed.expect("put");
    assert_eq!(second.id, resumed.id(4));
    assert_eq!(second.data["previous"]["value"], "one");
    assert_eq!(second.data["version"], 2);
}

#[test]
fn a_snapshot_comes_first_if_it_is_asked_for() {
    let cluster = start_nodes(1);
    cluster.set(0, "a", "1");
    cluster.set(0, "b", "2");
    let url = cluster.url(0, "/v1/watch?from=a&to=c&snapshot=true");
    let mut stream = Stream::open(&url, None);
    assert_eq!(stream.expect("put").data["key"], "a");
    let last = stream.expect("put");
    assert_eq!((last.id, &last.data["key"]), (None, &json!("b")));
    let end = stream.expect("snapshot_end");
    assert_eq!((end.id, end.data), (stream.id(3), json!({ "revision": 3 })));
    cluster.set(0, "c", "not watched");
    assert_eq!(delete(&cluster.url(0, "/delete?key=a")).status, 200);
    let deleted = stream.expect("delete");
    assert_eq!(
        (deleted.id, deleted.data),
        (stream.id(5), json!({ "key": "a", "mod_revision": 5 }))
    );
}

#[test]
fn a_slow_client_gets_every_event_unless_it_asked_to_be_dropped() {
    // Together more than the buffers of a socket hold.
    const PUTS: u64 = 32;
    let value = "v".repeat(512 << 10);
    let cluster = start_nodes_with(1, &["--request-timeout-ms=60s"]);
    let [mut patient, mut dropped] = ["every", "drop"].map(|when_slow| {
        let url = cluster.url(0, &format!("/v1/watch?key=a&when_slow={when_slow}"));
        let mut stream = Stream::open(&url, None);
        stream.expect("progress");
        stream
    });
    for _ in 0..PUTS {
        assert_eq!(cluster.set(0, "a", &value).status, 200);
    }
    let mut events = std::iter::from_fn(|| dropped.next()).take(PUTS as usize);
    let end = events.find(|event| event.name != "put").expect("an error");
    assert_eq!(end.data["code"], "watch_too_slow");
    assert!(dropped.next().is_none());
    for revision in 2..2 + PUTS {
        assert_eq!(patient.expect("put").id, patient.id(revision));
    }
}

/// Opens a watch without an HTTP library.
fn raw_watch(cluster: &Cluster) -> TcpStream {
    let address = ("127.0.0.1", cluster.node(0).http_port());
    let mut stream = TcpStream::connect(address).expect("it listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
    stream
        .write_all(b"GET /v1/watch?prefix=a HTTP/1.1\r\nHost: h\r\n\r\n")
        .expect("sent");
    read_until(&mut stream, "event: progress");
    stream
}

fn read_until(stream: &mut TcpStream, expected: &str) {
    let mut text = String::new();
    while !text.contains(expected) {
        let mut part = [0; 4096];
        let count = stream.read(&mut part).expect("more of the stream");
        assert!(count > 0, "ended before {expected:?}: {text}");
        text.push_str(&String::from_utf8_lossy(&part[..count]));
    }
}

#[test]
fn a_watch_goes_on_for_a_client_that_has_ended_only_its_side() {
    let cluster = start_nodes(1);
    let mut stream = raw_watch(&cluster);
    stream.shutdown(Shutdown::Write).expect("a connection");
    read_until(&mut stream, ": alive");
    cluster.set(0, "a1", "one");
    read_until(&mut stream, "\"value\":\"one\"");
}

#[test]
fn a_watch_ends_soon_after_its_client_is_gone() {
    let cluster = start_nodes(1);
    let watches = || cluster.node(0).metric("raftkv_watches");
    let gone: Vec<TcpStream> = (0..3).map(|_| raw_watch(&cluster)).collect();
    assert_eq!(watches(), Some(3.0));
    let start = Instant::now();
    drop(gone);
    eventually("the watches end", || watches() == Some(0.0));
    // The end is noticed before the next keep-alive comment, which follows after fifteen seconds.
    assert!(start.elapsed() < Duration::from_secs(10), "{:?}", start.elapsed());
}

#[test]
fn a_browser_learns_in_a_stream_that_there_is_no_leader() {
    let mut cluster = start_nodes(3);
    cluster.stop(1);
    cluster.stop(2);
    // A snapshot is a linearizable read.
    let url = cluster.url(0, "/v1/watch?prefix=a&snapshot=true");
    let plain = get(&url);
    assert_eq!((plain.status, &plain.body["code"]), (503, &json!("no_leader")));
    let answer = agent().get(&url).header("Accept", "text/event-stream").call();
    let answer = answer.expect("an answer");
    // An `EventSource` reconnects automatically after this status, and after no other one.
    assert_eq!(
        (answer.status().as_u16(), &answer.headers()["content-type"]),
        (200, &"text/event-stream".parse().expect("a value"))
    );
    let mut stream = Stream {
        epoch: String::new(),
        lines: BufReader::new(answer.into_body().into_reader()),
    };
    assert_eq!(stream.expect("error").data["code"], "no_leader");
    assert!(stream.next().is_none(), "it ends, so that the browser comes back");
    let wrong = agent()
        .get(cluster.url(0, "/v1/watch"))
        .header("Accept", "text/event-stream")
        .call();
    assert_eq!(
        wrong.expect("an answer").status(),
        400,
        "what no second try mends stays an error"
    );
}

#[test]
fn a_client_that_comes_back_to_another_history_is_refused() {
    let cluster = start_nodes(1);
    let url = cluster.url(0, "/v1/watch?prefix=a");
    // The situation after a restore: the revision exists, but belongs to another change than the one that the
    // client has seen.
    let answer = agent().get(&url).header("Last-Event-ID", "9.1").call();
    let mut answer = answer.expect("an answer");
    assert_eq!(answer.status(), 400);
    let body = answer.body_mut().read_to_string().expect("text");
    assert!(body.contains("\"compacted\""), "{body}");
    // An id without an epoch belongs to a cluster that counted its epochs.
    let answer = agent().get(&url).header("Last-Event-ID", "1").call();
    assert_eq!(answer.expect("an answer").status(), 400);
    // Another cluster of a single node, which has the same revisions.
    let other = start_nodes(1);
    let ours = Stream::open(&url, None).id(1);
    let theirs = other.url(0, "/v1/watch?prefix=a");
    let answer = agent()
        .get(&theirs)
        .header("Last-Event-ID", ours.expect("an id"))
        .call();
    assert_eq!(answer.expect("an answer").status(), 400);
}

#[test]
fn an_error_is_reported_before_the_stream_and_a_stop_within_it() {
    let mut cluster = start_nodes(1);
    for (query, code) in [
        ("", "bad_request"),
        ("?prefix=a&start_revision=0", "compacted"),
        ("?prefix=a&start_revision=1&epoch=9", "compacted"),
        ("?key=", "bad_request"),
    ] {
        let answer = get(&cluster.url(0, &format!("/v1/watch{query}")));
        assert_eq!(
            (answer.status, &answer.body["code"]),
            (400, &json!(code)),
            "{query}: {}",
            answer.body
        );
    }
    let mut stream = Stream::open(&cluster.url(0, "/v1/watch?prefix="), None);
    stream.expect("progress");
    cluster.stop(0);
    let end = stream.expect("error");
    assert_eq!(end.data["code"], "no_leader");
    assert!(stream.next().is_none());
}

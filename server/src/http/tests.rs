//! Tests of the HTTP thread with a simulated node that gives fixed answers: every status, header and body of
//! the API.

use std::io::{Read, Write};
use std::net::TcpListener as StdListener;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{
    Answer, ClusterId, ErrorCode, Failure, Header, HistoryEpoch, LeaderHint, Limits, NodeId, Record, Request,
    Response, Revision, RoleName, Status,
};
use tokio::sync::oneshot;

use super::*;
use crate::config::{Bounds, LimitFlags, RequestSettings};
use crate::queues::EventQueue;
use crate::runtime::{NodeHandle, reply_batch};
use crate::transport::FileBudget;

mod every_call;

const HEADER: Header = Header {
    cluster: Some(ClusterId(0xc1)),
    node: NodeId(0xa2),
    term: 3,
    revision: Revision(9),
    epoch: HistoryEpoch(1),
};

/// An HTTP thread whose node gives the same answer to every request.
struct Rote {
    address: SocketAddr,
    server: Option<HttpServer>,
    /// The node ends when this is dropped.
    _node: oneshot::Sender<()>,
}

/// Runs the node's side on a separate thread, until the result is dropped.
fn node_thread(node: impl Future<Output = ()> + Send + 'static) -> oneshot::Sender<()> {
    let (end, ended) = oneshot::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.expect("a runtime").block_on(async {
            tokio::select! {
                () = node => {}
                _ = ended => {}
            }
        });
    });
    end
}

fn all(listener: StdListener, max_connections: usize) -> HttpPort {
    HttpPort {
        sockets: vec![super::HttpSocket {
            bound: super::Bound::Tcp(listener),
            has_tls: false,
        }],
        served: Served::All,
        max_connections,
        files: FileBudget::new(max_connections),
    }
}

impl Rote {
    fn answering(outcome: Result<Answer, Failure>) -> Rote {
        Rote::deciding(move |_| outcome.clone())
    }

    fn deciding(mut decide: impl FnMut(Request) -> Result<Answer, Failure> + Send + 'static) -> Rote {
        let (node_handle, mut calls) = NodeHandle::new(EventQueue::default());
        node_handle
            .state()
            .gate
            .publish(raftkv_replica::Gate::Open, false);
        let (mut batch, batches) = reply_batch();
        let node = async move {
            let mut taken = Vec::new();
            loop {
                calls.take(&mut taken).await;
                for call in taken.drain(..) {
                    let response = Response {
                        header: HEADER,
                        outcome: decide(call.request),
                    };
                    call.answer.send_by(&mut batch, response);
                }
                // All waiting requests are answered in one batch, as by a real node.
                batch.flush();
            }
        };
        let listener = StdListener::bind("127.0.0.1:0").expect("loopback");
        let address = listener.local_addr().expect("bound");
        let settings = HttpSettings {
            memory: crate::runtime::MemoryBudget::default(),
            requests: RequestSettings {
                limits: Limits {
                    key_bytes: 64,
                    value_bytes: 1024,
                    request_bytes: 4096,
                },
                flags: LimitFlags::default(),
                proxies: Default::default(),
                etcd_metrics: None,
                etcd_timeout: None,
                bounds: Bounds {
                    // Only requests to the node's thread itself have this timeout: this node never sends its
                    // statistics.
                    request_timeout: Duration::from_millis(200),
                    http_body_timeout: Duration::from_millis(200),
                    ..Bounds::default()
                },
            },
            undo_plans: super::UndoPlans::new(std::env::temp_dir(), 0),
            tls: Default::default(),
            hosts: Default::default(),
            access: None,
        };
        let server =
            HttpServer::start(vec![all(listener, 16)], settings, node_handle, batches).expect("starts");
        Rote {
            address,
            server: Some(server),
            _node: node_thread(node),
        }
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).expect("connects");
        stream
            .set_read_timeout(Some(Duration::from_secs(10)))
            .expect("a time-out");
        stream
    }

    /// Sends a raw request. Returns status line and headers, and the body.
    fn raw(&self, request: &[u8]) -> (String, String) {
        let mut stream = self.connect();
        stream.write_all(request).expect("sent");
        let mut answer = String::new();
        stream
            .read_to_string(&mut answer)
            .expect("an answer, then the end");
        let (head, body) = answer.split_once("\r\n\r\n").expect("head and body");
        (head.to_lowercase(), body.to_owned())
    }

    /// Sends a request made of these parts. Removes the last newline of the body.
    fn call(&self, method: &str, target: &str, body: &str) -> (String, String) {
        let length = body.len();
        let request = format!(
            "{method} {target} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        let (head, body) = self.raw(request.as_bytes());
        (head, body.strip_suffix('\n').unwrap_or(&body).to_owned())
    }
}

impl Drop for Rote {
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            server.stop();
        }
    }
}

fn status(answer: &(String, String)) -> &str {
    &answer.0["http/1.1 ".len()..][..3]
}

fn record(value: &'static [u8]) -> Record {
    Record {
        value: Bytes::from_static(value),
        create_revision: Revision(2),
        mod_revision: Revision(5),
        version: 2,
        lease: None,
    }
}

#[test]
fn get_answers_the_record_and_where_in_history_it_was_read() {
    let rote = Rote::answering(Ok(Answer::Found(record(b"v"))));
    let answer = rote.call("GET", "/get?key=k", "");
    assert_eq!(status(&answer), "200");
    assert_eq!(answer.1, r#"{"key":"k","value":"v","revision":5}"#);
    for field in [
        "raftkv-cluster-id: 00000000000000c1",
        "raftkv-node-id: 00000000000000a2",
        "raftkv-term: 3",
        "raftkv-revision: 9",
        "raftkv-history-epoch: 1",
        "content-type: application/json",
    ] {
        assert!(answer.0.contains(field), "{field} in {}", answer.0);
    }
}

#[test]
fn get_passes_the_key_on_as_bytes() {
    let rote = Rote::deciding(|request| {
        let Request::Get { key, .. } = request else {
            panic!("not a get")
        };
        assert_eq!(key, &b"\xff/ x"[..]);
        Ok(Answer::Found(record(b"\xfe")))
    });
    let answer = rote.call("GET", "/get?key=%ff%2F+x", "");
    assert_eq!(
        answer.1,
        r#"{"key_base64":"/y8geA==","value_base64":"/g==","revision":5}"#
    );
}

#[test]
fn a_key_that_is_absent_is_404() {
    let answer = Rote::answering(Ok(Answer::NotFound)).call("GET", "/get?key=k", "");
    assert_eq!(status(&answer), "404");
    assert_eq!(
        answer.1,
        r#"{"error":"the key does not exist","code":"key_not_found"}"#
    );
    assert!(answer.0.contains("raftkv-revision: 9"), "{}", answer.0);
}

#[test]
fn set_and_delete_answer_the_revision() {
    let answer = Rote::answering(Ok(Answer::Put {
        revision: Revision(7),
    }));
    let answer = answer.call("POST", "/set", r#"{"key":"k","value":"v"}"#);
    assert_eq!(
        (status(&answer), answer.1.as_str()),
        ("200", r#"{"key":"k","revision":7}"#)
    );
    let rote = Rote::answering(Ok(Answer::Deleted {
        existed: true,
        revision: Revision(8),
    }));
    let answer = rote.call("DELETE", "/delete?key=k&if_revision=7", "");
    assert_eq!(
        (status(&answer), answer.1.as_str()),
        ("200", r#"{"key":"k","deleted":true,"revision":8}"#)
    );
}

#[test]
fn a_failed_condition_is_409_with_the_revision_now() {
    let rote = Rote::answering(Ok(Answer::ConditionFailed {
        current: Some(Revision(4)),
    }));
    for answer in [
        rote.call("POST", "/set", r#"{"key":"k","value":"v","if_revision":0}"#),
        rote.call("DELETE", "/delete?key=k&if_revision=3", ""),
    ] {
        assert_eq!(status(&answer), "409");
        assert!(
            answer.1.ends_with(r#""code":"revision_mismatch","revision":4}"#),
            "{}",
            answer.1
        );
    }
}

#[test]
fn a_node_without_a_leader_says_what_it_knows() {
    let leader = LeaderHint {
        name: "n2".into(),
        address: "h:7000".into(),
        http: Some("h:80".into()),
    };
    let failure = Failure {
        code: ErrorCode::NoLeader,
        message: "no leader".into(),
        leader: Some(leader),
    };
    let answer = Rote::answering(Err(failure)).call("GET", "/get?key=k", "");
    assert_eq!(status(&answer), "503");
    let expected =
        r#"{"error":"no leader","code":"no_leader","leader":{"id":"n2","address":"h:7000","http":"h:80"}}"#;
    assert_eq!(answer.1, expected);
}

/// Requests with their bodies, statuses, and parts of the answers.
const BAD_REQUESTS: &str = r#"
GET /get  -> 400 key is missing
GET /get?key=a&key=b  -> 400 duplicate
POST /set {"key": -> 400 invalid body
POST /set {"key":"","value":"v"} -> 400 bad_request
POST /set {"key":"LONG","value":"v"} -> 413 too_large
POST /set {"key":"k","value":"LONGLONGLONGLONGLONGLONGLONGLONGLONGLONGLONGLONGLONGLONGLONGLONG"} -> 413 too_large
DELETE /delete  -> 400 key is missing
GET /nothing/here  -> 404 /nothing/here
GET /set  -> 405 does not support GET: use POST
PUT /get?key=k  -> 405 does not support PUT
"#;

#[test]
fn bad_requests_never_reach_the_node() {
    let rote = Rote::deciding(|request| panic!("reached the node: {request:?}"));
    let lines = BAD_REQUESTS.trim().replace("LONG", &"k".repeat(65));
    let oversized = format!("POST /set {} -> 413 larger than 4096 bytes", " ".repeat(5000));
    for line in lines.lines().chain([&*oversized]) {
        let (request, expected) = line.split_once(" -> ").expect(line);
        let (expected_status, expected) = expected.split_once(' ').expect(line);
        let mut request = request.splitn(3, ' ');
        let [method, target, body] = [(); 3].map(|()| request.next().expect(line));
        let answer = rote.call(method, target, body);
        assert_eq!(status(&answer), expected_status, "{line}: {}", answer.1);
        assert!(answer.1.contains(expected), "{line}: {}", answer.1);
        let json: serde_json::Value = serde_json::from_str(&answer.1).expect("errors are JSON");
        assert!(json["error"].is_string() && json["code"].is_string(), "{json}");
    }
}

#[test]
fn what_a_foreign_page_has_a_browser_ask_changes_nothing() {
    let rote = Rote::deciding(|request| panic!("reached the node: {request:?}"));
    for line in [
        "POST /set",
        "POST /v1/members/transfer-leader",
        "DELETE /delete?key=k",
        "GET /v1/backup",
    ] {
        let answer = rote.raw(
            format!(
                "{line} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Type: text/plain\r\nOrigin: http://evil.example\r\n\
                 Sec-Fetch-Site: cross-site\r\nContent-Length: 23\r\n\r\n{{\"key\":\"k\",\"value\":\"v\"}}"
            )
            .as_bytes(),
        );
        assert_eq!(status(&answer), "403", "{line}: {}", answer.1);
        assert!(answer.1.contains("permission_denied"), "{line}: {}", answer.1);
    }
}

#[test]
fn a_backup_does_not_begin_when_only_its_head_is_asked_for() {
    let rote = Rote::deciding(|request| panic!("reached the node: {request:?}"));
    let answer = rote.call("HEAD", "/v1/backup", "");
    assert_eq!((status(&answer), &*answer.1), ("200", ""));
    assert!(answer.0.contains("application/octet-stream"), "{}", answer.0);
    assert!(!answer.0.contains("content-length"), "{}", answer.0);
}

#[test]
fn a_wrong_method_learns_the_right_one() {
    let answer = Rote::answering(Ok(Answer::NotFound)).call("PUT", "/set", "{}");
    assert!(answer.0.contains("allow: post"), "{}", answer.0);
}

#[test]
fn a_chunked_body_is_bounded_too() {
    let rote = Rote::answering(Ok(Answer::NotFound));
    let mut request =
        b"POST /set HTTP/1.1\r\nHost: h\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec();
    for _ in 0..3 {
        request.extend_from_slice(b"800\r\n");
        request.extend_from_slice(&[b' '; 0x800]);
        request.extend_from_slice(b"\r\n");
    }
    request.extend_from_slice(b"0\r\n\r\n");
    let answer = rote.raw(&request);
    assert_eq!(status(&answer), "413", "{}", answer.1);
}

fn status_answer(ready: bool) -> Answer {
    Answer::Status(Box::new(Status {
        name: "n1".into(),
        role: RoleName::Follower,
        leader: ready.then(|| "n2".into()),
        term: 3,
        commit_index: 8,
        applied_index: 7,
        revision: Revision(9),
        cluster: Some(ClusterId(0xc1)),
        version: "1.2.3".into(),
        members: vec![raftkv_protocol::Member {
            name: "n1".into(),
            identity: NodeId(0xa2),
            address: "h:1".into(),
            http: None,
            voter: true,
        }],
        ready,
        not_ready_because: (!ready).then(|| "no leader; start the others".into()),
    }))
}

#[test]
fn status_reports_the_node() {
    for (is_ready, leader, ready) in [
        (true, r#""n2""#, r#""ready":true"#),
        (
            false,
            "null",
            r#""ready":false,"not_ready_because":"no leader; start the others""#,
        ),
    ] {
        let info = raftkv_protocol::NodeInfo::new(None, raftkv_protocol::ClusterVersion::V2);
        let node = Rote::deciding(move |request| match request {
            Request::NodeInfo => Ok(Answer::NodeInfo(info.clone())),
            _ => Ok(status_answer(is_ready)),
        });
        let answer = node.call("GET", "/status", "");
        let expected = [
            r#"{"id":"n1","role":"follower","leader":"#,
            leader,
            r#","term":3,"commit_index":8,"applied_index":7,"revision":9,"#,
            r#""cluster_id":"00000000000000c1","version":"1.2.3","#,
            ready,
            r#","warnings":[],"highest_cluster_version":2,"history_seconds":null"#,
            r#","members":[{"id":"n1","address":"h:1","http":null,"voter":true}]}"#,
        ];
        assert_eq!((status(&answer), &answer.1), ("200", &expected.concat()));
    }
}

#[test]
fn readiness_gives_its_reason() {
    let answer = Rote::answering(Ok(status_answer(true))).call("GET", "/readyz", "");
    assert_eq!((status(&answer), answer.1.as_str()), ("200", r#"{"ready":true}"#));
    let answer = Rote::answering(Ok(status_answer(false))).call("GET", "/readyz", "");
    assert_eq!(status(&answer), "503");
    assert_eq!(
        answer.1,
        r#"{"error":"no leader; start the others","code":"no_leader","ready":false}"#
    );
}

#[test]
fn liveness_does_not_ask_the_node() {
    let answer = Rote::deciding(|request| panic!("asked the node: {request:?}")).call("GET", "/healthz", "");
    assert_eq!(
        (status(&answer), answer.1.as_str()),
        ("200", r#"{"healthy":true}"#)
    );
}

#[test]
fn a_write_whose_answer_is_lost_is_unknown() {
    let (node_handle, mut calls) = NodeHandle::new(EventQueue::default());
    let node = node_thread(async move {
        let mut taken = Vec::new();
        calls.take(&mut taken).await;
        calls.note_taken(1);
    });
    let listener = StdListener::bind("127.0.0.1:0").expect("loopback");
    let address = listener.local_addr().expect("bound");
    let settings = HttpSettings {
        memory: crate::runtime::MemoryBudget::default(),
        requests: RequestSettings::default(),
        undo_plans: super::UndoPlans::new(std::env::temp_dir(), 0),
        tls: Default::default(),
        hosts: Default::default(),
        access: None,
    };
    let rote = Rote {
        address,
        server: Some(
            HttpServer::start(vec![all(listener, 1)], settings, node_handle, reply_batch().1)
                .expect("starts"),
        ),
        _node: node,
    };
    let answer = rote.call("POST", "/set", r#"{"key":"k","value":"v"}"#);
    assert_eq!(status(&answer), "504", "{}", answer.1);
    assert!(answer.1.contains("outcome_unknown"), "{}", answer.1);
}

#[test]
fn a_body_that_does_not_arrive_in_time_is_refused_and_its_connection_ends() {
    let rote = Rote::answering(Ok(Answer::NotFound));
    let (head, body) =
        rote.raw(b"POST /set HTTP/1.1\r\nHost: h\r\nContent-Length: 100\r\n\r\n{\"key\":\"k\",");
    assert!(head.starts_with("http/1.1 400"), "{head}");
    assert!(body.contains("was not complete within 200ms"), "{body}");
}

//! A node whose memory is capped at 512 MiB, with calls that together would take more.

use std::cell::Cell;
use std::io::Write;
use std::ops::RangeInclusive;
use std::process::Command;

use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use raftkv_client::Client;
use raftkv_etcd::messages::*;
use raftkv_etcd::{Code, Message};
use raftkv_harness::{
    Binaries, Cluster, Deadline, LONG_PATIENCE, PATIENCE, agent, block_on, eventually, post, wait_for,
};
use raftkv_protocol::{self as native, CheckedCommand, Hello, Limits, RequestId, Speaker};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Etcd, filled, message, streams};
use crate::start_nodes_with;

const MB: usize = 1_000_000;

/// Starts nodes whose calls wait for memory as long as it takes, and whose leader stays while it is busy.
fn start_patient(count: usize, flags: &[&str]) -> Cluster {
    let timeouts = ["--request-timeout-ms=600s", "--election-timeout-ms=10s"];
    start_nodes_with(count, &[&timeouts, flags].concat())
}

fn restart_capped(cluster: &mut Cluster) {
    cluster.stop(0);
    let mut command = Command::new("sh");
    command
        .args(["-c", r#"ulimit -d 524288 && exec "$0" "$@""#])
        .arg(&Binaries::get().server);
    cluster.node_mut(0).start_with(command);
    cluster.wait_until_ready();
}

fn capped(flags: &[&str]) -> Cluster {
    let mut cluster = start_patient(1, flags);
    restart_capped(&mut cluster);
    cluster
}

fn peak_mib(cluster: &Cluster) -> usize {
    peak_mib_of(cluster, 0)
}

fn peak_mib_of(cluster: &Cluster, node: usize) -> usize {
    let id = cluster.node(node).process_id().expect("a process");
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).expect("Linux");
    let kib = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:")
        .nth(1);
    kib.expect("the node lives").parse::<usize>().expect("a number") >> 10
}

#[track_caller]
fn assert_peak_below(cluster: &Cluster, limit_mib: usize) {
    let peak = peak_mib(cluster);
    println!("peak memory: {peak} MiB");
    assert!(peak < limit_mib, "{peak} MiB, expected less than {limit_mib}");
}

pub(super) async fn send(port: u16, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port))
        .await
        .expect("the node listens");
    stream.write_all(bytes).await.expect("the node reads");
    stream
}

/// Reads until `text` arrives.
pub(super) async fn expect_text(stream: &mut TcpStream, text: &str) {
    let mut received = Vec::with_capacity(256);
    while !String::from_utf8_lossy(&received).contains(text) {
        let count = stream.read_buf(&mut received).await.expect("an answer");
        assert!(count > 0, "{}", String::from_utf8_lossy(&received));
    }
}

pub(super) fn http(target: &str, body: &str) -> Vec<u8> {
    let length = body.len();
    format!("{target} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}")
        .into()
}

/// The handshake and a write of the native protocol, whose command is not checked.
pub(super) fn native_write(command: &native::Command<'_>) -> BytesMut {
    let valid = CheckedCommand::new(
        &native::Command::Delete {
            key: b"k",
            condition: native::Condition::Always,
        },
        &Limits::default(),
    )
    .expect("a command");
    let (mut model, mut out) = (BytesMut::new(), BytesMut::new());
    native::encode_request(
        &mut model,
        RequestId(1),
        0,
        &native::Request::Write(valid.clone()),
    );
    let header = model[native::FRAME_HEADER_BYTES..]
        .strip_suffix(&valid.encoded()[..])
        .expect("the command is last");
    native::encode_hello(&mut out, &Hello::new(Speaker::Client, None, None));
    native::write_frame(&mut out, |out| {
        out.extend_from_slice(header);
        out.extend_from_slice(&postcard::to_allocvec(command).expect("plain data"));
    });
    out
}

#[test]
fn a_million_elements_are_refused_before_they_take_memory() {
    const TOO_MANY: &str = "etcdserver: too many operations in txn request";
    let cluster = capped(&[]);
    let (before, million) = (peak_mib(&cluster), "{},".repeat(MB));
    block_on(async {
        let txn = native::Txn {
            then: vec![native::Op::Txn(&[]); MB],
            ..native::Txn::default()
        };
        let mut stream = send(
            cluster.node(0).native_port(),
            &native_write(&native::Command::Txn(txn)),
        )
        .await;
        expect_text(&mut stream, "more than 50000 conditions and operations").await;
        assert_peak_below(&cluster, before + 40);
        // This has the encoding of a transaction with empty operations, and is smaller in this process.
        let txn = message!(LeaseLeasesResponse {
            leases: vec![Lease::default(); MB]
        });
        let refused = Etcd::of(&cluster, 0).await.call::<Done>("KV/Txn", txn).await;
        assert_eq!(refused.unwrap_err().message, TOO_MANY);
    });
    for (path, body, error) in [
        (
            "/v3/kv/txn",
            format!(r#"{{"success":[{million}{{}}]}}"#),
            Some(TOO_MANY),
        ),
        (
            "/v3/kv/range",
            format!(r#"{{"key":"aw==","unknown":[{million}{{}}]}}"#),
            None,
        ),
        // Like etcd, the gateway serves the first request, and ignores the others.
        (
            "/v3/kv/range",
            "{}".repeat(MB),
            Some("etcdserver: key is not provided"),
        ),
    ] {
        assert_eq!(post(&cluster.url(0, path), &body).body["message"].as_str(), error);
    }
    assert_peak_below(&cluster, before + 40);
}

#[test]
fn a_large_request_of_a_client_without_permissions_is_not_decoded() {
    let mut access = tempfile::NamedTempFile::new().unwrap();
    writeln!(
        access,
        "ops admin\nops token {}",
        raftkv_tls::token::TokenHash::of(b"secret")
    )
    .unwrap();
    let cluster = start_nodes_with(1, &["--access", access.path().to_str().unwrap()]);
    let put = |body: &str| post(&cluster.url(0, "/v3/kv/put"), body).body["message"].take();
    assert_eq!(put(&"not JSON".repeat(100_000)), put(r#"{"key":"aw=="}"#));
    block_on(async {
        let mut etcd = Etcd::of(&cluster, 0).await;
        etcd.0.metadata.insert("token", "secret".parse().unwrap());
        etcd.put("k", vec![0; MB]).await;
    });
}

#[test]
fn large_requests_of_all_ports_wait_for_each_other() {
    let cluster = capped(&[]);
    let (node, value) = (cluster.node(0), Bytes::from(vec![0; 3 * MB]));
    // All are refused when they are complete, so that the test needs no disk.
    let of_http = http("PUT /v1/kv/k", &"v".repeat(3 * MB));
    let of_native = native_write(&native::Command::Put {
        key: b"k",
        value: &value,
        condition: native::Condition::Always,
        ttl_ms: None,
    });
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let grpc = (0..300).map(async |_| {
            let put = message!(PutRequest {
                key: "k",
                value: value.slice(..1_600_000)
            });
            etcd.call::<Done>("KV/Put", put).await.unwrap_err().message
        });
        let others = [
            (node.http_port(), &of_http[..]),
            (node.native_port(), &of_native[..]),
        ]
        .repeat(40);
        let others = others.into_iter().map(async |(port, request)| {
            expect_text(&mut send(port, request).await, "2097152 bytes").await;
        });
        let (messages, _) = tokio::join!(join_all(grpc), join_all(others));
        let count = |text| messages.iter().filter(|message| *message == text).count();
        // Each waiting request has a full window of unread data, so only 60 can wait.
        let complete = count("etcdserver: request is too large");
        assert!(complete >= 60, "{complete}");
        assert_eq!(count("etcdserver: too many requests"), 300 - complete);
    });
    assert_peak_below(&cluster, 400);
}

#[test]
fn requests_beyond_the_queue_are_refused_and_the_others_finish() {
    let cluster = capped(&[]);
    let outcomes = block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let put = message!(PutRequest {
            value: vec![0; 150_000]
        });
        join_all((0..1500).map(|_| etcd.call::<Done>("KV/Put", put.clone()))).await
    });
    let count = |code| {
        outcomes
            .iter()
            .filter(|outcome| matches!(outcome, Err(status) if status.code == code))
            .count()
    };
    assert!(count(Code::InvalidArgument) >= 512);
    assert!(count(Code::ResourceExhausted) > 0);
    assert_eq!(
        count(Code::InvalidArgument) + count(Code::ResourceExhausted),
        1500
    );
    assert_peak_below(&cluster, 300);
}

/// Requests a range, and reads only the header of the response.
pub(super) async fn unread(cluster: &Cluster, method: &str, range: RangeRequest) -> h2::RecvStream {
    let response = send_call(cluster, method, &range).await;
    response.await.expect("a header").into_body()
}

/// Sends a call of the service KV on a connection of its own.
async fn send_call(cluster: &Cluster, method: &str, call: &impl Message) -> h2::client::ResponseFuture {
    let tcp = send(cluster.node(0).http_port(), b"").await;
    let (mut sender, connection) = h2::client::handshake(tcp).await.expect("HTTP/2");
    tokio::spawn(connection);
    let request = ureq::http::Request::post(format!("http://node/etcdserverpb.KV/{method}"))
        .header("content-type", "application/grpc");
    let (response, mut body) = sender
        .send_request(request.body(()).expect("a request"), false)
        .expect("a stream");
    let mut data = BytesMut::new();
    raftkv_etcd::write_frame(&mut data, call);
    body.send_data(data.freeze(), true).expect("an open stream");
    response
}

#[test]
fn large_responses_wait_for_each_other_and_not_for_a_client_that_does_not_read() {
    let cluster = capped(&[]);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.fill(400, 100_000).await;
        // These take the room and the overdraft.
        let _unread = [
            unread(&cluster, "Range", filled()).await,
            unread(&cluster, "Range", filled()).await,
        ];
        etcd.put("small", vec![0; 50_000]).await;
        assert_eq!(etcd.range(message!(RangeRequest { key: "small" })).await.count, 1);
        assert!(!cluster.node(0).output().contains("slow client"));
        let reads = (0..16).map(async |_| assert_eq!(etcd.range(filled()).await.kvs.len(), 400));
        let of_http = async {
            let mut stream = send(cluster.node(0).http_port(), &http("GET /v1/kv/k00000", "")).await;
            expect_text(&mut stream, &"v".repeat(100_000)).await;
        };
        tokio::join!(join_all(reads), of_http);
        eventually("a closed connection", || {
            cluster.node(0).output().contains("slow client")
        });
    });
    assert_peak_below(&cluster, 400);
}

#[test]
fn a_large_range_of_the_gateway_is_not_in_memory_twice() {
    let mut cluster = start_patient(1, &["--overlay-mib", "32"]);
    block_on(async { Etcd::of(&cluster, 0).await.fill(150, MB).await });
    restart_capped(&mut cluster);
    let request = agent().post(cluster.url(0, "/v3/kv/range"));
    let mut response = request.send(r#"{"key":"aw==","range_end":"bA=="}"#).unwrap();
    let text = response
        .body_mut()
        .with_config()
        .limit(u64::MAX)
        .read_to_vec()
        .unwrap();
    let listed: serde_json::Value = serde_json::from_slice(&text).unwrap();
    assert_eq!(listed["kvs"].as_array().map(Vec::len), Some(150));
    assert_peak_below(&cluster, 350);
}

/// The handshake and these requests of the native protocol.
fn native_requests(requests: impl Iterator<Item = native::Request>) -> BytesMut {
    let mut out = BytesMut::new();
    native::encode_hello(&mut out, &Hello::new(Speaker::Client, None, None));
    for (number, request) in requests.enumerate() {
        native::encode_request(&mut out, RequestId(number as u64), 600_000, &request);
    }
    out
}

fn native_gets(numbers: std::ops::Range<usize>) -> BytesMut {
    native_requests(numbers.map(|number| native::Request::Get {
        key: format!("k{number:05}").into(),
        consistency: native::Consistency::Linearizable,
    }))
}

#[test]
fn unread_values_of_medium_size_count_against_the_budget() {
    const VALUES: usize = 4000;
    let mut cluster = start_patient(1, &["--overlay-mib", "8", "--cache-mib", "8"]);
    block_on(async { Etcd::of(&cluster, 0).await.fill(VALUES, 16_000).await });
    restart_capped(&mut cluster);
    block_on(async {
        let (mut unread, requests) = (Vec::new(), native_gets(0..VALUES));
        for _ in 0..12 {
            unread.push(send(cluster.node(0).native_port(), &requests).await);
            let etcd = Etcd::of(&cluster, 0).await;
            assert_eq!(etcd.range(filled()).await.kvs.len(), VALUES);
        }
    });
    assert_peak_below(&cluster, 400);
}

/// `COLD_VALUES=6000` runs it at ten times the size.
#[test]
fn many_calls_for_large_values_on_disk_do_not_read_them_all_at_once() {
    let count = std::env::var("COLD_VALUES").map_or(600, |count| count.parse().unwrap());
    let mut cluster = start_patient(1, &["--overlay-mib", "32", "--cache-mib", "8"]);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async { Etcd::of(&cluster, 0).await.fill(count, MB).await });
    restart_capped(&mut cluster);
    let key = |number| format!("k{number:05}");
    runtime.block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let reads = (0..count).map(async |number| {
            let read = etcd.range(message!(RangeRequest { key: key(number) })).await;
            assert_eq!(read.kvs[0].value.len(), MB);
        });
        join_all(reads).await;
    });
    assert_peak_below(&cluster, 400);
    restart_capped(&mut cluster);
    let client = Client::builder()
        .endpoints(cluster.endpoints())
        .timeout(LONG_PATIENCE);
    runtime.block_on(async {
        let (client, etcd) = (client.build().unwrap(), Etcd::of(&cluster, 0).await);
        let _unread = send(cluster.node(0).native_port(), &native_gets(0..count)).await;
        let reads = (0..count).map(async |number| {
            client
                .get(key(number))
                .await
                .unwrap()
                .map(|record| record.value.len())
        });
        assert!(join_all(reads).await.iter().all(|length| *length == Some(MB)));
        let deletes = (0..count).map(async |number| client.delete(key(number)).await.unwrap());
        join_all(deletes).await;
        assert_eq!(etcd.range(filled()).await.count, 0);
    });
    assert_peak_below(&cluster, 400);
}

/// Lets `write` send 100 transactions with answers of 10 MB, which nobody reads. Those that the node refuses, because it
/// cannot begin them within a second, are sent again.
fn unread_answers_do_not_pile_up<T>(write: &impl AsyncFn(&Cluster) -> T) {
    const WRITES: u64 = 100;
    let cluster = start_patient(1, &[]);
    let node = cluster.node(0);
    let refusals = || node.metric("raftkv_writes_refused_total").expect("a counter") as u64;
    block_on(async {
        Etcd::of(&cluster, 0).await.fill(10, MB).await;
        let (revision_before, refusals_before) = (node.status().revision, refusals());
        let (mut unread, mut applied) = (Vec::new(), 0);
        while applied < WRITES {
            unread.extend(join_all((applied..WRITES).map(|_| write(&cluster))).await);
            applied = wait_for("all writes", Deadline::after(LONG_PATIENCE), || {
                let applied = node.http().status()?.revision - revision_before;
                match unread.len() as u64 - applied - (refusals() - refusals_before) {
                    0 => Ok(applied),
                    missing => Err(format!("{missing} are missing")),
                }
            });
            println!("{applied} of {} writes were applied", unread.len());
        }
    });
    assert_peak_below(&cluster, 600);
}

#[test]
fn unread_answers_of_writes_do_not_pile_up_in_http() {
    let get = |number| serde_json::json!({"get": {"key": format!("k{number:05}")}});
    let put = serde_json::json!({"put": {"key": "done", "value": ""}});
    let txn = serde_json::json!({"then": Vec::from_iter((0..10).map(get).chain([put]))});
    let request = http("POST /v1/txn", &txn.to_string());
    unread_answers_do_not_pile_up(&async |cluster| send(cluster.node(0).http_port(), &request).await);
}

#[test]
fn unread_answers_of_writes_do_not_pile_up_in_the_native_protocol() {
    let keys = Vec::from_iter((0..10).map(|number| format!("k{number:05}")));
    let gets = keys.iter().map(|key| native::Op::Get {
        keys: native::Keys::One(key.as_bytes()),
        shape: native::Shape::Records,
        limit: None,
    });
    let put = native::Op::Put {
        key: b"done",
        value: b"",
        lifetime: native::Lifetime::Unlimited,
        previous: native::Previous::Unwanted,
    };
    let request = native_write(&native::Command::Txn(native::Txn {
        then: gets.chain([put]).collect(),
        ..native::Txn::default()
    }));
    unread_answers_do_not_pile_up(&async |cluster| send(cluster.node(0).native_port(), &request).await);
}

#[test]
fn unread_answers_of_writes_do_not_pile_up_in_grpc() {
    let put = message!(RequestOp {
        request_put: message!(PutRequest { key: "done" })
    });
    let txn = message!(TxnRequest {
        success: vec![
            message!(RequestOp {
                request_range: filled()
            }),
            put
        ]
    });
    unread_answers_do_not_pile_up(&async |cluster| send_call(cluster, "Txn", &txn).await.await);
}

/// Sends a request on `calls.end()` connections at once, and reads the answers. Returns the number of those with the
/// status 200.
///
/// The node refuses the calls that it cannot begin within a second, so their number depends on the machine. They are
/// repeated until the node has admitted `calls.start()`.
fn all_at_once(port: u16, request: &[u8], calls: RangeInclusive<usize>) -> usize {
    let ((min, clients), admitted) = (calls.into_inner(), Cell::new(0));
    let call = async |_| loop {
        let mut stream = send(port, request).await;
        let mut status = [0; 12];
        let is_done = stream.read_exact(&mut status).await.is_ok() && status.ends_with(b"200");
        if !status.ends_with(b"429") {
            admitted.set(admitted.get() + 1);
            break tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.is_ok() && is_done;
        } else if admitted.get() >= min {
            break false;
        }
    };
    // The answers can have gigabytes, which take longer than `block_on` waits.
    let calls = async { tokio::time::timeout(2 * LONG_PATIENCE, join_all((0..clients).map(call))).await };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let results = runtime.expect("a runtime").block_on(calls).expect("all answers");
    let done = results.into_iter().filter(|is_done| *is_done).count();
    println!("{done} of {clients} calls have succeeded");
    done
}

#[test]
fn many_writes_with_large_answers_in_json_wait_for_room_or_lose_their_answers() {
    let mut cluster = start_patient(1, &[]);
    block_on(async { Etcd::of(&cluster, 0).await.fill(10, MB).await });
    // The cap counts virtual memory, which is twice the resident one under this load.
    cluster.stop(0);
    cluster.start_all();
    cluster.wait_until_ready();
    let port = cluster.node(0).http_port();
    let of_gateway = http(
        "POST /v3/kv/put",
        r#"{"key":"azAwMDAw","ignore_value":true,"prev_kv":true}"#,
    );
    assert!(all_at_once(port, &of_gateway, 400..=400) >= 90);
    assert_peak_below(&cluster, 350);
    restart_capped(&mut cluster);
    let txn = r#"{"then":[{"get":{"prefix":"k"}},{"put":{"key":"done","value":""}}]}"#;
    assert!(all_at_once(port, &http("POST /v1/txn", txn), 6..=100) >= 6);
    assert_peak_below(&cluster, 450);
}

#[test]
fn large_answers_from_the_leader_do_not_pile_up_in_a_follower() {
    let cluster = start_patient(3, &[]);
    block_on(async { Etcd::of(&cluster, 0).await.fill(18, MB).await });
    let follower = (cluster.wait_for_leader(Deadline::after(PATIENCE)) + 1) % 3;
    let txn = r#"{"then":[{"get":{"prefix":"k"}},{"put":{"key":"done","value":""}}]}"#;
    let port = cluster.node(follower).http_port();
    assert!(all_at_once(port, &http("POST /v1/txn", txn), 3..=100) >= 3);
    let peak = peak_mib_of(&cluster, follower);
    assert!(peak < 350, "{peak} MiB");
}

#[test]
fn many_native_connections_that_read_keep_no_buffers_or_pages_beyond_the_budget() {
    for load in [
        "get --value-bytes 30000 --keys 3000 --clients 20000 --connections 500",
        "scan --value-bytes 100000 --keys 500 --clients 1000 --connections 200",
    ] {
        let cluster = start_nodes_with(1, &[]);
        let output = Command::new(&Binaries::get().kvbench)
            .args(load.split(' '))
            .args(["--duration", "3s", "--warmup", "0s", "--endpoints"])
            .args(cluster.endpoints())
            .output()
            .expect("kvbench starts");
        println!("{}", String::from_utf8_lossy(&output.stdout));
        assert!(peak_mib(&cluster) > 50, "the load has not run: {output:?}");
        assert_peak_below(&cluster, 450);
    }
}

#[test]
fn control_characters_count_with_their_size_in_json() {
    let cluster = capped(&[]);
    block_on(async {
        for key in ["k1", "k2", "k3", "k4", "k5", "k6", "k7", "k8", "k9"] {
            Etcd::of(&cluster, 0).await.put(key, vec![0; MB]).await;
        }
    });
    let port = cluster.node(0).http_port();
    let txn = http("POST /v1/txn", r#"{"then":[{"get":{"prefix":"k"}}]}"#);
    assert_eq!(all_at_once(port, &txn, 6..=6), 6);
    assert!(all_at_once(port, &http("GET /v1/kv?from=k1&to=k2", ""), 1..=80) > 0);
    assert_peak_below(&cluster, 400);
}

#[test]
fn the_parsed_bodies_of_transactions_do_not_wait_for_their_answers() {
    let cluster = capped(&["--threads", "2"]);
    let gets = (0..50_000).map(|number| serde_json::json!({"get": {"key": format!("k{number}")}}));
    let txn = serde_json::json!({"then": Vec::from_iter(gets)}).to_string();
    assert!(all_at_once(cluster.node(0).http_port(), &http("POST /v1/txn", &txn), 1..=24) > 0);
    assert_peak_below(&cluster, 400);
}

#[test]
fn clients_that_stop_sending_lose_their_memory_to_others() {
    let cluster = capped(&[]);
    let node = cluster.node(0);
    let of_http = http("POST /set", &" ".repeat(8 * MB));
    let of_native = native_write(&native::Command::Delete {
        key: &of_http,
        condition: native::Condition::Always,
    });
    block_on(async {
        let requests = [
            (node.http_port(), &of_http[..]),
            (node.native_port(), &of_native[..]),
        ]
        .repeat(5);
        let _stalled = join_all(
            requests
                .iter()
                .map(|(port, request)| send(*port, &request[..8 * MB])),
        )
        .await;
        Etcd::of(&cluster, 0).await.put("k", vec![0; MB]).await;
        eventually("a closed connection", || node.output().contains("slow client"));
    });
}

#[test]
fn incomplete_messages_of_websockets_count_against_the_budget() {
    let cluster = capped(&[]);
    let node = cluster.node(0);
    let upgrade = format!("GET /v3/kv/put HTTP/1.1\r\nHost: h\r\n{}\r\n", streams::UPGRADE);
    let message = streams::frame(0x81, &vec![b' '; 3 * MB]);
    block_on(async {
        let stalled = (0..20).map(async |_| {
            let mut socket = send(node.http_port(), upgrade.as_bytes()).await;
            expect_text(&mut socket, "\r\n\r\n").await;
            // The node may close this connection already.
            let _ = socket.write_all(&message[..3 * MB]).await;
            socket
        });
        let _stalled = join_all(stalled).await;
        Etcd::of(&cluster, 0).await.put("k", vec![0; MB]).await;
        eventually("a closed connection", || node.output().contains("slow client"));
    });
}

#[test]
fn a_listing_of_keys_does_not_hold_their_values() {
    let mut cluster = start_patient(1, &["--overlay-mib", "8", "--cache-mib", "1"]);
    block_on(async { Etcd::of(&cluster, 0).await.fill(400, 100_000).await });
    restart_capped(&mut cluster);
    let before = peak_mib(&cluster);
    let keys = message!(RequestOp {
        request_range: RangeRequest {
            keys_only: true,
            ..filled()
        }
    });
    let txn = message!(TxnRequest {
        success: vec![keys; 16]
    });
    let read: TxnResponse =
        block_on(async { Etcd::of(&cluster, 0).await.call("KV/Txn", txn).await.unwrap() });
    assert_eq!(read.responses[15].response_range.as_ref().unwrap().kvs.len(), 400);
    assert_peak_below(&cluster, before + 100);
}

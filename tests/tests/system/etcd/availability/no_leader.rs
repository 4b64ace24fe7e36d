//! A node that merely lacks a leader treats the clients of the etcd API as etcd does.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use raftkv_etcd::messages::*;
use raftkv_etcd::{Code, Status};
use raftkv_harness::{Cluster, PATIENCE, block_on, eventually, get, post};

use super::{Etcd, WATCH, filled, in_time, message, next, next_change, start_with_proxies};
use crate::{start_nodes, start_nodes_with};

/// The time-out of calls that are to outlast a fault of the test.
const LONG: &str = "600000";

/// Waits until the node has had no leader for longer than an election.
pub(super) fn wait_until_leaderless(cluster: &Cluster, node: usize) {
    eventually("the node gives up on its leader", || {
        // A slow start can have logged the same line.
        let status = cluster.node(node).http().post("/v3/maintenance/status", b"{}");
        status.is_ok_and(|status| status.body["leader"].is_null())
            && cluster.node(node).output().contains("this node cannot serve")
    });
}

/// Cuts a node off, and waits for the effect.
fn cut_off(cluster: &Cluster, node: usize) {
    cluster.network().isolate(node);
    wait_until_leaderless(cluster, node);
}

/// Sends a call of the gateway, and returns its connection.
fn begin_json(cluster: &Cluster, node: usize, path: &str, body: &str) -> BufReader<TcpStream> {
    begin_json_with(cluster, node, (path, ""), body)
}

/// The same with further header fields.
fn begin_json_with(
    cluster: &Cluster,
    node: usize,
    (path, fields): (&str, &str),
    body: &str,
) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.node(node).http_port())).expect("connects");
    stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\n{fields}Content-Length: {}",
        body.len()
    );
    write!(stream, "{head}\r\n\r\n{body}").expect("sent");
    BufReader::new(stream)
}

/// The next response of a stream of the gateway.
fn next_json(stream: &mut BufReader<TcpStream>) -> String {
    let mut lines = stream.lines().map(Result::unwrap);
    lines
        .find(|line| line.starts_with('{'))
        .expect("the stream is open")
}

fn put_request(key: &'static str) -> PutRequest {
    message!(PutRequest { key: key })
}

impl Etcd {
    fn with_deadline(&self, timeout: &str) -> Etcd {
        let mut hurried = self.clone();
        hurried
            .0
            .metadata
            .insert("grpc-timeout", timeout.parse().expect("ASCII"));
        hurried
    }

    async fn local_listing(&self) -> RangeResponse {
        let serializable = true;
        in_time(self.range(RangeRequest {
            serializable,
            ..filled()
        }))
        .await
    }
}

/// Libraries such as `etcd3gw` never resume a watch or a renewal, and `etcdctl lock` cannot resume after a compaction.
#[test]
fn watches_renewals_and_calls_outlast_a_partition() {
    let (cluster, leader, follower) = start_with_proxies(LONG);
    block_on(async {
        let (healthy, etcd) = (
            Etcd::of(&cluster, leader).await,
            Etcd::of(&cluster, follower).await,
        );
        let id = etcd.grant().await;
        let mut renewals = etcd.keep_alive(id).await;
        renewals.next::<LeaseResponse>().await.unwrap();
        let mut quiet = etcd.watch(message!(WatchCreateRequest { key: "k" })).await;
        let mut json = begin_json(
            &cluster,
            follower,
            "/v3/watch",
            r#"{"create_request":{"key":"aw=="}}"#,
        );
        assert!(next_json(&mut json).contains("created"));
        etcd.put("other", "").await;
        let revision = etcd.put("other", "").await;
        etcd.call::<Done>("KV/Compact", CompactionRequest { revision })
            .await
            .unwrap();

        // The connection gets no GOAWAY, which would fail the next calls of Rust's `etcd-client`, and those of this test.
        cut_off(&cluster, follower);
        healthy.put("k", "v").await;
        renewals.send(&Lease { id }).unwrap();
        let heal = async {
            // More listings wait than the node reads at a time, and hold up none that needs no leader.
            assert_eq!(etcd.local_listing().await.count, 0);
            cluster.network().heal();
        };
        let listings = join_all((0..100).map(|_| etcd.range(filled())));
        let (_, listings, ()) = tokio::join!(biased; etcd.put("waits", ""), listings, heal);
        assert!(listings.iter().all(|listing| listing.count == 1));
        assert_eq!(
            in_time(renewals.next::<LeaseResponse>())
                .await
                .unwrap()
                .unwrap()
                .ttl,
            600
        );
        assert_eq!(next_change(&mut quiet).await, EventType::Put);
        assert!(next_json(&mut json).contains("events"));
    });
}

/// Patroni lists and watches again without a pause if its watch fails.
#[test]
fn only_a_watch_that_requires_a_leader_ends_or_is_refused() {
    let mut cluster = start_nodes(2);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let revision = etcd.put("k", "v").await;
        let mut strict = etcd
            .requiring_leader()
            .watch(message!(WatchCreateRequest { key: "k" }))
            .await;
        cluster.node_mut(1).kill9();
        let ended = in_time(strict.next::<Done>()).await.unwrap_err();
        assert_eq!(
            (ended.code, &*ended.message),
            (Code::Unavailable, "etcdserver: no leader")
        );
        wait_until_leaderless(&cluster, 0);

        let etcd = Etcd::of(&cluster, 0).await;
        let refused = etcd.requiring_leader().0.stream(WATCH, &Empty {}).await;
        assert_eq!(refused.unwrap_err().message, "etcdserver: no leader");
        let mut stored = etcd
            .watch(message!(WatchCreateRequest {
                key: "k",
                start_revision: revision
            }))
            .await;
        assert_eq!(next_change(&mut stored).await, EventType::Put);
        let mut present = etcd.watch(message!(WatchCreateRequest { key: "k" })).await;
        let status: StatusResponse = etcd.call("Maintenance/Status", Empty {}).await.unwrap();
        assert_eq!(
            (status.leader, status.errors),
            (0, vec!["etcdserver: no leader".to_owned()])
        );
        let health = |query| get(&cluster.url(0, query)).status;
        assert_eq!(
            [health("/health"), health("/health?serializable=true")],
            [503, 200]
        );

        cluster.node_mut(1).start();
        cluster.wait_until_ready();
        let revision = etcd.put("k", "v").await;
        for watch in [&mut stored, &mut present] {
            let events = in_time(next(watch)).await.events;
            assert_eq!(events[0].kv.as_ref().unwrap().mod_revision, revision);
        }
    });
}

/// A client with several addresses takes a time-out for a reason to try again, and `no leader` for a failure.
#[test]
fn a_call_times_out_after_five_seconds_and_two_election_timeouts() {
    let mut cluster = start_nodes_with(2, &["--election-timeout-ms", "500"]);
    let killed = Instant::now();
    cluster.node_mut(1).kill9();
    wait_until_leaderless(&cluster, 0);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let txn = message!(TxnRequest {
            success: vec![message!(RequestOp {
                request_put: put_request("k")
            })]
        });
        let assert_times_out = async |call: &mut (dyn Future<Output = Result<Done, Status>> + Unpin),
                                      expected: (Code, &str)| {
            let begun = Instant::now();
            let status = in_time(call).await.unwrap_err();
            assert_eq!((status.code, &*status.message), expected);
            assert!(begun.elapsed() >= Duration::from_secs(6), "{:?}", begun.elapsed());
        };
        let mut put = Box::pin(etcd.call("KV/Put", put_request("k")));
        let mut delete = Box::pin(etcd.call("KV/DeleteRange", message!(DeleteRangeRequest { key: "k" })));
        let mut txn = Box::pin(etcd.call("KV/Txn", txn));
        let mut listing = Box::pin(etcd.call("KV/Range", filled()));
        let mut renewal = Box::pin(async { Ok(etcd.keep_alive(1).await.next().await?.unwrap()) });
        // Go's client repeats a write only after the first of these errors.
        let never_proposed = (Code::DeadlineExceeded, "context deadline exceeded");
        let timed_out = (Code::Unavailable, "etcdserver: request timed out");
        // As in etcd, a read waits for the end of the present round of one time-out, and then for a whole one.
        let two_rounds = Duration::from_secs(12);
        let mut read = Box::pin(etcd.call("KV/Range", message!(RangeRequest { key: "k" })));
        tokio::join!(
            assert_times_out(&mut put, never_proposed),
            assert_times_out(&mut delete, never_proposed),
            assert_times_out(&mut txn, never_proposed),
            async {
                assert_times_out(&mut listing, timed_out).await;
                assert!(killed.elapsed() >= two_rounds);
            },
            async {
                assert_times_out(&mut read, timed_out).await;
                assert!(killed.elapsed() >= two_rounds);
            },
            assert_times_out(&mut renewal, timed_out),
        );
    });
    // Our own clients try another node.
    assert_eq!(
        post(&cluster.url(0, "/set"), r#"{"key":"k","value":"v"}"#).body["code"],
        "no_leader"
    );
}

#[test]
fn a_write_whose_client_has_given_up_is_never_applied() {
    let (cluster, _, follower) = start_with_proxies(LONG);
    block_on(async {
        cut_off(&cluster, follower);
        let etcd = Etcd::of(&cluster, follower).await;
        // This client does not cancel its call at the deadline.
        let late = in_time(
            etcd.with_deadline("200m")
                .call::<Done>("KV/Put", put_request("k late")),
        )
        .await;
        assert_eq!(late.unwrap_err().code, Code::DeadlineExceeded);

        let pending = async |count: f64| {
            while cluster.node(follower).metric("raftkv_requests_waiting") != Some(count) {
                // The task of the connection needs its turn.
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let json = begin_json(&cluster, follower, "/v3/kv/put", r#"{"key":"ayBqc29u"}"#);
        let mut kept = Box::pin(etcd.put("k kept", ""));
        tokio::select! {
            biased;
            _ = &mut kept => panic!("a write without a leader"),
            outcome = etcd.call::<Done>("KV/Put", put_request("k cancelled")) => panic!("{outcome:?}"),
            () = in_time(pending(3.0)) => {}
        }
        drop(json);
        in_time(pending(1.0)).await;

        cluster.network().heal();
        in_time(kept).await;
        let keys = Vec::from_iter(etcd.range(filled()).await.kvs.into_iter().map(|kv| kv.key));
        assert_eq!(keys, ["k kept"]);
    });
}

/// Some clients send a deadline that has just passed in this form.
#[test]
fn a_time_out_of_zero_is_over_in_grpc_and_no_limit_in_the_gateway() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        for zero in ["0n", "0m"] {
            let late = etcd.with_deadline(zero);
            let put = late.call::<Done>("KV/Put", put_request("k late")).await;
            assert_eq!(put.unwrap_err().code, Code::DeadlineExceeded);
            let lock = late.lock(etcd.grant().await).await.unwrap();
            assert_eq!(lock.unwrap_err().code, Code::DeadlineExceeded);
        }
        let mut json = begin_json_with(
            &cluster,
            0,
            ("/v3/kv/put", "Grpc-Timeout: 0n\r\n"),
            r#"{"key":"aw=="}"#,
        );
        let mut status = String::new();
        json.read_line(&mut status).unwrap();
        assert!(status.contains(" 200 "), "{status}");
        assert_eq!(etcd.range(filled()).await.count, 1);
    });
}

#[test]
fn a_write_that_a_former_leader_has_lost_fails_so_that_the_go_client_repeats_it() {
    let (cluster, leader, follower) = start_with_proxies(LONG);
    block_on(async {
        let (old, other) = (
            Etcd::of(&cluster, leader).await,
            Etcd::of(&cluster, follower).await,
        );
        old.put("other", "").await;
        cluster.network().isolate(leader);
        let overwrite = async {
            // A read, unlike a write, cannot get lost on its way to the old leader.
            while other.call::<Done>("KV/Range", filled()).await.is_err() {}
            other.put("other", "").await;
            cluster.network().heal();
        };
        let lost = old.call::<Done>("KV/Put", put_request("k"));
        let (lost, ()) = tokio::join!(biased; in_time(lost), in_time(overwrite));
        assert_eq!(lost.unwrap_err().message, "context deadline exceeded");
        assert_eq!(other.range(filled()).await.count, 0);
    });
}

/// After a power cut, the first node lets calls wait for the others. Behind a firewall, it gets no share of the calls.
#[test]
fn a_restarted_node_leaves_handshakes_open_and_unanswered_until_it_has_caught_up() {
    let mut cluster = start_nodes(2);
    assert_eq!(cluster.set(0, "k", "v").status, 200);
    cluster.kill9_all();
    cluster.node_mut(0).start();
    wait_until_leaderless(&cluster, 0);
    assert_eq!(post(&cluster.url(0, "/v3/maintenance/status"), "{}").status, 200);
    let stale = post(
        &cluster.url(0, "/v3/kv/range"),
        r#"{"key":"aw==","serializable":true}"#,
    );
    assert_eq!(stale.status, 200);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let mut status = Box::pin(etcd.call::<StatusResponse>("Maintenance/Status", Empty {}));
        // A node that served or closed the connection would have done so in this time.
        tokio::time::timeout(Duration::from_secs(3), &mut status)
            .await
            .unwrap_err();
        cluster.node_mut(1).start();
        assert_ne!(in_time(status).await.unwrap().leader, 0);
        assert_eq!(etcd.range(filled()).await.count, 1);
    });
}

/// A starting etcd lets the calls of `etcd3gw` wait, for longer than its time-out.
#[test]
fn calls_of_the_gateway_wait_for_the_end_of_a_start() {
    let mut cluster = start_nodes_with(2, &["--request-timeout-ms", "1000"]);
    assert_eq!(cluster.set(0, "k", "v").status, 200);
    cluster.kill9_all();
    cluster.node_mut(0).start();
    wait_until_leaderless(&cluster, 0);
    let mut calls = [
        ("kv/put", r#"{"key":"aw=="}"#),
        ("kv/range", r#"{"key":"aw=="}"#),
        ("lease/keepalive", r#"{"ID":1}"#),
    ]
    .map(|(path, body)| begin_json(&cluster, 0, &format!("/v3/{path}"), body));
    // The start lasts for twice their time-out.
    block_on(async {
        let handshake = Etcd::of(&cluster, 0).await;
        let status = handshake.call::<Done>("Maintenance/Status", Empty {});
        tokio::time::timeout(Duration::from_secs(2), status)
            .await
            .unwrap_err();
    });
    cluster.node_mut(1).start();
    for call in &mut calls {
        let mut status = String::new();
        call.read_line(&mut status).unwrap();
        assert!(status.contains(" 200 "), "{status}");
    }
    assert!(next_json(&mut calls[2]).starts_with(r#"{"result""#));
}

/// Go's client opens its stream of renewals again 0.5 s after each refusal.
#[test]
fn a_new_stream_of_renewals_waits_a_second_before_it_is_refused() {
    let mut cluster = start_nodes(2);
    cluster.node_mut(1).kill9();
    wait_until_leaderless(&cluster, 0);
    block_on(async {
        let (etcd, begun) = (Etcd::of(&cluster, 0).await.requiring_leader(), Instant::now());
        let refused = in_time(
            etcd.0
                .stream("/etcdserverpb.Lease/LeaseKeepAlive", &Lease { id: 1 }),
        )
        .await;
        let status = match refused {
            Ok(mut stream) => in_time(stream.next::<Done>()).await.unwrap_err(),
            Err(status) => status,
        };
        assert_eq!(status.code, Code::Unavailable);
        assert!(begun.elapsed() >= Duration::from_secs(1), "{:?}", begun.elapsed());
    });
}

#[test]
fn a_quiet_watch_that_a_stop_ends_can_resume_after_a_compaction() {
    let mut cluster = start_nodes_with(1, &["--watch-progress-notify-interval", "10m"]);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let watch = |key: &'static str, progress_notify: bool| {
            etcd.watch(message!(WatchCreateRequest {
                key: key,
                progress_notify: progress_notify
            }))
        };
        let (mut quiet, mut unasked, mut busy) =
            tokio::join!(watch("k", true), watch("k", false), watch("busy", true));
        let revision = etcd.put("busy", "").await;
        assert_eq!(next_change(&mut busy).await, EventType::Put);
        etcd.call::<Done>("KV/Compact", CompactionRequest { revision })
            .await
            .unwrap();
        cluster.stop(0);
        let progress = next(&mut quiet).await;
        assert_eq!(
            (progress.header.unwrap().revision, progress.events.len()),
            (revision, 0)
        );
        for watch in [&mut quiet, &mut unasked, &mut busy] {
            assert_eq!(watch.next::<Done>().await.unwrap_err().code, Code::Unavailable);
        }
    });
}

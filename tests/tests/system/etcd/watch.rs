//! Streams of watches: progress, slow readers, large revisions, and their ends.

mod costs;

use std::time::Duration;

use raftkv_etcd::messages::*;
use raftkv_etcd::{COMPACTED, Channel};
use raftkv_harness::{Cluster, Deadline, Links, block_on, eventually, get, ok};
use raftkv_server::testing::TestServer;

use super::{Etcd, filled, message, next, wait_for_metric};
use crate::start_nodes;

fn from(revision: i64) -> WatchCreateRequest {
    message!(WatchCreateRequest {
        key: "k",
        range_end: "l",
        start_revision: revision
    })
}

#[test]
fn progress_never_overtakes_the_events_of_a_slow_reader() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let mut stream = etcd.watch(from(0)).await;
        stream
            .send(&message!(WatchRequest {
                create_request: message!(WatchCreateRequest { key: "idle" })
            }))
            .unwrap();
        assert!(next(&mut stream).await.created);
        // More than the window of the stream and the queue of the server, so the first watch lags.
        etcd.fill(160, 100_000).await;
        let last = etcd.put("other", "").await;
        let mut keys = Vec::new();
        let progress = loop {
            stream
                .send(&message!(WatchRequest {
                    progress_request: Empty {}
                }))
                .unwrap();
            // A request is dropped while a watch lags, so clients repeat it.
            match tokio::time::timeout(std::time::Duration::from_millis(100), next(&mut stream)).await {
                Ok(response) if response.watch_id == -1 => break response,
                Ok(response) => keys.extend(response.events.into_iter().map(|event| event.kv.unwrap().key)),
                Err(_) => {}
            }
        };
        assert_eq!(
            keys,
            Vec::from_iter((0..160).map(|number| format!("k{number:05}")))
        );
        assert_eq!(progress.header.unwrap().revision, last);
    });
}

#[test]
fn a_revision_of_any_size_arrives_whole_or_in_fragments() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.fill(10, 1_000_000).await;
        let create = WatchCreateRequest {
            prev_kv: true,
            ..from(0)
        };
        let mut whole = etcd.watch(create.clone()).await;
        let mut fragments = etcd
            .watch(WatchCreateRequest {
                fragment: true,
                ..create
            })
            .await;
        etcd.call::<Done>(
            "KV/DeleteRange",
            message!(DeleteRangeRequest {
                key: "k",
                range_end: "l"
            }),
        )
        .await
        .unwrap();
        let events = next(&mut whole).await.events;
        assert_eq!(events.len(), 10);
        for (number, expected) in events.chunks(2).enumerate() {
            let fragment = next(&mut fragments).await;
            assert!(fragment.events == expected && fragment.fragment == (number < 4));
        }
    });
}

#[test]
fn one_connection_carries_many_streams_whose_watches_end_with_it() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let mut streams = futures_util::future::join_all((0..1000).map(|_| etcd.watch(from(0)))).await;
        etcd.put("k", "v").await;
        for stream in &mut streams {
            assert_eq!(next(stream).await.events.len(), 1);
        }
        wait_for_metric(&cluster, "raftkv_watches 1000");
    });
    wait_for_metric(&cluster, "raftkv_watches 0");
}

#[test]
fn revisions_from_before_a_restore_are_compacted() {
    let mut cluster = start_nodes(1);
    cluster.set(0, "k", "saved");
    let backup = cluster.directory().join("backup");
    ok(cluster.kvctl().run(&["backup", backup.to_str().unwrap()]));
    let lost = cluster.set(0, "k", "lost").revision().unwrap().cast_signed();
    cluster.stop(0);
    cluster.restore(0, backup);
    cluster.start_node(0);
    cluster.wait_until_ready();
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        assert_eq!(
            etcd.call::<Done>(
                "KV/Range",
                RangeRequest {
                    revision: lost,
                    ..filled()
                }
            )
            .await,
            Err(COMPACTED)
        );
        let end = next(&mut etcd.watch(from(lost + 1)).await).await;
        assert!(end.canceled);
        let mut again = etcd.watch(from(end.compact_revision)).await;
        etcd.put("k", "new").await;
        assert_eq!(next(&mut again).await.events[0].kv.as_ref().unwrap().value, "new");
    });
}

#[test]
fn events_of_the_compacted_revision_have_no_previous_record() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.put("k", "1").await;
        let revision = etcd.put("k", "2").await;
        etcd.call::<Done>("KV/Compact", CompactionRequest { revision })
            .await
            .unwrap();
        let mut stream = etcd
            .watch(WatchCreateRequest {
                prev_kv: true,
                ..from(revision)
            })
            .await;
        assert_eq!(next(&mut stream).await.events[0].prev_kv, None);
        etcd.put("k", "3").await;
        assert_eq!(
            next(&mut stream).await.events.remove(0).prev_kv.unwrap().value,
            "2"
        );
    });
}

#[test]
fn a_watch_beyond_the_limit_of_the_node_is_refused_and_its_stream_continues() {
    let directory = tempfile::tempdir().unwrap();
    let server = TestServer::start(&directory.path().join("data"), "--http 127.0.0.1:0", |bounds| {
        bounds.max_watches = 1
    })
    .unwrap();
    let address = server.http_address().unwrap();
    eventually("the node is ready", || {
        get(&format!("http://{address}/readyz")).status == 200
    });
    block_on(async {
        let tcp = tokio::net::TcpStream::connect(address).await.unwrap();
        let etcd = Etcd(Channel::new(tcp, format!("http://{address}")).await.unwrap());
        let mut stream = etcd.watch(from(0)).await;
        stream
            .send(&message!(WatchRequest {
                create_request: from(0)
            }))
            .unwrap();
        let refused = next(&mut stream).await;
        assert!(refused.created && refused.canceled && refused.cancel_reason.contains("limit of 1 watches"));
        etcd.put("k", "v").await;
        assert_eq!(next(&mut stream).await.events.len(), 1);
    });
    server.stop().unwrap();
}

#[test]
fn watches_of_a_stream_begin_together_and_are_answered_in_order() {
    let flags = [
        "--log-segment-mib=1",
        "--request-timeout-ms=60s",
        "--election-timeout-ms=10s",
    ];
    let mut cluster = Cluster::prepare_with(2, Links::Proxied, &flags);
    cluster.start_all();
    cluster.wait_until_ready();
    let create = |watch_id: i64, start_revision: i64| {
        let create = message!(WatchCreateRequest {
            key: "k",
            watch_id: watch_id,
            start_revision: start_revision
        });
        message!(WatchRequest {
            create_request: create
        })
    };
    // Every second watch needs a read. If each had its own, this delay alone would add up to 100 s.
    cluster.network().delay(0, 1, Duration::from_millis(200));
    let deadline = Deadline::seconds(90);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let mut stream = etcd.watch(message!(WatchCreateRequest { key: "k" })).await;
        let cancel = message!(WatchRequest {
            cancel_request: WatchCancelRequest { watch_id: 5 }
        });
        let others = [create(1001, 2), create(7, 0), cancel, create(5, 0)];
        for request in (1..=1000).map(|id| create(id, id % 2 * 2)).chain(others) {
            stream.send(&request).unwrap();
        }
        let created = (1..=1001).map(|id| (id, true, false));
        for expected in created.chain([(-1, true, true), (5, false, true), (5, true, false)]) {
            let answer = next(&mut stream).await;
            assert_eq!((answer.watch_id, answer.created, answer.canceled), expected);
        }
        etcd.put("k", "v").await;
        let mut notified = Vec::new();
        while notified.len() < 1002 {
            notified.push(next(&mut stream).await.watch_id);
        }
        notified.sort_unstable();
        assert_eq!(notified, Vec::from_iter(0..=1001));
    });
    assert!(!deadline.has_passed());
    wait_for_metric(&cluster, "raftkv_watches 0");
}

#[test]
fn only_a_native_watch_gets_progress_before_its_start() {
    let cluster = crate::start_nodes_with(1, &["--watch-progress-notify-interval=100ms"]);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let start = etcd.put("a", "").await + 3;
        let create = WatchCreateRequest {
            progress_notify: true,
            ..from(start)
        };
        let mut stream = etcd.watch(create).await;
        let path = format!("/v1/watch?prefix=k&start_revision={start}&progress_ms=100");
        let native = raftkv_harness::agent().get(cluster.url(0, &path)).call().unwrap();
        let lines = std::io::BufRead::lines(std::io::BufReader::new(native.into_body().into_reader()));
        let ids = lines.map(Result::unwrap).filter(|line| line.starts_with("id: "));
        for id in ids.take(4) {
            assert!(id.ends_with(&format!(".{}", start - 1)), "{id}");
        }
        let early = tokio::time::timeout(Duration::from_millis(100), next(&mut stream)).await;
        assert!(early.is_err(), "{early:?}");
    });
}

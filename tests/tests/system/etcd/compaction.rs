//! Watches and the end of history, by `Compact` or by its limits.

use raftkv_client::{ErrorCode, KeySpan, Revision};
use raftkv_etcd::COMPACTED;
use raftkv_etcd::messages::*;
use raftkv_harness::{Cluster, agent, block_on, eventually, get, incompressible, ok};

use super::{Etcd, message, next};
use crate::client::{client, run};
use crate::{start_nodes, start_nodes_with};

fn wait_for_trim(cluster: &Cluster, node: usize, through: i64) {
    eventually("the end of history", || {
        let history = get(&cluster.url(node, "/v1/history?key=none")).body;
        history["oldest_revision"].as_i64() > Some(through)
    });
}

fn from(key: &'static str, revision: i64) -> WatchCreateRequest {
    message!(WatchCreateRequest {
        key: key,
        start_revision: revision
    })
}

/// Returns whether a watch of a prefix can begin, and if so writes a key there. All interfaces must agree.
fn resumes(cluster: &Cluster, prefix: &'static str, revision: i64) -> bool {
    let url = cluster.url(0, &format!("/v1/watch?prefix={prefix}&start_revision={revision}"));
    let by_http = agent().get(&url).call().expect("an answer").status() == 200;
    let span = KeySpan::prefix(prefix.as_bytes());
    let refusal = run(async {
        let watch = client(cluster)
            .watch(span.clone())
            .from_revision(Revision(revision.cast_unsigned()));
        let first = watch
            .progress(std::time::Duration::from_millis(100))
            .stream()
            .next()
            .await;
        first.expect("an item").err().and_then(|error| error.code())
    });
    assert_eq!(refusal, (!by_http).then_some(ErrorCode::Compacted), "{prefix}");
    block_on(async {
        let create = WatchCreateRequest {
            range_end: span.to.expect("an end"),
            ..from(prefix, revision)
        };
        let etcd = Etcd::of(cluster, 0).await;
        let mut stream = etcd.watch(create).await;
        if by_http {
            let put = etcd.put(format!("{prefix}/late"), "").await;
            assert_eq!(
                next(&mut stream).await.events[0]
                    .kv
                    .as_ref()
                    .expect("a record")
                    .mod_revision,
                put
            );
        } else {
            assert!(next(&mut stream).await.compact_revision > revision, "{prefix}");
        }
    });
    by_http
}

#[test]
fn quiet_watches_resume_after_history_has_ended_until_a_client_compacts() {
    let mut cluster = start_nodes_with(1, &["--history-seconds", "1"]);
    for key in ["a", "b", "c", "d", "put", "gone"] {
        cluster.set(0, key, "seen");
    }
    let missed = 8;
    cluster.set(0, "put", "missed");
    cluster.node(0).http().delete("gone").unwrap();
    cluster.set(0, "other", "");
    wait_for_trim(&cluster, 0, missed + 1);
    let check = |cluster: &Cluster, quiet| {
        let resumed = [quiet, "put", "gone"].map(|prefix| resumes(cluster, prefix, missed));
        assert_eq!(resumed, [true, false, false]);
    };
    check(&cluster, "a");
    // A backup flushes the memtable.
    let backup = cluster.directory().join("backup");
    ok(cluster.kvctl().run(&["backup", backup.to_str().unwrap()]));
    cluster.kill9_all();
    cluster.start_all();
    cluster.wait_until_ready();
    check(&cluster, "b");

    let compact = |revision| {
        block_on(async {
            let etcd = Etcd::of(&cluster, 0).await;
            etcd.call::<Done>("KV/Compact", CompactionRequest { revision })
                .await
                .err()
        })
    };
    assert_eq!([compact(missed), compact(missed)], [None, Some(COMPACTED)]);
    check(&cluster, "c");
    assert_eq!(compact(missed + 1), None);
    assert!(!resumes(&cluster, "d", missed));
}

#[test]
fn a_compacted_value_is_in_no_new_backup_or_archive() {
    let cluster = start_nodes(1);
    let text = incompressible(5000);
    let (small, large, kept) = (&text[..40], &text[40..4000], &text[4000..]);
    for (key, value) in [("small", small), ("large", large), ("kept", kept)] {
        cluster.set(0, key, value);
    }
    cluster.set(0, "small", "replaced");
    cluster.node(0).http().delete("large").unwrap();
    let revision = cluster.set(0, "later", "").revision().unwrap().cast_signed();
    cluster.set(0, "latest", "");
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let compacted = etcd.call::<Done>("KV/Compact", CompactionRequest { revision });
        compacted.await.unwrap();
    });
    let path = |name: &str| cluster.directory().join(name).display().to_string();
    let (kvctl, backup, archive) = (cluster.kvctl(), path("backup"), path("archive"));
    ok(kvctl.run(&["backup", &backup]));
    let _archiver = kvctl.start(&["archive", "run", &archive, "--interval", "50ms"]);
    eventually("the first backup of the archive", || {
        let status = kvctl.run(&["archive", "status", &archive, "-o", "json"]).stdout;
        serde_json::from_str::<serde_json::Value>(&status)
            .is_ok_and(|status| status["restorable"][0].is_object())
    });
    let folders = std::fs::read_dir(&archive).unwrap().flatten();
    let files = folders
        .flat_map(|folder| std::fs::read_dir(folder.path()))
        .flatten()
        .flatten();
    let archived = Vec::from_iter(files.flat_map(|file| std::fs::read(file.path())).flatten());
    for bytes in [std::fs::read(&backup).unwrap(), archived] {
        let has = |value: &str| bytes.windows(20).any(|part| part == &value.as_bytes()[10..30]);
        assert_eq!([small, large, kept].map(has), [false, false, true]);
    }
}

#[test]
fn a_quiet_watch_continues_at_a_node_that_receives_a_snapshot() {
    let flags = ["--overlay-mib", "1", "--log-tail-mib", "0", "--history-mib", "0"];
    let mut cluster = start_nodes_with(3, &flags);
    cluster.set(2, "quiet", "seen");
    cluster.stop(2);
    cluster.wait_for_leader(raftkv_harness::Deadline::after(raftkv_harness::PATIENCE));
    cluster.set(0, "gone", "");
    cluster.node(0).http().delete("gone").unwrap();
    let value = "v".repeat(200_000);
    for number in 0..100 {
        cluster.set(0, &format!("busy{}", number % 10), &value);
    }
    wait_for_trim(&cluster, 0, 4);
    cluster.start_node(2);
    eventually("the port", || {
        std::net::TcpStream::connect(("127.0.0.1", cluster.node(2).http_port())).is_ok()
    });
    block_on(async {
        // The first watch usually begins before the snapshot arrives, and the second one after it.
        let etcd = Etcd::of(&cluster, 2).await;
        let early = etcd.watch(from("quiet", 3)).await;
        cluster.wait_until_caught_up();
        let late = etcd.watch(from("quiet", 3)).await;
        assert!(
            next(&mut etcd.watch(from("gone", 4)).await)
                .await
                .compact_revision
                > 4
        );
        etcd.put("quiet", "new").await;
        for mut stream in [early, late] {
            let response = next(&mut stream).await;
            assert_eq!(response.events.len(), 1, "{response:?}");
            assert_eq!(response.events[0].kv.as_ref().unwrap().value, "new");
        }
    });
    assert!(cluster.node(2).metric("raftkv_snapshots_received_total") > Some(0.0));
}

#[test]
fn watches_that_keep_up_survive_a_compaction_at_the_current_revision() {
    const WATCHES: usize = 50;
    let cluster = start_nodes(1);
    block_on(async {
        let (etcd, watcher) = (Etcd::of(&cluster, 0).await, Etcd::of(&cluster, 0).await);
        let mut previous = etcd.put("a", vec![0; 100_000]).await;
        let create = message!(WatchCreateRequest {
            key: "a",
            prev_kv: true
        });
        let mut stream = watcher.watch(create.clone()).await;
        for _ in 1..WATCHES {
            stream
                .send(&message!(WatchRequest {
                    create_request: create.clone()
                }))
                .unwrap();
            assert!(next(&mut stream).await.created);
        }
        for round in 1..=2 {
            // The events exceed the window of the stream and the queue of the server.
            let put = etcd.put("a", vec![round; 100_000]).await;
            let revision = etcd.put("b", "").await;
            etcd.call::<Done>("KV/Compact", CompactionRequest { revision })
                .await
                .unwrap();
            // New requests get no grace.
            let read = etcd.call::<Done>(
                "KV/Range",
                message!(RangeRequest {
                    key: "a",
                    revision: put
                }),
            );
            assert_eq!(read.await.unwrap_err(), COMPACTED);
            let mut late = etcd
                .watch(WatchCreateRequest {
                    start_revision: put,
                    ..create.clone()
                })
                .await;
            assert_eq!(next(&mut late).await.compact_revision, revision);
            for _ in 0..WATCHES {
                let mut response = next(&mut stream).await;
                assert!(!response.canceled, "{response:?}");
                let event = response.events.remove(0);
                assert_eq!(
                    [event.prev_kv, event.kv].map(|kv| kv.unwrap().mod_revision),
                    [previous, put]
                );
            }
            previous = put;
        }
    });
}

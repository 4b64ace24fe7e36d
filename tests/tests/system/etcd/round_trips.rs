//! Requests to the node and to the leader that a call needs, and calls that it must not wait for.

use futures_util::future::join_all;
use raftkv_etcd::messages::*;
use raftkv_etcd::{COMPACTED, Code, Status};
use raftkv_harness::{Cluster, Deadline, Links, PATIENCE, block_on, post};

use super::{Etcd, filled, message, next};
use crate::start_nodes;

fn key(number: usize) -> String {
    format!("k{number:05}")
}

fn gets(numbers: impl IntoIterator<Item = usize>, revision: i64) -> Vec<RequestOp> {
    let get = |number| {
        message!(RangeRequest {
            key: key(number),
            revision: revision
        })
    };
    numbers
        .into_iter()
        .map(|number| {
            message!(RequestOp {
                request_range: get(number)
            })
        })
        .collect()
}

/// Runs a transaction. Returns the size of each value, and the number of reads that the node has answered for it.
async fn read(cluster: &Cluster, etcd: &Etcd, txn: TxnRequest) -> Result<(Vec<Option<usize>>, f64), Status> {
    let answered = |kind| {
        let series = format!(r#"raftkv_requests_total{{kind="{kind}",from="client",code="ok"}}"#);
        cluster.node(0).metric(&series).unwrap_or(0.0)
    };
    let before = answered("get") + answered("range");
    let response: TxnResponse = etcd.call("KV/Txn", txn).await?;
    let ranges = response.responses.into_iter().filter_map(|op| op.response_range);
    let sizes = ranges.map(|range| range.kvs.first().map(|kv| kv.value.len()));
    Ok((sizes.collect(), answered("get") + answered("range") - before))
}

#[test]
fn the_gets_of_a_transaction_share_a_request_and_so_do_its_conditions() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.fill(40, 10).await;
        let sizes = [vec![Some(10); 40], vec![None; 10]].concat();
        let plain = message!(TxnRequest {
            success: gets(0..50, 0)
        });
        assert_eq!(read(&cluster, &etcd, plain).await, Ok((sizes.clone(), 1.0)));

        let version = |number| {
            message!(Compare {
                key: key(number),
                version: i64::from(number < 40)
            })
        };
        let guarded = |last| {
            message!(TxnRequest {
                compare: Vec::from_iter((0..49).map(version).chain([last])),
                success: gets(0..50, 0),
                failure: gets([45, 5], 0),
            })
        };
        assert_eq!(
            read(&cluster, &etcd, guarded(version(49))).await,
            Ok((sizes, 2.0))
        );
        let failing = guarded(message!(Compare { key: key(0) }));
        assert_eq!(
            read(&cluster, &etcd, failing).await,
            Ok((vec![None, Some(10)], 2.0))
        );
    });
}

#[test]
fn only_changed_keys_of_a_past_revision_are_read_from_history() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.fill(50, 10).await;
        let revision = etcd.put(key(7), "changed").await;
        let at = |revision| {
            message!(TxnRequest {
                success: gets(0..50, revision)
            })
        };
        assert_eq!(
            read(&cluster, &etcd, at(revision - 1)).await,
            Ok((vec![Some(10); 50], 2.0))
        );
        let future = read(&cluster, &etcd, at(revision + 1)).await;
        assert_eq!(future.unwrap_err().code, Code::OutOfRange);

        etcd.call::<Done>("KV/Compact", CompactionRequest { revision })
            .await
            .unwrap();
        let unchanged = message!(TxnRequest {
            success: gets(0..2, revision - 1)
        });
        assert_eq!(read(&cluster, &etcd, unchanged).await.unwrap_err(), COMPACTED);
        assert_eq!(read(&cluster, &etcd, at(revision)).await.unwrap().1, 1.0);
    });
}

#[test]
fn large_values_of_a_transaction_are_read_a_page_at_a_time() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.fill(9, 400_000).await;
        let txn = message!(TxnRequest {
            success: gets(0..9, 0)
        });
        assert_eq!(
            read(&cluster, &etcd, txn).await,
            Ok((vec![Some(400_000); 9], 3.0))
        );
    });
}

#[test]
fn a_rate_limit_counts_any_key_of_a_transaction() {
    let cluster = start_nodes(1);
    let limit = format!(r#"{{"prefix":"{}","rate":0}}"#, key(5));
    assert_eq!(post(&cluster.url(0, "/v1/limits"), &limit).status, 200);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let txn = |keys| {
            message!(TxnRequest {
                success: gets(0..keys, 0)
            })
        };
        assert_eq!(read(&cluster, &etcd, txn(5)).await, Ok((vec![None; 5], 1.0)));
        let refused = read(&cluster, &etcd, txn(10)).await.unwrap_err();
        assert_eq!(refused.code, Code::ResourceExhausted);
    });
}

#[test]
fn a_rate_limit_counts_each_watch_of_a_burst_once() {
    let cluster = start_nodes(1);
    assert_eq!(
        post(&cluster.url(0, "/v1/limits"), r#"{"prefix":"k","rate":20}"#).status,
        200
    );
    block_on(async {
        let create = message!(WatchCreateRequest { key: "k" });
        let mut stream = Etcd::of(&cluster, 0).await.watch(create.clone()).await;
        let create = message!(WatchRequest {
            create_request: create
        });
        (0..18).for_each(|_| stream.send(&create).unwrap());
        for _ in 0..18 {
            assert_eq!(next(&mut stream).await.cancel_reason, "");
        }
    });
}

/// Two nodes with the keys of [`Etcd::fill`], which keep their roles while they do not hear each other.
fn patient_pair() -> Cluster {
    let flags = [
        "--log-segment-mib=1",
        "--request-timeout-ms=10m",
        "--election-timeout-ms=60s",
    ];
    let mut cluster = Cluster::prepare_with(2, Links::Proxied, &flags);
    cluster.start_all();
    cluster.wait_until_ready();
    let follower = 1 - cluster.wait_for_leader(Deadline::after(PATIENCE));
    block_on(async { Etcd::of(&cluster, follower).await.fill(3, 1).await });
    cluster
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    let answer = tokio::time::timeout(PATIENCE, future).await;
    answer.expect("it does not wait for the other node")
}

#[test]
fn watches_begin_at_the_local_revision_without_the_other_node() {
    let cluster = patient_pair();
    block_on(async {
        for node in 0..2 {
            let etcd = Etcd::of(&cluster, node).await;
            let revision = etcd.put("k", "before").await;
            cluster.network().isolate(node);
            let create = message!(WatchCreateRequest { key: "k" });
            let mut stream = in_time(etcd.watch(create.clone())).await;
            let create = message!(WatchRequest {
                create_request: create
            });
            for id in 1..20 {
                stream.send(&create).unwrap();
                let created = in_time(next(&mut stream)).await;
                assert_eq!(
                    (created.created, created.canceled, created.watch_id),
                    (true, false, id)
                );
                assert_eq!(created.header.unwrap().revision, revision);
            }
            cluster.network().heal();
            etcd.put("k", "after").await;
            for _ in 0..20 {
                let events = next(&mut stream).await.events;
                let revisions = events.into_iter().map(|event| event.kv.unwrap().mod_revision);
                assert_eq!(Vec::from_iter(revisions), [revision + 1]);
            }
        }
    });
}

#[test]
fn a_watch_gets_exactly_the_changes_after_the_revision_of_its_creation() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let writer = async {
            loop {
                etcd.put("k", "v").await;
            }
        };
        let watcher = async {
            let create = message!(WatchRequest {
                create_request: message!(WatchCreateRequest { key: "k" })
            });
            for _ in 0..50 {
                let seen = etcd.range(filled()).await.header.unwrap().revision;
                let mut stream = etcd.0.stream(super::WATCH, &create).await.unwrap();
                let revision = next(&mut stream).await.header.unwrap().revision;
                let first = next(&mut stream).await.events.remove(0).kv.unwrap();
                assert!(revision >= seen);
                assert_eq!(first.mod_revision, revision + 1);
            }
        };
        tokio::select! {
            () = writer => {}
            () = watcher => {}
        }
    });
}

#[test]
fn a_list_does_not_wait_for_pending_counts() {
    let cluster = patient_pair();
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.range(filled()).await;
        cluster.network().isolate(0);
        let counts = join_all((0..40).map(|_| {
            etcd.range(RangeRequest {
                count_only: true,
                ..filled()
            })
        }));
        // The first lists can overtake the counts.
        let lists = async {
            for _ in 0..20 {
                let list = etcd.range(RangeRequest {
                    serializable: true,
                    ..filled()
                });
                assert_eq!(in_time(list).await.kvs.len(), 3);
            }
            cluster.network().heal();
        };
        let (counts, ()) = tokio::join!(counts, lists);
        assert!(counts.iter().all(|count| count.count == 3));
    });
}

//! Transactions: the rules of etcd, ranges of any size, and reads without a log entry.

use std::process::Command;

use raftkv_etcd::messages::*;
use raftkv_etcd::{COMPACTED, Channel, Status};
use raftkv_harness::{Deadline, Node, NodeFlags, PortBlock, block_on};
use tokio::net::TcpStream;

use super::{Etcd, filled, message};
use crate::start_nodes;

fn put(put: PutRequest) -> RequestOp {
    message!(RequestOp { request_put: put })
}

fn set(key: &'static str, value: &'static str) -> RequestOp {
    put(message!(PutRequest {
        key: key,
        value: value
    }))
}

fn read(read: RangeRequest) -> RequestOp {
    message!(RequestOp { request_range: read })
}

fn get(key: &'static str) -> RangeRequest {
    message!(RangeRequest { key: key })
}

fn delete(key: &'static str, range_end: &'static str) -> RequestOp {
    message!(RequestOp {
        request_delete_range: message!(DeleteRangeRequest {
            key: key,
            range_end: range_end,
            prev_kv: true
        })
    })
}

fn nested(txn: TxnRequest) -> RequestOp {
    message!(RequestOp { request_txn: txn })
}

fn then(success: impl Into<Vec<RequestOp>>) -> TxnRequest {
    message!(TxnRequest { success: success })
}

/// The condition that all keys of a range have this version.
fn version(key: &'static str, range_end: &'static str, version: i64) -> Compare {
    message!(Compare {
        key: key,
        range_end: range_end,
        version: version
    })
}

fn ranges(response: TxnResponse) -> Vec<RangeResponse> {
    let found = response.responses.into_iter().filter_map(|op| op.response_range);
    found.map(without_header).collect()
}

fn without_header(range: RangeResponse) -> RangeResponse {
    RangeResponse {
        header: None,
        ..range
    }
}

impl Etcd {
    async fn transact(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        self.call("KV/Txn", request).await
    }

    async fn record_of(&self, key: &'static str) -> KeyValue {
        self.range(get(key)).await.kvs.remove(0)
    }
}

#[test]
fn a_transaction_follows_the_rules_of_etcd() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let grant = LeaseGrantRequest { ttl: 600, id: 7 };
        etcd.call::<Done>("Lease/LeaseGrant", grant).await.unwrap();
        let old = etcd.put("a", "kept").await;
        let keep_value = |key: &'static str| {
            put(message!(PutRequest {
                key: key,
                ignore_value: true,
                lease: 7
            }))
        };
        etcd.transact(then([keep_value("a")])).await.unwrap();
        assert_eq!(etcd.record_of("a").await.value, "kept");
        let keep_lease = put(message!(PutRequest {
            key: "a",
            value: "new",
            ignore_lease: true
        }));
        // The nested condition sees the version from before the put, and the read sees the put.
        let inner = message!(TxnRequest {
            compare: [version("a", "", 2)],
            success: [read(get("a"))]
        });
        let mut response = etcd.transact(then([keep_lease, nested(inner)])).await.unwrap();
        let seen = ranges(response.responses.remove(1).response_txn.unwrap())
            .remove(0)
            .kvs
            .remove(0);
        assert_eq!((&seen.value[..], seen.lease, seen.version), (&b"new"[..], 7, 3));
        assert_eq!(etcd.record_of("a").await, seen);

        let revision = seen.mod_revision;
        etcd.call::<Done>("KV/Compact", CompactionRequest { revision })
            .await
            .unwrap();
        let at = |revision| read(RangeRequest { revision, ..get("a") });
        for (op, error) in [
            (keep_value("missing"), "etcdserver: key not found"),
            (at(old), &COMPACTED.message),
            (
                at(1000),
                "etcdserver: mvcc: required revision is a future revision",
            ),
            (
                delete("b", "\0"),
                "etcdserver: duplicate key given in txn request",
            ),
        ] {
            let before = etcd.put("b", "before").await;
            let failing = vec![set("b", "lost"), op];
            assert_eq!(
                etcd.transact(then(failing.clone())).await.unwrap_err().message,
                error
            );
            let other = message!(TxnRequest {
                success: [set("b", "written"), at(before)],
                failure: failing
            });
            let response = etcd.transact(other).await.unwrap();
            assert_eq!(response.header.as_ref().unwrap().revision, before + 1);
            assert_eq!(ranges(response)[0].kvs[0], seen);
        }

        // A delete without an end may cover a later put, unless the key would change twice.
        let refused = etcd.transact(then([delete("b", "\0"), set("b", "again")])).await;
        assert!(refused.unwrap_err().message.contains("duplicate key"));
        etcd.transact(then([delete("b", "\0"), set("c", "new")]))
            .await
            .unwrap();
        let rest = etcd
            .range(message!(RangeRequest {
                key: "b",
                range_end: "\0"
            }))
            .await;
        assert_eq!((rest.count, &rest.kvs[0].key[..]), (1, &b"c"[..]));
    });
}

#[test]
fn a_transaction_without_writes_needs_no_log_entry_and_if_serializable_no_majority() {
    let mut cluster = start_nodes(3);
    let guarded = |serializable, key_version| {
        let read = |key| {
            read(RangeRequest {
                serializable,
                ..get(key)
            })
        };
        message!(TxnRequest {
            compare: [version("a", "", key_version), version("a", "c", 1)],
            success: [read("a")],
            failure: [nested(then([read("b")]))],
        })
    };
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.transact(then([set("a", "1"), set("b", "2")])).await.unwrap();
        let index = async || {
            let status = etcd
                .call::<StatusResponse>("Maintenance/Status", Done::default())
                .await;
            status.unwrap().raft_index
        };
        let before = index().await;
        for _ in 0..50 {
            assert_eq!(
                ranges(etcd.transact(guarded(false, 1)).await.unwrap())[0].kvs[0].value,
                "1"
            );
        }
        // The leader writes a few entries of its own.
        assert!(index().await < before + 25);
    });
    cluster.stop(1);
    cluster.stop(2);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let mut response = etcd.transact(guarded(true, 2)).await.unwrap();
        assert!(!response.succeeded);
        let inner = response.responses.remove(0).response_txn.unwrap();
        assert_eq!(ranges(inner)[0].kvs[0].value, "2");
    });
}

#[test]
fn a_transaction_without_writes_sees_one_revision() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let writer = async {
            for _ in 0..100 {
                etcd.transact(then([set("a", ""), set("b", "")])).await.unwrap();
                etcd.transact(then([delete("a", "c")])).await.unwrap();
            }
        };
        let reader = async {
            let reads = vec![read(get("a")), read(get("b"))];
            let txn = message!(TxnRequest {
                compare: [version("b", "", 1), version("a", "", 1)],
                success: reads.clone(),
                failure: reads
            });
            for _ in 0..200 {
                let response = etcd.transact(txn.clone()).await.unwrap();
                // The keys exist at even revisions.
                let exist = response.header.as_ref().unwrap().revision % 2 == 0;
                assert_eq!(response.succeeded, exist);
                assert!(
                    ranges(response)
                        .iter()
                        .all(|range| range.count == i64::from(exist))
                );
            }
        };
        tokio::join!(writer, reader);
    });
}

/// `TXN_KEYS` sets the number of keys.
#[test]
fn conditions_counts_and_limited_reads_cover_ranges_of_any_size() {
    let keys = std::env::var("TXN_KEYS").map_or(10_500, |keys| keys.parse().unwrap());
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.fill(keys, 8).await;
        let limited = |limit, target: SortTarget, order: SortOrder| RangeRequest {
            limit,
            sort_target: target as i32,
            sort_order: order as i32,
            ..filled()
        };
        let reads = [
            RangeRequest {
                count_only: true,
                ..filled()
            },
            limited(2, SortTarget::Key, SortOrder::Ascend),
            limited(2, SortTarget::Key, SortOrder::Descend),
            limited(3, SortTarget::Mod, SortOrder::Descend),
            RangeRequest {
                keys_only: true,
                ..limited(2, SortTarget::Value, SortOrder::Ascend)
            },
            RangeRequest {
                min_create_revision: 3,
                max_mod_revision: 3,
                limit: 128,
                ..filled()
            },
        ];
        let writes = [set("k00007", "own"), set("kz", "a"), delete("k00000", "k00002")];
        for (writes, holds) in [
            (&[][..], true),
            (&writes, true),
            (&[set("x", "")], false),
            (&[], false),
        ] {
            let ops = [writes, &reads.clone().map(read)].concat();
            let txn = message!(TxnRequest {
                compare: [version("k", "l", 1)],
                success: ops.clone(),
                failure: ops
            });
            let response = etcd.transact(txn).await.unwrap();
            assert_eq!(response.succeeded, holds);
            let found = ranges(response);
            assert_eq!(found.len(), reads.len());
            for (found, read) in found.into_iter().zip(&reads) {
                assert_eq!(found, without_header(etcd.range(read.clone()).await), "{read:?}");
            }
        }
        assert_eq!(etcd.range(reads[0].clone()).await.count, keys as i64 - 1);
    });
}

#[test]
fn records_beyond_the_limit_of_the_store_are_read_from_history() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.fill(25, 1 << 20).await;
        let mut expected = etcd.range(filled()).await.kvs;
        let last = RangeRequest {
            limit: 22,
            sort_order: SortOrder::Descend as i32,
            ..filled()
        };
        let txn = message!(TxnRequest {
            compare: [version("k", "l", 1)],
            success: [
                set("k00024", "own"),
                delete("k00023", ""),
                read(last),
                set("kz", "later"),
                delete("k", "k00024"),
            ]
        });
        let mut response = etcd.transact(txn).await.unwrap();
        let deleted = response.responses.remove(4).response_delete_range.unwrap();
        expected.truncate(23);
        assert!(deleted.deleted == 23 && deleted.prev_kvs == expected);
        expected.push(etcd.record_of("k00024").await);
        expected.reverse();
        let found = ranges(response).remove(0);
        assert!(found.kvs == expected[..22] && found.more && found.count == 24);
    });
}

#[test]
fn data_of_cluster_version_1_is_served_by_the_present_rules() {
    let (directory, ports) = (tempfile::tempdir().unwrap(), PortBlock::take().unwrap());
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/released/5f48e0e.tar.gz");
    let unpacked = Command::new("tar")
        .args(["xzf", archive])
        .current_dir(directory.path())
        .status();
    assert!(unpacked.unwrap().success());
    let (native_port, http_port) = (ports.port(0), ports.port(1));
    let flags =
        format!("--id n1 --listen 127.0.0.1:{native_port} --http 127.0.0.1:{http_port} --data-dir node");
    let flags = NodeFlags {
        name: "n1".to_owned(),
        arguments: flags.split(' ').map(str::to_owned).collect(),
        http_port,
        native_port,
    };
    let mut node = Node::new(flags, directory.path());
    node.start();
    node.wait_until_ready(Deadline::seconds(60));
    block_on(async {
        let tcp = TcpStream::connect(("127.0.0.1", http_port)).await.unwrap();
        let etcd = Etcd(
            Channel::new(tcp, format!("http://127.0.0.1:{http_port}"))
                .await
                .unwrap(),
        );
        let old = etcd.put("a", "old").await;
        let touch = message!(PutRequest {
            key: "a",
            ignore_value: true
        });
        etcd.check_idempotency().await.unwrap();
        // Version 1 had no idempotency keys, and no command that keeps a value.
        let once = etcd.with_key("the same");
        for _ in 0..2 {
            once.transact(then([put(touch.clone())])).await.unwrap();
        }
        let past = read(RangeRequest {
            revision: old,
            ..get("a")
        });
        let ops = [set("a", "new"), past, read(get("a"))];
        let found = ranges(etcd.transact(then(ops)).await.unwrap());
        assert_eq!((found[0].kvs[0].version, found[1].kvs[0].version), (1, 3));
    });
}

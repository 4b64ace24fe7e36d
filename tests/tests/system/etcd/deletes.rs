//! Deletes of more keys than one step of a node deletes.
//!
//! `DELETED_KEYS=1000000` runs them at full size on three nodes. They then also check the term, and print the
//! memory of each node. `DELETED_VALUE_BYTES` sets the size of the values.

use raftkv_etcd::messages::*;
use raftkv_harness::{Cluster, Deadline, Node, wait_for};

use super::{Etcd, filled, message, next};
use crate::start_nodes_with;

const LEASE: i64 = 7;

fn setting(name: &str) -> Option<usize> {
    std::env::var(name)
        .ok()
        .map(|number| number.parse().expect("a number"))
}

/// Runs a future, without a time limit in a run of full size.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    if setting("DELETED_KEYS").is_none() {
        return raftkv_harness::block_on(future);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(future)
}

fn key(number: usize) -> String {
    format!("k/registry/objects/{number:013}")
}

/// A cluster with many keys.
struct Filled {
    cluster: Cluster,
    keys: usize,
}

impl Filled {
    fn start(lease: i64) -> Filled {
        let flags = ["--max-txn-ops", "2000", "--request-timeout-ms", "600000"];
        let (nodes, keys) = setting("DELETED_KEYS").map_or((1, 10_100), |keys| (3, keys));
        let cluster = start_nodes_with(nodes, &flags);
        let value = bytes::Bytes::from(vec![b'v'; setting("DELETED_VALUE_BYTES").unwrap_or(100)]);
        block_on(async {
            let etcd = Etcd::of(&cluster, 0).await;
            let grant = LeaseGrantRequest { ttl: 3600, id: LEASE };
            etcd.call::<LeaseResponse>("Lease/LeaseGrant", grant)
                .await
                .expect("a lease");
            let put = |number| {
                message!(RequestOp {
                    request_put: message!(PutRequest {
                        key: key(number),
                        value: value.clone(),
                        lease: lease
                    })
                })
            };
            for first in (0..keys).step_by(1000) {
                let puts = Vec::from_iter((first..keys.min(first + 1000)).map(put));
                etcd.call::<Done>("KV/Txn", message!(TxnRequest { success: puts }))
                    .await
                    .expect("puts");
            }
        });
        Filled { cluster, keys }
    }

    /// Checks that `delete` removes all keys at one revision for a reader, for a watch and after a crash.
    fn assert_atomic(mut self, delete: impl AsyncFnOnce(&Etcd) -> Option<ResponseHeader>) {
        let revision = block_on(async {
            let etcd = Etcd::of(&self.cluster, 0).await;
            let before = etcd
                .range(message!(RangeRequest { key: "k" }))
                .await
                .header
                .expect("a header");
            let mut watch = etcd
                .watch(message!(WatchCreateRequest {
                    key: "k",
                    range_end: "l",
                    fragment: true
                }))
                .await;
            self.report_memory("before");
            let (after, ()) = tokio::join!(delete(&etcd), self.read_until_deleted(before.revision));
            assert_eq!(after.expect("a header").revision, before.revision + 1);
            self.report_memory("deleted");
            let mut seen = 0;
            while seen < self.keys {
                let part = next(&mut watch).await;
                for kv in part.events.into_iter().map(|event| event.kv.expect("a record")) {
                    assert_eq!((kv.key, kv.mod_revision), (key(seen).into(), before.revision + 1));
                    seen += 1;
                }
                assert_eq!(part.fragment, seen < self.keys);
            }
            let last = etcd.range(filled()).await.header.expect("a header");
            if setting("DELETED_KEYS").is_some() {
                println!("term before {}, after {}", before.raft_term, last.raft_term);
                assert_eq!(before.raft_term, last.raft_term);
            }
            last.revision
        });
        self.report_memory("watched");
        self.cluster.kill9_all();
        self.cluster.start_all();
        block_on(self.assert_counts(revision));
    }

    /// Reads the first and the last key at the last node, until they are gone.
    async fn read_until_deleted(&self, before: i64) {
        let etcd = Etcd::of(&self.cluster, self.cluster.nodes().len() - 1).await;
        etcd.range(message!(RangeRequest { key: "k" })).await;
        for number in [0, self.keys - 1].into_iter().cycle() {
            let read = etcd
                .range(message!(RangeRequest {
                    key: key(number),
                    serializable: true
                }))
                .await;
            let is_before = read.header.expect("a header").revision == before;
            assert_eq!(read.count, i64::from(is_before), "key {number}");
            if !is_before {
                return;
            }
        }
    }

    async fn assert_counts(&self, deleted_at: i64) {
        let is_ready = || self.cluster.nodes().iter().try_for_each(Node::ready);
        wait_for(
            "the nodes have repeated the delete",
            Deadline::seconds(600),
            is_ready,
        );
        let etcd = Etcd::of(&self.cluster, 0).await;
        let last_keys = message!(RangeRequest {
            key: key(self.keys - 100),
            range_end: "l",
            revision: deleted_at - 1
        });
        assert_eq!(etcd.range(last_keys).await.count, 100);
        assert_eq!(etcd.range(filled()).await.count, 0);
    }

    /// Prints the memory of each node and its peak since the last call, in a run of full size on Linux.
    fn report_memory(&self, when: &str) {
        for node in self
            .cluster
            .nodes()
            .iter()
            .filter(|_| setting("DELETED_KEYS").is_some())
        {
            let process = format!("/proc/{}", node.process_id().expect("the node runs"));
            let status = std::fs::read_to_string(format!("{process}/status")).unwrap_or_default();
            let sizes = status
                .lines()
                .filter(|line| line.starts_with("VmRSS") || line.starts_with("VmHWM"));
            println!("{when}: {} {}", node.name(), Vec::from_iter(sizes).join(" "));
            let _ = std::fs::write(format!("{process}/clear_refs"), "5");
        }
    }
}

#[test]
fn a_large_range_is_deleted_at_one_revision() {
    let filled = Filled::start(0);
    let keys = filled.keys as i64;
    filled.assert_atomic(async |etcd| {
        let delete = message!(DeleteRangeRequest {
            key: "k",
            range_end: "l"
        });
        let response: DeleteRangeResponse = etcd.call("KV/DeleteRange", delete).await.unwrap();
        assert_eq!(response.deleted, keys);
        response.header
    });
}

#[test]
fn a_large_lease_lists_all_its_keys_and_ends_at_one_revision() {
    let filled = Filled::start(LEASE);
    block_on(async {
        let etcd = Etcd::of(&filled.cluster, 0).await;
        let update = message!(PutRequest {
            key: key(0),
            lease: LEASE
        });
        etcd.call::<Done>("KV/Put", update).await.unwrap();
        for (keys, count) in [(false, 0), (true, filled.keys)] {
            let request = LeaseTimeToLiveRequest { id: LEASE, keys };
            let lease: LeaseTimeToLiveResponse = etcd.call("Lease/LeaseTimeToLive", request).await.unwrap();
            assert_eq!(lease.granted_ttl, 3600);
            assert!(lease.keys.into_iter().eq((0..count).map(key)));
        }
    });
    filled.assert_atomic(async |etcd| {
        let revoked = etcd.call::<Done>("Lease/LeaseRevoke", Lease { id: LEASE }).await;
        revoked.unwrap().header
    });
}

/// `WATCHED_MIB=1700` makes the delete ten times as large.
#[test]
fn a_watch_whose_revision_is_too_large_is_cancelled_with_the_reason_and_its_stream_continues() {
    let (cluster, keys) = (start_nodes_with(1, &[]), setting("WATCHED_MIB").unwrap_or(170));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        etcd.fill(keys, 1 << 20).await;
        let mut stream = etcd
            .watch(message!(WatchCreateRequest {
                key: "k",
                range_end: "l",
                prev_kv: true,
                fragment: true
            }))
            .await;
        let deleted = etcd.call::<Done>(
            "KV/DeleteRange",
            message!(DeleteRangeRequest {
                key: "k",
                range_end: "l"
            }),
        );
        let revision = deleted
            .await
            .expect("a delete")
            .header
            .expect("a header")
            .revision;
        let end = next(&mut stream).await;
        assert_eq!(
            (end.canceled, end.events.len(), end.compact_revision),
            (true, 0, revision + 1)
        );
        assert!(
            end.cancel_reason
                .contains(&format!("revision {revision} changed more")),
            "{}",
            end.cancel_reason
        );
        let create = message!(WatchCreateRequest {
            key: "k",
            start_revision: end.compact_revision
        });
        stream
            .send(&message!(WatchRequest {
                create_request: create
            }))
            .expect("sent");
        assert!(next(&mut stream).await.created);
    });
    let status = std::fs::read_to_string(format!(
        "/proc/{}/status",
        cluster.node(0).process_id().expect("it runs")
    ));
    println!(
        "{:?}",
        status
            .expect("Linux")
            .lines()
            .find(|line| line.starts_with("VmHWM"))
    );
}

#[test]
fn a_node_holds_one_revision_beyond_the_budget_of_watches() {
    let cluster = start_nodes_with(1, &[]);
    block_on(async {
        let (etcd, mut streams) = (Etcd::of(&cluster, 0).await, Vec::new());
        etcd.fill(70, 1 << 20).await;
        for range_end in ["l", "m"] {
            let create = message!(WatchCreateRequest {
                key: "k",
                range_end: range_end,
                prev_kv: true,
                fragment: true
            });
            streams.push(Etcd::of(&cluster, 0).await.watch(create).await);
        }
        let delete = message!(DeleteRangeRequest {
            key: "k",
            range_end: "l"
        });
        etcd.call::<Done>("KV/DeleteRange", delete)
            .await
            .expect("a delete");
        let cancelled = [
            next(&mut streams[0]).await.canceled,
            next(&mut streams[1]).await.canceled,
        ];
        assert_ne!(cancelled[0], cancelled[1]);
    });
}

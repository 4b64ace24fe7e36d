//! Calls, leases and locks while leaders and majorities are lost.

mod locks;
mod no_leader;

use std::time::Duration;

use raftkv_etcd::messages::*;
use raftkv_etcd::{Code, Status, Streaming};
use raftkv_harness::{Cluster, Deadline, Links, PATIENCE, block_on};
use tokio::task::JoinHandle;

use super::{Etcd, WATCH, filled, message, next};
use crate::start_nodes;

/// Starts three nodes behind proxies. Returns them with the leader and a follower.
fn start_with_proxies(request_timeout_ms: &str) -> (Cluster, usize, usize) {
    let flags = [
        ["--log-segment-mib", "1"],
        ["--request-timeout-ms", request_timeout_ms],
    ];
    let mut cluster = Cluster::prepare_with(3, Links::Proxied, flags.as_flattened());
    cluster.start_all();
    cluster.wait_until_ready();
    let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
    (cluster, leader, (leader + 1) % 3)
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future)
        .await
        .expect("an answer in time")
}

/// Waits for the next event of a watch, and returns its kind.
pub(super) async fn next_change(watch: &mut Streaming) -> EventType {
    EventType::of(in_time(next(watch)).await.events[0].kind).expect("a known kind")
}

impl Etcd {
    /// Returns the id of a new lease of 600 s.
    pub(crate) async fn grant(&self) -> i64 {
        let granted = self.call::<LeaseResponse>("Lease/LeaseGrant", LeaseGrantRequest { ttl: 600, id: 0 });
        granted.await.expect("a lease").id
    }

    pub(crate) async fn keep_alive(&self, id: i64) -> Streaming {
        let path = "/etcdserverpb.Lease/LeaseKeepAlive";
        self.0.stream(path, &Lease { id }).await.expect("a stream")
    }

    /// Begins a call for the lock `k`.
    pub(super) fn lock(&self, lease: i64) -> JoinHandle<Result<LockResponse, Status>> {
        let (channel, request) = (
            self.0.clone(),
            LockRequest {
                name: "k".into(),
                lease,
            },
        );
        tokio::spawn(async move { channel.call("/v3lockpb.Lock/Lock", &request).await })
    }

    /// Takes the lock `k`. Returns its lease, and a watch of its queue.
    pub(super) async fn hold_lock(&self) -> (Lease, Streaming) {
        let id = self.grant().await;
        self.lock(id).await.expect("no panic").expect("the lock is free");
        let queue = message!(WatchCreateRequest {
            key: "k/",
            range_end: "k0"
        });
        (Lease { id }, self.watch(queue).await)
    }

    fn requiring_leader(&self) -> Etcd {
        let mut strict = self.clone();
        strict
            .0
            .metadata
            .insert("hasleader", "true".parse().expect("ASCII"));
        strict
    }
}

#[test]
fn a_client_of_a_follower_sees_its_own_writes() {
    let cluster = start_nodes(2);
    let follower = 1 - cluster.wait_for_leader(Deadline::after(PATIENCE));
    block_on(async {
        let etcd = Etcd::of(&cluster, follower).await;
        let mut watch = etcd.watch(message!(WatchCreateRequest { key: "idle" })).await;
        for _ in 0..30 {
            let revision = etcd.put("k", "v").await;
            watch
                .send(&message!(WatchRequest {
                    progress_request: Empty {}
                }))
                .unwrap();
            let read = etcd
                .range(message!(RangeRequest {
                    key: "k",
                    serializable: true
                }))
                .await;
            assert_eq!(read.header.unwrap().revision, revision);
            assert_eq!(in_time(next(&mut watch)).await.header.unwrap().revision, revision);
        }
    });
}

#[test]
fn hasleader_outlasts_an_election_and_fails_at_once_after_a_longer_absence() {
    let mut cluster = start_nodes(3);
    let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
    block_on(async {
        let etcd = Etcd::of(&cluster, (leader + 1) % 3).await.requiring_leader();
        let mut renewals = etcd.keep_alive(1).await;
        renewals.next::<Done>().await.unwrap();
        let without_watches = etcd.0.stream(WATCH, &Empty {}).await.unwrap();
        let mut watch = etcd.watch(message!(WatchCreateRequest { key: "k" })).await;
        cluster.node_mut(leader).kill9();
        etcd.range(filled()).await;
        etcd.put("k", "v").await;
        assert_eq!(next_change(&mut watch).await, EventType::Put);

        cluster.node_mut((leader + 2) % 3).kill9();
        for mut stream in [renewals, without_watches, watch] {
            assert_eq!(
                in_time(stream.next::<Done>()).await.unwrap_err().message,
                "etcdserver: no leader"
            );
        }
        // The streams end by a timer of their own, which can precede that of the calls.
        let survivor = cluster.node_mut((leader + 1) % 3);
        survivor.log_until("this node cannot serve");
        // Each call would take 2.5 s if it waited for an election.
        let calls = async {
            for method in ["KV/Range", "KV/Put", "KV/DeleteRange"].repeat(3) {
                let refused = etcd
                    .call::<Done>(method, message!(RangeRequest { key: "k" }))
                    .await;
                assert_eq!(refused.unwrap_err().message, "etcdserver: no leader");
            }
        };
        tokio::time::timeout(Duration::from_secs(5), calls).await.unwrap();
    });
}

#[test]
fn renewals_do_not_wait_for_a_leader_that_is_cut_off() {
    let (cluster, leader, follower) = start_with_proxies("600000");
    block_on(async {
        let (old, other) = (
            Etcd::of(&cluster, leader).await,
            Etcd::of(&cluster, follower).await,
        );
        let id = other.grant().await;
        let third = (follower + 1) % 3;
        let new = Etcd::of(&cluster, third).await;
        let target_id = new.range(filled()).await.header.unwrap().member_id;
        cluster.network().cut(follower, leader);
        let mut forwarded = other.keep_alive(id).await;
        old.call::<Done>("Maintenance/MoveLeader", MoveLeaderRequest { target_id })
            .await
            .unwrap();
        assert_eq!(
            in_time(forwarded.next::<LeaseResponse>())
                .await
                .unwrap()
                .unwrap()
                .ttl,
            600
        );

        cluster.network().isolate(third);
        let mut proposed = new.requiring_leader().keep_alive(id).await;
        assert_eq!(
            in_time(proposed.next::<Done>()).await.unwrap_err().code,
            Code::Unavailable
        );
    });
}

#[test]
fn a_transaction_of_reads_is_repeated_when_a_compaction_overtakes_it() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let reads = message!(TxnRequest {
            success: vec![
                message!(RequestOp {
                    request_range: filled()
                });
                128
            ]
        });
        let compact = async || {
            let revision = etcd.put("k", "v").await;
            etcd.call::<Done>("KV/Compact", CompactionRequest { revision })
                .await
                .unwrap();
        };
        compact().await;
        for _ in 0..5 {
            let (read, ()) = tokio::join!(etcd.call::<TxnResponse>("KV/Txn", reads.clone()), compact());
            let TxnResponse {
                header, responses, ..
            } = read.unwrap();
            let revisions = responses
                .into_iter()
                .map(|op| op.response_range.unwrap().kvs[0].mod_revision);
            assert_eq!(Vec::from_iter(revisions), [header.unwrap().revision; 128]);
        }
    });
}

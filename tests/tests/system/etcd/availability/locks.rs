//! Waiters of a lock whose node stops or is cut off.

use raftkv_etcd::messages::*;
use raftkv_harness::{Deadline, PATIENCE, block_on};

use super::no_leader::wait_until_leaderless;
use super::{Etcd, filled, in_time, message, next_change, start_with_proxies};
use crate::start_nodes;

#[test]
fn a_waiter_leaves_the_queue_when_its_node_stops() {
    let mut cluster = start_nodes(3);
    let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
    block_on(async {
        let (stopping, other) = (
            Etcd::of(&cluster, leader).await,
            Etcd::of(&cluster, (leader + 1) % 3).await,
        );
        let (_, mut queue) = other.hold_lock().await;
        let waiter = stopping.lock(other.grant().await);
        assert_eq!(next_change(&mut queue).await, EventType::Put);
        cluster.stop(leader);
        waiter.await.unwrap().unwrap_err();
        assert_eq!(next_change(&mut queue).await, EventType::Delete);
    });
}

#[test]
fn after_an_outage_only_the_keys_of_running_calls_stay_in_the_queue() {
    let (cluster, leader, follower) = start_with_proxies("2000");
    block_on(async {
        let (healthy, cut_off) = (
            Etcd::of(&cluster, leader).await,
            Etcd::of(&cluster, follower).await,
        );
        let (holder, mut queue) = healthy.hold_lock().await;
        let mut calls = Vec::new();
        for _ in 0..3 {
            let id = healthy.grant().await;
            calls.push((id, cut_off.lock(id)));
            assert_eq!(next_change(&mut queue).await, EventType::Put);
        }
        let [(moved, first_try), (_, cancelled), (_, patient)] = calls.try_into().unwrap();
        // This write follows the answers to the three on their connection.
        cut_off.put("other", "").await;
        let mut watch = cut_off
            .requiring_leader()
            .watch(message!(WatchCreateRequest { key: "idle" }))
            .await;
        cluster.network().isolate(follower);
        cancelled.abort();
        first_try.abort();
        let second_try = healthy.lock(moved);
        healthy.call::<Done>("Lease/LeaseRevoke", holder).await.unwrap();
        let held = second_try.await.unwrap().unwrap().key;
        // The outage lasts until the node has given up on its leader.
        watch.next::<Done>().await.unwrap_err();
        wait_until_leaderless(&cluster, follower);

        let mut queue = healthy
            .watch(message!(WatchCreateRequest {
                key: "k/",
                range_end: "k0"
            }))
            .await;
        cluster.network().heal();
        assert_eq!(next_change(&mut queue).await, EventType::Delete);
        // The first connection has got GOAWAY, and serves only the call that still waits.
        Etcd::of(&cluster, follower).await.put("other", "").await;
        let mut left = healthy.range(filled()).await;
        // The keys are named after random ids.
        left.kvs.sort_by_key(|kv| kv.create_revision);
        assert_eq!((left.count, &left.kvs[0].key), (2, &held));
        assert!(!patient.is_finished());
        healthy
            .call::<Done>("Lease/LeaseRevoke", Lease { id: moved })
            .await
            .unwrap();
        assert_eq!(in_time(patient).await.unwrap().unwrap().key, left.kvs[1].key);
    });
}

#[test]
fn a_call_that_fails_without_knowing_its_key_leaves_the_queue() {
    let (cluster, leader, follower) = start_with_proxies("2000");
    block_on(async {
        let (healthy, deaf) = (
            Etcd::of(&cluster, leader).await,
            Etcd::of(&cluster, follower).await,
        );
        let (_, mut queue) = healthy.hold_lock().await;
        let lease = deaf.grant().await;
        cluster.network().cut(leader, follower);
        let call = deaf.lock(lease);
        assert_eq!(next_change(&mut queue).await, EventType::Put);
        assert_eq!(
            in_time(call).await.unwrap().unwrap_err().message,
            "etcdserver: request timed out"
        );
        cluster.network().heal();
        assert_eq!(next_change(&mut queue).await, EventType::Delete);
    });
}

#[test]
fn a_repeated_call_that_is_cancelled_leaves_the_queue() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let (_, mut queue) = etcd.hold_lock().await;
        let lease = etcd.grant().await;
        // The key of a call whose node was killed.
        let put = message!(PutRequest {
            key: format!("k/{lease:x}"),
            lease: lease
        });
        etcd.call::<Done>("KV/Put", put).await.unwrap();
        assert_eq!(next_change(&mut queue).await, EventType::Put);
        let call = etcd.lock(lease);
        assert_eq!(next_change(&mut queue).await, EventType::Put);
        call.abort();
        assert_eq!(next_change(&mut queue).await, EventType::Delete);
    });
}

/// Both calls have reached the leader, so neither can be cancelled.
#[test]
fn a_lock_is_free_after_two_calls_that_were_given_up_at_a_slow_leader() {
    let (cluster, leader, follower) = start_with_proxies("60000");
    block_on(async {
        let (healthy, deaf) = (
            Etcd::of(&cluster, leader).await,
            Etcd::of(&cluster, follower).await,
        );
        let lease = deaf.grant().await;
        let mut queue = healthy
            .watch(message!(WatchCreateRequest {
                key: "k/",
                range_end: "k0"
            }))
            .await;
        cluster.network().cut(leader, follower);
        let calls = [deaf.lock(lease), deaf.lock(lease)];
        assert_eq!(next_change(&mut queue).await, EventType::Put);
        calls.iter().for_each(tokio::task::JoinHandle::abort);
        // The node reads this call after the cancellations.
        deaf.call::<Done>("Maintenance/Status", Empty {}).await.unwrap();
        cluster.network().heal();
        assert_eq!(next_change(&mut queue).await, EventType::Delete);
        in_time(healthy.lock(healthy.grant().await))
            .await
            .unwrap()
            .unwrap();
    });
}

#[test]
fn a_call_that_a_later_one_has_overtaken_keeps_the_value_of_that_one() {
    let cluster = start_nodes(1);
    block_on(async {
        let etcd = Etcd::of(&cluster, 0).await;
        let (holder, mut queue) = etcd.hold_lock().await;
        let (lease, mut calls) = (etcd.grant().await, Vec::new());
        for value in ["old", "new"] {
            let (channel, request) = (
                etcd.0.clone(),
                message!(CampaignRequest {
                    name: "k",
                    lease: lease,
                    value: value
                }),
            );
            calls.push(tokio::spawn(async move {
                channel
                    .call::<CampaignResponse>("/v3electionpb.Election/Campaign", &request)
                    .await
            }));
            assert_eq!(next_change(&mut queue).await, EventType::Put);
        }
        etcd.call::<Done>("Lease/LeaseRevoke", holder).await.unwrap();
        for call in calls {
            in_time(call).await.unwrap().unwrap();
        }
        assert_eq!(etcd.range(filled()).await.kvs[0].value, "new");
    });
}

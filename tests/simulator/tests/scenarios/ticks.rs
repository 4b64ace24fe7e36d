//! Ticks are rare while deadlines are distant, and all nodes still know the log time.

use std::time::Duration;

use raftkv_protocol::LeaseId;

use super::steps::{Cluster, lease, put, with_lease};

const HOUR_MS: u64 = 3_600_000;

/// Milliseconds of a lease that have passed according to one node.
fn passed_ms(cluster: &mut Cluster, machine: usize, id: LeaseId) -> u64 {
    let state = lease(cluster, machine, id).expect("the lease exists");
    state.ttl_ms - state.remaining_ms
}

#[track_caller]
fn assert_passed(cluster: &mut Cluster, id: LeaseId, expected_ms: std::ops::Range<u64>) {
    let passed = [0, 1, 2].map(|machine| passed_ms(cluster, machine, id));
    assert!(passed.iter().all(|ms| expected_ms.contains(ms)), "{passed:?}");
}

#[test]
fn an_idle_lease_of_an_hour_causes_three_syncs_a_minute() {
    let (mut cluster, _, id) = with_lease(1, HOUR_MS);
    cluster.run_for(Duration::from_secs(15));
    cluster.syncs.clear();
    cluster.run_for(Duration::from_secs(60));
    assert_eq!(Vec::from_iter(cluster.syncs.values().copied()), [3; 3]);
    assert_passed(&mut cluster, id, 74_990..75_010);
}

#[test]
fn a_lease_ends_on_time_after_rare_ticks() {
    let (mut cluster, leader, id) = with_lease(2, 60_000);
    cluster.run_for(Duration::from_millis(59_990));
    assert!(lease(&mut cluster, leader, id).is_some());
    cluster.run_for(Duration::from_millis(40));
    assert_eq!(lease(&mut cluster, leader, id), None);
}

#[test]
fn a_follower_that_has_restarted_reports_the_remaining_time() {
    let (mut cluster, _, id) = with_lease(3, HOUR_MS);
    let follower = cluster.follower();
    cluster.run_for(Duration::from_secs(10));
    cluster.kill(follower);
    cluster.start(follower);
    cluster.run_until("all are ready", Cluster::all_ready);
    assert_passed(&mut cluster, id, 9_990..10_100);
}

#[test]
fn a_follower_that_receives_an_entry_late_reports_the_remaining_time() {
    let (mut cluster, leader, id) = with_lease(4, HOUR_MS);
    let follower = cluster.follower();
    cluster.isolate(follower);
    cluster.call(leader, put("k", "v")).outcome.unwrap();
    cluster.run_for(Duration::from_secs(10));
    cluster.rejoin(follower);
    cluster.run_for(Duration::from_millis(200));
    assert_passed(&mut cluster, id, 10_190..10_210);
}

#[test]
fn leader_changes_prolong_a_lease_only_by_the_time_without_a_leader() {
    let (mut cluster, _, id) = with_lease(5, HOUR_MS);
    for _ in 0..3 {
        cluster.run_for(Duration::from_secs(10));
        let former = cluster.leader().unwrap();
        cluster.isolate(former);
        cluster.run_until("a new leader", |cluster| cluster.leader().is_some());
        cluster.rejoin(former);
    }
    cluster.run_for(Duration::from_secs(1));
    assert_passed(&mut cluster, id, 30_800..31_020);
}

#[test]
fn a_restart_of_all_nodes_prolongs_a_lease_by_the_time_since_the_last_tick() {
    let (mut cluster, _, id) = with_lease(6, HOUR_MS);
    // A lease that was renewed within the last minute would get its full time.
    cluster.run_for(Duration::from_secs(99));
    (0..3).for_each(|machine| cluster.kill(machine));
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all are ready", Cluster::all_ready);
    assert_passed(&mut cluster, id, 80_000..80_600);
}

#[test]
fn a_restart_of_all_nodes_gives_a_lease_of_the_last_minute_its_full_time() {
    let (mut cluster, _, id) = with_lease(6, HOUR_MS);
    cluster.run_for(Duration::from_secs(39));
    assert_passed(&mut cluster, id, 38_990..39_010);
    (0..3).for_each(|machine| cluster.kill(machine));
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all are ready", Cluster::all_ready);
    assert_passed(&mut cluster, id, 0..600);
}

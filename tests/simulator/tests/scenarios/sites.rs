//! Preferred leaders, a standby of learners, and the switch to it.

use std::time::Duration;

use raftkv_protocol::{Consistency, Placement, Response};

use super::steps::{
    Cluster, Moves, ONE_WAY, add_held, code, found, get, is_ready, joiner, name, place, put, refusal, remove,
    set_distance, three_and, transfer, two_sites, voters, why_not_ready, write,
};

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn prefer(cluster: &mut Cluster, machines: &[usize]) {
    assert_eq!(code(&cluster.call(0, place(Placement::Prefer, machines))), None);
}

fn switch(cluster: &mut Cluster, at: usize, machines: &[usize]) -> Response {
    cluster.call(at, place(Placement::Voters, machines))
}

/// Runs until the machine leads, and returns the time for that.
fn time_to_lead(cluster: &mut Cluster, machine: usize) -> Duration {
    let start = cluster.now;
    while cluster.leader() != Some(machine) {
        assert!(cluster.now.since(start) < seconds(700), "it never leads");
        cluster.run_for(Duration::from_millis(100));
    }
    cluster.now.since(start)
}

fn with_a_preferred_leader(seed: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::ready(seed);
    let preferred = cluster.follower();
    prefer(&mut cluster, &[preferred]);
    assert!(time_to_lead(&mut cluster, preferred) < seconds(2));
    (cluster, preferred)
}

#[test]
fn r149_a_member_that_keeps_failing_waits_ever_longer() {
    let (mut cluster, preferred) = with_a_preferred_leader(1);
    let fail = |cluster: &mut Cluster| {
        cluster.kill(preferred);
        cluster.run_until("another node leads", |cluster| cluster.leader().is_some());
        cluster.start(preferred);
    };
    for min in [3, 60, 600] {
        fail(&mut cluster);
        let waited = time_to_lead(&mut cluster, preferred);
        assert!((seconds(min)..seconds(min + 2)).contains(&waited), "{waited:?}");
    }
    fail(&mut cluster);
    prefer(&mut cluster, &[preferred]);
    assert!(
        time_to_lead(&mut cluster, preferred) < seconds(2),
        "the operator has vouched for it"
    );
}

#[test]
fn r149_a_transfer_by_hand_is_respected_for_ten_minutes() {
    let (mut cluster, preferred) = with_a_preferred_leader(2);
    let other = cluster.follower();
    assert_eq!(code(&cluster.call(other, transfer(Some(name(other + 1))))), None);
    cluster.run_for(seconds(1));
    assert_eq!(cluster.leader(), Some(other));
    assert!(cluster.node(other).sites(cluster.now).suspended_ms > 598_000);
    let waited = time_to_lead(&mut cluster, preferred);
    assert!((seconds(598)..seconds(602)).contains(&waited), "{waited:?}");
}

#[test]
fn a_member_without_room_or_a_cleared_or_removed_one_is_not_preferred() {
    let mut cluster = Cluster::ready(3);
    let (leader, other) = (cluster.leader(), cluster.follower());
    assert!(refusal(&cluster.call(0, place(Placement::Prefer, &[7]))).contains("no member is named node8"));
    cluster.measure(other, 0);
    prefer(&mut cluster, &[other]);
    cluster.run_for(seconds(10));
    prefer(&mut cluster, &[]);
    cluster.measure(other, u64::MAX / 2);
    cluster.run_for(seconds(10));
    assert_eq!(cluster.leader(), leader);
    prefer(&mut cluster, &[other]);
    assert_eq!(code(&cluster.call(other, remove(name(other + 1)))), None);
    assert_eq!(cluster.node(leader.unwrap()).sites(cluster.now).preferred, []);
}

#[test]
fn a_switch_and_the_way_back_fail_no_call_and_leave_all_nodes_ready() {
    let mut cluster = two_sites(5);
    prefer(&mut cluster, &[1, 5]);
    for (site, preferred) in [([3, 4, 5], 5), ([0, 1, 2], 1)] {
        let (switch, mut calls) = (cluster.ask(0, place(Placement::Voters, &site)), Vec::new());
        for number in 0..200 {
            calls.push(cluster.ask(number % 6, put("k", "v")));
            calls.push(cluster.ask(number % 5, get("k", Consistency::Linearizable)));
            cluster.run_for(Duration::from_millis(10));
            let why = Vec::from_iter((0..6).map(|machine| why_not_ready(&cluster, machine)));
            assert!(!why.concat().contains("joining"), "{why:?}");
        }
        for call in calls.into_iter().chain([switch]) {
            let response = cluster.wait(call);
            assert_eq!(code(&response), None, "{response:?}");
        }
        cluster.run_for(seconds(5));
        assert_eq!(
            voters(&cluster),
            site.map(|machine| name(machine + 1).to_string())
        );
        assert_eq!(cluster.leader(), Some(preferred));
        assert!(cluster.all_ready());
    }
}

#[test]
fn a_switch_without_a_majority_or_to_a_lagging_member_is_refused() {
    let mut cluster = two_sites(6);
    let (leader, dead) = (cluster.leader().unwrap(), cluster.follower());
    [dead, 5].into_iter().for_each(|machine| cluster.kill(machine));
    cluster.run_for(seconds(2));
    for (site, why) in [
        (&[3, 4, 5][..], "node6 lags or does not answer"),
        (&[dead, 3], "only 1 of these 2 members answer"),
        (&[], "invalid configuration"),
    ] {
        let response = switch(&mut cluster, leader, site);
        assert!(refusal(&response).contains(why), "{response:?}");
    }
    assert_eq!(voters(&cluster), ["node1", "node2", "node3"]);
    assert_eq!(code(&switch(&mut cluster, leader, &[0, 1, 2])), None);
}

#[test]
fn r150_writes_take_equally_long_with_a_near_slow_or_cut_standby() {
    let mut cluster = two_sites(7);
    let leader = cluster.leader().unwrap();
    let longest = |cluster: &mut Cluster| {
        let mut time = |_| {
            cluster.run_for(Duration::from_millis(50));
            let start = cluster.now;
            write(cluster, leader, "k");
            cluster.now.since(start)
        };
        (0..100).map(&mut time).max().unwrap()
    };
    set_distance(&mut cluster, Duration::ZERO);
    let near = longest(&mut cluster);
    for one_way in [ONE_WAY, seconds(2)] {
        set_distance(&mut cluster, one_way);
        assert_eq!(longest(&mut cluster), near);
    }
    (3..6).for_each(|machine| cluster.isolate(machine));
    cluster.run_for(seconds(3600));
    assert_eq!(longest(&mut cluster), near);
    set_distance(&mut cluster, ONE_WAY);
    write(&mut cluster, leader, "last");
    (3..6).for_each(|machine| cluster.rejoin(machine));
    cluster.run_until("all are ready", Cluster::all_ready);
    assert!(found(&cluster.call(4, get("last", Consistency::Linearizable))).is_some());
}

/// The lag of a learner in whole seconds, as another machine or itself reports it.
fn lag(cluster: &Cluster, by: usize, of: usize) -> Option<u64> {
    let lags = cluster.node(by).sites(cluster.now).lags_ms;
    let (_, lag_ms) = lags
        .into_iter()
        .find(|(learner, _)| *learner == name(of + 1))
        .unwrap();
    Some(lag_ms? / 1000)
}

#[test]
fn r150_both_sites_bound_the_lag_and_name_the_survivor() {
    let mut cluster = two_sites(8);
    let leader = cluster.leader().unwrap();
    cluster.run_for(seconds(5));
    assert_eq!(lag(&cluster, leader, 4), Some(0));
    assert!(matches!(lag(&cluster, 4, 4), Some(0 | 1)));
    [4, 5].into_iter().for_each(|machine| cluster.isolate(machine));
    write(&mut cluster, leader, "only the first learner gets this");
    cluster.run_for(seconds(20));
    assert_eq!([3, 4].map(|of| lag(&cluster, leader, of)), [Some(0), Some(20)]);
    assert!(matches!(lag(&cluster, 4, 4), Some(20 | 21)));

    (0..3).for_each(|machine| cluster.kill(machine));
    [4, 5].into_iter().for_each(|machine| cluster.rejoin(machine));
    cluster.run_for(seconds(10));
    assert!(matches!(lag(&cluster, 3, 3), Some(10 | 11)));
    for machine in 3..6 {
        let why = why_not_ready(&cluster, machine);
        assert!(
            !is_ready(&cluster, machine) && why.contains("of node4, which has the most"),
            "{why}"
        );
    }
    cluster.kill(3);
    cluster.start(3);
    assert_eq!(lag(&cluster, 3, 3), None);
}

#[test]
fn r150_a_leader_without_a_majority_vouches_for_no_learner() {
    let mut cluster = two_sites(9);
    let leader = cluster.leader().unwrap();
    cluster.run_for(seconds(1));
    let others = (0..3).filter(|voter| *voter != leader);
    cluster.set_apart(&Vec::from_iter(others.map(|other| [leader, other])));
    cluster.run_for(Duration::from_millis(250));
    let lags = cluster.node(leader).sites(cluster.now).lags_ms;
    assert!(
        lags.len() == 3 && lags.iter().all(|(_, lag_ms)| *lag_ms >= Some(250)),
        "{lags:?}"
    );
}

#[test]
fn a_switch_needs_voters_that_hear_each_other_and_passes_over_one_that_does_not() {
    let mut cluster = two_sites(10);
    prefer(&mut cluster, &[4]);
    cluster.set_apart(&[[3, 4], [4, 5], [3, 5]]);
    cluster.run_for(seconds(8));
    let response = switch(&mut cluster, 0, &[3, 4, 5]);
    assert!(
        refusal(&response).contains("do not hear each other"),
        "{response:?}"
    );

    cluster.set_apart(&[[3, 4], [4, 5]]);
    cluster.run_for(seconds(5));
    let start = cluster.now;
    assert_eq!(code(&switch(&mut cluster, 0, &[3, 4, 5])), None);
    write(&mut cluster, 0, "k");
    assert!(cluster.now.since(start) < seconds(1));
    assert!(matches!(cluster.leader(), Some(3 | 5)));
}

#[test]
fn r64_a_switch_to_new_learners_needs_a_proof_of_their_links() {
    for are_linked in [false, true] {
        let mut cluster = three_and((4..=6).map(|number| joiner(number, 1)).collect(), 12);
        if !are_linked {
            cluster.set_apart(&[[3, 4], [4, 5], [3, 5]]);
        }
        for machine in 3..6 {
            cluster.start(machine);
            assert_eq!(code(&cluster.call(0, add_held(name(machine + 1)))), None);
        }
        cluster.run_until("all are ready", Cluster::all_ready);
        let start = cluster.now;
        let response = switch(&mut cluster, 0, &[3, 4, 5]);
        match are_linked {
            true => assert!(response.outcome.is_ok() && cluster.now.since(start) < seconds(1)),
            false => assert!(refusal(&response).contains("do not hear each other")),
        }
        write(&mut cluster, 0, "after");
    }
}

#[test]
fn r66_a_switch_ends_although_the_new_voters_hear_only_the_leader() {
    let mut cluster = two_sites(13);
    let leader = cluster.leader().unwrap();
    let followers = (0..3).filter(|machine| *machine != leader);
    cluster.set_apart(&Vec::from_iter(
        followers.flat_map(|old| (3..6).map(move |new| [old, new])),
    ));
    cluster.run_for(seconds(12));
    assert_eq!(code(&switch(&mut cluster, leader, &[3, 4, 5])), None);
    cluster.run_until("a new voter leads", |cluster| {
        matches!(cluster.leader(), Some(3..))
    });
    write(&mut cluster, 3, "after");
}

#[test]
fn the_survivor_is_named_when_the_first_site_is_lost_during_a_switch() {
    let mut cluster = two_sites(11);
    cluster.run_for(seconds(2));
    let leader = cluster.leader().unwrap();
    cluster.ask(leader, place(Placement::Voters, &[3, 4, 5]));
    cluster.run_until("the switch is proposed", |cluster| {
        cluster
            .node(leader)
            .raft()
            .unwrap()
            .configuration()
            .outgoing
            .is_some()
    });
    cluster.run_for(ONE_WAY + ONE_WAY / 2);
    (0..3).for_each(|machine| cluster.kill(machine));
    cluster.run_for(seconds(10));
    for machine in 3..6 {
        let why = why_not_ready(&cluster, machine);
        assert!(
            why.contains("former voters") && why.contains("which has the most"),
            "{why}"
        );
        assert!(matches!(lag(&cluster, machine, machine), Some(10 | 11)));
    }
}

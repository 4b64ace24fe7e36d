//! Quorums whose voters answer, but cannot all store writes.

use std::time::Duration;

use raftkv_protocol::{
    ErrorCode, MemberTableChange, MemberTableError, MembershipMessage, PeerMessage, Placement,
};
use raftkv_replica::Input;

use super::steps::{
    Cluster, FOR_GOOD, Moves, add, add_held, change, code, config, delete, elections, is_flush, is_ready,
    joiner, load, name, place, promote, put, refusal, remove, removed_by_force, three_and, tiny, voters,
    write,
};

const FAULTS: [fn(&mut Cluster, usize); 2] = [Cluster::stall_disk, fill_disk];

fn fill_disk(cluster: &mut Cluster, machine: usize) {
    cluster.measure(machine, cluster.settings(machine).retention.reserve_bytes / 4);
}

/// Leaves too little space for a quorum, but enough to follow the log.
fn nearly_fill_disk(cluster: &mut Cluster, machine: usize) {
    cluster.measure(machine, cluster.settings(machine).retention.reserve_bytes / 4 * 3);
}

/// Makes a node's flush hang while writes need it. Unlike a node whose log hangs, it still answers a new leader.
fn stall_flush(cluster: &mut Cluster, machine: usize) {
    let mut settings = cluster.settings(machine).clone();
    settings.store = tiny(1).store;
    cluster.reconfigure(machine, settings);
    cluster.start(machine);
    cluster.slow_down(machine, is_flush, FOR_GOOD);
    load(cluster, cluster.leader().unwrap(), 4);
}

/// A cluster and its machines, of which the first leads.
fn started<const N: usize>() -> (Cluster, [usize; N]) {
    let numbers = Vec::from_iter(1..=N);
    let mut cluster = Cluster::ready_with((1..=N).map(|number| config(number, &numbers)).collect(), 8);
    cluster.run_for(Duration::from_secs(3));
    let leader = cluster.leader().unwrap();
    (cluster, std::array::from_fn(|distance| (leader + distance) % N))
}

/// Sends a write, which shows a stalled disk, and waits.
fn write_and_wait(cluster: &mut Cluster, via: usize, seconds: u64) {
    cluster.ask(via, put("k", "v"));
    cluster.run_for(Duration::from_secs(seconds));
}

fn assert_takes_over(cluster: &mut Cluster, successor: usize) {
    let before = elections(cluster);
    write_and_wait(cluster, successor, 20);
    assert_eq!(cluster.leader(), Some(successor));
    write(cluster, successor, "after");
    cluster.run_for(Duration::from_secs(40));
    assert_eq!(elections(cluster), before + 1);
}

#[test]
fn r145_a_leader_with_a_bad_disk_hands_over_although_it_lacks_a_link() {
    for fault in FAULTS {
        for directions in [0..1, 1..2, 0..2] {
            let (mut cluster, [leader, apart, bridge]) = started();
            cluster.set_cuts([[leader, apart], [apart, leader]][directions].to_vec());
            cluster.run_for(Duration::from_secs(1));
            fault(&mut cluster, leader);
            assert_takes_over(&mut cluster, bridge);
        }
    }
}

#[test]
fn r145_a_leader_whose_quorum_has_a_bad_disk_hands_over_to_a_voter_that_hears_others() {
    for fault in FAULTS {
        let (mut cluster, [leader, one, other, bad, bridge]) = started();
        cluster.set_apart(&[[leader, one], [leader, other]]);
        write_and_wait(&mut cluster, leader, 30);
        assert_eq!(cluster.leader(), Some(leader), "its quorum works");
        fault(&mut cluster, bad);
        assert_takes_over(&mut cluster, bridge);
    }
}

#[test]
fn r145_two_voters_without_a_working_quorum_take_ever_longer_turns() {
    for repaired in 0..2 {
        let (mut cluster, [one, other, behind_one, behind_other, dead]) = started();
        cluster.kill(dead);
        cluster.set_apart(&[
            [one, behind_other],
            [other, behind_one],
            [behind_one, behind_other],
        ]);
        let full = [behind_one, behind_other];
        full.into_iter().for_each(|at| nearly_fill_disk(&mut cluster, at));
        let before = elections(&cluster);
        cluster.run_for(Duration::from_secs(300));
        let turns = elections(&cluster) - before;
        assert!((2..=8).contains(&turns), "{turns} elections");

        // Only one of them sees this repair.
        cluster.measure(full[repaired], 1 << 40);
        cluster.run_for(Duration::from_secs(180));
        assert_eq!(cluster.leader(), Some([one, other][repaired]));
        write(&mut cluster, one, "after");
    }
}

#[test]
fn r145_a_leader_whose_disk_hangs_stays_if_no_voter_reaches_the_third() {
    for is_deaf in [false, true] {
        let (mut cluster, [leader, lost, follower]) = started();
        match is_deaf {
            true => cluster.set_cuts(vec![[leader, lost], [follower, lost]]),
            false => cluster.kill(lost),
        }
        cluster.stall_disk(leader);
        write_and_wait(&mut cluster, leader, 30);
        // A node that has just started misses nobody yet.
        cluster.kill(follower);
        cluster.start(follower);
        cluster.run_for(Duration::from_secs(30));
        assert_eq!(cluster.leader(), Some(leader));
    }
}

#[test]
fn r64_a_change_that_makes_the_quorum_need_a_bad_disk_is_refused() {
    for fault in FAULTS {
        let (mut cluster, [leader, bad, good]) = started();
        fault(&mut cluster, bad);
        write_and_wait(&mut cluster, leader, 7);
        for request in [remove(name(good + 1)), place(Placement::Voters, &[leader, bad])] {
            let response = cluster.call(leader, request);
            assert!(refusal(&response).contains(&format!("the disk of {}", name(bad + 1))));
        }
        let by_id = MemberTableChange::Remove(cluster.node(good).member_id());
        assert_eq!(
            change(&mut cluster, leader, by_id),
            Err(MemberTableError::NoLiveMajority)
        );
        assert_eq!(voters(&cluster).len(), 3);

        assert_eq!(code(&cluster.call(leader, remove(name(bad + 1)))), None);
        write(&mut cluster, leader, "after");
    }
}

#[test]
fn r64_a_voter_that_may_return_is_not_removed_while_another_has_a_bad_disk() {
    for fault in FAULTS {
        for outage in [Cluster::stall_disk, Cluster::kill] {
            let (mut cluster, [leader, bad, absent]) = started();
            fault(&mut cluster, bad);
            outage(&mut cluster, absent);
            write_and_wait(&mut cluster, leader, 7);
            let response = cluster.call(leader, remove(name(absent + 1)));
            assert!(refusal(&response).contains("--force"));
            assert!(refusal(&response).contains(&format!("the disk of {}", name(bad + 1))));
        }
    }
}

#[test]
fn r64_a_change_is_refused_at_once_after_a_needed_voter_has_failed() {
    for failure in [Cluster::stall_disk, Cluster::kill] {
        for is_switch in [false, true] {
            let (mut cluster, [leader, bad, good]) = started();
            failure(&mut cluster, bad);
            let request = match is_switch {
                true => place(Placement::Voters, &[leader, bad]),
                false => remove(name(good + 1)),
            };
            let response = cluster.call(leader, request);
            assert_eq!(code(&response), Some(ErrorCode::MembershipRefused));
            write(&mut cluster, leader, "after");
        }
    }
}

#[test]
fn r64_a_full_voter_does_not_make_up_for_one_that_has_just_ended() {
    let (mut cluster, [leader, full, ended, good, _]) = started();
    nearly_fill_disk(&mut cluster, full);
    cluster.run_for(Duration::from_secs(1));
    cluster.kill(ended);
    let response = cluster.call(leader, remove(name(good + 1)));
    assert!(refusal(&response).contains(&format!("the disk of {}", name(full + 1))));
    write(&mut cluster, leader, "after");
}

#[test]
fn r64_a_voter_that_has_stopped_storing_does_not_become_needed_when_all_disks_are_full() {
    let (mut cluster, [leader, stopped, other]) = started();
    fill_disk(&mut cluster, stopped);
    write(&mut cluster, leader, "missed");
    [leader, other]
        .into_iter()
        .for_each(|at| nearly_fill_disk(&mut cluster, at));
    cluster.run_for(Duration::from_millis(100));
    // The request ends before a snapshot could help that voter.
    let removal = cluster.ask_within(leader, remove(name(other + 1)), Duration::from_secs(2));
    let response = cluster.wait(removal);
    let reason = format!("{} did not store a new log entry", name(stopped + 1));
    assert!(refusal(&response).contains(&reason), "{response:?}");
    assert_eq!(code(&cluster.call(leader, delete("missed"))), None);
}

#[test]
fn r64_a_full_learner_is_not_promoted_beside_a_full_voter() {
    let mut cluster = one_and_a_joiner();
    (0..2).for_each(|at| nearly_fill_disk(&mut cluster, at));
    add_and_wait(&mut cluster, 0, 1);
    assert_eq!(voters(&cluster), ["node1"]);
}

#[test]
fn r64_a_majority_of_full_disks_can_be_removed_one_by_one() {
    let (mut cluster, [leader, one, other]) = started();
    [one, other]
        .into_iter()
        .for_each(|at| fill_disk(&mut cluster, at));
    cluster.run_for(Duration::from_secs(3));
    for full in [one, other] {
        assert_eq!(code(&cluster.call(leader, remove(name(full + 1)))), None);
    }
    write(&mut cluster, leader, "after");
}

#[test]
fn r64_force_overrides_the_check_of_the_disks() {
    let (mut cluster, [leader, full, good]) = started();
    fill_disk(&mut cluster, full);
    cluster.run_for(Duration::from_secs(3));
    assert_eq!(code(&cluster.call(leader, removed_by_force(good + 1))), None);
    assert_eq!(voters(&cluster).len(), 2);
}

/// Adds a node that runs, and leaves time for its promotion.
fn add_and_wait(cluster: &mut Cluster, via: usize, machine: usize) {
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(code(&cluster.call(via, add(name(machine + 1)))), None);
    cluster.run_for(Duration::from_secs(10));
}

#[test]
fn r64_a_learner_is_not_promoted_while_the_quorum_would_need_its_full_disk() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(vec![config(1, &[1]), joiner(2, 1), joiner(3, 1)], seed);
        (0..3).for_each(|machine| cluster.start(machine));
        cluster.run_until("the first is ready", |cluster| is_ready(cluster, 0));
        fill_disk(&mut cluster, 1);
        add_and_wait(&mut cluster, 0, 1);
        assert_eq!(voters(&cluster), ["node1"]);

        add_and_wait(&mut cluster, 0, 2);
        write(&mut cluster, 0, "beside a full voter");
        assert_eq!(voters(&cluster).len(), 3);
    }
}

/// One voter, and a node that asks to join.
fn one_and_a_joiner() -> Cluster {
    let mut cluster = Cluster::new(vec![config(1, &[1]), joiner(2, 1)], 8);
    (0..2).for_each(|machine| cluster.start(machine));
    cluster.run_until("the first is ready", |cluster| is_ready(cluster, 0));
    cluster
}

fn is_free_space_report(message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::Membership(MembershipMessage::FreeSpace(_)))
}

#[test]
fn r64_a_restarted_leader_does_not_promote_a_learner_with_a_full_disk() {
    let mut cluster = one_and_a_joiner();
    nearly_fill_disk(&mut cluster, 1);
    add_and_wait(&mut cluster, 0, 1);
    // The report that answers a start can be lost.
    for loses in [None, Some(is_free_space_report as fn(&PeerMessage) -> bool)] {
        cluster.loses = loses;
        cluster.run_for(Duration::from_millis(100));
        cluster.start(0);
        cluster.run_for(Duration::from_secs(1));
        cluster.loses = None;
        cluster.run_for(Duration::from_secs(5));
        assert_eq!(voters(&cluster), ["node1"]);
        write(&mut cluster, 0, "beside a full learner");
    }
    let remark = cluster.node(1).status(cluster.now).not_ready_because;
    assert!(remark.unwrap().contains("Its disk is nearly full"));
    cluster.measure(1, 1 << 40);
    cluster.run_until("it is promoted", |cluster| voters(cluster).len() == 2);
}

#[test]
fn r64_a_restarted_learner_reports_no_room_before_it_has_measured() {
    let mut cluster = one_and_a_joiner();
    nearly_fill_disk(&mut cluster, 1);
    add_and_wait(&mut cluster, 0, 1);
    cluster.slow_down(1, |input| matches!(input, Input::FreeSpace(_)), FOR_GOOD);
    cluster.start(1);
    cluster.run_for(Duration::from_secs(1));
    nearly_fill_disk(&mut cluster, 1);
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(voters(&cluster), ["node1"]);

    cluster.start(1);
    cluster.run_until("it is promoted without any measurement", |cluster| {
        voters(cluster).len() == 2
    });
}

#[test]
fn r64_a_restarted_leader_keeps_the_voter_that_makes_up_for_a_bad_disk() {
    for fault in [nearly_fill_disk, stall_flush] {
        for pause_ms in (0..2000).step_by(100) {
            let (mut cluster, [leader, bad, good]) = started();
            fault(&mut cluster, bad);
            write_and_wait(&mut cluster, leader, 7);
            cluster.run_for(Duration::from_millis(pause_ms));
            // Both good voters forget the reports, and one of them wins the election.
            cluster.isolate(bad);
            [leader, good].into_iter().for_each(|at| cluster.start(at));
            cluster.run_until("a leader", |cluster| cluster.leader().is_some());
            cluster.rejoin(bad);
            cluster.run_for(2 * cluster.settings(bad).raft.heartbeat_interval);
            let leads = cluster.leader().unwrap();
            let spare = if leads == good { leader } else { good };
            let response = cluster.call(leads, remove(name(spare + 1)));
            let reason = refusal(&response);
            assert!(
                reason.contains(&format!("the disk of {}", name(bad + 1))),
                "{reason}"
            );
        }
    }
}

#[test]
fn r64_a_change_waits_for_the_reports_that_its_quorum_needs() {
    let mut cluster = one_and_a_joiner();
    cluster.loses = Some(is_free_space_report);
    add_and_wait(&mut cluster, 0, 1);
    assert_eq!(voters(&cluster), ["node1"]);
    let response = cluster.call(0, promote(name(2)));
    assert!(refusal(&response).contains("node2 has not reported"));

    let (mut cluster, [leader, one, _]) = started();
    cluster.loses = Some(is_free_space_report);
    cluster.run_for(Duration::from_secs(6));
    let removal = cluster.ask(leader, remove(name(one + 1)));
    cluster.run_for(Duration::from_millis(100));
    assert!(cluster.answer(removal).is_none());
    cluster.loses = None;
    assert_eq!(code(&cluster.wait(removal)), None);
}

#[test]
fn r64_a_learner_whose_flush_hangs_is_not_promoted_into_the_quorum() {
    let mut cluster = one_and_a_joiner();
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(code(&cluster.call(0, add_held(name(2)))), None);
    cluster.run_until("it is ready", Cluster::all_ready);
    stall_flush(&mut cluster, 1);
    cluster.run_for(Duration::from_secs(7));
    let response = cluster.call(0, promote(name(2)));
    assert!(refusal(&response).contains("the disk of node2"));
}

#[test]
fn r64_a_quorum_that_needs_a_full_disk_gains_working_voters_one_by_one() {
    let mut cluster = three_and(vec![joiner(4, 1), joiner(5, 1)], 8);
    cluster.kill(2);
    fill_disk(&mut cluster, 1);
    cluster.run_for(Duration::from_secs(10));
    for machine in [3, 4] {
        cluster.start(machine);
        add_and_wait(&mut cluster, 0, machine);
        assert_eq!(voters(&cluster).len(), machine + 1);
    }
    write(&mut cluster, 0, "after");
}

#[test]
fn r104_a_voter_that_does_not_follow_makes_up_for_no_full_disk() {
    let (mut cluster, [leader, full, stalled]) = started();
    cluster.stall_disk(stalled);
    write(&mut cluster, leader, "missed");
    nearly_fill_disk(&mut cluster, full);
    cluster.run_for(Duration::from_secs(4));
    assert_eq!(
        code(&cluster.call(leader, put("k", "v"))),
        Some(ErrorCode::NoSpace)
    );
    assert_eq!(code(&cluster.call(leader, delete("missed"))), None);
    cluster.resume_disk(stalled);
    cluster.run_for(Duration::from_secs(1));
    write(&mut cluster, leader, "after");
}

#[test]
fn r149_leadership_returns_to_a_preferred_voter_only_when_its_quorum_works() {
    for fault in FAULTS {
        let (mut cluster, [leader, one, other, bad, bridge]) = started();
        assert_eq!(
            code(&cluster.call(leader, place(Placement::Prefer, &[leader]))),
            None
        );
        cluster.set_apart(&[[leader, one], [leader, other]]);
        fault(&mut cluster, bad);
        assert_takes_over(&mut cluster, bridge);
        cluster.set_apart(&[]);
        cluster.run_for(Duration::from_secs(120));
        assert_eq!(cluster.leader(), Some(leader));
    }
}

#[test]
fn r103_a_follower_is_not_ready_while_its_log_hangs() {
    let (mut cluster, machines @ [leader, _, _]) = started();
    let readiness = |cluster: &Cluster| machines.map(|at| cluster.node(at).status(cluster.now).ready);
    machines.into_iter().for_each(|at| cluster.stall_disk(at));
    write_and_wait(&mut cluster, leader, 4);
    assert_eq!(readiness(&cluster), [true; 3]);
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(
        readiness(&cluster),
        [true, false, false],
        "the leader still renews leases"
    );
    machines.into_iter().for_each(|at| cluster.resume_disk(at));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
}

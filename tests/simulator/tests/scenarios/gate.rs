//! The gate of a node that starts, has no leader, or has a hanging disk.

use std::time::Duration;

use raftkv_protocol::{Command, Consistency, ErrorCode, Hold, KeySpan, Replay, Request, WatchRequest};
use raftkv_replica::{Gate, Handshake, Input, Outage, Output};

use super::steps::{
    Cluster, Moves, add_held, assert_refuses_at_once, code, config, ends_of_watches, found, get, has, joiner,
    name, put, ready, three_and, write, write_many, write_request,
};

const SECOND: Duration = Duration::from_secs(1);

fn gate(cluster: &Cluster, machine: usize) -> Gate {
    cluster.node(machine).gate()
}

fn wait_for(cluster: &mut Cluster, machine: usize, expected: Gate) {
    cluster.run_until(&format!("{expected:?}"), |cluster| {
        gate(cluster, machine) == expected
    });
}

fn handshake(cluster: &Cluster, machine: usize) -> Handshake {
    gate(cluster, machine).handshake(cluster.node(machine).is_starting())
}

/// A ready cluster with the key `k`, and a follower that has been cut off for long enough to close its gate.
fn with_leaderless_node(seed: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::ready(seed);
    let apart = cluster.follower();
    write(&mut cluster, apart, "k");
    cluster.isolate(apart);
    wait_for(&mut cluster, apart, Gate::Leaderless);
    (cluster, apart)
}

fn assert_serves_stale_reads(cluster: &mut Cluster, machine: usize) {
    assert!(found(&cluster.call(machine, get("k", Consistency::Stale))).is_some());
}

#[test]
fn r160_a_node_without_a_leader_closes_its_gate_after_the_time_of_an_election() {
    for is_leader in [false, true] {
        let mut cluster = Cluster::ready(1);
        let apart = if is_leader {
            cluster.leader().unwrap()
        } else {
            cluster.follower()
        };
        write(&mut cluster, apart, "k");
        cluster.isolate(apart);
        cluster.run_until("it misses the leader", |cluster| {
            cluster.node(apart).leader_term(cluster.now).is_none()
        });
        let wait = cluster.settings(apart).leader_wait;
        cluster.run_for(wait * 9 / 10);
        let waiting = cluster.ask(apart, put("k", "waits"));
        assert_eq!(
            (gate(&cluster, apart), cluster.answer(waiting)),
            (Gate::Open, None)
        );

        cluster.run_for(wait / 5);
        assert_eq!(gate(&cluster, apart), Gate::Leaderless);
        assert_eq!(cluster.answer(waiting).and_then(code), Some(ErrorCode::NoLeader));
        assert_refuses_at_once(&mut cluster, apart, ErrorCode::NoLeader);
        assert_serves_stale_reads(&mut cluster, apart);
        cluster.run_for(10 * SECOND);
        assert_eq!(ends_of_watches(&mut cluster, apart), 1);

        cluster.rejoin(apart);
        wait_for(&mut cluster, apart, Gate::Open);
        write(&mut cluster, apart, "after");
    }
}

#[test]
fn r160_patient_requests_wait_for_a_leader_until_their_deadline() {
    let (mut cluster, apart) = with_leaderless_node(7);
    let requests = [put("late", "v"), get("k", Consistency::Linearizable)];
    let short = requests
        .clone()
        .map(|request| cluster.ask_patiently(apart, request, 7 * SECOND));
    let long = requests.map(|request| cluster.ask_patiently(apart, request, 20 * SECOND));
    assert_refuses_at_once(&mut cluster, apart, ErrorCode::NoLeader);
    assert_serves_stale_reads(&mut cluster, apart);
    let codes = |cluster: &Cluster, tokens: [_; 2]| tokens.map(|token| cluster.answer(token).map(code));
    cluster.run_for(6 * SECOND);
    assert_eq!(codes(&cluster, short), [None; 2]);
    cluster.run_for(2 * SECOND);
    assert_eq!(codes(&cluster, short), [Some(Some(ErrorCode::NoLeader)); 2]);
    cluster.rejoin(apart);
    assert_eq!(long.map(|token| code(&cluster.wait(token))), [None; 2]);
}

#[test]
fn r160_patient_writes_outlast_a_partition_that_has_only_just_begun() {
    let mut cluster = Cluster::ready(8);
    let apart = cluster.follower();
    cluster.isolate(apart);
    let mut writes = Vec::new();
    for number in 0..25 {
        cluster.run_for(cluster.settings(apart).raft.heartbeat_interval * 4);
        writes.push(cluster.ask_patiently(apart, put(&format!("k{number}"), "v"), 20 * SECOND));
    }
    assert!(cluster.forwards.is_empty(), "a write was sent into the partition");
    cluster.rejoin(apart);
    for token in writes {
        assert_eq!(code(&cluster.wait(token)), None);
    }
}

#[test]
fn r160_a_patient_watch_begins_without_a_leader() {
    let (mut cluster, apart) = with_leaderless_node(9);
    cluster.take_unanswered(apart);
    let token = cluster.ask_patiently(
        apart,
        Request::Watch(WatchRequest::new(KeySpan::all())),
        7 * SECOND,
    );
    let [Output::BeginWatch(begin)] = &cluster.take_unanswered(apart)[..] else {
        panic!("the watch has got {:?}", cluster.answer(token));
    };
    let applied = cluster.node(apart).store().unwrap().revision();
    assert_eq!((begin.token, begin.header.revision), (token, applied));
}

#[test]
fn r161_a_write_that_was_cancelled_or_has_timed_out_is_never_proposed() {
    let (mut cluster, apart) = with_leaderless_node(10);
    let [cancelled, kept] =
        ["cancelled", "kept"].map(|key| cluster.ask_patiently(apart, put(key, "v"), 20 * SECOND));
    cluster.ask_patiently(apart, put("expired", "v"), SECOND);
    cluster.tell(apart, Input::Cancelled([cancelled].into()));
    cluster.run_for(SECOND);
    cluster.rejoin(apart);
    assert_eq!(code(&cluster.wait(kept)), None);
    assert_eq!(code(&cluster.wait(cancelled)), Some(ErrorCode::NoLeader));
    assert!(!has(&mut cluster, apart, "cancelled") && !has(&mut cluster, apart, "expired"));
}

#[test]
fn r161_a_cancelled_write_that_returns_from_the_leader_is_not_sent_again() {
    let mut cluster = Cluster::ready(11);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.kill(leader);
    let token = cluster.ask_patiently(follower, put("cancelled", "v"), 20 * SECOND);
    assert_eq!(
        (cluster.forwards.get(&token), cluster.answer(token)),
        (Some(&1), None)
    );
    cluster.tell(follower, Input::Cancelled([token].into()));
    assert_eq!(code(&cluster.wait(token)), Some(ErrorCode::NoLeader));
    assert_eq!(cluster.forwards[&token], 1);
}

#[test]
fn r162_a_restarted_node_answers_no_handshake_until_it_has_caught_up_or_was_alone_for_a_minute() {
    for is_alone in [false, true] {
        let (mut cluster, apart) = with_leaderless_node(12);
        assert_eq!(handshake(&cluster, apart), Handshake::Answer);
        cluster.kill(apart);
        cluster.start(apart);
        for _ in 0..59 {
            assert_eq!(handshake(&cluster, apart), Handshake::Wait);
            cluster.run_for(SECOND);
        }
        if !is_alone {
            cluster.rejoin(apart);
        }
        cluster.run_for(2 * SECOND);
        cluster.run_until("it answers", |cluster| {
            handshake(cluster, apart) == Handshake::Answer
        });
        assert_eq!(cluster.node(apart).has_caught_up(), !is_alone);
    }
}

/// A cluster in which the disk of a follower has stalled. Its leader sends up to `appends` unacknowledged messages.
fn with_stalled_follower(appends: usize) -> (Cluster, usize, usize) {
    let mut configs = Vec::from_iter((1..=3).map(|number| config(number, &[1, 2, 3])));
    configs
        .iter_mut()
        .for_each(|config| config.raft.max_inflight_appends = appends);
    let mut cluster = Cluster::ready_with(configs, 2);
    let (leader, stalled) = (cluster.leader().unwrap(), cluster.follower());
    write(&mut cluster, stalled, "k");
    cluster.stall_disk(stalled);
    (cluster, leader, stalled)
}

#[test]
fn r160_a_follower_whose_log_is_stuck_serves_while_it_applies_entries() {
    let (mut cluster, leader, stalled) = with_stalled_follower(1024);
    for number in 0..10 {
        write(&mut cluster, leader, "other");
        cluster.run_for(2 * SECOND);
        assert_eq!(gate(&cluster, stalled), Gate::Open);
        write(&mut cluster, stalled, &format!("k{number}"));
        assert!(has(&mut cluster, stalled, &format!("k{number}")));
    }
    assert!(!cluster.node(stalled).status(cluster.now).ready);
    assert_eq!(ends_of_watches(&mut cluster, stalled), 0);
}

#[test]
fn r160_a_follower_whose_disk_hangs_closes_its_gate_until_the_disk_returns() {
    let (mut cluster, leader, stalled) = with_stalled_follower(4);
    (0..10).for_each(|_| write(&mut cluster, leader, "missed"));
    cluster.run_for(6 * SECOND);
    assert_eq!(
        (gate(&cluster, stalled), handshake(&cluster, stalled)),
        (Gate::Stalled, Handshake::Wait)
    );
    assert!(!cluster.node(stalled).status(cluster.now).ready);
    assert_refuses_at_once(&mut cluster, stalled, ErrorCode::NotServing);
    let patient = cluster.ask_patiently(stalled, put("k", "refused"), 7 * SECOND);
    assert_eq!(
        cluster.answer(patient).and_then(code),
        Some(ErrorCode::NotServing)
    );
    assert_serves_stale_reads(&mut cluster, stalled);
    cluster.run_for(10 * SECOND);
    assert_eq!(ends_of_watches(&mut cluster, stalled), 1);

    cluster.resume_disk(stalled);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    wait_for(&mut cluster, stalled, Gate::Open);
    write(&mut cluster, stalled, "after");
}

#[test]
fn r160_a_follower_whose_disk_hangs_during_a_snapshot_closes_its_gate() {
    let mut cluster = ready(13);
    let (leader, stalled) = (cluster.leader().unwrap(), cluster.follower());
    cluster.isolate(stalled);
    write_many(&mut cluster, &[leader], 100);
    cluster.run_for(SECOND);
    // Its log has nothing to write, so only the snapshot notices the disk.
    let is_part = |input: &Input| matches!(input, Input::PartTaken { .. });
    cluster.slow_down(stalled, is_part, 20 * SECOND);
    cluster.rejoin(stalled);
    cluster.run_until("it gets a snapshot", |cluster| cluster.parts > 0);
    cluster.run_for(6 * SECOND);
    assert_eq!(gate(&cluster, stalled), Gate::Stalled);
    assert_refuses_at_once(&mut cluster, stalled, ErrorCode::NotServing);

    cluster.slow_down(stalled, is_part, Duration::ZERO);
    cluster.run_for(15 * SECOND);
    wait_for(&mut cluster, stalled, Gate::Open);
    write(&mut cluster, stalled, "after");
}

#[test]
fn r160_a_node_whose_disk_hangs_closes_its_gate_without_a_leader_too() {
    let (mut cluster, leader, stalled) = with_stalled_follower(1024);
    write(&mut cluster, leader, "not stored");
    cluster.isolate(stalled);
    wait_for(&mut cluster, stalled, Gate::Leaderless);
    cluster.run_for(6 * SECOND);
    assert_eq!(gate(&cluster, stalled), Gate::Stalled);
    assert_refuses_at_once(&mut cluster, stalled, ErrorCode::NotServing);
    assert_serves_stale_reads(&mut cluster, stalled);

    cluster.resume_disk(stalled);
    wait_for(&mut cluster, stalled, Gate::Leaderless);
}

#[test]
fn r160_nodes_without_a_leader_keep_their_clients_if_all_disks_hang() {
    let mut cluster = Cluster::ready(3);
    let leader = cluster.leader().unwrap();
    (0..3).for_each(|machine| cluster.stall_disk(machine));
    cluster.ask(leader, put("k", "v"));
    cluster.run_for(SECOND);
    cluster.kill(leader);
    cluster.run_for(20 * SECOND);
    for machine in (0..3).filter(|machine| *machine != leader) {
        assert_eq!(gate(&cluster, machine), Gate::Leaderless);
    }
}

#[test]
fn r160_a_former_leader_whose_disk_hangs_serves_reads() {
    let mut cluster = Cluster::ready(12);
    let stalled = cluster.leader().unwrap();
    cluster.stall_disk(stalled);
    write(&mut cluster, stalled, "first");
    // It learns the term of its successor, but cannot store it.
    cluster.run_until("it has handed over", |cluster| {
        cluster.leader().is_some_and(|leader| leader != stalled)
    });
    let leader = cluster.leader().unwrap();
    for number in 0..10 {
        write(&mut cluster, leader, &format!("k{number}"));
        assert!(has(&mut cluster, stalled, &format!("k{number}")));
        cluster.run_for(SECOND);
    }
}

#[test]
fn r160_a_follower_that_cannot_store_its_term_notices_that_it_is_cut_off() {
    let mut cluster = Cluster::ready(12);
    let stalled = cluster.leader().unwrap();
    cluster.stall_disk(stalled);
    write(&mut cluster, stalled, "first");
    cluster.run_until("it has handed over", |cluster| {
        cluster.leader().is_some_and(|leader| leader != stalled)
    });
    cluster.run_for(SECOND);
    cluster.isolate(stalled);
    cluster.run_for(10 * SECOND);
    assert_eq!(gate(&cluster, stalled), Gate::Stalled);
    assert_refuses_at_once(&mut cluster, stalled, ErrorCode::NotServing);
}

#[test]
fn r160_no_gate_closes_while_all_disks_hang() {
    let mut cluster = Cluster::ready(3);
    (0..3).for_each(|machine| cluster.stall_disk(machine));
    cluster.ask(cluster.leader().unwrap(), put("k", "v"));
    cluster.run_for(20 * SECOND);
    for machine in 0..3 {
        assert_eq!(
            (gate(&cluster, machine), ends_of_watches(&mut cluster, machine)),
            (Gate::Open, 0)
        );
    }
}

#[test]
fn r160_a_new_node_is_about_to_serve_only_for_a_moment_and_a_lost_one_not_at_all() {
    let mut cluster = Cluster::new((1..=3).map(|number| config(number, &[1, 2, 3])).collect(), 4);
    cluster.start(0);
    assert_eq!(gate(&cluster, 0), Gate::Opening);
    cluster.run_for(2 * SECOND);
    assert_eq!(gate(&cluster, 0), Gate::Closed(Outage::Uninitialized));
    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    assert_eq!([0, 1, 2].map(|machine| gate(&cluster, machine)), [Gate::Open; 3]);

    let lost = cluster.follower();
    cluster.wipe(lost);
    cluster.start(lost);
    cluster.run_until("it knows its loss", |cluster| {
        !cluster.node(lost).repairs().is_empty()
    });
    assert_eq!(gate(&cluster, lost), Gate::Closed(Outage::Uninitialized));
}

#[test]
fn r160_a_new_member_refuses_calls_until_it_has_applied_its_admission() {
    for (uptime, expected) in [
        (Duration::ZERO, Gate::Opening),
        (2 * SECOND, Gate::Closed(Outage::Uninitialized)),
    ] {
        let mut cluster = three_and(vec![joiner(4, 1)], 5);
        cluster.start(3);
        cluster.run_for(uptime + SECOND / 10);
        cluster.ask(0, add_held(name(4)));
        cluster.run_until("it is admitted", |cluster| cluster.is_initialized(3));
        cluster.isolate(3);
        assert_eq!(gate(&cluster, 3), expected);
        assert_refuses_at_once(&mut cluster, 3, ErrorCode::NoLeader);
        cluster.rejoin(3);
        wait_for(&mut cluster, 3, Gate::Open);
    }
}

#[test]
fn i65_a_follower_passes_on_the_refusal_of_a_write_during_a_hold() {
    let mut cluster = Cluster::ready(14);
    let follower = cluster.follower();
    let hold = write_request(&Command::Replay(Replay::Hold(Hold::Replay)));
    assert_eq!(code(&cluster.call(follower, hold)), None);
    let token = cluster.ask(follower, put("k", "v"));
    let failure = cluster.wait(token).outcome.unwrap_err();
    assert_eq!(
        (failure.code, cluster.forwards[&token]),
        (ErrorCode::NotServing, 1)
    );
    assert!(failure.message.contains("kvctl migrate --finish"), "{failure}");
}

#[test]
fn r112_an_empty_node_that_misses_only_the_leader_advises_no_recovery() {
    let mut cluster = Cluster::ready(6);
    let (leader, lost) = (cluster.leader().unwrap(), cluster.follower());
    cluster.set_apart(&[[leader, lost]]);
    cluster.wipe(lost);
    cluster.start(lost);
    let advice = |cluster: &Cluster| {
        let reason = cluster.node(lost).status(cluster.now).not_ready_because;
        format!("{reason:?} {:?}", cluster.node(lost).repairs())
    };
    for _ in 0..100 {
        cluster.run_for(SECOND / 5);
        assert!(!advice(&cluster).contains("recover"), "{}", advice(&cluster));
    }
    assert!(advice(&cluster).contains(&format!("does not hear {}", name(leader + 1))));

    cluster.kill(leader);
    cluster.run_until("the majority is really lost", |cluster| {
        advice(cluster).contains("recover")
    });
}

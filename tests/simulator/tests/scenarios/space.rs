//! Disk space: deletes that can be undone, deletes whose space returns, snapshots that do not fit, and full
//! followers.

use std::time::Duration;

use raftkv_protocol::archive::ArchiveRequest;
use raftkv_protocol::{
    BackupRequest, Command, Consistency, ErrorCode, Lifetime, Op, Previous, Request, Revision, Txn,
};
use raftkv_replica::{Hop, Input, LogEvent, Output};

use super::steps::{
    Cluster, Moves, RESERVE, code, delete, delete_together, filled, found, get, hashes_agree, installs,
    leave, overwrite, put, roles, value, why_not_ready, with_stopped_follower, write_many, write_request,
};

#[test]
fn a_delete_of_more_than_the_free_space_stays_in_history_unless_the_disk_is_nearly_full() {
    let mut cluster = filled(30, |_| {});
    let follower = cluster.follower();
    for machine in 0..3 {
        cluster.measure(
            machine,
            if machine == follower {
                RESERVE - 1
            } else {
                3 * RESERVE
            },
        );
    }
    let deleted = delete_together(&mut cluster, 30);
    cluster.run_for(Duration::from_secs(10));
    for machine in 0..3 {
        let found = (
            cluster.kept(machine).1.oldest_kept < deleted,
            cluster.stored_bytes(machine) > 300_000,
        );
        assert_eq!(found, (machine != follower, machine != follower));
    }
}

#[test]
fn the_space_of_the_last_delete_returns_after_a_compaction_or_with_its_age() {
    for by_age in [false, true] {
        let max_age_us = if by_age { 3_000_000 } else { u64::MAX };
        let mut cluster = filled(120, |config| config.retention.history.max_age_us = max_age_us);
        assert!(cluster.call(0, delete("large119")).outcome.is_ok());
        let oldest = delete_together(&mut cluster, 119);
        cluster.run_for(Duration::from_secs(1));
        // Less than 1 MiB is not worth a flush.
        assert!(cluster.stored_bytes(0) > 1 << 20);
        if !by_age {
            assert!(
                cluster
                    .call(0, write_request(&Command::Compact { oldest }))
                    .outcome
                    .is_ok()
            );
        }
        cluster.run_for(Duration::from_secs(12));
        for machine in 0..3 {
            assert!(
                cluster.stored_bytes(machine) < 5_000,
                "{}",
                cluster.stored_bytes(machine)
            );
        }
        let before = cluster.kept(0);
        cluster.run_for(Duration::from_secs(20));
        assert_eq!(cluster.kept(0), before, "one flush is enough");
    }
}

/// A follower with 300 KB misses changes of `changed` values, and starts with `room` beyond its reserve.
fn lagging(changed: usize, room: u64) -> (Cluster, usize) {
    let mut cluster = filled(30, |_| {});
    let lagging = cluster.follower();
    cluster.kill(lagging);
    overwrite(&mut cluster, changed, b'y');
    write_many(&mut cluster, &[(lagging + 1) % 3], 40);
    cluster.run_for(Duration::from_secs(1));
    cluster.start(lagging);
    cluster.leave_free(lagging, RESERVE + room);
    (cluster, lagging)
}

#[track_caller]
fn assert_catches_up(cluster: &mut Cluster, lagging: usize) {
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    cluster.run_until("all nodes have the same state", hashes_agree);
    assert_eq!(installs(cluster, lagging), 1);
    assert_eq!(cluster.node(lagging).status(cluster.now).not_ready_because, None);
    for (key, letter) in [("large0", b'y'), ("large29", b'x')] {
        let answer = cluster.call(lagging, get(key, Consistency::Linearizable));
        assert_eq!(found(&answer).unwrap().value, value(letter));
    }
}

#[test]
fn a_follower_without_room_for_a_second_copy_takes_the_changes_without_history() {
    let (mut cluster, lagging) = lagging(5, 100_000);
    assert_catches_up(&mut cluster, lagging);
    assert!(cluster.oldest_readable(lagging) > Revision(35));
    write_many(&mut cluster, &[lagging], 40);
    cluster.kill(lagging);
    cluster.start(lagging);
    assert_catches_up(&mut cluster, lagging);
}

#[test]
fn an_unfinished_snapshot_is_discarded_when_the_log_of_another_leader_suffices() {
    let mut cluster = filled(30, |_| {});
    let (former, lagging) = (cluster.leader().unwrap(), cluster.follower());
    let other = 3 - former - lagging;
    let mut config = cluster.settings(other).clone();
    (config.retention.log_tail_bytes, config.retention.log_tail_entries) = (1 << 30, 1 << 30);
    cluster.reconfigure(other, config);
    cluster.kill(other);
    cluster.start(other);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    cluster.kill(lagging);
    write_many(&mut cluster, &[former], 40);
    cluster.run_for(Duration::from_secs(1));
    cluster.start(lagging);
    cluster.run_until("it receives a snapshot", |cluster| cluster.is_receiving(lagging));
    cluster.kill(former);
    cluster.run_until("it is discarded", |cluster| !cluster.is_receiving(lagging));
    assert_eq!(installs(&cluster, lagging), 0);
}

#[test]
fn a_follower_without_room_says_so_votes_and_catches_up_once_there_is_room() {
    let (mut cluster, lagging) = lagging(20, 100_000);
    let is_explained = |cluster: &Cluster| {
        let status = cluster.node(lagging).status(cluster.now);
        !status.ready
            && status
                .not_ready_because
                .unwrap()
                .contains("MiB besides the reserve")
    };
    cluster.run_until("the snapshot does not fit", is_explained);
    // Another program takes the space of the history that it has dropped.
    cluster.leave_free(lagging, RESERVE + 100_000);

    // The other follower can only win with the vote of this one.
    let former = cluster.leader().unwrap();
    cluster.kill(former);
    let other = 3 - former - lagging;
    cluster.run_until("the other follower is elected", |cluster| {
        cluster.node(other).raft().unwrap().role() == raftkv_raft::RoleName::Leader
    });
    cluster.start(former);

    let (one_attempt, since) = (cluster.parts, cluster.log_events.len());
    cluster.run_for(Duration::from_secs(300));
    let is_start = |(_, event): &&(usize, LogEvent)| matches!(event, LogEvent::SnapshotStarted { .. });
    assert!(cluster.log_events[since..].iter().filter(is_start).count() <= 11);
    let attempts = (cluster.parts - one_attempt) / one_attempt;
    assert_eq!(attempts, 3, "after 30, 90 and 210 s");
    assert!(
        is_explained(&cluster),
        "{:?}",
        cluster.node(lagging).status(cluster.now)
    );

    let freed_at = cluster.now;
    cluster.leave_free(lagging, 4 << 20);
    cluster.run_until("the status tells of the new attempt", |cluster| {
        why_not_ready(cluster, lagging).contains("is receiving a snapshot again")
    });
    assert_catches_up(&mut cluster, lagging);
    // The transfer takes some seconds. The next regular attempt is minutes away.
    let took = cluster.now.since(freed_at);
    assert!(took < Duration::from_secs(10), "{took:?}");
    assert_eq!(
        cluster.kept(lagging).1.oldest_kept,
        Revision(1),
        "with its history"
    );
}

#[test]
fn r104_puts_need_a_majority_with_room_and_deletes_do_not() {
    let mut cluster = filled(3, |_| {});
    let (leader, followers) = roles(&cluster);
    let report = |cluster: &mut Cluster, machine, bytes| {
        cluster.measure(machine, bytes);
        cluster.run_for(Duration::from_millis(10));
    };
    report(&mut cluster, followers[0], RESERVE - 1);
    assert!(cluster.call(leader, put("k", "v")).outcome.is_ok());
    report(&mut cluster, followers[1], RESERVE / 2);
    let refusal = cluster.call(followers[0], put("k", "w")).outcome.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::NoSpace);
    assert!(
        refusal
            .message
            .contains("no majority of the voters has enough free space")
    );
    assert!(why_not_ready(&cluster, leader).contains("no majority of the voters has enough free space"));

    report(&mut cluster, followers[0], RESERVE / 2);
    let deleted = delete_together(&mut cluster, 3);
    cluster.run_for(Duration::from_secs(1));
    for follower in followers {
        assert_eq!(cluster.node(follower).store().unwrap().oldest_kept(), deleted);
        assert!(cluster.stored_bytes(follower) < 5_000);
    }

    report(&mut cluster, followers[1], 100 * RESERVE);
    assert!(cluster.call(leader, put("k", "w")).outcome.is_ok());
    assert!(cluster.call(leader, delete("k")).outcome.is_ok());
    cluster.measure(leader, 100 * RESERVE);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.node(leader).store().unwrap().oldest_kept(), deleted);
}

#[test]
fn history_gives_way_to_a_snapshot() {
    let (mut cluster, lagging) = lagging(20, 100_000);
    // The node gets no new measurement of its free space, so it retries only after 30 s.
    cluster.run_for(Duration::from_secs(30));
    assert_catches_up(&mut cluster, lagging);
}

#[test]
fn a_small_put_is_accepted_beside_a_large_one_that_is_refused() {
    let mut cluster = filled(1, |_| {});
    let (leader, _) = roles(&cluster);
    cluster.measure(leader, RESERVE + RESERVE / 2);
    let calls = [put("large0", &value(b'y')), put("k", "v")].map(|put| cluster.ask(leader, put));
    assert_eq!(
        calls.map(|call| code(&cluster.wait(call))),
        [Some(ErrorCode::NoSpace), None]
    );
}

#[test]
fn an_update_needs_room_for_the_value_that_it_keeps() {
    let mut cluster = filled(1, |_| {});
    let (leader, _) = roles(&cluster);
    let update = Op::Update {
        key: b"large0",
        value: None,
        lifetime: Lifetime::Kept,
        previous: Previous::Unwanted,
    };
    let txn = Command::EtcdTxn(Txn {
        then: [update].into_iter().collect(),
        ..Default::default()
    });
    for (beyond_reserve, refusal) in [(60_000, None), (20_000, Some(ErrorCode::NoSpace))] {
        cluster.measure(leader, RESERVE + beyond_reserve);
        assert_eq!(code(&cluster.call(leader, write_request(&txn))), refusal);
    }
}

#[test]
fn r104_a_silent_voter_has_no_room_and_costs_history_only_after_a_minute() {
    let mut cluster = filled(3, |_| {});
    let (leader, [full, silent]) = roles(&cluster);
    cluster.measure(full, RESERVE - 1);
    cluster.kill(silent);
    for (seconds, key, keeps_history) in [(2, "large0", true), (60, "large1", false)] {
        cluster.run_for(Duration::from_secs(seconds));
        assert_eq!(
            code(&cluster.call(leader, put("k", "v"))),
            Some(ErrorCode::NoSpace)
        );
        assert!(cluster.call(leader, delete(key)).outcome.is_ok());
        cluster.run_for(Duration::from_millis(10));
        let oldest = cluster.node(leader).store().unwrap().oldest_kept();
        assert_eq!(oldest == Revision(1), keeps_history);
    }
    cluster.start(silent);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    assert!(cluster.call(leader, put("k", "v")).outcome.is_ok());
}

#[test]
fn r104_a_put_that_was_accepted_before_the_reports_blocks_no_delete() {
    let mut cluster = filled(1, |_| {});
    let (leader, followers) = roles(&cluster);
    let accepted = cluster.ask(leader, put("k", "v"));
    for follower in followers {
        cluster.measure(follower, RESERVE / 4);
    }
    cluster.run_for(Duration::from_millis(500));
    assert!(cluster.answer(accepted).is_none());
    assert!(cluster.call(leader, delete("large0")).outcome.is_ok());
    assert!(cluster.wait(accepted).outcome.is_ok());
}

/// The leader accepts three large puts at once, and repeats them in one append. For 10 s, `followers` of its two followers keep
/// measuring `free_bytes`. Returns the number of entries that the first of them then lacks.
fn lag_after_a_burst(followers: usize, free_bytes: u64) -> u64 {
    let mut cluster = filled(1, |config| {
        (config.retention.log_tail_bytes, config.retention.log_tail_entries) = (1 << 30, 1 << 30);
    });
    let (leader, others) = roles(&cluster);
    for key in ["a", "b", "c"] {
        cluster.enqueue(leader, put(key, &value(b'y')), Hop::First, Duration::from_secs(1));
    }
    cluster.settle(leader);
    for _ in 0..100 {
        for follower in &others[..followers] {
            cluster.measure(*follower, free_bytes);
        }
        cluster.run_for(Duration::from_millis(100));
    }
    assert_eq!(installs(&cluster, others[0]), 0);
    let last = |machine| cluster.node(machine).raft().unwrap().last().index.get();
    last(leader) - last(others[0])
}

/// Each put counts as 40,000 bytes, and must leave half of the reserve. The node is not even low.
#[test]
fn r104_a_follower_stores_the_part_of_an_append_that_fits() {
    assert_eq!(lag_after_a_burst(1, RESERVE / 2 + 45_000), 0);
}

#[test]
fn r104_a_follower_that_the_quorum_needs_stores_the_part_of_an_append_that_fits() {
    assert_eq!(lag_after_a_burst(2, RESERVE / 8 + 45_000), 0);
}

#[test]
fn r104_a_full_follower_stops_and_returns_after_deletes() {
    let (mut cluster, full) = with_stopped_follower(false);
    let (leader, term) = (
        cluster.leader().unwrap(),
        cluster.node(full).raft().unwrap().term(),
    );
    cluster.run_for(Duration::from_secs(20));
    assert!(why_not_ready(&cluster, full).contains("does not fit"));
    assert_eq!(installs(&cluster, full), 0, "a snapshot must free space");
    for key in ["large0", "large1"] {
        assert!(cluster.call(leader, delete(key)).outcome.is_ok());
    }
    cluster.run_for(Duration::from_secs(120));
    assert_eq!(installs(&cluster, full), 1);
    assert!(cluster.all_ready() && hashes_agree(&cluster));
    assert_eq!(cluster.node(full).raft().unwrap().term(), term);
}

#[test]
fn r104_a_full_follower_continues_with_the_log_once_it_has_room() {
    let (mut cluster, full) = with_stopped_follower(false);
    leave(&mut cluster, &[full], 1 << 30);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    assert!(found(&cluster.call(full, get("missed", Consistency::Linearizable))).is_some());
    assert_eq!(installs(&cluster, full), 0);
}

#[test]
fn r104_a_full_node_that_does_not_apply_stores_no_entry() {
    with_stopped_follower(true);
}

#[test]
fn r104_former_files_are_given_up_below_the_reserve_unless_the_state_is_damaged() {
    let mut cluster = filled(1, |_| {});
    let (_, [intact, damaged]) = roles(&cluster);
    let (now, cause) = (cluster.now, "a table is damaged".to_owned());
    let replica = cluster.node_mut(damaged);
    replica.handle(now, Input::StateDamaged { cause });
    for (machine, bytes, requests) in [(intact, RESERVE, 0), (intact, RESERVE - 1, 1), (damaged, 0, 0)] {
        cluster.measure(machine, bytes);
        let outputs = cluster.take_unanswered(machine);
        let is_request = |output: &&Output| matches!(output, Output::ReleaseAside { .. });
        assert_eq!(outputs.iter().filter(is_request).count(), requests);
    }
}

fn pending_flushes(cluster: &Cluster, machine: usize) -> usize {
    cluster.node(machine).store().unwrap().pending_flushes()
}

/// A leader whose disk has become full during a flush, after so many earlier ones. It can commit nothing.
fn with_full_disk_in_a_flush(flushes: usize) -> (Cluster, usize) {
    // The log has larger segments then, and needs no new one.
    let mut cluster = filled(0, |config| config.retention.log_tail_entries = 1000);
    (0..flushes).for_each(|_| overwrite(&mut cluster, 1, b'x'));
    let leader = cluster.leader().unwrap();
    let is_seal = |input: &Input| matches!(input, Input::Sealed { .. });
    cluster.slow_down(leader, is_seal, Duration::from_millis(500));
    // One memtable is frozen, and the next is full.
    for key in ["a", "b"] {
        cluster.ask(leader, put(key, &value(b'x')));
        cluster.run_for(Duration::from_millis(50));
    }
    // No other voter can take over.
    (1..3).for_each(|next| cluster.stall_disk((leader + next) % 3));
    cluster.leave_free(leader, 0);
    for _ in 0..3 {
        cluster.run_for(Duration::from_secs(1));
        cluster.measure(leader, 0);
    }
    (cluster, leader)
}

#[test]
fn history_gives_way_to_a_flush_that_finds_the_disk_full() {
    let (mut cluster, leader) = with_full_disk_in_a_flush(8);
    assert_eq!(cluster.node(leader).store().unwrap().oldest_kept(), Revision(1));
    assert!(cluster.oldest_readable(leader) > Revision(8));
    cluster.run_until("the flush", |cluster| pending_flushes(cluster, leader) == 0);
}

#[test]
fn a_flush_waits_for_room_while_its_node_serves_stale_reads() {
    let (mut cluster, leader) = with_full_disk_in_a_flush(0);
    let pending = |cluster: &Cluster| pending_flushes(cluster, leader);
    assert_eq!((cluster.leader(), pending(&cluster)), (None, 1));
    assert!(found(&cluster.call(leader, get("a", Consistency::Stale))).is_some());
    let backup = Request::Backup(BackupRequest::Archive(ArchiveRequest::BeginStale));
    for request in [delete("a"), backup] {
        assert_eq!(code(&cluster.call(leader, request)), Some(ErrorCode::NoSpace));
    }
    (1..3).for_each(|next| cluster.resume_disk((leader + next) % 3));
    cluster.leave_free(leader, 100 * RESERVE);
    cluster.run_until("the flush", |cluster| pending(cluster) == 0);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    assert_eq!(code(&cluster.call(leader, put("a", "again"))), None);
}

#[test]
fn r104_a_damaged_node_stores_entries_again_although_its_last_flush_has_failed() {
    let (mut cluster, damaged) = with_full_disk_in_a_flush(0);
    let (intact, lost) = ((damaged + 1) % 3, (damaged + 2) % 3);
    // The files are intact, so the node would resume them.
    cluster.withholds = Some(|output| matches!(output, Output::Recheck));
    cluster.damage_state(damaged);
    cluster.kill(lost);
    cluster.resume_disk(intact);
    cluster.leave_free(damaged, 100 * RESERVE);
    cluster.run_until("the repair", |cluster| !cluster.node(damaged).is_state_damaged());
    assert_eq!(code(&cluster.call(intact, put("a", "again"))), None);
}

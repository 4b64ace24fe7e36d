//! Disk space: deletes that can be undone, deletes whose space returns, snapshots that do not fit, and full
//! followers.

use std::time::Duration;

use raftkv_protocol::{Command, Consistency, ErrorCode, Keys, Lifetime, Op, Previous, Revision, Txn};

use super::cluster::{Cluster, code, delete, found, get, put};
use super::flushes::{tiny, write_many};
use super::snapshots::{hashes_agree, installs};
use super::tenure::write;
use raftkv_core::internal::{Input, Output};
use raftkv_core::replica::{LogEvent, NodeConfig};

const RESERVE: u64 = 40_000;
const VALUE_BYTES: usize = 10_000;

/// Three nodes with `keys` large values, which are flushed.
fn filled(keys: usize, change: impl Fn(&mut NodeConfig)) -> Cluster {
    let config = |number| {
        let mut config = tiny(number);
        config.retention.history.max_events = 1 << 30;
        config.retention.reserve_bytes = RESERVE;
        config.limits.value_bytes = VALUE_BYTES;
        change(&mut config);
        config
    };
    let mut cluster = Cluster::new((1..=3).map(config).collect(), 7);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    overwrite(&mut cluster, keys, b'x');
    cluster
}

/// A value that cannot be compressed.
fn value(letter: u8) -> String {
    let mut random = fastrand::Rng::with_seed(letter.into());
    std::iter::repeat_with(|| random.alphanumeric())
        .take(VALUE_BYTES)
        .collect()
}

fn overwrite(cluster: &mut Cluster, keys: usize, letter: u8) {
    let leader = cluster.leader().unwrap();
    for number in 0..keys {
        let answer = cluster.call(leader, put(&format!("large{number}"), &value(letter)));
        assert!(answer.outcome.is_ok(), "{answer:?}");
    }
    cluster.run_for(Duration::from_secs(1));
}

/// Deletes the first `keys` values in one revision, which it returns.
fn delete_together(cluster: &mut Cluster, keys: usize) -> Revision {
    let keys: Vec<String> = (0..keys).map(|number| format!("large{number}")).collect();
    let deletes = keys.iter().map(|key| Op::Delete {
        keys: Keys::One(key.as_bytes()),
        previous: Previous::Unwanted,
    });
    let txn = Txn {
        then: deletes.collect(),
        ..Default::default()
    };
    let answer = cluster.call(0, write(&Command::Txn(txn)));
    assert!(answer.outcome.is_ok(), "{answer:?}");
    answer.header.revision
}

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
                    .call(0, write(&Command::Compact { oldest }))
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

/// The leader of a cluster, and its followers.
fn roles(cluster: &Cluster) -> (usize, [usize; 2]) {
    let leader = cluster.leader().unwrap();
    (leader, [(leader + 1) % 3, (leader + 2) % 3])
}

/// Leaves this space to each of the machines, and lets them report it.
fn leave(cluster: &mut Cluster, machines: &[usize], bytes: u64) {
    for machine in machines {
        cluster.leave_free(*machine, bytes);
    }
    cluster.run_for(Duration::from_millis(10));
}

fn problem(cluster: &Cluster, machine: usize) -> String {
    let status = cluster.node(machine).status(cluster.now);
    status.not_ready_because.unwrap_or_default()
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
    report(&mut cluster, followers[1], 0);
    let refusal = cluster.call(followers[0], put("k", "w")).outcome.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::NoSpace);
    assert!(refusal.message.contains("no majority of the voters has room"));
    assert!(problem(&cluster, leader).contains("no majority of the voters has room"));

    report(&mut cluster, followers[0], 0);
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
fn a_put_waits_for_the_space_that_recent_writes_return() {
    let mut cluster = filled(1, |_| {});
    let (leader, _) = roles(&cluster);
    let large = || put("large0", &value(b'y'));
    let room_for_one = 2 * RESERVE + 20_000;
    cluster.measure(leader, room_for_one);
    assert!(cluster.call(leader, large()).outcome.is_ok());
    cluster.measure(leader, RESERVE + RESERVE / 2);
    let waiting = cluster.ask(leader, large());
    cluster.run_for(Duration::from_millis(100));
    cluster.measure(leader, room_for_one);
    assert_eq!(code(&cluster.wait(waiting)), None);

    cluster.measure(leader, RESERVE + RESERVE / 2);
    for longest_ms in [600, 10] {
        let asked = cluster.now;
        assert_eq!(code(&cluster.call(leader, large())), Some(ErrorCode::NoSpace));
        assert!(cluster.now.since(asked) < Duration::from_millis(longest_ms));
    }
}

#[test]
fn a_burst_of_puts_takes_turns_for_the_space_and_none_is_told_that_the_disk_is_full() {
    let mut cluster = filled(1, |_| {});
    let (leader, _) = roles(&cluster);
    let room_for_one = 2 * RESERVE + 20_000;
    cluster.measure(leader, room_for_one);
    let burst = [(); 8].map(|()| cluster.ask(leader, put("large0", &value(b'y'))));
    for _ in &burst {
        cluster.run_for(Duration::from_millis(110));
        cluster.measure(leader, room_for_one);
    }
    assert_eq!(burst.map(|call| code(&cluster.wait(call))), [None; 8]);
}

#[test]
fn history_gives_way_to_a_put_on_a_disk_that_is_not_nearly_full() {
    let mut cluster = filled(1, |_| {});
    let (leader, _) = roles(&cluster);
    assert!(cluster.call(leader, put("k", "v")).outcome.is_ok());
    cluster.measure(leader, RESERVE + RESERVE / 2);
    let waiting = cluster.ask(leader, put("large0", &value(b'y')));
    for _ in 0..2 {
        cluster.run_for(Duration::from_millis(100));
        cluster.measure(leader, RESERVE + RESERVE / 2);
    }
    let store = cluster.node(leader).store().unwrap();
    assert_eq!(store.oldest_kept(), store.revision());
    assert!(cluster.answer(waiting).is_none());
    cluster.measure(leader, 3 * RESERVE);
    assert_eq!(code(&cluster.wait(waiting)), None);
}

#[test]
fn a_put_takes_only_the_history_that_it_needs_and_none_if_all_is_too_little() {
    let oldest_kept = |keys, value_bytes| {
        let mut cluster = filled(keys, |config| config.limits.value_bytes = value_bytes);
        let (leader, _) = roles(&cluster);
        cluster.measure(leader, RESERVE + RESERVE / 2);
        cluster.ask(leader, put("k", &"v".repeat(value_bytes)));
        let oldest = |cluster: &Cluster| cluster.node(leader).store().unwrap().oldest_kept().0;
        // A server measures after each flush, so it sees the space of a trim before it decides on the next one.
        for _ in 0..2000 {
            cluster.run_for(Duration::from_micros(100));
            // Each revision takes about twice the size of its value.
            let freed_bytes = oldest(&cluster).saturating_sub(2) * 2 * VALUE_BYTES as u64;
            cluster.measure(leader, RESERVE + RESERVE / 2 + freed_bytes);
        }
        oldest(&cluster)
    };
    assert!((2..15).contains(&oldest_kept(30, VALUE_BYTES)));
    assert_eq!(oldest_kept(3, 5 * VALUE_BYTES), 1);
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
fn a_put_outlasts_a_short_lack_of_room_at_the_leader_or_its_followers() {
    let mut cluster = filled(1, |_| {});
    let (leader, followers) = roles(&cluster);
    for machines in [&followers[..], &[followers[0], followers[1], leader]] {
        let measure = |cluster: &mut Cluster, bytes| {
            machines
                .iter()
                .for_each(|machine| cluster.measure(*machine, bytes));
            cluster.run_for(Duration::from_millis(100));
        };
        measure(&mut cluster, RESERVE - 1);
        let waiting = cluster.ask(leader, put("k", "v"));
        cluster.run_for(Duration::from_millis(100));
        assert!(cluster.answer(waiting).is_none());
        measure(&mut cluster, 10 * RESERVE);
        assert_eq!(code(&cluster.wait(waiting)), None);
        cluster.measure(leader, 10 * RESERVE);
    }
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
        assert_eq!(code(&cluster.call(leader, write(&txn))), refusal);
    }
}

#[test]
fn r104_a_leader_that_refuses_deletes_does_not_recommend_them() {
    let mut cluster = filled(1, |_| {});
    let (leader, followers) = roles(&cluster);
    for follower in followers {
        cluster.measure(follower, RESERVE - 1);
    }
    cluster.run_for(Duration::from_millis(10));
    assert!(problem(&cluster, leader).contains("deletes still work"));
    let (bytes, for_merges) = (0, RESERVE);
    cluster.tell(leader, Input::FreeSpace { bytes, for_merges });
    let problem = problem(&cluster, leader);
    assert!(problem.contains("all writes are refused"), "{problem}");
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

/// A follower with less than half of its reserve has missed a put. The leader's log keeps that entry.
fn with_stopped_follower(is_damaged: bool) -> (Cluster, usize) {
    const LARGE_RESERVE: u64 = 4_000_000;
    let mut cluster = filled(10, |config| {
        config.retention.reserve_bytes = LARGE_RESERVE;
        config.retention.freeze_age = Duration::from_millis(500);
        (config.retention.log_tail_bytes, config.retention.log_tail_entries) = (1 << 30, 1 << 30);
    });
    let (leader, [full, _]) = roles(&cluster);
    leave(&mut cluster, &[full], LARGE_RESERVE / 2 - 1);
    let missed = match is_damaged {
        true => {
            let (now, cause) = (cluster.now, "a table is damaged".to_owned());
            let replica = cluster.node_mut(full);
            replica.handle(now, Input::StateDamaged { cause });
            delete("large9")
        }
        false => put("missed", "v"),
    };
    let last = cluster.node(full).raft().unwrap().last();
    assert!(cluster.call(leader, missed).outcome.is_ok());
    cluster.run_for(Duration::from_millis(10));
    assert_eq!(cluster.node(full).raft().unwrap().last(), last);
    assert!(problem(&cluster, full).contains("stopped storing new entries"));
    assert!(!cluster.node(full).status(cluster.now).ready);
    (cluster, full)
}

#[test]
fn r104_a_full_follower_stops_and_returns_after_deletes() {
    let (mut cluster, full) = with_stopped_follower(false);
    let (leader, term) = (
        cluster.leader().unwrap(),
        cluster.node(full).raft().unwrap().term(),
    );
    cluster.run_for(Duration::from_secs(20));
    assert!(problem(&cluster, full).contains("does not fit"));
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
fn a_flush_waits_for_room_while_its_leader_serves_reads() {
    let (mut cluster, leader) = with_full_disk_in_a_flush(0);
    let pending = |cluster: &Cluster| pending_flushes(cluster, leader);
    assert_eq!((cluster.leader(), pending(&cluster)), (Some(leader), 1));
    assert!(found(&cluster.call(leader, get("b", Consistency::Linearizable))).is_some());
    assert_eq!(code(&cluster.call(leader, delete("a"))), Some(ErrorCode::NoSpace));
    (1..3).for_each(|next| cluster.resume_disk((leader + next) % 3));
    cluster.leave_free(leader, 100 * RESERVE);
    cluster.run_until("the flush", |cluster| pending(cluster) == 0);
    cluster.measure(leader, 100 * RESERVE);
    assert_eq!(code(&cluster.call(leader, put("a", "again"))), None);
}

#[test]
fn a_follower_without_room_for_a_merge_stores_only_a_few_deletes() {
    // The last entries have three blocks.
    let reserve = 64 * 3 * 4096;
    let mut cluster = filled(0, |config| config.retention.reserve_bytes = reserve);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    let last = |cluster: &Cluster, machine| cluster.node(machine).raft().unwrap().last().index;
    let (bytes, for_merges) = (reserve / 9, reserve);
    cluster.tell(follower, Input::FreeSpace { bytes, for_merges });
    let before = last(&cluster, follower);
    for _ in 0..4 {
        assert_eq!(code(&cluster.call(leader, delete("k"))), None);
        cluster.run_for(Duration::from_millis(50));
    }
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(last(&cluster, follower).distance_from(before), 3);
    cluster.measure(follower, 100 * reserve);
    cluster.run_until("it catches up", |cluster| {
        last(cluster, follower) == last(cluster, leader)
    });
}

//! Disk space: deletes that can be undone, deletes whose space returns, and snapshots that do not fit.

use std::time::Duration;

use raftkv_protocol::{Command, Consistency, Keys, Op, Previous, Revision, Txn};

use super::cluster::{Cluster, delete, found, get, put};
use super::flushes::{tiny, write_many};
use super::snapshots::{hashes_agree, installs};
use super::tenure::write;
use crate::replica::{LogEvent, NodeConfig};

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
            cluster.kept(machine).1.oldest_kept,
            cluster.stored_bytes(machine) > 300_000,
        );
        assert_eq!(
            found,
            if machine == follower {
                (deleted, false)
            } else {
                (Revision(1), true)
            }
        );
    }
}

#[test]
fn the_space_of_the_last_delete_returns_after_a_compaction_or_with_its_age() {
    for by_age in [false, true] {
        let max_age_us = if by_age { 3_000_000 } else { u64::MAX };
        let mut cluster = filled(10, |config| config.retention.history.max_age_us = max_age_us);
        assert!(cluster.call(0, delete("large9")).outcome.is_ok());
        let oldest = delete_together(&mut cluster, 9);
        cluster.run_for(Duration::from_secs(1));
        assert!(cluster.stored_bytes(0) > 90_000);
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

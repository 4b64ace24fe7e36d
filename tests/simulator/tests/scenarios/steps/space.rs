//! Large values and disks that fill.

use std::time::Duration;

use raftkv_protocol::{Command, Keys, Op, Previous, Revision, Txn};
use raftkv_replica::{Input, ReplicaSettings};

use super::{Cluster, delete, put, roles, tiny, why_not_ready, write_request};

/// The bytes that each node of [`filled`] reserves on its disk.
pub(crate) const RESERVE: u64 = 40_000;

/// The size of a large value.
const VALUE_BYTES: usize = 10_000;

/// Three nodes with `keys` large values, which are flushed.
pub(crate) fn filled(keys: usize, change: impl Fn(&mut ReplicaSettings)) -> Cluster {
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
pub(crate) fn value(letter: u8) -> String {
    let mut random = fastrand::Rng::with_seed(letter.into());
    std::iter::repeat_with(|| random.alphanumeric())
        .take(VALUE_BYTES)
        .collect()
}

/// Puts `keys` large values through the leader, and lets a second pass.
pub(crate) fn overwrite(cluster: &mut Cluster, keys: usize, letter: u8) {
    let leader = cluster.leader().unwrap();
    for number in 0..keys {
        let answer = cluster.call(leader, put(&format!("large{number}"), &value(letter)));
        assert!(answer.outcome.is_ok(), "{answer:?}");
    }
    cluster.run_for(Duration::from_secs(1));
}

/// Deletes the first `keys` values in one revision, which it returns.
pub(crate) fn delete_together(cluster: &mut Cluster, keys: usize) -> Revision {
    let keys: Vec<String> = (0..keys).map(|number| format!("large{number}")).collect();
    let deletes = keys.iter().map(|key| Op::Delete {
        keys: Keys::One(key.as_bytes()),
        previous: Previous::Unwanted,
    });
    let txn = Txn {
        then: deletes.collect(),
        ..Default::default()
    };
    let answer = cluster.call(0, write_request(&Command::Txn(txn)));
    assert!(answer.outcome.is_ok(), "{answer:?}");
    answer.header.revision
}

/// Leaves this space to each of the machines, and lets them report it.
pub(crate) fn leave(cluster: &mut Cluster, machines: &[usize], bytes: u64) {
    for machine in machines {
        cluster.leave_free(*machine, bytes);
    }
    cluster.run_for(Duration::from_millis(10));
}

/// A follower with less than half of its reserve has missed a put. The leader's log keeps that entry.
pub(crate) fn with_stopped_follower(is_damaged: bool) -> (Cluster, usize) {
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
    assert!(why_not_ready(&cluster, full).contains("stopped storing new entries"));
    assert!(!cluster.node(full).status(cluster.now).ready);
    (cluster, full)
}

//! The three states of a disk, and what the disks of a majority decide (R104, R130).

use std::time::Duration;

use raftkv_protocol::{Command, Consistency, ErrorCode, Force, MemberCommand, Request, Revision};
use raftkv_replica::{Gate, Output};

use super::steps::{
    Cluster, RESERVE, assert_refuses_at_once, code, delete, delete_together, ends_of_watches, filled, found,
    get, granted, lease, name, put, roles, value, why_not_ready, with_stopped_follower, write_request,
};

const SECOND: Duration = Duration::from_secs(1);
const PLENTY: u64 = 1 << 30;

/// A reserve whose 16th holds the history of a few values.
const LARGE_RESERVE: u64 = 16 * 50_000;

fn measure_all(cluster: &mut Cluster, bytes: u64) {
    (0..3).for_each(|machine| cluster.measure(machine, bytes));
    cluster.run_for(Duration::from_millis(10));
}

/// The oldest revision that the log has left each node.
fn oldest_kept(cluster: &Cluster) -> [u64; 3] {
    [0, 1, 2].map(|machine| cluster.node(machine).store().unwrap().oldest_kept().0)
}

fn warnings(cluster: &mut Cluster, machine: usize) -> String {
    let text = |output| match output {
        Output::LogWarning(text) => Some(text),
        _ => None,
    };
    cluster
        .take_unanswered(machine)
        .into_iter()
        .filter_map(text)
        .collect()
}

#[test]
fn r130_a_leader_that_is_low_for_a_moment_costs_neither_history_nor_a_put() {
    let mut cluster = filled(10, |_| {});
    let (leader, _) = roles(&cluster);
    cluster.measure(leader, RESERVE - 1);
    assert_eq!(code(&cluster.call(leader, put("k", "v"))), None);
    assert_ne!(cluster.leader(), Some(leader));
    cluster.run_for(4 * SECOND);
    cluster.measure(leader, 2 * RESERVE);
    // It leads again, with little more than its reserve.
    let to = Some(name(leader + 1));
    cluster.run_for(SECOND);
    let transfer = Request::Member(MemberCommand::TransferLeader { to });
    assert_eq!(code(&cluster.call(leader, transfer)), None);
    assert_eq!(code(&cluster.call(leader, delete("large0"))), None);
    cluster.run_for(10 * SECOND);
    assert_eq!((cluster.leader(), oldest_kept(&cluster)), (Some(leader), [1; 3]));
}

#[test]
fn r130_history_that_one_node_has_lost_stays_on_the_others_when_it_leads() {
    let mut cluster = filled(30, |_| {});
    let (_, [poor, _]) = roles(&cluster);
    cluster.measure(poor, RESERVE - 1);
    delete_together(&mut cluster, 30);
    cluster.run_for(SECOND);
    assert!(cluster.oldest_readable(poor) > Revision(30));
    cluster.measure(poor, PLENTY);
    cluster.run_for(SECOND);
    let to = Some(name(poor + 1));
    let transfer = Request::Member(MemberCommand::TransferLeader { to });
    assert_eq!(code(&cluster.call(poor, transfer)), None);
    assert_eq!(code(&cluster.call(poor, put("k", &value(b'y')))), None);
    cluster.run_for(SECOND);
    assert_eq!((cluster.leader(), oldest_kept(&cluster)), (Some(poor), [1; 3]));
}

#[test]
fn r130_a_low_majority_keeps_history_up_to_a_16th_of_the_reserve_and_says_so() {
    let mut cluster = filled(20, |config| config.retention.reserve_bytes = LARGE_RESERVE);
    let (leader, _) = roles(&cluster);
    measure_all(&mut cluster, LARGE_RESERVE - 1);
    cluster.run_for(SECOND);
    // Four values fit, the last revision is 21, and a memtable has up to three of them.
    let [oldest, ..] = oldest_kept(&cluster);
    assert!(
        (18..=20).contains(&oldest) && oldest_kept(&cluster) == [oldest; 3],
        "{oldest}"
    );
    assert!(
        warnings(&mut cluster, leader).contains(&format!("the history before revision {oldest} is given up"))
    );
    assert!(why_not_ready(&cluster, leader).contains("history is discarded"));
    let deleted = cluster.call(leader, delete("large0")).header.revision;
    cluster.run_for(SECOND);
    assert!(
        oldest_kept(&cluster)[0] < deleted.0,
        "a small delete can be undone"
    );
}

#[test]
fn r104_renewals_on_a_low_disk_cause_no_flush() {
    let mut cluster = filled(0, |config| {
        config.retention.freeze_log_bytes = 1 << 20;
        config.store.memtables_bytes = 1 << 20;
    });
    let (id, ttl_ms) = (None, 2_000);
    let id = granted(&cluster.call(0, write_request(&Command::GrantLease { id, ttl_ms })));
    measure_all(&mut cluster, RESERVE - 1);
    cluster.run_for(SECOND);
    let memtables = |cluster: &Cluster| [0, 1, 2].map(|at| cluster.node(at).store().unwrap().memtable());
    let before = memtables(&cluster);
    for _ in 0..100 {
        assert_eq!(
            code(&cluster.call(0, write_request(&Command::RenewLeases { ids: vec![id] }))),
            None
        );
        cluster.run_for(SECOND / 4);
    }
    assert_eq!(memtables(&cluster), before);
}

#[test]
fn r104_the_blocks_of_small_writes_count_for_the_log_of_a_small_disk() {
    let mut cluster = filled(0, |config| {
        config.retention.freeze_log_bytes = 1 << 30;
        config.store.memtables_bytes = 1 << 30;
    });
    // Memtables and log may take 4 MiB each, which are 1,024 blocks.
    measure_all(&mut cluster, 8 << 20);
    let first = cluster.node(0).store().unwrap().memtable();
    for (writes, is_flushed) in [(400, false), (700, true)] {
        (0..writes).for_each(|_| assert_eq!(code(&cluster.call(0, put("k", "v"))), None));
        assert_eq!(cluster.node(0).store().unwrap().memtable() > first, is_flushed);
    }
}

#[test]
fn r104_puts_beyond_the_last_measurement_are_overloaded_and_one_that_never_fits_gets_no_space() {
    let mut cluster = filled(1, |_| {});
    let (leader, _) = roles(&cluster);
    let large = |cluster: &mut Cluster| code(&cluster.call(leader, put("large0", &value(b'y'))));
    for _ in 0..2 {
        cluster.measure(leader, 2 * RESERVE + 20_000);
        assert_eq!(
            [large(&mut cluster), large(&mut cluster)],
            [None, Some(ErrorCode::Overloaded)]
        );
    }
    cluster.measure(leader, RESERVE + RESERVE / 2);
    assert_eq!(large(&mut cluster), Some(ErrorCode::NoSpace));
    assert_eq!(code(&cluster.call(leader, put("k", "v"))), None);
    assert_eq!(oldest_kept(&cluster), [1; 3]);
}

#[test]
fn r160_a_full_follower_sends_its_clients_away_until_it_has_space() {
    let (mut cluster, full) = with_stopped_follower(false);
    assert_eq!(cluster.node(full).gate(), Gate::Full);
    assert_eq!(ends_of_watches(&mut cluster, full), 1);
    assert_refuses_at_once(&mut cluster, full, ErrorCode::NotServing);
    let (name, force) = (name(full + 1), Force::No);
    let removal = cluster.ask(full, Request::Member(MemberCommand::Remove { name, force }));
    let refusal = cluster.answer(removal).unwrap().outcome.clone().unwrap_err();
    assert_eq!(refusal.code, ErrorCode::NotServing);
    assert!(refusal.message.contains("disk is full") && refusal.leader.is_some());
    assert!(found(&cluster.call(full, get("large0", Consistency::Stale))).is_some());

    cluster.leave_free(full, PLENTY);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    assert_eq!(code(&cluster.call(full, put("k", "v"))), None);
}

#[test]
fn r104_a_follower_at_the_floor_stores_not_even_a_delete_but_votes() {
    let mut cluster = filled(1, |_| {});
    let (leader, [full, other]) = roles(&cluster);
    cluster.measure(full, RESERVE / 8 - 1);
    let last = |cluster: &Cluster| cluster.node(full).raft().unwrap().last();
    let before = last(&cluster);
    assert_eq!(code(&cluster.call(leader, delete("large0"))), None);
    cluster.run_for(2 * SECOND);
    assert_eq!(last(&cluster), before);
    cluster.kill(leader);
    cluster.run_until("the third node is elected", |cluster| {
        cluster.node(other).raft().unwrap().role() == raftkv_raft::RoleName::Leader
    });
}

#[test]
fn r104_a_leader_at_the_floor_hands_over_without_an_election_time_out() {
    let mut cluster = filled(1, |_| {});
    let (leader, _) = roles(&cluster);
    cluster.measure(leader, 0);
    cluster.run_for(Duration::from_millis(20));
    assert!(cluster.leader().is_some_and(|next| next != leader));
}

#[test]
fn r104_leases_pause_while_all_nodes_are_at_the_floor() {
    let mut cluster = filled(1, |_| {});
    let (id, ttl_ms) = (None, 8_000);
    let id = granted(&cluster.call(0, write_request(&Command::GrantLease { id, ttl_ms })));
    measure_all(&mut cluster, 0);
    cluster.run_for(20 * SECOND);
    for machine in 0..3 {
        assert_eq!(cluster.node(machine).gate(), Gate::Leaderless);
        assert_eq!(
            code(&cluster.call(machine, delete("large0"))),
            Some(ErrorCode::NoSpace)
        );
        assert!(found(&cluster.call(machine, get("large0", Consistency::Stale))).is_some());
        let problem = why_not_ready(&cluster, machine);
        assert!(
            problem.contains("disk is full") && !problem.contains("delete"),
            "{problem}"
        );
    }
    measure_all(&mut cluster, PLENTY);
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    assert_eq!(code(&cluster.call(0, put("k", "v"))), None);
    assert!(lease(&mut cluster, 0, id).is_some_and(|lease| lease.remaining_ms > 5_000));
}

/// A follower at the floor never campaigns, so it keeps asking its former leader for a read index, and gets refusals.
#[test]
fn r74_leases_pause_although_a_leader_that_has_resigned_still_answers() {
    let mut cluster = filled(1, |_| {});
    let (first, [second, last]) = roles(&cluster);
    let (id, ttl_ms) = (None, 8_000);
    let id = granted(&cluster.call(first, write_request(&Command::GrantLease { id, ttl_ms })));
    cluster.measure(first, 0);
    cluster.measure(second, 0);
    cluster.run_for(SECOND);
    let role = cluster.node(last).raft().unwrap().role();
    assert_eq!(role, raftkv_raft::RoleName::Leader);
    cluster.measure(last, 0);
    cluster.run_for(20 * SECOND);
    // The node that has resigned stays full, so one of its followers succeeds it.
    cluster.measure(first, PLENTY);
    cluster.measure(second, PLENTY);
    cluster.run_until("one of them leads", |cluster| cluster.leader().is_some());
    assert_eq!(code(&cluster.call(first, put("k", "v"))), None);
    let remaining_ms = lease(&mut cluster, first, id).map(|lease| lease.remaining_ms);
    assert!(remaining_ms > Some(5_000), "{remaining_ms:?}");
}

/// Sends a write to the leader after each node has measured its disk, as the server does ten times in a second.
fn write_after_measuring(cluster: &mut Cluster, write: Request) -> Option<ErrorCode> {
    (0..3).for_each(|machine| cluster.measure_volume(machine));
    cluster.run_for(SECOND / 10);
    let leader = cluster.leader().expect("a node leads");
    code(&cluster.call(leader, write))
}

#[test]
fn i56_a_cluster_fills_its_disks_with_data_and_deletes_empty_them() {
    const VOLUME_BYTES: usize = 2 << 20;
    let mut cluster = filled(0, |config| {
        config.store.memtables_bytes = 48 << 10;
        config.retention.reserve_bytes = VOLUME_BYTES as u64 / 8;
        config.retention.freeze_age = SECOND;
        (config.retention.freeze_log_bytes, config.retention.log_tail_bytes) = (48 << 10, 48 << 10);
    });
    (0..3).for_each(|machine| cluster.resize(machine, VOLUME_BYTES as u64));
    let (value, key) = (value(b'x'), |number: usize| format!("large{number}"));

    // History gives way first, so a single refusal does not mean that the disks are full.
    let (mut keys, mut refusals) = (0, 0);
    while refusals < 80 {
        assert!(keys * value.len() < VOLUME_BYTES, "the disks never fill");
        match write_after_measuring(&mut cluster, put(&key(keys), &value)) {
            None => (keys, refusals) = (keys + 1, 0),
            Some(ErrorCode::NoSpace | ErrorCode::Overloaded) => refusals += 1,
            Some(other) => panic!("a put gets {other:?}"),
        }
    }
    assert!(keys * value.len() > VOLUME_BYTES / 2, "only {keys} values fit");

    for number in 0..keys {
        assert_eq!(write_after_measuring(&mut cluster, delete(&key(number))), None);
    }
    let mut attempts = (0..150).map(|_| write_after_measuring(&mut cluster, put("again", &value)));
    assert!(
        attempts.any(|code| code.is_none()),
        "puts fail in an empty cluster"
    );
    cluster.run_until("all nodes are ready", Cluster::all_ready);
}

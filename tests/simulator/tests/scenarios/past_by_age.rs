//! Reads of "five minutes ago", and history that is too old to be read: by wall-clock time, not by log time
//! alone.

use std::time::Duration;

use raftkv_protocol::{
    Answer, At, CheckedCommand, Command, ErrorCode, KeySpan, RangePage, RangeRequest, Request, Response,
    Revision,
};
use raftkv_replica::{Input, ReplicaSettings, RetentionConfig};
use raftkv_store::history::HistoryLimits;

use super::steps::{
    Cluster, Moves, NEW_YEAR_US, code, delete, put, start_with_wall_clock, timed, tiny, usual, warning_after,
    write_many,
};

const SECOND: Duration = Duration::from_secs(1);

fn ago(cluster: &mut Cluster, machine: usize, ago: Duration) -> Response {
    let mut range = RangeRequest::new(KeySpan::all());
    let ago_ms = u64::try_from(ago.as_millis()).unwrap();
    range.at = At::Ago { ago_ms };
    cluster.call(machine, Request::Range(range))
}

fn values(response: &Response) -> Vec<&[u8]> {
    let Ok(Answer::Range(RangePage { kvs, .. })) = &response.outcome else {
        panic!("expected a page, got {response:?}");
    };
    kvs.iter().map(|kv| &kv.record.value[..]).collect()
}

#[test]
fn time_without_a_leader_counts_and_every_node_answers_alike() {
    let mut cluster = timed(usual());
    cluster.call(0, put("key", "old"));
    cluster.run_for(3 * SECOND);
    cluster.call(0, put("key", "new"));
    cluster.run_for(SECOND);
    (0..3).for_each(|machine| cluster.kill(machine));
    cluster.run_for(20 * SECOND);
    (0..3).for_each(|machine| start_with_wall_clock(&mut cluster, machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    for machine in 0..3 {
        assert_eq!(values(&ago(&mut cluster, machine, 5 * SECOND)), [b"new"]);
        assert_eq!(values(&ago(&mut cluster, machine, 15 * SECOND)), [b"new"]);
        let before_the_outage = ago(&mut cluster, machine, 23 * SECOND);
        assert_eq!(values(&before_the_outage), [b"old"]);
        let before_the_cluster = ago(&mut cluster, machine, 3600 * SECOND);
        assert_eq!(code(&before_the_cluster), Some(ErrorCode::Compacted));
    }
}

#[test]
fn writes_that_have_waited_for_a_leader_are_dated_after_its_election() {
    let mut cluster = timed(usual());
    cluster.call(0, put("key", "old"));
    (0..3).for_each(|machine| cluster.isolate(machine));
    cluster.run_for(20 * SECOND);
    let waiting = [0, 1, 2].map(|machine| cluster.ask_patiently(machine, put("key", "new"), 20 * SECOND));
    (0..3).for_each(|machine| cluster.rejoin(machine));
    for token in waiting {
        assert_eq!(code(&cluster.wait(token)), None);
    }
    let leader = cluster.leader().unwrap();
    assert_eq!(values(&ago(&mut cluster, leader, 10 * SECOND)), [b"old"]);
}

#[test]
fn a_member_that_restarts_in_an_idle_cluster_learns_the_time() {
    let mut cluster = timed(usual());
    cluster.call(0, put("key", "old"));
    cluster.run_for(30 * SECOND);
    cluster.call(0, put("key", "new"));
    cluster.run_for(60 * SECOND);
    let follower = cluster.follower();
    cluster.kill(follower);
    start_with_wall_clock(&mut cluster, follower);
    cluster.run_for(10 * SECOND);
    assert_eq!(values(&ago(&mut cluster, follower, 20 * SECOND)), [b"new"]);
    assert_eq!(values(&ago(&mut cluster, follower, 80 * SECOND)), [b"old"]);
    let last = cluster.node(0).raft().unwrap().last();
    cluster.run_for(60 * SECOND);
    assert_eq!(cluster.node(0).raft().unwrap().last(), last, "the ticks end");
}

#[test]
fn the_time_of_day_is_recorded_once_for_each_change_of_leader() {
    let mut cluster = timed(usual());
    for number in 0..20 {
        cluster.call(0, put("key", &number.to_string()));
        cluster.run_for(SECOND);
    }
    let leader = cluster.leader().unwrap();
    let recorded = cluster.logged(leader, |command| matches!(command, Command::WallTime { .. }));
    assert_eq!(recorded, 1, "nothing expires, so there is no other tick");
}

/// Without a known wall-clock time, log time is used.
#[test]
fn without_a_record_log_time_counts() {
    let mut cluster = Cluster::ready(5);
    cluster.call(0, put("key", "old"));
    cluster.run_for(3 * SECOND);
    cluster.call(0, put("key", "new"));
    cluster.run_for(SECOND);
    assert_eq!(values(&ago(&mut cluster, 1, 2 * SECOND)), [b"old"]);
    assert!(values(&ago(&mut cluster, 1, 3600 * SECOND)).is_empty());
}

#[test]
fn a_deleted_value_can_not_be_read_for_longer_than_history_is_kept() {
    let configs = usual().into_iter().map(|config| ReplicaSettings {
        retention: RetentionConfig {
            history: HistoryLimits {
                max_age_us: 5_000_000,
                ..config.retention.history
            },
            ..config.retention
        },
        ..config
    });
    let mut cluster = timed(configs.collect());
    cluster.call(0, put("key", "secret"));
    cluster.run_for(SECOND);
    cluster.call(0, delete("key"));
    let last_with_it = Revision(2);
    let read = |cluster: &mut Cluster, machine| {
        let mut range = RangeRequest::new(KeySpan::all());
        range.at = At::Revision(last_with_it);
        cluster.call(machine, Request::Range(range))
    };
    cluster.run_for(4 * SECOND);
    assert_eq!(values(&read(&mut cluster, 1)), [b"secret"]);
    cluster.run_for(2 * SECOND);
    for machine in 0..3 {
        assert_eq!(code(&read(&mut cluster, machine)), Some(ErrorCode::Compacted));
    }
    // An idle cluster writes nothing.
    let leader = cluster.leader().unwrap();
    let last = cluster.node(leader).status(cluster.now).commit_index;
    cluster.run_for(60 * SECOND);
    assert_eq!(cluster.node(leader).status(cluster.now).commit_index, last);
}

#[test]
fn default_limits_wait_for_a_client_that_compacts_also_at_the_next_leader() {
    for are_defaults in [true, false] {
        let configs = (1..=3).map(tiny).map(|mut config| {
            config.retention.history.max_age_us = 2_000_000;
            config.retention.history.max_events = 5;
            config
        });
        let mut cluster = Cluster::new(configs.collect(), 5);
        (cluster.history_defaults.age, cluster.history_defaults.events) = (are_defaults, are_defaults);
        (0..3).for_each(|machine| cluster.start(machine));
        cluster.run_until("all nodes are ready", Cluster::all_ready);
        cluster.call(0, put("key", "value"));
        let compact = CheckedCommand::new(&Command::Compact { oldest: Revision(2) }, &Default::default());
        assert_eq!(code(&cluster.call(1, Request::Write(compact.unwrap()))), None);
        write_many(&mut cluster, &[0], 50);
        (0..3).for_each(|machine| cluster.kill(machine));
        (0..3).for_each(|machine| cluster.start(machine));
        cluster.run_until("all nodes are ready", Cluster::all_ready);
        write_many(&mut cluster, &[0], 50);
        cluster.run_for(4 * SECOND);
        let oldest = cluster.node(2).store().unwrap().oldest_kept();
        assert_eq!(oldest, Revision(if are_defaults { 2 } else { 102 }));
    }
}

#[test]
fn every_five_minutes_history_is_trimmed_to_a_number_of_revisions() {
    let configs = (1..=3).map(tiny).map(|mut config| {
        config.retention.history.max_events = u64::MAX;
        config
    });
    let mut cluster = Cluster::new(configs.collect(), 5);
    cluster.history_defaults.revisions = Some(10);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    for (seconds, oldest) in [(280, 1), (30, 91), (260, 91), (40, 191)] {
        write_many(&mut cluster, &[0], 50);
        cluster.run_for(seconds * SECOND);
        assert_eq!(cluster.node(0).store().unwrap().oldest_kept(), Revision(oldest));
    }
}

#[test]
fn a_node_warns_while_its_clock_differs_much_from_that_of_the_leader() {
    let warning = |cluster: &mut Cluster| warning_after(cluster, 6, raftkv_replica::WarningKind::Clock);
    let mut cluster = timed(usual());
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    let followers: Vec<usize> = (0..3).filter(|machine| *machine != leader).collect();
    for (machine, origin_us, expected) in [
        (follower, NEW_YEAR_US + 9_000_000, &[][..]),
        (follower, NEW_YEAR_US + 11_000_000, &[follower]),
        (follower, NEW_YEAR_US - 11_000_000, &[follower]),
        (follower, NEW_YEAR_US, &[]),
        (leader, NEW_YEAR_US + 3_600_000_000, &followers),
        (leader, NEW_YEAR_US, &[]),
    ] {
        cluster.tell(machine, Input::WallClock { origin_us });
        cluster.run_for(3 * SECOND);
        cluster.call(leader, put("key", "value"));
        assert_eq!(warning(&mut cluster), expected, "{machine} at {origin_us}");
    }
    cluster.kill(follower);
    cluster.run_for(60 * SECOND);
    start_with_wall_clock(&mut cluster, follower);
    assert!(warning(&mut cluster).is_empty());
}

//! How far back the history reaches, and the warning that a limit has shortened it (R171).

use std::time::Duration;

use raftkv_protocol::{
    Answer, Command, HistoryCut, HistoryLimit, NodeMessage, PeerMessage, Request, Revision,
};
use raftkv_replica::{Input, Measurement, ReplicaSettings};

use super::steps::{
    Cluster, Moves, add, code, config, filled, joiner, kill_each, name, overwrite, roles, start_each,
    start_with_wall_clock, timed, tiny, wait_for, write, write_many, write_request,
};

const SECOND: Duration = Duration::from_secs(1);
const HOUR_US: u64 = 3_600_000_000;

/// A node that keeps 40 changes, for at most this time.
fn keeping(seconds: u64, number: usize) -> ReplicaSettings {
    let mut config = tiny(number);
    config.retention.history.max_age_us = seconds * 1_000_000;
    config
}

/// Three ready nodes that keep history for two minutes, and a machine for a fourth one.
fn three_and_a_spare() -> Cluster {
    let retention = keeping(120, 1).retention;
    let spare = ReplicaSettings {
        retention,
        ..joiner(4, 1)
    };
    let configs = (1..=3).map(|number| keeping(120, number)).chain([spare]);
    let mut cluster = Cluster::new(configs.collect(), 7);
    start_each(&mut cluster, 0..3);
    wait_for(&mut cluster, 0..3);
    cluster
}

fn add_the_spare(cluster: &mut Cluster) {
    cluster.start(3);
    cluster.run_for(3 * SECOND);
    assert_eq!(code(&cluster.call(0, add(name(4)))), None);
    wait_for(cluster, 0..4);
}

/// The age of the history at each of the first `count` nodes.
fn ages(cluster: &Cluster, count: usize) -> Vec<Option<u64>> {
    Vec::from_iter((0..count).map(|machine| cluster.node(machine).history_seconds(cluster.now)))
}

/// The limit of which each of the first `count` nodes warns.
fn limits(cluster: &Cluster, count: usize) -> Vec<Option<HistoryLimit>> {
    let limit = |machine| Some(cluster.node(machine).short_history(cluster.now)?.limit);
    Vec::from_iter((0..count).map(limit))
}

fn oldest_kept(cluster: &Cluster) -> Revision {
    cluster.node(0).store().unwrap().oldest_kept()
}

fn compact_all(cluster: &mut Cluster) {
    let oldest = cluster.node(0).store().unwrap().revision();
    let answer = cluster.call(0, write_request(&Command::Compact { oldest }));
    assert_eq!(code(&answer), None);
    cluster.run_for(SECOND);
}

#[test]
fn the_age_is_that_of_the_oldest_change_and_includes_an_outage() {
    let mut cluster = timed(Vec::from_iter((1..=3).map(|number| keeping(3600, number))));
    cluster.run_for(5 * SECOND);
    assert_eq!(ages(&cluster, 3), [None; 3]);
    write(&mut cluster, 0, "first");
    cluster.run_for(10 * SECOND + SECOND / 10);
    write_many(&mut cluster, &[0], 25);
    assert_eq!(ages(&cluster, 3), [Some(10); 3]);
    assert!(cluster.kept(0).1.memtables[0].is_flushed);

    kill_each(&mut cluster, 0..3);
    cluster.run_for(20 * SECOND);
    (0..3).for_each(|machine| start_with_wall_clock(&mut cluster, machine));
    cluster.run_for(5 * SECOND);
    assert_eq!(ages(&cluster, 3), [Some(35); 3]);

    write(&mut cluster, 0, "last");
    cluster.run_for(2 * SECOND + SECOND / 10);
    compact_all(&mut cluster);
    assert_eq!(ages(&cluster, 3), [Some(3); 3]);
}

#[test]
fn a_new_member_dates_the_history_of_its_snapshot() {
    let mut cluster = three_and_a_spare();
    let began = cluster.now;
    write_many(&mut cluster, &[0], 35);
    cluster.run_for(30 * SECOND);
    add_the_spare(&mut cluster);
    cluster.run_for(SECOND);
    assert_ne!(cluster.node(3).store_number(), cluster.node(0).store_number());
    let exact = cluster.now.since(began).as_secs();
    for age in ages(&cluster, 4) {
        assert!((exact - 1..=exact).contains(&age.unwrap()), "{age:?}, {exact}");
    }
    assert_eq!(limits(&cluster, 4), [None; 4]);
}

#[test]
fn a_change_after_a_long_pause_can_be_undone() {
    let configs = (1..=3).map(|number| keeping(5, number)).map(|mut config| {
        config.retention.freeze_age = SECOND;
        config
    });
    let mut cluster = Cluster::ready_with(configs.collect(), 7);
    write(&mut cluster, 0, "key");
    cluster.run_for(20 * SECOND);
    write(&mut cluster, 0, "key");
    cluster.run_for(3 * SECOND);
    assert_eq!(oldest_kept(&cluster), Revision(2));
    cluster.run_for(3 * SECOND);
    assert_eq!(oldest_kept(&cluster), Revision(3));
}

/// Three nodes that should keep an hour of history, and have reached this limit within minutes.
fn shortened_by(limit: HistoryLimit) -> Cluster {
    const LARGE_RESERVE: u64 = 16 * 50_000;
    let mut cluster = filled(20, |config| {
        config.retention.history.max_age_us = HOUR_US;
        match limit {
            HistoryLimit::Size => config.retention.history.max_bytes = 50_000,
            HistoryLimit::Events => config.retention.history.max_events = 5,
            HistoryLimit::LowDisk => config.retention.reserve_bytes = LARGE_RESERVE,
            HistoryLimit::Revisions | HistoryLimit::Volume => {}
        }
    });
    match limit {
        HistoryLimit::Size | HistoryLimit::Events => {}
        HistoryLimit::Revisions => {
            cluster.history_defaults.revisions = Some(5);
            start_each(&mut cluster, 0..3);
            cluster.run_for(305 * SECOND);
        }
        HistoryLimit::Volume => {
            let mut measurement = Measurement::of_free(300_000);
            measurement.volume_bytes = 600_000;
            (0..3).for_each(|machine| cluster.tell(machine, Input::FreeSpace(measurement)));
            overwrite(&mut cluster, 3, b'y');
        }
        HistoryLimit::LowDisk => {
            (0..3).for_each(|machine| cluster.measure(machine, LARGE_RESERVE - 1));
            cluster.run_for(SECOND);
            // The warning outlasts its cause.
            (0..3).for_each(|machine| cluster.measure(machine, 1 << 30));
            cluster.run_for(SECOND);
        }
    }
    cluster
}

#[test]
fn r171_every_node_names_the_limit_that_has_shortened_the_history() {
    for (limit, cure) in [
        (HistoryLimit::Size, "--history-mib: raise that"),
        (HistoryLimit::Events, "--history-events: raise that"),
        (HistoryLimit::Revisions, "--history-revisions: raise that"),
        (HistoryLimit::Volume, "enlarge the volumes"),
        (HistoryLimit::LowDisk, "low on disk space: free some"),
    ] {
        let mut cluster = shortened_by(limit);
        assert_eq!(limits(&cluster, 3), [Some(limit); 3]);
        let follower = cluster.follower();
        let Ok(Answer::NodeInfo(info)) = cluster.call(follower, Request::NodeInfo).outcome else {
            panic!("a node always describes itself");
        };
        let is_it = |text: &String| text.contains("shorter than the 1h of") && text.contains(cure);
        assert!(info.warnings.iter().any(is_it), "{:?}", info.warnings);
    }
}

#[test]
fn r171_the_warning_outlasts_elections_and_rolling_restarts_until_the_history_has_grown_back() {
    let mut cluster = three_and_a_spare();
    write_many(&mut cluster, &[0], 100);
    cluster.run_for(SECOND);
    let (leader, [second, third]) = roles(&cluster);
    for machine in [leader, second, third] {
        cluster.kill(machine);
        cluster.run_for(3 * SECOND);
        cluster.start(machine);
        cluster.run_for(5 * SECOND);
        assert_eq!(limits(&cluster, 3), [Some(HistoryLimit::Events); 3]);
    }
    add_the_spare(&mut cluster);
    cluster.run_for(5 * SECOND);
    let age = ages(&cluster, 1)[0].unwrap();
    cluster.run_for(Duration::from_secs(117 - age));
    assert_eq!(limits(&cluster, 4), [Some(HistoryLimit::Events); 4]);
    cluster.run_for(5 * SECOND);
    assert_eq!(limits(&cluster, 4), [None; 4]);
}

#[test]
fn r171_neither_a_young_cluster_nor_a_compaction_nor_a_raised_setting_warns() {
    let mut cluster = three_and_a_spare();
    write_many(&mut cluster, &[0], 10);
    assert_eq!(limits(&cluster, 3), [None; 3]);
    compact_all(&mut cluster);
    assert_eq!(oldest_kept(&cluster), Revision(11));
    assert_eq!(limits(&cluster, 3), [None; 3]);

    write_many(&mut cluster, &[0], 10);
    cluster.run_for(140 * SECOND);
    assert_eq!(oldest_kept(&cluster), Revision(21));
    for machine in 0..3 {
        cluster.reconfigure(machine, keeping(86_400, machine + 1));
        cluster.start(machine);
        cluster.run_for(5 * SECOND);
    }
    assert_eq!(limits(&cluster, 3), [None; 3]);

    // History that a client has discarded would be gone without the limit too.
    write_many(&mut cluster, &[0], 100);
    cluster.run_for(SECOND);
    assert_eq!(limits(&cluster, 3), [Some(HistoryLimit::Events); 3]);
    compact_all(&mut cluster);
    assert_eq!(limits(&cluster, 3), [None; 3]);
}

#[test]
fn r171_a_restored_cluster_has_an_age_and_no_warning() {
    let mut cluster = Cluster::new(vec![config(1, &[])], 7);
    cluster.restore(0, Some(1));
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    let age = ages(&cluster, 1)[0].unwrap();
    cluster.run_for(10 * SECOND);
    assert_eq!(ages(&cluster, 1), [Some(age + 10)]);
    assert_eq!(limits(&cluster, 1), [None]);
}

#[test]
fn r171_a_cut_that_was_never_committed_does_not_count() {
    let mut cluster = three_and_a_spare();
    write_many(&mut cluster, &[0], 10);
    let identity = cluster.node(1).identity();
    let cut = HistoryCut {
        oldest: Revision(5),
        log_time_us: cluster.node(0).log_time_us(cluster.now).unwrap(),
        limit: HistoryLimit::LowDisk,
    };
    cluster.tell(
        0,
        Input::Peer(PeerMessage::Node(NodeMessage::HistoryCut { identity, cut })),
    );
    cluster.run_for(5 * SECOND);
    assert_eq!(limits(&cluster, 3), [None; 3]);
}

#[test]
fn r171_a_cluster_without_a_limit_of_age_does_not_warn() {
    let mut cluster = Cluster::ready_with(Vec::from_iter((1..=3).map(tiny)), 7);
    write_many(&mut cluster, &[0], 100);
    cluster.run_for(SECOND);
    assert!(oldest_kept(&cluster) > Revision(1));
    assert_eq!(limits(&cluster, 3), [None; 3]);
}

//! Restored nodes form one cluster, and begin none beside a peer of another one.

use std::collections::BTreeSet;
use std::time::Duration;

use raftkv_protocol::{Consistency, ErrorCode};
use raftkv_replica::{LogEvent, ReplicaSettings, WarningKind};

use super::steps::{
    Cluster, Moves, add, code, config, found, get, is_ready, joiner, name, put, remove, voters,
    why_not_ready, write,
};

const BACKUP: Option<u64> = Some(7);
const A_WHILE: Duration = Duration::from_secs(10);

fn machines(count: usize, seed: u64) -> Cluster {
    let all: Vec<_> = (1..=count).collect();
    Cluster::new(all.iter().map(|number| config(*number, &all)).collect(), seed)
}

/// Three running machines with these backups restored.
fn restored(backups: [Option<u64>; 3], seed: u64) -> Cluster {
    let mut cluster = machines(3, seed);
    for (machine, backup) in backups.into_iter().enumerate() {
        cluster.restore(machine, backup);
        cluster.start(machine);
    }
    cluster
}

/// Restarts a machine with other flags.
fn restart_with(cluster: &mut Cluster, machine: usize, mut flags: ReplicaSettings) {
    cluster.kill(machine);
    flags.introduction.identity = cluster.settings(machine).introduction.identity;
    cluster.reconfigure(machine, flags);
    cluster.start(machine);
}

fn is_superseded(cluster: &Cluster, machine: usize) -> bool {
    cluster.is_up(machine) && cluster.is_superseded(machine)
}

/// Empties superseded directories like the server, until all machines are voters of one cluster.
fn form(cluster: &mut Cluster, count: usize) {
    let is_initialized = |cluster: &Cluster| voters(cluster).len() == count && cluster.all_ready();
    let superseded = |cluster: &Cluster| (0..count).find(|machine| is_superseded(cluster, *machine));
    let end = cluster.now.after(A_WHILE * 6);
    while !is_initialized(cluster) {
        let statuses = || (0..count).map(|machine| cluster.node(machine).status(cluster.now));
        assert!(cluster.now < end, "{:#?}", statuses().collect::<Vec<_>>());
        cluster.run_for(Duration::from_millis(50));
        if let Some(machine) = superseded(cluster) {
            cluster.wipe(machine);
            cluster.start(machine);
        }
    }
}

fn value(cluster: &mut Cluster, machine: usize, key: &str) -> Option<Vec<u8>> {
    let read = cluster.call(machine, get(key, Consistency::Linearizable));
    found(&read).map(|record| record.value.to_vec())
}

#[track_caller]
fn assert_refuses(cluster: &mut Cluster, machine: usize, because: &str) {
    let why = why_not_ready(cluster, machine);
    assert!(!is_ready(cluster, machine) && why.contains(because), "{why}");
    assert!(!is_superseded(cluster, machine));
    for request in [put("a", "v"), get("backup", Consistency::Stale)] {
        let failure = cluster.call(machine, request).outcome.unwrap_err();
        assert_eq!(
            (failure.code, failure.message),
            (ErrorCode::NotServing, why.clone())
        );
    }
}

fn warnings(cluster: &Cluster, machine: usize) -> Vec<WarningKind> {
    let warnings = cluster.node(machine).warnings(cluster.now);
    warnings.iter().map(|warning| warning.kind).collect()
}

fn is_election((_, log_event): &(usize, LogEvent)) -> bool {
    matches!(
        log_event,
        LogEvent::Transition(raftkv_raft::Transition::Elected { .. })
    )
}

/// Starts, kills and isolates machines at random, while a client writes to each. Some machines are empty, and
/// some of those are restored late.
fn random_run(seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let count = [2, 3, 3, 5][rng.usize(..4)];
    let mut cluster = machines(count, seed);
    cluster.set_loss(rng.f64() * 0.2);
    let surely = rng.usize(..count);
    for machine in (0..count).filter(|machine| *machine == surely || rng.u8(..4) > 0) {
        cluster.restore(machine, BACKUP);
    }
    let (mut writes, mut serving) = (Vec::new(), BTreeSet::new());
    for step in 0..150 {
        let machine = rng.usize(..count);
        match rng.u8(..12) {
            0 => cluster.kill(machine),
            1 => cluster.isolate(machine),
            2..=5 => cluster.rejoin(machine),
            6 if !cluster.is_up(machine) || cluster.is_initialized(machine) => {}
            // A leader may have admitted the empty node already, which then needs `member replace`.
            6 if !cluster.log_events.iter().any(is_election) => {
                cluster.restore(machine, BACKUP);
                cluster.run_for(Duration::from_millis(rng.u64(..4000)));
            }
            _ if is_superseded(&cluster, machine) => cluster.wipe(machine),
            _ if !cluster.is_up(machine) => cluster.start(machine),
            _ => {
                let key = format!("key{step}");
                writes.push((cluster.ask(machine, put(&key, "v")), key));
            }
        }
        let longest_us = [500, 20_000, 400_000][rng.usize(..3)];
        cluster.run_for(Duration::from_micros(rng.u64(..longest_us)));
        let ready = (0..count).filter(|machine| is_ready(&cluster, *machine));
        serving.extend(ready.map(|machine| cluster.node(machine).status(cluster.now).cluster));
        assert!(serving.len() <= 1, "two clusters have served");
    }
    cluster.set_loss(0.0);
    for machine in 0..count {
        cluster.rejoin(machine);
        if !cluster.is_up(machine) {
            cluster.start(machine);
        }
    }
    form(&mut cluster, count);
    let is_acknowledged = |token| cluster.answer(token).is_some_and(|answer| answer.outcome.is_ok());
    writes.retain(|(token, _)| is_acknowledged(*token));
    for machine in 0..count {
        assert_eq!(value(&mut cluster, machine, "backup").unwrap(), b"7");
        for (_, key) in &writes {
            assert!(value(&mut cluster, machine, key).is_some(), "{key} is lost");
        }
    }
}

#[test]
fn r65_equal_restores_form_one_cluster_in_any_order_and_with_crashes() {
    let seeds = std::env::var("RESTORE_SEEDS").map_or(100, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let outcome = std::panic::catch_unwind(|| random_run(seed));
        assert!(outcome.is_ok(), "seed {seed}");
    }
}

#[test]
fn the_first_start_waits_for_every_peer_and_for_a_second_voter() {
    let mut cluster = restored([BACKUP; 3], 1);
    cluster.kill(2);
    cluster.run_for(A_WHILE);
    for machine in 0..2 {
        assert_refuses(&mut cluster, machine, "waits for node3 (127.0.0.1:7003)");
    }
    cluster.start(2);
    cluster.run_for(A_WHILE);
    assert!(is_superseded(&cluster, 1) && is_superseded(&cluster, 2));
    assert_refuses(&mut cluster, 0, "a second node");
    form(&mut cluster, 3);
    assert!((0..3).all(|machine| warnings(&cluster, machine).is_empty()));
}

#[test]
fn r103_the_first_node_is_not_ready_before_all_peers_are_members() {
    let mut cluster = restored([BACKUP; 3], 7);
    cluster.run_until("it has begun", |cluster| {
        is_superseded(cluster, 1) && is_superseded(cluster, 2)
    });
    cluster.wipe(1);
    cluster.start(1);
    cluster.run_until("the second node votes", |cluster| is_ready(cluster, 1));
    write(&mut cluster, 0, "k");
    assert!(!is_ready(&cluster, 0));
    assert!(why_not_ready(&cluster, 0).contains("node3 of --peers has not joined yet"));
    form(&mut cluster, 3);
}

#[test]
fn nobody_gives_up_its_data_before_the_first_node_has_durably_begun() {
    let mut cluster = restored([BACKUP; 3], 2);
    cluster.stall_disk(0);
    cluster.run_for(A_WHILE);
    assert!((0..3).all(|machine| !is_superseded(&cluster, machine)));
    cluster.resume_disk(0);
    form(&mut cluster, 3);
}

#[test]
fn a_restored_node_does_not_serve_beside_the_old_cluster() {
    let mut cluster = Cluster::ready(3);
    cluster.restore(0, BACKUP);
    cluster.start(0);
    cluster.run_for(A_WHILE);
    assert_refuses(
        &mut cluster,
        0,
        "node2 (127.0.0.1:7002) of --peers belongs to another cluster",
    );
    write(&mut cluster, 1, "old");
    cluster.wipe(1);
    cluster.start(1);
    cluster.run_for(A_WHILE);
    assert_refuses(
        &mut cluster,
        0,
        "node3 (127.0.0.1:7003) of --peers belongs to another cluster",
    );
    cluster.wipe(2);
    cluster.start(2);
    form(&mut cluster, 3);
    assert_eq!(value(&mut cluster, 2, "old"), None);
}

#[test]
fn other_backups_and_recovered_directories_are_neither_served_nor_discarded() {
    for backups in [[BACKUP, BACKUP, Some(8)], [None; 3]] {
        let mut cluster = restored(backups, 4);
        cluster.run_for(A_WHILE);
        for machine in 0..3 {
            assert_refuses(&mut cluster, machine, "belongs to another cluster");
        }
        for machine in 0..2 {
            cluster.wipe(machine);
            cluster.start(machine);
        }
        form(&mut cluster, 3);
        let kept = backups[2].unwrap_or_default().to_string();
        assert_eq!(value(&mut cluster, 0, "backup").unwrap(), kept.as_bytes());
    }
}

/// Starts a restored machine without peers, and writes its name.
fn serve_alone(cluster: &mut Cluster, machine: usize) {
    restart_with(cluster, machine, config(machine + 1, &[]));
    write(cluster, machine, &name(machine + 1).0);
}

#[test]
fn a_node_that_has_served_alone_keeps_its_writes_and_the_others_join_it() {
    let mut cluster = restored([BACKUP; 3], 5);
    serve_alone(&mut cluster, 2);
    restart_with(&mut cluster, 2, config(3, &[1, 2, 3]));
    assert_eq!(warnings(&cluster, 2), [WarningKind::OnlyVoter]);
    form(&mut cluster, 3);
    assert!(value(&mut cluster, 0, "node3").is_some());
}

#[test]
fn nodes_that_have_each_served_warn_and_keep_their_writes() {
    for is_of_a_release in [false, true] {
        let mut cluster = machines(2, 6);
        for machine in 0..2 {
            cluster.restore(machine, BACKUP);
            if is_of_a_release {
                cluster.forget_origin(machine);
            }
            serve_alone(&mut cluster, machine);
        }
        (0..2).for_each(|machine| restart_with(&mut cluster, machine, config(machine + 1, &[1, 2])));
        cluster.run_for(A_WHILE * 2);
        for machine in 0..2 {
            assert!(warnings(&cluster, machine).contains(&WarningKind::OtherCluster));
            assert!(value(&mut cluster, machine, &name(machine + 1).0).is_some());
        }
        cluster.wipe(0);
        cluster.start(0);
        form(&mut cluster, 2);
        assert!(value(&mut cluster, 0, "node2").is_some());
    }
}

#[test]
fn a_cluster_with_several_voters_only_warns_of_another_one() {
    let mut cluster = restored([BACKUP; 3], 7);
    form(&mut cluster, 3);
    // A second restore of the same backup must not vanish in the cluster that it is meant to replace.
    cluster.restore(2, BACKUP);
    cluster.start(2);
    cluster.run_for(A_WHILE);
    assert_refuses(&mut cluster, 2, "belongs to another cluster");
    restart_with(&mut cluster, 2, config(3, &[]));
    cluster.run_for(A_WHILE);
    write(&mut cluster, 0, "a");
    assert_eq!(value(&mut cluster, 2, "a"), None);
    assert!((0..3).all(|machine| warnings(&cluster, machine).contains(&WarningKind::OtherCluster)));
    cluster.kill(2);
    cluster.run_for(A_WHILE * 4);
    assert_eq!(warnings(&cluster, 0), []);
}

#[test]
fn empty_peers_may_use_join_but_not_another_list() {
    let mut cluster = Cluster::new(vec![config(1, &[1, 2]), config(2, &[1, 2, 3])], 8);
    cluster.restore(0, BACKUP);
    (0..2).for_each(|machine| cluster.start(machine));
    cluster.run_for(A_WHILE);
    assert_refuses(&mut cluster, 0, "different --peers list");
    assert!(why_not_ready(&cluster, 1).contains("node1 was restored"));
    restart_with(&mut cluster, 1, joiner(2, 1));
    cluster.run_until("it serves", |cluster| is_ready(cluster, 0));
    assert_eq!(code(&cluster.call(0, add(name(2)))), None);
    form(&mut cluster, 2);
}

#[test]
fn a_restored_node_waits_for_join_and_later_warns_that_it_has_no_effect() {
    let mut cluster = Cluster::new(vec![joiner(1, 2)], 9);
    cluster.restore(0, BACKUP);
    cluster.start(0);
    cluster.run_for(A_WHILE);
    assert_refuses(&mut cluster, 0, "waits for a node (127.0.0.1:7002)");
    serve_alone(&mut cluster, 0);
    restart_with(&mut cluster, 0, joiner(1, 2));
    write(&mut cluster, 0, "a");
    let warnings = cluster.node(0).warnings(cluster.now);
    assert!(warnings[0].text.contains("--join 127.0.0.1:7002 has no effect"));
}

#[test]
fn a_removed_name_is_admitted_again_only_by_an_operator() {
    let mut cluster = restored([BACKUP; 3], 41);
    form(&mut cluster, 3);
    assert_eq!(code(&cluster.call(0, remove(name(3)))), None);
    cluster.wipe(2);
    cluster.start(2);
    cluster.run_for(A_WHILE * 2);
    assert_eq!(cluster.node(0).status(cluster.now).members.len(), 2);
    assert!(is_ready(&cluster, 0) && why_not_ready(&cluster, 2).contains("kvctl member add node3"));

    assert_eq!(code(&cluster.call(0, add(name(3)))), None);
    form(&mut cluster, 3);
}

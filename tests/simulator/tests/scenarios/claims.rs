//! A member that is restarted on an empty directory must not create a second cluster that clients write to.

use std::time::Duration;

use raftkv_protocol::{Consistency, ErrorCode};
use raftkv_replica::{LogEvent, WarningKind};

use super::steps::{
    Cluster, add, address, code, config, found, get, is_ready, joiner, name, put, remove, replace, voters,
    why_not_ready, write,
};

/// A cluster that node1 bootstrapped alone and that has grown to three members. Then node1 loses its data
/// directory.
fn grown_without_its_bootstrapping_node(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(vec![config(1, &[]), joiner(2, 1), joiner(3, 1)], seed);
    cluster.start(0);
    cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
    write(&mut cluster, 0, "a");
    for number in 2..=3 {
        cluster.start(number - 1);
        assert_eq!(code(&cluster.call(0, add(name(number)))), None);
        cluster.run_until("it votes", |cluster| voters(cluster).len() == number);
    }
    cluster.wipe(0);
    cluster
}

fn waits(cluster: &Cluster) -> bool {
    why_not_ready(cluster, 0).contains("both could accept writes")
}

#[test]
fn bootstrapping_node_with_an_empty_directory_stops_serving_and_names_the_way_back() {
    for seed in 0..5 {
        let mut cluster = grown_without_its_bootstrapping_node(300 + seed);
        cluster.run_for(Duration::from_secs(seed));
        cluster.start(0);
        cluster.run_until("it is formed", |cluster| cluster.is_initialized(0));
        let id = cluster.membership(0).unwrap().cluster;
        assert!(cluster.log_events.contains(&(0, LogEvent::Bootstrapped(id))));
        let started = cluster.now;
        cluster.run_until("it waits", waits);
        assert!(cluster.now.since(started) < Duration::from_millis(2500));
        let why = why_not_ready(&cluster, 0);
        assert!(why.contains("--join 127.0.0.1:700"), "{why}");
        for request in [put("a", "v"), get("a", Consistency::Stale)] {
            assert_eq!(code(&cluster.call(0, request)), Some(ErrorCode::NotServing));
        }
        write(&mut cluster, 1, "b");
        // Follow the explanation in `status`.
        cluster.wipe(0);
        let mut settings = joiner(1, 2);
        settings.introduction.identity = cluster.settings(0).introduction.identity;
        cluster.reconfigure(0, settings);
        cluster.start(0);
        assert_eq!(code(&cluster.call(1, replace(name(1)))), None);
        cluster.run_until("all are ready", Cluster::all_ready);
        assert!(found(&cluster.call(0, get("a", Consistency::Linearizable))).is_some());
    }
}

#[test]
fn cluster_of_one_serves_again_once_the_other_has_removed_its_node() {
    let mut cluster = grown_without_its_bootstrapping_node(310);
    cluster.start(0);
    cluster.run_until("it waits", waits);
    cluster.run_for(Duration::from_secs(30));
    assert!(waits(&cluster));
    assert_eq!(code(&cluster.call(1, remove(name(1)))), None);
    cluster.run_until("it serves", |cluster| is_ready(cluster, 0));
    write(&mut cluster, 0, "of its own");
}

#[test]
fn the_wait_of_a_founder_does_not_count_as_service() {
    let mut cluster = grown_without_its_bootstrapping_node(320);
    (1..3).for_each(|machine| cluster.kill(machine));
    cluster.start(0);
    cluster.run_for(Duration::from_secs(3540));
    cluster.start(1);
    cluster.run_for(Duration::from_secs(120));
    assert!(waits(&cluster));
}

#[test]
fn cluster_of_one_that_has_served_for_an_hour_only_warns() {
    let mut cluster = grown_without_its_bootstrapping_node(330);
    cluster.run_until("another leads", |cluster| cluster.leader().is_some());
    (1..3).for_each(|machine| cluster.kill(machine));
    cluster.start(0);
    cluster.run_for(Duration::from_secs(3700));
    write(&mut cluster, 0, "production");
    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(Duration::from_secs(30));
    assert!(cluster.all_ready());
    assert_eq!(
        cluster.node(0).warnings(cluster.now)[0].kind,
        WarningKind::OtherCluster
    );
}

#[test]
fn node_of_another_cluster_that_lists_others_stops_nobody() {
    let mut cluster = grown_without_its_bootstrapping_node(340);
    // Another name at the same address: the other cluster has a wrong address, or a new node starts there.
    let mut settings = config(4, &[]);
    settings.introduction.address = address(1);
    cluster.reconfigure(0, settings);
    cluster.start(0);
    cluster.run_for(Duration::from_secs(10));
    assert!(is_ready(&cluster, 0));
}

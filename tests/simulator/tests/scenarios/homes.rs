//! The cluster that a node without a log joins, if several have a place for it or its flags are outdated.

use std::time::Duration;

use raftkv_protocol::Request;

use super::steps::{
    Cluster, WHILE, config, damage, give_names, has, is_fenced, join_through, list, recovered,
    recovered_with_new_members, wait_for, why_not_ready, write,
};

#[test]
fn r110_an_empty_node_waits_for_the_cluster_of_its_flags() {
    for way in ["peers", "join", "damaged"] {
        let mut cluster = recovered_with_new_members(40);
        write(&mut cluster, 0, "new");
        [0, 3, 4].into_iter().for_each(|machine| cluster.kill(machine));
        (1..3).for_each(|machine| cluster.start(machine));
        wait_for(&mut cluster, 1..3);
        if way == "join" {
            join_through(&mut cluster, 0, 3);
        }
        let first = |cluster: &Cluster, at| cluster.remains(at).membership.members[0].identity;
        let former = first(&cluster, 1);
        if way == "damaged" {
            damage(&mut cluster, 0);
        } else {
            cluster.wipe(0);
            cluster.start(0);
        }
        cluster.run_for(WHILE * 2);
        let has_it = |cluster: &Cluster, at| {
            let mut members = cluster.remains(at).membership.members.into_iter();
            members.any(|member| member.identity == cluster.node(0).identity())
        };
        assert!(first(&cluster, 1) == former && !has_it(&cluster, 1), "{way}");
        let names_a_caller = why_not_ready(&cluster, 0).contains("use --join 127.0.0.1:7002");
        assert_eq!(names_a_caller, way == "join");
        (3..5).for_each(|machine| cluster.start(machine));
        cluster.run_until("its own cluster admits it", |cluster| has_it(cluster, 3));
    }
}

#[test]
fn r110_a_damaged_node_does_not_join_the_predecessor_of_its_files() {
    for listed in [&[][..], &[1, 2, 3]] {
        let mut cluster = recovered(41, listed);
        write(&mut cluster, 0, "new");
        cluster.kill(0);
        (1..3).for_each(|machine| cluster.start(machine));
        wait_for(&mut cluster, 1..3);
        let members = cluster.remains(1).membership.members;
        damage(&mut cluster, 0);
        cluster.run_for(WHILE * 2);
        assert_eq!(cluster.remains(1).membership.members, members);
        assert!(
            why_not_ready(&cluster, 0).contains("`raftkv recover"),
            "{}",
            why_not_ready(&cluster, 0)
        );
    }
}

#[test]
fn an_empty_node_rejoins_if_its_cluster_has_left_all_addresses_of_its_flags() {
    // The addresses are those of the founders, or later ones. Older releases record neither.
    for (has_peers, is_recorded, rounds) in [
        (true, true, 1),
        (true, false, 1),
        (true, true, 2),
        (false, true, 2),
    ] {
        let mut cluster = Cluster::new((1..=7).map(|number| config(number, &[1, 2, 3])).collect(), 42);
        // A cluster that an old release has founded stays at version 1 until the raise.
        cluster.set_old_builds(if is_recorded { &[] } else { &[1] });
        (0..3).for_each(|machine| cluster.start(machine));
        wait_for(&mut cluster, 0..3);
        cluster.set_old_builds(&[]);
        let mut machines = [0, 1, 2];
        let mut flags = cluster.settings(0).clone();
        for _ in 0..rounds {
            give_names(&mut cluster, machines);
            if !has_peers {
                join_through(&mut cluster, 0, machines[1]);
            }
            flags = cluster.settings(0).clone();
            for place in 1..3 {
                let from = machines[place];
                machines[place] += 2;
                cluster.kill(from);
                cluster.copy_directory(from, machines[place]);
                give_names(&mut cluster, machines);
                cluster.start(machines[place]);
                wait_for(&mut cluster, machines);
                cluster.run_for(WHILE);
            }
        }
        cluster.call(0, Request::RaiseClusterVersion).outcome.unwrap();
        write(&mut cluster, 0, "kept");
        cluster.reconfigure(0, flags);
        cluster.wipe(0);
        cluster.start(0);
        cluster.run_for(WHILE);
        assert_eq!(
            why_not_ready(&cluster, 0),
            "",
            "{has_peers} {is_recorded} {rounds}"
        );
        assert!(has(&mut cluster, 0, "kept"));
    }
}

#[test]
fn an_empty_member_of_a_successor_learns_of_its_place_by_asking() {
    let mut cluster = recovered_with_new_members(22);
    write(&mut cluster, 0, "new");
    cluster.wipe(0);
    cluster.start(0);
    cluster.run_for(Duration::from_secs(1));
    assert!(cluster.is_initialized(0) || why_not_ready(&cluster, 0).contains("rejoins its cluster"));
}

#[test]
fn a_fenced_node_of_the_predecessor_holds_up_no_rejoin() {
    let mut cluster = recovered_with_new_members(23);
    write(&mut cluster, 0, "new");
    cluster.start(1);
    cluster.run_until("it is fenced", |cluster| is_fenced(cluster, 1));
    cluster.wipe(0);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    assert!(has(&mut cluster, 0, "new"));
    let warnings = cluster.node(0).warnings(cluster.now);
    assert!(warnings.iter().all(|warning| !warning.text.contains("may write")));
}

#[test]
fn r110_an_empty_member_of_a_successor_does_not_join_the_predecessor() {
    let mut cluster = recovered_with_new_members(18);
    write(&mut cluster, 0, "new");
    cluster.run_for(WHILE);
    cluster.wipe(0);
    // The flags name a node of each cluster.
    list(&mut cluster, 0, &[2, 4]);
    // Only the predecessor has a majority at first, and its answers arrive last.
    cluster.set_delays(|from, to| Duration::from_millis(if [from, to].contains(&1) { 10 } else { 1 }));
    cluster.kill(4);
    (1..3).for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, 1..3);
    for machine in [0, 4] {
        cluster.start(machine);
        cluster.run_for(WHILE);
    }
    assert!(has(&mut cluster, 0, "new") && is_fenced(&cluster, 1) && is_fenced(&cluster, 2));
}

#[test]
fn an_empty_node_says_that_the_cluster_of_its_peers_is_fenced() {
    let mut cluster = recovered_with_new_members(26);
    write(&mut cluster, 0, "new");
    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    cluster.wipe(0);
    give_names(&mut cluster, [0, 1, 2]);
    cluster.start(0);
    for _ in 0..3 {
        cluster.run_for(WHILE);
        assert!(
            why_not_ready(&cluster, 0).contains("is fenced: follow its status"),
            "{}",
            why_not_ready(&cluster, 0)
        );
    }
}

//! A machine that a cluster has left runs again, with its former directory or with another cluster.

use std::time::Duration;

use super::steps::{
    Cluster, Moves, WHILE, add, address, has, is_fenced, joiner, list, move_node3, name, remove,
    reports_ready, site, wait_for, why_not_ready, write,
};

/// Runs a restore of the cluster, or an unrelated one, alone on the third machine.
fn reuse_the_third_machine(cluster: &mut Cluster, is_drill: bool) {
    let production = cluster.remains(0).membership;
    match is_drill {
        true => cluster.restore_from(2, Some(1), &production),
        false => cluster.wipe(2),
    }
    list(cluster, 2, &[]);
    cluster.start(2);
    wait_for(cluster, [2]);
    write(cluster, 2, "other");
}

/// Lets the third machine answer a node long before its members do.
fn delay_the_members(from: usize, to: usize) -> Duration {
    Duration::from_millis(if [from, to].contains(&2) { 1 } else { 40 })
}

#[test]
fn r110_a_new_member_ignores_the_machine_of_a_removed_founder() {
    for (is_drill, restarts) in [(true, false), (false, false), (true, true), (false, true)] {
        let mut cluster = site(3, 1, 44);
        cluster.call(0, remove(name(3))).outcome.unwrap();
        cluster.kill(2);
        cluster.run_for(WHILE);
        reuse_the_third_machine(&mut cluster, is_drill);
        cluster.set_delays(delay_the_members);
        cluster.reconfigure(3, joiner(4, 1));
        cluster.start(3);
        cluster.ask(0, add(name(4)));
        cluster.run_until("it has a log", |cluster| cluster.is_initialized(3));
        if restarts {
            // It forgets the members of its admission, and hears none for a while.
            cluster.set_apart(&[[3, 0], [3, 1]]);
            cluster.start(3);
            cluster.run_for(Duration::from_secs(4));
            cluster.set_apart(&[]);
        }
        cluster.run_for(WHILE);
        assert!(!is_fenced(&cluster, 3) && has(&mut cluster, 2, "other"));
        assert!(reports_ready(&cluster, 3));
        let warnings = |machine| cluster.node(machine).warnings(cluster.now);
        let mut all = [2, 3].into_iter().flat_map(warnings);
        assert!(restarts || all.all(|warning| !warning.text.contains("another cluster")));
    }
}

#[test]
fn r108_a_former_machine_that_has_received_no_entry_is_fenced() {
    let mut cluster = site(3, 2, 47);
    cluster.reconfigure(3, joiner(4, 1));
    cluster.start(3);
    cluster.ask(0, add(name(4)));
    cluster.run_until("it has a log", |cluster| cluster.is_initialized(3));
    cluster.kill(3);
    cluster.copy_directory(3, 4);
    list(&mut cluster, 4, &[]);
    cluster.start(4);
    cluster.run_until("it votes at its new address", |cluster| {
        let members = cluster.node(0).status(cluster.now).members;
        members
            .iter()
            .any(|member| member.voter && member.address == address(5))
    });
    write(&mut cluster, 4, "late");
    cluster.kill(4);
    cluster.run_for(WHILE);
    cluster.start(3);
    cluster.run_for(WHILE);
    assert!(is_fenced(&cluster, 3), "{}", why_not_ready(&cluster, 3));
    assert!(why_not_ready(&cluster, 3).contains("node4 has moved to 127.0.0.1:7005"));
}

#[test]
fn r110_a_member_that_has_missed_a_move_catches_up_beside_a_drill() {
    let mut cluster = site(3, 1, 45);
    cluster.kill(1);
    move_node3(&mut cluster, &[0]);
    reuse_the_third_machine(&mut cluster, true);
    cluster.set_delays(delay_the_members);
    cluster.start(1);
    cluster.run_for(WHILE);
    assert!((0..4).all(|machine| reports_ready(&cluster, machine)));
}

#[test]
fn r102_a_removed_machine_stops_no_young_cluster() {
    let mut cluster = site(5, 0, 48);
    for machine in [3, 2] {
        cluster.kill(machine);
        cluster.call(0, remove(name(machine + 1))).outcome.unwrap();
        cluster.run_for(WHILE);
    }
    reuse_the_third_machine(&mut cluster, false);
    cluster.set_delays(delay_the_members);
    cluster.start(3);
    cluster.run_for(WHILE);
    assert!(has(&mut cluster, 2, "other"));
}

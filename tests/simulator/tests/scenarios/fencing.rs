//! A cluster that has a quorum keeps serving, beside other clusters and older copies. Only a recovery fences it.

use std::time::Duration;

use raftkv_node::recovery::Succession;
use raftkv_protocol::{ClusterId, Consistency, ErrorCode, NodeMessage, PeerMessage, Placement, RoleName};
use raftkv_replica::{Input, WarningKind};

use super::steps::{
    Cluster, Moves, WHILE, add, add_held, address, code, config, get, give_names, has, is_fenced,
    join_through, joiner, kill_each, list, name, place, put, recovered, recovered_with_new_members, remove,
    reports_ready, site, start_each, three_and, transfer, voters, wait_for, why_not_ready, write,
};

fn fenced(cluster: &Cluster, machines: usize) -> Vec<usize> {
    (0..machines)
        .filter(|machine| is_fenced(cluster, *machine))
        .collect()
}

fn warning(cluster: &Cluster, machine: usize, kind: WarningKind) -> String {
    let warnings = cluster.node(machine).warnings(cluster.now);
    let found = warnings.into_iter().find(|warning| warning.kind == kind);
    found.map(|warning| warning.text).unwrap_or_default()
}

/// Three voters with three learners, all with the time of day.
fn two_sites(seed: u64) -> Cluster {
    let mut cluster = three_and((4..=6).map(|number| joiner(number, 1)).collect(), seed);
    cluster.has_wall_clocks = true;
    start_each(&mut cluster, 0..6);
    wait_for(&mut cluster, 0..3);
    for number in 4..=6 {
        cluster.call(0, add_held(name(number))).outcome.unwrap();
    }
    wait_for(&mut cluster, 0..6);
    write(&mut cluster, 0, "old");
    cluster.run_for(WHILE);
    cluster
}

#[test]
fn r102_a_machine_that_a_test_cluster_still_lists_stops_nobody() {
    let flags = |number| config(number, if number <= 3 { &[1, 2, 3] } else { &[4, 5, 6] });
    let mut cluster = Cluster::new((1..=6).map(flags).collect(), 1);
    start_each(&mut cluster, 0..6);
    wait_for(&mut cluster, 0..6);
    cluster.wipe(5);
    join_through(&mut cluster, 5, 0);
    cluster.start(5);
    cluster.call(0, add(name(6))).outcome.unwrap();
    cluster.run_for(WHILE);
    assert!((0..6).all(|machine| reports_ready(&cluster, machine)));
    write(&mut cluster, 5, "production");
    assert!(has(&mut cluster, 0, "production") && !has(&mut cluster, 3, "production"));
    assert!(warning(&cluster, 5, WarningKind::OtherCluster).contains("remove node6 from that cluster"));
    assert!(warning(&cluster, 3, WarningKind::OtherCluster).contains("remove the member node6"));

    cluster.call(3, remove(name(6))).outcome.unwrap();
    cluster.run_for(WHILE * 4);
    assert!((0..6).all(|machine| warning(&cluster, machine, WarningKind::OtherCluster).is_empty()));
}

#[test]
fn r102_two_clusters_that_swap_an_address_both_serve() {
    let mut cluster = site(3, 3, 2);
    give_names(&mut cluster, [3, 4, 5]);
    start_each(&mut cluster, 3..6);
    wait_for(&mut cluster, 3..6);
    write(&mut cluster, 0, "first");
    kill_each(&mut cluster, [2, 5]);
    let third = cluster.files(2);
    cluster.copy_directory(5, 2);
    cluster.put_files(5, third);
    give_names(&mut cluster, [0, 1, 5]);
    give_names(&mut cluster, [3, 4, 2]);
    start_each(&mut cluster, [2, 5]);
    cluster.run_for(WHILE);
    assert!(cluster.all_ready() && has(&mut cluster, 5, "first") && !has(&mut cluster, 2, "first"));
}

#[test]
fn r102_a_wiped_founder_of_a_cluster_of_two_waits_and_keeps_its_write() {
    let mut cluster = Cluster::new(vec![config(1, &[]), joiner(2, 1)], 3);
    start_each(&mut cluster, 0..2);
    wait_for(&mut cluster, [0]);
    cluster.call(0, add(name(2))).outcome.unwrap();
    cluster.run_until("both vote", |cluster| voters(cluster).len() == 2);
    cluster.isolate(0);
    cluster.wipe(0);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    write(&mut cluster, 0, "alone");
    // The other node has no quorum, and still keeps the founder from serving an empty store in its place.
    cluster.rejoin(0);
    cluster.run_for(WHILE);
    assert_eq!(code(&cluster.call(0, put("k", "v"))), Some(ErrorCode::NotServing));
    assert!(!cluster.is_superseded(0) && fenced(&cluster, 2).is_empty());
    cluster.kill(1);
    wait_for(&mut cluster, [0]);
    assert!(has(&mut cluster, 0, "alone"));
}

#[test]
fn r110_a_test_restore_at_the_address_of_a_member_stops_nothing() {
    // The restore has begun out of reach, as on another network. It is a backup or a drill, with any flags.
    for (backup, listed) in [
        (Some(1), &[][..]),
        (Some(1), &[1, 2, 3]),
        (None, &[]),
        (None, &[1, 2, 3]),
    ] {
        let mut cluster = site(3, 0, 4);
        let production = cluster.remains(0).membership;
        cluster.isolate(2);
        cluster.succession = Some(Succession::Independent);
        cluster.restore_from(2, backup, &production);
        list(&mut cluster, 2, &[]);
        cluster.start(2);
        wait_for(&mut cluster, [2]);
        write(&mut cluster, 2, "drill");
        list(&mut cluster, 2, listed);
        cluster.start(2);
        cluster.rejoin(2);
        cluster.run_for(WHILE);
        assert!(cluster.all_ready() && !has(&mut cluster, 0, "drill"));
        assert!((0..3).all(|machine| !warning(&cluster, machine, WarningKind::OtherCluster).is_empty()));
    }
}

#[test]
fn r110_a_recovery_fences_the_old_majority_until_it_is_resumed() {
    for listed in [&[][..], &[1, 2, 3]] {
        let mut cluster = recovered(5, listed);
        start_each(&mut cluster, 1..3);
        cluster.run_for(WHILE);
        assert!(reports_ready(&cluster, 0) && fenced(&cluster, 3) == [1, 2]);
        assert_eq!(cluster.node(1).status(cluster.now).role, RoleName::Follower);
        assert!(warning(&cluster, 0, WarningKind::OtherCluster).contains("is fenced"));
        assert!(warning(&cluster, 1, WarningKind::OtherCluster).ends_with("this node says what to do"));

        // The cause is still there.
        (1..3).for_each(|machine| cluster.resume(machine));
        cluster.run_for(WHILE);
        assert!(reports_ready(&cluster, 0) && fenced(&cluster, 3) == [1, 2]);

        cluster.kill(0);
        start_each(&mut cluster, 1..3);
        cluster.run_for(WHILE);
        assert_eq!(fenced(&cluster, 3), [1, 2]);
        (1..3).for_each(|machine| cluster.resume(machine));
        wait_for(&mut cluster, 1..3);
    }
}

#[test]
fn r110_a_recovery_does_not_begin_while_the_old_leader_calls() {
    let mut cluster = site(3, 0, 6);
    cluster.kill(2);
    wait_for(&mut cluster, 0..2);
    write(&mut cluster, 0, "old");
    cluster.recover(2);
    list(&mut cluster, 2, &[]);
    cluster.start(2);
    cluster.run_for(WHILE);
    assert!(
        why_not_ready(&cluster, 2).contains("still had a leader"),
        "{}",
        why_not_ready(&cluster, 2)
    );
    assert!(warning(&cluster, 0, WarningKind::OtherCluster).contains("stop that node now"));
    // Neither does an ordinary election let it begin.
    cluster.start(cluster.leader().unwrap());
    cluster.run_for(WHILE);
    assert!(has(&mut cluster, 0, "old") && !reports_ready(&cluster, 2));

    // Nor does a long break of its links.
    cluster.isolate(2);
    cluster.run_for(WHILE);
    cluster.rejoin(2);
    cluster.run_for(WHILE);
    assert!(has(&mut cluster, 0, "old") && fenced(&cluster, 3).is_empty());
    // A restart beside the old leader waits again.
    cluster.start(2);
    cluster.run_for(WHILE);
    assert!(has(&mut cluster, 0, "old") && !reports_ready(&cluster, 2));

    cluster.kill(1);
    cluster.run_for(WHILE);
    assert!(why_not_ready(&cluster, 2).contains("then restart this node"));
    cluster.start(2);
    wait_for(&mut cluster, [2]);
    cluster.run_until("the old node is fenced", |cluster| is_fenced(cluster, 0));
}

#[test]
fn a_drill_with_the_settings_of_a_member_never_offers_to_stop_production() {
    let mut cluster = site(3, 0, 9);
    cluster.succession = Some(Succession::Independent);
    cluster.recover(2);
    cluster.isolate(2);
    cluster.start(2);
    cluster.run_for(WHILE);
    let alone = why_not_ready(&cluster, 2);
    assert!(
        alone.contains("For a test, start this node without --peers"),
        "{alone}"
    );
    cluster.rejoin(2);
    cluster.run_for(WHILE);
    let beside = why_not_ready(&cluster, 2);
    assert!(
        beside.contains("belongs to another cluster") && beside.contains("For a test"),
        "{beside}"
    );
    assert!(!beside.contains("stop") && !beside.contains("move"), "{beside}");
}

#[test]
fn r110_a_successor_without_a_leader_fences_nobody() {
    let mut cluster = recovered_with_new_members(7);
    kill_each(&mut cluster, 3..5);
    cluster.run_for(WHILE);
    start_each(&mut cluster, 1..3);
    cluster.run_for(WHILE);
    write(&mut cluster, 1, "old");
    cluster.start(3);
    cluster.run_for(WHILE);
    assert_eq!(fenced(&cluster, 5), [1, 2]);
}

#[test]
fn r110_only_the_answer_to_a_call_from_the_address_of_a_member_fences() {
    let mut cluster = site(3, 0, 8);
    let incarnation = cluster.announcement(0).incarnation;
    for (incarnation, number, fences) in [
        (incarnation ^ 1, 3, false),
        (incarnation, 9, false),
        (incarnation, 3, true),
    ] {
        let answer = NodeMessage::Superseded {
            incarnation,
            successor: ClusterId(9),
            address: address(number),
        };
        cluster.tell(0, Input::Peer(PeerMessage::Node(answer)));
        assert_eq!(is_fenced(&cluster, 0), fences);
    }
    // The other members do not follow.
    cluster.run_for(WHILE);
    write(&mut cluster, 1, "k");
}

#[test]
fn r110_a_second_recovery_supersedes_both_earlier_clusters_and_a_drill_of_it_none() {
    for succession in [Succession::Superseding, Succession::Independent] {
        let mut cluster = recovered_with_new_members(9);
        kill_each(&mut cluster, [0, 3, 4]);
        cluster.succession = Some(succession);
        cluster.recover(0);
        list(&mut cluster, 0, &[]);
        cluster.start(0);
        wait_for(&mut cluster, [0]);
        start_each(&mut cluster, 1..5);
        cluster.run_for(WHILE);
        let count = if succession == Succession::Superseding {
            4
        } else {
            0
        };
        assert!(reports_ready(&cluster, 0) && fenced(&cluster, 5).len() == count);
    }
}

#[test]
fn r110_a_superseding_restore_fences_although_its_backup_knows_no_present_member() {
    let mut cluster = site(3, 0, 10);
    let backup = cluster.remains(0).membership;
    for machine in 0..3 {
        cluster.wipe(machine);
        cluster.start(machine);
        wait_for(&mut cluster, [machine]);
        cluster.run_for(WHILE);
    }
    kill_each(&mut cluster, 0..3);
    cluster.succession = Some(Succession::Superseding);
    cluster.restore_from(0, Some(1), &backup);
    list(&mut cluster, 0, &[]);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    start_each(&mut cluster, 1..3);
    cluster.run_for(WHILE);
    assert!(reports_ready(&cluster, 0) && fenced(&cluster, 3) == [1, 2]);
}

#[test]
fn r110_a_site_that_returns_after_a_recovery_is_fenced_through_the_addresses_of_its_learners() {
    let mut cluster = two_sites(11);
    let links = Vec::from_iter((0..3).flat_map(|first| (3..6).map(move |second| [first, second])));
    cluster.set_apart(&links);
    cluster.recover(5);
    for machine in 3..6 {
        if machine < 5 {
            cluster.wipe(machine);
        }
        let mut flags = config(machine + 1, &[4, 5, 6]);
        flags.introduction.identity = cluster.settings(machine).introduction.identity;
        cluster.reconfigure(machine, flags);
        cluster.start(machine);
    }
    wait_for(&mut cluster, 3..6);
    // The first site was only cut off.
    write(&mut cluster, 0, "first site");
    cluster.set_apart(&[]);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(fenced(&cluster, 6), [0, 1, 2]);
    assert!(has(&mut cluster, 3, "old") && !has(&mut cluster, 3, "first site"));

    // The operator decides for the first site after all.
    kill_each(&mut cluster, 3..6);
    (0..3).for_each(|machine| cluster.resume(machine));
    wait_for(&mut cluster, 0..3);
    assert!(has(&mut cluster, 0, "first site"));
}

#[test]
fn r109_a_paused_leader_that_wakes_after_a_change_of_members_fences_nobody() {
    for seed in 0..8 {
        let mut cluster = site(3, 1, 20 + seed);
        cluster.call(0, transfer(Some(name(1)))).outcome.unwrap();
        write(&mut cluster, 0, "before");
        join_through(&mut cluster, 3, 1);
        cluster.start(3);
        // The paused leader has an entry that nobody else gets, and wakes as a leader with an older configuration.
        cluster.isolate(0);
        cluster.ask(0, put("uncommitted", "v"));
        cluster.pause(0, WHILE);
        cluster.run_until("another leads", |cluster| cluster.leader().is_some());
        cluster.call(1, add(name(4))).outcome.unwrap();
        cluster.run_until("it votes", |cluster| voters(cluster).len() == 4);
        write(&mut cluster, 1, "after");
        cluster.rejoin(0);
        cluster.run_for(WHILE * 2);
        assert!(cluster.all_ready() && has(&mut cluster, 0, "after"));
        assert!((0..4).all(|machine| warning(&cluster, machine, WarningKind::LostWrites).is_empty()));
    }
}

#[test]
fn r109_a_rolled_back_founder_is_fenced_by_the_quorum() {
    for seed in 0..12 {
        let mut cluster = Cluster::new(vec![config(1, &[]), joiner(2, 1), joiner(3, 1)], 40 + seed);
        cluster.has_wall_clocks = true;
        start_each(&mut cluster, 0..3);
        wait_for(&mut cluster, [0]);
        write(&mut cluster, 0, "old");
        let older = cluster.files(0);
        for number in 2..=3 {
            cluster.call(0, add(name(number))).outcome.unwrap();
            cluster.run_until("it votes", |cluster| voters(cluster).len() == number);
        }
        write(&mut cluster, 0, "new");
        cluster.run_for(WHILE);
        cluster.put_files(0, older);
        // Its network is late by up to 5.5 s, and it accepts writes meanwhile.
        cluster.isolate(0);
        cluster.start(0);
        wait_for(&mut cluster, [0]);
        (0..seed * 3).for_each(|number| write(&mut cluster, 0, &format!("copy{number}")));
        cluster.run_for(Duration::from_millis(seed * 500));
        cluster.rejoin(0);
        for _ in 0..2 {
            cluster.run_for(Duration::from_secs(5));
            assert_eq!(fenced(&cluster, 3), [0], "seed {seed}");
            assert!(has(&mut cluster, 1, "new") && !has(&mut cluster, 2, "copy0"));
            assert!(warning(&cluster, 1, WarningKind::LostWrites).contains("node1 still has"));
            assert_eq!(
                code(&cluster.call(0, get("old", Consistency::Stale))),
                Some(ErrorCode::NotServing)
            );
            cluster.resume(0);
        }
    }
}

#[test]
fn r109_a_rolled_back_first_site_does_not_stop_the_second() {
    for seed in 0..6 {
        let mut cluster = two_sites(60 + seed);
        let older = [0, 1, 2].map(|machine| cluster.files(machine));
        cluster
            .call(0, place(Placement::Voters, &[3, 4, 5]))
            .outcome
            .unwrap();
        write(&mut cluster, 3, "new");
        cluster.run_for(WHILE);
        cluster.set_apart(&Vec::from_iter(
            (0..3).flat_map(|first| (3..6).map(move |second| [first, second])),
        ));
        for (machine, files) in older.into_iter().enumerate() {
            cluster.put_files(machine, files);
        }
        start_each(&mut cluster, 0..3);
        wait_for(&mut cluster, 0..3);
        write(&mut cluster, 0, "copy");
        cluster.run_for(Duration::from_millis(500 + seed * 400));
        cluster.set_apart(&[]);
        cluster.run_for(Duration::from_secs(5));
        assert_eq!(fenced(&cluster, 6), [0, 1, 2], "seed {seed}");
        assert!(has(&mut cluster, 3, "new") && !has(&mut cluster, 4, "copy"));
    }
}

/// The node with the lost writes has no quorum, so it can only keep them, and say so.
#[test]
fn r109_a_node_ignores_a_majority_of_copies_from_before_a_change_of_members() {
    let mut cluster = site(3, 0, 70);
    write(&mut cluster, 0, "old");
    let older = [1, 2].map(|machine| (machine, cluster.files(machine)));
    cluster.call(0, place(Placement::Prefer, &[0])).outcome.unwrap();
    write(&mut cluster, 0, "lost");
    cluster.run_for(WHILE);
    cluster.isolate(0);
    for (machine, files) in older {
        cluster.put_files(machine, files);
    }
    start_each(&mut cluster, 1..3);
    wait_for(&mut cluster, 1..3);
    write(&mut cluster, 1, "copy");
    cluster.rejoin(0);
    cluster.run_for(WHILE);
    assert!(warning(&cluster, 0, WarningKind::LostWrites).contains("ignores the leader"));
    assert!(
        cluster
            .call(0, get("copy", Consistency::Linearizable))
            .outcome
            .is_err()
    );
    assert!(has(&mut cluster, 1, "copy"));
    kill_each(&mut cluster, 1..3);
    cluster.recover(0);
    list(&mut cluster, 0, &[]);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    assert!(has(&mut cluster, 0, "lost"));
}

//! Two clusters that meet: successors, predecessors, drills, and unrelated ones.

use std::time::Duration;

use raftkv_protocol::{BackupRequest, Request};
use raftkv_simulator::simulation::DirectoryCopy;

use super::cluster::{Cluster, Moves, address, command, name, put_with_ttl};
use super::standing::{WHILE, has, is_ready, list, move_node3, problem, site_with, wait_for, write};

pub(super) fn site(size: usize, spares: usize, seed: u64) -> Cluster {
    site_with(size, spares, seed, true)
}

pub(super) fn has_stopped(cluster: &Cluster, machine: usize) -> bool {
    problem(cluster, machine).contains("This cluster has stopped")
}

/// Loses all of three nodes, and recovers the first alone.
pub(super) fn recovered(seed: u64, listed: &[usize]) -> Cluster {
    let mut cluster = site(3, 0, seed);
    let former = cluster.remains(0).membership;
    (0..3).for_each(|machine| cluster.kill(machine));
    cluster.restore_from(0, None, &former);
    list(&mut cluster, 0, &[]);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    cluster.kill(0);
    list(&mut cluster, 0, listed);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    cluster
}

#[test]
fn r110_a_successor_with_a_write_stops_its_predecessor_for_good() {
    for listed in [&[][..], &[1, 2, 3]] {
        let mut cluster = recovered(5, listed);
        write(&mut cluster, 0, "new");
        (1..3).for_each(|machine| cluster.start(machine));
        cluster.run_for(WHILE);
        assert!(has(&mut cluster, 0, "new") && has_stopped(&cluster, 1) && has_stopped(&cluster, 2));
        (0..3).for_each(|machine| cluster.kill(machine));
        (1..3).for_each(|machine| cluster.start(machine));
        cluster.run_for(WHILE);
        assert!(has_stopped(&cluster, 1) && has_stopped(&cluster, 2));
        (1..3).for_each(|machine| cluster.release(machine));
        (1..3).for_each(|machine| cluster.start(machine));
        wait_for(&mut cluster, 1..3);
    }
}

#[test]
fn r110_a_successor_without_a_write_gives_way_to_a_live_majority() {
    let mut cluster = recovered(6, &[]);
    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert!(has_stopped(&cluster, 0) && problem(&cluster, 0).contains("has accepted no write"));
    write(&mut cluster, 1, "old");
}

#[test]
fn r110_an_expiry_is_no_write_of_the_successor() {
    meet_the_predecessor_after_an_expiry(|_| {});
}

#[test]
fn r110_an_expiry_is_no_write_after_a_flush_and_a_restart() {
    meet_the_predecessor_after_an_expiry(|cluster| {
        // A backup begins with a flush.
        cluster
            .call(0, Request::Backup(BackupRequest::Begin))
            .outcome
            .unwrap();
        cluster.kill(0);
        cluster.start(0);
        wait_for(cluster, [0]);
    });
}

fn meet_the_predecessor_after_an_expiry(meanwhile: fn(&mut Cluster)) {
    let mut cluster = site(3, 0, 12);
    let former = cluster.remains(0).membership;
    (0..3).for_each(|machine| cluster.kill(machine));
    cluster.restore_with(0, None, &former, &command(put_with_ttl("lock", "v", Some(5000))));
    list(&mut cluster, 0, &[]);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    assert!(has(&mut cluster, 0, "lock"));
    cluster.run_for(WHILE * 2);
    assert!(!has(&mut cluster, 0, "lock"));
    meanwhile(&mut cluster);
    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert!(has_stopped(&cluster, 0));
    write(&mut cluster, 1, "old");
}

#[test]
fn r110_a_drill_at_another_address_stops_nothing() {
    let mut cluster = site(3, 1, 7);
    let production = cluster.remains(0).membership;
    cluster.restore_from(3, Some(1), &production);
    list(&mut cluster, 3, &[]);
    cluster.start(3);
    wait_for(&mut cluster, [3]);
    write(&mut cluster, 3, "drill");
    cluster.kill(3);
    list(&mut cluster, 3, &[1, 2, 3, 4]);
    cluster.start(3);
    cluster.run_for(WHILE);
    assert!((0..3).all(|machine| is_ready(&cluster, machine)));
}

/// Makes these machines node1 to node3 of one list of peers.
pub(super) fn give_names(cluster: &mut Cluster, machines: [usize; 3]) {
    let places = [0, 1, 2].map(|place| (name(place + 1), address(machines[place] + 1)));
    for (machine, (own, _)) in machines.into_iter().zip(&places) {
        let mut flags = cluster.settings(machine).clone();
        (flags.introduction.name, flags.introduction.peers) = (own.clone(), places.to_vec());
        cluster.reconfigure(machine, flags);
    }
}

/// Loses all of three nodes, and recovers the first with new members on the fourth and the fifth machine.
pub(super) fn recovered_with_new_members(seed: u64) -> Cluster {
    let mut cluster = site(3, 2, seed);
    let former = cluster.remains(0).membership;
    (0..3).for_each(|machine| cluster.kill(machine));
    give_names(&mut cluster, [0, 3, 4]);
    cluster.restore_from(0, None, &former);
    [0, 3, 4].into_iter().for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, [0, 3, 4]);
    cluster.run_for(WHILE);
    cluster
}

#[test]
fn r110_a_member_that_has_missed_the_first_write_stops_no_successor() {
    for has_written in [true, false] {
        let mut cluster = recovered_with_new_members(21);
        // After a complete stop, the node applies its whole log at the next start.
        cluster.shut_down(0);
        cluster.run_for(Duration::from_secs(1));
        cluster.kill(0);
        (1..3).for_each(|machine| cluster.start(machine));
        cluster.run_for(WHILE);
        if has_written {
            write(&mut cluster, 3, "new");
        }
        // The claims of the predecessor arrive before the missed entries.
        cluster.set_delays(|from, to| {
            Duration::from_millis(if from.max(to) > 2 && from.min(to) == 0 {
                80
            } else {
                1
            })
        });
        cluster.start(0);
        cluster.run_for(WHILE);
        let stopped = Vec::from_iter((0..5).filter(|machine| has_stopped(&cluster, *machine)));
        assert_eq!(stopped, if has_written { vec![1, 2] } else { vec![0, 3, 4] });
    }
}

#[test]
fn r110_a_predecessor_stops_although_it_has_won_an_empty_member() {
    // The shared place is a founder's, or one that the predecessor has got by a move after the backup.
    for shared in [2, 3] {
        let mut cluster = site(3, 3, 19);
        let former = cluster.remains(0).membership;
        if shared == 3 {
            move_node3(&mut cluster, &[0, 1]);
        }
        [0, 1, shared]
            .into_iter()
            .for_each(|machine| cluster.kill(machine));
        give_names(&mut cluster, [4, 5, shared]);
        cluster.restore_from(shared, (shared == 3).then_some(1), &former);
        [4, 5, shared]
            .into_iter()
            .for_each(|machine| cluster.start(machine));
        wait_for(&mut cluster, [4, 5, shared]);
        write(&mut cluster, 4, "new");
        cluster.run_for(WHILE);
        (4..6).for_each(|machine| cluster.kill(machine));
        cluster.wipe(shared);
        give_names(&mut cluster, [0, 1, shared]);
        [0, 1, shared]
            .into_iter()
            .for_each(|machine| cluster.start(machine));
        wait_for(&mut cluster, [0, 1, shared]);
        cluster.run_for(WHILE);

        (4..6).for_each(|machine| cluster.start(machine));
        cluster.run_for(WHILE);
        assert!(
            [0, 1, shared]
                .into_iter()
                .all(|machine| has_stopped(&cluster, machine))
        );
        assert!(problem(&cluster, shared).contains("restored from this cluster, and has accepted writes"));
        cluster.wipe(shared);
        give_names(&mut cluster, [4, 5, shared]);
        cluster.start(shared);
        wait_for(&mut cluster, [4, 5, shared]);
        assert!(has(&mut cluster, shared, "new"));
    }
}

#[test]
fn r111_a_cluster_follows_a_claimed_member_that_has_missed_a_change() {
    let mut cluster = site(3, 3, 20);
    (0..3).for_each(|machine| cluster.kill(machine));
    cluster.wipe(0);
    give_names(&mut cluster, [0, 4, 5]);
    [0, 4, 5].into_iter().for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, [0, 4, 5]);
    write(&mut cluster, 0, "new");
    cluster.kill(0);
    cluster.kill(5);
    cluster.copy_directory(5, 3);
    give_names(&mut cluster, [0, 4, 3]);
    cluster.start(3);
    cluster.run_until("the move is stored", |cluster| {
        cluster.remains(4).membership.members[2].address == address(4)
    });
    cluster.run_for(WHILE);
    [3, 4].into_iter().for_each(|machine| cluster.kill(machine));
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("it gives way", |cluster| has_stopped(cluster, 0));
    [3, 4].into_iter().for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert!(has_stopped(&cluster, 3) && has_stopped(&cluster, 4) && is_ready(&cluster, 1));
}

#[test]
fn r111_a_member_that_has_missed_a_move_stops_nobody_else() {
    let mut cluster = site(3, 1, 17);
    let production = cluster.remains(0).membership;
    cluster.kill(1);
    move_node3(&mut cluster, &[0]);
    // A drill uses the former machine, which the second node still takes for a member.
    cluster.restore_from(2, Some(1), &production);
    list(&mut cluster, 2, &[]);
    cluster.start(2);
    wait_for(&mut cluster, [2]);
    write(&mut cluster, 2, "drill");
    [0, 3].into_iter().for_each(|machine| cluster.kill(machine));
    cluster.start(1);
    cluster.run_until("it gives way", |cluster| has_stopped(cluster, 1));
    [0, 3].into_iter().for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    write(&mut cluster, 0, "production");
    assert!(is_ready(&cluster, 3));
}

#[test]
fn r110_a_move_to_a_machine_of_a_drill_stops_nothing() {
    let mut cluster = site(3, 3, 13);
    let production = cluster.remains(0).membership;
    // The drill has the names of production, and its node3 is on the machine that `move_node3` uses.
    give_names(&mut cluster, [4, 5, 3]);
    cluster.restore_from(4, Some(1), &production);
    (3..6).for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, 3..6);
    write(&mut cluster, 4, "drill");
    cluster.wipe(3);
    move_node3(&mut cluster, &[0, 1]);
    cluster.run_for(WHILE);
    assert!([0, 1, 3].into_iter().all(|machine| is_ready(&cluster, machine)));

    // The moved node loses its disk, and starts before its peers, beside the drill.
    (0..2).for_each(|machine| cluster.kill(machine));
    cluster.wipe(3);
    (4..6).for_each(|machine| cluster.release(machine));
    cluster.run_for(WHILE);
    (4..6).for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, 4..6);
    list(&mut cluster, 3, &[1, 2]);
    cluster.start(3);
    cluster.run_for(WHILE);
    assert!(!cluster.is_formed(3));
    (0..2).for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, [0, 1, 3]);
    assert!(!has(&mut cluster, 3, "drill"));
}

#[test]
fn r110_a_move_onto_the_machines_of_a_running_drill_stops_nothing() {
    for (has_rejoined, is_in_the_backup) in [(false, true), (true, true), (true, false)] {
        let mut cluster = site(3, 3, 25);
        let mut production = cluster.remains(0).membership;
        if has_rejoined {
            cluster.wipe(2);
            cluster.start(2);
            wait_for(&mut cluster, [2]);
            cluster.run_for(WHILE);
        }
        if is_in_the_backup {
            production = cluster.remains(0).membership;
        }
        give_names(&mut cluster, [4, 5, 3]);
        cluster.restore_from(4, Some(1), &production);
        (3..6).for_each(|machine| cluster.start(machine));
        wait_for(&mut cluster, 3..6);
        write(&mut cluster, 4, "drill");
        cluster.wipe(3);
        // The first node that moves gets the final list of peers.
        cluster.kill(2);
        cluster.copy_directory(2, 3);
        give_names(&mut cluster, [4, 5, 3]);
        cluster.start(3);
        cluster.run_for(WHILE * 2);
        assert!([0, 1, 3].into_iter().all(|machine| is_ready(&cluster, machine)));
    }
}

#[test]
fn r110_a_recovery_that_the_operator_has_given_up_stops_nothing() {
    for listed in [&[][..], &[1, 2, 3]] {
        let mut cluster = recovered(14, listed);
        write(&mut cluster, 0, "mistake");
        (1..3).for_each(|machine| cluster.start(machine));
        cluster.run_for(WHILE);
        cluster.kill(0);
        let abandoned = cluster.files(0);
        cluster.wipe(0);
        list(&mut cluster, 0, &[1, 2, 3]);
        (1..3).for_each(|machine| cluster.release(machine));
        (0..3).for_each(|machine| cluster.start(machine));
        wait_for(&mut cluster, 0..3);
        cluster.run_for(WHILE);
        cluster.put_files(0, abandoned);
        list(&mut cluster, 0, listed);
        cluster.start(0);
        cluster.run_for(WHILE);
        assert!(!is_ready(&cluster, 0));
        write(&mut cluster, 1, "kept");
    }
}

#[test]
fn r110_a_move_back_to_a_machine_that_a_drill_uses_stops_nothing() {
    let mut cluster = site(3, 3, 27);
    let production = cluster.remains(0).membership;
    move_node3(&mut cluster, &[0, 1]);
    cluster.wipe(2);
    give_names(&mut cluster, [4, 5, 2]);
    cluster.restore_from(4, Some(1), &production);
    [4, 5, 2].into_iter().for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, [4, 5, 2]);
    write(&mut cluster, 4, "drill");
    cluster.kill(3);
    cluster.copy_directory(3, 2);
    give_names(&mut cluster, [0, 1, 2]);
    cluster.start(2);
    cluster.run_for(WHILE * 2);
    assert!((0..3).all(|machine| is_ready(&cluster, machine)));
}

#[test]
fn r110_a_drill_gives_way_where_production_has_come_later() {
    // Production may have been recovered since the backup of the drill, before or after its move.
    for recovery in [None, Some("before"), Some("after")] {
        let mut cluster = site(3, 3, 33);
        let backup = cluster.remains(0).membership;
        give_names(&mut cluster, [4, 5, 3]);
        cluster.restore_from(4, Some(1), &backup);
        (3..6).for_each(|machine| cluster.start(machine));
        wait_for(&mut cluster, 3..6);
        write(&mut cluster, 4, "drill");
        cluster.run_for(WHILE);
        (3..6).for_each(|machine| cluster.kill(machine));
        let drill = cluster.files(3);
        let recover = |cluster: &mut Cluster, machines: [usize; 3]| {
            machines[1..].iter().for_each(|machine| cluster.wipe(*machine));
            cluster.recover(0);
            cluster.run_for(WHILE);
            give_names(cluster, machines);
            machines.into_iter().for_each(|machine| cluster.start(machine));
            wait_for(cluster, machines);
            write(cluster, 0, "recovered");
            cluster.run_for(WHILE);
        };
        if recovery == Some("before") {
            recover(&mut cluster, [0, 1, 2]);
            (4..6).for_each(|machine| cluster.start(machine));
            cluster.run_for(WHILE);
        }
        move_node3(&mut cluster, &[0, 1]);
        if recovery == Some("after") {
            recover(&mut cluster, [0, 1, 3]);
        }
        (4..6).for_each(|machine| cluster.start(machine));
        cluster.run_for(WHILE);
        assert!(
            [0, 1, 3].into_iter().all(|machine| is_ready(&cluster, machine)),
            "{recovery:?}"
        );
        assert!(
            has_stopped(&cluster, 4) && has_stopped(&cluster, 5),
            "{recovery:?}"
        );

        // A leftover service starts the directory of the drill, while the moved node is down.
        cluster.put_files(3, drill);
        give_names(&mut cluster, [4, 5, 3]);
        cluster.start(3);
        cluster.run_for(WHILE);
        assert!(has_stopped(&cluster, 3), "{recovery:?}");
        write(&mut cluster, 0, "production");
    }
}

#[test]
fn r110_a_predecessor_stops_when_its_own_directory_is_back_at_the_shared_place() {
    let (mut cluster, _) = predecessor_back_in_full(28);
    assert!((0..3).all(|machine| has_stopped(&cluster, machine)));
    assert!(has(&mut cluster, 3, "new"));
}

/// Returns a successor on the machines 0, 3 and 4, beside its stopped predecessor, which has its directory on machine 0 again.
/// The second result is the directory that the successor had there.
fn predecessor_back_in_full(seed: u64) -> (Cluster, DirectoryCopy) {
    let mut cluster = site(3, 2, seed);
    let former = cluster.remains(0).membership;
    (0..3).for_each(|machine| cluster.kill(machine));
    let own = cluster.files(0);
    give_names(&mut cluster, [0, 3, 4]);
    cluster.restore_from(0, Some(1), &former);
    [0, 3, 4].into_iter().for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, [0, 3, 4]);
    write(&mut cluster, 0, "new");
    cluster.run_for(WHILE);
    cluster.kill(0);
    let restored = cluster.files(0);
    cluster.put_files(0, own);
    give_names(&mut cluster, [0, 1, 2]);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    (cluster, restored)
}

#[test]
fn r111_a_successor_gives_way_to_an_old_release_even_after_it_was_kept() {
    let mut cluster = recovered_with_new_members(34);
    write(&mut cluster, 0, "new");
    cluster.set_old_builds(&[1, 2]);
    for _ in 0..2 {
        (1..3).for_each(|machine| cluster.start(machine));
        cluster.run_for(WHILE);
        assert!(
            [0, 3, 4]
                .into_iter()
                .all(|machine| has_stopped(&cluster, machine))
        );
        assert!(problem(&cluster, 0).contains("It lacks all writes that this cluster has accepted"));
        (1..3).for_each(|machine| cluster.kill(machine));
        [0, 3, 4].into_iter().for_each(|machine| cluster.release(machine));
        cluster.run_for(WHILE);
        [0, 3, 4].into_iter().for_each(|machine| cluster.start(machine));
        cluster.run_for(WHILE);
        assert!(has(&mut cluster, 0, "new"));
    }
}

#[test]
fn r111_a_release_beside_the_running_successor_decides_nothing() {
    let (mut cluster, _) = predecessor_back_in_full(29);
    (0..3).for_each(|machine| cluster.release(machine));
    // The calls of the successor need some time to arrive.
    cluster.set_apart(&[[0, 3], [0, 4]]);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(Duration::from_secs(4));
    cluster.set_apart(&[]);
    cluster.run_for(WHILE);
    assert!((0..3).all(|machine| has_stopped(&cluster, machine)));
    write(&mut cluster, 3, "later");
}

#[test]
fn r111_a_release_of_a_part_decides_nothing() {
    let mut cluster = recovered_with_new_members(30);
    write(&mut cluster, 0, "new");
    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    // The operator only reads the former data.
    [0, 3, 4].into_iter().for_each(|machine| cluster.kill(machine));
    (1..3).for_each(|machine| cluster.release(machine));
    (1..3).for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, 1..3);
    cluster.run_for(WHILE * 2);
    let warnings = cluster.node(1).warnings(cluster.now);
    assert!(
        warnings
            .iter()
            .any(|warning| warning.text.contains("start or remove node1"))
    );
    [0, 3, 4].into_iter().for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert!(has(&mut cluster, 0, "new") && has_stopped(&cluster, 1) && has_stopped(&cluster, 2));
}

#[test]
fn r111_the_cluster_that_an_operator_has_kept_last_wins() {
    let (mut cluster, restored) = predecessor_back_in_full(31);
    let stopped = |cluster: &Cluster| Vec::from_iter((0..5).filter(|machine| has_stopped(cluster, *machine)));
    (3..5).for_each(|machine| cluster.kill(machine));
    (0..3).for_each(|machine| cluster.release(machine));
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    // The record outlasts the released directories.
    for machine in 0..3 {
        cluster.wipe(machine);
        cluster.start(machine);
        wait_for(&mut cluster, [machine]);
        cluster.run_for(WHILE);
    }
    (3..5).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert_eq!(stopped(&cluster), [3, 4]);
    assert!(problem(&cluster, 3).contains("an operator has kept cluster"));
    write(&mut cluster, 0, "kept");

    // The operator decides otherwise.
    (0..3).for_each(|machine| cluster.kill(machine));
    cluster.run_for(WHILE);
    cluster.put_files(0, restored);
    give_names(&mut cluster, [0, 3, 4]);
    (3..5).for_each(|machine| cluster.release(machine));
    [0, 3, 4].into_iter().for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert_eq!(stopped(&cluster), [1, 2]);
    assert!(has(&mut cluster, 0, "new"));
}

#[test]
fn r111_a_recovery_inherits_the_decision_for_its_predecessor() {
    let (mut cluster, _) = predecessor_back_in_full(35);
    (3..5).for_each(|machine| cluster.kill(machine));
    (0..3).for_each(|machine| cluster.release(machine));
    cluster.run_for(WHILE);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    (1..3).for_each(|machine| cluster.wipe(machine));
    cluster.recover(0);
    cluster.run_for(WHILE);
    (0..3).for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, 0..3);
    (3..5).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert!(is_ready(&cluster, 0) && has_stopped(&cluster, 3) && has_stopped(&cluster, 4));
}

#[test]
fn r110_a_backup_that_knows_no_present_member_gives_a_successor() {
    let mut cluster = site(3, 0, 38);
    let backup = cluster.remains(0).membership;
    for machine in 0..3 {
        cluster.wipe(machine);
        cluster.start(machine);
        wait_for(&mut cluster, [machine]);
        cluster.run_for(WHILE);
    }
    (0..3).for_each(|machine| cluster.kill(machine));
    cluster.restore_from(0, Some(1), &backup);
    list(&mut cluster, 0, &[]);
    cluster.run_for(WHILE);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    write(&mut cluster, 0, "new");
    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert!(has(&mut cluster, 0, "new") && has_stopped(&cluster, 1) && has_stopped(&cluster, 2));
}

#[test]
fn r110_a_single_recovered_node_beats_an_earlier_recovery() {
    let mut cluster = site(3, 2, 36);
    let former = cluster.remains(0).membership;
    (0..3).for_each(|machine| cluster.kill(machine));
    give_names(&mut cluster, [0, 3, 4]);
    cluster.restore_from(0, None, &former);
    [0, 3, 4].into_iter().for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, [0, 3, 4]);
    write(&mut cluster, 0, "first");
    (3..5).for_each(|machine| cluster.kill(machine));
    cluster.restore_from(0, Some(1), &former);
    list(&mut cluster, 0, &[]);
    cluster.run_for(WHILE);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    write(&mut cluster, 0, "second");
    (3..5).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert!(has(&mut cluster, 0, "second") && has_stopped(&cluster, 3) && has_stopped(&cluster, 4));
}

#[test]
fn r111_a_cluster_that_has_grown_since_its_release_stays() {
    let mut cluster = recovered(37, &[]);
    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("it gives way", |cluster| has_stopped(cluster, 0));
    (1..3).for_each(|machine| cluster.kill(machine));
    cluster.release(0);
    let former = [cluster.files(1), cluster.files(2)];
    (1..3).for_each(|machine| cluster.wipe(machine));
    give_names(&mut cluster, [0, 1, 2]);
    cluster.run_for(WHILE);
    (0..3).for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, 0..3);
    cluster.run_for(WHILE);
    for (machine, files) in (1..3).zip(former) {
        cluster.put_files(machine, files);
    }
    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert!(!has_stopped(&cluster, 0));
}

#[test]
fn r111_a_single_node_is_kept_after_a_write() {
    for has_written in [true, false] {
        let mut cluster = site(3, 0, 39);
        (0..3).for_each(|machine| cluster.kill(machine));
        cluster.wipe(0);
        list(&mut cluster, 0, &[]);
        cluster.run_for(WHILE);
        cluster.start(0);
        wait_for(&mut cluster, [0]);
        write(&mut cluster, 0, "alone");
        (1..3).for_each(|machine| cluster.start(machine));
        cluster.run_until("it gives way", |cluster| has_stopped(cluster, 0));
        (1..3).for_each(|machine| cluster.kill(machine));
        cluster.release(0);
        cluster.run_for(WHILE);
        cluster.start(0);
        cluster.run_for(WHILE);
        let warns = |cluster: &Cluster| {
            let warnings = cluster.node(0).warnings(cluster.now);
            warnings
                .iter()
                .any(|warning| warning.text.contains("write a key"))
        };
        assert!(has(&mut cluster, 0, "alone") && warns(&cluster));
        if has_written {
            write(&mut cluster, 0, "kept");
        }
        cluster.run_for(WHILE);
        assert_eq!(warns(&cluster), !has_written);
        (1..3).for_each(|machine| cluster.start(machine));
        cluster.run_for(WHILE);
        let stopped = [0, 1, 2].map(|machine| has_stopped(&cluster, machine));
        assert_eq!(stopped, [!has_written, has_written, has_written]);
    }
}

#[test]
fn r111_one_directory_of_a_restore_that_was_given_up_stops_nothing() {
    let mut cluster = site(3, 0, 32);
    let former = cluster.remains(0).membership;
    (0..3).for_each(|machine| cluster.kill(machine));
    cluster.restore_from(0, Some(1), &former);
    list(&mut cluster, 0, &[]);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
    write(&mut cluster, 0, "mistake");
    (1..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    cluster.kill(0);
    let abandoned = cluster.files(0);
    cluster.wipe(0);
    list(&mut cluster, 0, &[1, 2, 3]);
    (1..3).for_each(|machine| cluster.release(machine));
    (0..3).for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, 0..3);
    cluster.run_for(WHILE);
    cluster.put_files(0, abandoned);
    list(&mut cluster, 0, &[]);
    cluster.start(0);
    cluster.run_for(WHILE);
    assert!(has_stopped(&cluster, 0));
    write(&mut cluster, 1, "kept");
}

#[test]
fn r110_a_change_of_users_or_leases_is_a_write_of_the_successor() {
    let changes: [fn(&mut Cluster); 2] = [super::login_key::enable_users, |cluster| {
        let grant = raftkv_protocol::Command::GrantLease {
            id: None,
            ttl_ms: 1000,
        };
        cluster.call(0, super::tenure::write(&grant)).outcome.unwrap();
    }];
    for change in changes {
        let mut cluster = recovered(15, &[]);
        change(&mut cluster);
        // The node flushes when it is idle.
        cluster.run_for(Duration::from_secs(300));
        cluster.start(0);
        (1..3).for_each(|machine| cluster.start(machine));
        cluster.run_for(WHILE);
        assert!(is_ready(&cluster, 0) && has_stopped(&cluster, 1));
    }
}

/// Loses the first `wiped` of the machines, and founds a cluster of them and the last machine.
fn rebuilt(size: usize, wiped: usize, seed: u64) -> Cluster {
    let mut cluster = site(size, 1, seed);
    (0..size).for_each(|machine| cluster.kill(machine));
    let founders: Vec<usize> = (0..wiped).chain([size]).collect();
    let listed: Vec<usize> = founders.iter().map(|machine| machine + 1).collect();
    for machine in &founders {
        cluster.wipe(*machine);
        list(&mut cluster, *machine, &listed);
        cluster.start(*machine);
    }
    wait_for(&mut cluster, founders);
    write(&mut cluster, 0, "new");
    cluster
}

#[test]
fn r102_a_minority_does_not_stop_a_cluster_of_several_founders() {
    let mut cluster = rebuilt(3, 2, 8);
    cluster.start(2);
    cluster.run_for(WHILE);
    assert!([0, 1, 3].into_iter().all(|machine| is_ready(&cluster, machine)));
}

#[test]
fn r111_a_cluster_stops_as_a_whole_and_a_late_verdict_does_not_stop_it_again() {
    let mut cluster = rebuilt(5, 2, 9);
    (2..5).for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert!(
        [0, 1, 5]
            .into_iter()
            .all(|machine| has_stopped(&cluster, machine))
    );
    (0..6).for_each(|machine| cluster.kill(machine));
    [1, 5].into_iter().for_each(|machine| cluster.release(machine));
    [0, 1, 5].into_iter().for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert!(has(&mut cluster, 1, "new") && has_stopped(&cluster, 0));
}

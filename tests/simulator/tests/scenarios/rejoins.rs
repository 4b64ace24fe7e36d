//! Nodes that have lost their data return without an operator, within limits.

use std::time::Duration;

use raftkv_protocol::{
    ClusterVersion, Consistency, MemberId, MemberTableChange, MemberTableRequest, MembershipMessage, NodeId,
    PeerMessage, RejoinMessage, Repair, RepairStep, Request, VersionMessage,
};
use raftkv_replica::{DamagedFiles, DataLoss, LogEvent, WarningKind};

use super::steps::{
    Cluster, Moves, add, add_held, code, config, found, get, is_ready, joiner, name, refusal, remove,
    replace, three_and, transfer, voters, why_not_ready, write,
};

const LONG: Duration = Duration::from_secs(8);

fn identity(cluster: &Cluster, machine: usize) -> NodeId {
    cluster.settings(machine).introduction.identity
}

fn repair(cluster: &Cluster, machine: usize) -> Option<Repair> {
    cluster.node(machine).repairs().pop()
}

fn step(cluster: &Cluster, machine: usize) -> Option<RepairStep> {
    repair(cluster, machine).map(|repair| repair.step)
}

/// The identities in the leader's configuration.
fn identities(cluster: &Cluster) -> Vec<NodeId> {
    let members = cluster
        .node(cluster.leader().unwrap())
        .status(cluster.now)
        .members;
    members.iter().map(|member| member.identity).collect()
}

fn ids(cluster: &Cluster, machine: usize) -> Vec<MemberId> {
    let members = cluster.node(machine).member_list().members;
    members.iter().map(|listed| listed.id).collect()
}

fn lose_disk(cluster: &mut Cluster, machine: usize) {
    cluster.wipe(machine);
    cluster.start(machine);
}

fn wait_until_done(cluster: &mut Cluster, machine: usize) {
    cluster.run_until("it has rejoined", |cluster| {
        step(cluster, machine) == Some(RepairStep::Done)
    });
}

/// Loses the disk, and runs until the new node is admitted. It cannot catch up before its disk is resumed.
fn begin_rejoin(cluster: &mut Cluster, machine: usize) {
    lose_disk(cluster, machine);
    cluster.stall_disk(machine);
    cluster.run_until("it is admitted", |cluster| cluster.is_initialized(machine));
}

fn damage(cluster: &mut Cluster, machine: usize, files: DamagedFiles) {
    cluster.start_with(machine, |start| {
        start.found.loss = Some(DataLoss::new("a bit", files, Vec::new()))
    });
}

#[test]
fn each_node_rejoins_in_turn_and_keeps_its_member_id() {
    let mut cluster = Cluster::ready(1200);
    write(&mut cluster, 0, "before");
    let before = ids(&cluster, 0);
    for lost in 0..3 {
        let old = identity(&cluster, lost);
        begin_rejoin(&mut cluster, lost);
        assert_eq!(
            ids(&cluster, cluster.leader().unwrap()),
            before,
            "during the replacement"
        );
        assert_eq!(cluster.node(lost).member_id(), before[lost]);
        assert_eq!(step(&cluster, lost), Some(RepairStep::CatchingUp));
        cluster.resume_disk(lost);
        wait_until_done(&mut cluster, lost);
        assert!(repair(&cluster, lost).unwrap().copied_bytes > 0);
        assert!(!identities(&cluster).contains(&old));
        assert_eq!((voters(&cluster).len(), ids(&cluster, lost)), (3, before.clone()));
        assert!(found(&cluster.call(lost, get("before", Consistency::Stale))).is_some());
    }
    let asks_for_command = |(_, event): &(usize, LogEvent)| matches!(event, LogEvent::NotAMember { .. });
    assert!(!cluster.log_events.iter().any(asks_for_command));
}

#[test]
fn the_next_disk_can_be_lost_as_soon_as_a_node_is_ready() {
    for seed in 0..4 {
        let mut cluster = Cluster::ready(1220 + seed);
        write(&mut cluster, 0, "before");
        for lost in 0..3 {
            lose_disk(&mut cluster, lost);
            cluster.run_until("it is ready", |cluster| is_ready(cluster, lost));
        }
        assert!(found(&cluster.call(2, get("before", Consistency::Linearizable))).is_some());
    }
}

#[test]
fn a_held_learner_stays_one_also_if_its_address_to_join_is_dead() {
    let mut cluster = three_and(vec![joiner(4, 1)], 1201);
    cluster.start(3);
    assert_eq!(code(&cluster.call(0, add_held(name(4)))), None);
    cluster.run_until("it is ready", Cluster::all_ready);
    cluster.kill(0);
    lose_disk(&mut cluster, 3);
    wait_until_done(&mut cluster, 3);
    cluster.run_for(Duration::from_secs(2));
    assert_eq!((voters(&cluster).len(), identities(&cluster).len()), (3, 4));
}

#[test]
fn a_replacement_does_not_succeed_for_an_earlier_one() {
    let mut cluster = three_and(vec![joiner(4, 1)], 1212);
    let mut next = cluster.settings(3).clone();
    next.introduction.name = name(3);
    cluster.reconfigure(3, next);
    lose_disk(&mut cluster, 2);
    wait_until_done(&mut cluster, 2);
    let token = cluster.ask(0, replace(name(3)));
    // The operator has started another node, whose first request is late.
    cluster.run_for(Duration::from_millis(300));
    cluster.start(3);
    assert!(refusal(&cluster.wait(token)).contains("still running"));
}

#[test]
fn a_replacement_is_refused_while_two_nodes_ask_for_the_place() {
    let mut cluster = three_and(vec![joiner(4, 1), joiner(5, 1)], 1213);
    cluster.kill(2);
    for machine in [3, 4] {
        let mut next = cluster.settings(machine).clone();
        next.introduction.name = name(3);
        cluster.reconfigure(machine, next);
        cluster.start(machine);
    }
    cluster.run_for(LONG);
    let refused = refusal(&cluster.call(0, replace(name(3)))).to_owned();
    assert!(
        refused.contains("127.0.0.1:7004") && refused.contains("127.0.0.1:7005"),
        "{refused}"
    );
    cluster.kill(3);
    cluster.run_for(LONG);
    assert_eq!(code(&cluster.call(0, replace(name(3)))), None);
}

#[test]
fn an_identity_without_its_log_is_given_up() {
    let mut cluster = Cluster::ready(1202);
    let lost = cluster.follower();
    cluster.lose_log(lost);
    cluster.start(lost);
    cluster.run_until("it is told so", |cluster| cluster.is_superseded(lost));
    assert!(!cluster.is_initialized(lost));
}

/// Sends the requests of a process with the name and the address of this machine, for some seconds.
fn pose_as(cluster: &mut Cluster, machine: usize, answered: Option<u64>) {
    let mut introduction = Box::new(cluster.settings(machine).introduction.clone());
    introduction.identity = NodeId(7);
    let (identity, highest) = (introduction.identity, ClusterVersion::HIGHEST);
    let report = MembershipMessage::Version(VersionMessage::NewNode { identity, highest });
    let request = raftkv_protocol::NodeMessage::Rejoin(RejoinMessage::Request {
        introduction,
        answered,
    });
    for _ in 0..20 {
        for message in [
            PeerMessage::Membership(report.clone()),
            PeerMessage::Node(request.clone()),
        ] {
            let leader = cluster.leader().unwrap();
            cluster.inject(leader, message);
        }
        cluster.run_for(Duration::from_millis(200));
    }
}

#[test]
fn a_second_process_takes_no_place() {
    let mut cluster = three_and(vec![joiner(4, 1)], 1203);
    let (before, member) = (identities(&cluster), cluster.follower());
    // The bootstrap entry is the latest configuration.
    pose_as(&mut cluster, member, Some(1));
    assert_eq!(identities(&cluster), before, "the member is alive");

    cluster.kill(member);
    pose_as(&mut cluster, member, None);
    assert_eq!(identities(&cluster), before, "the process is not at that address");

    let mut elsewhere = joiner(4, cluster.leader().unwrap() + 1);
    elsewhere.introduction.name = name(member + 1);
    cluster.reconfigure(3, elsewhere);
    cluster.start(3);
    cluster.run_for(LONG);
    assert_eq!(identities(&cluster), before, "the process has another address");
    assert!(why_not_ready(&cluster, 3).contains("kvctl member replace"));

    pose_as(&mut cluster, member, Some(1));
    assert!(
        identities(&cluster).contains(&NodeId(7)),
        "nothing else was missing"
    );
}

#[test]
fn a_removed_member_stays_removed() {
    for by_id in [false, true] {
        let mut cluster = Cluster::ready(1204);
        let (leader, lost) = (cluster.leader().unwrap(), cluster.follower());
        let id = cluster.node(lost).member_id();
        begin_rejoin(&mut cluster, lost);
        let request = match by_id {
            true => Request::MemberTable(MemberTableRequest::Change(MemberTableChange::Remove(id)).into()),
            false => remove(name(lost + 1)),
        };
        assert_eq!(code(&cluster.call(leader, request)), None);
        cluster.resume_disk(lost);
        cluster.run_for(Duration::from_secs(3));
        assert_eq!(identities(&cluster).len(), 2);
        lose_disk(&mut cluster, lost);
        cluster.run_for(LONG);
        assert_eq!((identities(&cluster).len(), repair(&cluster, lost)), (2, None));
    }
}

#[test]
fn a_removed_peer_of_a_cluster_that_grows_by_its_flags_offers_itself_and_stays_out() {
    let mut cluster = Cluster::new(
        vec![config(1, &[]), config(2, &[1, 2, 3]), config(3, &[1, 2, 3])],
        1217,
    );
    cluster.start(0);
    cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
    cluster.kill(0);
    let mut flags = config(1, &[1, 2, 3]);
    flags.introduction.identity = identity(&cluster, 0);
    cluster.reconfigure(0, flags);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("it has grown", Cluster::all_ready);

    assert_eq!(code(&cluster.call(0, remove(name(3)))), None);
    cluster.run_until("it is told so", |cluster| cluster.node(2).is_removed());
    cluster.wipe(2);
    damage(&mut cluster, 2, DamagedFiles::InPlace);
    cluster.run_for(LONG * 2);
    assert_eq!(identities(&cluster).len(), 2);
    assert!(why_not_ready(&cluster, 2).ends_with("kvctl member add node3"));
    assert_eq!(code(&cluster.call(0, add(name(3)))), None);
}

#[test]
fn one_replacement_runs_at_a_time() {
    let all = [1, 2, 3, 4, 5];
    let mut cluster = Cluster::new(all.map(|number| config(number, &all)).into(), 1205);
    (0..5).for_each(|machine| cluster.start(machine));
    cluster.run_until("all are ready", Cluster::all_ready);
    begin_rejoin(&mut cluster, 3);
    lose_disk(&mut cluster, 4);
    cluster.run_for(LONG);
    let waiting = repair(&cluster, 4).unwrap();
    assert_eq!(waiting.step, RepairStep::Waiting);
    assert!(waiting.obstacle.unwrap().contains("the replacement of node4"));
    cluster.resume_disk(3);
    wait_until_done(&mut cluster, 4);
    assert_eq!(voters(&cluster).len(), 5);
}

#[test]
fn a_learner_that_dies_does_not_block_the_next_rejoin() {
    let all = [1, 2, 3, 4, 5];
    let mut cluster = Cluster::new(all.map(|number| config(number, &all)).into(), 1213);
    (0..5).for_each(|machine| cluster.start(machine));
    cluster.run_until("all are ready", Cluster::all_ready);
    begin_rejoin(&mut cluster, 3);
    cluster.kill(3);
    lose_disk(&mut cluster, 4);
    cluster.run_for(LONG * 2);
    assert!(is_ready(&cluster, 4), "{}", why_not_ready(&cluster, 4));

    let learner = identity(&cluster, 3);
    cluster.resume_disk(3);
    cluster.start(3);
    cluster.run_until("the learner has returned", Cluster::all_ready);
    assert!(identities(&cluster).contains(&learner) && identities(&cluster).len() == 5);
}

#[test]
fn a_dead_learner_at_another_address_gives_way_to_the_next_node() {
    for is_automatic in [false, true] {
        let named = |number| {
            let mut settings = joiner(number, 1);
            settings.introduction.name = name(3);
            settings
        };
        let mut cluster = three_and(vec![named(4), named(5)], 1214);
        cluster.wipe(2);
        cluster.start(3);
        cluster.stall_disk(3);
        cluster.run_for(Duration::from_secs(2));
        assert_eq!(code(&cluster.call(0, replace(name(3)))), None);
        cluster.kill(3);
        let next = if is_automatic { 2 } else { 4 };
        cluster.start(next);
        cluster.run_for(LONG * 2);
        assert_eq!(code(&cluster.call(0, replace(name(3)))), None);
        cluster.run_until("it votes", |cluster| is_ready(cluster, next));
        assert_eq!(identities(&cluster).len(), 3);
    }
}

#[test]
fn the_fourth_loss_in_a_day_needs_an_operator() {
    let mut cluster = Cluster::ready(1206);
    // The second loss is that of a learner.
    begin_rejoin(&mut cluster, 2);
    cluster.kill(2);
    cluster.resume_disk(2);
    for _ in 0..2 {
        // The first identity asks, and never returns.
        lose_disk(&mut cluster, 2);
        cluster.run_until("the leader has answered", |cluster| {
            repair(cluster, 2).is_some_and(|repair| repair.obstacle.is_none())
        });
        lose_disk(&mut cluster, 2);
        wait_until_done(&mut cluster, 2);
    }
    assert_eq!(cluster.node(0).warnings(cluster.now), []);
    assert_eq!(code(&cluster.call(0, transfer(Some(name(2))))), None);
    cluster.wipe(2);
    (0..2).for_each(|machine| cluster.kill(machine));
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_for(LONG);
    assert_eq!(step(&cluster, 2), Some(RepairStep::Stopped));
    assert!(why_not_ready(&cluster, 2).contains("then run: kvctl member replace node3"));
    for healthy in 0..2 {
        let warnings = cluster.node(healthy).warnings(cluster.now);
        assert_eq!(warnings[0].kind, WarningKind::RepairStopped);
    }

    assert_eq!(code(&cluster.call(0, replace(name(3)))), None);
    wait_until_done(&mut cluster, 2);
    assert_eq!(cluster.node(0).warnings(cluster.now), []);
    lose_disk(&mut cluster, 2);
    wait_until_done(&mut cluster, 2);
}

#[test]
fn member_replace_succeeds_at_any_moment_of_a_rejoin() {
    for (seed, after_ms) in (0..1200).step_by(75).enumerate() {
        let mut cluster = Cluster::ready(1300 + seed as u64);
        let (before, lost) = (ids(&cluster, 0), cluster.follower());
        let via = (lost + 1 + seed % 2) % 3;
        lose_disk(&mut cluster, lost);
        cluster.run_for(Duration::from_millis(after_ms));
        assert_eq!(
            code(&cluster.call(via, replace(name(lost + 1)))),
            None,
            "{after_ms} ms"
        );
        assert!(identities(&cluster).contains(&identity(&cluster, lost)));
        wait_until_done(&mut cluster, lost);
        assert_eq!(code(&cluster.call(via, replace(name(lost + 1)))), None);
        assert_eq!(ids(&cluster, lost), before);
    }
    let mut cluster = Cluster::ready(1207);
    begin_rejoin(&mut cluster, 2);
    assert_eq!(code(&cluster.call(0, replace(name(3)))), None);
    cluster.resume_disk(2);
    wait_until_done(&mut cluster, 2);
    // Without a new node there is still nothing to replace a dead member with.
    cluster.kill(2);
    cluster.run_for(Duration::from_millis(10));
    assert!(refusal(&cluster.call(0, replace(name(3)))).contains("asked to join"));
}

#[test]
fn a_member_whose_disk_returns_in_time_loses_its_successor() {
    let mut cluster = three_and(vec![config(4, &[])], 1208);
    let (before, settings) = (identities(&cluster), cluster.settings(2).clone());
    cluster.copy_directory(2, 3);
    begin_rejoin(&mut cluster, 2);
    cluster.wipe(2);
    cluster.resume_disk(2);
    cluster.copy_directory(3, 2);
    cluster.reconfigure(2, settings);
    cluster.start(2);
    assert_eq!(identities(&cluster).len(), 4);
    cluster.run_until("the learner is gone", |cluster| identities(cluster) == before);
    assert!(is_ready(&cluster, 2));
}

#[test]
fn damaged_files_are_given_up_only_after_a_majority_has_agreed() {
    let mut cluster = Cluster::ready(1209);
    let (leader, lost) = (cluster.leader().unwrap(), cluster.follower());
    let other = 3 - leader - lost;
    cluster.stall_disk(other);
    cluster.wipe(lost);
    damage(&mut cluster, lost, DamagedFiles::InPlace);
    cluster.run_for(LONG);
    assert!(!cluster.is_superseded(lost));
    assert!(why_not_ready(&cluster, lost).starts_with("a bit, so this node rejoins"));

    cluster.resume_disk(other);
    cluster.run_until("it is admitted", |cluster| cluster.is_superseded(lost));
    assert!(!cluster.is_initialized(lost));
    cluster.kill(lost);
    damage(&mut cluster, lost, DamagedFiles::Aside);
    wait_until_done(&mut cluster, lost);
    assert_eq!(repair(&cluster, lost).unwrap().cause, "a bit");
}

#[test]
fn two_empty_nodes_form_no_cluster_beside_an_intact_or_a_damaged_one() {
    let mut cluster = Cluster::ready(1210);
    (0..2).for_each(|machine| lose_disk(&mut cluster, machine));
    cluster.run_for(LONG);
    assert!(!cluster.is_initialized(0) && !cluster.is_initialized(1));
    assert_eq!(step(&cluster, 0), Some(RepairStep::Waiting));

    cluster.wipe(2);
    damage(&mut cluster, 2, DamagedFiles::InPlace);
    cluster.run_for(LONG);
    assert!((0..3).all(|machine| !cluster.is_initialized(machine) && !cluster.is_superseded(machine)));
}

#[test]
fn a_rejoin_names_a_missing_majority_and_never_a_command() {
    for (seed, flags) in [(1215, config(3, &[1, 2, 3])), (1216, joiner(3, 1))] {
        let mut cluster = Cluster::ready(seed);
        cluster.kill(1);
        cluster.kill(2);
        cluster.run_for(Duration::from_secs(3));
        cluster.reconfigure(2, flags);
        lose_disk(&mut cluster, 2);
        let follow = |cluster: &mut Cluster| {
            for _ in 0..400 {
                cluster.run_for(LONG / 400);
                let said = format!("{} {:?}", why_not_ready(cluster, 2), repair(cluster, 2));
                assert!(!said.contains("kvctl"), "{said}");
            }
        };
        follow(&mut cluster);
        let why = why_not_ready(&cluster, 2);
        assert!(
            why.contains("2 of 3 voters must run with their data: start node2;"),
            "{why}"
        );
        cluster.start(1);
        follow(&mut cluster);
        assert!(is_ready(&cluster, 2));
        let is_false = |(_, event): &(usize, LogEvent)| {
            matches!(
                event,
                LogEvent::NotAMember { .. }
                    | LogEvent::WaitingForAdmission { .. }
                    | LogEvent::WaitingFor { .. }
            )
        };
        assert_eq!(cluster.log_events.iter().find(|event| is_false(event)), None);
    }
}

#[test]
fn nothing_happens_if_the_node_or_the_leader_does_not_repair() {
    for is_leader_off in [false, true] {
        let mut cluster = Cluster::ready(1211);
        let before = identities(&cluster);
        cluster.wipe(2);
        (0..2).for_each(|machine| cluster.kill(machine));
        for machine in 0..3 {
            cluster.start_with(machine, |start| {
                start.settings.may_repair = (machine == 2) == is_leader_off
            });
        }
        cluster.run_for(LONG);
        assert_eq!(identities(&cluster), before);
        assert!(why_not_ready(&cluster, 2).ends_with("as a member; run: kvctl member replace node3"));
        assert_eq!(repair(&cluster, 2).is_some(), is_leader_off);
    }
}

#[test]
fn a_second_cluster_of_one_is_given_up_only_without_keys() {
    for has_keys in [false, true] {
        let mut cluster = Cluster::new(vec![config(1, &[]), joiner(2, 1), joiner(3, 1)], 1212);
        (0..3).for_each(|machine| cluster.start(machine));
        cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
        for number in 2..=3 {
            assert_eq!(code(&cluster.call(0, add(name(number)))), None);
            cluster.run_until("it votes", |cluster| voters(cluster).len() == number);
        }
        cluster.isolate(0);
        lose_disk(&mut cluster, 0);
        cluster.run_until("it serves alone", |cluster| is_ready(cluster, 0));
        if has_keys {
            write(&mut cluster, 0, "k");
        }
        cluster.rejoin(0);
        cluster.run_for(LONG);
        assert!(why_not_ready(&cluster, 0).contains("both could accept writes"));
        assert_eq!(cluster.is_superseded(0), !has_keys);
    }
}

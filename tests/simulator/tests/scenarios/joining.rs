//! Effects of `--join` and `--peers`, and the log events where they have none.

use std::time::Duration;

use raftkv_protocol::{Address, ErrorCode, JoinRequest, JoinRequestPath, MembershipMessage, PeerMessage};
use raftkv_replica::LogEvent;

use super::steps::{
    Cluster, Moves, add_held, address, code, config, is_ready, joiner, name, remove, replace, three_and,
    why_not_ready, write,
};

fn count(cluster: &Cluster, machine: usize, wanted: &LogEvent) -> usize {
    let of_machine = |(at, log_event): &&(usize, LogEvent)| *at == machine && log_event == wanted;
    cluster.log_events.iter().filter(of_machine).count()
}

#[test]
fn join_on_a_directory_with_a_cluster_of_its_own_is_warned_about() {
    let mut cluster = Cluster::new(vec![config(1, &[]), config(2, &[])], 400);
    (0..2).for_each(|machine| cluster.start(machine));
    cluster.run_until("both are formed", Cluster::all_ready);
    cluster.kill(1);
    cluster.reconfigure(1, joiner(2, 1));
    cluster.start(1);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(
        count(
            &cluster,
            1,
            &LogEvent::JoinIgnored {
                at: address(1).to_string()
            }
        ),
        1
    );
    assert!(is_ready(&cluster, 1), "its data is served as before");
}

/// Until its first entries arrive, the log of the new node is that of a cluster with one member.
#[test]
fn r102_a_node_that_joins_a_lone_founder_has_no_cluster_of_its_own() {
    let mut cluster = Cluster::new(vec![config(1, &[]), joiner(2, 1)], 400);
    (0..2).for_each(|machine| cluster.start(machine));
    cluster.hold_creation(1, true);
    cluster.run_until("the founder serves", |cluster| is_ready(cluster, 0));
    cluster.call(0, add_held(name(2))).outcome.unwrap();
    cluster.run_for(Duration::from_secs(2));
    cluster.isolate(1);
    cluster.hold_creation(1, false);
    cluster.run_for(Duration::from_secs(1));
    cluster.kill(1);
    cluster.start(1);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(
        cluster.node(1).raft().map(|raft| raft.last().index.get()),
        Some(1)
    );
    assert_eq!(
        count(
            &cluster,
            1,
            &LogEvent::JoinIgnored {
                at: address(1).to_string()
            }
        ),
        0
    );
}

#[test]
fn join_is_without_effect_and_without_a_warning_for_a_member() {
    let mut cluster = three_and(Vec::new(), 401);
    cluster.kill(0);
    // All members may be started with the same flag.
    cluster.reconfigure(0, joiner(1, 1));
    cluster.start(0);
    cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
    assert_eq!(
        count(
            &cluster,
            0,
            &LogEvent::JoinIgnored {
                at: address(1).to_string()
            }
        ),
        0
    );
}

#[test]
fn silence_where_a_node_is_to_join_is_reported_after_some_seconds() {
    let mut cluster = Cluster::new(vec![joiner(1, 9)], 402);
    cluster.start(0);
    cluster.run_for(Duration::from_secs(1));
    let silence = LogEvent::NoAnswerToJoin { at: address(9) };
    assert_eq!(count(&cluster, 0, &silence), 0);
    cluster.run_for(Duration::from_secs(20));
    assert!((2..=3).contains(&count(&cluster, 0, &silence)));
}

#[test]
fn a_lost_disk_learns_the_command_that_works_in_all_places() {
    let mut cluster = three_and(Vec::new(), 403);
    cluster.wipe(1);
    cluster.reconfigure(1, {
        let mut settings = joiner(2, 1);
        settings.introduction.identity.0 += 1000;
        settings
    });
    cluster.start_with(1, |start| start.settings.may_repair = false);
    cluster.run_for(Duration::from_secs(3));
    let why = why_not_ready(&cluster, 1);
    assert!(why.contains("kvctl member replace node2"), "{why}");
    assert_eq!(code(&cluster.call(0, replace(name(2)))), None);
    cluster.run_until("it has its place again", Cluster::all_ready);
}

#[test]
fn a_lost_majority_learns_what_can_be_done_when_members_are_to_be_changed() {
    let mut cluster = three_and(Vec::new(), 404);
    let survivor = cluster.follower();
    (0..3)
        .filter(|machine| *machine != survivor)
        .for_each(|machine| cluster.kill(machine));
    let lost = name((survivor + 1) % 3 + 1);
    let refused = cluster.call(survivor, remove(lost));
    assert_eq!(code(&refused), Some(ErrorCode::NoLeader));
    let message = refused.outcome.expect_err("refused").message;
    assert!(
        message.contains("`kvctl status` says") && !message.contains("recover"),
        "{message}"
    );
}

/// `server dev` does this when its usual ports are taken, and so does an operator who moves a whole cluster.
#[test]
fn all_members_move_at_once_and_find_each_other_by_their_flags() {
    for seed in 0..5 {
        let mut cluster = three_and(Vec::new(), 410 + seed);
        write(&mut cluster, 0, "before");
        let moved = |number: usize| Address::from(format!("127.0.0.1:710{number}").as_str());
        (0..3).for_each(|machine| cluster.kill(machine));
        for machine in 0..3 {
            let mut settings = cluster.settings(machine).clone();
            settings.introduction.address = moved(machine + 1);
            settings.introduction.peers = (1..=3).map(|number| (name(number), moved(number))).collect();
            cluster.reconfigure(machine, settings);
        }
        (0..3).for_each(|machine| cluster.start(machine));
        cluster.run_until("all are ready", Cluster::all_ready);
        write(&mut cluster, 1, "after");
    }
}

fn three_and_a_learner(seed: u64) -> Cluster {
    let mut cluster = three_and(vec![joiner(4, 1)], seed);
    cluster.start(3);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(code(&cluster.call(0, add_held(name(4)))), None);
    cluster.run_for(Duration::from_secs(1));
    cluster
}

fn has_learner(cluster: &Cluster, machine: usize) -> bool {
    let raft = cluster.node(machine).raft().expect("a log");
    !raft.configuration().learners.is_empty()
}

/// The notice of a removal is final, but the next leader can drop an uncommitted one.
#[test]
fn a_late_join_request_reveals_no_uncommitted_removal() {
    let mut cluster = three_and_a_learner(420);
    let leader = cluster.leader().expect("a leader");

    cluster.set_apart(&[[leader, (leader + 1) % 3], [leader, (leader + 2) % 3]]);
    cluster.ask(leader, remove(name(4)));
    cluster.run_until("the removal is appended", |cluster| !has_learner(cluster, leader));
    let request = MembershipMessage::JoinRequest(JoinRequest {
        introduction: cluster.settings(3).introduction.clone(),
        way: JoinRequestPath::Relayed,
    });
    cluster.inject(leader, PeerMessage::Membership(request));
    cluster.run_until("another node leads", |cluster| {
        cluster.leader().is_some_and(|next| next != leader)
    });
    cluster.set_apart(&[]);
    cluster.run_until("the removal is dropped", |cluster| has_learner(cluster, leader));

    assert!(!cluster.node(3).is_removed());
    write(&mut cluster, 3, "through the learner");
}

/// One append of the next leader both overwrites the change, and commits the entry in its place.
#[test]
fn r56_a_deposed_leader_acknowledges_no_overwritten_change() {
    let mut cluster = three_and_a_learner(421);
    let leader = cluster.leader().expect("a leader");

    cluster.isolate(leader);
    let removal = cluster.ask_within(leader, remove(name(4)), Duration::from_secs(20));
    cluster.run_until("the removal is appended", |cluster| !has_learner(cluster, leader));
    cluster.run_until("another node leads", |cluster| {
        cluster.leader().is_some_and(|next| next != leader)
    });
    write(&mut cluster, (leader + 1) % 3, "meanwhile");
    assert!(cluster.answer(removal).is_none());
    cluster.rejoin(leader);
    // A node looks at its pending changes every 20 ms. After a longer pause, it does so right after the messages that have waited.
    for _ in 0..10 {
        cluster.sleep([leader], Duration::from_millis(30));
    }

    assert_eq!(code(&cluster.wait(removal)), Some(ErrorCode::OutcomeUnknown));
    assert!(has_learner(&cluster, leader));
    write(&mut cluster, 3, "through the learner");
}

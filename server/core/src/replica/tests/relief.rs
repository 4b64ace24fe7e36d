//! Leaders whose disks are in trouble, and nodes whose processes run late.

use std::time::Duration;

use raftkv_protocol::{ErrorCode, MemberCommand, Request};
use raftkv_raft::Transition;

use super::cluster::{Cluster, code, name, put};
use crate::replica::LogEvent;

const HARDLY_ANY: u64 = 1 << 20;
const PLENTY: u64 = 1 << 40;

/// A cluster whose members have reported their free disk space.
fn ready(seed: u64) -> Cluster {
    let mut cluster = Cluster::ready(seed);
    (0..3).for_each(|machine| cluster.measure(machine, PLENTY));
    cluster.run_for(Duration::from_secs(3));
    cluster
}

fn elections(cluster: &Cluster) -> usize {
    let is_election = |(_, log_event): &&(usize, LogEvent)| {
        matches!(log_event, LogEvent::Transition(Transition::Elected { .. }))
    };
    cluster.log_events.iter().filter(is_election).count()
}

#[test]
fn leader_without_room_hands_over_once_to_a_voter_that_has_it() {
    let mut cluster = ready(1);
    let (full, before) = (cluster.leader().unwrap(), elections(&cluster));
    let also_full = cluster.follower();
    cluster.measure(also_full, HARDLY_ANY);
    cluster.run_for(Duration::from_millis(10));
    cluster.measure(full, HARDLY_ANY);
    cluster.run_for(Duration::from_millis(50));
    let leader = cluster.leader().unwrap();
    assert!(leader != full && leader != also_full);
    assert!(
        cluster.call(full, put("k", "v")).outcome.is_ok(),
        "whoever is asked"
    );
    let status = cluster.node(full).status(cluster.now);
    assert!(status.ready && status.not_ready_because.unwrap().contains("nearly full"));
    cluster.run_for(Duration::from_secs(60));
    assert_eq!(elections(&cluster), before + 1, "leadership stays there");
}

#[test]
fn leadership_stays_where_nobody_has_room() {
    let mut cluster = ready(2);
    let (leader, before) = (cluster.leader().unwrap(), elections(&cluster));
    for machine in (0..3).filter(|machine| *machine != leader).chain([leader]) {
        cluster.measure(machine, HARDLY_ANY);
        cluster.run_for(Duration::from_millis(10));
    }
    cluster.run_for(Duration::from_secs(30));
    assert_eq!(elections(&cluster), before);
    assert_eq!(
        code(&cluster.call(leader, put("k", "v"))),
        Some(ErrorCode::NoSpace)
    );
}

#[test]
fn node_without_room_is_not_given_leadership() {
    let mut cluster = ready(3);
    let (leader, full) = (cluster.leader().unwrap(), cluster.follower());
    cluster.measure(full, HARDLY_ANY);
    cluster.run_for(Duration::from_millis(10));
    let to_it = MemberCommand::TransferLeader {
        to: Some(name(full + 1)),
    };
    let refused = cluster.call(leader, Request::Member(to_it));
    assert!(refused.outcome.unwrap_err().message.contains("nearly full"));
    let to_anybody = MemberCommand::TransferLeader { to: None };
    assert!(cluster.call(leader, Request::Member(to_anybody)).outcome.is_ok());
    assert_ne!(cluster.leader(), Some(full));
}

#[test]
fn leader_whose_disk_stalls_answers_and_hands_over_only_if_that_lasts() {
    let mut cluster = ready(4);
    let (leader, before) = (cluster.leader().unwrap(), elections(&cluster));
    cluster.stall_disk(leader);
    let asked = cluster.now;
    assert!(cluster.call(leader, put("k", "v")).outcome.is_ok());
    assert!(
        cluster.now.since(asked) < Duration::from_millis(5),
        "the others' disks are enough"
    );
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.leader(), Some(leader));
    let writing = cluster.ask(leader, put("k", "w"));
    cluster.run_for(Duration::from_millis(500));
    assert_ne!(cluster.leader(), Some(leader));
    assert!(
        cluster
            .answer(writing)
            .is_some_and(|answer| answer.outcome.is_ok())
    );
    cluster.resume_disk(leader);
    cluster.run_for(Duration::from_secs(30));
    assert_eq!(elections(&cluster), before + 1);
}

#[test]
fn process_that_sleeps_for_seconds_as_a_follower_disturbs_nobody() {
    let mut cluster = ready(5);
    let (follower, before) = (cluster.follower(), elections(&cluster));
    for _ in 0..5 {
        cluster.sleep(follower, Duration::from_secs(3));
        cluster.run_for(Duration::from_secs(1));
    }
    let campaigns = cluster.log_events.iter().filter(|(machine, log_event)| {
        *machine == follower && matches!(log_event, LogEvent::Transition(Transition::PreCampaign { .. }))
    });
    assert_eq!((elections(&cluster), campaigns.count()), (before, 0));
}

//! Leaders whose disks are in trouble, and nodes whose processes run late.

use std::time::Duration;

use raftkv_protocol::{Condition, ErrorCode, KeySpan, MemberCommand, RangeRequest, Request};
use raftkv_raft::Transition;
use raftkv_replica::{Input, LogEvent, ReplicaSettings};

use super::steps::{
    Cluster, FOR_GOOD, Moves, code, config, elections, hashes_agree, installs, is_flush, load, name, put,
    put_if, removed_by_force, tiny, write_many,
};

const HARDLY_ANY: u64 = 1 << 20;
const PLENTY: u64 = 1 << 40;

/// A cluster whose members have reported their free disk space.
fn ready(seed: u64) -> Cluster {
    let mut cluster = Cluster::ready(seed);
    (0..3).for_each(|machine| cluster.measure(machine, PLENTY));
    cluster.run_for(Duration::from_secs(3));
    cluster
}

#[test]
fn leader_without_room_hands_over_once_to_a_voter_that_has_it() {
    let mut cluster = ready(1);
    let (full, before) = (cluster.leader().unwrap(), elections(&cluster));
    let also_full = cluster.follower();
    cluster.measure(also_full, HARDLY_ANY);
    cluster.run_for(Duration::from_millis(10));
    cluster.measure(full, cluster.settings(full).retention.reserve_bytes - 1);
    cluster.run_for(Duration::from_millis(50));
    let leader = cluster.leader().unwrap();
    assert!(leader != full && leader != also_full);
    cluster.measure(also_full, PLENTY);
    cluster.run_for(Duration::from_millis(10));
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
fn leader_whose_log_takes_no_more_entries_hands_over() {
    let mut cluster = started(|number| {
        let mut settings = config(number, &[1, 2, 3]);
        settings.raft.max_uncommitted_bytes = 100;
        settings
    });
    let stuck = cluster.leader().unwrap();
    cluster.stall_disk(stuck);
    cluster.call(stuck, put("k", &"v".repeat(200))).outcome.unwrap();
    assert_relieved(&mut cluster, stuck);
}

#[test]
fn leader_without_room_stays_while_no_successor_could_store_its_vote() {
    let mut cluster = ready(7);
    let (leader, before) = (cluster.leader().unwrap(), elections(&cluster));
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    followers
        .into_iter()
        .for_each(|machine| cluster.stall_disk(machine));
    cluster.measure(leader, cluster.settings(leader).retention.reserve_bytes - 1);
    cluster.run_for(Duration::from_secs(3));
    assert_eq!((cluster.leader(), elections(&cluster)), (Some(leader), before));
    followers
        .into_iter()
        .for_each(|machine| cluster.resume_disk(machine));
    cluster.run_for(Duration::from_millis(50));
    assert!(followers.contains(&cluster.leader().unwrap()));
}

#[test]
fn process_that_sleeps_for_seconds_as_a_follower_disturbs_nobody() {
    let mut cluster = ready(5);
    let (follower, before) = (cluster.follower(), elections(&cluster));
    for _ in 0..5 {
        cluster.sleep([follower], Duration::from_secs(3));
        cluster.run_for(Duration::from_secs(1));
    }
    let campaigns = cluster.log_events.iter().filter(|(machine, log_event)| {
        *machine == follower && matches!(log_event, LogEvent::Transition(Transition::PreCampaign { .. }))
    });
    assert_eq!((elections(&cluster), campaigns.count()), (before, 0));
}

fn started(settings: impl Fn(usize) -> ReplicaSettings) -> Cluster {
    Cluster::ready_with((1..=3).map(settings).collect(), 6)
}

fn is_snapshot_read(event: &Input) -> bool {
    matches!(event, Input::SnapshotOpened { .. } | Input::PartRead { .. })
}

/// Checks that leadership leaves this node once, and that writes succeed again.
fn assert_relieved(cluster: &mut Cluster, stuck: usize) {
    let before = elections(cluster);
    cluster.run_until("another node leads", |cluster| {
        cluster.leader().is_some_and(|leader| leader != stuck)
    });
    let leader = cluster.leader().unwrap();
    write_many(cluster, &[leader], 30);
    cluster.run_for(Duration::from_secs(20));
    assert_eq!((cluster.leader(), elections(cluster)), (Some(leader), before + 1));
}

#[test]
fn leader_whose_flush_hangs_hands_over_when_writes_need_it() {
    let is_seal = |event: &Input| matches!(event, Input::Sealed { .. });
    for results in [is_flush, is_seal] {
        let mut cluster = started(tiny);
        let stuck = cluster.leader().unwrap();
        cluster.slow_down(stuck, results, FOR_GOOD);
        load(&mut cluster, stuck, 4);
        assert_relieved(&mut cluster, stuck);
        let status = cluster.node(stuck).status(cluster.now);
        let reason = status.not_ready_because.unwrap();
        assert!(
            !status.ready && reason.contains("the flush of its memtable"),
            "{reason}"
        );
    }
}

#[test]
fn leader_keeps_leading_while_no_write_needs_its_slow_flush() {
    let mut cluster = started(|number| {
        let mut settings = config(number, &[1, 2, 3]);
        settings.retention.freeze_log_bytes = 100;
        settings
    });
    let (leader, before) = (cluster.leader().unwrap(), elections(&cluster));
    cluster.slow_down(leader, is_flush, FOR_GOOD);
    load(&mut cluster, leader, 30);
    assert!(cluster.call(leader, put("k", "v")).outcome.is_ok());
    assert_eq!(elections(&cluster), before);
}

#[test]
fn leader_whose_lookup_hangs_hands_over() {
    let mut cluster = started(tiny);
    let stuck = cluster.leader().unwrap();
    write_many(&mut cluster, &[stuck], 30);
    cluster.slow_down(stuck, |event| matches!(event, Input::LookedUp { .. }), FOR_GOOD);
    cluster.ask(stuck, put_if("never written", "v", Condition::Absent));
    assert_relieved(&mut cluster, stuck);
}

#[test]
fn leader_whose_listing_hangs_hands_over() {
    let mut cluster = started(tiny);
    let stuck = cluster.leader().unwrap();
    write_many(&mut cluster, &[stuck], 30);
    cluster.slow_down(stuck, |event| matches!(event, Input::PageRead { .. }), FOR_GOOD);
    cluster.ask(stuck, Request::Range(RangeRequest::new(KeySpan::all())));
    assert_relieved(&mut cluster, stuck);
    let reason = cluster.node(stuck).status(cluster.now).not_ready_because;
    assert!(reason.unwrap().contains("the scan of a range"));
}

/// Lets a follower miss 100 writes. Returns it, before its start.
fn lagging(cluster: &mut Cluster) -> usize {
    let (leader, lagging) = (cluster.leader().unwrap(), cluster.follower());
    cluster.kill(lagging);
    write_many(cluster, &[leader], 100);
    cluster.run_for(Duration::from_secs(1));
    lagging
}

/// Two clusters, each with its leader and a stopped follower. The leader's reads for that follower will hang: those of
/// the log in one cluster, and those of a snapshot in the other.
fn with_hanging_reads() -> [(Cluster, usize, usize); 2] {
    let short_tail: fn(usize) -> ReplicaSettings = |number| {
        let mut settings = config(number, &[1, 2, 3]);
        settings.raft.tail_bytes = 100;
        settings
    };
    let is_log_read: fn(&Input) -> bool = |event| matches!(event, Input::Fetched { .. });
    [(short_tail, is_log_read), (tiny, is_snapshot_read)].map(|(settings, results)| {
        let mut cluster = started(settings);
        let (stuck, lagging) = (cluster.leader().unwrap(), lagging(&mut cluster));
        cluster.slow_down(stuck, results, FOR_GOOD);
        (cluster, stuck, lagging)
    })
}

#[test]
fn leader_that_cannot_read_for_a_lagging_follower_hands_over() {
    for (mut cluster, stuck, lagging) in with_hanging_reads() {
        cluster.start(lagging);
        assert_relieved(&mut cluster, stuck);
        assert!(hashes_agree(&cluster));
    }
}

#[test]
fn r145_a_leader_whose_whole_disk_hangs_hands_over_although_a_follower_lags() {
    for (mut cluster, stuck, lagging) in with_hanging_reads() {
        cluster.stall_disk(stuck);
        cluster.ask(stuck, put("k", "v"));
        cluster.start(lagging);
        assert_relieved(&mut cluster, stuck);
    }
}

#[test]
fn r145_a_lagging_follower_that_has_stopped_again_does_not_count() {
    for (mut cluster, stuck, lagging) in with_hanging_reads() {
        cluster.stall_disk(stuck);
        cluster.ask(stuck, put("k", "v"));
        cluster.start(lagging);
        cluster.run_for(Duration::from_secs(4));
        cluster.kill(lagging);
        cluster.run_for(Duration::from_secs(20));
        assert_eq!(cluster.leader(), Some(stuck));
    }
}

#[test]
fn r66_a_leader_that_cannot_read_lets_an_outgoing_voter_complete_the_change() {
    for (mut cluster, stuck, lagging) in with_hanging_reads() {
        let leaving = 3 - stuck - lagging;
        cluster.start(lagging);
        cluster.run_for(Duration::from_secs(1));
        cluster.ask(stuck, removed_by_force(leaving + 1));
        cluster.run_until("two voters remain", |cluster| {
            let configuration = cluster.node(lagging).raft().unwrap().committed_configuration();
            configuration.voters.len() == 2 && configuration.outgoing.is_none()
        });
        cluster.run_for(Duration::from_secs(1));
        write_many(&mut cluster, &[lagging], 30);
    }
}

#[test]
fn leadership_stays_where_all_flushes_hang_or_are_slow() {
    for takes in [FOR_GOOD, Duration::from_secs(12)] {
        let mut cluster = started(tiny);
        let (leader, before) = (cluster.leader().unwrap(), elections(&cluster));
        (0..3).for_each(|machine| cluster.slow_down(machine, is_flush, takes));
        load(&mut cluster, leader, 5);
        for _ in 0..20 {
            cluster.ask(leader, put(&format!("at{}", cluster.now.0), "value"));
            cluster.run_for(Duration::from_secs(2));
        }
        assert_eq!(elections(&cluster), before);
    }
}

#[test]
fn snapshot_that_is_slow_at_every_leader_still_arrives() {
    let mut quick = started(tiny);
    let receiver = lagging(&mut quick);
    quick.start(receiver);
    quick.run_until("it arrives", |cluster| installs(cluster, receiver) > 0);
    let read = Duration::from_secs(6);

    let mut cluster = started(tiny);
    let (lagging, before) = (lagging(&mut cluster), elections(&cluster));
    (0..3).for_each(|machine| cluster.slow_down(machine, is_snapshot_read, read));
    cluster.start(lagging);
    let started = cluster.now;
    while installs(&cluster, lagging) == 0 {
        // Only the reads take time, apart from the openings and the transfer, and the snapshot is sent only once.
        assert!(cluster.now.since(started) < read * (u32::try_from(cluster.parts).unwrap() + 6));
        assert!(cluster.parts < quick.parts * 3 / 2, "{} parts", quick.parts);
        cluster.run_for(Duration::from_secs(10));
    }
    assert!(
        cluster.now.since(started) > Duration::from_secs(60),
        "longer than a node remembers"
    );
    assert_eq!(elections(&cluster), before + 1, "the other voter has tried once");
}

#[test]
fn stuck_leader_passes_over_a_stuck_voter() {
    for distance in [1, 2] {
        let mut cluster = started(tiny);
        let stuck = cluster.leader().unwrap();
        let unfit = (stuck + distance) % 3;
        cluster.slow_down(unfit, is_flush, FOR_GOOD);
        cluster.slow_down(stuck, is_flush, FOR_GOOD);
        load(&mut cluster, stuck, 4);
        assert_relieved(&mut cluster, stuck);
        assert_ne!(cluster.leader(), Some(unfit));
    }
}

#[test]
fn leader_without_room_does_not_hand_over_to_a_stuck_voter() {
    let mut cluster = started(tiny);
    let leader = cluster.leader().unwrap();
    for follower in [(leader + 1) % 3, (leader + 2) % 3] {
        cluster.measure(follower, PLENTY);
        cluster.slow_down(follower, is_flush, FOR_GOOD);
    }
    load(&mut cluster, leader, 10);
    cluster.measure(leader, cluster.settings(leader).retention.reserve_bytes - 1);
    let before = elections(&cluster);
    cluster.run_for(Duration::from_secs(30));
    assert_eq!(elections(&cluster), before);
}

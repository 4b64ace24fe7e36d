//! Members are added, removed, moved and replaced, and leadership is transferred.

use std::time::Duration;

use raftkv_protocol::{
    Address, Answer, Consistency, ErrorCode, KeySpan, Member, MemberCommand, MembershipMessage,
    MembershipStatus, MembershipStatusReply, PeerMessage, Promotion, Request, Response, Revision,
    WatchRequest, WatchStart,
};
use raftkv_raft::Transition;
use raftkv_replica::{LogEvent, ReplicaSettings};

use super::steps::{
    Cluster, Moves, add, add_held, address, code, config, found, get, is_ready, joiner, name, promote, put,
    refusal, remove, replace, three_and, tiny, transfer, voters, why_not_ready, write, write_many,
};

fn members(response: &Response) -> Vec<Member> {
    match &response.outcome {
        Ok(Answer::Members(members)) => members.clone(),
        other => panic!("expected the members, got {other:?}"),
    }
}

#[test]
fn node_that_joins_waits_until_it_is_added_and_becomes_a_voter_by_itself() {
    // The node sends one join request to each member: two of them have to relay it to the leader.
    for at in 1..=3 {
        let mut cluster = three_and(vec![joiner(4, at)], 200 + at as u64);
        write(&mut cluster, 0, "before");
        cluster.start(3);
        cluster.run_for(Duration::from_secs(1));
        assert!(!cluster.is_initialized(3));
        let why = why_not_ready(&cluster, 3);
        assert!(why.contains("kvctl member add node4"), "{why}");
        let added = cluster.call(0, add(name(4)));
        let is_there = |member: &Member| member.name == name(4) && member.address == address(4);
        assert!(members(&added).iter().any(is_there));
        cluster.run_until("it votes", |cluster| voters(cluster).len() == 4);
        cluster.run_until("it is ready", Cluster::all_ready);
        let read = cluster.call(3, get("before", Consistency::Linearizable));
        assert!(found(&read).is_some());
    }
}

#[test]
fn node_is_admitted_at_the_address_that_the_operator_names() {
    // The node waits for a peer that never starts.
    let mut cluster = three_and(vec![config(4, &[4, 9])], 204);
    cluster.start(3);
    cluster.run_for(Duration::from_secs(1));
    let added = cluster.call(
        1,
        Request::Member(MemberCommand::Add {
            name: name(4),
            address: Some(address(4)),
            promotion: Promotion::CaughtUp,
        }),
    );
    assert_eq!(members(&added).len(), 4);
    cluster.run_until("all are ready", Cluster::all_ready);
}

#[test]
fn learner_that_is_held_votes_only_when_it_is_promoted() {
    let mut cluster = three_and(vec![joiner(4, 1)], 205);
    cluster.start(3);
    let added = cluster.call(2, add_held(name(4)));
    assert_eq!(code(&added), None);
    cluster.run_until("it is ready", Cluster::all_ready);
    cluster.run_for(Duration::from_secs(3));
    assert_eq!(voters(&cluster), ["node1", "node2", "node3"]);
    assert_eq!(code(&cluster.call(3, promote(name(4)))), None);
    assert_eq!(voters(&cluster).len(), 4);
    let again = cluster.call(3, promote(name(4)));
    assert!(refusal(&again).contains("already a voter"));
}

#[test]
fn learner_is_ready_only_while_it_hears_a_leader() {
    let mut cluster = three_and(vec![joiner(4, 1)], 205);
    cluster.start(3);
    assert_eq!(code(&cluster.call(2, add_held(name(4)))), None);
    cluster.run_until("it is ready", Cluster::all_ready);
    cluster.isolate(3);
    cluster.run_for(cluster.settings(3).raft.election_timeout * 3);
    let status = cluster.node(3).status(cluster.now);
    assert_eq!((status.ready, status.leader), (false, None));
    assert!(
        status
            .not_ready_because
            .unwrap()
            .starts_with("no leader is known")
    );
    let node = cluster.node(3);
    assert_eq!(
        (node.leader_term(cluster.now), node.local_watch_start()),
        (None, None)
    );
    cluster.run_for(Duration::from_secs(6));
    let watch = WatchRequest {
        start: WatchStart::Revision(Revision(1)),
        ..WatchRequest::new(KeySpan::all())
    };
    assert_eq!(
        code(&cluster.call(3, Request::Watch(watch))),
        Some(ErrorCode::NoLeader)
    );
    cluster.rejoin(3);
    cluster.run_until("it is ready again", Cluster::all_ready);
}

#[test]
fn what_can_not_be_done_is_refused_with_the_reason() {
    let mut cluster = three_and(Vec::new(), 206);
    let nobody = cluster.call(0, add(name(4)));
    assert!(refusal(&nobody).contains("`--id node4 --join"), "{nobody:?}");
    let known = cluster.call(1, add(name(2)));
    assert!(refusal(&known).contains("kvctl member replace node2"));
    let unknown = cluster.call(2, remove(name(7)));
    assert!(refusal(&unknown).contains("node1, node2, node3"));
    let alive = cluster.call(0, replace(name(2)));
    assert!(refusal(&alive).contains("still running, and no new node named node2"));
    assert!(!refusal(&alive).contains("--force"));
    assert_eq!(voters(&cluster).len(), 3);
}

#[test]
fn last_voter_is_never_removed() {
    let mut cluster = Cluster::new(vec![config(1, &[])], 207);
    cluster.start(0);
    cluster.run_until("it is ready", Cluster::all_ready);
    let refused = cluster.call(0, remove(name(1)));
    assert!(refusal(&refused).contains("only voter"));
}

#[test]
fn r64_removal_that_would_leave_no_live_majority_is_refused() {
    let mut cluster = three_and(Vec::new(), 208);
    let leader = cluster.leader().unwrap();
    let dead = cluster.follower();
    cluster.kill(dead);
    cluster.run_for(Duration::from_secs(1));
    let alive = cluster.follower();
    let refused = cluster.call(leader, remove(name(alive + 1)));
    let message = refusal(&refused).to_owned();
    assert!(
        message.contains("2 voters, of which 1") && message.contains("--force"),
        "{message}"
    );
    assert_eq!(code(&cluster.call(leader, remove(name(dead + 1)))), None);
    assert_eq!(voters(&cluster).len(), 2);
    write(&mut cluster, alive, "after");
}

#[test]
fn r63_removed_node_stays_up_says_why_and_disturbs_nobody() {
    let mut cluster = three_and(Vec::new(), 209);
    let leader = cluster.leader().unwrap();
    let gone = cluster.follower();
    assert_eq!(code(&cluster.call(gone, remove(name(gone + 1)))), None);
    cluster.run_for(Duration::from_secs(10));
    let why = why_not_ready(&cluster, gone);
    assert!(why.contains("removed"), "{why}");
    assert_eq!(cluster.leader(), Some(leader));
    assert_eq!(
        code(&cluster.call(gone, put("k", "v"))),
        Some(ErrorCode::NotServing)
    );
    write(&mut cluster, leader, "after");
    // A restart changes nothing: its votes are not counted.
    cluster.kill(gone);
    cluster.start(gone);
    cluster.run_for(Duration::from_secs(5));
    assert!(why_not_ready(&cluster, gone).contains("removed"));
    assert_eq!(voters(&cluster).len(), 2);
}

#[test]
fn removed_node_comes_back_only_with_a_new_identity() {
    let mut cluster = three_and(Vec::new(), 210);
    let gone = cluster.follower();
    assert_eq!(code(&cluster.call(gone, remove(name(gone + 1)))), None);
    // The log is lost, and the identity is the removed one.
    let at = (gone + 1) % 3;
    let mut settings = joiner(gone + 1, at + 1);
    settings.introduction.identity = cluster.settings(gone).introduction.identity;
    cluster.lose_log(gone);
    cluster.reconfigure(gone, settings);
    cluster.start(gone);
    cluster.run_for(Duration::from_secs(2));
    assert!(why_not_ready(&cluster, gone).contains("was removed"));
    assert!(refusal(&cluster.call(at, add(name(gone + 1)))).contains("asked to join"));
    cluster.wipe(gone);
    cluster.start(gone);
    assert_eq!(code(&cluster.call(at, add(name(gone + 1)))), None);
    cluster.run_until("it votes again", |cluster| {
        cluster.all_ready() && voters(cluster).len() == 3
    });
}

#[test]
fn r63_who_knocked_before_it_was_let_in_and_removed_is_not_let_in_again() {
    let mut cluster = three_and(vec![joiner(4, 1)], 231);
    cluster.start(3);
    assert_eq!(code(&cluster.call(0, add(name(4)))), None);
    let identity = cluster.settings(3).introduction.identity;
    assert_eq!(code(&cluster.call(0, remove(name(4)))), None);
    // Its last join request is still valid.
    assert!(refusal(&cluster.call(0, add(name(4)))).contains("asked to join"));
    cluster.run_for(Duration::from_secs(1));
    let members = cluster.node(0).status(cluster.now).members;
    assert!(members.iter().all(|member| member.identity != identity));
}

#[test]
fn member_is_not_replaced_by_itself() {
    let mut cluster = three_and(vec![joiner(4, 1)], 232);
    cluster.start(3);
    assert_eq!(code(&cluster.call(0, add(name(4)))), None);
    // The last join request of its former identity is still valid.
    let why = cluster.call(0, replace(name(4)));
    assert!(!refusal(&why).is_empty());
    cluster.run_until("it votes", |cluster| voters(cluster).len() == 4);
    cluster.run_until("it is ready", Cluster::all_ready);
}

#[test]
fn node_that_joins_answers_a_leader_that_its_log_does_not_name_yet() {
    let mut configs: Vec<ReplicaSettings> = (1..=3).map(tiny).collect();
    configs.extend([4, 5].map(|number| ReplicaSettings {
        join: vec![address(1)],
        ..tiny(number)
    }));
    let mut cluster = Cluster::new(configs, 233);
    (0..4).for_each(|machine| cluster.start(machine));
    cluster.run_until("three are ready", |cluster| {
        (0..3).all(|machine| is_ready(cluster, machine))
    });
    assert_eq!(code(&cluster.call(0, add(name(4)))), None);
    cluster.run_until("it votes", |cluster| voters(cluster).len() == 4);
    assert_eq!(code(&cluster.call(0, transfer(Some(name(4))))), None);
    write_many(&mut cluster, &[0, 1, 2], 100);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.leader(), Some(3));
    cluster.start(4);
    assert_eq!(code(&cluster.call(0, add(name(5)))), None);
    // Its log holds only the bootstrap entry, which does not list node4.
    cluster.run_until("it has the snapshot and votes", |cluster| {
        is_ready(cluster, 4) && voters(cluster).len() == 5
    });
    let is_install = |(machine, log_event): &&(usize, LogEvent)| {
        *machine == 4 && matches!(log_event, LogEvent::SnapshotInstalled { .. })
    };
    assert!(cluster.log_events.iter().any(|log_event| is_install(&log_event)));
}

#[test]
fn leader_that_is_removed_hands_over_first() {
    for asked in 0..3 {
        let mut cluster = three_and(Vec::new(), 211 + asked as u64);
        let leader = cluster.leader().unwrap();
        let before = cluster.now;
        assert_eq!(code(&cluster.call(asked, remove(name(leader + 1)))), None);
        assert!(
            cluster.now.since(before) < Duration::from_millis(300),
            "no election time-out passed"
        );
        assert_ne!(cluster.leader(), Some(leader));
        assert_eq!(voters(&cluster).len(), 2);
        cluster.run_for(Duration::from_millis(10));
        assert!(
            why_not_ready(&cluster, leader).contains("removed"),
            "it is notified at once"
        );
    }
}

/// Gives one machine a round trip of 80 ms to the others, which stay close together.
fn move_away(cluster: &mut Cluster, distant: usize) {
    let is_far = |from, to| from == distant || to == distant;
    cluster.set_delays(|from, to| Duration::from_millis(if is_far(from, to) { 40 } else { 1 }));
    cluster.run_for(Duration::from_secs(1));
}

/// The successor commits its first entry with the old leader, before the distant voter has answered it.
#[test]
fn r64_a_leader_is_removed_although_its_successor_has_not_heard_a_distant_voter_yet() {
    for offset in 1..=2 {
        let mut cluster = three_and(Vec::new(), 214);
        let leader = cluster.leader().unwrap();
        move_away(&mut cluster, (leader + offset) % 3);
        let removed = cluster.call(leader, remove(name(leader + 1)));
        assert_eq!(code(&removed), None, "{:?}", removed.outcome);
        assert_eq!(voters(&cluster).len(), 2);
    }
}

/// The request is older than the wait for the voters when its node becomes the leader.
#[test]
fn r64_a_removal_that_has_waited_for_an_election_also_waits_for_a_distant_voter() {
    for seed in 0..8 {
        let mut cluster = three_and(Vec::new(), 215 + seed);
        move_away(&mut cluster, 2);
        cluster.set_apart(&[[0, 1], [0, 2], [1, 2]]);
        cluster.run_for(Duration::from_secs(2));
        let removal = cluster.ask_patiently(0, remove(name(2)), Duration::from_secs(10));
        cluster.run_for(Duration::from_secs(1));
        cluster.set_apart(&[]);
        let removed = cluster.wait(removal);
        assert_eq!(code(&removed), None, "{:?}", removed.outcome);
        assert_eq!(members(&removed).len(), 2);
    }
}

#[test]
fn lost_disk_is_replaced_under_the_same_name_and_address() {
    for seed in 0..5 {
        let mut cluster = three_and(Vec::new(), 220 + seed);
        write(&mut cluster, 0, "before");
        let lost = cluster.follower();
        let old = cluster.settings(lost).introduction.identity;
        cluster.wipe(lost);
        // The flags are unchanged.
        cluster.start_with(lost, |start| start.settings.may_repair = false);
        // In some runs before the leader misses the old node.
        cluster.run_for(Duration::from_millis(250 * seed));
        let why = why_not_ready(&cluster, lost);
        let command = format!("kvctl member replace node{}", lost + 1);
        assert!(seed == 0 || why.contains(&command), "{why}");
        let other = (lost + 1) % 3;
        assert_eq!(code(&cluster.call(other, replace(name(lost + 1)))), None);
        cluster.run_until("it took the old one's place", |cluster| {
            let members = cluster.node(other).status(cluster.now).members;
            is_ready(cluster, lost) && members.len() == 3 && members.iter().all(|member| member.voter)
        });
        let status = cluster.node(other).status(cluster.now);
        assert_eq!(status.members.len(), 3, "the old identity is gone");
        assert!(status.members.iter().all(|member| member.identity != old));
        let read = cluster.call(lost, get("before", Consistency::Linearizable));
        assert!(found(&read).is_some());
    }
}

#[test]
fn replaced_learner_stays_a_learner() {
    let mut cluster = three_and(vec![joiner(4, 1)], 225);
    cluster.start(3);
    assert_eq!(code(&cluster.call(0, add_held(name(4)))), None);
    cluster.run_until("it is ready", Cluster::all_ready);
    cluster.wipe(3);
    cluster.start_with(3, |start| start.settings.may_repair = false);
    assert_eq!(code(&cluster.call(0, replace(name(4)))), None);
    cluster.run_for(Duration::from_secs(10));
    assert!(cluster.all_ready());
    assert_eq!(voters(&cluster), ["node1", "node2", "node3"]);
    assert_eq!(cluster.node(0).status(cluster.now).members.len(), 4);
}

#[test]
fn leadership_goes_to_who_is_named_and_soon() {
    let mut cluster = three_and(vec![joiner(4, 1)], 230);
    let leader = cluster.leader().unwrap();
    let target = cluster.follower();
    let before = cluster.now;
    assert_eq!(
        code(&cluster.call(leader, transfer(Some(name(target + 1))))),
        None
    );
    cluster.run_until("the target leads", |cluster| cluster.leader() == Some(target));
    assert!(cluster.now.since(before) < Duration::from_millis(100));
    assert_eq!(
        code(&cluster.call(leader, transfer(Some(name(target + 1))))),
        None,
        "it leads already"
    );
    assert_eq!(code(&cluster.call(leader, transfer(None))), None);
    assert_ne!(cluster.leader(), Some(target));
    cluster.start(3);
    assert_eq!(code(&cluster.call(0, add_held(name(4)))), None);
    let learner = cluster.call(0, transfer(Some(name(4))));
    assert!(refusal(&learner).contains("is not a voter"));
}

#[test]
fn transfer_to_a_node_that_is_down_is_given_up() {
    let mut cluster = three_and(Vec::new(), 231);
    let leader = cluster.leader().unwrap();
    let dead = cluster.follower();
    cluster.kill(dead);
    let refused = cluster.call(leader, transfer(Some(name(dead + 1))));
    assert!(refusal(&refused).contains("in time"));
    assert_eq!(cluster.leader(), Some(leader));
    write(&mut cluster, leader, "after");
}

#[test]
fn leader_that_stops_hands_over_and_what_waits_is_answered() {
    for seed in 0..5 {
        let mut cluster = three_and(Vec::new(), 240 + seed);
        let leader = cluster.leader().unwrap();
        let waiting = cluster.ask(leader, put("k", "v"));
        let before = cluster.now;
        cluster.shut_down(leader);
        assert!(cluster.node(leader).is_handing_over());
        cluster.run_until("another leads", |cluster| {
            cluster.leader().is_some_and(|now| now != leader)
        });
        assert!(cluster.now.since(before) < Duration::from_millis(100));
        assert_eq!(code(&cluster.wait(waiting)), None);
        assert!(!cluster.node(leader).is_handing_over() && cluster.node(leader).is_shut_down());
    }
}

#[test]
fn node_that_moved_is_found_at_its_new_address() {
    for seed in 0..5 {
        let mut cluster = three_and(Vec::new(), 250 + seed);
        // The leader moves too: then another one takes over in the meantime.
        let moved = seed as usize % 3;
        let mut settings = config(moved + 1, &[1, 2, 3]);
        settings.introduction.address = Address::from("127.0.0.1:7009");
        cluster.kill(moved);
        cluster.reconfigure(moved, settings);
        cluster.start(moved);
        cluster.run_until("the new address is stored", |cluster| {
            (0..3).all(|machine| {
                let members = cluster.node(machine).status(cluster.now).members;
                members
                    .iter()
                    .any(|member| &*member.address.0 == "127.0.0.1:7009")
            })
        });
        cluster.run_until("all are ready", Cluster::all_ready);
        write(&mut cluster, moved, "after");
    }
}

#[test]
fn two_nodes_that_exchanged_their_addresses_find_each_other() {
    let mut cluster = three_and(Vec::new(), 249);
    (0..3).for_each(|machine| cluster.kill(machine));
    for (machine, other) in [(0, 1), (1, 0)] {
        let mut settings = cluster.settings(machine).clone();
        settings.introduction.address = address(other + 1);
        cluster.reconfigure(machine, settings);
    }
    (0..2).for_each(|machine| cluster.start(machine));
    cluster.run_until("both are ready", |cluster| {
        is_ready(cluster, 0) && is_ready(cluster, 1)
    });
    write(&mut cluster, 0, "after");
    cluster.start(2);
    cluster.run_until("all are ready", Cluster::all_ready);
}

/// Neither of the two knows where the other is, and only the leader can record a move.
#[test]
fn a_moved_node_finds_a_leader_that_has_moved_in_its_absence() {
    // The leader takes a new address, or that of the absent node.
    for addresses in [[8, 9], [2, 1]] {
        let mut cluster = three_and(Vec::new(), 248);
        for (machine, number) in addresses.into_iter().enumerate() {
            let mut settings = cluster.settings(machine).clone();
            settings.introduction.address = address(number);
            cluster.kill(machine);
            cluster.reconfigure(machine, settings);
        }
        cluster.start(0);
        cluster.run_until("the first is ready", |cluster| is_ready(cluster, 0));
        write(&mut cluster, 0, "before");
        cluster.call(0, transfer(Some(name(1))));
        cluster.run_until("it leads", |cluster| cluster.leader() == Some(0));
        cluster.run_for(Duration::from_secs(1));
        // The second node calls its own former address only until a member has welcomed it.
        cluster.set_apart(&[[0, 1]]);
        cluster.start(1);
        cluster.run_for(Duration::from_secs(10));
        cluster.set_apart(&[]);
        cluster.run_until("all are ready", Cluster::all_ready);
        write(&mut cluster, 1, "after");
    }
}

/// The first log entries that a joining node receives are old, and list the former addresses of the others.
#[test]
fn who_learns_late_that_a_member_moved_takes_it_for_no_copy() {
    for seed in 0..6 {
        let mut cluster = three_and(vec![joiner(4, 1)], 254 + seed);
        let moved = cluster.leader().expect("a leader");
        let mut settings = cluster.settings(moved).clone();
        settings.introduction.address = address(9);
        cluster.kill(moved);
        let late = (moved + 1) % 3;
        if seed % 2 == 0 {
            cluster.kill(late);
        }
        // The connections end before the machine has its new address.
        cluster.run_for(Duration::from_millis(1));
        cluster.reconfigure(moved, settings);
        cluster.start(moved);
        cluster.run_for(Duration::from_secs(3));
        if seed % 2 == 0 {
            cluster.start(late);
        }
        cluster.run_until("all are ready", |cluster| {
            (0..3).all(|machine| is_ready(cluster, machine))
        });
        let reported = name(moved + 1);
        let leads = Request::Member(MemberCommand::TransferLeader { to: Some(reported) });
        assert_eq!(code(&cluster.call(late, leads)), None);
        cluster.reconfigure(3, joiner(4, late + 1));
        cluster.start(3);
        assert_eq!(code(&cluster.call(late, add(name(4)))), None);
        for number in 0..10 {
            write(&mut cluster, late, &format!("k{number}"));
            cluster.run_for(Duration::from_secs(1));
        }
        let is_aside = |(_, log_event): &&(usize, LogEvent)| matches!(log_event, LogEvent::SetAside { .. });
        let aside: Vec<_> = cluster.log_events.iter().filter(is_aside).collect();
        assert!(aside.is_empty(), "seed {seed}: {aside:?}");
        assert_eq!(cluster.leader(), Some(moved));
        assert_eq!(voters(&cluster).len(), 4);
    }
}

#[test]
fn nodes_that_all_stop_hand_leadership_on_once_at_most() {
    let mut cluster = three_and(Vec::new(), 265);
    let elected = |cluster: &Cluster| {
        let log_events = cluster.log_events.iter();
        let is_elected = |(_, log_event): &&(usize, LogEvent)| {
            matches!(log_event, LogEvent::Transition(Transition::Elected { .. }))
        };
        log_events.filter(is_elected).count()
    };
    let before = elected(&cluster);
    (0..3).for_each(|machine| cluster.shut_down(machine));
    cluster.run_for(Duration::from_millis(250));
    assert!(elected(&cluster) <= before + 1);
}

#[test]
fn single_node_may_move_too() {
    let mut cluster = Cluster::new(vec![config(1, &[])], 256);
    cluster.start(0);
    cluster.run_until("it is ready", Cluster::all_ready);
    cluster.kill(0);
    let mut settings = config(1, &[]);
    settings.introduction.address = Address::from("127.0.0.1:7009");
    cluster.reconfigure(0, settings);
    cluster.start(0);
    cluster.run_until("the new address is stored", |cluster| {
        let members = cluster.node(0).status(cluster.now).members;
        members
            .iter()
            .any(|member| &*member.address.0 == "127.0.0.1:7009")
    });
    write(&mut cluster, 0, "after");
}

#[test]
fn node_formed_alone_grows_by_the_peers_of_its_flags() {
    for seed in 0..5 {
        let mut cluster = Cluster::new(
            vec![config(1, &[]), config(2, &[1, 2, 3]), config(3, &[1, 2, 3])],
            260 + seed,
        );
        cluster.start(0);
        cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
        write(&mut cluster, 0, "alone");
        cluster.kill(0);
        cluster.reconfigure(0, config(1, &[1, 2, 3]));
        (0..3).for_each(|machine| cluster.start(machine));
        cluster.run_until("three vote", |cluster| voters(cluster).len() == 3);
        cluster.run_until("all are ready", Cluster::all_ready);
        let read = cluster.call(2, get("alone", Consistency::Linearizable));
        assert!(found(&read).is_some());
        let alarms = cluster.log_events.iter().filter(|(_, log_event)| {
            matches!(
                log_event,
                LogEvent::NotAMember { .. } | LogEvent::FlagsIgnored { .. }
            )
        });
        assert_eq!(
            alarms.count(),
            0,
            "no alarm for something that happens automatically"
        );
    }
}

#[test]
fn peer_that_does_not_name_a_grown_node_back_is_not_let_in() {
    let mut cluster = Cluster::new(vec![config(1, &[]), config(2, &[2, 3])], 266);
    cluster.start(0);
    cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
    cluster.kill(0);
    cluster.reconfigure(0, config(1, &[1, 2]));
    (0..2).for_each(|machine| cluster.start(machine));
    cluster.run_for(Duration::from_secs(15));
    assert!(!cluster.is_initialized(1));
}

#[test]
fn copy_of_a_data_directory_is_refused_while_the_original_lives() {
    let mut elsewhere = config(3, &[1, 2, 3]);
    elsewhere.introduction.address = address(9);
    let mut cluster = three_and(vec![elsewhere], 270);
    cluster.run_for(Duration::from_secs(3));
    cluster.copy_directory(2, 3);
    cluster.start(3);
    cluster.run_for(Duration::from_secs(8));
    let why = why_not_ready(&cluster, 3);
    assert!(why.contains("127.0.0.1:7003") && why.contains("copy"), "{why}");
    assert!((0..3).all(|machine| is_ready(&cluster, machine)));
    assert_eq!(
        code(&cluster.call(3, get("k", Consistency::Stale))),
        Some(ErrorCode::NotServing)
    );
    let said = cluster
        .log_events
        .iter()
        .filter(|(machine, log_event)| *machine == 3 && matches!(log_event, LogEvent::SetAside { .. }));
    assert_eq!(said.count(), 1);
    // The original is silent, and then the copy restarts too.
    cluster.kill(2);
    for _ in 0..2 {
        cluster.run_for(Duration::from_secs(15));
        assert!(why_not_ready(&cluster, 3).contains("copy"));
        cluster.kill(3);
        cluster.start(3);
    }
    cluster.start(2);
    for machine in [0, 1, 2] {
        cluster.run_for(Duration::from_secs(6));
        cluster.kill(machine);
        cluster.run_for(Duration::from_secs(6));
        cluster.start(machine);
    }
    cluster.run_for(Duration::from_secs(10));
    assert!(why_not_ready(&cluster, 3).contains("copy"));
    assert!((0..3).all(|machine| is_ready(&cluster, machine)));
}

#[test]
fn late_announcements_make_no_copy_of_a_moved_node() {
    let mut cluster = three_and(Vec::new(), 273);
    cluster.run_for(Duration::from_secs(3));
    let former = cluster.announcement(2).clone();
    let mut settings = cluster.settings(2).clone();
    settings.introduction.address = address(9);
    cluster.kill(2);
    cluster.reconfigure(2, settings);
    cluster.start(2);
    for _ in 0..4 {
        let late = PeerMessage::Membership(MembershipMessage::Announce(former.clone()));
        (0..3).for_each(|machine| cluster.inject(machine, late.clone()));
        cluster.run_for(Duration::from_secs(2));
    }
    cluster.run_until("all are ready", Cluster::all_ready);
    assert_eq!(cluster.node(0).warnings(cluster.now), []);
}

#[test]
fn the_only_voter_goes_on_when_nobody_speaks_of_a_rival_any_more() {
    let mut cluster = Cluster::new(vec![config(1, &[]), joiner(2, 1)], 271);
    (0..2).for_each(|machine| cluster.start(machine));
    cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
    assert_eq!(code(&cluster.call(0, add_held(name(2)))), None);
    cluster.run_for(Duration::from_secs(1));
    cluster.kill(1);
    let verdict = MembershipStatusReply {
        to: cluster.node(0).identity(),
        incarnation: cluster.announcement(0).incarnation,
        cluster: cluster.announcement(0).cluster,
        membership_status: MembershipStatus::Duplicate { address: address(9) },
    };
    let message = PeerMessage::Membership(MembershipMessage::MembershipStatus(verdict));
    cluster.inject(0, message);
    cluster.run_for(Duration::from_secs(3));
    assert!(why_not_ready(&cluster, 0).contains("127.0.0.1:7009"));
    cluster.run_until("it goes on", |cluster| is_ready(cluster, 0));
    assert!(cluster.call(0, put("k", "v")).outcome.is_ok());
}

/// A removal takes two entries: the joint configuration, and the one that ends it. The leader sends an entry while it still
/// writes it, so after a crash a learner can have the second one, and the leader only the first.
#[test]
fn r58_a_leaving_voter_votes_until_the_end_of_the_joint_configuration_is_committed() {
    let configs = vec![config(1, &[1, 2]), config(2, &[1, 2]), joiner(3, 1)];
    let mut cluster = Cluster::new(configs, 273);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("the voters are ready", |cluster| is_ready(cluster, 0));
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(code(&cluster.call(0, add_held(name(3)))), None);
    cluster.run_until("the learner is ready", Cluster::all_ready);
    let leader = cluster.leader().unwrap();
    let (leaving, learner) = (1 - leader, 2);
    let has_one_voter = |cluster: &Cluster, machine: usize| {
        let configuration = cluster.node(machine).raft().unwrap().configuration();
        configuration.voters.len() == 1 && configuration.outgoing.is_none()
    };

    cluster.ask(leader, remove(name(leaving + 1)));
    cluster.run_until("the leader appends the second entry", |cluster| {
        has_one_voter(cluster, leader)
    });
    cluster.stall_disk(leader);
    cluster.run_until("the learner has it", |cluster| has_one_voter(cluster, learner));
    cluster.kill(leader);
    cluster.resume_disk(leader);
    cluster.run_for(Duration::from_secs(5));
    cluster.start(leader);
    assert!(!has_one_voter(&cluster, leader), "the entry has survived");

    cluster.run_until("the removal completes", |cluster| voters(cluster).len() == 1);
    cluster.run_until("the node is notified", |cluster| {
        cluster.node(leaving).is_removed()
    });
    write(&mut cluster, learner, "after");
}

#[test]
fn late_replies_do_not_undo_a_removal() {
    let mut cluster = three_and(Vec::new(), 272);
    let removed = cluster.follower();
    let leader = cluster.leader().unwrap();
    assert_eq!(code(&cluster.call(leader, remove(name(removed + 1)))), None);
    cluster.run_until("it is notified", |cluster| cluster.node(removed).is_removed());
    cluster.isolate(removed);
    let duplicate = MembershipStatus::Duplicate { address: address(9) };
    for membership_status in [duplicate, MembershipStatus::Welcome] {
        let reply = MembershipStatusReply {
            to: cluster.node(removed).identity(),
            incarnation: cluster.announcement(removed).incarnation,
            cluster: cluster.announcement(removed).cluster,
            membership_status,
        };
        let message = PeerMessage::Membership(MembershipMessage::MembershipStatus(reply));
        cluster.inject(removed, message);
        cluster.run_for(Duration::from_secs(6));
    }
    assert!(!cluster.node(removed).mode().votes);
    assert!(cluster.node(removed).is_removed());
}

#[test]
fn one_becomes_three_and_five_and_three_others_under_writes() {
    let mut configs = vec![config(1, &[])];
    configs.extend((2..=7).map(|number| joiner(number, if number <= 3 { 1 } else { 2 })));
    let mut cluster = Cluster::new(configs, 280);
    cluster.set_loss(0.02);
    cluster.start(0);
    cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
    let mut written = Vec::new();
    let mut write_some = |cluster: &mut Cluster, machine: usize| {
        for _ in 0..10 {
            let key = format!("k{}", written.len());
            if cluster.call(machine, put(&key, "v")).outcome.is_ok() {
                written.push(key);
            }
        }
        written.len()
    };
    for number in 2..=5 {
        cluster.start(number - 1);
        assert_eq!(code(&cluster.call(0, add(name(number)))), None);
        write_some(&mut cluster, number - 2);
        cluster.run_until("it votes", |cluster| voters(cluster).len() == number);
    }
    for number in [1, 2] {
        assert_eq!(code(&cluster.call(3, remove(name(number)))), None);
        write_some(&mut cluster, 4);
    }
    assert_eq!(voters(&cluster), ["node3", "node4", "node5"]);
    cluster.set_loss(0.0);
    let count = write_some(&mut cluster, 2);
    assert!(count > 30);
    for machine in 2..5 {
        for key in (0..count).map(|n| format!("k{n}")) {
            let read = cluster.call(machine, get(&key, Consistency::Linearizable));
            assert!(found(&read).is_some(), "{key} at machine {machine}");
        }
    }
}

//! Writes on every node, across the failure of leaders, and the answers to clients.

use std::time::Duration;

use raftkv_protocol::{
    Answer, ClusterId, Command, Consistency, ErrorCode, KeySpan, Keys, Op, Request, Revision, Shape, Txn,
    WatchRequest, WatchStart,
};
use raftkv_raft::Transition;
use raftkv_replica::{ForwardOutcome, Hop, Input, LogEvent};

use super::steps::{Cluster, Moves, code, delete, found, from, get, put, write_request};

#[test]
fn every_node_takes_writes_and_reads() {
    let mut cluster = Cluster::ready(1);
    for machine in 0..3 {
        let key = format!("key{machine}");
        let answer = cluster.call(machine, put(&key, "value"));
        let revision = Revision(2 + machine as u64);
        assert_eq!(answer.outcome, Ok(Answer::Put { revision }));
        assert!(
            answer.header.revision >= revision,
            "a header is never older than the write it answers"
        );
        assert_eq!(
            answer.header.node,
            cluster.node(machine).identity(),
            "the node that was asked answers"
        );
        for reader in 0..3 {
            let read = cluster.call(reader, get(&key, Consistency::Linearizable));
            assert_eq!(found(&read).unwrap().mod_revision, revision);
        }
    }
    for machine in 0..3 {
        let gone = cluster.call(machine, delete(&format!("key{machine}")));
        assert_eq!(
            gone.outcome,
            Ok(Answer::Deleted {
                existed: true,
                revision: Revision(5 + machine as u64)
            })
        );
        let again = cluster.call(machine, delete(&format!("key{machine}")));
        assert_eq!(
            again.outcome,
            Ok(Answer::Deleted {
                existed: false,
                revision: Revision(5 + machine as u64)
            })
        );
    }
}

#[test]
fn a_follower_answers_a_write_as_soon_as_it_has_applied_it() {
    let mut cluster = Cluster::ready(61);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    let [direct, forwarded] = [leader, follower].map(|machine| {
        let asked = cluster.now;
        let revision = cluster.call(machine, put("k", "v")).header.revision;
        assert_eq!(cluster.node(machine).store().unwrap().revision(), revision);
        cluster.now.since(asked)
    });
    assert!(forwarded < direct + cluster.settings(leader).raft.commit_notice_delay);
}

#[test]
fn a_follower_that_cannot_apply_a_write_reports_its_success_in_time() {
    let mut cluster = Cluster::ready(62);
    let follower = cluster.follower();
    // Forwarded requests still pass.
    cluster.slow_down(
        follower,
        |input| matches!(input, Input::Peer(_)),
        Duration::from_secs(1),
    );
    let (asked, timeout) = (cluster.now, Duration::from_millis(40));
    let token = cluster.ask_within(follower, put("k", "v"), timeout);
    assert_eq!(
        cluster.wait(token).outcome,
        Ok(Answer::Put {
            revision: Revision(2)
        })
    );
    assert_eq!(cluster.node(follower).store().unwrap().revision(), Revision(1));
    assert!(cluster.now.since(asked) < timeout);
}

#[test]
fn what_waits_together_goes_as_one_batch_and_keeps_its_order() {
    let mut cluster = Cluster::ready(2);
    let leader = cluster.leader().unwrap();
    let patience = Duration::from_secs(5);
    let tokens: Vec<_> = (0..50)
        .map(|n| cluster.enqueue(leader, put("k", &n.to_string()), Hop::First, patience))
        .collect();
    cluster.settle(leader);
    for (offset, token) in tokens.into_iter().enumerate() {
        assert_eq!(
            cluster.wait(token).outcome,
            Ok(Answer::Put {
                revision: Revision(2 + offset as u64)
            })
        );
    }
    let read = cluster.call(leader, get("k", Consistency::Linearizable));
    assert_eq!(found(&read).unwrap().value.as_ref(), b"49");
}

#[test]
fn killed_leader_loses_nothing_that_was_acknowledged() {
    for seed in 0..10 {
        let mut cluster = Cluster::ready(10 + seed);
        for round in 0..3 {
            let leader = cluster.leader().unwrap();
            let acknowledged = cluster.call(leader, put(&format!("k{round}"), "v"));
            assert!(acknowledged.outcome.is_ok());
            cluster.kill(leader);
            cluster.run_until("a new leader", |cluster| cluster.leader().is_some());
            let reader = cluster.follower();
            for earlier in 0..=round {
                let read = cluster.call(reader, get(&format!("k{earlier}"), Consistency::Linearizable));
                assert!(found(&read).is_some());
            }
            cluster.start(leader);
            cluster.run_until("all are ready", Cluster::all_ready);
        }
    }
}

#[test]
fn all_killed_at_once_come_back_with_everything_acknowledged() {
    let mut cluster = Cluster::ready(20);
    for n in 0..20 {
        assert!(cluster.call(n % 3, put(&format!("k{n}"), "v")).outcome.is_ok());
    }
    (0..3).for_each(|machine| cluster.kill(machine));
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all are ready", Cluster::all_ready);
    for n in 0..20 {
        let read = cluster.call(n % 3, get(&format!("k{n}"), Consistency::Linearizable));
        assert!(found(&read).is_some());
    }
    let hashes: Vec<_> = (0..3)
        .map(|machine| cluster.node(machine).store().unwrap().state_hash())
        .collect();
    assert!(hashes.iter().all(|hash| *hash == hashes[0]));
}

#[test]
fn answer_comes_only_after_a_majority_has_it() {
    let mut cluster = Cluster::ready(3);
    let leader = cluster.leader().unwrap();
    for machine in (0..3).filter(|machine| *machine != leader) {
        cluster.stall_disk(machine);
    }
    let token = cluster.ask(leader, put("k", "v"));
    cluster.run_for(Duration::from_millis(200));
    assert!(cluster.answer(token).is_none(), "one disk is no majority");
}

#[test]
fn deadline_passed_after_proposing_is_outcome_unknown() {
    let mut cluster = Cluster::ready(4);
    let leader = cluster.leader().unwrap();
    cluster.isolate(leader);
    let token = cluster.ask_within(leader, put("k", "v"), Duration::from_millis(100));
    assert_eq!(code(&cluster.wait(token)), Some(ErrorCode::OutcomeUnknown));
}

#[test]
fn write_displaced_by_a_new_leader_learns_it_never_happened() {
    let mut cluster = Cluster::ready(5);
    let old = cluster.leader().unwrap();
    cluster.isolate(old);
    let token = cluster.ask_within(old, put("k", "lost"), Duration::from_secs(20));
    cluster.run_until("a new leader", |cluster| cluster.leader().is_some());
    assert!(
        cluster.answer(token).is_none(),
        "while it may still commit nothing is said"
    );
    let leader = cluster.leader().unwrap();
    assert!(cluster.call(leader, put("k", "kept")).outcome.is_ok());
    cluster.rejoin(old);
    let reported = cluster.wait(token);
    assert_eq!(code(&reported), Some(ErrorCode::NoLeader), "proven not applied");
    let read = cluster.call(old, get("k", Consistency::Linearizable));
    assert_eq!(found(&read).unwrap().value.as_ref(), b"kept");
}

#[test]
fn write_that_a_new_leader_commits_is_acknowledged_by_the_old_one() {
    let mut cluster = Cluster::ready(6);
    let old = cluster.leader().unwrap();
    let token = cluster.ask_within(old, put("k", "v"), Duration::from_secs(20));
    // The appends are on their way; the others elect a leader before any acknowledgement returns.
    cluster.run_for(Duration::from_micros(250));
    cluster.isolate(old);
    cluster.run_until("a new leader", |cluster| cluster.leader().is_some());
    cluster.rejoin(old);
    assert!(cluster.wait(token).outcome.is_ok());
}

#[test]
fn without_a_leader_a_write_waits_one_second_and_then_says_so() {
    let mut cluster = Cluster::ready(7);
    let leader = cluster.leader().unwrap();
    let follower = cluster.follower();
    let lose_leader = |cluster: &mut Cluster| {
        (0..3)
            .filter(|machine| *machine != follower)
            .for_each(|machine| cluster.kill(machine));
        cluster.run_until("it misses the leader", |cluster| {
            cluster.node(follower).leader_term(cluster.now).is_none()
        });
    };
    lose_leader(&mut cluster);
    let asked = cluster.now;
    let token = cluster.ask(follower, put("k", "v"));
    assert_eq!(code(&cluster.wait(token)), Some(ErrorCode::NoLeader));
    let waited = cluster.now.since(asked);
    assert!(
        waited >= Duration::from_secs(1) && waited < Duration::from_millis(1100),
        "{waited:?}"
    );
    (0..3)
        .filter(|machine| *machine != follower)
        .for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    // The write succeeds if a leader appears in time.
    lose_leader(&mut cluster);
    let token = cluster.ask(follower, put("k", "v"));
    cluster.start(leader);
    assert!(cluster.wait(token).outcome.is_ok());
}

#[test]
fn last_hop_at_a_node_that_does_not_lead_is_refused_at_once() {
    let mut cluster = Cluster::ready(8);
    let leader = cluster.leader().unwrap();
    let follower = cluster.follower();
    let token = cluster.ask_last_hop(follower, put("k", "v"));
    let reported = cluster.answer(token).expect("at once").clone();
    assert_eq!(code(&reported), Some(ErrorCode::NotLeader));
    let hint = reported.outcome.unwrap_err().leader.unwrap();
    assert_eq!(hint.name, cluster.node(leader).status(cluster.now).name);
    assert!(!cluster.forwards.contains_key(&token), "one hop");
}

#[test]
fn forwarded_write_lost_on_the_way_is_unknown_and_never_sent_again() {
    let mut cluster = Cluster::ready(9);
    let follower = cluster.follower();
    cluster.breaks_forwards = true;
    let token = cluster.ask(follower, put("k", "v"));
    assert_eq!(code(&cluster.wait(token)), Some(ErrorCode::OutcomeUnknown));
    cluster.breaks_forwards = false;
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(cluster.forwards[&token], 1);
    let read = cluster.call(follower, get("k", Consistency::Linearizable));
    assert_eq!(found(&read).unwrap().version, 1, "it did happen, once");
}

#[test]
fn a_write_that_reaches_a_wiped_leader_waits_for_the_next_one() {
    let mut cluster = Cluster::ready(9);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.kill(leader);
    cluster.wipe(leader);
    cluster.start(leader);
    assert_eq!(code(&cluster.call(follower, put("k", "v"))), None);
    let read = cluster.call(follower, get("k", Consistency::Linearizable));
    assert_eq!(found(&read).unwrap().version, 1);
}

#[test]
fn a_success_that_another_cluster_reports_for_a_forwarded_write_is_not_passed_on() {
    let mut cluster = Cluster::ready(9);
    let follower = cluster.follower();
    let mut response = cluster.call(follower, put("k", "v"));
    assert_eq!(code(&response), None);
    response.header.cluster = Some(ClusterId(77));
    let token = cluster.ask(follower, put("k", "v"));
    let outcome = ForwardOutcome::Answered(response);
    cluster.tell(follower, Input::Forwarded { token, outcome });
    assert_eq!(code(&cluster.wait(token)), Some(ErrorCode::OutcomeUnknown));
}

#[test]
fn transaction_that_only_reads_leaves_nothing_in_doubt() {
    let look = || {
        let get = Op::Get {
            keys: Keys::One(b"k"),
            shape: Shape::Records,
            limit: None,
        };
        let nested = Txn {
            then: vec![get.clone()],
            ..Txn::default()
        };
        let nested = nested.encode();
        write_request(&Command::Txn(Txn {
            then: vec![get, Op::Txn(&nested)],
            ..Txn::default()
        }))
    };
    let mut cluster = Cluster::ready(60);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.breaks_forwards = true;
    let lost = cluster.call(follower, look());
    assert_eq!(code(&lost), Some(ErrorCode::NoLeader), "the connection broke");
    cluster.breaks_forwards = false;
    cluster.isolate(leader);
    let passed_on = cluster.ask_within(follower, look(), Duration::from_millis(100));
    let proposed = cluster.ask_within(leader, from(2, look()), Duration::from_millis(100));
    for token in [passed_on, proposed] {
        assert_eq!(
            code(&cluster.wait(token)),
            Some(ErrorCode::NoLeader),
            "no node answered in time"
        );
    }
}

#[test]
fn forward_that_was_never_sent_is_retried_within_the_leader_wait() {
    let mut cluster = Cluster::ready(30);
    let follower = cluster.follower();
    cluster.refuses_forwards = true;
    let token = cluster.ask(follower, put("k", "v"));
    cluster.run_for(Duration::from_millis(500));
    assert!(cluster.answer(token).is_none());
    let tries = cluster.forwards[&token];
    assert!((10..100).contains(&tries), "neither never nor in a spin: {tries}");
    cluster.refuses_forwards = false;
    assert!(cluster.wait(token).outcome.is_ok());
    // The wait does not last longer than that.
    cluster.refuses_forwards = true;
    let token = cluster.ask(follower, put("k", "v"));
    let asked = cluster.now;
    assert_eq!(code(&cluster.wait(token)), Some(ErrorCode::NoLeader));
    assert!(cluster.now.since(asked) < Duration::from_millis(1100));
}

#[test]
fn requests_beyond_the_limit_are_refused_at_once() {
    let mut cluster = Cluster::ready(31);
    let leader = cluster.leader().unwrap();
    cluster.isolate(leader);
    let tokens: Vec<_> = (0..101).map(|_| cluster.ask(leader, put("k", "v"))).collect();
    assert!(tokens[..100].iter().all(|token| cluster.answer(*token).is_none()));
    assert_eq!(
        code(cluster.answer(tokens[100]).unwrap()),
        Some(ErrorCode::Overloaded)
    );
    let stale = cluster.ask(leader, get("k", Consistency::Stale));
    assert_eq!(code(cluster.answer(stale).unwrap()), Some(ErrorCode::Overloaded));
}

#[test]
fn node_that_shuts_down_finishes_what_waits_and_refuses_the_rest() {
    let mut cluster = Cluster::ready(32);
    let leader = cluster.leader().unwrap();
    let waiting = cluster.ask(leader, put("k", "v"));
    cluster.shut_down(leader);
    assert!(!cluster.node(leader).is_shut_down());
    let refused = cluster.ask(leader, put("k", "w"));
    assert_eq!(
        code(cluster.answer(refused).unwrap()),
        Some(ErrorCode::NotServing)
    );
    assert!(cluster.wait(waiting).outcome.is_ok());
    assert!(cluster.node(leader).is_shut_down());
}

#[test]
fn a_leader_that_is_cut_off_is_waited_for_no_longer_than_it_takes_to_be_sure() {
    let mut cluster = Cluster::ready(33);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    let passed_on = cluster.ask(follower, put("k", "v"));
    cluster.isolate(leader);
    cluster.run_for(Duration::from_secs(3));
    let answer = cluster.answer(passed_on).expect("another node leads since long");
    assert_eq!(code(answer), Some(ErrorCode::OutcomeUnknown));
    assert_eq!(code(&cluster.call(follower, put("k", "w"))), None);
}

#[test]
fn watches_of_a_node_that_is_cut_off_go_elsewhere() {
    let mut cluster = Cluster::ready(34);
    let follower = cluster.follower();
    let watch = || {
        Request::Watch(WatchRequest {
            start: WatchStart::Revision(Revision(1)),
            ..WatchRequest::new(KeySpan::all())
        })
    };
    cluster.isolate(follower);
    cluster.run_until("it misses the leader", |cluster| {
        cluster.node(follower).leader_term(cluster.now).is_none()
    });
    let begun = cluster.ask(follower, watch());
    assert!(cluster.answer(begun).is_none(), "an election may take a while");
    cluster.run_for(Duration::from_secs(3));
    let refused = cluster.ask(follower, watch());
    assert_eq!(cluster.answer(refused).and_then(code), Some(ErrorCode::NoLeader));
    cluster.rejoin(follower);
    cluster.run_until("it is back", Cluster::all_ready);
    let begun = cluster.ask(follower, watch());
    assert!(cluster.answer(begun).is_none());
}

#[test]
fn lossy_network_never_makes_an_acknowledged_write_disappear() {
    for seed in 0..5 {
        let mut cluster = Cluster::ready(40 + seed);
        cluster.set_loss(0.2);
        let mut acknowledged = Vec::new();
        for n in 0..30 {
            let key = format!("k{n}");
            if cluster.call(n % 3, put(&key, "v")).outcome.is_ok() {
                acknowledged.push(key);
            }
        }
        assert!(acknowledged.len() > 10);
        cluster.set_loss(0.0);
        cluster.run_until("all are ready", Cluster::all_ready);
        for key in acknowledged {
            let read = cluster.call(0, get(&key, Consistency::Linearizable));
            assert!(found(&read).is_some(), "{key}");
        }
    }
}

#[test]
fn transitions_are_reported() {
    let cluster = Cluster::ready(50);
    let leader = cluster.leader().unwrap();
    let is_election = |(machine, log_event): &(usize, LogEvent)| {
        *machine == leader && matches!(log_event, LogEvent::Transition(Transition::Elected { .. }))
    };
    assert!(cluster.log_events.iter().any(is_election));
    let initialized = cluster
        .log_events
        .iter()
        .filter(|(_, log_event)| matches!(log_event, LogEvent::Formed(_)));
    assert_eq!(initialized.count(), 3);
}

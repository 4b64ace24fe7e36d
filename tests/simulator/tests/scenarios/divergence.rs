//! A replica whose state differs from the others is detected, stops serving, and reports since when.

use std::time::Duration;

use raftkv_protocol::{Consistency, ErrorCode, NodeMessage, PeerMessage, Pieces, Revision, WantedRows};
use raftkv_replica::{Input, LogEvent, Output};

use super::steps::{Cluster, Moves, code, config, found, get, put, quarantined, write_many};

fn check_the_odd_one(odd_is_leader: bool) {
    let mut cluster = Cluster::ready(3);
    write_many(&mut cluster, &[0, 1, 2], 20);
    cluster.run_for(Duration::from_millis(200));
    assert!(quarantined(&cluster).is_empty(), "healthy replicas agree");
    let leader = cluster.leader().expect("a leader");
    let odd = if odd_is_leader { leader } else { (leader + 1) % 3 };
    let good = [(odd + 1) % 3, (odd + 2) % 3];
    let before = cluster.node(odd).store().unwrap().applied().unwrap();
    cluster.corrupt(odd);
    assert!(cluster.call(good[0], put("k", "v")).outcome.is_ok());
    cluster.run_until("it is found", |cluster| !quarantined(cluster).is_empty());
    assert_eq!(quarantined(&cluster), [odd]);
    let refused = cluster.call(odd, get("k", Consistency::Stale));
    assert_eq!(code(&refused), Some(ErrorCode::NoLeader));
    let because = cluster
        .node(odd)
        .status(cluster.now)
        .not_ready_because
        .expect("not ready");
    assert!(
        because.contains(&format!("identical at entry {before}")),
        "{because}"
    );
    cluster.run_until("a good node leads", |cluster| {
        cluster.leader().is_some_and(|leader| leader != odd)
    });
    write_many(&mut cluster, &good, 20);
    let answer = cluster.call(good[1], get("k", Consistency::Linearizable));
    assert_eq!(found(&answer).expect("there").value[..], b"v"[..]);
    assert_eq!(quarantined(&cluster), [odd], "once, and no other node");
}

#[test]
fn d10_a_follower_that_differs_stops_serving_and_the_others_go_on() {
    check_the_odd_one(false);
}

#[test]
fn d10_a_leader_that_differs_hands_over_and_stops_serving() {
    check_the_odd_one(true);
}

/// Returns a cluster whose leader has just gone into quarantine, and that leader.
fn with_quarantined_leader() -> (Cluster, usize) {
    let mut cluster = Cluster::ready(3);
    write_many(&mut cluster, &[0, 1, 2], 20);
    let odd = cluster.leader().expect("a leader");
    cluster.corrupt(odd);
    // Further entries are applied, so that there are hashes to compare when the difference is found.
    while quarantined(&cluster).is_empty() {
        let token = cluster.ask(odd, put("k", "v"));
        cluster.run_until("an answer or a quarantine", |cluster| {
            cluster.answer(token).is_some() || !quarantined(cluster).is_empty()
        });
    }
    (cluster, odd)
}

#[test]
fn a_write_that_reaches_a_leader_in_quarantine_waits_for_the_next_one() {
    let (mut cluster, odd) = with_quarantined_leader();
    let followers = [(odd + 1) % 3, (odd + 2) % 3];
    let tokens = followers.map(|follower| cluster.ask(follower, put("once", "v")));
    for token in tokens {
        assert_eq!(code(&cluster.wait(token)), None);
    }
    let read = cluster.call(followers[0], get("once", Consistency::Linearizable));
    assert_eq!(found(&read).expect("there").version, 2, "once for each follower");
}

#[test]
fn a_quarantined_leader_that_nobody_can_follow_rests_between_its_attempts() {
    let (mut cluster, odd) = with_quarantined_leader();
    for other in [(odd + 1) % 3, (odd + 2) % 3] {
        cluster.kill(other);
    }
    cluster.run_for(Duration::from_millis(100));
    assert_eq!(cluster.leader(), Some(odd), "not for long");
    let rests = cluster.node(odd).next_deadline().since(cluster.now);
    assert!(
        rests > Duration::ZERO,
        "it would be polled again at once, forever"
    );
}

#[test]
fn two_nodes_that_differ_say_so_and_go_on() {
    let mut cluster = Cluster::new((1..=2).map(|number| config(number, &[1, 2])).collect(), 5);
    (0..2).for_each(|machine| cluster.start(machine));
    cluster.run_until("both are ready", Cluster::all_ready);
    cluster.corrupt(0);
    write_many(&mut cluster, &[0, 1], 4);
    cluster.run_for(Duration::from_secs(1));
    let differ = |(_, log_event): &(usize, LogEvent)| matches!(log_event, LogEvent::StatesDiffer { .. });
    assert!(cluster.log_events.iter().any(differ));
    assert!(
        quarantined(&cluster).is_empty(),
        "it is impossible to know which one is wrong"
    );
    for machine in 0..2 {
        let warnings = cluster.node(machine).warnings(cluster.now);
        assert_eq!(warnings[0].kind, raftkv_replica::WarningKind::StatesDiffer);
    }
}

#[test]
fn r123_a_node_in_quarantine_sends_no_pieces() {
    let mut cluster = Cluster::ready(3);
    let id = cluster.membership(0).unwrap().cluster;
    write_many(&mut cluster, &[0, 1, 2], 20);
    let odd = cluster.follower();
    let (good, asking) = ((odd + 1) % 3, (odd + 2) % 3);
    cluster.corrupt(odd);
    assert!(cluster.call(good, put("k", "v")).outcome.is_ok());
    cluster.run_until("it is found", |cluster| !quarantined(cluster).is_empty());
    let reads = [good, odd].map(|machine| {
        let request = Pieces {
            cluster: id,
            from: cluster.node(asking).identity(),
            number: 1,
            rows: WantedRows {
                flush: Default::default(),
                revision: Revision(1),
                spans: Vec::new(),
            },
        };
        let (now, mut outputs) = (cluster.now, Vec::new());
        let node = cluster.node_mut(machine);
        node.handle(
            now,
            Input::Peer(PeerMessage::Node(NodeMessage::AskPieces(Box::new(request)))),
        );
        node.poll(now, &mut outputs);
        outputs
            .iter()
            .any(|output| matches!(output, Output::PartialRepair(_)))
    });
    assert_eq!(reads, [true, false]);
}

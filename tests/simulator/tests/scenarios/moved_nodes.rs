//! Scenarios for moved nodes, lost writes, and the advice after the loss of a majority.

use std::time::Duration;

use raftkv_protocol::{
    Consistency, ErrorCode, JoinRequest, JoinRequestPath, MembershipMessage, NodeId, NodeMessage, Occasion,
    PeerMessage, Pieces, RejoinMessage, Revision, WantedRows,
};
use raftkv_replica::{Input, Output, RemainingFiles, WarningKind};

use super::steps::{
    Cluster, Moves, WHILE, address, code, damage, get, has, installs, list, move_node3, name, put, remove,
    removed_by_force, reports_ready, site_with, tiny, transfer, wait_beside, wait_for, why_not_ready, write,
    write_many,
};

/// A cluster on the first `size` machines, and spare machines with the same flags.
fn site(size: usize, spares: usize, seed: u64) -> Cluster {
    site_with(size, spares, seed, false)
}

#[test]
fn r123_a_node_without_a_log_sends_pieces_only_of_a_trusted_state_and_only_to_members() {
    let reads = [(true, true), (false, true), (true, false)].map(|(is_state_trusted, is_member)| {
        let mut cluster = site(3, 0, 1);
        let remains = RemainingFiles {
            is_state_trusted,
            ..cluster.remains(0)
        };
        let request = Pieces {
            cluster: remains.membership.cluster,
            from: if is_member {
                cluster.node(1).identity()
            } else {
                NodeId(7)
            },
            number: 1,
            rows: WantedRows {
                flush: Default::default(),
                revision: Revision(1),
                spans: Vec::new(),
            },
        };
        cluster.kill(0);
        wait_beside(&mut cluster, 0, remains);
        let (now, mut outputs) = (cluster.now, Vec::new());
        let node = cluster.node_mut(0);
        node.handle(
            now,
            Input::Peer(PeerMessage::Node(NodeMessage::AskPieces(Box::new(request)))),
        );
        node.poll(now, &mut outputs);
        outputs
            .iter()
            .any(|output| matches!(output, Output::PartialRepair(_)))
    });
    assert_eq!(reads, [true, false, false]);
}

#[test]
fn r108_a_former_machine_and_a_lagging_member_elect_nobody() {
    let mut cluster = site(3, 1, 1);
    move_node3(&mut cluster, &[0, 1, 3]);
    cluster.kill(1);
    wait_for(&mut cluster, [0, 3]);
    write(&mut cluster, 0, "late");
    [0, 3].into_iter().for_each(|machine| cluster.kill(machine));
    [1, 2].into_iter().for_each(|machine| cluster.start(machine));
    cluster.run_for(WHILE);
    assert_eq!(cluster.leader(), None);
    assert!(why_not_ready(&cluster, 2).contains("node3 has moved to 127.0.0.1:7004"));
    [0, 3].into_iter().for_each(|machine| cluster.start(machine));
    wait_for(&mut cluster, [0, 1, 3]);
    assert!(has(&mut cluster, 1, "late") && !reports_ready(&cluster, 2));
    assert_eq!(
        cluster.node(0).warnings(cluster.now)[0].kind,
        WarningKind::CopiedDirectory
    );
}

#[test]
fn r108_an_uncommitted_configuration_does_not_make_a_former_machine_newer() {
    let mut cluster = site(3, 1, 1);
    cluster.call(0, transfer(Some(name(3)))).outcome.unwrap();
    write(&mut cluster, 2, "common");
    cluster.isolate(2);
    for number in 0..40 {
        cluster.ask(2, put(&format!("k{number}"), "v"));
    }
    cluster.ask(2, removed_by_force(1));
    cluster.run_for(Duration::from_millis(100));
    assert_ne!(cluster.remains(2).membership, cluster.remains(0).membership);
    cluster.kill(2);
    cluster.rejoin(2);
    cluster.run_for(WHILE);
    move_node3(&mut cluster, &[0, 1]);
    cluster.run_for(WHILE);
    cluster.start(2);
    cluster.run_for(WHILE);
    assert!(
        why_not_ready(&cluster, 2).contains("node3 has moved to 127.0.0.1:7004")
            && reports_ready(&cluster, 3)
    );
}

#[test]
fn r108_a_member_that_missed_the_move_prefers_the_process_that_has_seen_it() {
    let mut cluster = site(3, 1, 2);
    cluster.kill(1);
    move_node3(&mut cluster, &[0, 3]);
    [0, 3].into_iter().for_each(|machine| cluster.kill(machine));
    // Without a log write the two elect nobody, and only know of each other.
    cluster.stall_disk(2);
    [1, 2].into_iter().for_each(|machine| cluster.start(machine));
    cluster.run_for(Duration::from_millis(500));
    cluster.start(3);
    wait_for(&mut cluster, [1, 3]);
    cluster.run_until("the former machine stops", |cluster| {
        why_not_ready(cluster, 2).contains("has moved")
    });
}

#[test]
fn r108_a_node_that_heard_nobody_at_its_new_address_can_return() {
    let mut cluster = site(3, 1, 3);
    cluster.kill(2);
    cluster.copy_directory(2, 3);
    let mut flags = cluster.settings(3).clone();
    flags.introduction.peers.clear();
    cluster.reconfigure(3, flags);
    cluster.set_cuts((0..3).map(|other| [other, 3]).collect());
    cluster.start(3);
    cluster.run_for(WHILE);
    cluster.kill(3);
    cluster.start(2);
    wait_for(&mut cluster, 0..3);
}

#[test]
fn a_node_can_move_to_an_address_at_which_its_copy_has_run() {
    let mut cluster = site(3, 1, 16);
    cluster.copy_directory(2, 3);
    cluster.start(3);
    cluster.run_for(WHILE);
    assert!(why_not_ready(&cluster, 3).contains("copy"));
    cluster.wipe(3);
    write(&mut cluster, 2, "later");
    move_node3(&mut cluster, &[0, 1]);
}

#[test]
fn r108_a_node_rejoins_although_it_joins_through_a_former_machine() {
    let mut cluster = site(3, 1, 24);
    move_node3(&mut cluster, &[0, 1]);
    cluster.start(2);
    cluster.run_for(WHILE);
    cluster.wipe(0);
    list(&mut cluster, 0, &[]);
    let mut flags = cluster.settings(0).clone();
    flags.join = vec![address(3)];
    cluster.reconfigure(0, flags);
    cluster.start(0);
    wait_for(&mut cluster, [0]);
}

#[test]
fn r109_the_node_with_lost_writes_stops_and_the_cluster_names_it() {
    let mut cluster = site(3, 1, 4);
    cluster.kill(1);
    cluster.copy_directory(2, 3);
    wait_for(&mut cluster, [0, 2]);
    (0..5).for_each(|number| write(&mut cluster, 0, &format!("lost{number}")));
    cluster.run_for(Duration::from_secs(2));
    [0, 2].into_iter().for_each(|machine| cluster.kill(machine));
    cluster.copy_directory(3, 2);
    [1, 2].into_iter().for_each(|machine| cluster.start(machine));
    // The later terms are those of the shorter history.
    for machine in [1, 2, 1, 2] {
        wait_for(&mut cluster, [1, 2]);
        cluster.kill(machine);
        cluster.run_for(Duration::from_secs(5));
        cluster.start(machine);
    }
    wait_for(&mut cluster, [1, 2]);
    write(&mut cluster, 1, "new");
    for _ in 0..2 {
        cluster.start(0);
        cluster.run_for(Duration::from_secs(3));
        let read = cluster.call(0, get("lost0", Consistency::Stale));
        assert_eq!(code(&read), Some(ErrorCode::NotServing));
        assert!(why_not_ready(&cluster, 0).contains("may have the only copy"));
        let warning = &cluster.node(1).warnings(cluster.now)[0];
        assert!(warning.kind == WarningKind::LostWrites && warning.text.contains("node1 still has"));
    }
    assert_eq!(
        cluster.logged(0, |command| matches!(
            command,
            raftkv_protocol::Command::Put { .. }
        )),
        5
    );
}

fn set_clock(cluster: &mut Cluster, machine: usize) {
    cluster.tell(machine, Input::WallClock { origin_us: 1 << 50 });
}

/// Starts these machines with the time of day.
fn start_with_clocks(cluster: &mut Cluster, machines: &[usize]) {
    for machine in machines {
        cluster.start(*machine);
        set_clock(cluster, *machine);
    }
}

/// The kind of message that first tells a returning node of the other history.
#[derive(Clone, Copy, PartialEq)]
enum FirstNotice {
    Announcement,
    Consensus,
}

const FIRST_NOTICES: [FirstNotice; 2] = [FirstNotice::Announcement, FirstNotice::Consensus];

/// Starts the first node, which has lost writes, beside the cluster of `other`, which has written `new0`.
#[track_caller]
fn assert_stops_at_its_return(cluster: &mut Cluster, other: usize, notice: FirstNotice) {
    if notice == FirstNotice::Consensus {
        cluster.loses = Some(|message| {
            let PeerMessage::Node(NodeMessage::NodeReport(node_report)) = message else {
                return false;
            };
            matches!(&node_report.occasion, Occasion::Announces(announcement) if announcement.name != name(1))
        });
    }
    start_with_clocks(cluster, &[0]);
    let read = cluster.call(0, get("new0", Consistency::Linearizable));
    cluster.loses = None;
    assert!(read.outcome.is_err(), "{read:?}");
    cluster.run_for(Duration::from_secs(3));
    let problem = why_not_ready(cluster, 0);
    assert!(problem.contains("may have the only copy"), "{problem}");
    assert_eq!(
        cluster.node(other).warnings(cluster.now)[0].kind,
        WarningKind::LostWrites
    );
    assert!(has(cluster, other, "new0"));
}

/// Three nodes restart that often and write. Then the last two start from copies of the time before, and the first is down.
fn with_older_majority(restarts: usize, start: fn(&mut Cluster, &[usize])) -> Cluster {
    let mut cluster = site(3, 2, 4);
    write(&mut cluster, 0, "common");
    cluster.run_for(WHILE);
    let kill_all = |cluster: &mut Cluster| (0..3).for_each(|machine| cluster.kill(machine));
    kill_all(&mut cluster);
    (1..3).for_each(|machine| cluster.copy_directory(machine, machine + 2));
    cluster.run_for(WHILE);
    for later in (0..restarts).rev() {
        start(&mut cluster, &[0, 1, 2]);
        wait_for(&mut cluster, 0..3);
        if later == 0 {
            (0..20).for_each(|number| write(&mut cluster, 0, &format!("lost{number}")));
            cluster.run_for(Duration::from_secs(2));
        }
        kill_all(&mut cluster);
    }
    // A heartbeat that is still under way would show a copy what it has lost.
    cluster.run_for(WHILE);
    (1..3).for_each(|machine| cluster.copy_directory(machine + 2, machine));
    start(&mut cluster, &[1, 2]);
    wait_for(&mut cluster, [1, 2]);
    cluster
}

#[test]
fn r109_older_copies_use_no_term_of_the_lost_writes() {
    for (restarts, new_writes) in [(1, 1), (1, 40), (3, 1)] {
        for notice in FIRST_NOTICES {
            let mut cluster = with_older_majority(restarts, start_with_clocks);
            (0..new_writes).for_each(|number| write(&mut cluster, 1, &format!("new{number}")));
            assert_stops_at_its_return(&mut cluster, 1, notice);
        }
    }
}

#[test]
fn r109_copies_from_before_the_first_election_use_no_term_of_the_lost_writes() {
    let mut cluster = Cluster::new(super::steps::usual(), 4);
    cluster.loses = Some(|message| matches!(message, PeerMessage::Raft(_)));
    start_with_clocks(&mut cluster, &[0, 1, 2]);
    cluster.run_until("all have a log", |cluster| {
        (0..3).all(|machine| cluster.is_initialized(machine))
    });
    let copies = [1, 2].map(|machine| (machine, cluster.files(machine)));
    cluster.loses = None;
    wait_for(&mut cluster, 0..3);
    write(&mut cluster, 0, "lost");
    let term = |cluster: &Cluster| cluster.node(1).raft().unwrap().term();
    let lost_term = term(&cluster);
    (0..3).for_each(|machine| cluster.kill(machine));
    for (machine, files) in copies {
        cluster.put_files(machine, files);
    }
    start_with_clocks(&mut cluster, &[1, 2]);
    wait_for(&mut cluster, 1..3);
    assert!(term(&cluster) > lost_term);
}

#[test]
fn r109_no_snapshot_replaces_the_lost_writes() {
    for notice in FIRST_NOTICES {
        let mut cluster = Cluster::new((1..=5).map(tiny).collect(), 4);
        start_with_clocks(&mut cluster, &[0, 1, 2]);
        wait_for(&mut cluster, 0..3);
        write(&mut cluster, 0, "common");
        cluster.run_for(WHILE);
        (1..3).for_each(|machine| cluster.copy_directory(machine, machine + 2));
        write(&mut cluster, 0, "lost");
        cluster.run_for(Duration::from_secs(2));
        (0..3).for_each(|machine| cluster.kill(machine));
        (1..3).for_each(|machine| cluster.copy_directory(machine + 2, machine));
        // The second leader's log and term begin after all entries of the first node.
        for _ in 0..2 {
            (1..3).for_each(|machine| cluster.kill(machine));
            start_with_clocks(&mut cluster, &[1, 2]);
            wait_for(&mut cluster, [1, 2]);
            write_many(&mut cluster, &[1, 2], 100);
        }
        write(&mut cluster, 1, "new0");
        for _ in 0..2 {
            assert_stops_at_its_return(&mut cluster, 1, notice);
            assert_eq!(installs(&cluster, 0), 0);
        }
    }
}

#[test]
fn r109_a_node_that_an_older_copy_elects_uses_no_term_of_the_lost_writes() {
    for notice in FIRST_NOTICES {
        let mut cluster = site(3, 1, 4);
        (0..3).for_each(|machine| set_clock(&mut cluster, machine));
        cluster.copy_directory(1, 3);
        write(&mut cluster, 0, "common");
        cluster.run_for(WHILE);
        cluster.isolate(2);
        (0..2).for_each(|machine| cluster.kill(machine));
        start_with_clocks(&mut cluster, &[0, 1]);
        wait_for(&mut cluster, 0..2);
        (0..5).for_each(|number| write(&mut cluster, 0, &format!("lost{number}")));
        cluster.run_for(Duration::from_secs(2));
        (0..2).for_each(|machine| cluster.kill(machine));
        cluster.run_for(WHILE);
        cluster.copy_directory(3, 1);
        cluster.rejoin(2);
        start_with_clocks(&mut cluster, &[1]);
        wait_for(&mut cluster, 1..3);
        assert_eq!(cluster.leader(), Some(2));
        write(&mut cluster, 2, "new0");
        assert_stops_at_its_return(&mut cluster, 2, notice);
    }
}

#[test]
fn r109_older_copies_of_removed_members_stop_no_present_one() {
    let mut cluster = site(3, 2, 4);
    (0..2).for_each(|machine| cluster.copy_directory(machine, machine + 3));
    for machine in 0..2 {
        cluster.call(2, remove(name(machine + 1))).outcome.unwrap();
        cluster.run_for(WHILE);
        cluster.kill(machine);
        cluster.copy_directory(machine + 3, machine);
    }
    write(&mut cluster, 2, "k");
    cluster.run_for(WHILE);
    cluster.isolate(2);
    start_with_clocks(&mut cluster, &[0, 1]);
    wait_for(&mut cluster, 0..2);
    cluster.rejoin(2);
    cluster.run_for(WHILE);
    assert!(has(&mut cluster, 2, "k"));
    assert!(cluster.node(2).status(cluster.now).term < 10);

    // One of the copies was the leader when it learned of its removal.
    let ends = |cluster: &Cluster| [0, 1].map(|machine| cluster.node(machine).raft().unwrap().last());
    let before = ends(&cluster);
    cluster.run_for(WHILE);
    assert_eq!(ends(&cluster), before, "a removed node adds no entries");
}

#[test]
fn r109_the_term_jumps_only_in_an_election_that_follows_a_start() {
    let mut cluster = site(3, 0, 4);
    (0..3).for_each(|machine| set_clock(&mut cluster, machine));
    let follower = cluster.follower();
    cluster.kill(follower);
    start_with_clocks(&mut cluster, &[follower]);
    cluster.run_for(WHILE);
    cluster.kill(cluster.leader().unwrap());
    write(&mut cluster, follower, "k");
    assert!(cluster.node(follower).status(cluster.now).term < 10);
}

/// Without the time of day the lost history has the higher term, so the majority stops.
#[test]
fn r112_the_advice_names_both_histories_and_empties_no_node() {
    let start = |cluster: &mut Cluster, machines: &[usize]| {
        machines.iter().for_each(|machine| cluster.start(*machine));
    };
    let mut cluster = with_older_majority(3, start);
    write(&mut cluster, 1, "new");
    cluster.run_for(Duration::from_secs(2));
    cluster.start(0);
    cluster.run_for(WHILE);
    let advice = why_not_ready(&cluster, 0);
    assert!(advice.contains("data directories of node1 (entry"), "{advice}");
    assert!(advice.contains(") and node3 (entry"), "{advice}");
    assert!(why_not_ready(&cluster, 1).contains("so keep it"));
}

#[test]
fn r102_no_cluster_is_founded_while_a_damaged_member_calls() {
    let mut cluster = site(3, 0, 10);
    cluster.kill(2);
    cluster.wipe(0);
    list(&mut cluster, 0, &[]);
    damage(&mut cluster, 1);
    cluster.start_with(0, |start| {
        start.settings.bootstrap_wait = raftkv_replica::BOOTSTRAP_WAIT
    });
    cluster.run_for(WHILE);
    assert!(
        !cluster.is_initialized(0)
            && why_not_ready(&cluster, 0).contains("node2 at 127.0.0.1:7002 has damaged files")
    );

    // If the founder was first, the advice warns of it.
    cluster.isolate(1);
    wait_for(&mut cluster, [0]);
    cluster.rejoin(1);
    cluster.run_for(WHILE);
    let advice = why_not_ready(&cluster, 1);
    assert!(
        advice.contains("Do not add this node there") && !advice.contains("member add"),
        "{advice}"
    );
}

#[test]
fn r102_a_late_message_from_before_its_log_does_not_hide_a_member() {
    let mut cluster = site(3, 0, 10);
    cluster.kill(2);
    cluster.wipe(0);
    list(&mut cluster, 0, &[]);
    cluster.start_with(0, |start| {
        start.settings.bootstrap_wait = raftkv_replica::BOOTSTRAP_WAIT
    });
    cluster.run_for(Duration::from_millis(250));
    cluster.isolate(1);
    cluster.run_for(Duration::from_millis(10));
    // The third member has lost its disk, and the second has once been empty too.
    let [second, mut third] = [1, 2].map(|machine| cluster.settings(machine).introduction.clone());
    third.identity = NodeId(7);
    for empty in [second, third] {
        cluster.inject(0, PeerMessage::Introduce(empty));
    }
    cluster.run_for(Duration::from_secs(1));
    assert!(!cluster.is_initialized(0));
}

#[test]
fn r102_a_later_message_does_not_hide_damaged_files() {
    for kind in ["relayed join", "rejoin", "introduction"] {
        let mut cluster = site(3, 0, 10);
        cluster.kill(2);
        damage(&mut cluster, 1);
        cluster.wipe(0);
        list(&mut cluster, 0, &[]);
        cluster.start_with(0, |start| {
            start.settings.bootstrap_wait = raftkv_replica::BOOTSTRAP_WAIT
        });
        cluster.run_for(Duration::from_secs(1));
        cluster.isolate(1);
        cluster.run_for(Duration::from_millis(10));
        // The damaged node has restarted, or the message is a late one from its previous process.
        let mut introduction = cluster.settings(1).introduction.clone();
        introduction.identity = NodeId(7);
        let message = match kind {
            "relayed join" => {
                let way = JoinRequestPath::Relayed;
                let request = MembershipMessage::JoinRequest(JoinRequest { introduction, way });
                Input::Peer(PeerMessage::Membership(request))
            }
            "rejoin" => Input::Peer(PeerMessage::Node(NodeMessage::Rejoin(RejoinMessage::Request {
                introduction: Box::new(introduction),
                answered: None,
            }))),
            _ => Input::Peer(PeerMessage::Introduce(introduction)),
        };
        cluster.tell(0, message);
        cluster.run_for(Duration::from_secs(1));
        assert!(!cluster.is_initialized(0), "{kind}");
        cluster.run_for(WHILE);
        assert!(cluster.is_initialized(0), "a silent node holds up nobody");
    }
}

#[test]
fn r112_the_advice_names_the_damaged_node_that_has_the_most() {
    let mut cluster = site(3, 0, 11);
    cluster.kill(2);
    wait_for(&mut cluster, 0..2);
    write(&mut cluster, 0, "late");
    let leader = cluster.leader().unwrap();
    cluster.isolate(leader);
    cluster.ask(leader, put("last", "v"));
    let fullest = format!(
        "`raftkv recover --new-cluster --salvage` on a copy of the data directory of node{}",
        leader + 1
    );
    (0..2).for_each(|machine| damage(&mut cluster, machine));
    cluster.rejoin(leader);
    for running in [2, 3] {
        (2..running).for_each(|machine| cluster.start(machine));
        cluster.run_for(WHILE);
        for machine in 0..running {
            let advice = why_not_ready(&cluster, machine);
            assert!(
                advice.contains(&fullest) && advice.contains("the data is damaged or lost on"),
                "{advice}"
            );
            assert_eq!(advice.contains("start node3"), running == 2, "{advice}");
            assert!(
                !advice.contains("start node1") && !advice.contains("start node2"),
                "{advice}"
            );
        }
    }
}

//! Forced membership changes: which checks they override, and which not.

use std::time::Duration;

use raftkv_protocol::{Consistency, ErrorCode, Force, MemberCommand, Request};
use raftkv_raft::{Index, RoleName};
use raftkv_replica::{Finding, Hashes, Quarantine};

use super::steps::{
    Cluster, add_held, code, config, found, get, is_ready, joiner, name, ready, refusal, removed_by_force,
    three_and, voters, write, write_many,
};

fn promoted_by_force(number: usize) -> Request {
    Request::Member(MemberCommand::Promote {
        name: name(number),
        force: Force::Yes,
    })
}

#[test]
fn r64_forced_removal_is_proposed_and_completes_once_the_nodes_it_needs_are_back() {
    let mut cluster = three_and(Vec::new(), 290);
    let leader = cluster.leader().unwrap();
    let dead = cluster.follower();
    cluster.kill(dead);
    cluster.run_for(Duration::from_secs(1));
    let leaves = cluster.follower();
    let removed = cluster.call(leader, removed_by_force(leaves + 1));
    // Two voters are left and one of them is down, so no node can decide anything yet.
    assert_eq!(
        code(&removed),
        Some(ErrorCode::OutcomeUnknown),
        "{:?}",
        removed.outcome
    );
    cluster.start(dead);
    // The node that leaves may lead the change. It never learns the outcome of a write that it takes meanwhile.
    cluster.run_until("two vote", |cluster| {
        voters(cluster).len() == 2 && cluster.leader() != Some(leaves)
    });
    assert!(!voters(&cluster).contains(&name(leaves + 1).to_string()));
    write(&mut cluster, dead, "after");
}

/// A voter without a log can not vote, and only a leader can send it one. If the leader that promoted it
/// failed before that, and its vote were needed, there would never be a leader again although every node
/// runs. The simulator found this.
#[test]
fn node_that_has_no_log_yet_does_not_vote_even_by_force() {
    let mut cluster = Cluster::new(vec![config(1, &[]), joiner(2, 1)], 291);
    cluster.start(0);
    cluster.run_until("it is ready", |cluster| is_ready(cluster, 0));
    write(&mut cluster, 0, "before");
    cluster.start(1);
    cluster.run_for(Duration::from_secs(1));
    // The node is admitted, but the admission does not reach it.
    cluster.set_cuts(vec![[0, 1]]);
    let added = cluster.call(0, add_held(name(2)));
    assert_eq!(code(&added), None, "{:?}", added.outcome);
    let promoted = cluster.call(0, promoted_by_force(2));
    assert!(!cluster.is_initialized(1));
    cluster.kill(0);
    cluster.set_cuts(Vec::new());
    cluster.start(0);
    cluster.run_until("both are ready", Cluster::all_ready);
    let message = refusal(&promoted);
    assert!(message.contains("has not confirmed any log entry"), "{message}");
    assert!(!message.contains("--force"), "{message}");
    assert_eq!(code(&cluster.call(1, promoted_by_force(2))), None);
    assert_eq!(voters(&cluster), ["node1", "node2"]);
    let read = cluster.call(1, get("before", Consistency::Linearizable));
    assert!(found(&read).is_some());
}

/// The other voter that stays needs a snapshot, and a leader in quarantine sends none.
#[test]
fn r66_a_quarantined_leader_lets_an_outgoing_voter_complete_the_change() {
    let mut cluster = ready(292);
    let odd = cluster.leader().unwrap();
    let (lagging, leaving) = ((odd + 1) % 3, (odd + 2) % 3);
    cluster.kill(lagging);
    write_many(&mut cluster, &[odd], 100);
    cluster.run_for(Duration::from_secs(1));
    cluster.call(odd, removed_by_force(leaving + 1));
    cluster.kill(leaving);
    cluster.kill(odd);

    let quarantine = Quarantine {
        found_at: Index::FIRST,
        finding: Finding::Effects {
            agreed: None,
            hashes: Hashes { own: 1, majority: 2 },
        },
    };
    cluster.start_with(odd, |start| {
        start.restored.as_mut().unwrap().quarantine = Some(quarantine)
    });
    cluster.start(lagging);
    cluster.run_until("the node in quarantine leads", |cluster| {
        cluster.node(odd).raft().unwrap().role() == RoleName::Leader
    });
    cluster.start(leaving);

    cluster.run_until("the intact voter leads", |cluster| {
        cluster.leader() == Some(lagging)
    });
    write(&mut cluster, lagging, "after");
}

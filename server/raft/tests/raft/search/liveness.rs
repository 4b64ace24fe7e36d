//! The end of each random run (I20): without faults, the group works again, whatever state the adversary has left.
//! It then meets three more faults, and recovers between them. Unlike the faults before, each is alone and lasts, so the
//! group must cope with it in time.

use std::time::Duration;

use raftkv_raft::{Config, Index, NodeId};

use super::cluster::Cluster;
use super::member::{Input, slot};

/// Number of election time-outs that each step may take.
const TIMEOUTS: u32 = 40;

/// A fault in a healthy group with this leader, and the check of what the group does about it.
type LastFault = fn(&mut Cluster, usize, &Config);

const LAST_FAULTS: [LastFault; 3] = [isolate_leader, isolate_successor, hang_disk_in_an_election];

/// # Panics
/// When the group does not recover, or does not cope with one of the last faults.
pub(super) fn check(cluster: &mut Cluster, config: &Config) {
    for fault in LAST_FAULTS {
        let leader = recover(cluster, config);
        fault(cluster, leader, config);
    }
}

/// Ends all faults, and returns the leader once the group serves again.
fn recover(cluster: &mut Cluster, config: &Config) -> usize {
    let limit = config.election_timeout * TIMEOUTS;
    cluster.pace_us = 100;
    cluster.split(|_| true);
    for node in 0..cluster.size() {
        cluster.members[node].is_slow = false;
        cluster.input(node, Input::Tick);
    }
    // Earlier transfers and changes can still end a leadership, so an attempt may fail.
    let mut attempts = 0..3;
    loop {
        let is_settled = cluster.run_until(limit, |cluster| settled_leader(cluster).is_some());
        assert!(is_settled, "I20: no leader brings all members up to date");
        match settled_leader(cluster).and_then(|leader| serve(cluster, leader, config)) {
            Some(leader) => return leader,
            None => assert!(attempts.next().is_some(), "I20: a write, read or transfer fails"),
        }
    }
}

fn isolate_leader(cluster: &mut Cluster, leader: usize, config: &Config) {
    cluster.split(|node| node == leader);
    cluster.input(leader, Input::Write);
    let has_decided = cluster.run_until(config.election_timeout * TIMEOUTS, |cluster| {
        let member = &cluster.members[leader];
        !member.leads() || member.applied() == member.raft().last().index
    });
    assert!(
        has_decided,
        "R11: an isolated leader neither commits nor steps down"
    );
}

/// A leader takes no writes during a transfer, so it must not wait forever for its successor.
fn isolate_successor(cluster: &mut Cluster, leader: usize, config: &Config) {
    let Some(&successor) = other_voters(cluster, leader).first() else {
        return;
    };
    cluster.split(|node| node == slot(successor));
    cluster.input(leader, Input::Transfer(successor));
    let has_ended = cluster.run_until(config.election_timeout * TIMEOUTS, |cluster| {
        cluster.members[leader].raft().transfer_target().is_none()
    });
    assert!(has_ended, "R67: a transfer to an isolated node never ends");
}

/// A node that cannot store the new term still gets its reads confirmed, as long as the others work without it.
fn hang_disk_in_an_election(cluster: &mut Cluster, leader: usize, config: &Config) {
    let [successor, reader, ..] = other_voters(cluster, leader)[..] else {
        return;
    };
    let (reader, limit) = (slot(reader), config.election_timeout / 2);
    cluster.members[reader].is_slow = true;
    cluster.input(leader, Input::Transfer(successor));
    let follows = |cluster: &Cluster| cluster.members[reader].raft().leader() == Some(successor);
    if cluster.run_until(limit, follows) && is_read_confirmed(cluster, slot(successor), limit) {
        assert!(
            is_read_confirmed(cluster, reader, limit),
            "R160: a read at n{reader} waits for its disk"
        );
    }
}

fn other_voters(cluster: &Cluster, leader: usize) -> Vec<NodeId> {
    let voters = cluster.members[leader].raft().configuration().voters.iter();
    voters.copied().filter(|voter| slot(*voter) != leader).collect()
}

/// Reads at a node, and returns whether the read is confirmed within `limit`.
fn is_read_confirmed(cluster: &mut Cluster, reader: usize, limit: Duration) -> bool {
    let before = cluster.totals.reads;
    cluster.read(reader);
    cluster.run_until(limit, |cluster| cluster.totals.reads > before)
}

/// A leader whose whole log all of its members have applied, and that has no change or transfer in progress.
fn settled_leader(cluster: &Cluster) -> Option<usize> {
    let leader = cluster.members.iter().position(|member| member.leads())?;
    let raft = cluster.members[leader].raft();
    let is_idle = raft.configuration().outgoing.is_none() && raft.transfer_target().is_none();
    let is_level = |node: usize, last: Index| {
        let member = &cluster.members[node];
        member.applied() == last && member.raft().leader() == Some(raft.id())
    };
    let mut peers = raft.peer_progress();
    let last = raft.last().index;
    (is_idle && is_level(leader, last) && peers.all(|peer| is_level(slot(peer.peer), last))).then_some(leader)
}

/// Writes, reads at every member, and transfers leadership. Returns the last leader if all of that succeeds.
fn serve(cluster: &mut Cluster, leader: usize, config: &Config) -> Option<usize> {
    let limit = config.election_timeout / 2;
    let raft = cluster.members[leader].raft();
    let (written, configuration) = (raft.last().index.next(), raft.configuration().clone());
    cluster.input(leader, Input::Write);
    let has_committed = cluster.run_until(limit, |cluster| cluster.history.commit().index >= written);
    let mut readers = configuration.members().into_iter();
    let has_read = readers.all(|reader| is_read_confirmed(cluster, slot(reader), limit));
    let target = configuration.voters.last().copied()?;
    cluster.input(leader, Input::Transfer(target));
    let has_transferred = cluster.run_until(limit, |cluster| cluster.members[slot(target)].leads());
    (has_committed && has_read && has_transferred).then_some(slot(target))
}

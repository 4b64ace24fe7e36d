//! The end of each random run (I20): without faults, the group works again, whatever state the adversary has left.

use raftkv_raft::{Config, Index};

use super::cluster::Cluster;
use super::member::{Input, slot};

/// Number of election time-outs that each step may take.
const TIMEOUTS: u32 = 40;

/// # Panics
/// When the group does not recover.
pub(super) fn check(cluster: &mut Cluster, config: &Config) {
    let limit = config.election_timeout * TIMEOUTS;
    cluster.pace_us = 100;
    cluster.split(|_| true);
    for node in 0..cluster.size() {
        cluster.members[node].is_slow = false;
        cluster.input(node, Input::Tick);
    }
    // Earlier transfers and changes can still end a leadership, so an attempt may fail.
    let mut attempts = 0..3;
    let leader = loop {
        let is_settled = cluster.run_until(limit, |cluster| settled_leader(cluster).is_some());
        assert!(is_settled, "I20: no leader brings all members up to date");
        match settled_leader(cluster).and_then(|leader| serve(cluster, leader, config)) {
            Some(leader) => break leader,
            None => assert!(attempts.next().is_some(), "I20: a write, read or transfer fails"),
        }
    };
    cluster.split(|node| node == leader);
    cluster.input(leader, Input::Write);
    let has_decided = cluster.run_until(limit, |cluster| {
        let member = &cluster.members[leader];
        !member.leads() || member.applied() == member.raft().last().index
    });
    assert!(
        has_decided,
        "R11: an isolated leader neither commits nor steps down"
    );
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
    let has_read = configuration.members().into_iter().all(|reader| {
        let before = cluster.totals.reads;
        cluster.read(slot(reader));
        cluster.run_until(limit, |cluster| cluster.totals.reads > before)
    });
    let target = configuration.voters.last().copied()?;
    cluster.input(leader, Input::Transfer(target));
    let has_transferred = cluster.run_until(limit, |cluster| cluster.members[slot(target)].leads());
    (has_committed && has_read && has_transferred).then_some(slot(target))
}

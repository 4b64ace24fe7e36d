//! A leader outside the healed core keeps its faults, and may lead for as long as it hears a quorum. This file says what the
//! final check (I20) can still demand then. It follows the section "Partitions" of docs/reference/nodes.md.

use raftkv_raft::{NodeId, Raft};

use super::{Micros, World};

/// Share of lost or late messages from which a link loses "many packets", in parts per million.
const LOSSY_PPM: u32 = 50_000;

impl World {
    /// Returns the leader, if it is outside the core. One with a hanging thread does not count, because its links are healed.
    pub(super) fn outside_leader(&self, core: &[usize]) -> Option<usize> {
        self.leader()
            .filter(|leader| !core.contains(leader) && !self.hanging().contains(leader))
    }

    /// Returns the machines of the core that must serve: all, unless some lack a sound link to a leader outside.
    pub(super) fn reached_by_leader(&self, core: &[usize]) -> Vec<usize> {
        let leader = self.outside_leader(core);
        let is_reached = |slot: &usize| leader.is_none_or(|leader| self.is_link_sound(leader, *slot));
        core.iter().copied().filter(is_reached).collect()
    }

    fn are_connected(&self, one: usize, other: usize) -> bool {
        !self.network.is_cut(one, other) && !self.network.is_cut(other, one)
    }

    fn is_link_sound(&self, one: usize, other: usize) -> bool {
        let is_poor =
            |from, to| self.network.is_slow(from, to) || self.network.loss_ppm(from, to) >= LOSSY_PPM;
        self.are_connected(one, other) && !is_poor(one, other) && !is_poor(other, one)
    }

    /// Returns the other voters that run, and are connected to a leader.
    fn voters_connected_to<'a>(&'a self, leader: usize, raft: &'a Raft) -> impl Iterator<Item = usize> + 'a {
        (0..self.machines.len()).filter(move |slot| {
            let machine = &self.machines[*slot];
            let votes = raft.configuration().is_voter(NodeId(machine.identity.0));
            *slot != leader && votes && machine.process.is_some() && self.are_connected(leader, *slot)
        })
    }

    /// Returns a leader outside the core that has committed an entry since this time, but needs slow or lossy links of its own
    /// for that. Writes can then miss their timeouts.
    pub(super) fn leader_with_poor_links(&self, core: &[usize], since: Micros) -> Option<usize> {
        let leader = self.outside_leader(core)?;
        let raft = self.machines[leader].process.as_ref()?.node.raft()?;
        let (mut sound, poor): (Vec<usize>, Vec<usize>) = self
            .voters_connected_to(leader, raft)
            .partition(|slot| self.is_link_sound(leader, *slot));
        sound.push(leader);
        let has_committed = self.observer.committed_at > Some(since);
        (has_committed && !poor.is_empty() && !self.can_go_on(&sound)).then_some(leader)
    }

    /// Returns a leader outside the core whose state is damaged, if all voters that it reaches need a snapshot.
    pub(super) fn stranded_leader(&self, core: &[usize]) -> Option<usize> {
        let leader = self
            .outside_leader(core)
            .filter(|leader| self.machines[*leader].is_damaged())?;
        let raft = self.machines[leader].process.as_ref()?.node.raft()?;
        let mut voters = self.voters_connected_to(leader, raft);
        voters
            .all(|slot| needs_snapshot(raft, NodeId(self.machines[slot].identity.0)))
            .then_some(leader)
    }
}

/// Returns whether the next entry for a follower has left the log of its leader.
pub(super) fn needs_snapshot(leader: &Raft, follower: NodeId) -> bool {
    leader
        .progress(follower)
        .is_some_and(|progress| progress.next <= leader.base().index)
}

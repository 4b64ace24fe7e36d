//! Whole directories that move, are copied, or return in an older state (R99, I43). One member of three has such a
//! fault at a time, and the cluster gets time to recover.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::SECOND;
use super::site::{Machine, Role, Site, address};
use crate::simulation::queue::Micros;
use crate::simulation::trace::Traced;

/// Longest delay of the messages of a node that is about to move.
const LAG_US: Micros = 12 * SECOND;

/// Time after which the members take a silent process for ended, and a margin.
const SILENCE_US: Micros = 8 * SECOND;

pub(super) fn story(site: &mut Site, rng: &mut Rng) {
    site.loss_percent = 0;
    site.checks.revisions = Some(BTreeSet::new());
    site.grow();
    for _ in 0..2 {
        let running = (0..site.machines.len()).filter(|slot| site.machines[*slot].node.is_some());
        let slot = rng.choice(running.collect::<Vec<_>>()).expect("a node runs");
        match rng.u8(..3) {
            0 => site.move_directory(slot, rng),
            1 => site.run_copy(slot, rng),
            _ => site.put_back_older(slot, rng),
        }
        site.wait_for_all_voters();
    }
}

impl Site {
    /// Copies a directory to a new machine, and returns its slot.
    pub(super) fn copy_directory(&mut self, slot: usize) -> usize {
        let mut copy = Machine::default();
        let original = &self.machines[slot];
        (copy.identity, copy.home, copy.log) = (original.identity, original.home, original.log.clone());
        self.machines.push(copy);
        let to = self.machines.len() - 1;
        self.note(Some(slot), Traced::Step, format!("copied to slot {to}"));
        to
    }

    /// Stops a node whose last messages are late, and starts it at another address.
    fn move_directory(&mut self, slot: usize, rng: &mut Rng) {
        self.machines[slot].lag_us = rng.u64(..LAG_US);
        self.run_for(rng.u64(..SILENCE_US));
        self.kill(slot);
        let to = self.copy_directory(slot);
        self.machines[slot].log = None;
        self.run_for(rng.u64(..2 * SECOND));
        self.start(to);
        self.run_for(LAG_US);
    }

    /// Starts a copy beside its original, and then stops the original for a while. The copy or the other members restart.
    fn run_copy(&mut self, slot: usize, rng: &mut Rng) {
        let copy = self.copy_directory(slot);
        self.run_for(rng.u64(..3 * SECOND));
        self.start(copy);
        self.run_for(SECOND);
        self.checks.copy = Some(copy);
        self.kill(slot);
        let restarts_itself = rng.bool();
        for other in 0..self.machines.len() {
            if self.machines[other].node.is_some() && (other == copy) == restarts_itself {
                self.kill(other);
                self.start(other);
            }
        }
        self.run_for(SILENCE_US);
        self.kill(copy);
        self.machines[copy].log = None;
        self.start(slot);
    }

    /// Restarts a follower from an older copy of its directory.
    pub(super) fn put_back_older(&mut self, slot: usize, rng: &mut Rng) {
        let (older, identity) = (self.machines[slot].log.clone(), self.machines[slot].identity);
        let leader = self.leader().filter(|(leader, _)| *leader != slot);
        self.run_for(SECOND + rng.u64(..SECOND));
        // Only the leader that has received the acknowledgements can notice the loss.
        if leader.is_none() || leader != self.leader() {
            return;
        }
        self.kill(slot);
        self.machines[slot].log = older;
        self.start(slot);
        self.run_for(2 * SECOND);
        if leader == self.leader() && self.machines[slot].identity == identity {
            self.violate("I43", Some(slot), "keeps its identity with an older directory");
        }
    }

    /// Runs until all running nodes take part, and list exactly each other at their present addresses.
    pub(super) fn wait_for_all_voters(&mut self) {
        let end = self.now + 30 * SECOND;
        while self.checks.violation.is_none() {
            let running = || {
                self.machines
                    .iter()
                    .enumerate()
                    .filter(|(_, one)| one.node.is_some() && one.role == Role::Member)
            };
            let expected: BTreeSet<_> = running()
                .map(|(slot, one)| (one.identity, address(slot), true))
                .collect();
            let is_whole = |one: &Machine| {
                let members = one.membership().into_iter().flat_map(|all| all.members);
                let listed = members.map(|member| (member.identity.0, member.address, member.voter));
                one.node.as_ref().is_some_and(|node| node.mode().votes)
                    && listed.collect::<BTreeSet<_>>() == expected
            };
            let Some((slot, _)) = running().find(|(_, one)| !is_whole(one)) else {
                return;
            };
            if self.now >= end {
                return self.violate("I43", Some(slot), "is no voter of a whole cluster after 30 s");
            }
            self.run_for(SECOND / 2);
        }
    }
}

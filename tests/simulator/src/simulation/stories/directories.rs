//! Whole directories that move, are copied, or return in an older state (R99, I43). One member of three has such a
//! fault at a time, and the cluster gets time to recover.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::SECOND;
use super::site::{Host, Role, Site, address};
use crate::simulation::queue::Micros;
use crate::simulation::trace::Traced;

/// Longest delay of the messages of a node that is about to move.
const LAG_US: Micros = 12 * SECOND;

/// Time after which the members take a silent process for ended, and a margin.
const SILENCE_US: Micros = 8 * SECOND;

pub(super) fn story(site: &mut Site, rng: &mut Rng) {
    site.set_links(false, site.delay_us);
    site.checks.revisions = Some(BTreeSet::new());
    site.grow();
    for _ in 0..2 {
        let running = (0..site.hosts.len()).filter(|slot| site.node(*slot).is_some());
        let slot = rng.choice(running.collect::<Vec<_>>()).expect("a node runs");
        match rng.u8(..4) {
            0 => site.move_directory(slot, rng),
            1 => site.run_copy(slot, rng),
            2 => site.copy_in_two_passes(slot, rng),
            _ => site.put_back_older(slot, rng),
        }
        site.wait_for_all_voters();
    }
}

impl Site {
    /// Copies a directory to a new machine, and returns its slot.
    pub(super) fn copy_directory(&mut self, slot: usize) -> usize {
        let (home, to) = (self.hosts[slot].home, self.hosts.len());
        self.hosts.push(Host {
            home,
            ..Host::default()
        });
        self.cluster.copy_directory(slot, to);
        self.note(Some(slot), Traced::Step, format!("copied to slot {to}"));
        to
    }

    /// Stops a node whose last messages are late, and starts it at another address.
    fn move_directory(&mut self, slot: usize, rng: &mut Rng) {
        self.cluster.set_lag(slot, rng.u64(..LAG_US));
        self.run_for(rng.u64(..SILENCE_US));
        self.kill(slot);
        let to = self.copy_directory(slot);
        self.cluster.wipe(slot);
        self.run_for(rng.u64(..2 * SECOND));
        self.start(to);
        self.run_for(LAG_US);
    }

    /// Starts a copy beside its original, and then stops the original for a while. The copy or the other members restart.
    pub(super) fn run_copy(&mut self, slot: usize, rng: &mut Rng) {
        let copy = self.copy_directory(slot);
        self.run_for(rng.u64(..3 * SECOND));
        self.start(copy);
        self.run_for(SECOND);
        self.checks.copy = Some(copy);
        self.kill(slot);
        let restarts_itself = rng.bool();
        for other in 0..self.hosts.len() {
            if self.node(other).is_some() && (other == copy) == restarts_itself {
                self.kill(other);
                self.start(other);
            }
        }
        self.run_for(SILENCE_US);
        self.kill(copy);
        self.cluster.wipe(copy);
        self.start(slot);
    }

    /// Copies a directory while its node runs, and again when the whole cluster has stopped. So no leader remembers what the
    /// node has acknowledged (R107).
    pub(super) fn copy_in_two_passes(&mut self, slot: usize, rng: &mut Rng) {
        self.run_for(SECOND);
        let first = self.cluster.files(slot);
        self.run_for(SECOND + rng.u64(..SECOND));
        // The last batches may be lost without a trace, as in a crash.
        let acknowledged = self.cluster.raft(slot).map(|raft| raft.persisted_index());
        self.run_for(SECOND / 2);
        let running = Vec::from_iter((0..self.hosts.len()).filter(|other| self.cluster.is_up(*other)));
        running.iter().for_each(|other| self.kill(*other));
        self.cluster
            .put_files(slot, self.cluster.files(slot).on_top_of(first, rng));
        self.start(slot);
        if self
            .cluster
            .raft(slot)
            .is_some_and(|raft| Some(raft.last().index) < acknowledged)
        {
            self.violate(
                "I43",
                Some(slot),
                "keeps its identity with a log that lacks its end",
            );
        }
        running.iter().for_each(|other| self.start(*other));
    }

    /// Restarts a follower from an older copy of its directory.
    pub(super) fn put_back_older(&mut self, slot: usize, rng: &mut Rng) {
        let (older, identity) = (self.cluster.files(slot), self.identity(slot));
        let leader = self.leader().filter(|(leader, _)| *leader != slot);
        self.run_for(SECOND + rng.u64(..SECOND));
        // Only the leader that has received the acknowledgements can notice the loss.
        if leader.is_none() || leader != self.leader() {
            return;
        }
        self.kill(slot);
        self.cluster.put_files(slot, older);
        self.start(slot);
        self.run_for(2 * SECOND);
        if leader == self.leader() && self.identity(slot) == identity {
            self.violate("I43", Some(slot), "keeps its identity with an older directory");
        }
    }

    /// Runs until all running nodes take part, and list exactly each other at their present addresses.
    pub(super) fn wait_for_all_voters(&mut self) {
        let end = self.now() + 30 * SECOND;
        while self.checks.violation.is_none() {
            let running = || {
                (0..self.hosts.len())
                    .filter(|slot| self.cluster.is_up(*slot) && self.hosts[*slot].role == Role::Member)
            };
            let expected =
                BTreeSet::from_iter(running().map(|slot| (self.identity(slot), address(slot), true)));
            let is_whole = |slot: usize| {
                let listed = self
                    .members(slot)
                    .into_iter()
                    .map(|member| (member.identity, member.address, member.voter));
                self.cluster.node(slot).mode().votes && BTreeSet::from_iter(listed) == expected
            };
            let Some(slot) = running().find(|slot| !is_whole(*slot)) else {
                return;
            };
            if self.now() >= end {
                return self.violate("I43", Some(slot), "is no voter of a whole cluster after 30 s");
            }
            self.run_for(SECOND / 2);
        }
    }
}

//! Which faults may combine? No store survives every combination, so one function decides what the manual promises. An action
//! that it refuses does not take place, and any other must leave all invariants intact.
//!
//! | action | the manual promises to survive it if | page in docs/operations/ |
//! |---|---|---|
//! | a node loses its data; the voters change | a majority keeps its data, whichever of the requested changes take effect | repair.md |
//! | a member is removed | no other removal and no move is under way | members.md |
//! | the state of a node is damaged | another member has an intact one, although it may be down or lag | repair.md |
//! | a state is unreadable; a node is put in quarantine | the other of these two has not happened | repair.md |
//! | a node moves | it knows where all members are, no other node moves, and another member knows it, unless it votes alone | members.md |
//! | two nodes exchange their addresses | each may move, and is in a quorum without the other; no state is damaged | members.md |
//! | a node is rolled back | it is the only copy in use, and the others have all that it has promised | emergencies.md |
//! | a copy or a former machine runs | it is the only copy in use, and the others have stored the last change | members.md |
//! | a directory is recovered | it is intact | emergencies.md |
//!
//! Any number of disks may also be lost at once (`Disaster::LoseDisks`). That can cost the quorum, but never safety.
//!
//! Any number of nodes may also be rolled back at once, whatever the others have, if that is the only mistake
//! (`Disaster::RollBackAnyway`). That can cost writes, but a node that has them must keep them, and warn (`lost_writes.rs`).

use std::collections::BTreeSet;

use raftkv_protocol::ClusterVersion;
use raftkv_raft::{Configuration, NodeId};

use super::World;
use super::copies::{KeptCopy, Provenance};
use super::machine::Machine;

/// A change of the voters that can cost a quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Shrinking {
    /// The member on this machine is removed.
    Removal(usize),
    /// Exactly the members on these machines vote.
    Switch(Vec<usize>),
}

/// An action that only some states of the cluster survive.
#[derive(Clone, Copy)]
pub(super) enum Risk<'a> {
    /// These machines lose their data, or stay away for good.
    Loss(&'a [usize]),
    Change(&'a Shrinking),
    DamagedState(usize),
    /// Reads of the state fail, for a while or for good.
    UnreadableState,
    /// A healthy node is reported as diverged.
    Quarantine,
    Move(usize),
    /// The two members exchange their addresses.
    Swap(usize, usize),
    /// The machine restarts from this copy.
    RollBack(usize, &'a KeptCopy),
    /// Likewise, but the cluster need only notice a loss of writes.
    RollBackAnyway(&'a KeptCopy),
    /// The copy runs on a further machine.
    SecondProcess(&'a KeptCopy),
    /// A new cluster is made from the machine's directory, or from a later copy of it.
    Recovery(usize),
}

impl World {
    /// Returns whether the manual promises that the cluster survives this action now.
    pub(super) fn may_risk(&self, risk: Risk<'_>) -> bool {
        let is_copy_in_use = self.machines.iter().any(Machine::runs_a_copy);
        // Older versions lack some of the rules by which nodes notice a copy.
        let is_only_copy =
            |copy: &KeptCopy| !is_copy_in_use && copy.version >= ClusterVersion::LOWEST_SERVING;
        match risk {
            Risk::Loss(slots) => self.keeps_quorum(slots, None),
            Risk::Change(change) => {
                let is_removal = |change: &Shrinking| matches!(change, Shrinking::Removal(_));
                let is_second_removal = is_removal(change) && self.asked_changes().any(is_removal);
                // A node that moves knows only the members that it has left behind.
                !(is_second_removal || is_removal(change) && self.is_any_moving())
                    && self.keeps_quorum(&[], Some(change))
            }
            Risk::DamagedState(slot) => {
                let is_source = |other: &Machine| {
                    other.slot != slot && !other.is_damaged() && self.is_good_member(other.slot)
                };
                !self.machines[slot].is_left_out
                    && self.machines.iter().filter(|machine| machine.is_moving).count() < 2
                    && self.machines.iter().any(is_source)
                    && self.may_risk(Risk::UnreadableState)
            }
            // A node in quarantine neither sends a state nor repairs itself.
            Risk::UnreadableState => !self.observer.has_accused(),
            Risk::Quarantine => !self.has_damaged(),
            Risk::Move(slot) => {
                let is_unsettled =
                    |machine: &Machine| machine.is_moving || machine.provenance == Provenance::Copy;
                !self.machines.iter().any(is_unsettled)
                    && self.member_in(slot).is_some_and(|member| {
                        self.machines[slot].good_identity() == Some(member)
                            && self.can_be_confirmed(slot, member)
                    })
                    && self.observer.is_initialized(slot)
                    && self.knows_where_all_are(slot)
            }
            Risk::Swap(one, other) => {
                !self.machines.iter().any(Machine::is_damaged)
                    && self.keeps_quorum(&[one], None)
                    && self.keeps_quorum(&[other], None)
                    && self.may_risk(Risk::Move(one))
                    && self.may_risk(Risk::Move(other))
            }
            Risk::RollBack(slot, copy) => {
                is_only_copy(copy)
                    && self.observer.is_outlived(&copy.view, true)
                    && self.keeps_quorum(&[slot], None)
            }
            Risk::RollBackAnyway(copy) => {
                let is_another_mistake = |machine: &Machine| machine.is_left_out && !machine.is_given_up;
                is_only_copy(copy)
                    && self.observer.is_of_chosen(&copy.view)
                    && !self.machines.iter().any(is_another_mistake)
            }
            Risk::SecondProcess(copy) => {
                is_only_copy(copy)
                    && !copy.view.is_a_quorum()
                    && !self.is_any_moving()
                    && self.observer.is_outlived(&copy.view, false)
            }
            Risk::Recovery(slot) => {
                let machine = &self.machines[slot];
                machine.has_intact_files() && machine.has_run_with_identity
                    && !(machine.is_left_out || machine.is_moving || machine.is_given_up)
                    // The bootstrap entry alone is nothing to recover. That refusal has its own test.
                    && self.observer.durable_entries(slot) > 1
            }
        }
    }

    /// Returns whether a majority of each configuration that can come about has all data without these machines.
    fn keeps_quorum(&self, lost: &[usize], change: Option<&Shrinking>) -> bool {
        // Two nodes that have exchanged their addresses cannot vote for each other.
        let unheard = self.machines.iter().filter(|machine| machine.is_moving).nth(1);
        let is_kept = |machine: &&Machine| {
            !lost.contains(&machine.slot) && unheard.is_none_or(|one| one.slot != machine.slot)
        };
        let kept = || self.machines.iter().filter(is_kept);
        let mut possible = Vec::from_iter(
            self.observer
                .configurations_in_force()
                .iter()
                .map(|known| (**known).clone()),
        );
        if possible.is_empty() {
            // Each founder is a voter as soon as the cluster exists.
            let plan = &self.scenario.plan;
            let spent = kept()
                .filter(|machine| machine.has_lost_data() || machine.wipes > 0)
                .count()
                + lost.len();
            return change.is_none() && 2 * spent < plan.bootstrapping_nodes();
        }
        let is_on = |slots: &[usize], node: &NodeId| {
            self.observer.slot_of(*node).is_some_and(|at| slots.contains(&at))
        };
        let members = BTreeSet::from_iter(possible.iter().flat_map(Configuration::members));
        let changes = Vec::from_iter(self.asked_changes().chain(change));
        for change in &changes {
            if let Shrinking::Switch(slots) = change {
                let mut switched =
                    Configuration::of_voters(slots.iter().filter_map(|slot| self.member_in(*slot)));
                switched.learners = members.difference(&switched.voters).copied().collect();
                possible.push(switched);
            }
        }
        for change in &changes {
            if let Shrinking::Removal(slot) = change {
                let smaller = Vec::from_iter(possible.iter().cloned().map(|mut smaller| {
                    smaller.voters.retain(|voter| !is_on(&[*slot], voter));
                    smaller
                }));
                possible.extend(smaller);
            }
        }
        let good = BTreeSet::from_iter(kept().filter_map(Machine::good_identity));
        // A member without a log can get one only through members that have one.
        let has_log = |node: &NodeId| {
            self.observer
                .slot_of(*node)
                .is_some_and(|slot| self.observer.is_initialized(slot))
        };
        // A learner that has lost its data may still be promoted, for the progress that it had.
        let lasts = |known: &Configuration| is_quorum(known, &good, known.learners.difference(&good).count());
        members.intersection(&good).any(has_log) && possible.iter().all(lasts)
    }

    /// Returns whether another member can confirm a new address of this one, or none has to. A forced promotion can give
    /// the only voter a peer whose log ends before that voter's admission. Each of the two would wait for the other.
    fn can_be_confirmed(&self, slot: usize, member: NodeId) -> bool {
        let mut others = (0..self.machines.len()).filter(|other| *other != slot);
        let in_force = self.observer.configurations_in_force();
        let mut voters = in_force
            .iter()
            .flat_map(|known| known.voters.iter().chain(known.outgoing.iter().flatten()));
        voters.all(|voter| *voter == member)
            || others.any(|other| self.is_good_member(other) && self.observer.knows_member(other, member))
    }

    /// Returns whether a moving node has durably stored all addresses. Otherwise two nodes that moved could never find each
    /// other again. Without its own last move, its directory is like an older copy.
    fn knows_where_all_are(&self, node: usize) -> bool {
        let machine = &self.machines[node];
        let (Some(known), Some(process)) = (&machine.known_members, &machine.process) else {
            return false;
        };
        let decided = self.observer.decided_configuration();
        let are_all = decided.is_some_and(|decided| known.configuration() == **decided);
        let are_there = self.machines[..self.scenario.plan.nodes].iter().all(|other| {
            let stored = known.everyone().find(|member| member.identity == other.identity);
            // A crash can have undone the snapshot from which the node had its members.
            let is_remembered = || process.node.receiver_at(&other.address) == Some(other.identity);
            stored.is_none_or(|member| member.address == other.address && is_remembered())
        });
        let is_durable = process.syncing.is_none() && process.writes.is_empty() && process.install.is_none();
        is_durable && are_all && are_there
    }
}

/// Returns whether these nodes are a majority of each half, with `against` additional votes against them.
pub(super) fn is_quorum(configuration: &Configuration, these: &BTreeSet<NodeId>, against: usize) -> bool {
    let mut halves = std::iter::once(&configuration.voters).chain(&configuration.outgoing);
    halves.all(|half| 2 * half.intersection(these).count() > half.len() + 2 * against)
}

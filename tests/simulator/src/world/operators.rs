//! Operators. They ask a node, through the interface that clients use, for another leader or other members.
//!
//! They examine the cluster before each request, as people would. A removed node restarts with an empty disk.
//! A node that lost its disk is replaced. A learner is promoted. No node that a majority needs is removed. A
//! request may still fail, run twice or arrive late, because it uses the same network as all others.
//!
//! Sometimes they force a change that would be refused because too few nodes are live. Even then a majority
//! holds all data. No data may be lost, no node may commit alone, and the change completes when the nodes are
//! back. It may only take longer. A node that never held the log never votes, even with force: such a request
//! is refused, because the cluster might never have a leader again.
//!
//! Nodes change their address one at a time, or two exchange theirs. Operators wait until the cluster has stored the
//! latest addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use raftkv_log::membership::Membership;
use raftkv_protocol::{
    Address, Answer, ErrorCode, Force, MemberCommand, MemberTableRequest, NodeName, Placement, Promotion,
    Request, Response,
};
use raftkv_raft::simulation::mark;
use raftkv_raft::{Configuration, NodeId};

use super::copies::Provenance;
use super::machine::{self, Waiting};
use super::promises::{Risk, Shrinking, is_quorum};
use super::wire::answer_words;
use super::{Happening, Micros, World};
use crate::observer::MemberTableRequestSent;
use crate::operators::Operation;
use crate::schedule::{NodeSet, Remains};
use crate::trace::Traced;

/// Time for which a machine is down while it gets an empty disk or other flags.
pub(super) const REFIT_US: Micros = 20_000;
/// Factor by which a node may execute a request later than its operator waits: clocks differ, and a paused
/// clock stands still.
const AFTERMATH: Micros = 3;

/// Identifier of one request of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OperationId(u64);

/// Requested change of members that may still be executed.
#[derive(Debug)]
struct AskedChange {
    until: Micros,
    /// Member that the change removes.
    leaves: Option<NodeId>,
    shrinking: Option<Shrinking>,
    forced: Option<Forced>,
}

/// Kind of a forced change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Forced {
    /// Removal while no majority of the other members runs.
    AgainstTheOdds,
    /// Any other removal, or a promotion.
    Other,
}

/// State of the operators in a run.
#[derive(Debug, Default)]
pub(super) struct Operators {
    asked: BTreeMap<OperationId, AskedChange>,
    pub(super) member_table_calls: BTreeMap<OperationId, MemberTableRequestSent>,
    pub(super) operations: u64,
    /// Whether two members have moved at once. They find each other only through a leader.
    pub(super) has_swapped: bool,
}

impl World {
    /// Sends an operation to a node, and waits up to `patience_us`.
    pub(super) fn operate(&mut self, operation: Operation, via: usize, patience_us: Micros) {
        if via >= self.scenario.plan.nodes {
            return;
        }
        if let Operation::MemberTable(call) = operation {
            self.call_member_table(call, via, patience_us);
        } else if let Operation::Prefer(nodes) | Operation::Voters(nodes) = operation {
            self.place(nodes, matches!(operation, Operation::Voters(_)), via, patience_us);
        } else if let Some(command) = self.command_for(operation) {
            self.command(command, via, patience_us);
        }
    }

    fn command_for(&mut self, operation: Operation) -> Option<MemberCommand> {
        match operation {
            Operation::Transfer { to: None } => Some(MemberCommand::TransferLeader { to: None }),
            Operation::Transfer { to: Some(slot) } => {
                let name = self.machines.get(slot)?.name.clone();
                Some(MemberCommand::TransferLeader { to: Some(name) })
            }
            Operation::Leave { node, force } => self.command_to_leave(node, force),
            Operation::Enter {
                node,
                at,
                promotion,
                force,
            } => {
                let last = self.scenario.plan.nodes - 1;
                (node <= last && at <= last).then_some(())?;
                self.command_to_enter(node, at, promotion, force)
            }
            Operation::Move { node } => {
                self.move_to_another_address(node);
                None
            }
            Operation::Swap { node, other } => {
                self.swap_addresses(node, other);
                None
            }
            Operation::MemberTable(_) | Operation::Prefer(_) | Operation::Voters(_) => None,
        }
    }

    /// Prefers the members on these machines, or makes them the voters.
    fn place(&mut self, nodes: NodeSet, are_voters: bool, via: usize, patience_us: Micros) {
        let slots = (0..self.scenario.plan.nodes)
            .filter(|slot| nodes.contains(*slot) && self.member_in(*slot).is_some());
        let names = Vec::from_iter(slots.clone().map(|slot| self.machines[slot].name.clone()));
        let switch = Shrinking::Switch(slots.collect());
        if !self.is_reachable(via) || (are_voters && !self.may_risk(Risk::Change(&switch))) {
            return;
        }
        let operation = self.next_operation_id();
        let placement = match are_voters {
            true => {
                self.expect_change(operation, (None, None), patience_us);
                self.operators
                    .asked
                    .entry(operation)
                    .and_modify(|asked| asked.shrinking = Some(switch));
                self.observer.switch_sent(&names);
                Placement::Voters(names)
            }
            false => Placement::Prefer(names),
        };
        self.trace_operation(via, operation, &placement);
        let request = Request::MemberTable(MemberTableRequest::Place(placement).into());
        self.hand(via, Waiting::Operator(operation), request, patience_us);
    }

    pub(super) fn command_to_leave(&mut self, node: usize, force: Force) -> Option<MemberCommand> {
        self.member_in(node)?;
        self.may_risk(Risk::Change(&Shrinking::Removal(node)))
            .then(|| MemberCommand::Remove {
                name: self.machines[node].name.clone(),
                force,
            })
    }

    /// Returns the member with the name of this machine.
    pub(super) fn member_in(&self, slot: usize) -> Option<NodeId> {
        let configuration = self.observer.decided_configuration()?;
        let has_name = |id: &&NodeId| self.observer.slot_of(**id) == Some(slot);
        let voter = configuration.voters.iter().find(has_name);
        voter
            .or_else(|| configuration.learners.iter().find(has_name))
            .copied()
    }

    fn command_to_enter(
        &mut self,
        node: usize,
        at: usize,
        promotion: Promotion,
        force: Force,
    ) -> Option<MemberCommand> {
        let configuration = self.observer.decided_configuration()?.clone();
        let machine = &self.machines[node];
        if machine.is_left_out || machine.displaced_by.is_some() {
            return None;
        }
        let (name, identity) = (machine.name.clone(), NodeId(machine.identity.0));
        if configuration.voters.contains(&identity) {
            return None;
        }
        if configuration.is_member(identity) {
            return Some(MemberCommand::Promote { name, force });
        }
        if self.observer.was_removed(identity) {
            self.start_anew(node, at);
        } else {
            self.join_request_elsewhere(node, at);
        }
        if self.member_in(node).is_some() {
            return Some(MemberCommand::Replace { name, force });
        }
        // The node either sends join requests itself, or is added at its address.
        let machine = &self.machines[node];
        let address = machine.joins.is_none().then(|| machine.address.clone());
        Some(MemberCommand::Add {
            name,
            address,
            promotion,
        })
    }

    /// Restarts a removed node with an empty disk and the instruction to join.
    pub(super) fn start_anew(&mut self, node: usize, at: usize) {
        let identity = NodeId(self.machines[node].identity.0);
        let in_force = self.observer.configurations_in_force();
        if node == at
            || in_force
                .iter()
                .any(|configuration| configuration.is_member(identity))
        {
            return;
        }
        self.kill(node, Remains::Synced, REFIT_US);
        let machine = &mut self.machines[node];
        machine.replace_disk(&self.scenario.plan);
        machine.joins = Some(at);
        self.start_again(node);
    }

    /// Directs the join requests of a node to `at`, unless their current recipient runs and belongs to a
    /// cluster.
    pub(super) fn join_request_elsewhere(&mut self, node: usize, at: usize) {
        let Some(joins) = self.machines[node].joins else {
            return;
        };
        if node == at || self.observer.is_initialized(joins) && self.machines[joins].process.is_some() {
            return;
        }
        self.kill(node, Remains::PageCache, REFIT_US);
        self.machines[node].joins = Some(at);
        self.start_again(node);
    }

    /// Restarts a machine that did not run and would stay down.
    fn start_again(&mut self, slot: usize) {
        let after = self.machines[slot].life;
        self.queue
            .push(self.now + REFIT_US, Happening::Start { slot, after });
    }

    /// Operators see whether a node is down or hangs, and try again later.
    pub(super) fn is_reachable(&self, via: usize) -> bool {
        let machine = &self.machines[via];
        machine.process.is_some() && machine.paused_until <= self.now && !machine.is_left_out
    }

    /// Sends a command.
    fn command(&mut self, command: MemberCommand, via: usize, patience_us: Micros) {
        if !self.is_reachable(via) {
            return;
        }
        let leaves = match &command {
            MemberCommand::Remove { name, .. } => self.member_called(name),
            MemberCommand::Add { .. }
            | MemberCommand::Promote { .. }
            | MemberCommand::Replace { .. }
            | MemberCommand::TransferLeader { .. } => None,
        };
        let forced = self.forced(&command, leaves);
        let operation = self.next_operation_id();
        if !matches!(command, MemberCommand::TransferLeader { .. }) {
            self.expect_change(operation, (leaves, forced), patience_us);
        }
        self.observer.command_sent(&command);
        self.trace_operation(via, operation, &command);
        let waiting = Waiting::Operator(operation);
        self.hand(via, waiting, Request::Member(command), patience_us);
    }

    /// Records a change of members that may be executed from now on.
    pub(super) fn expect_change(
        &mut self,
        operation: OperationId,
        (leaves, forced): (Option<NodeId>, Option<Forced>),
        patience_us: Micros,
    ) {
        let until = self.now + AFTERMATH * patience_us;
        self.operators.asked.insert(
            operation,
            AskedChange {
                until,
                leaves,
                shrinking: leaves
                    .and_then(|member| self.observer.slot_of(member))
                    .map(Shrinking::Removal),
                forced,
            },
        );
    }

    pub(super) fn trace_operation(&mut self, via: usize, operation: OperationId, request: &dyn Debug) {
        self.trace
            .note(self.now, Some(via), Traced::Operator, [operation.0, 0], || {
                format!("{operation:?} {request:?}")
            });
    }

    pub(super) fn next_operation_id(&mut self) -> OperationId {
        self.operators.operations += 1;
        OperationId(self.operators.operations)
    }

    /// Handles the answer to a request.
    pub(super) fn operator_hears(&mut self, by: usize, operation: OperationId, response: &Response) {
        let words = answer_words(response);
        self.trace.note(self.now, Some(by), Traced::Operator, words, || {
            format!("{operation:?} {:?}", response.outcome)
        });
        if let Some(sent) = self.operators.member_table_calls.remove(&operation) {
            self.observer.member_table_answered(by, &sent, response);
        }
        let Some(asked) = self.operators.asked.remove(&operation) else {
            return;
        };
        let leaves = asked.leaves;
        self.check_force(by, asked.forced, response);
        let is_declined = matches!(&response.outcome, Ok(Answer::MemberTable(answer)) if answer.is_err());
        if response.outcome.is_ok()
            && !is_declined
            && let Some(identity) = leaves
            && !self.observer.was_removed(identity)
        {
            let what = format!("{identity} was reported as removed, but is a member");
            self.observer.violate("I25", Some(by), what);
        }
    }

    fn member_called(&self, name: &NodeName) -> Option<NodeId> {
        let node = self.machines.iter().find(|machine| machine.name == *name);
        node.and_then(|node| self.member_in(node.slot))
    }

    fn forced(&self, command: &MemberCommand, leaves: Option<NodeId>) -> Option<Forced> {
        match command {
            MemberCommand::Remove {
                force: Force::Yes, ..
            } => {
                let configuration = self.observer.decided_configuration()?;
                let mut others = configuration.voters.clone();
                others.retain(|voter| Some(*voter) != leaves);
                let runs = |voter: &&NodeId| {
                    let slot = self.observer.slot_of(**voter);
                    slot.is_some_and(|slot| self.machines[slot].process.is_some())
                };
                let is_majority = 2 * others.iter().filter(runs).count() > others.len();
                Some(if is_majority {
                    Forced::Other
                } else {
                    Forced::AgainstTheOdds
                })
            }
            MemberCommand::Promote {
                force: Force::Yes, ..
            } => Some(Forced::Other),
            // Force has another meaning there: the replaced member may still be alive.
            MemberCommand::Replace { .. }
            | MemberCommand::Remove { .. }
            | MemberCommand::Promote { .. }
            | MemberCommand::Add { .. }
            | MemberCommand::TransferLeader { .. } => None,
        }
    }

    /// Checks that no forced request is refused with the advice to use force.
    fn check_force(&mut self, by: usize, forced: Option<Forced>, response: &Response) {
        match &response.outcome {
            Err(failure) if forced.is_some() && failure.message.contains("--force") => {
                let what = format!("refused a forced change: {}", failure.message);
                self.observer.violate("I25", Some(by), what);
            }
            Err(failure) if failure.code != ErrorCode::OutcomeUnknown => {}
            Ok(_) | Err(_) => {
                if forced == Some(Forced::AgainstTheOdds) {
                    mark("operators: a removal was forced though no majority of the others ran");
                }
            }
        }
    }

    /// Returns whether a member runs at an address that no node has stored yet.
    pub(super) fn is_any_moving(&self) -> bool {
        self.machines.iter().any(|machine| machine.is_moving)
    }

    /// Restarts a member at an address that the others do not know.
    pub(super) fn move_to_another_address(&mut self, node: usize) {
        if self.may_risk(Risk::Move(node)) {
            let machine = &mut self.machines[node];
            machine.moves += 1;
            let address = machine::address(node, machine.moves);
            self.restart_at(node, address);
        }
    }

    /// Restarts two members, each at the address of the other.
    fn swap_addresses(&mut self, node: usize, other: usize) {
        if node != other && self.may_risk(Risk::Swap(node, other)) {
            mark("operators: two members exchanged their addresses");
            self.operators.has_swapped = true;
            let former = self.machines[node].address.clone();
            self.restart_at(node, self.machines[other].address.clone());
            self.restart_at(other, former);
        }
    }

    /// Restarts a member at this address. A node that is not yet part of a cluster receives it through new flags.
    fn restart_at(&mut self, node: usize, address: Address) {
        // The members wait for seconds unless they have seen the former process end, and most runs are shorter.
        let remains =
            [Remains::Synced, Remains::PageCache, Remains::PageCache][self.machines[node].rng.usize(..3)];
        self.kill(node, remains, REFIT_US);
        let machine = &mut self.machines[node];
        machine.is_moving = true;
        machine.address = address;
        for other in 0..self.scenario.plan.nodes {
            if !self.observer.is_initialized(other) {
                self.kill(other, Remains::PageCache, REFIT_US);
            }
        }
    }

    /// Records that a node has applied a committed configuration, and marks machines that joined by it.
    pub(super) fn note_members(&mut self, at: usize, stored: &Membership) {
        if self.machines[at].is_left_out {
            return;
        }
        if self.was_recovered() && stored.members.len() > 1 {
            mark("operators: a machine joined a recovered cluster");
        }
        self.machines[at].known_members = Some(stored.clone());
        for machine in &mut self.machines {
            let identity = machine.identity;
            let mut members = stored.everyone();
            let is_stored =
                members.any(|member| member.identity == identity && member.address == machine.address);
            machine.is_moving &= !is_stored;
        }
    }

    /// Drops all pending requests: their recipients no longer exist.
    pub(super) fn begin_operators_anew(&mut self) {
        self.operators.asked.clear();
        self.operators.member_table_calls.clear();
    }

    /// Returns whether a requested change of members may still be executed.
    pub(super) fn is_change_asked(&self) -> bool {
        self.operators.asked.values().any(|asked| asked.until > self.now)
    }

    /// Returns those of these changes that can cost a quorum.
    pub(super) fn asked_changes(&self) -> impl Iterator<Item = &Shrinking> {
        let open = self
            .operators
            .asked
            .values()
            .filter(|asked| asked.until > self.now);
        open.filter_map(|asked| asked.shrinking.as_ref())
    }

    /// Returns whether the members may change, automatically or by a request.
    pub(super) fn may_members_change(&self) -> bool {
        let in_force = self.observer.configurations_in_force();
        let is_settled = |configuration: &Configuration| {
            configuration.outgoing.is_none() && configuration.learners.is_empty()
        };
        self.is_change_asked()
            || self.is_machine_expected()
            || (0..self.machines.len()).any(|slot| self.is_awaited(slot) && self.member_in(slot).is_none())
            || in_force.len() > 1
            || !in_force.iter().all(|known| is_settled(known))
    }

    /// Returns whether these machines can commit entries in every configuration in force.
    pub(super) fn can_go_on(&self, core: &[usize]) -> bool {
        // A member without a log can get one only through members that have one.
        // The observer sees the log of a restored node only at its first start.
        let has_log = |&slot: &usize| {
            self.observer.is_initialized(slot) || self.machines[slot].provenance == Provenance::Restored
        };
        if self.observer.decided_entries() > 0 && !core.iter().any(has_log) {
            return false;
        }
        // Data that only a node in quarantine holds cannot be obtained by others.
        let serving = core.iter().filter(|&&slot| !self.observer.is_accused(slot));
        let core = serving.filter_map(|&slot| self.machines[slot].good_identity());
        let core: BTreeSet<NodeId> = core.collect();
        let in_force = self.observer.configurations_in_force();
        in_force.iter().all(|known| is_quorum(known, &core, 0))
    }
}

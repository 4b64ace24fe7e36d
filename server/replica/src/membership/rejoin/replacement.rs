//! Replaces a member that has lost its log by the new node at its address, without an operator (R84).
//!
//! ```text
//! node ──Request─────────► all members
//! node ◄──Answer(N)─────── leader         sent to the stored address of the member
//! node ──Request(N)──────► leader         proposes the change of `member replace`
//! node ◄──Admit─────────── leader         once that is committed
//! ```
//! **A live member is not replaced.** The node must have the member's name and address, and must have received an
//! answer there since the last change of members. The member must have been silent for an election timeout.
//!
//! **A majority agrees.** The new node is admitted by a committed entry. The old member has no share in it, and the
//! new one votes only when it has caught up. So the cluster forgets no vote and no acknowledged entry (R44).
//!
//! **A removed member stays removed.** Its name has no place any more.
//!
//! **Limits.** One replacement runs at a time; one whose learner has long been silent does not run. The member table records them, so every leader knows their number.

use std::collections::BTreeMap;

use raftkv_log::membership::{Initiator, MemberTable, Membership, Replacement};
use raftkv_protocol::{
    Introduction, Member, NodeId, NodeMessage, NodeName, RejoinMessage, RejoinVerdict, shell_operand,
};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, ChangeChecks, ChangeError, RoleName, Term, Time};

use crate::membership::Peers;
use crate::membership::discovery::LASTING;
use crate::membership::follow_ups::learner;
use crate::membership::proposals::NotProposed;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::{Warning, WarningKind};

/// Maximum number of automatic replacements of one member within a day.
const MAX_REPLACEMENTS: usize = 3;

/// The times for which the leader of a term has seen these states.
#[derive(Debug, Default)]
pub(in crate::membership) struct Replacements(BTreeMap<(Term, Observed), Time>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Observed {
    /// A node asks for the place of a member.
    Request(NodeId),
    /// This learner replaces a member, and is silent. In the end it no longer holds up other replacements, but can return.
    Silence(NodeId),
    /// In addition, that member runs again at the same address, as after a late mount of a volume.
    Return(NodeId),
}

impl Replacements {
    fn has_lasted(&self, shared: &SharedState, now: Time, observed: Observed) -> bool {
        let since = self.0.get(&(shared.raft.term(), observed));
        since.is_some_and(|since| now.since(*since) >= LASTING)
    }
}

/// The member with the name and the address of a new node. During a replacement this is the learner.
pub(crate) fn occupant<'a>(members: &'a Membership, theirs: &Introduction) -> Option<&'a Member> {
    let there = members.at_place(&theirs.name, &theirs.address);
    there.min_by_key(|member| members.is_replaced(member.identity))
}

/// The members after a new node has come for the place of `old`. A voter stays until its successor has caught up. A
/// learner leaves at once, and its successor inherits its task. An earlier successor of `old` leaves too.
pub(crate) fn with_successor(current: &Membership, old: &Member, theirs: &Introduction) -> Membership {
    let is_its_pair = |pair: &Replacement, new| (pair.new, pair.old) == (new, old.identity);
    let has_succeeded = |new| current.replacing.iter().any(|pair| is_its_pair(pair, new));
    let stays = |member: &&Member| {
        member.voter || !(member.identity == old.identity || has_succeeded(member.identity))
    };
    let members = current.members.iter().filter(stays).cloned();
    let mut next = current.towards(members.chain([learner(theirs)]).collect());
    let inherited = current.replacing.iter().find(|pair| pair.new == old.identity);
    let replaced = inherited.map(|pair| pair.old);
    let (new, replaced) = (theirs.identity, replaced.or(old.voter.then_some(old.identity)));
    next.replacing
        .extend(replaced.map(|old| Replacement { new, old }));
    if current.held.contains(&old.identity) {
        next.held.insert(new);
    }
    next
}

/// The member table for the change that admits a new node in place of a member.
pub(crate) fn member_table_with_successor(
    shared: &SharedState,
    now: Time,
    theirs: &Introduction,
    by: Initiator,
) -> MemberTable {
    let mut member_table = shared.members.member_table().clone();
    if let Some(old) = occupant(shared.members.current(), theirs).filter(|_| shared.config.may_repair) {
        member_table.note_replacement(old, theirs.identity, shared.log_time_now_us(now), by);
    }
    member_table
}

/// Explains that a member was replaced too often, if that is so.
fn limit_reached(shared: &SharedState, now: Time, name: &NodeName) -> Option<String> {
    let member_table = shared.members.member_table();
    let count = member_table.automatic_replacements(name, shared.log_time_now_us(now));
    (count >= MAX_REPLACEMENTS && !mutant("rejoin_without_limit")).then(|| {
        format!(
            "{name} has lost its data again after {count} automatic replacements within 24 hours, so the repair has \
             stopped: check its disk and its volume, then run: kvctl member replace {}",
            shell_operand(&name.0)
        )
    })
}

/// Returns whether the member at the place of a new node runs, there or at another address.
fn is_occupied(shared: &SharedState, now: Time, theirs: &Introduction) -> bool {
    let runs = |member: &Member| {
        let address = shared.address_of(raft::NodeId(member.identity.0));
        shared.is_alive(now, member.identity) || address != Some(&member.address)
    };
    let current = shared.members.current();
    current.at_place(&theirs.name, &theirs.address).any(runs) && !mutant("rejoin_evicts_a_live_member")
}

/// The reason for which a replacement has to wait.
fn obstacle(
    replacements: &Replacements,
    shared: &SharedState,
    now: Time,
    theirs: &Introduction,
    old: &Member,
) -> Option<String> {
    let (current, name) = (shared.members.current(), &theirs.name);
    if is_occupied(shared, now, theirs) {
        return Some(format!(
            "{name} has just answered under its former identity, or runs at another address. If that was this node, it \
             only waits; if it is another process, give this one another name and address"
        ));
    }
    let runs = |pair: &&Replacement| {
        pair.new != old.identity && !replacements.has_lasted(shared, now, Observed::Silence(pair.new))
    };
    let other = current.replacing.iter().find(runs);
    let other = current.member(raft::NodeId(other?.new.0))?;
    planted!("two_rejoins_at_once" => return None);
    Some(format!(
        "the replacement of {} has to end first; if it does not, run: kvctl member replace {}",
        other.name,
        shell_operand(&name.0)
    ))
}

impl Peers {
    /// Handles a request for the place of a member.
    pub(crate) fn rejoin_requested(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        message: &RejoinMessage,
        out: &mut Outbox,
    ) {
        let RejoinMessage::Request {
            introduction: theirs,
            answered,
        } = message
        else {
            return;
        };
        let current = shared.members.current();
        let leads = shared.raft.role() == RoleName::Leader && shared.mode().votes;
        let may_ask = leads && shared.config.may_repair && !current.was_removed(theirs.identity);
        let Some(old) = occupant(current, theirs).filter(|_| may_ask).cloned() else {
            return;
        };
        let (to, number) = (theirs.identity, shared.members.latest_index().get());
        let verdict = if shared.is_new(to) {
            self.observe_replacements(shared, now);
            let since = &mut self.member.replacements.0;
            let first = since.entry((shared.raft.term(), Observed::Request(to)));
            // A new leader has not heard the live members yet.
            let has_waited = now.since(*first.or_insert(now)) >= shared.config.raft.election_timeout;
            let is_reached = *answered == Some(number) || mutant("rejoin_without_proof_of_address");
            self.judge_rejoin(shared, now, (theirs, &old), is_reached && has_waited)
        } else if self.has_had_a_log(shared, to) {
            RejoinVerdict::IdentityUsed
        } else {
            return;
        };
        let answer = RejoinMessage::Answer { to, number, verdict };
        out.send(&old.address, NodeMessage::Rejoin(answer));
    }

    /// Decides about a request, and proposes the replacement if it is due.
    fn judge_rejoin(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        (theirs, old): (&Introduction, &Member),
        is_due: bool,
    ) -> RejoinVerdict {
        if let Some(obstacle) = obstacle(&self.member.replacements, shared, now, theirs, old) {
            return RejoinVerdict::Waits(obstacle);
        }
        if let Some(reason) = limit_reached(shared, now, &theirs.name) {
            return RejoinVerdict::Stopped(reason);
        }
        if !is_due || !self.may_change(shared) {
            return RejoinVerdict::Proceeds;
        }
        if let Err(reason) = self.check_version(shared, theirs) {
            return RejoinVerdict::Waits(reason);
        }
        let members = with_successor(shared.members.current(), old, theirs);
        let member_table = member_table_with_successor(shared, now, theirs, Initiator::Leader);
        let version = shared.members.version();
        match self.propose_with_member_table(
            shared,
            now,
            (&members, &member_table, version),
            ChangeChecks::All,
        ) {
            Ok(()) => mark("member replaced without an operator"),
            Err(NotProposed::Raft(ChangeError::QuorumNotAlive { voters, alive })) => {
                return RejoinVerdict::Waits(format!(
                    "only {alive} of {voters} voters respond; start the other nodes"
                ));
            }
            // The node repeats its request.
            Err(_) => {}
        }
        RejoinVerdict::Proceeds
    }

    /// Notes the states that have begun, and forgets those that have ended.
    fn observe_replacements(&mut self, shared: &SharedState, now: Time) {
        let (current, term) = (shared.members.current(), shared.raft.term());
        let address = |identity: NodeId| current.member(raft::NodeId(identity.0)).map(|one| &one.address);
        let mut present = Vec::new();
        let pairs = current.replacing.iter();
        for pair in pairs.filter(|pair| !shared.is_alive(now, pair.new)) {
            let has_returned = address(pair.old) == address(pair.new) && shared.is_alive(now, pair.old);
            present.push(Observed::Silence(pair.new));
            present.extend(has_returned.then_some(Observed::Return(pair.new)));
        }
        let (since, node_reports) = (&mut self.member.replacements.0, &self.node_reports);
        since.retain(|(of, observed), _| match observed {
            _ if *of != term => false,
            Observed::Request(node) => node_reports.new_nodes(now).any(|one| one.node.identity == *node),
            observed => present.contains(observed),
        });
        for observed in present {
            since.entry((term, observed)).or_insert(now);
        }
    }

    /// Follows the learners of replacements on a leader, and removes one whose member has returned.
    pub(crate) fn follow_replacements(&mut self, shared: &mut SharedState, now: Time) {
        self.observe_replacements(shared, now);
        let current = shared.members.current();
        let mut learners = current.replacing.iter().map(|pair| pair.new);
        let replacements = &self.member.replacements;
        let needless = learners.find(|new| replacements.has_lasted(shared, now, Observed::Return(*new)));
        if let Some(new) = needless.filter(|_| shared.config.may_repair && self.may_change(shared)) {
            let others = current.members.iter().filter(|member| member.identity != new);
            let next = current.towards(others.cloned().collect());
            // After a refusal the next look repeats it.
            let _ = self.propose_membership(shared, now, &next, ChangeChecks::All);
        }
    }

    /// Returns whether a request to replace a member has nothing to do: no new node asks for the place, and the present one
    /// has just taken it. The operator may be starting yet another node, so this is asked only when the wait for that ends.
    pub(crate) fn is_replaced_already(&self, shared: &SharedState, now: Time, name: &NodeName) -> bool {
        let successor = shared
            .members
            .member_table()
            .successor(name, shared.log_time_now_us(now));
        let member = successor.and_then(|new| shared.members.current().member(raft::NodeId(new.0)));
        let is_there = |member: &Member| {
            let is_starting = !member.voter && !self.has_had_a_log(shared, member.identity);
            is_starting || shared.is_alive(now, member.identity)
        };
        shared.config.may_repair
            && self.candidate(shared, now, name).is_none()
            && member.is_some_and(is_there)
    }

    /// Warns of a node whose repair has stopped.
    pub(in crate::membership) fn rejoin_warning(&self, shared: &SharedState, now: Time) -> Option<Warning> {
        let new_nodes = self.node_reports.new_nodes(now).map(|one| &one.node);
        let mut waiting = new_nodes.filter(|node| {
            shared.config.may_repair
                && shared.is_new(node.identity)
                && occupant(shared.members.current(), node).is_some()
        });
        let reason = waiting.find_map(|node| limit_reached(shared, now, &node.name))?;
        Some(WarningKind::RepairStopped.warning(reason))
    }
}

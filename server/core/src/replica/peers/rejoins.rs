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
//! **Limits.** One replacement runs at a time; one whose learner has long been silent does not run. The roster records them, so every leader knows their number.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::internal::NodeMessage;
use raftkv_protocol::{
    ClusterVersion, Force, Introduction, Member, NodeId, NodeName, RejoinMessage, RejoinVerdict,
};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{self as raft, ChangeChecks, ChangeError, RoleName, Term, Time};

use super::Peers;
use super::changes::{PendingChange, propose_with_roster};
use super::follow_ups::learner;
use crate::membership::{Initiator, Membership, Replacement, Roster};
use crate::replica::shared::core::Core;
use crate::replica::shared::outbox::Outbox;
use crate::replica::{Warning, WarningKind};

/// Maximum number of automatic replacements of one member within a day.
const MAX_REPLACEMENTS: usize = 3;

/// Time for which a request counts. A node repeats it five times a second.
const FRESHNESS: Duration = Duration::from_secs(10);

/// Time for which the old member must run again before its silent successor is removed.
const RETURN_PATIENCE: Duration = Duration::from_secs(10);

/// Time of silence after which a learner no longer holds up other replacements. It stays a member, and can return.
const SILENCE_PATIENCE: Duration = Duration::from_secs(10);

/// Maximum number of remembered nodes.
const MAX_APPLICANTS: usize = 64;

/// The nodes that ask for the place of a member.
#[derive(Debug, Default)]
pub(super) struct Rejoins {
    applicants: BTreeMap<NodeId, Applicant>,
    /// A silent learner, and the time since which the member that it replaces is running again.
    needless: Option<(NodeId, Term, Time)>,
    /// The silent learners of replacements, and the time since which the leader of this term has missed each.
    silent: BTreeMap<(NodeId, Term), Time>,
}

#[derive(Debug)]
struct Applicant {
    name: NodeName,
    at: Time,
    /// First request to this node as the leader of a term.
    first: Option<(Term, Time)>,
}

impl Rejoins {
    /// Notes a request. Returns the time since the first one to this leader; `None`: too many nodes ask.
    fn note(&mut self, core: &Core, now: Time, theirs: &Introduction) -> Option<Duration> {
        self.applicants
            .retain(|_, applicant| now.since(applicant.at) < FRESHNESS);
        let former = self.applicants.remove(&theirs.identity);
        if self.applicants.len() >= MAX_APPLICANTS {
            return None;
        }
        let term = core.raft.term();
        let first = former.and_then(|former| former.first);
        let (_, since) = first.filter(|(of, _)| *of == term).unwrap_or((term, now));
        let applicant = Applicant {
            name: theirs.name.clone(),
            at: now,
            first: (core.raft.role() == RoleName::Leader).then_some((term, since)),
        };
        self.applicants.insert(theirs.identity, applicant);
        Some(now.since(since))
    }

    /// Follows the learners of replacements, on a leader.
    pub(super) fn follow_learners(&mut self, core: &Core, now: Time) {
        let learners = core.members.current().replacing.iter().map(|pair| pair.new);
        let silent = learners.filter(|learner| !core.is_alive(now, *learner));
        let keys = silent.map(|learner| (learner, core.raft.term()));
        self.silent = keys
            .map(|key| (key, self.silent.get(&key).copied().unwrap_or(now)))
            .collect();
    }

    fn has_died(&self, core: &Core, now: Time, learner: NodeId) -> bool {
        let since = self.silent.get(&(learner, core.raft.term()));
        since.is_some_and(|since| now.since(*since) >= SILENCE_PATIENCE)
    }
}

/// The member with the name and the address of a new node. During a replacement this is the learner.
pub(super) fn occupant<'a>(members: &'a Membership, theirs: &Introduction) -> Option<&'a Member> {
    let there = members.at_place(&theirs.name, &theirs.address);
    there.min_by_key(|member| members.is_replaced(member.identity))
}

/// The members after a new node has come for the place of `old`. A voter stays until its successor has caught up. A
/// learner leaves at once, and its successor inherits its task. An earlier successor of `old` leaves too.
pub(super) fn with_successor(current: &Membership, old: &Member, theirs: &Introduction) -> Membership {
    let has_succeeded = |new| {
        current.replacing.contains(&Replacement {
            new,
            old: old.identity,
        })
    };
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

/// The roster for the change that admits a new node in place of a member.
pub(super) fn roster_with_successor(core: &Core, now: Time, theirs: &Introduction, by: Initiator) -> Roster {
    let mut roster = core.members.roster().clone();
    if let Some(old) = occupant(core.members.current(), theirs).filter(|_| keeps_places(core)) {
        roster.note_replacement(old, theirs.identity, core.log_time_now_us(now), by);
    }
    roster
}

/// Returns whether this node rejoins members. Cluster version 1 has no roster for their ids and records.
fn keeps_places(core: &Core) -> bool {
    core.config.may_repair && core.members.version() > ClusterVersion::V1
}

/// Explains that a member was replaced too often, if that is so.
fn limit_reached(core: &Core, now: Time, name: &NodeName) -> Option<String> {
    let roster = core.members.roster();
    let count = roster.automatic_replacements(name, core.log_time_now_us(now));
    (count >= MAX_REPLACEMENTS && !mutant("rejoin_without_limit")).then(|| {
        format!(
            "{name} has lost its data again after {count} automatic replacements within 24 hours, so the repair has \
             stopped: check its disk and its volume, then run: kvctl member replace {name}"
        )
    })
}

/// Returns whether the member at the place of a new node runs, there or at another address.
fn is_occupied(core: &Core, now: Time, theirs: &Introduction) -> bool {
    let runs = |member: &Member| {
        let address = core.address_of(raft::NodeId(member.identity.0));
        core.is_alive(now, member.identity) || address != Some(&member.address)
    };
    let current = core.members.current();
    current.at_place(&theirs.name, &theirs.address).any(runs) && !mutant("rejoin_evicts_a_live_member")
}

/// The reason for which a replacement has to wait.
fn obstacle(
    rejoins: &Rejoins,
    core: &Core,
    now: Time,
    theirs: &Introduction,
    old: &Member,
) -> Option<String> {
    let (current, name) = (core.members.current(), &theirs.name);
    if is_occupied(core, now, theirs) {
        return Some(format!(
            "{name} has just answered under its former identity, or runs at another address. If that was this node, it \
             only waits; if it is another process, give this one another name and address"
        ));
    }
    let runs = |pair: &&Replacement| pair.new != old.identity && !rejoins.has_died(core, now, pair.new);
    let other = current.replacing.iter().find(runs);
    let other = current.member(raft::NodeId(other?.new.0))?;
    planted!("two_rejoins_at_once" => return None);
    Some(format!("the replacement of {} has to end first", other.name))
}

impl Peers {
    /// Handles a request for the place of a member.
    pub(crate) fn rejoin_requested(
        &mut self,
        core: &mut Core,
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
        let current = core.members.current();
        let may_ask = keeps_places(core) && core.mode().votes && !current.was_removed(theirs.identity);
        let Some(old) = occupant(current, theirs).filter(|_| may_ask).cloned() else {
            return;
        };
        let leads = core.raft.role() == RoleName::Leader;
        let number = core.members.latest_index().get();
        let verdict = if current.member(raft::NodeId(theirs.identity.0)).is_some() {
            (leads && self.has_had_a_log(core, theirs.identity)).then_some(RejoinVerdict::IdentityUsed)
        } else {
            let waited = self.rejoins.note(core, now, theirs).filter(|_| leads);
            let is_reached = *answered == Some(number) || mutant("rejoin_without_proof_of_address");
            // A new leader has not heard the live members yet.
            let is_due = is_reached && waited >= Some(core.config.raft.election_timeout);
            waited.map(|_| self.judge_rejoin(core, now, (theirs, &old), is_due))
        };
        if let Some(verdict) = verdict {
            let to = theirs.identity;
            let answer = RejoinMessage::Answer { to, number, verdict };
            out.send(&old.address, NodeMessage::Rejoin(answer));
        }
    }

    /// Decides about a request, and proposes the replacement if it is due.
    fn judge_rejoin(
        &mut self,
        core: &mut Core,
        now: Time,
        (theirs, old): (&Introduction, &Member),
        is_due: bool,
    ) -> RejoinVerdict {
        if let Some(obstacle) = obstacle(&self.rejoins, core, now, theirs, old) {
            return RejoinVerdict::Waits(obstacle);
        }
        if let Some(reason) = limit_reached(core, now, &theirs.name) {
            return RejoinVerdict::Stopped(reason);
        }
        if !is_due || !self.may_change(core) {
            return RejoinVerdict::Proceeds;
        }
        if let Err(reason) = self.check_version(core, now, theirs) {
            return RejoinVerdict::Waits(reason);
        }
        let members = with_successor(core.members.current(), old, theirs);
        let roster = roster_with_successor(core, now, theirs, Initiator::Leader);
        let version = core.members.version();
        match propose_with_roster(core, now, (&members, &roster, version), ChangeChecks::All) {
            Ok(()) => mark("member replaced without an operator"),
            Err(ChangeError::QuorumNotAlive { voters, alive }) => {
                return RejoinVerdict::Waits(format!(
                    "only {alive} of {voters} voters respond; start the other nodes"
                ));
            }
            // The node repeats its request.
            Err(_) => {}
        }
        RejoinVerdict::Proceeds
    }

    /// Removes a silent learner if the member that it replaces runs again at its address, as after a late mount of
    /// a volume.
    pub(super) fn drop_needless_successor(&mut self, core: &mut Core, now: Time) {
        let (current, term) = (core.members.current(), core.raft.term());
        let address = |identity: NodeId| current.member(raft::NodeId(identity.0)).map(|one| &one.address);
        let is_needless = |pair: &&Replacement| {
            address(pair.old) == address(pair.new)
                && core.is_alive(now, pair.old)
                && !core.is_alive(now, pair.new)
        };
        let former = self.rejoins.needless.take();
        let found = current.replacing.iter().find(is_needless);
        let Some(&Replacement { new, .. }) = found.filter(|_| keeps_places(core)) else {
            return;
        };
        let former = former.filter(|(learner, of, _)| (*learner, *of) == (new, term));
        let since = former.map_or(now, |(_, _, since)| since);
        self.rejoins.needless = Some((new, term, since));
        if now.since(since) >= RETURN_PATIENCE && self.may_change(core) {
            let others = current.members.iter().filter(|member| member.identity != new);
            let next = current.towards(others.cloned().collect());
            // After a refusal the next look repeats it.
            let _ = self.propose_membership(core, now, &next, ChangeChecks::All);
        }
    }

    /// Returns whether a request to replace a member has nothing to do: no new node asks for the place, and the
    /// present one has just taken it.
    pub(super) fn is_replaced_already(
        &self,
        core: &Core,
        now: Time,
        change: &PendingChange,
        (name, force): (&NodeName, Force),
    ) -> bool {
        let successor = core.members.roster().successor(name, core.log_time_now_us(now));
        let Some(new) =
            successor.filter(|_| core.config.may_repair && self.candidate(core, now, name).is_none())
        else {
            return false;
        };
        let Some(member) = core.members.current().member(raft::NodeId(new.0)) else {
            return false;
        };
        // The operator may be starting yet another node. With force, the present one need not have stopped for that.
        if now >= change.ticket.leader_deadline.min(change.ticket.deadline) {
            return !member.voter || core.is_alive(now, new);
        }
        let progress = core.raft.progress(raft::NodeId(new.0));
        let has_answered = progress.is_some_and(|progress| progress.last_heard > Some(change.since));
        force == Force::No && (has_answered || new == core.config.introduction.identity)
    }

    /// Warns of a node whose repair has stopped.
    pub(in crate::replica) fn rejoin_warning(&self, core: &Core, now: Time) -> Option<Warning> {
        let current = core.members.current();
        let applicants = &self.rejoins.applicants;
        let mut waiting = applicants.iter().filter(|(identity, applicant)| {
            let is_new =
                current.member(raft::NodeId(identity.0)).is_none() && !current.was_removed(**identity);
            // A node that restarts while it waits asks under another identity.
            let is_later = |other: &Applicant| other.name == applicant.name && other.at > applicant.at;
            is_new && now.since(applicant.at) < FRESHNESS && !applicants.values().any(is_later)
        });
        let reason = waiting.find_map(|(_, applicant)| limit_reached(core, now, &applicant.name))?;
        Some(WarningKind::RepairStopped.warning(reason))
    }
}

//! Membership changes, requested by operators or automatic.
//!
//! A request is answered when a committed configuration shows its result, or when it times out. The leader
//! handles one step at a time, because only one change can be in progress (R57); other nodes forward the
//! request to it.
//!
//! Automatic changes: a learner that has caught up becomes a voter (R60), a joint configuration is left
//! (R59), changed addresses and URLs are stored, and nodes with a reservation are admitted, as are the listed
//! peers of a node that bootstrapped alone. `discovery/` replaces members that have lost their log.
//!
//! A refused request has changed nothing. If a request times out after its change was proposed, the outcome
//! is unknown.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_log::membership::Initiator;
use raftkv_protocol::{
    Address, Answer, ErrorCode, Introduction, MemberCommand, MemberTableChange, MemberTableError,
    MemberTableRequest, NodeId, NodeName, Placement, Request, Response, Urls,
};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{self as raft, ChangeError, Index, RoleName, Time};

use super::proposals::NotProposed;
use super::rejoin::replacement::member_table_with_successor;
use super::{ForLeader, Peers};
use crate::Hop;
use crate::state::outbox::{Outbox, Ticket};
use crate::state::shared::SharedState;

/// Interval between two attempts to advance the pending changes. Their next step may depend on any event.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// A forwarded request is answered earlier by this margin, so that the forwarding node receives the reason
/// before it times out itself.
const ANSWER_MARGIN: Duration = Duration::from_millis(200);

/// Maximum number of pending requests. Only operators send them.
pub(crate) const MAX_PENDING: usize = 64;

/// Message for a request that found no moment to be proposed.
pub(super) const IN_PROGRESS: &str =
    "another membership change or leadership transfer is in progress; nothing was changed, retry later";

/// A membership request.
#[derive(Clone, Debug)]
pub(crate) enum Requested {
    ByName(MemberCommand),
    ById(MemberTableChange),
    Place(Placement),
}

impl Requested {
    pub(crate) fn request(&self) -> Request {
        match self.clone() {
            Requested::ByName(command) => Request::Member(command),
            Requested::ById(change) => Request::MemberTable(MemberTableRequest::Change(change).into()),
            Requested::Place(placement) => Request::MemberTable(MemberTableRequest::Place(placement).into()),
        }
    }

    fn by_name(&self) -> Option<&MemberCommand> {
        match self {
            Requested::ByName(command) => Some(command),
            Requested::ById(_) | Requested::Place(_) => None,
        }
    }

    /// The answer after the change is committed.
    fn answer(&self, shared: &SharedState) -> Answer {
        match self {
            Requested::ByName(_) | Requested::Place(_) => {
                Answer::Members(shared.members.as_of(shared.raft.commit()).members.clone())
            }
            Requested::ById(_) => Answer::MemberTable(Ok(shared.member_list()).into()),
        }
    }
}

/// A membership request that waits for its result.
#[derive(Debug)]
pub(crate) struct PendingChange {
    pub(crate) ticket: Ticket,
    pub(crate) command: Requested,
    /// Time of the arrival at this node.
    pub(super) since: Time,
    pub(super) stage: Stage,
    /// The term in which the request has begun to wait for silent voters, and the time.
    pub(super) unheard_since: Option<(raft::Term, Time)>,
}

impl PendingChange {
    /// Returns whether the request, which lacks the answers of some voters, still waits for them. A leader hears its voters anew in
    /// each term, so the time that the request has spent before the election does not count.
    pub(super) fn waits_for_voters(&mut self, shared: &SharedState, now: Time) -> bool {
        planted!("unheard_voter_taken_for_dead" => return false);
        let term = shared.raft.term();
        self.unheard_since.take_if(|(of, _)| *of != term);
        let (_, since) = *self.unheard_since.get_or_insert((term, now));
        planted!("wait_for_voters_begins_before_the_election" => let since = self.since);
        now.since(since) < majority_wait(shared)
    }
}

/// Time at which the answer to a request must be sent.
pub(crate) fn deadline(hop: Hop, deadline: Time) -> Time {
    let margin_us = u64::try_from(ANSWER_MARGIN.as_micros()).unwrap_or(0);
    match hop {
        Hop::First => deadline,
        Hop::Last => Time(deadline.0.saturating_sub(margin_us)),
    }
}

/// Returns whether the latest configuration is committed and not joint, and the leader has committed an entry of its term.
pub(super) fn is_settled(shared: &SharedState) -> bool {
    let is_committed = shared.members.is_unchanged_after(shared.raft.commit());
    is_committed && shared.raft.configuration().outgoing.is_none() && shared.raft.has_committed_in_term()
}

/// Time for which a change waits for a live majority. A leader that has just taken over has not heard all voters yet.
pub(super) fn majority_wait(shared: &SharedState) -> Duration {
    Duration::from_millis(500).max(shared.config.raft.election_timeout / 2)
}

/// Progress of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Nothing was proposed yet.
    Fresh,
    /// The change of this member was proposed.
    Proposed(NodeId),
    /// The change of a request by public id was proposed.
    ProposedById,
    /// A [`Placement`] was proposed at this index.
    Placed(Index),
    /// This node is transferring its leadership.
    HandingOver,
}

/// Result of an attempt to advance a request.
pub(super) enum Look {
    /// The change is committed.
    Done,
    /// The request has to wait.
    Waits,
    /// The request has to wait for a voter. If its time ends, it is refused for this reason.
    Awaits(String),
    /// The request is impossible, for this reason.
    Refused(String),
    /// The request by public id is impossible.
    Declined(MemberTableError),
}

/// Pending membership changes.
#[derive(Debug)]
pub(super) struct Changes {
    pending: Vec<PendingChange>,
    next_look: Time,
    /// Members that announced another address than the stored one.
    pub(super) moves: BTreeMap<NodeId, (Address, Option<Address>)>,
    /// Members that reported other URLs than the stored ones.
    pub(super) urls: BTreeMap<NodeId, Urls>,
    /// Listed peers and nodes with a reservation, to admit automatically.
    pub(super) growth: BTreeMap<NodeId, Introduction>,
    /// Index of the last complete change that was logged.
    pub(super) reported: Index,
    /// The last term in which this leader has begun a transfer before its demotion.
    pub(super) handed_over_in: Option<raft::Term>,
}

impl Changes {
    pub(super) fn new(reported: Index) -> Changes {
        Changes {
            pending: Vec::new(),
            next_look: Time(0),
            moves: BTreeMap::new(),
            urls: BTreeMap::new(),
            growth: BTreeMap::new(),
            reported,
            handed_over_in: None,
        }
    }

    /// Number of pending requests, except those forwarded to the leader.
    pub(super) fn pending(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn push(&mut self, change: PendingChange) {
        self.next_look = Time(0);
        self.pending.push(change);
    }

    pub(super) fn moved(&mut self, identity: NodeId, address: &Address, http: Option<&Address>) {
        self.moves.insert(identity, (address.clone(), http.cloned()));
    }

    pub(super) fn grow_by(&mut self, theirs: &Introduction) {
        self.growth.insert(theirs.identity, theirs.clone());
    }

    /// Keeps a request that was forwarded and not carried out.
    pub(super) fn push_back(&mut self, change: PendingChange) {
        self.pending.push(change);
    }

    /// Addresses of new nodes, as given by operators.
    pub(super) fn addresses_to_call(&self) -> Vec<Address> {
        let fresh = self.pending.iter().filter(|change| change.stage == Stage::Fresh);
        let address = |change: &PendingChange| match change.command.by_name()? {
            MemberCommand::Add { address, .. } => address.clone(),
            MemberCommand::Promote { .. }
            | MemberCommand::Remove { .. }
            | MemberCommand::Replace { .. }
            | MemberCommand::TransferLeader { .. } => None,
        };
        fresh.filter_map(address).collect()
    }

    fn has_news(&self) -> bool {
        !self.moves.is_empty() || !self.urls.is_empty() || !self.growth.is_empty()
    }
}

impl Peers {
    /// Time at which the pending changes are looked at again.
    pub(super) fn next_change(&self, shared: &SharedState) -> Time {
        match self.has_changes(shared) {
            true => self.changes.next_look,
            false => Time::NEVER,
        }
    }

    /// Returns whether there is a change to advance.
    fn has_changes(&self, shared: &SharedState) -> bool {
        let leads = shared.raft.role() == RoleName::Leader;
        let has_learners = || !shared.raft.configuration().learners.is_empty();
        !self.changes.pending.is_empty()
            || (leads && (self.changes.has_news() || has_learners() || !self.is_own_address_stored(shared)))
    }

    /// Advances every change that can make progress. Returns those to forward to the leader.
    pub(super) fn drive_changes(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        out: &mut Outbox,
    ) -> Vec<(Address, ForLeader)> {
        let mut forwarded = Vec::new();
        self.tell_complete_change(shared, out);
        if now < self.changes.next_look || !self.has_changes(shared) {
            return forwarded;
        }
        self.changes.next_look = now.after(LOOK_INTERVAL);
        for mut change in std::mem::take(&mut self.changes.pending) {
            match self.look_at(shared, now, &mut change) {
                Look::Done => out.answer(change.ticket, shared.respond(Ok(change.command.answer(shared)))),
                Look::Declined(error) => {
                    out.answer(
                        change.ticket,
                        shared.respond(Ok(Answer::MemberTable(Err(error).into()))),
                    );
                }
                Look::Refused(message) => {
                    mark("change of members refused");
                    out.answer(
                        change.ticket,
                        shared.refusal(ErrorCode::MembershipRefused, &message),
                    );
                }
                Look::Awaits(reason) if now >= change.ticket.deadline => {
                    let message = format!(
                        "{reason}, so writes could stop after this change: check the disks and the lag with \
                         `kvctl status`, then retry; nothing was changed"
                    );
                    out.answer(
                        change.ticket,
                        shared.refusal(ErrorCode::MembershipRefused, &message),
                    );
                }
                Look::Waits | Look::Awaits(_) => {
                    forwarded.extend(self.wait_or_forward(shared, now, change, out))
                }
            }
        }
        if shared.raft.role() == RoleName::Leader && self.may_change(shared) {
            self.follow_moves(shared, now);
            self.grow(shared, now);
            self.promote_who_caught_up(shared, now);
            self.store_urls(shared, now);
            self.follow_replacements(shared, now);
        }
        forwarded
    }

    /// Returns whether a change can be proposed. The raise of an old cluster version comes first (R173).
    pub(super) fn may_change(&self, shared: &SharedState) -> bool {
        is_settled(shared) && !shared.needs_raise()
    }

    fn look_at(&mut self, shared: &mut SharedState, now: Time, change: &mut PendingChange) -> Look {
        let command = match change.command.clone() {
            Requested::ByName(command) => command,
            Requested::ById(by_id) => return self.look_at_member_table_change(shared, now, change, &by_id),
            Requested::Place(placement) => return self.look_at_placement(shared, now, change, &placement),
        };
        if self.has_happened(shared, &command, change.stage) {
            return Look::Done;
        }
        if shared.raft.role() != RoleName::Leader || change.stage != Stage::Fresh {
            return Look::Waits;
        }
        match command {
            MemberCommand::TransferLeader { to } => self.start_transfer(shared, now, change, to.as_ref()),
            MemberCommand::Remove { name, .. } if self.is_own_name(shared, &name) => {
                self.leave_by_handing_over(shared, now)
            }
            command => {
                if !self.may_change(shared) {
                    return Look::Waits;
                }
                self.start_change(shared, now, change, &command)
            }
        }
    }

    /// Returns whether the name is that of this node.
    fn is_own_name(&self, shared: &SharedState, name: &NodeName) -> bool {
        let named = shared.members.current().named(name);
        named.is_some_and(|member| member.identity == shared.config.introduction.identity)
    }

    /// Returns whether a committed configuration shows the requested result.
    fn has_happened(&self, shared: &SharedState, command: &MemberCommand, stage: Stage) -> bool {
        let committed = shared.members.as_of(shared.raft.commit());
        match (command, stage) {
            (MemberCommand::TransferLeader { .. }, Stage::HandingOver) => shared
                .raft
                .leader()
                .is_some_and(|leader| leader != shared.raft.id()),
            (MemberCommand::TransferLeader { .. }, _)
            | (_, Stage::Fresh | Stage::ProposedById | Stage::Placed(_) | Stage::HandingOver) => false,
            (MemberCommand::Add { .. } | MemberCommand::Replace { .. }, Stage::Proposed(subject)) => {
                committed.member(raft::NodeId(subject.0)).is_some()
            }
            (MemberCommand::Promote { .. }, Stage::Proposed(subject)) => {
                let member = committed.member(raft::NodeId(subject.0));
                committed.outgoing.is_none() && member.is_some_and(|member| member.voter)
            }
            (MemberCommand::Remove { .. }, Stage::Proposed(subject)) => {
                committed.outgoing.is_none() && committed.member(raft::NodeId(subject.0)).is_none()
            }
        }
    }

    fn start_change(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        change: &mut PendingChange,
        command: &MemberCommand,
    ) -> Look {
        if let MemberCommand::Replace { name, .. } = command
            && now >= change.ticket.leader_deadline.min(change.ticket.deadline)
            && self.is_replaced_already(shared, now, name)
        {
            return Look::Done;
        }
        let step = match self.next_step(shared, (change.since, now), command) {
            Ok(Some(step)) if !self.lacks_join_request(shared, now, change) => step,
            Ok(_) => return Look::Waits,
            Err(message) => return Look::Refused(message),
        };
        let successor = match command {
            MemberCommand::Replace { name, .. } => self.candidate(shared, now, name),
            _ => None,
        };
        let member_table = successor.map_or_else(
            || shared.members.member_table().clone(),
            |theirs| member_table_with_successor(shared, now, theirs, Initiator::Operator),
        );
        let version = shared.members.version();
        match self.propose_with_member_table(
            shared,
            now,
            (&step.membership, &member_table, version),
            step.checks,
        ) {
            Ok(()) => {
                mark("change of members proposed");
                change.stage = Stage::Proposed(step.subject);
                Look::Waits
            }
            Err(NotProposed::Raft(ChangeError::QuorumNotAlive { .. }))
                if change.waits_for_voters(shared, now) =>
            {
                Look::Waits
            }
            Err(error) => refused_or_later(&error),
        }
    }

    fn wait_or_forward(
        &mut self,
        shared: &SharedState,
        now: Time,
        change: PendingChange,
        out: &mut Outbox,
    ) -> Option<(Address, ForLeader)> {
        if now >= change.ticket.deadline
            || (change.stage == Stage::Fresh && self.is_late(shared, now, &change))
        {
            let response = self.change_too_late(shared, now, &change);
            out.answer(change.ticket, response);
            return None;
        }
        let is_leader = shared.raft.role() == RoleName::Leader;
        if is_leader || change.stage != Stage::Fresh {
            self.changes.pending.push(change);
            return None;
        }
        match (shared.leader_address().cloned(), change.ticket.hop) {
            (_, Hop::Last) => {
                let message = "this node is not the leader; nothing was proposed";
                out.answer(change.ticket, shared.refusal(ErrorCode::NotLeader, message));
            }
            (None, Hop::First) => self.changes.pending.push(change),
            (Some(to), Hop::First) => return Some((to, ForLeader::Change(change))),
        }
        None
    }

    /// Returns whether the request has waited long enough for a leader, or for the join request of a new
    /// node.
    fn is_late(&self, shared: &SharedState, now: Time, change: &PendingChange) -> bool {
        let lacks_join_request =
            shared.raft.role() == RoleName::Leader && self.lacks_join_request(shared, now, change);
        (shared.raft.leader().is_none() || lacks_join_request) && now >= change.ticket.leader_deadline
    }

    /// Returns whether the request needs a new node that has not asked to join since the request arrived. A node that has
    /// asked earlier may have been stopped, and one that runs asks several times a second.
    fn lacks_join_request(&self, shared: &SharedState, now: Time, change: &PendingChange) -> bool {
        match change.command.by_name() {
            Some(MemberCommand::Add { name, .. } | MemberCommand::Replace { name, .. }) => {
                self.last_join_request(shared, now, name) < Some(change.since)
            }
            Some(
                MemberCommand::Promote { .. }
                | MemberCommand::Remove { .. }
                | MemberCommand::TransferLeader { .. },
            )
            | None => false,
        }
    }

    fn change_too_late(&self, shared: &SharedState, now: Time, change: &PendingChange) -> Response {
        match (change.command.by_name(), change.stage) {
            (_, Stage::Proposed(_) | Stage::ProposedById | Stage::Placed(_)) => shared.refusal(
                ErrorCode::OutcomeUnknown,
                "the change was proposed but is not complete yet: check the member list before you retry",
            ),
            (_, Stage::HandingOver) => shared.refusal(
                ErrorCode::MembershipRefused,
                "the target did not take over leadership in time; `kvctl status` shows which node leads",
            ),
            (_, Stage::Fresh) if shared.raft.role() != RoleName::Leader => shared.no_leader_for_change(),
            (Some(MemberCommand::Add { name, .. }), Stage::Fresh)
                if self.lacks_join_request(shared, now, change) =>
            {
                shared.refusal(
                    ErrorCode::MembershipRefused,
                    &self.nobody_asked_to_join(shared, name),
                )
            }
            (Some(MemberCommand::Replace { name, .. }), Stage::Fresh)
                if self.lacks_join_request(shared, now, change) =>
            {
                shared.refusal(
                    ErrorCode::MembershipRefused,
                    &self.why_not_replaced(shared, now, name),
                )
            }
            (_, Stage::Fresh) => shared.refusal(ErrorCode::MembershipRefused, IN_PROGRESS),
        }
    }
}

pub(super) fn refused_or_later(reason: &NotProposed) -> Look {
    let error = match reason {
        NotProposed::Raft(error) => error,
        NotProposed::UnknownDisk(name) => {
            return Look::Awaits(format!(
                "{name} has not reported the state of its disk to the leader"
            ));
        }
        NotProposed::NotStored(names) => {
            let names = Vec::from_iter(names.iter().map(NodeName::to_string)).join(", ");
            return Look::Awaits(format!("{names} did not store a new log entry in time"));
        }
        NotProposed::BadDisk(name) => {
            return Look::Refused(format!(
                "the new majority would need the disk of {name}, which hangs or is nearly full, so writes would stop \
                 after this change; nothing was changed. Repair that node first. If the present majority needs that \
                 disk too, as after the loss of a voter, `kvctl member remove --force` skips this check"
            ));
        }
    };
    match error {
        ChangeError::NotLeader { .. }
        | ChangeError::NotCommittedInTerm
        | ChangeError::UnderWay { .. }
        | ChangeError::TransferUnderWay { .. }
        | ChangeError::NotASuccessor => Look::Waits,
        ChangeError::NoChange => Look::Done,
        ChangeError::Contradiction { .. } => Look::Refused(error.to_string()),
        ChangeError::NotCaughtUp { .. } => Look::Refused(
            "the learner has not caught up with the log yet: retry once it has, or promote it now with --force"
                .to_owned(),
        ),
        ChangeError::QuorumNotAlive { voters, alive } => Look::Refused(format!(
            "this would leave {voters} voters, of which {alive} have responded recently. That is no \
             majority, so the cluster would lose its quorum and stop; nothing was changed. Start the other \
             nodes first, or override with --force"
        )),
    }
}

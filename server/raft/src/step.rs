//! Received messages: the term check, which is the same for all roles, and the dispatch to the role.

use std::cmp::Ordering;

use crate::raft::Raft;
use crate::role::{Append, Heartbeat, Next, Role};
use crate::simulation::{mark, planted};
use crate::{
    Campaign, Envelope, Index, Message, NodeId, ReplicationSession, Round, StepDown, Term, Time, Verdict,
};

/// Largest accepted term. No cluster reaches it by elections, and accepting a higher one would leave no room
/// for the next.
pub(crate) const MAX_TERM: Term = Term(1 << 62);
/// Largest accepted index. No log becomes that long.
pub(crate) const MAX_INDEX: Index = Index::new(1 << 62).expect("not 0");

/// The answer to an append, heartbeat or snapshot of an earlier term. It only shows the present term. Its receiver
/// may lead again in that term, so it repeats nothing that could pass for the answer to a newer question (R93).
pub(crate) fn answer_to_former_leader(session: ReplicationSession) -> Message {
    Message::HeartbeatReply {
        session,
        round: Round::NONE,
    }
}

impl Raft {
    /// Handles a message.
    ///
    /// A message can prove that some node has lost durable data: it conflicts with a committed entry, or shows a second
    /// leader in one term (R19). This node then ignores that leader for the rest of the term, and otherwise continues as
    /// usual. No message causes a panic.
    pub fn step(&mut self, now: Time, envelope: Envelope) {
        if envelope.to != self.shared.id || envelope.from == self.shared.id || envelope.term > MAX_TERM {
            mark("message for another node or garbage dropped");
            return;
        }
        if !self.shared.is_behind && self.admits(now, &envelope) {
            let next = self.dispatch(now, envelope.from, envelope.message);
            self.enter(now, next);
            self.leave_unusable_leader(now);
        }
    }

    /// Stops following a leader that this node has just rejected, or behind which it has fallen by a loss of entries. That
    /// drops the acknowledgement and the reads that wait.
    pub(crate) fn leave_unusable_leader(&mut self, now: Time) {
        let is_rejected = self.leader().is_some() && self.leader() == self.shared.rejected_leader;
        if self.shared.is_behind || is_rejected {
            self.follow(now, self.shared.term(), None, StepDown::HigherTerm);
        }
    }

    /// Returns whether a leader has shown that this node has lost entries that it had acknowledged (R99). The node
    /// then ignores all messages and never campaigns. The caller must durably give up its identity.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.shared.is_behind
    }

    /// The leader of the present term that this node ignores, because it lacks a committed entry of this node, or is the
    /// second leader of the term (R19). Raft cannot tell which of the two nodes has lost data; the caller decides that.
    #[must_use]
    pub fn rejected_leader(&self) -> Option<NodeId> {
        self.shared.rejected_leader
    }

    /// Lets campaigns leave out the terms below `term`. A node that starts from an older copy has forgotten its later
    /// terms, and no election may use one of them again (R109).
    pub fn set_min_campaign_term(&mut self, term: Term) {
        self.shared.min_campaign_term = term;
    }

    /// The first entry that this node has appended as the present leader.
    #[must_use]
    pub fn term_start(&self) -> Option<crate::EntryId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let (term, index) = (self.shared.term(), leader.noop);
        Some(crate::EntryId { term, index })
    }

    /// Compares the committed entries with the [`Raft::term_start`] of another node. A snapshot would replace them
    /// without showing a conflict.
    pub fn check_term_start(&mut self, now: Time, leader: NodeId, theirs: crate::EntryId) {
        // Only a leader that is not older than the own term must have all that this node knows to be committed. A deposed
        // leader lacks such entries every day.
        let is_present = (self.shared.term()..=MAX_TERM).contains(&theirs.term);
        if is_present && !self.shared.is_behind && self.shared.is_contradicted_by(theirs) {
            if theirs.term > self.shared.term() {
                self.follow(now, theirs.term, None, StepDown::HigherTerm);
            }
            self.reject_leader(now, leader);
        }
    }

    /// Rejects the sender of this snapshot, because the caller has found that its state does not continue the own one
    /// (R109). The last entry of a snapshot cannot show that. An offer that would not be installed has no effect.
    pub fn refuse_other_history(&mut self, now: Time, offer: crate::SnapshotOffer) {
        if self.snapshot_part(now, offer) == crate::SnapshotVerdict::Accepted {
            self.reject_leader(now, offer.from);
        }
    }

    fn reject_leader(&mut self, now: Time, leader: NodeId) {
        self.shared.rejected_leader = Some(leader);
        self.leave_unusable_leader(now);
    }

    /// Compares the terms, and follows a higher one. Returns whether the message has to be handled further.
    fn admits(&mut self, now: Time, envelope: &Envelope) -> bool {
        match envelope.term.cmp(&self.shared.term()) {
            Ordering::Less => self.admits_lower_term(now, envelope),
            Ordering::Equal => true,
            Ordering::Greater => self.admits_higher_term(now, envelope),
        }
    }

    /// Answers requests of an older term with the present term, so that the sender learns it (R9, R11).
    /// Answers of an older term are dropped (R22), unless their own term does not matter.
    fn admits_lower_term(&mut self, now: Time, envelope: &Envelope) -> bool {
        planted!("X09_ack_of_an_older_term_accepted" if crate::planted::is_ack(envelope) => return true);
        let reply = match &envelope.message {
            // Pre-votes are valid for the requested term, and nodes in lower terms answer them too.
            Message::PreVoteReply { .. } | Message::PreVoteRequest { .. } => return true,
            Message::VoteRequest { .. } => Message::VoteReply {
                verdict: Verdict::Refused,
            },
            Message::Append { session, .. } => answer_to_former_leader(*session),
            Message::Heartbeat { session, .. } => {
                self.shared.patience.heard_former_leader(envelope.from, now);
                answer_to_former_leader(*session)
            }
            Message::ReadIndexRequest { id } => Message::ReadIndexReply { id: *id, index: None },
            Message::TimeoutNow => {
                mark("late hand-over ignored");
                return false;
            }
            Message::VoteReply { .. }
            | Message::AppendAccepted { .. }
            | Message::AppendRefused { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndexReply { .. } => {
                mark("reply of an older term dropped");
                return false;
            }
        };
        mark("older term answered with ours");
        self.shared.send(envelope.from, reply);
        false
    }

    /// Becomes a follower in the higher term (R5), except for messages that must not disturb.
    fn admits_higher_term(&mut self, now: Time, envelope: &Envelope) -> bool {
        match &envelope.message {
            Message::PreVoteRequest { .. } => return true,
            // Granted in the sender's term, for a term that this node has asked about. It shows neither a
            // leader nor a campaign.
            Message::PreVoteReply {
                verdict: Verdict::Granted,
                ..
            } => return true,
            Message::VoteRequest { campaign, .. }
                if self.ignores_vote_request(now, envelope.from, *campaign) =>
            {
                mark("vote request ignored by stickiness");
                return false;
            }
            // A witness confirms nothing in a higher term (R92). It may have lost a campaign that the leader has
            // not noticed, so reads must not spread its term.
            Message::ReadIndexReply { .. } if self.leader() != Some(envelope.from) => {
                mark("witness of a higher term ignored");
                planted!("X23_witness_of_a_higher_term_counts" => return true);
                return false;
            }
            // The sender has seen its whole log acknowledged by this node in its term, but this node never
            // was in that term.
            Message::TimeoutNow => {
                mark("early hand-over ignored");
                self.follow(now, envelope.term, Some(envelope.from), StepDown::HigherTerm);
                return false;
            }
            Message::PreVoteReply { .. }
            | Message::VoteRequest { .. }
            | Message::VoteReply { .. }
            | Message::Append { .. }
            | Message::AppendAccepted { .. }
            | Message::AppendRefused { .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndexRequest { .. }
            | Message::ReadIndexReply { .. } => {}
        }
        let is_from_leader = matches!(
            envelope.message,
            Message::Append { .. } | Message::Heartbeat { .. }
        );
        let leader = is_from_leader.then_some(envelope.from);
        self.follow(now, envelope.term, leader, self.reason_to_step_down(envelope));
        true
    }

    fn reason_to_step_down(&self, envelope: &Envelope) -> StepDown {
        let is_transfer = matches!(
            envelope.message,
            Message::VoteRequest {
                campaign: Campaign::Transfer,
                ..
            }
        );
        match &self.role {
            Role::Leader(leader) if is_transfer && leader.transfer_target() == Some(envelope.from) => {
                StepDown::Transferred
            }
            Role::Leader(_) | Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {
                StepDown::HigherTerm
            }
        }
    }

    fn dispatch(&mut self, now: Time, from: NodeId, message: Message) -> Next {
        match message {
            Message::PreVoteRequest { campaign_term, last } => {
                self.answer_pre_vote(now, from, campaign_term, last);
                Next::Stay
            }
            Message::VoteRequest { last, campaign } => {
                self.answer_vote(now, from, last, campaign);
                Next::Stay
            }
            Message::TimeoutNow => self.handed_over(now, from),
            Message::Append { .. } | Message::Heartbeat { .. } | Message::ReadIndexReply { .. } => {
                self.dispatch_from_leader(now, from, message);
                Next::Stay
            }
            Message::PreVoteReply {
                campaign_term,
                verdict,
            } => match &mut self.role {
                Role::PreCandidate(candidate) => {
                    candidate.answered(&self.shared, from, campaign_term, verdict)
                }
                // The campaign is over (R8).
                Role::Follower(_) | Role::Candidate(_) | Role::Leader(_) => Next::Stay,
            },
            Message::VoteReply { verdict } => match &mut self.role {
                Role::Candidate(candidate) => candidate.answered(&self.shared, from, verdict),
                Role::Follower(_) | Role::PreCandidate(_) | Role::Leader(_) => Next::Stay,
            },
            Message::AppendAccepted { .. }
            | Message::AppendRefused { .. }
            | Message::HeartbeatReply { .. }
            | Message::ReadIndexRequest { .. } => {
                self.dispatch_to_leader(now, from, message);
                Next::Stay
            }
        }
    }

    /// Campaigns at once, because the leader of this term transfers leadership. Does nothing if this node is
    /// not a voter in its own latest configuration (R66).
    fn handed_over(&mut self, now: Time, from: NodeId) -> Next {
        if !self.recognise_leader(now, from) {
            Next::Stay
        } else if self.shared.configuration().is_voter(self.shared.id) && self.shared.may_lead {
            Next::Campaign(Campaign::Transfer)
        } else {
            mark("hand-over to a node that does not vote ignored");
            Next::Stay
        }
    }

    fn dispatch_from_leader(&mut self, now: Time, from: NodeId, message: Message) {
        if !matches!(message, Message::ReadIndexReply { .. }) && !self.recognise_leader(now, from) {
            return;
        }
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        match message {
            Message::Append {
                session,
                prev,
                commit,
                entries,
            } => {
                let append = Append {
                    session,
                    prev,
                    commit,
                    entries,
                };
                follower.append(&mut self.shared, now, from, append);
            }
            Message::Heartbeat {
                session,
                commit,
                round,
            } => {
                let heartbeat = Heartbeat {
                    session,
                    commit,
                    round,
                };
                follower.heartbeat(&mut self.shared, now, from, heartbeat);
            }
            Message::ReadIndexReply { id, index } => {
                follower.read_answered(&mut self.shared, now, from, (id, index))
            }
            other => unreachable!("not from a leader: {other:?}"),
        }
    }

    /// Notes the leader of this term: only the leader sends appends and heartbeats, so any candidate of the
    /// same term has lost. Returns `false` if this node ignores that leader (R19).
    pub(crate) fn recognise_leader(&mut self, now: Time, from: NodeId) -> bool {
        if self.leader().is_some_and(|known| known != from) {
            self.shared.rejected_leader = Some(from);
        }
        if self.shared.rejected_leader == Some(from) {
            return false;
        }
        match &mut self.role {
            Role::Follower(follower) => follower.learn_leader(&mut self.shared, from),
            Role::PreCandidate(_) | Role::Candidate(_) => {
                self.follow(now, self.shared.term(), Some(from), StepDown::HigherTerm);
            }
            Role::Leader(_) => unreachable!("a leader gets no message of its own"),
        }
        true
    }

    fn dispatch_to_leader(&mut self, now: Time, from: NodeId, message: Message) {
        let Role::Leader(leader) = &mut self.role else {
            if let Message::ReadIndexRequest { id } = message {
                self.shared
                    .send(from, Message::ReadIndexReply { id, index: None });
            }
            return;
        };
        let shared = &mut self.shared;
        match message {
            Message::AppendAccepted { session, matched } => {
                leader.accepted(shared, now, from, (session, matched));
            }
            Message::AppendRefused {
                session,
                refused,
                hint,
            } => leader.refused(shared, now, from, (session, refused, hint)),
            Message::HeartbeatReply { session, round } => {
                leader.heartbeat_answered(shared, now, from, (session, round));
            }
            Message::ReadIndexRequest { id } => leader.read_for_peer(shared, from, id),
            other => unreachable!("not to a leader: {other:?}"),
        }
    }
}

//! Raises of the cluster version.
//!
//! A leader that finds a version below [`ClusterVersion::LOWEST_SERVING`] raises it to that one by itself (R173). It asks
//! nobody, because every peer can apply that version. Any further raise needs the request of an operator:
//!
//! ```text
//! follower ──Query──► leader ──Reply──► follower     forwards the request, if the leader has the same version
//! leader   ──Query──► all members ──Reply──► leader  proposes the same members with the new version
//! ```
//! Only replies to the request's own query count, so an absent member blocks the raise, whatever it ran before.
//! The version is part of a configuration entry, and only one of those is in progress at a time (R57). Therefore
//! no node is admitted between the check and the raise.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::{
    Address, Answer, ClusterVersion, ErrorCode, Member, NodeId, Response, VersionMessage, shell_operand,
};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{self as raft, ChangeChecks, RoleName, Time};

use super::{ForLeader, Peers, changes};
use crate::Hop;
use crate::membership::discovery::send_version;
use crate::state::outbox::{Outbox, Ticket};
use crate::state::shared::SharedState;

/// Interval between attempts to advance the requests, and so between repeated queries.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

const TARGET: ClusterVersion = ClusterVersion::HIGHEST;

/// Pending requests, except those forwarded to the leader.
#[derive(Debug, Default)]
pub(super) struct Raising {
    pending: Vec<Raise>,
    next_look: Time,
}

#[derive(Debug)]
struct Raise {
    ticket: Ticket,
    /// Time until which the request waits for a leader and for replies.
    replies_until: Time,
    /// Number of the query.
    number: u64,
    replies: BTreeMap<NodeId, ClusterVersion>,
    is_proposed: bool,
}

/// Result of an attempt to advance a request.
enum Next {
    Wait,
    Forward(Address),
    Answer(Box<Response>),
}

impl Raising {
    pub(super) fn pending(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn next_deadline(&self, shared: &SharedState) -> Time {
        match self.pending.is_empty() && !must_raise(shared) {
            true => Time::NEVER,
            false => self.next_look,
        }
    }
}

impl Raise {
    /// The members whose reply is needed, and is missing or too low.
    fn blockers<'a>(&self, shared: &'a SharedState, leader: raft::NodeId) -> Vec<&'a Member> {
        let is_needed = |member: &Member| match leader == shared.raft.id() {
            true => member.identity.0 != leader.0 && !mutant("raised_without_every_member"),
            false => member.identity.0 == leader.0,
        };
        let can_follow = |member: &Member| self.replies.get(&member.identity) >= Some(&TARGET);
        let everyone = shared.members.current().everyone();
        everyone
            .filter(|member| is_needed(member) && !can_follow(member))
            .collect()
    }

    fn explanation(&self, blockers: &[&Member]) -> String {
        let reason = |member: &&Member| {
            let name = &member.name;
            match self.replies.get(&member.identity) {
                Some(highest) => format!("{name} can apply only version {highest} (upgrade it)"),
                None => format!(
                    "{name} does not answer (start it, or wait until it has rejoined; if it is gone for good, run \
                     `kvctl member remove {}`)",
                    shell_operand(&name.0)
                ),
            }
        };
        let reasons: Vec<String> = blockers.iter().map(reason).collect();
        format!(
            "cluster version {TARGET} needs every member, but {}; nothing was changed",
            reasons.join(", and ")
        )
    }
}

impl Peers {
    /// Accepts a request to raise the cluster version.
    pub(crate) fn take_raise(&mut self, shared: &SharedState, mut ticket: Ticket) {
        ticket.deadline = changes::deadline(ticket.hop, ticket.deadline);
        self.raising.pending.push(Raise {
            replies_until: ticket.leader_deadline.min(ticket.deadline),
            number: shared.participation.incarnation.wrapping_add(ticket.token().0),
            ticket,
            replies: BTreeMap::new(),
            is_proposed: false,
        });
    }

    pub(super) fn version_received(
        &mut self,
        shared: &SharedState,
        message: &VersionMessage,
        out: &mut Outbox,
    ) {
        match *message {
            VersionMessage::Query { ref from, number } => {
                let (identity, highest) = (shared.config.introduction.identity, ClusterVersion::HIGHEST);
                send_version(
                    from,
                    VersionMessage::Reply {
                        identity,
                        highest,
                        number,
                    },
                    out,
                );
            }
            VersionMessage::Reply {
                identity,
                highest,
                number,
            } => {
                if let Some(raise) = self
                    .raising
                    .pending
                    .iter_mut()
                    .find(|raise| raise.number == number)
                {
                    raise.replies.insert(identity, highest);
                }
            }
            // The table of reports has the versions of new nodes.
            VersionMessage::NewNode { .. } => {}
        }
    }

    /// Advances the requests. Returns those to forward to the leader.
    pub(super) fn drive_raises(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        out: &mut Outbox,
    ) -> Vec<(Address, ForLeader)> {
        let mut forwarded = Vec::new();
        if now < self.raising.next_deadline(shared) {
            return forwarded;
        }
        self.raising.next_look = now.after(LOOK_INTERVAL);
        if must_raise(shared) && self.propose_version(shared, now, shared.config.lowest_serving_version) {
            mark("an old cluster version is raised without a request");
        }
        for mut raise in std::mem::take(&mut self.raising.pending) {
            match self.advance_raise(shared, now, &mut raise, out) {
                Next::Wait => self.raising.pending.push(raise),
                Next::Forward(to) => {
                    assert!(!raise.is_proposed, "a proposed raise is never sent on");
                    forwarded.push((to, ForLeader::Raise(raise.ticket)));
                }
                Next::Answer(response) => out.answer(raise.ticket, *response),
            }
        }
        forwarded
    }

    fn advance_raise(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        raise: &mut Raise,
        out: &mut Outbox,
    ) -> Next {
        let refusal = |code, message: &str| Next::Answer(shared.refusal(code, message).into());
        if shared.members.version_as_of(shared.raft.commit()) == TARGET {
            return Next::Answer(shared.respond(Ok(Answer::NodeInfo(shared.info()))).into());
        }
        raise.is_proposed |= shared.members.version() == TARGET;
        if raise.is_proposed {
            let message = "the raise was proposed but is not committed yet: run the command again";
            return if now < raise.ticket.deadline {
                Next::Wait
            } else {
                refusal(ErrorCode::OutcomeUnknown, message)
            };
        }
        let (leads, is_late) = (shared.raft.role() == RoleName::Leader, now >= raise.replies_until);
        if !leads && raise.ticket.hop == Hop::Last {
            return refusal(
                ErrorCode::NotLeader,
                "this node is not the leader; nothing was proposed",
            );
        }
        let is_member = |leader: &raft::NodeId| shared.members.current().member(*leader).is_some();
        let Some((leader, address)) = shared
            .raft
            .leader()
            .filter(is_member)
            .zip(shared.leader_address())
        else {
            return if is_late {
                Next::Answer(shared.no_leader_in_time().into())
            } else {
                Next::Wait
            };
        };
        let blockers = raise.blockers(shared, leader);
        match (blockers.is_empty(), is_late) {
            (false, true) => {
                mark("raise refused: a member cannot follow");
                return refusal(ErrorCode::MembershipRefused, &raise.explanation(&blockers));
            }
            (false, false) => query(shared, &blockers, raise.number, out),
            (true, _) if !leads => return Next::Forward(address.clone()),
            (true, true) => return refusal(ErrorCode::MembershipRefused, changes::IN_PROGRESS),
            (true, false) => raise.is_proposed = self.propose_version(shared, now, TARGET),
        }
        Next::Wait
    }

    /// Proposes the present members with a higher version. Returns whether the entry is in the log.
    fn propose_version(&mut self, shared: &mut SharedState, now: Time, version: ClusterVersion) -> bool {
        let (members, member_table) = (
            shared.members.current().clone(),
            shared.members.member_table().clone(),
        );
        changes::is_settled(shared)
            && self
                .propose_with_member_table(
                    shared,
                    now,
                    (&members, &member_table, version),
                    ChangeChecks::SameMembers,
                )
                .is_ok()
    }
}

/// Returns whether this node leads at a version that is only replayed.
fn must_raise(shared: &SharedState) -> bool {
    shared.raft.role() == RoleName::Leader && shared.needs_raise() && !mutant("old_version_never_raised")
}

fn query(shared: &SharedState, members: &[&Member], number: u64, out: &mut Outbox) {
    for to in members
        .iter()
        .filter_map(|member| shared.address_of(raft::NodeId(member.identity.0)))
    {
        let from = shared.config.introduction.address.clone();
        send_version(to, VersionMessage::Query { from, number }, out);
    }
}

//! Detects that other members cannot reach this node.
//!
//! A node receives messages only on connections that the others open. If its port is closed to them, it hears nothing,
//! as if they were down. So the driver probes each silent member with a handshake on a new connection. A member that
//! answers is running, and a running member announces itself every two seconds. If it keeps answering and stays
//! silent, its messages do not arrive. This needs no message of its own, so it works with all releases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_protocol::NodeId;
use raftkv_raft::simulation::planted;
use raftkv_raft::{self as raft, Time};

use super::Peers;
use super::free_space::is_quorum;
use crate::io::output::Output;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

/// Silence after which a member is probed. It exceeds the interval between announcements.
const SILENCE: Duration = Duration::from_secs(3);

/// Interval between the probes of a member.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Time for which an answer shows that a member runs. It covers one lost probe.
const FRESHNESS: Duration = Duration::from_secs(5);

/// Number of election timeouts that a running member may need for a connection to this node.
const CONNECTION_TIMEOUTS: u32 = 3;

impl Peers {
    /// Returns whether a member and a majority of these voters hear each other, as far as their accounts say.
    pub(super) fn reaches_a_majority(
        &self,
        shared: &SharedState,
        now: Time,
        node: raft::NodeId,
        voters: &BTreeSet<raft::NodeId>,
    ) -> bool {
        let is_reached = |voter: &&raft::NodeId| !self.are_apart(shared, now, node, **voter);
        voters.iter().filter(is_reached).count() > voters.len() / 2
    }

    /// Returns whether a member could collect the votes of an election, also in a joint configuration.
    pub(super) fn reaches_a_quorum(&self, shared: &SharedState, now: Time, node: raft::NodeId) -> bool {
        let voters = shared.raft.configuration();
        planted!("outgoing_voters_overlooked" => return self.reaches_a_majority(shared, now, node, &voters.voters));
        is_quorum(voters, |voter| !self.are_apart(shared, now, node, voter))
    }

    /// Returns whether one of two members is known not to hear the other.
    pub(super) fn are_apart(
        &self,
        shared: &SharedState,
        now: Time,
        one: raft::NodeId,
        other: raft::NodeId,
    ) -> bool {
        let misses = |one: raft::NodeId, other: raft::NodeId| {
            let member = shared.members.current().member(one);
            let misses = match one == shared.raft.id() {
                true => Some(&self.member.misses),
                false => member.and_then(|member| Some(&self.node_reports.account(now, member)?.misses)),
            };
            misses.is_some_and(|misses| misses.contains(&NodeId(other.0)))
        };
        misses(one, other) || misses(other, one)
    }
}

/// The probes of silent members.
#[derive(Debug)]
pub(crate) struct Reachability {
    next_probes: Time,
    answers: BTreeMap<NodeId, Answers>,
}

/// Uninterrupted answers of a member to probes.
#[derive(Clone, Copy, Debug)]
struct Answers {
    first: Time,
    last: Time,
}

impl Reachability {
    pub(crate) fn starting(now: Time) -> Reachability {
        Reachability {
            next_probes: now.after(SILENCE),
            answers: BTreeMap::new(),
        }
    }

    /// Probes the silent members. It needs no deadline, because the node is polled every other heartbeat.
    pub(crate) fn poll(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        if now < self.next_probes || !shared.participation.expects_announcements() {
            return;
        }
        self.next_probes = now.after(PROBE_INTERVAL);
        let is_silent = |member: &NodeId| {
            let heard = shared.participation.last_heard(*member);
            *member != shared.config.introduction.identity
                && heard.is_none_or(|heard| now.since(heard) >= SILENCE)
        };
        let members = shared.members.current().members.iter();
        let silent: Vec<NodeId> = members.map(|member| member.identity).filter(is_silent).collect();
        self.answers.retain(|member, _| silent.contains(member));
        for member in silent {
            if let Some(address) = shared.address_of(raft::NodeId(member.0)).cloned() {
                out.push(Output::Probe { member, address });
            }
        }
    }

    /// Notes the answer to a probe. Logs a warning if the member has just proven not to reach this node.
    pub(crate) fn answered(&mut self, shared: &SharedState, now: Time, member: NodeId, out: &mut Outbox) {
        let was_known = self.misses_this_node(shared, now, member);
        let first = self
            .current(shared, now, member)
            .map_or(now, |answers| answers.first);
        self.answers.insert(member, Answers { first, last: now });
        let is_news = !was_known && self.misses_this_node(shared, now, member);
        if is_news && let Some(explanation) = self.explanation(shared, now) {
            out.push(Output::LogWarning(explanation));
        }
    }

    /// The answers of a member that still runs, and was not heard since the first one.
    fn current(&self, shared: &SharedState, now: Time, member: NodeId) -> Option<Answers> {
        let answers = *self.answers.get(&member)?;
        let is_silent = shared.participation.last_heard(member) < Some(answers.first);
        (is_silent && now.since(answers.last) < FRESHNESS).then_some(answers)
    }

    fn misses_this_node(&self, shared: &SharedState, now: Time, member: NodeId) -> bool {
        let patience = SILENCE.max(shared.config.raft.election_timeout * CONNECTION_TIMEOUTS);
        let answers = self.current(shared, now, member);
        answers.is_some_and(|answers| answers.last.since(answers.first) >= patience)
    }

    /// Names the members that cannot reach this node. It stays ready: a node that its leader reaches can serve.
    pub(crate) fn explanation(&self, shared: &SharedState, now: Time) -> Option<String> {
        let members = shared.members.current().members.iter();
        let missing = members.filter(|member| self.misses_this_node(shared, now, member.identity));
        let names: Vec<&str> = missing.map(|member| &*member.name.0).collect();
        (!names.is_empty()).then(|| {
            format!(
                "{} cannot reach this node at {}, although connections in the other direction work: check the \
                 firewall, the host name, --listen and --advertise",
                names.join(" and "),
                shared.config.introduction.address
            )
        })
    }
}

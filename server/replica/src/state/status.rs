//! Headers of the responses of a node that belongs to a cluster, and its refusals.

use raftkv_protocol::{
    Answer, CheckedCommand, ClusterVersion, ErrorCode, Failure, Header, LeaderHint, LeaseQuery, MemberId,
    MemberList, NodeId, NodeInfo, NodeName, Reason, Response,
};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mark, mutant, planted};

use super::shared::SharedState;

/// Message for a membership change while no leader is known.
pub const NO_LEADER_FOR_CHANGE: &str = "no leader is known, so members can not be changed: retry after the \
    election. If there is none, `kvctl status` says why, and what to do";

/// Number of election time-outs after which a learner gives up a silent leader. A voter has campaigned by then.
const SILENT_TIMEOUTS: u32 = 2;

impl SharedState {
    pub(crate) fn header(&self) -> Header {
        Header {
            cluster: Some(self.members.current().cluster),
            node: self.config.introduction.identity,
            term: self.raft.term().0,
            revision: self.store.revision(),
            epoch: self.members.current().epoch,
        }
    }

    pub(crate) fn respond(&self, outcome: Result<Answer, Failure>) -> Response {
        let header = self.header();
        Response { header, outcome }
    }

    /// Answer to a query about leases, as of the present log time.
    pub(crate) fn leases(&self, now: Time, query: LeaseQuery) -> Response {
        let now_us = self.log_time_now_us(now);
        let shown = |lease| self.with_promise(now_us, lease);
        self.respond(Ok(match query {
            LeaseQuery::One(id) => Answer::Lease(self.store.lease(id, now_us).map(shown)),
            LeaseQuery::After(id) => Answer::Leases(
                self.store
                    .leases_after(id, now_us)
                    .into_iter()
                    .map(shown)
                    .collect(),
            ),
        }))
    }

    /// A refusal, with the leader if it is known.
    pub(crate) fn refusal(&self, code: ErrorCode, message: &str) -> Response {
        self.respond(Err(Failure {
            code,
            message: message.to_owned(),
            leader: self.leader_hint(),
        }))
    }

    /// The leader to which a refused client can turn.
    pub(crate) fn leader_hint(&self) -> Option<LeaderHint> {
        let leader = self
            .raft
            .leader()
            .filter(|_| !self.participation.is_fenced_or_waiting());
        self.members.hint(leader)
    }

    /// Refusal for a write that may have been applied, or may be applied later.
    pub(crate) fn unknown(&self, why: &str) -> Response {
        let message = format!(
            "the write may or may not have happened: {why}; if it has an idempotency key, repeat it with the same \
             key; otherwise read the key before you retry"
        );
        self.refusal(ErrorCode::OutcomeUnknown, &message)
    }

    /// Refusal for a command that may be in some log and was not seen to be applied. If it only reads, the
    /// client can simply retry.
    pub(crate) fn unanswered(&self, only_reads: bool, why: &str) -> Response {
        if only_reads {
            mark("unanswered command that only reads");
            self.refusal(
                ErrorCode::NoLeader,
                &format!("{why}; the request changed nothing, retry"),
            )
        } else {
            self.unknown(why)
        }
    }

    /// Refusal for a request that changes nothing, and has timed out while committed entries were applied.
    pub(crate) fn behind_backlog(&self) -> Response {
        let message = format!(
            "this node has a backlog, and has applied {} of {} committed entries; the request changed nothing, retry",
            self.applied(),
            self.raft.commit()
        );
        self.refusal(ErrorCode::Overloaded, &message)
    }

    /// Refusal for a command above the cluster version.
    pub(crate) fn version_too_low(&self, command: &CheckedCommand) -> Response {
        let message = Reason::version_too_low(command.cluster_version(), self.members.version());
        self.refusal(ErrorCode::BadRequest, &message)
    }

    /// Public id of this node, if its log or its admission shows one.
    pub(crate) fn member_id(&self) -> Option<MemberId> {
        self.members
            .id_of(self.config.introduction.identity)
            .or(self.admitted_as)
    }

    /// The committed members and reservations.
    pub(crate) fn member_list(&self) -> MemberList {
        let commit = self.raft.commit();
        let mut list = self
            .members
            .member_table_as_of(commit)
            .list(self.members.as_of(commit));
        let leader = self.raft.leader().filter(|_| !self.participation.is_out());
        list.leader = leader.and_then(|leader| self.members.id_of(NodeId(leader.0)));
        list
    }

    pub(crate) fn info(&self) -> NodeInfo {
        NodeInfo::new(
            Some(self.members.version_as_of(self.raft.commit())),
            ClusterVersion::HIGHEST,
        )
    }

    /// Refusal for a write that no leader accepted in time.
    pub(crate) fn no_leader_in_time(&self) -> Response {
        if let Some(wait) = self.participation.wait_for_peers() {
            return self.refusal(
                ErrorCode::NoLeader,
                &format!("{wait}. The request changed nothing"),
            );
        }
        let message = match self.leader_name() {
            Some(leader) => format!("leader {leader} was not reached in time; nothing was proposed, retry"),
            None => "no leader is known: a majority of the nodes may be down or unreachable, or this node \
                 is cut off or no longer a member. The request changed nothing. Check the nodes with \
                 `kvctl status`, then retry"
                .to_owned(),
        };
        self.refusal(ErrorCode::NoLeader, &message)
    }

    /// Refusal for a membership change without a leader. An ordinary election causes it too, so it leaves the advice to
    /// the status, which knows who runs.
    pub(crate) fn no_leader_for_change(&self) -> Response {
        if self.leader_name().is_some() || !self.participation.unknown_peers.is_empty() {
            return self.no_leader_in_time();
        }
        self.refusal(ErrorCode::NoLeader, NO_LEADER_FOR_CHANGE)
    }

    /// Returns whether this node was admitted to a running cluster and has not yet read the log up to its
    /// admission.
    pub(crate) fn has_joined(&self) -> bool {
        let identity = self.config.introduction.identity;
        !self.members.current().was_removed(identity) && !self.members.ever_named(self.raft.id())
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.raft.configuration().is_voter(self.raft.id())
    }

    /// Returns whether a leader is known. A learner never campaigns, nor does a voter at the floor of its disk, or one
    /// that cannot store its term. So Raft keeps their leader for any time.
    pub(crate) fn has_leader(&self, now: Time) -> bool {
        let longest = self.config.raft.election_timeout * SILENT_TIMEOUTS;
        let is_silent = self
            .raft
            .leader_contact(now)
            .is_some_and(|silence| silence > longest);
        let is_log_stuck = self.waits.is_log_stuck(now) && !mutant("stuck_follower_keeps_a_silent_leader");
        let can_campaign = self.is_voter() && !self.space.is_at_min_free() && !is_log_stuck;
        planted!("learner_keeps_a_silent_leader" if !self.is_voter() => let can_campaign = true);
        self.raft.leader().is_some() && (!is_silent || can_campaign)
    }

    pub(crate) fn leader_name(&self) -> Option<NodeName> {
        if self.participation.is_out() {
            return None;
        }
        self.members.hint(self.raft.leader()).map(|hint| hint.name)
    }
}

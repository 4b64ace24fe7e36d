//! Status of a node that belongs to a cluster, headers of its responses, and refusals.

use raftkv_protocol::{
    Answer, CheckedCommand, ClusterVersion, ErrorCode, Failure, Header, LeaseQuery, MemberId, MemberList,
    NodeId, NodeInfo, NodeName, Response, RoleName, Status,
};
use raftkv_raft::simulation::mark;
use raftkv_raft::{self as raft, Time};

use super::core::Core;
use crate::replica::reading::reads::Reads;
use crate::replica::repair::state_repair::DAMAGED;

/// Message for a membership change while no leader is known.
pub const NO_LEADER_FOR_CHANGE: &str = "no leader is known, so members can not be changed: start nodes until a majority runs; \
    if the majority is permanently lost, run `raftkv recover` (in a Cargo build: `server recover`) on a \
    copy of a surviving data directory";

impl Core {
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
        self.respond(Ok(match query {
            LeaseQuery::One(id) => Answer::Lease(self.store.lease(id, now_us)),
            LeaseQuery::After(id) => Answer::Leases(self.store.leases_after(id, now_us)),
        }))
    }

    /// A refusal, with the leader if it is known.
    pub(crate) fn refusal(&self, code: ErrorCode, message: &str) -> Response {
        self.respond(Err(Failure {
            code,
            message: message.to_owned(),
            leader: match self.presences.has_given_way() {
                true => None,
                false => self.members.hint(self.raft.leader()),
            },
        }))
    }

    /// Refusal for a write that may have been applied, or may be applied later.
    pub(crate) fn unknown(&self, why: &str) -> Response {
        let message = format!("the write may or may not have happened: {why}; read the key before you retry");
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
        self.refusal(
            ErrorCode::BadRequest,
            &self.needs_version(command.cluster_version()),
        )
    }

    /// Explains that a call needs a higher cluster version.
    pub(crate) fn needs_version(&self, needed: ClusterVersion) -> String {
        format!(
            "this call needs cluster version {needed}, and the cluster has version {}; nothing was changed. Upgrade \
             all nodes, then run: kvctl cluster-version raise",
            self.members.version()
        )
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
        let mut list = self.members.roster_as_of(commit).list(self.members.as_of(commit));
        let leader = self.raft.leader().filter(|_| !self.presences.is_out());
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
        let message = match self.leader_name() {
            Some(leader) => format!("leader {leader} was not reached in time; nothing was proposed, retry"),
            None => "no leader is known, a majority of the nodes may be down or unreachable; nothing was \
                proposed, retry"
                .to_owned(),
        };
        self.refusal(ErrorCode::NoLeader, &message)
    }

    /// Refusal for a membership change without a leader. Operators try such changes when nodes are lost, so
    /// the message names the way out.
    pub(crate) fn no_leader_for_change(&self) -> Response {
        if self.leader_name().is_some() {
            return self.no_leader_in_time();
        }
        self.refusal(ErrorCode::NoLeader, NO_LEADER_FOR_CHANGE)
    }

    pub(crate) fn status(&self, reads: &Reads) -> Status {
        let not_ready_because = self.not_ready_because(reads);
        let ready = not_ready_because.is_none();
        // A node that is ready may still have a problem to report.
        let not_ready_because = not_ready_because.or_else(|| self.hindrance());
        Status {
            name: self.config.introduction.name.clone(),
            role: self.role(),
            leader: self.leader_name(),
            term: self.raft.term().0,
            commit_index: self.raft.commit().get(),
            applied_index: self.applied().get(),
            revision: self.store.revision(),
            cluster: Some(self.members.current().cluster),
            version: self.config.version.clone(),
            members: self.members.current().everyone().cloned().collect(),
            ready,
            not_ready_because,
        }
    }

    /// Reason why this node refuses all requests, although its data is sound.
    pub(crate) fn why_not_serving(&self) -> Option<String> {
        let forming = || self.restoring.forming_explanation().map(str::to_owned);
        self.presences.explanation().or_else(forming)
    }

    /// Problem that an operator should fix although the node is ready.
    fn hindrance(&self) -> Option<String> {
        let disk = self.space.is_low().then_some(
            "its disk is nearly full: puts are refused while this node leads, so another node should lead; \
             free disk space",
        );
        disk.or_else(|| self.store.hold_explanation()).map(str::to_owned)
    }

    fn role(&self) -> RoleName {
        match self.raft.role() {
            _ if self.presences.is_out() => RoleName::Learner,
            raft::RoleName::Leader => RoleName::Leader,
            raft::RoleName::PreCandidate | raft::RoleName::Candidate => RoleName::Candidate,
            raft::RoleName::Follower if self.is_voter() => RoleName::Follower,
            raft::RoleName::Follower => RoleName::Learner,
        }
    }

    fn is_voter(&self) -> bool {
        let id = self.raft.id();
        let configuration = self.raft.configuration();
        let in_outgoing = configuration
            .outgoing
            .as_ref()
            .is_some_and(|voters| voters.contains(&id));
        configuration.voters.contains(&id) || in_outgoing
    }

    /// Returns whether this node was admitted to a running cluster and has not yet read the log up to its
    /// admission.
    pub(crate) fn has_joined(&self) -> bool {
        let identity = self.config.introduction.identity;
        !self.members.current().was_removed(identity) && !self.members.ever_named(self.raft.id())
    }

    fn leader_name(&self) -> Option<NodeName> {
        if self.presences.is_out() {
            return None;
        }
        self.members.hint(self.raft.leader()).map(|hint| hint.name)
    }

    /// Reason why the node is not ready. A ready node is a member that knows a leader, and has applied what
    /// that leader had committed at the first contact.
    fn not_ready_because(&self, reads: &Reads) -> Option<String> {
        if let Some(quarantine) = self.quarantine.as_ref() {
            return Some(quarantine.explanation());
        }
        if self.is_damaged {
            return Some(DAMAGED.to_owned());
        }
        let membership = self.members.current();
        if let Some(explanation) = self.why_not_serving() {
            return Some(explanation);
        }
        if membership.member(self.raft.id()).is_none() && self.has_joined() {
            return Some(
                "joining: this node has not received the log entries that list it as a member yet".to_owned(),
            );
        }
        if membership.member(self.raft.id()).is_none() {
            let name = &self.config.introduction.name;
            return Some(format!(
                "cluster {} no longer lists this node as a member; to add it again, run: kvctl member replace {name}",
                membership.cluster
            ));
        }
        let Some(leader) = self.leader_name() else {
            let voters = self.raft.configuration().voters.len();
            return Some(format!(
                "no leader is known; {} of {voters} voters must be up and reach each other",
                voters / 2 + 1
            ));
        };
        (!reads.is_caught_up()).then(|| {
            let (applied, commit) = (self.applied(), self.raft.commit());
            format!("catching up with the leader {leader}: applied index {applied}, commit index {commit}")
        })
    }
}

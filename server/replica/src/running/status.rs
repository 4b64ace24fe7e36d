//! The status of a node that belongs to a cluster. `/readyz`, gRPC health, `kvctl status` and the console show it.
//!
//! A ready node serves, knows a leader, and has applied what that leader had committed at the first contact. A
//! committed configuration counts its vote, unless it is meant to be a learner (R103). It neither lags for long nor waits
//! for disk space, and its gate is open. A ready node can still report problems.
//!
//! Operators and Kubernetes stop the next node as soon as this one is ready. Suppose that C has lost its disk, and has caught up as
//! a learner. No quorum counts it yet, and the joint configuration of its promotion still needs a majority of the old voters. If B
//! lost its disk then, only A would remain, and no entry could be committed again.

use std::time::Duration;

use raftkv_protocol::{NodeName, RoleName, Status};
use raftkv_raft::simulation::planted;
use raftkv_raft::{self as raft, Time};

use super::RunningNode;
use crate::membership::discovery::ALIVE;
use crate::state::mode::Gate;
use crate::state::shared::SharedState;
use crate::storage::history_cuts::ShortHistory;

impl RunningNode {
    pub(crate) fn status(&self, now: Time) -> Status {
        let (shared, role, backlog) = (&self.shared, role(&self.shared), self.backlog(now));
        let (shortage, obstacle) = (
            shared.space.is_full().then(|| self.why_full()),
            self.obstacle(now),
        );
        // The leader stays ready, so that reads and renewals get through while all disks stall.
        let lags =
            backlog.prevents_readiness(role) || (role != RoleName::Leader && shared.waits.is_log_stuck(now));
        let ready = shortage.is_none() && obstacle.is_none() && !lags && self.gate != Gate::Stalled;
        // That explanation offers deletes, which a full node refuses too.
        let lack = self
            .peers
            .lack_of_free_space(shared, now)
            .filter(|_| shortage.is_none());
        let main = obstacle
            .or_else(|| backlog.delay_explanation())
            .or_else(|| Some(lack?.explanation()))
            .or_else(|| hindrance(shared))
            .or_else(|| backlog.explanation());
        let problems = [
            shortage,
            main,
            self.state_repair().and_then(|repair| repair.obstacle),
            self.reachability.explanation(shared, now),
            shared
                .waits
                .explanation(now)
                .filter(|_| !shared.space.flush_waits()),
        ];
        Status {
            name: shared.config.introduction.name.clone(),
            role,
            leader: leader(shared, now),
            term: shared.raft.term().0,
            commit_index: shared.raft.commit().get(),
            applied_index: shared.applied().get(),
            revision: shared.store.revision(),
            cluster: Some(shared.members.current().cluster),
            version: shared.config.version.clone(),
            members: shared.members.current().everyone().cloned().collect(),
            ready,
            not_ready_because: problems
                .into_iter()
                .flatten()
                .reduce(|all, next| all + "; " + &next),
        }
    }

    pub(crate) fn history_age(&self, now: Time) -> Option<Duration> {
        self.flushes.times.age(&self.shared, now)
    }

    pub(crate) fn short_history(&self, now: Time) -> Option<ShortHistory> {
        self.flushes.cuts.warning(&self.shared, now)
    }

    /// The first condition of readiness that does not hold.
    fn obstacle(&self, now: Time) -> Option<String> {
        let shared = &self.shared;
        if let Some(outage) = shared.mode().outage {
            return Some(shared.explain(outage));
        }
        let membership = shared.members.current();
        if membership.member(shared.raft.id()).is_none() && shared.has_joined() {
            let obstacle = match shared.has_leader(now) {
                true => "this node has not received the log entries that list it as a member yet",
                false => "no leader is known; a majority of the voters must be up and reach this node",
            };
            return Some(format!("joining: {obstacle}"));
        }
        if membership.member(shared.raft.id()).is_none() {
            let command = membership.command_to_admit(&shared.config.introduction.name);
            return Some(format!(
                "cluster {} no longer lists this node as a member; to add it again, run: {command}",
                membership.cluster
            ));
        }
        if let Some(wait) = shared.participation.wait_for_peers() {
            return Some(wait);
        }
        let Some(leader) = leader(shared, now) else {
            let voters = shared.raft.configuration().voters.len();
            let census = self.peers.census(shared, now);
            if census.knows_a_cause() && !census.has_majority() {
                return Some(format!("no leader is known, because {}", census.advice()));
            }
            // After a start, the others are silent only because they have not had their turn to speak.
            let has_listened = now.since(shared.started_at) >= ALIVE;
            let recovery = census.recovery_by_a_survivor(shared.is_voter());
            let recovery = recovery.filter(|_| has_listened).unwrap_or_default();
            let former = match membership.outgoing {
                Some(_) => ", and a majority of the former voters too, because their change is not complete",
                None => "",
            };
            return Some(format!(
                "no leader is known; {} of {voters} voters must be up and reach each other{former}{recovery}",
                voters / 2 + 1
            ));
        };
        if !self.reads.is_caught_up() {
            let (applied, commit) = (shared.applied(), shared.raft.commit());
            return Some(format!(
                "catching up with the leader {leader}: applied index {applied}, commit index {commit}"
            ));
        }
        if !is_counted(shared) {
            let disk = match shared.space.is_low() {
                true => ". Its disk is nearly full, which can prevent that: free disk space",
                false => "",
            };
            return Some(format!(
                "joining: this node has caught up, and waits until the leader {leader} has made it a voter; do not stop \
                 another node before that{disk}"
            ));
        }
        self.peers.awaited_peer(shared).map(|peer| {
            format!(
                "the restored cluster is being formed: {peer} of --peers has not joined yet; if it is lost, start this \
                 node again without it in --peers"
            )
        })
    }
}

/// Returns whether the committed configuration gives this node its final role. In a joint configuration a new voter is
/// not enough: each quorum still needs a majority of the old voters, among which a lost member may be.
fn is_counted(shared: &SharedState) -> bool {
    planted!("ready_before_the_promotion" => return true);
    let ((index, committed), itself) = (
        shared.members.latest_as_of(shared.raft.commit()),
        shared.config.introduction.identity,
    );
    // A learner that was meant to be one stays ready while it is promoted.
    let before = index
        .previous()
        .filter(|_| committed.outgoing.is_some())
        .map(|index| shared.members.as_of(index));
    let votes = match &committed.outgoing {
        Some(old_voters) => old_voters.contains(&itself),
        None => committed
            .member(shared.raft.id())
            .is_some_and(|member| member.voter),
    };
    votes
        || before
            .into_iter()
            .chain([committed])
            .any(|members| members.held.contains(&itself))
}

/// Problem that an operator should fix although the node is ready.
fn hindrance(shared: &SharedState) -> Option<String> {
    let disk = shared.space.explanation().filter(|_| !shared.space.is_full());
    disk.or_else(|| shared.store.hold_explanation().map(str::to_owned))
}

fn leader(shared: &SharedState, now: Time) -> Option<NodeName> {
    shared.leader_name().filter(|_| shared.has_leader(now))
}

fn role(shared: &SharedState) -> RoleName {
    match shared.raft.role() {
        // A fenced voter is still a voter of its cluster, and counts for the quorum.
        _ if shared.participation.fence().is_some() && shared.is_voter() => RoleName::Follower,
        _ if shared.participation.is_out() => RoleName::Learner,
        raft::RoleName::Leader => RoleName::Leader,
        raft::RoleName::PreCandidate | raft::RoleName::Candidate => RoleName::Candidate,
        raft::RoleName::Follower if shared.is_voter() => RoleName::Follower,
        raft::RoleName::Follower => RoleName::Learner,
    }
}

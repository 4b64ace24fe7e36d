//! The status of a node that belongs to a cluster. `/readyz`, gRPC health, `kvctl status` and the console show it.
//!
//! A ready node serves, knows a leader, and has applied what that leader had committed at the first contact. A
//! committed configuration counts its vote, unless it is meant to be a learner (R103). It neither lags for long nor waits
//! for disk space, and its gate is open. A ready node can still report problems.

use std::time::Duration;

use raftkv_protocol::{NodeName, RoleName, Status};
use raftkv_raft::simulation::planted;
use raftkv_raft::{self as raft, Time};

use super::Formed;
use crate::replica::peers::standing::ALIVE;
use crate::replica::shared::core::Core;
use crate::replica::shared::mode::Gate;
use crate::replica::storage::history_cuts::ShortHistory;

impl Formed {
    pub(in crate::replica) fn status(&self, now: Time) -> Status {
        let (core, role, backlog) = (&self.core, role(&self.core), self.backlog(now));
        let (shortage, obstacle) = (core.space.is_full().then(|| self.why_full()), self.obstacle(now));
        // The leader stays ready, so that reads and renewals get through while all disks stall.
        let lags =
            backlog.prevents_readiness(role) || (role != RoleName::Leader && core.waits.is_log_stuck(now));
        let ready = shortage.is_none() && obstacle.is_none() && !lags && self.gate != Gate::Stalled;
        // That explanation offers deletes, which a full node refuses too.
        let lack = self.peers.lack_of_room(core, now).filter(|_| shortage.is_none());
        let main = obstacle
            .or_else(|| backlog.delay_explanation())
            .or_else(|| Some(lack?.explanation()))
            .or_else(|| hindrance(core))
            .or_else(|| backlog.explanation());
        let problems = [
            shortage,
            main,
            self.state_repair().and_then(|repair| repair.obstacle),
            self.reachability.explanation(core, now),
            core.waits.explanation(now).filter(|_| !core.space.flush_waits()),
        ];
        Status {
            name: core.config.introduction.name.clone(),
            role,
            leader: leader(core, now),
            term: core.raft.term().0,
            commit_index: core.raft.commit().get(),
            applied_index: core.applied().get(),
            revision: core.store.revision(),
            cluster: Some(core.members.current().cluster),
            version: core.config.version.clone(),
            members: core.members.current().everyone().cloned().collect(),
            ready,
            not_ready_because: problems
                .into_iter()
                .flatten()
                .reduce(|all, next| all + "; " + &next),
        }
    }

    pub(in crate::replica) fn history_age(&self, now: Time) -> Option<Duration> {
        self.flushes.times.age(&self.core, now)
    }

    pub(in crate::replica) fn short_history(&self, now: Time) -> Option<ShortHistory> {
        self.flushes.cuts.warning(&self.core, now)
    }

    /// The first condition of readiness that does not hold.
    fn obstacle(&self, now: Time) -> Option<String> {
        let core = &self.core;
        if let Some(outage) = core.mode().outage {
            return Some(core.explain(outage));
        }
        let membership = core.members.current();
        if membership.member(core.raft.id()).is_none() && core.has_joined() {
            let obstacle = match core.has_leader(now) {
                true => "this node has not received the log entries that list it as a member yet",
                false => "no leader is known; a majority of the voters must be up and reach this node",
            };
            return Some(format!("joining: {obstacle}"));
        }
        if membership.member(core.raft.id()).is_none() {
            let command = membership.command_to_admit(&core.config.introduction.name);
            return Some(format!(
                "cluster {} no longer lists this node as a member; to add it again, run: {command}",
                membership.cluster
            ));
        }
        if let Some(wait) = core.presences.wait_for_peers() {
            return Some(wait);
        }
        let Some(leader) = leader(core, now) else {
            let voters = core.raft.configuration().voters.len();
            let census = self.peers.census(core, now);
            if census.knows_a_cause() && !census.has_majority() {
                return Some(format!("no leader is known, because {}", census.advice()));
            }
            // After a start, the others are silent only because they have not had their turn to speak.
            let has_listened = now.since(core.started_at) >= ALIVE;
            let recovery = census.recovery_by_a_survivor(core.is_voter());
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
            let (applied, commit) = (core.applied(), core.raft.commit());
            return Some(format!(
                "catching up with the leader {leader}: applied index {applied}, commit index {commit}"
            ));
        }
        if !is_counted(core) {
            let disk = match core.space.is_low() {
                true => ". Its disk is nearly full, which can prevent that: free disk space",
                false => "",
            };
            return Some(format!(
                "joining: this node has caught up, and waits until the leader {leader} has made it a voter; do not stop \
                 another node before that{disk}"
            ));
        }
        self.peers.awaited_peer(core).map(|peer| {
            format!(
                "the restored cluster is being formed: {peer} of --peers has not joined yet; if it is lost, start this \
                 node again without it in --peers"
            )
        })
    }
}

/// Returns whether the committed configuration gives this node its final role. In a joint configuration a new voter is
/// not enough: each quorum still needs a majority of the old voters, among which a lost member may be.
fn is_counted(core: &Core) -> bool {
    planted!("ready_before_the_promotion" => return true);
    let ((index, committed), itself) = (
        core.members.latest_as_of(core.raft.commit()),
        core.config.introduction.identity,
    );
    // A learner that was meant to be one stays ready while it is promoted.
    let before = index
        .previous()
        .filter(|_| committed.outgoing.is_some())
        .map(|index| core.members.as_of(index));
    let votes = match &committed.outgoing {
        Some(old_voters) => old_voters.contains(&itself),
        None => committed
            .member(core.raft.id())
            .is_some_and(|member| member.voter),
    };
    votes
        || before
            .into_iter()
            .chain([committed])
            .any(|members| members.held.contains(&itself))
}

/// Problem that an operator should fix although the node is ready.
fn hindrance(core: &Core) -> Option<String> {
    let disk = core.space.explanation().filter(|_| !core.space.is_full());
    disk.or_else(|| core.store.hold_explanation().map(str::to_owned))
}

fn leader(core: &Core, now: Time) -> Option<NodeName> {
    core.leader_name().filter(|_| core.has_leader(now))
}

fn role(core: &Core) -> RoleName {
    match core.raft.role() {
        // A fenced voter is still a voter of its cluster, and counts for the quorum.
        _ if core.presences.fence().is_some() && core.is_voter() => RoleName::Follower,
        _ if core.presences.is_out() => RoleName::Learner,
        raft::RoleName::Leader => RoleName::Leader,
        raft::RoleName::PreCandidate | raft::RoleName::Candidate => RoleName::Candidate,
        raft::RoleName::Follower if core.is_voter() => RoleName::Follower,
        raft::RoleName::Follower => RoleName::Learner,
    }
}

//! A node without a log that asks for its former place; `replacement.rs` has the rules of the leader.
//!
//! An empty node learns from the members' introductions that it had a place. A node with damaged files knows that,
//! and never bootstraps a cluster. It runs with a new identity beside those files, and gives them up only when a
//! committed entry has admitted that identity.

use raftkv_protocol::{
    Address, ClusterId, Introduction, NodeId, NodeMessage, RejoinMessage, RejoinVerdict, Repair, RepairKind,
    RepairStep,
};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mark, planted};

use super::loss::{DamagedFiles, DataLoss, RemainingFiles};
use crate::io::restart::Restart;
use crate::membership::discovery::census::{Adviser, Census};
use crate::membership::discovery::node_reports::{Introduced, NodeReports};
use crate::membership::discovery::{ALIVE, TELL_INTERVAL};

const NO_ANSWER_YET: &str = "waiting for the leader to admit this node";

const EMPTY: &str = "the data directory is empty, but the cluster has a member with this name and address";

/// The search for the former place.
#[derive(Debug, Default)]
pub(crate) struct Rejoining {
    pub(crate) may_repair: bool,
    pub(in crate::membership) loss: Option<DataLoss>,
    /// Whether a cluster has another identity at the name and the address of this node.
    had_a_place: bool,
    /// Whether the last member list has nobody at this address.
    is_unlisted: bool,
    /// The time since which a cluster is known to have a place for this node.
    listed_since: Option<Time>,
    /// The time since which a majority of its voters answers.
    majority_since: Option<Time>,
    /// The reason why no leader has answered; `None`: the node needs a command, because it has no place or the leader does
    /// not repair.
    obstacle: Option<String>,
    answer: Option<(u64, RejoinVerdict, Time)>,
    pub(crate) restart: Option<Restart>,
}

impl Rejoining {
    pub(crate) fn remains(&self) -> Option<&RemainingFiles> {
        self.loss.as_ref()?.remains.as_ref()
    }

    /// Finds out from the reports whether this node had a place, and why no leader admits it.
    pub(in crate::membership) fn poll(
        &mut self,
        now: Time,
        ours: &Introduction,
        said: &NodeReports,
        home: Option<&Introduced>,
    ) {
        let chosen = home.and_then(|list| Some((list, list.node.initialized.as_ref()?)));
        // A running cluster that was not chosen gets no request.
        let running = |list: &Introduced| said.at(now, &list.node.address)?.recent(now);
        let is_refused = |list: &Introduced| running(list).is_some_and(|its| its.has_place_of(ours));
        let last = chosen.or(said.last_list().filter(|(list, _)| !is_refused(list)));
        self.is_unlisted =
            last.is_some_and(|(list, _)| list.members().iter().all(|one| one.address != ours.address));
        let listed = last.filter(|(list, _)| self.may_repair && list.has_place_of(ours));
        self.listed_since = listed.map(|_| self.listed_since.unwrap_or(now));
        self.had_a_place |= listed.iter().flat_map(|(list, _)| list.members()).any(|member| {
            (&member.name, &member.address) == (&ours.name, &ours.address) && member.identity != ours.identity
        });
        let remains = self.loss.as_ref().and_then(|loss| loss.remains.as_ref());
        let census = |cluster, members| {
            let files = remains.filter(|remains| remains.membership.cluster == cluster);
            let own = Adviser {
                address: &ours.address,
                last: files.map(|remains| remains.last),
                has_log: false,
            };
            Census::of(cluster, (members, None), own, said, now)
        };
        let lack =
            |census: Census<'_>| format!("no majority can admit this node, because {}", census.advice());
        let Some(((_, listed), since)) = listed.zip(self.listed_since) else {
            // All that run may be damaged.
            let census = remains
                .map(|RemainingFiles { membership, .. }| census(membership.cluster, &membership.members));
            let is_all_damaged = |census: &Census<'_>| {
                census.knows_a_cause() && said.fresh(now).all(|(_, one)| one.cluster.is_none())
            };
            (self.majority_since, self.obstacle) = (None, census.filter(is_all_damaged).map(lack));
            return;
        };
        let census = census(listed.cluster, &listed.members);
        self.majority_since = census.has_majority().then(|| self.majority_since.unwrap_or(now));
        self.obstacle = match self.majority_since {
            // In this time a majority elects a leader, and that leader answers.
            Some(since) => (now.since(since) < ALIVE).then(|| NO_ANSWER_YET.to_owned()),
            // In this time each running voter has spoken.
            None if now.since(since) < TELL_INTERVAL * 3 / 2 => Some(NO_ANSWER_YET.to_owned()),
            None => Some(lack(census)),
        };
    }

    /// The requests to the members of the cluster that the decision has chosen.
    pub(in crate::membership) fn requests<'a>(
        &self,
        ours: &Introduction,
        home: Option<&'a Introduced>,
    ) -> Vec<(&'a Address, NodeMessage)> {
        let members = home.into_iter().flat_map(Introduced::members);
        let request = NodeMessage::Rejoin(RejoinMessage::Request {
            introduction: Box::new(ours.clone()),
            answered: self.answer.as_ref().map(|(number, ..)| *number),
        });
        let asked = members.filter(|member| member.address != ours.address);
        asked.map(|member| (&member.address, request.clone())).collect()
    }

    /// Handles the answer of a leader.
    pub(in crate::membership) fn answered(&mut self, now: Time, message: &RejoinMessage, itself: NodeId) {
        if let RejoinMessage::Answer { to, number, verdict } = message
            && *to == itself
            && self.may_repair
        {
            if !self.has_damaged_files() && *verdict == RejoinVerdict::IdentityUsed {
                self.restart = Some(Restart::IdentityUsed);
            }
            planted!("damaged_files_given_up_before_admission" => self.admitted(ClusterId(0)));
            self.answer = Some((*number, verdict.clone(), now));
        }
    }

    /// Handles the admission of this node. Returns whether it can create its log.
    pub(in crate::membership) fn admitted(&mut self, cluster: ClusterId) -> bool {
        if self.has_damaged_files() {
            mark("damaged node admitted under a new identity");
            self.restart = Some(Restart::Admitted(cluster));
        }
        self.restart.is_none()
    }

    fn has_damaged_files(&self) -> bool {
        self.loss.as_ref().map(|loss| loss.files) == Some(DamagedFiles::InPlace)
    }

    /// Returns whether the member of its files was removed, and not replaced.
    pub(crate) fn is_removed(&self) -> bool {
        self.is_unlisted && !self.had_a_place && self.loss.as_ref().is_some_and(|loss| loss.was_removed)
    }

    fn verdict(&self, now: Time) -> Option<&RejoinVerdict> {
        let (_, verdict, at) = self.answer.as_ref()?;
        (now.since(*at) < ALIVE).then_some(verdict)
    }

    /// Returns whether a leader deals with this node, or will do so when there is one.
    pub(in crate::membership) fn needs_no_command(&self, now: Time) -> bool {
        match self.verdict(now) {
            Some(verdict) => !matches!(verdict, RejoinVerdict::Stopped(_)),
            None => self.obstacle.is_some(),
        }
    }

    /// The reason for the repair; `None`: there is none.
    pub(crate) fn cause(&self) -> Option<&str> {
        let cause = self.loss.as_ref().map(|loss| loss.cause.as_str());
        cause.or(self.had_a_place.then_some(EMPTY))
    }

    /// The state of the repair. `advice` is the obstacle while no leader answers.
    pub(in crate::membership) fn repair(&self, now: Time, advice: impl FnOnce() -> String) -> Option<Repair> {
        let mut repair = Repair::new(RepairKind::Rejoin, self.cause()?, RepairStep::Waiting);
        repair.obstacle = match self.verdict(now) {
            None => Some(self.obstacle.clone().unwrap_or_else(advice)),
            Some(RejoinVerdict::Waits(reason)) => Some(reason.clone()),
            Some(RejoinVerdict::Stopped(reason)) => {
                repair.step = RepairStep::Stopped;
                Some(reason.clone())
            }
            Some(_) => None,
        };
        Some(repair)
    }

    /// Explains why the node does not serve. `advice` is the explanation without a repair.
    pub(in crate::membership) fn explanation(&self, now: Time, advice: String) -> String {
        let repair = self.repair(now, || advice.clone());
        let obstacle = self.obstacle.clone();
        match repair.filter(|_| self.loss.is_some() || self.verdict(now).is_some() || obstacle.is_some()) {
            Some(Repair { cause, obstacle, .. }) => {
                let step = obstacle.as_deref().unwrap_or("the leader is admitting it");
                format!("{cause}, so this node rejoins its cluster: {step}")
            }
            None => obstacle.unwrap_or(advice),
        }
    }
}

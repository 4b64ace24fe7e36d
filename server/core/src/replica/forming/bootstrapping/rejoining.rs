//! A node without a log that asks for its former place; `peers/rejoins.rs` has the rules of the leader.
//!
//! An empty node learns from the members' introductions that it had a place. A node with damaged files knows that,
//! and never bootstraps a cluster. It runs with a new identity beside those files, and gives them up only when a
//! committed entry has admitted that identity.

use std::time::Duration;

use raftkv_protocol::internal::NodeMessage;
use raftkv_protocol::{
    Address, ClusterId, FormedIn, Introduction, NodeId, RejoinMessage, RejoinVerdict, Repair, RepairKind,
    RepairStep,
};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mark, planted};

use crate::replica::forming::rejoin::{DamagedFiles, DataLoss, Voters};
use crate::replica::types::restart::Restart;

/// Time for which a member list or a verdict counts. It covers two announcements of a member.
const FRESHNESS: Duration = Duration::from_secs(5);

const EMPTY: &str = "the data directory is empty, but the cluster has a member with this name and address";

/// The search for the former place.
#[derive(Debug, Default)]
pub(in crate::replica) struct Rejoining {
    /// See [`Node::set_repair`](crate::replica::Node::set_repair).
    pub(in crate::replica) is_off: bool,
    pub(super) loss: Option<DataLoss>,
    /// Addresses of the other members in the last list that has the name and the address of this node.
    members: Option<(Vec<Address>, Time)>,
    /// Whether that place belongs to another identity.
    had_a_place: bool,
    /// Whether the last list has no member at this address.
    is_unlisted: bool,
    voters: Voters,
    answer: Option<(u64, RejoinVerdict, Time)>,
    restart: Option<Restart>,
}

impl Rejoining {
    pub(super) fn new(may_repair: bool) -> Rejoining {
        Rejoining {
            is_off: !may_repair,
            ..Rejoining::default()
        }
    }

    /// Notes the members of a cluster.
    pub(super) fn learn(&mut self, now: Time, from: NodeId, cluster: &FormedIn, ours: &Introduction) {
        if !self.is_off {
            self.voters.answered(now, from, cluster, ours);
        }
        let (here, others): (Vec<_>, Vec<_>) = cluster
            .members
            .iter()
            .partition(|member| member.address == ours.address);
        self.is_unlisted = here.is_empty();
        let mut places = here.iter().filter(|member| member.name == ours.name).peekable();
        if !self.is_off && places.peek().is_some() {
            self.had_a_place |= places.any(|member| member.identity != ours.identity);
            let addresses = others.iter().map(|member| member.address.clone());
            self.members = Some((addresses.collect(), now));
        }
    }

    /// The request, and its recipients.
    pub(super) fn request(&self, now: Time, ours: &Introduction) -> Option<(NodeMessage, &[Address])> {
        let (members, _) = self
            .members
            .as_ref()
            .filter(|(_, at)| now.since(*at) < FRESHNESS)?;
        let request = RejoinMessage::Request {
            introduction: Box::new(ours.clone()),
            answered: self.answer.as_ref().map(|(number, ..)| *number),
        };
        Some((NodeMessage::Rejoin(request), members))
    }

    /// Handles the answer of a leader.
    pub(super) fn answered(&mut self, now: Time, message: &RejoinMessage, itself: NodeId) {
        if let RejoinMessage::Answer { to, number, verdict } = message
            && *to == itself
            && !self.is_off
        {
            if !self.has_damaged_files() && *verdict == RejoinVerdict::IdentityUsed {
                self.restart = Some(Restart::IdentityUsed);
            }
            planted!("damaged_files_given_up_before_admission" => self.admitted(ClusterId(0)));
            self.answer = Some((*number, verdict.clone(), now));
        }
    }

    /// Handles the admission of this node. Returns whether it can create its log.
    pub(super) fn admitted(&mut self, cluster: ClusterId) -> bool {
        if self.has_damaged_files() {
            mark("damaged node admitted under a new identity");
            self.restart = Some(Restart::Admitted(cluster));
        }
        self.restart.is_none()
    }

    fn has_damaged_files(&self) -> bool {
        self.loss
            .as_ref()
            .is_some_and(|loss| loss.files == DamagedFiles::InPlace)
    }

    /// Returns whether the member of its files was removed, and not replaced.
    pub(in crate::replica) fn is_removed(&self) -> bool {
        self.is_unlisted && !self.had_a_place && self.loss.as_ref().is_some_and(|loss| loss.was_removed)
    }

    pub(in crate::replica) fn restart(&self) -> Option<Restart> {
        self.restart
    }

    fn verdict(&self, now: Time) -> Option<&RejoinVerdict> {
        let (_, verdict, at) = self.answer.as_ref()?;
        (now.since(*at) < FRESHNESS).then_some(verdict)
    }

    /// Returns whether a leader deals with this node, or will do so when there is one.
    pub(super) fn needs_no_command(&self, now: Time) -> bool {
        match self.verdict(now) {
            Some(verdict) => !matches!(verdict, RejoinVerdict::Stopped(_)),
            None => self.voters.obstacle(now).is_some(),
        }
    }

    /// The reason for the repair; `None`: there is none.
    pub(in crate::replica) fn cause(&self) -> Option<&str> {
        let cause = self.loss.as_ref().map(|loss| loss.cause.as_str());
        cause.or(self.had_a_place.then_some(EMPTY))
    }

    /// The state of the repair. `advice` is the obstacle while no leader answers.
    pub(super) fn repair(&self, now: Time, advice: impl FnOnce() -> String) -> Option<Repair> {
        let mut repair = Repair::new(RepairKind::Rejoin, self.cause()?, RepairStep::Waiting);
        repair.obstacle = match self.verdict(now) {
            None => Some(self.voters.obstacle(now).unwrap_or_else(advice)),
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
    pub(super) fn explanation(&self, now: Time, advice: String) -> String {
        let repair = self.repair(now, || advice.clone());
        let obstacle = self.voters.obstacle(now);
        match repair.filter(|_| self.loss.is_some() || self.verdict(now).is_some() || obstacle.is_some()) {
            Some(Repair { cause, obstacle, .. }) => {
                let step = obstacle.as_deref().unwrap_or("the leader is admitting it");
                format!("{cause}, so this node rejoins its cluster: {step}")
            }
            None => obstacle.unwrap_or(advice),
        }
    }
}

//! The return of a node that has lost its data: what its driver knows, what it waits for, and the progress after its
//! admission.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_protocol::{
    Address, FormedIn, Introduction, NodeId, NodeName, PeerMessage, RaftBody, Repair, RepairKind, RepairStep,
};
use raftkv_raft::Time;

use crate::replica::Input;
use crate::replica::shared::core::Core;
use crate::store::StoreNumber;

/// Time for which the answer of a voter counts. It covers two announcements, each of which leads to an answer.
const FRESHNESS: Duration = Duration::from_secs(5);

/// Time in which each running voter answers for the first time.
const FIRST_ANSWERS: Duration = Duration::from_secs(3);

/// Time in which a majority elects a leader, and that leader answers.
const LEADER_PATIENCE: Duration = Duration::from_secs(5);

const NO_ANSWER_YET: &str = "waiting for the leader to admit this node";

/// The damage for which a node starts without its log; see [`Node::set_loss`](crate::replica::Node::set_loss).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DataLoss {
    /// The damage, with the name of its file.
    pub cause: String,
    /// The place of the former files.
    pub files: DamagedFiles,
    /// Addresses of members, in addition to those in the flags.
    pub members: Vec<Address>,
    /// Whether the files are intact, and their member was removed or replaced.
    pub(crate) was_removed: bool,
}

impl DataLoss {
    /// Describes a loss.
    #[must_use]
    pub fn new(cause: impl Into<String>, files: DamagedFiles, members: Vec<Address>) -> DataLoss {
        DataLoss {
            cause: cause.into(),
            files,
            members,
            was_removed: false,
        }
    }
}

/// The place of the files that a node cannot use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamagedFiles {
    /// They are untouched, so the node cannot create a log.
    InPlace,
    /// They were moved aside.
    Aside,
}

/// The voters of a cluster that lists the name and the address of this node. Their answers show why no leader admits it.
#[derive(Debug, Default)]
pub(crate) struct Voters {
    /// Number of voters, including the former identity of this node.
    count: usize,
    /// The voters at other addresses, with the time of their last answer.
    others: BTreeMap<NodeId, (NodeName, Option<Time>)>,
    /// Time since which the cluster is known to have a place for this node; `None`: it has none.
    listed_since: Option<Time>,
    /// Time at which a majority last began to answer.
    majority_since: Option<Time>,
}

impl Voters {
    /// Notes the answer of a member.
    pub(crate) fn answered(&mut self, now: Time, from: NodeId, cluster: &FormedIn, ours: &Introduction) {
        let mut members = cluster.members.iter();
        if !members.any(|member| member.name == ours.name && member.address == ours.address) {
            *self = Voters::default();
            return;
        }
        let had_majority = self.has_majority(now);
        let former = std::mem::take(&mut self.others);
        let voters = cluster.members.iter().filter(|member| member.voter);
        self.count = voters.clone().count();
        for voter in voters.filter(|voter| voter.address != ours.address) {
            let last = former.get(&voter.identity).and_then(|(_, at)| *at);
            let at = (voter.identity == from).then_some(now).or(last);
            self.others.insert(voter.identity, (voter.name.clone(), at));
        }
        self.listed_since.get_or_insert(now);
        if !had_majority && self.has_majority(now) {
            self.majority_since = Some(now);
        }
    }

    fn silent(&self, now: Time) -> impl Iterator<Item = &str> {
        let is_silent = move |at: Option<Time>| at.is_none_or(|at| now.since(at) >= FRESHNESS);
        let silent = self.others.values().filter(move |(_, at)| is_silent(*at));
        silent.map(|(name, _)| &*name.0)
    }

    fn has_majority(&self, now: Time) -> bool {
        self.others.len() - self.silent(now).count() > self.count / 2
    }

    /// The reason why no leader has answered; `None`: the node needs a command, because it has no place or the leader
    /// does not repair.
    pub(crate) fn obstacle(&self, now: Time) -> Option<String> {
        let listed_for = now.since(self.listed_since?);
        if self.has_majority(now) {
            let is_early = now.since(self.majority_since?) < LEADER_PATIENCE;
            return is_early.then(|| NO_ANSWER_YET.to_owned());
        }
        if listed_for < FIRST_ANSWERS {
            return Some(NO_ANSWER_YET.to_owned());
        }
        let (count, needed) = (self.count, self.count / 2 + 1);
        let recovery =
            "run `server recover` on a copy of a surviving data directory, with --salvage if all are damaged";
        let cure = match self.others.len() >= needed {
            true => {
                let silent: Vec<_> = self.silent(now).collect();
                format!(
                    "start {}; if the majority is lost for ever, {recovery}",
                    silent.join(", ")
                )
            }
            false => format!("put the data of this node back, or {recovery}"),
        };
        Some(format!(
            "no majority can admit this node, because {needed} of {count} voters must run with their data: {cure}"
        ))
    }
}

/// The repair of a node that was admitted.
#[derive(Debug)]
pub(crate) struct Progress(Repair);

impl Progress {
    pub(crate) fn new(cause: &str) -> Progress {
        Progress(Repair::new(RepairKind::Rejoin, cause, RepairStep::CatchingUp))
    }

    pub(crate) fn repair(&self) -> Repair {
        self.0.clone()
    }

    /// Counts the data in an event.
    pub(crate) fn count(&mut self, event: &Input) {
        let (Input::Peer(PeerMessage::Raft(message)), false) = (event, self.0.step == RepairStep::Done)
        else {
            return;
        };
        let bytes = match &message.body {
            RaftBody::SnapshotPart { part, .. } => {
                self.0.step = RepairStep::Copying;
                part.len()
            }
            RaftBody::Append { entries, .. } => entries.iter().map(|entry| entry.payload.len()).sum(),
            _ => 0,
        };
        self.0.copied_bytes += bytes as u64;
    }

    /// Follows the node, until it serves in the role of the former member.
    pub(crate) fn follow(&mut self, core: &Core, is_ready: impl FnOnce() -> bool) {
        if self.0.step == RepairStep::Done {
            return;
        }
        if core.store_number != StoreNumber::FIRST {
            self.0.step = RepairStep::CatchingUp;
        }
        if is_ready() {
            self.0.step = RepairStep::Done;
        }
    }
}

//! What can an operator do if no majority votes? The advice tells silent members from those that run without their data,
//! and names the node with the most for a recovery (R112).

use std::collections::BTreeSet;

use raftkv_protocol::{Address, ClusterId, FenceCause, Member, NodeId, VotingState};
use raftkv_raft::Time;
use raftkv_raft::simulation::planted;

use super::node_reports::{NodeReports, Said};

/// The voters of a cluster, by what they say.
#[derive(Debug, Default)]
pub(crate) struct Census<'a> {
    count: usize,
    voting: usize,
    silent: Vec<&'a str>,
    suspended: Vec<&'a str>,
    /// The others that run without a usable log.
    lost: Vec<&'a str>,
    /// Those at whose address a node of another cluster runs.
    foreign: Vec<&'a str>,
    /// Whether this node is a voter without a usable log.
    has_lost_itself: bool,
    /// Number of the running members with files of this cluster.
    sources: usize,
    fullest: Option<Holder<'a>>,
    /// The same among those that have committed entries which a leader lacks (R109). Neither history contains the other.
    other_history: Option<Holder<'a>>,
}

/// The files of a running node, ordered by their worth for a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Holder<'a> {
    /// Term and index of the last readable entry.
    last: (u64, u64),
    is_intact: bool,
    name: &'a str,
}

/// The node that gives the advice.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Adviser<'a> {
    pub(crate) address: &'a Address,
    /// Term and index of its last readable entry of this cluster.
    pub(crate) last: Option<(u64, u64)>,
    pub(crate) has_log: bool,
}

impl<'a> Census<'a> {
    /// Counts the `outgoing` voters of a joint configuration if they are given, and otherwise those that the members name.
    pub(in crate::membership) fn of(
        cluster: ClusterId,
        (members, outgoing): (&'a [Member], Option<&BTreeSet<NodeId>>),
        own: Adviser<'_>,
        node_reports: &NodeReports,
        now: Time,
    ) -> Census<'a> {
        let mut census = Census::default();
        for member in members {
            let (name, is_own) = (&*member.name.0, member.address == *own.address);
            let said = node_reports.at(now, &member.address);
            let account = said.and_then(|said| said.account.as_ref().filter(|its| its.cluster == cluster));
            let is_itself = |said: &Said| (said.cluster, said.identity) == (Some(cluster), member.identity);
            let (last, is_intact) = match is_own {
                true => (own.last, own.has_log),
                false => (account.map(|account| account.last), said.is_some_and(is_itself)),
            };
            let source = last.map(|last| Holder {
                last,
                is_intact,
                name,
            });
            planted!("damaged_files_count_as_empty" => let source = source.filter(|_| is_intact));
            let best = match account.map(|account| account.condition) {
                Some(VotingState::Fenced(FenceCause::OtherHistory)) => &mut census.other_history,
                _ => &mut census.fullest,
            };
            *best = source.max(*best);
            census.sources += usize::from(source.is_some());
            if !outgoing.map_or(member.voter, |voters| voters.contains(&member.identity)) {
                continue;
            }
            census.count += 1;
            let votes = account.is_none_or(|account| account.condition == VotingState::Votes);
            match (is_intact, said) {
                (true, _) if is_own || votes => census.voting += 1,
                (true, _) => census.suspended.push(name),
                (false, _) if is_own => census.has_lost_itself = true,
                (false, Some(said)) if said.cluster.is_some_and(|other| other != cluster) => {
                    census.foreign.push(name)
                }
                // A node that loses its log gets a new identity. This one is a founder that is still creating its log.
                (false, Some(said)) if said.identity == member.identity && said.account.is_none() => {
                    census.voting += 1
                }
                (false, Some(_)) => census.lost.push(name),
                (false, None) => census.silent.push(name),
            }
        }
        census
    }

    fn needed(&self) -> usize {
        self.count / 2 + 1
    }

    pub(crate) fn has_majority(&self) -> bool {
        self.voting >= self.needed()
    }

    /// Returns whether another voter runs, and does not vote.
    pub(crate) fn knows_a_cause(&self) -> bool {
        !(self.lost.is_empty() && self.foreign.is_empty() && self.suspended.is_empty())
    }

    fn recovery(&self) -> String {
        if let (Some(one), Some(other)) = (self.fullest, self.other_history) {
            let [one, other] = [one, other].map(|holder| {
                let flag = if holder.is_intact { "" } else { ", with --salvage" };
                format!("{} (entry {}{flag})", holder.name, holder.last.1)
            });
            return format!(
                "run `raftkv recover --new-cluster --drill` on copies of the data directories of {one} and {other}, compare their keys, \
                 and continue with one: each history can have writes that the other lacks, so keep all directories"
            );
        }
        match self.fullest.or(self.other_history) {
            Some(Holder { last: (_, index), is_intact, name }) => format!(
                "run `raftkv recover --new-cluster{}` on a copy of the data directory of {name}, which has the most of all running nodes \
                 (entry {index}), and keep the other directories{}",
                if is_intact { "" } else { " --salvage" },
                if is_intact { "" } else { "; `--with DIR` takes what is damaged from a copy of another one" }
            ),
            None => "run `raftkv recover --new-cluster` on a copy of a surviving data directory, with --salvage if all are damaged".to_owned(),
        }
    }

    /// The addition to a plain lack of voters, unless this node is a voter and the only choice.
    pub(crate) fn recovery_by_a_survivor(&self, is_voter: bool) -> Option<String> {
        let has_choice = !is_voter || self.sources > 1;
        (has_choice && !self.has_majority())
            .then(|| format!("; if they are lost for ever, {}", self.recovery()))
    }

    /// The condition for a majority, and the way to it.
    pub(crate) fn advice(&self) -> String {
        let mut steps = Vec::new();
        let mut name = |names: &[&str], before: &str, after: &str| {
            steps.extend((!names.is_empty()).then(|| format!("{before}{}{after}", names.join(", "))));
        };
        name(&self.lost, "the data is damaged or lost on ", "");
        let check = ", so check first whether it has replaced this one";
        name(&self.foreign, "another cluster runs on ", check);
        name(&self.suspended, "see the status of the suspended ", "");
        let can_return = self.voting + self.silent.len() + self.suspended.len() >= self.needed();
        let worth = (!can_return).then_some(", which may have the newest data");
        name(&self.silent, "start ", worth.unwrap_or_default());
        let recovery = self.recovery();
        steps.push(match (can_return, self.has_lost_itself) {
            (true, _) => format!("if the majority is lost for ever, {recovery}"),
            (false, true) => format!("put the data of this node back, or {recovery}"),
            (false, false) => format!("put that data back, or {recovery}"),
        });
        let (needed, count, steps) = (self.needed(), self.count, steps.join("; "));
        format!("{needed} of {count} voters must run with their data: {steps}")
    }
}

//! Selects the member of an etcd cluster whose data the new cluster gets: the source. This code is deterministic;
//! `asking.rs` has its sockets and its file.
//!
//! In each round a member asks all others for their [`Statement`]s, and [`Meeting::step`] decides from these alone.
//!
//! - The best member has the newest log among the voters whose data is not in doubt. It stands as a candidate when
//!   all voters have answered, except for those that never started or that `--lost-members` names.
//! - A member votes for one candidate whose log is at least as new as its own. The vote is durable, and ends only
//!   when the candidate has withdrawn, or is given up and has been silent for [`SILENCE`].
//! - Members that are given up are still asked. Nobody imports while one of them runs a cluster (R102).
//! - The source needs a majority in each configuration that may be in force. As in an election of Raft, it then has
//!   all acknowledged writes, there is no second one, and too few members are left for etcd to commit. The one
//!   exception is a source that is given up while its voters cannot hear it.

#[cfg(test)]
mod search;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use raftkv_etcd_data::LogPosition;
use raftkv_protocol::{Address, Revision, address_in_url};
#[cfg(test)]
use search::planted;
use serde::{Deserialize, Serialize};

/// Time after which a vote for a silent candidate that is given up ends. It covers the start of a source.
const SILENCE: Duration = Duration::from_secs(10);

/// Returns whether the search has switched this fault on.
#[cfg(not(test))]
const fn planted(_fault: &str) -> bool {
    false
}

/// The state in which etcd has left a member. The fields, in this order, are its format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) cluster: u64,
    pub(super) member: u64,
    pub(super) position: LogPosition,
}

impl Report {
    /// The newest log ranks highest, and the lowest id breaks a tie.
    fn rank(&self) -> (LogPosition, Reverse<u64>) {
        (self.position, Reverse(self.member))
    }
}

/// A member of the etcd cluster. The fields, in this order, are its format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Peer {
    /// 0: only the settings name this member.
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) urls: Vec<String>,
    pub(super) has_started: bool,
}

impl Peer {
    /// Returns whether the text is its name, its id or one of its URLs.
    pub(super) fn is_called(&self, text: &str) -> bool {
        let is_id = u64::from_str_radix(text, 16) == Ok(self.id);
        !text.is_empty() && (self.name == text || is_id || self.urls.iter().any(|url| url == text))
    }

    fn addresses(&self) -> impl Iterator<Item = Address> {
        self.urls
            .iter()
            .filter_map(|url| address_in_url(url))
            .map(Address::from)
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels = [&self.name].into_iter().chain(&self.urls);
        let labels: Vec<&str> = labels
            .map(String::as_str)
            .filter(|label| !label.is_empty())
            .collect();
        write!(f, "{:x} ({})", self.id, labels.join(", "))
    }
}

/// The cluster according to the files and settings of one member.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) own: Report,
    /// The members at the end of its log.
    pub(super) members: Vec<Peer>,
    /// The members whose removal is not known to be committed. Their votes can be needed.
    pub(super) leaving: Vec<Peer>,
    /// The voters at the last entry that is known to be committed, and after each later change.
    pub(super) configurations: Vec<Vec<u64>>,
    /// The members for which etcd has raised the alarm CORRUPT; 0: it cannot tell which.
    pub(super) corrupt: Vec<u64>,
    /// The value of `--lost-members`.
    pub(super) lost: Vec<String>,
}

impl View {
    pub(super) fn member(&self, id: u64) -> Option<&Peer> {
        self.members
            .iter()
            .chain(&self.leaving)
            .find(|member| member.id == id)
    }

    pub(super) fn voters(&self) -> &[u64] {
        self.configurations.last().map_or(&[], Vec::as_slice)
    }

    pub(super) fn is_voter(&self, id: u64) -> bool {
        self.voters().contains(&id)
    }

    fn is_lost(&self, member: &Peer) -> bool {
        self.lost.iter().any(|text| member.is_called(text))
    }

    /// The other members that are not given up.
    pub(super) fn others(&self) -> impl Iterator<Item = &Peer> {
        self.members
            .iter()
            .filter(|member| member.id != self.own.member && !self.is_lost(member))
    }

    /// The members without whose answer this one does not stand.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &Peer> {
        self.others().filter(|member| {
            self.is_voter(member.id) && (member.has_started || planted("waits_for_unstarted"))
        })
    }

    /// Returns whether the voters for which `counts` holds can make this member the source.
    pub(super) fn is_enough(&self, voters: &[u64], counts: impl Fn(u64) -> bool) -> bool {
        let has_started = |id: &u64| self.member(*id).is_none_or(|member| member.has_started);
        // Each commit of two voters needs both. The other one cannot use this rule, because it has not started.
        let is_only_started =
            voters.len() == 2 && voters.iter().filter(|id| has_started(id)).eq([&self.own.member]);
        let count = voters.iter().filter(|id| counts(**id)).count();
        2 * count > voters.len()
            || is_only_started
            || (planted("half_is_enough") && 2 * count == voters.len())
    }

    /// Returns false if `--lost-members` leaves too few voters.
    pub(super) fn can_be_enough(&self) -> bool {
        let remains = |id| self.member(id).is_none_or(|member| !self.is_lost(member));
        !self.is_voter(self.own.member) || self.is_enough(self.voters(), remains)
    }
}

/// One time that a member stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Candidacy {
    member: u64,
    number: u64,
}

/// The durable state of a member. The fields, in this order, are its format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ballot {
    /// Number of its own candidacies so far.
    candidacies: u64,
    /// A candidate votes for itself.
    vote: Option<Candidacy>,
}

/// The part of a statement beside its report. The fields, in this order, are its format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Details {
    ballot: Ballot,
    /// Hash of the data at the end of the log; `None`: entries are missing.
    hash: Option<u64>,
    is_voter: bool,
    corrupt: Vec<u64>,
    members: Vec<Peer>,
}

/// The message of a member to the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Statement {
    report: Report,
    details: Details,
}

impl Statement {
    /// The first report is padding. Its cluster is wrong on purpose: release 0.3 reads nothing else, and would take it for a vote.
    pub(super) fn encode(&self) -> Vec<u8> {
        let padding = Report {
            cluster: !self.report.cluster,
            ..self.report
        };
        postcard::to_allocvec(&(padding, self.report, Some(&self.details)))
            .expect("plain data always encodes")
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Statement> {
        let (_, report, details): (Report, Report, Option<Details>) = postcard::from_bytes(bytes).ok()?;
        Some(Statement {
            report,
            details: details?,
        })
    }

    fn vote(&self) -> Option<Candidacy> {
        self.details.ballot.vote
    }

    fn hash(&self) -> Option<u64> {
        self.details.hash
    }
}

/// The result of asking at one address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// A node runs a cluster, which has this revision.
    Cluster(Revision),
    /// A node belongs to a cluster, and is not ready.
    Unready,
    Waiting(Statement),
    /// A server of HTTP, as etcd is.
    Etcd,
    /// Nothing useful, for this reason.
    Nothing(String),
}

/// The next step of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// It is the source.
    Import,
    /// The node at this address runs the new cluster, which has this revision.
    Join(Address, Revision),
    Wait(Obstacle),
}

/// The reason for another round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// etcd runs at this address.
    Etcd(Address),
    /// A member that is given up runs at this address. It has a cluster, or the vote of this one.
    NotLost(Address),
    /// These members have not answered.
    Missing(Vec<Peer>),
    /// No member can be the source.
    NoSource,
    /// The member with this id is the best one, and lacks votes or has not finished.
    Votes(u64),
}

/// A reason why a member cannot be the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    /// etcd has raised the alarm CORRUPT for it.
    Corrupt,
    /// Its data has this hash, and no majority of the members at its position has the same.
    Differs(u64),
    /// etcd has raised that alarm without a name, and no other member confirms its data.
    Unconfirmed,
}

/// The statements of one round by member, including the own one.
struct Round(BTreeMap<u64, Statement>);

impl Round {
    /// The member with the newest log among the voters whose data is not in doubt.
    fn best(&self) -> Option<u64> {
        let fit = self.0.values().filter(|statement| {
            statement.details.is_voter && statement.hash().is_some() && self.doubt(statement).is_none()
        });
        let best = fit.max_by_key(|statement| statement.report.rank());
        best.map(|statement| statement.report.member)
    }

    fn doubt(&self, subject: &Statement) -> Option<Doubt> {
        let Report { member, position, .. } = subject.report;
        // A member with an older log can have an alarm that has ended.
        let is_marked = |id: u64| {
            let mut newer = self.0.values().filter(|other| other.report.position >= position);
            newer.any(|other| other.details.corrupt.contains(&id))
        };
        if is_marked(member) && !planted("alarm_ignored") {
            return Some(Doubt::Corrupt);
        }
        let hash = subject.hash().filter(|_| !planted("hash_ignored"))?;
        let equals = self
            .0
            .values()
            .filter(|other| other.report.position == position && !is_marked(other.report.member));
        let hashes: Vec<u64> = equals.filter_map(Statement::hash).collect();
        let same = hashes.iter().filter(|other| **other == hash).count();
        match same {
            _ if 2 * same <= hashes.len() && same < hashes.len() => Some(Doubt::Differs(hash)),
            1 if is_marked(0) => Some(Doubt::Unconfirmed),
            _ => None,
        }
    }
}

/// The state of one member.
#[derive(Debug)]
pub(super) struct Meeting {
    view: View,
    hash: Option<u64>,
    ballot: Ballot,
    /// The members of its own view and of newer logs. One that lags does not know the newest ones.
    known: BTreeSet<Peer>,
    doubts: Vec<(u64, Doubt)>,
    /// Time for which a candidate that has the vote of this member, and is given up, has not answered.
    silence: Duration,
}

impl Meeting {
    /// `hash` is that of the loaded data, and `ballot` the stored one.
    pub(super) fn new(view: View, hash: Option<u64>, ballot: Ballot) -> Meeting {
        Meeting {
            known: view.members.iter().chain(&view.leaving).cloned().collect(),
            view,
            hash,
            ballot: if planted("vote_forgotten") {
                Ballot::default()
            } else {
                ballot
            },
            doubts: Vec::new(),
            silence: Duration::ZERO,
        }
    }

    /// It must be durable before the next statement is sent, and before a step is taken.
    pub(super) fn ballot(&self) -> Ballot {
        self.ballot
    }

    /// The members that the last round has found unfit as the source.
    pub(super) fn doubts(&self) -> &[(u64, Doubt)] {
        &self.doubts
    }

    pub(super) fn statement(&self) -> Statement {
        let View {
            own,
            corrupt,
            members,
            ..
        } = &self.view;
        Statement {
            report: *own,
            details: Details {
                ballot: self.ballot,
                hash: self.hash,
                is_voter: self.view.is_voter(own.member),
                corrupt: corrupt.clone(),
                members: members.iter().filter(|member| member.id != 0).cloned().collect(),
            },
        }
    }

    /// The addresses to ask in the next round. A round begins only after the step of the one before.
    pub(super) fn addresses(&self) -> BTreeSet<Address> {
        let others = self
            .known
            .iter()
            .filter(|member| member.id != self.view.own.member);
        others.flat_map(Peer::addresses).collect()
    }

    /// Notes the time that a round has taken, before its step.
    pub(super) fn waited(&mut self, time: Duration) {
        if self.ballot.vote.is_some_and(|vote| self.is_lost(vote.member)) {
            self.silence += time;
        }
    }

    /// Decides from the answers of one round.
    pub(super) fn step(&mut self, answers: &[(Address, Answer)]) -> Step {
        let own = self.view.own;
        let mut round = Round([(own.member, self.statement())].into());
        let (mut etcd, mut second, mut standing) = (None, None, None);
        for (address, answer) in answers {
            match answer {
                Answer::Cluster(_) | Answer::Unready if self.is_lost_at(address) => second = Some(address),
                Answer::Cluster(revision) => return Step::Join(address.clone(), *revision),
                Answer::Waiting(statement) if statement.report.cluster != own.cluster => {}
                Answer::Waiting(statement) if self.is_lost(statement.report.member) => {
                    let Some(vote) = self
                        .ballot
                        .vote
                        .filter(|vote| vote.member == statement.report.member)
                    else {
                        continue;
                    };
                    match statement.vote() == Some(vote) {
                        true => standing = Some(address),
                        false => self.ballot.vote = None,
                    }
                }
                Answer::Waiting(statement) => {
                    if statement.report.position > own.position && !planted("members_not_learned") {
                        self.known.extend(statement.details.members.iter().cloned());
                    }
                    round
                        .0
                        .entry(statement.report.member)
                        .or_insert_with(|| statement.clone());
                }
                Answer::Etcd if !self.is_lost_at(address) => etcd = Some(address.clone()),
                Answer::Etcd | Answer::Unready | Answer::Nothing(_) => {}
            }
        }
        if let Some(address) = second.or(standing).filter(|_| !planted("lost_member_not_heard")) {
            self.silence = Duration::ZERO;
            return Step::Wait(Obstacle::NotLost(address.clone()));
        }
        round.0.retain(|id, _| *id == own.member || !self.is_lost(*id));
        let doubts = round
            .0
            .iter()
            .filter_map(|(id, statement)| Some((*id, round.doubt(statement)?)));
        self.doubts = doubts.collect();
        let best = round.best();
        let is_complete = self.view.awaited().all(|member| round.0.contains_key(&member.id));
        self.vote(&round, best, is_complete);
        let absent = self
            .view
            .others()
            .filter(|member| self.view.is_voter(member.id) && !round.0.contains_key(&member.id));
        let absent: Vec<Peer> = absent.cloned().collect();
        let has_majority = absent.is_empty()
            || self
                .view
                .is_enough(self.view.voters(), |id| round.0.contains_key(&id));
        match etcd {
            Some(address) => Step::Wait(Obstacle::Etcd(address)),
            None if is_complete && self.is_elected(&round) => Step::Import,
            None if !is_complete || !has_majority => Step::Wait(Obstacle::Missing(absent)),
            None => Step::Wait(best.map_or(Obstacle::NoSource, Obstacle::Votes)),
        }
    }

    fn is_lost(&self, id: u64) -> bool {
        id != 0
            && self
                .known
                .iter()
                .any(|member| member.id == id && self.view.is_lost(member))
    }

    /// Returns whether only members that are given up have this address.
    fn is_lost_at(&self, address: &Address) -> bool {
        let there = || {
            self.known
                .iter()
                .filter(|member| member.addresses().any(|at| at == *address))
        };
        there().next().is_some() && there().all(|member| self.view.is_lost(member) || self.is_lost(member.id))
    }

    fn vote(&mut self, round: &Round, best: Option<u64>, is_complete: bool) {
        let own = self.view.own;
        let has_ended = |vote: Candidacy| match round.0.get(&vote.member) {
            _ if vote.member == own.member => best != Some(own.member) && !planted("never_withdraws"),
            Some(candidate) => candidate.vote() != Some(vote),
            None => {
                (self.is_lost(vote.member) && self.silence >= SILENCE) || planted("vote_ends_with_silence")
            }
        };
        if self.ballot.vote.is_some_and(|vote| !has_ended(vote)) {
            return;
        }
        self.silence = Duration::ZERO;
        if best == Some(own.member) && is_complete {
            self.ballot.candidacies += 1;
            let (member, number) = (own.member, self.ballot.candidacies);
            self.ballot.vote = Some(Candidacy { member, number });
            return;
        }
        let stands = |other: &&Statement| {
            let Report { member, position, .. } = other.report;
            other
                .vote()
                .is_some_and(|vote| vote.member == member && member != own.member)
                && (position >= own.position || planted("vote_for_older_log"))
        };
        let candidate = round
            .0
            .values()
            .filter(stands)
            .max_by_key(|other| other.report.rank());
        self.ballot.vote = candidate.and_then(Statement::vote);
    }

    fn is_elected(&self, round: &Round) -> bool {
        let own = self.view.own;
        let Some(candidacy) = self.ballot.vote.filter(|vote| vote.member == own.member) else {
            return false;
        };
        let is_covered =
            |other: &&Statement| other.report.position <= own.position || planted("vote_for_older_log");
        let covered = |id: u64| round.0.get(&id).filter(is_covered);
        let has_voted =
            |id| id == own.member || covered(id).is_some_and(|other| other.vote() == Some(candidacy));
        let mut configurations = self.view.configurations.iter();
        planted("no_votes_needed") || configurations.all(|voters| self.view.is_enough(voters, has_voted))
    }
}

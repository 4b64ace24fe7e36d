//! Checks of votes and campaigns (I61), and of the timer of elections (R6).

use std::collections::BTreeSet;
use std::time::Duration;

use raftkv_protocol::{RaftBody, RaftMessage, WireEntryId};
use raftkv_raft::{Index, LeaderLeases, Raft, RoleName, Time, Transition};
use raftkv_replica::{Input, LogEvent, Output, Replica};

use super::{Verdict, is_quorum, received, sent};

/// A request for a vote or a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Ballot {
    term: u64,
    is_pre_vote: bool,
    /// The other node: the candidate that has asked, or the voter that has agreed.
    peer: u64,
}

#[derive(Clone, Copy)]
struct Heartbeat {
    leader: u64,
    term: u64,
    round: u64,
    at: Time,
}

#[derive(Default)]
pub(super) struct Votes {
    /// The term at the start. A former process may have voted in it, and a repeated request gets the same answer.
    first_term: u64,
    /// The requests that the node may grant, and the votes that it has got.
    deserved: BTreeSet<Ballot>,
    won: BTreeSet<Ballot>,
    /// Whether a leader has told it to campaign.
    is_successor: bool,
    /// The last heartbeat that has arrived, and the last one that it has answered. A reset connection ends both.
    arrived: Option<Heartbeat>,
    answered: Option<Heartbeat>,
    /// The time until which a leader's lease relies on this node (R71).
    promised_until: Time,
    /// The number of inputs since the last poll, and the election deadline before a request among them.
    inputs: u32,
    deadline_when_asked: Option<Time>,
}

/// The time for which a node must not help to elect another leader.
fn promise_of(node: &Replica) -> Duration {
    let raft = &node.settings().raft;
    match raft.leader_leases {
        LeaderLeases::Off => Duration::ZERO,
        LeaderLeases::On { .. } => raft.min_election_timeout,
    }
}

fn is_as_new(last: WireEntryId, raft: &Raft) -> bool {
    (last.term, last.index) >= (raft.last().term.0, raft.last().index.get())
}

impl Votes {
    pub(super) fn new(node: &Replica, now: Time) -> Votes {
        let Some(raft) = node.raft() else {
            return Votes::default();
        };
        let configurations = [raft.configuration(), raft.committed_configuration()];
        let is_alone = configurations
            .iter()
            .all(|known| is_quorum(known, |voter| voter == raft.id().0));
        let may_have_promised = !is_alone && raft.last().index > Index::FIRST;
        Votes {
            first_term: raft.term().0,
            promised_until: now.after(promise_of(node) * u32::from(may_have_promised)),
            ..Votes::default()
        }
    }

    pub(super) fn note(&mut self, node: &Replica, now: Time, input: &Input) {
        self.inputs += 1;
        if let Input::PeerReset(_) = input {
            (self.arrived, self.answered) = (None, None);
        }
        let (Some(message), Some(raft)) = (received(input), node.raft()) else {
            return;
        };
        let (peer, term) = (message.from.0, message.term);
        let ballot = |term, is_pre_vote| Ballot {
            term,
            is_pre_vote,
            peer,
        };
        let is_free = || now >= self.promised_until && !self.hears_another_leader(node, raft, now, peer);
        let (asked, is_deserved) = match message.body {
            RaftBody::PreVoteRequest { campaign_term, last } => {
                // The leader that this node follows may ask for its own sake.
                let may_ask = is_free() || raft.leader().is_some_and(|leader| leader.0 == peer);
                (ballot(campaign_term, true), is_as_new(last, raft) && may_ask)
            }
            RaftBody::VoteRequest { last, transfer } => {
                let is_deserved = is_as_new(last, raft) && (transfer || is_free());
                (ballot(term, false), is_deserved || term == self.first_term)
            }
            RaftBody::PreVoteReply {
                campaign_term,
                granted: true,
            } => {
                return self.won.extend([ballot(campaign_term, true)]);
            }
            RaftBody::VoteReply { granted: true } => return self.won.extend([ballot(term, false)]),
            RaftBody::TimeoutNow => return self.is_successor |= term == raft.term().0,
            RaftBody::Heartbeat { round, .. } => {
                let (leader, at) = (peer, now);
                return self.arrived = Some(Heartbeat {
                    leader,
                    term,
                    round,
                    at,
                });
            }
            _ => return,
        };
        self.deserved.extend(is_deserved.then_some(asked));
        self.deadline_when_asked = (raft.role() == RoleName::Follower).then(|| raft.election_deadline());
    }

    /// Returns whether the node leads, or has just heard a leader other than `asker` (R9, R10).
    fn hears_another_leader(&self, node: &Replica, raft: &Raft, now: Time, asker: u64) -> bool {
        let is_recent = |heard: Heartbeat| {
            (heard.term, Some(heard.leader)) == (raft.term().0, raft.leader().map(|leader| leader.0))
                && heard.leader != asker
                && now.since(heard.at) < node.settings().raft.min_election_timeout
        };
        raft.role() == RoleName::Leader || self.answered.is_some_and(is_recent)
    }

    pub(super) fn check(&mut self, node: &Replica, now: Time, outputs: &[Output], is_awake: bool) -> Verdict {
        let is_only_input = std::mem::take(&mut self.inputs) == 1;
        let deadline = self
            .deadline_when_asked
            .take()
            .filter(|_| is_only_input && is_awake);
        let Some(raft) = node.raft() else { return Ok(()) };
        for output in outputs {
            if let Output::LogEvent(LogEvent::Transition(transition)) = output {
                self.check_transition(raft, now, transition)?;
            } else if let Some(message) = sent(output) {
                self.check_message(node, raft, message, deadline)?;
            }
        }
        Ok(())
    }

    fn check_transition(&mut self, raft: &Raft, now: Time, transition: &Transition) -> Verdict {
        let has_quorum = |won: &BTreeSet<Ballot>, term, is_pre_vote| {
            is_quorum(raft.configuration(), |peer| {
                peer == raft.id().0
                    || won.contains(&Ballot {
                        term,
                        is_pre_vote,
                        peer,
                    })
            })
        };
        match *transition {
            Transition::Campaign { term } => {
                let is_successor = std::mem::take(&mut self.is_successor);
                // The campaign can skip terms (R109), so its pre-votes can be for a lower one.
                let mut terms = self.won.iter().map(|ballot| ballot.term).chain([0]);
                let has_pre_votes = terms.any(|asked| has_quorum(&self.won, asked, true));
                self.won
                    .retain(|ballot| ballot.term > term.0 || !ballot.is_pre_vote && ballot.term == term.0);
                let is_allowed = is_successor || has_pre_votes && now >= self.promised_until;
                if !is_allowed && raft.role() == RoleName::Candidate && raft.term() == term {
                    let what = format!(
                        "campaigns in term {term} without a quorum of pre-votes, or within a leader's lease"
                    );
                    return Err(("I61", what));
                }
            }
            Transition::Elected { term, .. }
                if raft.role() == RoleName::Leader && !has_quorum(&self.won, term.0, false) =>
            {
                let what = format!(
                    "leads term {term} in {:?} with the votes {:?}",
                    raft.configuration(),
                    self.won
                );
                return Err(("I61", what));
            }
            _ => {}
        }
        Ok(())
    }

    /// `deadline` is that of the election timer before a request, if nothing else has happened since.
    fn check_message(
        &mut self,
        node: &Replica,
        raft: &Raft,
        message: &RaftMessage,
        deadline: Option<Time>,
    ) -> Verdict {
        let (term, is_pre_vote, granted) = match message.body {
            RaftBody::PreVoteReply {
                campaign_term,
                granted,
            } => (campaign_term, true, granted),
            RaftBody::VoteReply { granted } => (message.term, false, granted),
            RaftBody::PreVoteRequest { last, .. } | RaftBody::VoteRequest { last, .. } => {
                let is_asking = matches!(raft.role(), RoleName::PreCandidate | RoleName::Candidate);
                let is_own = (last.term, last.index) == (raft.last().term.0, raft.last().index.get());
                if is_asking && message.term == raft.term().0 && !is_own {
                    return Err((
                        "I61",
                        format!(
                            "asks for votes with {last:?}, but its log ends with {}",
                            raft.last()
                        ),
                    ));
                }
                return Ok(());
            }
            RaftBody::HeartbeatReply { round, .. } => {
                let answers = |heard: &mut Heartbeat| (heard.term, heard.round) == (message.term, round);
                if let Some(heard) = self.arrived.take_if(answers) {
                    (self.answered, self.promised_until) = (Some(heard), heard.at.after(promise_of(node)));
                }
                return Ok(());
            }
            _ => return Ok(()),
        };
        let ballot = Ballot {
            term,
            is_pre_vote,
            peer: message.to.0,
        };
        if granted && !self.deserved.contains(&ballot) {
            let what =
                format!("grants {ballot:?}, although its own log is newer, or it has just heard a leader");
            return Err(("I61", what));
        }
        let is_later = deadline.is_some_and(|before| raft.election_deadline() > before);
        if (is_pre_vote || !granted) && is_later && raft.role() == RoleName::Follower {
            return Err((
                "I20",
                "a vote request that it refused restarted its election timer".to_owned(),
            ));
        }
        Ok(())
    }
}

//! Answers to vote requests, identical in all roles (paper §5.2, §5.4.1; thesis 9.6 and 4.2.3).

use crate::raft::Raft;
use crate::role::Role;
use crate::simulation::{mark, mutant, planted};
use crate::{Campaign, EntryId, Message, NodeId, Term, Time, Verdict};

impl Raft {
    /// Answers whether this node would vote for `from` in `campaign_term`. Changes neither term, vote nor timer
    /// (R8).
    pub(crate) fn answer_pre_vote(&mut self, now: Time, from: NodeId, campaign_term: Term, last: EntryId) {
        let verdict = self.pre_verdict(now, from, campaign_term, last);
        planted!("X05_timer_restarted_by_pre_vote_grant" => self.restart_timer_if_granted(now, verdict));
        // Two nodes whose requests cross would both campaign and split the votes, which costs a whole time-out.
        // Delays make that likely, because they wake both nodes together. So the one with the higher id yields.
        if let Role::PreCandidate(candidate) = &mut self.role
            && verdict == Verdict::Granted
            && from < self.shared.id
        {
            candidate.yield_term(campaign_term);
        }
        let reply = Message::PreVoteReply {
            campaign_term,
            verdict,
        };
        self.shared.send(from, reply);
    }

    fn pre_verdict(&self, now: Time, from: NodeId, campaign_term: Term, last: EntryId) -> Verdict {
        if campaign_term <= self.shared.term() {
            mark("pre-vote refused for its term");
            Verdict::Refused
        } else if self.clings_to_leader(now, from) {
            mark("pre-vote refused by stickiness");
            Verdict::Refused
        } else if !self.is_up_to_date(last) {
            mark("pre-vote refused for its log");
            Verdict::Refused
        } else {
            Verdict::Granted
        }
    }

    /// Returns whether to ignore a real vote request of a higher term, including its term (R10).
    pub(crate) fn ignores_vote_request(&self, now: Time, from: NodeId, campaign: Campaign) -> bool {
        planted!("X27_transfer_flag_ignored" => let campaign = Campaign::Election);
        match campaign {
            Campaign::Transfer => false,
            Campaign::Election => self.clings_to_leader(now, from),
        }
    }

    /// Returns whether a live leader was heard within the present election time-out (R9, R10). If `asker` is
    /// that leader, it no longer leads, and its request is not refused for its own sake.
    fn clings_to_leader(&self, now: Time, asker: NodeId) -> bool {
        let is_promised = self.shared.keeps_lease_promise(now);
        match &self.role {
            Role::Follower(follower) => {
                follower.leader() != Some(asker)
                    && (follower.heard_within(now, self.shared.election_timeout(now)) || is_promised)
            }
            // If no node hears this leader, check-quorum ends its leadership (R12).
            Role::Leader(_) => true,
            Role::PreCandidate(_) | Role::Candidate(_) => is_promised,
        }
    }

    /// Answers a request for this term's vote.
    pub(crate) fn answer_vote(&mut self, now: Time, from: NodeId, last: EntryId, campaign: Campaign) {
        let verdict = self.verdict(now, from, last, campaign);
        if verdict == Verdict::Granted {
            self.shared.cast_vote(from);
        }
        if verdict == Verdict::Granted || mutant("X05_timer_restarted_by_refused_vote") {
            self.shared.restart_election_timer(now);
        }
        let reply = Message::VoteReply { verdict };
        planted!("X02_vote_before_sync" => return self.shared.send_at_once(from, reply));
        self.shared.send(from, reply);
    }

    fn verdict(&self, now: Time, from: NodeId, last: EntryId, campaign: Campaign) -> Verdict {
        match self.shared.vote() {
            // A repeated request gets the same answer (R2).
            Some(vote) if vote == from => Verdict::Granted,
            Some(_) => {
                mark("vote refused, it is cast");
                Verdict::Refused
            }
            // The term has a leader, so no other node can win in it.
            None if self.leader().is_some() => {
                mark("vote refused, the term has a leader");
                Verdict::Refused
            }
            None if campaign == Campaign::Election && self.shared.keeps_lease_promise(now) => {
                mark("vote refused for a lease");
                Verdict::Refused
            }
            None if self.is_up_to_date(last) => Verdict::Granted,
            None => {
                mark("vote refused for its log");
                Verdict::Refused
            }
        }
    }

    /// Returns whether a log that ends with `last` is at least as up-to-date as this one (R3, paper §5.4.1).
    fn is_up_to_date(&self, last: EntryId) -> bool {
        let own = self.shared.log.last();
        planted!("X04_log_check_skipped" => return true);
        planted!("X04_log_check_by_index_first" => return (last.index, last.term) >= (own.index, own.term));
        last >= own
    }
}

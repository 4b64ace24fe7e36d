//! A pre-candidate asks whether it could win, before it disturbs others with a higher term (thesis 9.6).

use super::{Next, Votes};
use crate::shared::Shared;
use crate::{Campaign, Message, NodeId, Term, Time, Transition, Verdict};

#[derive(Debug)]
pub(crate) struct PreCandidate {
    campaign_term: Term,
    votes: Votes,
    /// Whether this node leaves the term to a rival that asks at the same time.
    has_yielded: bool,
}

impl PreCandidate {
    /// Requests a pre-vote from every voter, and forgets the former leader (R15).
    pub(crate) fn ask(shared: &mut Shared, now: Time) -> (PreCandidate, Next) {
        shared.restart_election_timer(now);
        shared.follows_nobody();
        let campaign_term = shared.term().next();
        shared.report(Transition::PreCampaign { campaign_term });
        let configuration = shared.configurations.latest().clone();
        let mut candidate = PreCandidate {
            campaign_term,
            votes: Votes::default(),
            has_yielded: false,
        };
        // Its own pre-vote counts if it is a voter. Nothing has to be durable, because a pre-vote promises
        // nothing.
        candidate.votes.note(&configuration, shared.id, Verdict::Granted);
        let request = Message::PreVoteRequest {
            campaign_term,
            last: shared.log.last(),
        };
        let own = shared.id;
        for peer in configuration
            .members()
            .into_iter()
            .filter(|peer| *peer != own && configuration.is_voter(*peer))
        {
            shared.send(peer, request.clone());
        }
        let next = candidate.next(shared);
        (candidate, next)
    }

    /// Ends this attempt, if it is for the term that a rival has got this node's pre-vote for.
    pub(crate) fn yield_term(&mut self, campaign_term: Term) {
        self.has_yielded |= campaign_term == self.campaign_term;
    }

    /// Handles an answer. Answers to other campaigns are ignored (R8).
    pub(crate) fn answered(
        &mut self,
        shared: &Shared,
        from: NodeId,
        campaign_term: Term,
        verdict: Verdict,
    ) -> Next {
        if campaign_term != self.campaign_term || self.has_yielded {
            return Next::Stay;
        }
        self.votes.note(shared.configuration(), from, verdict);
        self.next(shared)
    }

    fn next(&self, shared: &Shared) -> Next {
        if self.votes.are_won(shared.configuration()) {
            Next::Campaign(Campaign::Election)
        } else {
            Next::Stay
        }
    }
}

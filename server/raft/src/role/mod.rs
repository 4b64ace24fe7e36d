//! How does a node change its role? Each of the four roles owns only its own fields. Its decisions go back to
//! [`Raft`](crate::Raft) as a [`Next`], and the transition consumes the old role. Only a candidate becomes a
//! leader.
//!
//! ```text
//! follower.rs       appends the leader's entries
//! pre_candidate.rs  asks whether it could win
//! candidate.rs      requests votes
//! leader/           replicates, commits, confirms reads
//! ```

mod candidate;
mod follower;
mod leader;
mod pre_candidate;

pub(crate) use candidate::Candidate;
pub(crate) use follower::{Append, Follower, Heartbeat};
pub(crate) use leader::Leader;
pub(crate) use pre_candidate::PreCandidate;

use std::collections::BTreeMap;

use crate::{Campaign, Configuration, NodeId, StepDown, Verdict, quorum};

#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "a node has one role, so a box saves nothing"
)]
pub(crate) enum Role {
    Follower(Follower),
    PreCandidate(PreCandidate),
    Candidate(Candidate),
    Leader(Leader),
}

/// Transition that a role asks for after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Next {
    /// Keep the role.
    Stay,
    /// Request pre-votes.
    PreCampaign,
    /// Request votes: the pre-vote is won, or leadership was transferred to this node.
    Campaign(Campaign),
    /// Become the leader: the vote is won.
    Lead,
    /// Stop leading, in the same term.
    StepDown(StepDown),
}

/// Last answer of each voter in one campaign.
#[derive(Debug, Default)]
struct Votes {
    answers: BTreeMap<NodeId, Verdict>,
}

impl Votes {
    /// Notes an answer. Only voters of the configuration count (R13), so that unlisted nodes can not fill
    /// memory.
    fn note(&mut self, configuration: &Configuration, voter: NodeId, verdict: Verdict) {
        if configuration.is_voter(voter) {
            self.answers.insert(voter, verdict);
        }
    }

    fn are_won(&self, configuration: &Configuration) -> bool {
        quorum::has_quorum(configuration, |voter| {
            self.answers.get(&voter) == Some(&Verdict::Granted)
        })
    }
}

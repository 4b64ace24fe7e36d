//! Wrong logic of the planted bugs that need no private field of a module.

use crate::raft::Raft;
use crate::role::Role;
use crate::shared::Shared;
use crate::{Configuration, Envelope, Message, SnapshotVerdict, Time, Verdict};

impl Raft {
    pub(crate) fn follows(&self) -> bool {
        matches!(self.role, Role::Follower(_))
    }

    /// Takes back the vote of a leader or candidate for itself.
    pub(crate) fn forget_own_vote(&mut self) {
        if matches!(self.role, Role::Leader(_) | Role::Candidate(_)) {
            self.shared.forget_vote();
        }
    }

    pub(crate) fn restart_timer_if_granted(&mut self, now: Time, verdict: Verdict) {
        if verdict == Verdict::Granted {
            self.shared.restart_election_timer(now);
        }
    }
}

/// The voters of both halves as one plain configuration.
pub(crate) fn union(configuration: &Configuration) -> Configuration {
    let outgoing = configuration.outgoing.iter().flatten();
    Configuration::of_voters(configuration.voters.iter().chain(outgoing).copied())
}

/// The last committed configuration, which may be older than the one in effect.
pub(crate) fn committed(shared: &Shared) -> &Configuration {
    shared.configurations.committed(shared.commit())
}

/// Accepts a snapshot whose entries are committed here already.
pub(crate) fn accept_held(verdict: SnapshotVerdict) -> SnapshotVerdict {
    if verdict == SnapshotVerdict::Held {
        return SnapshotVerdict::Accepted;
    }
    verdict
}

pub(crate) fn is_ack(envelope: &Envelope) -> bool {
    matches!(envelope.message, Message::AppendAccepted { .. })
}

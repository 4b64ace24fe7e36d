//! What a replica needs beyond the usual steps of Raft.

use crate::role::Role;
use crate::{ChangeChecks, ChangeError, Configuration, EntryId, NodeId, PeerProgress, Raft, StepDown, Time};

/// The best successor that is `able`, for a leader that cannot work. If no voter that stays qualifies, it is an outgoing
/// one, because the change may need that work to complete (R66).
#[must_use]
pub fn any_successor(raft: &Raft, now: Time, able: impl Fn(&PeerProgress) -> bool) -> Option<NodeId> {
    match &raft.role {
        Role::Leader(leader) => leader.any_successor(&raft.shared, now, able),
        Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => None,
    }
}

/// Starts a transfer to [`any_successor`].
///
/// Returns the target; `None` if there is none, a transfer is in progress, or this node does not lead.
pub fn transfer_to_any(raft: &mut Raft, now: Time, able: impl Fn(&PeerProgress) -> bool) -> Option<NodeId> {
    match &mut raft.role {
        Role::Leader(leader) => leader.transfer_to_any(&mut raft.shared, now, able),
        Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => None,
    }
}

/// Makes all checks of [`Raft::propose_change`], and proposes nothing.
///
/// # Errors
/// See [`ChangeError`].
pub fn check_change(raft: &Raft, now: Time, wanted: &Configuration) -> Result<(), ChangeError> {
    match &raft.role {
        Role::Leader(leader) => leader.check_change(&raft.shared, now, wanted, ChangeChecks::All),
        Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => Err(ChangeError::NotLeader {
            leader: raft.leader(),
        }),
    }
}

/// Returns whether an entry that was once in the log has been cut from its end.
#[must_use]
pub fn was_truncated(raft: &Raft, entry: EntryId) -> bool {
    entry.index > raft.base().index && !raft.shared.log.holds(entry)
}

/// Ends the leadership of a node that the caller takes out of consensus. Does nothing in another role.
pub fn step_down(raft: &mut Raft, now: Time) {
    if matches!(raft.role, Role::Leader(_)) {
        raft.follow(now, raft.term(), None, StepDown::NotAVoter);
    }
}

/// Allows or forbids this node to lead. While it is forbidden, the node votes and follows, but neither campaigns nor accepts a
/// transfer. That cannot affect safety, because it equals an election timer that never fires.
pub fn set_may_lead(raft: &mut Raft, now: Time, may_lead: bool) {
    if std::mem::replace(&mut raft.shared.may_lead, may_lead) == may_lead {
        return;
    }
    if may_lead {
        // The timer has long passed on all nodes that waited for the same cause, and they would split their votes.
        raft.shared.restart_election_timer(now);
    } else if !matches!(raft.role, Role::Follower(_)) {
        raft.follow(now, raft.term(), None, StepDown::NotAVoter);
    }
}

//! Items that only the crates of raftkv need. **They are unstable:** any release can change or remove them.

use crate::role::Role;
use crate::{NodeId, PeerProgress, Raft, Time};

/// Starts a transfer to the best successor that is `able`, for a leader that sends no snapshots. If no voter that stays
/// qualifies, it takes an outgoing one, because the change may need a snapshot to complete (R66).
///
/// Returns the target; `None` if there is none, a transfer is in progress, or this node does not lead.
pub fn transfer_to_any(raft: &mut Raft, now: Time, able: impl Fn(&PeerProgress) -> bool) -> Option<NodeId> {
    match &mut raft.role {
        Role::Leader(leader) => leader.transfer_to_any(&mut raft.shared, now, able),
        Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => None,
    }
}

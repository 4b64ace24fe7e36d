//! Wrong logic of the planted bugs of the gate.

use raftkv_raft::Time;

use super::{Following, RunningNode};

pub(super) fn is_electing(node: &RunningNode) -> bool {
    matches!(node.following, Following::Electing(_))
}

/// A node without a leader looks for one only in the first half second of every four.
pub(super) fn overlooks_leader(node: &RunningNode, now: Time) -> bool {
    node.following == Following::Leaderless && now.0 % 4_000_000 > 500_000
}

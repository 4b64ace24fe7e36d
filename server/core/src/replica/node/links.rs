//! Inputs and outputs of a node for its connections to other nodes.

use raftkv_protocol::{Address, Member, NodeId};
use raftkv_raft::{self as raft, Time};

use super::{Node, Phase};

impl Node {
    /// The receiver of an [`Effect::Forward`](crate::replica::Effect::Forward) to this address; `None`: no member is
    /// there. Unstable.
    #[doc(hidden)]
    #[must_use]
    pub fn receiver_at(&self, address: &Address) -> Option<NodeId> {
        let core = &self.formed()?.core;
        if core.leader_address() == Some(address) {
            return core.raft.leader().map(|leader| NodeId(leader.0));
        }
        let members = core.members.current();
        let is_there = |member: &&Member| core.address_of(raft::NodeId(member.identity.0)) == Some(address);
        let there = members.everyone().filter(is_there).map(|member| member.identity);
        // A successor has the address of the member that it replaces, and an announcement is newer than the log.
        there.max_by_key(|member| {
            (
                !members.is_replaced(*member),
                core.presences.address(*member).is_some(),
            )
        })
    }

    /// The silent members with which the driver should try a handshake now; see `reachability.rs`. Unstable.
    #[doc(hidden)]
    pub fn take_probes(&mut self, now: Time) -> Vec<(NodeId, Address)> {
        match &mut self.phase {
            Phase::Formed(formed) => formed.reachability.take_probes(&formed.core, now),
            Phase::Bootstrapping(_) | Phase::Creating { .. } => Vec::new(),
        }
    }

    /// Tells the node that a member has answered a probe. Returns a line for the log if this shows that the member
    /// cannot reach this node. Unstable.
    #[doc(hidden)]
    pub fn probe_answered(&mut self, now: Time, member: NodeId) -> Option<String> {
        match &mut self.phase {
            Phase::Formed(formed) => formed.reachability.answered(&formed.core, now, member),
            Phase::Bootstrapping(_) | Phase::Creating { .. } => None,
        }
    }
}

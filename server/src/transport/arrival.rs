//! Decides whether a connection to a peer has reached the intended node. It uses no clock and no socket.
//!
//! An address does not identify a node: its name can resolve to the former IP address of a neighbour, and a proxy can
//! pass a connection to any node. But the handshake names the node that has answered, and most messages name their
//! receiver. A connection stays only while both agree.
//!
//! A connection to another node is not refused at once. It carries the announcements from which a moved member, a node
//! with an empty disk, or a second cluster at a member's address learns of its situation. A connection to a
//! node with this node's own identity carries only those from which a copy and its original learn of each other.

use raftkv_protocol::{MembershipMessage, NodeId, NodeMessage, Occasion, PeerMessage, RejoinMessage};
use thiserror::Error;

/// Number of reviews within which a message has to name the reached node. They cover the interval between the
/// announcements of a member, whose answers name it.
const REVIEWS_FOR_PROOF: u32 = 3;

/// Reason to end a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum Stray {
    #[error("the node at this address has the identity {reached}, and not {intended}")]
    OtherNode { intended: NodeId, reached: NodeId },
    /// This is normal before a node has joined: it knows only addresses.
    #[error("no message has named the node at this address")]
    Unproven,
    #[error(
        "the other side has the same identity as this node: either this node has dialled its own address, or one data \
         directory is a copy of the other; never run a copy together with its original"
    )]
    SameIdentity,
}

/// The receivers of the messages of one connection.
#[derive(Debug)]
pub(super) struct Arrival {
    reached: NodeId,
    is_own_identity: bool,
    /// The receiver since the last review. The reached node takes precedence, because a member and its successor share
    /// an address during a replacement.
    intended: Option<NodeId>,
    is_proven: bool,
    reviews: u32,
}

impl Arrival {
    pub(super) fn at(reached: NodeId, ours: NodeId) -> Arrival {
        Arrival {
            reached,
            is_own_identity: reached == ours,
            intended: None,
            is_proven: false,
            reviews: 0,
        }
    }

    /// Notes the receiver of a message. Returns whether to send it: a message for another node is not sent.
    pub(super) fn admits(&mut self, message: &PeerMessage) -> bool {
        if self.is_own_identity {
            return match message {
                PeerMessage::Membership(MembershipMessage::Announce(_)) => true,
                PeerMessage::Membership(MembershipMessage::MembershipStatus(reply)) => {
                    reply.to == self.reached
                }
                PeerMessage::Node(NodeMessage::NodeReport(node_report)) => {
                    matches!(node_report.occasion, Occasion::Announces(_))
                }
                PeerMessage::Node(NodeMessage::Original { .. } | NodeMessage::Copy(_)) => true,
                _ => false,
            };
        }
        let Some(to) = receiver(message) else { return true };
        if self.intended != Some(self.reached) {
            self.intended = Some(to);
        }
        self.is_proven |= to == self.reached;
        to == self.reached
    }

    /// Returns whether any message has named the reached node.
    pub(super) fn is_proven(&self) -> bool {
        self.is_proven
    }

    /// Judges the messages since the last review.
    pub(super) fn review(&mut self) -> Result<(), Stray> {
        self.reviews = self.reviews.saturating_add(1);
        let reached = self.reached;
        match self.intended.take() {
            _ if self.is_own_identity => Err(Stray::SameIdentity),
            Some(intended) if intended != reached => Err(Stray::OtherNode { intended, reached }),
            None if !self.is_proven && self.reviews >= REVIEWS_FOR_PROOF => Err(Stray::Unproven),
            Some(_) | None => Ok(()),
        }
    }
}

/// The receiver of a message; `None`: it is for any node at the address.
pub(crate) fn receiver(message: &PeerMessage) -> Option<NodeId> {
    match message {
        PeerMessage::Node(NodeMessage::Rejoin(RejoinMessage::Answer { to, .. })) => Some(*to),
        PeerMessage::Raft(message) => Some(message.to),
        PeerMessage::Bootstrap(bootstrap) => Some(bootstrap.to),
        PeerMessage::Membership(MembershipMessage::Admit(admission)) => Some(admission.to),
        PeerMessage::Membership(MembershipMessage::MembershipStatus(reply)) => Some(reply.to),
        PeerMessage::Introduce(_) | PeerMessage::Membership(_) | PeerMessage::Node(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{ClusterId, FreeSpaceReport, GroupId, RaftBody, RaftMessage};

    use super::*;

    const REACHED: NodeId = NodeId(2);
    const OTHER: NodeId = NodeId(3);
    const OTHER_NODE: Stray = Stray::OtherNode {
        intended: OTHER,
        reached: REACHED,
    };

    fn message_for(to: NodeId) -> PeerMessage {
        PeerMessage::Raft(RaftMessage {
            cluster: ClusterId(1),
            group: GroupId(0),
            from: NodeId(1),
            to,
            term: 1,
            body: RaftBody::TimeoutNow,
        })
    }

    fn announcement() -> PeerMessage {
        PeerMessage::Membership(MembershipMessage::FreeSpace(FreeSpaceReport {
            cluster: ClusterId(1),
            identity: NodeId(1),
            is_low: false,
        }))
    }

    #[test]
    fn another_node_gets_only_announcements_and_loses_the_connection() {
        let mut arrival = Arrival::at(REACHED, NodeId(1));
        assert!(arrival.admits(&announcement()));
        assert!(!arrival.admits(&message_for(OTHER)));
        assert_eq!(arrival.review(), Err(OTHER_NODE));
    }

    #[test]
    fn a_proven_connection_stays_until_its_address_belongs_to_another_node() {
        let mut arrival = Arrival::at(REACHED, NodeId(1));
        assert!(arrival.admits(&message_for(REACHED)));
        (0..100).for_each(|_| assert_eq!(arrival.review(), Ok(())));
        arrival.admits(&message_for(OTHER));
        assert_eq!(arrival.review(), Err(OTHER_NODE));
    }

    #[test]
    fn a_successor_keeps_the_connection_while_its_predecessor_gets_messages() {
        let mut arrival = Arrival::at(REACHED, NodeId(1));
        for receivers in [[OTHER, REACHED], [REACHED, OTHER]] {
            let sent = receivers.map(|to| arrival.admits(&message_for(to)));
            assert_eq!(sent, receivers.map(|to| to == REACHED));
            assert_eq!(arrival.review(), Ok(()));
        }
    }

    #[test]
    fn a_node_sends_no_consensus_message_to_its_own_identity() {
        let mut arrival = Arrival::at(REACHED, REACHED);
        assert!(!arrival.admits(&message_for(REACHED)));
        assert!(!arrival.admits(&announcement()));
        assert_eq!(arrival.review(), Err(Stray::SameIdentity));
    }

    #[test]
    fn announcements_alone_do_not_keep_a_connection() {
        let mut arrival = Arrival::at(REACHED, NodeId(1));
        let reviews = [(); 3].map(|()| {
            arrival.admits(&announcement());
            arrival.review()
        });
        assert_eq!(reviews, [Ok(()), Ok(()), Err(Stray::Unproven)]);
    }
}

//! Cluster membership: commands of operators, and messages between nodes.

use serde::{Deserialize, Serialize};

use crate::{Address, ClusterId, Introduction, NodeId, NodeName, UrlReport, VersionMessage};

/// A change of the members or the leader. Executed by the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberCommand {
    /// Adds a new node, first as a learner.
    Add {
        /// Name of the new node.
        name: NodeName,
        /// Address of the new node; `None`: the node sends a join request itself (`--join`).
        address: Option<Address>,
        /// Time at which the learner becomes a voter.
        promotion: Promotion,
    },
    /// Makes a learner a voter.
    Promote {
        /// Name of the learner.
        name: NodeName,
        /// Override, to promote a learner that has not caught up.
        force: Force,
    },
    /// Removes a member permanently: its data directory can never rejoin.
    Remove {
        /// Name of the member.
        name: NodeName,
        /// Override, to remove the member even if the remaining nodes have no live majority.
        force: Force,
    },
    /// Replaces a member by the new node that sends a join request under the same name. The old member is
    /// removed once the new one has caught up.
    Replace {
        /// Name of both the old and the new node.
        name: NodeName,
        /// Override, to replace the member even if no majority would be alive.
        force: Force,
    },
    /// Transfers leadership.
    TransferLeader {
        /// Name of the new leader; `None`: the most up-to-date voter.
        to: Option<NodeName>,
    },
}

/// Time at which a learner becomes a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Promotion {
    /// Automatically, once it has caught up.
    CaughtUp,
    /// Only by an explicit [`MemberCommand::Promote`].
    Asked,
}

/// Override of checks that protect availability. Checks that protect data cannot be overridden.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Force {
    /// Refuse the change and return the reason.
    No,
    /// Apply the change anyway.
    Yes,
}

/// Messages between nodes about cluster membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipMessage {
    /// Join request of a node that belongs to no cluster.
    JoinRequest(JoinRequest),
    /// Admission of a new node, sent by a member once the configuration names that node.
    Admit(Admission),
    /// Announcement of a member: its identity, address and incarnation.
    Announce(Announcement),
    /// Reply to an announcement.
    MembershipStatus(MembershipStatusReply),
    /// Disk space report of a member.
    FreeSpace(FreeSpaceReport),
    /// Question or report about the highest cluster version of a node.
    Version(VersionMessage),
    /// Report of a member about its URLs.
    Urls(UrlReport),
}

/// Request of a new node to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// Description of the new node.
    pub introduction: Introduction,
    /// Path of the request: a follower forwards it to the leader, but only once.
    pub way: JoinRequestPath,
}

/// Path of a join request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinRequestPath {
    /// Sent by the new node itself.
    Direct,
    /// Forwarded by a member that is not the leader.
    Relayed,
}

/// Makes a new node a member of a running cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// Identity of the new node.
    pub to: NodeId,
    /// Id of the cluster.
    pub cluster: ClusterId,
    /// Payload of the bootstrap entry (entry 1), with which every log of the cluster begins.
    pub bootstrap: Vec<u8>,
    /// Payload of a later configuration that contains the new node.
    pub configuration: Vec<u8>,
}

/// Announcement of a member's address and incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// Cluster of the sender.
    pub cluster: ClusterId,
    /// Identity of the sender.
    pub identity: NodeId,
    /// Name of the sender.
    pub name: NodeName,
    /// Current address of the sender.
    pub address: Address,
    /// Current HTTP address of the sender.
    pub http: Option<Address>,
    /// Incarnation: a random number drawn at each start. It distinguishes two processes that run on copies of
    /// one data directory.
    pub incarnation: u64,
    /// Bound on clock drift that the sender assumes for leader leases; `None`: the sender does not use
    /// leases.
    pub lease_drift_ppm: Option<u32>,
}

/// Report whether a member's disk has free space. A leader without space transfers leadership to a voter that
/// has some.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreeSpaceReport {
    /// Cluster of the sender.
    pub cluster: ClusterId,
    /// Identity of the sender.
    pub identity: NodeId,
    /// True if the sender, as leader, would refuse writes for lack of disk space.
    pub is_low: bool,
}

/// Reply to a [`Announcement`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipStatusReply {
    /// Identity of the receiver.
    pub to: NodeId,
    /// Incarnation of the receiver.
    pub incarnation: u64,
    /// Id of the cluster.
    pub cluster: ClusterId,
    /// Membership status of the receiver.
    pub membership_status: MembershipStatus,
}

/// Membership status of a node that announced itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipStatus {
    /// The node is a member and can participate.
    Welcome,
    /// Another live process has this identity: the node runs on a copy of that process's data directory.
    Duplicate {
        /// Address of the other process.
        address: Address,
    },
    /// The node was removed from the cluster.
    Removed,
}

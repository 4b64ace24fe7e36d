//! The report of a node about itself and its files.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{NodeMessage, Restore};
use crate::{
    Address, Announcement, ClusterId, Introduction, JoinRequest, JoinRequestPath, MembershipMessage, NodeId,
    PeerMessage, Revision,
};

/// A message of a node that has files, with its account of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct NodeReport {
    pub occasion: Occasion,
    pub account: Account,
    /// Unused, but the encoding is positional.
    pub padding: bool,
}

/// The reason for which a node sends a [`NodeReport`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum Occasion {
    Announces(Announcement),
    Introduces {
        introduction: Introduction,
        restore: Option<Restore>,
        /// The last members of the cluster that a recovery or a restore has replaced by this one.
        predecessors: Vec<NodeId>,
    },
    AsksToJoin(Introduction),
}

/// The records that a node has, and what it does with them.
///
/// The encoding is positional, so unused fields keep their places as padding. They are sent empty, and never read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The cluster of its files.
    pub cluster: ClusterId,
    /// Term and index of its last readable entry.
    pub last: (u64, u64),
    /// Whether it votes, or why not.
    pub condition: VotingState,
    /// Its own address in its last configuration.
    pub residence: Option<Residence>,
    /// If it leads: term and index of its first entry as the leader.
    pub term_start: Option<(u64, u64)>,
    /// Unused.
    pub first_padding: (bool, Option<Revision>, Option<(ClusterId, Address)>, bool),
    /// The members that it does not hear.
    pub misses: Vec<NodeId>,
    /// Whether it votes and knows a leader, so that it speaks for a majority.
    pub has_leader: bool,
    /// Unused.
    pub second_padding: bool,
    /// The records in its last configuration.
    pub decisions: Decisions,
    /// The addresses at which its cluster has or had a member.
    pub addresses: BTreeSet<Address>,
    /// Unused.
    pub third_padding: Option<(ClusterId, u64)>,
}

/// What a cluster records about other clusters. This is also a stored format: it ends a configuration entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decisions {
    /// Unused. Configurations of release 0.6 can have entries here.
    pub padding: (BTreeMap<Address, u64>, BTreeMap<ClusterId, u64>),
    /// The clusters that it supersedes, the latest first.
    pub ancestors: Vec<ClusterId>,
}

/// The address of a member in a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Residence {
    /// Term and index of the configuration. An uncommitted one can have a higher index than its successors.
    pub entry: (u64, u64),
    /// The address.
    pub address: Address,
}

/// Whether a node takes part in consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VotingState {
    /// It does.
    Votes,
    /// It waits for a confirmation or for its peers.
    Suspended,
    /// It cannot use its files, and asks for its place under a new identity.
    Damaged,
    /// It waits for an operator.
    Fenced(FenceCause),
}

/// The reason why a node stays out of consensus, also after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FenceCause {
    /// A recovery or a restore has superseded its cluster.
    Superseded,
    /// Its member has moved to another address.
    Outdated,
    /// It has committed entries that its leader lacks.
    OtherHistory,
}

impl From<Occasion> for PeerMessage {
    fn from(occasion: Occasion) -> PeerMessage {
        match occasion {
            Occasion::Announces(announcement) => {
                PeerMessage::Membership(MembershipMessage::Announce(announcement))
            }
            Occasion::Introduces {
                introduction,
                restore: Some(restore),
                ..
            } => PeerMessage::Node(NodeMessage::Restored {
                introduction: Box::new(introduction),
                restore,
            }),
            Occasion::Introduces { introduction, .. } => PeerMessage::Introduce(introduction),
            Occasion::AsksToJoin(introduction) => {
                PeerMessage::Membership(MembershipMessage::JoinRequest(JoinRequest {
                    introduction,
                    way: JoinRequestPath::Direct,
                }))
            }
        }
    }
}

impl Account {
    /// The account of a node that cannot use its files, and so knows only their cluster and their last readable entry.
    #[must_use]
    pub fn of_damaged_files(cluster: ClusterId, last: (u64, u64)) -> Account {
        Account::new(cluster, last, VotingState::Damaged)
    }

    /// An account whose other fields are empty.
    #[must_use]
    pub fn new(cluster: ClusterId, last: (u64, u64), condition: VotingState) -> Account {
        Account {
            cluster,
            last,
            condition,
            residence: None,
            term_start: None,
            first_padding: Default::default(),
            misses: Vec::new(),
            has_leader: false,
            second_padding: false,
            decisions: Decisions::default(),
            addresses: BTreeSet::new(),
            third_padding: None,
        }
    }
}

impl Occasion {
    /// Identity and address of the sender.
    #[must_use]
    pub fn speaker(&self) -> (NodeId, &Address) {
        match self {
            Occasion::Announces(announcement) => (announcement.identity, &announcement.address),
            Occasion::Introduces { introduction, .. } | Occasion::AsksToJoin(introduction) => {
                (introduction.identity, &introduction.address)
            }
        }
    }
}

//! The statement of a node about itself and its files. Each one extends an older message, which older nodes get instead.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Message, NodeMessage, Restore};
use crate::{
    Address, ClusterId, Introduction, JoinRequest, JoinRequestPath, MembershipMessage, NodeId, PeerMessage,
    Presence, Revision,
};

/// Feature bit: the listener understands [`NodeMessage::Statement`], [`NodeMessage::Outdated`] and a
/// [`Placement`](super::Placement).
pub const STATEMENTS: u64 = 1 << 29;

/// Feature bit: the listener understands [`NodeMessage::Superseded`].
pub const FENCING: u64 = 1 << 26;

/// A message of a node that has files, with its account of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Statement {
    pub occasion: Occasion,
    pub account: Account,
    /// Whether a node without [`STATEMENTS`] gets the older message. It would take the announcement of a former machine for a move.
    pub has_older_form: bool,
}

/// The older message in a [`Statement`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum Occasion {
    Announces(Presence),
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
/// The encoding is positional, so the fields that only release 0.6 reads keep their places. Later releases leave them empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The cluster of its files.
    pub cluster: ClusterId,
    /// Term and index of its last readable entry.
    pub last: (u64, u64),
    /// Whether it votes, or why not.
    pub condition: Condition,
    /// Its own address in its last configuration.
    pub residence: Option<Residence>,
    /// If it leads: term and index of its first entry as the leader.
    pub term_start: Option<(u64, u64)>,
    /// Whether its cluster supersedes another one, and has begun. Only release 0.6 reads it, and fences itself for it.
    pub has_written: bool,
    /// Only for release 0.6.
    pub first_revision: Option<Revision>,
    /// Only for release 0.6.
    pub rival: Option<(ClusterId, Address)>,
    /// Only for release 0.6.
    pub is_claimed: bool,
    /// The members that it does not hear.
    pub misses: Vec<NodeId>,
    /// Whether it votes and knows a leader, so that it speaks for a majority.
    pub has_leader: bool,
    /// Only for release 0.6.
    pub has_listened: bool,
    /// The records in its last configuration.
    pub decisions: Decisions,
    /// The addresses at which its cluster has or had a member.
    pub addresses: BTreeSet<Address>,
    /// Only for release 0.6.
    pub released: Option<(ClusterId, u64)>,
}

/// What a cluster records about other clusters. This is also a stored format: it ends a configuration entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decisions {
    /// Only for release 0.6.
    pub places: BTreeMap<Address, u64>,
    /// Only for release 0.6.
    pub dismissed: BTreeMap<ClusterId, u64>,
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
pub enum Condition {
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
    /// A recovery or a restore has superseded its cluster. Release 0.6 gives this cause after any conflict of two clusters.
    Superseded,
    /// Its member has moved to another address.
    Outdated,
    /// It has committed entries that its leader lacks.
    OtherHistory,
}

impl From<Occasion> for Message {
    fn from(occasion: Occasion) -> Message {
        let membership = |message| Message::Peer(PeerMessage::Membership(message));
        match occasion {
            Occasion::Announces(presence) => membership(MembershipMessage::Present(presence)),
            Occasion::Introduces {
                introduction,
                restore: Some(restore),
                ..
            } => Message::Node(NodeMessage::Restored {
                introduction: Box::new(introduction),
                restore,
            }),
            Occasion::Introduces { introduction, .. } => Message::Peer(PeerMessage::Introduce(introduction)),
            Occasion::AsksToJoin(introduction) => membership(MembershipMessage::JoinRequest(JoinRequest {
                introduction,
                way: JoinRequestPath::Direct,
            })),
        }
    }
}

impl Account {
    /// The account of a node that cannot use its files, and so knows only their cluster and their last readable entry.
    #[must_use]
    pub fn of_damaged_files(cluster: ClusterId, last: (u64, u64)) -> Account {
        Account::new(cluster, last, Condition::Damaged)
    }

    /// An account whose other fields are empty.
    #[must_use]
    pub fn new(cluster: ClusterId, last: (u64, u64), condition: Condition) -> Account {
        Account {
            cluster,
            last,
            condition,
            residence: None,
            term_start: None,
            has_written: false,
            first_revision: None,
            rival: None,
            is_claimed: false,
            misses: Vec::new(),
            has_leader: false,
            has_listened: false,
            decisions: Decisions::default(),
            addresses: BTreeSet::new(),
            released: None,
        }
    }
}

impl Occasion {
    /// Identity and address of the sender.
    #[must_use]
    pub fn speaker(&self) -> (NodeId, &Address) {
        match self {
            Occasion::Announces(presence) => (presence.identity, &presence.address),
            Occasion::Introduces { introduction, .. } | Occasion::AsksToJoin(introduction) => {
                (introduction.identity, &introduction.address)
            }
        }
    }
}

impl Message {
    /// Returns whether this is a statement of which a node without [`STATEMENTS`] gets nothing.
    #[must_use]
    pub fn is_withheld(&self) -> bool {
        matches!(self, Message::Node(NodeMessage::Statement(statement)) if !statement.has_older_form)
    }

    /// The form for a node without [`STATEMENTS`].
    #[must_use]
    pub fn without_account(self) -> Message {
        match self {
            Message::Node(NodeMessage::Statement(statement)) => statement.occasion.into(),
            other => other,
        }
    }
}

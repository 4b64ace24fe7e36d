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
    /// Whether its cluster is known to have accepted a write since a recovery or a restore.
    pub has_written: bool,
    /// If it was recovered or restored: the revision at that time.
    pub first_revision: Option<Revision>,
    /// The cluster to which it gives way, and the address of a node, as long as it hears that cluster.
    pub rival: Option<(ClusterId, Address)>,
    /// Whether a majority of that cluster lists it.
    pub is_claimed: bool,
    /// The members that it does not hear.
    pub misses: Vec<NodeId>,
    /// Whether it votes and knows a leader, so that it speaks for a majority.
    pub has_leader: bool,
    /// Whether it leads, or has run long enough to hear of a later configuration, and was not removed.
    pub has_listened: bool,
    /// The records in its last configuration.
    pub decisions: Decisions,
    /// The addresses at which its cluster has or had a member.
    pub addresses: BTreeSet<Address>,
    /// Its last stop, if an operator has ended that.
    pub released: Option<Release>,
}

/// A stop that an operator has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The cluster to which the node had given way.
    pub rival: ClusterId,
    /// The time of the stop, in microseconds since 1970.
    pub stopped_us: u64,
}

/// The decisions of operators that matter when two clusters meet. The times are in microseconds since 1970. This is also a
/// stored format: it ends a configuration entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decisions {
    /// The time at which the cluster got each address, by a move or a new member. The founders have none.
    pub places: BTreeMap<Address, u64>,
    /// The clusters against which an operator has kept this one, with the time of that record.
    pub dismissed: BTreeMap<ClusterId, u64>,
    /// The clusters from which it was recovered or restored, the latest first.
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
    Stopped(StopCause),
}

/// The reason why a node stays out of consensus, also after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopCause {
    /// Its cluster has given way to another.
    GaveWay,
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
        Account {
            cluster,
            last,
            condition: Condition::Damaged,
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

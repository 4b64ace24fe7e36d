//! Messages between nodes. They consist of plain numbers, because the format never changes once released. The
//! server converts them to and from the types of the consensus core.
//!
//! The types derive the encoding of a message's header. The raw bytes after it, and the fields marked with
//! `skip`, are added by [`encode_peer`](crate::encode_peer) and [`decode_peer`](crate::decode_peer).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::fixed_length;
use crate::{
    Address, ClusterId, GroupId, HISTORY_CUTS, Member, MembershipMessage, NodeId, NodeMessage, NodeName,
};

/// A message from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerMessage {
    /// Consensus message between members of a cluster.
    Raft(RaftMessage),
    /// Introduction of a node, used to bootstrap a cluster and to find an existing one.
    Introduce(Introduction),
    /// Bootstrap configuration, sent by a member to a node that it names and that belongs to no cluster yet.
    Bootstrap(Bootstrap),
    /// Message about joining, leaving and member addresses.
    Membership(MembershipMessage),
    /// Any other report or question.
    Node(NodeMessage),
}

impl PeerMessage {
    /// The feature bits that a receiver needs beyond [`BASE_FEATURES`](crate::BASE_FEATURES). Others do not get the message.
    #[must_use]
    pub fn features(&self) -> u64 {
        match self {
            PeerMessage::Node(NodeMessage::HistoryCut { .. }) => HISTORY_CUTS,
            _ => 0,
        }
    }
}

/// Introduction of a node to its peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// Name of the node.
    pub name: NodeName,
    /// Identity of the node; stored durably before the first message is sent.
    pub identity: NodeId,
    /// Address for peers and native clients.
    pub address: Address,
    /// Address of the HTTP API.
    pub http: Option<Address>,
    /// Names and addresses configured for the new cluster, including this node; sorted by name.
    pub peers: Vec<(NodeName, Address)>,
    /// Identities received from the configured peers, while this node belongs to no cluster. The introduction
    /// is valid only for the identities listed: a delayed introduction does not list an identity that was
    /// created later.
    pub heard: Vec<NodeId>,
    /// Cluster of this node; `None`: it belongs to none yet.
    pub initialized: Option<KnownCluster>,
}

/// Description of a cluster, sent by a member on request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownCluster {
    /// Id of the cluster.
    pub cluster: ClusterId,
    /// Members known to the sender.
    pub members: Vec<Member>,
}

/// Makes a node the member of a newly bootstrapped cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// Identity of the receiver.
    pub to: NodeId,
    /// Id of the cluster.
    pub cluster: ClusterId,
    /// Payload of the bootstrap entry (entry 1), as encoded by the bootstrapping node.
    pub configuration: Vec<u8>,
}

/// A consensus message with its group and cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftMessage {
    /// Cluster of the sender; messages of other clusters are dropped (R61).
    #[serde(with = "fixed_length")]
    pub cluster: ClusterId,
    /// Raft group. The first field of every message between nodes.
    #[serde(skip)]
    pub group: GroupId,
    /// Sender.
    #[serde(with = "fixed_length")]
    pub from: NodeId,
    /// Receiver.
    #[serde(with = "fixed_length")]
    pub to: NodeId,
    /// The sender's term.
    pub term: u64,
    /// Content of the message.
    pub body: RaftBody,
}

/// Term and index of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireEntryId {
    /// Term of the entry.
    pub term: u64,
    /// Index of the entry, from 1.
    pub index: u64,
}

/// Mirrors the messages of the consensus core, which documents their meaning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum RaftBody {
    PreVoteRequest {
        campaign_term: u64,
        last: WireEntryId,
    },
    PreVoteReply {
        campaign_term: u64,
        granted: bool,
    },
    VoteRequest {
        last: WireEntryId,
        transfer: bool,
    },
    VoteReply {
        granted: bool,
    },
    Append {
        session: u64,
        prev: WireEntryId,
        commit: u64,
        #[serde(skip)]
        entries: Vec<WireEntry>,
    },
    AppendAccepted {
        session: u64,
        matched: u64,
    },
    AppendRefused {
        session: u64,
        refused: u64,
        hint: WireEntryId,
    },
    Heartbeat {
        session: u64,
        commit: Option<u64>,
        round: u64,
    },
    HeartbeatReply {
        session: u64,
        round: u64,
    },
    ReadIndexRequest {
        id: u64,
    },
    ReadIndexReply {
        id: u64,
        index: Option<u64>,
    },
    TimeoutNow,
    /// A part of a snapshot. Transferred outside of the consensus core, but validated by it. `snapshot`
    /// identifies the transfer at the sender.
    SnapshotPart {
        session: u64,
        last: WireEntryId,
        snapshot: u64,
        #[serde(skip)]
        part: Bytes,
    },
    /// Reply to a snapshot part. `position` (where to continue) is empty unless another part is wanted.
    SnapshotReply {
        session: u64,
        snapshot: u64,
        progress: SnapshotProgress,
        #[serde(skip)]
        position: Bytes,
    },
    /// Chained hash of all effects up to the entry at `index`, at the sender. Equal on every replica.
    StateHash {
        index: u64,
        #[serde(with = "postcard::fixint::le")]
        hash: u64,
    },
    /// Hash of the stored records that the scrub entry at `index` selects, at the sender. Equal on every
    /// replica.
    RecordsHash {
        index: u64,
        #[serde(with = "postcard::fixint::le")]
        hash: u64,
    },
}

/// Progress of a snapshot transfer at its receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotProgress {
    /// The receiver wants the part at the given position.
    Wanted,
    /// The snapshot is installed durably, or the receiver already has all of its entries.
    Installed,
    /// The snapshot was refused: the sender is not the leader, or the snapshot is damaged.
    Refused,
}

/// An entry of an append. Its index follows from its position after `prev`. On the wire, all payloads follow
/// the encoded headers as raw bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireEntry {
    /// Term of the entry.
    pub term: u64,
    /// Kind of the entry: 0 no-op, 1 command, 2 configuration.
    pub kind: u8,
    /// Log time, in microseconds.
    pub log_time_us: u64,
    /// Client session; 0: none.
    pub session: u64,
    /// Sequence number within the session. Without a session: the wall-clock time recorded by the entry, in
    /// microseconds since 1970; 0: none.
    pub sequence: u64,
    /// First unacknowledged sequence number of the session.
    pub first_unacknowledged: u64,
    /// Raw payload.
    #[serde(skip)]
    pub payload: Bytes,
}

//! Messages between nodes for which the released [`PeerMessage`] has no variant, and their frame.
//!
//! ```text
//! PeerMessage    group, variant 0 to 3, ...
//! NodeMessage    group 0, byte 4, the message as its type derives it
//! ```

use super::{FENCING, STATEMENTS, Statement};
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{FoundRows, HISTORY_CUTS, HistoryCut, PIECES, Pieces, WantedRows};
use crate::wire::{BETWEEN_NODES, append, expect_end, take};
use crate::{
    Address, ClusterId, Introduction, LeaseId, NodeId, PeerMessage, Presence, ProtocolError, RejoinMessage,
    decode_peer, encode_peer, write_frame,
};

/// Feature bit: the listener understands [`NodeMessage`].
pub const NODE_MESSAGES: u64 = 1 << 27;

/// Feature bit: the listener understands [`NodeMessage::Settings`].
pub const SHARED_SETTINGS: u64 = 1 << 23;

/// Beginning of the frame of a [`NodeMessage`].
const HEAD: [u8; 2] = [0, 4];

/// Anything that one node sends to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A message that has only its released form.
    Peer(PeerMessage),
    /// A message that an older node receives in another form, or not at all.
    Node(NodeMessage),
}

/// The kinds of messages that can grow. Variants are only appended, and each release that does so adds a feature bit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeMessage {
    /// A node that has lost its log asks for its former place, or the leader answers it.
    Rejoin(RejoinMessage),
    /// Report of a follower to its leader while committed entries wait to be applied.
    Backlog {
        /// Identity of the follower.
        identity: NodeId,
        /// Time for which the oldest of them has waited, in milliseconds.
        delay_ms: u32,
    },
    /// Report of a member whose work is stuck, or the reply to such a report of the leader.
    Waits {
        /// Identity of the member.
        identity: NodeId,
        /// Whether the member could not do the work of a leader now.
        is_stuck: bool,
        /// The longest of its present and recent waits for a worker, in milliseconds.
        longest_ms: u32,
    },
    /// Introduction of a node whose cluster comes from a restore or a recovery.
    Restored {
        /// Description of the node and of its cluster.
        introduction: Box<Introduction>,
        /// Its data and its progress.
        restore: Restore,
    },
    /// Report of an archiver, which the receiving member passes on to the others.
    Archived {
        /// The archived cluster.
        cluster: ClusterId,
        /// Age of the newest state that can be restored, in microseconds.
        lag_us: u64,
    },
    /// Answer of a member to an announcement with its own identity from another address.
    Original {
        /// Address of the member.
        address: Address,
        /// Incarnation in that announcement.
        copy: u64,
    },
    /// Announcement of a process that its original has answered.
    Copy(Box<Presence>),
    /// Renewals that the leader wants to answer before its log has them.
    Promises(Box<Promises>),
    /// Answer of a member that has noted them.
    PromisesNoted {
        /// Identity of the member.
        identity: NodeId,
        /// The term of the promises.
        term: u64,
        /// Their round.
        round: u64,
    },
    /// Question of a restarted member, which has forgotten the promises that it had noted.
    AskLogTime {
        /// Identity of the member.
        identity: NodeId,
        /// The incarnation of its process.
        incarnation: u64,
    },
    /// Answer of the leader.
    LogTime {
        /// The incarnation in the question.
        incarnation: u64,
        /// The term of the leader.
        term: u64,
        /// Its log time, in microseconds.
        log_time_us: u64,
    },
    /// An announcement, an introduction or a join request, with the sender's account of its files.
    Statement(Box<Statement>),
    /// Answer to the announcement of a process that has missed a committed move of its member.
    Outdated {
        /// The incarnation in that announcement.
        incarnation: u64,
        /// The address to which the member has moved.
        address: Address,
    },
    /// Request of a member whose state is damaged.
    AskPieces(Box<Pieces<WantedRows>>),
    /// Its answer; `None`: this member can read no state.
    Pieces(Box<Pieces<Option<FoundRows>>>),
    /// Offer of a preferred member to take the leadership. Only cluster version 5 has such members.
    Offer {
        /// Identity of the member.
        identity: NodeId,
        /// Time for which it has been able to lead without a break, in milliseconds.
        able_ms: u64,
    },
    /// Answer to the announcement of a node whose cluster the sender's cluster supersedes.
    Superseded {
        /// The incarnation in that announcement.
        incarnation: u64,
        /// The cluster of the sender.
        successor: ClusterId,
        /// The address of the sender.
        address: Address,
    },
    /// Report of a member about the settings that should be equal on all nodes.
    Settings {
        /// Identity of the member.
        identity: NodeId,
        /// The name and the value of each setting. Values are compared as texts, so their spelling must not change.
        values: Vec<(String, String)>,
    },
    /// Report of a member that a limit has made the history shorter than its setting.
    HistoryCut {
        /// Identity of the member.
        identity: NodeId,
        /// The trim and its cause.
        cut: HistoryCut,
    },
}

/// One round of renewals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promises {
    /// Identity of the leader.
    pub leader: NodeId,
    /// Its term.
    pub term: u64,
    /// A number that no other round of this term has.
    pub round: u64,
    /// The log time of the renewals, in microseconds.
    pub log_time_us: u64,
    /// The leases, each with its time to live in milliseconds.
    pub leases: Vec<(LeaseId, u64)>,
}

/// What a restored node tells its peers, so that only one of those with equal data begins a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// Equal for nodes with equal data.
    pub origin: u64,
    /// Whether the log has grown since the restore, so that the node can never wait again.
    pub has_begun: bool,
    /// While the node waits: the peers that it has heard waiting with equal data.
    pub waiting: Vec<NodeId>,
}

impl Message {
    /// Appends the message as one frame, in the form that a listener with these features understands. Appends nothing
    /// if there is no such form.
    pub fn encode(&self, out: &mut BytesMut, features: u64) {
        let mut encode_known = |message: &PeerMessage| {
            if message.features() & !features == 0 {
                encode_peer(out, message);
            }
        };
        match self {
            Message::Peer(message) => encode_known(message),
            Message::Node(NodeMessage::Statement(_)) if features & STATEMENTS == 0 => {
                if !self.is_withheld() {
                    self.clone().without_account().encode(out, features);
                }
            }
            Message::Node(NodeMessage::Outdated { .. }) if features & STATEMENTS == 0 => {}
            Message::Node(NodeMessage::Superseded { .. }) if features & FENCING == 0 => {}
            Message::Node(NodeMessage::Settings { .. }) if features & SHARED_SETTINGS == 0 => {}
            Message::Node(NodeMessage::HistoryCut { .. }) if features & HISTORY_CUTS == 0 => {}
            Message::Node(message) if features & NODE_MESSAGES == 0 => {
                if let Some(released) = message.to_released() {
                    encode_known(&released);
                }
            }
            Message::Node(NodeMessage::AskPieces(_) | NodeMessage::Pieces(_)) if features & PIECES == 0 => {}
            Message::Node(message) => write_frame(out, |out| append(out, &(HEAD, message))),
        }
    }

    /// Decodes the body of a frame from a node of any release. Payloads are slices of it.
    ///
    /// # Errors
    /// If the body is not a message of this version.
    pub fn decode(body: Bytes) -> Result<Message, ProtocolError> {
        let Some(encoded) = body.strip_prefix(&HEAD) else {
            return decode_peer(body).map(Message::from_released);
        };
        let (message, rest) = take(BETWEEN_NODES, encoded)?;
        expect_end(BETWEEN_NODES, rest)?;
        Ok(Message::Node(message))
    }
}

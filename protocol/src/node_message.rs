//! Reports and questions between nodes, outside of consensus.

use serde::{Deserialize, Serialize};

use super::{FoundRows, HistoryCut, NodeReport, Pieces, WantedRows};
use crate::{Address, Announcement, ClusterId, Introduction, LeaseId, NodeId, RejoinMessage};

/// A report or a question. A new variant is appended, and gets a feature bit in [`PeerMessage::features`](crate::PeerMessage::features).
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
    Copy(Box<Announcement>),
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
    NodeReport(Box<NodeReport>),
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
    /// Offer of a preferred member to take the leadership.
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

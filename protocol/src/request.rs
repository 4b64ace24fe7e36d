//! Requests of clients, and the responses to them.

use std::str::Utf8Error;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{
    Address, AuthAnswer, AuthRequest, BackupPiece, BackupRequest, CheckedCommand, ClusterId, DiffPage,
    ErrorCode, HistoryEpoch, HistoryPage, HistoryRequest, LeaseId, MemberCommand, MemberTableAnswer,
    MemberTableRequest, NodeId, NodeInfo, NodeName, RangePage, RangeRequest, Revision, ScrubCommand,
    ScrubState, SessionId, TxnResult, WatchPart, WatchRequest,
};

/// Consistency of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The read sees every write acknowledged before it began. The default.
    #[default]
    Linearizable,
    /// The read returns the local state of the receiving node, which may be old.
    Stale,
    /// Linearizable, but served by the leader alone while it holds a lease. Safe as long as clocks drift no
    /// more than configured. If leases are off or this node is not the leader, the read falls back to
    /// `Linearizable`.
    LeaderLease,
    /// The read returns the local state if the node can prove that it contains every write acknowledged
    /// longer ago than this.
    StaleWithin {
        /// Maximum staleness, in milliseconds.
        max_staleness_ms: u64,
    },
}

impl Consistency {
    /// Returns whether the read is served from the local state of the receiving node, without the leader.
    #[must_use]
    pub fn is_local(self) -> bool {
        match self {
            Consistency::Stale | Consistency::StaleWithin { .. } => true,
            Consistency::Linearizable | Consistency::LeaderLease => false,
        }
    }
}

/// Basis on which a read was served, if not simply "linearizable".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadBasis {
    /// Requested by lease, but confirmed by a majority: leases are off, no lease is held, or this node is not
    /// the leader.
    ReadIndex,
    /// Served by the leader under its lease.
    LeaderLease,
    /// Served from the local state alone.
    Local {
        /// Last log entry included in the state.
        applied_index: u64,
        /// Time since this node last heard from a leader, in milliseconds; `None`: never since it started.
        leader_contact_ms: Option<u64>,
    },
}

/// A request from the native protocol or HTTP, in the form the node executes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Reads one key.
    Get {
        /// The key.
        key: Bytes,
        /// Consistency of the read.
        consistency: Consistency,
    },
    /// Executes a command through the log.
    Write(CheckedCommand),
    /// Returns the status of the node.
    Status,
    /// Changes the members or the leader.
    Member(MemberCommand),
    /// Reads a page of a range of keys.
    Range(RangeRequest),
    /// Returns information about leases.
    Lease(LeaseQuery),
    /// Watches a key range and returns every change, in many responses. Not available where a request has a
    /// single response.
    Watch(WatchRequest),
    /// Starts a comparison of the stored records of all members, or returns its state.
    Scrub(ScrubCommand),
    /// Reads the whole state, one chunk at a time.
    Backup(BackupRequest),
    /// Grants credit to the watch with the same request id, or cancels it. Has no response.
    WatchControl(WatchControl),
    /// Reads a page of the changes of a key, or of the differences between two revisions.
    History(Box<HistoryRequest>),
    /// Returns the cluster versions and warnings of the node.
    NodeInfo,
    /// Raises the cluster version to the highest one of the leader's build, if all members can apply it.
    RaiseClusterVersion,
    /// Reads or changes users, roles and tokens, or logs in. The receiving node serves it.
    Auth(Box<AuthRequest>),
    /// Lists or changes members and reservations by their public ids.
    MemberTable(Box<MemberTableRequest>),
    /// Returns a lease with a page of its keys, as [`Answer::Lease`]. An empty page is the last one.
    LeaseKeys {
        /// The lease.
        id: LeaseId,
        /// Lower bound of the keys, inclusive.
        from: Bytes,
        /// Maximum number of keys; the node can return fewer. With 0 it returns only the state of the lease.
        limit: u32,
    },
}

/// Maximum number of leases in one answer. An answer with fewer is the last one.
pub const MAX_PAGE_LEASES: usize = 1000;

/// A question about leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseQuery {
    /// One lease, with the keys attached to it.
    One(LeaseId),
    /// The leases after this id, in order, at most [`MAX_PAGE_LEASES`].
    After(LeaseId),
}

/// Control message of a client for one of its watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchControl {
    /// Grants more credit.
    Credit {
        /// Additional bytes of keys and values that the client accepts.
        bytes: u32,
    },
    /// Cancels the watch. Parts already sent still arrive.
    Cancel,
}

/// A record as returned by reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The value.
    pub value: Bytes,
    /// Revision that created the key, or created it again after a delete.
    pub create_revision: Revision,
    /// Revision that last changed the key.
    pub mod_revision: Revision,
    /// Number of writes since the key was created, from 1.
    pub version: u64,
    /// Lease that the key is attached to.
    pub lease: Option<LeaseId>,
}

impl Record {
    /// The value as text.
    ///
    /// # Errors
    /// If the value is not UTF-8.
    pub fn text(&self) -> Result<&str, Utf8Error> {
        std::str::from_utf8(&self.value)
    }
}

/// Result of a request that was executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The key exists.
    Found(Record),
    /// The key does not exist.
    NotFound,
    /// The put was applied.
    Put {
        /// Revision of the change.
        revision: Revision,
    },
    /// The delete was applied.
    Deleted {
        /// True if the key existed.
        existed: bool,
        /// The store's revision after this operation; unchanged if the key did not exist.
        revision: Revision,
    },
    /// The condition was not met; nothing was changed.
    ConditionFailed {
        /// The key's current `mod_revision`; `None` if the key does not exist.
        current: Option<Revision>,
    },
    /// Status of the node.
    Status(Box<Status>),
    /// Members after a membership change.
    Members(Vec<Member>),
    /// Result of a read that was not simply linearizable.
    Read {
        /// The record; `None`: the key does not exist.
        record: Option<Record>,
        /// Basis on which the read was served.
        basis: ReadBasis,
    },
    /// The transaction was applied.
    Txn(TxnResult),
    /// A page of a range.
    Range(RangePage),
    /// The lease exists now.
    LeaseGranted {
        /// Lease id.
        id: LeaseId,
        /// Time to live without renewal, in milliseconds.
        ttl_ms: u64,
    },
    /// New remaining time of each renewed lease, in the order of the request, in milliseconds; `None`: the
    /// lease does not exist.
    LeasesRenewed(Vec<Option<u64>>),
    /// The lease has ended.
    LeaseRevoked {
        /// Number of keys deleted with the lease.
        deleted: u64,
        /// The store's revision after this operation.
        revision: Revision,
    },
    /// State of one lease; `None`: the lease does not exist.
    Lease(Option<LeaseState>),
    /// States of leases, ordered by id; empty if there is none after the requested id.
    Leases(Vec<LeaseState>),
    /// The session is open.
    SessionOpened {
        /// Session id.
        session: SessionId,
        /// Time to live without a write or renewal, in milliseconds.
        ttl_ms: u64,
    },
    /// The session was renewed, or closed.
    SessionDone,
    /// A part of a watch; more follow.
    Watch(WatchPart),
    /// State of the scrub.
    Scrub(Box<ScrubState>),
    /// A chunk of a backup.
    Backup(BackupPiece),
    /// A page of the changes of a key.
    History(HistoryPage),
    /// A page of the differences between two revisions.
    Diff(DiffPage),
    /// Answer to [`Request::NodeInfo`] and [`Request::RaiseClusterVersion`].
    NodeInfo(NodeInfo),
    /// Answer to [`Request::Auth`].
    Auth(Box<AuthAnswer>),
    /// Answer to [`Request::MemberTable`].
    MemberTable(Box<MemberTableAnswer>),
}

/// State of a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseState {
    /// Lease id.
    pub id: LeaseId,
    /// Time to live without renewal, in milliseconds of log time.
    pub ttl_ms: u64,
    /// Remaining time to live, in milliseconds.
    pub remaining_ms: u64,
    /// Number of keys attached to the lease.
    pub key_count: u64,
    /// Attached keys, in order; only returned for [`LeaseQuery::One`] and [`Request::LeaseKeys`].
    pub keys: Vec<Bytes>,
}

/// Error of a request that was not executed, or whose outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("{code}: {message}")]
pub struct Failure {
    /// Reason, for programs.
    pub code: ErrorCode,
    /// Cause and advice, for people.
    pub message: String,
    /// Name and addresses of the leader, if known.
    pub leader: Option<LeaderHint>,
}

impl Failure {
    /// Creates a failure without a leader hint.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Failure {
        Failure {
            code,
            message: message.into(),
            leader: None,
        }
    }
}

/// Name and addresses of the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderHint {
    /// Name of the leader.
    pub name: NodeName,
    /// Address for the native protocol.
    pub address: Address,
    /// Address of the HTTP API, if enabled.
    pub http: Option<Address>,
}

/// Context of a response: the node, and its position in history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// Cluster of the node; `None` before it belongs to one.
    pub cluster: Option<ClusterId>,
    /// Node that answered.
    pub node: NodeId,
    /// Term of the node.
    pub term: u64,
    /// Revision of the node's store when it answered.
    pub revision: Revision,
    /// History epoch of the revision.
    pub epoch: HistoryEpoch,
}

/// Header and outcome of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// Context of the response.
    pub header: Header,
    /// Answer or failure.
    pub outcome: Result<Answer, Failure>,
}

/// Role of a node in its Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoleName {
    /// Leader.
    Leader,
    /// Follower.
    Follower,
    /// Candidate in an election or pre-vote.
    Candidate,
    /// Learner, which receives the log but has no vote; also a node that belongs to no cluster yet.
    Learner,
}

/// Answer to [`Request::Status`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Name of the node.
    pub name: NodeName,
    /// Role of the node.
    pub role: RoleName,
    /// Name of the leader, if known.
    pub leader: Option<NodeName>,
    /// Current term.
    pub term: u64,
    /// Commit index; 0 before the node belongs to a cluster.
    pub commit_index: u64,
    /// Applied index; 0 before the node belongs to a cluster.
    pub applied_index: u64,
    /// The store's revision.
    pub revision: Revision,
    /// Cluster id; `None` before the node belongs to a cluster.
    pub cluster: Option<ClusterId>,
    /// Version of the server program.
    pub version: String,
    /// All members.
    pub members: Vec<Member>,
    /// True if the node knows a leader and has caught up.
    pub ready: bool,
    /// Reason why the node is not ready, with a remedy, in a sentence. For a ready node: a warning about
    /// any other problem.
    pub not_ready_because: Option<String>,
}

/// A member of the cluster, as listed in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Name chosen by the operator.
    pub name: NodeName,
    /// Identity of the node.
    pub identity: NodeId,
    /// Address for the native protocol and peers.
    pub address: Address,
    /// Address of the HTTP API, if enabled.
    pub http: Option<Address>,
    /// True for a voter, false for a learner.
    pub voter: bool,
}

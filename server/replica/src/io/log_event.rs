//! Log events for operators, and how often they are repeated.

use raftkv_log::membership::Membership;
use raftkv_protocol::{Address, NodeName};
use raftkv_raft as raft;

use crate::{SnapshotNumber, Token};

/// A log event. The server formats it; no decision depends on it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum LogEvent {
    /// Role, leader or term changed.
    Transition(raft::Transition),
    /// This node belongs to a cluster now, which it has bootstrapped or joined.
    Formed(Membership),
    /// This node has bootstrapped the cluster, because its data directory was empty.
    Bootstrapped(raftkv_protocol::ClusterId),
    /// A peer has another `--peers` list, which prevents the bootstrap.
    PeerListsDiffer {
        peer: NodeName,
        ours: Vec<(NodeName, Address)>,
        theirs: Vec<(NodeName, Address)>,
    },
    /// The cluster is not formed yet: these peers have not answered.
    WaitingFor { peers: Vec<(NodeName, Address)> },
    /// No server answers at the address of `--join`.
    NoAnswerToJoin { at: Address },
    /// `--join` is ignored, because the data directory already holds a cluster that this node has
    /// bootstrapped alone.
    JoinIgnored { at: String },
    /// A cluster that was contacted does not list this node's identity; `command` fixes that.
    NotAMember {
        cluster: raftkv_protocol::ClusterId,
        command: String,
    },
    /// The cluster to join has answered; `command` admits this node.
    WaitingForAdmission {
        cluster: raftkv_protocol::ClusterId,
        command: String,
    },
    /// A change of members, or of their addresses, is complete.
    MembersChanged(Membership),
    /// This node is suspended and no longer participates in consensus.
    SetAside { reason: String },
    /// This node participates in consensus again.
    TakesPart,
    /// Members have different limits for clock drift, so reads by leader lease are confirmed by a majority
    /// instead.
    LeasesDiffer {
        peer: NodeName,
        ours: Option<u32>,
        theirs: Option<u32>,
    },
    /// A node of another cluster has contacted this one.
    ForeignPeer {
        peer: NodeName,
        address: Address,
        cluster: raftkv_protocol::ClusterId,
    },
    /// A follower lags too far to catch up from the log: it receives a snapshot.
    SnapshotStarted { peer: raft::NodeId, last: raft::EntryId },
    /// The follower has installed the snapshot.
    SnapshotDelivered { peer: raft::NodeId, last: raft::EntryId },
    /// This node lagged too far and has received its state as a snapshot.
    SnapshotInstalled { from: raft::NodeId, last: raft::EntryId },
    /// An incoming snapshot was invalid and was discarded.
    SnapshotBroken { what: &'static str },
    /// A client has started to read a backup from this node, with this request.
    BackupBegun { backup: SnapshotNumber, token: Token },
    /// A client has read all parts of its backup, or the backup was closed before that.
    BackupEnded {
        backup: SnapshotNumber,
        is_complete: bool,
    },
    /// Another replica computed a different state from the same entries, or stores different records under
    /// these `keys`.
    StatesDiffer {
        peer: raft::NodeId,
        at: raft::Index,
        keys: Option<String>,
    },
    /// A scrub pass has hashed all records of this node; its last chunk belongs to this entry.
    RecordsScrubbed { keys: u64, last: raft::Index },
    /// A file of this node's log or history is damaged.
    ColdFileDamaged { damage: String },
    /// This replica has diverged from the majority and has stopped serving.
    Quarantined { explanation: String },
    /// The disk is nearly full: puts are refused.
    SpaceLow { free_bytes: u64, reserve_bytes: u64 },
    /// The disk has enough free space again: puts are accepted.
    SpaceReturned { free_bytes: u64 },
    /// This leader transfers leadership because of trouble with its disk.
    SeeksRelief { trouble: DiskProblem },
    /// The flags differ from the stored membership, which takes precedence.
    FlagsIgnored {
        stored: Vec<NodeName>,
        flags: Vec<NodeName>,
    },
}

/// Trouble with a leader's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskProblem {
    /// The free space does not suffice for puts.
    NoFreeSpace,
    /// A write to the log, or other work that the cluster needs, has not finished for a long time.
    DiskHangs,
}

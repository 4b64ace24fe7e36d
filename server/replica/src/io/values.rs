//! The values that inputs and outputs of a node carry.

use bytes::Bytes;
use raftkv_protocol::{Header, Response, WatchRequest};
use raftkv_store::history::HistoryStatistics;
use raftkv_store::{Checkpoint, MemoryView, StoreNumber, Tables};

/// Identifies a request until it is answered; never reused while the process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// Identifies a lookup in the LSM store; never reused while the process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LookupNumber(pub u64);

/// Identifies a snapshot that this process has opened to send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotNumber(pub u64);

/// Whether this node may forward a request to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hop {
    /// A client sent the request: forwarding is allowed.
    First,
    /// Another node forwarded the request: if this one is not the leader, the answer is `NotLeader`. A
    /// request is forwarded only once.
    Last,
}

/// Result of a forwarded request.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly each outcome is an answer")]
pub enum ForwardOutcome {
    /// The other node answered.
    Answered(Response),
    /// The request was never sent, because there was no connection.
    NotSent,
    /// The connection was lost after the request had been sent.
    Lost,
}

/// Result of adding a part to the snapshot that is being received.
#[derive(Debug)]
pub enum PartOutcome {
    /// The part at this position is needed next.
    Wanted(Bytes),
    /// The snapshot is complete and durable, in files of its own.
    Whole(Box<ReceivedState>),
    /// The snapshot was discarded, because it does not fit on the disk.
    NoFreeSpace,
    /// The snapshot was discarded, because it is invalid in this way.
    Broken(&'static str),
}

/// Content of a completely received snapshot.
#[derive(Debug)]
pub struct ReceivedState {
    /// Number of the store that holds it.
    pub store: StoreNumber,
    /// Checkpoint.
    pub checkpoint: Checkpoint,
    /// Tables that are held completely in memory.
    pub tables: Tables,
    /// The history that has come with it.
    pub history: HistoryStatistics,
}

/// Start of a watch. Every event after the header's revision is in an `Record` that follows this
/// effect.
#[derive(Debug)]
pub struct WatchBegin {
    /// Token of the watch request, which the parts of the watch answer.
    pub token: Token,
    /// Requested keys and options.
    pub request: WatchRequest,
    /// Last applied revision, and the current term.
    pub header: Header,
    /// Memtables of the snapshot that the watch begins with, if it was requested. The rest comes from the LSM
    /// store as it is when this effect is carried out.
    pub snapshot: Option<MemoryView>,
}

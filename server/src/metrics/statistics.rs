//! Statistics of one moment, as data.

use std::time::SystemTime;

use raftkv_protocol::{HistoryLimit, MemberId, NodeInfo};
use raftkv_replica::{Alarms, Backlog, NodeStatistics, Warning};
use raftkv_store::IdempotencyKeys;

use super::etcd::CallStatistics;
use super::peers::PeerCounts;
use super::{Durations, EventCounts, Requests};
use crate::access::Problems;

/// Statistics of a node, collected by its event loop.
#[derive(Clone, Debug)]
pub(crate) struct Statistics {
    /// State of consensus, the store and the members.
    pub(crate) node: NodeStatistics,
    /// The work that waits.
    pub(crate) backlog: Backlog,
    /// Cluster versions.
    pub(crate) info: NodeInfo,
    /// The id under which etcd's clients know this node.
    pub(crate) member_id: MemberId,
    /// Dangers to the data.
    pub(crate) warnings: Vec<Warning>,
    /// The settings in which this node differs from the other members.
    pub(crate) differing_settings: Vec<raftkv_replica::DifferingSetting>,
    /// The limit that has made the history shorter than its setting.
    pub(crate) short_history: Option<HistoryLimit>,
    /// The members with a nearly full disk or with other data.
    pub(crate) alarms: Alarms,
    /// `None` until the node belongs to a cluster.
    pub(crate) idempotency_keys: Option<IdempotencyKeys>,
    /// Time of the last progress of each repair in `info`.
    pub(crate) repair_times: Vec<(raftkv_protocol::RepairKind, std::time::SystemTime)>,
    /// Size of the LSM store and of history.
    pub(crate) store: StoreStatistics,
    /// Counters of answered requests.
    pub(crate) requests: Requests,
    /// Total size of the pending requests, in bytes.
    pub(crate) waiting_bytes: usize,
    /// Durations of work on the disk.
    pub(crate) work: WorkStatistics,
    /// Counters of log events.
    pub(crate) events: EventCounts,
    /// Connections of native clients, and of nodes that forward requests.
    pub(crate) native_clients: usize,
    /// Number of active watches.
    pub(crate) watches: usize,
    /// Number of the events that wait for clients of HTTP and the etcd API.
    pub(crate) pending_events: u64,
    /// Counters of the messages to and from each other member.
    pub(crate) peers: Vec<(MemberId, PeerCounts)>,
}

/// Statistics of the HTTP threads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HttpStatistics {
    /// Statistics of TLS; `None`: connections are plain.
    pub(crate) tls: Option<TlsStatistics>,
    /// Problems of the access file; `None`: the node has no such file.
    pub(crate) access: Option<Problems>,
    /// Number of rate limits in force.
    pub(crate) rate_limits: usize,
    /// First expiry of the tokens in use that expire soon.
    pub(crate) token_expires: Option<SystemTime>,
    /// Number of keys; `None`: they are not counted.
    pub(crate) keys: Option<u64>,
    /// Number of open connections.
    pub(crate) connections: usize,
    /// Connections refused at the connection limit.
    pub(crate) refused: u64,
    /// Number of responses by status.
    pub(crate) answers: Vec<(u16, u64)>,
    /// Calls of the etcd API.
    pub(crate) etcd_calls: CallStatistics,
}

/// Statistics of TLS on both ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TlsStatistics {
    /// Expiry of this node's certificate or of an intermediate one.
    pub(crate) certificate_expires: SystemTime,
    /// Number of failed handshakes.
    pub(crate) refused: u64,
    /// The changed files are invalid, so their previous content is still in force.
    pub(crate) reload_failed: bool,
}

/// Size of the LSM store and of history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreStatistics {
    /// Approximate size of the LSM store's tables, in bytes.
    pub(crate) base_bytes: u64,
    /// Number of tables that wait for compaction.
    pub(crate) waiting_tables: usize,
    /// Number of tombstones in the tables.
    pub(crate) tombstones: u64,
    /// Memory use of the indexes and filters of the tables, in bytes.
    pub(crate) index_bytes: u64,
    /// Size of the history files, in bytes.
    pub(crate) history_bytes: u64,
    /// Number of events in history.
    pub(crate) history_events: u64,
    /// Number of events whose files were trimmed.
    pub(crate) trimmed_events: u64,
}

/// Durations of work on the disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WorkStatistics {
    /// Writes of batches to the log, including their sync.
    pub(crate) log_writes: Durations,
    /// Flushes of memtables, including pauses.
    pub(crate) flushes: Durations,
    /// The end of each flush, which writes its last rows and syncs its files.
    pub(crate) flush_ends: Durations,
    /// Steps of compaction.
    pub(crate) compactions: Durations,
}

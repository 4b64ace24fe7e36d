//! Statistics of a node for monitoring. No decision depends on them.

use std::time::Duration;

use raftkv_protocol::{NodeName, PrefixSize, Revision, Status};
use raftkv_raft::{Index, PeerProgress, ProgressState, Time};

use crate::DiskStatistics;
use crate::state::shared::SharedState;

/// Statistics of any node.
#[derive(Clone, Debug)]
pub struct NodeStatistics {
    /// Answer to a `status` request.
    pub status: Status,
    /// Number of pending requests.
    pub waiting_requests: usize,
    /// `None` until the node belongs to a cluster.
    pub running: Option<RunningStatistics>,
}

/// Statistics of a node that belongs to a cluster.
#[derive(Clone, Debug)]
pub struct RunningStatistics {
    /// Whether this replica was found to have diverged and has stopped serving.
    pub is_quarantined: bool,
    /// Extent of the log.
    pub log: LogStatistics,
    /// Time since the last message of a leader; `None`: none since the process started. Zero on the leader.
    pub leader_contact: Option<Duration>,
    /// Replication progress of the other members; empty unless this node is the leader.
    pub followers: Vec<FollowerStatistics>,
    /// Number of writes that are delayed by the flush in progress.
    pub slowed_writes: usize,
    /// Oldest readable revision, as agreed by the members.
    pub oldest_revision: Revision,
    /// Memory used by the memtables.
    pub memtables: MemtablesStatistics,
    /// Number of active leases.
    pub leases: usize,
    /// Number of active sessions.
    pub sessions: usize,
    /// The size limits, with the sizes of their prefixes.
    pub prefix_sizes: Vec<PrefixSize>,
    /// Free disk space.
    pub disk: DiskStatistics,
    /// Age of the newest state that the archive can restore; `None`: no archiver has reported to this process.
    pub archive_lag: Option<Duration>,
}

/// Extent of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStatistics {
    /// First entry that the log holds, or would hold.
    pub first: Index,
    /// Last entry, durable or not.
    pub last: Index,
    /// Last durable entry.
    pub durable: Index,
}

/// Replication progress of a follower, as known to the leader.
#[derive(Clone, Debug)]
pub struct FollowerStatistics {
    /// Name of the member, or its identity if the configuration no longer lists it.
    pub name: NodeName,
    /// Last entry that the follower has stored durably; `None`: unknown.
    pub matched: Option<Index>,
    /// Time since its last answer; `None`: none in this term.
    pub silence: Option<Duration>,
    /// Whether the log no longer holds the entries that the follower needs.
    pub needs_snapshot: bool,
}

/// Memory used by the memtables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemtablesStatistics {
    /// Approximate size.
    pub bytes: u64,
    /// Maximum size.
    pub limit_bytes: u64,
    /// Number of frozen memtables that are not flushed yet, including the one being flushed.
    pub pending_flushes: usize,
}

impl RunningStatistics {
    /// Collects the statistics. `slowed_writes` is the number of delayed writes.
    pub(crate) fn new(shared: &SharedState, slowed_writes: usize, now: Time) -> RunningStatistics {
        let (memtables_bytes, _) = shared.store.memtables_bytes();
        let followers = shared.raft.peer_progress();
        RunningStatistics {
            is_quarantined: shared.quarantine.as_ref().is_some(),
            log: LogStatistics {
                first: shared.raft.base().index.next(),
                last: shared.raft.last().index,
                durable: shared.raft.persisted_index(),
            },
            leader_contact: shared.raft.leader_contact(now),
            followers: followers
                .map(|progress| FollowerStatistics::new(shared, now, &progress))
                .collect(),
            slowed_writes,
            oldest_revision: shared.store.oldest_kept(),
            memtables: MemtablesStatistics {
                bytes: memtables_bytes,
                limit_bytes: shared.store.config().memtables_bytes,
                pending_flushes: shared.store.pending_flushes(),
            },
            leases: shared.store.lease_count(),
            sessions: shared.store.session_count(),
            prefix_sizes: shared.store.prefix_sizes(),
            disk: shared.space.statistics(),
            archive_lag: shared.archive_lag(now),
        }
    }
}

impl FollowerStatistics {
    fn new(shared: &SharedState, now: Time, progress: &PeerProgress) -> FollowerStatistics {
        let member = shared.members.current().member(progress.peer);
        let name = member.map_or_else(
            || NodeName::from(raftkv_protocol::NodeId(progress.peer.0).to_string().as_str()),
            |member| member.name.clone(),
        );
        FollowerStatistics {
            name,
            matched: progress.matched,
            silence: progress.last_heard.map(|heard| now.since(heard)),
            needs_snapshot: progress.state == ProgressState::Snapshot,
        }
    }
}

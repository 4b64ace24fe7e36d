//! A danger to the data, as the status and the metrics show it.

/// Kind of a [`Warning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum WarningKind {
    /// A node of another cluster contacts this one.
    OtherCluster,
    /// The flags name other nodes, but no other one votes.
    OnlyVoter,
    /// A member has other data than this node.
    StatesDiffer,
    /// A file of this node is damaged.
    DamagedFile,
    /// This node lacks history that its settings would keep.
    HistoryLost,
    /// The free space of the disk is unknown, or too small for some work.
    DiskSpace,
    /// The data directory also holds data of etcd.
    EtcdData,
    /// A limit has stopped the repair of a node.
    RepairStopped,
    /// A limit has displaced idempotency keys before their time.
    IdempotencyWindow,
    /// A second process runs on a copy of a member's data directory.
    CopiedDirectory,
    /// The cluster has an archive, which lacks recent changes.
    ArchiveStale,
    /// The time of day of this node differs much from that of the leader.
    Clock,
    /// A node has acknowledged writes that its cluster has lost.
    LostWrites,
}

impl WarningKind {
    /// All kinds, with their names in metrics.
    pub const NAMED: &[(WarningKind, &str)] = &[
        (WarningKind::OtherCluster, "other_cluster"),
        (WarningKind::OnlyVoter, "only_voter"),
        (WarningKind::StatesDiffer, "states_differ"),
        (WarningKind::DamagedFile, "damaged_file"),
        (WarningKind::HistoryLost, "history_lost"),
        (WarningKind::DiskSpace, "disk_space"),
        (WarningKind::EtcdData, "etcd_data"),
        (WarningKind::RepairStopped, "repair_stopped"),
        (WarningKind::IdempotencyWindow, "idempotency_window"),
        (WarningKind::CopiedDirectory, "copied_directory"),
        (WarningKind::ArchiveStale, "archive_stale"),
        (WarningKind::Clock, "clock"),
        (WarningKind::LostWrites, "lost_writes"),
    ];

    /// Creates a warning of this kind. The text names the problem and its cure.
    #[must_use]
    pub fn warning(self, text: impl Into<String>) -> Warning {
        Warning {
            kind: self,
            text: text.into(),
        }
    }
}

/// A danger to the data that an operator should avert.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Warning {
    /// Its kind.
    pub kind: WarningKind,
    /// The problem and its cure.
    pub text: String,
}

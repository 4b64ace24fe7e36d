//! The origin of a restored or recovered data directory.

use raftkv_protocol::ClusterId;
use raftkv_raft::Index;

/// The restore or recovery that has created a data directory; see `raftkv_node::data_directory::origin`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Origin {
    /// The cluster that it has created.
    pub cluster: ClusterId,
    /// Last entry of the log that it has created.
    pub last: Index,
    /// Hash of the restored file; `None` after a recovery, whose data no other node has.
    pub backup: Option<u64>,
}

impl Origin {
    /// The origin with these fields.
    #[must_use]
    pub fn new(cluster: ClusterId, last: Index, backup: Option<u64>) -> Origin {
        Origin {
            cluster,
            last,
            backup,
        }
    }

    /// Equal for directories with equal data.
    pub(crate) fn id(self) -> u64 {
        self.backup.unwrap_or(self.cluster.0)
    }
}

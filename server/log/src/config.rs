//! Settings and owner of the log.

use raftkv_protocol::{ClusterId, NodeId};

/// Settings of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// Size of a segment file in bytes, a multiple of 4096. A single larger batch gets a segment of its own
    /// size, and a segment that was not prepared in advance is smaller.
    pub segment_size_bytes: u64,
    /// Number of spare segments to prepare in advance, filled with zeros.
    pub spare_segments: usize,
    /// Expected growth of the log between compactions, in bytes. Spares of this total size are kept for
    /// reuse, because a new segment, which is filled with zeros first, is written to disk twice.
    pub regrowth_bytes: u64,
    /// Fewer spares are kept if the free disk space is less than this value plus `regrowth_bytes`, in bytes.
    /// Unless it is 0, new files are also smaller on a nearly full disk.
    pub reserve_bytes: u64,
}

impl Default for LogConfig {
    fn default() -> Self {
        LogConfig {
            segment_size_bytes: 64 << 20,
            spare_segments: 1,
            regrowth_bytes: 0,
            reserve_bytes: 0,
        }
    }
}

/// Owner of a log, stored in the header of each segment (R40).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOwner {
    /// Id of the cluster.
    pub cluster: ClusterId,
    /// Id of the node.
    pub node: NodeId,
}

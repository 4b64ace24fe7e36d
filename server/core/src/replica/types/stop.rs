//! A verdict that keeps a node out of consensus, also after a restart.

use raftkv_protocol::ClusterId;
use raftkv_protocol::internal::StopCause;

/// The node neither votes nor serves, and deletes nothing, until an operator deletes the file `stopped` (R111).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    /// The cluster of the node. The verdict does not outlast a rejoin or a recovery.
    pub cluster: ClusterId,
    /// The kind of verdict.
    pub cause: StopCause,
    /// The evidence, and the choices of the operator.
    pub explanation: String,
}

/// The cluster to which a node has given way. Its record outlasts the file `stopped`, and so shows a release (R111).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Defeat {
    /// The cluster of the node.
    pub cluster: ClusterId,
    /// The other cluster.
    pub rival: ClusterId,
    /// The time of the stop, in microseconds since 1970.
    pub at_us: u64,
}

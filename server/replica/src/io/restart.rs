//! The reasons for which a running node leaves, and opens its data directory again (`node/startup/`).

use raftkv_protocol::ClusterId;

/// The reason why a node cannot continue with its data directory as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// It waits beside files that it cannot use, and a majority of this cluster has admitted its new identity.
    Admitted(ClusterId),
    /// It has no log, but its identity has had one.
    IdentityUsed,
    /// A leader has shown that it has less than it has acknowledged.
    Behind,
    /// Its member was removed or replaced.
    Removed,
    /// It was restored and has never served, and a peer has started the cluster.
    Superseded,
    /// It has founded a cluster without keys, and a quorum of another cluster lists it.
    SecondCluster,
    /// Its files had failed, and pass their checks now.
    Recheck,
    /// It has replaced the damaged pieces of its state.
    PartialRepairResult,
}

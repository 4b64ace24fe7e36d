//! The cluster version, which selects the commands, rules and formats of the replicated state machine.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Address, Limits, NodeId, Repair};

/// Version of the replicated state machine. All members apply the log by the rules of the same version, so a
/// member needs a build that knows it. It never decreases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterVersion(pub u8);

impl ClusterVersion {
    /// The version of raftkv 0.1 and 0.2, which do not report it.
    pub const V1: ClusterVersion = ClusterVersion(1);
    /// The version that raftkv 0.3 adds.
    pub const V2: ClusterVersion = ClusterVersion(2);
    /// The version that adds rate limits.
    pub const V3: ClusterVersion = ClusterVersion(3);
    /// The version that raftkv 0.5 adds.
    pub const V4: ClusterVersion = ClusterVersion(4);
    /// The version that bounds the stored answers and the reads of a transaction.
    pub const V5: ClusterVersion = ClusterVersion(5);
    /// The version whose history has no files for flushes without changes.
    pub const V6: ClusterVersion = ClusterVersion(6);
    /// The version that raftkv 0.8 adds.
    pub const V7: ClusterVersion = ClusterVersion(7);
    /// The highest version that this build can apply.
    pub const HIGHEST: ClusterVersion = ClusterVersion::V7;

    /// Returns whether this build can apply the version.
    #[must_use]
    pub fn is_known(self) -> bool {
        (ClusterVersion::V1..=ClusterVersion::HIGHEST).contains(&self)
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Message between nodes about the highest version that they can apply. A released variant never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum VersionMessage {
    /// Request for a [`VersionMessage::Reply`].
    Query {
        /// Address of the sender.
        from: Address,
        /// Number that the reply repeats. A reply of a process that has ended before the query cannot have it.
        number: u64,
    },
    /// Answer of a member to a query.
    Reply {
        /// Identity of the member.
        identity: NodeId,
        /// The highest version that the member can apply.
        highest: ClusterVersion,
        /// Number of the query.
        number: u64,
    },
    /// Report of a node without a cluster, sent before each introduction and join request.
    NewNode {
        /// Identity of the node.
        identity: NodeId,
        /// The highest version that the node can apply.
        highest: ClusterVersion,
    },
    /// Sent only to nodes that support [`REJOINS`](crate::REJOINS).
    Rejoin(crate::RejoinMessage),
    /// Report of a follower to its leader while committed entries wait to be applied. Sent only to nodes that
    /// support [`FAIR_SHARES`](crate::FAIR_SHARES).
    Backlog {
        /// Identity of the follower.
        identity: NodeId,
        /// Time for which the oldest of them has waited, in milliseconds.
        delay_ms: u32,
    },
}

/// Facts about a node in addition to its [`Status`](crate::Status). Later versions append fields, which this
/// version ignores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeInfo {
    /// The committed cluster version; `None` before the node belongs to a cluster.
    pub cluster_version: Option<ClusterVersion>,
    /// The highest cluster version that the node's build can apply.
    pub highest_cluster_version: ClusterVersion,
    /// Problems that an operator should fix, each in a sentence.
    pub warnings: Vec<String>,
    /// The sizes that the node admits from its clients; `None`: it does not report them.
    pub sizes: Option<AdmittedSizes>,
    /// The latest repair of each kind. The list follows the other fields on the wire, unless it is empty.
    #[serde(skip)]
    pub repairs: Vec<Repair>,
    /// It follows the repairs on the wire, unless it is empty. Unstable.
    #[doc(hidden)]
    #[serde(skip)]
    pub sites: crate::internal::Sites,
    /// The age of the oldest change in the node's history, in seconds; `None`: it has no change, or does not report that.
    /// It follows the sites on the wire, unless it is `None`.
    #[serde(skip)]
    pub history_seconds: Option<u64>,
}

/// Size limits of one node for its own clients, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AdmittedSizes {
    /// Maximum length of a key.
    pub key_bytes: usize,
    /// Maximum length of a value.
    pub value_bytes: usize,
    /// Maximum size of a write through the etcd API.
    pub etcd_write_bytes: usize,
}

impl AdmittedSizes {
    /// Describes a node with these limits, and this value of `--max-request-bytes`.
    #[must_use]
    pub fn new(limits: &Limits, etcd_write_bytes: usize) -> AdmittedSizes {
        AdmittedSizes {
            key_bytes: limits.key_bytes,
            value_bytes: limits.value_bytes,
            etcd_write_bytes,
        }
    }
}

impl NodeInfo {
    /// Describes a node without warnings.
    #[must_use]
    pub fn new(cluster_version: Option<ClusterVersion>, highest_cluster_version: ClusterVersion) -> NodeInfo {
        NodeInfo {
            cluster_version,
            highest_cluster_version,
            warnings: Vec::new(),
            sizes: None,
            repairs: Vec::new(),
            sites: crate::internal::Sites::default(),
            history_seconds: None,
        }
    }
}

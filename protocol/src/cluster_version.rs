//! The cluster version, which selects the commands, rules and formats of the replicated state machine.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Address, Limits, NodeId, Repair, Sites};

/// Version of the replicated state machine. All members apply the log by the rules of the same version, so a
/// member needs a build that knows it. It never decreases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterVersion(pub u8);

impl ClusterVersion {
    /// The version of raftkv 0.1 and 0.2. The store has the rules of each version in its `rules.rs`.
    pub const V1: ClusterVersion = ClusterVersion(1);
    /// The version of raftkv 0.3.
    pub const V2: ClusterVersion = ClusterVersion(2);
    /// The version of raftkv 0.4.
    pub const V3: ClusterVersion = ClusterVersion(3);
    /// The version of raftkv 0.5.
    pub const V4: ClusterVersion = ClusterVersion(4);
    /// The version of raftkv 0.6.
    pub const V5: ClusterVersion = ClusterVersion(5);
    /// The version of raftkv 0.7.
    pub const V6: ClusterVersion = ClusterVersion(6);
    /// The version of raftkv 0.8.
    pub const V7: ClusterVersion = ClusterVersion(7);
    /// The version of raftkv 0.9.
    pub const V8: ClusterVersion = ClusterVersion(8);
    /// The lowest version at which a cluster serves clients. Lower ones are only replayed, and then raised to this one.
    /// Every node that passes the handshake can apply it.
    pub const LOWEST_SERVING: ClusterVersion = ClusterVersion::V7;
    /// The highest version that this build can apply.
    pub const HIGHEST: ClusterVersion = ClusterVersion::V8;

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
}

/// Facts about a node in addition to its [`Status`](crate::Status). A new one belongs in [`NodeDetails`].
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
    /// The latest repair of each kind.
    #[serde(skip)]
    pub repairs: Vec<Repair>,
    /// The preferred leaders and the lag of learners.
    #[serde(skip)]
    pub sites: Sites,
    /// All further facts.
    #[serde(skip)]
    pub details: NodeDetails,
}

/// Facts that a node of another release may not know. A new field is appended, and is an `Option`: an older client ignores
/// it, and for an older node it is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeDetails {
    /// The age of the oldest change in the node's history, in seconds; `None`: it has no change.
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
            sites: Sites::default(),
            details: NodeDetails::default(),
        }
    }

    /// The limits of the node's requests, as far as they follow from [`NodeInfo::sizes`].
    #[must_use]
    pub fn limits(&self) -> Limits {
        self.sizes.map_or_else(Limits::default, |sizes| Limits {
            key_bytes: sizes.key_bytes,
            value_bytes: sizes.value_bytes,
            ..Limits::default().for_values_of(sizes.value_bytes)
        })
    }

    /// Encodes the fields that follow the header of a response. Empty ones at the end are left out.
    pub(crate) fn encode_tail(&self) -> Vec<u8> {
        let fields = [
            postcard::to_allocvec(&self.repairs),
            postcard::to_allocvec(&self.sites),
            postcard::to_allocvec(&self.details),
        ];
        let mut fields = Vec::from(fields.map(|field| field.expect("plain data always encodes")));
        while fields
            .pop_if(|field| field.iter().all(|&byte| byte == 0))
            .is_some()
        {}
        fields.concat()
    }

    /// Adds the fields of [`NodeInfo::encode_tail`]. Those that are missing, or have an unknown form, stay empty.
    pub(crate) fn with_tail(self, tail: &[u8]) -> NodeInfo {
        // A zero is the encoding of `None`, and no field is smaller than one byte.
        let padded = [tail, &[0; size_of::<NodeDetails>()]].concat();
        let (repairs, rest) = postcard::take_from_bytes(&padded).unwrap_or_default();
        let (sites, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
        let details = postcard::from_bytes(rest).unwrap_or_default();
        NodeInfo {
            repairs,
            sites,
            details,
            ..self
        }
    }
}

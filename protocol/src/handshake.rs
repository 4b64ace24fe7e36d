//! The first frame in each direction: speaker, protocol version and cluster.
//!
//! The dialling side sends [`Hello`], the listener answers with [`HandshakeReply`]. After a [`Welcome`] both
//! sides use the version it names; after a [`Rejection`] the listener closes the connection. The layout of
//! these two frames is the same in every version. New fields can only be appended; older programs ignore
//! them.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{ClusterId, HistoryEpoch, Limits, NodeId};

/// First bytes of both handshake bodies. The last two are not ASCII, so that no text protocol starts with
/// them.
pub const MAGIC: [u8; 8] = *b"raftkv\xb5\x01";

/// Protocol versions that this program supports. During a rolling upgrade, old and new nodes need one in
/// common.
pub const PROTOCOL_VERSIONS: RangeInclusive<u16> = 1..=1;

/// The feature bits of release 0.8.0, the oldest one that this program works with. That release looks for each of them.
pub const BASE_FEATURES: u64 = 0xff9d_057b;

/// Feature bit: the listener understands the requests about [size limits](crate::SizeLimit).
pub const SIZE_LIMITS: u64 = 1 << 21;

/// Feature bit: the listener understands [`NodeMessage::HistoryCut`](crate::NodeMessage::HistoryCut).
pub const HISTORY_CUTS: u64 = 1 << 22;

/// Feature bit: the listener lets the tokens of logins expire. That depends on its settings, so the bit is no part
/// of [`KNOWN_FEATURES`].
pub const EXPIRING_LOGINS: u64 = 1 << 14;

/// Feature bit: only the users of the cluster keep strangers out of the listener, so authentication must stay enabled.
/// That depends on its settings, so the bit is no part of [`KNOWN_FEATURES`].
pub const NEEDS_USERS: u64 = 1 << 15;

/// All features that this program supports.
pub const KNOWN_FEATURES: u64 = BASE_FEATURES | SIZE_LIMITS | HISTORY_CUTS;

/// Mask of the required features: the listener refuses the connection if it does not support one of them.
/// Other features are used only if both sides support them.
pub const REQUIRED_FEATURES: u64 = 0xffff_ffff_0000_0000;

/// Kind of program that opened the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Speaker {
    /// A client; requests follow.
    Client,
    /// A node; peer messages follow.
    Peer,
    /// A node that forwards requests of its clients. The listener does not forward them again.
    Forwarder,
}

/// First frame of the dialling side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// Supported protocol versions.
    pub versions: RangeInclusive<u16>,
    /// Requested features; see [`REQUIRED_FEATURES`].
    pub features: u64,
    /// Kind of program that opens the connection.
    pub speaker: Speaker,
    /// Cluster that the speaker belongs to or expects; `None`: none yet, or any.
    pub cluster: Option<ClusterId>,
    /// Identity of the speaking node; `None`: a client.
    pub node: Option<NodeId>,
    /// Token of a client; `None`: it is anonymous, or identified by its certificate.
    pub authentication: Option<Vec<u8>>,
}

impl Hello {
    /// Creates an anonymous hello with all versions and features of this program.
    #[must_use]
    pub fn new(speaker: Speaker, cluster: Option<ClusterId>, node: Option<NodeId>) -> Hello {
        Hello {
            versions: PROTOCOL_VERSIONS,
            features: KNOWN_FEATURES,
            speaker,
            cluster,
            node,
            authentication: None,
        }
    }
}

/// Acceptance by the listener, with the parameters of the connection.
///
/// Answers do not repeat the cluster, node and epoch. When these change for a listener (it joins a cluster,
/// or its history forks), it closes all connections that it accepted before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// Version that both sides use from the next frame on.
    pub version: u16,
    /// Features that both sides support.
    pub features: u64,
    /// The listener's cluster; `None` before it belongs to one.
    pub cluster: Option<ClusterId>,
    /// The listener's identity.
    pub node: NodeId,
    /// The listener's history epoch.
    pub epoch: HistoryEpoch,
    /// Size limits for requests.
    pub limits: Limits,
}

impl Welcome {
    /// Checks the release of the listener, after a [`Hello`] with all [`KNOWN_FEATURES`].
    ///
    /// # Errors
    /// If it is older than 0.8.0.
    pub fn check_release(&self) -> Result<(), Rejection> {
        check_release(self.features)
    }
}

/// Refuses a node whose features are those of a release before 0.8.0.
pub(crate) fn check_release(features: u64) -> Result<(), Rejection> {
    if features & BASE_FEATURES == BASE_FEATURES {
        return Ok(());
    }
    Err(Rejection {
        code: RejectionCode::UnsupportedVersion,
        message: "raftkv 0.9 does not work with nodes of 0.7 or older: upgrade them. If that is the whole cluster, first take \
                  a backup with their kvctl, and stop all nodes"
            .to_owned(),
    })
}

/// Refusal by the listener, which then closes the connection.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("the connection was refused ({code}): {message}")]
pub struct Rejection {
    /// Reason, for programs.
    pub code: RejectionCode,
    /// Reason and advice, for people.
    pub message: String,
}

/// Reason why a connection was refused. New codes are only appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectionCode {
    /// The two sides have no protocol version in common, or one is a node of a release that is too old.
    UnsupportedVersion,
    /// The listener does not support a required feature.
    UnknownFeature,
    /// The speaker belongs to, or expects, another cluster.
    WrongCluster,
    /// The speaker has the same identity as the listener.
    WrongNode,
    /// Credentials are missing, wrong, or not supported.
    Authentication,
    /// The listener is shutting down; connect to another node.
    ShuttingDown,
    /// The listener has reached its connection limit.
    TooManyConnections,
    /// A code added by a later version.
    Other(u16),
}

impl RejectionCode {
    /// All codes that this program knows.
    pub(crate) const KNOWN: [RejectionCode; 7] = [
        RejectionCode::UnsupportedVersion,
        RejectionCode::UnknownFeature,
        RejectionCode::WrongCluster,
        RejectionCode::WrongNode,
        RejectionCode::Authentication,
        RejectionCode::ShuttingDown,
        RejectionCode::TooManyConnections,
    ];

    /// Number of the code on the wire.
    #[must_use]
    pub fn number(self) -> u16 {
        match self {
            RejectionCode::UnsupportedVersion => 1,
            RejectionCode::UnknownFeature => 2,
            RejectionCode::WrongCluster => 3,
            RejectionCode::WrongNode => 4,
            RejectionCode::Authentication => 5,
            RejectionCode::ShuttingDown => 6,
            RejectionCode::TooManyConnections => 7,
            RejectionCode::Other(number) => number,
        }
    }

    /// Converts a number on the wire to a code.
    #[must_use]
    pub fn from_number(number: u16) -> RejectionCode {
        let known = RejectionCode::KNOWN
            .into_iter()
            .find(|code| code.number() == number);
        known.unwrap_or(RejectionCode::Other(number))
    }
}

impl fmt::Display for RejectionCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RejectionCode::UnsupportedVersion => "unsupported_version",
            RejectionCode::UnknownFeature => "unknown_feature",
            RejectionCode::WrongCluster => "wrong_cluster",
            RejectionCode::WrongNode => "wrong_node",
            RejectionCode::Authentication => "authentication",
            RejectionCode::ShuttingDown => "shutting_down",
            RejectionCode::TooManyConnections => "too_many_connections",
            RejectionCode::Other(number) => return write!(f, "code {number}"),
        })
    }
}

/// First frame of the listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandshakeReply {
    /// The connection was accepted.
    Welcome(Welcome),
    /// The connection was refused and is closed.
    Rejection(Rejection),
}

impl From<Result<Welcome, Rejection>> for HandshakeReply {
    fn from(outcome: Result<Welcome, Rejection>) -> HandshakeReply {
        match outcome {
            Ok(welcome) => HandshakeReply::Welcome(welcome),
            Err(rejection) => HandshakeReply::Rejection(rejection),
        }
    }
}

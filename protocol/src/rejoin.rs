//! Messages by which a node that has lost its log takes its former place, under a new identity.

use serde::{Deserialize, Serialize};

use crate::{Introduction, NodeId};

/// A request for a former place, or its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RejoinMessage {
    /// A node without a log asks for the place of the member that has its name and its address.
    Request {
        /// Description of the node.
        introduction: Box<Introduction>,
        /// Number of the last answer. It proves that the node receives the messages for that address.
        answered: Option<u64>,
    },
    /// Answer of the leader, sent to the address of the member.
    Answer {
        /// Identity of the node.
        to: NodeId,
        /// Index of the leader's latest configuration.
        number: u64,
        /// The decision so far.
        verdict: RejoinVerdict,
    },
}

/// Decision of the leader about a [`RejoinMessage::Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RejoinVerdict {
    /// Nothing prevents the replacement. The node repeats its request until it is admitted.
    Proceeds,
    /// The replacement waits, for this reason.
    Waits(String),
    /// The replacement needs an operator, for this reason.
    Stopped(String),
    /// This identity has had a log, so the node needs another one.
    IdentityUsed,
}

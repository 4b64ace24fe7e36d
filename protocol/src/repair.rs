//! The repairs that a node makes of itself.

use serde::{Deserialize, Serialize};

/// A repair that is under way, or has ended since the start of the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Repair {
    /// The part of the node that is repaired.
    pub kind: RepairKind,
    /// The damage, with the name of its file. It contains no keys.
    pub cause: String,
    /// The present step.
    pub step: RepairStep,
    /// Bytes that were received so far.
    pub copied_bytes: u64,
    /// The obstacle and its cure, while the repair waits or has stopped.
    pub obstacle: Option<String>,
}

impl Repair {
    /// Creates a repair without copied bytes or an obstacle.
    #[must_use]
    pub fn new(kind: RepairKind, cause: impl Into<String>, step: RepairStep) -> Repair {
        Repair {
            kind,
            cause: cause.into(),
            step,
            copied_bytes: 0,
            obstacle: None,
        }
    }
}

/// The part of a node that a [`Repair`] restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RepairKind {
    /// Damaged history is given up.
    History,
    /// The state is fetched from another member.
    State,
    /// The node joins its cluster again, with a new identity.
    Rejoin,
}

/// Step of a [`Repair`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RepairStep {
    /// The node waits for a healthy member, or for the consent of the leader.
    Waiting,
    /// The node receives the state.
    Copying,
    /// The node applies the log.
    CatchingUp,
    /// The node serves again.
    Done,
    /// A limit has stopped the repair, and an operator must decide.
    Stopped,
}

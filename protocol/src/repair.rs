//! The repairs that a node makes of itself.

use std::fmt;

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

impl fmt::Display for Repair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", self.kind.name(), self.step.name().replace('_', " "))?;
        if self.copied_bytes > 0 {
            write!(
                f,
                ", {:.1} MiB copied",
                self.copied_bytes as f64 / f64::from(1 << 20)
            )?;
        }
        write!(f, ": {}", self.cause)?;
        self.obstacle
            .iter()
            .try_for_each(|obstacle| write!(f, "; {obstacle}"))
    }
}

/// The part of a node that a [`Repair`] restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RepairKind {
    /// Damaged history is given up, or a damaged part of the log that the state no longer needs.
    History,
    /// The state is fetched from another member.
    State,
    /// The node joins its cluster again, with a new identity.
    Rejoin,
}

impl RepairKind {
    /// Its name in JSON, metrics and log lines.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            RepairKind::History => "history",
            RepairKind::State => "state",
            RepairKind::Rejoin => "rejoin",
        }
    }
}

/// Step of a [`Repair`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RepairStep {
    /// The node waits for a flush, for a healthy member, or for the consent of the leader.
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

impl RepairStep {
    /// Its name in JSON, metrics and log lines.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            RepairStep::Waiting => "waiting",
            RepairStep::Copying => "copying",
            RepairStep::CatchingUp => "catching_up",
            RepairStep::Done => "done",
            RepairStep::Stopped => "stopped",
        }
    }
}

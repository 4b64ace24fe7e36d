//! Is a recorded history of clients linearizable?
//!
//! The search is the one of Wing and Gong, with the improvements of Lowe: a linked list of invocations and
//! returns, and a cache of the configurations (set of linearized operations, state) that were already tried.
//! Linearizability is local (Herlihy and Wing, theorem 1), so each key is checked separately, as a register
//! with conditional writes. Only the revision counter spans all keys. Its rules ([`RevisionRule`]) are
//! checked in linear time.
//!
//! The model uses the revisions in the answers. A put reports the revision that it created, a read the
//! revision of the value, and a failed condition the revision that made it fail. These rule out most orders
//! immediately. A write that was lost, duplicated or reordered is therefore detected even if a later value
//! hides it.
//!
//! ```text
//! history.rs      recorded operations
//! register.rs     model of one key
//! search.rs       search for an order
//! revisions.rs    rules of the revision counter
//! window.rs       smallest invalid part
//! report.rs       text of a violation
//! brute_force.rs  tests: comparison with all orders of small histories
//! generated.rs    tests: generated histories
//! tests.rs        tests: known histories
//! ```
//! Guarantees:
//! - A write with an unknown outcome may take effect at any time after its invocation, or never.
//! - A failed operation is absent: the caller guarantees that it never had an effect, and any trace of it is
//!   a violation.
//! - A search that reaches its [`StepLimit`] is [`Verdict::Undecided`], which counts as a failed run.
//! - A violation contains a smallest sub-history without an explanation.
//!
//! Not covered: `create_revision` and `version` of a record, keys with a TTL, stale reads. A history starts
//! on a store in which none of its keys exists.

#[cfg(test)]
mod brute_force;
#[cfg(test)]
mod generated;
mod history;
mod register;
mod report;
mod revisions;
mod search;
#[cfg(test)]
mod tests;
mod window;

use std::collections::BTreeMap;

use bytes::Bytes;
use thiserror::Error;

pub use history::{
    Action, ClientId, Ending, History, Moment, Operation, OperationId, Outcome, Recorder, SharedRecorder,
};

pub use revisions::Rule as RevisionRule;

use register::Register;
use search::Found;

/// Maximum number of linearization steps per key. The search reports the key as undecided when it is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepLimit(pub u64);

impl Default for StepLimit {
    /// Returns a limit far above the need of a valid history (about one step per operation). It bounds memory
    /// and time for an invalid one.
    fn default() -> Self {
        StepLimit(2_000_000)
    }
}

/// Result of [`check`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// An order explains every answer.
    Linearizable {
        /// Number of linearization steps tried, over all keys.
        steps: u64,
    },
    /// No order explains the answers.
    Violated(Violation),
    /// The search reached its step limit. Counts as a failed run.
    Undecided {
        /// Key of the unfinished search.
        key: Bytes,
        /// Number of steps tried.
        steps: u64,
    },
}

/// Reason why a history is invalid. `Display` prints the operations, one per line.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Violation {
    /// No order of these operations on one key explains their answers.
    #[error("{}", report::not_linearizable(key, window))]
    NotLinearizable {
        /// Key of the operations.
        key: Bytes,
        /// Smallest sub-history without an explanation, sorted by invocation.
        window: Vec<Operation>,
    },
    /// Two answers contradict each other about the store's revision counter, which all keys share.
    #[error("{}", report::revisions_contradict(*rule, first, second))]
    RevisionsContradict {
        /// Violated rule.
        rule: RevisionRule,
        /// Earlier operation.
        first: Box<Operation>,
        /// Later operation.
        second: Box<Operation>,
    },
}

/// Error for a history that was not proved linearizable.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CheckError {
    /// The history is not linearizable.
    #[error(transparent)]
    Violated(#[from] Violation),
    /// The search reached its step limit.
    #[error(
        "undecided after {steps} steps on key {key:?}: raise the step limit, or spread the load over more keys"
    )]
    Undecided {
        /// Key of the unfinished search.
        key: Bytes,
        /// Number of steps tried.
        steps: u64,
    },
}

impl Verdict {
    /// Converts the verdict to a result. An undecided search is an error, too.
    ///
    /// # Errors
    /// Returns an error unless the history was proved linearizable.
    pub fn into_result(self) -> Result<(), CheckError> {
        match self {
            Verdict::Linearizable { .. } => Ok(()),
            Verdict::Violated(violation) => Err(violation.into()),
            Verdict::Undecided { key, steps } => Err(CheckError::Undecided { key, steps }),
        }
    }
}

/// Checks a history: first the revision counter over all keys, then each key separately, in the order of the
/// keys.
#[must_use]
pub fn check(history: &History, limit: StepLimit) -> Verdict {
    if let Err(violation) = revisions::check(history.operations()) {
        return Verdict::Violated(violation);
    }
    let mut total = 0;
    for (key, operations) in by_key(history) {
        let (found, steps) = search::search(&operations, Register::empty_store(), limit);
        total += steps;
        match found {
            Found::Order => {}
            Found::NoOrder => {
                let window = window::smallest(&operations, limit);
                return Verdict::Violated(Violation::NotLinearizable { key, window });
            }
            Found::LimitReached => return Verdict::Undecided { key, steps },
        }
    }
    Verdict::Linearizable { steps: total }
}

fn by_key(history: &History) -> BTreeMap<Bytes, Vec<Operation>> {
    let mut keys: BTreeMap<Bytes, Vec<Operation>> = BTreeMap::new();
    for operation in history.operations() {
        keys.entry(operation.key.clone())
            .or_default()
            .push(operation.clone());
    }
    keys
}

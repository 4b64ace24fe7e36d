//! The rules of an undo, which the client library and the HTTP API share.
//!
//! ```text
//! last_change.rs   finds the revision to take back, if only a key is given
//! subject.rs       the keys and revisions of an undo; revisions.rs has the lists, such as 7,9-12
//! reader.rs        reads the differences in pages; merge.rs joins those of several revisions
//! plan.rs          stores the pages, so that a large undo does not depend on history
//! batch.rs         joins as many pages as one transaction can write
//! step.rs          takes back a batch: effect.rs decides about each key, and transaction.rs encodes the writes
//! ```
//! The parts that need a node implement [`Exchange`], and their caller sends the requests.

mod batch;
mod effect;
mod last_change;
mod merge;
mod plan;
mod reader;
mod revisions;
mod step;
mod subject;
mod transaction;

use std::fmt;

use crate::{Answer, Failure, Request};
pub use batch::UndoBatch;
pub use effect::UndoEffect;
pub use last_change::LastChange;
pub use plan::UndoPlan;
pub use reader::UndoReader;
pub use revisions::Revisions;
pub use step::UndoStep;
pub use subject::UndoSubject;
pub use transaction::{UndoCapacity, undo_permission_check, written_revision};

/// Effect of an undo on one key. In a dry run, the effect that it would have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UndoAction {
    /// The key gets its older value again.
    Restore,
    /// The key is deleted, because it did not exist.
    Delete,
    /// The key already has its older state.
    None,
    /// The key is skipped, because it has changed again since.
    Conflict,
    /// The key is skipped, because it belongs to a lease. An undo must not create or release a lock.
    Leased,
    /// The key is skipped, because the time to live of its older value has passed.
    Expired,
}

impl UndoAction {
    /// Returns whether the key is restored or deleted.
    #[must_use]
    pub fn is_write(self) -> bool {
        matches!(self, UndoAction::Restore | UndoAction::Delete)
    }
}

impl fmt::Display for UndoAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            UndoAction::Restore => "restore",
            UndoAction::Delete => "delete",
            UndoAction::None => "none",
            UndoAction::Conflict => "conflict",
            UndoAction::Leased => "leased",
            UndoAction::Expired => "expired",
        })
    }
}

/// Options of an undo. The default is a dry run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UndoOptions {
    /// Write the keys.
    pub apply: bool,
    /// Also overwrite keys that have changed again since.
    pub force: bool,
}

/// Work that takes several requests to a node. The caller sends each request, and passes on its answer.
pub trait Exchange {
    /// The next request; `None`: the work is complete.
    ///
    /// # Errors
    /// If the request would be invalid, or exceed a limit.
    fn request(&mut self) -> Result<Option<Request>, Failure>;

    /// Takes the answer to the last request. Returns `None` if it belongs to another request.
    #[must_use]
    fn accept(&mut self, answer: &Answer) -> Option<()>;

    /// Learns that the client may not send the last request. Returns whether the work can go on without it.
    fn accept_denial(&mut self) -> bool {
        false
    }
}

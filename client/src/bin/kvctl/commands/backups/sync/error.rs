//! Failures of `kvctl sync`.

use std::io;
use std::path::PathBuf;

use raftkv_client::{Failure, Revision};
use thiserror::Error;

use crate::outcome::{CommandError, Exit, counted};

#[derive(Debug, Error)]
pub(super) enum SyncError {
    #[error("cannot copy {path:?}: {source}; nothing was written")]
    File { path: PathBuf, source: io::Error },
    #[error(
        "the source has no key with this prefix to copy; nothing was written. To delete keys, use kvctl delete"
    )]
    EmptySource,
    #[error("cannot write {key}: {}; nothing was written", .reason.message)]
    Inadmissible { key: String, reason: Failure },
    #[error(
        "the change is too large for one transaction, which holds {keys} keys or {size}; nothing was written. Add \
         --in-portions to write it in several revisions"
    )]
    TooLarge { keys: usize, size: String },
    #[error("the prefix has changed since revision {0}; nothing was written. Repeat the dry run")]
    Changed(Revision),
    #[error(
        "history no longer has revision {0}, so the prefix may have changed since; nothing was written. Repeat the dry \
         run"
    )]
    Forgotten(Revision),
    #[error("the sync stopped after {}: {reason}; run it again without --until", counted(*portions, "portion"))]
    Stopped { portions: usize, reason: String },
}

impl From<SyncError> for CommandError {
    fn from(error: SyncError) -> CommandError {
        let exit = match error {
            SyncError::File { .. }
            | SyncError::EmptySource
            | SyncError::Inadmissible { .. }
            | SyncError::TooLarge { .. } => Exit::Usage,
            SyncError::Changed(_) | SyncError::Forgotten(_) => Exit::ConditionFailed,
            SyncError::Stopped { .. } => Exit::OutcomeUnknown,
        };
        let error = Box::new(error);
        CommandError::Specific { error, exit }
    }
}

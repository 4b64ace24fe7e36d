//! Errors of historical reads.

use raftkv_protocol::Revision;
use thiserror::Error;

use crate::StoreError;

/// Reason why a historical read failed.
#[derive(Debug, Error)]
pub enum HistoryError {
    /// The revision is older than the retained history. Equal on every node, because the oldest revision is
    /// agreed through the log.
    #[error("the revision is compacted: the oldest readable one is {oldest_kept}")]
    Compacted {
        /// The oldest readable revision.
        oldest_kept: Revision,
    },
    /// The store has not reached the revision yet.
    #[error("the revision does not exist yet: the current one is {current}")]
    Future {
        /// The current revision.
        current: Revision,
    },
    /// The disk failed, or a file is damaged.
    #[error(transparent)]
    Store(#[from] StoreError),
}

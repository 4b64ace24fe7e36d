//! Errors of the engine. It uses the files by itself, so only the work that it was given tells a failed read from a failed write.

use std::io;

use raftkv_log::disk::{errno_of, is_full};

use crate::error::{StoreError, is_corrupt, is_disk_fault};

/// What the engine was asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Read,
    Open,
    Compact,
    /// It also syncs, but only files that a failure discards.
    Write,
}

impl Work {
    /// Returns whether a failed read has caused `error`. Opening and compacting also write, so a fault of the disk can
    /// be either.
    fn has_met_damage(self, error: &io::Error) -> bool {
        use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
        let is_invalid = matches!(error.kind(), InvalidData | NotFound | UnexpectedEof) || is_corrupt(error);
        match self {
            Work::Read => is_invalid || is_disk_fault(error),
            Work::Open => is_invalid,
            // Its inputs were just verified, so this was a short read of its result.
            Work::Compact => is_invalid && error.kind() != UnexpectedEof,
            Work::Write => false,
        }
    }
}

/// Creates a store error from an engine error. `action` is only text.
pub(super) fn engine_error(work: Work, action: &'static str) -> impl FnOnce(lsm_tree::Error) -> StoreError {
    move |error| match error {
        lsm_tree::Error::Io(source) if source.get_ref().is_some_and(|inner| inner.is::<StoreError>()) => {
            source.downcast().expect("the type was checked")
        }
        lsm_tree::Error::Io(source) if is_full(&source) => StoreError::BaseFull { action },
        lsm_tree::Error::Io(source) if work.has_met_damage(&source) => {
            StoreError::unreadable(action, source.to_string(), errno_of(&source))
        }
        lsm_tree::Error::Io(source) => StoreError::Engine {
            action,
            what: source.to_string(),
        },
        invalid => StoreError::unreadable(action, invalid.to_string(), None),
    }
}

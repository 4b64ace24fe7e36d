//! Errors of the store's files.

use std::io;

use rustix::io::Errno;
use thiserror::Error;

use crate::disk::is_full;

/// Reason why the store's files (LSM store, history, pointer) cannot be used. After a failed write the
/// process stops, because the content of the disk is unknown (R37). A flush that only lacks space is repeated.
#[derive(Debug, Error)]
#[allow(missing_docs)]
pub enum StoreError {
    #[error(
        "{action} {file} failed: {source}; the node must stop, because the content of the disk is unknown"
    )]
    Io {
        action: &'static str,
        file: String,
        source: io::Error,
    },
    #[error(
        "the LSM store failed while {action}: {what}; the node must stop. If this happens again after a restart, replace this node (kvctl member replace NAME)"
    )]
    Engine { action: &'static str, what: String },
    #[error(
        "the disk is full: the LSM store failed while {action}; free disk space (--disk-reserve-mib sets the reserve) and start this node again"
    )]
    BaseFull { action: &'static str },
    #[error("{file} is damaged at byte {offset}: {what}. Replace this node (kvctl member replace NAME)")]
    Damaged { file: String, offset: u64, what: String },
    #[error(
        "{file} does not belong to this node: move it to another place and start the node again. Nothing was changed"
    )]
    UnexpectedFile { file: String },
    #[error("{file} has format version {found}, this program reads up to {supported}")]
    NewerFormat {
        file: String,
        found: u16,
        supported: u16,
    },
    #[error("the store accepts no more writes after an earlier failure; the node must stop (R37)")]
    Stopped,
}

/// Start of `what` in [`StoreError::Engine`] if the engine has read invalid data.
pub(super) const UNREADABLE: &str = "a file is damaged or missing";

/// `action` in [`StoreError::Engine`] after which the list of tables on the disk is unknown.
const CHANGING_TABLES: &str = "changing its list of tables";

/// `what` in [`StoreError::Engine`] if a full disk has caused that.
const DISK_FULL: &str = "the disk is full";

/// Returns whether the file system has found wrong data or metadata.
pub(super) fn is_corrupt(error: &io::Error) -> bool {
    Errno::from_io_error(error).is_some_and(|errno| crate::system::CORRUPTION_ERRORS.contains(&errno))
}

/// Returns whether the disk or the file system itself has failed, not a limit or a permission.
#[must_use]
#[doc(hidden)]
pub fn is_disk_fault(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::IO) || is_corrupt(error)
}

impl StoreError {
    /// This error, for an engine that it has interrupted while it changed its list of tables.
    pub(super) fn while_changing_tables(self) -> StoreError {
        StoreError::Engine {
            action: CHANGING_TABLES,
            what: match self {
                StoreError::Engine { what, .. } => what,
                StoreError::BaseFull { .. } => DISK_FULL.to_owned(),
                other => other.to_string(),
            },
        }
    }

    /// Returns whether a write has failed because the disk is full or the quota is used up.
    #[doc(hidden)]
    pub fn is_full(&self) -> bool {
        match self {
            StoreError::BaseFull { .. } => true,
            StoreError::Io { source, .. } => is_full(source),
            StoreError::Engine { what, .. } => what == DISK_FULL,
            _ => false,
        }
    }

    /// Returns whether the failed operation can be repeated when the disk has space. A failed sync may have dropped
    /// earlier writes, so it counts only if their file is discarded, as those of the LSM store are (R37).
    #[doc(hidden)]
    pub fn only_lacks_space(&self) -> bool {
        match self {
            StoreError::BaseFull { .. } => true,
            StoreError::Io { action, source, .. } => is_full(source) && !action.starts_with("syncing"),
            _ => false,
        }
    }

    /// This error, for an operation that has taken effect and must not be repeated.
    pub(super) fn after_the_commit(self) -> StoreError {
        match self.only_lacks_space() {
            true => self.while_changing_tables(),
            false => self,
        }
    }

    /// Describes the damage without a cure, for a node that repairs it.
    #[must_use]
    pub fn damage(&self) -> String {
        match self {
            StoreError::Damaged { file, offset, what } => {
                format!("{file} is damaged at byte {offset}: {what}")
            }
            StoreError::Io { action, file, source } => format!("{action} {file} failed: {source}"),
            other => other.to_string(),
        }
    }

    /// Returns whether a reader has found stored data wrong, missing or unreadable. A copy from another node cures
    /// that. A failed write or sync is no damage: it stops the process (R37).
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            StoreError::Damaged { .. } => true,
            StoreError::Engine { action, what } => *action != CHANGING_TABLES && what.starts_with(UNREADABLE),
            StoreError::Io { action, source, .. } => match *action {
                "reading" => is_disk_fault(source),
                "opening" | "listing" | "measuring" => is_corrupt(source),
                _ => false,
            },
            StoreError::BaseFull { .. }
            | StoreError::UnexpectedFile { .. }
            | StoreError::NewerFormat { .. }
            | StoreError::Stopped => false,
        }
    }
}

/// Creates an error that names the file and the failed action.
pub(crate) fn io_error(action: &'static str, file: &str) -> impl FnOnce(io::Error) -> StoreError {
    move |source| StoreError::Io {
        action,
        file: file.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn corruption_that_a_file_system_reports_to_a_reader_is_damage() {
        let is_damage = |action, errno: Errno| io_error(action, "file")(errno.into()).is_damage();
        for errno in [Errno::UCLEAN, Errno::BADMSG] {
            assert!(is_damage("reading", errno) && is_damage("opening", errno));
            assert!(!is_damage("writing", errno));
        }
        assert!(is_damage("reading", Errno::IO));
        assert!(!is_damage("reading", Errno::ACCESS) && !is_damage("syncing", Errno::IO));
    }
}

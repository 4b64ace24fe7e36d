//! Errors of the store's files.

use std::io;

use raftkv_log::disk::{Operation, errno_of, is_full};
use rustix::io::Errno;
use thiserror::Error;

/// Reason why the store's files (LSM store, history, pointer) cannot be used. After a failed write the
/// process stops, because the content of the disk is unknown (R37). A flush that only lacks space is repeated.
#[derive(Debug, Error)]
#[allow(missing_docs)]
pub enum StoreError {
    #[error("{}", io_text(action, file, source))]
    Io {
        action: &'static str,
        file: String,
        source: io::Error,
    },
    #[error("{}", engine_text(action, what))]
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

/// `file` in an error of the engine, which does not know its file.
const ENGINE: &str = "the LSM store";

/// The payload of a [`StoreError::Io`] in which the engine has read invalid data. The released variants have no other place
/// for a value.
#[derive(Debug, Error)]
#[error("a file is damaged or missing ({what})")]
struct Unreadable {
    what: String,
    errno: Option<Errno>,
}

fn unreadable_in(source: &io::Error) -> Option<&Unreadable> {
    source.get_ref()?.downcast_ref()
}

fn io_text(action: &str, file: &str, source: &io::Error) -> String {
    match unreadable_in(source) {
        Some(_) => engine_text(action, &source.to_string()),
        None => format!(
            "{action} {file} failed: {source}; the node must stop, because the content of the disk is unknown"
        ),
    }
}

fn engine_text(action: &str, what: &str) -> String {
    format!(
        "the LSM store failed while {action}: {what}; the node must stop. If this happens again after a restart, replace \
         this node (kvctl member replace NAME)"
    )
}

/// Returns whether the file system has found wrong data or metadata.
pub(super) fn is_corrupt(error: &io::Error) -> bool {
    errno_of(error).is_some_and(|errno| raftkv_log::system::CORRUPTION_ERRORS.contains(&errno))
}

/// Returns whether the disk or the file system itself has failed, not a limit or a permission.
#[must_use]
pub fn is_disk_fault(error: &io::Error) -> bool {
    errno_of(error) == Some(Errno::IO) || is_corrupt(error)
}

/// Returns whether the disk has failed to read the content of a file.
#[must_use]
pub fn is_failed_read(error: &io::Error) -> bool {
    Operation::of(error) == Some(Operation::Read) && is_disk_fault(error)
}

impl StoreError {
    /// The error of an engine that has read invalid data. `errno` is that of the read, if it has failed.
    pub(super) fn unreadable(action: &'static str, what: String, errno: Option<Errno>) -> StoreError {
        io_error(action, ENGINE)(io::Error::new(
            io::ErrorKind::InvalidData,
            Unreadable { what, errno },
        ))
    }

    /// This error, for an engine that it has interrupted while it changed its list of tables. The list on the disk is
    /// unknown then, so the step is not repeated, and nothing counts as damage.
    pub(super) fn while_changing_tables(self) -> StoreError {
        if self.is_full() {
            return io_error("changing the list of tables of", ENGINE)(io::Error::new(
                io::ErrorKind::StorageFull,
                "the disk is full",
            ));
        }
        StoreError::Engine {
            action: "changing its list of tables",
            what: match self {
                StoreError::Engine { what, .. } => what,
                other => other.damage(),
            },
        }
    }

    /// Returns whether a write has failed because the disk is full or the quota is used up.
    pub fn is_full(&self) -> bool {
        match self {
            StoreError::BaseFull { .. } => true,
            StoreError::Io { source, .. } => is_full(source),
            _ => false,
        }
    }

    /// Returns whether the failed operation can be repeated when the disk has space. A failed sync may have dropped
    /// earlier writes, so it counts only if their file is discarded, as those of the LSM store are (R37). An unknown
    /// operation may have been a sync.
    pub fn only_lacks_space(&self) -> bool {
        match self {
            StoreError::BaseFull { .. } => true,
            StoreError::Io { source, .. } => {
                is_full(source) && Operation::of(source).is_some_and(|operation| operation != Operation::Sync)
            }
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
            StoreError::Io { action, source, .. } if self.is_damage_in_engine() => {
                format!("{ENGINE} failed while {action}: {source}")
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
            StoreError::Io { source, .. } => match Operation::of(source) {
                Some(Operation::Read) => is_disk_fault(source),
                Some(Operation::Inspect) => is_corrupt(source),
                Some(Operation::Write | Operation::Sync) => false,
                None => self.is_damage_in_engine(),
            },
            StoreError::Engine { .. }
            | StoreError::BaseFull { .. }
            | StoreError::UnexpectedFile { .. }
            | StoreError::NewerFormat { .. }
            | StoreError::Stopped => false,
        }
    }

    /// Returns whether the engine has found damage, in a file that it does not name.
    pub fn is_damage_in_engine(&self) -> bool {
        matches!(self, StoreError::Io { source, .. } if unreadable_in(source).is_some())
    }

    /// Returns whether the damage is `EIO`. An outage of network storage gives that too, so it can pass.
    pub fn is_read_error(&self) -> bool {
        let StoreError::Io { source, .. } = self else {
            return false;
        };
        let errno = unreadable_in(source).map_or_else(|| errno_of(source), |unreadable| unreadable.errno);
        self.is_damage() && errno == Some(Errno::IO)
    }
}

/// Like [`io_error`], for a call that bypasses [`Disk`](raftkv_log::disk::Disk), so that its error names no operation yet.
pub(crate) fn fs_error(
    operation: Operation,
    action: &'static str,
    file: &str,
) -> impl FnOnce(io::Error) -> StoreError {
    move |source| io_error(action, file)(operation.failed(source))
}

/// Creates an error that names the file and the failed action. The action is only text: nothing is decided by it.
pub(crate) fn io_error(action: &'static str, file: &str) -> impl FnOnce(io::Error) -> StoreError {
    move |source| StoreError::Io {
        action,
        file: file.to_owned(),
        source,
    }
}

//! What a start can find wrong, and whether a repair cures it.

use std::path::PathBuf;

use raftkv_log::LogError;
use raftkv_log::disk::{DataDirectoryError, SmallFileError};
use raftkv_log::membership::UnreadableMembership;
use raftkv_store::StoreError;
use thiserror::Error;

use super::recovery_mark;
use crate::data_directory::identity::IdentityError;

/// The reason why a directory cannot be used as it is.
#[derive(Debug, Error)]
#[allow(missing_docs)]
pub enum Fault {
    #[error(transparent)]
    Directory(#[from] DataDirectoryError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    SmallFile(#[from] SmallFileError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Members(#[from] UnreadableMembership),
    #[error("the data directory lacks entries that this node has acknowledged, so it is an older copy")]
    Behind,
    #[error("the files of the log are missing")]
    StateWithoutLog,
    #[error("{}/current is missing", directory.display())]
    TablesWithoutList { directory: PathBuf },
    #[error("files of {} or of the log are missing", directory.display())]
    StateBeforeLog {
        directory: PathBuf,
        applied: u64,
        starts_after: u64,
    },
    #[error("a recovery is unfinished")]
    RecoveryUnfinished,
    #[error("a restore is unfinished")]
    RestoreUnfinished,
}

impl Fault {
    /// Returns whether the data of other members cures it.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        self.is_wrong_content() || self.is_read_error()
    }

    /// Returns whether the disk has failed to read. That can pass.
    pub(super) fn is_read_error(&self) -> bool {
        match self {
            Fault::Store(error @ StoreError::Io { .. }) => error.is_damage() && !error.is_damage_in_engine(),
            Fault::Log(LogError::Io { source, .. }) => raftkv_store::is_failed_read(source),
            _ => false,
        }
    }

    /// Returns whether a file is missing, or differs from what the node has written.
    pub(super) fn is_wrong_content(&self) -> bool {
        match self {
            Fault::Store(error) => error.is_damage() && !self.is_read_error(),
            Fault::Log(error) => matches!(
                error,
                LogError::Damaged { .. }
                    | LogError::Lost { .. }
                    | LogError::NewestLost { .. }
                    | LogError::Foreign { .. }
            ),
            Fault::SmallFile(SmallFileError::Damaged { file, .. }) => *file != recovery_mark::FILE.name,
            Fault::Identity(
                IdentityError::File(SmallFileError::Damaged { .. }) | IdentityError::LogWithoutIdentity,
            )
            | Fault::Behind
            | Fault::StateWithoutLog
            | Fault::TablesWithoutList { .. }
            | Fault::StateBeforeLog { .. } => true,
            _ => false,
        }
    }

    /// Names the damage without advice, for a node that repairs it.
    pub(super) fn cause(&self) -> String {
        match self {
            Fault::Store(StoreError::Damaged { file, offset, what })
            | Fault::Log(LogError::Damaged { file, offset, what }) => {
                format!("{file} is damaged at byte {offset} ({what})")
            }
            Fault::Store(error) if error.is_damage_in_engine() => error.damage(),
            Fault::Store(StoreError::Io { file, source, .. })
            | Fault::Log(LogError::Io { file, source, .. }) => {
                format!("{file} cannot be read ({source})")
            }
            Fault::Log(LogError::NewestLost { missing, .. }) => format!("{missing} is missing"),
            Fault::Log(LogError::Lost { .. }) => Fault::StateWithoutLog.to_string(),
            Fault::SmallFile(SmallFileError::Damaged { file, what, .. })
            | Fault::Identity(IdentityError::File(SmallFileError::Damaged { file, what, .. })) => {
                format!("the file {file} is damaged ({what})")
            }
            Fault::Identity(IdentityError::LogWithoutIdentity) => "the file identity is missing".to_owned(),
            other => other.to_string(),
        }
    }

    /// Names the damage as a running node does.
    pub(crate) fn store_damage(&self) -> String {
        match self {
            Fault::Store(error) => error.damage(),
            other => other.cause(),
        }
    }
}

//! The exit codes for the failures of an archive.

use raftkv_archive::{ArchiveError, ClusterError};
use raftkv_client::Error;

use crate::outcome::{CommandError, Exit};

impl From<ArchiveError> for CommandError {
    fn from(error: ArchiveError) -> CommandError {
        let exit = match error {
            ArchiveError::Cluster(ClusterError::Refused(failure)) => return Error::Rejected(failure).into(),
            ArchiveError::Location(_)
            | ArchiveError::NoArchive
            | ArchiveError::Encrypted
            | ArchiveError::UnreadableFile { .. }
            | ArchiveError::Locked { .. }
            | ArchiveError::LockedFile { .. }
            | ArchiveError::NeedsKey { .. }
            | ArchiveError::Unchecked { .. } => Exit::Usage,
            ArchiveError::Cluster(ClusterError::Unanswered(_))
            | ArchiveError::Storage { .. }
            | ArchiveError::Temporary { .. } => Exit::Unavailable,
            _ => Exit::ConditionFailed,
        };
        let error = Box::new(error);
        CommandError::Specific { error, exit }
    }
}

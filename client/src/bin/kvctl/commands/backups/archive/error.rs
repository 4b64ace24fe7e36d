//! The exit codes for the failures of an archive.

use raftkv_archive::{ArchiveError, ClusterError};
use raftkv_client::Error;

use crate::outcome::{Exit, Trouble};

impl From<ArchiveError> for Trouble {
    fn from(error: ArchiveError) -> Trouble {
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
        Trouble::Specific { error, exit }
    }
}

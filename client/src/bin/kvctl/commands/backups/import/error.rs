//! Failures of an import that lie in its input.

use thiserror::Error;

use crate::outcome::{CommandError, Exit, counted};

#[derive(Debug, Error)]
pub(super) enum ImportError {
    /// The check of the input has failed.
    #[error("{0}; nothing was written")]
    Refused(String),
    /// The input has passed the check, but could not be read again.
    #[error("{reason}; the import has written {}, and can be run again", counted(*imported, "key"))]
    Broken { reason: String, imported: u64 },
}

impl From<ImportError> for CommandError {
    fn from(error: ImportError) -> CommandError {
        let exit = match error {
            ImportError::Refused(_) => Exit::Usage,
            ImportError::Broken { .. } => Exit::OutcomeUnknown,
        };
        let error = Box::new(error);
        CommandError::Specific { error, exit }
    }
}

/// Returns the failure of an import that has written nothing.
pub(super) fn refused(reason: String) -> CommandError {
    ImportError::Refused(reason).into()
}

//! Failures of an import that lie in its input.

use thiserror::Error;

use crate::outcome::{Exit, Trouble, counted};

#[derive(Debug, Error)]
pub(super) enum ImportError {
    /// The check of the input has failed.
    #[error("{0}; nothing was written")]
    Refused(String),
    /// The input has passed the check, but could not be read again.
    #[error("{reason}; the import has written {}, and can be run again", counted(*imported, "key"))]
    Broken { reason: String, imported: u64 },
}

impl From<ImportError> for Trouble {
    fn from(error: ImportError) -> Trouble {
        let exit = match error {
            ImportError::Refused(_) => Exit::Usage,
            ImportError::Broken { .. } => Exit::OutcomeUnknown,
        };
        let error = Box::new(error);
        Trouble::Specific { error, exit }
    }
}

/// Returns the failure of an import that has written nothing.
pub(super) fn refused(reason: String) -> Trouble {
    ImportError::Refused(reason).into()
}

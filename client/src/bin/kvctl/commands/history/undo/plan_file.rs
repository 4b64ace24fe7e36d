//! The file with the plan of an undo. It outlives an undo that stops halfway, also after `kill -9`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::outcome::CommandError;

/// The name of the file of a plan. The file is deleted with it, unless `is_needed` is set.
pub(super) struct PlanFile {
    pub(super) path: PathBuf,
    pub(super) is_needed: bool,
}

impl PlanFile {
    /// Opens or creates the file of `--plan`. A file that exists already is needed.
    pub(super) fn open(path: &Path) -> Result<(PlanFile, File), CommandError> {
        let (path, is_needed) = (path.to_owned(), path.exists());
        if is_needed && !path.is_file() {
            return Err(CommandError::Usage(
                "--plan needs a regular file, or the name of a new one",
            ));
        }
        let mut options = File::options();
        options.read(true).write(true).create_new(!is_needed);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        match options.open(&path) {
            Ok(file) => Ok((PlanFile { path, is_needed }, file)),
            Err(source) => Err(CommandError::WriteFile { path, source }),
        }
    }

    /// Creates a file in the temporary directory, if that is writable. A small undo also works without one.
    pub(super) fn temporary() -> Option<(PlanFile, File)> {
        let (file, path) = tempfile::NamedTempFile::with_prefix("kvctl-undo-")
            .ok()?
            .keep()
            .ok()?;
        Some((
            PlanFile {
                path,
                is_needed: false,
            },
            file,
        ))
    }
}

impl Drop for PlanFile {
    fn drop(&mut self) {
        if !self.is_needed
            && let Err(error) = fs::remove_file(&self.path)
        {
            eprintln!("kvctl: cannot delete the plan {}: {error}", self.path.display());
        }
    }
}

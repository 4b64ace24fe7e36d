//! Configuration that is built from files and rebuilt when they change, so that certificates can be renewed
//! without a restart.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, TryLockError};
use std::time::{Duration, Instant};

use crate::TlsError;
use crate::files::{Material, Stamp, TlsFiles};

/// Minimum interval between two checks of the files.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Result of a check of the files.
#[derive(Debug)]
pub enum Reload {
    /// The files have not changed, or the last check was less than a second ago.
    Same,
    /// The files have changed. New connections use the new content.
    Renewed,
    /// The files have changed, but the new content is invalid. The previous one stays in use. Returned once
    /// for each change.
    Failed(TlsError),
}

/// Builds a value from the content of the files.
type Make<T> = dyn Fn(&TlsFiles, &Material) -> Result<T, TlsError> + Send + Sync;

/// A value built from files.
pub(crate) struct Reloading<T> {
    files: TlsFiles,
    /// Further files that `make` reads itself.
    also: Vec<PathBuf>,
    make: Box<Make<T>>,
    /// Locked only briefly, never while a file is read.
    made: Mutex<Arc<T>>,
    /// Locked while the files are checked, which can take long on a slow file system.
    look: Mutex<Look>,
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading")
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

/// The last check of the files.
struct Look {
    stamp: Stamp,
    at: Instant,
}

impl<T> Reloading<T> {
    pub(crate) fn new(
        files: TlsFiles,
        also: Vec<PathBuf>,
        make: impl Fn(&TlsFiles, &Material) -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Reloading<T>, TlsError> {
        // Taken before the files are read, so that the next check detects a change in between.
        let stamp = files.stamp(&also);
        let made = Arc::new(make(&files, &files.read()?)?);
        let at = Instant::now();
        Ok(Reloading {
            files,
            also,
            make: Box::new(make),
            made: Mutex::new(made),
            look: Mutex::new(Look { stamp, at }),
        })
    }

    /// The value built from the last valid content. Never waits for the files.
    pub(crate) fn current(&self) -> Arc<T> {
        self.made.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Checks the files, unless the last check was less than a second ago or another thread is checking.
    pub(crate) fn look(&self, now: Instant) -> Reload {
        let mut look = match self.look.try_lock() {
            Ok(look) => look,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return Reload::Same,
        };
        if now.saturating_duration_since(look.at) < LOOK_INTERVAL {
            return Reload::Same;
        }
        look.at = now;
        let stamp = self.files.stamp(&self.also);
        if stamp == look.stamp {
            return Reload::Same;
        }
        look.stamp = stamp;
        match self.files.read().and_then(|read| (self.make)(&self.files, &read)) {
            Ok(made) => {
                *self.made.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(made);
                Reload::Renewed
            }
            Err(error) => Reload::Failed(error),
        }
    }
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    reason = "a test ends where something is not as expected"
)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    #[test]
    fn nobody_waits_for_files_that_are_being_read() {
        let directory = tempfile::tempdir().unwrap();
        let slow = directory.path().join("authorities");
        fs::write(&slow, "").unwrap();
        let files = TlsFiles::default();
        let reloading = Reloading::new(files, Vec::new(), |_, _| Ok(1)).unwrap();
        // A pipe is a file whose reader waits until the writer is done.
        fs::remove_file(&slow).unwrap();
        assert!(Command::new("mkfifo").arg(&slow).status().unwrap().success());
        let reloading = Reloading {
            files: TlsFiles {
                authorities: Some(slow.clone()),
                ..TlsFiles::default()
            },
            make: Box::new(|_, _| Ok(2)),
            ..reloading
        };
        let later = Instant::now() + LOOK_INTERVAL;
        std::thread::scope(|scope| {
            let looking = scope.spawn(|| reloading.look(later));
            // A pipe opens for writing only when it has a reader.
            let writer = fs::File::options().write(true).open(&slow).unwrap();
            assert_eq!(*reloading.current(), 1);
            assert!(matches!(reloading.look(later), Reload::Same));
            assert!(!looking.is_finished());
            // Closing the pipe makes the file empty, which is invalid.
            drop(writer);
            assert!(matches!(looking.join().unwrap(), Reload::Failed(_)));
        });
        assert_eq!(*reloading.current(), 1);
    }
}

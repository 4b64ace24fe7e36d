//! Configuration that is built from files and rebuilt when they change, so that certificates can be renewed
//! without a restart.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, TryLockError};
use std::time::{Duration, Instant};

use crate::TlsError;
use crate::files::{Material, Sources, Stamp, TlsFiles};
use crate::revocation::Lists;

/// Minimum interval between two checks of the files.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Result of a check of the files.
#[derive(Debug)]
pub enum Reload {
    /// The files have not changed, or the last check was less than a second ago.
    Same,
    /// The files have changed. New connections use the new content.
    Renewed,
    /// The files have changed, but the revocation lists or the certificates are invalid. The previous content of
    /// that part stays in use, while the other part may be new. Returned once for each change.
    Failed(TlsError),
}

/// Builds a value from the content of the files.
type Make<T> = dyn Fn(&TlsFiles, &Material) -> Result<T, TlsError> + Send + Sync;

/// A value built from files.
pub(crate) struct Reloading<T> {
    sources: Sources,
    make: Box<Make<T>>,
    /// Locked only briefly, never while a file is read.
    made: Mutex<Arc<T>>,
    /// Locked while the files are checked, which can take long on a slow file system.
    look: Mutex<Look>,
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading")
            .field("sources", &self.sources)
            .finish_non_exhaustive()
    }
}

/// The last check of the files.
struct Look {
    stamp: Stamp,
    at: Instant,
    /// The content from which the current value was built.
    in_force: Material,
}

impl<T> Reloading<T> {
    pub(crate) fn new(
        sources: Sources,
        make: impl Fn(&TlsFiles, &Material) -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Reloading<T>, TlsError> {
        // Taken before the files are read, so that the next check detects a change in between.
        let stamp = sources.stamp();
        let mut in_force = sources.read_certificates()?;
        in_force.revoked = sources.read_lists(&Lists::new())?;
        let made = Arc::new(make(&sources.files, &in_force)?);
        let at = Instant::now();
        Ok(Reloading {
            sources,
            make: Box::new(make),
            made: Mutex::new(made),
            look: Mutex::new(Look { stamp, at, in_force }),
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
        let stamp = self.sources.stamp();
        if stamp == look.stamp {
            return Reload::Same;
        }
        look.stamp = stamp;
        match self.renew(&mut look.in_force) {
            Ok(()) => Reload::Renewed,
            Err(error) => Reload::Failed(error),
        }
    }

    /// Applies the files together, as a new authority needs it. If that fails, the revocation lists and the certificates
    /// are tried separately, so that a certificate without its key delays no revocation, and a lost list no renewal.
    fn renew(&self, in_force: &mut Material) -> Result<(), TlsError> {
        let certificates = self.sources.read_certificates();
        let lists = self.sources.read_lists(&in_force.revoked);
        let (only_certificates, only_lists) =
            (certificates.as_ref().ok().cloned(), lists.as_ref().ok().cloned());
        let together = certificates.and_then(|new| {
            self.apply(
                Material {
                    revoked: lists?,
                    ..new
                },
                in_force,
            )
        });
        if together.is_err() {
            let with_new_lists = only_lists.map(|revoked| Material {
                revoked,
                is_in_use: true,
                ..in_force.clone()
            });
            // The first error is the one to report.
            drop(with_new_lists.map(|material| self.apply(material, in_force)));
            let revoked = in_force.revoked.clone();
            drop(only_certificates.map(|new| self.apply(Material { revoked, ..new }, in_force)));
        }
        together
    }

    fn apply(&self, material: Material, in_force: &mut Material) -> Result<(), TlsError> {
        let made = (self.make)(&self.sources.files, &material)?;
        *self.made.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(made);
        *in_force = material;
        Ok(())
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
        let make = |_: &TlsFiles, read: &Material| Ok(if read.authorities.is_some() { 2 } else { 1 });
        let reloading = Reloading::new(Sources::default(), make).unwrap();
        // A pipe is a file whose reader waits until the writer is done.
        fs::remove_file(&slow).unwrap();
        assert!(Command::new("mkfifo").arg(&slow).status().unwrap().success());
        let reloading = Reloading {
            sources: Sources::from(TlsFiles {
                authorities: Some(slow.clone()),
                ..TlsFiles::default()
            }),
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

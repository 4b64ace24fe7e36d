//! Simulated hanging file system in unit tests: a query of the free space waits until the test ends the hang.

/// Called first by each query of the free space.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub(super) const fn wait(_: &std::path::Path) {}

#[cfg(debug_assertions)]
pub use planned::{Hang, wait};

#[cfg(debug_assertions)]
mod planned {
    use std::path::{Path, PathBuf};
    use std::sync::{Condvar, Mutex, PoisonError};

    static HANGING: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
    static CHANGED: Condvar = Condvar::new();

    /// While this value exists, the file system of a data directory does not answer.
    pub struct Hang(PathBuf);

    impl Hang {
        /// Begins the hang of this directory.
        pub fn of(directory: &Path) -> Hang {
            let mut hanging = HANGING.lock().unwrap_or_else(PoisonError::into_inner);
            hanging.push(directory.to_owned());
            Hang(directory.to_owned())
        }
    }

    impl Drop for Hang {
        fn drop(&mut self) {
            let mut hanging = HANGING.lock().unwrap_or_else(PoisonError::into_inner);
            hanging.retain(|directory| *directory != self.0);
            CHANGED.notify_all();
        }
    }

    /// Blocks for as long as this directory hangs.
    pub fn wait(directory: &Path) {
        let hanging = HANGING.lock().unwrap_or_else(PoisonError::into_inner);
        let hangs = |hanging: &mut Vec<PathBuf>| hanging.iter().any(|other| other == directory);
        drop(CHANGED.wait_while(hanging, hangs));
    }
}

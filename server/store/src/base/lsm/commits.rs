//! Serialisation of changes to the engine's list of tables. No change follows one whose outcome is unknown.
//!
//! The engine orders only successful changes. A failed change may still take effect, because `current` is
//! replaced before the last call that can fail. The next change would then overwrite the list that `current`
//! names, and a crash at that moment would leave no valid list. Each ingestion or compaction therefore
//! changes the list only during its turn, and before the end of the turn checks whether the tree still uses
//! the list on disk.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use raftkv_log::disk::{Anchor, Operation};

use crate::error::{StoreError, fs_error, io_error};

pub(super) struct Commits {
    directory: Anchor,
    is_taken: Mutex<bool>,
    free: Condvar,
    is_closed: AtomicBool,
}

impl Commits {
    pub(super) fn of(directory: &Path) -> Result<Commits, StoreError> {
        Ok(Commits {
            directory: Anchor::open(directory).map_err(fs_error(
                Operation::Inspect,
                "opening",
                &directory.display().to_string(),
            ))?,
            is_taken: Mutex::default(),
            free: Condvar::default(),
            is_closed: AtomicBool::default(),
        })
    }

    fn take(&self) {
        let taken = self.is_taken.lock().unwrap_or_else(PoisonError::into_inner);
        let free = self.free.wait_while(taken, |taken| *taken);
        *free.unwrap_or_else(PoisonError::into_inner) = true;
    }

    fn give_back(&self) {
        *self.is_taken.lock().unwrap_or_else(PoisonError::into_inner) = false;
        self.free.notify_one();
    }

    /// Forbids all further changes and removals until the next start, because the valid list is unknown.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    /// Checks that changes are still allowed.
    ///
    /// # Errors
    /// [`StoreError::Stopped`] after [`Commits::close`], and an error if the path leads to another directory.
    pub(super) fn check_open(&self) -> Result<(), StoreError> {
        match self.is_closed.load(Ordering::Acquire) {
            true => Err(StoreError::Stopped),
            false => self
                .directory
                .check()
                .map_err(io_error("changing", &self.directory.path.display().to_string())),
        }
    }
}

/// Exclusive right to change the list. It can be interrupted, because a compaction merges for seconds before
/// it changes anything.
pub(super) struct Turn {
    commits: Arc<Commits>,
    has_begun: AtomicBool,
}

impl Turn {
    pub(super) fn new(commits: &Arc<Commits>) -> Turn {
        Turn {
            commits: Arc::clone(commits),
            has_begun: AtomicBool::new(false),
        }
    }

    /// Waits for the turn, unless it has already begun.
    ///
    /// # Errors
    /// [`StoreError::Stopped`] after [`Commits::close`].
    pub(super) fn begin(&self) -> Result<(), StoreError> {
        if !self.has_begun.load(Ordering::Acquire) {
            self.commits.take();
            self.has_begun.store(true, Ordering::Release);
        }
        self.commits.check_open()
    }

    /// Like [`Turn::begin`], for callbacks of the engine that cannot return an error: unwinds to
    /// [`Turn::run`] instead.
    pub(super) fn begin_or_unwind(&self) {
        if let Err(stopped) = self.begin() {
            resume_unwind(Box::new(stopped));
        }
    }

    /// Ends the turn, unless it has already ended.
    pub(super) fn end(&self) {
        if self.has_begun.swap(false, Ordering::AcqRel) {
            self.commits.give_back();
        }
    }

    /// Runs `change` during this turn, and passes an error to `judge` before the turn ends.
    pub(super) fn run<T>(
        &self,
        change: impl FnOnce() -> Result<T, StoreError>,
        judge: impl FnOnce(StoreError) -> StoreError,
    ) -> Result<T, StoreError> {
        let changed = self.begin().and_then(|()| {
            catch_unwind(AssertUnwindSafe(change)).unwrap_or_else(|cause| match cause.downcast() {
                Ok(stopped) => Err(*stopped),
                Err(panic) => resume_unwind(panic),
            })
        });
        let judged = changed.map_err(judge);
        self.end();
        judged
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    #[test]
    fn a_change_waits_for_its_turn_and_none_comes_after_an_unknown_outcome() {
        let commits = Arc::new(Commits::of(Path::new(".")).expect("a directory"));
        let compaction = Turn::new(&commits);
        let (order, ordered) = mpsc::channel();
        let ingest = |name| {
            let (commits, order) = (Arc::clone(&commits), order.clone());
            thread::spawn(move || {
                let change = || {
                    order.send(name).map_err(|_| StoreError::Stopped)?;
                    Ok(())
                };
                Turn::new(&commits).run(change, |error| error)
            })
        };
        let compacted = compaction.run(
            || {
                // An ingestion can get its turn while the compaction merges.
                compaction.end();
                let ingested = ingest("ingestion").join();
                assert!(matches!(ingested, Ok(Ok(()))));
                compaction.begin_or_unwind();
                order.send("compaction").map_err(|_| StoreError::Stopped)?;
                Ok(())
            },
            |error| error,
        );
        assert!(compacted.is_ok());
        let unwound = compaction.run(
            || {
                compaction.end();
                commits.close();
                compaction.begin_or_unwind();
                order.send("too late").map_err(|_| StoreError::Stopped)?;
                Ok(())
            },
            |error| error,
        );
        assert!(matches!(unwound, Err(StoreError::Stopped)));
        let refused = ingest("too late").join();
        assert!(matches!(refused, Ok(Err(StoreError::Stopped))));
        drop(order);
        assert_eq!(
            ordered.into_iter().collect::<Vec<_>>(),
            ["ingestion", "compaction"]
        );
    }
}

//! Points at which the simulator suspends a worker, so that other workers, requests and crashes come between its
//! file operations. The worker runs the code of the real thread, which knows nothing of these points.

use std::cell::Cell;
use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};
use std::time::Duration;

use raftkv_raft::simulation::mark;

/// The place of a suspended worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Before a file is created, renamed or removed.
    Name,
    /// Before a file is written or truncated.
    Write,
    /// Before a file or a directory is synced.
    Sync,
    /// After a view of the LSM store was taken.
    Viewed,
    /// Before an ingest commits.
    Commit,
    /// After an ingest has committed.
    Committed,
    /// At a lock that another worker holds.
    Blocked,
    /// In a pause before another attempt on a full disk.
    Sleep,
}

thread_local! {
    static SUSPEND: Cell<Option<fn(Step)>> = const { Cell::new(None) };
}

/// Sets the function that this thread calls at each step; `None`: operations follow each other at once.
pub fn suspend_with(suspend: Option<fn(Step)>) {
    SUSPEND.set(suspend);
}

/// Lets others run. The caller must hold no lock that they take, unless they call [`wait_for`] first.
pub fn pause(step: Step) {
    if let Some(suspend) = SUSPEND.get() {
        suspend(step);
    }
}

/// Suspends a worker, whose pause the simulator times. Any other thread really sleeps.
pub(crate) fn sleep(duration: Duration) {
    match SUSPEND.get() {
        Some(suspend) => suspend(Step::Sleep),
        None => std::thread::sleep(duration),
    }
}

/// While it exists, its thread does not pause. This is for a lock that the simulator takes outside of workers too.
pub(crate) struct OneStep(Option<fn(Step)>);

impl OneStep {
    pub(crate) fn begin() -> OneStep {
        OneStep(SUSPEND.take())
    }
}

impl Drop for OneStep {
    fn drop(&mut self) {
        SUSPEND.set(self.0);
    }
}

fn is_held_by_a_worker(mutex: &Mutex<()>) -> bool {
    SUSPEND.get().is_some() && matches!(mutex.try_lock(), Err(TryLockError::WouldBlock))
}

/// Lets others run while a suspended worker of this thread holds the lock.
pub fn wait_for(mutex: &Mutex<()>) {
    while is_held_by_a_worker(mutex) {
        pause(Step::Blocked);
    }
}

/// Takes a lock of the LSM store that a suspended worker of this thread may hold for its ingest.
pub fn lock(mutex: &Mutex<()>) -> MutexGuard<'_, ()> {
    if is_held_by_a_worker(mutex) {
        mark("workers: one waited for the ingest of another");
    }
    wait_for(mutex);
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

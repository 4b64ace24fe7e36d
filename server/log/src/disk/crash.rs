//! Simulated crashes in unit tests, between two calls to the real disk: from some call on, all calls of one
//! thread fail. Earlier writes stay, as after the death of a process.

/// Called first by each operation that changes something.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub(super) const fn call() -> std::io::Result<()> {
    Ok(())
}

#[cfg(debug_assertions)]
pub use planned::{after, call, never};

#[cfg(debug_assertions)]
mod planned {
    use std::cell::Cell;
    use std::io;

    thread_local! {
        static CALLS: Cell<u64> = const { Cell::new(0) };
        static LAST: Cell<u64> = const { Cell::new(u64::MAX) };
    }

    /// Lets the next `calls` calls of this thread succeed, and all later ones fail.
    pub fn after(calls: u64) {
        CALLS.set(0);
        LAST.set(calls);
    }

    /// Lets all calls succeed again. Returns their number since [`after`].
    pub fn never() -> u64 {
        LAST.set(u64::MAX);
        CALLS.replace(0)
    }

    /// Called first by each operation that changes something.
    pub fn call() -> io::Result<()> {
        CALLS.set(CALLS.get() + 1);
        if CALLS.get() > LAST.get() {
            return Err(io::Error::other("the process has crashed"));
        }
        Ok(())
    }
}

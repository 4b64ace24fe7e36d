//! Wrong logic of the planted bugs in tables.

use std::cell::Cell;

/// A fake wall clock: it returns a different value on each replica of a simulation, but the same values in every
/// run.
pub(super) fn local_clock_us() -> u64 {
    thread_local! {
        static READINGS: Cell<u64> = const { Cell::new(0) };
    }
    READINGS.set(READINGS.get() + 1);
    READINGS.get()
}

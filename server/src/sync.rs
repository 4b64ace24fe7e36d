//! Locks, atomics and signals for shared state that decides something.
//!
//! The product gets the types of `std` and `tokio`. Unit tests get wrappers of them, with which `check` runs a test
//! in many orders of its threads. All orders are sequentially consistent, so a state must be one lock or one atomic,
//! and must not depend on the memory order between two.

#[cfg(test)]
mod checked;

#[cfg(not(test))]
pub(crate) use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
#[cfg(not(test))]
pub(crate) use std::sync::{Condvar, Mutex, MutexGuard};

#[cfg(test)]
pub(crate) use checked::{
    AtomicBool, AtomicU64, AtomicUsize, Condvar, Mutex, MutexGuard, Notify, Semaphore, check,
};
#[cfg(not(test))]
pub(crate) use tokio::sync::Notify;

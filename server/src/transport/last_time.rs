//! A lower limit for the interval between two actions of one kind, such as warnings.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The last time of an action.
#[derive(Debug, Default)]
pub(super) struct LastTime(Mutex<Option<Instant>>);

impl LastTime {
    /// Returns whether the interval has passed. If so, the next one begins.
    pub(super) fn is_due(&self, interval: Duration) -> bool {
        let last = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.is_none_or(|last| last.elapsed() >= interval);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}

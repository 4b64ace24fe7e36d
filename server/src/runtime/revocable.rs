//! Frees the source of a stream at an event. The stream cannot do that itself: nobody polls it while its client does not read.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::task::AbortHandle;

/// A value that a task of its own can replace.
pub(crate) struct Revocable<T> {
    value: Arc<Mutex<T>>,
    task: AbortHandle,
}

impl<T: Send + 'static> Revocable<T> {
    /// Holds `value` until `replacement` is ready. That wakes nobody, so the owner has to wait for the same event.
    pub(crate) fn new(value: T, replacement: impl Future<Output = T> + Send + 'static) -> Revocable<T> {
        let value = Arc::new(Mutex::new(value));
        let held = Arc::downgrade(&value);
        let task = tokio::spawn(async move {
            let replacement = replacement.await;
            if let Some(value) = held.upgrade() {
                *value.lock().unwrap_or_else(PoisonError::into_inner) = replacement;
            }
        });
        let task = task.abort_handle();
        Revocable { value, task }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.value.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Drop for Revocable<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

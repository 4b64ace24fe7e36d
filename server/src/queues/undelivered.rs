//! Values that were read from disk or from the leader, and have not reached their callers yet.
//!
//! A call counts its answer against the budget of responses when it gets it. Until then the answer waits in queues without a
//! limit, so the threads that read must not outrun those of the callers.

use std::sync::{Arc, PoisonError};

use crate::sync::{Condvar, Mutex, MutexGuard};

/// Size from which further reads wait. Each thread that is reading can add its result.
const MAX_BYTES: usize = 32 << 20;

/// The size of those values.
pub(crate) struct Undelivered {
    /// `None`: the node is stopping, and nothing waits any more.
    bytes: Mutex<Option<usize>>,
    delivered: Condvar,
    /// The same for one task.
    for_task: tokio::sync::Notify,
}

/// A part of [`Undelivered`], until it is dropped.
pub(crate) struct Delivery(Arc<Undelivered>, usize);

impl Undelivered {
    pub(crate) fn new() -> Arc<Undelivered> {
        Arc::new(Undelivered {
            bytes: Mutex::new(Some(0)),
            delivered: Condvar::new(),
            for_task: tokio::sync::Notify::new(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Option<usize>> {
        self.bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(usize) -> Option<usize>) {
        let mut bytes = self.lock();
        *bytes = bytes.and_then(change);
        self.delivered.notify_all();
        self.for_task.notify_one();
    }

    pub(crate) fn wait_for_room(&self) {
        let is_full = |bytes: &mut Option<usize>| *bytes >= Some(MAX_BYTES);
        drop(self.delivered.wait_while(self.lock(), is_full));
    }

    /// Like [`Undelivered::wait_for_room`], for a single task.
    pub(crate) async fn room(&self) {
        while *self.lock() >= Some(MAX_BYTES) {
            self.for_task.notified().await;
        }
    }

    pub(crate) fn add(self: &Arc<Self>, bytes: usize) -> Delivery {
        self.change(|before| Some(before + bytes));
        Delivery(Arc::clone(self), bytes)
    }

    /// Ends all present and later waits.
    pub(crate) fn close(&self) {
        self.change(|_| None);
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.0.change(|before| Some(before - self.1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::AtomicBool;
    use std::sync::atomic::Ordering::SeqCst;

    #[test]
    fn a_read_waits_until_enough_is_delivered_or_the_node_stops() {
        for stops in [false, true] {
            crate::sync::check(move || {
                let (undelivered, may_read) = (Undelivered::new(), Arc::new(AtomicBool::new(false)));
                let (_first, second) = (undelivered.add(MAX_BYTES - 1), undelivered.add(1));
                let (of_reader, allowed) = (Arc::clone(&undelivered), Arc::clone(&may_read));
                let reader = shuttle::thread::spawn(move || {
                    of_reader.wait_for_room();
                    assert!(allowed.load(SeqCst));
                });
                may_read.store(true, SeqCst);
                match stops {
                    true => undelivered.close(),
                    false => drop(second),
                }
                reader.join().expect("no panic");
            });
        }
    }
}

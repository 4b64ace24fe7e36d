//! Queue of events from other threads.

use std::fmt;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use raftkv_log::disk::{DataDirectoryError, RealDisk, SmallFileError};
use raftkv_log::{Log, LogError};
use raftkv_node::jobs::{FetchFailure, Incident};
use raftkv_raft::WriteNumber;
use raftkv_replica::{Input, Warning, WarningKind};
use raftkv_store::{StoreError, StoreNumber};
use tokio::sync::oneshot;

use crate::metrics::Statistics;
use crate::sync::{Mutex, Notify};

/// Message from another thread to the event loop.
pub(crate) enum LoopEvent {
    /// An input of the replica.
    Input(Input),
    /// A lookup, a page or a forwarded answer with large values, which count until the answers of this batch have reached their callers.
    LargeInput(Input, super::Delivery),
    /// Log writes up to this one are durable. Contains the duration of the last write with its sync, if it
    /// was one.
    Persisted {
        last: WriteNumber,
        took: Option<Duration>,
    },
    /// A thread of the store has finished some work, which took this long.
    Took(Work, Duration),
    /// The caller of a pending write has given up.
    Cancelled,
    /// A stop has begun to end the streams of the HTTP port. The node still serves.
    Draining,
    /// A danger to the data, which `status` shows for an hour.
    Warning(Warning),
    /// Request for the statistics, for metrics.
    Statistics(oneshot::Sender<Box<Statistics>>),
    /// Request for a sample of the load.
    Top(super::TopQuestion),
    /// The log of a new node is durable.
    LogMade(Log<RealDisk>),
    /// A read of the log has failed.
    FetchFailed(Box<FetchFailure>),
    /// The log has failed: the node stops at once, without further answers.
    LogFailed(LogError),
    /// A job on the files of this store has failed. Unless a repair begins, the node stops at once, without further
    /// answers.
    StoreFailed(Option<StoreNumber>, StoreError),
    /// A check has found damage that no reader has met yet. The node repairs this store if it can.
    StoreDamaged(StoreNumber, StoreError),
    /// The fetched store has become the current one.
    Switched(StoreNumber),
    /// A quarantine or a record of damage could not be stored: the node stops at once, without further answers.
    QuarantineFailed(SmallFileError),
    /// The path leads to another directory: the node stops at once, without further answers.
    DirectoryLost(DataDirectoryError),
    /// A required thread has panicked: the node stops at once, without further answers.
    Panicked {
        /// Name of the thread.
        part: &'static str,
    },
    /// Request for a graceful shutdown.
    Stop,
}

/// Kinds of work of the store's threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    FlushMemtable,
    /// The part of a flush after its last pause.
    FlushEnd,
    Compaction,
}

/// Event queue for other threads. It has no limit of its own, because each sender has only few messages in
/// it.
#[derive(Clone, Default)]
pub(crate) struct EventQueue {
    loop_events: Arc<Mutex<Vec<LoopEvent>>>,
    wakeup: Arc<Notify>,
    /// The store that the sender works on.
    store: Option<StoreNumber>,
}

impl EventQueue {
    /// The queue for a thread that works on this store.
    pub(crate) fn of_store(&self, store: StoreNumber) -> EventQueue {
        EventQueue {
            store: Some(store),
            ..self.clone()
        }
    }

    /// Reports a failed job.
    pub(crate) fn store_failed(&self, error: StoreError) {
        self.send(LoopEvent::StoreFailed(self.store, error));
    }

    /// Shows a danger to the data in the status and the metrics, for an hour.
    pub(crate) fn warn(&self, kind: WarningKind, text: String) {
        self.send(LoopEvent::Warning(kind.warning(text)));
    }

    /// Passes on the result of a job.
    pub(crate) fn input(&self, input: Input) {
        self.send(LoopEvent::Input(input));
    }

    /// Runs a job, and reports what it has met.
    pub(crate) fn with_incidents<T>(&self, job: impl FnOnce(&mut Vec<Incident>) -> T) -> T {
        let mut incidents = Vec::new();
        let result = job(&mut incidents);
        for incident in incidents {
            self.send(match incident {
                Incident::HistoryGivenUp { warning, .. } => LoopEvent::Warning(warning),
                Incident::Damage(store, error) => LoopEvent::StoreFailed(Some(store), error),
            });
        }
        result
    }

    pub(crate) fn send(&self, loop_event: LoopEvent) {
        self.loop_events
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(loop_event);
        self.wakeup.notify_one();
    }

    pub(crate) fn take_into(&self, loop_events: &mut Vec<LoopEvent>) {
        loop_events.append(&mut self.loop_events.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Waits for the next message in this queue or in [`LocalEvents`](super::LocalEvents).
    pub(crate) async fn wait(&self) {
        self.wakeup.notified().await;
    }

    /// Wakes the loop without a message.
    pub(super) fn wake(&self) {
        self.wakeup.notify_one();
    }
}

impl fmt::Debug for EventQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EventQueue")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_any_order_the_loop_is_woken_for_every_event() {
        crate::sync::check(|| {
            let queue = EventQueue::default();
            for worker in [queue.clone(), queue.clone()] {
                shuttle::thread::spawn(move || worker.send(LoopEvent::Stop));
            }
            let mut taken = Vec::new();
            while taken.len() < 2 {
                shuttle::future::block_on(queue.wait());
                queue.take_into(&mut taken);
            }
        });
    }
}

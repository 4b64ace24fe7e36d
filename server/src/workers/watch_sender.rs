//! Messages to the watch thread.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use raftkv_protocol::{ErrorCode, Failure, Header, Previous, RequestId, Response, Revision, WatchControl};
use raftkv_replica::Patience;
use raftkv_store::MemoryView;
use raftkv_store::base::LsmView;
use raftkv_store::history::EventBlock;
use raftkv_store::watch::{Begin, ConnectionId, Place, Places};
use tokio::sync::mpsc::UnboundedSender;

use super::store_workers::{StoreFiles, Trimmer};
use super::watch_parts::SharedPart;
use crate::load::Watched;
use crate::sync::{Mutex, MutexGuard};

/// Maximum size of the events queued for the watch thread, in bytes. Beyond it events are not queued, and the
/// thread reads them from history. So a slow disk does not exhaust the memory.
const MAX_QUEUED_BYTES: u64 = 16 << 20;

/// Credit of a watch that never has to be renewed, and allows parts of any size.
pub(crate) const UNLIMITED_CREDIT: u32 = u32::MAX;

/// Id of a watch, as assigned by its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WatchKey {
    pub(crate) connection: ConnectionId,
    pub(crate) request: RequestId,
}

/// The queue for the parts of all watches of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Sink(pub(crate) UnboundedSender<Delivery>);

impl Sink {
    /// The receiver may be gone; then the delivery is dropped.
    pub(crate) fn send(&self, delivery: Delivery) {
        let _ = self.0.send(delivery);
    }
}

/// A part of a watch, or the failure that ends it.
#[derive(Clone, Debug)]
pub(crate) struct Received {
    pub(crate) request: RequestId,
    pub(crate) header: Header,
    pub(crate) outcome: Result<Arc<SharedPart>, Box<Failure>>,
}

/// Message to the watches of one connection.
#[derive(Debug)]
pub(crate) enum Delivery {
    Part {
        first: Received,
        /// Further watches that receive the same.
        others: Vec<RequestId>,
        /// Size to report by [`WatchSender::written`].
        charged: u64,
    },
    /// All watches have received their events up to the revision of the header.
    Progress(Header),
}

impl Delivery {
    /// The failure that ends a watch.
    pub(crate) fn failure(request: RequestId, Response { header, outcome }: Response) -> Delivery {
        let failure = outcome.map_or_else(std::convert::identity, |answer| {
            tracing::error!(?answer, "a watch has ended with an answer");
            let message =
                "the node's answer has the wrong type; this is a defect of the server, please report it";
            Failure::new(ErrorCode::OutcomeUnknown, message)
        });
        Delivery::single(Received {
            request,
            header,
            outcome: Err(Box::new(failure)),
        })
    }

    /// A delivery for one watch, with nothing to report.
    pub(crate) fn single(first: Received) -> Delivery {
        Delivery::Part {
            first,
            others: Vec::new(),
            charged: 0,
        }
    }
}

/// A new watch.
pub(crate) struct Beginning {
    pub(crate) key: WatchKey,
    pub(crate) begin: Begin,
    /// See [`Store::trimmed_before`](raftkv_store::Store::trimmed_before).
    pub(crate) trimmed_before: Option<Revision>,
    pub(crate) header: Header,
    /// The state for its snapshot: the memtables' part, and a view of the LSM store.
    pub(crate) snapshot: Option<(MemoryView, LsmView)>,
    pub(crate) sink: Sink,
    pub(crate) watched: Arc<Watched>,
    pub(crate) place: Place,
    pub(crate) patience: Patience,
}

/// Messages to the watch thread.
pub(super) enum Order {
    Begin(Box<Beginning>),
    Applied {
        block: EventBlock,
        term: u64,
    },
    /// Events up to this revision are only in history, because the queue was full.
    Skipped(Revision),
    Control {
        key: WatchKey,
        control: WatchControl,
    },
    /// The watch has lost its place.
    End(WatchKey, Failure),
    /// The connection is closed.
    Closed(ConnectionId),
    /// The connection has sent parts with this accounted size.
    Written {
        connection: ConnectionId,
        bytes: u64,
    },
    /// Requests the progress of all watches of a connection.
    Progress(ConnectionId, Sink),
    /// History before this revision can be removed once the watches have read it.
    Trim(Trimmer, Revision),
    /// The disk lacks space at this revision.
    Hurry(Revision),
    /// The node sends its clients away.
    EndAll(Failure),
    /// The connections are about to end their watches.
    LastProgress,
    /// A snapshot of this revision has replaced the store.
    Replaced(StoreFiles, Revision),
    Stop,
}

/// Counters shared with the watch thread.
#[derive(Debug, Default)]
pub(super) struct Counts {
    /// Number of active watches.
    pub(super) watching: AtomicUsize,
    /// Number of those that receive previous records.
    pub(super) with_previous: AtomicUsize,
    /// Number of the events that wait for clients.
    pub(super) pending_events: Arc<crate::sync::AtomicU64>,
    backlog: Mutex<Backlog>,
    /// The node thread takes places, and the watch thread gives them back.
    places: Mutex<Places<WatchKey>>,
}

/// The events that the watch thread has not received yet. Events are queued under its lock.
#[derive(Debug, Default)]
struct Backlog {
    queued_bytes: u64,
    /// The last revision that was recorded, but not queued.
    skipped: Option<Revision>,
}

impl Counts {
    pub(super) fn places(&self) -> MutexGuard<'_, Places<WatchKey>> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Receiver of the messages, on the watch thread.
pub(super) struct Orders {
    queue: Receiver<Order>,
    counts: Arc<Counts>,
}

impl Orders {
    /// Returns the next message without waiting. [`Order::Skipped`] follows all messages from before its events.
    pub(super) fn try_next(&self) -> Option<Order> {
        let order = self.queue.try_recv().ok().or_else(|| {
            let mut backlog = self.counts.backlog();
            let queued = self.queue.try_recv().ok();
            queued.or_else(|| backlog.skipped.take().map(Order::Skipped))
        });
        order.inspect(|order| self.note_taken(order))
    }

    /// Waits for the next message.
    pub(super) fn next_within(&self, limit: Duration) -> Result<Order, RecvTimeoutError> {
        let wait = || {
            self.queue
                .recv_timeout(limit)
                .inspect(|order| self.note_taken(order))
        };
        self.try_next().map_or_else(wait, Ok)
    }

    fn note_taken(&self, order: &Order) {
        if let Order::Applied { block, .. } = order {
            self.counts.backlog().queued_bytes -= block.memory_bytes();
        }
    }
}

/// Sender of messages to the watch thread.
#[derive(Clone, Debug)]
pub(crate) struct WatchSender {
    orders: Sender<Order>,
    counts: Arc<Counts>,
}

impl WatchSender {
    /// Creates both ends of the queue.
    pub(super) fn new(counts: Arc<Counts>) -> (WatchSender, Orders) {
        let (orders, queue) = mpsc::channel();
        let sender = WatchSender {
            orders,
            counts: counts.clone(),
        };
        (sender, Orders { queue, counts })
    }

    fn order(&self, order: Order) {
        // If the thread has ended, it has reported the reason.
        let _ = self.orders.send(order);
    }

    /// Number of active watches.
    pub(crate) fn watching(&self) -> usize {
        self.counts.watching.load(Ordering::Acquire)
    }

    pub(crate) fn pending_events(&self) -> u64 {
        self.counts.pending_events.load(Ordering::Relaxed)
    }

    pub(crate) fn places(&self) -> MutexGuard<'_, Places<WatchKey>> {
        self.counts.places()
    }

    /// Does an active watch receive previous records?
    pub(crate) fn needs_previous(&self) -> bool {
        self.counts.with_previous.load(Ordering::Relaxed) > 0
    }

    /// Queues recorded events, which are already in history. Costs next to nothing without watches.
    pub(crate) fn recorded(&self, block: EventBlock, term: u64) {
        let mut backlog = self.counts.backlog();
        if backlog.queued_bytes <= MAX_QUEUED_BYTES {
            backlog.queued_bytes += block.memory_bytes();
            self.order(Order::Applied { block, term });
        } else {
            // The thread takes a queued block before it can sleep, and then finds this.
            backlog.skipped = Some(block.revisions().1);
        }
    }

    pub(crate) fn begin(&self, beginning: Beginning) {
        self.counts.watching.fetch_add(1, Ordering::AcqRel);
        if beginning.begin.request.previous == Previous::Wanted {
            self.counts.with_previous.fetch_add(1, Ordering::Relaxed);
        }
        self.order(Order::Begin(Box::new(beginning)));
    }

    pub(crate) fn control(&self, key: WatchKey, control: WatchControl) {
        self.order(Order::Control { key, control });
    }

    pub(crate) fn end(&self, key: WatchKey, failure: Failure) {
        self.order(Order::End(key, failure));
    }

    pub(crate) fn closed(&self, connection: ConnectionId) {
        self.order(Order::Closed(connection));
    }

    pub(crate) fn written(&self, connection: ConnectionId, bytes: u64) {
        self.order(Order::Written { connection, bytes });
    }

    pub(crate) fn request_progress(&self, connection: ConnectionId, receiver: Sink) {
        self.order(Order::Progress(connection, receiver));
    }

    /// Trims history, after a short delay if running watches still need it.
    pub(crate) fn trim(&self, trimmer: Trimmer, oldest_kept: Revision) {
        match self.watching() {
            0 => trimmer.trim(oldest_kept),
            _ => self.order(Order::Trim(trimmer, oldest_kept)),
        }
    }

    pub(crate) fn hurry(&self, revision: Revision) {
        self.order(Order::Hurry(revision));
    }

    pub(crate) fn end_all(&self, failure: Failure) {
        self.order(Order::EndAll(failure));
    }

    /// See [`Hub::report_progress`](raftkv_store::watch::Hub::report_progress).
    pub(crate) fn report_last_progress(&self) {
        self.order(Order::LastProgress);
    }

    /// Ends the thread.
    pub(crate) fn stop(&self) {
        self.order(Order::Stop);
    }

    pub(crate) fn replaced(&self, files: StoreFiles, revision: Revision) {
        self.order(Order::Replaced(files, revision));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_store::history::EventBuffer;
    use raftkv_store::{MemtableNumber, SlotRef};

    fn block(revision: u64) -> EventBlock {
        let mut events = EventBuffer::default();
        events.push(b"key", SlotRef::Deleted(Revision(revision)));
        events.take(MemtableNumber(1), 0).expect("an event")
    }

    #[test]
    fn in_any_order_the_thread_learns_of_each_revision_in_order_before_it_sleeps() {
        crate::sync::check(|| {
            let (sender, orders) = WatchSender::new(Arc::default());
            // The queue has room for one block.
            orders.counts.backlog().queued_bytes = MAX_QUEUED_BYTES;
            let node = shuttle::thread::spawn(move || {
                (1..=3).for_each(|revision| sender.recorded(block(revision), 1))
            });
            let mut head = Revision(0);
            let mut take_until_sleep = |first: Option<Order>| {
                for order in first.into_iter().chain(std::iter::from_fn(|| orders.try_next())) {
                    match order {
                        Order::Applied { block, .. } => {
                            assert!(block.revisions().0 > head, "a queued block was overtaken");
                            head = block.revisions().1;
                        }
                        Order::Skipped(last) => head = head.max(last),
                        _ => unreachable!("only events are sent"),
                    }
                }
            };
            take_until_sleep(None);
            node.join().expect("no panic");
            // Only a message in the queue ends the sleep.
            if let Ok(first) = orders.queue.try_recv() {
                orders.note_taken(&first);
                take_until_sleep(Some(first));
            }
            assert_eq!(head, Revision(3));
            assert_eq!(orders.counts.backlog().queued_bytes, MAX_QUEUED_BYTES);
        });
    }
}

//! The watches of one client on another thread. Their parts arrive in one queue, in the order in which the watch
//! thread has made them, and share one limit of memory.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use raftkv_protocol::{Failure, RequestId, WatchControl, WatchRequest};
use tokio::sync::{mpsc, oneshot};

use super::NodeHandle;
use crate::watch::ConnectionId;
use crate::workers::{Delivery, Received, Sink, WatchKey, WatchSender};

/// Size of the received parts from which it is reported to the watch thread, once the queue is empty. Lagging
/// watches continue only if this is at most half of the smallest limit of a queue.
const REPORT_BYTES: u64 = 16 << 10;

/// Like [`REPORT_BYTES`] while further parts are waiting.
const BUSY_REPORT_BYTES: u64 = 128 << 10;

/// The receiving end of a queue. Dropping it ends the watches.
#[derive(Debug)]
struct Queue {
    connection: ConnectionId,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    /// Access to the watch thread, which the first watch that begins provides.
    watch_sender: Option<WatchSender>,
    promised: Vec<oneshot::Receiver<WatchSender>>,
    unreported_bytes: u64,
}

impl Queue {
    fn new(connection: ConnectionId) -> (mpsc::UnboundedSender<Delivery>, Queue) {
        let (sink, deliveries) = mpsc::unbounded_channel();
        let queue = Queue {
            connection,
            deliveries,
            watch_sender: None,
            promised: Vec::new(),
            unreported_bytes: 0,
        };
        (sink, queue)
    }

    fn begin(
        &mut self,
        node: &NodeHandle,
        (id, request): (RequestId, WatchRequest),
        timeout: Duration,
        sink: Sink,
    ) -> Result<(), Failure> {
        let promise = node.begin_watch(request, timeout, self.key(id), sink)?;
        if self.watch_sender().is_none() {
            self.promised.push(promise);
        }
        Ok(())
    }

    fn control(&mut self, request: RequestId, control: WatchControl) {
        let key = self.key(request);
        if let Some(sender) = self.watch_sender() {
            sender.control(key, control);
        }
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Delivery>> {
        let delivery = ready!(self.deliveries.poll_recv(context));
        if let Some(Delivery::Part { charged, .. }) = &delivery {
            self.unreported_bytes += charged;
        }
        if self.unreported_bytes >= BUSY_REPORT_BYTES
            || (self.unreported_bytes >= REPORT_BYTES && self.deliveries.is_empty())
        {
            let (connection, bytes) = (self.connection, std::mem::take(&mut self.unreported_bytes));
            if let Some(sender) = self.watch_sender() {
                sender.written(connection, bytes);
            }
        }
        Poll::Ready(delivery)
    }

    fn key(&self, request: RequestId) -> WatchKey {
        WatchKey {
            connection: self.connection,
            request,
        }
    }

    fn watch_sender(&mut self) -> Option<&WatchSender> {
        self.promised.retain_mut(|promise| match promise.try_recv() {
            Ok(sender) => {
                self.watch_sender = Some(sender);
                false
            }
            Err(error) => error == oneshot::error::TryRecvError::Empty,
        });
        self.watch_sender.as_ref()
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        // A watch that begins later ends with its first part, which finds no receiver.
        self.deliveries.close();
        let connection = self.connection;
        if let Some(sender) = self.watch_sender() {
            sender.closed(connection);
        }
    }
}

/// A single watch, which needs credit. Dropping it ends the watch.
#[derive(Debug)]
pub(crate) struct WatchCall(Queue);

impl WatchCall {
    const REQUEST: RequestId = RequestId(0);

    pub(super) fn begin(
        node: &NodeHandle,
        connection: ConnectionId,
        request: WatchRequest,
        timeout: Duration,
    ) -> Result<WatchCall, Failure> {
        let (sink, mut queue) = Queue::new(connection);
        queue.begin(node, (WatchCall::REQUEST, request), timeout, Sink::Channel(sink))?;
        Ok(WatchCall(queue))
    }

    /// Waits for the next part; `None`: the node has stopped. Cancelling this future loses no part.
    pub(crate) async fn next(&mut self) -> Option<Received> {
        poll_fn(|context| self.poll_next(context)).await
    }

    /// Like [`WatchCall::next`], for callers that poll.
    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Received>> {
        Poll::Ready(ready!(self.0.poll_next(context)).map(|delivery| match delivery {
            Delivery::Part { first, .. } => first,
            Delivery::Progress(_) => unreachable!("only sets request their progress"),
        }))
    }

    /// Allows `bytes` more bytes of keys and values.
    pub(crate) fn give_credit(&mut self, bytes: u32) {
        self.0.control(WatchCall::REQUEST, WatchControl::Credit { bytes });
    }
}

/// A set of watches. Dropping it ends them.
#[derive(Debug)]
pub(crate) struct WatchSet {
    node: NodeHandle,
    last_request: RequestId,
    sink: mpsc::UnboundedSender<Delivery>,
    queue: Queue,
    /// The last part, and the watches that have yet to receive it.
    repeated: Option<(Received, std::vec::IntoIter<RequestId>)>,
}

impl WatchSet {
    pub(super) fn new(node: NodeHandle, connection: ConnectionId) -> WatchSet {
        let (sink, queue) = Queue::new(connection);
        WatchSet {
            node,
            last_request: RequestId(0),
            sink,
            queue,
            repeated: None,
        }
    }

    /// Returns the id for another watch. It is higher than all earlier ones.
    pub(crate) fn name(&mut self) -> RequestId {
        self.last_request.0 += 1;
        self.last_request
    }

    /// Begins a watch.
    ///
    /// # Errors
    /// As for [`NodeHandle::call`].
    pub(crate) fn add(
        &mut self,
        id: RequestId,
        request: WatchRequest,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let sink = Sink::Set(self.sink.clone());
        self.queue.begin(&self.node, (id, request), timeout, sink)
    }

    /// Ends a watch. Parts that are queued still arrive.
    pub(crate) fn cancel(&mut self, request: RequestId) {
        self.queue.control(request, WatchControl::Cancel);
    }

    /// Asks for a [`Delivery::Progress`]. None is sent if one of the watches lags.
    pub(crate) fn request_progress(&mut self) {
        let (connection, sink) = (self.queue.connection, self.sink.clone());
        if let Some(sender) = self.queue.watch_sender() {
            sender.request_progress(connection, sink);
        }
    }

    /// Waits for the next delivery, which is for at most one watch. Cancelling this future loses none.
    pub(crate) async fn next(&mut self) -> Delivery {
        if let Some((received, others)) = &mut self.repeated
            && let Some(request) = others.next()
        {
            let first = Received {
                request,
                ..received.clone()
            };
            self.repeated.take_if(|(_, others)| others.len() == 0);
            return Delivery::single(first);
        }
        let delivery = poll_fn(|context| self.queue.poll_next(context)).await;
        match delivery.expect("the set holds a sender") {
            Delivery::Part { first, others, .. } => {
                self.repeated = (!others.is_empty()).then(|| (first.clone(), others.into_iter()));
                Delivery::single(first)
            }
            progress @ Delivery::Progress(_) => progress,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::HubSettings;

    #[test]
    fn unreported_parts_never_keep_a_lagging_watch_waiting() {
        assert!(REPORT_BYTES <= HubSettings::default().small_queue_bytes / 2);
    }
}

//! The watches of one connection. Their parts arrive in one queue, in the order in which the watch
//! thread has made them, and share one limit of memory.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use raftkv_protocol::{Failure, Request, RequestId, WatchControl, WatchRequest};
use raftkv_store::watch::ConnectionId;
use tokio::sync::{mpsc, oneshot};

use super::NodeHandle;
use crate::access::Admitted;
use crate::workers::{Delivery, Received, Sink, UNLIMITED_CREDIT, WatchKey, WatchSender};

/// Size of the received parts from which it is reported to the watch thread, once the queue is empty. Lagging
/// watches continue only if this is at most half of the smallest limit of a queue.
const REPORT_BYTES: u64 = 16 << 10;

/// Like [`REPORT_BYTES`] while further parts are waiting.
const BUSY_REPORT_BYTES: u64 = 128 << 10;

/// A set of watches. Dropping it ends them.
#[derive(Debug)]
pub(crate) struct WatchSet {
    node: NodeHandle,
    connection: ConnectionId,
    last_request: RequestId,
    /// Sender for further watches; `None`: none are added, so the queue closes when the node stops.
    sink: Option<Sink>,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    /// The last part, and the watches that have yet to receive it.
    repeated: Option<(Received, std::vec::IntoIter<RequestId>)>,
    /// Access to the watch thread, which the first watch that begins provides.
    watch_sender: Option<WatchSender>,
    promised: Vec<oneshot::Receiver<WatchSender>>,
    unreported_bytes: u64,
}

impl WatchSet {
    pub(super) fn new(node: NodeHandle, connection: ConnectionId) -> WatchSet {
        let (sink, deliveries) = mpsc::unbounded_channel();
        WatchSet {
            node,
            connection,
            last_request: RequestId(0),
            sink: Some(Sink(sink)),
            deliveries,
            repeated: None,
            watch_sender: None,
            promised: Vec::new(),
            unreported_bytes: 0,
        }
    }

    /// Begins the only watch of this set, with the credit of its request.
    pub(super) fn with_only(mut self, request: WatchRequest, timeout: Duration) -> Result<WatchSet, Failure> {
        let id = self.name();
        self.begin(id, Request::Watch(request).into(), timeout)?;
        self.close();
        Ok(self)
    }

    /// Takes no further watches. The queue then ends with the last one.
    pub(crate) fn close(&mut self) {
        self.sink = None;
    }

    /// Returns the id for another watch. It is higher than all earlier ones.
    pub(crate) fn name(&mut self) -> RequestId {
        self.last_request.0 += 1;
        self.last_request
    }

    /// Begins a watch that needs no credit.
    ///
    /// # Errors
    /// As for [`NodeHandle::call`].
    pub(crate) fn add(
        &mut self,
        id: RequestId,
        mut request: WatchRequest,
        timeout: Duration,
    ) -> Result<(), Failure> {
        request.credit_bytes = UNLIMITED_CREDIT;
        self.begin(id, Request::Watch(request).into(), timeout)
    }

    /// Allows the newest watch `bytes` more bytes of keys and values.
    pub(crate) fn give_credit(&mut self, bytes: u32) {
        self.control(self.last_request, WatchControl::Credit { bytes });
    }

    /// Ends a watch. Parts that are queued still arrive.
    pub(crate) fn cancel(&mut self, request: RequestId) {
        self.control(request, WatchControl::Cancel);
    }

    /// Asks for a [`Delivery::Progress`]. None is sent if one of the watches lags.
    pub(crate) fn request_progress(&mut self) {
        let (connection, sink) = (self.connection, self.sink());
        if let Some(sender) = self.watch_sender() {
            sender.request_progress(connection, sink);
        }
    }

    /// Waits for the next delivery, which is for at most one watch. Cancelling this future loses none.
    pub(crate) async fn next(&mut self) -> Delivery {
        let delivery = poll_fn(|context| self.poll_next(context)).await;
        delivery.expect("the set holds a sender")
    }

    /// Waits for the next part of the only watch; `None`: the node has stopped. Cancelling this future loses no
    /// part.
    pub(crate) async fn next_part(&mut self) -> Option<Received> {
        poll_fn(|context| self.poll_part(context)).await
    }

    /// Like [`WatchSet::next_part`], for callers that poll.
    pub(crate) fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<Option<Received>> {
        Poll::Ready(ready!(self.poll_next(context)).map(|delivery| match delivery {
            Delivery::Part { first, .. } => first,
            Delivery::Progress(_) => unreachable!("no progress was requested"),
        }))
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Delivery>> {
        if let Some((received, others)) = &mut self.repeated
            && let Some(request) = others.next()
        {
            let first = Received {
                request,
                ..received.clone()
            };
            self.repeated.take_if(|(_, others)| others.len() == 0);
            return Poll::Ready(Some(Delivery::single(first)));
        }
        // A part counts until its receiver asks for the next one, because a stalled socket holds it.
        self.report_received();
        Poll::Ready(match ready!(self.deliveries.poll_recv(context)) {
            Some(Delivery::Part {
                first,
                others,
                charged,
            }) => {
                self.unreported_bytes += charged;
                self.repeated = (!others.is_empty()).then(|| (first.clone(), others.into_iter()));
                Some(Delivery::single(first))
            }
            other => other,
        })
    }

    fn report_received(&mut self) {
        if self.unreported_bytes >= BUSY_REPORT_BYTES
            || (self.unreported_bytes >= REPORT_BYTES && self.deliveries.is_empty())
        {
            let (connection, bytes) = (self.connection, std::mem::take(&mut self.unreported_bytes));
            if let Some(sender) = self.watch_sender() {
                sender.written(connection, bytes);
            }
        }
    }

    /// Begins a watch with the credit of its request.
    ///
    /// # Errors
    /// As for [`NodeHandle::call`].
    pub(crate) fn begin(
        &mut self,
        id: RequestId,
        request: Admitted,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let sink = self.sink();
        let promise = self.node.begin_watch(request, timeout, self.key(id), sink)?;
        if self.watch_sender().is_none() {
            self.promised.push(promise);
        }
        Ok(())
    }

    /// Passes on a message about a watch. It has no effect before the first part of that watch has arrived.
    pub(crate) fn control(&mut self, request: RequestId, control: WatchControl) {
        let key = self.key(request);
        if let Some(sender) = self.watch_sender() {
            sender.control(key, control);
        }
    }

    fn sink(&self) -> Sink {
        self.sink.clone().expect("the set is open for further watches")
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

impl Drop for WatchSet {
    fn drop(&mut self) {
        // A watch that begins later ends with its first part, which finds no receiver.
        self.deliveries.close();
        let connection = self.connection;
        if let Some(sender) = self.watch_sender() {
            sender.closed(connection);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_store::watch::HubSettings;

    #[test]
    fn unreported_parts_never_keep_a_lagging_watch_waiting() {
        assert!(REPORT_BYTES <= HubSettings::default().small_queue_bytes / 2);
    }
}

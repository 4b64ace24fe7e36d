//! Many watches of one client on another thread. Their parts arrive in one queue, in the order in which the
//! watch thread has made them, and share one limit of memory.

use std::time::Duration;

use raftkv_protocol::{Failure, RequestId, WatchControl, WatchRequest};
use tokio::sync::{mpsc, oneshot};

use super::NodeHandle;
use crate::watch::ConnectionId;
use crate::workers::{Delivery, Sink, WatchKey, WatchSender};

/// Size of the received parts from which it is reported to the watch thread. It must be well below the limit
/// of a connection's queue.
const REPORT_BYTES: u64 = 64 << 10;

/// A set of watches. Dropping it ends them.
#[derive(Debug)]
pub(crate) struct WatchSet {
    node: NodeHandle,
    connection: ConnectionId,
    last_request: RequestId,
    sink: mpsc::UnboundedSender<Delivery>,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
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
            sink,
            deliveries,
            watch_sender: None,
            promised: Vec::new(),
            unreported_bytes: 0,
        }
    }

    /// Begins a watch.
    ///
    /// # Errors
    /// As for [`NodeHandle::call`].
    pub(crate) fn add(&mut self, request: WatchRequest, timeout: Duration) -> Result<RequestId, Failure> {
        self.last_request.0 += 1;
        let (key, sink) = (self.key(self.last_request), Sink::Set(self.sink.clone()));
        let promise = self.node.begin_watch(request, timeout, key, sink)?;
        if self.watch_sender().is_none() {
            self.promised.push(promise);
        }
        Ok(key.request)
    }

    /// Ends a watch. Parts that are queued still arrive.
    pub(crate) fn cancel(&mut self, request: RequestId) {
        let key = self.key(request);
        if let Some(sender) = self.watch_sender() {
            sender.control(key, WatchControl::Cancel);
        }
    }

    /// Asks for a [`Delivery::Progress`]. None is sent if one of the watches lags.
    pub(crate) fn request_progress(&mut self) {
        let (connection, sink) = (self.connection, self.sink.clone());
        if let Some(sender) = self.watch_sender() {
            sender.request_progress(connection, sink);
        }
    }

    /// Waits for the next delivery. Cancelling this future loses none.
    pub(crate) async fn next(&mut self) -> Delivery {
        let delivery = self.deliveries.recv().await.expect("the set holds a sender");
        if let Delivery::Part { charged, .. } = delivery {
            self.unreported_bytes += charged;
        }
        if self.unreported_bytes >= REPORT_BYTES {
            let (connection, bytes) = (self.connection, std::mem::take(&mut self.unreported_bytes));
            if let Some(sender) = self.watch_sender() {
                sender.written(connection, bytes);
            }
        }
        delivery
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

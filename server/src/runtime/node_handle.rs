//! Access to the node from other threads: a bounded queue of requests, each with a channel for its answer.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{
    Command, ErrorCode, Failure, Grouping, Guard, Header, Request, Response, ScrubCommand, Top, WatchRequest,
    decode_command,
};
use raftkv_replica::{Hop, Patience};
use raftkv_store::client::{Client, ClientKey};
use raftkv_store::watch::ConnectionId;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::RecvError;

use super::node_state::NodeState;
use super::pending::Origin;
use super::reply_batch::Recipient;
use super::request_queue::{Calls, PutError, RequestQueue, request_queue};
use super::watch_set::WatchSet;
use crate::access::{Admitted, LeaseCheck, Meter, NodeAccess};
use crate::metrics::Statistics;
use crate::queues::{EventQueue, LoopEvent};
use crate::workers::{Delivery, Sink, WatchKey, WatchSender};

/// A request from another thread.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) request: Request,
    pub(super) check: Option<Box<LeaseCheck>>,
    pub(super) guard: Option<Guard>,
    pub(super) further_keys: Option<Box<[Bytes]>>,
    pub(super) client: Client,
    pub(super) hop: Hop,
    pub(super) patience: Patience,
    /// Time limit for the answer.
    pub(crate) timeout: Duration,
    pub(crate) answer: Origin,
}

impl Call {
    pub(super) fn new(request: impl Into<Admitted>, timeout: Duration, answer: Origin) -> Call {
        let Admitted {
            request,
            check,
            guard,
            further_keys,
        } = request.into();
        Call {
            request,
            check,
            guard,
            further_keys,
            client: Client::default(),
            hop: Hop::First,
            patience: Patience::Election,
            timeout,
            answer,
        }
    }
}

/// Receiver of a watch on another thread.
#[derive(Debug)]
pub(crate) struct Watcher {
    pub(super) key: WatchKey,
    pub(super) owner: ClientKey,
    pub(super) sink: Sink,
    pub(super) patience: Patience,
    /// Returns the [`WatchSender`] through which the receiver gives more credit.
    pub(super) watch_sender: oneshot::Sender<WatchSender>,
}

impl Watcher {
    /// Sends the only answer of a watch that does not begin. The receiver may be gone.
    pub(super) fn answer(self, response: Response) {
        self.sink.send(Delivery::failure(self.key.request, response));
    }
}

/// Sends requests to the node thread.
#[derive(Clone, Debug)]
pub(crate) struct NodeHandle {
    calls: RequestQueue,
    /// Event queue of the node, for messages that are not requests.
    event_queue: EventQueue,
    /// Number of the sets of watches so far.
    watches: Arc<AtomicU64>,
    state: Arc<NodeState>,
    /// The sender of all requests of this handle.
    client: Client,
    /// Counts all requests of this handle as one call.
    meter: Option<Arc<Meter>>,
    patience: Patience,
}

impl NodeHandle {
    /// Creates the handle, and the receiving side for the node thread.
    pub(crate) fn new(event_queue: EventQueue) -> (NodeHandle, Calls) {
        let (calls, taken) = request_queue();
        let node_handle = NodeHandle {
            calls,
            event_queue,
            watches: Arc::default(),
            state: taken.state.clone(),
            client: Client::default(),
            meter: None,
            patience: Patience::Election,
        };
        (node_handle, taken)
    }

    /// A handle for the requests of this client.
    pub(crate) fn for_client(&self, client: Client) -> NodeHandle {
        NodeHandle {
            client,
            ..self.clone()
        }
    }

    /// Makes this the handle of one call, which the rate limits count.
    pub(crate) fn metered(self, meter: Option<Arc<Meter>>) -> NodeHandle {
        NodeHandle { meter, ..self }
    }

    /// Sets how long the requests and watches of this handle wait for a leader.
    pub(crate) fn with_patience(self, patience: Patience) -> NodeHandle {
        NodeHandle { patience, ..self }
    }

    pub(crate) fn patience(&self) -> Patience {
        self.patience
    }

    /// Returns whether the same rate limits count two requests.
    pub(crate) fn counts_alike(&self, one: &Request, other: &Request) -> bool {
        let meter = self.meter.as_ref();
        meter.is_none_or(|meter| meter.limits_of(one) == meter.limits_of(other))
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    fn put(&self, call: Call) -> Result<u64, PutError> {
        let (client, patience) = (self.client.clone(), self.patience);
        self.calls.put(Call {
            client,
            patience,
            ..call
        })
    }

    /// Wakes the node thread when requests are queued; without it none is processed. Runs as a task of the
    /// callers' thread, as long as that exists.
    pub(crate) async fn wake_the_node(self) {
        self.calls.wake_the_node().await;
    }

    /// Sends a request at once, and returns the future of the answer. The node itself enforces the timeout.
    /// Dropping the future cancels a write that was not proposed yet.
    ///
    /// The future of an `async fn` would keep room for the request at each level of the callers.
    ///
    /// # Errors
    /// `Overloaded` when the queue is full, `NotServing` when the node stops before it has taken the request,
    /// `OutcomeUnknown` when it stops afterwards.
    pub(crate) fn call(
        &self,
        request: impl Into<Admitted>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Response, Failure>> {
        let (answer, answered) = oneshot::channel();
        let request = request.into();
        let effect = Effect::of(request.last_request());
        let timeout = timeout.saturating_sub(self.lost_time(request.last_request()));
        let put = |request| {
            self.put(Call::new(
                request,
                timeout,
                Origin::Call(Recipient::Caller(answer)),
            ))
            .map_err(refusal)
        };
        let put = match &self.meter {
            None => put(request),
            Some(meter) => meter.admit(request).and_then(put),
        };
        // A refusal is boxed, because each call contains this future.
        let put = put.map_err(Box::new);
        let is_write = put.is_ok() && matches!(effect, Some(Effect::Keys));
        let expected = Expected {
            answered,
            cancels_at: is_write.then_some(&self.event_queue),
        };
        async move {
            let number = put.map_err(|failure| *failure)?;
            expected.await.map_err(|_| match effect {
                Some(effect) if self.calls.was_taken(number) => effect.lost(),
                _ => stopping(),
            })
        }
    }

    /// The part of its time-out that a request has lost by a pause of this node (R172). That concerns a write with the
    /// idempotency key of a client: the key may have expired meanwhile, and the client can safely repeat the write.
    fn lost_time(&self, request: &Request) -> Duration {
        let Request::Write(command) = request else {
            return Duration::ZERO;
        };
        let pause = self.state.unread_for();
        let has_key = || matches!(decode_command(command.encoded()), Ok(Command::Once { .. }));
        match !pause.is_zero() && !command.has_key_of_node() && has_key() {
            true => pause,
            false => Duration::ZERO,
        }
    }

    /// Sends a request of a connection that has many under way, and has counted it for the rate limits itself.
    ///
    /// # Errors
    /// `Overloaded` when the queue is full, `NotServing` when the node has stopped.
    pub(crate) fn submit(
        &self,
        (client, hop): (Client, Hop),
        request: Admitted,
        timeout: Duration,
        recipient: Recipient,
    ) -> Result<(), Failure> {
        let call = Call::new(request, timeout, Origin::Call(recipient));
        self.calls
            .put(Call { client, hop, ..call })
            .map(drop)
            .map_err(refusal)
    }

    /// Cancels the writes from [`NodeHandle::submit`] whose queues of answers are closed, unless they were proposed.
    pub(crate) fn cancel_abandoned(&self) {
        self.event_queue.send(LoopEvent::Cancelled);
    }

    /// Requests the status for a probe. Unlike that of a client, it does not wait for the replay of the log.
    pub(crate) fn probe(&self) -> impl Future<Output = Result<Response, Failure>> {
        self.call(Request::Status, Duration::ZERO)
    }

    /// Requests the node's statistics for metrics.
    ///
    /// # Errors
    /// `NotServing` when the node is stopping, `Overloaded` when it does not answer in time.
    pub(crate) async fn statistics(&self, timeout: Duration) -> Result<Box<Statistics>, Failure> {
        if !self.is_open() {
            return Err(stopping());
        }
        let (answer, answered) = oneshot::channel();
        self.event_queue.send(LoopEvent::Statistics(answer));
        let received = tokio::time::timeout(timeout, answered).await;
        let received = received.map_err(|_| {
            let message = format!(
                "timed out after {timeout:?} while collecting metrics; the node may hang or be overloaded"
            );
            Failure::new(ErrorCode::Overloaded, message)
        })?;
        received.map_err(|_| stopping())
    }

    /// Takes a sample of the load of the cluster, for an administrator with this guard. Without one it is that of this
    /// node, for another node.
    ///
    /// # Errors
    /// As for [`NodeHandle::statistics`].
    pub(crate) async fn top(
        &self,
        by: Grouping,
        guard: impl Into<Option<Guard>>,
        timeout: Duration,
    ) -> Result<(Header, Top), Failure> {
        if !self.is_open() {
            return Err(stopping());
        }
        let top = tokio::time::timeout(timeout, self.event_queue.top(by, guard.into())).await;
        top.map_err(|_| {
            let message = format!("timed out after {timeout:?} while counting calls; use another node");
            Failure::new(ErrorCode::Overloaded, message)
        })?
    }

    /// Begins a watch that needs credit, in a set of its own. Its first answer is a part of it or an error.
    /// Dropping the result ends the watch.
    ///
    /// # Errors
    /// As for [`NodeHandle::call`].
    pub(crate) fn watch(&self, request: WatchRequest, timeout: Duration) -> Result<WatchSet, Failure> {
        self.watch_set().with_only(request, timeout)
    }

    /// Creates an empty set of watches.
    pub(crate) fn watch_set(&self) -> WatchSet {
        let connection = ConnectionId(self.watches.fetch_add(1, Ordering::Relaxed));
        WatchSet::new(self.clone(), connection)
    }

    /// Requests a watch. The result provides access to the watch thread once the watch has begun.
    pub(super) fn begin_watch(
        &self,
        request: Admitted,
        timeout: Duration,
        key: WatchKey,
        sink: Sink,
    ) -> Result<oneshot::Receiver<WatchSender>, Failure> {
        let (watch_sender, received) = oneshot::channel();
        let watcher = Watcher {
            key,
            owner: self.client.share(),
            patience: self.patience,
            sink,
            watch_sender,
        };
        let call = Call::new(request, timeout, Origin::Watch(watcher));
        if let Some(meter) = &self.meter {
            meter.count(&call.request)?;
        }
        self.put(call).map_err(refusal)?;
        Ok(received)
    }

    /// Access for requests about users, with this time limit for each step.
    pub(crate) fn with_timeout(&self, timeout: Duration) -> TimedHandle<'_> {
        TimedHandle(self, timeout)
    }

    /// The state that the node has published last.
    pub(crate) fn state(&self) -> &NodeState {
        &self.state
    }

    /// Does the node still accept requests?
    pub(crate) fn is_open(&self) -> bool {
        self.calls.is_open()
    }
}

/// The answer that a caller waits for.
struct Expected<'a> {
    answered: oneshot::Receiver<Response>,
    /// The queue that has to learn it if the caller gives up; `None`: the request is no pending write.
    cancels_at: Option<&'a EventQueue>,
}

impl Future for Expected<'_> {
    type Output = Result<Response, RecvError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = ready!(Pin::new(&mut self.answered).poll(context));
        self.cancels_at = None;
        Poll::Ready(answer)
    }
}

impl Drop for Expected<'_> {
    fn drop(&mut self) {
        if let Some(event_queue) = self.cancels_at {
            // The event loop finds the write by its closed channel.
            self.answered.close();
            event_queue.send(LoopEvent::Cancelled);
        }
    }
}

/// A [`NodeHandle`] with a time limit.
pub(crate) struct TimedHandle<'a>(&'a NodeHandle, Duration);

impl NodeAccess for TimedHandle<'_> {
    async fn call(&self, request: Admitted) -> Result<Response, Failure> {
        self.0.call(request, self.1).await
    }
}

fn refusal(error: PutError) -> Failure {
    match error {
        PutError::Full => Failure::new(
            ErrorCode::Overloaded,
            "too many requests are waiting at this node; the request was not processed, try again later",
        ),
        PutError::Closed => stopping(),
    }
}

pub(crate) fn stopping() -> Failure {
    Failure::new(
        ErrorCode::NotServing,
        "this node is stopping; the request was not processed, send it to another node",
    )
}

/// What a request changes.
#[derive(Clone, Copy, Debug)]
enum Effect {
    Keys,
    Members,
    /// The cluster version, or the state of the scrub.
    Status,
}

impl Effect {
    fn of(request: &Request) -> Option<Effect> {
        match request {
            Request::Write(command) if !command.only_reads() => Some(Effect::Keys),
            Request::MemberTable(member_table) if member_table.is_change() => Some(Effect::Members),
            Request::Member(_) => Some(Effect::Members),
            Request::RaiseClusterVersion | Request::Scrub(ScrubCommand::Start) => Some(Effect::Status),
            _ => None,
        }
    }

    /// The failure of a request that the node has taken, and has not answered before its end.
    fn lost(self) -> Failure {
        let (what, advice) = match self {
            Effect::Keys => (
                "write",
                "if it has an idempotency key, repeat it with the same key; otherwise read the key",
            ),
            Effect::Members => ("change", "list the members"),
            Effect::Status => ("request", "check the status"),
        };
        let message = format!(
            "this node stopped before the {what} was confirmed, so it may have been applied: {advice} to find out"
        );
        Failure::new(ErrorCode::OutcomeUnknown, message)
    }
}

#[cfg(test)]
mod tests {
    use super::super::request_queue::MAX_WAITING;
    use super::*;

    fn block_on<F: Future>(future: F) -> F::Output {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build();
        runtime.expect("a runtime").block_on(future)
    }

    /// A handle with a running wakeup task, and the node's side.
    fn node_handle() -> (NodeHandle, Calls) {
        let (node_handle, calls) = NodeHandle::new(EventQueue::default());
        tokio::spawn(node_handle.clone().wake_the_node());
        (node_handle, calls)
    }

    async fn take_one(calls: &mut Calls) -> Call {
        let mut taken = Vec::new();
        calls.take(&mut taken).await;
        assert_eq!(taken.len(), 1);
        taken.remove(0)
    }

    const TIMEOUT: Duration = Duration::from_secs(1);

    #[test]
    fn a_full_queue_refuses_early() {
        block_on(async {
            let (node_handle, _taken) = node_handle();
            for _ in 0..MAX_WAITING {
                let call = Call::new(
                    Request::Status,
                    TIMEOUT,
                    Origin::Call(Recipient::Caller(oneshot::channel().0)),
                );
                node_handle.calls.put(call).expect("there is room");
            }
            let failure = node_handle
                .call(Request::Status, TIMEOUT)
                .await
                .expect_err("no room");
            assert_eq!(failure.code, ErrorCode::Overloaded);
        });
    }

    #[test]
    fn a_write_that_was_never_taken_is_known_not_to_have_happened() {
        block_on(async {
            let (node_handle, mut taken) = node_handle();
            let limits = raftkv_protocol::Limits::default();
            let command = Command::Delete {
                key: b"k",
                condition: raftkv_protocol::Condition::Always,
            };
            let write =
                || Request::Write(raftkv_protocol::CheckedCommand::new(&command, &limits).expect("valid"));
            let (untaken, _) = tokio::join!(node_handle.call(write(), TIMEOUT), async {
                drop(take_one(&mut taken).await)
            });
            assert_eq!(untaken.expect_err("dropped").code, ErrorCode::NotServing);
            let take = async {
                let _call = take_one(&mut taken).await;
                taken.note_taken(2);
            };
            let (lost, ()) = tokio::join!(node_handle.call(write(), TIMEOUT), take);
            assert_eq!(lost.expect_err("dropped").code, ErrorCode::OutcomeUnknown);
        });
    }

    #[test]
    fn a_node_that_reports_no_statistics_keeps_nobody_waiting() {
        block_on(async {
            let (node_handle, taken) = NodeHandle::new(EventQueue::default());
            let failure = node_handle
                .statistics(Duration::from_millis(10))
                .await
                .expect_err("hangs");
            assert_eq!(failure.code, ErrorCode::Overloaded);
            drop(taken);
            let failure = node_handle.statistics(TIMEOUT).await.expect_err("gone");
            assert_eq!(failure.code, ErrorCode::NotServing);
        });
    }

    #[test]
    fn a_node_that_is_gone_took_nothing() {
        block_on(async {
            let (node_handle, taken) = NodeHandle::new(EventQueue::default());
            drop(taken);
            assert!(!node_handle.is_open());
            let failure = node_handle
                .call(Request::Status, TIMEOUT)
                .await
                .expect_err("gone");
            assert_eq!(failure.code, ErrorCode::NotServing);
        });
    }
}

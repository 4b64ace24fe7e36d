//! Queue of requests to the node thread, with one wakeup for all requests of a turn of the callers' thread.
//!
//! Waking the node thread takes a system call. Besides, a node that wakes for a single request processes it
//! as a batch of its own, with a round of heartbeats if it is a read. So a request only wakes a task of the
//! callers' thread. That task runs after all tasks that the last poll of the sockets made ready, and wakes
//! the node thread once for all of them. In a pool of threads, it waits for the tasks of the thread that has woken it.

use std::rc::Rc;
use std::sync::{Arc, PoisonError};

use raftkv_protocol::{Lane, Request, Response, Sender};
use raftkv_store::shares::Shares;
use tokio::runtime::{Handle, RuntimeFlavor};

use super::inbox::{Asked, Inbox};
use super::node_handle::{Call, stopping};
use super::node_state::NodeState;
use super::pending::Origin;
use super::reply_batch::Recipient;
use crate::access::Admitted;
use crate::sync::{Mutex, MutexGuard, Notify};

/// Limit of the queued requests, without its reserve. The node thread takes all of them at once, so a full queue means that
/// the node is overloaded. Tens of thousands of connections can each send one during a single batch.
pub(super) const MAX_WAITING: usize = 65_536;

/// Number of queued requests at which the node thread is woken at once, so that it works while the callers'
/// thread continues its turn.
const ENOUGH: usize = 32;

/// Reason for refusing a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PutError {
    /// The queue is full.
    Full,
    /// The node has stopped.
    Closed,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    /// Wakes the node thread.
    node: Notify,
    /// Wakes the task that wakes the node thread.
    waker: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    calls: Vec<Call>,
    /// The calls of each client in each lane, counted only while the queue is full.
    shares: Option<Shares<(Sender, Lane)>>,
    /// Number of all calls so far, and of those that have reached the inbox.
    put: u64,
    taken: u64,
    is_closed: bool,
}

impl Waiting {
    /// Decides about a call that finds the queue full.
    fn admits(&mut self, call: &Call) -> bool {
        let shares = self.shares.get_or_insert_with(|| {
            let mut shares = Shares::default();
            self.calls.iter().for_each(|call| shares.add(&owner(call), 1));
            shares
        });
        shares.try_add(&owner(call), 1, MAX_WAITING as u64)
    }
}

/// The share that a call counts towards.
fn owner(call: &Call) -> (Sender, Lane) {
    let lane = match &call.request {
        Request::Write(command) => command.effort().lane,
        Request::Status | Request::NodeInfo | Request::Lease(_) => Lane::Control,
        _ => Lane::Data,
    };
    (call.client.sender(), lane)
}

impl Queue {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sending side, on the callers' thread.
#[derive(Clone, Debug)]
pub(super) struct RequestQueue {
    queue: Arc<Queue>,
}

/// Receiving side, on the node thread. Dropping it drops the queued requests.
#[derive(Debug)]
pub(crate) struct Calls {
    queue: Arc<Queue>,
    /// The state that the callers see.
    pub(crate) state: Arc<NodeState>,
}

/// Creates both sides of the queue.
pub(super) fn request_queue() -> (RequestQueue, Calls) {
    let queue = Arc::<Queue>::default();
    let requests = RequestQueue { queue: queue.clone() };
    (
        requests,
        Calls {
            queue,
            state: Arc::default(),
        },
    )
}

impl RequestQueue {
    /// Queues a request, and returns its number. The node thread sees it after the next run of [`RequestQueue::wake_the_node`].
    pub(super) fn put(&self, call: Call) -> Result<u64, PutError> {
        let mut waiting = self.queue.waiting();
        if waiting.is_closed {
            return Err(PutError::Closed);
        }
        if waiting.calls.len() >= MAX_WAITING && !waiting.admits(&call) {
            return Err(PutError::Full);
        }
        waiting.calls.push(call);
        waiting.put += 1;
        let (count, number) = (waiting.calls.len(), waiting.put);
        drop(waiting);
        match count {
            1 => self.queue.waker.notify_one(),
            ENOUGH => self.queue.node.notify_one(),
            _ => {}
        }
        Ok(number)
    }

    /// Returns whether the node has taken a request. If that gets no answer, its outcome is unknown.
    pub(super) fn was_taken(&self, number: u64) -> bool {
        number <= self.queue.waiting().taken
    }

    /// Does the node still accept requests?
    pub(super) fn is_open(&self) -> bool {
        !self.queue.waiting().is_closed
    }

    /// Wakes the node thread when requests are queued. Runs as a task of the callers' thread, as long as that
    /// exists.
    pub(super) async fn wake_the_node(self) {
        let is_pool = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        loop {
            // One wakeup for each request instead costs a tenth of the HTTP throughput with 256 connections.
            self.queue.waker.notified().await;
            if is_pool {
                // A thread of a pool runs the task that it has woken last before all others.
                tokio::task::yield_now().await;
            }
            self.queue.node.notify_one();
        }
    }
}

impl Calls {
    /// Waits for requests, and swaps them with the empty `calls`.
    pub(crate) async fn take(&mut self, calls: &mut Vec<Call>) {
        while calls.is_empty() {
            self.queue.node.notified().await;
            let mut waiting = self.queue.waiting();
            std::mem::swap(&mut waiting.calls, calls);
            waiting.shares = None;
        }
    }

    /// Notes that the next `count` requests reach the node.
    pub(crate) fn note_taken(&self, count: usize) {
        self.queue.waiting().taken += count as u64;
    }

    /// Moves all queued requests into the inbox, until that is closed.
    pub(crate) async fn pass_to(mut self, inbox: Rc<Inbox>) {
        let mut taken = Vec::new();
        loop {
            self.take(&mut taken).await;
            if inbox.is_closed() {
                return self.refuse(taken);
            }
            self.note_taken(taken.len());
            for call in taken.drain(..) {
                let asked = Asked {
                    request: Admitted {
                        request: call.request,
                        check: call.check,
                        guard: call.guard,
                        further_keys: call.further_keys,
                    },
                    client: call.client,
                    hop: call.hop,
                    patience: call.patience,
                    timeout: call.timeout,
                };
                inbox.ask(asked, call.answer);
            }
        }
    }

    /// Tells the callers that nothing has happened. A future learns that from [`RequestQueue::was_taken`].
    fn refuse(&self, untaken: Vec<Call>) {
        for call in untaken {
            if let Origin::Call(recipient @ Recipient::Queue(..)) = call.answer {
                let (header, outcome) = (self.state.header(), Err(stopping()));
                recipient.send(Response { header, outcome });
            }
        }
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        let calls = {
            let mut waiting = self.queue.waiting();
            waiting.is_closed = true;
            std::mem::take(&mut waiting.calls)
        };
        self.refuse(calls);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};
    use std::time::Duration;

    use raftkv_protocol::{CheckedCommand, Command, LeaseId, Limits};
    use tokio::task::yield_now;

    use super::*;
    use raftkv_store::client::Client;

    fn call() -> Call {
        let (answer, _) = tokio::sync::oneshot::channel();
        Call::new(
            Request::RaiseClusterVersion,
            Duration::from_secs(1),
            Origin::Call(Recipient::Caller(answer)),
        )
    }

    fn put(requests: &RequestQueue, calls: usize) {
        (0..calls).for_each(|_| assert!(requests.put(call()).is_ok()));
    }

    fn block_on<F: Future>(future: F) -> F::Output {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.expect("a runtime").block_on(future)
    }

    /// Has the node thread an unseen wakeup? Consumes it.
    fn is_node_woken(calls: &Calls) -> bool {
        let woken = pin!(calls.queue.node.notified());
        woken.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn calls_of_one_turn_wake_the_node_once_after_the_last() {
        block_on(async {
            let (requests, mut calls) = request_queue();
            tokio::spawn(requests.clone().wake_the_node());
            put(&requests, 3);
            assert!(!is_node_woken(&calls), "before the turn is over");
            yield_now().await;
            let mut taken = Vec::new();
            calls.take(&mut taken).await;
            assert_eq!(taken.len(), 3);
            yield_now().await;
            assert!(!is_node_woken(&calls), "again");
        });
    }

    #[test]
    fn many_calls_wake_the_node_before_the_turn_is_over() {
        let (requests, calls) = request_queue();
        put(&requests, ENOUGH - 1);
        assert!(!is_node_woken(&calls));
        put(&requests, 1);
        assert!(is_node_woken(&calls));
    }

    #[test]
    fn a_full_queue_and_a_closed_one_take_no_call() {
        let (requests, calls) = request_queue();
        put(&requests, MAX_WAITING);
        assert_eq!(requests.put(call()), Err(PutError::Full));
        drop(calls);
        assert!(!requests.is_open());
        assert_eq!(requests.put(call()), Err(PutError::Closed));
    }

    #[test]
    fn a_queue_that_one_client_has_filled_takes_other_clients_probes_and_renewals() {
        let (requests, mut calls) = request_queue();
        let renewal = Command::RenewLeases {
            ids: vec![LeaseId(1)],
        };
        let renewal = Request::Write(CheckedCommand::new(&renewal, &Limits::default()).unwrap());
        let of_another = || Call {
            client: Client::new(Some("other".into()), None),
            ..call()
        };
        for _ in 0..2 {
            put(&requests, MAX_WAITING);
            let taken = std::iter::from_fn(|| requests.put(of_another()).ok()).count();
            assert_eq!(taken, MAX_WAITING / 8);
            for request in [Request::Status, renewal.clone()] {
                assert!(requests.put(Call { request, ..call() }).is_ok());
            }
            assert_eq!(requests.put(call()), Err(PutError::Full));
            block_on(calls.take(&mut Vec::new()));
        }
    }

    #[test]
    fn in_any_order_the_node_is_woken_for_every_call() {
        crate::sync::check(|| {
            let (requests, mut calls) = request_queue();
            let waker = shuttle::future::spawn(requests.clone().wake_the_node());
            for requests in [requests.clone(), requests] {
                shuttle::thread::spawn(move || put(&requests, 2));
            }
            let mut count = 0;
            while count < 4 {
                let mut taken = Vec::new();
                shuttle::future::block_on(calls.take(&mut taken));
                count += taken.len();
            }
            waker.abort();
        });
    }

    #[test]
    fn in_any_order_no_call_stays_in_the_queue_of_a_stopped_node() {
        crate::sync::check(|| {
            let (requests, calls) = request_queue();
            let node = shuttle::thread::spawn(move || drop(calls));
            let number = requests.put(call());
            node.join().expect("no panic");
            assert!(requests.queue.waiting().calls.is_empty());
            assert!(!number.is_ok_and(|number| requests.was_taken(number)));
        });
    }
}

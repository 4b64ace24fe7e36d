//! Runs the first HTTP/2 requests of a connection in the task of that connection.
//!
//! In a pool, each task that becomes ready wakes an idle thread, which takes it over and competes for the lock of the
//! connection. For a small request that costs a third more than the request. A task that wakes itself has the same effect,
//! so the connection's task polls again instead. Only the requests beyond [`OWN_REQUESTS`] are tasks, with which a busy
//! connection uses several threads.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::ptr;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};

/// Number of requests that run in the task of their connection. It bounds the time of one turn of that task. The
/// answers of many requests also leave in fewer writes if those are tasks.
const OWN_REQUESTS: usize = 32;

/// Number of polls in one turn: requests arrive or are answered, their frames are written, and the socket is flushed.
const POLLS_OF_A_TURN: usize = 3;

thread_local! {
    /// The requests that have arrived during the current poll of a connection.
    static ARRIVED: RefCell<Vec<BoxFuture<'static, ()>>> = const { RefCell::new(Vec::new()) };
    /// The waker of the connection that this thread polls, and whether this thread has woken it.
    static POLLED: Cell<(*const ConnectionWaker, bool)> = const { Cell::new((ptr::null(), false)) };
}

/// The executor for hyper. Its connections must run in [`with_requests`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Executor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, request: F) {
        ARRIVED.with_borrow_mut(|arrived| arrived.push(Box::pin(request)));
    }
}

/// Wakes the task of a connection, unless that task is the caller.
struct ConnectionWaker(Waker);

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        match POLLED.get() {
            (polled, _) if polled == Arc::as_ptr(self) => POLLED.set((polled, true)),
            _ => self.0.wake_by_ref(),
        }
    }
}

/// Runs a connection and its requests. The result must stay in one task.
pub(super) async fn with_requests<F: Future>(mut connection: Pin<&mut F>) -> F::Output {
    let task = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    let task = Arc::new(ConnectionWaker(task));
    let waker = Waker::from(task.clone());
    let mut requests = FuturesUnordered::new();
    let ended = poll_fn(|_| {
        for _ in 0..POLLS_OF_A_TURN {
            POLLED.set((Arc::as_ptr(&task), false));
            let ended = poll_once(connection.as_mut(), &mut requests, &waker);
            let (_, is_woken) = POLLED.replace((ptr::null(), false));
            if ended.is_ready() || !is_woken {
                return ended;
            }
        }
        waker.wake_by_ref();
        Poll::Pending
    })
    .await;
    // Each of them ends when it has noticed the end of the connection.
    requests
        .into_iter()
        .for_each(|request| drop(tokio::spawn(request)));
    ended
}

fn poll_once<F: Future>(
    connection: Pin<&mut F>,
    requests: &mut FuturesUnordered<BoxFuture<'static, ()>>,
    waker: &Waker,
) -> Poll<F::Output> {
    let context = &mut Context::from_waker(waker);
    // The connection is first, because the requests can use up the budget that tokio gives a task for one turn.
    let ended = connection.poll(context);
    ARRIVED.with_borrow_mut(|arrived| {
        for request in arrived.drain(..) {
            match requests.len() < OWN_REQUESTS {
                true => requests.push(request),
                false => drop(tokio::spawn(request)),
            }
        }
    });
    while let Poll::Ready(Some(())) = requests.poll_next_unpin(context) {}
    ended
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;
    use hyper::rt::Executor as _;
    use tokio::sync::oneshot;
    use tokio::task;

    use super::*;

    #[tokio::test]
    async fn only_the_requests_beyond_the_limit_are_tasks() {
        let connection = task::spawn(async {
            let begin = || {
                let (answer, answered) = oneshot::channel();
                Executor.execute(async move { answer.send(task::id()).unwrap() });
                answered
            };
            let own_of = async |count| {
                let tasks = join_all((0..count).map(|_| begin())).await;
                tasks.into_iter().filter(|id| *id == Ok(task::id())).count()
            };
            with_requests(pin!(async { [own_of(OWN_REQUESTS + 7).await, own_of(5).await] })).await
        });
        assert_eq!(connection.await.unwrap(), [OWN_REQUESTS, 5]);
    }

    #[tokio::test]
    async fn a_request_outlives_its_connection() {
        let ((go, gone), (answer, answered)) = (oneshot::channel(), oneshot::channel());
        with_requests(pin!(async {
            Executor.execute(async { answer.send(gone.await).unwrap() })
        }))
        .await;
        go.send(()).unwrap();
        assert_eq!(answered.await, Ok(Ok(())));
    }

    #[test]
    fn a_connection_that_wakes_itself_wakes_its_task_only_after_a_whole_turn() {
        #[derive(Default)]
        struct Counted(AtomicUsize);
        impl Wake for Counted {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        for (own_wakeups, wakeups) in [(POLLS_OF_A_TURN - 1, 0), (usize::MAX, 1)] {
            let (counted, polls) = (Arc::<Counted>::default(), Cell::new(0));
            let connection = pin!(poll_fn(|context| {
                if polls.replace(polls.get() + 1) < own_wakeups {
                    context.waker().wake_by_ref();
                }
                Poll::<()>::Pending
            }));
            let polled =
                pin!(with_requests(connection)).poll(&mut Context::from_waker(&counted.clone().into()));
            assert!(polled.is_pending());
            assert_eq!(
                (polls.get(), counted.0.load(Ordering::Relaxed)),
                (POLLS_OF_A_TURN, wakeups)
            );
        }
    }
}

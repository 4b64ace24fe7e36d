//! Cheaper forms of a box, a time limit and a rare event, for the path of each request.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::task::unconstrained;

use crate::sync::AtomicBool;

/// Creates a future in its box. `Box::pin` would copy all of it there, although most is not initialised yet.
pub(crate) fn boxed<'a, F: Future + Send + 'a>(create: impl FnOnce() -> F) -> BoxFuture<'a, F::Output> {
    let future: Box<F> = Box::write(Box::new_uninit(), create());
    Box::<F>::into_pin(future)
}

/// Limits the time for a future that is nearly always ready at once; `None`: the time has passed. The timer begins
/// when the future first has to wait.
pub(crate) fn within<F: Future>(
    limit: Duration,
    mut future: Pin<&mut F>,
) -> impl Future<Output = Option<F::Output>> {
    let mut timer = None;
    poll_fn(move |context| {
        if let Poll::Ready(output) = future.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }
        // The future may have used up the budget of the task.
        let timer = timer.get_or_insert_with(|| Box::pin(unconstrained(tokio::time::sleep(limit))));
        timer.as_mut().poll(context).map(|()| None)
    })
}

/// Polls a future only after its own wakeups, not after those of the rest of its task. A poll of a signal takes a
/// lock, which all threads may share.
pub(crate) fn when_woken<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let mut wakeup: Option<Arc<Wakeup>> = None;
    poll_fn(move |context| {
        wakeup.take_if(|wakeup| !wakeup.task.will_wake(context.waker()));
        let wakeup = wakeup.get_or_insert_with(|| {
            Arc::new(Wakeup {
                is_due: AtomicBool::new(true),
                task: context.waker().clone(),
            })
        });
        // The load is cheaper than the swap, and nearly always enough.
        if !(wakeup.is_due.load(Ordering::Acquire) && wakeup.is_due.swap(false, Ordering::AcqRel)) {
            return Poll::Pending;
        }
        future
            .as_mut()
            .poll(&mut Context::from_waker(&wakeup.clone().into()))
    })
}

struct Wakeup {
    is_due: AtomicBool,
    task: Waker,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.is_due.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_ready_future_needs_no_timer() {
        // A timer would panic without a runtime.
        assert_eq!(
            within(Duration::ZERO, pin!(ready(7))).now_or_never(),
            Some(Some(7))
        );
    }

    #[tokio::test]
    async fn a_waiting_future_times_out() {
        assert_eq!(
            within(Duration::from_millis(1), pin!(pending::<()>())).await,
            None
        );
    }

    #[tokio::test]
    async fn a_signal_is_not_polled_for_the_work_beside_it() {
        let (sender, mut signal) = tokio::sync::oneshot::channel();
        let polls = Cell::new(0);
        let counted = pin!(poll_fn(|context| {
            polls.set(polls.get() + 1);
            signal.poll_unpin(context)
        }));
        let work = async {
            for _ in 0..100 {
                tokio::task::yield_now().await;
            }
            std::thread::spawn(|| sender.send(7));
        };
        assert_eq!(tokio::join!(when_woken(counted), work).0, Ok(7));
        assert_eq!(polls.get(), 2);
    }

    #[test]
    fn in_any_order_no_wakeup_of_a_signal_is_lost() {
        crate::sync::check(|| {
            let signals = Arc::new(crate::sync::Semaphore::new(0));
            let sender = signals.clone();
            shuttle::thread::spawn(move || (0..2).for_each(|_| sender.add_permits(1)));
            let both = pin!(async {
                for _ in 0..2 {
                    signals.acquire().await.expect("never closed").forget();
                }
            });
            shuttle::future::block_on(when_woken(both));
        });
    }
}

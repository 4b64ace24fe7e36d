//! A step of the graceful stop: the signal that it has begun, and the work that it waits for.

use tokio::sync::watch;
use tokio::task::JoinHandle;

/// A step of the stop, shared by its clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stop(watch::Sender<bool>);

/// Work that a step waits for, until this value is dropped.
#[derive(Debug)]
pub(crate) struct StopGuard(watch::Receiver<bool>);

impl Stop {
    pub(crate) fn begin(&self) {
        self.0.send_replace(true);
    }

    pub(crate) fn has_begun(&self) -> bool {
        *self.0.borrow()
    }

    pub(crate) fn guard(&self) -> StopGuard {
        StopGuard(self.0.subscribe())
    }

    /// Starts a task that this step waits for.
    pub(crate) fn spawn<F: Future<Output: Send> + Send + 'static>(&self, work: F) -> JoinHandle<F::Output> {
        let guard = self.guard();
        tokio::spawn(async move {
            let _guard = guard;
            work.await
        })
    }

    /// Waits until the step has begun, and then until no guard is left or the time has passed.
    pub(crate) async fn finished(&self, timeout: std::time::Duration) {
        self.guard().begun().await;
        let _ = tokio::time::timeout(timeout, self.0.closed()).await;
    }
}

impl StopGuard {
    /// Waits until the step begins.
    pub(crate) async fn begun(&mut self) {
        // Without a sender the server is gone.
        let _ = self.0.wait_for(|has_begun| *has_begun).await;
    }
}

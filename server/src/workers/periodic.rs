//! Periodic work that may have to wait for a disk. It runs on a separate thread, so that the node thread
//! never waits.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use super::panic_guard::PanicGuard;
use crate::error::ServerError;
use crate::queues::EventQueue;

/// Maximum time that a shutdown waits for the current work. A system call that hangs longer is left to the
/// end of the process.
const PATIENCE: Duration = Duration::from_secs(1);

/// A thread that repeats its work until this is stopped.
pub(crate) struct Periodic {
    stop: Sender<()>,
    ended: Receiver<()>,
}

impl Periodic {
    /// Runs `work` at once, and again whenever `interval` has passed since its last end.
    pub(crate) fn start(
        name: &'static str,
        interval: Duration,
        event_queue: &EventQueue,
        mut work: impl FnMut() + Send + 'static,
    ) -> Result<Periodic, ServerError> {
        Periodic::paced(name, event_queue, move || {
            work();
            interval
        })
    }

    /// Runs `work` at once, and again after each pause that it returns.
    pub(crate) fn paced(
        name: &'static str,
        event_queue: &EventQueue,
        mut work: impl FnMut() -> Duration + Send + 'static,
    ) -> Result<Periodic, ServerError> {
        let (stop, stopped) = mpsc::channel::<()>();
        let (end, ended) = mpsc::channel();
        let guard = PanicGuard::new(name, event_queue.clone());
        let run = move || {
            let _guard = guard;
            // Dropped after the work, whose files are closed by then.
            let _end: Sender<()> = end;
            loop {
                if stopped.recv_timeout(work()) != Err(RecvTimeoutError::Timeout) {
                    drop(work);
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name(name.into()).spawn(run);
        thread.map_err(ServerError::Threads)?;
        Ok(Periodic { stop, ended })
    }

    /// Stops the thread. Returns when it has ended, or hangs in a system call.
    pub(crate) fn stop(self) {
        drop(self.stop);
        // Nothing is ever sent: the channel closes with the thread.
        let _ = self.ended.recv_timeout(PATIENCE);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_stop_does_not_wait_for_work_that_hangs() {
        let (begun, has_begun) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();
        let hang = move || {
            begun.send(()).expect("the test runs");
            let _ = released.recv();
        };
        let hangs = Periodic::start("hangs", Duration::ZERO, &EventQueue::default(), hang).expect("a thread");
        has_begun.recv().expect("it has begun");
        let since = Instant::now();
        hangs.stop();
        assert!(since.elapsed() >= PATIENCE);
        drop(release);
    }

    #[test]
    fn work_is_done_again_until_it_is_stopped() {
        let (done, times) = mpsc::channel();
        let work = move || done.send(()).expect("it is stopped first");
        let works = Periodic::start("works", Duration::from_millis(1), &EventQueue::default(), work);
        for _ in 0..3 {
            times.recv().expect("it goes on");
        }
        works.expect("a thread").stop();
        while times.try_recv().is_ok() {}
        assert_eq!(
            times.try_recv(),
            Err(mpsc::TryRecvError::Disconnected),
            "what the work held is gone"
        );
    }
}

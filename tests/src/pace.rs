//! Pace of a load: full speed around each fault, and a trickle while the test waits for a time-out or a start.
//!
//! Clients that never pause take all the processor time that they can get, so no other test could run beside them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::harness::{Deadline, wait_for};

/// Time for which full speed outlasts a burst. The fault that follows the burst thus meets requests in flight.
const TAIL: Duration = Duration::from_millis(150);

/// Interval between the requests of all clients together, outside of bursts.
const TRICKLE: Duration = Duration::from_millis(10);

/// Counts the answers of some clients, and lets them pause unless the test waits for answers.
#[derive(Debug)]
pub struct Pace {
    pause: Duration,
    answered: AtomicU64,
    bursts: Mutex<Bursts>,
    burst_began: Notify,
}

#[derive(Debug)]
struct Bursts {
    open: usize,
    last_end: Instant,
}

/// Keeps the clients at full speed until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Burst<'a>(&'a Pace);

impl Pace {
    /// Returns the pace for this number of clients.
    #[must_use]
    pub fn new(clients: u32) -> Pace {
        let (open, last_end) = (0, Instant::now());
        Pace {
            pause: TRICKLE * clients,
            answered: AtomicU64::new(0),
            bursts: Mutex::new(Bursts { open, last_end }),
            burst_began: Notify::new(),
        }
    }

    /// Counts an answer.
    pub fn count(&self) {
        self.answered.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of answers.
    #[must_use]
    pub fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }

    /// Begins a time at full speed.
    pub fn burst(&self) -> Burst<'_> {
        self.bursts().open += 1;
        self.burst_began.notify_waiters();
        Burst(self)
    }

    /// Waits at full speed until `more` further requests were answered.
    ///
    /// # Panics
    /// Panics if they are not answered before the deadline.
    #[track_caller]
    pub fn wait_for_answers(&self, more: u64, deadline: Deadline) {
        let (_burst, before) = (self.burst(), self.answered());
        wait_for("answers", deadline, || match self.answered() - before {
            so_far if so_far >= more => Ok(()),
            so_far => Err(format!("{so_far} of {more}")),
        });
    }

    /// Lets a thread pause before its next request, outside of bursts.
    pub fn rest_thread(&self) {
        if !self.is_in_burst() {
            std::thread::sleep(self.pause);
        }
    }

    /// Lets a task pause before its next request, outside of bursts.
    pub async fn rest(&self) {
        let burst_began = self.burst_began.notified();
        if !self.is_in_burst() {
            let _ = tokio::time::timeout(self.pause, burst_began).await;
        }
    }

    fn is_in_burst(&self) -> bool {
        let bursts = self.bursts();
        bursts.open > 0 || bursts.last_end.elapsed() < TAIL
    }

    fn bursts(&self) -> MutexGuard<'_, Bursts> {
        self.bursts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Burst<'_> {
    fn drop(&mut self) {
        let mut bursts = self.0.bursts();
        bursts.open -= 1;
        bursts.last_end = Instant::now();
    }
}

/// Sets a flag when it is dropped, so that a thread in the background also ends after a panic of the test.
#[derive(Debug)]
pub struct SetAtEnd<'a>(pub &'a std::sync::atomic::AtomicBool);

impl Drop for SetAtEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, std::sync::atomic::Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn clients_rest_only_between_bursts_and_wake_for_the_next() {
        let pace = Pace::new(u32::MAX);
        let rests = async || tokio::time::timeout(2 * TAIL, pace.rest()).await.is_err();
        let burst = pace.burst();
        pace.bursts().last_end -= TAIL;
        assert!(!rests().await, "within a burst");
        let before_the_end = Instant::now();
        drop(burst);
        assert!(pace.bursts().last_end >= before_the_end, "the tail begins");
        pace.bursts().last_end -= TAIL;
        assert!(rests().await, "after the tail");
        let (rests, ()) = tokio::join!(rests(), async { drop(pace.burst()) });
        assert!(!rests, "a burst ends the pause");
    }
}

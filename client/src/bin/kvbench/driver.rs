//! Connection shared by several logical clients.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::time::sleep;

use crate::error::CommandError;
use crate::load::Encoding;
use crate::operation::{Operation, Seen};
use crate::schedule::Schedule;
use crate::target::{Answered, Session, Target};
use crate::work::Work;

/// Maximum time without a connection before the run is aborted: longer than any election.
const GIVE_UP: Duration = Duration::from_secs(30);

/// Pause between two attempts to connect.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// Times at which operations are started.
#[derive(Debug)]
pub(crate) enum Pace {
    /// Closed loop: each client starts an operation when its last one is answered.
    Closed,
    /// Open loop: operations start when they are due; `due` is notified then.
    Open { schedule: Schedule, due: Arc<Notify> },
}

/// Driver of one connection. Its clients are slots in a table, not tasks.
///
/// Invariant: a slot is either free and listed in `free` once, or holds an operation in flight.
pub(crate) struct Driver<T, W> {
    target: Rc<T>,
    work: Rc<RefCell<W>>,
    encoding: Encoding,
    pace: Pace,
    timeout: Duration,
    slots: Vec<Option<Started>>,
    free: Vec<usize>,
}

#[derive(Clone, Debug)]
struct Started {
    operation: Operation,
    /// Results of the operation's earlier steps.
    seen: Seen,
    since: Instant,
}

/// Reason why work on a connection ended early.
#[derive(Debug)]
enum Ended {
    /// The connection is unusable; operations in flight have an unknown outcome.
    Lost,
    /// The target does not support an operation, so all others would fail in the same way.
    Refused(&'static str),
}

impl<T: Target, W: Work> Driver<T, W> {
    pub(crate) fn new(
        target: Rc<T>,
        work: Rc<RefCell<W>>,
        encoding: Encoding,
        pace: Pace,
        clients: usize,
        timeout: Duration,
    ) -> Driver<T, W> {
        Driver {
            target,
            work,
            encoding,
            pace,
            timeout,
            slots: vec![None; clients],
            free: (0..clients).collect(),
        }
    }

    /// Works until nothing is left to do, and reconnects when a connection is lost.
    ///
    /// # Errors
    /// If no connection can be made for 30 s, or the target does not support an operation.
    pub(crate) async fn run(mut self) -> Result<Pace, CommandError> {
        let mut last_use = Instant::now();
        loop {
            match self.target.connect().await {
                Ok(session) => match self.serve(session).await {
                    Ok(()) => return Ok(self.pace),
                    Err(Ended::Refused(reason)) => return Err(CommandError::Refused { reason }),
                    Err(Ended::Lost) => {
                        self.abandon();
                        last_use = Instant::now();
                    }
                },
                Err(error) if last_use.elapsed() > GIVE_UP => {
                    return Err(CommandError::Unavailable(error.to_string()));
                }
                Err(_) => sleep(RECONNECT_PAUSE).await,
            }
            if self.work.borrow().is_over(Instant::now()) {
                return Ok(self.pace);
            }
        }
    }

    /// Works on one connection until nothing is left to do.
    async fn serve(&mut self, mut session: T::Session) -> Result<(), Ended> {
        loop {
            self.start(&mut session)?;
            session.send().map_err(|_| Ended::Lost)?;
            let nothing_in_flight = self.free.len() == self.slots.len();
            if nothing_in_flight && self.work.borrow().is_over(Instant::now()) {
                return Ok(());
            }
            self.wait(&mut session).await?;
            self.finish(&mut session)?;
        }
    }

    /// Starts all operations that are due, as far as clients are free.
    fn start(&mut self, session: &mut T::Session) -> Result<(), Ended> {
        let now = Instant::now();
        let mut work = self.work.borrow_mut();
        while let Some(slot) = self.free.pop() {
            let since = match &mut self.pace {
                Pace::Closed => Some(now),
                Pace::Open { schedule, .. } if !work.is_over(now) => schedule.take_due(now),
                Pace::Open { .. } => None,
            };
            let next = since.and_then(|since| {
                work.next(since, now).map(|operation| Started {
                    operation,
                    seen: Seen::default(),
                    since,
                })
            });
            let Some(started) = next else {
                self.free.push(slot);
                return Ok(());
            };
            let asked = self.encoding.asked(started.operation, &started.seen);
            session
                .enqueue(slot, self.timeout, asked)
                .map_err(Ended::Refused)?;
            self.slots[slot] = Some(started);
        }
        Ok(())
    }

    /// Waits for an answer, or until the next operation is due.
    async fn wait(&mut self, session: &mut T::Session) -> Result<(), Ended> {
        let is_idle = self.free.len() == self.slots.len();
        let due = match &self.pace {
            Pace::Open { due, .. } if !self.free.is_empty() => Some(Arc::clone(due)),
            Pace::Open { .. } | Pace::Closed => None,
        };
        let timeout = self.timeout;
        tokio::select! {
            moved = session.drive() => moved.map_err(|_| Ended::Lost),
            () = notified(due) => Ok(()),
            // Nothing has arrived for the maximum duration of an operation: the server is unreachable.
            () = sleep(timeout), if !is_idle => Err(Ended::Lost),
        }
    }

    /// Takes the answers that have arrived, and sends the next step of operations that are not complete.
    fn finish(&mut self, session: &mut T::Session) -> Result<(), Ended> {
        let mut work = self.work.borrow_mut();
        let now = Instant::now();
        while let Some((slot, answered)) = session.next_answer().map_err(|_| Ended::Lost)? {
            let started = self.slots.get_mut(slot).and_then(Option::take);
            // The answer belongs to no request, so the connection can not be trusted.
            let Some(mut started) = started else {
                return Err(Ended::Lost);
            };
            if let Some(operation) = started.operation.after(&answered) {
                started.seen.keep(&answered);
                let asked = self.encoding.asked(operation, &started.seen);
                session
                    .enqueue(slot, self.timeout, asked)
                    .map_err(Ended::Refused)?;
                self.slots[slot] = Some(Started { operation, ..started });
                continue;
            }
            self.free.push(slot);
            work.completed(started.operation, started.since, now, &answered);
        }
        Ok(())
    }

    /// Ends the operations in flight after the connection was lost: their outcome is unknown.
    fn abandon(&mut self) {
        let now = Instant::now();
        let mut work = self.work.borrow_mut();
        for (slot, started) in self.slots.iter_mut().enumerate() {
            if let Some(started) = started.take() {
                work.completed(
                    started.operation,
                    started.since,
                    now,
                    &Answered::Unknown("connection_lost"),
                );
                self.free.push(slot);
            }
        }
    }
}

async fn notified(due: Option<Arc<Notify>>) {
    match due {
        Some(due) => due.notified().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;

//! Stream of a watch, which moves from one connection to another.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use raftkv_protocol::{
    Answer, ErrorCode, Failure, HistoryEpoch, PartKind, Request, Response, Revision, WatchControl,
    WatchEvent, WatchPart, WatchRequest, WatchStart, WhenSlow,
};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::timer::Timer;
use super::{WatchItem, WatchPosition};
use crate::backoff::Backoff;
use crate::call::{Call, Undelivered, Waiter, WatchNumber};
use crate::client::{Client, unexpected};
use crate::endpoint::{Endpoint, LaneSender, NotTaken};
use crate::endpoints::Preference;
use crate::error::{Applied, Error};
use crate::token::awaits_new_token;

/// Shortest and longest pause before another node is asked to continue a watch.
const RETRY_FIRST: Duration = Duration::from_millis(10);
const RETRY_LONGEST: Duration = Duration::from_secs(1);

/// Maximum time that a control message waits for a connection. After that its watch has moved to another one.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause before credit is sent again after the connection's queue was full.
const CREDIT_RETRY: Duration = Duration::from_millis(10);

/// Number of the last watch of this process; each watch has its own number.
static LAST_NUMBER: AtomicU32 = AtomicU32::new(0);

/// Stream of the changes of some keys, as [`WatchItem`]s; see [`Client::watch`]. It continues after failures
/// of nodes. If it returns an error, it ends.
///
/// The future of [`Watch::next`] can be dropped at any time without losing anything. Dropping the watch ends
/// it on its server. If another runtime reads the watch, it continues on a connection of that runtime.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    /// Request to continue the watch.
    request: WatchRequest,
    /// Interval of progress items; `None` if they are not wanted.
    progress: Option<Duration>,
    state: State,
    /// Remaining items of the current message, each with the position after it.
    items: VecDeque<(WatchItem, Option<Revision>)>,
    /// Credit used by the current message, and consumed credit that was not
    /// returned to the server yet, in bytes.
    part_bytes: u64,
    owed_bytes: u64,
    position: Option<Revision>,
    /// True if the snapshot has begun.
    is_in_snapshot: bool,
    /// Epoch of the returned changes; `None` until a server has started the watch.
    /// Until then the time-out applies.
    epoch: Option<HistoryEpoch>,
    give_up_at: Option<Instant>,
    backoff: Backoff,
    timer: Timer,
}

#[derive(Debug)]
enum State {
    /// A node must be asked.
    Opening,
    /// Pause until this time before another node is asked.
    Pausing(Instant),
    Open(Open),
    /// The watch has ended. The error is `None` once it was returned.
    Ended(Option<Error>),
}

/// Watch that is open at a node.
#[derive(Debug)]
struct Open {
    endpoint: Arc<Endpoint>,
    /// Connection on which the watch was started. The server knows it only there.
    lane: LaneSender,
    number: WatchNumber,
    parts: mpsc::UnboundedReceiver<Result<Response, Undelivered>>,
    /// Time at which the server counts as silent; `None` until the next message is awaited.
    silent_at: Option<Instant>,
    /// Time of the next attempt to send credit, if the queue was full.
    credit_at: Option<Instant>,
}

impl Open {
    /// Sends a control message; returns `false` if the queue is full.
    fn tell(&self, control: WatchControl) -> bool {
        let call = Call {
            request: Request::WatchControl(control),
            deadline: Instant::now() + CONTROL_TIMEOUT,
            waiter: Waiter::Nobody(self.number),
        };
        self.lane.try_send(call) != Err(NotTaken::Full)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        // If the queue is full, the next message of the watch finds no reader, and the
        // connection cancels the watch then.
        self.tell(WatchControl::Cancel);
    }
}

impl Watch {
    pub(super) fn new(client: Client, request: WatchRequest, progress: Option<Duration>) -> Watch {
        Watch {
            client,
            request,
            progress,
            state: State::Opening,
            items: VecDeque::new(),
            part_bytes: 0,
            owed_bytes: 0,
            position: None,
            is_in_snapshot: false,
            epoch: None,
            give_up_at: None,
            backoff: Backoff::new(RETRY_FIRST, RETRY_LONGEST),
            timer: Timer::default(),
        }
    }

    /// Returns the next item, or `None` after an error. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Result<WatchItem, Error>> {
        std::future::poll_fn(|context| self.poll_item(context)).await
    }

    /// Returns the position up to which all changes were returned, or `None` until the server has started the
    /// watch or the snapshot is complete.
    #[must_use]
    pub fn position(&self) -> Option<WatchPosition> {
        Some(WatchPosition {
            revision: self.position?,
            epoch: self.epoch?,
        })
    }

    fn poll_item(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<WatchItem, Error>>> {
        loop {
            if let Some((item, position)) = self.items.pop_front() {
                self.position = position.or(self.position);
                if self.items.is_empty() {
                    self.owed_bytes += std::mem::take(&mut self.part_bytes);
                    self.give_credit();
                }
                return Poll::Ready(Some(Ok(item)));
            }
            match &mut self.state {
                State::Opening => self.open(),
                State::Pausing(until) => {
                    ready!(self.timer.poll_until(*until, context));
                    self.state = State::Opening;
                }
                State::Open(open) => match open.parts.poll_recv(context) {
                    Poll::Ready(delivery) => self.receive(delivery.unwrap_or(Err(Undelivered::Abandoned))),
                    // The other runtime may be suspended, and the connection with it.
                    Poll::Pending if open.lane.is_elsewhere() => self.state = State::Opening,
                    Poll::Pending => {
                        let limit = self.client.silence().watch;
                        let silent_at = *open.silent_at.get_or_insert_with(|| Instant::now() + limit);
                        let at = open.credit_at.map_or(silent_at, |at| at.min(silent_at));
                        ready!(self.timer.poll_until(at, context));
                        if at < silent_at {
                            self.give_credit();
                        } else {
                            self.client.watch_is_silent(&open.lane);
                            self.leave(Error::TimedOut { after: limit });
                        }
                    }
                },
                State::Ended(error) => return Poll::Ready(error.take().map(Err)),
            }
        }
    }

    /// Asks a node to start or continue the watch.
    fn open(&mut self) {
        let now = Instant::now();
        let patience = self.client.time_out();
        if self.client.awaits_first_lookup() {
            self.give_up_at = None;
        }
        self.give_up_at.get_or_insert(now + patience);
        let endpoint = self.client.endpoint_and_learn(Preference::Lasting, now);
        let number = WatchNumber(LAST_NUMBER.fetch_add(1, Ordering::Relaxed));
        let (answers, parts) = mpsc::unbounded_channel();
        let call = Call {
            request: Request::Watch(self.request.clone()),
            deadline: now + patience,
            waiter: Waiter::Many(number, answers),
        };
        let lane = endpoint.lane();
        match lane.try_send(call) {
            Ok(()) => {
                self.owed_bytes = 0;
                self.is_in_snapshot = false;
                self.state = State::Open(Open {
                    endpoint,
                    lane,
                    number,
                    parts,
                    silent_at: None,
                    credit_at: None,
                });
            }
            Err(NotTaken::Full) => self.pause(Error::TimedOut { after: patience }),
            Err(NotTaken::Closed) => self.state = State::Ended(Some(Error::Closed)),
        }
    }

    /// Prepares another attempt after a pause. If no attempt has succeeded
    /// before the time-out, the watch ends.
    fn pause(&mut self, error: Error) {
        let now = Instant::now();
        if self.epoch.is_none() && self.give_up_at.is_some_and(|at| at <= now) {
            self.state = State::Ended(Some(error));
            return;
        }
        let pause = self.backoff.next(fastrand::u32(..));
        self.state = State::Pausing(now + pause);
    }

    fn receive(&mut self, delivery: Result<Response, Undelivered>) {
        let State::Open(open) = &mut self.state else {
            return;
        };
        open.silent_at = None;
        if let Ok(response) = &delivery
            && !open.lane.is_elsewhere()
        {
            let term = response.header.term;
            self.client.watch_heard(&open.endpoint, &open.lane, term);
        }
        let error = match delivery {
            Ok(response) => return self.answered(response),
            // The runtime of the connection has ended.
            Err(Undelivered::Abandoned | Undelivered::Closed) => {
                self.state = State::Opening;
                return;
            }
            Err(Undelivered::Refused(failure)) if self.epoch.is_some() && awaits_new_token(&failure) => {
                Error::Rejected(failure)
            }
            Err(Undelivered::Refused(failure)) => {
                self.state = State::Ended(Some(Error::Rejected(failure)));
                return;
            }
            Err(Undelivered::NotSent(error)) => Error::Unreachable(error),
            Err(Undelivered::Unanswered(error)) => Error::Unanswered(error),
            Err(Undelivered::ExpiredUnsent | Undelivered::ExpiredSent) => Error::TimedOut {
                after: self.client.time_out(),
            },
        };
        self.leave(error);
    }

    /// Leaves a node that does not continue the watch, and prepares to ask another one.
    fn leave(&mut self, error: Error) {
        if let State::Open(open) = &self.state {
            self.client.watch_failed(&open.endpoint);
        }
        self.pause(error);
    }

    fn answered(&mut self, response: Response) {
        match response.outcome {
            Ok(Answer::Watch(part)) => self.take_part(part, response.header.epoch),
            Ok(other) => {
                let error = unexpected("an event of a watch", &other, Applied::No);
                self.state = State::Ended(Some(error));
            }
            Err(failure) => self.failed(failure),
        }
    }

    fn failed(&mut self, failure: Failure) {
        let is_state_lost =
            failure.code == ErrorCode::WatchTooSlow && self.request.when_slow != WhenSlow::Drop;
        match failure.code {
            ErrorCode::NoLeader
            | ErrorCode::NotLeader
            | ErrorCode::NotServing
            | ErrorCode::Overloaded
            | ErrorCode::OutcomeUnknown => self.leave(Error::from_failure(failure)),
            // The server has released the snapshot that was being read, so the watch requests another one.
            _ if is_state_lost => self.pause(Error::from_failure(failure)),
            _ => self.state = State::Ended(Some(Error::from_failure(failure))),
        }
    }

    fn take_part(&mut self, part: WatchPart, epoch: HistoryEpoch) {
        self.backoff.reset();
        self.epoch = Some(epoch);
        self.part_bytes = part.credit_bytes();
        let through = part.through;
        match part.kind {
            PartKind::Snapshot | PartKind::SnapshotEnd => {
                if !std::mem::replace(&mut self.is_in_snapshot, true) {
                    self.items.push_back((WatchItem::SnapshotBegin, None));
                }
                for event in part.events {
                    if let WatchEvent::Put { kv, .. } = event {
                        self.items.push_back((WatchItem::Current(kv), None));
                    }
                }
                if part.kind == PartKind::SnapshotEnd {
                    self.items
                        .push_back((WatchItem::SnapshotEnd(through), Some(through)));
                    self.continue_after(through);
                }
                return;
            }
            PartKind::Conflated => self.items.push_back((WatchItem::Gap, None)),
            PartKind::Changes | PartKind::Progress => {}
        }
        if part.events.is_empty() {
            match self.progress {
                Some(_) => self
                    .items
                    .push_back((WatchItem::Progress(through), Some(through))),
                None => self.position = Some(through),
            }
        }
        let mut events = part.events.into_iter().peekable();
        while let Some(event) = events.next() {
            let revision = event.revision();
            let position = match events.peek() {
                None => Some(through),
                // A watch can not continue between two events of the same revision.
                Some(next) => (next.revision() > revision).then_some(revision),
            };
            self.items.push_back((WatchItem::Change(event), position));
        }
        self.continue_after(through);
    }

    /// Sets the request to continue after `through`.
    fn continue_after(&mut self, through: Revision) {
        self.request.epoch = self.epoch;
        self.request.start = WatchStart::Revision(Revision(through.0 + 1));
    }

    /// Returns credit for consumed items to the server, if there is enough for a message.
    fn give_credit(&mut self) {
        let State::Open(open) = &mut self.state else {
            return;
        };
        open.credit_at = None;
        if self.owed_bytes * 2 < u64::from(self.request.credit_bytes) {
            return;
        }
        let bytes = u32::try_from(self.owed_bytes).unwrap_or(u32::MAX);
        if open.tell(WatchControl::Credit { bytes }) {
            self.owed_bytes = 0;
        } else {
            open.credit_at = Some(Instant::now() + CREDIT_RETRY);
        }
    }
}

impl Stream for Watch {
    type Item = Result<WatchItem, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_item(context)
    }
}

//! Requests on their way to the node: every protocol passes them to [`Inbox::ask`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_node::rights::Need;
use raftkv_protocol::{Failure, Request, Response};
use raftkv_raft::Time;
use raftkv_replica::{Hop, Input, Patience, ReadOptions, Token};
use raftkv_store::client::{Client, ClientKey};

use super::occupancy::Occupancy;
use super::pending::{Origin, Pending, Waiting};
use crate::access::{Admitted, LeaseCheck, Users};
use crate::load::Traced;
use crate::metrics::{Asking, RequestKind};
use crate::queues::{Clock, LocalEvents};

/// A received request.
#[derive(Debug)]
pub(crate) struct Asked {
    pub(crate) request: Admitted,
    pub(crate) client: Client,
    pub(crate) hop: Hop,
    pub(crate) patience: Patience,
    pub(crate) timeout: Duration,
}

/// A request refused before it reached the node, with the receiver of the answer.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) asking: Asking,
    pub(crate) failure: Failure,
    pub(crate) origin: Origin,
}

/// A check that waits for the answer to a pending request, with its client, deadline and patience.
type WaitingCheck = (Box<LeaseCheck>, Client, Time, Patience);

/// Requests that wait for the next batch of the loop or for their answer.
#[derive(Debug)]
pub(crate) struct Inbox {
    users: Arc<Users>,
    clock: Clock,
    events: Rc<LocalEvents>,
    refusals: RefCell<Vec<Refusal>>,
    pending: RefCell<Pending>,
    checks: RefCell<BTreeMap<Token, WaitingCheck>>,
    occupancy: RefCell<Occupancy>,
    is_closed: Cell<bool>,
}

impl Inbox {
    /// Creates an inbox without requests, which passes them on through `events`.
    pub(crate) fn new(
        events: Rc<LocalEvents>,
        clock: Clock,
        (max_pending_requests, max_pending_bytes): (usize, usize),
        users: Arc<Users>,
    ) -> Inbox {
        Inbox {
            users,
            clock,
            occupancy: RefCell::new(Occupancy::new(max_pending_requests, max_pending_bytes)),
            events,
            refusals: RefCell::default(),
            pending: RefCell::default(),
            checks: RefCell::default(),
            is_closed: Cell::new(false),
        }
    }

    /// Queues a request, whose answer goes to `origin`. Refuses it at once if the pending requests are too many or
    /// too large, and its client has a large share of them.
    pub(crate) fn ask(&self, asked: Asked, origin: Origin) {
        // The event loop has searched the pending requests for this one too early (R161).
        if matches!(asked.request.request, Request::Write(_)) && origin.is_cancelled() {
            return;
        }
        let Admitted {
            mut request,
            check,
            guard,
            further_keys,
        } = asked
            .request
            .audited(&asked.client, asked.hop, &self.users)
            .guarded(&self.users);
        let call = self
            .users
            .load
            .arriving(Traced::new(&asked.client, asked.hop, &request));
        // A forwarded write names its sender already.
        if let (Request::Write(command), Hop::First) = (&mut request, asked.hop) {
            command.set_sender(asked.client.sender());
        }
        let size_bytes = size_bytes(&request);
        let asking = Asking {
            kind: RequestKind::of(&request),
            hop: asked.hop,
        };
        let mut occupancy = self.occupancy.borrow_mut();
        let counted = match occupancy.admit(&self.pending.borrow(), &asked.client, &request, size_bytes) {
            Ok(counted) => counted,
            Err(failure) => return self.refuse(asking, failure, origin),
        };
        let now = self.clock.now();
        let waiting = Waiting {
            origin,
            asking,
            call: call.accept(),
            since: now,
            need: guard.as_ref().and_then(|_| Need::of(&request)).map(Box::new),
            guard,
        };
        let token = self.pending.borrow_mut().insert(waiting, size_bytes);
        if let Some(owner) = counted {
            occupancy.add(token, owner, size_bytes);
        }
        let deadline = now.after(asked.timeout);
        let client = match request {
            Request::Range(_) | Request::History(_) | Request::Backup(_) => asked.client.share(),
            _ => ClientKey::Unknown,
        };
        if let Some(check) = check {
            self.checks
                .borrow_mut()
                .insert(token, (check, asked.client, deadline, asked.patience));
        }
        self.events.push(Input::Request {
            token,
            request,
            hop: asked.hop,
            deadline,
            patience: asked.patience,
            read: ReadOptions { client, further_keys },
        });
    }

    /// Passes an answer to the check that waits for it, if any. Returns the response for the client; `None`: the
    /// check has queued another request.
    pub(crate) fn follow_up(
        &self,
        token: Token,
        origin: Origin,
        response: Response,
    ) -> Option<(Origin, Response)> {
        self.occupancy.borrow_mut().remove(token);
        let Some((check, client, deadline, patience)) = self.checks.borrow_mut().remove(&token) else {
            return Some((origin, response));
        };
        match check.next(response) {
            ControlFlow::Break(response) => Some((origin, response)),
            ControlFlow::Continue(request) => {
                let (hop, timeout) = (Hop::First, deadline.since(self.clock.now()));
                self.ask(
                    Asked {
                        request,
                        client,
                        hop,
                        patience,
                        timeout,
                    },
                    origin,
                );
                None
            }
        }
    }

    /// Queues an error for a request that never reaches the node. The loop sends it with the next batch,
    /// because only the loop knows the current header.
    fn refuse(&self, asking: Asking, failure: Failure, origin: Origin) {
        let refusal = Refusal {
            asking,
            failure,
            origin,
        };
        self.refusals.borrow_mut().push(refusal);
        self.events.wake();
    }

    pub(crate) fn take_refusals(&self) -> Vec<Refusal> {
        self.refusals.take()
    }

    /// Closes the inbox after the end of the loop: later requests are ignored.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.get()
    }

    pub(crate) fn pending(&self) -> std::cell::RefMut<'_, Pending> {
        self.pending.borrow_mut()
    }
}

fn size_bytes(request: &Request) -> usize {
    match request {
        Request::Write(command) => command.encoded().len(),
        Request::Get { key, .. } => key.len(),
        Request::Range(range) => range.span.from.len() + range.cursor.as_ref().map_or(0, Bytes::len),
        Request::History(history) => history.cursor.as_ref().map_or(0, Bytes::len),
        Request::LeaseKeys { from, .. } => from.len(),
        Request::Watch(watch) => watch.span.from.len(),
        Request::Backup(_)
        | Request::Status
        | Request::Auth(_)
        | Request::MemberTable(_)
        | Request::NodeInfo
        | Request::RaiseClusterVersion
        | Request::Member(_)
        | Request::Scrub(_)
        | Request::Lease(_)
        | Request::WatchControl(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{CheckedCommand, Command, Condition, ErrorCode, Limits, RequestId};
    use tokio::sync::{mpsc, oneshot};

    use super::*;
    use crate::queues::EventQueue;
    use crate::runtime::{AnswerQueue, Recipient};

    /// A receiver that never cancels.
    fn connection() -> Origin {
        let ((answers, received), client) = (mpsc::unbounded_channel(), String::new());
        // A closed queue would cancel the writes.
        std::mem::forget(received);
        Origin::Call(Recipient::Queue(
            Arc::new(AnswerQueue { answers, client }),
            RequestId(1),
        ))
    }

    fn write(value: &[u8]) -> Asked {
        let put = Command::Put {
            key: b"k",
            value,
            condition: Condition::Always,
            ttl_ms: None,
        };
        Asked {
            request: Request::Write(CheckedCommand::new(&put, &Limits::default()).expect("valid")).into(),
            client: Client::default(),
            hop: Hop::First,
            patience: Patience::Election,
            timeout: Duration::from_secs(1),
        }
    }

    #[test]
    fn requests_that_hold_too_many_bytes_are_refused_until_some_are_answered() {
        let local_events = Rc::new(LocalEvents::beside(&EventQueue::default()));
        let inbox = Inbox::new(local_events.clone(), Clock::start(), (100, 2500), Arc::default());
        let ask = || inbox.ask(write(&[0; 1000]), connection());
        (0..3).for_each(|_| ask());
        let refusals = inbox.take_refusals();
        assert_eq!(refusals.len(), 1);
        assert_eq!(refusals[0].failure.code, ErrorCode::Overloaded);
        let mut events = Vec::new();
        local_events.swap(&mut events);
        let [Input::Request { token, .. }, Input::Request { .. }] = events[..] else {
            panic!("expected two requests, got {events:?}");
        };
        assert!(inbox.pending().remove(token).is_some());
        ask();
        assert!(inbox.take_refusals().is_empty());
    }

    #[test]
    fn a_cancelled_write_is_found_among_the_pending_ones_or_never_gets_there() {
        let local_events = Rc::new(LocalEvents::beside(&EventQueue::default()));
        let inbox = Inbox::new(local_events.clone(), Clock::start(), (100, 2500), Arc::default());
        let ask = |caller| inbox.ask(write(b"v"), Origin::Call(Recipient::Caller(caller)));
        let [early, late, waiting] = [(); 3].map(|()| oneshot::channel());
        drop(early.1);
        [early.0, waiting.0, late.0].into_iter().for_each(ask);
        drop(late.1);
        let mut events = Vec::new();
        local_events.swap(&mut events);
        let [Input::Request { .. }, Input::Request { token, .. }] = events[..] else {
            panic!("expected two requests, got {events:?}");
        };
        assert_eq!(inbox.pending().cancelled(), [token].into());
    }

    #[test]
    fn a_client_that_fills_a_limit_leaves_room_for_its_renewals_and_for_others() {
        let renewal = Command::RenewLeases { ids: Vec::new() };
        let renewal = Request::Write(CheckedCommand::new(&renewal, &Limits::default()).expect("valid"));
        for limits in [
            (100, 1 << 20),
            (1000, 100 * size_bytes(&write(b"v").request.request)),
        ] {
            let local_events = Rc::new(LocalEvents::beside(&EventQueue::default()));
            let inbox = Inbox::new(local_events, Clock::start(), limits, Arc::default());
            let admits = |user: &str, request: Admitted| {
                let client = Client::new(Some(user.into()), None);
                let asked = Asked {
                    request,
                    client,
                    ..write(b"")
                };
                inbox.ask(asked, connection());
                inbox.take_refusals().is_empty()
            };
            let flood = |user| (0..500).filter(|_| admits(user, write(b"v").request)).count();
            assert_eq!((flood("first"), flood("second")), (100, 13));
            assert!(admits("quiet", write(b"v").request));
            assert!(admits("first", renewal.clone().into()));
            assert!(admits("first", Request::Status.into()));
        }
    }
}

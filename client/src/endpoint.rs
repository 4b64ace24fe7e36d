//! Address of a server, and the connections to it.

use std::future::poll_fn;
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use raftkv_protocol::{Address, Request};
use raftkv_tls::ClientTls;
use tokio::runtime::{Handle, Id};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::call::{Call, Delivery, Undelivered, Waiter};
use crate::connection::Trust;
use crate::home::Home;
use crate::lane;
use crate::login::Credentials;
use crate::per_runtime::{PerRuntime, is_elsewhere};
use crate::silence::Silence;

/// Options of the connections to a server.
#[derive(Clone, Debug)]
pub(crate) struct Dialling {
    /// Number of connections to each server.
    pub(crate) connections: NonZeroUsize,
    /// TLS settings; `None` for connections without TLS.
    pub(crate) tls: Option<Arc<ClientTls>>,
    pub(crate) trust: Trust,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) silence: Silence,
    pub(crate) home: Home,
}

/// Sender of requests to the task of a connection; see [`lane::run`].
#[derive(Clone, Debug)]
pub(crate) struct LaneSender {
    calls: mpsc::Sender<Call>,
    /// Runtime of the connection's task.
    runtime: Id,
}

/// Reason why a connection's task did not accept a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotTaken {
    /// The task's queue is full.
    Full,
    /// The task's runtime has ended.
    Closed,
}

/// Server with the connections to it, which are opened when they are first needed. Each
/// runtime has its own connections.
#[derive(Debug)]
pub(crate) struct Endpoint {
    address: Address,
    dialling: Dialling,
    lanes: PerRuntime<Lanes>,
}

/// Connections of one runtime to one server, used in turn.
#[derive(Debug)]
struct Lanes {
    lanes: Box<[OnceLock<LaneSender>]>,
    next: AtomicUsize,
}

impl Endpoint {
    pub(crate) fn new(address: Address, dialling: &Dialling) -> Arc<Endpoint> {
        Arc::new(Endpoint {
            address,
            dialling: dialling.clone(),
            lanes: PerRuntime::new(),
        })
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    /// Makes one attempt of a request.
    pub(crate) async fn call(&self, request: Request, deadline: Instant) -> Delivery {
        self.lane().call(request, deadline).await
    }

    /// Returns the next connection of the current runtime.
    pub(crate) fn lane(&self) -> LaneSender {
        let make = || Lanes::new(self.dialling.connections);
        self.lanes.with(make, |lanes| {
            let connect = || {
                let (sender, calls) = mpsc::channel(lane::QUEUE_LIMIT);
                tokio::spawn(lane::run(self.address.clone(), self.dialling.clone(), calls));
                LaneSender {
                    calls: sender,
                    runtime: Handle::current().id(),
                }
            };
            lanes.next().get_or_init(connect).clone()
        })
    }
}

impl Lanes {
    fn new(connections: NonZeroUsize) -> Lanes {
        Lanes {
            lanes: (0..connections.get()).map(|_| OnceLock::new()).collect(),
            next: AtomicUsize::new(0),
        }
    }

    fn next(&self) -> &OnceLock<LaneSender> {
        let turn = self.next.fetch_add(1, Ordering::Relaxed) % self.lanes.len();
        &self.lanes[turn]
    }
}

impl LaneSender {
    /// Passes a call to the connection's task without waiting.
    pub(crate) fn try_send(&self, call: Call) -> Result<(), NotTaken> {
        self.calls.try_send(call).map_err(|error| match error {
            TrySendError::Full(_) => NotTaken::Full,
            TrySendError::Closed(_) => NotTaken::Closed,
        })
    }

    /// Reports whether the current code runs in another runtime than the
    /// connection, which may be suspended then.
    pub(crate) fn is_elsewhere(&self) -> bool {
        is_elsewhere(self.runtime)
    }

    /// Makes one attempt of a request.
    pub(crate) async fn call(&self, request: Request, deadline: Instant) -> Delivery {
        let (answer, delivery) = oneshot::channel();
        let call = Call {
            request,
            deadline,
            waiter: Waiter::One(answer),
        };
        if let Err(full) = self.calls.try_send(call) {
            let TrySendError::Full(call) = full else {
                return Err(Undelivered::Closed);
            };
            match timeout_at(deadline, self.calls.send(call)).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(Undelivered::Closed),
                Err(_) => return Err(Undelivered::ExpiredUnsent),
            }
        }
        self.delivered(delivery, deadline).await
    }

    /// Waits for the outcome of a call that was just passed to the task.
    async fn delivered(&self, mut delivery: oneshot::Receiver<Delivery>, deadline: Instant) -> Delivery {
        let mut is_first_poll = true;
        let outcome = poll_fn(|context| match Pin::new(&mut delivery).poll(context) {
            Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
            // The runtime can not have changed since the call was passed on.
            Poll::Pending if std::mem::take(&mut is_first_poll) => Poll::Pending,
            Poll::Pending if self.is_elsewhere() => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        });
        let outcome = match outcome.await {
            Some(outcome) => outcome,
            // The task of the connection normally enforces the deadline, but it may be suspended.
            None => match timeout_at(deadline, delivery).await {
                Ok(outcome) => outcome,
                Err(_) => return Err(Undelivered::ExpiredSent),
            },
        };
        outcome.unwrap_or(Err(Undelivered::Abandoned))
    }
}

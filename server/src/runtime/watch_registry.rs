//! Registry of native clients' watches on the node thread, from request to end.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use raftkv_protocol::{ErrorCode, Failure, RequestId, WatchControl};

use super::client_outbox::ClientOutbox;
use crate::config::Bounds;
use crate::queues::Bundle;
use crate::rights::Need;
use crate::watch::ConnectionId;
use crate::workers::{WatchKey, WatchSender};

/// State of a native client's watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WatchState {
    /// The node checks whether it can begin. The client may send credit or cancel it before that.
    Asked {
        credit_bytes: u32,
        is_cancelled: bool,
    },
    Begun,
}

#[derive(Debug)]
struct Connection {
    outbox: Rc<ClientOutbox>,
    /// Each watch, with the right that it needs.
    watches: BTreeMap<RequestId, (WatchState, Need)>,
}

/// Messages of a client about a watch before it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SaidBefore {
    /// The client has added this much credit.
    Credit(u32),
    /// The client has cancelled the watch, or is gone.
    Cancelled,
}

/// All watches of native clients.
#[derive(Debug)]
pub(crate) struct WatchRegistry {
    watch_sender: WatchSender,
    bounds: Bounds,
    connections: RefCell<BTreeMap<ConnectionId, Connection>>,
    last_connection: Cell<u64>,
}

impl WatchRegistry {
    pub(crate) fn new(watch_sender: WatchSender, bounds: Bounds) -> WatchRegistry {
        WatchRegistry {
            watch_sender,
            bounds,
            connections: RefCell::default(),
            last_connection: Cell::new(0),
        }
    }

    pub(crate) fn watch_sender(&self) -> &WatchSender {
        &self.watch_sender
    }

    /// Creates the id of a new connection.
    pub(crate) fn name_connection(&self) -> ConnectionId {
        let name = self.last_connection.get() + 1;
        self.last_connection.set(name);
        ConnectionId(name)
    }

    /// Registers the watch request of a client.
    ///
    /// # Errors
    /// `overloaded` at the limit of watches, `bad_request` for a request id that is in use.
    pub(crate) fn ask(
        &self,
        outbox: &Rc<ClientOutbox>,
        request: RequestId,
        need: Need,
    ) -> Result<(), Failure> {
        let mut connections = self.connections.borrow_mut();
        let connection = connections
            .entry(outbox.connection())
            .or_insert_with(|| Connection {
                outbox: outbox.clone(),
                watches: BTreeMap::new(),
            });
        let max = self.bounds.max_connection_watches;
        if connection.watches.len() >= max {
            let message = format!("this connection has reached its limit of {max} watches");
            return Err(Failure::new(ErrorCode::Overloaded, message));
        }
        if connection.watches.contains_key(&request) {
            let message = format!("request id {} belongs to an active watch", request.0);
            return Err(Failure::new(ErrorCode::BadRequest, message));
        }
        let asked = WatchState::Asked {
            credit_bytes: 0,
            is_cancelled: false,
        };
        connection.watches.insert(request, (asked, need));
        Ok(())
    }

    /// Returns whether `permits` accepts the needs of all watches of a connection.
    pub(crate) fn are_permitted(&self, connection: ConnectionId, permits: impl Fn(&Need) -> bool) -> bool {
        let connections = self.connections.borrow();
        let mut watches = connections
            .get(&connection)
            .into_iter()
            .flat_map(|this| this.watches.values());
        watches.all(|(_, need)| permits(need))
    }

    /// Processes a client's message about its watch.
    pub(crate) fn control(&self, key: WatchKey, control: WatchControl) {
        let mut connections = self.connections.borrow_mut();
        let connection = connections.get_mut(&key.connection);
        // The watch may have just ended.
        let Some((state, _)) = connection.and_then(|this| this.watches.get_mut(&key.request)) else {
            return;
        };
        match (state, control) {
            (WatchState::Begun, control) => self.watch_sender.control(key, control),
            (WatchState::Asked { credit_bytes, .. }, WatchControl::Credit { bytes }) => {
                *credit_bytes = credit_bytes.saturating_add(bytes);
            }
            (WatchState::Asked { is_cancelled, .. }, WatchControl::Cancel) => *is_cancelled = true,
        }
    }

    /// Marks a watch as begun.
    pub(super) fn begin(&self, key: WatchKey) -> SaidBefore {
        let mut connections = self.connections.borrow_mut();
        let connection = connections.get_mut(&key.connection);
        let Some(connection) = connection else {
            return SaidBefore::Cancelled;
        };
        match connection.watches.get_mut(&key.request) {
            Some((state, _)) => match *state {
                WatchState::Asked {
                    credit_bytes,
                    is_cancelled: false,
                } => {
                    *state = WatchState::Begun;
                    SaidBefore::Credit(credit_bytes)
                }
                WatchState::Asked { .. } | WatchState::Begun => {
                    connection.watches.remove(&key.request);
                    SaidBefore::Cancelled
                }
            },
            None => SaidBefore::Cancelled,
        }
    }

    /// Removes a watch that has ended or never began.
    pub(super) fn ended(&self, key: WatchKey) {
        let mut connections = self.connections.borrow_mut();
        if let Some(connection) = connections.get_mut(&key.connection) {
            connection.watches.remove(&key.request);
            if connection.watches.is_empty() {
                connections.remove(&key.connection);
            }
        }
    }

    /// Ends the watches of a closed connection.
    pub(crate) fn closed(&self, connection: ConnectionId) {
        if self.connections.borrow_mut().remove(&connection).is_some() {
            self.watch_sender.closed(connection);
        }
    }

    /// Adds the output of the watch thread to the connection's outbox, and returns that if the connection
    /// still exists.
    pub(super) fn deliver(&self, connection: ConnectionId, bundle: Bundle) -> Option<Rc<ClientOutbox>> {
        let outbox = self.connections.borrow().get(&connection)?.outbox.clone();
        outbox.take_frames(&bundle.bytes, bundle.charged);
        for request in bundle.ended {
            self.ended(WatchKey { connection, request });
        }
        Some(outbox)
    }

    /// Has every watch ended, and has its client received the end?
    pub(super) fn is_empty(&self) -> bool {
        self.connections.borrow().is_empty() && self.watch_sender.watching() == 0
    }
}

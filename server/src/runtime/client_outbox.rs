//! Outgoing answers of a native connection.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::rc::Rc;

use bytes::BytesMut;
use raftkv_protocol::{Answer, RequestId, Response, encode_response};
use raftkv_tls::{Flushed, Stream, common_name};
use tokio::sync::Notify;

use super::memory::{MemoryBudget, Reservation, Transfer, UNCOUNTED_BYTES, page_bytes};
use crate::client::ClientKey;
use crate::config::Bounds;
use crate::transport::socket;
use crate::watch::ConnectionId;
use crate::workers::WatchSender;

/// Write side of a client's connection, shared by the connection's task and the event loop.
///
/// Answers are encoded into one buffer, which the loop writes once per batch. The connection's own task
/// writes the rest if the socket does not take everything. Beyond a limit answers are queued unencoded (they
/// share the store's memory), and the connection reads no further request until the client has taken its
/// answers.
#[derive(Debug)]
pub(crate) struct ClientOutbox {
    stream: Rc<Stream>,
    bounds: Bounds,
    connection: ConnectionId,
    /// Notified when frames of watches have been sent.
    watch_sender: WatchSender,
    state: RefCell<State>,
    transfer: Transfer,
    /// Memory of the unsent answers.
    held: RefCell<Reservation>,
    /// Signals that the socket did not take everything.
    stalled: Notify,
    /// Signals that another request can be read.
    room: Notify,
    /// Signals that the connection is finishing and may be idle.
    idle: Notify,
}

#[derive(Debug, Default)]
struct State {
    unsent: BytesMut,
    waiting: VecDeque<(RequestId, Response)>,
    /// Memory of the pages in `waiting`.
    waiting_bytes: usize,
    /// Memory of the large requests that have no answer yet.
    requests: BTreeMap<RequestId, Reservation>,
    /// Total bytes added to `unsent` so far, and total bytes sent.
    put_bytes: u64,
    sent_bytes: u64,
    /// Unsent frames of watches: the position of their end, and the size that the watch thread accounted for
    /// them.
    of_watches: VecDeque<(u64, u64)>,
    /// Number of requests read but not answered yet.
    unanswered: usize,
    is_listed_for_flush: bool,
    is_finishing: bool,
    failed: Option<io::Error>,
}

/// Should the loop flush this connection at the end of its batch?
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    /// First answer of this batch for the connection: the loop must be notified.
    New,
    /// The loop will flush the connection already.
    Known,
}

impl ClientOutbox {
    pub(crate) fn new(
        stream: Rc<Stream>,
        bounds: Bounds,
        (connection, watch_sender): (ConnectionId, WatchSender),
        memory: &MemoryBudget,
    ) -> ClientOutbox {
        let (transfer, mut held) = (Transfer::default(), memory.response());
        held.depend_on(Some(&transfer));
        ClientOutbox {
            transfer,
            held: RefCell::new(held),
            stream,
            bounds,
            connection,
            watch_sender,
            state: RefCell::default(),
            stalled: Notify::new(),
            room: Notify::new(),
            idle: Notify::new(),
        }
    }

    /// Counts a request that was read.
    pub(crate) fn note_request(&self) {
        self.state.borrow_mut().unanswered += 1;
    }

    pub(crate) fn hold_until_answer(&self, request: RequestId, held: Reservation) {
        self.state.borrow_mut().requests.insert(request, held);
    }

    pub(crate) fn transfer(&self) -> &Transfer {
        &self.transfer
    }

    /// Counts the unsent answers, and returns the size up to which further ones are encoded.
    fn count_unsent(&self, state: &State) -> usize {
        let mut held = self.held.borrow_mut();
        held.set(state.unsent.len() + state.waiting_bytes);
        match held.bytes() > UNCOUNTED_BYTES && held.is_exceeded() {
            true => UNCOUNTED_BYTES,
            false => self.bounds.max_connection_unsent_bytes,
        }
    }

    /// The owner of the shares that the connection takes.
    pub(super) fn owner(&self) -> ClientKey {
        self.held.borrow().owner().clone()
    }

    /// Id of the connection.
    pub(crate) fn connection(&self) -> ConnectionId {
        self.connection
    }

    /// Address of the client, with the name in its certificate if it has one.
    pub(crate) fn client(&self) -> String {
        let address = self.stream.peer_address();
        let address = address.map_or_else(|| "an unknown address".to_owned(), |address| address.to_string());
        let chain = self.stream.peer_certificates();
        match chain.and_then(|chain| common_name(chain.first()?)) {
            Some(name) => format!("{name} at {address}"),
            None => address,
        }
    }

    /// Removes a watch request from the unanswered ones: a watch goes on, and no shutdown waits for it.
    pub(crate) fn note_begun(&self) {
        let state = &mut *self.state.borrow_mut();
        state.unanswered = state.unanswered.saturating_sub(1);
    }

    /// Adds whole frames of watches. The watch thread has its own limit for unsent frames.
    pub(crate) fn take_frames(&self, frames: &[u8], charged: u64) {
        let state = &mut *self.state.borrow_mut();
        state.unsent.extend_from_slice(frames);
        state.put_bytes += frames.len() as u64;
        state.of_watches.push_back((state.put_bytes, charged));
    }

    /// Marks the connection for the next flush, and returns whether the loop must be notified.
    pub(crate) fn list(&self) -> Listing {
        if std::mem::replace(&mut self.state.borrow_mut().is_listed_for_flush, true) {
            Listing::Known
        } else {
            Listing::New
        }
    }

    /// Adds the answer of a request counted by `note_request`.
    pub(crate) fn answer(&self, request: RequestId, response: Response) -> Listing {
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        state.unanswered = state.unanswered.saturating_sub(1);
        state.requests.remove(&request);
        if state.waiting.is_empty() && state.unsent.len() < self.count_unsent(state) {
            state.encode(request, &response);
        } else {
            state.waiting_bytes += own_bytes(&response);
            state.waiting.push_back((request, response));
        }
        drop(guard);
        self.list()
    }

    /// Writes as much as the socket takes and leaves the rest to the connection's task. The loop calls it
    /// once per batch.
    pub(crate) fn flush(&self) {
        let state = &mut *self.state.borrow_mut();
        state.is_listed_for_flush = false;
        let (limit, sent_before) = (self.count_unsent(state), state.sent_bytes);
        match state.write(&self.stream, limit) {
            Ok(Flushed::All) => {}
            Ok(Flushed::Part) => self.stalled.notify_one(),
            Err(error) => {
                state.failed = Some(error);
                self.stalled.notify_one();
            }
        }
        self.transfer.add((state.sent_bytes - sent_before) as usize);
        self.count_unsent(state);
        let passed_on = state.charges_that_left();
        if passed_on > 0 {
            self.watch_sender.written(self.connection, passed_on);
        }
        if state.is_finishing {
            self.idle.notify_one();
        } else if state.has_room(&self.bounds) {
            self.room.notify_one();
        }
    }

    /// Stops reading requests, and ends the connection when the pending ones are answered. Used when the
    /// properties announced in its handshake no longer hold.
    pub(crate) fn finish(&self) {
        self.state.borrow_mut().is_finishing = true;
        self.idle.notify_one();
    }

    /// Waits until a finishing connection is idle.
    pub(crate) async fn finished(&self) {
        loop {
            self.idle.notified().await;
            if self.state.borrow().is_finishing && self.is_idle() {
                return;
            }
        }
    }

    /// Writes the data that the loop could not write, until the connection ends.
    ///
    /// # Errors
    /// When the socket fails.
    pub(crate) async fn write_rest(&self) -> io::Result<std::convert::Infallible> {
        loop {
            self.stalled.notified().await;
            if let Some(error) = self.state.borrow_mut().failed.take() {
                return Err(error);
            }
            self.stream.writable().await?;
            self.flush();
        }
    }

    /// Waits until the connection may have another pending request.
    pub(crate) async fn wait_for_room(&self) {
        while !self.has_room() {
            self.room.notified().await;
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.state.borrow().has_room(&self.bounds)
    }

    /// Is every request answered, and every answer sent?
    pub(crate) fn is_idle(&self) -> bool {
        let state = self.state.borrow();
        state.unanswered == 0
            && state.unsent.is_empty()
            && state.waiting.is_empty()
            && !self.stream.has_unsent()
    }
}

/// Memory of an answer that it does not share with the store.
fn own_bytes(response: &Response) -> usize {
    match &response.outcome {
        Ok(Answer::Range(page)) => page_bytes(page),
        _ => 0,
    }
}

impl State {
    fn write(&mut self, stream: &Stream, limit: usize) -> io::Result<Flushed> {
        loop {
            let before = self.unsent.len();
            let flushed = socket::flush(stream, &mut self.unsent)?;
            self.sent_bytes += (before - self.unsent.len()) as u64;
            if flushed == Flushed::Part || self.waiting.is_empty() {
                return Ok(flushed);
            }
            while self.unsent.len() < limit
                && let Some((request, response)) = self.waiting.pop_front()
            {
                self.waiting_bytes -= own_bytes(&response);
                self.encode(request, &response);
            }
        }
    }

    fn encode(&mut self, request: RequestId, response: &Response) {
        let before = self.unsent.len();
        encode_response(&mut self.unsent, request, response);
        self.put_bytes += (self.unsent.len() - before) as u64;
    }

    /// Accounted size of the frames that were sent since the last call.
    fn charges_that_left(&mut self) -> u64 {
        let mut left = 0;
        while let Some((_, charged)) = self.of_watches.pop_front_if(|(end, _)| *end <= self.sent_bytes) {
            left += charged;
        }
        left
    }

    fn has_room(&self, bounds: &Bounds) -> bool {
        !self.is_finishing
            && self.unanswered < bounds.max_connection_requests
            && self.waiting.is_empty()
            && self.unsent.len() < bounds.max_connection_unsent_bytes
    }
}

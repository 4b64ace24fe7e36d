//! The unsent answers of a connection.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::{Buf, Bytes, BytesMut};
use raftkv_protocol::internal::{begin_watch_response, encode_watch_part};
use raftkv_protocol::{Answer, ErrorCode, Failure, KeyValue, OpResult, RequestId, Response, encode_response};
use raftkv_tls::{Flushed, Stream};

use crate::config::Bounds;
use crate::runtime::{MemoryBudget, Reservation, Transfer, UNCOUNTED_BYTES, page_bytes};
use crate::transport::socket;
use crate::workers::{Form, Received};

/// Size up to which the parts of watches are copied for one write. A larger part is sent from its shared encoding.
pub(super) const COPIED_PART_BYTES: usize = 32 << 10;

/// Size up to which a queued value is not counted. The limit of the connection's requests bounds those.
const LARGE_VALUE_BYTES: usize = 16 << 10;

/// Memory of queued answers that a connection may have beyond the budget.
const ALWAYS_QUEUED_BYTES: usize = 1 << 20;

const TOO_MANY_VALUES: &str =
    "this connection asks for large values faster than it reads them; the read changed nothing, retry";

/// Answers are encoded into one buffer, which is written once for all that have arrived together. Beyond a limit they are
/// queued unencoded, and the connection reads no further request until the client has taken its answers. A queued value that
/// does not share the store's memory counts against the budget. Beyond that, its read is refused, and the client repeats it.
#[derive(Debug)]
pub(super) struct Outbox {
    most_requests: usize,
    most_unsent_bytes: usize,
    unsent: BytesMut,
    /// The end of the last frame in `unsent`.
    large_part: Bytes,
    /// Length of `unsent` through its last part of a watch.
    through_parts: usize,
    /// Each answer with the memory for which it counts.
    waiting: VecDeque<(RequestId, Response, usize)>,
    /// The sum of that memory.
    waiting_bytes: usize,
    /// Memory of the large requests that have no answer yet.
    requests: BTreeMap<RequestId, Reservation>,
    /// Number of requests read but not answered yet.
    unanswered: usize,
    /// Memory of the unsent answers.
    held: Reservation,
    transfer: Transfer,
}

impl Outbox {
    pub(super) fn new(bounds: &Bounds, memory: &MemoryBudget, transfer: &Transfer) -> Outbox {
        let mut held = memory.response();
        held.depend_on(Some(transfer));
        Outbox {
            most_requests: bounds.max_connection_requests,
            most_unsent_bytes: bounds.max_connection_unsent_bytes,
            unsent: BytesMut::new(),
            large_part: Bytes::new(),
            through_parts: 0,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            requests: BTreeMap::new(),
            unanswered: 0,
            held,
            transfer: transfer.clone(),
        }
    }

    /// Returns whether the connection may read another request.
    pub(super) fn has_room(&self) -> bool {
        self.unanswered < self.most_requests
            && self.waiting.is_empty()
            && self.unsent.len() < self.most_unsent_bytes
    }

    /// Counts a request that gets one answer. Returns [`Outbox::has_room`].
    pub(super) fn note_request(&mut self) -> bool {
        self.unanswered += 1;
        self.has_room()
    }

    pub(super) fn hold_until_answer(&mut self, request: RequestId, held: Reservation) {
        self.requests.insert(request, held);
    }

    /// Adds the answer of a counted request.
    pub(super) fn answer(&mut self, request: RequestId, response: Response) {
        self.unanswered -= 1;
        self.requests.remove(&request);

        if self.waiting.is_empty() && self.large_part.is_empty() && self.unsent.len() < self.count_unsent() {
            encode_response(&mut self.unsent, request, &response);
        } else {
            let (bytes, has_values) = (own_bytes(&response), large_values(&response).next().is_some());
            self.waiting_bytes += bytes;
            self.waiting.push_back((request, response, bytes));
            if has_values {
                self.limit_values();
            }
        }
    }

    /// Counts the queued values that the store has dropped meanwhile, and refuses the latest reads if they exceed the budget.
    fn limit_values(&mut self) {
        self.waiting_bytes = 0;
        let is_exceeded = self.held.is_exceeded();
        for (_, response, bytes) in &mut self.waiting {
            if large_values(response).next().is_some() {
                *bytes = own_bytes(response);
                if is_exceeded && *bytes > 0 && self.waiting_bytes >= ALWAYS_QUEUED_BYTES {
                    response.outcome = Err(Failure::new(ErrorCode::Overloaded, TOO_MANY_VALUES));
                    *bytes = 0;
                }
            }
            self.waiting_bytes += *bytes;
        }
        self.count_unsent();
    }

    /// Returns whether all parts of watches are sent. Further ones stay in the queue that the watch thread limits.
    pub(super) fn takes_parts(&self) -> bool {
        self.through_parts == 0 && self.large_part.is_empty()
    }

    /// Adds a part of a watch, or its failure. Only the last one before a flush may be large.
    pub(super) fn add_part(&mut self, received: Received) {
        assert!(
            self.large_part.is_empty(),
            "a frame is complete before the next one begins"
        );
        let (request, header) = (received.request, received.header);
        match received.outcome {
            Ok(_) => {
                let part = encoded(&received).expect("it is a part");
                begin_watch_response(&mut self.unsent, request, &header, part);
                match part.len() <= COPIED_PART_BYTES {
                    true => self.unsent.extend_from_slice(part),
                    false => self.large_part = part.clone(),
                }
            }
            Err(failure) => {
                let outcome = Err(*failure);
                encode_response(&mut self.unsent, request, &Response { header, outcome });
            }
        }
        self.through_parts = self.unsent.len();
    }

    /// Writes as much as the socket takes.
    pub(super) fn flush(&mut self, stream: &Stream) -> io::Result<Flushed> {
        loop {
            let before = self.unsent.len();
            let mut flushed = socket::flush(stream, &mut self.unsent)?;
            let sent = before - self.unsent.len();
            self.through_parts = self.through_parts.saturating_sub(sent);
            self.transfer.add(sent);
            if flushed == Flushed::All && !self.large_part.is_empty() {
                let before = self.large_part.len();
                flushed = socket::write(stream, &mut self.large_part)?;
                self.transfer.add(before - self.large_part.remaining());
                if self.large_part.is_empty() {
                    // The empty rest would keep the whole part.
                    self.large_part = Bytes::new();
                }
            }
            self.count_unsent();
            if flushed == Flushed::Part || self.waiting.is_empty() {
                return Ok(flushed);
            }
            while self.unsent.len() < self.count_unsent()
                && let Some((request, response, bytes)) = self.waiting.pop_front()
            {
                self.waiting_bytes -= bytes;
                encode_response(&mut self.unsent, request, &response);
            }
        }
    }

    /// Counts the unsent answers, and returns the size up to which further ones are encoded.
    fn count_unsent(&mut self) -> usize {
        self.held.set(self.unsent.len() + self.waiting_bytes);
        match self.held.bytes() > UNCOUNTED_BYTES && self.held.is_exceeded() {
            true => UNCOUNTED_BYTES,
            false => self.most_unsent_bytes,
        }
    }
}

/// The bytes of a part, which the first of its receivers makes; `None`: the watch has failed.
pub(super) fn encoded(received: &Received) -> Option<&Bytes> {
    let shared = received.outcome.as_ref().ok()?;
    Some(
        &shared
            .encoded(Form::Native, || (encode_watch_part(&shared.part), 0))
            .message,
    )
}

/// Memory of an answer that it does not share with the store.
fn own_bytes(response: &Response) -> usize {
    match &response.outcome {
        Ok(Answer::Range(page)) => page_bytes(page),
        Ok(Answer::Txn(txn)) => results_bytes(&txn.results),
        _ => large_values(response)
            .filter(|value| value.is_unique())
            .map(Bytes::len)
            .sum(),
    }
}

/// Size of the values in the results of a transaction. The store can drop them at any time.
fn results_bytes(results: &[OpResult]) -> usize {
    let size = |kvs: &[KeyValue]| -> usize { kvs.iter().map(|kv| kv.record.value.len()).sum() };
    let sizes = results.iter().map(|result| match result {
        OpResult::Put { previous } => size(previous.as_slice()),
        OpResult::Incremented { .. } => 0,
        OpResult::Deleted { previous: kvs, .. } | OpResult::Got { kvs, .. } => size(kvs),
        OpResult::Txn { results, .. } => results_bytes(results),
    });
    sizes.sum()
}

/// The value that a read of one key has found, if it is large enough to count.
fn large_values(response: &Response) -> impl Iterator<Item = &Bytes> {
    let value = match &response.outcome {
        Ok(
            Answer::Found(record)
            | Answer::Read {
                record: Some(record), ..
            },
        ) => Some(&record.value),
        _ => None,
    };
    value.into_iter().filter(|value| value.len() > LARGE_VALUE_BYTES)
}

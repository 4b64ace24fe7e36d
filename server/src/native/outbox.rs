//! The unsent answers of a connection.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::{Buf, Bytes, BytesMut};
use raftkv_protocol::{
    Answer, ErrorCode, Failure, RequestId, Response, begin_watch_response, encode_response, encode_watch_part,
};
use raftkv_tls::{Flushed, Stream};

use crate::config::Bounds;
use crate::load::answer_load;
use crate::runtime::{AnswerLost, MemoryBudget, Reservation, Transfer, UNCOUNTED_BYTES, page_bytes};
use crate::transport::socket;
use crate::workers::{Form, Received};

/// Size up to which the parts of watches are copied for one write. A larger part is sent from its shared encoding.
pub(super) const COPIED_PART_BYTES: usize = 32 << 10;

/// Memory of queued answers that a connection may have beyond the budget.
const ALWAYS_QUEUED_BYTES: usize = 64 << 10;

/// Memory of queued answers beyond which large ones of writes are lost. The link of another node is never closed for them.
const MAX_QUEUED_BYTES: usize = 128 << 20;

/// Size up to which an empty buffer is kept. The budget does not count it.
const KEPT_BYTES: usize = 64 << 10;

/// Size from which an answer is counted before it is encoded.
const LARGE_ANSWER_BYTES: usize = 256 << 10;

const TOO_MANY_VALUES: &str =
    "this connection asks for values faster than it reads them; the read changed nothing, retry";

/// Answers are encoded into one buffer, which is written once for all that have arrived together. Beyond a limit they are
/// queued unencoded, and the connection reads no further request until the client has taken its answers. Queued answers count
/// against the budget. Beyond that, the read of a value or a page is refused, and the client repeats it.
#[derive(Debug)]
pub(super) struct Outbox {
    max_requests: usize,
    max_unsent_bytes: usize,
    unsent: BytesMut,
    /// Its greatest length since it was empty. The buffer stays that large.
    longest_unsent: usize,
    /// The end of the last frame in `unsent`.
    large_part: Bytes,
    /// Length of `unsent` through its last part of a watch.
    through_parts: usize,
    waiting: Waiting,
    /// Whether a large answer has arrived since [`Outbox::take_large_news`].
    has_large_news: bool,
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
            max_requests: bounds.max_connection_requests,
            max_unsent_bytes: bounds.max_connection_unsent_bytes,
            unsent: BytesMut::new(),
            longest_unsent: 0,
            large_part: Bytes::new(),
            through_parts: 0,
            waiting: Waiting::default(),
            has_large_news: false,
            requests: BTreeMap::new(),
            unanswered: 0,
            held,
            transfer: transfer.clone(),
        }
    }

    /// Returns whether the connection may read another request.
    pub(super) fn has_room(&self) -> bool {
        self.unanswered < self.max_requests
            && self.waiting.answers.is_empty()
            && self.unsent.len() < self.max_unsent_bytes
    }

    pub(super) fn has_answered_all(&self) -> bool {
        self.unanswered == 0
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
    pub(super) fn answer(&mut self, request: RequestId, mut response: Response) {
        self.unanswered -= 1;
        self.requests.remove(&request);
        self.has_large_news |= answer_bytes(&response) >= LARGE_ANSWER_BYTES;
        if !self.has_large_news
            && self.waiting.answers.is_empty()
            && self.large_part.is_empty()
            && self.unsent.len() < self.count_unsent()
        {
            encode_response(&mut self.unsent, request, &response);
            return;
        }
        let takes_memory = || match &response.outcome {
            Ok(Answer::Range(page)) => page_bytes(page) > UNCOUNTED_BYTES,
            _ => value_of(&response).is_some_and(|value| self.waiting.is_new(value)),
        };
        let is_too_much =
            self.waiting.bytes >= ALWAYS_QUEUED_BYTES && takes_memory() && self.held.is_exceeded();
        if is_too_much {
            response.outcome = Err(Failure::new(ErrorCode::Overloaded, TOO_MANY_VALUES));
        }
        let is_large_write = || {
            matches!(response.outcome, Ok(Answer::Txn(_))) && answer_bytes(&response) >= LARGE_ANSWER_BYTES
        };
        if self.waiting.bytes >= MAX_QUEUED_BYTES && is_large_write() {
            response.outcome = Err(Failure::new(ErrorCode::OutcomeUnknown, AnswerLost.to_string()));
        }
        self.waiting.push(request, response);
        self.count_unsent();
    }

    /// Returns whether a large answer has arrived, which is counted and not encoded yet.
    pub(super) fn take_large_news(&mut self) -> bool {
        std::mem::take(&mut self.has_large_news)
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
            self.longest_unsent = self.longest_unsent.max(before);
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
            if self.unsent.is_empty() && std::mem::take(&mut self.longest_unsent) > KEPT_BYTES {
                self.unsent = BytesMut::new();
            }
            self.count_unsent();
            if flushed == Flushed::Part || self.waiting.answers.is_empty() {
                return Ok(flushed);
            }
            while self.unsent.len() < self.count_unsent()
                && let Some((request, response)) = self.waiting.pop()
            {
                encode_response(&mut self.unsent, request, &response);
            }
        }
    }

    /// Counts the unsent answers, and returns the size up to which further ones are encoded.
    fn count_unsent(&mut self) -> usize {
        self.held
            .set(self.unsent.len().max(self.longest_unsent) + self.waiting.bytes);
        match self.held.bytes() > UNCOUNTED_BYTES && self.held.is_exceeded() {
            true => UNCOUNTED_BYTES,
            false => self.max_unsent_bytes,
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

/// The answers that are not encoded yet. The store can drop a value at any time, so each counts, even while they share it.
#[derive(Debug, Default)]
struct Waiting {
    answers: VecDeque<(RequestId, Response)>,
    /// The number of answers that have each value, by its address and length. They count for it once.
    sharers: BTreeMap<(usize, usize), usize>,
    bytes: usize,
}

impl Waiting {
    /// Returns whether a value would take more memory than the refusal of its read.
    fn is_new(&self, value: &Bytes) -> bool {
        value.len() > TOO_MANY_VALUES.len() && !self.sharers.contains_key(&buffer_of(value))
    }

    fn push(&mut self, request: RequestId, response: Response) {
        let is_first = value_of(&response).is_none_or(|value| {
            let sharers = self.sharers.entry(buffer_of(value)).or_default();
            *sharers += 1;
            *sharers == 1
        });
        if is_first {
            self.bytes += answer_bytes(&response);
        }
        self.answers.push_back((request, response));
    }

    fn pop(&mut self) -> Option<(RequestId, Response)> {
        let (request, response) = self.answers.pop_front()?;
        let is_last = value_of(&response).map(buffer_of).is_none_or(|buffer| {
            let others = self.sharers.remove(&buffer).expect("it was counted") - 1;
            self.sharers.extend((others > 0).then_some((buffer, others)));
            others == 0
        });
        if is_last {
            self.bytes -= answer_bytes(&response);
        }
        Some((request, response))
    }
}

fn buffer_of(value: &Bytes) -> (usize, usize) {
    (value.as_ptr().addr(), value.len())
}

fn answer_bytes(response: &Response) -> usize {
    match &response.outcome {
        Ok(Answer::Range(page)) => page_bytes(page),
        outcome => answer_load(outcome).bytes_out as usize,
    }
}

/// The value that a read of one key has found.
fn value_of(response: &Response) -> Option<&Bytes> {
    match &response.outcome {
        Ok(Answer::Found(record)) => Some(&record.value),
        Ok(Answer::Read { record, .. }) => Some(&record.as_ref()?.value),
        _ => None,
    }
}

//! Effects of the current batch, and the tickets of pending requests.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{Response, Revision};
use raftkv_raft::Time;

use super::waits::Jobs;
use crate::client::ClientKey;
use crate::replica::{Effect, Hop, LogEvent, Token};

/// A pending request. The ticket cannot be copied and its answer consumes it, so no request is answered twice.
#[derive(Debug)]
#[must_use = "a request is pending until its ticket is answered"]
pub(crate) struct Ticket {
    token: Token,
    pub(crate) hop: Hop,
    /// Time at which the request times out.
    pub(crate) deadline: Time,
    /// Time until which the request waits for a leader.
    pub(crate) leader_deadline: Time,
}

impl Ticket {
    /// Name of the request in events and effects.
    pub(crate) fn token(&self) -> Token {
        self.token
    }

    /// Starts the wait for a leader. It lasts `leader_wait`, or until the deadline.
    pub(crate) fn start_leader_wait(&mut self, now: Time, leader_wait: Duration) {
        self.leader_deadline = self.deadline.min(now.after(leader_wait));
    }
}

/// Effects that the next poll returns.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    effects: Vec<Effect>,
    /// Tickets that were issued and not answered yet.
    waiting: usize,
    /// The clients that [`Node::name_reader`](crate::replica::Node::name_reader) has named in this batch.
    pub(crate) readers: BTreeMap<Token, ClientKey>,
    /// The keys that [`Node::name_further_keys`](crate::replica::Node::name_further_keys) has named in this batch.
    pub(crate) further_keys: BTreeMap<Token, Box<[Bytes]>>,
    shown_revision: Revision,
    /// The effects for the reader of the log, and for the reader of snapshots.
    pub(crate) log_reads: Jobs,
    pub(crate) snapshot_reads: Jobs,
}

impl Outbox {
    pub(crate) fn push(&mut self, effect: Effect) {
        match effect {
            Effect::Fetch(_) => self.log_reads.asked(),
            Effect::OpenSnapshot(_) | Effect::ReadPart { .. } => self.snapshot_reads.asked(),
            _ => {}
        }
        self.effects.push(effect);
    }

    pub(crate) fn log_event(&mut self, log_event: LogEvent) {
        self.effects.push(Effect::LogEvent(log_event));
    }

    /// Issues the ticket of a request that has arrived.
    pub(crate) fn issue(&mut self, token: Token, hop: Hop, deadline: Time) -> Ticket {
        self.waiting += 1;
        Ticket {
            token,
            hop,
            deadline,
            leader_deadline: deadline,
        }
    }

    /// Takes the client that was named for a request.
    pub(crate) fn take_reader(&mut self, ticket: &Ticket) -> ClientKey {
        self.readers.remove(&ticket.token).unwrap_or_default()
    }

    /// Takes the further keys that were named for a request.
    pub(crate) fn take_further_keys(&mut self, ticket: &Ticket) -> Option<Box<[Bytes]>> {
        self.further_keys.remove(&ticket.token)
    }

    /// The highest revision in the header of any answer so far.
    pub(crate) fn shown_revision(&self) -> Revision {
        self.shown_revision
    }

    /// Ends a request with its response.
    pub(crate) fn answer(&mut self, ticket: Ticket, response: Response) {
        self.shown_revision = self.shown_revision.max(response.header.revision);
        self.answer_by(ticket, |token| Effect::Answer { token, response });
    }

    /// Ends a request with an effect that takes over its token.
    #[allow(clippy::needless_pass_by_value, reason = "the answer consumes the ticket")]
    pub(crate) fn answer_by(&mut self, ticket: Ticket, effect: impl FnOnce(Token) -> Effect) {
        self.waiting -= 1;
        self.effects.push(effect(ticket.token));
    }

    /// Number of pending requests.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.effects.is_empty()
    }

    /// Moves the effects to `effects`. If that is empty, as usual, the two vectors are swapped and nothing is
    /// copied.
    pub(crate) fn drain_into(&mut self, effects: &mut Vec<Effect>) {
        if !self.readers.is_empty() {
            self.readers.clear();
        }
        if !self.further_keys.is_empty() {
            self.further_keys.clear();
        }
        if effects.is_empty() {
            std::mem::swap(effects, &mut self.effects);
        } else {
            effects.append(&mut self.effects);
        }
    }
}

//! Outputs of the current batch, and the tickets of pending requests.

use std::time::Duration;

use raftkv_protocol::{Address, NodeMessage, PeerMessage, Request, Response, Revision};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mutant, planted};

use super::waits::Jobs;
use crate::io::input::{Patience, ReadOptions};
use crate::io::output::Output;
use crate::{Hop, LogEvent, Token};

/// A pending request. The ticket cannot be copied and its answer consumes it, so no request is answered twice.
#[derive(Debug)]
#[must_use = "a request is pending until its ticket is answered"]
pub(crate) struct Ticket {
    token: Token,
    pub(crate) hop: Hop,
    patience: Patience,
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

    /// Returns whether the request waits for a leader until its deadline.
    pub(crate) fn is_patient(&self) -> bool {
        self.patience == Patience::Deadline && !mutant("patient_request_refused_early")
    }

    /// Starts the wait for a leader. It lasts `leader_wait` unless the request is patient, and ends at the deadline.
    pub(crate) fn start_leader_wait(&mut self, now: Time, leader_wait: Duration) {
        self.leader_deadline = match self.is_patient() {
            true => self.deadline,
            false => self.deadline.min(now.after(leader_wait)),
        };
    }
}

/// A request that no part of the node has taken yet.
#[derive(Debug)]
pub(crate) struct Asked {
    pub(crate) ticket: Ticket,
    pub(crate) request: Request,
    pub(crate) read: ReadOptions,
}

/// Outputs that the next poll returns.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    outputs: Vec<Output>,
    /// Tickets that were issued and not answered yet.
    waiting: usize,
    shown_revision: Revision,
    /// The effects for the reader of the log, and for the reader of snapshots.
    pub(crate) log_reads: Jobs,
    pub(crate) snapshot_reads: Jobs,
}

impl Outbox {
    pub(crate) fn push(&mut self, output: Output) {
        match output {
            Output::Fetch(_) => self.log_reads.asked(),
            Output::OpenSnapshot(_) | Output::ReadPart { .. } => self.snapshot_reads.asked(),
            _ => {}
        }
        self.outputs.push(output);
    }

    pub(crate) fn send(&mut self, to: &Address, message: NodeMessage) {
        let to = to.clone();
        self.push(Output::Send {
            to,
            message: PeerMessage::Node(message),
        });
    }

    /// Puts these outputs before all others of the batch.
    pub(crate) fn prepend(&mut self, outputs: Vec<Output>) {
        if !outputs.is_empty() {
            self.outputs.splice(..0, outputs);
        }
    }

    pub(crate) fn log_event(&mut self, log_event: LogEvent) {
        self.push(Output::LogEvent(log_event));
    }

    /// Issues the ticket of a request that has arrived.
    pub(crate) fn issue(&mut self, token: Token, hop: Hop, deadline: Time, patience: Patience) -> Ticket {
        self.waiting += 1;
        Ticket {
            token,
            hop,
            patience,
            deadline,
            leader_deadline: deadline,
        }
    }

    /// The highest revision in the header of any answer so far.
    pub(crate) fn shown_revision(&self) -> Revision {
        self.shown_revision
    }

    /// Ends a request with its response.
    pub(crate) fn answer(&mut self, ticket: Ticket, response: Response) {
        self.shown_revision = self.shown_revision.max(response.header.revision);
        planted!("answer_sent_twice" => self.push(Output::Answer { token: ticket.token, response: response.clone() }));
        self.answer_by(ticket, |token| Output::Answer { token, response });
    }

    /// Ends a request with an output that takes over its token.
    #[allow(clippy::needless_pass_by_value, reason = "the answer consumes the ticket")]
    pub(crate) fn answer_by(&mut self, ticket: Ticket, output: impl FnOnce(Token) -> Output) {
        self.waiting -= 1;
        self.push(output(ticket.token));
    }

    /// Number of pending requests.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.outputs.is_empty()
    }

    /// Moves the outputs to `outputs`. If that is empty, as usual, the two vectors are swapped and nothing is
    /// copied.
    pub(crate) fn drain_into(&mut self, outputs: &mut Vec<Output>) {
        if outputs.is_empty() {
            std::mem::swap(outputs, &mut self.outputs);
        } else {
            outputs.append(&mut self.outputs);
        }
    }
}

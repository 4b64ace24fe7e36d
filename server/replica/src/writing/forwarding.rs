//! Requests that this node has forwarded to the leader, because only a leader can carry them out. A request is
//! forwarded once, and sent again only if no leader has taken it.
//!
//! The answer to a write waits until this node has applied it, so that the client's next local read sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_protocol::{Address, Answer, ErrorCode, Reason, Request, Response, ScrubCommand};
use raftkv_raft::Time;
use raftkv_raft::simulation::{mark, planted};

use super::queue::WaitingWrite;
use crate::answer_size::answer_bytes;
use crate::membership::PendingChange;
use crate::state::expiry::Expiry;
use crate::state::outbox::{Outbox, Ticket};
use crate::state::shared::SharedState;
use crate::{ForwardOutcome, Output, Token};

/// Maximum time to wait for answers of a former leader once another node leads: it may be disconnected and
/// never answer. A longer election timeout extends it.
const FORMER_LEADER_ANSWERS_WITHIN: Duration = Duration::from_secs(1);

/// Maximum time for which an answer waits for the local store. A node that lags more still reports the result.
const APPLIED_WITHIN: Duration = Duration::from_secs(1);

/// Size of the keys and values in such answers. The budget of memory does not see them, so further ones pass at once.
const MAX_UNAPPLIED_BYTES: u64 = 16 << 20;

/// A request that only the leader can carry out.
#[derive(Debug)]
pub(crate) enum Forwarded {
    Write(WaitingWrite),
    Change(PendingChange),
    /// A raise of the cluster version.
    Raise(Ticket),
    /// The start of a scrub pass.
    Scrub(Ticket),
}

/// Reason why the outcome of a forwarded request is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Silence {
    /// The connection was lost after the request had been sent.
    Lost,
    TimedOut,
    /// A node of another cluster has answered at the leader's address.
    Misdirected,
}

impl Forwarded {
    fn ticket(&self) -> &Ticket {
        match self {
            Forwarded::Write(write) => &write.ticket,
            Forwarded::Change(change) => &change.ticket,
            Forwarded::Scrub(ticket) | Forwarded::Raise(ticket) => ticket,
        }
    }

    fn into_ticket(self) -> Ticket {
        match self {
            Forwarded::Write(write) => write.ticket,
            Forwarded::Change(change) => change.ticket,
            Forwarded::Scrub(ticket) | Forwarded::Raise(ticket) => ticket,
        }
    }

    /// Ends a request that the leader has not answered.
    fn give_up(self, shared: &SharedState, silence: Silence, out: &mut Outbox) {
        let response = self.unanswered(shared, silence);
        out.answer(self.into_ticket(), response);
    }

    fn request(&self) -> Request {
        match self {
            Forwarded::Write(write) => Request::Write(write.command.clone()),
            Forwarded::Change(change) => change.command.request(),
            Forwarded::Raise(_) => Request::RaiseClusterVersion,
            Forwarded::Scrub(_) => Request::Scrub(ScrubCommand::Start),
        }
    }

    /// Response for a request that the leader has not answered, and may have carried out.
    fn unanswered(&self, shared: &SharedState, silence: Silence) -> Response {
        let message = match (self, silence) {
            (Forwarded::Write(write), Silence::Lost) => {
                mark("forwarded write lost");
                let why = "the connection to the leader was lost after the request was sent";
                return shared.unanswered(write.command.only_reads(), why);
            }
            (Forwarded::Write(write), Silence::TimedOut) => {
                let why = "the leader did not answer the forwarded request in time";
                return shared.unanswered(write.command.only_reads(), why);
            }
            (Forwarded::Write(_), Silence::Misdirected) => {
                mark("forwarded write answered by another cluster");
                return shared.unknown("a node of another cluster answered at the leader's address");
            }
            (Forwarded::Change(_), Silence::Misdirected) => {
                "a node of another cluster answered at the leader's address: check the member list before you retry"
            }
            (Forwarded::Change(_), Silence::Lost) => {
                "the connection to the leader was lost after the change was sent: check the member list before \
                 you retry"
            }
            (Forwarded::Change(_), Silence::TimedOut) => {
                "the leader did not answer in time: check the member list before you retry"
            }
            (Forwarded::Raise(_), _) => {
                "the leader did not answer: check the result with `kvctl cluster-version`"
            }
            (Forwarded::Scrub(_), _) => {
                mark("scrub asked for, outcome unknown");
                "the leader did not answer: the pass may have started, check the scrub status"
            }
        };
        shared.refusal(ErrorCode::OutcomeUnknown, message)
    }
}

/// The leader's answer to a write that this node has not applied yet.
#[derive(Debug)]
struct Unapplied {
    ticket: Ticket,
    response: Response,
    /// End of the wait; the first poll sets it.
    until: Option<Time>,
}

/// Forwarded requests that have no answer yet.
#[derive(Debug)]
pub(crate) struct Forwards {
    /// Not ordered by age: the driver reuses the slots that tokens are made of.
    sent: BTreeMap<Token, Forwarded>,
    /// Not later than the first deadline.
    until: Time,
    unapplied: Vec<Unapplied>,
    unapplied_bytes: u64,
}

impl Forwards {
    pub(crate) fn new() -> Forwards {
        Forwards {
            sent: BTreeMap::new(),
            until: Time::NEVER,
            unapplied: Vec::new(),
            unapplied_bytes: 0,
        }
    }

    pub(crate) fn next_deadline(&self) -> Time {
        let waits = self.unapplied.iter().filter_map(|answer| answer.until);
        waits.fold(self.until, Time::min)
    }

    /// Number of forwarded membership changes.
    pub(crate) fn changes(&self) -> usize {
        let sent = self.sent.values();
        sent.filter(|request| matches!(request, Forwarded::Change(_)))
            .count()
    }

    /// Sends a pending request to the leader.
    pub(crate) fn send(&mut self, to: Address, request: Forwarded, out: &mut Outbox) {
        let (token, deadline) = (request.ticket().token(), request.ticket().deadline);
        out.push(Output::Forward {
            token,
            to,
            request: request.request(),
            deadline,
        });
        self.until = self.until.min(deadline);
        self.sent.insert(token, request);
    }

    /// Shortens the wait for answers of the former leader, because another node leads. Only writes are sent
    /// often enough for this to matter.
    pub(crate) fn hurry(&mut self, shared: &SharedState, now: Time) {
        let until = now.after(FORMER_LEADER_ANSWERS_WITHIN.max(shared.config.raft.election_timeout));
        for request in self.sent.values_mut() {
            if let Forwarded::Write(write) = request {
                write.ticket.deadline = write.ticket.deadline.min(until);
                self.until = self.until.min(write.ticket.deadline);
            }
        }
    }

    /// Ends the wait of these writes for a leader, so that one that comes back is not sent again.
    pub(crate) fn never_repeat(&mut self, now: Time, tokens: &BTreeSet<Token>) {
        for token in tokens {
            if let Some(Forwarded::Write(write)) = self.sent.get_mut(token) {
                write.ticket.leader_deadline = now;
            }
        }
    }

    /// Handles the result of a forwarded request. Returns the request if the leader has certainly not carried
    /// it out. Late results of requests that have timed out are ignored.
    pub(crate) fn answered(
        &mut self,
        shared: &SharedState,
        token: Token,
        outcome: ForwardOutcome,
        out: &mut Outbox,
    ) -> Option<Forwarded> {
        let request = self.sent.remove(&token)?;
        let is_write = matches!(request, Forwarded::Write(_));
        match outcome {
            ForwardOutcome::Answered(response) if is_not_leader(&response) => {
                if is_write {
                    mark("forwarded write reached a node that does not lead");
                }
                return Some(request);
            }
            ForwardOutcome::Answered(response) if response.header.cluster != shared.header().cluster => {
                request.give_up(shared, Silence::Misdirected, out);
            }
            ForwardOutcome::Answered(response)
                if is_write && !is_urgent(&response) && self.unapplied_bytes < MAX_UNAPPLIED_BYTES =>
            {
                self.unapplied_bytes += response.outcome.as_ref().map_or(0, answer_bytes);
                self.unapplied.push(Unapplied {
                    ticket: request.into_ticket(),
                    response: passed_on(shared, response),
                    until: None,
                });
            }
            ForwardOutcome::Answered(response) => {
                out.answer(request.into_ticket(), passed_on(shared, response))
            }
            ForwardOutcome::NotSent => return Some(request),
            ForwardOutcome::Lost => {
                planted!("forwarded_write_retried_after_lost" if is_write => return Some(request));
                request.give_up(shared, Silence::Lost, out);
            }
        }
        None
    }

    /// Passes on the answers whose revision this node has reached, or that have waited too long for it.
    fn answer_applied(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        let is_due = |answer: &mut Unapplied| {
            // The answer must reach the client before its timeout.
            let wait = APPLIED_WITHIN.min(answer.ticket.deadline.since(now) / 2);
            planted!("forwarded_answer_passed_on_at_once" => return true);
            answer.response.header.revision <= shared.store.revision()
                || now >= *answer.until.get_or_insert(now.after(wait))
        };
        for answer in self.unapplied.extract_if(.., is_due) {
            self.unapplied_bytes -= answer.response.outcome.as_ref().map_or(0, answer_bytes);
            out.answer(answer.ticket, answer.response);
        }
    }

    /// Answers applied writes, and ends the requests that have timed out. These were sent, so they may have been
    /// carried out.
    pub(crate) fn poll(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        self.answer_applied(shared, now, out);
        if now < self.until {
            return;
        }
        let mut expiry = Expiry::at(now);
        for (token, request) in &self.sent {
            if expiry.is_over(request.ticket().deadline) {
                expiry.expired.push(*token);
            }
        }
        self.until = expiry.until;
        for token in expiry.expired {
            if let Some(request) = self.sent.remove(&token) {
                request.give_up(shared, Silence::TimedOut, out);
            }
        }
    }
}

/// The leader's answer with this node's header. Term and revision are the higher ones of both nodes: this
/// store may lag, and the header of an answer must not be older than the write that it answers.
fn passed_on(shared: &SharedState, response: Response) -> Response {
    let mut header = shared.header();
    header.term = header.term.max(response.header.term);
    header.revision = header.revision.max(response.header.revision);
    Response {
        header,
        outcome: response.outcome,
    }
}

/// Returns whether this answers a renewal or reports an overload. Neither depends on a key.
fn is_urgent(response: &Response) -> bool {
    match &response.outcome {
        Ok(answer) => matches!(answer, Answer::LeasesRenewed(_) | Answer::SessionDone),
        Err(failure) => failure.code == ErrorCode::Overloaded,
    }
}

/// Returns whether the request was not taken, and another node may accept it. Such a refusal describes the node that gave
/// it. A client that read "replace this node" in the answer of a healthy follower would replace the wrong one.
///
/// A write that a leader has lost is not sent again (R161). The partition that has cost it its place can also hold up the news that its
/// client has given up.
fn is_not_leader(response: &Response) -> bool {
    let Err(failure) = &response.outcome else {
        return false;
    };
    let (code, reason) = (failure.code, Reason::of(failure));
    planted!("refusal_of_a_former_leader_passed_on" if code == ErrorCode::NoLeader => return false);
    planted!("overwritten_write_sent_again" if reason == Some(Reason::LostByLeader) => return true);
    matches!(
        code,
        ErrorCode::NotLeader | ErrorCode::NotServing | ErrorCode::NoLeader
    ) && !matches!(reason, Some(Reason::OutdatedRights | Reason::LostByLeader))
}

//! Answers renewals of leases from memory (R106). `state/promises.rs` brings them into the log.
//!
//! ```text
//! leader ──Promises(round)──► all members      each notes them, if it follows that leader in that term
//! leader ◄──PromisesNoted──── all voters       the clients get their answers
//! ```
//! The answers also show that no other leader was elected before the requests arrived, as for a read. If one is missing,
//! the clients get their answers when the log has the renewals. A renewal that cannot be promised is an ordinary write.

use std::collections::VecDeque;

use raftkv_protocol::{Answer, Lane, NodeId, NodeMessage, Promises};
use raftkv_raft::simulation::{mark, mutant};
use raftkv_raft::{self as raft, Term, Time};

use super::{WaitingWrite, Writes};
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

/// The rounds of this leader that have no answer yet, oldest first.
#[derive(Debug, Default)]
pub(super) struct Renewals {
    rounds: VecDeque<Round>,
    last: u64,
}

#[derive(Debug)]
struct Round {
    id: (Term, u64),
    log_time_us: u64,
    /// The voters that have not noted it.
    missing: Vec<raft::NodeId>,
    /// The requests, each with the times to live that its answer has.
    waiting: Vec<(WaitingWrite, Vec<Option<u64>>)>,
    /// The first timeout of a request.
    deadline: Time,
}

impl Round {
    fn answer(self, shared: &SharedState, out: &mut Outbox) {
        for (write, times) in self.waiting {
            out.answer(write.ticket, shared.respond(Ok(Answer::LeasesRenewed(times))));
        }
    }
}

pub(super) fn is_renewal(write: &WaitingWrite) -> bool {
    write.command.effort().lane == Lane::Renewals
}

impl Renewals {
    /// Takes the renewals of `batch` that this leader can promise, and begins their round.
    pub(super) fn promise(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        batch: &mut Vec<WaitingWrite>,
        out: &mut Outbox,
    ) {
        if batch.is_empty() {
            return;
        }
        shared.propose_overdue_promises(now);
        let (mut leases, mut times) = (Vec::new(), Vec::new());
        let is_promised = |write: &mut WaitingWrite| {
            let effort = write.command.effort();
            // A write in a session also renews that.
            let is_plain = effort.lane == Lane::Renewals && write.command.once().is_none();
            if !is_plain || !shared.can_promise(now, effort.steps.into()) {
                return false;
            }
            let renewed = shared
                .store
                .renewed_by(write.command.encoded())
                .unwrap_or_default();
            let existing = || renewed.iter().filter_map(|(id, lease)| Some((*id, (*lease)?)));
            if existing().next().is_none()
                || !existing().all(|(id, lease)| shared.is_promisable(now, id, lease))
            {
                return false;
            }
            for (id, lease) in existing() {
                shared.promise(now, id, lease.ttl_ms);
                leases.push((id, lease.ttl_ms));
            }
            times.push(Vec::from_iter(
                renewed.iter().map(|(_, lease)| lease.map(|lease| lease.ttl_ms)),
            ));
            true
        };
        let promised = Vec::from_iter(batch.extract_if(.., is_promised));
        let Some(deadline) = promised.iter().map(|write| write.ticket.deadline).min() else {
            return;
        };
        mark("renewal promised");
        self.last += 1;
        let (itself, term, log_time_us) = (shared.raft.id(), shared.raft.term(), shared.clock.now_us(now));
        let promises = Box::new(Promises {
            leader: NodeId(itself.0),
            term: term.0,
            round: self.last,
            log_time_us,
            leases,
        });
        let configuration = shared.raft.configuration();
        assert!(
            configuration.outgoing.is_none(),
            "a round asks each node that can be the next leader (R106)"
        );
        let members = configuration.voters.iter().chain(&configuration.learners);
        for to in members
            .filter(|member| **member != itself)
            .filter_map(|member| shared.address_of(*member))
        {
            out.send(to, NodeMessage::Promises(promises.clone()));
        }
        let round = Round {
            id: (term, self.last),
            log_time_us,
            missing: Vec::from_iter(
                configuration
                    .voters
                    .iter()
                    .copied()
                    .filter(|voter| *voter != itself),
            ),
            waiting: promised.into_iter().zip(times).collect(),
            deadline,
        };
        match round.missing.is_empty() {
            true => round.answer(shared, out),
            false => self.rounds.push_back(round),
        }
    }

    /// Time at which the oldest round times out.
    pub(super) fn next_deadline(&self) -> Time {
        self.rounds.front().map_or(Time::NEVER, |round| round.deadline)
    }

    /// Ends the rounds that have timed out.
    pub(super) fn poll(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        while let Some(round) = self.rounds.pop_front_if(|round| round.deadline <= now) {
            for (write, _) in round.waiting {
                let why = "it timed out before all voters had noted it or a majority had stored it";
                out.answer(write.ticket, shared.unknown(why));
            }
        }
    }

    /// Removes all requests. A renewal can be repeated.
    pub(super) fn take(&mut self) -> impl Iterator<Item = WaitingWrite> + use<> {
        let waiting = std::mem::take(&mut self.rounds)
            .into_iter()
            .flat_map(|round| round.waiting);
        waiting.map(|(write, _)| write)
    }
}

impl Writes {
    /// Handles the answer of a member to a round.
    pub(crate) fn promises_noted(
        &mut self,
        shared: &SharedState,
        member: NodeId,
        id: (Term, u64),
        out: &mut Outbox,
    ) {
        let rounds = &mut self.renewals.rounds;
        let Ok(place) = rounds.binary_search_by_key(&id, |round| round.id) else {
            return;
        };
        rounds[place].missing.retain(|voter| voter.0 != member.0);
        if rounds[place].missing.is_empty() || mutant("renewal_answered_before_all_voters_know") {
            rounds.remove(place).expect("it was found").answer(shared, out);
        }
    }

    /// Answers the rounds that this leader's store has.
    pub(crate) fn answer_renewals(&mut self, shared: &SharedState, out: &mut Outbox) {
        let is_applied = |round: &mut Round| {
            round.id.0 == shared.raft.term() && round.log_time_us < shared.store.log_time_us()
        };
        while let Some(round) = self.renewals.rounds.pop_front_if(is_applied) {
            mark("promise answered by the log");
            assert!(
                shared.promises.are_proposed_until(round.log_time_us),
                "no later log time overtakes a promise (R106)"
            );
            round.answer(shared, out);
        }
    }
}

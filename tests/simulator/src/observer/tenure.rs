//! Checks of transactions, leases and sessions: the answers of their clients (I12, I13, I16, I18), and the
//! time of each expiry (I26).
//!
//! **Why a replay of the log is a complete check.** A history is linearizable if *some* order explains every
//! answer and respects real time. The log must be such an order. Every answer is therefore compared with the
//! model's result at the position where the proposal was committed, over all keys at once. An operation that
//! began after another one was answered must come later in the log. No search is needed, so transactions over
//! many keys cost no more than writes of one key, and the general checker, which works key by key, is not
//! used for them. Each part of the check can fail: an answer that differs from the model (a wrong branch, a
//! retry that was executed again or got a different answer), an answer to a proposal that was never
//! committed, a position before a state that was visible when the operation began, and an effect of a
//! proposal that was reported as failed.
//!
//! **Time.** Log time runs no faster than the fastest clock (`timekeeping.rs`). A lease
//! therefore lives at least as long in the world as it was granted or renewed for, counted from the request
//! of its client. Under any faults, it expires with the first command after it has had leaders for that time.
//! That command comes soon under a leader that no fault affects, and at the latest when the cluster is at rest (I20).

use raftkv_model::{Done, Outcome, ProposalId};
use raftkv_protocol::{
    Answer, AuthAnswer, Command, ErrorCode, Failure, Holdings, Reason, Response, Revision, decode_command,
};
use raftkv_raft::simulation::mark;
use raftkv_raft::{Entry, EntryKind};

use super::Observer;
use crate::queue::Micros;

/// Error of the simulated clocks over several terms.
const ROUNDING_US: Micros = 100;

/// State that an operation must see: the one that other clients had seen when it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Floor {
    pub(crate) index: u64,
    pub(crate) revision: u64,
}

/// Copies of one proposal in transit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Copies {
    pub(super) first_us: Micros,
    sent: usize,
    pub(super) failed: usize,
    /// The failed ones that were refused for the cluster version.
    too_new: usize,
}

impl Observer {
    pub(crate) fn floor(&self) -> Floor {
        Floor {
            index: self.shown_index,
            revision: self.shown_revision,
        }
    }

    /// Records a proposal that a client sends, possibly again.
    pub(crate) fn proposal_sent(&mut self, id: ProposalId) {
        let now = self.now;
        let copies = self.copies.entry(id).or_insert(Copies {
            first_us: now,
            sent: 0,
            failed: 0,
            too_new: 0,
        });
        copies.sent += 1;
    }

    /// Records that one copy of a proposal was reported as failed. That copy is committed nowhere, and never
    /// will be.
    pub(crate) fn proposal_failed(&mut self, id: ProposalId) {
        if let Some(copies) = self.copies.get_mut(&id) {
            copies.failed += 1;
        }
        self.check_copies(id);
    }

    /// Records that a copy was refused for the cluster version. A follower that has not heard of the raise gives that cause
    /// for any bad request (docs/operations/upgrades.md), so the copy may be committed, but only as a failure.
    pub(crate) fn proposal_too_new(&mut self, id: ProposalId) {
        self.copies.entry(id).and_modify(|copies| copies.too_new += 1);
        self.proposal_failed(id);
    }

    fn check_copies(&mut self, id: ProposalId) {
        let Some(Copies {
            sent,
            failed,
            too_new,
            ..
        }) = self.copies.get(&id).copied()
        else {
            return;
        };
        let done = self.model.done(id);
        let without_effect = done.iter().filter(|done| done.outcome.is_err()).count();
        if done.len() > sent - failed + too_new.min(without_effect) {
            let what = format!(
                "of {sent} copies of a proposal {failed} were reported as failed, and it is committed {} times: {done:?}",
                done.len()
            );
            self.violate("I18", None, what);
        }
    }

    /// Applies the next committed entry.
    pub(super) fn apply_to_model(&mut self, entry: &Entry, seen_us: Micros) {
        let id = ProposalId::of(&entry.payload, &entry.stamp);
        let before = self.committed_at.replace(self.now).unwrap_or(self.now);
        self.longest_gap_us = self.longest_gap_us.max(self.now - before);
        let moment = self.moment_of(entry, seen_us);
        self.model.apply(entry, moment);
        // Administrators repeat their trims.
        if !self.copies.contains_key(&id)
            || !matches!(
                decode_command(&entry.payload),
                Ok(Command::KeepHistoryFrom { .. })
            )
        {
            self.check_trim(entry);
        }
        // A follower sends a transaction that only reads to the next leader, if the former one has not seen its result.
        if !only_reads(entry) {
            self.check_copies(id);
        }
        self.check_ended();
    }

    /// Checks that a leader requests a trim of history once, or after each write. Entries that trim nothing
    /// would cause flushes, and these more entries.
    fn check_trim(&mut self, entry: &Entry) {
        if entry.kind != EntryKind::Command {
            return;
        }
        let Ok(Command::KeepHistoryFrom { oldest }) = decode_command(&entry.payload) else {
            self.is_write_decided = true;
            return;
        };
        let asked = (entry.id.term, oldest);
        let follows_a_write = std::mem::take(&mut self.is_write_decided) && oldest == Revision(u64::MAX);
        if !follows_a_write && self.trim.replace(asked) == Some(asked) {
            let what = format!(
                "the leader of {} requested twice to keep history from {oldest}",
                entry.id
            );
            self.violate("I19", None, what);
        }
    }

    /// Checks that nothing expires before its deadline, or much later.
    fn check_ended(&mut self) {
        for ended in self.model.take_ended() {
            if let Some(id) = ended.lease {
                self.renewals
                    .expired(id, self.model.index(), ended.ttl_ms, ended.at.seen_us);
                self.check_renewed(id);
            }
            let ttl_us = ended.ttl_ms * 1000;
            let drift_us = self.timekeeping.drift_us(ttl_us);
            let (at, renewed) = (ended.at, ended.renewed);
            let is_early = renewed
                .asked_us
                .is_some_and(|asked_us| self.timekeeping.is_early(asked_us, at.seen_us, ttl_us));
            let is_late = self.timekeeping.ends_within_us.is_some_and(|within_us| {
                at.term == renewed.term && at.seen_us - renewed.seen_us > ttl_us + 2 * drift_us + within_us
            });
            let is_overdue = !self.timekeeping.may_be_slow(renewed.seen_us, at.seen_us)
                && self.led_us(renewed.seen_us, at.seen_us) > ttl_us + 2 * drift_us + ROUNDING_US;
            if is_early || (is_late || is_overdue) && !ended.has_waited {
                let what = format!(
                    "{} had a lifetime of {} ms, was last renewed at {renewed:?}, and expired at {at:?}",
                    ended.what, ended.ttl_ms
                );
                self.violate("I26", None, what);
            }
        }
    }

    /// Returns the time from `from` until before `to` that lies between committed commands of one leader.
    fn led_us(&self, from: Micros, to: Micros) -> Micros {
        let recent = self.decided_entries.iter().rev();
        let recent = recent.take_while(|decided| decided.since >= from);
        let commands =
            Vec::from_iter(recent.filter(|decided| decided.since < to && decided.shows_its_time()));
        let terms = commands.chunk_by(|one, other| one.entry.id.term == other.entry.id.term);
        terms.map(|term| term[0].since - term[term.len() - 1].since).sum()
    }

    /// Returns whether anything will expire without a request.
    pub(crate) fn awaits_an_end(&self) -> bool {
        self.model.awaits_an_end()
    }

    /// Checks the answer to a proposal. Only a result of the state machine is an answer;
    /// [`Observer::proposal_failed`] handles a node without a leader.
    pub(crate) fn proposal_answered(
        &mut self,
        slot: usize,
        id: ProposalId,
        floor: Floor,
        response: &Response,
    ) {
        let reported = modelled(&response.outcome);
        let shown = response.header.revision.0;
        let done = self.model.done(id);
        // Several clients may send the same proposal, and each copy of a retry has its own position. One of
        // them belongs to this client.
        let follows = |done: &&Done| done.index > floor.index && done.revision_before >= floor.revision;
        let copy = done.iter().filter(|done| done.outcome == reported).find(follows);
        let (Some(copy), Some(first), Some(last)) = (copy, done.first(), done.last()) else {
            let (invariant, why) = match (done.first(), done.iter().any(|done| done.outcome == reported)) {
                (None, _) => ("I12", "it was never committed"),
                (Some(_), false) => ("I16", "the log has another answer"),
                (Some(_), true) => ("I16", "its position is before an entry it must follow"),
            };
            let what =
                format!("the answer {reported:?} came at revision {shown}: {why}: {done:?}, {floor:?}");
            self.violate(invariant, Some(slot), what);
            return;
        };
        self.mark_retry(first, last);
        let copy = copy.clone();
        let revision = self.model.revision_at_index(copy.index).unwrap_or(u64::MAX);
        if shown < revision {
            let what =
                format!("{reported:?} came with revision {shown}, its position has revision {revision}");
            self.violate("I16", Some(slot), what);
        }
        self.shown_index = self.shown_index.max(copy.index);
        self.shown_revision = self.shown_revision.max(revision);
    }

    /// Marks the way in which the executing node knew the first copy.
    fn mark_retry(&self, first: &Done, copy: &Done) {
        if first.term == copy.term || first.outcome != copy.outcome {
            return;
        }
        mark("tenants: a retry was answered by a later leader");
        let Some(view) = self.leaders.get(&copy.term).map(|&view| &self.views[view]) else {
            return;
        };
        if view.installed_up_to >= first.index && view.installed_up_to < copy.index {
            mark("tenants: a retry was answered by who had the first answer from a snapshot");
        }
        if view.decided_at_start >= first.index && view.decided_at_start < copy.index {
            mark("tenants: a retry was answered by who started again meanwhile");
        }
    }

    /// Checks the answer to an administrator's trim of history.
    pub(crate) fn trim_answered(&mut self, slot: usize, Revision(oldest): Revision, floor: Floor) {
        let kept = self.model.oldest_kept();
        if kept < oldest.min(floor.revision) {
            let what = format!("a trim to {oldest} was acknowledged, the log keeps history from {kept} on");
            self.violate("I12", Some(slot), what);
        }
    }

    /// Returns the size of all answers that were ever stored under idempotency keys.
    pub(crate) fn cached_response_bytes(&self) -> usize {
        self.model.cached_response_bytes()
    }
}

fn only_reads(entry: &Entry) -> bool {
    entry.kind == EntryKind::Command
        && matches!(decode_command(&entry.payload), Ok(Command::Txn(txn) | Command::EtcdTxn(txn)) if txn.only_reads())
}

/// Returns an outcome in the form of the model, which does not know how many expired idempotency keys the store still counts.
fn modelled(outcome: &Result<Answer, Failure>) -> Outcome {
    match outcome.clone().map_err(|failure| failure.code)? {
        Answer::Auth(mut answer) => {
            if let AuthAnswer::Holdings(Holdings::Forgotten { keys, .. }) = &mut *answer {
                *keys = 0;
            }
            Ok(Answer::Auth(answer))
        }
        answer => Ok(answer),
    }
}

/// Returns whether a failure comes from the state machine, and not from a node that could not ask it.
pub(crate) fn is_outcome(failure: &Failure) -> bool {
    match failure.code {
        ErrorCode::NoSpace => Reason::of(failure) == Some(Reason::SizeLimit),
        ErrorCode::BadRequest
        | ErrorCode::SessionExpired
        | ErrorCode::LeaseNotFound
        | ErrorCode::LeaseExists
        | ErrorCode::NotANumber
        | ErrorCode::IdempotencyConflict
        | ErrorCode::KeyNotFound
        | ErrorCode::Compacted
        | ErrorCode::FutureRevision
        | ErrorCode::TooLarge => true,
        ErrorCode::RevisionMismatch
        | ErrorCode::Overloaded
        | ErrorCode::NoLeader
        | ErrorCode::OutcomeUnknown
        | ErrorCode::NotLeader
        | ErrorCode::NotServing
        | ErrorCode::MembershipRefused
        | ErrorCode::WatchTooSlow
        | ErrorCode::PermissionDenied => false,
    }
}

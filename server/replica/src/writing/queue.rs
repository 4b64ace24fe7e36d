//! Pending writes: first they wait until they are proposed, and then until their log entry is applied.

mod admission;
mod after_pause;
mod free_space;
#[cfg(any(test, feature = "simulation"))]
mod planted;
mod proposals;
mod renewals;
mod surveys;
mod window;

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_protocol::{Address, Answer, Branch, CheckedCommand, ErrorCode, Reason, Response, TxnResult};
use raftkv_raft::simulation::{mark, planted};
use raftkv_raft::{EntryId, Index, ProposeError, RoleName, Term, Time};
use raftkv_store::Outcome;

use super::backlog::Backlog;
use super::forwarding::Forwarded;
use super::throttle::{FlushRate, Throttle};
use crate::Hop;
use crate::state::expiry::Expiry;
use crate::state::outbox::{Outbox, Ticket};
use crate::state::shared::SharedState;
use admission::Admission;
use after_pause::AfterPause;
use renewals::Renewals;
use surveys::Surveys;

/// Time after which an attempt to reach the leader is repeated, unless a leader becomes known before that.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Number of missing heartbeats after which a follower keeps patient writes until it hears a leader again. A write that is
/// sent into a partition has an unknown outcome, whereas one that stays here can still succeed.
const MISSED_HEARTBEATS: u32 = 3;

/// A write that was not proposed yet.
#[derive(Debug)]
pub(crate) struct WaitingWrite {
    pub(crate) ticket: Ticket,
    pub(crate) command: CheckedCommand,
    /// Whether the ranges that the write depends on were scanned (`surveys.rs`).
    pub(crate) is_surveyed: bool,
    /// Size of the stored values that it writes again, as far as that scan has counted them.
    pub(crate) kept_bytes: u64,
}

impl WaitingWrite {
    /// Size of the data that it stores.
    fn stored_bytes(&self) -> u64 {
        planted!("kept_values_take_no_space" => return self.command.encoded().len() as u64);
        self.command.encoded().len() as u64 + self.kept_bytes
    }
}

/// A write that this node has appended to its log as leader.
#[derive(Debug)]
struct Proposed {
    index: Index,
    term: Term,
    ticket: Ticket,
    only_reads: bool,
}

/// All pending writes of this node, except those forwarded to the leader.
#[derive(Debug)]
pub(crate) struct Writes {
    /// Writes that arrived since the last poll.
    fresh: Vec<WaitingWrite>,
    /// Writes that wait for their turn at the leader.
    admission: Admission,
    renewals: Renewals,
    surveys: Surveys,
    throttle: Throttle,
    after_pause: AfterPause,
    /// Writes that wait for a leader.
    parked: Vec<WaitingWrite>,
    /// Time at which they are tried again, if a leader is known.
    retry_at: Time,
    /// Not later than the first timeout of such a write.
    parked_until: Time,
    /// Ascending by index.
    proposed: VecDeque<Proposed>,
    /// Not later than the first deadline of a proposed write.
    proposed_until: Time,
}

/// Result of the write that was proposed at an index.
enum Settled {
    Applied(Ticket),
    /// An entry of another term was applied instead: the write never will be.
    Displaced(Ticket),
    /// A later entry was applied without this one having been seen: the result is unknown.
    Unseen {
        ticket: Ticket,
        only_reads: bool,
    },
}

impl Writes {
    pub(crate) fn new() -> Writes {
        Writes {
            fresh: Vec::new(),
            admission: Admission::default(),
            renewals: Renewals::default(),
            surveys: Surveys::default(),
            throttle: Throttle::default(),
            after_pause: AfterPause::default(),
            parked: Vec::new(),
            retry_at: Time(0),
            parked_until: Time::NEVER,
            proposed: VecDeque::new(),
            proposed_until: Time::NEVER,
        }
    }

    /// Number of writes that are delayed because of a flush.
    pub(crate) fn slowed(&self) -> usize {
        self.admission.slowed()
    }

    /// Adds the writes that wait for their turn, and those that were refused.
    pub(crate) fn describe(&self, now: Time, backlog: &mut Backlog) {
        self.admission.describe(now, backlog);
    }

    /// Notes that the entries up to `last` are applied. `waited` is the one that needed lookups, with their time.
    pub(crate) fn progressed(&mut self, now: Time, last: Index, waited: Option<(Index, Duration)>) {
        self.admission.progressed(now, last, waited);
    }

    /// Notes that committed entries have waited this long at a follower.
    pub(crate) fn follower_lags(&mut self, now: Time, delay: Duration) {
        self.admission.follower_lags(now, delay);
    }

    /// Forgets the work in the log, and treats the waiting writes like new ones, because this node stopped leading.
    pub(crate) fn stepped_down(&mut self) {
        let waiting = self.admission.reset();
        self.fresh.splice(..0, self.renewals.take().chain(waiting));
    }

    /// Ends the writes that wait for their turn, because this node has lost its leadership. They share the fate of those that were
    /// proposed: their clients may be behind the same partition, and may have given up unheard (R161).
    pub(crate) fn end_queued(&mut self, shared: &SharedState, out: &mut Outbox) {
        planted!("queued_write_outlasts_its_leader" => return);
        let message = Reason::lost_by_leader("this write was still waiting for its turn");
        // A late renewal or read harms nobody, so those go to the next leader.
        let can_harm = |write: &WaitingWrite| !renewals::is_renewal(write) && !write.command.only_reads();
        for write in self.admission.take(can_harm) {
            out.answer(write.ticket, shared.refusal(ErrorCode::NoLeader, &message));
        }
    }

    pub(crate) fn push(&mut self, write: WaitingWrite) {
        self.fresh.push(write);
    }

    /// Keeps a write until a leader accepts it.
    pub(crate) fn park(&mut self, write: WaitingWrite) {
        self.parked_until = self.parked_until.min(write.ticket.leader_deadline);
        self.parked.push(write);
    }

    /// Delays the next attempt, because the leader was not reached.
    pub(crate) fn delay_retry(&mut self, now: Time) {
        self.retry_at = now.after(RETRY_INTERVAL);
    }

    /// Tries again at once, because a leader is known.
    pub(crate) fn retry_now(&mut self) {
        self.retry_at = Time(0);
    }

    /// Time at which a write can time out, or be tried again.
    pub(crate) fn next_deadline(&self, shared: &SharedState) -> Time {
        let mut next = self.next_expiry().min(self.renewals.next_deadline());
        if shared.raft.leader().is_some() {
            next = next.min(self.next_retry());
        }
        if shared.raft.role() == RoleName::Leader {
            next = next.min(self.admission.next_deadline());
        }
        next
    }

    /// Notes the number of tombstones in the LSM store.
    pub(crate) fn tombstones_counted(&mut self, rows: u64) {
        self.surveys.tombstones_counted(rows);
    }

    /// Earliest time at which a write can time out; 0 while there are new writes, whose timeouts are not
    /// noted yet.
    fn next_expiry(&self) -> Time {
        if self.fresh.is_empty() {
            self.parked_until
                .min(self.proposed_until)
                .min(self.surveys.next_deadline())
                .min(self.after_pause.next_deadline())
        } else {
            Time(0)
        }
    }

    /// Time at which waiting writes are tried again, if a leader is known.
    fn next_retry(&self) -> Time {
        if self.parked.is_empty() {
            Time::NEVER
        } else {
            self.retry_at
        }
    }

    /// Removes some of the writes that were neither proposed nor promised.
    pub(crate) fn take_unproposed(&mut self, is_taken: impl Fn(&Ticket) -> bool) -> Vec<Ticket> {
        let is_taken = |write: &WaitingWrite| is_taken(&write.ticket);
        let fresh = self.fresh.extract_if(.., |write| is_taken(write));
        fresh
            .chain(self.admission.take(is_taken))
            .chain(self.parked.extract_if(.., |write| is_taken(write)))
            .chain(self.surveys.take(is_taken))
            .chain(self.after_pause.take(is_taken))
            .map(|write| write.ticket)
            .collect()
    }

    /// Removes the writes that a follower has not forwarded yet, except the renewals of leases.
    pub(crate) fn take_all_but_renewals(&mut self) -> Vec<Ticket> {
        let is_other = |write: &mut WaitingWrite| !renewals::is_renewal(write);
        let fresh = self.fresh.extract_if(.., is_other);
        let others = fresh.chain(self.parked.extract_if(.., is_other));
        let others = others.chain(self.after_pause.take(|_| true));
        others.map(|write| write.ticket).collect()
    }

    /// Removes all writes that can be tried now, oldest first.
    fn take_batch(&mut self, now: Time) -> Vec<WaitingWrite> {
        if self.parked.is_empty() || now < self.retry_at {
            return std::mem::take(&mut self.fresh);
        }
        self.parked_until = Time::NEVER;
        self.parked.append(&mut self.fresh);
        std::mem::take(&mut self.parked)
    }

    /// Returns whether a write can be waiting for the next entry to apply.
    pub(crate) fn awaits(&self, next: Index) -> bool {
        self.proposed.front().is_some_and(|front| front.index <= next)
    }

    /// Removes the write that waits for the entry `id`, which is being applied.
    fn settle(&mut self, id: EntryId) -> Option<Settled> {
        self.proposed.front().filter(|front| front.index <= id.index)?;
        let Proposed {
            index,
            term,
            ticket,
            only_reads,
        } = self.proposed.pop_front()?;
        let place = EntryId { term, index };
        Some(match place {
            _ if place == id => Settled::Applied(ticket),
            _ if place.index == id.index => Settled::Displaced(ticket),
            _ => Settled::Unseen { ticket, only_reads },
        })
    }

    /// Removes the writes that found no leader in time.
    fn take_expired_parked(&mut self, now: Time) -> Vec<WaitingWrite> {
        if now < self.parked_until {
            return Vec::new();
        }
        let mut expiry = Expiry::at(now);
        expiry.scan(&mut self.parked, |write| write.ticket.leader_deadline);
        self.parked_until = expiry.until;
        expiry.expired
    }

    /// Removes the proposed writes that were not applied in time. Their entries may still be committed.
    fn take_expired_proposed(&mut self, now: Time) -> Vec<Proposed> {
        if now < self.proposed_until {
            return Vec::new();
        }
        let mut expiry = Expiry::at(now);
        expiry.scan_queue(&mut self.proposed, |write| write.ticket.deadline);
        self.proposed_until = expiry.until;
        expiry.expired
    }

    /// Keeps the allocation of an empty batch.
    fn give_back(&mut self, batch: Vec<WaitingWrite>) {
        if self.fresh.capacity() == 0 {
            self.fresh = batch;
        }
    }

    fn note_proposed(&mut self, place: EntryId, write: WaitingWrite) {
        self.proposed_until = self.proposed_until.min(write.ticket.deadline);
        self.proposed.push_back(Proposed {
            index: place.index,
            term: place.term,
            ticket: write.ticket,
            only_reads: write.command.only_reads(),
        });
    }
}

impl Writes {
    /// Proposes every waiting write, or keeps it until there is a leader. Returns those to forward to the leader.
    /// `flush` is the rate of the flush in progress.
    pub(crate) fn submit(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        flush: Option<FlushRate>,
        out: &mut Outbox,
    ) -> Vec<(Address, Forwarded)> {
        self.wait_after_pause(now);
        let mut forwarded = Vec::new();
        if shared.raft.role() == RoleName::Leader {
            self.admit(shared, now, flush, out);
            return forwarded;
        }
        // This node has just stopped leading. Raft reports the reason in this poll, and that decides about the queued writes.
        if !self.admission.is_empty() {
            return forwarded;
        }
        if self.fresh.is_empty() && (self.parked.is_empty() || shared.raft.leader().is_none()) {
            return forwarded;
        }
        let batch = match shared.raft.leader() {
            Some(_) => self.take_batch(now),
            None => std::mem::take(&mut self.fresh),
        };
        let longest_silence = shared.config.raft.heartbeat_interval * MISSED_HEARTBEATS;
        let is_silent = shared.raft.leader_contact(now) > Some(longest_silence);
        planted!("write_sent_to_a_silent_leader" => let is_silent = false);
        for write in batch {
            let leader = shared
                .leader_address()
                .filter(|_| !(is_silent && write.ticket.is_patient()));
            match (leader, write.ticket.hop) {
                // The leader would give it a millisecond.
                (_, Hop::First) if write.ticket.deadline <= now => {
                    out.answer(write.ticket, shared.no_leader_in_time())
                }
                // A leader of another release may be unable to decode it.
                (Some(_), Hop::First) if write.command.cluster_version() > shared.members.version() => {
                    out.answer(write.ticket, shared.version_too_low(&write.command));
                }
                (Some(to), Hop::First) => forwarded.push((to.clone(), Forwarded::Write(write))),
                (_, Hop::First | Hop::Last) => {
                    if shared.raft.leader().is_some() {
                        self.delay_retry(now);
                    }
                    self.wait_for_leader(shared, write, out);
                }
            }
        }
        forwarded
    }

    /// Proposes as many writes as the work in the log and the flush rate allow.
    fn admit(&mut self, shared: &mut SharedState, now: Time, flush: Option<FlushRate>, out: &mut Outbox) {
        let mut batch = self.take_batch(now);
        // A write that returns from a scan or from an earlier term can be late (R161).
        for write in batch.extract_if(.., |write| write.ticket.deadline <= now) {
            let message = "the request timed out before its turn; nothing was proposed, retry";
            out.answer(write.ticket, shared.refusal(ErrorCode::NoLeader, message));
        }
        self.renewals.promise(shared, now, &mut batch, out);
        let version = shared.members.version();
        for write in batch.extract_if(.., |write| write.command.cluster_version() > version) {
            out.answer(write.ticket, shared.version_too_low(&write.command));
        }
        self.survey_ranges(shared, &mut batch, out);
        let (_, active) = shared.store.memtables_bytes();
        let filled = if flush.is_some() { active } else { 0 };
        let limit = shared.store.budget().memtable_bytes();
        self.throttle.observe(now, shared.store.memtable(), active);
        let allowance = self
            .throttle
            .allowance(now, flush.unwrap_or_default(), filled, limit);
        let have_waited = !self.admission.is_empty();
        if batch.is_empty() && !have_waited {
            return self.give_back(batch);
        }
        let admitted = self.admission.select(now, &mut batch, allowance);
        self.throttle.admitted(admitted);
        self.refuse_without_space(shared, now, &mut batch, out);
        self.propose(shared, now, batch, out);
    }

    /// Keeps a write until there is a leader. A forwarded one is returned to the node that sent it.
    pub(crate) fn wait_for_leader(&mut self, shared: &SharedState, write: WaitingWrite, out: &mut Outbox) {
        match write.ticket.hop {
            Hop::First => self.park(write),
            Hop::Last => {
                let response = shared.refusal(
                    ErrorCode::NotLeader,
                    "this node is not the leader; nothing was proposed",
                );
                out.answer(write.ticket, response);
            }
        }
    }

    fn propose(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        mut batch: Vec<WaitingWrite>,
        out: &mut Outbox,
    ) {
        if batch.is_empty() {
            return;
        }
        planted!("later_leaders_drop_writes" if shared.raft.term().0 > 2 => return planted::lose(shared, batch, out));
        let stamp = shared.stamp(now);
        let mut proposals = proposals::of_writes(&batch, stamp);
        let authors = proposals::of_authors(&batch, stamp);
        let before_first = u64::from(authors.is_some());
        proposals.splice(..0, authors);
        match shared.propose(now, proposals) {
            Ok(mut first) => {
                // All nodes admit requests by their applied users.
                if batch
                    .iter()
                    .any(|write| write.ticket.hop == Hop::Last || write.command.changes_users())
                {
                    shared.raft.expedite_commit_notice();
                }
                first.index = first.index.plus(before_first);
                self.admission.proposed(now, first.index, &batch);
                planted!("X10_answer_before_commit" => planted::answer_at_once(shared, &mut batch, out));
                self.proposed_batch(first, &mut batch);
                self.give_back(batch);
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::TransferUnderWay { .. }) => {
                self.delay_retry(now);
                for write in batch {
                    self.wait_for_leader(shared, write, out);
                }
            }
            Err(ProposeError::Overloaded { uncommitted_bytes }) => {
                mark("proposals refused: overloaded");
                let message = format!(
                    "{uncommitted_bytes} bytes of writes are waiting for a majority of nodes; nothing was \
                     proposed, retry later"
                );
                for write in batch {
                    let response = shared.refusal(ErrorCode::Overloaded, &message);
                    out.answer(write.ticket, response);
                }
            }
        }
    }

    /// Takes the proposed writes out of a batch. Their entries begin at `first`.
    fn proposed_batch(&mut self, first: EntryId, batch: &mut Vec<WaitingWrite>) {
        for (number, write) in (0_u64..).zip(batch.drain(..)) {
            let place = EntryId {
                term: first.term,
                index: first.index.plus(number),
            };
            self.note_proposed(place, write);
        }
    }

    /// Answers the client that waits for the entry `id`, which was applied with this outcome.
    pub(crate) fn applied(
        &mut self,
        shared: &SharedState,
        id: EntryId,
        mut outcome: Option<Outcome>,
        out: &mut Outbox,
    ) {
        while let Some(settled) = self.settle(id) {
            match settled {
                Settled::Applied(ticket) => {
                    let outcome = outcome.take().unwrap_or_else(|| Ok(without_result(shared)));
                    let header = shared.header();
                    out.answer(ticket, Response { header, outcome });
                }
                Settled::Displaced(ticket) => {
                    mark("waiting write displaced by another term");
                    let message = Reason::lost_by_leader("another entry replaced this write in the log");
                    out.answer(ticket, shared.refusal(ErrorCode::NoLeader, &message));
                }
                Settled::Unseen { ticket, only_reads } => {
                    let response = shared.unanswered(
                        only_reads,
                        "this node has applied a later log entry \
                        without seeing the result",
                    );
                    out.answer(ticket, response);
                }
            }
        }
    }

    /// Ends the writes that this node had proposed in earlier terms at or after `noop`: now that it leads
    /// again, they are no longer in its log. Another node may still hold and commit them if this one fails at
    /// once, so their result is unknown.
    pub(crate) fn end_cut_by(&mut self, shared: &SharedState, term: Term, noop: Index, out: &mut Outbox) {
        let is_cut = |write: &Proposed| write.term < term && write.index >= noop;
        if !self.proposed.iter().any(is_cut) {
            return;
        }
        mark("waiting write cut by our own later election");
        let (cut, left) = std::mem::take(&mut self.proposed)
            .into_iter()
            .partition::<VecDeque<_>, _>(is_cut);
        self.proposed = left;
        for write in cut {
            let why = "this node lost leadership while the write was waiting for a majority";
            out.answer(write.ticket, shared.unanswered(write.only_reads, why));
        }
    }

    /// Ends the writes up to `last`, which a snapshot has replaced: they were not applied here one by one, so
    /// their result is unknown (R52).
    pub(crate) fn end_replaced(&mut self, shared: &SharedState, last: Index, out: &mut Outbox) {
        let under = self.proposed.partition_point(|write| write.index <= last);
        for write in self.proposed.drain(..under).collect::<Vec<_>>() {
            mark("waiting write vanished under a snapshot");
            let why = "a snapshot replaced this node's state while the write was waiting";
            out.answer(write.ticket, shared.unanswered(write.only_reads, why));
        }
    }

    /// Ends the proposed writes, because the results on a diverged replica are not reliable.
    pub(crate) fn end_proposed(&mut self, shared: &SharedState, why: &str, out: &mut Outbox) {
        for write in self.proposed.drain(..).collect::<Vec<_>>() {
            mark("waiting write ended by quarantine");
            out.answer(write.ticket, shared.unanswered(write.only_reads, why));
        }
    }

    /// Ends the writes that wait for a leader, because this node has none any more.
    pub(crate) fn end_unproposed(&mut self, shared: &SharedState, explanation: &str, out: &mut Outbox) {
        let promised = self.renewals.take().map(|write| write.ticket);
        for ticket in self.take_unproposed(|_| true).into_iter().chain(promised) {
            out.answer(ticket, shared.refusal(ErrorCode::NotServing, explanation));
        }
    }

    /// Ends the writes that have timed out.
    pub(crate) fn poll(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        self.renewals.poll(shared, now, out);
        self.surveys.expire(shared, now, out);
        for write in self.take_expired_parked(now) {
            out.answer(write.ticket, shared.no_leader_in_time());
        }
        for (write, message) in self.admission.take_refused(now) {
            out.answer(write.ticket, shared.refusal(ErrorCode::Overloaded, message));
        }
        for write in self.take_expired_proposed(now) {
            let response = self.proposed_too_late(shared, &write);
            out.answer(write.ticket, response);
        }
    }

    fn proposed_too_late(&self, shared: &SharedState, write: &Proposed) -> Response {
        mark("deadline passed after proposing");
        planted!("X30_timeout_reported_as_failure" => return shared.refusal(ErrorCode::NoLeader, "timed out"));
        match (write.index <= shared.raft.commit(), write.only_reads) {
            (true, true) => shared.behind_backlog(),
            (true, false) => {
                shared.unknown("it timed out behind a backlog of entries that wait to be applied")
            }
            (false, only_reads) => {
                shared.unanswered(only_reads, "it timed out before a majority of nodes confirmed it")
            }
        }
    }
}

/// Answer to a command without a result of its own, which is a requested trim of history.
fn without_result(shared: &SharedState) -> Answer {
    Answer::Txn(TxnResult {
        revision: shared.store.revision(),
        branch: Branch::Then,
        results: Vec::new(),
    })
}

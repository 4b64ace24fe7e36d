//! Linearizable reads, confirmed by a read index (thesis 6.4). The node itself becomes ready by such a read.
//!
//! Reads that arrive while a batch is in flight form the next batch, so that under load one confirmation serves
//! many reads. Between near nodes, that batch waits for the outcome of the first. Between distant nodes, it leaves
//! after a part of the round trip (`Raft::read_interval`).

#[cfg(any(test, feature = "simulation"))]
mod planted;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{ErrorCode, LeaseId, LeaseQuery, WatchRequest};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{Index, ReadError, ReadId, ReadOutcome, Time};

use super::consistency::ReadConsistency;
use super::history_read::HistoryRead;
use super::page_read::PageRead;
use crate::state::expiry::Expiry;
use crate::state::outbox::{Outbox, Ticket};
use crate::state::shared::SharedState;

/// Time after which an unconfirmed batch is tried again, unless a leader becomes known before that.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Intervals at which a learner and its leader ask for a read index without a read, so that they know its lag.
const LEARNER_INTERVAL: Duration = Duration::from_secs(1);
const LEADER_INTERVAL: Duration = Duration::from_millis(200);

/// Maximum number of batches in flight: twice as many as leave in one round trip.
const MAX_ASKED_BATCHES: usize = 16;

/// A read that waits for its confirmation.
#[derive(Debug)]
pub(crate) struct PendingRead {
    pub(crate) ticket: Ticket,
    pub(crate) wanted: Wanted,
    pub(crate) consistency: ReadConsistency,
}

/// Purpose of a confirmation.
#[derive(Debug)]
pub(crate) enum Wanted {
    /// The record of a key. The key is a slice of the read buffer it arrived in, and short-lived.
    Record(Bytes),
    /// The records of several keys at one revision.
    Records(Box<[Bytes]>),
    /// A page of a range.
    Page(Box<PageRead>),
    /// A page of history.
    History(Box<HistoryRead>),
    /// Information about leases, all of which are in memory.
    Leases(LeaseQuery),
    /// The leases of an archive after this one.
    ArchivedLeases(LeaseId),
    /// A lease with up to `limit` of its keys, from a key on.
    LeaseKeys {
        id: LeaseId,
        from: Box<[u8]>,
        limit: u32,
    },
    /// The start of a watch. Nothing is read, but the state must contain everything that was acknowledged
    /// before.
    Watch(Box<WatchRequest>),
    /// The start of a backup. Nothing is read, but the state must contain everything that was acknowledged
    /// before.
    Backup,
}

impl PendingRead {
    /// Creates a read that a read index has to confirm.
    pub(crate) fn linearizable(ticket: Ticket, wanted: Wanted) -> PendingRead {
        PendingRead {
            ticket,
            wanted,
            consistency: ReadConsistency::Linearizable,
        }
    }

    /// Key of the requested record, if the read is about a record.
    pub(crate) fn key(&self) -> Option<&Bytes> {
        match &self.wanted {
            Wanted::Record(key) => Some(key),
            Wanted::Records(_)
            | Wanted::Page(_)
            | Wanted::History(_)
            | Wanted::Leases(_)
            | Wanted::ArchivedLeases(_)
            | Wanted::LeaseKeys { .. }
            | Wanted::Watch(_)
            | Wanted::Backup => None,
        }
    }
}

/// Progress towards readiness: knowing a leader and having caught up with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Readiness {
    /// The next batch has to fetch the leader's commit index.
    Wanted,
    /// This batch fetches it.
    Asked(ReadId),
    /// The node has caught up once this index is applied.
    Until(Index),
    CaughtUp,
}

/// Reads for which one read index was requested.
#[derive(Debug)]
struct Batch {
    id: ReadId,
    asked_at: Time,
    reads: Vec<PendingRead>,
}

/// All reads at this node that wait for a confirmation.
#[derive(Debug)]
pub(crate) struct Reads {
    gathering: Vec<PendingRead>,
    /// Batches in flight, oldest first. Their outcomes may come in any order.
    asked: VecDeque<Batch>,
    /// Confirmed batches, ascending by read index.
    confirmed: VecDeque<(Index, Batch)>,
    next_id: ReadId,
    retry_at: Time,
    asked_at: Time,
    /// Not later than the first timeout of a read.
    until: Time,
    readiness: Readiness,
    /// Whether a voter asks for a read index regularly, as a learner does.
    measures_lag: bool,
    /// An empty batch whose allocation is used again.
    spare: Vec<PendingRead>,
}

impl Reads {
    pub(crate) fn new() -> Reads {
        Reads {
            gathering: Vec::new(),
            asked: VecDeque::new(),
            confirmed: VecDeque::new(),
            next_id: ReadId(1),
            retry_at: Time(0),
            asked_at: Time(0),
            until: Time::NEVER,
            readiness: Readiness::Wanted,
            measures_lag: false,
            spare: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, read: PendingRead) {
        self.until = self.until.min(read.ticket.leader_deadline);
        planted!("read_joins_a_batch_in_flight" => return self.join_last_batch(read));
        self.gathering.push(read);
    }

    /// Requests confirmation at once, and proves again that this node has caught up, because the leader
    /// changed or has sent a snapshot.
    pub(crate) fn leader_changed(&mut self) {
        self.retry_at = Time(0);
        self.readiness = Readiness::Wanted;
    }

    pub(crate) fn is_caught_up(&self) -> bool {
        self.readiness == Readiness::CaughtUp
    }

    /// Begins or ends to ask for a read index without a read.
    pub(crate) fn measure_lag(&mut self, is_wanted: bool) {
        self.measures_lag = is_wanted;
    }

    /// The highest read index that waits to be applied.
    pub(crate) fn awaited_index(&self) -> Option<Index> {
        self.confirmed.back().map(|(index, _)| *index)
    }

    /// Time at which a read can time out, or the next batch can be confirmed.
    pub(crate) fn next_deadline(&self, shared: &SharedState) -> Time {
        match shared.raft.leader() {
            Some(_) => self.until.min(self.next_question(shared)),
            None => self.until,
        }
    }

    /// Time at which the next batch can be requested, if a leader is known.
    fn next_question(&self, shared: &SharedState) -> Time {
        let is_wanted = !self.gathering.is_empty() || self.readiness == Readiness::Wanted;
        planted!("ready_only_after_a_read" => let is_wanted = !self.gathering.is_empty());
        let interval = match shared.raft.leader() == Some(shared.raft.id()) {
            true => (!shared.raft.configuration().learners.is_empty()).then_some(LEADER_INTERVAL),
            false => (self.measures_lag || !shared.is_voter()).then_some(LEARNER_INTERVAL),
        };
        if let Some(interval) = interval
            && !is_wanted
            && self.asked.is_empty()
            && shared.mode().outage.is_none()
        {
            return self.asked_at.after(interval).max(self.retry_at);
        }
        if !is_wanted || self.asked.len() >= MAX_ASKED_BATCHES {
            return Time::NEVER;
        }
        let Some(last) = self.asked.back() else {
            return self.retry_at;
        };
        let interval = shared.raft.read_interval();
        interval.map_or(Time::NEVER, |interval| {
            last.asked_at.after(interval).max(self.retry_at)
        })
    }

    /// Notes that a read index was requested for the gathered batch.
    fn note_asked(&mut self, now: Time) {
        let id = self.next_id;
        (self.next_id, self.asked_at) = (ReadId(id.0 + 1), now);
        self.asked.push_back(Batch {
            id,
            asked_at: now,
            reads: std::mem::replace(&mut self.gathering, std::mem::take(&mut self.spare)),
        });
        if self.readiness == Readiness::Wanted {
            self.readiness = Readiness::Asked(id);
        }
    }

    /// Removes the batch in flight that has this id.
    fn take_asked(&mut self, id: ReadId) -> Option<Batch> {
        let place = self.asked.iter().position(|batch| batch.id == id)?;
        self.asked.remove(place)
    }

    fn note_confirmed(&mut self, index: Index, batch: Batch) {
        // A later index can be lower if it comes from another leader, or was overtaken. Waiting for the higher
        // one is always correct.
        let index = self.confirmed.back().map_or(index, |(last, _)| index.max(*last));
        if self.readiness == Readiness::Asked(batch.id) {
            self.readiness = Readiness::Until(index);
        }
        self.confirmed.push_back((index, batch));
    }

    /// Adds the reads of an unconfirmed batch to the next one. They have changed nothing, so this is safe.
    fn note_dropped(&mut self, now: Time, leader_wait: Duration, batch: Batch) {
        if self.readiness == Readiness::Asked(batch.id) {
            self.readiness = Readiness::Wanted;
        }
        self.retry_at = now.after(RETRY_INTERVAL);
        for mut read in batch.reads {
            read.ticket.start_leader_wait(now, leader_wait);
            self.push(read);
        }
    }

    /// Removes the next batch that can be served from the present state.
    pub(crate) fn take_servable(&mut self, shared: &mut SharedState) -> Option<Vec<PendingRead>> {
        let applied = shared.applied();
        if matches!(self.readiness, Readiness::Until(index) if index <= applied) {
            self.readiness = Readiness::CaughtUp;
        }
        let (index, batch) = self.confirmed.front()?;
        if *index > applied && !mutant("read_served_before_applied") {
            mark("confirmed read waits for apply");
            return None;
        }
        shared.fresh_as_of = shared.fresh_as_of.max(Some(batch.asked_at));
        self.confirmed.pop_front().map(|(_, batch)| batch.reads)
    }

    /// Removes some reads of clients. Their batches stay, because the node's own readiness can depend on one.
    pub(crate) fn take_waiting(&mut self, is_taken: impl Fn(&PendingRead) -> bool) -> Vec<PendingRead> {
        let asked = self.asked.iter_mut().map(|batch| &mut batch.reads);
        let confirmed = self.confirmed.iter_mut().map(|(_, batch)| &mut batch.reads);
        let batches = asked.chain(confirmed).chain([&mut self.gathering]);
        let taken = batches.flat_map(|reads| reads.extract_if(.., |read| is_taken(read)));
        taken.collect()
    }

    /// Removes the reads that have timed out. Also returns how many of them, the first ones, were not confirmed.
    fn take_expired(&mut self, now: Time) -> (Vec<PendingRead>, usize) {
        let mut expiry = Expiry::at(now);
        expiry.scan(&mut self.gathering, |read| read.ticket.leader_deadline);
        for batch in &mut self.asked {
            expiry.scan(&mut batch.reads, |read| read.ticket.deadline);
        }
        let unconfirmed = expiry.expired.len();
        for (_, batch) in &mut self.confirmed {
            expiry.scan(&mut batch.reads, |read| read.ticket.deadline);
        }
        self.until = expiry.until;
        (expiry.expired, unconfirmed)
    }
}

impl Reads {
    /// Requests a read index for the gathered reads, if their batch is due.
    pub(crate) fn submit(&mut self, shared: &mut SharedState, now: Time) {
        if now < self.next_question(shared) || shared.raft.leader().is_none() {
            return;
        }
        match shared.raft.read(now, self.next_id) {
            Ok(()) => self.note_asked(now),
            Err(ReadError::NoLeader | ReadError::Overloaded) => self.retry_at = now.after(RETRY_INTERVAL),
        }
    }

    /// Handles the result of a read index request.
    pub(crate) fn outcome(&mut self, shared: &SharedState, now: Time, outcome: ReadOutcome) {
        match outcome {
            ReadOutcome::Confirmed { id, index } => {
                if let Some(batch) = self.take_asked(id) {
                    self.note_confirmed(index, batch);
                }
            }
            ReadOutcome::Dropped { id } => {
                if let Some(batch) = self.take_asked(id) {
                    mark("read batch dropped and asked again");
                    self.note_dropped(now, shared.config.leader_wait, batch);
                }
            }
        }
    }

    /// Keeps the allocation of an empty batch.
    pub(crate) fn give_back(&mut self, batch: Vec<PendingRead>) {
        self.spare = batch;
    }

    /// Ends all reads, because they can not be confirmed any more.
    pub(crate) fn end(&mut self, shared: &SharedState, explanation: &str, out: &mut Outbox) {
        for read in self.take_waiting(|_| true) {
            out.answer(read.ticket, shared.refusal(ErrorCode::NotServing, explanation));
        }
        self.readiness = Readiness::Wanted;
        self.asked.clear();
        self.confirmed.clear();
    }

    /// Ends the reads that have timed out.
    pub(crate) fn poll(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        if now < self.until {
            return;
        }
        let (expired, unconfirmed) = self.take_expired(now);
        for (number, read) in expired.into_iter().enumerate() {
            if number >= unconfirmed && shared.applied() < shared.raft.commit() {
                out.answer(read.ticket, shared.behind_backlog());
                continue;
            }
            let message =
                "no leader confirmed in time that this node is up to date; the read changed nothing, retry";
            out.answer(read.ticket, shared.refusal(ErrorCode::NoLeader, message));
        }
    }
}

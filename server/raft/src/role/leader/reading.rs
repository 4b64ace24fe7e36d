//! Rounds of heartbeats, and the reads that their answers confirm (thesis 6.4, R68).

use std::time::Duration;

use super::Leader;
use super::heartbeats::send_heartbeat;
use crate::read::{Reader, early_id, is_confirmed_by};
use crate::shared::Shared;
use crate::simulation::{buggify, mark, mutant, planted};
use crate::{
    Index, Message, NodeId, ReadError, ReadId, ReadOutcome, ReplicationSession, Round, Time, quorum,
};

/// The peers that get a round.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Asked {
    All,
    /// Those that have answered the last confirmed round first.
    Quick,
}

impl Leader {
    /// Sends a heartbeat of a new round. If an entry of this term is committed, the gathered reads are attached to the
    /// round.
    pub(super) fn start_round(&mut self, shared: &mut Shared, now: Time, asked: Asked) {
        planted!("X23_read_round_reused" if self.can_reuse(shared, now) => return self.send_round(shared, now, asked));
        self.round = Round(self.round.0 + 1);
        self.lease.round_sent(self.round, now);
        self.send_round(shared, now, asked);
    }

    fn send_round(&mut self, shared: &mut Shared, now: Time, asked: Asked) {
        if self.may_confirm(shared) {
            self.reads.ride(self.round, shared.commit(), now);
        }
        for (peer, progress) in &mut self.peers {
            if asked == Asked::All || progress.is_quick {
                send_heartbeat(shared, *peer, progress, self.round);
            }
        }
        self.widening_due = match asked {
            Asked::All => Time::NEVER,
            Asked::Quick => now.after(shared.config.commit_notice_delay),
        };
        self.confirm_rounds(shared, now);
    }

    /// A lone read needs only a quorum, so the other peers can sleep. Where rounds overlap, each one serves many reads,
    /// and asking all is faster. So it is with a distant quorum, whose answers would never arrive before the widening.
    fn asked_for_reads(&self, shared: &Shared) -> Asked {
        let is_quick = |node| node == shared.id || self.peers.get(&node).is_some_and(|peer| peer.is_quick);
        let is_lone = !self.reads.is_under_way() && self.reads.interval().is_none();
        match is_lone && quorum::has_quorum(shared.configuration(), is_quick) {
            true => Asked::Quick,
            false => Asked::All,
        }
    }

    fn may_confirm(&self, shared: &Shared) -> bool {
        self.has_committed_in_term(shared) || mutant("X23_read_without_own_term_commit")
    }

    /// Starts a round for the gathered reads once all events of a moment are handled, unless enough rounds
    /// are in progress.
    pub(crate) fn start_due_round(&mut self, shared: &mut Shared, now: Time) {
        if now >= self.round_due(shared) {
            self.start_round(shared, now, self.asked_for_reads(shared));
        }
    }

    pub(super) fn round_due(&self, shared: &Shared) -> Time {
        match self.may_confirm(shared) {
            true => self.reads.round_due(),
            false => Time::NEVER,
        }
    }

    pub(crate) fn read_interval(&self) -> Option<Duration> {
        self.reads.interval()
    }

    pub(crate) fn read(&mut self, shared: &Shared, id: ReadId) -> Result<(), ReadError> {
        if self.reads.pending() >= shared.config.max_pending_reads {
            return Err(ReadError::Overloaded);
        }
        self.gather(shared, Reader::Here(id));
        Ok(())
    }

    /// Handles a request of this term. It was sent after its reads arrived, so it confirms them like the answer
    /// to a heartbeat (R92).
    pub(crate) fn read_for_peer(&mut self, shared: &mut Shared, from: NodeId, id: ReadId) {
        let knows_commit =
            self.has_committed_in_term(shared) || mutant("X23_request_answered_without_own_term_commit");
        let index = Some(shared.commit());
        let is_confirmed = is_confirmed_by(shared.configuration(), |node| node == shared.id || node == from);
        planted!("X23_request_of_any_voter_confirms" if super::planted::votes(shared, from) => let is_confirmed = true);
        if knows_commit && is_confirmed {
            mark("read confirmed by its request");
            shared.send(from, Message::ReadIndexReply { id, index });
            return;
        }
        if self.reads.pending() >= shared.config.max_pending_reads {
            mark("read for a peer refused, too many wait");
            shared.send(from, Message::ReadIndexReply { id, index: None });
            return;
        }
        if knows_commit && (self.reads.interval().is_some() || buggify("early read index")) {
            let id = early_id(id);
            shared.send(from, Message::ReadIndexReply { id, index });
        }
        // The round is necessary in any case: the peer may reach no witness.
        self.gather(shared, Reader::Peer(from, id));
    }

    fn gather(&mut self, shared: &Shared, reader: Reader) {
        if !self.has_committed_in_term(shared) {
            mark("read waits for the term's first commit");
        }
        self.reads.gather(reader);
    }

    pub(crate) fn heartbeat_answered(
        &mut self,
        shared: &mut Shared,
        now: Time,
        from: NodeId,
        (session, round): (ReplicationSession, Round),
    ) {
        // A round that was never sent is invalid. One of an earlier term is below all that wait for an answer.
        let is_ours = round <= self.round;
        let silence = self.peers.get(&from).and_then(|progress| progress.silence(now));
        let Some(progress) = self.answering(from, session, now) else {
            return;
        };
        if let Some(silence) = silence {
            shared.patience.silence_ended(silence, now);
        }
        if is_ours {
            progress.acknowledged = progress.acknowledged.max(Some(round));
        }
        Leader::resume(shared, from, progress);
        self.confirm_rounds(shared, now);
    }

    /// Confirms every read whose round, or a later one, a quorum has answered, and renews the lease.
    fn confirm_rounds(&mut self, shared: &mut Shared, now: Time) {
        let acknowledged = |node: NodeId| match node == shared.id || mutant("X23_read_without_quorum_round") {
            true => Some(self.round),
            false => self.peers.get(&node).and_then(|peer| peer.acknowledged),
        };
        let Some(round) = quorum::reached(shared.configuration(), acknowledged) else {
            return;
        };
        planted!("X24_lease_counted_from_the_ack" => self.lease.postdate(round, now));
        self.lease.confirmed(round);
        if round > self.confirmed {
            self.confirmed = round;
            for (peer, progress) in &mut self.peers {
                let has_answered = progress.acknowledged >= Some(round);
                progress.is_quick = has_answered && shared.configuration().is_voter(*peer);
            }
        }
        if round == self.round {
            self.widening_due = Time::NEVER;
        }
        while let Some((index, readers)) = self.reads.next_confirmed(round, now) {
            for reader in readers {
                answer(shared, reader, Some(index));
            }
        }
    }

    /// Drops all waiting reads, because leadership has ended.
    pub(crate) fn leave(self, shared: &mut Shared) {
        for reader in self.reads.abandon() {
            mark("read dropped at step-down");
            answer(shared, reader, None);
        }
    }
}

fn answer(shared: &mut Shared, reader: Reader, index: Option<Index>) {
    match (reader, index) {
        (Reader::Here(id), Some(index)) => shared.read_outcome(ReadOutcome::Confirmed { id, index }),
        (Reader::Here(id), None) => shared.read_outcome(ReadOutcome::Dropped { id }),
        (Reader::Peer(peer, id), index) => shared.send(peer, Message::ReadIndexReply { id, index }),
    }
}

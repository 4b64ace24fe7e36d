//! A follower appends the entries of its term's leader, and acknowledges those that are durable (paper §5.3).

#[cfg(any(test, feature = "simulation"))]
mod planted;

use std::time::Duration;

use crate::read::{ForwardedReads, early_id, is_confirmed_by};
use crate::shared::Shared;
use crate::simulation::{mark, mutant, planted};
use crate::{
    Entry, EntryId, EntryKind, Index, Message, NodeId, ReadError, ReadId, ReadOutcome, ReplicationSession,
    Round, SnapshotOffer, SnapshotVerdict, Time,
};

#[derive(Debug, Default)]
pub(crate) struct Follower {
    leader: Option<NodeId>,
    /// Time of the leader's last message, which makes this node ignore vote requests. Forgotten when the
    /// connection is reset.
    heard: Option<Time>,
    /// Last entry that is known to equal the leader's, by its appends in this term. The own commit index proves
    /// nothing: a leader that older copies have elected can have other entries there (R23, R109).
    verified: Option<Index>,
    /// Greatest commit index that this leader has sent.
    leader_commit: Option<Index>,
    /// Greatest commit index in a heartbeat: this node has acknowledged the entries up to there (R21).
    promised: Option<Index>,
    /// Session of the acknowledgement that waits for the disk.
    owed: Option<ReplicationSession>,
    reads: ForwardedReads,
}

impl Follower {
    pub(crate) fn of(leader: Option<NodeId>) -> Follower {
        Follower {
            leader,
            ..Follower::default()
        }
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Notes the leader of this term.
    pub(crate) fn learn_leader(&mut self, shared: &mut Shared, leader: NodeId) {
        self.leader = Some(leader);
        shared.report_follows(Some(leader));
    }

    /// Ignores time in which this node did not run.
    pub(crate) fn overslept(&mut self, by: Duration) {
        self.heard = self.heard.map(|heard| heard.after(by));
    }

    pub(crate) fn heard_within(&self, now: Time, duration: Duration) -> bool {
        self.heard.is_some_and(|heard| now.since(heard) < duration)
    }

    /// Handles a valid message of the leader. Only this and a granted vote restart the election timer (R6).
    fn hear(&mut self, shared: &mut Shared, now: Time) {
        self.heard = Some(now);
        shared.leader_contact = Some(now);
        shared.is_starting = false;
        if let Some(leader) = self.leader {
            shared.patience.heard_leader(leader, now);
        }
        shared.promise_lease(now);
        shared.restart_election_timer(now);
    }

    /// Handles a reset connection to the leader's process: vote requests are no longer ignored, and pre-votes
    /// are requested soon, unless the leader is heard again before. With leases on, the leader may be alive
    /// and rely on this node's promise, which is kept (R71).
    pub(crate) fn leader_reset(&mut self, shared: &mut Shared, now: Time) {
        if shared.keeps_lease_promise(now) {
            mark("reset connection to a leader with a lease");
        }
        mark("stickiness ended by a reset connection");
        self.heard = None;
        let delay = shared.random_below(shared.config.reset_campaign_jitter);
        let free = now.max(shared.promised_until());
        shared.election_deadline = shared.election_deadline.min(free.after(delay));
    }

    /// Handles an append. The caller has checked that it comes from the leader.
    pub(crate) fn append(&mut self, shared: &mut Shared, now: Time, leader: NodeId, append: Append) {
        self.hear(shared, now);
        if !append.is_well_formed(shared) {
            mark("malformed append dropped");
            return;
        }
        let commit = shared.commit();
        let ids = std::iter::once(append.prev).chain(append.entries.iter().map(|entry| entry.id));
        if ids
            .take_while(|id| id.index <= commit)
            .any(|id| shared.is_contradicted_by(id))
        {
            shared.rejected_leader = Some(leader);
            return;
        }
        if !matches_at(shared, append.prev) {
            if Some(append.prev.index) <= self.promised {
                shared.is_behind = true;
                return;
            }
            let refusal = refusal(shared, append.session, append.prev);
            shared.send(leader, refusal);
            return;
        }
        planted!("X10_ack_of_duplicate_before_durable" if self.ack_if_duplicate(shared, &append) => return);
        let session = append.session;
        let verified = append.prev.index.plus(append.entries.len() as u64);
        planted!("X06_every_append_truncates" => let append = planted::overwrite(shared, append));
        take_in(shared, append.entries);
        self.leader_commit = self.leader_commit.max(Some(append.commit));
        self.verified = self.verified.max(Some(verified));
        planted!("ack_up_to_the_own_commit" => self.verified = self.verified.max(Some(shared.commit())));
        planted!("X07_commit_up_to_own_last" => shared.commit_to(append.commit));
        self.advance_commit(shared);
        self.owed = Some(session);
        self.acknowledge(shared);
    }

    /// Sends a pending acknowledgement if all verified entries are durable. Each append is answered once;
    /// progress of the disk is reported as it happens.
    fn acknowledge(&mut self, shared: &mut Shared) {
        let Some(verified) = self.verified else {
            return;
        };
        if shared.log.persisted() >= verified || mutant("X10_ack_before_durable") {
            self.send_ack(shared, verified);
            self.owed = None;
        }
    }

    /// Sends one acknowledgement for everything that has become durable (R23, R34).
    pub(crate) fn persisted(&mut self, shared: &mut Shared, before: Index) {
        let (Some(_), Some(verified)) = (self.owed, self.verified) else {
            return;
        };
        let persisted = shared.log.persisted();
        if persisted > before || persisted >= verified {
            self.send_ack(shared, verified.min(persisted));
        }
        if persisted >= verified {
            self.owed = None;
        }
    }

    fn send_ack(&mut self, shared: &mut Shared, matched: Index) {
        if let (Some(session), Some(leader)) = (self.owed, self.leader) {
            shared.send(leader, Message::AppendAccepted { session, matched });
        }
    }

    /// Advances the commit index to the leader's, but only as far as the log is verified (R20).
    fn advance_commit(&self, shared: &mut Shared) {
        if let (Some(commit), Some(verified)) = (self.leader_commit, self.verified) {
            shared.commit_to(commit.min(verified));
        }
    }

    pub(crate) fn heartbeat(&mut self, shared: &mut Shared, now: Time, leader: NodeId, heartbeat: Heartbeat) {
        self.hear(shared, now);
        if let Some(commit) = heartbeat.commit {
            // The leader limits the index to entries that this node has acknowledged (R21).
            let last = shared.log.last();
            if commit > last.index && !mutant("commit_beyond_the_log_ignored") {
                shared.is_behind = true;
                return;
            }
            self.promised = self.promised.max(Some(commit));
            // An older copy of the log can have other entries there, unless it ends with one of this leader (R99).
            let is_proven = last.term == shared.term() || Some(commit) <= self.verified;
            if is_proven || mutant("heartbeat_commits_an_unproven_tail") {
                shared.commit_to(commit);
            }
        }
        if heartbeat.round == Round::NONE {
            return;
        }
        let reply = Message::HeartbeatReply {
            session: heartbeat.session,
            round: heartbeat.round,
        };
        shared.send_at_once(leader, reply);
    }

    /// Decides whether a part of a snapshot is needed (R50). The caller has checked that it comes from the
    /// leader.
    pub(crate) fn snapshot_part(
        &mut self,
        shared: &mut Shared,
        now: Time,
        offer: SnapshotOffer,
    ) -> SnapshotVerdict {
        self.hear(shared, now);
        let last = offer.last;
        if shared.is_contradicted_by(last) {
            shared.rejected_leader = Some(offer.from);
            return SnapshotVerdict::Refused;
        }
        if !matches_at(shared, last) {
            return SnapshotVerdict::Accepted;
        }
        if last.index <= shared.commit() {
            mark("snapshot of what is committed refused");
        } else {
            // The leader has committed this entry, so the log up to there is identical to the leader's.
            mark("snapshot of what the log holds refused");
            self.leader_commit = self.leader_commit.max(Some(last.index));
        }
        self.verified = self.verified.max(Some(last.index));
        self.advance_commit(shared);
        self.owed = Some(offer.session);
        planted!("X10_ack_of_duplicate_before_durable" => self.ack_at_once(shared));
        self.acknowledge(shared);
        SnapshotVerdict::Held
    }

    /// Continues after an installed snapshot. It is acknowledged like entries: once it is durable.
    pub(crate) fn installed(&mut self, shared: &mut Shared, offer: SnapshotOffer) {
        self.verified = Some(offer.last.index);
        self.leader_commit = self.leader_commit.max(Some(offer.last.index));
        self.owed = Some(offer.session);
        self.acknowledge(shared);
    }

    /// Requests a read index from the leader. The witnesses get the same request: a node that does not lead refuses
    /// it, and so shows its term.
    pub(crate) fn read(&mut self, shared: &mut Shared, now: Time, id: ReadId) -> Result<(), ReadError> {
        let leader = self.leader.ok_or(ReadError::NoLeader)?;
        if self.reads.pending() >= shared.config.max_pending_reads {
            return Err(ReadError::Overloaded);
        }
        let sent_as = shared.fresh_read_id();
        self.reads.sent(id, sent_as, shared.commit(), now, &shared.config);
        ask(shared, leader, sent_as);
        if self.reads.wants_witnesses() {
            let configuration = shared.configurations.committed(shared.commit());
            let mut witnesses = configuration.members();
            witnesses.retain(|node| configuration.is_voter(*node) && ![leader, shared.id].contains(node));
            for witness in witnesses {
                ask(shared, witness, sent_as);
            }
        }
        Ok(())
    }

    pub(crate) fn read_interval(&self) -> Option<Duration> {
        self.reads.interval()
    }

    /// Handles an answer of this term: of a witness, or of the leader, with an early index or a final result.
    pub(crate) fn read_answered(
        &mut self,
        shared: &mut Shared,
        now: Time,
        from: NodeId,
        (id, index): (ReadId, Option<Index>),
    ) {
        if Some(from) != self.leader {
            // Unlisted nodes must not fill memory.
            if shared.configurations.committed(shared.commit()).is_voter(from) {
                self.reads.note_witness(id, from);
                self.confirm_by_witnesses(shared, now, id);
            }
            return;
        }
        // The index is that of an entry of this term. A log that is committed up to there without one has another history,
        // as the next append will show (R109). Only the bootstrap entry is in all histories.
        let is_committed = index.is_some_and(|index| index > Index::FIRST && index <= shared.commit());
        let is_foreign = is_committed && shared.log.last().term != shared.term();
        if is_foreign && !mutant("read_index_of_another_history_accepted") {
            return;
        }
        // A rolled-back copy can also elect itself in the very term of the own entries. Its index is then too low.
        let is_too_low = index.is_some() && index < self.reads.commit_before(id);
        if is_too_low && !mutant("read_index_below_the_commit_accepted") {
            return;
        }
        // The leader has committed this index: the read need not wait for an append that says so.
        self.leader_commit = self.leader_commit.max(index);
        self.advance_commit(shared);
        match index {
            Some(index) if self.reads.note_early(early_id(id), index) => {
                self.confirm_by_witnesses(shared, now, early_id(id));
            }
            _ => self.end_read(shared, now, id, index),
        }
    }

    /// Confirms the early index of a request, if the leader, this node and the witnesses are a quorum (R92).
    fn confirm_by_witnesses(&mut self, shared: &mut Shared, now: Time, sent_as: ReadId) {
        let Some((index, witnesses)) = self.reads.early(sent_as) else {
            return;
        };
        // The entries up to the index may have replaced the voters that this node knows.
        if shared.commit() < index && !mutant("X23_witnesses_of_an_older_configuration") {
            mark("early read index beyond the own log");
            return;
        }
        let has_shown = |node| node == shared.id || Some(node) == self.leader || witnesses.contains(&node);
        if is_confirmed_by(shared.configurations.committed(shared.commit()), has_shown)
            || mutant("X23_early_index_needs_no_witness")
        {
            mark("read confirmed by witnesses");
            self.end_read(shared, now, sent_as, Some(index));
        }
    }

    fn end_read(&mut self, shared: &mut Shared, now: Time, sent_as: ReadId, index: Option<Index>) {
        let Some(id) = self.reads.answered(sent_as, now) else {
            mark("late answer to a forwarded read dropped");
            return;
        };
        shared.read_outcome(match index {
            Some(index) => ReadOutcome::Confirmed { id, index },
            None => ReadOutcome::Dropped { id },
        });
    }

    /// Repeats or drops the read index requests that are due.
    pub(crate) fn tick(&mut self, shared: &mut Shared, now: Time) {
        if now < self.reads.next_check() {
            return;
        }
        let due = self.reads.due(now, &shared.config);
        for id in due.dropped {
            mark("forwarded read given up");
            shared.read_outcome(ReadOutcome::Dropped { id });
        }
        if let Some(leader) = self.leader {
            for id in due.retried {
                mark("forwarded read repeated");
                ask(shared, leader, id);
            }
        }
    }

    pub(crate) fn next_read_check(&self) -> Time {
        self.reads.next_check()
    }

    /// Drops all requests to the leader, because this node stops following it.
    pub(crate) fn leave(self, shared: &mut Shared) {
        for id in self.reads.abandon() {
            shared.read_outcome(ReadOutcome::Dropped { id });
        }
    }
}

/// The fields of [`Message::Append`].
#[derive(Debug)]
pub(crate) struct Append {
    pub(crate) session: ReplicationSession,
    pub(crate) prev: EntryId,
    pub(crate) commit: Index,
    pub(crate) entries: Vec<Entry>,
}

/// The fields of [`Message::Heartbeat`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heartbeat {
    pub(crate) session: ReplicationSession,
    pub(crate) commit: Option<Index>,
    pub(crate) round: Round,
}

impl Append {
    /// Checks the entries: no gap, no decreasing term, no term above the sender's, and configurations only
    /// where they belong (R16, R25). The sender asserts this, but the receiver must not trust the network.
    fn is_well_formed(&self, shared: &Shared) -> bool {
        let mut before = self.prev;
        for entry in &self.entries {
            let is_configuration = entry.kind == EntryKind::Configuration;
            let configuration = entry.configuration.as_deref();
            if before.index.get().checked_add(1) != Some(entry.id.index.get())
                || entry.id.term < before.term
                || configuration.is_some() != is_configuration
                || configuration.is_some_and(|configuration| configuration.contradiction().is_some())
            {
                return false;
            }
            before = entry.id;
        }
        before.term <= shared.term()
    }
}

/// Returns whether the log holds `prev`, or has held it: everything below the base is committed, and thus
/// matches (R17).
fn matches_at(shared: &Shared, prev: EntryId) -> bool {
    prev.index < shared.log.base().index || shared.log.holds(prev)
}

/// Refusal of an append, with the greatest entry of this log that could match as a hint (R24).
fn refusal(shared: &Shared, session: ReplicationSession, prev: EntryId) -> Message {
    if prev.index > shared.log.last().index {
        mark("append refused, the log is shorter");
    } else {
        mark("append refused, another term stands there");
    }
    let below = prev.index.previous().unwrap_or(prev.index);
    Message::AppendRefused {
        session,
        refused: prev.index,
        hint: shared.log.greatest_up_to(below, prev.term),
    }
}

/// Appends the new entries, and truncates only from the first conflicting one on (R18).
fn take_in(shared: &mut Shared, mut entries: Vec<Entry>) {
    let base = shared.log.base().index;
    let known = entries
        .iter()
        .take_while(|entry| entry.id.index <= base || shared.log.holds(entry.id))
        .count();
    entries.drain(..known);
    let Some(first) = entries.first() else {
        return;
    };
    if first.id.index <= shared.log.last().index {
        shared.truncate(first.id.index);
    }
    shared.append(entries);
}

/// Sends a request for a read index. Like the answer to a heartbeat, it waits for no disk. Otherwise a node whose disk has
/// hung since an election would neither serve a read nor notice that it falls behind.
fn ask(shared: &mut Shared, to: NodeId, id: ReadId) {
    let request = Message::ReadIndexRequest { id };
    planted!("read_request_waits_for_the_disk" => return shared.send(to, request));
    shared.send_at_once(to, request);
}

//! Carries out a `Ready` of the consensus core: writes, messages, reads, and the entries to apply.

#[cfg(any(test, feature = "simulation"))]
mod planted;

use raftkv_protocol::{CheckedCommand, Command, PeerMessage, decode_command};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{
    EntryId, EntryKind, Envelope, Message, Ready, RoleName, Round, StepDown, Time, Transition,
};
use raftkv_store::{Applied, PREFETCHED_AT_ONCE};

use super::RunningNode;
use crate::state::outbox::Outbox;
use crate::state::translate;
use crate::{LogEvent, Output};

impl RunningNode {
    /// Turns one `Ready` into effects, and applies its committed entries.
    pub(super) fn carry_out(&mut self, now: Time, ready: Ready, out: &mut Outbox) {
        for transition in ready.transitions {
            self.follow_transition(now, transition, out);
        }
        for wanted in ready.snapshots {
            self.sendings.start(&mut self.shared, now, wanted, out);
        }
        if let Some(install) = ready.install {
            self.shared.clock.log_is_dropped(now);
            self.receiving.install(install, out);
        }
        if let Some(write) = ready.write {
            self.shared.members.follow(&write);
            self.shared.clock.follow(&write, now);
            self.flushes.note_written();
            self.commit_writes.note_written(&write);
            planted!("commit_stored_ahead_of_its_entries" => let write = planted::commits(write, &self.shared.raft));
            planted!("write_loses_its_last_entry" => let write = planted::without_last_entry(write));
            planted!("write_loses_its_first_entry" => let write = planted::without_first_entry(write));
            planted!("write_truncates_at_the_commit" => let write = planted::truncating(write));
            // Pushed before the messages, so that the disk starts while they are encoded.
            out.push(Output::Write(write));
        }
        let is_round =
            |it: &Envelope| matches!(it.message, Message::Heartbeat { round, .. } if round != Round::NONE);
        let has_round = ready.messages.iter().any(is_round);
        for envelope in ready.messages {
            planted!("leader_falls_silent" => if planted::is_late_in_its_term(&self.shared.raft) { continue });
            self.send_envelope(envelope, out);
        }
        if has_round {
            self.integrity.tell_state(&self.shared, now, out);
        }
        for fetch in ready.fetches {
            out.push(Output::Fetch(fetch));
        }
        self.unapplied.extend(ready.committed);
        self.apply_waiting(now, out);
        for outcome in ready.reads {
            self.reads.outcome(&self.shared, now, outcome);
        }
        self.serve_reads(now, out);
        if let Some(configuration) = ready.leave_joint {
            self.peers.leave_joint(&mut self.shared, now, &configuration);
        }
    }

    /// Sends a message of the core. It is dropped if the receiver's address is unknown, as after its removal.
    fn send_envelope(&self, envelope: Envelope, out: &mut Outbox) {
        if !self.shared.mode().votes {
            return;
        }
        planted!("candidate_overstates_its_log" => let envelope = planted::with_present_term(envelope));
        planted!("refusal_sent_as_a_vote" => let envelope = planted::granting(envelope));
        planted!("heartbeat_of_the_next_term" => let envelope = planted::in_next_term(envelope));
        planted!("heartbeat_commits_beyond_the_match" => let envelope = planted::overshot(envelope, &self.shared.raft));
        planted!("append_commits_its_own_entries" => let envelope = planted::commit_all(envelope, &self.shared.raft));
        if let Some(address) = self.shared.address_of(envelope.to) {
            let message = translate::to_wire(self.shared.members.current().cluster, envelope);
            out.push(Output::Send {
                to: address.clone(),
                message: PeerMessage::Raft(message),
            });
        }
    }

    fn follow_transition(&mut self, now: Time, transition: Transition, out: &mut Outbox) {
        match transition {
            Transition::Elected { term, noop } => {
                self.writes.end_cut_by(&self.shared, term, noop, out);
                self.shared.clock.start(now);
                self.shared.promises.noop = Some(EntryId { term, index: noop });
                // A node with another history needs the announcement of this leader to decide who is wrong (R109).
                self.shared.participation.tell_now();
                self.leader_changed(now);
            }
            // Proposed writes keep waiting: they may still commit under another leader (R31).
            Transition::SteppedDown { reason, .. } => {
                self.shared.clock.stop(now);
                if matches!(reason, StepDown::HigherTerm | StepDown::LostQuorum) {
                    self.writes.end_queued(&self.shared, out);
                }
                self.writes.stepped_down();
                self.sendings.stop(out);
            }
            Transition::Follows { .. } => self.leader_changed(now),
            // Writes that arrived during the transfer were parked.
            Transition::TransferAborted { .. } => self.writes.retry_now(),
            Transition::PreCampaign { .. }
            | Transition::Campaign { .. }
            | Transition::TransferStarted { .. }
            | Transition::LeaseDropped => {}
        }
        out.log_event(LogEvent::Transition(transition));
    }

    fn leader_changed(&mut self, now: Time) {
        let newest = self.shared.store.wall_clock().newest();
        self.shared.clock.leader_changed(now, newest);
        self.writes.retry_now();
        self.reads.leader_changed();
        if self.shared.raft.leader().is_some() {
            self.forwards.hurry(&self.shared, now);
        }
    }

    /// See [`Replica::running_entry`](crate::Replica::running_entry).
    pub(crate) fn running_entry(&self) -> Option<(Option<&str>, Time)> {
        let entry = self
            .unapplied
            .front()
            .filter(|_| self.shared.raft.role() == RoleName::Leader)?;
        let since = self.delays.running_since(entry.id.index)?;
        Some((self.shared.store.author_of(entry), since))
    }

    /// Replaces the first waiting entry by a tick, if it only reads and no client of this node waits for it. Their effect
    /// on the state is the same. So neither a follower nor a start reads from disk for a result that nobody gets.
    fn skip_unanswered_read(&mut self) -> bool {
        let has_begun = self.shared.store.is_within_entry() || self.lookups.is_reading_for_entries();
        let Some(entry) = self.unapplied.front_mut().filter(|_| !has_begun) else {
            return false;
        };
        // A session stores its result.
        let is_skipped = entry.kind == EntryKind::Command
            && entry.stamp.session == 0
            && !self.writes.awaits(entry.id.index)
            && matches!(decode_command(&entry.payload), Ok(Command::Txn(txn) | Command::EtcdTxn(txn)) if txn.only_reads());
        if is_skipped {
            mark("read without a client skipped");
            let skipped = std::mem::replace(&mut entry.payload, CheckedCommand::tick().encoded().clone());
            self.flushes
                .note_applied(entry.id.index, skipped.len(), &self.shared.config.retention);
        }
        is_skipped
    }

    /// Applies committed entries in order and answers the clients that wait for them. Stops at an entry that
    /// needs a record which is not in memory, or room in the memtables. Also stops after a sweep: no read is served during
    /// one, so a series of them would otherwise hold up all reads until its end.
    pub(super) fn apply_waiting(&mut self, now: Time, out: &mut Outbox) {
        let (mut last, mut waiting) = (None, None);
        let mut prefetched: usize = 0;
        while !self.lookups.come_first()
            && let Some(entry) = self.unapplied.front()
        {
            if prefetched == 0 {
                self.shared.store.prefetch(self.unapplied.iter());
                prefetched = PREFETCHED_AT_ONCE;
            }
            prefetched -= 1;
            if self.flushes.must_wait(&self.shared, entry) {
                mark("apply waits for room in the memtables");
                break;
            }
            if self.shared.store.ends_events_before(entry)
                && let Some(events) = self.shared.store.take_events()
            {
                self.flushes.note_recorded(&self.shared, &events);
                out.push(Output::Record(events));
            }
            let (event_bytes, is_sweep) = (
                self.shared.store.event_bytes(),
                self.shared.store.is_within_entry(),
            );
            let Applied::Done(outcome) = self.shared.store.apply(entry) else {
                let index = entry.id.index;
                if self.skip_unanswered_read() {
                    continue;
                }
                self.lookups
                    .look_up_for_entries(&mut self.shared, &self.unapplied, out);
                waiting = Some(index);
                break;
            };
            let (id, size_bytes) = (entry.id, entry.size_bytes());
            self.commit_writes.note_applied(entry);
            self.unapplied.pop_front();
            self.flushes.note_events(
                self.shared.store.event_bytes().wrapping_sub(event_bytes),
                size_bytes,
            );
            self.flushes
                .note_applied(id.index, size_bytes, &self.shared.config.retention);
            self.integrity.applied(&mut self.shared, now, id);
            self.writes.applied(&self.shared, id, outcome, out);
            last = Some(id.index);
            if is_sweep && !mutant("reads_starve_between_sweeps") {
                self.lookups.sweep_ended();
            }
        }
        // An idle node counts too, so that it can report the sizes.
        if self.shared.store.lacks_sizes() {
            self.lookups
                .look_up_for_entries(&mut self.shared, &self.unapplied, out);
        }
        let waited = self.delays.follow_first(now, waiting, last);
        let Some(last) = last else { return };
        self.writes.progressed(now, last, waited);
        self.shared
            .clock
            .applied(last, self.shared.store.log_time_us(), now);
        if let Some(events) = self.shared.store.take_events() {
            self.flushes.note_recorded(&self.shared, &events);
            out.push(Output::Record(events));
        }
        self.flushes.batch_applied(&self.shared, out);
        self.shared.raft.applied(last);
    }
}

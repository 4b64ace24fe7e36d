//! Decisions about snapshots (thesis 5.1): after a log cut, for peers that need one, and when one is received
//! or installed. The bytes of snapshots travel outside of the core.

use std::cmp::Ordering;

use crate::apply::Apply;
use crate::raft::Raft;
use crate::role::Role;
use crate::simulation::{mark, planted};
use crate::step::{MAX_INDEX, MAX_TERM, answer_to_former_leader};
use crate::{Configuration, EntryId, NodeId, ReplicationSession, StepDown, Term, Time};

/// Request to send a snapshot to a peer, because the log no longer holds the next entry for it.
///
/// Any snapshot of this node is suitable, preferably the newest. The caller answers by
/// [`Raft::snapshot_sent`] or [`Raft::snapshot_failed`] with this value unchanged: an answer for another term
/// or session is dropped (R22). Nothing else waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendSnapshot {
    /// The receiver.
    pub to: NodeId,
    /// Term in which this node leads. Sent with the snapshot.
    pub term: Term,
    /// Replication session of the peer. Sent with the snapshot.
    pub session: ReplicationSession,
}

/// Description of a snapshot, sent with every part of it (R53).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotOffer {
    /// The sender.
    pub from: NodeId,
    /// Term in which the sender leads: [`SendSnapshot::term`].
    pub term: Term,
    /// Replication session of the receiver: [`SendSnapshot::session`].
    pub session: ReplicationSession,
    /// The last entry that is part of the snapshot.
    pub last: EntryId,
}

/// Decision of the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotVerdict {
    /// The snapshot is needed: continue to receive it, or, after [`Raft::install`], carry out the next
    /// [`Ready::install`](crate::Ready::install).
    Accepted,
    /// Everything in the snapshot is here already (R50). The sender receives an ordinary acknowledgement;
    /// drop the received parts.
    Held,
    /// The sender no longer leads, or no correct leader sends such a snapshot. Drop the received parts.
    Refused,
}

impl Raft {
    /// Frees the memory of all entries that are durable and applied. A follower that lacks them causes a
    /// [`Fetch`](crate::Fetch).
    pub fn release_entries(&mut self) {
        self.shared.log.evict_all(self.shared.apply.applied());
    }

    /// Notes that the durable log was cut and starts after `base`, which a durable snapshot covers (R48).
    /// Ignored if the log starts there or later already.
    ///
    /// # Panics
    /// When `base` is not applied, not durable or not in the log.
    pub fn compacted(&mut self, base: EntryId) {
        if base.index <= self.shared.log.base().index {
            return;
        }
        assert!(
            base.index <= self.shared.apply.applied(),
            "the log is cut after {base}, applied is {}",
            self.shared.apply.applied()
        );
        mark("log compacted");
        self.shared.log.compact(base);
        self.shared.configurations.compact(base.index);
        self.shared.close_fetches_up_to(base.index);
        if let Role::Leader(leader) = &mut self.role {
            leader.find_who_needs_a_snapshot(&self.shared);
        }
    }

    /// Stops handing out committed entries, because the state machine has lost its state. Votes and appends continue,
    /// and committed entries leave memory. [`Raft::apply_after`] or an installed snapshot ends the pause.
    pub fn pause_applying(&mut self) {
        self.shared.pause_applying();
    }

    /// Returns whether the log holds `last` as a committed entry, or starts right after it.
    #[must_use]
    pub fn can_apply_after(&self, last: EntryId) -> bool {
        last.index <= self.shared.commit() && self.shared.log.id_at(last.index) == Some(last)
    }

    /// Ends a pause: the state machine has a state up to `last`. Unlike [`Raft::install`], this keeps the log.
    ///
    /// # Panics
    /// Without a pause, and unless [`Raft::can_apply_after`] holds.
    pub fn apply_after(&mut self, last: EntryId) {
        assert!(
            self.shared.apply.is_paused && self.can_apply_after(last),
            "a paused log continues the state up to {last}"
        );
        self.shared.apply = Apply::new(last.index);
    }

    /// Requests a snapshot for a peer although the log has its next entry. An acknowledgement of the peer ends that.
    pub fn send_snapshot(&mut self, peer: crate::NodeId) {
        if let Role::Leader(leader) = &mut self.role {
            leader.send_snapshot(peer);
        }
    }

    /// Continues replication after the snapshot up to `last`, which the peer has installed durably.
    pub fn snapshot_sent(&mut self, _now: Time, sent: SendSnapshot, last: EntryId) {
        if let (true, Role::Leader(leader)) = (sent.term == self.shared.term(), &mut self.role) {
            leader.snapshot_sent(&self.shared, sent, last.index);
        } else {
            mark("snapshot report of another term dropped");
        }
    }

    /// Notes a failed transfer. The snapshot is requested again when the peer answers a heartbeat.
    pub fn snapshot_failed(&mut self, _now: Time, sent: SendSnapshot) {
        if let (true, Role::Leader(leader)) = (sent.term == self.shared.term(), &mut self.role) {
            leader.snapshot_failed(sent);
        } else {
            mark("snapshot report of another term dropped");
        }
    }

    /// Decides whether a part of a snapshot, or its announcement, is needed. Call it for every part before
    /// storing it. A part from the current term's leader counts as a message from it (R6). Every role accepts
    /// it (R54), and becomes a follower.
    pub fn snapshot_part(&mut self, now: Time, offer: SnapshotOffer) -> SnapshotVerdict {
        let is_garbage = offer.from == self.shared.id
            || offer.term > MAX_TERM
            || offer.last.term > offer.term
            || offer.last.index > MAX_INDEX;
        if is_garbage {
            mark("snapshot refused as garbage");
            return SnapshotVerdict::Refused;
        }
        if self.shared.is_behind {
            return SnapshotVerdict::Refused;
        }
        match offer.term.cmp(&self.shared.term()) {
            Ordering::Less => {
                mark("snapshot of an older term refused");
                self.shared
                    .send(offer.from, answer_to_former_leader(offer.session));
                return SnapshotVerdict::Refused;
            }
            Ordering::Equal => {
                if !self.recognise_leader(now, offer.from) {
                    return SnapshotVerdict::Refused;
                }
            }
            Ordering::Greater => self.follow(now, offer.term, Some(offer.from), StepDown::HigherTerm),
        }
        let Role::Follower(follower) = &mut self.role else {
            unreachable!("a node that recognises a leader follows it")
        };
        let verdict = follower.snapshot_part(&mut self.shared, now, offer);
        self.leave_unusable_leader(now);
        verdict
    }

    /// Installs a complete snapshot that the caller has verified; `configuration` is the one as of its last
    /// entry. If it is accepted, commit and applied index are at its end at once, the old log and its
    /// configurations are gone (R50, R51), and the next [`Ready::install`](crate::Ready::install) describes
    /// the step for the disk.
    ///
    /// A log that holds the snapshot's last entry is kept: its entries up to there are the leader's, and
    /// applying them leads to the same state. (Thesis 5.1 drops these entries instead.)
    pub fn install(
        &mut self,
        now: Time,
        offer: SnapshotOffer,
        configuration: Configuration,
    ) -> SnapshotVerdict {
        if configuration.contradiction().is_some() {
            mark("snapshot refused as garbage");
            return SnapshotVerdict::Refused;
        }
        let verdict = self.snapshot_part(now, offer);
        planted!("X20_older_snapshot_accepted" => let verdict = crate::planted::accept_held(verdict));
        if verdict != SnapshotVerdict::Accepted {
            return verdict;
        }
        mark("snapshot installed");
        self.shared.install(offer.last, configuration);
        if let Role::Follower(follower) = &mut self.role {
            follower.installed(&mut self.shared, offer);
        }
        SnapshotVerdict::Accepted
    }
}

//! Receives a snapshot. The core accepts or refuses each part before it is stored. A complete snapshot
//! replaces state and log. After one that did not fit on the disk, the node waits (`shortage.rs`).

use bytes::Bytes;
use raftkv_protocol::{RaftBody, RaftMessage, SnapshotProgress};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{
    self as raft, Install, ReplicationSession, SnapshotOffer, SnapshotVerdict, Time, WriteNumber,
};
use raftkv_store::StoreNumber;
use raftkv_store::snapshot::{Position, announced_bytes, positions_of};

use super::shortage::{Attempt, Waiting};
use crate::io::values::{PartOutcome, ReceivedState};
use crate::state::members::Members;
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::{LogEvent, Output, SnapshotNumber};

/// The snapshot that is being received; one at a time.
#[derive(Debug, Default)]
pub(crate) struct Receiving {
    current: Option<Incoming>,
    /// The complete snapshot that the core has accepted, and that is to be installed.
    accepted: Option<StoreNumber>,
    /// Write that makes the snapshot durable. After it the sender is notified.
    installing: Option<(WriteNumber, SnapshotOffer, SnapshotNumber)>,
    /// Set if the last snapshot did not fit on the disk.
    waiting: Option<Waiting>,
    /// Number of parts that the worker has finished.
    parts_taken: u64,
}

/// Content of a complete snapshot that the core has accepted. This node uses it as its state from now on. It is
/// not durable yet, and nothing is acknowledged before it is.
#[derive(Debug)]
pub(crate) struct NewState {
    pub(crate) from: raft::NodeId,
    pub(crate) last: raft::EntryId,
    pub(crate) members: Members,
    pub(crate) received: ReceivedState,
}

#[derive(Debug)]
struct Incoming {
    offer: SnapshotOffer,
    snapshot: SnapshotNumber,
    is_taking: bool,
    attempt: Attempt,
}

impl Incoming {
    fn is(&self, from: raft::NodeId, snapshot: SnapshotNumber) -> bool {
        self.offer.from == from && self.snapshot == snapshot
    }
}

impl Receiving {
    fn take(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        (offer, snapshot): (SnapshotOffer, SnapshotNumber),
        part: &Bytes,
        out: &mut Outbox,
    ) {
        let is_installing = self.installing.is_some() || self.accepted.is_some();
        match shared.raft.snapshot_part(now, offer) {
            SnapshotVerdict::Refused => reply(
                shared,
                (offer, snapshot),
                SnapshotProgress::Refused,
                Bytes::new(),
                out,
            ),
            SnapshotVerdict::Held if is_installing => {
                mark("part of a snapshot that is being installed dropped")
            }
            SnapshotVerdict::Held => reply(
                shared,
                (offer, snapshot),
                SnapshotProgress::Installed,
                Bytes::new(),
                out,
            ),
            SnapshotVerdict::Accepted if self.must_wait(shared, now) => {
                if positions_of(part).is_none_or(|(position, _)| position != Position::End) {
                    park(shared, (offer, snapshot), out);
                }
            }
            SnapshotVerdict::Accepted => self.store_part(shared, (offer, snapshot), part, out),
        }
    }

    /// Returns whether the next attempt has to wait for disk space.
    fn must_wait(&mut self, shared: &SharedState, now: Time) -> bool {
        self.waiting = self.waiting.filter(|waiting| waiting.lasts(shared));
        self.waiting
            .is_some_and(|waiting| self.current.is_none() && !waiting.is_due(shared, now))
    }

    /// Discards an unfinished snapshot once the log has brought its entries. Its files can take all spare space.
    pub(crate) fn poll(&mut self, shared: &SharedState, out: &mut Outbox) {
        let held = match shared.is_damaged {
            true => shared.raft.commit(),
            false => shared.applied(),
        };
        let is_needless = |it: &mut Incoming| !it.is_taking && held >= it.offer.last.index;
        if self.current.take_if(is_needless).is_some() {
            out.push(Output::AbandonSnapshot);
        }
    }

    /// Returns whether a snapshot is being received or installed.
    pub(crate) fn is_busy(&self) -> bool {
        self.current.is_some() || self.installing.is_some()
    }

    /// Number of the part that is being stored, if the node cannot catch up without it.
    pub(crate) fn part_in_progress(&self, shared: &SharedState) -> Option<u64> {
        let is_awaited = |it: &Incoming| it.is_taking && shared.applied() < it.offer.last.index;
        planted!("hanging_snapshot_keeps_its_clients" => return None);
        self.current
            .as_ref()
            .is_some_and(is_awaited)
            .then_some(self.parts_taken)
    }

    /// Returns whether the snapshot that the node needs did not fit.
    pub(crate) fn lacks_snapshot(&self, shared: &SharedState) -> bool {
        self.waiting.is_some_and(|waiting| waiting.lasts(shared))
    }

    /// Describes the disk space that the node lacks to catch up, if any.
    pub(crate) fn shortage(&self, shared: &SharedState) -> Option<String> {
        let waiting = self.waiting.filter(|waiting| waiting.lasts(shared))?;
        Some(match self.is_busy() {
            true => "this node is receiving a snapshot again, after the last one did not fit on its disk"
                .to_owned(),
            false => waiting.shortage(shared).to_string(),
        })
    }

    fn store_part(
        &mut self,
        shared: &SharedState,
        (offer, snapshot): (SnapshotOffer, SnapshotNumber),
        part: &Bytes,
        out: &mut Outbox,
    ) {
        self.current.take_if(|it| !it.is(offer.from, snapshot));
        let incoming = self.current.get_or_insert_with(|| Incoming {
            offer,
            snapshot,
            is_taking: false,
            attempt: Attempt {
                last: offer.last.index,
                free_bytes: shared.space.statistics().free_bytes,
                size_bytes: None,
            },
        });
        if std::mem::replace(&mut incoming.is_taking, true) {
            // A duplicate, or a repetition that was sent too early: the reply to the first part is on its way.
            mark("part of a snapshot doubled");
            return;
        }
        incoming.attempt.size_bytes = incoming.attempt.size_bytes.or_else(|| announced_bytes(part));
        out.push(Output::TakePart {
            from: offer.from,
            snapshot,
            last: offer.last,
            // Copied, so that the buffer of the frame is not held while records gather.
            part: Bytes::copy_from_slice(part),
        });
    }

    /// Handles the result of storing a part. Returns the new state of this node, if the snapshot is complete.
    pub(crate) fn part_taken(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        (from, snapshot): (raft::NodeId, SnapshotNumber),
        taken: PartOutcome,
        out: &mut Outbox,
    ) -> Option<NewState> {
        self.parts_taken += 1;
        let Some(incoming) = self.current.as_mut().filter(|it| it.is(from, snapshot)) else {
            mark("part of a former snapshot dropped");
            return None;
        };
        incoming.is_taking = false;
        let offer = incoming.offer;
        match taken {
            PartOutcome::Wanted(position) => {
                reply(shared, (offer, snapshot), SnapshotProgress::Wanted, position, out);
            }
            PartOutcome::NoFreeSpace => {
                self.waiting = Some(Waiting::after(incoming.attempt, self.waiting, now));
                self.current = None;
                out.push(Output::AbandonSnapshot);
                park(shared, (offer, snapshot), out);
            }
            PartOutcome::Broken(what) => {
                self.current = None;
                out.log_event(LogEvent::SnapshotBroken { what });
                reply(
                    shared,
                    (offer, snapshot),
                    SnapshotProgress::Refused,
                    Bytes::new(),
                    out,
                );
            }
            PartOutcome::Whole(received) => {
                return self.received_whole(shared, now, (offer, snapshot), *received, out);
            }
        }
        None
    }

    fn received_whole(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        (offer, snapshot): (SnapshotOffer, SnapshotNumber),
        received: ReceivedState,
        out: &mut Outbox,
    ) -> Option<NewState> {
        (self.current, self.waiting) = (None, None);
        let Ok(members) = Members::received(&received.checkpoint) else {
            out.push(Output::AbandonSnapshot);
            reply(
                shared,
                (offer, snapshot),
                SnapshotProgress::Refused,
                Bytes::new(),
                out,
            );
            return None;
        };
        let (own, theirs) = (shared.store.wall_clock(), &received.checkpoint.wall_times);
        let is_foreign = own.contradicts(theirs, shared.store.log_time_us());
        if is_foreign && !mutant("snapshot_of_another_history_installed") {
            shared.raft.refuse_other_history(now, offer);
        }
        let configuration = members.current().configuration();
        match shared.raft.install(now, offer, configuration) {
            SnapshotVerdict::Refused => {
                out.push(Output::AbandonSnapshot);
                reply(
                    shared,
                    (offer, snapshot),
                    SnapshotProgress::Refused,
                    Bytes::new(),
                    out,
                );
            }
            SnapshotVerdict::Held => {
                out.push(Output::AbandonSnapshot);
                reply(
                    shared,
                    (offer, snapshot),
                    SnapshotProgress::Installed,
                    Bytes::new(),
                    out,
                );
            }
            SnapshotVerdict::Accepted => {
                self.accepted = Some(received.store);
                self.installing = Some((WriteNumber(u64::MAX), offer, snapshot));
                return Some(NewState {
                    from: offer.from,
                    last: offer.last,
                    members,
                    received,
                });
            }
        }
        None
    }

    /// Installs the snapshot, as a step in the sequence of log writes.
    pub(crate) fn install(&mut self, install: Install, out: &mut Outbox) {
        let store = self.accepted.take();
        let store = store.expect("the core installs the snapshot that it has just accepted");
        if let Some((number, _, _)) = &mut self.installing {
            *number = install.number;
        }
        out.push(Output::Install { install, store });
    }

    /// Notifies the sender once the snapshot is durable, that is when all writes up to `number` are.
    pub(crate) fn persisted(&mut self, shared: &SharedState, number: WriteNumber, out: &mut Outbox) {
        let installed = self.installing.take_if(|(write, _, _)| *write <= number);
        if let Some((_, offer, snapshot)) = installed {
            reply(
                shared,
                (offer, snapshot),
                SnapshotProgress::Installed,
                Bytes::new(),
                out,
            );
        }
    }

    /// Handles a part of a snapshot. Returns `false` if the message is something else.
    pub(crate) fn step(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        message: &RaftMessage,
        out: &mut Outbox,
    ) -> bool {
        let RaftBody::SnapshotPart {
            session,
            last,
            snapshot,
            part,
        } = &message.body
        else {
            return false;
        };
        let (Some(session), Some(index)) = (raft::Index::new(*session), raft::Index::new(last.index)) else {
            return true;
        };
        let offer = SnapshotOffer {
            from: raft::NodeId(message.from.0),
            term: raft::Term(message.term),
            session: ReplicationSession(session),
            last: raft::EntryId {
                term: raft::Term(last.term),
                index,
            },
        };
        self.take(shared, now, (offer, SnapshotNumber(*snapshot)), part, out);
        true
    }
}

/// Lets a sender wait: it is asked for the empty part at the end, which gets no reply. It repeats that part, and
/// starts again after half a minute. After a refusal it would open a new snapshot with each heartbeat.
fn park(shared: &SharedState, to: (SnapshotOffer, SnapshotNumber), out: &mut Outbox) {
    reply(shared, to, SnapshotProgress::Wanted, Position::End.encode(), out);
}

/// Answers the sender of a part. `position` is where the next part begins, if one is wanted.
fn reply(
    shared: &SharedState,
    (offer, snapshot): (SnapshotOffer, SnapshotNumber),
    progress: SnapshotProgress,
    position: Bytes,
    out: &mut Outbox,
) {
    let body = RaftBody::SnapshotReply {
        session: offer.session.0.get(),
        snapshot: snapshot.0,
        progress,
        position,
    };
    shared.send_beside_the_core(offer.from, offer.term, body, out);
}

//! Receives a snapshot. The core accepts or refuses each part before it is stored. A complete snapshot
//! replaces state and log. After one that did not fit on the disk, the node waits (`shortage.rs`).

use bytes::Bytes;
use raftkv_protocol::{RaftBody, RaftMessage, SnapshotProgress};
use raftkv_raft::simulation::{mark, mutant, planted};
use raftkv_raft::{
    self as raft, Install, ReplicationSession, SnapshotOffer, SnapshotVerdict, Time, WriteNumber,
};

use super::shortage::{Attempt, Waiting};
use crate::replica::shared::core::Core;
use crate::replica::shared::members::Members;
use crate::replica::shared::outbox::Outbox;
use crate::replica::types::carried::{PartOutcome, ReceivedState};
use crate::replica::{LogEvent, Output, SnapshotNumber};
use crate::store::StoreNumber;
use crate::store::snapshot::{Position, announced_bytes, positions_of};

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
        core: &mut Core,
        now: Time,
        (offer, snapshot): (SnapshotOffer, SnapshotNumber),
        part: &Bytes,
        out: &mut Outbox,
    ) {
        let is_installing = self.installing.is_some() || self.accepted.is_some();
        match core.raft.snapshot_part(now, offer) {
            SnapshotVerdict::Refused => reply(
                core,
                (offer, snapshot),
                SnapshotProgress::Refused,
                Bytes::new(),
                out,
            ),
            SnapshotVerdict::Held if is_installing => {
                mark("part of a snapshot that is being installed dropped")
            }
            SnapshotVerdict::Held => reply(
                core,
                (offer, snapshot),
                SnapshotProgress::Installed,
                Bytes::new(),
                out,
            ),
            SnapshotVerdict::Accepted if self.must_wait(core, now) => {
                if positions_of(part).is_none_or(|(position, _)| position != Position::End) {
                    park(core, (offer, snapshot), out);
                }
            }
            SnapshotVerdict::Accepted => self.store_part(core, (offer, snapshot), part, out),
        }
    }

    /// Returns whether the next attempt has to wait for disk space.
    fn must_wait(&mut self, core: &Core, now: Time) -> bool {
        self.waiting = self.waiting.filter(|waiting| waiting.lasts(core));
        self.waiting
            .is_some_and(|waiting| self.current.is_none() && !waiting.is_due(core, now))
    }

    /// Discards an unfinished snapshot once the log has brought its entries. Its files can take all spare space.
    pub(crate) fn poll(&mut self, core: &Core, out: &mut Outbox) {
        let held = match core.is_damaged {
            true => core.raft.commit(),
            false => core.applied(),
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
    pub(crate) fn part_in_progress(&self, core: &Core) -> Option<u64> {
        let is_awaited = |it: &Incoming| it.is_taking && core.applied() < it.offer.last.index;
        planted!("hanging_snapshot_keeps_its_clients" => return None);
        self.current
            .as_ref()
            .is_some_and(is_awaited)
            .then_some(self.parts_taken)
    }

    /// Returns whether the snapshot that the node needs did not fit.
    pub(crate) fn lacks_snapshot(&self, core: &Core) -> bool {
        self.waiting.is_some_and(|waiting| waiting.lasts(core))
    }

    /// Describes the disk space that the node lacks to catch up, if any.
    pub(crate) fn shortage(&self, core: &Core) -> Option<String> {
        let waiting = self.waiting.filter(|waiting| waiting.lasts(core))?;
        Some(match self.is_busy() {
            true => "this node is receiving a snapshot again, after the last one did not fit on its disk"
                .to_owned(),
            false => waiting.shortage(core).to_string(),
        })
    }

    fn store_part(
        &mut self,
        core: &Core,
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
                free_bytes: core.space.statistics().free_bytes,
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
        core: &mut Core,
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
                reply(core, (offer, snapshot), SnapshotProgress::Wanted, position, out);
            }
            PartOutcome::NoRoom => {
                self.waiting = Some(Waiting::after(incoming.attempt, self.waiting, now));
                self.current = None;
                out.push(Output::AbandonSnapshot);
                park(core, (offer, snapshot), out);
            }
            PartOutcome::Broken(what) => {
                self.current = None;
                out.log_event(LogEvent::SnapshotBroken { what });
                reply(
                    core,
                    (offer, snapshot),
                    SnapshotProgress::Refused,
                    Bytes::new(),
                    out,
                );
            }
            PartOutcome::Whole(received) => {
                return self.received_whole(core, now, (offer, snapshot), *received, out);
            }
        }
        None
    }

    fn received_whole(
        &mut self,
        core: &mut Core,
        now: Time,
        (offer, snapshot): (SnapshotOffer, SnapshotNumber),
        received: ReceivedState,
        out: &mut Outbox,
    ) -> Option<NewState> {
        (self.current, self.waiting) = (None, None);
        let Ok(members) = Members::received(&received.flush_metadata) else {
            out.push(Output::AbandonSnapshot);
            reply(
                core,
                (offer, snapshot),
                SnapshotProgress::Refused,
                Bytes::new(),
                out,
            );
            return None;
        };
        let (own, theirs) = (core.store.wall_clock(), &received.flush_metadata.wall_times);
        let is_foreign = own.contradicts(theirs, core.store.log_time_us());
        if is_foreign && !mutant("snapshot_of_another_history_installed") {
            core.raft.refuse_other_history(now, offer);
        }
        let configuration = members.current().configuration();
        match core.raft.install(now, offer, configuration) {
            SnapshotVerdict::Refused => {
                out.push(Output::AbandonSnapshot);
                reply(
                    core,
                    (offer, snapshot),
                    SnapshotProgress::Refused,
                    Bytes::new(),
                    out,
                );
            }
            SnapshotVerdict::Held => {
                out.push(Output::AbandonSnapshot);
                reply(
                    core,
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
    pub(crate) fn persisted(&mut self, core: &Core, number: WriteNumber, out: &mut Outbox) {
        let installed = self.installing.take_if(|(write, _, _)| *write <= number);
        if let Some((_, offer, snapshot)) = installed {
            reply(
                core,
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
        core: &mut Core,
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
        self.take(core, now, (offer, SnapshotNumber(*snapshot)), part, out);
        true
    }
}

/// Lets a sender wait: it is asked for the empty part at the end, which gets no reply. It repeats that part, and
/// starts again after half a minute. After a refusal it would open a new snapshot with each heartbeat.
fn park(core: &Core, to: (SnapshotOffer, SnapshotNumber), out: &mut Outbox) {
    reply(core, to, SnapshotProgress::Wanted, Position::End.encode(), out);
}

/// Answers the sender of a part. `position` is where the next part begins, if one is wanted.
fn reply(
    core: &Core,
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
    core.send_beside_the_core(offer.from, offer.term, body, out);
}

//! Sends snapshots to lagging followers, when the log no longer holds the entries that they need (R53, R54,
//! R77).
//!
//! The leader sends one part at a time to each follower, which provides flow control and limits memory. The
//! follower's reply requests the next part. So a lost part or reply costs one repetition, and a broken
//! connection costs nothing else.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::{NodeId, RaftBody, RaftMessage, SnapshotProgress};
use raftkv_raft::simulation::mark;
use raftkv_raft::{self as raft, EntryId, Index, PeerProgress, ProgressState, SendSnapshot, Time};
use raftkv_store::snapshot::Position;

use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::state::translate::wire_entry_id;
use crate::storage::log_tail::Need;
use crate::{LogEvent, Output, SnapshotNumber};

/// Least time after which a part without a reply is sent again.
const REPEAT_AFTER: std::time::Duration = std::time::Duration::from_millis(500);
/// Time without a reply after which a transfer is aborted. The core requests a new one when it hears from the
/// follower again.
const GIVE_UP_AFTER: std::time::Duration = std::time::Duration::from_secs(30);

#[derive(Debug)]
enum Phase {
    /// The snapshot is being opened, or the next part is being read.
    Reading,
    /// This part was sent and has no reply yet.
    Awaiting {
        position: Bytes,
        part: Bytes,
        repeat_at: Time,
    },
}

#[derive(Debug)]
struct Sending {
    wanted: SendSnapshot,
    snapshot: SnapshotNumber,
    last: Option<EntryId>,
    /// Size of the parts that were read so far.
    bytes: u64,
    /// Position of the part that is being read or was sent.
    position: Bytes,
    phase: Phase,
    give_up_at: Time,
}

/// A reply takes longer in a cluster with a long election timeout.
fn repetition_time(shared: &SharedState, now: Time) -> Time {
    now.after(REPEAT_AFTER.max(shared.config.raft.election_timeout / 2))
}

/// Snapshots that are being sent.
#[derive(Debug, Default)]
pub(crate) struct Sendings {
    by_peer: BTreeMap<raft::NodeId, Sending>,
    /// Size of the last snapshot that each follower has installed, in bytes.
    delivered: BTreeMap<raft::NodeId, u64>,
}

impl Sendings {
    fn of(&mut self, snapshot: SnapshotNumber) -> Option<&mut Sending> {
        self.by_peer
            .values_mut()
            .find(|sending| sending.snapshot == snapshot)
    }

    /// Last entry of the snapshot that is being sent to this follower, once it is known.
    pub(crate) fn last(&self, peer: raft::NodeId) -> Option<EntryId> {
        self.by_peer.get(&peer)?.last
    }

    /// Bytes sent so far of the current snapshot to this follower, or the size of the last one.
    pub(crate) fn bytes(&self, peer: raft::NodeId) -> u64 {
        let sending = self.by_peer.get(&peer).map(|sending| sending.bytes);
        sending
            .or_else(|| self.delivered.get(&peer).copied())
            .unwrap_or(0)
    }

    /// Forgets the snapshots of followers that have caught up: if they lag again, they are treated like any
    /// other.
    pub(crate) fn forget_delivered(&mut self, is_caught_up: impl Fn(raft::NodeId) -> bool) {
        self.delivered.retain(|peer, _| !is_caught_up(*peer));
    }

    pub(crate) fn next_deadline(&self) -> Time {
        let deadline = |sending: &Sending| match &sending.phase {
            Phase::Reading => sending.give_up_at,
            Phase::Awaiting { repeat_at, .. } => (*repeat_at).min(sending.give_up_at),
        };
        self.by_peer.values().map(deadline).min().unwrap_or(Time::NEVER)
    }
}

impl Sendings {
    /// Parts of the log needed by followers that can continue with this log: from the end of the snapshot
    /// that they are receiving, or from their last entry if they are alive.
    pub(crate) fn needs(&mut self, shared: &SharedState, now: Time, base: Index) -> Vec<Need> {
        self.forget_delivered(|peer| {
            shared.raft.progress(peer).is_none() || shared.raft.is_caught_up(now, peer)
        });
        let has = |peer: &PeerProgress| match peer.state {
            ProgressState::Snapshot => self.last(peer.peer).map(|last| last.index),
            ProgressState::Probe | ProgressState::Replicate => {
                peer.matched.filter(|_| shared.is_alive(now, NodeId(peer.peer.0)))
            }
        };
        let need = |peer: PeerProgress| {
            let has = has(&peer).filter(|has| *has >= base)?;
            Some(Need {
                from: has.next(),
                snapshot_bytes: self.bytes(peer.peer),
            })
        };
        shared.raft.peer_progress().filter_map(need).collect()
    }

    /// Starts to send a snapshot, as requested by the core.
    pub(crate) fn start(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        wanted: SendSnapshot,
        out: &mut Outbox,
    ) {
        self.stop_sending_to(wanted.to, out);
        if !shared.mode().has_sound_state() {
            // A diverged or damaged state must not spread. The next leader sends its own.
            mark("snapshot refused in quarantine");
            shared.raft.snapshot_failed(now, wanted);
            return;
        }
        let snapshot = shared.next_snapshot();
        let sending = Sending {
            wanted,
            snapshot,
            last: None,
            bytes: 0,
            position: Position::START.encode(),
            phase: Phase::Reading,
            give_up_at: now.after(GIVE_UP_AFTER),
        };
        self.by_peer.insert(wanted.to, sending);
        mark("snapshot wanted by a peer");
        out.push(Output::OpenSnapshot(snapshot));
    }

    pub(crate) fn opened(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        snapshot: SnapshotNumber,
        last: Option<EntryId>,
        out: &mut Outbox,
    ) {
        let Some(sending) = self.of(snapshot) else {
            out.push(Output::CloseSnapshot(snapshot));
            return;
        };
        let peer = sending.wanted.to;
        let Some(last) = last else {
            return self.sending_failed(shared, now, peer, out);
        };
        sending.last = Some(last);
        let position = sending.position.clone();
        out.log_event(LogEvent::SnapshotStarted { peer, last });
        out.push(Output::ReadPart { snapshot, position });
    }

    pub(crate) fn part_read(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        snapshot: SnapshotNumber,
        part: Option<Bytes>,
        out: &mut Outbox,
    ) {
        let Some(sending) = self.of(snapshot) else {
            return;
        };
        let peer = sending.wanted.to;
        let Some(part) = part else {
            return self.sending_failed(shared, now, peer, out);
        };
        sending.bytes += part.len() as u64;
        sending.phase = Phase::Awaiting {
            position: sending.position.clone(),
            part,
            repeat_at: repetition_time(shared, now),
        };
        self.send_part(shared, peer, out);
    }

    fn send_part(&self, shared: &SharedState, peer: raft::NodeId, out: &mut Outbox) {
        let Some(sending) = self.by_peer.get(&peer) else {
            return;
        };
        let (Phase::Awaiting { part, .. }, Some(last)) = (&sending.phase, sending.last) else {
            return;
        };
        let body = RaftBody::SnapshotPart {
            session: sending.wanted.session.0.get(),
            last: wire_entry_id(last),
            snapshot: sending.snapshot.0,
            part: part.clone(),
        };
        let term = sending.wanted.term;
        shared.send_beside_the_core(peer, term, body, out);
    }

    /// Handles the reply of a receiver. Returns `false` if the message is something else.
    pub(crate) fn step(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        message: &RaftMessage,
        out: &mut Outbox,
    ) -> bool {
        let RaftBody::SnapshotReply {
            snapshot,
            progress,
            position,
            ..
        } = &message.body
        else {
            return false;
        };
        if *progress != SnapshotProgress::Wanted || Position::decode(position).is_some() {
            let reply = (*progress, Bytes::copy_from_slice(position));
            self.replied(
                shared,
                now,
                (raft::NodeId(message.from.0), SnapshotNumber(*snapshot)),
                reply,
                out,
            );
        }
        true
    }

    fn replied(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        (peer, snapshot): (raft::NodeId, SnapshotNumber),
        (progress, wanted): (SnapshotProgress, Bytes),
        out: &mut Outbox,
    ) {
        let Some(sending) = self
            .by_peer
            .get_mut(&peer)
            .filter(|sending| sending.snapshot == snapshot)
        else {
            mark("reply to a snapshot that is not sent dropped");
            return;
        };
        sending.give_up_at = now.after(GIVE_UP_AFTER);
        match progress {
            SnapshotProgress::Wanted => {
                // The same part is repeated by the timer only. If each reply caused a part, a duplicated
                // reply would duplicate all following parts.
                let is_news =
                    matches!(&sending.phase, Phase::Awaiting { position, .. } if *position != wanted);
                if is_news {
                    sending.position = wanted.clone();
                    sending.phase = Phase::Reading;
                    out.push(Output::ReadPart {
                        snapshot,
                        position: wanted,
                    });
                }
            }
            SnapshotProgress::Installed => {
                mark("snapshot arrived at a peer");
                let (wanted, last) = (sending.wanted, sending.last);
                let bytes = sending.bytes;
                self.stop_sending_to(peer, out);
                self.delivered.insert(peer, bytes);
                if let Some(last) = last {
                    out.log_event(LogEvent::SnapshotDelivered { peer, last });
                    shared.raft.snapshot_sent(now, wanted, last);
                }
            }
            SnapshotProgress::Refused => self.sending_failed(shared, now, peer, out),
        }
    }

    fn sending_failed(&mut self, shared: &mut SharedState, now: Time, peer: raft::NodeId, out: &mut Outbox) {
        if let Some(sending) = self.by_peer.get(&peer) {
            mark("snapshot did not arrive");
            shared.raft.snapshot_failed(now, sending.wanted);
        }
        self.stop_sending_to(peer, out);
    }

    /// Aborts the snapshots that end before `base`, where the log now starts: their receivers would only need
    /// another one.
    pub(crate) fn log_cut(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        base: raft::Index,
        out: &mut Outbox,
    ) {
        let is_outlived = |sending: &Sending| sending.last.is_some_and(|last| last.index < base);
        let outlived: Vec<_> = self
            .by_peer
            .iter()
            .filter(|(_, sending)| is_outlived(sending))
            .map(|(peer, _)| *peer)
            .collect();
        for peer in outlived {
            mark("snapshot given up, the log after it is gone");
            self.sending_failed(shared, now, peer, out);
        }
    }

    fn stop_sending_to(&mut self, peer: raft::NodeId, out: &mut Outbox) {
        if let Some(sending) = self.by_peer.remove(&peer) {
            out.push(Output::CloseSnapshot(sending.snapshot));
        }
    }

    /// Stops sending, because the next leader sends the snapshots that are needed.
    pub(crate) fn stop(&mut self, out: &mut Outbox) {
        self.delivered.clear();
        for sending in std::mem::take(&mut self.by_peer).into_values() {
            out.push(Output::CloseSnapshot(sending.snapshot));
        }
    }

    /// Repeats parts without a reply, and aborts the transfers to followers that do not respond.
    pub(crate) fn poll(&mut self, shared: &mut SharedState, now: Time, out: &mut Outbox) {
        if !shared.mode().has_sound_state() {
            let peers: Vec<_> = self.by_peer.keys().copied().collect();
            peers
                .into_iter()
                .for_each(|peer| self.sending_failed(shared, now, peer, out));
        }
        if now < self.next_deadline() {
            return;
        }
        let mut repeated = Vec::new();
        let mut given_up = Vec::new();
        for (peer, sending) in &mut self.by_peer {
            if now >= sending.give_up_at {
                given_up.push(*peer);
            } else if let Phase::Awaiting { repeat_at, .. } = &mut sending.phase
                && now >= *repeat_at
            {
                *repeat_at = repetition_time(shared, now);
                repeated.push(*peer);
            }
        }
        for peer in repeated {
            mark("part of a snapshot repeated");
            self.send_part(shared, peer, out);
        }
        for peer in given_up {
            self.sending_failed(shared, now, peer, out);
        }
    }
}

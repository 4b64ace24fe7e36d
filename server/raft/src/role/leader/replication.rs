//! Replication: sends the log to followers and handles their answers (paper §5.3; R21 to R25, R77).

use super::Leader;
use crate::log::{Batch, Limits};
use crate::progress::{Progress, State};
use crate::shared::Shared;
use crate::simulation::{buggify, mark, mutant, planted};
use crate::{
    Entry, EntryId, Fetch, FetchPurpose, Index, Message, NodeId, ReplicationSession, Round, SendSnapshot,
    Term, Time,
};

impl Leader {
    /// Sends every peer what its state and window allow. Called once all events of a moment are handled, so
    /// that their entries leave as one append.
    pub(crate) fn replicate(&mut self, shared: &mut Shared, now: Time) {
        self.find_who_needs_a_snapshot(shared);
        for (peer, progress) in &mut self.peers {
            match progress.state() {
                State::Probe(probe) if probe.outstanding.is_some() => {}
                State::Probe(_) => send_probe(shared, *peer, progress),
                State::Replicate(_) => {
                    fill_window(shared, *peer, progress);
                    if progress.sent_commit < self.awaited_commit {
                        send_commit(shared, *peer, progress);
                    }
                }
                State::Snapshot(_) => {}
            }
        }
        self.arrange_notices(shared, now);
    }

    /// See [`Raft::expedite_commit_notice`](crate::Raft::expedite_commit_notice).
    pub(crate) fn expedite_commit_notice(&mut self, shared: &Shared) {
        self.awaited_commit = Some(shared.log.last().index);
    }

    /// Finds peers that need a snapshot: the base of the log has moved past their next entry, or a refusal
    /// has led down to the base.
    pub(crate) fn find_who_needs_a_snapshot(&mut self, shared: &Shared) {
        let base = shared.log.base().index;
        let lagging = self
            .peers
            .values_mut()
            .filter(|progress| progress.is_lagging(base));
        lagging.for_each(Progress::need_snapshot);
    }

    /// See [`Raft::send_snapshot`](crate::Raft::send_snapshot).
    pub(crate) fn send_snapshot(&mut self, peer: NodeId) {
        if let Some(progress) = self.peers.get_mut(&peer) {
            progress.need_snapshot();
        }
    }

    /// Snapshot requests for the caller, one for each transfer.
    pub(crate) fn snapshots_to_send(&mut self, term: Term) -> Vec<SendSnapshot> {
        let peers = self.peers.iter_mut();
        let due = peers.filter_map(|(peer, progress)| progress.take_transfer().then_some((peer, progress)));
        due.map(|(peer, progress)| SendSnapshot {
            to: *peer,
            term,
            session: progress.session,
        })
        .collect()
    }

    pub(crate) fn snapshot_sent(&mut self, shared: &Shared, sent: SendSnapshot, last: Index) {
        if let Some(progress) = self.receiving(sent) {
            progress.snapshot_sent(last.min(shared.log.last().index));
        }
    }

    pub(crate) fn snapshot_failed(&mut self, sent: SendSnapshot) {
        if let Some(progress) = self.receiving(sent) {
            progress.snapshot_failed();
        }
    }

    fn receiving(&mut self, sent: SendSnapshot) -> Option<&mut Progress> {
        let peer = self.peers.get_mut(&sent.to);
        let peer = peer.filter(|progress| progress.session == sent.session);
        if peer.is_none() {
            mark("snapshot report of another session dropped");
        }
        peer
    }

    pub(crate) fn accepted(
        &mut self,
        shared: &mut Shared,
        now: Time,
        from: NodeId,
        (session, matched): (ReplicationSession, Index),
    ) {
        // A match beyond this log is invalid: a follower can only verify entries that the leader has sent.
        if matched > shared.log.last().index {
            mark("ack beyond the log dropped");
            return;
        }
        let base = shared.log.base().index;
        let Some(progress) = self.answering(from, session, now) else {
            return;
        };
        let rises = progress.accepted(matched, base);
        progress.measure(now, shared.log.last().index, shared.config.election_timeout);
        if rises {
            self.advance_commit(shared);
            if self.transfer_target() == Some(from) {
                self.hand_over_if_level(shared);
            }
        }
    }

    pub(crate) fn refused(
        &mut self,
        shared: &mut Shared,
        now: Time,
        from: NodeId,
        (session, refused, hint): (ReplicationSession, Index, EntryId),
    ) {
        let Some(progress) = self.answering(from, session, now) else {
            return;
        };
        if refused > Index::FIRST && progress.withdraw_match(refused) {
            // The peer learns what it had acknowledged, before new appends hide its loss (R99).
            let (commit, round) = (Some(refused.min(shared.commit())), Round::NONE);
            shared.send(
                from,
                Message::Heartbeat {
                    session,
                    commit,
                    round,
                },
            );
        }
        // The greatest entry of this log that could be in the peer's log up to its hint. It skips whole terms
        // of this log, as the hint skipped whole terms of the peer's (R24).
        // A hint below the base shows that the peer does not hold the base: it needs a snapshot, and no
        // further probe.
        let common = if hint.index < shared.log.base().index {
            hint
        } else {
            shared.log.greatest_up_to(hint.index, hint.term)
        };
        planted!("X08_hint_taken_for_match" => return self.believe_hint(shared, from, (refused, common), hint));
        progress.refused(refused, common.index.next());
    }

    /// Sends entries that were read back for a peer, if they are still the next ones for the peer and still
    /// in the log.
    pub(crate) fn fetched(&mut self, shared: &mut Shared, peer: NodeId, entries: Vec<Entry>) {
        let Some(progress) = self.peers.get_mut(&peer) else {
            mark("stale fetch dropped");
            return;
        };
        let fits = entries
            .first()
            .is_some_and(|first| first.id.index == progress.next())
            && entries.iter().all(|entry| shared.log.holds(entry.id));
        let has_room =
            matches!(progress.state(), State::Replicate(inflight) if !inflight.is_full(&shared.config));
        if !fits || !has_room {
            mark("stale fetch dropped");
            return;
        }
        mark("fetched for a peer");
        let size_bytes = entries.iter().map(Entry::size_bytes).sum();
        send_entries(shared, peer, progress, Batch { entries, size_bytes });
    }

    pub(crate) fn peer_reset(&mut self, peer: NodeId) {
        if let Some(progress) = self.peers.get_mut(&peer) {
            progress.connection_lost();
        }
    }

    /// Repeats what got no answer since the last heartbeat, because the peer has answered one and is thus
    /// alive (R77).
    pub(super) fn resume(shared: &mut Shared, peer: NodeId, progress: &mut Progress) {
        if !std::mem::take(&mut progress.may_resume) {
            return;
        }
        planted!("X28_probe_never_left" if matches!(progress.state(), State::Probe(_)) => return);
        match progress.state() {
            State::Probe(_) => progress.probe_again(),
            State::Replicate(inflight) => {
                let sent = progress.next().previous().expect("next is past the first index");
                if progress.matched() >= Some(sent) || mutant("X28_full_window_never_reopened") {
                    return;
                }
                if inflight.is_full(&shared.config) {
                    mark("full window asked about");
                }
                // An empty append shows the peer's state: a refusal leads to probing, an acknowledgement
                // frees the window.
                let prev = shared.log.id_at(sent).expect("what was sent is in the log");
                send_append(shared, peer, progress, prev, Vec::new());
            }
            State::Snapshot(_) => progress.transfer_again(),
        }
    }
}

/// Sends one append to find the last matching entry. The first one carries entries, in case it matches.
fn send_probe(shared: &mut Shared, peer: NodeId, progress: &mut Progress) {
    let State::Probe(probe) = progress.state() else {
        return;
    };
    let next = progress.next();
    let prev_index = next.previous().expect("next is past the base");
    let prev = shared
        .log
        .id_at(prev_index)
        .expect("next is at most one past the log's end");
    let entries = if probe.is_first && !buggify("empty probe") {
        shared
            .log
            .slice(next, append_limits(shared))
            .map_or_else(Vec::new, |batch| batch.entries)
    } else {
        Vec::new()
    };
    send_append(shared, peer, progress, prev, entries);
    progress.probe_sent(prev_index);
}

/// Sends appends until the window is full or the end of the log is reached (R77).
fn fill_window(shared: &mut Shared, peer: NodeId, progress: &mut Progress) {
    while progress.next() <= shared.log.last().index {
        if matches!(progress.state(), State::Replicate(inflight) if inflight.is_full(&shared.config)) {
            mark("window full");
            return;
        }
        match shared.log.slice(progress.next(), append_limits(shared)) {
            Some(batch) => send_entries(shared, peer, progress, batch),
            None => return fetch_for(shared, peer, progress),
        }
    }
}

/// Sends an empty append if the peer was sent entries that have been committed since. Unlike a heartbeat (R21), it
/// need not wait for the peer's acknowledgement: the peer verifies its log by `prev`.
pub(super) fn send_commit(shared: &mut Shared, peer: NodeId, progress: &mut Progress) {
    if progress.sent_commit < progress.commit_to_append(shared.commit()) {
        let sent = progress.next().previous().expect("next is past the first index");
        let prev = shared.log.id_at(sent).expect("what was sent is in the log");
        send_append(shared, peer, progress, prev, Vec::new());
    }
}

/// Requests entries from the durable log for a follower that lags the in-memory tail, one request at a time.
fn fetch_for(shared: &mut Shared, peer: NodeId, progress: &Progress) {
    let purpose = FetchPurpose::Peer(peer);
    if shared.has_open_fetch(purpose) {
        return;
    }
    mark("fetch for a peer");
    let below_tail = shared
        .log
        .tail_first()
        .previous()
        .expect("the tail starts past the base");
    let max = progress.next().plus(shared.config.max_append_entries as u64 - 1);
    shared.fetch(Fetch {
        purpose,
        from: progress.next(),
        to: max.min(below_tail),
        max_bytes: shared.config.max_append_bytes,
    });
}

fn append_limits(shared: &Shared) -> Limits {
    let max_entries = if buggify("one entry per append") {
        1
    } else {
        shared.config.max_append_entries
    };
    Limits {
        last: shared.log.last().index,
        max_entries,
        max_bytes: shared.config.max_append_bytes,
    }
}

fn send_entries(shared: &mut Shared, peer: NodeId, progress: &mut Progress, batch: Batch) {
    let prev_index = progress.next().previous().expect("next is past the first index");
    let prev = shared
        .log
        .id_at(prev_index)
        .expect("what precedes next is in the log");
    let last = batch
        .entries
        .last()
        .expect("a batch holds at least one entry")
        .id
        .index;
    send_append(shared, peer, progress, prev, batch.entries);
    progress.append_sent(last, batch.size_bytes);
}

fn send_append(
    shared: &mut Shared,
    peer: NodeId,
    progress: &mut Progress,
    prev: EntryId,
    entries: Vec<Entry>,
) {
    if let Some(first) = entries.first() {
        assert!(
            first.id.index == prev.index.next(),
            "an append's first entry {} follows prev {prev} (R25)",
            first.id
        );
    }
    let append = Message::Append {
        session: progress.session,
        prev,
        commit: shared.commit(),
        entries,
    };
    progress.sent_commit = Some(shared.commit());
    shared.send(peer, append);
}

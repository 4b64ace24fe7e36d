//! Detects replicas that computed a different state from the same log (R47).
//!
//! The leader broadcasts its applied index and the chained hash of all effects up to there, together with its
//! heartbeats. A replica with a different hash at that index broadcasts its own, and then every replica does. A
//! replica that finds a majority of the voters agreed on another hash stops serving; the others continue.
//! With two voters it is impossible to know which one is wrong: both report the difference and continue. The
//! finding is stored durably (`markers/quarantine.rs`).
//!
//! Each hash covers all entries before it, so one comparison covers the whole past. The last comparison that
//! matched shows how far the states agreed, and is part of the report to the operator.
//!
//! The hashes of stored records (`scrub.rs`) are compared and judged in the same way, each chunk at its own
//! log index. They are not chained: a chunk that could not be compared is covered by the next pass.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::RaftBody;
use raftkv_raft::internal::transfer_to_any;
use raftkv_raft::simulation::mark;
use raftkv_raft::{self as raft, Index, RoleName, Time};

use super::Integrity;
use crate::state::outbox::Outbox;
use crate::state::shared::{Ending, SharedState};
use crate::{Finding, Hashes, LogEvent, Output, Quarantine};

/// Number of entries whose hashes are kept for comparison; 512 KiB.
const KEPT_HASHES: usize = 1 << 16;
/// Shortest interval between two broadcasts of the leader's hash, while it changes.
const TELL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of indices at which different hashes are investigated at the same time.
const MAX_DISPUTES: usize = 16;
/// Number of scrub chunks whose hashes are kept for comparison.
const KEPT_PIECES: usize = 64;
/// Maximum length of a key in reports, in bytes.
const SHOWN_OF_A_KEY: usize = 64;

/// Kind of hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Compared {
    /// Chained hash of all effects up to an entry.
    Effects,
    /// Hash of the stored records that a scrub entry selects, as of that entry.
    Records,
}

/// A hash as replicas exchange it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StateHash {
    pub(super) of: Compared,
    pub(super) at: Index,
    pub(super) hash: u64,
}

/// A scrub chunk whose records were hashed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Piece {
    /// Index of the scrub entry that selects the chunk.
    pub(super) at: Index,
    pub(super) hash: u64,
    pub(super) from: Bytes,
    /// First key after the chunk; `None`: the chunk reaches to the last key.
    pub(super) next: Option<Bytes>,
}

/// Hashes of this replica, and those of others that differ.
#[derive(Debug, Default)]
pub(super) struct Divergence {
    /// State hash after each of the last entries.
    hashes: VecDeque<u64>,
    /// Index that the last hash belongs to.
    last: Option<Index>,
    /// Hashed scrub chunks, newest last.
    pieces: VecDeque<Piece>,
    reported: Option<Index>,
    tell_at: Time,
    /// Newest hash of each sender for an entry that is not applied, or a chunk that is not read, here yet.
    ahead: BTreeMap<(raft::NodeId, Compared), StateHash>,
    /// Last index at which another replica had the same state hash.
    agreed: Option<Index>,
    /// Hashes of other replicas at the indices where not all agree.
    disputes: BTreeMap<(Index, Compared), BTreeMap<raft::NodeId, u64>>,
    /// Replicas that differ from this one: the index at which this was first seen, and the affected keys.
    odd: BTreeMap<raft::NodeId, (Index, Option<String>)>,
}

impl Piece {
    /// Description of the key range, for operators.
    pub(super) fn range(&self) -> String {
        let from = match &self.from[..] {
            [] => "from the first one".to_owned(),
            from => format!("from {}", shown(from)),
        };
        match &self.next {
            None => format!("{from} to the last one"),
            Some(next) => format!("{from} to below {}", shown(next)),
        }
    }
}

/// Printable form of a key, shortened to its beginning.
fn shown(key: &[u8]) -> String {
    match key.get(..SHOWN_OF_A_KEY) {
        Some(beginning) if key.len() > SHOWN_OF_A_KEY => format!("\"{}...\"", beginning.escape_ascii()),
        Some(_) | None => format!("\"{}\"", key.escape_ascii()),
    }
}

impl Divergence {
    /// Discards all hashes, because a snapshot has replaced the state.
    pub(super) fn begin_anew(&mut self) {
        self.hashes.clear();
        self.last = None;
        self.pieces.clear();
        self.disputes.clear();
    }

    /// Stores the hash after the entry at `index`.
    pub(super) fn applied(&mut self, index: Index, hash: u64) {
        if self.hashes.len() >= KEPT_HASHES {
            self.hashes.pop_front();
        }
        self.hashes.push_back(hash);
        self.last = Some(index);
    }

    /// Hash after the entry at `index`, if it is still kept.
    fn hash_at(&self, index: Index) -> Option<u64> {
        let last = self.last?;
        let back = usize::try_from(last.distance_from(index)).ok()?;
        if index > last {
            return None;
        }
        let place = self.hashes.len().checked_sub(back + 1)?;
        self.hashes.get(place).copied()
    }

    /// Stores the hash of a chunk.
    fn scrubbed(&mut self, piece: Piece) {
        if self.pieces.len() >= KEPT_PIECES {
            self.pieces.pop_front();
        }
        self.pieces.push_back(piece);
    }

    fn piece_at(&self, at: Index) -> Option<&Piece> {
        self.pieces.iter().find(|piece| piece.at == at)
    }

    /// This replica's own hash at an index, if there is one.
    fn own(&self, of: Compared, at: Index) -> Option<u64> {
        match of {
            Compared::Effects => self.hash_at(at),
            Compared::Records => self.piece_at(at).map(|piece| piece.hash),
        }
    }

    /// Last index for which this replica has a hash.
    fn reached(&self, of: Compared) -> Option<Index> {
        match of {
            Compared::Effects => self.last,
            Compared::Records => self.pieces.back().map(|piece| piece.at),
        }
    }

    /// Replicas that differ from this one, with the index at which this was first seen and the affected keys.
    pub(super) fn odd(&self) -> impl Iterator<Item = (raft::NodeId, Index, Option<&str>)> {
        let odd = self.odd.iter();
        odd.map(|(node, (at, keys))| (*node, *at, keys.as_deref()))
    }

    fn note_dispute(&mut self, from: raft::NodeId, theirs: StateHash) {
        let dispute = self.disputes.entry((theirs.at, theirs.of)).or_default();
        dispute.insert(from, theirs.hash);
        while self.disputes.len() > MAX_DISPUTES {
            self.disputes.pop_first();
        }
    }
}

impl Integrity {
    /// Compares received hashes that this replica has reached by now.
    pub(crate) fn poll(&mut self, shared: &mut SharedState, now: Time, out: &mut Outbox) {
        self.compare_what_was_ahead(shared, out);
        if shared.quarantine.is_some() {
            // Proposals of a diverged leader are correct, but its answers are not: transfer leadership as
            // soon as possible.
            transfer_to_any(&mut shared.raft, now, |_| true);
        }
    }

    /// Broadcasts the leader's hash if it has changed. Called with a round of heartbeats, so that neither the hash nor
    /// the answers wake a node of their own.
    pub(crate) fn tell_state(&mut self, shared: &SharedState, now: Time, out: &mut Outbox) {
        let divergence = &mut self.divergence;
        let is_due = now >= divergence.tell_at && shared.quarantine.is_none() && shared.mode().applies;
        if let Some(index) = divergence
            .last
            .filter(|last| is_due && Some(*last) > divergence.reported)
        {
            divergence.reported = Some(index);
            divergence.tell_at = now.after(TELL_INTERVAL);
            self.tell_state_at(shared, Compared::Effects, index, out);
        }
    }

    /// Stores the hash of a scrub chunk. The leader broadcasts it.
    pub(super) fn compare_records(&mut self, shared: &mut SharedState, piece: Piece, out: &mut Outbox) {
        let at = piece.at;
        self.divergence.scrubbed(piece);
        if shared.raft.role() == RoleName::Leader {
            self.tell_state_at(shared, Compared::Records, at, out);
        }
    }

    /// Broadcasts this replica's hash at an index.
    fn tell_state_at(&self, shared: &SharedState, of: Compared, at: Index, out: &mut Outbox) {
        let Some(hash) = self.divergence.own(of, at) else {
            return;
        };
        let own = shared.raft.id();
        let members = shared.raft.configuration().members();
        for peer in members.into_iter().filter(|peer| *peer != own) {
            self.tell_state_to(shared, peer, StateHash { of, at, hash }, out);
        }
    }

    fn tell_state_to(&self, shared: &SharedState, peer: raft::NodeId, own: StateHash, out: &mut Outbox) {
        let (index, hash) = (own.at.get(), own.hash);
        let body = match own.of {
            Compared::Effects => RaftBody::StateHash { index, hash },
            Compared::Records => RaftBody::RecordsHash { index, hash },
        };
        shared.send_beside_the_core(peer, shared.raft.term(), body, out);
    }

    /// Compares a received hash with this replica's own.
    pub(super) fn state_received(
        &mut self,
        shared: &mut SharedState,
        from: raft::NodeId,
        theirs: StateHash,
        out: &mut Outbox,
    ) {
        let StateHash { of, at, hash } = theirs;
        if self.divergence.reached(of).is_none_or(|reached| at > reached) {
            self.divergence.ahead.insert((from, of), theirs);
            return;
        }
        let Some(own) = self.divergence.own(of, at) else {
            mark("state hash of a forgotten entry dropped");
            return;
        };
        let is_disputed = self.divergence.disputes.contains_key(&(at, of));
        if own == hash {
            self.note_agreement(shared, from, theirs, out);
            if is_disputed {
                self.divergence.note_dispute(from, theirs);
            }
            return;
        }
        mark("state hashes differ");
        self.divergence.note_dispute(from, theirs);
        let keys = self.divergence.piece_at(at).filter(|_| of == Compared::Records);
        let keys = keys.map(Piece::range);
        let members = shared.raft.configuration().members();
        self.divergence.odd.retain(|node, _| members.contains(node));
        self.divergence.odd.entry(from).or_insert((at, keys.clone()));
        if !is_disputed {
            out.log_event(LogEvent::StatesDiffer { peer: from, at, keys });
            self.tell_state_at(shared, of, at, out);
        }
        self.judge(shared, of, at, own, out);
    }

    fn note_agreement(
        &mut self,
        shared: &mut SharedState,
        from: raft::NodeId,
        same: StateHash,
        out: &mut Outbox,
    ) {
        match same.of {
            Compared::Effects => {
                self.divergence.agreed = self.divergence.agreed.max(Some(same.at));
            }
            Compared::Records => {
                mark("scrub agreed");
                self.scrub.agreed(from, same.at);
            }
        }
        if shared.raft.leader() == Some(from) {
            // The leader learns from this how far its state was correct, should it diverge later, and which
            // members were compared.
            self.tell_state_to(shared, from, same, out);
        }
    }

    fn compare_what_was_ahead(&mut self, shared: &mut SharedState, out: &mut Outbox) {
        if self.divergence.ahead.is_empty() {
            return;
        }
        let ahead = std::mem::take(&mut self.divergence.ahead);
        let (reached, later): (BTreeMap<_, _>, _) = ahead
            .into_iter()
            .partition(|((_, of), theirs)| Some(theirs.at) <= self.divergence.reached(*of));
        self.divergence.ahead = later;
        for ((from, _), theirs) in reached {
            self.state_received(shared, from, theirs, out);
        }
    }

    /// Stops serving if a majority of the voters agree on a hash that differs from this replica's.
    fn judge(&mut self, shared: &mut SharedState, of: Compared, at: Index, own: u64, out: &mut Outbox) {
        let voters = &shared.raft.configuration().voters;
        let Some(reported) = self.divergence.disputes.get(&(at, of)) else {
            return;
        };
        let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
        for (_, hash) in reported
            .iter()
            .filter(|(node, hash)| voters.contains(node) && **hash != own)
        {
            *counts.entry(*hash).or_default() += 1;
        }
        let majority = counts.into_iter().find(|(_, count)| *count > voters.len() / 2);
        if let Some((majority, _)) = majority {
            let hashes = Hashes { own, majority };
            let finding = self.finding(of, at, hashes);
            self.stop_serving(
                shared,
                Quarantine {
                    found_at: at,
                    finding,
                },
                out,
            );
        }
    }

    fn finding(&self, of: Compared, at: Index, hashes: Hashes) -> Finding {
        match of {
            Compared::Effects => Finding::Effects {
                agreed: self.divergence.agreed,
                hashes,
            },
            Compared::Records => {
                let piece = self.divergence.piece_at(at);
                let keys = piece.expect("the chunk was hashed just now").range();
                Finding::Records { keys, hashes }
            }
        }
    }

    /// Stops serving at once. The finding becomes durable soon after; if a crash loses it, the comparison
    /// will find it again. The first finding is kept.
    pub(super) fn stop_serving(
        &mut self,
        shared: &mut SharedState,
        quarantine: Quarantine,
        out: &mut Outbox,
    ) {
        if shared.quarantine.is_some() {
            return;
        }
        mark("replica quarantined");
        let (explanation, report) = (quarantine.explanation(), quarantine.report());
        out.push(Output::Quarantine(Box::new(quarantine.clone())));
        shared.quarantine = Some(quarantine);
        out.log_event(LogEvent::Quarantined { explanation: report });
        shared.ending = Some(Ending::Diverged { explanation });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(number: u64) -> Index {
        Index::new(number).unwrap()
    }

    #[test]
    fn hashes_of_the_last_entries_are_found_and_older_ones_forgotten() {
        let mut divergence = Divergence::default();
        assert_eq!(divergence.hash_at(index(1)), None);
        let last = 10 + KEPT_HASHES as u64;
        for number in 5..=last {
            divergence.applied(index(number), number * 3);
        }
        assert_eq!(divergence.hash_at(index(last)), Some(last * 3));
        assert_eq!(divergence.hash_at(index(11)), Some(33));
        assert_eq!(divergence.hash_at(index(10)), None, "older hashes are dropped");
        assert_eq!(divergence.hash_at(index(last + 1)), None);
        divergence.begin_anew();
        assert_eq!(divergence.hash_at(index(last)), None);
    }

    #[test]
    fn the_operator_learns_which_keys_and_no_more_of_them_than_needed() {
        let long = Bytes::from(vec![b'k'; 4096]);
        let piece = |from: &'static [u8], next: Option<Bytes>| Piece {
            at: index(7),
            hash: 1,
            from: Bytes::from_static(from),
            next,
        };
        assert_eq!(piece(b"", None).range(), "from the first one to the last one");
        let some = piece(b"a\n", Some(Bytes::from_static(b"b")));
        assert_eq!(some.range(), "from \"a\\n\" to below \"b\"");
        assert!(piece(b"a", Some(long)).range().len() < 200);
    }
}

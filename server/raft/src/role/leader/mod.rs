//! How does a leader do its work? It appends entries, replicates them, commits them, confirms reads, and
//! steps down when it has lost its quorum (paper §5.3, §5.4; thesis 6.2).
//!
//! ```text
//! replication.rs   appends, acknowledgements, snapshots
//! heartbeats.rs    the periodic heartbeat, and notices of the commit index
//! reading.rs       rounds of heartbeats, and the reads that they confirm
//! changing.rs      configuration changes
//! transferring.rs  transfer of leadership
//! ```

mod changing;
mod heartbeats;
#[cfg(any(test, feature = "simulation"))]
mod planted;
mod reading;
mod replication;
mod transferring;

use std::collections::BTreeMap;
use std::time::Duration;

use super::Next;
use crate::lease::LeaseKeeper;
use crate::progress::Progress;
use crate::read::ReadRounds;
use crate::shared::Shared;
use crate::simulation::{mark, mutant, planted};
use heartbeats::{Beats, Notices};
use reading::Asked;
use transferring::Transfer;

use crate::{
    Entry, EntryId, EntryKind, Index, NodeId, PeerProgress, Proposal, ProposeError, ReplicationSession,
    Round, Stamp, StepDown, Time, Transition, quorum,
};

#[derive(Debug)]
pub(crate) struct Leader {
    /// First entry of this term. Until it is committed, no older entry is committed by counting (R27), and no
    /// read is served (R68).
    pub(crate) noop: Index,
    peers: BTreeMap<NodeId, Progress>,
    beats: Beats,
    notices: Notices,
    /// Last entry whose commit is sent without that delay.
    awaited_commit: Option<Index>,
    /// Last confirmation round; never reused.
    round: Round,
    /// Last round that a quorum has answered.
    confirmed: Round,
    /// Time at which the last round goes to all peers, because the quick ones have not answered it.
    widening_due: Time,
    reads: ReadRounds,
    /// Size of the entries of this term that are not committed, and of those that are not durable here (R78).
    uncommitted_bytes: usize,
    undurable_bytes: usize,
    /// Time without answers of a quorum after which the leader steps down (check-quorum).
    patience: Duration,
    transfer: Option<Transfer>,
    lease: LeaseKeeper,
    /// Whether the caller was asked, since the last heartbeat, for the entry that leaves a joint
    /// configuration.
    is_leave_asked: bool,
}

impl Leader {
    pub(crate) fn peer_progress(&self) -> impl Iterator<Item = PeerProgress> {
        self.peers
            .iter()
            .map(|(peer, progress)| PeerProgress::of(*peer, progress))
    }

    pub(crate) fn progress(&self, peer: NodeId) -> Option<PeerProgress> {
        self.peers
            .get(&peer)
            .map(|progress| PeerProgress::of(peer, progress))
    }

    pub(crate) fn lease(&self) -> &LeaseKeeper {
        &self.lease
    }

    pub(crate) fn lease_mut(&mut self) -> &mut LeaseKeeper {
        &mut self.lease
    }

    /// Starts the term with a no-op (R16, paper §8), which also announces the leader.
    pub(super) fn elected(shared: &mut Shared, now: Time) -> Leader {
        let noop = EntryId {
            term: shared.term(),
            index: shared.log.last().index.next(),
        };
        let mut leader = Leader {
            noop: noop.index,
            peers: BTreeMap::new(),
            beats: Beats::starting(now, &shared.config),
            notices: Notices::starting(now),
            awaited_commit: None,
            round: Round::before_first_of(noop.term),
            confirmed: Round::NONE,
            widening_due: Time::NEVER,
            reads: ReadRounds::default(),
            uncommitted_bytes: 0,
            undurable_bytes: 0,
            patience: shared.election_timeout(now),
            transfer: None,
            lease: LeaseKeeper::new(shared.config.leader_leases, shared.config.min_election_timeout),
            is_leave_asked: false,
        };
        planted!("X23_rounds_restart_in_each_term" => leader.round = Round::NONE);
        leader.follow_configuration(shared, now);
        shared.report(Transition::Elected {
            term: noop.term,
            noop: noop.index,
        });
        leader.append(
            shared,
            now,
            vec![Entry {
                id: noop,
                kind: EntryKind::Noop,
                stamp: Stamp::default(),
                payload: bytes::Bytes::new(),
                configuration: None,
            }],
        );
        leader
    }

    /// Keeps the replication state of each other member of the latest configuration.
    fn follow_configuration(&mut self, shared: &Shared, now: Time) {
        let members = shared.configuration().members();
        self.peers.retain(|peer, _| members.contains(peer));
        let next = shared.log.last().index.next();
        for peer in members.into_iter().filter(|peer| *peer != shared.id) {
            let session = ReplicationSession(shared.configurations.member_since(peer));
            self.peers
                .entry(peer)
                .or_insert_with(|| Progress::new(session, next, now));
        }
    }

    /// Appends a batch, as a whole or not at all.
    pub(crate) fn propose(
        &mut self,
        shared: &mut Shared,
        now: Time,
        proposals: Vec<Proposal>,
    ) -> Result<EntryId, ProposeError> {
        if let Some(target) = self.transfer_target() {
            mark("proposal refused during a transfer");
            return Err(ProposeError::TransferUnderWay { target });
        }
        let batch_bytes: usize = proposals.iter().map(size_bytes).sum();
        let waiting_bytes = self.uncommitted_bytes.max(self.undurable_bytes);
        if waiting_bytes > 0 && waiting_bytes + batch_bytes > shared.config.max_uncommitted_bytes {
            mark("proposal refused, too much uncommitted");
            return Err(ProposeError::Overloaded {
                uncommitted_bytes: waiting_bytes,
            });
        }
        let first = shared.log.last().index.next();
        let entries = entries_of(shared, first, proposals);
        self.notices.proposed(now, &shared.config);
        self.append(shared, now, entries);
        Ok(EntryId {
            term: shared.term(),
            index: first,
        })
    }

    /// Appends entries. A configuration is in effect at once (R56): for the receivers of entries, and for
    /// commits (R28).
    fn append(&mut self, shared: &mut Shared, now: Time, entries: Vec<Entry>) {
        let size_bytes = entries.iter().map(Entry::size_bytes).sum::<usize>();
        self.uncommitted_bytes += size_bytes;
        self.undurable_bytes += size_bytes;
        let changes_members = entries.iter().any(|entry| entry.configuration.is_some());
        shared.append(entries);
        if changes_members {
            self.follow_configuration(shared, now);
        }
        self.advance_commit(shared);
    }

    /// Returns whether an entry of this term is committed (R57, R68).
    pub(crate) fn has_committed_in_term(&self, shared: &Shared) -> bool {
        shared.commit() >= self.noop
    }

    /// Handles a finished write; before it, the log was durable up to `before`.
    pub(crate) fn persisted(&mut self, shared: &mut Shared, before: Index) {
        let (first_own, persisted) = (before.next().max(self.noop), shared.log.persisted());
        if first_own <= persisted {
            self.undurable_bytes -= shared.log.size_bytes_between(first_own, persisted);
        }
        self.advance_commit(shared);
    }

    /// Ignores time in which this node did not run and could not receive answers.
    pub(crate) fn overslept(&mut self, by: Duration) {
        for progress in self.peers.values_mut() {
            progress.overslept(by);
        }
    }

    /// Commits the entries that a quorum has made durable, if the last one is of this term (R27, R28, R29;
    /// paper §5.4.2 and Fig. 8).
    fn advance_commit(&mut self, shared: &mut Shared) {
        let own = shared.log.persisted();
        planted!("X11_leader_counts_itself_before_sync" => let own = shared.log.last().index);
        let held_by = |node: NodeId| match node == shared.id {
            true => Some(own),
            false => self.peers.get(&node).and_then(Progress::matched),
        };
        let Some(reached) = quorum::reached(shared.configuration(), held_by) else {
            return;
        };
        if reached <= shared.commit() {
            return;
        }
        if reached < self.noop && !mutant("X01_old_term_committed_by_counting") {
            mark("old-term entry on a quorum not committed by counting");
            return;
        }
        self.commit(shared, reached);
    }

    fn commit(&mut self, shared: &mut Shared, reached: Index) {
        if reached > shared.log.persisted() {
            mark("committed with the leader's own disk lagging");
        }
        let first_own = shared.commit().next().max(self.noop);
        if first_own <= reached {
            self.uncommitted_bytes -= shared.log.size_bytes_between(first_own, reached);
        }
        shared.commit_to(reached);
    }

    /// Latest time at which this leader has something to do.
    pub(crate) fn next_deadline(&self, shared: &Shared) -> Time {
        self.beat_due()
            .min(self.notices.due())
            .min(self.widening_due)
            .min(self.round_due(shared))
            .min(self.quorum_deadline(shared))
            .min(self.transfer_deadline())
    }

    pub(crate) fn tick(&mut self, shared: &mut Shared, now: Time) -> Next {
        if now >= self.quorum_deadline(shared) {
            mark("stepped down, quorum lost");
            return Next::StepDown(StepDown::LostQuorum);
        }
        self.abort_late_transfer(shared, now);
        if now >= self.beat_due() || crate::simulation::buggify("early heartbeat") {
            self.beat(shared, now);
            self.hand_over_if_level(shared);
        } else if now >= self.widening_due {
            mark("read asks all voters, because the quick ones are silent");
            self.start_round(shared, now, Asked::All);
        }
        self.send_due_notices(shared, now);
        Next::Stay
    }

    /// Time at which this leader steps down: an election time-out after the last answers of a quorum
    /// (check-quorum, R11). A slow disk of its own is no reason to step down: a quorum can store what this
    /// leader appends, and if none can, no other node could lead either.
    fn quorum_deadline(&self, shared: &Shared) -> Time {
        planted!("X27_no_check_quorum" => return Time::NEVER);
        let heard = |node: NodeId| match node == shared.id {
            true => Some(Time::NEVER),
            false => self.peers.get(&node).map(Progress::heard),
        };
        // Every voter has a replication state: both come from the latest configuration.
        let heard = quorum::reached(shared.configuration(), heard).unwrap_or(Time(0));
        heard.after(self.patience)
    }

    /// The replication state of a peer that has answered, if the answer belongs to its present session (R22).
    fn answering(&mut self, from: NodeId, session: ReplicationSession, now: Time) -> Option<&mut Progress> {
        let peer = self.peers.get_mut(&from)?;
        if peer.session != session && !mutant("X09_ack_of_another_session_accepted") {
            mark("reply of another session dropped");
            return None;
        }
        peer.hear(now);
        Some(peer)
    }
}

fn size_bytes(proposal: &Proposal) -> usize {
    proposal.payload.len() + Entry::OVERHEAD_BYTES
}

/// Converts proposals to entries of this term, from `first` on. They belong to the term that accepted them
/// (R26).
fn entries_of(shared: &Shared, first: Index, proposals: Vec<Proposal>) -> Vec<Entry> {
    let term = shared.term();
    let numbered = proposals.into_iter().zip(first.get()..);
    numbered
        .map(|(proposal, number)| Entry {
            id: EntryId {
                term,
                index: Index::new(number).expect("counted up from an index"),
            },
            kind: proposal.kind,
            stamp: proposal.stamp,
            payload: proposal.payload,
            configuration: None,
        })
        .collect()
}

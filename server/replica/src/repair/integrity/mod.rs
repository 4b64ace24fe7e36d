//! Is this replica's data still correct? Replicas compare hashes of their states, and verify their files.

mod cold_files;
mod divergence;
mod requests;
mod scrub;

use raftkv_protocol::{RaftBody, RaftMessage};
use raftkv_raft::simulation::planted;
use raftkv_raft::{self as raft, EntryId, Time};

use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;
use crate::{ScrubConfig, Warning, WarningKind};
use cold_files::ColdFiles;
use divergence::{Compared, Divergence};
use scrub::Scrub;
pub use scrub::{CompletePass, ScrubStatus};

/// Comparison of this replica with the others, and verification of its files.
#[derive(Debug)]
pub(crate) struct Integrity {
    divergence: Divergence,
    scrub: Scrub,
    files: ColdFiles,
}

impl Integrity {
    pub(crate) fn new(now: Time, config: &ScrubConfig) -> Integrity {
        Integrity {
            divergence: Divergence::default(),
            scrub: Scrub::new(now, config),
            files: ColdFiles::default(),
        }
    }

    pub(crate) fn progress(&self) -> ScrubStatus {
        self.scrub.status()
    }

    /// Returns whether a member has reported another state than that of this node.
    pub(crate) fn differs(&self, member: raftkv_raft::NodeId) -> bool {
        self.divergence.odd().any(|(node, ..)| node == member)
    }

    /// Warns of members with other data, and of the damage that the last check of the files has found.
    pub(crate) fn warnings(&self, shared: &SharedState) -> Vec<Warning> {
        let differing = self.divergence.odd().filter_map(|(node, ..)| {
            Some(WarningKind::StatesDiffer.warning(format!(
                "the data of this node and of {} differ: replace the node that has stopped serving (kvctl member \
                 replace NAME). If both serve, no majority can tell which one is wrong; see kvctl scrub status",
                shared.members.current().member(node)?.name
            )))
        });
        let damaged = self.files.damage().iter().map(|damage| {
            WarningKind::DamagedFile.warning(format!(
                "a file of this node is damaged: {damage}; a read of the damaged part can stop the node, so check \
                 its disk and replace it (kvctl member replace NAME)"
            ))
        });
        differing.chain(damaged).collect()
    }

    /// Handles a message with a hash. Returns `false` if the message is about something else.
    pub(crate) fn step(&mut self, shared: &mut SharedState, message: &RaftMessage, out: &mut Outbox) -> bool {
        let from = raft::NodeId(message.from.0);
        let (of, index, hash) = match message.body {
            RaftBody::StateHash { index, hash } => (Compared::Effects, index, hash),
            RaftBody::RecordsHash { index, hash } => (Compared::Records, index, hash),
            _ => return false,
        };
        // Without an entry of the sender's term, the committed ones can be of another history. Raft proves that (R109).
        let is_unproven = shared.raft.last().term.0 != message.term && index <= shared.raft.commit().get();
        planted!("hash_of_another_history_compared" => let is_unproven = false);
        if let Some(at) = raft::Index::new(index).filter(|_| !is_unproven) {
            self.state_received(shared, from, divergence::StateHash { of, at, hash }, out);
        }
        true
    }

    /// Notes an entry that was just applied, and the scrub chunk that it selects.
    pub(crate) fn applied(&mut self, shared: &mut SharedState, now: Time, id: EntryId) {
        self.divergence.applied(id.index, shared.store.state_hash());
        if let Some(wanted) = shared.store.take_scrub() {
            self.scrub_applied(shared, now, id, wanted);
        }
    }

    /// Starts the reads that are due.
    pub(crate) fn submit(&mut self, shared: &SharedState, out: &mut Outbox) {
        self.submit_scrub(shared, out);
        self.files.submit(out);
    }

    pub(crate) fn next_deadline(&self, shared: &SharedState) -> Time {
        self.next_scrub(shared)
    }

    /// Forgets the replaced state.
    pub(crate) fn state_replaced(&mut self) {
        self.divergence.begin_anew();
        self.scrub.forget_reading();
        self.files.forget_reading();
    }
}

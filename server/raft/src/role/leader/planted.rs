//! Wrong logic of the planted bugs in a leader.

use super::{Leader, entries_of};
use crate::shared::Shared;
use crate::{EntryId, Index, NodeId, Proposal, Raft, Round, Time};

impl Leader {
    /// Returns whether reads wait for a round, and this term has sent one before.
    pub(super) fn can_reuse(&self, shared: &Shared, now: Time) -> bool {
        now >= self.reads.round_due() && self.round > Round::before_first_of(shared.term())
    }

    /// Handles a refusal, and commits as if the peer held everything up to its hint.
    pub(super) fn believe_hint(
        &mut self,
        shared: &mut Shared,
        peer: NodeId,
        (refused, common): (Index, EntryId),
        hint: EntryId,
    ) {
        if let Some(progress) = self.peers.get_mut(&peer)
            && progress.refused(refused, common.index.next())
            && hint.index <= shared.log.last().index
        {
            progress.take_hint_for_match(hint.index);
            self.advance_commit(shared);
        }
    }
}

impl Raft {
    /// Appends the queued proposals of a deposed leader under the newer term.
    pub(crate) fn append(&mut self, proposals: Vec<Proposal>) -> EntryId {
        let first = self.shared.log.last().index.next();
        let entries = entries_of(&self.shared, first, proposals);
        let id = entries[0].id;
        self.shared.append(entries);
        id
    }
}

pub(super) fn votes(shared: &Shared, node: NodeId) -> bool {
    shared.configuration().is_voter(node)
}

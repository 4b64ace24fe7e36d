//! Wrong logic of the planted bugs in a leader.

use super::Leader;
use crate::shared::Shared;
use crate::{EntryId, Index, NodeId, Round, Time};

impl Leader {
    /// Returns whether reads wait for a round, and this term has sent one before.
    pub(super) fn can_reuse_round(&self, shared: &Shared, now: Time) -> bool {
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

pub(super) fn votes(shared: &Shared, node: NodeId) -> bool {
    shared.configuration().is_voter(node)
}

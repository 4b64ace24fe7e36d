//! Wrong logic of the planted bugs in reads.

use super::ForwardedReads;
use crate::{Configuration, NodeId, ReadId, quorum};

/// Counts learners like voters, unless the configuration is joint.
pub(super) fn is_confirmed_with_learners(
    configuration: &Configuration,
    has_shown: impl Fn(NodeId) -> bool,
) -> bool {
    if configuration.outgoing.is_some() {
        return quorum::has_quorum(configuration, has_shown);
    }
    let members = configuration.members().into_iter();
    members.filter(|node| has_shown(*node)).count() > configuration.voters.len() / 2
}

impl ForwardedReads {
    /// Counts the witness of one request for all later ones too.
    pub(super) fn note_witness_for_later(&mut self, sent_as: ReadId, witness: NodeId) {
        for (_, forwarded) in self.pending.range_mut(sent_as..) {
            forwarded.witnesses.insert(witness);
        }
    }
}

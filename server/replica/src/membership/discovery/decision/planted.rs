//! Wrong logic of the planted bug in the decision.

use super::{Own, Peer, Stance};

/// Leaves out the other peers if a majority agrees that this node begins.
pub(super) fn majority_of<'a>(
    own: &Own<'_>,
    mut answers: Vec<(Peer, Stance<'a>)>,
) -> Vec<(Peer, Stance<'a>)> {
    let agrees = |(_, answer): &(Peer, Stance<'_>)| matches!(answer, Stance::Equal { names_us: true, .. });
    let is_first = own.records.is_none() && own.peers.iter().all(|(name, _)| *name > own.node.name);
    if is_first && answers.iter().filter(|answer| agrees(answer)).count() * 2 >= answers.len() {
        answers.retain(agrees);
    }
    answers
}

//! Detects a leader that has another history than this node (R19).

use super::Shared;
use crate::EntryId;
use crate::simulation::mutant;

impl Shared {
    /// Returns whether this entry of a present leader contradicts a committed one. Raft rules that out, so some node has
    /// lost durable data, for example by a start from an older copy of its directory.
    pub(crate) fn is_contradicted_by(&self, theirs: EntryId) -> bool {
        let base = self.log.base();
        match theirs.index < base.index {
            // Terms do not fall along a log.
            true => theirs.term > base.term && !mutant("other_history_below_the_base_accepted"),
            false => theirs.index <= self.commit && !self.log.holds(theirs),
        }
    }
}

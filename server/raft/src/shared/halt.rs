//! The halt of a node that has met another history (R19).

use super::Shared;
use crate::EntryId;
use crate::simulation::mutant;

impl Shared {
    /// Halts the node if this entry of a present leader contradicts a committed one (R19). Returns whether it has halted.
    pub(crate) fn halt_if_contradicted(&mut self, theirs: EntryId) -> bool {
        let base = self.log.base();
        let contradicts = match theirs.index < base.index {
            // Terms do not fall along a log.
            true => theirs.term > base.term && !mutant("other_history_below_the_base_accepted"),
            false => theirs.index <= self.commit && !self.log.holds(theirs),
        };
        if contradicts {
            self.halt();
        }
        contradicts
    }

    /// Stops all part in consensus, because some node has lost durable data and each further step would spread that.
    pub(crate) fn halt(&mut self) {
        (self.is_behind, self.has_other_history) = (true, true);
    }
}

//! The invariants between the parts of a node after each poll. Every build asserts them: a node that stops loses less
//! than one that continues with a wrong state.

use raftkv_raft::Time;

use super::RunningNode;

impl RunningNode {
    pub(super) fn assert_invariants(&self, now: Time) {
        let (shared, mode) = (&self.shared, self.shared.mode());
        assert!(
            shared.ending.is_none(),
            "a node that stops serving ends its requests in the same poll"
        );
        assert!(
            shared.fresh_as_of <= Some(now),
            "no proof of freshness comes from the future"
        );
        assert_eq!(
            self.repair.lacks_state(),
            !mode.applies,
            "a node applies unless it waits for a copy of the state"
        );
        if !mode.applies {
            assert!(self.unapplied.is_empty(), "no entry waits for a damaged state");
            return;
        }
        let (applied, commit) = (shared.applied(), shared.raft.commit());
        assert!(
            applied <= commit,
            "entry {applied} is applied, but only {commit} is committed"
        );
        let base = shared.raft.base().index;
        assert!(
            base <= applied,
            "the log is cut through entry {base}, but only {applied} is applied"
        );
        if let Some(next) = self.unapplied.front() {
            assert_eq!(next.id.index, applied.next(), "entries are applied without a gap");
        }
    }
}

//! Keeps the stored answers within their budget (R130). No request is refused for them, because a
//! delete must work on a full disk, so they are dropped through the log instead.

use raftkv_protocol::internal::Forgetting;
use raftkv_protocol::{AuthCommand, CheckedCommand};
use raftkv_raft::{EntryId, RoleName, Time};

use crate::replica::shared::core::Core;

/// The last entry with which this node has dropped answers.
#[derive(Debug, Default)]
pub(crate) struct AnswerLimits(Option<EntryId>);

impl AnswerLimits {
    /// Proposes to drop some answers, if this node leads and they take too much space. One such entry is under way at
    /// a time.
    pub(crate) fn propose(&mut self, core: &mut Core, now: Time) {
        let [receipts, results] = core.store.answer_bytes();
        let most_bytes = core.space.most_answer_bytes();
        let is_pending = |last: EntryId| last.term == core.raft.term() && last.index > core.applied();
        if receipts.max(results) <= most_bytes
            || core.raft.role() != RoleName::Leader
            || core.store.hold().is_some()
            || self.0.is_some_and(is_pending)
        {
            return;
        }
        // If the proposal is refused, the next poll repeats it.
        let forget = CheckedCommand::auth(AuthCommand::Forget(Forgetting::Beyond(most_bytes)));
        if core.propose_own(now, &forget).is_ok() {
            self.0 = Some(core.raft.last());
        }
    }
}

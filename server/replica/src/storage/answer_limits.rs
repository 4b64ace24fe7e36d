//! Keeps the stored answers within their budget (R130). No request is refused for them, because a
//! delete must work on a full disk, so they are dropped through the log instead.

use raftkv_protocol::{AdminCommand, CheckedCommand, Forgetting};
use raftkv_raft::{EntryId, RoleName, Time};

use crate::state::shared::SharedState;

/// The last entry with which this node has dropped answers.
#[derive(Debug, Default)]
pub(crate) struct AnswerLimits(Option<EntryId>);

impl AnswerLimits {
    /// Proposes to drop some answers, if this node leads and they take too much space. One such entry is under way at
    /// a time.
    pub(crate) fn propose(&mut self, shared: &mut SharedState, now: Time) {
        let [cached_responses, results] = shared.store.answer_bytes();
        let max_bytes = shared.space.max_answer_bytes();
        let is_pending = |last: EntryId| last.term == shared.raft.term() && last.index > shared.applied();
        if cached_responses.max(results) <= max_bytes
            || shared.raft.role() != RoleName::Leader
            || shared.store.hold().is_some()
            || self.0.is_some_and(is_pending)
        {
            return;
        }
        // If the proposal is refused, the next poll repeats it.
        let forget = CheckedCommand::auth(AdminCommand::Forget(Forgetting::Beyond(max_bytes)));
        if shared.propose_own(now, &forget).is_ok() {
            self.0 = Some(shared.raft.last());
        }
    }
}

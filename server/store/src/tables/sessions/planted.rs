//! Wrong logic of the planted bugs in sessions.

use raftkv_protocol::SessionId;

use super::{Session, Sessions};
use crate::tables::context::Context;

impl Session {
    /// The session as if it had never written.
    pub(super) fn without_answers(mut self) -> Session {
        self.acknowledge(u64::MAX);
        self.first_unacknowledged = 1;
        self
    }
}

impl Sessions {
    pub(super) fn open_if_unknown(&mut self, id: SessionId, context: &Context<'_>) {
        if self.ttl_ms(id).is_none() {
            self.open(id, 1_000, context.deadline_after(1_000));
        }
    }
}

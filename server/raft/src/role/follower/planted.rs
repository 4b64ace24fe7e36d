//! Wrong logic of the planted bugs in a follower.

use super::{Append, Follower};
use crate::Entry;
use crate::shared::Shared;

impl Follower {
    /// Sends a pending acknowledgement, whether or not the entries are durable.
    pub(super) fn ack_at_once(&mut self, shared: &mut Shared) {
        if let Some(verified) = self.verified {
            self.send_ack(shared, verified);
            self.owed = None;
        }
    }

    /// Handles an append without new entries, and acknowledges it at once. Returns `false` for any other append.
    pub(super) fn ack_if_duplicate(&mut self, shared: &mut Shared, append: &Append) -> bool {
        let is_known =
            |entry: &Entry| entry.id.index <= shared.log.base().index || shared.log.holds(entry.id);
        if !append.entries.iter().all(is_known) {
            return false;
        }
        let verified = append.prev.index.plus(append.entries.len() as u64);
        self.leader_commit = self.leader_commit.max(Some(append.commit));
        self.verified = self.verified.max(Some(verified.max(shared.commit())));
        self.advance_commit(shared);
        self.owed = Some(append.session);
        self.ack_at_once(shared);
        true
    }
}

/// Replaces the end of the log by the entries of `append`, conflicting or not. Returns the append without them.
pub(super) fn overwrite(shared: &mut Shared, mut append: Append) -> Append {
    if !append.entries.is_empty() {
        if shared.log.last().index > append.prev.index {
            shared.truncate(append.prev.index.next());
        }
        shared.append(std::mem::take(&mut append.entries));
    }
    append
}

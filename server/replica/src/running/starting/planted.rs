//! Wrong logic of the planted bugs at a start.

use raftkv_raft::Time;

use super::{Knowledge, SharedState, Starting};

impl Starting {
    /// Trusts the applied users without a look at the rest of the log.
    pub(super) fn trusts_applied_users(&self, shared: &SharedState, now: Time) -> bool {
        let has_met_leader = shared.raft.leader_contact(now).is_some();
        self.knowledge == Knowledge::CaughtUp
            || (self.is_replayed(shared) && !has_met_leader && !shared.store.auth().is_enabled())
    }
}

//! Wrong logic of the planted bugs at a start.

use raftkv_raft::Time;

use super::{Core, Knowledge, Starting};

impl Starting {
    /// Trusts the applied users without a look at the rest of the log.
    pub(super) fn trusts_applied_users(&self, core: &Core, now: Time) -> bool {
        let has_met_leader = core.raft.leader_contact(now).is_some();
        self.knowledge == Knowledge::CaughtUp
            || (self.is_replayed(core) && !has_met_leader && !core.store.auth().is_enabled())
    }
}

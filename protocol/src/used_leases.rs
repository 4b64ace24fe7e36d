//! The leases that a command renews, revokes or attaches keys to.

use crate::{Command, LeaseId, Lifetime, Op, Part};

impl Command<'_> {
    /// The leases that the command can renew, revoke or attach keys to, in either branch. They can repeat.
    #[must_use]
    pub fn used_leases(&self) -> Vec<LeaseId> {
        let mut leases = Vec::new();
        self.walk(|part| match part {
            Part::Leases(ids) => leases.extend_from_slice(ids),
            Part::Op(Op::Put { lifetime, .. } | Op::Update { lifetime, .. }) => {
                if let Lifetime::Lease(id) = lifetime {
                    leases.push(*id);
                }
            }
            _ => {}
        });
        leases
    }
}

//! The leases that clients of the access file share: those that belong to no name in the file. Whoever
//! may write all keys of such a lease can use it.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};

use raftkv_protocol::{LeaseId, Owner};

use crate::sync::{Mutex, MutexGuard};

/// The owners in the file, common to all permissions of one file. Its changes end no login, so all values are equal.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedLeases(Arc<Mutex<BTreeSet<Owner>>>);

impl SharedLeases {
    fn owners(&self) -> MutexGuard<'_, BTreeSet<Owner>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_owners(&self, owners: BTreeSet<Owner>) {
        *self.owners() = owners;
    }

    /// Returns whether the lease is shared. A chosen or migrated id can have the form of an owned one by chance.
    pub(super) fn contains(&self, id: LeaseId) -> bool {
        Owner::of_lease(id).is_none_or(|owner| !self.owners().contains(&owner))
    }
}

impl PartialEq for SharedLeases {
    fn eq(&self, _: &SharedLeases) -> bool {
        true
    }
}

impl Eq for SharedLeases {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_any_order_a_reload_does_not_share_the_lease_of_a_name_that_stays() {
        crate::sync::check(|| {
            let (leases, [alice, bob]) = (SharedLeases::default(), ["alice", "bob"].map(Owner::of));
            leases.set_owners([alice, bob].into());
            let file = leases.clone();
            let file = shuttle::thread::spawn(move || file.set_owners([alice].into()));
            assert!(!leases.contains(LeaseId(alice.id(1))));
            file.join().expect("no panic");
            assert!(leases.contains(LeaseId(bob.id(1))));
        });
    }
}

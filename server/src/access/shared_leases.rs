//! The leases that clients of the access file share: those that belong to no name in the file. From cluster
//! version 2 on, whoever may write all keys of such a lease can use it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use raftkv_protocol::{LeaseId, Owner};

/// The present state, common to all permissions of one file. Its changes end no login, so all values are equal.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedLeases(Arc<State>);

#[derive(Debug, Default)]
struct State {
    is_allowed: AtomicBool,
    owners: RwLock<BTreeSet<Owner>>,
}

impl SharedLeases {
    pub(super) fn allow(&self) {
        self.0.is_allowed.store(true, Ordering::Release);
    }

    pub(super) fn set_owners(&self, owners: BTreeSet<Owner>) {
        *self.0.owners.write().unwrap_or_else(PoisonError::into_inner) = owners;
    }

    /// Returns whether the lease is shared. A chosen or migrated id can have the form of an owned one by chance.
    pub(super) fn contains(&self, id: LeaseId) -> bool {
        let owners = || self.0.owners.read().unwrap_or_else(PoisonError::into_inner);
        self.0.is_allowed.load(Ordering::Acquire)
            && Owner::of_lease(id).is_none_or(|owner| !owners().contains(&owner))
    }
}

impl PartialEq for SharedLeases {
    fn eq(&self, _: &SharedLeases) -> bool {
        true
    }
}

impl Eq for SharedLeases {}

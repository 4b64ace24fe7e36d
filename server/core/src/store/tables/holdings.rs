//! The leases, sessions and idempotency keys that are charged to each client.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use raftkv_protocol::internal::{Holding, Holdings, HoldingsQuestion};
use raftkv_protocol::{LeaseId, MAX_PAGE_LEASES, Owner};

use super::Tables;
use super::leases::LeaseMap;
use super::once::LOCK_KEY_OWNER;

/// Maximum number of clients with a row of their own.
const MAX_ROWS: usize = 1000;

/// The clients that have granted the leases of one state. A copy takes constant time. The type is unstable.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct LeaseCallers(LeaseMap);

impl LeaseCallers {
    /// The client that has granted a lease; `None`: the lease records none, or does not exist.
    #[must_use]
    pub fn of(&self, id: LeaseId) -> Option<Owner> {
        self.0.get(&id)?.caller
    }
}

impl Tables {
    /// The clients that have granted the leases. The method is unstable.
    #[doc(hidden)]
    #[must_use]
    pub fn lease_callers(&self) -> LeaseCallers {
        LeaseCallers(self.leases.copy())
    }

    pub(in crate::store) fn holdings(&self, question: &HoldingsQuestion) -> Holdings {
        match question {
            HoldingsQuestion::Totals => Holdings::Totals(self.totals()),
            HoldingsQuestion::HoldersOf(ids) => {
                let holder = |id: &LeaseId| self.leases.get(*id)?.holder(*id);
                Holdings::Holders(ids.iter().take(MAX_PAGE_LEASES).map(holder).collect())
            }
            HoldingsQuestion::SessionsOf(owner) => Holdings::Sessions(self.sessions.ids_of(*owner).collect()),
        }
    }

    fn totals(&self) -> Vec<Holding> {
        let mut all = [self.leases.count() as u64, self.sessions.count() as u64, 0];
        let mut by_owner = BTreeMap::<Owner, [u64; 3]>::new();
        for (column, shares) in [&self.leases.owned, &self.sessions.owned].into_iter().enumerate() {
            for (owner, count) in shares.iter() {
                by_owner.entry(owner).or_default()[column] = count;
            }
        }
        let locks = Owner::of(LOCK_KEY_OWNER);
        for (owner, count) in self.once.counts_by_owner().chain(self.batches.counts_by_owner()) {
            all[2] += count;
            if let Some(owner) = owner.filter(|owner| *owner != locks) {
                by_owner.entry(owner).or_default()[2] += count;
            }
        }
        let name = |owner: Owner| self.auth().name_of(owner);
        let sum = |counts: &[u64; 3]| counts.iter().sum::<u64>();
        // A random or chosen id can have an owner by chance.
        by_owner.retain(|owner, counts| sum(counts) > 1 || name(*owner).is_some());
        let mut largest = Vec::from_iter(by_owner);
        largest.sort_by_key(|(_, counts)| Reverse(sum(counts)));
        largest.truncate(MAX_ROWS);
        let rest = std::array::from_fn(|column| {
            all[column] - largest.iter().map(|(_, counts)| counts[column]).sum::<u64>()
        });
        let rows = largest.into_iter().map(|(owner, counts)| (Some(owner), counts));
        let row = |(owner, [leases, sessions, idempotency_keys]): (Option<Owner>, [u64; 3])| Holding {
            owner,
            name: owner.and_then(name).map(str::to_owned),
            leases,
            sessions,
            idempotency_keys,
        };
        rows.chain((sum(&rest) > 0).then_some((None, rest)))
            .map(row)
            .collect()
    }
}

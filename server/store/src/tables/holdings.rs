//! The leases, sessions and idempotency keys that are charged to each client.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use raftkv_protocol::{Holding, Holdings, HoldingsQuestion, LeaseId, MAX_PAGE_LEASES, Occupied, Owner};

use super::Tables;
use super::leases::LeaseMap;
use super::once::LOCK_KEY_OWNER;

/// Maximum number of clients with a row of their own.
const MAX_ROWS: usize = 1000;

/// Bytes that weigh as much as one lease, session or idempotency key in the order of the rows.
const THING_BYTES: u64 = 1024;

/// The numbers of one client, and their positions.
type Row = [u64; 5];
const LEASES: usize = 0;
const SESSIONS: usize = 1;
const KEYS: usize = 2;
const ANSWER_BYTES: usize = 3;
const LEASED_BYTES: usize = 4;

/// The clients that have granted the leases of one state. A copy takes constant time.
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
    /// The clients that have granted the leases.
    #[must_use]
    pub fn lease_callers(&self) -> LeaseCallers {
        LeaseCallers(self.leases.copy())
    }

    pub(crate) fn holdings(&self, question: &HoldingsQuestion) -> Holdings {
        match question {
            HoldingsQuestion::Totals => {
                Holdings::Totals(self.totals().into_iter().map(|(row, _)| row).collect())
            }
            HoldingsQuestion::Occupied => Holdings::Occupied(self.totals()),
            HoldingsQuestion::HoldersOf(ids) => {
                let holder = |id: &LeaseId| self.leases.get(*id)?.holder(*id);
                Holdings::Holders(ids.iter().take(MAX_PAGE_LEASES).map(holder).collect())
            }
            HoldingsQuestion::SessionsOf(owner) => Holdings::Sessions(self.sessions.ids_of(*owner).collect()),
        }
    }

    fn totals(&self) -> Vec<(Holding, Occupied)> {
        let (leases, sessions) = (&self.leases, &self.sessions);
        let (mut all, mut by_owner) = (Row::default(), BTreeMap::<Owner, Row>::new());
        for (column, total, shares) in [
            (LEASES, leases.count() as u64, &leases.owned),
            (SESSIONS, sessions.count() as u64, &sessions.owned),
            (ANSWER_BYTES, sessions.kept_bytes(), &sessions.owned_bytes),
            (LEASED_BYTES, leases.attached_bytes(), &leases.owned_bytes),
        ] {
            all[column] = total;
            for (owner, amount) in shares.iter() {
                by_owner.entry(owner).or_default()[column] = amount;
            }
        }
        let locks = Owner::of(LOCK_KEY_OWNER);
        for (owner, keys, bytes) in self.once.sizes_by_owner().chain(self.batches.sizes_by_owner()) {
            let own = owner.filter(|owner| *owner != locks);
            let own = own.map(|owner| by_owner.entry(owner).or_default());
            for row in own.into_iter().chain([&mut all]) {
                row[KEYS] += keys;
                row[ANSWER_BYTES] += bytes;
            }
        }
        let name = |owner: Owner| self.auth().name_of(owner);
        let things = |row: &Row| row[LEASES] + row[SESSIONS] + row[KEYS];
        // A random or chosen id can have an owner by chance.
        by_owner.retain(|owner, row| things(row) > 1 || name(*owner).is_some());
        let mut largest = Vec::from_iter(by_owner);
        largest.sort_by_key(|(_, row)| {
            Reverse(things(row) + (row[ANSWER_BYTES] + row[LEASED_BYTES]) / THING_BYTES)
        });
        largest.truncate(MAX_ROWS);
        let rest: Row = std::array::from_fn(|column| {
            all[column] - largest.iter().map(|(_, row)| row[column]).sum::<u64>()
        });
        let rows = largest.into_iter().map(|(owner, row)| (Some(owner), row));
        let described = |(owner, row): (Option<Owner>, Row)| {
            let holding = Holding {
                owner,
                name: owner.and_then(name).map(str::to_owned),
                leases: row[LEASES],
                sessions: row[SESSIONS],
                idempotency_keys: row[KEYS],
            };
            let occupied = Occupied {
                answer_bytes: row[ANSWER_BYTES],
                leased_bytes: row[LEASED_BYTES],
            };
            (holding, occupied)
        };
        rows.chain((things(&rest) > 0).then_some((None, rest)))
            .map(described)
            .collect()
    }
}

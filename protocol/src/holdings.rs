//! The leases, sessions and idempotency keys that are charged to each client.

use serde::{Deserialize, Serialize};

use crate::{LeaseId, Owner, SessionId};

/// A question of an administrator. New variants are appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldingsQuestion {
    /// Returns [`Holdings::Totals`].
    Totals,
    /// Returns [`Holdings::Holders`], for up to [`MAX_PAGE_LEASES`](crate::MAX_PAGE_LEASES) leases.
    HoldersOf(Vec<LeaseId>),
    /// Returns [`Holdings::Sessions`].
    SessionsOf(Owner),
    /// Returns [`Holdings::Occupied`].
    Occupied,
}

/// The answer to a [`HoldingsQuestion`]. New variants are appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holdings {
    /// The clients that hold the most, descending. The last row has the rest, if there is one.
    Totals(Vec<Holding>),
    /// The client that each lease is charged to; `None`: there is none, or the lease does not exist.
    Holders(Vec<Option<Owner>>),
    /// The sessions of the client.
    Sessions(Vec<SessionId>),
    /// Like [`Holdings::Totals`], with the space that each client takes.
    Occupied(Vec<(Holding, Occupied)>),
    /// The result of a [`Forgetting`].
    Forgotten {
        /// Number of the idempotency keys that were dropped.
        keys: u64,
        /// True if another command would drop more.
        has_more: bool,
    },
}

/// The stored answers to drop. One command drops a bounded part of them. New variants are appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Forgetting {
    /// The idempotency keys of a client; `None`: those of clients without a name.
    KeysOf(Option<Owner>),
    /// The idempotency keys beyond this many bytes of disk, and likewise the results of sessions. The client with the
    /// most loses first. The leader proposes it.
    Beyond(u64),
}

/// The space that one client takes besides its keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Occupied {
    /// Approximate size on disk of its idempotency keys with their answers, and of the results of its sessions.
    pub answer_bytes: u64,
    /// Approximate memory of the keys that are attached to its leases.
    pub leased_bytes: u64,
}

/// The numbers of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    /// The client; `None`: all clients without a row.
    pub owner: Option<Owner>,
    /// Its name; `None`: the present rules do not have it.
    pub name: Option<String>,
    /// Number of leases.
    pub leases: u64,
    /// Number of sessions.
    pub sessions: u64,
    /// Number of idempotency keys.
    pub idempotency_keys: u64,
}

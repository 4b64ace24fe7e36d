//! The leases, sessions and idempotency keys that are charged to each client.

use serde::{Deserialize, Serialize};

use crate::{LeaseId, Owner, SessionId};

/// Feature bit: the listener answers a [`HoldingsQuestion`].
pub const HOLDINGS: u64 = 1 << 30;

/// A question of an administrator. New variants are appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldingsQuestion {
    /// Returns [`Holdings::Totals`].
    Totals,
    /// Returns [`Holdings::Holders`], for up to [`MAX_PAGE_LEASES`](crate::MAX_PAGE_LEASES) leases.
    HoldersOf(Vec<LeaseId>),
    /// Returns [`Holdings::Sessions`].
    SessionsOf(Owner),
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

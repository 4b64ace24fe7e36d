//! The leases of an archive, with their callers. They come in pages, so an archive holds all that a cluster can have.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::archive::ChangePage;
use crate::{LeaseId, Owner};

/// Maximum number of leases in a [`LeasePage`].
pub const LEASES_PER_PAGE: usize = 100_000;

/// A lease without its keys and its deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ArchivedLease {
    /// The id.
    pub id: LeaseId,
    /// Time to live, in milliseconds.
    pub ttl_ms: u64,
    /// The client that has granted it, if the lease records one.
    pub caller: Option<Owner>,
}

impl ArchivedLease {
    /// Joins a stored list of leases with the list of their callers, which is empty in the data of older releases.
    #[must_use]
    pub fn joined(leases: Vec<(LeaseId, u64)>, callers: Vec<Option<Owner>>) -> Vec<ArchivedLease> {
        let callers = callers.into_iter().chain(std::iter::repeat(None));
        let lease = |((id, ttl_ms), caller)| ArchivedLease { id, ttl_ms, caller };
        leases.into_iter().zip(callers).map(lease).collect()
    }

    /// The inverse of [`ArchivedLease::joined`].
    #[must_use]
    pub fn split(leases: &[ArchivedLease]) -> (Vec<(LeaseId, u64)>, Vec<Option<Owner>>) {
        let parts = |lease: &ArchivedLease| ((lease.id, lease.ttl_ms), lease.caller);
        leases.iter().map(parts).unzip()
    }
}

/// Consecutive leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasePage {
    /// The leases, ascending.
    pub leases: Vec<ArchivedLease>,
    /// True if further leases follow.
    pub has_more: bool,
}

impl LeasePage {
    /// Encodes the page.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        postcard::to_allocvec(self).expect("numbers always encode").into()
    }

    /// Decodes a page; `None` if the bytes are invalid.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<LeasePage> {
        postcard::from_bytes(bytes).ok()
    }
}

/// A page of changes whose leases have callers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedPage {
    /// The page, without its leases.
    pub page: ChangePage,
    /// The first leases of the present; `None`: the page does not reach the present, or the client has them.
    pub leases: Option<LeasePage>,
}

impl OwnedPage {
    /// Encodes the page.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        postcard::to_allocvec(self)
            .expect("plain data always encodes")
            .into()
    }

    /// Decodes a page; `None` if the bytes are invalid.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<OwnedPage> {
        postcard::from_bytes(bytes).ok()
    }
}

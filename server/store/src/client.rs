//! The sender of a request, for shares of budgets, limits and logs.

use core::net::IpAddr;
use std::fmt;
use std::sync::Arc;

use raftkv_protocol::Sender;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The sender of a request. The default is the node itself, or another node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Client {
    /// Name of its user, token or certificate; `None`: it is anonymous.
    pub user: Option<Arc<str>>,
    /// Address of its connection; `None`: a Unix socket.
    pub address: Option<IpAddr>,
    /// True if rules of access make it an administrator. Without such rules no client is one.
    pub is_administrator: bool,
}

impl Client {
    /// Creates a client that is no administrator.
    #[must_use]
    pub fn new(user: Option<Arc<str>>, address: Option<IpAddr>) -> Client {
        Client {
            user,
            address: address.map(|address| address.to_canonical()),
            is_administrator: false,
        }
    }

    /// Like [`Client::key`], as a number that nodes can exchange. An administrator has one for each address, so
    /// an operator gets through while a program floods under the same name.
    #[inline]
    #[must_use]
    pub fn sender(&self) -> Sender {
        let address = || match self.address {
            Some(IpAddr::V4(address)) => u64::from(address.to_bits()),
            Some(IpAddr::V6(address)) => xxh3_64(&address.octets()),
            None => 1,
        };
        Sender(match &self.user {
            Some(user) if self.is_administrator => xxh3_64_with_seed(user.as_bytes(), address()),
            Some(user) => xxh3_64(user.as_bytes()),
            None => address(),
        } as u32)
    }

    /// The owner of its share of a budget.
    #[must_use]
    pub fn key(&self) -> ClientKey {
        match (&self.user, self.address) {
            (Some(user), _) => ClientKey::User(user.clone()),
            (None, Some(address)) => ClientKey::Address(address),
            (None, None) => ClientKey::Unknown,
        }
    }

    /// Like [`Client::key`], but an administrator has a share for each address. So an operator gets through while
    /// a program floods under the same name.
    #[must_use]
    pub fn share(&self) -> ClientKey {
        match (&self.user, self.address) {
            (Some(user), Some(address)) if self.is_administrator => ClientKey::UserAt(user.clone(), address),
            _ => self.key(),
        }
    }
}

/// The owner of a share: a user, or else an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ClientKey {
    /// All clients without a user and an address.
    #[default]
    Unknown,
    /// All anonymous clients at this address.
    Address(IpAddr),
    /// All clients of this user.
    User(Arc<str>),
    /// The clients of this user at this address; see [`Client::share`].
    UserAt(Arc<str>, IpAddr),
}

impl fmt::Display for ClientKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientKey::Unknown => f.write_str("a client without a user or address"),
            ClientKey::Address(address) => write!(f, "address {address}"),
            ClientKey::User(user) => write!(f, "user {user:?}"),
            ClientKey::UserAt(user, address) => write!(f, "user {user:?} at address {address}"),
        }
    }
}

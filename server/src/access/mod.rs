//! Permissions of clients: the keys that a client may read and write, by the name of its certificate or token.
//!
//! ```text
//! file.rs        parses the file of permissions, and reads it again when it changes
//! problems.rs    doubtful lines of the file, and a failed reload
//! login.rs       identifies a client by its certificate or token
//! nodes.rs       decides which certificates identify nodes
//! admission.rs   checks each request where it enters the cluster
//! ```
//! The store does not know permissions. Each node checks the requests of its own clients and trusts other
//! nodes: a forwarded request has been checked already. Permissions are fixed for the lifetime of a
//! native connection or an HTTP request; when they change, the affected connections and streams are closed.

mod admission;
mod file;
mod login;
mod nodes;
mod problems;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::{KeySpan, Keys, Owner};
use raftkv_tls::access_file::TokenHolder;
use raftkv_tls::token::TokenHash;

pub(crate) use admission::{Admitted, LeaseCheck};
pub use file::{AccessError, AccessFile};
pub use login::{Certificate, Credentials, Login, LoginError};
pub(crate) use nodes::{KnownNodes, NodeRule, Standing};
pub(crate) use problems::Problems;

/// Content of the file of permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    by_name: BTreeMap<String, Arc<Grants>>,
    /// Keys that all clients may read, including those without a name in the file or without a certificate.
    everybody: Vec<KeySpan>,
    tokens: BTreeMap<TokenHash, TokenHolder>,
}

/// Permissions of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grants {
    /// Name of the client in messages.
    name: String,
    rank: Rank,
    reads: Vec<KeySpan>,
    writes: Vec<KeySpan>,
    /// Owner of the client's leases and sessions; `None`: it can have none.
    owner: Option<Owner>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rank {
    /// May read and write the granted keys.
    Client,
    /// May do everything.
    Administrator,
}

impl Access {
    /// Returns whether the file has a line for this name.
    fn lists(&self, name: Option<&str>) -> bool {
        name.is_some_and(|name| {
            self.by_name.contains_key(name) || self.tokens.values().any(|holder| holder.name == name)
        })
    }

    /// Permissions of the client with this name; `None`: the client is anonymous.
    #[must_use]
    pub fn of(&self, name: Option<&str>) -> Arc<Grants> {
        if let Some(grants) = name.and_then(|name| self.by_name.get(name)) {
            return Arc::clone(grants);
        }
        Arc::new(Grants {
            name: name
                .unwrap_or("a client without a token or certificate")
                .to_owned(),
            reads: self.everybody.clone(),
            ..Grants::nothing()
        })
    }
}

impl Grants {
    fn nothing() -> Grants {
        Grants {
            name: String::new(),
            rank: Rank::Client,
            reads: Vec::new(),
            writes: Vec::new(),
            owner: None,
        }
    }

    /// Permissions of a node, which are unlimited: with a node's certificate a client could act as a node
    /// anyway.
    #[must_use]
    pub fn of_a_node() -> Grants {
        Grants {
            rank: Rank::Administrator,
            ..Grants::nothing()
        }
    }

    /// Returns whether the client may do everything.
    #[must_use]
    pub fn is_administrator(&self) -> bool {
        self.rank == Rank::Administrator
    }

    /// Prefixes that the file grants for reading.
    #[must_use]
    pub fn read_prefixes(&self) -> Vec<Bytes> {
        self.reads.iter().flat_map(prefixes).collect()
    }

    /// Prefixes that the file grants for writing.
    #[must_use]
    pub fn write_prefixes(&self) -> Vec<Bytes> {
        self.writes.iter().flat_map(prefixes).collect()
    }
}

/// Splits a span into the adjacent prefixes from which it was merged.
fn prefixes(span: &KeySpan) -> impl Iterator<Item = Bytes> {
    std::iter::successors(Some(span.from.clone()), |prefix| {
        KeySpan::prefix(prefix).to.filter(|next| span.contains(next))
    })
}

/// Does one of the spans contain all of `keys`?
fn is_within(spans: &[KeySpan], keys: &Keys<'_>) -> bool {
    spans.iter().any(|span| match *keys {
        Keys::One(key) => span.contains(key),
        Keys::Range { from, to } => {
            let ends_within = |end: &[u8]| to.is_some_and(|to| to <= end);
            span.from <= from && span.to.as_deref().is_none_or(ends_within)
        }
    })
}

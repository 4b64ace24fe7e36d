//! Permissions of clients: the keys that a client may read and write, by the name of its certificate or token.
//!
//! ```text
//! file.rs            reads the file of permissions, reads it again when it changes, and revokes by an invalid one
//! problems.rs        doubtful lines of the file, and a failed reload
//! shared_leases.rs   leases that belong to no name in the file
//! users.rs           the users of the cluster, as this node has applied them
//! manage.rs          serves requests about users, roles and tokens
//! caller.rs          finds the permissions of a connection's client, among the users or in the file
//! login.rs           an identified client
//! login/streams.rs   the present rights of a stream, and its end
//! login_token.rs     signs and checks the tokens of logins by password
//! login_expiry.rs    decides when those tokens expire
//! brief_login.rs     logins that end unless their client renews them
//! expiring.rs        announces named tokens that are used shortly before their expiry
//! key_renewal.rs     replaces a key of those tokens that backups may have
//! passwords.rs       hashes and checks passwords
//! throttle.rs        limits failed logins
//! nodes.rs           decides which certificates identify nodes
//! admission.rs       checks each request where it enters the cluster
//! limiter.rs         counts calls against the rate limits
//! limiter/stops.rs   what else a limit with the rate 0 refuses or ends
//! audit.rs           logs changes, logins and denied calls
//! ```
//! Each node checks the requests of its own clients and trusts other nodes: a forwarded request has been checked
//! already. The users that a node has applied can be outdated, so each admitted request has a [`Guard`]. The state
//! machine checks it before a write, and the event loop before it returns a read. A connection or stream
//! follows the changes of the rules, and ends when it loses its login or a right that it needs. The decisions that
//! depend on the cluster's state are in [`raftkv_node::rights`].

mod admission;
pub(crate) mod audit;
mod brief_login;
mod caller;
mod expiring;
mod file;
mod key_renewal;
mod limiter;
mod login;
mod login_expiry;
mod login_token;
mod manage;
mod nodes;
mod passwords;
mod problems;
mod shared_leases;
mod throttle;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::{Guard, KeySpan, Owner, whole_prefixes};
use raftkv_tls::access_file::TokenHolder;
use raftkv_tls::token::TokenHash;

pub(crate) use admission::{Admitted, LeaseCheck};
pub(crate) use brief_login::BriefLogin;
pub(crate) use caller::Caller;
pub(crate) use file::{AccessError, AccessFile};
pub(crate) use key_renewal::renew_login_key;
pub(crate) use limiter::Meter;
pub(crate) use login::{Certificate, Credentials, Login, LoginError};
pub(crate) use login_expiry::Periods;
pub(crate) use nodes::{KnownNodes, Listing, NodeRule, Standing};
pub(crate) use problems::Problems;
use shared_leases::SharedLeases;
pub(crate) use users::{NodeAccess, Users, barrier};

use raftkv_node::rights::Rights;

/// Name of an anonymous client in messages.
const ANONYMOUS: &str = "a client without a token or certificate";

/// Content of the file of permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    by_name: BTreeMap<String, Arc<Grants>>,
    /// Keys that all clients may read, including those without a name in the file or without a certificate.
    everybody: Vec<KeySpan>,
    tokens: BTreeMap<TokenHash, TokenHolder>,
    /// While the file is invalid: the names that its last valid content has limited. They count as listed, or a
    /// mistyped line would leave a certificate with the rights of a node.
    formerly_limited: BTreeSet<String>,
}

/// Permissions of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grants {
    /// Name of the client in messages.
    name: String,
    rights: Rights,
    /// Owner of the client's leases and sessions; `None`: it can have none.
    owner: Option<Owner>,
    basis: Basis,
}

/// Origin of permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Basis {
    /// The file, or the certificate of a node while authentication is disabled.
    File(Option<SharedLeases>),
    /// The users of the cluster.
    Users(Guard),
}

impl Access {
    /// Returns whether the file has a line for this name.
    fn lists(&self, name: Option<&str>) -> bool {
        name.is_some_and(|name| {
            self.by_name.contains_key(name)
                || self.formerly_limited.contains(name)
                || self.tokens.values().any(|holder| holder.name == name)
        })
    }

    /// The name in the file that is this owner.
    fn name_of(&self, owner: Owner) -> Option<&str> {
        let mut names = self.by_name.iter();
        let (name, _) = names.find(|(_, grants)| grants.owner == Some(owner))?;
        Some(name)
    }

    /// The entry of a certificate's name in the file.
    pub(crate) fn listing(&self, name: Option<&str>) -> Listing {
        Listing {
            is_listed: self.lists(name),
            is_limited: !self.of(name).is_administrator(),
        }
    }

    /// Lets the clients use the leases that belong to none of them.
    fn share(&mut self, leases: &SharedLeases) {
        leases.set_owners(self.by_name.values().filter_map(|grants| grants.owner).collect());
        for grants in self.by_name.values_mut() {
            Arc::make_mut(grants).basis = Basis::File(Some(leases.clone()));
        }
    }

    /// Permissions of the client with this name; `None`: the client is anonymous.
    #[must_use]
    pub fn of(&self, name: Option<&str>) -> Arc<Grants> {
        if let Some(grants) = name.and_then(|name| self.by_name.get(name)) {
            return Arc::clone(grants);
        }
        Arc::new(Grants {
            name: name.unwrap_or(ANONYMOUS).to_owned(),
            rights: Rights::public(self.everybody.clone()),
            ..Grants::nothing()
        })
    }
}

impl Grants {
    fn nothing() -> Grants {
        Grants {
            name: String::new(),
            rights: Rights::default(),
            owner: None,
            basis: Basis::File(None),
        }
    }

    /// Permissions of a node, which are unlimited: with a node's certificate a client could act as a node
    /// anyway.
    #[must_use]
    pub fn of_a_node() -> Grants {
        Grants {
            rights: Rights::unlimited(),
            ..Grants::nothing()
        }
    }

    /// Returns whether the client may do everything.
    #[must_use]
    pub fn is_administrator(&self) -> bool {
        self.rights.is_administrator
    }

    /// Returns whether the client may neither read nor write any key.
    pub(crate) fn is_empty(&self) -> bool {
        !self.is_administrator() && self.rights.reads.is_empty() && self.rights.writes.is_empty()
    }

    /// The rules that these permissions come from.
    pub(crate) fn guard(&self) -> &Guard {
        match &self.basis {
            Basis::File(_) => &Guard::Local,
            Basis::Users(guard) => guard,
        }
    }

    /// Ranges that are granted for reading, and for writing.
    pub(crate) fn spans(&self) -> (&[KeySpan], &[KeySpan]) {
        (&self.rights.reads, &self.rights.writes)
    }

    /// Prefixes that are granted for reading.
    #[must_use]
    pub fn read_prefixes(&self) -> Vec<Bytes> {
        self.rights.reads.iter().flat_map(whole_prefixes).collect()
    }

    /// Prefixes that are granted for writing.
    #[must_use]
    pub fn write_prefixes(&self) -> Vec<Bytes> {
        self.rights.writes.iter().flat_map(whole_prefixes).collect()
    }
}

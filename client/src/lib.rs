//! Native client library of raftkv, a distributed key-value store.
//!
//! ```
//! use raftkv_client::{Applied, Client, Consistency};
//!
//! # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), raftkv_client::Error> {
//! # let example = Example::start();
//! // One endpoint is enough: the client learns the other members from it.
//! let client = Client::builder().endpoints(["127.0.0.1:7001"]).build()?;
//! # let client = example.client();
//!
//! let revision = client.set("colour", "blue").await?;
//! let record = client.get("colour").await?.expect("it was set just now");
//! assert_eq!(record.value, "blue");
//!
//! // Writes only if nobody has changed the key since.
//! match client.set("colour", "green").if_revision(revision).await {
//!     Ok(revision) => println!("now green, at revision {revision}"),
//!     Err(error) if error.applied() == Applied::No => println!("still what it was: {error}"),
//!     Err(error) => println!("read it before writing again: {error}"),
//! }
//!
//! // A stale read is answered by the first endpoint, and may return old data.
//! let old = client.get("colour").consistency(Consistency::Stale).await?;
//! client.delete("colour").await?;
//! # drop(old);
//! # Ok(())
//! # }
//! ```
//!
//! Further examples are at [`Range`] (listings and past states), [`Client::transact`], [`Client::watch`] and
//! [`FencingToken`] (locks). [`IntoBytes`] lists the types of keys and values, [`TypedValue`] their conversions.
//!
#![doc = include_str!("programs.md")]
//! ```python
#![doc = include_str!("../examples/job_queue.py")]
//! ```
//!
//! # Sharing a client
//! A [`Client`] is cheap to clone and meant to be shared. The requests of all tasks are pipelined over one
//! connection per server (or a few, see [`ClientBuilder::connections`]) and sent in batches; answers arrive
//! in any order. The number of requests in flight is limited, and further ones wait while their time-out
//! runs. The future of a request can be dropped at any time: an unsent request is then not sent, and the
//! answer to a sent one is ignored. Requests do not borrow the client, so they can be spawned:
//! `tokio::spawn(client.get(key).into_future())`.
//!
//! # Retries
//! Reads are always repeated if they fail. Writes are repeated too, and still applied only once: the client
//! opens a session with its first write and numbers its writes, and the cluster applies each number once and
//! returns the same result every time. Time-outs of single attempts, broken connections and crashed leaders
//! therefore cost time, but do not make the outcome uncertain. All attempts happen within the request's
//! time-out, with a back-off, at the members that are available; the client keeps the list of members up to
//! date. Only when the time-out passes is the result [`Error::OutcomeUnknown`]: the write may have been
//! applied. For every error, [`Error::applied`] reports whether that is possible. A write with an
//! [idempotency key](Set::idempotency_key) can be repeated safely even then. [`Client::with_timeout`] sets the
//! time-out of single requests.
//!
//! With [`Writes::AtMostOnce`] there is no session, and a write is repeated only if it is
//! known not to have been applied.
//!
//! # TLS and tokens
//! [`ClientBuilder::tls`] sets the trusted authorities and the certificate to present. The
//! servers' certificates must be valid for the hosts of their addresses. The client never falls
//! back to a connection without TLS. [`ClientBuilder::token`] or [`ClientBuilder::password`] identifies a
//! client that has no certificate. [`Client::auth`] manages the users, roles and tokens of the cluster.
//!
//! # Watches
//! [`Client::watch`] returns a stream of the changes of some keys. The server sends at most
//! [`WatchBuilder::buffer_bytes`] more than the program has consumed. Once a watch has started, it is resumed
//! after every failure, at one node after the other, without a time limit. It also outlasts the time between
//! the end of a token or certificate and the arrival of the next one in its file.
//!
//! # Logs and tests
//! Background work has no caller to return an error to, so it reports through `tracing`: a lease that is lost,
//! a mirror or a registration that is refused, and a token file whose token is refused. The module `testing`
//! starts a real node.

#[cfg(test)]
extern crate self as raftkv_client;

mod auth;
mod backoff;
mod backup;
mod builder;
mod call;
mod changes;
mod client;
mod cluster_version;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod command_line;
pub mod connection;
mod coordination;
mod delete_range;
mod departures;
mod endpoint;
mod endpoints;
mod error;
#[cfg(test)]
#[path = "../tests/client/fake_server/mod.rs"]
mod fake_server;
mod history;
mod holdings;
mod home;
mod in_flight;
mod into_bytes;
mod lane;
mod lease;
mod login;
mod members;
mod mirror;
mod moment;
mod names;
#[doc(hidden)]
pub mod numbering;
mod per_runtime;
mod placement;
mod range;
mod range_page;
mod registration;
mod request;
mod reservations;
mod retry;
mod session;
mod set;
mod silence;
mod target;
#[cfg(unix)]
pub mod testing;
mod token;
mod top;
mod txn;
mod typed;
mod url;
mod usage;
mod watch;

pub use auth::{Auth, AuthFailure};
pub use backup::Backup;
pub use builder::{ClientBuilder, Writes};
pub use changes::Changes;
pub use client::Client;
pub use coordination::{
    Election, FencingToken, Leader, Leaders, Leadership, Lock, LockGuard, Permit, Semaphore,
};
pub use delete_range::{DeleteRange, DeletedRange};
pub use error::{Applied, Error, UnknownReason};
pub use history::{Diff, History, Undo, UndoPage};
pub use into_bytes::IntoBytes;
pub use lease::{KeepAlive, Lease};
pub use mirror::{Mirror, MirrorView, OutOfRange};
pub use raftkv_protocol::{
    Address, At, AuthError, AuthImport, AuthStatus, Branch, Change, CheckedFiles, ClusterId, ClusterVersion,
    Consistency, Consumer, DiffPage, Difference, DifferingMember, ErrorCode, EventFilter, Failure, Force,
    Grouping, HistoryEpoch, HistoryPage, Identity, ImportedUser, KeySpan, KeyValue, LeaderHint, LeaseId,
    LeaseState, LimitScope, Load, LoginMethod, MAX_TXN_KEYS, Member, MemberCommand, MemberId, Network,
    NetworkError, NodeInfo, NodeName, OpResult, Order, Password, PasswordHash, Permission, PermissionKind,
    PrefixSize, Promotion, RateLimit, ReadBasis, Record, Relation, Repair, RepairKind, RepairStep,
    Reservation, Revision, Revisions, Role, RoleName, RuleSource, ScrubPass, ScrubState, Shape, SizeLimit,
    Status, StoredToken, TokenInfo, Top, TxnResult, UndoAction, Usage, UsageEntry, UserInfo, WatchEvent,
    WhenSlow,
};
pub use raftkv_tls::token::{Token, TokenError};
pub use raftkv_tls::{TlsError, TlsFiles};
pub use range::{Lifetime, Range, RangeStream};
pub use range_page::RangePage;
pub use registration::{Register, Registration};
pub use request::{Delete, Deleted, Get};
pub use set::Set;
pub use target::Target;
pub use txn::{Check, Operation, Transaction};
#[cfg(feature = "json")]
pub use typed::to_json;
pub use typed::{TypedValue, ValueError};
pub use usage::UsageRead;
pub use watch::{Watch, WatchBuilder, WatchItem, WatchPosition};

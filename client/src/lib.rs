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
//! # Ranges and historical reads
//! ```
//! use std::time::Duration;
//! use raftkv_client::{Client, KeySpan, Order};
//!
//! # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), raftkv_client::Error> {
//! # let example = Example::start();
//! # let client = example.client();
//! # for number in 0..101 {
//! #     client.set(format!("user/{number:03}"), "x").await?;
//! # }
//! # client.set("colour", "blue").await?;
//! // All keys are read at one revision, whatever is written meanwhile. At most two pages are in memory.
//! // The stream also implements `futures_core::Stream`.
//! let mut users = client.prefix("user/").stream();
//! while let Some(user) = users.next().await {
//!     let user = user?;
//!     println!("{:?} was changed at revision {}", user.key, user.record.mod_revision);
//! }
//!
//! // The last ten keys below "m", in their state of a moment ago.
//! let below_m = KeySpan { from: "".into(), to: Some("m".into()) };
//! let range = client.range(below_m).order(Order::Descending).limit(10).ago(Duration::from_millis(1));
//! let then = range.collect_all(10).await?;
//!
//! // One page at a time. The cursor can be stored and used by another process.
//! let page = client.prefix("user/").limit(100).page().await?;
//! if let Some(cursor) = page.cursor {
//!     let next = client.prefix("user/").limit(100).cursor(cursor).page().await?;
//!     assert_eq!(next.at, page.at);
//!     # assert_eq!(next.kvs.len(), 1);
//! }
//!
//! let how_many = client.prefix("user/").count().await?;
//! # assert_eq!(how_many, 101);
//! // Deletes all keys at one revision, up to the limit of a transaction.
//! let deleted = client.delete_prefix("session/").await?;
//! println!("{} sessions ended at revision {}", deleted.count, deleted.revision);
//! let before = client.get("colour").at_revision(page.at).await?;
//! # assert!(before.is_some());
//! # drop((then, how_many, before));
//! # Ok(())
//! # }
//! ```
//! History is kept for a limited time. A read of an older revision is rejected with `compacted`, and the
//! message contains the oldest revision that can still be read.
//!
//! # Locks and fencing tokens
//! [`Client::lock`], [`Client::semaphore`] and [`Client::election`] are fair queues of keys that are attached
//! to leases. The holder has a [`FencingToken`]. A transaction that is [guarded by](Transaction::guarded_by)
//! this token is refused as soon as another client may hold the lock. A holder that was paused or cut off can
//! therefore do no harm, even if it does not know yet that the lock is lost.
//! ```
//! use raftkv_client::{Client, Error, Operation, Transaction};
//!
//! # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/documented/example.rs"));
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), raftkv_client::Error> {
//! # let example = Example::start();
//! # let client = example.client();
//! let guard = client.lock("lock/report").acquire().await?;
//! let write = Transaction::new().guarded_by(guard.token()).then([Operation::put("report", "done")]);
//! client.transact(write.clone()).await?;
//! guard.release().await?;
//! match client.transact(write).await {
//!     Err(Error::NotHeld { token }) => println!("too late: {token}"),
//!     other => panic!("the lock was released, so this is not applied: {other:?}"),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Sharing a client
//! A [`Client`] is cheap to clone and meant to be shared. The requests of all tasks are pipelined over one
//! connection per server (or a few, see [`ClientBuilder::connections`]) and sent in batches; answers arrive
//! in any order. The number of requests in flight is limited, and further ones wait while their time-out
//! runs. The future of a request can be dropped at any time: an unsent request is then not sent, and the
//! answer to a sent one is ignored.
//!
//! # Retries
//! Reads are always repeated if they fail. Writes are repeated too, and still applied only once: the client
//! opens a session with its first write and numbers its writes, and the cluster applies each number once and
//! returns the same result every time. Time-outs of single attempts, broken connections and crashed leaders
//! therefore cost time, but do not make the outcome uncertain. All attempts happen within the request's
//! time-out, with a back-off, at the members that are available; the client keeps the list of members up to
//! date. Only when the time-out passes is the result [`Error::OutcomeUnknown`]: the write may have been
//! applied. For every error, [`Error::applied`] reports whether that is possible.
//!
//! With [`Writes::AtMostOnce`] there is no session, and a write is repeated only if it is
//! known not to have been applied.
//!
//! # TLS and tokens
//! [`ClientBuilder::tls`] sets the trusted authorities and the certificate to present. The
//! servers' certificates must be valid for the hosts of their addresses. The client never falls
//! back to a connection without TLS. [`ClientBuilder::token`] identifies a client that has no certificate.
//!
//! # Watches
//! [`Client::watch`] returns a stream of the changes of some keys. The server sends at most
//! [`WatchBuilder::buffer_bytes`] more than the program has consumed. Once a watch has started, it is resumed
//! after every failure, at one node after the other, without a time limit.

#[cfg(test)]
extern crate self as raftkv_client;

mod backoff;
mod backup;
mod builder;
mod call;
mod client;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod command_line;
pub mod connection;
mod coordination;
mod delete_range;
mod endpoint;
mod endpoints;
mod error;
#[cfg(test)]
#[path = "../tests/fake_server/mod.rs"]
mod fake_server;
mod history;
mod in_flight;
mod lane;
mod lease;
mod members;
#[doc(hidden)]
pub mod numbering;
mod per_runtime;
mod range;
mod request;
mod retry;
mod session;
mod set;
mod silence;
mod token;
mod txn;
mod watch;

pub use backup::Backup;
pub use builder::{ClientBuilder, Writes};
pub use client::Client;
pub use coordination::{
    Election, FencingToken, Leader, Leaders, Leadership, Lock, LockGuard, Permit, Semaphore,
};
pub use delete_range::{DeleteRange, DeletedRange};
pub use error::{Applied, Error, UnknownReason};
pub use history::{Diff, History, Undo, UndoPage};
pub use lease::{KeepAlive, Lease};
pub use raftkv_protocol::{
    Address, At, Branch, Change, CheckedFiles, ClusterId, Consistency, DiffPage, Difference, DifferingMember,
    ErrorCode, EventFilter, Failure, Force, HistoryEpoch, HistoryPage, KeySpan, KeyValue, LeaderHint,
    LeaseId, LeaseState, MAX_TXN_KEYS, Member, MemberCommand, NodeName, OpResult, Order, Promotion,
    RangePage, ReadBasis, Record, Relation, Revision, RoleName, ScrubPass, ScrubState, Shape, Status,
    TxnResult, UndoAction, WatchEvent, WhenSlow,
};
pub use raftkv_tls::{TlsError, TlsFiles};
pub use range::{Lifetime, Range, RangeStream};
pub use request::{Delete, Deleted, Get};
pub use set::Set;
pub use txn::{Check, Operation, Target, Transaction};
pub use watch::{Watch, WatchBuilder, WatchItem, WatchPosition};

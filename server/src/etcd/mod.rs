//! The etcd v3 API: translates its calls into requests of the node. It stores no data of its own.
//! `docs/etcd/api.md` lists the differences from etcd.
//!
//! ```text
//! methods.rs      table of all methods: gRPC path, gateway paths, handler
//! call.rs         runs the handler of a call         reply.rs    writes responses and the status
//! requests.rs     reads the requests of a call       gzip.rs     compressed messages
//! websocket.rs    calls over a WebSocket             outgoing.rs responses that streams share
//! session.rs      the client, and access to the node errors.rs   etcd's codes and texts
//! range.rs        Range, over pages of the store     select.rs   filters, order and limit of a range
//! key_counts.rs   sizes of ranges being listed       records.rs  keys, records and headers
//! kv.rs           Put                                txn/        Txn
//! watch/          streams of watches                 lease.rs    leases
//! cluster.rs      status and alarms                  pages.rs    /version, /health, /livez
//! concurrency.rs  locks and elections                ending.rs   deadlines, and the stop of the node
//! compaction.rs   Compact                            delete.rs   DeleteRange
//! auth.rs         users, roles and logins            members.rs  the list of members, and its changes
//! snapshot.rs     Snapshot, in etcd's format      pieces.rs   large responses
//! last_deletes.rs the deletes in a snapshot          idempotency.rs  writes that are safe to repeat
//! peer_pages.rs   /members and /version at the peer port
//! ```
//! gRPC and the JSON gateway differ mainly in `requests.rs` and `reply.rs`. All of it runs on the HTTP threads.
//!
//! # The way of a call
//! 1. `methods.rs` finds the handler, `call.rs` identifies the client, and `requests.rs` decodes the request within its
//!    limits and the node's memory budget.
//! 2. The handler translates it into native requests. `session.rs` checks their permissions and passes them to the node.
//! 3. `reply.rs` encodes the response. A large one is encoded in pieces, between which other calls run (`http/pacing.rs`).
//!    gRPC makes them as the client reads; the gateway joins up to 30 MiB to one chunk, as its clients expect.
//!
//! A `Txn` that can write becomes one command with etcd's rules (`Dialect` in `protocol/src/txn.rs`). If it has ranges,
//! the `lookup` thread plans it on a snapshot view (`store/apply/txn/view.rs`). A `Txn` that cannot write reads its single
//! keys with one request (`txn/latest.rs`). A new watch is announced at the revision that the node has published, and
//! begins in the background.

mod auth;
mod call;
mod cluster;
mod compaction;
mod concurrency;
mod delete;
mod ending;
mod errors;
mod gzip;
mod idempotency;
mod key_counts;
mod kv;
mod last_deletes;
mod lease;
mod members;
mod methods;
mod outgoing;
mod pages;
mod peer_pages;
mod pieces;
mod range;
mod records;
mod reply;
mod requests;
mod select;
mod session;
mod snapshot;
mod txn;
mod watch;
mod websocket;

pub(crate) use call::token;
pub(crate) use ending::{Arrival, is_waiting_call};
pub(crate) use methods::{Route, method_names};
pub(crate) use peer_pages::{PeerPage, peer_page};
use raftkv_etcd::VERSION;
pub(crate) use reply::EndsWithClient;
pub(crate) use session::{Service, Settings};
pub(crate) use txn::encode_write;
pub(crate) use websocket::{AfterUpgrade, is_upgrade};

/// [`VERSION`] without its patch level.
const CLUSTER_VERSION: &str = "3.6.0";

type Result<T> = std::result::Result<T, raftkv_etcd::Status>;

//! The HTTP API: translates JSON into requests and responses into JSON, and nothing else.
//!
//! | call | answer |
//! |---|---|
//! | `GET /get?key=K`, optional `consistency`, `max_staleness_ms`, `revision`, `ago` | `{"key","value","revision"}` |
//! | `POST /set` `{"key","value"}`, optional `ttl_seconds`, `if_revision` | `{"key","revision"}` |
//! | `DELETE /delete?key=K`, optional `if_revision` | `{"key","deleted","revision"}` |
//! | `GET /status`, `/readyz`, `/healthz`, `/metrics` | about the node |
//! | `GET /v1/members` | `{"members":[..]}` as in `/status`; the changes below answer the same |
//! | `POST /v1/members` `{"name"}`, optional `address`, `learner` | adds a node that asks to join |
//! | `DELETE /v1/members/N`, `POST /v1/members/N/promote`, `/v1/members/N/replace`, optional `?force=true` | |
//! | `POST /v1/members/transfer-leader`, optional `{"to"}` | transfers leadership |
//! | `GET`, `PUT`, `DELETE /v1/kv/K` | a key, its value as the body ([`kv`]) |
//! | `GET`, `DELETE /v1/kv?prefix=P` and more | ranges of keys ([`list`]) |
//! | `POST /v1/txn`, `POST /v1/increment` | transactions ([`txn`]) |
//! | `GET /v1/history`, `GET /v1/diff`, `POST /v1/undo` | changes and their undo ([`history`]) |
//! | `/v1/leases` and below | leases ([`leases`]) |
//! | `GET /v1/watch?prefix=P` and more, see [`watch`] | server-sent events |
//! | `GET /v1/cluster` | status and metrics of all members ([`cluster`]) |
//! | `GET /v1/top` | the load by user, address or prefix ([`top`]) |
//! | `/v1/users`, `/v1/roles`, `/v1/tokens`, `/v1/password` | users and their secrets ([`users`]) |
//! | `POST /v1/login`, `/v1/login/renew` | logins that end unless they are renewed ([`login`]) |
//! | `GET /ui` | the console for browsers ([`console`]) |
//! | `GET /openapi.json` | all of this for programs ([`calls`]) |
//!
//! - JSON documents are defined in [`documents`].
//! - Errors are JSON with `error` (a sentence), a stable `code`, and the status that goes with it
//!   ([`error`]).
//! - A streamed answer is complete, or its transfer fails ([`breaking`]).
//! - A value or key that is not UTF-8 is written as `value_base64` or `key_base64` (standard alphabet,
//!   padded).
//! - Keys in a query are percent-decoded to bytes, never lossily. `+` in a query is a space, as in the form
//!   encoding that libraries write; a real plus is `%2B`.
//! - Answers of the node contain `Raftkv-Cluster-Id`, `Raftkv-Node-Id`, `Raftkv-Term`, `Raftkv-Revision` and
//!   `Raftkv-History-Epoch`. Reads with another consistency than the default add `Raftkv-Read-Basis`, stale
//!   ones also `Raftkv-Applied-Index` and `Raftkv-Leader-Contact-Ms`. Listings and historical reads add
//!   `Raftkv-Read-Revision`, and with `ago` `Raftkv-Read-Time`.
//!
//! The API has its own [`threads`], so that parsing JSON never delays consensus.

mod activity;
mod answer;
mod api;
mod authentication;
mod authority;
mod backup;
mod breaking;
mod calls;
mod cluster;
mod coalesced;
mod connection;
mod console;
mod content;
mod counts;
mod documents;
mod early_calls;
mod error;
mod executor;
mod foreign_page;
mod gate;
mod giving_up;
mod handlers;
mod history;
mod host;
mod hpack;
mod idempotency;
mod json;
mod json_text;
mod key_total;
mod kv;
mod leases;
mod limits;
mod list;
mod listing;
mod liveness;
mod login;
mod members;
mod metered;
mod number;
mod pacing;
mod parameter;
mod plain;
mod query;
mod read;
mod read_state;
mod scrub;
mod server;
mod services;
mod short_calls;
mod size_limits;
mod sockets;
mod tag;
mod threads;
mod tls;
mod top;
mod txn;
mod txn_body;
mod users;
mod watch;
mod write;

pub(crate) use calls::Served;
pub(crate) use history::UndoPlans;
pub(crate) use host::AllowedHosts;
pub(crate) use server::{HttpPort, HttpServer, HttpSettings};
pub(crate) use sockets::{Bound, HttpSocket};

#[cfg(test)]
mod tests;

//! Metrics of a node for monitoring, `GET /metrics`. `METRICS.md` lists all of them.
//!
//! ```text
//! node thread:  durations.rs, requests.rs, events.rs   counters without locks; peers.rs has those of Raft messages
//!   | one query for each scrape
//!   v           statistics.rs                           all statistics of one moment, as data
//! HTTP threads: exposition.rs, writer.rs                text; process.rs adds statistics of the process
//! ```
//! Between scrapes, only the counters cost time.

mod durations;
mod etcd;
mod events;
mod exposition;
mod peers;
mod process;
mod repairs;
mod requests;
mod sharded;
mod sites;
mod statistics;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use durations::Durations;
pub(crate) use etcd::{CallCounts, CountedCall, MethodName};
pub(crate) use events::EventCounts;
pub(crate) use exposition::{CONTENT_TYPE, text};
pub(crate) use peers::PeerTraffic;
pub(crate) use requests::{Asking, Refusals, RequestKind, Requests};
pub(crate) use sharded::Sharded;
pub(crate) use statistics::{HttpStatistics, Statistics, StoreStatistics, TlsStatistics, WorkStatistics};

//! The event loop of a node, and the way of a request to it and back.
//!
//! ```text
//! connections --> node_handle.rs --> request_queue.rs --> inbox.rs --> node_loop.rs --> effects
//!      ^                                                                   |
//!      +----------------------- reply_batch.rs <---------- answers --------+
//! ```
//! Each batch of the loop takes all queued events, lets the node process them, executes the effects, and
//! passes on all answers at once. This folder makes no decisions about keys, terms or revisions, and does not
//! know how listeners read requests.
//!
//! **A new protocol** is a folder beside `http/` and `native/`. Like those it translates its calls into the
//! requests of `raftkv_protocol`, and passes them to [`NodeHandle::call`] and [`NodeHandle::watch`]. Its tasks
//! run on the HTTP threads, because [`ReplyBatch`] returns all answers to one runtime.
//!
//! # Files
//! ```text
//! node_handle.rs     requests of other threads; request_queue.rs is their queue
//! node_state.rs      leader and oldest revision, for other threads
//! gate.rs            whether the node can serve, for the listeners
//! departure.rs       whether a client that has ended its input has given up
//! inbox.rs           accepts requests, and limits the memory that they use
//! pending.rs         pending requests, and the receivers of their answers
//! node_loop.rs       the event loop; watches, reports and samples of the load are in its folder
//! reply_batch.rs     answers to other threads, one wakeup per batch
//! watch_set.rs       the watches of a connection
//! memory.rs          budget for requests and responses in flight
//! futures.rs         cheaper boxes, timers and signals for the path of each request
//! revocable.rs       frees the streams of clients that have lost their rights
//! stop.rs            signal and pending work of a graceful stop
//! slow_log.rs        log lines about slow calls
//! log_event.rs       log lines about events of the node
//! ```

mod bodies;
mod departure;
mod futures;
mod gate;
mod inbox;
mod log_event;
mod memory;
mod node_handle;
mod node_loop;
mod node_state;
mod occupancy;
mod pending;
mod reply_batch;
mod request_queue;
mod revocable;
mod scratch;
mod slow_log;
mod stop;
mod watch_set;

pub(crate) use bodies::{Announced, discard};
pub(crate) use departure::departure;
pub(crate) use futures::{boxed, when_woken, within};
pub(crate) use gate::{SharedGate, Visit};
pub(crate) use inbox::Inbox;
pub(crate) use log_event::LogEventWriter;
pub(crate) use memory::{
    AnswerLost, Crowded, MemoryBudget, Reservation, STREAM_WINDOW_BYTES, Transfer, UNCOUNTED_BYTES,
    WAITING_BYTES, page_bytes,
};
pub(crate) use node_handle::{NodeHandle, stopping};
pub(crate) use node_loop::{NodeLoop, Parts};
pub(crate) use node_state::{Absence, Leaving};
pub(crate) use reply_batch::{AnswerQueue, Recipient, ReplyBatch, ReplyBatches, reply_batch};
pub(crate) use request_queue::Calls;
pub(crate) use revocable::Revocable;
pub(crate) use scratch::Scratch;
pub(crate) use slow_log::SlowLog;
pub(crate) use stop::{Stop, StopGuard};
pub(crate) use watch_set::WatchSet;

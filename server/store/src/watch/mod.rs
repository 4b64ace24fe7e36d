//! Watches: delivers the applied events of this node to the clients that watch their keys.
//!
//! [`Hub`] decides everything and performs no input or output. It receives applied events, requests of
//! clients and data read from disk, and returns parts to send, watches that ended, and reads to perform. It
//! runs on a thread of its own, so that matching and encoding delay no write; the simulator runs the same
//! code.
//!
//! # Phases of a watch
//! ```text
//!  Snapshot ──(last page)──►  Lagging ──(read up to the head)──►  Live
//!  pages of a snapshot,       lags: has only a position, and    ◄──  event arrives while
//!  one at a time              reads history while it has credit      it has no credit
//! ```
//! - **Live** watches cost nothing until an event matches: an index of their ranges finds the matching ones.
//!   Watches with the same request form a *group*, whose parts are created once.
//! - **Lagging**: one reader goes through history for all lagging watches, in *windows*. A window begins at
//!   the position of the next watch that can receive events, and serves all watches whose position lies
//!   within. So ten thousand watches that lag by the same amount cost one pass over history, and one that
//!   lags far does not delay the others.
//! - A window ends at the hub's head at the latest. Batches applied meanwhile wait in the queue of the hub's
//!   thread, so a watch that has read up to the head joins the live ones without gaps or duplicates.
//! - **Previous records** come from apply, which has them in memory for all but blind puts and large deletes.
//!   Live watches that need many others lag, and receive them in steps.
//!
//! # Invariants
//! - Each watch receives parts with rising `through`, which contain every matching event after its start
//!   exactly once, in order; with conflation, at least the last event of each key.
//! - All events of one revision are in one part, so no client ever resumes within one. A revision that is too
//!   large for a message ends the watch, and is read only up to that size.
//! - The memory of a watch does not grow with its lag: it has a position, credit, and an entry in an index. A
//!   snapshot is released if its watch reads no page for [`HubSettings::held_state_idle`].
//! - `through` is never ahead of the events sent: only live watches receive the head as progress. A watch that waits
//!   for a future revision receives the one before its start.
//!
//! # Files
//! ```text
//! hub.rs          Hub: start and end of watches, credit          phases.rs  state of one watch
//! delivery.rs     sends parts to watches with credit             parts.rs   a group's parts: filter, size
//! catching_up.rs  windows of history, pages of snapshots         groups.rs  watches with the same request
//! index.rs        finds the ranges that contain a key            slots.rs   a table with stable ids
//! parting.rs      the last progress of watches, and those that outlast a time without a leader
//! reader.rs       reads records, windows and pages from history and the LSM store
//! recent.rs       recent events and previous records in memory
//! feeding.rs      passes batches and windows to the hub, and reads previous records in steps
//! queues.rs       limits of the queues of connections, and the order in which their watches continue
//! large_parts.rs  the budget for parts that exceed a whole queue
//! places.rs       the limit of watches, shared by clients
//! resuming.rs     watches that begin before the retained history
//! ```
//!
//! # The way of an event
//! Applying an entry records its changes (`store/history/buffer.rs`). The server's event loop sends them to the history
//! thread and the watch thread, where the hub makes one part for all watches of the same request. The first receiver of
//! each protocol encodes that part, and all sockets send the same bytes. Each flush extends a bounded summary of the
//! changed keys (`store/reads/trimmed.rs`), so that a watch whose keys have not changed can skip trimmed history.

mod catching_up;
mod delivery;
mod feeding;
mod groups;
mod hub;
mod index;
mod large_parts;
mod parting;
mod parts;
mod phases;
mod places;
#[cfg(any(test, feature = "simulation"))]
mod planted;
mod queues;
mod reader;
mod recent;
mod resuming;
mod slots;
#[cfg(test)]
mod tests;

pub use catching_up::compacted;
pub use catching_up::{Page, PageParams, Window, WindowRead};
pub use hub::{Begin, Effect, Hub, HubSettings, Output, Start};
pub use places::{Place, Places};
pub use queues::shared_charge;
pub use reader::{Reader, Records};

/// Id of a watch of this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(pub u64);

/// Id of a connection that has watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

//! The state of a running node that all its parts see.
//!
//! ```text
//! shared.rs         consensus, store, members and settings
//! mode.rs           whether the node votes, applies and serves
//! outbox.rs         outputs of the current batch, and tickets of pending requests
//! status.rs         headers and refusals
//! members.rs        configurations in the log
//! participation.rs  addresses of the members, and whether this node participates
//! latest.rs         a small map that evicts its oldest entry
//! elections.rs      the term of the first election after a start
//! log_clock.rs      log time, the clock for leases and expiring keys
//! promises.rs       renewals of leases that the log does not have yet
//! space.rs          puts refused before the disk is full
//! waits.rs          work that makes no progress
//! warnings.rs       dangers to the data, for status and alerts
//! expiry.rs         timeouts of pending requests
//! translate.rs      consensus messages to and from the wire format
//! ```

mod elections;
pub(super) mod expiry;
pub(super) mod latest;
pub(super) mod log_clock;
pub(super) mod members;
pub(super) mod mode;
pub(super) mod outbox;
pub(super) mod participation;
pub(super) mod promises;
pub(super) mod shared;
pub(super) mod space;
pub(super) mod status;
pub(super) mod translate;
pub(super) mod waits;
pub(super) mod warnings;

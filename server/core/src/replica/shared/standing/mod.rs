//! Who is who? Two processes can claim one identity, and two clusters one member. Records decide between them, never the
//! order of their starts (R108 to R112). Time decides only how long a statement counts.
//!
//! ```text
//! statements.rs  the newest statement of each address; a node with or without a log has one such table
//! clusters.rs    whether a cluster may be founded, and whether it gives way
//! advice.rs      what an operator can do if no majority votes
//! ```
//! The last two are pure functions of that table.

pub(crate) mod advice;
pub(crate) mod clusters;
pub(crate) mod statements;

use std::time::Duration;

/// Interval between the announcements of a member that takes part.
pub(crate) const TELL_INTERVAL: Duration = Duration::from_secs(2);

/// Interval between the calls to a silent member, and between the requests of a node that waits beside its files.
pub(crate) const CALL_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which a server listens before it founds a cluster.
pub const FOUNDING_WAIT: Duration = Duration::from_millis(300);

/// Time for which a statement counts, and its process is taken to run.
pub(crate) const ALIVE: Duration = Duration::from_secs(5);

/// Minimum interval between two introductions to one address, so that two clusters do not answer each other endlessly.
const INTRODUCTION_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of remembered addresses, which exceeds the size of any cluster.
pub(crate) const MAX_ADDRESSES: usize = 256;

const _: () = {
    assert!(
        FOUNDING_WAIT.as_millis() >= 3 * CALL_INTERVAL.as_millis(),
        "a founder hears a call, and its connection"
    );
    assert!(
        ALIVE.as_millis() > 2 * TELL_INTERVAL.as_millis(),
        "one lost announcement ends no statement"
    );
    assert!(
        INTRODUCTION_INTERVAL.as_millis() < TELL_INTERVAL.as_millis(),
        "each announcement can renew a member list"
    );
};

/// The explanation during [`FOUNDING_WAIT`].
pub(crate) const LISTENING: &str =
    "this node has just started, and listens for a cluster that lists it; retry";

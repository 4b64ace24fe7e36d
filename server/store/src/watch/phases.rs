//! State of one watch.

use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::{Revision, WhenSlow};
use raftkv_raft::Time;

use super::ConnectionId;
use super::groups::GroupNumber;

/// A watch. It is small, because a node has tens of thousands.
#[derive(Clone, Debug)]
pub(super) struct Watch {
    pub(super) group: GroupNumber,
    pub(super) connection: ConnectionId,
    pub(super) when_slow: WhenSlow,
    /// Time without a part after which progress is sent.
    pub(super) progress: Option<Duration>,
    pub(super) last_sent: Time,
    /// Revision of the last event that it has received, or the one before its start.
    pub(super) last_event: Revision,
    /// It stays while its node has no leader.
    pub(super) is_patient: bool,
    /// Time of the next check.
    pub(super) timer: Time,
    /// Bytes that the client accepts; negative if the last part exceeded the credit.
    pub(super) credit: i64,
    /// Parts cost credit, and must fit a message of the native protocol.
    pub(super) is_metered: bool,
    /// Number of parts that the hub had made when the watch last advanced. The lowest turn is woken first.
    pub(super) turn: u64,
    pub(super) phase: Phase,
}

/// Phase of a watch; see the module `watch`.
#[derive(Clone, Debug)]
pub(super) enum Phase {
    /// Receives the snapshot that it begins with.
    Snapshot(Box<Snapshot>),
    /// Lags: needs the events from `next` on, which are in history.
    CatchingUp { next: Revision, reading: Reading },
    /// Waits for a future revision.
    Future { next: Revision },
    /// Has received every event up to the hub's head.
    Live,
}

/// Can a lagging watch receive events?
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    /// The next windows include it.
    Ready,
    /// The watch has no credit, or the queue of its connection is full.
    Starved,
}

/// Progress of the snapshot that a watch begins with.
#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    pub(super) at: Revision,
    /// The last key sent.
    pub(super) after: Option<Bytes>,
    /// Time when the snapshot is released, unless another page is read before.
    pub(super) held_until: Time,
    /// Is a page being read?
    pub(super) is_read: bool,
}

//! Basic types of Raft. Nothing here is a bare integer, so a term can not be passed where an index is
//! expected.

use std::fmt;
use std::num::NonZeroU64;
use std::time::Duration;

/// Leadership epoch, which increases with elections (paper §5.1). Term 0 exists only before a node has a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

impl Term {
    /// The term that follows this one.
    #[must_use]
    pub fn next(self) -> Term {
        Term(self.0 + 1)
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Position of an entry in the log, counted from 1. "No index" is `Option<Index>`, never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Index(NonZeroU64);

impl Index {
    /// Index of the bootstrap entry, the first one of every log.
    pub const FIRST: Index = Index(NonZeroU64::MIN);

    /// Converts a number to an index; `None` for 0.
    #[must_use]
    pub const fn new(number: u64) -> Option<Index> {
        match NonZeroU64::new(number) {
            Some(number) => Some(Index(number)),
            None => None,
        }
    }

    /// The number, at least 1.
    #[must_use]
    pub fn get(self) -> u64 {
        self.0.get()
    }

    /// The index after this one.
    #[must_use]
    pub fn next(self) -> Index {
        self.plus(1)
    }

    /// The index before this one; `None` for the first.
    #[must_use]
    pub fn previous(self) -> Option<Index> {
        Index::new(self.get() - 1)
    }

    /// The index `count` positions later.
    ///
    /// # Panics
    /// On overflow of 2^64, which no log reaches.
    #[must_use]
    pub fn plus(self, count: u64) -> Index {
        Index(self.0.checked_add(count).expect("an index fits 64 bits"))
    }

    /// Number of positions from `earlier` to this index; 0 if this one is not later.
    #[must_use]
    pub fn distance_from(self, earlier: Index) -> u64 {
        self.get().saturating_sub(earlier.get())
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Identity of an entry: two logs that hold the same id hold the same entry and the same prefix (paper §5.3).
///
/// The derived order compares term first, then index, which is exactly "at least as up-to-date" of paper
/// §5.4.1 (rule R3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    /// Term of the leader that created the entry. The first field, so that the derived order is that of R3.
    pub term: Term,
    /// Position in the log.
    pub index: Index,
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

/// Random identity of a node, drawn when its data directory is created and never reused. Names are only
/// labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A moment on the caller's monotonic clock, in microseconds since an origin of the caller's choice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u64);

impl Time {
    /// Later than any time: "no deadline".
    pub const NEVER: Time = Time(u64::MAX);

    /// The moment `duration` later (saturating at [`Time::NEVER`]).
    #[must_use]
    pub fn after(self, duration: Duration) -> Time {
        Time(
            self.0
                .saturating_add(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)),
        )
    }

    /// Time passed since `earlier`; zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

/// State that must be durable before a node answers (paper Fig. 2), and the commit index at that time.
///
/// The commit index decides which entries a restart applies without a leader. It may lag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HardState {
    /// Latest term that this node has seen.
    pub term: Term,
    /// Node that received this node's vote in that term.
    pub vote: Option<NodeId>,
    /// Last entry known to be committed at the time of the write.
    pub commit: Index,
}

/// Kind of entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// The first entry of each leader's term (paper §8), which is empty, or a proposed entry that changes no
    /// state.
    Noop,
    /// A command for the state machine.
    Command,
    /// A configuration of the group, in effect when it is appended (thesis 4.1). The payload is in the
    /// server's encoding, and [`Entry::configuration`] contains the part that this crate needs.
    Configuration,
}

/// Metadata that the leader adds to an entry. Opaque to consensus.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Stamp {
    /// Log time in microseconds. Stamped by the leader (R74); never decreases along a log.
    pub log_time_us: u64,
    /// Client session; 0 if there is none.
    pub session: u64,
    /// Sequence number of the request in its session.
    pub sequence: u64,
    /// First sequence number of the session whose answer the client has not acknowledged.
    pub first_unacknowledged: u64,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Term and index.
    pub id: EntryId,
    /// Kind of entry.
    pub kind: EntryKind,
    /// Log time and session.
    pub stamp: Stamp,
    /// The command or configuration, as encoded by its author; never encoded again on its way.
    pub payload: bytes::Bytes,
    /// Present exactly when `kind` is [`EntryKind::Configuration`].
    pub configuration: Option<std::sync::Arc<crate::Configuration>>,
}

impl Entry {
    /// Size of the entry in a message or in memory, in bytes: its payload and a fixed overhead.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.payload.len() + Self::OVERHEAD_BYTES
    }

    /// Size that an entry counts in addition to its payload.
    pub const OVERHEAD_BYTES: usize = 64;
}

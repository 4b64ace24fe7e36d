//! Inputs of a replica.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftkv_log::LogDamage;
use raftkv_protocol::{Address, NodeId, PeerMessage, Request, Revision};
use raftkv_raft::{self as raft, Entry, EntryId, Fetch, Index, Time, WriteNumber};
use raftkv_store::client::ClientKey;
use raftkv_store::history::{HistoryRepair, HistoryStatistics};
use raftkv_store::{
    BaseRecords, MemtableNumber, Overtaken, PageNumber, PageOutcome, ScrubNumber, Scrubbed, StoreNumber,
};

use super::measurement::Measurement;
use super::warning::Warning;
use crate::cold_files::FilesChecked;
use crate::io::partial_repair::PartialRepairResult;
use crate::io::values::PartOutcome;
use crate::{ForwardOutcome, Hop, LookupNumber, SnapshotNumber, Token};

/// Something that has happened to a replica.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Input {
    /// A request of a client or of a forwarding node. It times out at `deadline`.
    Request {
        token: Token,
        request: Request,
        hop: Hop,
        deadline: Time,
        patience: Patience,
        read: ReadOptions,
    },
    /// The clients of these writes have gone. Those that have not left for the log or the leader never will (R161). Each
    /// still gets its answer.
    Cancelled(BTreeSet<Token>),
    /// A message of another node.
    Peer(PeerMessage),
    /// A connection to or from the process at this address was reset, or closed by that process.
    PeerReset(Address),
    /// All log writes up to this number are durable.
    Persisted(WriteNumber),
    /// Entries read back from the log.
    Fetched { fetch: Fetch, entries: Vec<Entry> },
    /// The entries were cut from the log after `Output::Fetch` requested them.
    FetchGone(Fetch),
    /// The log that `Output::CreateLog` requested is durable.
    LogCreated,
    /// Result of `Output::Forward`.
    Forwarded { token: Token, outcome: ForwardOutcome },
    /// Result of `Output::Lookup`.
    LookedUp {
        lookup: LookupNumber,
        found: BaseRecords,
    },
    /// Result of `Output::ReadPage`.
    PageRead { page: PageNumber, outcome: PageOutcome },
    /// Result of `Output::Scrub`.
    Scrubbed {
        scrub: ScrubNumber,
        outcome: Result<Scrubbed, Overtaken>,
    },
    /// The events of a memtable are durable in history.
    Sealed {
        store: StoreNumber,
        memtable: MemtableNumber,
    },
    /// The LSM store durably holds everything up to this memtable; `history` describes the retained history.
    MemtableFlushed {
        store: StoreNumber,
        memtable: MemtableNumber,
        history: HistoryStatistics,
    },
    /// The seal or the flush of a memtable has found the disk full. It can be repeated.
    FlushLacksSpace {
        store: StoreNumber,
        /// The trim of history that frees the most space; `None`: none frees any.
        widest_trim: Option<Revision>,
    },
    /// Number of tombstones in the LSM store.
    Tombstones { rows: u64 },
    /// The log starts after this entry now.
    LogCut { base: EntryId },
    /// The snapshot that `Output::OpenSnapshot` requested is open and ends at this entry; `None`: nothing
    /// was flushed yet.
    SnapshotOpened {
        snapshot: SnapshotNumber,
        last: Option<EntryId>,
    },
    /// Result of `Output::ReadPart`; `None`: the part does not exist.
    PartRead {
        snapshot: SnapshotNumber,
        part: Option<Bytes>,
    },
    /// Result of `Output::TakePart`.
    PartTaken {
        from: raft::NodeId,
        snapshot: SnapshotNumber,
        taken: PartOutcome,
    },
    /// A measurement of the disk of the data directory, taken periodically and after each flush.
    FreeSpace(Measurement),
    /// Wall-clock time at which the node's monotonic clock was 0, in microseconds since 1970. Sent at
    /// startup, and again when the machine's clock was set.
    WallClock { origin_us: u64 },
    /// Start of a graceful shutdown: new requests are refused, pending ones are still answered.
    Shutdown,
    /// A reader has found damage in the current store; `cause` names the file. Its job needs no answer.
    StateDamaged { cause: String },
    /// Like `StateDamaged`, for a read that has failed with `EIO`. That can pass.
    StateUnreadable { cause: String },
    /// A more exact cause of that damage.
    DamageLocated { cause: String },
    /// Result of `Output::Recheck`: the last entry of the intact state (`None`: it is empty), or the damage.
    Rechecked(Result<Option<Index>, String>),
    /// Result of `Output::PartialRepair`.
    PartialRepairResult(Box<PartialRepairResult>),
    /// The store of `Output::SwitchStore` is the current one. All later outputs refer to it.
    StoreSwitched,
    /// The damage that `Output::Fetch` has met, in place of an answer.
    FetchDamaged { fetch: Fetch, damage: LogDamage },
    /// Result of `Output::CheckFiles`. The first description of damage is that of the log.
    FilesChecked {
        checked: FilesChecked,
        of_log: Option<LogDamage>,
    },
    /// Result of [`History::take_repair`](raftkv_store::history::History::take_repair). It precedes the events of the
    /// reader that has met the damage.
    HistoryRepair(HistoryRepair),
    /// Whether a watch needs previous records; see [`Store::keep_replaced`](raftkv_store::Store::keep_replaced).
    KeepReplaced(bool),
    /// A member has answered `Output::Probe`.
    ProbeAnswered(NodeId),
    /// A warning of the driver, which lasts until this time and replaces an earlier one of its kind.
    Warning { warning: Warning, until: Time },
}

/// Result of `Replica::handle`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handled {
    /// The replica continues.
    Accepted,
    /// The replica cannot repair the damage in [`Input::StateDamaged`] or [`Input::FetchDamaged`]. Repairs are off, it
    /// is the only voter, or it has not applied the damaged entries. The driver stops it if it cannot go on.
    Unrepairable,
}

/// How long a request waits at a node that has no leader (R160).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Patience {
    /// For the time of an ordinary election. Its client then tries another node, as our own clients do.
    #[default]
    Election,
    /// Until its deadline, as in etcd, whose clients may have no other address and repeat no write.
    Deadline,
}

/// The parts of a read that do not travel with its [`Request`].
#[derive(Debug, Default)]
pub struct ReadOptions {
    /// The client of a request for a page. Clients share the read threads.
    pub client: ClientKey,
    /// Further keys of a linearizable or stale [`Request::Get`]. The answer may then be a range: it covers the first
    /// `count` of all keys, at least one, and has the records of those that exist, in the same order.
    pub further_keys: Option<Box<[Bytes]>>,
}

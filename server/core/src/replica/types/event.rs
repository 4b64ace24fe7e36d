//! Inputs and outputs of a node: events that happened to it, and effects for its driver to carry out.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::{Address, Failure, Header, PeerMessage, Request, Response, Revision, WatchRequest};
use raftkv_raft::{self as raft, Entry, EntryId, Fetch, Index, Time, Write, WriteNumber};

use crate::cold_files::FilesChecked;
use crate::membership::Membership;
use crate::replica::{LogEvent, Quarantine};
use crate::store::history::{EventBlock, HistoryStatistics};
use crate::store::{
    BaseRecords, FlushMetadata, ImmutableMemtable, MemoryView, MemtableNumber, Overtaken, PageJob,
    PageNumber, PageOutcome, ScanWanted, ScrubJob, ScrubNumber, Scrubbed, StoreNumber, Tables,
};

/// Identifies a request until it is answered; never reused while the process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// Identifies a lookup in the LSM store; never reused while the process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LookupNumber(pub u64);

/// Identifies a snapshot that this process has opened to send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotNumber(pub u64);

/// Whether this node may forward a request to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hop {
    /// A client sent the request: forwarding is allowed.
    First,
    /// Another node forwarded the request: if this one is not the leader, the answer is `NotLeader`. A
    /// request is forwarded only once.
    Last,
}

/// Input of a node.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Event {
    /// A request of a client or of a forwarding node. It times out at `deadline`.
    Request {
        token: Token,
        request: Request,
        hop: Hop,
        deadline: Time,
    },
    /// A message of another node.
    Peer(PeerMessage),
    /// A connection to or from the process at this address was reset, or closed by that process.
    PeerReset(Address),
    /// All log writes up to this number are durable.
    Persisted(WriteNumber),
    /// Entries read back from the log.
    Fetched { fetch: Fetch, entries: Vec<Entry> },
    /// The entries were cut from the log after [`Effect::Fetch`] requested them.
    FetchGone(Fetch),
    /// The log that [`Effect::CreateLog`] requested is durable.
    LogCreated,
    /// Result of [`Effect::Forward`].
    Forwarded { token: Token, outcome: ForwardOutcome },
    /// Result of [`Effect::Lookup`].
    LookedUp {
        lookup: LookupNumber,
        found: BaseRecords,
    },
    /// Result of [`Effect::ReadPage`].
    PageRead { page: PageNumber, outcome: PageOutcome },
    /// Result of [`Effect::Scrub`].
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
    /// Number of tombstones in the LSM store.
    Tombstones { rows: u64 },
    /// The log starts after this entry now.
    LogCut { base: EntryId },
    /// The snapshot that [`Effect::OpenSnapshot`] requested is open and ends at this entry; `None`: nothing
    /// was flushed yet.
    SnapshotOpened {
        snapshot: SnapshotNumber,
        last: Option<EntryId>,
    },
    /// Result of [`Effect::ReadPart`]; `None`: the part does not exist.
    PartRead {
        snapshot: SnapshotNumber,
        part: Option<Bytes>,
    },
    /// Result of [`Effect::TakePart`].
    PartTaken {
        from: raft::NodeId,
        snapshot: SnapshotNumber,
        taken: PartTaken,
    },
    /// Result of [`Effect::CheckFiles`].
    FilesChecked(FilesChecked),
    /// Free space for the data directory, measured periodically.
    FreeSpace { bytes: u64 },
    /// Wall-clock time at which the node's monotonic clock was 0, in microseconds since 1970. Sent at
    /// startup, and again when the machine's clock was set.
    WallClock { origin_us: u64 },
    /// Start of a graceful shutdown: new requests are refused, pending ones are still answered.
    Shutdown,
}

/// Result of a forwarded request.
#[derive(Debug)]
pub enum ForwardOutcome {
    /// The other node answered.
    Answered(Response),
    /// The request was never sent, because there was no connection.
    NotSent,
    /// The connection was lost after the request had been sent.
    Lost,
}

/// Result of adding a part to the snapshot that is being received.
#[derive(Debug)]
pub enum PartTaken {
    /// The part at this position is needed next.
    Wanted(Bytes),
    /// The snapshot is complete and durable, in files of its own.
    Whole(Box<ReceivedState>),
    /// The snapshot was discarded for this reason: it is invalid, or [`crate::store::snapshot::NO_ROOM`].
    Broken(&'static str),
}

/// Content of a completely received snapshot.
#[derive(Debug)]
pub struct ReceivedState {
    /// Number of the store that holds it.
    pub store: StoreNumber,
    /// Flush metadata.
    pub flush_metadata: FlushMetadata,
    /// Tables that are held completely in memory.
    pub tables: Tables,
}

/// Start of a watch. Every event after the header's revision is in an [`Effect::Record`] that follows this
/// effect.
#[derive(Debug)]
pub struct WatchBegin {
    /// Token of the watch request, which the parts of the watch answer.
    pub token: Token,
    /// Requested keys and options.
    pub request: WatchRequest,
    /// Last applied revision, and the current term.
    pub header: Header,
    /// Memtables of the snapshot that the watch begins with, if it was requested. The rest comes from the LSM
    /// store as it is when this effect is carried out.
    pub snapshot: Option<MemoryView>,
}

/// Output of a node, for its driver to carry out in order. No effect blocks the next one.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Effect {
    /// Send a message. It may be lost, duplicated or delayed.
    Send { to: Address, message: PeerMessage },
    /// Append to the log durably; answered by [`Event::Persisted`].
    Write(Write),
    /// Read entries back from the log; answered by [`Event::Fetched`].
    Fetch(Fetch),
    /// Create a log with this bootstrap entry durably; answered by [`Event::LogCreated`].
    CreateLog {
        membership: Membership,
        bootstrap: Entry,
        hard_state: raft::HardState,
    },
    /// Answer a request.
    Answer { token: Token, response: Response },
    /// Start a watch: its request is answered by a stream of parts, made of events that were recorded earlier
    /// and later.
    BeginWatch(Box<WatchBegin>),
    /// End all watches with this error.
    EndWatches(Failure),
    /// Forward a request to the leader on the connection for forwarded requests; answered by
    /// [`Event::Forwarded`].
    Forward {
        token: Token,
        to: Address,
        request: Request,
        deadline: Time,
    },
    /// Look up records in the LSM store, by ascending keys, and the content of ranges; answered by
    /// [`Event::LookedUp`].
    Lookup {
        lookup: LookupNumber,
        keys: Vec<Bytes>,
        ranges: Option<Box<ScanWanted>>,
    },
    /// Read a page from this store; answered by [`Event::PageRead`]. If the job asks for it and more pages
    /// follow, the snapshot view is kept for them.
    ReadPage { store: StoreNumber, job: Box<PageJob> },
    /// Read and hash a scrub chunk of this store; answered by [`Event::Scrubbed`]. One at a time.
    Scrub { store: StoreNumber, job: Box<ScrubJob> },
    /// Drop the snapshot view that was kept with this page.
    ReleaseState(PageNumber),
    /// Append these events to history: readable at once, durable with [`Effect::Seal`].
    Record(EventBlock),
    /// Sync history, which holds all events of this memtable; answered by [`Event::Sealed`].
    Seal {
        store: StoreNumber,
        memtable: MemtableNumber,
    },
    /// Flush the memtable to the LSM store; answered by [`Event::MemtableFlushed`]. One at a time, in order.
    FlushMemtable {
        store: StoreNumber,
        immutable: Arc<ImmutableMemtable>,
        /// Maximum size of its before-images (see [`crate::store::history::ImageWriter`]); `None`: no limit.
        most_image_bytes: Option<u64>,
    },
    /// Delete the events and before-images that only describe older revisions.
    TrimHistory { oldest_kept: Revision },
    /// Cut the entries below this one from the log; answered by [`Event::LogCut`] if whole segments could be
    /// deleted.
    CutLog { keep_from: Index },
    /// Send a large message, on a connection of its own so that it delays no others. Otherwise like
    /// [`Effect::Send`].
    SendBulk { to: Address, message: PeerMessage },
    /// Open a snapshot of the LSM store under this number; answered by [`Event::SnapshotOpened`].
    OpenSnapshot(SnapshotNumber),
    /// Read the part of a snapshot at this position; answered by [`Event::PartRead`].
    ReadPart {
        snapshot: SnapshotNumber,
        position: Bytes,
    },
    /// Close the snapshot.
    CloseSnapshot(SnapshotNumber),
    /// Add a part to the snapshot that is being received from this node, which ends at the entry `last`. A
    /// new snapshot replaces an incomplete one. Answered by [`Event::PartTaken`].
    TakePart {
        from: raft::NodeId,
        snapshot: SnapshotNumber,
        last: EntryId,
        part: Bytes,
    },
    /// Discard the snapshot that is being, or was, received.
    AbandonSnapshot,
    /// Replace state and log by the received snapshot, after all earlier writes; reported like a write once
    /// it is durable. All later effects on the store refer to the new one.
    Install {
        install: raft::Install,
        store: StoreNumber,
    },
    /// Read the files of log and history again and verify their checksums; answered by
    /// [`Event::FilesChecked`]. One at a time.
    CheckFiles,
    /// Record durably in the data directory that this replica has diverged and stopped serving. Nothing waits
    /// for it.
    Quarantine(Box<Quarantine>),
    /// Free these memtables, on a thread where that may take long.
    Discard(Vec<Arc<ImmutableMemtable>>),
    /// Log an event for the operator.
    LogEvent(LogEvent),
}

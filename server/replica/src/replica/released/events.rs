//! The inputs and outputs of [`Node`](super::Node). Each variant stands for that of the same name of the replica.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_protocol::internal::Message;
use raftkv_protocol::internal::Reason;
use raftkv_protocol::{Address, Failure, PeerMessage, Request, Response, Revision};
use raftkv_raft::{self as raft, Entry, EntryId, Fetch, Index, Time, Write, WriteNumber};

use crate::cold_files::FilesChecked;
use crate::membership::Membership;
use crate::replica::shared::input::{Patience, ReadOptions};
use crate::replica::shared::space::Measurement;
use crate::replica::types::carried::PartOutcome;
use crate::replica::{
    ForwardOutcome, Hop, Input, LogEvent, LookupNumber, Output, PartTaken, Quarantine, SnapshotNumber, Token,
    WatchBegin,
};
use crate::store::history::{EventBlock, HistoryStatistics};
use crate::store::{
    BaseRecords, ImmutableMemtable, MemtableNumber, Overtaken, PageJob, PageNumber, PageOutcome, ScanWanted,
    ScrubJob, ScrubNumber, Scrubbed, StoreNumber,
};

/// Input of a node. The documentation of version 0.5 describes the variants.
#[deprecated(note = "it belongs to `Node`, which is deprecated")]
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Event {
    Request {
        token: Token,
        request: Request,
        hop: Hop,
        deadline: Time,
    },
    Peer(PeerMessage),
    PeerReset(Address),
    Persisted(WriteNumber),
    Fetched {
        fetch: Fetch,
        entries: Vec<Entry>,
    },
    FetchGone(Fetch),
    LogCreated,
    Forwarded {
        token: Token,
        outcome: ForwardOutcome,
    },
    LookedUp {
        lookup: LookupNumber,
        found: BaseRecords,
    },
    PageRead {
        page: PageNumber,
        outcome: PageOutcome,
    },
    Scrubbed {
        scrub: ScrubNumber,
        outcome: Result<Scrubbed, Overtaken>,
    },
    Sealed {
        store: StoreNumber,
        memtable: MemtableNumber,
    },
    MemtableFlushed {
        store: StoreNumber,
        memtable: MemtableNumber,
        history: HistoryStatistics,
    },
    Tombstones {
        rows: u64,
    },
    LogCut {
        base: EntryId,
    },
    SnapshotOpened {
        snapshot: SnapshotNumber,
        last: Option<EntryId>,
    },
    PartRead {
        snapshot: SnapshotNumber,
        part: Option<Bytes>,
    },
    PartTaken {
        from: raft::NodeId,
        snapshot: SnapshotNumber,
        taken: PartTaken,
    },
    FilesChecked(FilesChecked),
    FreeSpace {
        bytes: u64,
    },
    WallClock {
        origin_us: u64,
    },
    Shutdown,
}

/// Output of a node, for its driver to carry out in order. No effect blocks the next one.
#[deprecated(note = "it belongs to `Node`, which is deprecated")]
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Effect {
    Send {
        to: Address,
        message: PeerMessage,
    },
    Write(Write),
    Fetch(Fetch),
    CreateLog {
        membership: Membership,
        bootstrap: Entry,
        hard_state: raft::HardState,
    },
    Answer {
        token: Token,
        response: Response,
    },
    BeginWatch(Box<WatchBegin>),
    EndWatches(Failure),
    Forward {
        token: Token,
        to: Address,
        request: Request,
        deadline: Time,
    },
    Lookup {
        lookup: LookupNumber,
        keys: Vec<Bytes>,
        ranges: Option<Box<ScanWanted>>,
    },
    ReadPage {
        store: StoreNumber,
        job: Box<PageJob>,
    },
    Scrub {
        store: StoreNumber,
        job: Box<ScrubJob>,
    },
    ReleaseState(PageNumber),
    Record(EventBlock),
    Seal {
        store: StoreNumber,
        memtable: MemtableNumber,
    },
    FlushMemtable {
        store: StoreNumber,
        immutable: Arc<ImmutableMemtable>,
        most_image_bytes: Option<u64>,
    },
    TrimHistory {
        oldest_kept: Revision,
    },
    CutLog {
        keep_from: Index,
    },
    SendBulk {
        to: Address,
        message: PeerMessage,
    },
    OpenSnapshot(SnapshotNumber),
    ReadPart {
        snapshot: SnapshotNumber,
        position: Bytes,
    },
    CloseSnapshot(SnapshotNumber),
    TakePart {
        from: raft::NodeId,
        snapshot: SnapshotNumber,
        last: EntryId,
        part: Bytes,
    },
    AbandonSnapshot,
    Install {
        install: raft::Install,
        store: StoreNumber,
    },
    CheckFiles,
    Quarantine(Box<Quarantine>),
    Discard(Vec<Arc<ImmutableMemtable>>),
    LogEvent(LogEvent),
}

/// A `match` that turns the listed variants of one enum into their namesakes in another. Further arms follow the list.
macro_rules! namesakes {
    ($value:ident: $from:ident => $to:ident { $($variant:ident $fields:tt),* } $($arms:tt)*) => {
        match $value {
            $($from::$variant $fields => $to::$variant $fields,)*
            $($arms)*
        }
    };
}

/// `read` gives the options of a request.
pub(super) fn input_of(event: Event, read: impl FnOnce(Token) -> ReadOptions) -> Input {
    namesakes! { event: Event => Input {
        PeerReset(value),
        Persisted(value),
        Fetched { fetch, entries },
        FetchGone(value),
        LogCreated {},
        Forwarded { token, outcome },
        LookedUp { lookup, found },
        PageRead { page, outcome },
        Scrubbed { scrub, outcome },
        Sealed { store, memtable },
        MemtableFlushed { store, memtable, history },
        Tombstones { rows },
        LogCut { base },
        SnapshotOpened { snapshot, last },
        PartRead { snapshot, part },

        WallClock { origin_us },
        Shutdown {}
    }
        Event::Request { token, request, hop, deadline } => {
            Input::Request { token, request, hop, deadline, patience: Patience::Election, read: read(token) }
        }
        Event::PartTaken { from, snapshot, taken } => Input::PartTaken { from, snapshot, taken: outcome_of(taken) },
        Event::FreeSpace { bytes } => Input::FreeSpace(Measurement::of_free(bytes)),
        Event::Peer(message) => Message::from_released(message).into(),
        Event::FilesChecked(checked) => Input::FilesChecked { checked, of_log: None },
    }
}

fn outcome_of(taken: PartTaken) -> PartOutcome {
    match taken {
        PartTaken::Wanted(position) => PartOutcome::Wanted(position),
        PartTaken::Whole(state) => PartOutcome::Whole(state),
        PartTaken::Broken(what) if Reason::NoRoom.is_stated_by(what) => PartOutcome::NoRoom,
        PartTaken::Broken(what) => PartOutcome::Broken(what),
    }
}

/// Returns `None` for an output that no released driver knows.
pub(super) fn effect_of(output: Output) -> Option<Effect> {
    Some(namesakes! { output: Output => Effect {
        Send { to, message },
        Write(value),
        Fetch(value),
        CreateLog { membership, bootstrap, hard_state },
        Answer { token, response },
        BeginWatch(value),
        EndWatches(value),
        Forward { token, to, request, deadline },
        Lookup { lookup, keys, ranges },
        ReadPage { store, job },
        Scrub { store, job },
        ReleaseState(value),
        Record(value),
        Seal { store, memtable },
        FlushMemtable { store, immutable, most_image_bytes },
        TrimHistory { oldest_kept },
        CutLog { keep_from },
        SendBulk { to, message },
        OpenSnapshot(value),
        ReadPart { snapshot, position },
        CloseSnapshot(value),
        TakePart { from, snapshot, last, part },
        AbandonSnapshot {},
        Install { install, store },
        CheckFiles {},
        Quarantine(value),
        Discard(value),
        LogEvent(value)
    }
        Output::SendNode { to, message } => Effect::Send { to, message: message.to_released()? },
        _ => return None,
    })
}

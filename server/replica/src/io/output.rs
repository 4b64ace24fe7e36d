//! Outputs of a replica.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_log::membership::Membership;
use raftkv_protocol::{Address, Failure, NodeId, PeerMessage, Request, Response, Revision};
use raftkv_raft::{self as raft, Entry, EntryId, Fetch, Index, Time, Write};
use raftkv_store::history::EventBlock;
use raftkv_store::{
    ImmutableMemtable, MemtableNumber, PageJob, PageNumber, ScanParams, ScrubJob, StoreNumber,
};

use super::restart::Restart;
use crate::markers::fence::Fence;
use crate::{DamageRecord, LogEvent, LookupNumber, Quarantine, SnapshotNumber, Token, WatchBegin};

/// Work for the driver of a replica, which starts it in this order. No output blocks the next one.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Output {
    /// Send a message. It may be lost, duplicated or delayed.
    Send { to: Address, message: PeerMessage },
    /// Append to the log durably; answered by `Input::Persisted`.
    Write(Write),
    /// Read entries back from the log; answered by `Input::Fetched`.
    Fetch(Fetch),
    /// Create a log with this bootstrap entry durably; answered by `Input::LogCreated`.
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
    /// The disk lacks space: end the watches that hold a state from before this revision, and delay no trim for the others.
    HurryWatches(Revision),
    /// Forward a request to the leader on the connection for forwarded requests; answered by
    /// `Input::Forwarded`.
    Forward {
        token: Token,
        to: Address,
        request: Request,
        deadline: Time,
    },
    /// Look up records in the LSM store, by ascending keys, and the content of ranges; answered by
    /// `Input::LookedUp`.
    Lookup {
        lookup: LookupNumber,
        keys: Vec<Bytes>,
        ranges: Option<Box<ScanParams>>,
    },
    /// Read a page from this store; answered by `Input::PageRead`. If the job asks for it and more pages
    /// follow, the snapshot view is kept for them.
    ReadPage { store: StoreNumber, job: Box<PageJob> },
    /// Read and hash a scrub chunk of this store; answered by `Input::Scrubbed`. One at a time.
    Scrub { store: StoreNumber, job: Box<ScrubJob> },
    /// Drop the snapshot view that was kept with this page.
    ReleaseState(PageNumber),
    /// Append these events to history: readable at once, durable with [`Output::Seal`].
    Record(EventBlock),
    /// Sync history, which holds all events of this memtable; answered by `Input::Sealed`.
    Seal {
        store: StoreNumber,
        memtable: MemtableNumber,
    },
    /// Flush the memtable to the LSM store; answered by `Input::MemtableFlushed`. One at a time, in order.
    FlushMemtable {
        store: StoreNumber,
        immutable: Arc<ImmutableMemtable>,
        /// Maximum size of its before-images (see [`raftkv_store::history::ImageWriter`]); `None`: no limit.
        max_image_bytes: Option<u64>,
    },
    /// Delete the events and before-images that only describe older revisions.
    TrimHistory { oldest_kept: Revision },
    /// Cut the entries below this one from the log; answered by `Input::LogCut` if whole segments could be
    /// deleted.
    CutLog { keep_from: Index },
    /// Send a large message, on a connection of its own so that it delays no others. Otherwise like
    /// [`Output::Send`].
    SendBulk { to: Address, message: PeerMessage },
    /// Open a snapshot of the LSM store under this number; answered by `Input::SnapshotOpened`.
    OpenSnapshot(SnapshotNumber),
    /// Read the part of a snapshot at this position; answered by `Input::PartRead`.
    ReadPart {
        snapshot: SnapshotNumber,
        position: Bytes,
    },
    /// Close the snapshot.
    CloseSnapshot(SnapshotNumber),
    /// Add a part to the snapshot that is being received from this node, which ends at the entry `last`. A
    /// new snapshot replaces an incomplete one. Answered by `Input::PartTaken`.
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
    /// `Input::FilesChecked`. One at a time.
    CheckFiles,
    /// Record durably in the data directory that this replica has diverged and stopped serving. Nothing waits
    /// for it.
    Quarantine(Box<Quarantine>),
    /// Free these memtables, on a thread where that may take long.
    Discard(Vec<Arc<ImmutableMemtable>>),
    /// Log an event for the operator.
    LogEvent(LogEvent),
    /// Store this record durably. Records, switches and [`Output::TakePart`] take effect in their order.
    RecordDamage(Box<DamageRecord>),
    /// Durably make this received store the current one, and keep the log; answered by `Input::StoreSwitched`.
    SwitchStore(StoreNumber),
    /// Call `startup::release_aside` until this much disk space is free, or nothing is left. It has no answer.
    ReleaseAside { wanted_bytes: u64 },
    /// Survey the store that is current on the disk, and verify its whole state; answered by `Input::Rechecked`. An
    /// empty store can be open in its place.
    Recheck,
    /// Run this job on the open store; most are answered by `Input::PartialRepairResult`.
    PartialRepair(Box<super::partial_repair::PartialRepairJob>),
    /// Try a handshake with a silent member; answered by `Input::ProbeAnswered` if it succeeds.
    Probe { member: NodeId, address: Address },
    /// Store this fence durably. Nothing waits for it.
    RecordFence(Box<Fence>),
    /// Log this line as a warning.
    LogWarning(String),
    /// Stop the node, and open its data directory again. It is given once, as the last output of its batch.
    Restart(Restart),
}

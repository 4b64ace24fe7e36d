//! Settings and restored state that a node starts with.

use std::time::Duration;

use raftkv_log::disk::Disk;
use raftkv_log::membership::{Membership, UnreadableMembership};
use raftkv_log::{Log, Recovered, SurveyedLog};
use raftkv_protocol::{Address, ClusterVersion, Introduction, Limits, Urls};
use raftkv_raft::{self as raft, Entry};
use raftkv_store::history::HistoryLimits;
use raftkv_store::{Checkpoint, StoreConfig, StoreNumber, Tables};

use crate::Quarantine;

/// Settings of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaSettings {
    /// Name, identity, addresses and peer list of this node; `initialized` is ignored.
    pub introduction: Introduction,
    /// The members that get its join requests. Without any, the node bootstraps a cluster with its peers.
    pub join: Vec<Address>,
    /// Settings of the consensus core.
    pub raft: raft::Config,
    /// Size limits of keys and values.
    pub limits: Limits,
    /// Maximum number of pending requests. Further ones are refused as `Overloaded`.
    pub max_pending_requests: usize,
    /// Maximum number of listing pages that are read at the same time, and also of past records. Each holds the
    /// memtables of the moment when its read started.
    pub page_readers: usize,
    /// Maximum time that a request waits for a leader.
    pub leader_wait: Duration,
    /// Memory limits of the store.
    pub store: StoreConfig,
    /// Triggers of a flush, and the retained amount of log and history.
    pub retention: RetentionConfig,
    /// Schedule of the scrub, which compares stored records between members.
    pub scrub: ScrubConfig,
    /// Program version, reported by `status`.
    pub version: String,
    /// The lowest cluster version at which it serves. The simulator lowers it to write the logs of older releases.
    pub lowest_serving_version: ClusterVersion,
    /// The limits of history that give way to clients that compact it.
    pub history_defaults: HistoryDefaults,
    /// The budgets of memory that shrink for large values, and while the node is idle.
    pub memory_defaults: MemoryDefaults,
    /// Whether the node repairs itself.
    pub may_repair: bool,
    /// The URLs that the member list shows for this node. Peer URLs count only if they
    /// contain the node's address, and none were set by a reservation or an update.
    pub urls: Urls,
    /// Addresses beside those of `peers` and `join` at which members of its cluster are or were.
    pub contacts: Vec<Address>,
    /// Time for which it listens for a cluster that lists it, before it founds one or starts a restored one.
    pub bootstrap_wait: Duration,
    /// The names and values of the settings that should be equal on all members. Without any, the node reports none.
    pub shared: Vec<(String, String)>,
    /// Whether the operator has set neither `peers` nor `join`, so that only the data directory ties this node to a cluster.
    pub lacks_peers: bool,
}

impl ReplicaSettings {
    /// The default settings of this node.
    #[must_use]
    pub fn new(introduction: Introduction) -> ReplicaSettings {
        ReplicaSettings {
            introduction,
            join: Vec::new(),
            raft: raft::Config::default(),
            limits: Limits::default(),
            max_pending_requests: 100,
            page_readers: 4,
            leader_wait: Duration::from_secs(1),
            store: StoreConfig::default(),
            retention: RetentionConfig::default(),
            scrub: ScrubConfig::default(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            lowest_serving_version: ClusterVersion::LOWEST_SERVING,
            history_defaults: HistoryDefaults::default(),
            memory_defaults: MemoryDefaults::default(),
            may_repair: true,
            urls: Urls::default(),
            contacts: Vec::new(),
            bootstrap_wait: Duration::ZERO,
            shared: Vec::new(),
            lacks_peers: false,
        }
    }
}

/// Triggers of a flush besides memtable size, and the retained amount of log and history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionConfig {
    /// Bytes of log entries after which the active memtable is frozen even if it is small: a restart has to
    /// replay them.
    pub freeze_log_bytes: u64,
    /// Number of log writes after which the active memtable is frozen. Each write takes at least a block of
    /// 4096 bytes in the log files.
    pub freeze_log_writes: u64,
    /// Age at which the active memtable is frozen.
    pub freeze_age: Duration,
    /// Bytes of flushed log entries to retain, so that lagging followers can catch up without a snapshot.
    pub log_tail_bytes: u64,
    /// Maximum number of such entries.
    pub log_tail_entries: u64,
    /// Retained amount of history. The leader's settings apply to all members, through the log.
    pub history: HistoryLimits,
    /// Free disk space below which puts are refused, in bytes. Flushes, deletes and compactions need this
    /// reserve.
    pub reserve_bytes: u64,
}

impl Default for RetentionConfig {
    fn default() -> Self {
        RetentionConfig {
            freeze_log_bytes: 96 << 20,
            freeze_log_writes: 1 << 16,
            freeze_age: Duration::from_secs(300),
            log_tail_bytes: 64 << 20,
            log_tail_entries: 1_000_000,
            history: HistoryLimits {
                max_age_us: 3600 * 1_000_000,
                max_events: 10_000_000,
                max_bytes: 1 << 30,
            },
            reserve_bytes: 512 << 20,
        }
    }
}

/// Schedule and chunk size of the scrub. The leader's settings apply to all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubConfig {
    /// Interval between the starts of two passes over all keys; `None`: no automatic passes.
    pub interval: Option<Duration>,
    /// Delay between the first data that a process sees and its first pass, unless another pass is seen
    /// before that. A new cluster is still being filled: a pass over its first keys would be the last one for
    /// a whole interval.
    pub first: Duration,
    /// Minimum interval between the chunks of a pass.
    pub pace: Duration,
    /// Maximum number of keys in a chunk.
    pub piece_keys: u32,
    /// Maximum number of bytes of keys and values in a chunk, unless it is a single record.
    pub piece_bytes: u32,
}

impl Default for ScrubConfig {
    /// Limits reading and hashing to 1 MiB per second.
    fn default() -> ScrubConfig {
        ScrubConfig {
            interval: Some(Duration::from_secs(24 * 3600)),
            first: Duration::from_secs(600),
            pace: Duration::from_secs(1),
            piece_keys: 4_000,
            piece_bytes: 1 << 20,
        }
    }
}

/// Which limits of history are defaults. By default none is, so all of them always hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryDefaults {
    /// The operator has not set the age.
    pub age: bool,
    /// The operator has not set the number of events.
    pub events: bool,
    /// The operator has not set the size.
    pub bytes: bool,
    /// Number of open files from which the defaults apply in any case; `None`: there is no such limit.
    pub max_files: Option<u64>,
    /// Number of revisions to which history is trimmed every five minutes; `None`: there is no such limit.
    pub revisions: Option<u64>,
}

/// Which budgets of memory are defaults, and can shrink. By default none is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryDefaults {
    /// The operator has not set the budget of the memtables.
    pub memtables: bool,
    /// The operator has not set the size of the cache.
    pub cache: bool,
}

/// Durable state that a node restarts from.
#[derive(Clone, Debug)]
pub struct Restored {
    /// Recovered log.
    pub log: RestoredLog,
    /// Number of the current store.
    pub store: StoreNumber,
    /// Content of the LSM store; `None` before the first flush.
    pub state: Option<RestoredState>,
    /// Finding of an earlier process, if this replica was found to have diverged; see
    /// `raftkv_node::data_directory::quarantine`.
    pub quarantine: Option<Quarantine>,
}

/// Content of the LSM store that is kept in memory; see [`raftkv_store::checkpoint_in`].
#[derive(Clone, Debug)]
pub struct RestoredState {
    /// Checkpoint.
    pub checkpoint: Checkpoint,
    /// Tables that are held completely in memory.
    pub tables: Tables,
}

/// Metadata of the recovered log; see [`raftkv_log::Recovered`].
#[derive(Clone, Debug)]
pub struct RestoredLog {
    /// Term, vote and commit index.
    pub hard_state: raft::HardState,
    /// Last entry that was cut from the log; see [`raftkv_log::Recovered::base`].
    pub base: raft::EntryId,
    /// First index and term of each run of entries with equal terms.
    pub term_runs: Vec<(raft::Index, raft::Term)>,
    /// Last entry.
    pub last: raft::EntryId,
    /// Configuration entries, including the bootstrap entry.
    pub configurations: Vec<Entry>,
    /// Highest log times of the log's end; see [`raftkv_log::Recovered::log_times`].
    pub log_times: Vec<(raft::Index, u64)>,
}

impl Restored {
    /// The latest known membership, from the log or the state.
    pub fn membership(&self) -> Result<Option<Membership>, UnreadableMembership> {
        let in_log = self.log.configurations.last().map(|entry| &entry.payload);
        let in_state = self
            .state
            .as_ref()
            .and_then(|state| state.checkpoint.configurations.last());
        let payload = in_log.or(in_state.map(|stored| &stored.payload));
        payload.map(|payload| Membership::decode(payload)).transpose()
    }

    /// The last entry that is known to be committed.
    pub(crate) fn committed(&self) -> raft::Index {
        let flushed = self.state.as_ref().map(|state| state.checkpoint.applied.index);
        self.log
            .hard_state
            .commit
            .max(flushed.unwrap_or(self.log.base.index))
    }
}

impl RestoredLog {
    /// The metadata of a log that is not open yet, without its times.
    pub fn of_surveyed<D: Disk>(log: &SurveyedLog<D>) -> RestoredLog {
        RestoredLog {
            hard_state: log.hard_state(),
            base: log.base(),
            term_runs: log.term_runs(),
            last: log.last(),
            configurations: log.configurations().to_vec(),
            log_times: Vec::new(),
        }
    }

    /// Splits a recovered log into the metadata for the node and the log itself.
    pub fn of<D: Disk>(recovered: Recovered<D>) -> (RestoredLog, Log<D>) {
        let Recovered {
            log,
            hard_state,
            base,
            term_runs,
            last,
            configurations,
            log_times,
            ..
        } = recovered;
        let restored = RestoredLog {
            hard_state,
            base,
            term_runs,
            last,
            configurations,
            log_times,
        };
        (restored, log)
    }
}

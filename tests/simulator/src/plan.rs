//! All options of a run: drawn from the seed, printed with a failure, saved with a schedule. All numbers are
//! integers, so a saved plan reads back exactly.

use std::time::Duration;

use raftkv_raft::LeaderLeases;
use raftkv_replica::{HistoryDefaults, MemoryDefaults, RetentionConfig, ScrubConfig};
use raftkv_store::StoreConfig;
use raftkv_store::history::HistoryLimits;
use raftkv_store::watch::HubSettings;
use serde::{Deserialize, Serialize};

use super::fault::FaultKind;
use super::floods::FloodPlan;
use super::jobs::JobPlan;
use super::mix::Mix;
use super::operators::OperatorPlan;
use super::schedule::NodeSet;
use super::tenants::TenantPlan;
use super::workload::Lull;

/// Time by which the first election of a calm run must be over, in microseconds.
pub(crate) const CALM_AFTER_US: u64 = 5_000_000;

/// Last phase of a run, with the properties that it checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// The run stops without further checks: only safety is tested.
    Abrupt,
    /// A quorum is healed, all other faults become permanent, and the cluster must come to rest (I20).
    Settled,
    /// No faults occurred. The cluster must come to rest, and no election may happen after the first (I20,
    /// I21).
    Calm,
    /// All faults end, and all members must come to rest together (I20).
    Whole,
}

/// Settings of the consensus core for this run, named as in [`raftkv_raft::Config`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct RaftPlan {
    pub heartbeat_interval_us: u64,
    pub election_timeout_us: u64,
    pub reset_campaign_jitter_us: u64,
    pub max_append_entries: usize,
    pub max_append_bytes: usize,
    pub max_inflight_appends: usize,
    pub max_inflight_bytes: usize,
    pub max_uncommitted_bytes: usize,
    pub tail_bytes: usize,
    pub max_apply_bytes: usize,
    pub max_pending_reads: usize,
    /// Clock drift that leader leases allow for; `None`: leases are disabled.
    #[serde(default)]
    pub lease_drift_ppm: Option<u32>,
    /// The machines with twice this election timeout, as while an operator changes the setting on one after the other.
    #[serde(default)]
    pub doubled_timeouts: NodeSet,
}

impl RaftPlan {
    /// Returns the configuration of the consensus core of a machine.
    #[must_use]
    pub fn config(&self, slot: usize) -> raftkv_raft::Config {
        let factor = if self.doubled_timeouts.contains(slot) {
            2
        } else {
            1
        };
        raftkv_raft::Config {
            heartbeat_interval: Duration::from_micros(self.heartbeat_interval_us),
            election_timeout: Duration::from_micros(factor * self.election_timeout_us),
            min_election_timeout: Duration::from_micros(self.election_timeout_us),
            commit_notice_delay: raftkv_raft::Config::default().commit_notice_delay,
            reset_campaign_jitter: Duration::from_micros(self.reset_campaign_jitter_us),
            max_append_entries: self.max_append_entries,
            max_append_bytes: self.max_append_bytes,
            max_inflight_appends: self.max_inflight_appends,
            max_inflight_bytes: self.max_inflight_bytes,
            max_uncommitted_bytes: self.max_uncommitted_bytes,
            tail_bytes: self.tail_bytes,
            max_apply_bytes: self.max_apply_bytes,
            max_pending_reads: self.max_pending_reads,
            leader_leases: match self.lease_drift_ppm {
                None => LeaderLeases::Off,
                Some(max_clock_drift_ppm) => LeaderLeases::On { max_clock_drift_ppm },
            },
        }
    }
}

/// Network between nodes, and from clients to nodes. Probabilities are in parts per million.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkPlan {
    /// Minimum delay of a message, in microseconds.
    pub delay_us: u64,
    /// Mean of the additional delay, which is exponentially distributed.
    pub jitter_us: u64,
    /// Lost messages.
    pub lost_ppm: u32,
    /// Messages delivered twice.
    pub doubled_ppm: u32,
    /// Messages delivered late, after up to `reorder_us`.
    pub reordered_ppm: u32,
    /// Maximum delay of a reordered message, in microseconds.
    pub reorder_us: u64,
    /// Messages that are delivered again up to ten seconds later.
    pub replayed_ppm: u32,
    /// Messages with a flipped bit that the frame's checksum detects: the receiver must drop them.
    pub corrupted_ppm: u32,
    /// Client requests and answers that are lost together with their connection.
    pub client_lost_ppm: u32,
    /// Whether all messages are encoded and decoded.
    pub encoded: bool,
    /// Whether the peers of a killed process receive a connection reset.
    pub resets_told: bool,
}

/// Simulated disks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskPlan {
    /// Minimum duration of a sync, in microseconds.
    pub sync_us: u64,
    /// Mean of the additional duration, which is exponentially distributed.
    pub jitter_us: u64,
    /// Size of a log segment, in bytes.
    pub segment_size_bytes: u64,
    /// Number of preallocated segments.
    pub spare_segments: usize,
    /// Whether a rotting disk loses the end of its log or whole files, instead of a bit.
    #[serde(default)]
    pub loses_files: bool,
    /// Size of each disk, in bytes; `None`: so large that only another program can fill it.
    #[serde(default)]
    pub volume_bytes: Option<u64>,
}

/// Memory of the state machine, the times of its flushes, and the retained history and log. Names are those
/// of [`raftkv_store::StoreConfig`] and [`raftkv_replica::RetentionConfig`]. Durations are
/// means of exponential distributions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct StorePlan {
    pub memtables_bytes: u64,
    pub cache_bytes: u64,
    pub freeze_log_bytes: u64,
    pub freeze_age_us: u64,
    /// Whether the budgets of memtables and cache shrink for large values and in an idle node.
    #[serde(default)]
    pub has_default_memory: bool,
    pub log_tail_bytes: u64,
    pub log_tail_entries: u64,
    pub history_age_us: u64,
    pub history_events: u64,
    pub history_bytes: u64,
    /// Whether these three limits are defaults, which give way to clients that compact history.
    #[serde(default)]
    pub has_default_history: bool,
    /// Number of revisions to which history is trimmed every five minutes; `None`: there is no such limit.
    #[serde(default)]
    pub history_revisions: Option<u64>,
    /// Number of pages that a node reads at the same time; `None`: four.
    #[serde(default)]
    pub page_readers: Option<usize>,
    pub reserve_bytes: u64,
    /// Time to seal the events of a memtable, in microseconds.
    pub seal_us: u64,
    /// Time to flush a memtable into the LSM store, in microseconds.
    pub flush_us: u64,
    /// Time to look up records in the LSM store, in microseconds.
    pub lookup_us: u64,
    /// Pause between two scans of a node, in microseconds; 0: no scans.
    pub scan_pause_us: u64,
    /// Time for which a scan is held open, in microseconds.
    pub scan_us: u64,
}

impl Default for StorePlan {
    /// Returns a plan in which everything stays in memory. Schedules saved before there were flushes use it.
    fn default() -> StorePlan {
        StorePlan {
            memtables_bytes: 128 << 20,
            cache_bytes: 1 << 20,
            freeze_log_bytes: 96 << 20,
            freeze_age_us: 3_600_000_000,
            has_default_memory: false,
            log_tail_bytes: 64 << 20,
            log_tail_entries: 1_000_000,
            history_age_us: u64::MAX,
            history_events: u64::MAX,
            history_bytes: u64::MAX,
            has_default_history: false,
            history_revisions: None,
            page_readers: None,
            reserve_bytes: 1 << 20,
            seal_us: 1_000,
            flush_us: 10_000,
            lookup_us: 100,
            scan_pause_us: 0,
            scan_us: 0,
        }
    }
}

impl StorePlan {
    /// Returns the configuration of the state machine.
    #[must_use]
    pub fn config(&self) -> StoreConfig {
        StoreConfig {
            memtables_bytes: self.memtables_bytes,
            cache_bytes: self.cache_bytes,
        }
    }

    /// Returns the budgets that can shrink.
    #[must_use]
    pub fn memory_defaults(&self) -> MemoryDefaults {
        let mut defaults = MemoryDefaults::default();
        (defaults.memtables, defaults.cache) = (self.has_default_memory, self.has_default_memory);
        defaults
    }

    /// Returns the limits of history that can give way.
    #[must_use]
    pub fn history_defaults(&self) -> HistoryDefaults {
        let mut defaults = HistoryDefaults::default();
        [defaults.age, defaults.events, defaults.bytes] = [self.has_default_history; 3];
        defaults.revisions = self.history_revisions;
        defaults
    }

    /// Returns the configuration of the replica.
    #[must_use]
    pub fn retention(&self) -> RetentionConfig {
        RetentionConfig {
            freeze_log_bytes: self.freeze_log_bytes,
            freeze_age: Duration::from_micros(self.freeze_age_us),
            log_tail_bytes: self.log_tail_bytes,
            log_tail_entries: self.log_tail_entries,
            history: HistoryLimits {
                max_age_us: self.history_age_us,
                max_events: self.history_events,
                max_bytes: self.history_bytes,
            },
            reserve_bytes: self.reserve_bytes,
            ..RetentionConfig::default()
        }
    }
}

/// Comparison of stored records between members. Names are those of [`raftkv_replica::ScrubConfig`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct ScrubPlan {
    /// Interval between two scrubs, in microseconds; `None`: no scrubs.
    pub interval_us: Option<u64>,
    pub pace_us: u64,
    pub piece_keys: u32,
    pub piece_bytes: u32,
    /// Mean time to read one scrub chunk, in microseconds.
    pub read_us: u64,
    /// Node that is reported as the diverged replica, if any.
    #[serde(default)]
    pub accused: Option<Accusation>,
}

/// False report by all other members that a node computed a different state. The state of the node is
/// correct, so a run shows the effects of a quarantine without the other violations that a wrong state would
/// cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accusation {
    /// Slot of the node.
    pub node: usize,
    /// Time of the report, in microseconds.
    pub at_us: u64,
}

impl Default for ScrubPlan {
    /// Returns a plan without scrubs. Schedules saved before there were scrubs use it.
    fn default() -> ScrubPlan {
        ScrubPlan {
            interval_us: None,
            pace_us: 1_000_000,
            piece_keys: 1_000,
            piece_bytes: 1 << 20,
            read_us: 1_000,
            accused: None,
        }
    }
}

impl ScrubPlan {
    /// Returns the configuration of the replica.
    #[must_use]
    pub fn config(&self) -> ScrubConfig {
        ScrubConfig {
            interval: self.interval_us.map(Duration::from_micros),
            first: Duration::from_micros(self.pace_us),
            pace: Duration::from_micros(self.pace_us),
            piece_keys: self.piece_keys,
            piece_bytes: self.piece_bytes,
        }
    }
}

/// Load from clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadPlan {
    /// Number of clients. Each has one operation at a time.
    pub clients: usize,
    /// Number of keys that the clients share.
    pub keys: u8,
    /// Operations per second of all clients together.
    pub operations_per_second: u64,
    /// Whether operations come in bursts with pauses between them.
    #[serde(default)]
    pub comes_in_bursts: bool,
    /// Whether two thirds of the clients and half of the watchers behave like those of the etcd API.
    #[serde(default)]
    pub holds_connections: bool,
    /// Padding of each value, in bytes.
    pub value_bytes: usize,
    /// Time after which a client abandons an attempt, in microseconds.
    pub timeout_us: u64,
    /// The habits of clients, tenants, watchers and jobs.
    #[serde(default)]
    pub mix: Mix,
    /// Padding of most keys, in bytes.
    #[serde(default)]
    pub key_padding: usize,
    /// Maximum size of one in 16 values, in bytes; 0: they are like the others.
    #[serde(default)]
    pub large_value_bytes: u64,
    /// The time in which clients and tenants do not write, if there is one.
    #[serde(default)]
    pub lull: Option<Lull>,
}

/// Watchers, the watch threads of the nodes, and their limits. Names are those of
/// [`raftkv_store::watch::HubSettings`]. Durations are means.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct WatchPlan {
    /// Number of watchers.
    pub watchers: usize,
    /// Time for which a watcher stays at one node, in microseconds.
    pub stay_us: u64,
    /// Time until a watcher has consumed the events it received, in microseconds.
    pub think_us: u64,
    /// Maximum initial credit of a watcher, in bytes.
    pub credit_bytes: u32,
    /// Time until a watch thread takes an order from its queue, in microseconds.
    pub order_us: u64,
    /// Maximum number of orders in the queue of a watch thread. When it is full, the thread is not notified
    /// of recorded events.
    pub queue: usize,
    /// Time to read a window of history or a page, in microseconds.
    pub read_us: u64,
    pub part_bytes: u64,
    pub max_queued_bytes: u64,
    pub window_revisions: u64,
    pub conflate_after: u64,
    pub held_state_idle_us: u64,
    pub max_matches: usize,
    /// Number of previous records that one step of a watch thread reads; `None`: it reads a window in one step.
    #[serde(default)]
    pub max_reads: Option<usize>,
    /// Budget of the connections that carry several watches, in bytes; `None`: each watch has its own connection.
    #[serde(default)]
    pub shared_bytes: Option<u64>,
}

impl Default for WatchPlan {
    /// Returns a plan without watchers. Schedules saved before there were watches use it.
    fn default() -> WatchPlan {
        let settings = HubSettings::default();
        WatchPlan {
            watchers: 0,
            stay_us: 60_000_000,
            think_us: 100,
            credit_bytes: 1 << 20,
            order_us: 10,
            queue: 100,
            read_us: 100,
            part_bytes: settings.part_bytes,
            max_queued_bytes: settings.max_queued_bytes,
            window_revisions: settings.window_revisions,
            conflate_after: settings.conflate_after,
            held_state_idle_us: 10_000_000,
            max_matches: settings.max_matches,
            max_reads: None,
            shared_bytes: None,
        }
    }
}

impl WatchPlan {
    /// Returns the settings of the hubs.
    #[must_use]
    pub fn settings(&self) -> HubSettings {
        let defaults = HubSettings::default();
        HubSettings {
            part_bytes: self.part_bytes,
            max_queued_bytes: self.max_queued_bytes,
            window_revisions: self.window_revisions,
            conflate_after: self.conflate_after,
            held_state_idle: Duration::from_micros(self.held_state_idle_us),
            max_matches: self.max_matches,
            max_reads: self.max_reads.unwrap_or(defaults.max_reads),
            max_held_bytes: self.shared_bytes.unwrap_or(defaults.max_held_bytes),
            small_queue_bytes: self.max_queued_bytes.div_ceil(16),
            ..defaults
        }
    }
}

/// All options of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Seed of all randomness in the run.
    pub seed: u64,
    /// Number of nodes in the cluster, 1 to 7.
    pub nodes: usize,
    /// Duration of faults and operations, in microseconds of virtual time.
    pub length_us: u64,
    /// Last phase of the run.
    pub ending: Ending,
    /// Kinds of faults that can occur.
    pub kinds: Vec<FaultKind>,
    /// In a short run, the longest duration of a fault, in microseconds.
    #[serde(default)]
    pub longest_fault_us: Option<u64>,
    /// Settings of the consensus core.
    pub raft: RaftPlan,
    /// Maximum number of requests waiting at a node.
    pub max_pending_requests: usize,
    /// Time for which a request waits for a leader, in microseconds.
    pub leader_wait_us: u64,
    /// Delay between the arrival of an event and the poll that handles it, in microseconds. It lets events
    /// accumulate.
    pub gather_us: u64,
    /// Maximum deviation of each node's clock rate, in parts per million.
    pub clock_drift_ppm: u64,
    /// Usual time by which all clocks skip ahead together, in microseconds; 0: they never do.
    #[serde(default)]
    pub time_skip_us: u64,
    /// Settings of the network.
    pub network: NetworkPlan,
    /// Settings of the disks.
    pub disk: DiskPlan,
    /// Settings of the state machine and of its data on disk.
    #[serde(default)]
    pub store: StorePlan,
    /// Settings of the scrub.
    #[serde(default)]
    pub scrub: ScrubPlan,
    /// Load from clients.
    pub workload: WorkloadPlan,
    /// Load from watchers.
    #[serde(default)]
    pub watches: WatchPlan,
    /// Load from tenants, which run transactions and hold leases and sessions.
    #[serde(default)]
    pub tenants: TenantPlan,
    /// Leadership transfers and changes of members.
    #[serde(default)]
    pub operators: OperatorPlan,
    /// Readers of history, archivers and replays.
    #[serde(default)]
    pub jobs: JobPlan,
    /// Mean pause between two backups, in microseconds; 0: no backups.
    #[serde(default)]
    pub backup_pause_us: u64,
    /// Mean pause between two requests of visitors, in microseconds; 0: no visitors.
    #[serde(default)]
    pub visit_pause_us: u64,
    /// A client that floods the cluster, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flood: Option<FloodPlan>,
    /// Whether processes are scheduled late, and disks are slow for a write, though never for an election
    /// timeout or longer. Neither is a reason for an election (I21).
    #[serde(default)]
    pub busy: bool,
    /// Mean time between the steps of an upgrade, in microseconds; 0: all machines have the present build.
    #[serde(default)]
    pub upgrade_pause_us: u64,
    /// Highest cluster version of the old build; `None`: the seed decides.
    #[serde(default)]
    pub old_version: Option<u8>,
    /// The time at which the operator stops all nodes, and starts them with the present release.
    #[serde(default)]
    pub full_upgrade_at_us: Option<u64>,
    /// The machine for whose place a second process keeps asking, if any.
    #[serde(default)]
    pub impostor_of: Option<usize>,
    /// The only invariant that the observer reports, so that a planted bug gets past the checks that see it earlier.
    #[serde(default)]
    pub only_invariant: Option<String>,
    /// Whether rare but legal behaviour is forced at named points of the code.
    pub buggify: bool,
    /// Range of a crash-point sweep, if this run belongs to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub swept: Option<Swept>,
    /// Position of the crash in this run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash_point: Option<CrashPoint>,
}

/// Range of a crash-point sweep.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Swept {
    /// Start of the range. Earlier boundaries do not count.
    pub from_us: u64,
    /// End of the range. Boundaries from here on do not count.
    pub until_us: u64,
    /// Machines that must be the voters in the end, wherever the crash was.
    pub voters: NodeSet,
    /// Likewise for the learners.
    pub learners: NodeSet,
    /// The machine that must lead then, if any.
    pub leader: Option<usize>,
}

/// Boundary at which a process can be killed, counted from 1 within the range of the sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Boundary {
    /// Just before an effect, counted over all nodes of the cluster.
    Effect(u64),
    /// Within a call to the disk of one node.
    DiskCall {
        /// Slot of the node.
        node: usize,
        /// Number of the call.
        call: u64,
    },
}

/// One point of a crash-point sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrashPoint {
    /// Boundary at which the process is killed.
    pub at: Boundary,
    /// Data that the disk still holds.
    pub remains: super::schedule::Remains,
    /// Time for which the node stays down, in microseconds.
    pub down_us: u64,
}

impl Plan {
    /// Returns the plan of a healthy five-node cluster under a steady load. Swarm
    /// plans start from it.
    #[must_use]
    pub fn healthy(seed: u64) -> Plan {
        Plan {
            seed,
            nodes: 5,
            length_us: 30_000_000,
            ending: Ending::Calm,
            kinds: Vec::new(),
            longest_fault_us: None,
            raft: RaftPlan {
                heartbeat_interval_us: 50_000,
                election_timeout_us: 300_000,
                reset_campaign_jitter_us: 20_000,
                max_append_entries: 4096,
                max_append_bytes: 1 << 20,
                max_inflight_appends: 64,
                max_inflight_bytes: 16 << 20,
                max_uncommitted_bytes: 64 << 20,
                tail_bytes: 1 << 20,
                max_apply_bytes: 4 << 20,
                max_pending_reads: 4096,
                lease_drift_ppm: None,
                doubled_timeouts: NodeSet::default(),
            },
            max_pending_requests: 4096,
            leader_wait_us: 1_000_000,
            gather_us: 20,
            clock_drift_ppm: 100,
            time_skip_us: 0,
            network: NetworkPlan {
                delay_us: 100,
                jitter_us: 100,
                lost_ppm: 0,
                doubled_ppm: 0,
                reordered_ppm: 0,
                reorder_us: 0,
                replayed_ppm: 0,
                corrupted_ppm: 0,
                client_lost_ppm: 0,
                encoded: false,
                resets_told: true,
            },
            disk: DiskPlan {
                sync_us: 200,
                jitter_us: 200,
                segment_size_bytes: 64 << 10,
                spare_segments: 1,
                loses_files: false,
                volume_bytes: None,
            },
            store: StorePlan {
                memtables_bytes: 64 << 10,
                cache_bytes: 16 << 10,
                log_tail_bytes: 64 << 10,
                history_events: 10_000,
                ..StorePlan::default()
            },
            scrub: ScrubPlan::default(),
            workload: WorkloadPlan {
                clients: 8,
                keys: 8,
                operations_per_second: 20,
                comes_in_bursts: false,
                holds_connections: false,
                value_bytes: 16,
                timeout_us: 2_000_000,
                mix: Mix::default(),
                key_padding: 0,
                large_value_bytes: 0,
                lull: None,
            },
            watches: WatchPlan::default(),
            tenants: TenantPlan::default(),
            operators: OperatorPlan::default(),
            jobs: JobPlan::default(),
            backup_pause_us: 0,
            visit_pause_us: 0,
            flood: None,
            busy: false,
            upgrade_pause_us: 0,
            old_version: None,
            full_upgrade_at_us: None,
            impostor_of: None,
            only_invariant: None,
            buggify: false,
            swept: None,
            crash_point: None,
        }
    }

    /// Returns the maximum deviation of any clock from true speed; `None` if faults change the clocks.
    #[must_use]
    pub fn clock_bound_ppm(&self) -> Option<u64> {
        let lie = [FaultKind::ClockJump, FaultKind::ClockRate, FaultKind::LeaderStall];
        let is_true = self.time_skip_us == 0 && !self.kinds.iter().any(|kind| lie.contains(kind));
        is_true.then_some(self.clock_drift_ppm)
    }

    /// Returns whether this is one of the short runs with dense faults, which most seeds have.
    pub(super) fn is_short(&self) -> bool {
        self.longest_fault_us.is_some()
    }

    /// Returns the usual time that a write needs at most, in microseconds.
    pub(super) fn round_us(&self) -> u64 {
        let (network, disk) = (&self.network, &self.disk);
        2 * (network.delay_us + 2 * network.jitter_us + self.gather_us) + disk.sync_us + 2 * disk.jitter_us
    }

    /// Returns whether every build knows cluster version 2, which brought users, imports and holds.
    pub(super) fn begins_with_version_2(&self) -> bool {
        self.upgrade_pause_us == 0 || self.old_version >= Some(2)
    }

    /// Returns the number of nodes that take part in the bootstrap.
    #[must_use]
    pub fn bootstrapping_nodes(&self) -> usize {
        self.nodes - self.operators.spares
    }
}

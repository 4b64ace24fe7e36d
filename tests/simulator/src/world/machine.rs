//! Machine with a disk, a clock, and a process that may or may not run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use fastrand::Rng;
use raftkv_log::disk::SimulatedDisk;
use raftkv_log::membership::Membership;
use raftkv_log::{Log, LogReader};
use raftkv_node::jobs::StoreFiles;
use raftkv_node::startup::{Left, SimulatedDirectory};
use raftkv_protocol::{Address, Introduction, Member, NodeId, NodeName, Revision};
use raftkv_raft::{Index, Install, Time, Write, WriteNumber};
use raftkv_replica::{Output, Replica, ReplicaSettings, Token};
use raftkv_store::base::{TwinBase, TwinView};
use raftkv_store::history::History;
use raftkv_store::watch::HubSettings;
use raftkv_store::{PageReader, Store, StoreNumber};

use super::backups::PieceName;
use super::copies::Provenance;
use super::damage::{Damage, RepairStep};
use super::discovery::Heard;
use super::hangs::Hang;
use super::jobs::JobRequest;
use super::operators::OperationId;
use super::snapshots::Snapshots;
use super::tenants::CallName;
use super::volume::Volume;
use super::watch_threads::WatchThread;
use super::watchers::WatchName;
use super::workers::Workers;
use super::{Attempt, Life, Micros, ProcessId};
use crate::clock::{Clock, TRUE_RATE_PPM};
use crate::observer::Conduct;
use crate::operators::SparesCome;
use crate::plan::Plan;
use crate::random::{Stream, seed_of, stream};
use crate::schedule::{NodeSet, Remains};

/// Upper bound of the memory that a memtable uses per key, in addition to the key and its value.
const MAP_ENTRY_BYTES: u64 = 180;

/// Recipient of the answer to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waiting {
    Client { client: usize, attempt: Attempt },
    Node { origin: ProcessId, token: Token },
    Tenant(CallName),
    Watcher(WatchName),
    Visitor(u64),
    Flood(super::floods::FloodCall),
    Operator(OperationId),
    Backup(PieceName),
    Job(JobRequest),
    Script,
}

/// Running process.
pub(super) struct Process {
    pub(super) life: Life,
    /// Time of its start, by the machine's clock.
    pub(super) started: Time,
    pub(super) node: Replica,
    /// `None` before the log is created, and while a job has it.
    pub(super) log: Option<Log<SimulatedDisk>>,
    /// Lets the log wait for disk space.
    patience: Option<Arc<()>>,
    pub(super) reader: Option<LogReader<SimulatedDisk>>,
    /// Number of the current store.
    pub(super) store: StoreNumber,
    pub(super) history: History<SimulatedDisk>,
    pub(super) snapshots: Snapshots,
    pub(super) workers: Workers,
    pub(super) conduct: Conduct,
    pub(super) hang: Option<Hang>,
    pub(super) heard: Heard,
    pub(super) watches: WatchThread,
    /// Reader of pages of ranges. It keeps states open between pages.
    pub(super) pages: Arc<PageReader<TwinView>>,
    /// Received snapshot that replaces state and log. Until it is durable, nothing else is written.
    pub(super) install: Option<(Install, StoreNumber)>,
    pub(super) are_events_arranged: bool,
    /// Number of memtables whose flush has started.
    pub(super) flushes: u64,
    /// First entry of the log after a pending truncation, which waits for the running sync.
    pub(super) cut: Option<Index>,
    /// Maximum number of bytes that one poll added to the memtables.
    pub(super) largest_batch: u64,
    /// Writes that wait for the disk.
    pub(super) writes: VecDeque<Write>,
    /// Last of the writes that are appended and being synced.
    pub(super) syncing: Option<WriteNumber>,
    pub(super) last_append: Micros,
    pub(super) is_mark_arranged: bool,
    pub(super) is_poll_arranged: bool,
    pub(super) timer_at: Option<Micros>,
    /// Number of consecutive polls after which the deadline of the node was still due.
    pub(super) overdue_polls: u32,
    pub(super) waiting: BTreeMap<Token, Waiting>,
    /// Forwarded requests without a result yet.
    pub(super) forwards: BTreeSet<Token>,
    pub(super) next_token: u64,
    /// First token that must be refused, because the node knows that its state is damaged.
    pub(super) refuses_from: Option<u64>,
    pub(super) repair_steps: VecDeque<RepairStep>,
    /// Whether damaged history is being given up.
    pub(super) is_giving_up: bool,
    /// End of the history that is being given up, if its memtable was not flushed when the damage was found.
    pub(super) unflushed_damage: Option<Revision>,
}

impl Process {
    pub(super) fn new(
        (life, started): (Life, Time),
        node: Replica,
        log: Option<Log<SimulatedDisk>>,
        (store, history): (StoreNumber, History<SimulatedDisk>),
        snapshots: Snapshots,
        watches: HubSettings,
    ) -> Process {
        let mut process = Process {
            store,
            history,
            snapshots,
            workers: Workers::default(),
            conduct: Conduct::new(&node, started),
            hang: None,
            heard: Heard::default(),
            watches: WatchThread::new(watches),
            pages: Arc::default(),
            install: None,
            are_events_arranged: false,
            flushes: 0,
            cut: None,
            largest_batch: 0,
            life,
            started,
            node,
            reader: None,
            log: None,
            patience: None,
            writes: VecDeque::new(),
            syncing: None,
            last_append: 0,
            is_mark_arranged: false,
            is_poll_arranged: false,
            timer_at: None,
            overdue_polls: 0,
            waiting: BTreeMap::new(),
            forwards: BTreeSet::new(),
            next_token: 1,
            refuses_from: None,
            repair_steps: VecDeque::new(),
            is_giving_up: false,
            unflushed_damage: None,
        };
        log.into_iter().for_each(|log| process.use_log(log));
        process
    }

    pub(super) fn use_log(&mut self, mut log: Log<SimulatedDisk>) {
        (self.reader, self.patience) = (Some(log.reader()), Some(log.wait_for_space()));
        self.log = Some(log);
    }

    /// Returns whether the log exists, and neither syncs nor waits for disk space.
    pub(super) fn is_log_idle(&self) -> bool {
        self.log.is_some() && self.syncing.is_none()
    }

    /// Returns the memory that the state machine uses for records, without leases and sessions.
    pub(super) fn memtables_bytes(&self) -> u64 {
        let records = |store: &Store| store.memtables_bytes().0 - store.table_bytes();
        self.node.store().map_or(0, records)
    }

    /// Records the maximum size that a poll can have added to the memtables, as if each change had a key of
    /// its own.
    pub(super) fn note_batch(&mut self, outputs: &[Output]) {
        let added = outputs.iter().map(|effect| match effect {
            Output::Record(events) => events.size_bytes() + events.count() * MAP_ENTRY_BYTES,
            _ => 0,
        });
        self.largest_batch = self.largest_batch.max(added.sum());
    }

    /// Returns whether no write is in progress, and a mark in the log proves the earlier ones complete.
    pub(super) fn is_at_rest(&self) -> bool {
        self.is_log_idle() && self.install.is_none() && self.writes.is_empty() && !self.is_mark_arranged
    }

    pub(super) fn token(&mut self, waiting: Waiting) -> Token {
        let token = Token(self.next_token);
        self.next_token += 1;
        self.waiting.insert(token, waiting);
        token
    }
}

/// Process that is to be killed at a future point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ArmedCrash {
    pub(super) effects: u32,
    pub(super) remains: Remains,
    pub(super) down_us: u64,
}

/// One machine of the cluster.
pub(super) struct Machine {
    pub(super) slot: usize,
    pub(super) name: NodeName,
    pub(super) address: Address,
    /// The settings that a script has given it.
    pub(super) config: Option<ReplicaSettings>,
    pub(super) disk: SimulatedDisk,
    /// The same disk, with its LSM stores.
    pub(super) directory: SimulatedDirectory,
    /// The current LSM store.
    pub(super) base: TwinBase,
    /// Identity that was drawn when the disk was created.
    pub(super) identity: NodeId,
    pub(super) clock: Clock,
    pub(super) rate_ppm: u64,
    pub(super) life: Life,
    pub(super) process: Option<Process>,
    pub(super) rng: Rng,
    pub(super) disk_rng: Rng,
    pub(super) store_rng: Rng,
    pub(super) paused_until: Micros,
    pub(super) stalled_until: Micros,
    /// Additional duration of each sync, in microseconds.
    pub(super) slower_us: u64,
    pub(super) crash_at_effect: Option<ArmedCrash>,
    pub(super) crash_in_disk: Option<ArmedCrash>,
    pub(super) crash_in_flush: Option<ArmedCrash>,
    pub(super) volume: Volume,
    /// Whether the disk was corrupted. Its data may then be refused.
    pub(super) is_rotten: bool,
    /// Whether its files are intact, but must be given up: they are an older copy, or of a second cluster.
    pub(super) is_obsolete: bool,
    pub(super) damage: Damage,
    /// The files of history or log whose damage costs no state.
    pub(super) damaged_files: BTreeSet<String>,
    /// A start may have given up the history before this revision.
    pub(super) given_up: Revision,
    /// Set once a start or recovery has found no history before this revision, and would warn.
    pub(super) lost_history_before: Option<Revision>,
    /// Incarnation in which the data directory was durably put in quarantine.
    pub(super) quarantined_in: Option<Life>,
    /// Number of disk replacements. Each gives the machine a new identity.
    pub(super) wipes: u32,
    /// Whether a process has had [`Machine::identity`], so that it is no longer fresh.
    pub(super) has_run_with_identity: bool,
    /// The identity of the files beside which the node waits.
    pub(super) refused_identity: Option<NodeId>,
    /// The end of the last process, if it has asked for the next start.
    pub(super) left: Option<Left>,
    /// Number of address changes, and whether the cluster has yet to store the current address.
    pub(super) moves: u32,
    pub(super) is_moving: bool,
    /// Latest committed members that the node has reported.
    pub(super) known_members: Option<Membership>,
    /// Whether the machine is permanently stopped.
    pub(super) is_given_up: bool,
    /// Whether it is a further machine, or has a log of another cluster than the chosen one. Clients do not use it then.
    pub(super) is_left_out: bool,
    pub(super) provenance: Provenance,
    /// Incarnation in which the data directory was durably fenced.
    pub(super) fenced_in: Option<Life>,
    /// The further machine that has its address for now.
    pub(super) displaced_by: Option<usize>,
    /// Grows whenever its files are replaced, so that an event for the former ones is ignored.
    pub(super) uses: u32,
    /// The members in a directory that it has moved aside.
    pub(super) former_members: Vec<Member>,
    /// The machines in its `--peers`; `None`: those of the plan.
    pub(super) peers: Option<NodeSet>,
    /// Slot that receives its join requests, if it is to join a running cluster.
    pub(super) joins: Option<usize>,
}

impl Machine {
    pub(super) fn new(plan: &Plan, slot: usize) -> Machine {
        let mut rng = stream(plan.seed, Stream::Machine, slot as u64);
        let offset_us = rng.u64(..3_600_000_000);
        let drift = plan.clock_drift_ppm;
        let rate_ppm = TRUE_RATE_PPM - drift + rng.u64(..=2 * drift);
        let disk = SimulatedDisk::new(seed_of(plan.seed, Stream::Disk, slot as u64));
        Machine {
            slot,
            name: name(slot),
            address: address(slot, 0),
            config: None,
            directory: SimulatedDirectory::new(disk.clone()),
            volume: Volume::of(&disk, plan.disk.volume_bytes),
            disk,
            base: TwinBase::new(),
            identity: identity(plan, slot, 0),
            clock: Clock::new(offset_us, rate_ppm),
            rate_ppm,
            life: 0,
            process: None,
            rng,
            disk_rng: stream(plan.seed, Stream::Disk, 1000 + slot as u64),
            store_rng: stream(plan.seed, Stream::Store, slot as u64),
            paused_until: 0,
            stalled_until: 0,
            slower_us: 0,
            crash_at_effect: None,
            crash_in_disk: None,
            crash_in_flush: None,
            is_rotten: false,
            is_obsolete: false,
            damage: Damage::default(),
            damaged_files: BTreeSet::new(),
            given_up: Revision(0),
            lost_history_before: None,
            quarantined_in: None,
            wipes: 0,
            has_run_with_identity: false,
            refused_identity: None,
            left: None,
            moves: 0,
            is_moving: false,
            known_members: None,
            is_given_up: false,
            is_left_out: false,
            provenance: Provenance::Own,
            fenced_in: None,
            displaced_by: None,
            uses: 0,
            former_members: Vec::new(),
            peers: None,
            joins: match plan.operators.spares_come {
                SparesCome::Asking => {
                    (slot >= plan.bootstrapping_nodes()).then(|| slot % plan.bootstrapping_nodes())
                }
                SparesCome::Named => None,
            },
        }
    }

    /// Returns the running process, if its incarnation is still `life`.
    pub(super) fn process_of(&mut self, life: Life) -> Option<&mut Process> {
        self.process.as_mut().filter(|process| process.life == life)
    }

    /// Returns the files of the store on which the process runs.
    pub(super) fn files(&self, life: Life) -> Option<StoreFiles<SimulatedDirectory>> {
        let process = self.process.as_ref().filter(|process| process.life == life)?;
        Some(StoreFiles {
            number: process.store,
            base: self.base.clone(),
            history: process.history.clone(),
            disk: self.disk.clone(),
        })
    }

    pub(super) fn process_id(&self) -> Option<ProcessId> {
        let life = self.process.as_ref()?.life;
        Some(ProcessId {
            slot: self.slot,
            life,
        })
    }

    pub(super) fn has_lost_data(&self) -> bool {
        self.is_rotten || self.is_obsolete
    }

    /// Returns the identity whose data is still complete.
    pub(super) fn good_identity(&self) -> Option<raftkv_raft::NodeId> {
        (!self.has_lost_data() && !self.is_left_out && self.displaced_by.is_none())
            .then_some(raftkv_raft::NodeId(self.identity.0))
    }

    /// Replaces the disk by an empty one with a new identity. The process must not be running.
    pub(super) fn replace_disk(&mut self, plan: &Plan) {
        self.disk.wipe();
        self.base = TwinBase::new();
        self.directory.bases().clear();
        self.wipes += 1;
        self.has_run_with_identity = false;
        self.left = None;
        self.forget_files();
        self.identity = identity(plan, self.slot, self.wipes);
    }

    /// Forgets what was true of the former files.
    pub(super) fn forget_files(&mut self) {
        self.refused_identity = None;
        (self.is_rotten, self.is_obsolete) = (false, false);
        self.damage = Damage::default();
        self.quarantined_in = None;
        self.is_left_out = false;
        (self.provenance, self.fenced_in) = (Provenance::Own, None);
        self.uses += 1;
        self.former_members.clear();
        // A node that joins on the new disk reports its own address.
        self.is_moving = false;
        self.known_members = None;
        self.is_given_up = false;
    }
}

pub(super) fn name(slot: usize) -> NodeName {
    NodeName::from(format!("node{}", slot + 1).as_str())
}

/// Returns the address of a machine after this number of changes.
pub(super) fn address(slot: usize, moves: u32) -> Address {
    Address::from(format!("10.{}.{}.{}:7000", moves / 256, moves % 256, slot + 1).as_str())
}

/// Returns the identity in the data directory on a machine's disk, after this number of replacements.
pub(super) fn identity(plan: &Plan, slot: usize, wipes: u32) -> NodeId {
    let which = (slot as u64) << 32 | u64::from(wipes);
    NodeId(seed_of(plan.seed, Stream::Identity, which) | 1)
}

/// Returns the configuration of a node at its start.
pub(super) fn node_config(plan: &Plan, machines: &[Machine], slot: usize) -> ReplicaSettings {
    let machine = &machines[slot];
    if let Some(config) = &machine.config {
        return config.clone();
    }
    let is_alone = slot == 0 && machine.life == 1;
    let named = match plan.operators.spares_come {
        SparesCome::Named if !is_alone => plan.nodes,
        SparesCome::Named | SparesCome::Asking => plan.bootstrapping_nodes(),
    };
    // The server does not accept `--peers` and `--join` together.
    let is_peer = |peer: &&Machine| {
        machine.joins.is_none()
            && machine
                .peers
                .map_or(peer.slot < named, |peers| peers.contains(peer.slot))
    };
    let mut peers: Vec<_> = machines
        .iter()
        .filter(is_peer)
        .map(|peer| (peer.name.clone(), peer.address.clone()))
        .collect();
    peers.sort();
    let introduction = Introduction {
        name: machine.name.clone(),
        identity: machine.identity,
        address: machine.address.clone(),
        http: None,
        peers,
        heard: Vec::new(),
        initialized: None,
    };
    ReplicaSettings {
        raft: plan.raft.config(slot),
        max_pending_requests: plan.max_pending_requests,
        page_readers: plan.store.page_readers.unwrap_or(4),
        store: plan.store.config(),
        retention: plan.store.retention(),
        scrub: plan.scrub.config(),
        join: Vec::from_iter(machine.joins.map(|at| machines[at].address.clone())),
        leader_wait: std::time::Duration::from_micros(plan.leader_wait_us),
        ..ReplicaSettings::new(introduction)
    }
}

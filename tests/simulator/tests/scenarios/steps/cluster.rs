//! Settings of nodes, ready clusters, and the moves that several scenarios share.

use std::time::Duration;

use raftkv_log::LogDamage;
use raftkv_log::membership::Membership;
use raftkv_protocol::{
    Address, ClusterId, Consistency, Introduction, Member, NodeId, NodeName, PeerMessage, Request, Response,
    Urls,
};
use raftkv_replica::cold_files::FilesChecked;
use raftkv_replica::{Handled, Hop, Input, ReadOptions, ReplicaSettings, RetentionConfig, Token};
pub(crate) use raftkv_simulator::{Cluster, Rot};
use raftkv_store::StoreConfig;
use raftkv_store::client::ClientKey;
use raftkv_store::history::HistoryLimits;

use super::{command, get, put};

/// How long the request of a move may wait for its answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// Moves that consist of those of the world.
pub(crate) trait Moves: Sized {
    /// The cluster that makes the moves.
    fn cluster(&mut self) -> &mut Cluster;

    /// Three nodes of one cluster that have elected a leader.
    fn ready(seed: u64) -> Cluster {
        Cluster::ready_with((1..=3).map(|number| config(number, &[1, 2, 3])).collect(), seed)
    }

    /// A ready cluster of nodes with these settings.
    fn ready_with(configs: Vec<ReplicaSettings>, seed: u64) -> Cluster {
        let machines = 0..configs.len();
        let mut cluster = Cluster::new(configs, seed);
        machines.for_each(|machine| cluster.start(machine));
        cluster.run_until("all nodes are ready", Cluster::all_ready);
        cluster
    }

    /// Delivers a peer message as if another node had sent it.
    fn inject(&mut self, to: usize, message: PeerMessage) {
        self.cluster().tell(to, Input::Peer(message));
    }

    /// Asks the node to shut down.
    fn shut_down(&mut self, machine: usize) {
        self.cluster().tell(machine, Input::Shutdown);
    }

    /// Restarts a node with these URLs.
    fn advertise(&mut self, machine: usize, urls: Urls) {
        self.cluster()
            .start_with(machine, |start| start.settings.urls = urls);
        self.cluster()
            .run_until("all nodes are ready", Cluster::all_ready);
    }

    /// Makes the node's state deviate from its log.
    fn corrupt(&mut self, machine: usize) {
        self.cluster().node_mut(machine).corrupt_state();
    }

    /// Tells the node that a file of its state is damaged.
    fn damage_state(&mut self, machine: usize) {
        let (now, cause) = (self.cluster().now, "a bad file".to_owned());
        let handled = self
            .cluster()
            .node_mut(machine)
            .handle(now, Input::StateDamaged { cause });
        assert_eq!(handled, Handled::Accepted);
    }

    /// Tells the node that a check has found this damage in its log.
    fn damage_log(&mut self, machine: usize, damage: LogDamage) {
        let (checked, of_log) = (FilesChecked::default(), Some(damage));
        self.cluster()
            .tell(machine, Input::FilesChecked { checked, of_log });
    }

    /// Sends a request as a node that forwards it.
    fn ask_last_hop(&mut self, machine: usize, request: Request) -> Token {
        let token = self.cluster().enqueue(machine, request, Hop::Last, PATIENCE);
        self.cluster().settle(machine);
        token
    }

    /// Sends one get for all keys.
    fn ask_keys(&mut self, machine: usize, keys: &[String]) -> Token {
        let read = ReadOptions {
            further_keys: Some(keys[1..].iter().map(|key| key.clone().into()).collect()),
            ..ReadOptions::default()
        };
        let request = get(&keys[0], Consistency::Linearizable);
        let token = self
            .cluster()
            .enqueue_with(machine, request, (Hop::First, PATIENCE), read);
        self.cluster().settle(machine);
        token
    }

    /// Sends a read for each client to the first node, in one batch. Returns the clients in the order of their answers.
    fn read_as(&mut self, clients: &[ClientKey], request: &Request) -> Vec<(ClientKey, Response)> {
        let cluster = self.cluster();
        cluster.slow_down(
            0,
            |input| matches!(input, Input::PageRead { .. }),
            Duration::from_millis(1),
        );
        let ask = |client: &ClientKey| {
            let (client, further_keys) = (client.clone(), None);
            let read = ReadOptions {
                client: client.clone(),
                further_keys,
            };
            (
                client,
                cluster.enqueue_with(0, request.clone(), (Hop::First, PATIENCE), read),
            )
        };
        let asked = Vec::from_iter(clients.iter().map(ask));
        let before = cluster.answered.len();
        asked.iter().for_each(|(_, token)| drop(cluster.wait(*token)));
        let client_of = |token: &Token| asked.iter().find(|(_, own)| own == token).unwrap().0.clone();
        let answered = cluster.answered[before..].iter();
        answered
            .map(|token| (client_of(token), cluster.answers[token].clone()))
            .collect()
    }

    /// Replaces the data directory by a restored one, or by a recovered one if there is no `backup`. Its key `backup` has
    /// that number as its value.
    fn restore(&mut self, machine: usize, backup: Option<u64>) {
        let old = (1..=3).map(|number| Member {
            name: name(number),
            identity: NodeId(number as u64),
            address: address(number),
            http: None,
            voter: true,
        });
        self.restore_from(machine, backup, &Membership::of(ClusterId(1), old.collect()));
    }

    /// Like [`Moves::restore`], with the members of the backup.
    fn restore_from(&mut self, machine: usize, backup: Option<u64>, old: &Membership) {
        let content = command(put("backup", &backup.unwrap_or_default().to_string()));
        self.cluster().restore_with(machine, backup, old, &content);
    }
}

impl Moves for Cluster {
    fn cluster(&mut self) -> &mut Cluster {
        self
    }
}

/// The name of node `number`.
pub(crate) fn name(number: usize) -> NodeName {
    NodeName::from(format!("node{number}").as_str())
}

/// The address of node `number`.
pub(crate) fn address(number: usize) -> Address {
    Address::from(format!("127.0.0.1:700{number}").as_str())
}

/// Settings of node `number` with `listed` as its peers.
pub(crate) fn config(number: usize, listed: &[usize]) -> ReplicaSettings {
    let mut settings = ReplicaSettings::new(Introduction {
        name: name(number),
        identity: NodeId(100 + number as u64),
        address: address(number),
        http: None,
        peers: Vec::from_iter(listed.iter().map(|number| (name(*number), address(*number)))),
        heard: Vec::new(),
        initialized: None,
    });
    settings.scrub.interval = None;
    settings
}

/// Tiny limits: nearly every batch fills a memtable, and memory keeps nothing that is flushed.
pub(crate) fn tiny(number: usize) -> ReplicaSettings {
    ReplicaSettings {
        store: StoreConfig {
            memtables_bytes: 1600,
            cache_bytes: 1000,
        },
        retention: RetentionConfig {
            freeze_log_bytes: 1000,
            log_tail_bytes: 500,
            log_tail_entries: 5,
            history: HistoryLimits {
                max_age_us: u64::MAX,
                max_events: 40,
                max_bytes: u64::MAX,
            },
            reserve_bytes: 1000,
            ..RetentionConfig::default()
        },
        ..config(number, &[1, 2, 3])
    }
}

/// The usual settings of three nodes.
pub(crate) fn usual() -> Vec<ReplicaSettings> {
    (1..=3).map(|number| config(number, &[1, 2, 3])).collect()
}

/// The start of 2026 in UTC, in microseconds since 1970.
pub(crate) const NEW_YEAR_US: u64 = 1_767_225_600_000_000;

/// A cluster whose machines know the wall-clock time from the start.
pub(crate) fn timed(configs: Vec<ReplicaSettings>) -> Cluster {
    let mut cluster = Cluster::new(configs, 5);
    for machine in 0..3 {
        start_with_wall_clock(&mut cluster, machine);
    }
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    cluster
}

/// Starts a machine and tells it that the world began at [`NEW_YEAR_US`].
pub(crate) fn start_with_wall_clock(cluster: &mut Cluster, machine: usize) {
    cluster.start(machine);
    cluster.tell(
        machine,
        Input::WallClock {
            origin_us: NEW_YEAR_US,
        },
    );
}

/// Three ready nodes with [`tiny`] limits.
pub(crate) fn ready(seed: u64) -> Cluster {
    let mut cluster = Cluster::new((1..=3).map(tiny).collect(), seed);
    (0..3).for_each(|machine| cluster.start(machine));
    cluster.run_until("all nodes are ready", Cluster::all_ready);
    cluster
}

/// Starts each of the machines.
pub(crate) fn start_each(cluster: &mut Cluster, machines: impl IntoIterator<Item = usize>) {
    machines.into_iter().for_each(|machine| cluster.start(machine));
}

/// Kills each of the machines.
pub(crate) fn kill_each(cluster: &mut Cluster, machines: impl IntoIterator<Item = usize>) {
    machines.into_iter().for_each(|machine| cluster.kill(machine));
}

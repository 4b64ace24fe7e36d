//! Settings of nodes, requests to them, and the moves that several scenarios share.

use std::time::Duration;

use bytes::Bytes;
use raftkv_core::client::ClientKey;
use raftkv_core::cold_files::FilesChecked;
use raftkv_core::internal::{Handled, Input, ReadOptions};
use raftkv_core::log::LogDamage;
use raftkv_core::membership::Membership;
use raftkv_core::replica::{Hop, NodeConfig, RetentionConfig, ScrubConfig, Token};
use raftkv_core::store::StoreConfig;
use raftkv_protocol::internal::Message;
use raftkv_protocol::{
    Address, Answer, CheckedCommand, ClusterId, Command, Condition, Consistency, ErrorCode, Introduction,
    Limits, Member, NodeId, NodeName, PeerMessage, Record, Request, Response, Urls,
};
use raftkv_raft as raft;
pub(super) use raftkv_simulator::simulation::{Cluster, Rot};

const PATIENCE: Duration = Duration::from_secs(5);

/// Moves that consist of those of the world.
pub(super) trait Moves: Sized {
    fn cluster(&mut self) -> &mut Cluster;

    /// Three nodes of one cluster that have elected a leader.
    fn ready(seed: u64) -> Cluster {
        Cluster::ready_with((1..=3).map(|number| config(number, &[1, 2, 3])).collect(), seed)
    }

    /// A ready cluster of nodes with these settings.
    fn ready_with(configs: Vec<NodeConfig>, seed: u64) -> Cluster {
        let machines = 0..configs.len();
        let mut cluster = Cluster::new(configs, seed);
        machines.for_each(|machine| cluster.start(machine));
        cluster.run_until("all nodes are ready", Cluster::all_ready);
        cluster
    }

    /// Delivers a peer message as if another node had sent it.
    fn inject(&mut self, to: usize, message: PeerMessage) {
        self.cluster().tell(to, Message::from_released(message).into());
    }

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

    fn damage_state(&mut self, machine: usize) {
        let (now, cause) = (self.cluster().now, "a bad file".to_owned());
        let handled = self
            .cluster()
            .node_mut(machine)
            .handle(now, Input::StateDamaged { cause });
        assert_eq!(handled, Handled::Accepted);
    }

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

pub(super) fn command(write: Request) -> CheckedCommand {
    match write {
        Request::Write(command) => command,
        other => panic!("expected a write, got {other:?}"),
    }
}

pub(super) fn name(number: usize) -> NodeName {
    NodeName::from(format!("node{number}").as_str())
}

pub(super) fn address(number: usize) -> Address {
    Address::from(format!("127.0.0.1:700{number}").as_str())
}

/// Settings of node `number` with `listed` as its peers.
pub(super) fn config(number: usize, listed: &[usize]) -> NodeConfig {
    NodeConfig {
        introduction: Introduction {
            name: name(number),
            identity: NodeId(100 + number as u64),
            address: address(number),
            http: None,
            peers: listed
                .iter()
                .map(|number| (name(*number), address(*number)))
                .collect(),
            heard: Vec::new(),
            formed: None,
        },
        join: None,
        raft: raft::Config::default(),
        limits: Limits::default(),
        max_pending_requests: 100,
        page_readers: 4,
        leader_wait: Duration::from_secs(1),
        store: StoreConfig::default(),
        retention: RetentionConfig::default(),
        scrub: ScrubConfig {
            interval: None,
            ..ScrubConfig::default()
        },
        version: "test".to_owned(),
    }
}

pub(super) fn put(key: &str, value: &str) -> Request {
    put_with_ttl(key, value, None)
}

pub(super) fn put_with_ttl(key: &str, value: &str, ttl_ms: Option<u64>) -> Request {
    let command = Command::Put {
        key: key.as_bytes(),
        value: value.as_bytes(),
        condition: Condition::Always,
        ttl_ms,
    };
    Request::Write(CheckedCommand::new(&command, &Limits::default()).unwrap())
}

pub(super) fn put_if(key: &str, value: &str, condition: Condition) -> Request {
    let command = Command::Put {
        key: key.as_bytes(),
        value: value.as_bytes(),
        condition,
        ttl_ms: None,
    };
    Request::Write(CheckedCommand::new(&command, &Limits::default()).unwrap())
}

pub(super) fn delete(key: &str) -> Request {
    let command = Command::Delete {
        key: key.as_bytes(),
        condition: Condition::Always,
    };
    Request::Write(CheckedCommand::new(&command, &Limits::default()).unwrap())
}

pub(super) fn get(key: &str, consistency: Consistency) -> Request {
    let key = Bytes::copy_from_slice(key.as_bytes());
    Request::Get { key, consistency }
}

pub(super) fn code(response: &Response) -> Option<ErrorCode> {
    response.outcome.as_ref().err().map(|failure| failure.code)
}

pub(super) fn found(response: &Response) -> Option<&Record> {
    match &response.outcome {
        Ok(Answer::Found(record)) => Some(record),
        Ok(Answer::Read { record, .. }) => record.as_ref(),
        Ok(Answer::NotFound) => None,
        other => panic!("expected a read's answer, got {other:?}"),
    }
}

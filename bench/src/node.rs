//! Complete node of a group of one: from the request to its answer, without disk and sockets.

use std::hint::black_box;
use std::time::Duration;

use raftkv_protocol::{Address, CheckedCommand, Introduction, NodeId, NodeName, Request};
use raftkv_raft::Time;
use raftkv_replica::{
    Found, Hop, Input, Output, Patience, ReadOptions, Replica, ReplicaSettings, RetentionConfig, Start, Token,
};
use raftkv_store::StoreConfig;

use crate::commands::{put as put_command, scattered};
use crate::{BATCH, Operation};

const SEED: u64 = 7;
const TIMEOUT: Duration = Duration::from_secs(5);

/// Measures a batch of puts that arrive together. They are proposed, reported as durable, applied and
/// answered.
#[must_use]
pub fn put() -> Operation {
    let mut single = Single::new();
    let commands: Vec<CheckedCommand> = (0..BATCH as u64)
        .map(|number| put_command(scattered(number)))
        .collect();
    Box::new(move || single.put(&commands))
}

struct Single {
    node: Replica,
    now: Time,
    tokens: u64,
    outputs: Vec<Output>,
}

impl Single {
    /// Returns a node that has bootstrapped its cluster and accepts writes.
    fn new() -> Single {
        let start = Start {
            settings: config(),
            restored: None,
            found: Found::default(),
            seed: SEED,
            now: Time(0),
        };
        let node = Replica::new(start).expect("the settings are valid");
        let mut single = Single {
            node,
            now: Time(0),
            tokens: 0,
            outputs: Vec::new(),
        };
        while !single.node.status(single.now).ready {
            let next = single.node.next_deadline();
            assert!(next != Time::NEVER, "the node has further work until it is ready");
            single.now = next.max(single.now);
            single.work();
        }
        single
    }

    fn put(&mut self, commands: &[CheckedCommand]) {
        self.now = self.now.after(Duration::from_micros(100));
        for command in commands {
            self.tokens += 1;
            let request = Input::Request {
                token: Token(self.tokens),
                request: Request::Write(command.clone()),
                hop: Hop::First,
                deadline: self.now.after(TIMEOUT),
                patience: Patience::Election,
                read: ReadOptions::default(),
            };
            self.node.handle(self.now, request);
        }
        assert_eq!(self.work(), commands.len(), "every request is answered");
    }

    /// Polls the node and carries out its effects until none are left. Returns the number of answers.
    fn work(&mut self) -> usize {
        let mut answers = 0;
        loop {
            self.node.poll(self.now, &mut self.outputs);
            if self.outputs.is_empty() {
                return answers;
            }
            for output in self.outputs.drain(..) {
                let input = match output {
                    Output::Write(write) => Input::Persisted(write.number),
                    Output::CreateLog { .. } => Input::LogCreated,
                    Output::Answer { response, .. } => {
                        assert!(black_box(response).outcome.is_ok(), "a put succeeds");
                        answers += 1;
                        continue;
                    }
                    // There are no peers, all data is in memory, and no flush ever runs.
                    other => {
                        drop(black_box(other));
                        continue;
                    }
                };
                self.node.handle(self.now, input);
            }
        }
    }
}

fn config() -> ReplicaSettings {
    let (name, address) = (NodeName::from("node1"), Address::from("127.0.0.1:7001"));
    let introduction = Introduction {
        name: name.clone(),
        identity: NodeId(1),
        address: address.clone(),
        http: None,
        peers: vec![(name, address)],
        heard: Vec::new(),
        initialized: None,
    };
    ReplicaSettings {
        max_pending_requests: 2 * BATCH,
        store: StoreConfig {
            memtables_bytes: u64::MAX,
            ..StoreConfig::default()
        },
        retention: RetentionConfig {
            freeze_log_bytes: u64::MAX,
            freeze_age: Duration::MAX,
            ..RetentionConfig::default()
        },
        ..ReplicaSettings::new(introduction)
    }
}

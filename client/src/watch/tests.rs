//! Tests of watches whose connections stay open but are silent.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use raftkv_protocol::{ClientRequest, KeySpan, Request, RequestId, Revision, WatchControl, WatchStart};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{interval, timeout};

use super::{Watch, WatchItem};
use crate::builder::Writes;
use crate::client::Client;
use crate::endpoint::Dialling;
use crate::fake_server::forwarder::Forwarder;
use crate::fake_server::{Act, FakeServer, PATIENCE, change, member, progress};
use crate::silence::Silence;

/// Short times for tests, but long enough for a busy machine.
const SILENCE: Silence = Silence {
    connecting: Duration::from_millis(300),
    connection: Duration::from_millis(200),
    status: Duration::from_millis(300),
    watch: Duration::from_millis(500),
    heartbeat: Duration::from_millis(50),
};

const NODES: usize = 3;

/// Watches of a node, each with the next revision to send.
type Watches = Arc<Mutex<Vec<(RequestId, u64)>>>;

struct Node {
    server: FakeServer,
    forwarder: Forwarder,
    watches: Watches,
}

/// Nodes that are reached through forwarders, and a writer that creates one revision after the other.
struct Cluster {
    nodes: Arc<Vec<Node>>,
    head: Arc<Mutex<u64>>,
    writer: AbortHandle,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.writer.abort();
    }
}

impl Node {
    async fn start(head: Arc<Mutex<u64>>) -> Node {
        let watches = Watches::default();
        let server = FakeServer::start({
            let watches = Arc::clone(&watches);
            move |request| react(request, &mut watches.lock().unwrap(), *head.lock().unwrap())
        })
        .await;
        Node {
            forwarder: Forwarder::start(server.address()).await,
            server,
            watches,
        }
    }

    fn tell(&self, head: u64) {
        for (watch, next) in self.watches.lock().unwrap().iter_mut() {
            while *next <= head {
                self.server.say(*watch, change("key", *next));
                *next += 1;
            }
        }
    }
}

fn react(request: &ClientRequest, watches: &mut Vec<(RequestId, u64)>, head: u64) -> Vec<Act> {
    match &request.request {
        Ok(Request::Watch(watch)) => {
            let next = match watch.start {
                WatchStart::Revision(next) => next.0,
                WatchStart::Now | WatchStart::Snapshot => head + 1,
            };
            watches.push((request.id, next));
            vec![Act::Answer(request.id, progress(next - 1))]
        }
        Ok(Request::WatchControl(WatchControl::Cancel)) => {
            watches.retain(|(watch, _)| *watch != request.id);
            Vec::new()
        }
        _ => Vec::new(),
    }
}

impl Cluster {
    async fn start() -> Cluster {
        let head = Arc::new(Mutex::new(0));
        let mut nodes = Vec::new();
        for _ in 0..NODES {
            nodes.push(Node::start(Arc::clone(&head)).await);
        }
        let nodes = Arc::new(nodes);
        let writing = {
            let (nodes, head) = (Arc::clone(&nodes), Arc::clone(&head));
            async move {
                let mut ticks = interval(SILENCE.heartbeat);
                loop {
                    ticks.tick().await;
                    let mut head = head.lock().unwrap();
                    *head += 1;
                    nodes.iter().for_each(|node| node.tell(*head));
                }
            }
        };
        let writer = tokio::spawn(writing).abort_handle();
        Cluster { nodes, head, writer }
    }

    /// Lets the nodes report each other as members.
    fn form(&self) {
        let names = ["node1", "node2", "node3"];
        let nodes = names.iter().zip(self.nodes.iter());
        let members: Vec<_> = nodes
            .map(|(name, node)| member(name, node.forwarder.address()))
            .collect();
        for node in self.nodes.iter() {
            node.server
                .set_status(|status| status.members.clone_from(&members));
        }
    }

    fn client(&self, given: usize, connections: usize) -> Client {
        let given: Vec<_> = self.nodes[..given]
            .iter()
            .map(|node| node.forwarder.address().clone())
            .collect();
        let dialling = Dialling {
            connections: NonZeroUsize::new(connections).unwrap(),
            tls: None,
            trust: crate::connection::Trust::default(),
            credentials: None,
            silence: SILENCE,
            home: crate::home::Home::default(),
        };
        Client::new(
            &given,
            dialling,
            crate::client::Attempts::default(),
            PATIENCE,
            Writes::AtMostOnce,
        )
    }

    /// Reads changes until all are read that had happened at the time of the call. Fails if a change is
    /// missing or duplicate.
    async fn catch_up(&self, watch: &mut Watch, last: &mut u64) {
        let head = *self.head.lock().unwrap();
        while *last <= head {
            match watch.next().await.unwrap().unwrap() {
                WatchItem::Change(event) => {
                    assert_eq!(event.revision().0, *last + 1);
                    *last += 1;
                }
                other => panic!("expected a change, got {other:?}"),
            }
        }
    }
}

fn watch_of(client: &Client) -> Watch {
    client
        .watch(KeySpan::prefix(b""))
        .from_revision(Revision(1))
        .stream()
}

#[tokio::test]
async fn a_watch_resumes_wherever_a_node_is_left() {
    let mut runs = JoinSet::new();
    for seed in 0..16 {
        runs.spawn(async move {
            let mut rng = Rng::with_seed(seed);
            let cluster = Cluster::start().await;
            cluster.form();
            let client = cluster.client(NODES, rng.usize(1..=3));
            let (mut watch, mut last) = (watch_of(&client), 0);
            for round in 0..3 {
                let healthy = rng.usize(..NODES);
                for (index, node) in cluster.nodes.iter().enumerate() {
                    node.forwarder.set_frozen(index != healthy && rng.u8(..4) > 0);
                }
                let resumed = timeout(PATIENCE, cluster.catch_up(&mut watch, &mut last)).await;
                assert!(resumed.is_ok(), "seed {seed}, round {round}: stuck at {last}");
            }
        });
    }
    runs.join_all().await;
}

#[tokio::test]
async fn a_quiet_watch_learns_the_members_that_it_needs_later() {
    let cluster = Cluster::start().await;
    let client = cluster.client(1, 1);
    let (mut watch, mut last) = (watch_of(&client), 0);
    let first = &cluster.nodes[0];
    let learnt = async {
        // The first status request comes too early to learn other members.
        while first.server.seen().statuses == 0 {
            cluster.catch_up(&mut watch, &mut last).await;
        }
        cluster.form();
        let asked = first.server.seen().statuses;
        while first.server.seen().statuses == asked {
            cluster.catch_up(&mut watch, &mut last).await;
        }
        // The answer arrives before further changes.
        cluster.catch_up(&mut watch, &mut last).await;
        first.forwarder.set_frozen(true);
        cluster.catch_up(&mut watch, &mut last).await;
        cluster.catch_up(&mut watch, &mut last).await;
    };
    timeout(PATIENCE, learnt).await.unwrap();
}

#[tokio::test]
async fn a_silent_connection_is_made_anew() {
    let cluster = Cluster::start().await;
    let client = cluster.client(1, 1);
    let (mut watch, mut last) = (watch_of(&client), 0);
    for _ in 0..2 {
        let resumed = timeout(PATIENCE, cluster.catch_up(&mut watch, &mut last)).await;
        resumed.unwrap();
        cluster.nodes[0].forwarder.forget_connections();
    }
}

//! Time without writes after a fault, measured alike for raftkv and etcd.
//!
//! Three nodes with default timeouts run on loopback, connected through proxies. Both stores are used through
//! etcd's JSON gateway.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use raftkv_harness::proxy::Network;
use raftkv_harness::{
    Certificates, Deadline, HttpClient, NODE_NAMES, Node, NodeFlags, PortBlock, Reply, wait_for,
};
use raftkv_protocol::NodeId;
use tempfile::TempDir;

pub(crate) const NODES: usize = 3;

/// Interval between attempts to write, and so the resolution of a result.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(20);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const GIVE_UP_SECONDS: u64 = 60;

/// Server program of a store.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Program {
    /// Path of raftkv's server.
    Raftkv(PathBuf),
    /// Path of etcd.
    Etcd(PathBuf),
}

/// Fault of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The process is killed, so its connections are reset.
    Kill,
    /// The process is stopped by a signal.
    Pause,
    /// The links to the other nodes carry nothing.
    Partition,
    /// The process is killed, and the other nodes notice nothing but silence.
    PowerCut,
}

/// Role of the node that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    /// The leader.
    Leader,
    /// The node after the leader.
    Follower,
}

/// A fault with its duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    /// Kind of fault.
    pub fault: Fault,
    /// Node that is hit.
    pub victim: Victim,
    /// Time after which the fault ends, whether writes succeed by then or not.
    pub length: Duration,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = match self.fault {
            Fault::Kill => "kill",
            Fault::Pause => "pause",
            Fault::Partition => "partition",
            Fault::PowerCut => "power cut",
        };
        let victim = match self.victim {
            Victim::Leader => "the leader",
            Victim::Follower => "a follower",
        };
        write!(f, "{fault} of {victim} for {} s", self.length.as_secs_f64())
    }
}

/// A running store. Dropping it stops the nodes and then removes their data: fields are dropped in this order.
#[derive(Debug)]
pub struct Store {
    pub(crate) program: Program,
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    ports: PortBlock,
    directory: TempDir,
}

impl Store {
    /// Starts a new cluster with its data in a subdirectory of `parent`, and waits until each node takes writes.
    ///
    /// # Panics
    /// Panics if the cluster does not start.
    #[must_use]
    pub fn start(program: Program, parent: &Path) -> Store {
        Store::start_with(program, parent, &[])
    }

    /// Like [`Store::start`], with more flags for each node.
    pub(crate) fn start_with(program: Program, parent: &Path, more: &[&str]) -> Store {
        Store::start_adjusted(program, parent, |node, _| node.add_flags(more))
    }

    /// Like [`Store::start_with`], but each node also serves clients with TLS, at [`Store::tls_port`].
    pub(crate) fn start_with_tls(
        program: Program,
        parent: &Path,
        certificates: &Certificates,
        flags: &[&str],
    ) -> Store {
        let (addresses, certificate, key, more) = match program {
            Program::Raftkv(_) => ("--http", "--tls-cert", "--tls-key", &["--tls-peers", "off"][..]),
            Program::Etcd(_) => ("--listen-client-urls", "--cert-file", "--key-file", &[][..]),
        };
        Store::start_adjusted(program, parent, |node, tls_port| {
            let urls = format!("{},https://127.0.0.1:{tls_port}", node.url(""));
            node.remove_flag(addresses);
            node.add_flags(&[addresses, &urls]);
            node.add_flags(&[
                certificate,
                &certificates.path("node.pem"),
                key,
                &certificates.path("node.key"),
            ]);
            node.add_flags(&[more, flags].concat());
        })
    }

    pub(crate) fn tls_port(&self, node: usize) -> u16 {
        self.ports.port(2 * NODES + node)
    }

    /// `adjust` gets each node before its start, with its port for TLS.
    fn start_adjusted(program: Program, parent: &Path, adjust: impl Fn(&mut Node, u16)) -> Store {
        let ports = PortBlock::take().unwrap_or_else(|error| panic!("{error}"));
        let directory = tempfile::tempdir_in(parent).expect("a temporary directory");
        let peer_ports: Vec<u16> = (0..NODES).map(|node| ports.port(NODES + node)).collect();
        let network = Network::start(&peer_ports).expect("proxies on free ports");
        let node = |node: usize| {
            let flags = flags(&program, node, (ports.port(node), peer_ports[node]), &network);
            let tls_port = ports.port(2 * NODES + node);
            let mut node = Node::new(flags, directory.path());
            adjust(&mut node, tls_port);
            node
        };
        let nodes = (0..NODES).map(node).collect();
        let mut store = Store {
            program,
            nodes,
            network,
            ports,
            directory,
        };
        (0..NODES).for_each(|node| store.start_node(node));
        store.wait_until_whole();
        for node in 0..NODES {
            let identity = wait_for("an identity", give_up(), || {
                store.identity(node).ok_or("no answer")
            });
            store.network.introduce(NodeId(identity), node);
        }
        store
    }

    /// Returns the time from the start of an outage until one of the other nodes acknowledges a write. All nodes
    /// take writes again afterwards.
    ///
    /// # Panics
    /// Panics if the cluster does not recover.
    pub fn suffer(&mut self, outage: Outage) -> Duration {
        let leader = self.wait_for_leader();
        let victim = match outage.victim {
            Victim::Leader => leader,
            Victim::Follower => (leader + 1) % NODES,
        };
        let others = self.clients(|node| node != victim);
        self.begin(outage.fault, victim);
        let begun = Instant::now();
        let gap = thread::scope(|scope| {
            let written = scope.spawn(|| first_write(&others));
            thread::sleep(outage.length);
            self.end(outage.fault, victim);
            written.join().expect("a write succeeds") - begun
        });
        self.wait_until_whole();
        gap
    }

    /// Kills all nodes and starts them again. Returns the time from their start until the first write.
    ///
    /// # Panics
    /// Panics if the cluster does not recover.
    pub fn restart(&mut self) -> Duration {
        self.nodes.iter_mut().for_each(Node::kill9);
        let begun = Instant::now();
        (0..NODES).for_each(|node| self.start_node(node));
        let gap = first_write(&self.clients(|_| true)) - begun;
        self.wait_until_whole();
        gap
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn wait_for_leader(&self) -> usize {
        wait_for("a leader", give_up(), || self.leader().ok_or("none"))
    }

    fn begin(&mut self, fault: Fault, node: usize) {
        if matches!(fault, Fault::Partition | Fault::PowerCut) {
            self.network.isolate(node);
        }
        match fault {
            Fault::Kill | Fault::PowerCut => self.nodes[node].kill9(),
            Fault::Pause => self.nodes[node].pause(),
            Fault::Partition => {}
        }
    }

    fn end(&mut self, fault: Fault, node: usize) {
        self.network.heal();
        match fault {
            Fault::Kill | Fault::PowerCut => self.start_node(node),
            Fault::Pause => self.nodes[node].resume(),
            Fault::Partition => {}
        }
    }

    pub(crate) fn start_node(&mut self, node: usize) {
        let (Program::Raftkv(path) | Program::Etcd(path)) = &self.program;
        self.nodes[node].start_with(Command::new(path));
    }

    fn wait_until_whole(&self) {
        for client in self.clients(|_| true) {
            wait_for("a write", give_up(), || write(&client).ok_or("refused"));
        }
    }

    fn clients(&self, is_wanted: impl Fn(usize) -> bool) -> Vec<HttpClient> {
        let client = |node: usize| HttpClient::new(self.nodes[node].http_port(), ATTEMPT_TIMEOUT);
        (0..NODES).filter(|node| is_wanted(*node)).map(client).collect()
    }

    pub(crate) fn status(&self, node: usize) -> Option<Reply> {
        let reply = self.nodes[node].http().post("/v3/maintenance/status", b"{}");
        reply.ok().filter(|reply| reply.status == 200)
    }

    fn leader(&self) -> Option<usize> {
        let leads = |status: Reply| status.body["leader"] == status.body["header"]["member_id"];
        (0..NODES).find(|node| self.status(*node).is_some_and(leads))
    }

    /// Returns the number by which a node introduces itself to the others.
    fn identity(&self, node: usize) -> Option<u64> {
        match self.program {
            Program::Raftkv(_) => self.nodes[node].http().get_path("/status").ok()?.node_identity(),
            Program::Etcd(_) => {
                let status = self.status(node)?;
                status.body["header"]["member_id"].as_str()?.parse().ok()
            }
        }
    }
}

fn give_up() -> Deadline {
    Deadline::seconds(GIVE_UP_SECONDS)
}

/// Returns the time of the acknowledgement, if there is one.
fn write(client: &HttpClient) -> Option<Instant> {
    let reply = client.post("/v3/kv/put", br#"{"key":"aw==","value":"dg=="}"#);
    (reply.ok()?.status == 200).then(Instant::now)
}

/// Writes through one node after the other until a write is acknowledged, and returns the time of that. No
/// attempt waits for an earlier one, which may hang.
fn first_write(clients: &[HttpClient]) -> Instant {
    let (acknowledge, acknowledged) = mpsc::channel();
    let deadline = give_up();
    for client in clients.iter().cycle().take_while(|_| !deadline.has_passed()) {
        let (client, acknowledge) = (client.clone(), acknowledge.clone());
        thread::spawn(move || write(&client).map(|at| acknowledge.send(at)));
        if let Ok(at) = acknowledged.recv_timeout(ATTEMPT_INTERVAL) {
            return at;
        }
    }
    panic!("no write was acknowledged within {GIVE_UP_SECONDS} s");
}

fn flags(program: &Program, node: usize, (http_port, peer_port): (u16, u16), network: &Network) -> NodeFlags {
    let name = NODE_NAMES[node];
    let proxy = |node: usize| format!("127.0.0.1:{}", network.port(node));
    let line = match program {
        Program::Raftkv(_) => {
            let others = (0..NODES).filter(|other| *other != node);
            let peers = Vec::from_iter(others.map(|other| format!("{}={}", NODE_NAMES[other], proxy(other))));
            format!(
                "--id {name} --http 127.0.0.1:{http_port} --listen 127.0.0.1:{peer_port} --advertise {} --peers {}",
                proxy(node),
                peers.join(",")
            )
        }
        Program::Etcd(_) => {
            let member = |member: usize| format!("{}=http://{}", NODE_NAMES[member], proxy(member));
            format!(
                "--name {name} --listen-client-urls http://127.0.0.1:{http_port} \
                 --advertise-client-urls http://127.0.0.1:{http_port} \
                 --listen-peer-urls http://127.0.0.1:{peer_port} --initial-advertise-peer-urls http://{} \
                 --initial-cluster {}",
                proxy(node),
                Vec::from_iter((0..NODES).map(member)).join(",")
            )
        }
    };
    NodeFlags {
        name: name.to_owned(),
        arguments: line.split(' ').map(str::to_owned).collect(),
        http_port,
        native_port: peer_port,
    }
}

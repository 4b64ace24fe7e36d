//! Cluster of server processes.

use std::path::{Path, PathBuf};

use raftkv_protocol::NodeId;
use tempfile::TempDir;

use super::{
    Binaries, DataFiles, Deadline, Exit, Kvctl, Node, NodeFlags, PortBlock, Reply, Status, ok, restore,
    wait_for,
};
use crate::proxy::Network;

/// Names of the nodes, in order.
pub const NODE_NAMES: [&str; 6] = ["n1", "n2", "n3", "n4", "n5", "n6"];

/// Time limit for operations of a whole cluster, in seconds. They normally take a second, but the machine may
/// be busy with other tests.
const SETTLE_SECONDS: u64 = 60;

/// Connections between the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    /// Direct connections to each other's ports.
    Direct,
    /// Connections through a proxy in front of each node, which can cut, delay and reset them. The nodes
    /// advertise their proxies.
    Proxied,
}

/// Nodes that know each other by explicit addresses.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    network: Option<Network>,
    ports: PortBlock,
    directory: TempDir,
    /// Additional flags of every node.
    more_flags: Vec<String>,
    token: Option<String>,
}

impl Cluster {
    /// Starts `count` directly connected nodes, and waits until all are ready.
    ///
    /// # Panics
    /// Panics if they do not become ready.
    #[must_use]
    pub fn start(count: usize) -> Cluster {
        let mut cluster = Cluster::prepare(count, Links::Direct);
        cluster.start_all();
        cluster.wait_until_ready();
        cluster
    }

    /// Starts a single node that admits further members. Like the first pod of the Helm chart, it lists only itself as a peer.
    ///
    /// # Panics
    /// Panics if it does not become ready.
    #[must_use]
    pub fn start_to_grow() -> Cluster {
        let mut cluster = Cluster::prepare(1, Links::Direct);
        cluster.node_mut(0).add_flags(&["--peers", "n1"]);
        cluster.start_all();
        cluster.wait_until_ready();
        cluster
    }

    /// Starts `count` nodes with proxies, and waits until all are ready.
    ///
    /// # Panics
    /// Panics if they do not become ready.
    #[must_use]
    pub fn start_with_proxies(count: usize) -> Cluster {
        let mut cluster = Cluster::prepare(count, Links::Proxied);
        cluster.start_all();
        cluster.wait_until_ready();
        cluster
    }

    /// Prepares ports and directories for `count` nodes, without starting them.
    ///
    /// # Panics
    /// Panics if the system refuses ports or directories.
    #[must_use]
    pub fn prepare(count: usize, links: Links) -> Cluster {
        Cluster::prepare_with(count, links, &[])
    }

    /// Prepares a cluster like [`Cluster::prepare`], with additional flags for each node.
    ///
    /// # Panics
    /// Panics if the system refuses ports or directories.
    #[must_use]
    pub fn prepare_with(count: usize, links: Links, more: &[&str]) -> Cluster {
        let ports = PortBlock::take().unwrap_or_else(|error| panic!("{error}"));
        Cluster::prepare_on(ports, count, links, more)
    }

    /// Like [`Cluster::prepare_with`], on these ports.
    ///
    /// # Panics
    /// Panics if the system refuses ports or directories.
    #[must_use]
    pub fn prepare_on(ports: PortBlock, count: usize, links: Links, more: &[&str]) -> Cluster {
        // The build, if necessary, must not count as start time of a node.
        let _ = Binaries::get();
        assert!(
            (1..=NODE_NAMES.len()).contains(&count),
            "a cluster of {count} nodes"
        );
        let directory = tempfile::Builder::new()
            .prefix("raftkv-")
            .tempdir()
            .expect("a temporary directory");
        let network = match links {
            Links::Direct => None,
            Links::Proxied => {
                let destinations: Vec<u16> = (0..count).map(|node| ports.port(native(node))).collect();
                Some(Network::start(&destinations).expect("proxies on free ports"))
            }
        };
        let reached_at: Vec<u16> = (0..count)
            .map(|node| {
                network
                    .as_ref()
                    .map_or(ports.port(native(node)), |network| network.port(node))
            })
            .collect();
        let nodes = (0..count).map(|node| {
            let mut flags = flags(node, &ports, &reached_at);
            flags.arguments.extend(more.iter().map(|&flag| flag.to_owned()));
            Node::new(flags, directory.path())
        });
        Cluster {
            nodes: nodes.collect(),
            network,
            ports,
            directory,
            more_flags: more.iter().map(|&flag| flag.to_owned()).collect(),
            token: None,
        }
    }

    /// Starts every node that does not run.
    pub fn start_all(&mut self) {
        for node in &mut self.nodes {
            if !node.is_running() {
                node.start();
            }
        }
    }

    /// Adds the user `root` and enables authentication. The HTTP client of each node then has a token of that user.
    ///
    /// # Panics
    /// Panics if the cluster refuses.
    pub fn enable_users(&mut self) {
        let kvctl = self.kvctl();
        let run =
            |line: &str| ok(kvctl.run(&line.split(' ').chain(["--timeout", "60s"]).collect::<Vec<_>>()));
        run("user add root --no-password --role root");
        let token = run("token issue root --name tests").trim().to_owned();
        run("auth enable");
        for node in &mut self.nodes {
            node.use_token(Some(&token));
        }
        self.token = Some(token);
        self.wait_until_caught_up();
    }

    /// Returns the token of `root` after [`Cluster::enable_users`].
    #[must_use]
    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Returns all nodes.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns one node, counted from 0.
    #[must_use]
    pub fn node(&self, node: usize) -> &Node {
        &self.nodes[node]
    }

    /// Returns one node, to kill, stop or start it.
    pub fn node_mut(&mut self, node: usize) -> &mut Node {
        &mut self.nodes[node]
    }

    /// Kills all nodes, one immediately after the other.
    pub fn kill9_all(&mut self) {
        for node in &mut self.nodes {
            node.kill9();
        }
    }

    /// Returns the directory for the data and output of the nodes.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the data directory of a node.
    #[must_use]
    pub fn data_directory(&self, node: usize) -> PathBuf {
        self.directory().join("data").join(self.nodes[node].name())
    }

    /// Returns the current files in the data directory of a node.
    #[must_use]
    pub fn data_files(&self, node: usize) -> DataFiles {
        DataFiles::of(&self.data_directory(node))
    }

    /// Returns the native ports of all nodes.
    #[must_use]
    pub fn native_ports(&self) -> Vec<u16> {
        self.nodes.iter().map(Node::native_port).collect()
    }

    /// Returns the native addresses of all nodes, for the client library.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        let address = |port| format!("127.0.0.1:{port}");
        self.native_ports().into_iter().map(address).collect()
    }

    /// Returns a URL of a node's HTTP API.
    #[must_use]
    pub fn url(&self, node: usize, path: &str) -> String {
        self.nodes[node].url(path)
    }

    /// Returns a `kvctl` with all nodes as its endpoints.
    #[must_use]
    pub fn kvctl(&self) -> Kvctl {
        Kvctl::new(&self.native_ports())
    }

    /// Kills a node, and replaces its data with that of a backup. The node is not started.
    ///
    /// # Panics
    /// Panics if the node has no data, or `server restore` fails.
    #[track_caller]
    pub fn restore(&mut self, node: usize, file: impl AsRef<Path>) {
        self.nodes[node].kill9();
        std::fs::remove_dir_all(self.data_directory(node)).expect("the node has data");
        ok(restore(
            self.directory(),
            file,
            &["--id", self.nodes[node].name()],
        ));
    }

    /// Sets a key through this node.
    ///
    /// # Panics
    /// Panics if no answer arrives.
    pub fn set(&self, node: usize, key: &str, value: &str) -> Reply {
        self.nodes[node].http().set(key, value).expect("an answer")
    }

    /// Reads a key through this node.
    ///
    /// # Panics
    /// Panics if no answer arrives.
    #[must_use]
    pub fn get(&self, node: usize, key: &str) -> Reply {
        self.nodes[node].http().get(key).expect("an answer")
    }

    /// Stops a node gracefully.
    ///
    /// # Panics
    /// Panics if the process does not run, or ends with an error.
    pub fn stop(&mut self, node: usize) {
        assert_eq!(self.nodes[node].stop(), Exit::Code(0));
    }

    /// Starts a node, and waits until it answers requests.
    ///
    /// # Panics
    /// Panics if the process already runs, or does not answer in time.
    pub fn start_node(&mut self, node: usize) {
        self.nodes[node].start();
        wait_for("an answer", Deadline::seconds(SETTLE_SECONDS), || {
            self.nodes[node].http().status()
        });
    }

    /// Starts another node, which asks node `at` to join. Returns its number.
    pub fn start_joining(&mut self, at: usize) -> usize {
        let number = self.prepare_joining(at);
        self.start_node(number);
        number
    }

    /// Like [`Cluster::start_joining`], without starting the node.
    pub fn prepare_joining(&mut self, at: usize) -> usize {
        let number = self.nodes.len();
        let mut flags = flags(number, &self.ports, &[]);
        flags
            .arguments
            .extend(["--join".to_owned(), self.endpoints()[at].clone()]);
        flags.arguments.extend(self.more_flags.iter().cloned());
        let mut node = Node::new(flags, self.directory.path());
        node.use_token(self.token());
        self.nodes.push(node);
        number
    }

    /// Returns the links between the nodes.
    ///
    /// # Panics
    /// Panics if the nodes are connected directly.
    #[must_use]
    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("a cluster with proxies")
    }

    /// Waits until every node is ready.
    ///
    /// # Panics
    /// Panics if a node ends, or is not ready in time.
    #[track_caller]
    pub fn wait_until_ready(&self) {
        let deadline = Deadline::seconds(SETTLE_SECONDS);
        for node in &self.nodes {
            // A new cluster needs all its nodes, so the cause can be the end of another one.
            let check_all = |_: &String| self.nodes.iter().for_each(Node::assert_running);
            wait_for("a ready node", deadline, || node.ready().inspect_err(check_all));
        }
        self.introduce_to_network();
    }

    /// Waits until a node leads and a majority confirms it, and returns this node.
    ///
    /// # Panics
    /// Panics if there is no leader in time.
    #[track_caller]
    pub fn wait_for_leader(&self, deadline: Deadline) -> usize {
        wait_for("a leader", deadline, || self.leader())
    }

    /// Returns the node that reports itself as leader, and that a majority reports as leader. The error
    /// contains the status of each node.
    ///
    /// # Errors
    /// Returns an error if there is no such node at the moment.
    pub fn leader(&self) -> Result<usize, String> {
        let statuses: Vec<Option<Status>> = self.nodes.iter().map(|node| node.http().status().ok()).collect();
        let newest = statuses.iter().flatten().map(|status| status.term).max();
        let leads = |status: &Status| status.role == "leader" && Some(status.term) == newest;
        let leader = statuses
            .iter()
            .position(|status| status.as_ref().is_some_and(leads));
        let agreeing = |name: &str| {
            let follows = |status: &&Status| status.leader.as_deref() == Some(name);
            statuses.iter().flatten().filter(follows).count()
        };
        match leader {
            Some(leader) if agreeing(self.nodes[leader].name()) > self.nodes.len() / 2 => Ok(leader),
            Some(_) | None => Err(format!("{statuses:?}")),
        }
    }

    /// Waits until every node has applied all entries that any node has committed, and all are at the same
    /// revision.
    ///
    /// # Panics
    /// Panics if they do not catch up in time.
    #[track_caller]
    pub fn wait_until_caught_up(&self) {
        wait_for("all nodes to catch up", Deadline::seconds(SETTLE_SECONDS), || {
            let statuses: Result<Vec<Status>, String> =
                self.nodes.iter().map(|node| node.http().status()).collect();
            let statuses = statuses?;
            let committed = statuses.iter().map(|status| status.commit_index).max();
            let is_level = statuses
                .iter()
                .all(|status| Some(status.applied_index) == committed);
            if is_level
                && statuses
                    .windows(2)
                    .all(|pair| pair[0].revision == pair[1].revision)
            {
                Ok(())
            } else {
                Err(format!("{statuses:?}"))
            }
        });
    }

    /// Registers the identity of each node with the proxies, so that they can identify the sender of a
    /// connection.
    fn introduce_to_network(&self) {
        let Some(network) = &self.network else {
            return;
        };
        for (index, node) in self.nodes.iter().enumerate() {
            let reply = node.http().get_path("/status").ok();
            let identity = reply.and_then(|reply| reply.node_identity());
            network.introduce(
                NodeId(identity.expect("a ready node reports its identity")),
                index,
            );
            node.process_id()
                .into_iter()
                .for_each(|process| network.introduce_process(process, index));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            eprintln!(
                "data and output of the nodes are kept in {}",
                self.directory.path().display()
            );
        }
    }
}

fn http(node: usize) -> usize {
    node * 2
}

fn native(node: usize) -> usize {
    node * 2 + 1
}

fn flags(node: usize, ports: &PortBlock, reached_at: &[u16]) -> NodeFlags {
    let address = |port: u16| format!("127.0.0.1:{port}");
    let peers: Vec<String> = (0..reached_at.len())
        .filter(|&peer| peer != node)
        .map(|peer| format!("{}={}", NODE_NAMES[peer], address(reached_at[peer])))
        .collect();
    let (name, http_port, native_port) = (NODE_NAMES[node], ports.port(http(node)), ports.port(native(node)));
    let mut arguments: Vec<String> = ["--id", name, "--http", &address(http_port)]
        .map(str::to_owned)
        .into();
    arguments.extend(["--listen".to_owned(), address(native_port)]);
    if let Some(&advertised) = reached_at.get(node).filter(|&&port| port != native_port) {
        arguments.extend(["--advertise".to_owned(), address(advertised)]);
    }
    if !peers.is_empty() {
        arguments.extend(["--peers".to_owned(), peers.join(",")]);
    }
    NodeFlags {
        name: name.to_owned(),
        arguments,
        http_port,
        native_port,
    }
}

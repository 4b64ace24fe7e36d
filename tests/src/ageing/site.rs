//! The nodes of a life and their clients.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use raftkv_client::{Client, ClientBuilder, Writes};
use raftkv_etcd::Channel;
use raftkv_protocol::MemberCommand;

use super::meter::Meter;
use super::{HOUR, Habit, Life, Quantity, footprint};
use crate::harness::{Cluster, Deadline, LONG_PATIENCE, Links, Node, PATIENCE};
use crate::small_disk::SmallDisk;
use crate::workload::etcd_interface::Port;

/// Size of the file system in memory. A smaller one would shrink the default budget of the memtables.
const VOLUME_MIB: u32 = 8192;

/// Number of days after which another node becomes the leader.
const DAYS_A_TERM: u64 = 3;

/// How the nodes end before a restart.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stop {
    Graceful,
    Kill,
}

/// The cluster of a life. Its clients call the leader.
#[derive(Debug)]
pub(super) struct Site {
    _volume: SmallDisk,
    cluster: Cluster,
    life: Life,
    leader: usize,
    /// A client of each node.
    clients: Vec<Client>,
    channel: RefCell<Option<Channel>>,
    meter: RefCell<Meter>,
    /// Flushes of each node's former processes.
    former_flushes: Vec<u64>,
}

impl Site {
    pub(super) fn start(life: &Life) -> Result<Site, String> {
        let settings = settings(life);
        // Each backup writes two lines at the level info.
        let flags = Vec::from_iter(settings.iter().map(String::as_str).chain(["--log-level", "warn"]));
        let mut cluster = Cluster::prepare_with(life.nodes, Links::Direct, &flags);
        if life.nodes == 1 {
            // Without peers, a single node admits no member.
            cluster.node_mut(0).add_flags(&["--peers", "n1"]);
        }
        let mut site = Site {
            _volume: SmallDisk::in_memory(&cluster.directory().join("data"), VOLUME_MIB)?,
            cluster,
            life: life.clone(),
            leader: 0,
            clients: Vec::new(),
            channel: RefCell::default(),
            meter: RefCell::default(),
            former_flushes: vec![0; life.nodes],
        };
        site.start_nodes();
        if life.habits.contains(&Habit::Visitors) {
            site.cluster.enable_users();
        }
        Ok(site)
    }

    fn start_nodes(&mut self) {
        for node in 0..self.life.nodes {
            let command = self.server();
            self.cluster.node_mut(node).start_with(command);
        }
        self.cluster.wait_until_ready();
    }

    /// The command that starts a node, without its flags.
    pub(super) fn server(&self) -> Command {
        let mut command = Command::new(&self.life.server);
        command.envs(self.life.planted_bug.map(|bug| ("PLANTED_BUG", bug)));
        command
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub(super) fn leader(&self) -> &Node {
        self.cluster.node(self.leader)
    }

    /// The folder for the data directories of all nodes.
    pub(super) fn volume(&self) -> PathBuf {
        self.cluster.directory().join("data")
    }

    /// A client of the leader, with all rights.
    pub(super) fn client(&self) -> &Client {
        &self.clients[self.leader]
    }

    /// Prepares a new client of this node.
    pub(super) fn new_client(node: &Node) -> ClientBuilder {
        let address = format!("127.0.0.1:{}", node.native_port());
        Client::builder().endpoints([address]).timeout(PATIENCE)
    }

    /// The connection to the etcd API of the leader.
    pub(super) async fn channel(&self) -> Result<Channel, raftkv_etcd::Status> {
        let known = self.channel.borrow().clone();
        if let Some(channel) = known {
            return Ok(channel);
        }
        let channel = Port::all(&self.cluster)[self.leader].connect().await?;
        Ok(self.channel.borrow_mut().insert(channel).clone())
    }

    /// Finds the leader, and gives all nodes new clients.
    pub(super) async fn connect(&mut self) {
        self.leader = self.cluster.wait_for_leader(Deadline::after(LONG_PATIENCE));
        // Without sessions, because each new client would leave one behind for a minute.
        let client = |node: &Node| {
            let builder = Site::new_client(node).writes(Writes::AtMostOnce);
            let builder = self
                .cluster
                .token()
                .into_iter()
                .fold(builder, ClientBuilder::token);
            builder.build().expect("valid settings")
        };
        self.clients = self.cluster.nodes().iter().map(client).collect();
        self.channel.take();
    }

    /// Makes a call, and measures it if a sample of its kind is due.
    pub(super) async fn call<T, E: Debug>(
        &self,
        kind: &'static str,
        call: impl AsyncFnMut() -> Result<T, E>,
    ) -> T {
        let processes = Vec::from_iter(self.cluster.nodes().iter().filter_map(Node::process_id));
        let before = self.meter.borrow_mut().before(kind, &processes);
        let answer = self.repeat(kind, call).await;
        if let Some(before) = before {
            self.meter.borrow_mut().after(kind, &processes, &before);
        }
        answer
    }

    /// Like [`Site::call`], for a read. To keep a life short, it is made only once in an hour, and for samples.
    pub(super) async fn read<T, E: Debug>(
        &self,
        kind: &'static str,
        flush: u64,
        read: impl AsyncFnMut() -> Result<T, E>,
    ) -> Option<T> {
        let is_due = flush.is_multiple_of(HOUR) || self.meter.borrow().needs(kind);
        match is_due {
            true => Some(self.call(kind, read).await),
            false => None,
        }
    }

    /// Repeats a call until it succeeds, because a busy machine can cause an election at any time.
    pub(super) async fn repeat<T, E: Debug>(
        &self,
        what: &str,
        mut call: impl AsyncFnMut() -> Result<T, E>,
    ) -> T {
        let deadline = Deadline::after(3 * PATIENCE);
        loop {
            let attempt = tokio::time::timeout(3 * PATIENCE, call()).await;
            match attempt.unwrap_or_else(|_| panic!("no answer to the attempt to {what}")) {
                Ok(answer) => return answer,
                Err(error) => assert!(!deadline.has_passed(), "failed to {what}: {error:?}"),
            }
            self.channel.take();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Makes each node flush, by a backup that is ended after its title.
    pub(super) async fn flush(&self) {
        self.call("flush", async || {
            for client in &self.clients {
                let mut backup = client.backup().await?;
                backup.next().await?;
                backup.skip_history().await?;
            }
            Ok::<_, raftkv_client::Error>(())
        })
        .await;
    }

    /// The fewest flushes that a node has made.
    pub(super) fn flushes_made(&self) -> u64 {
        let of_node = |node| self.former_flushes[node] + self.flushes_of_process(node);
        (0..self.life.nodes).map(of_node).min().unwrap_or(0)
    }

    fn flushes_of_process(&self, node: usize) -> u64 {
        let count = self
            .cluster
            .node(node)
            .metric("raftkv_drain_duration_seconds_count");
        count.expect("the node counts its flushes") as u64
    }

    /// Does what happens between two days: a restart, an election, and the daily comparison of the nodes' data.
    pub(super) async fn pass_the_night(&mut self, night: u64) {
        if self.life.restarts {
            let stop = if night.is_multiple_of(2) {
                Stop::Kill
            } else {
                Stop::Graceful
            };
            self.restart(stop).await;
        }
        if self.life.nodes > 1 && night.is_multiple_of(DAYS_A_TERM) {
            let successor = self.cluster.node((self.leader + 1) % self.life.nodes).name();
            let transfer = || MemberCommand::TransferLeader {
                to: Some(successor.into()),
            };
            self.repeat("transfer the leadership", async || {
                self.client().change_members(transfer()).await
            })
            .await;
            self.connect().await;
        }
        if self.life.nodes > 1 || self.life.habits.contains(&Habit::Members) {
            self.repeat("start a scrub", async || self.client().start_scrub().await)
                .await;
        }
    }

    pub(super) async fn restart(&mut self, stop: Stop) {
        for node in 0..self.life.nodes {
            self.former_flushes[node] += self.flushes_of_process(node);
        }
        self.clients.clear();
        match stop {
            Stop::Graceful => (0..self.life.nodes).for_each(|node| self.cluster.stop(node)),
            Stop::Kill => self.cluster.kill9_all(),
        }
        self.start_nodes();
        self.connect().await;
    }

    /// Asks for a sample of each kind of call. A call at a follower would cost more, so the clients move to a new leader.
    pub(super) async fn begin_samples(&mut self) {
        if self.cluster.leader() != Ok(self.leader) {
            self.connect().await;
        }
        self.meter.get_mut().begin_samples();
    }

    pub(super) fn take_samples(&mut self) -> Vec<(&'static str, Duration)> {
        self.meter.get_mut().take_samples()
    }

    pub(super) fn forget_samples(&mut self) {
        self.meter.get_mut().forget_samples();
    }

    /// The largest footprint among the nodes.
    pub(super) fn footprint(&self) -> BTreeMap<Quantity, u64> {
        let mut largest = BTreeMap::new();
        for (number, node) in self.cluster.nodes().iter().enumerate() {
            for (quantity, value) in footprint::of(node, &self.cluster.data_directory(number)) {
                let known: &mut u64 = largest.entry(quantity).or_default();
                *known = value.max(*known);
            }
        }
        largest
    }

    /// The bytes that a start of the first node would read now.
    pub(super) fn bytes_read_at_a_start(&self) -> u64 {
        let (node, directory) = (self.cluster.node(0), self.cluster.data_directory(0));
        footprint::bytes_read_at_a_start(node, &directory, &self.life.server, &settings(&self.life))
    }
}

/// Flags that shrink the budgets of a node. That of the memtables stays, because a small one would hide a limit on their
/// bytes where their number matters.
fn settings(life: &Life) -> Vec<String> {
    // The tail of the log lasts longer than a day, as it does in a quiet cluster, but less than a tenth of the life.
    let bytes_a_flush: u64 = life.habits.iter().map(|habit| habit.log_bytes_a_flush()).sum();
    let tail_mib = (2 * life.day * bytes_a_flush).div_ceil(1 << 20).max(1);
    let flags = format!("--log-tail-mib {tail_mib} --log-segment-mib 1 --history-events 40 --cache-mib 1");
    flags.split(' ').map(str::to_owned).collect()
}

//! The flags of the machines in a story, their client and their operator.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use fastrand::Rng;
use raftkv_core::internal::{FOUNDING_WAIT, Replica};
use raftkv_core::replica::{Hop, NodeConfig, RetentionConfig, ScrubConfig, Token};
use raftkv_core::store::StoreConfig;
use raftkv_protocol::{
    Address, CheckedCommand, ClusterId, Command, Condition, Introduction, Limits, Member, MemberCommand,
    NodeId, NodeName, Promotion, Request, Response,
};
use raftkv_raft::{self as raft, RoleName, Term, Time};

use super::SECOND;
use super::checks::Checks;
use crate::simulation::queue::Micros;
use crate::simulation::random::mix_bytes;
use crate::simulation::trace::Traced;
use crate::simulation::world::scripted::Cluster;

/// Number of machines, with those to which directories can move.
const MACHINES: usize = 12;

/// Interval between the requests of the client and the operator.
const REQUEST_INTERVAL_US: Micros = 400_000;

/// The way in which nodes get their flags, with the number of founders.
#[derive(Clone, Copy, Debug)]
pub(super) enum Flags {
    /// The founders list each other, and later nodes have `--join`.
    Manual(usize),
    /// The first node lists only itself, and each later one joins the earlier ones.
    Kubeadm,
    /// Each start gets the present list of all nodes.
    Chart(usize),
}

impl Flags {
    pub(super) fn founders(self) -> usize {
        match self {
            Flags::Manual(founders) | Flags::Chart(founders) => founders,
            Flags::Kubeadm => 1,
        }
    }
}

/// What the operator has done with a directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    #[default]
    Member,
    /// It was copied to another machine, which has taken its place.
    MovedAway,
    /// It is the first of a new cluster, and lists no peers.
    Recovered,
    /// Its cluster was declared dead.
    Buried,
    /// It is the first of a test restore.
    Restored,
}

/// What the operator knows about a machine.
#[derive(Default)]
pub(super) struct Host {
    /// The slot at which its directory was made, which gives it its name.
    pub(super) home: usize,
    /// The members in the directories that it has moved aside.
    pub(super) former: Vec<Address>,
    /// Whether its directory was moved aside by the node, which then founds no cluster.
    pub(super) has_left: bool,
    pub(super) role: Role,
    pub(super) killed_at: Micros,
    /// Its own flags, in place of those of the site.
    pub(super) flags: Option<OwnFlags>,
}

/// The machines that `--peers` and `--join` of one node name.
#[derive(Clone, Debug, Default)]
pub(super) struct OwnFlags {
    pub(super) peers: Vec<usize>,
    pub(super) join: Vec<usize>,
}

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) flags: Flags,
    /// The machines that are in use.
    pub(super) hosts: Vec<Host>,
    pub(super) is_lossy: bool,
    pub(super) checks: Checks,
    /// All links have it, so they keep the order of messages unless their sender lags.
    pub(super) delay_us: Micros,
    /// Number of nodes that are deployed.
    deployed: usize,
    next_request: Micros,
    /// The pending writes, with their machine and their beginning.
    writes: BTreeMap<Token, (usize, Micros)>,
    /// The request of [`Site::call`], and its answer.
    call: Option<(Token, Option<Response>)>,
    clusters: BTreeSet<ClusterId>,
}

pub(super) fn address(slot: usize) -> Address {
    Address::from(format!("10.0.0.{}:7000", slot + 1).as_str())
}

pub(super) fn name(slot: usize) -> NodeName {
    NodeName::from(format!("node{}", slot + 1).as_str())
}

fn config(slot: usize, identity: NodeId) -> NodeConfig {
    NodeConfig {
        introduction: Introduction {
            name: name(slot),
            identity,
            address: address(slot),
            http: None,
            peers: Vec::new(),
            heard: Vec::new(),
            formed: None,
        },
        join: None,
        raft: raft::Config::default(),
        limits: Limits::default(),
        max_pending_requests: 100,
        page_readers: 1,
        leader_wait: Duration::from_secs(1),
        store: StoreConfig::default(),
        retention: RetentionConfig::default(),
        scrub: ScrubConfig::default(),
        version: "simulated".to_owned(),
    }
}

impl Site {
    pub(super) fn new(flags: Flags, size: usize, mut rng: Rng, out: Option<Box<dyn Write>>) -> Site {
        let configs = (0..MACHINES)
            .map(|slot| config(slot, NodeId(rng.u64(1..))))
            .collect();
        let mut site = Site {
            cluster: Cluster::with_trace(configs, rng.u64(..), out),
            flags,
            hosts: (0..size)
                .map(|home| Host {
                    home,
                    ..Host::default()
                })
                .collect(),
            is_lossy: false,
            checks: Checks::default(),
            delay_us: 0,
            deployed: flags.founders(),
            next_request: 0,
            writes: BTreeMap::new(),
            call: None,
            clusters: BTreeSet::new(),
        };
        site.cluster.is_thorough = false;
        site.cluster.set_sync_time(Duration::ZERO);
        site.set_links(rng.u8(..4) == 0, rng.u64(100..30_000));
        site.cut_off(&[]);
        site
    }

    pub(super) fn set_links(&mut self, is_lossy: bool, delay_us: Micros) {
        (self.is_lossy, self.delay_us) = (is_lossy, delay_us);
        self.cluster.set_loss(if is_lossy { 0.05 } else { 0.0 });
        self.cluster.set_delays(|_, _| Duration::from_micros(delay_us));
    }

    pub(super) fn now(&self) -> Micros {
        self.cluster.now.0
    }

    pub(super) fn node(&self, slot: usize) -> Option<&Replica> {
        self.cluster.is_up(slot).then(|| self.cluster.node(slot))
    }

    pub(super) fn identity(&self, slot: usize) -> NodeId {
        self.cluster.settings(slot).introduction.identity
    }

    /// The members at the end of a machine's log.
    pub(super) fn members(&self, slot: usize) -> Vec<Member> {
        self.cluster
            .last_members(slot)
            .map(|(_, members)| members)
            .unwrap_or_default()
    }

    pub(super) fn addresses(&self, slot: usize) -> Vec<Address> {
        self.members(slot)
            .into_iter()
            .map(|member| member.address)
            .collect()
    }

    pub(super) fn note(&mut self, slot: Option<usize>, what: Traced, text: String) {
        let (now, words) = (self.now(), [mix_bytes(0, text.as_bytes()), 0]);
        self.cluster.trace().note(now, slot, what, words, || text);
    }

    /// Founds the first cluster, and adds the other nodes one by one.
    pub(super) fn grow(&mut self) {
        for size in self.flags.founders()..=self.hosts.len() {
            self.deployed = size;
            (0..size).for_each(|slot| self.start(slot));
            let is_whole =
                |site: &Site, slot| site.members(slot).iter().filter(|member| member.voter).count() == size;
            let end = self.now() + 60 * SECOND;
            while !(0..size).all(|slot| is_whole(self, slot)) {
                if self.now() >= end || self.checks.violation.is_some() {
                    return self.violate("I20", None, format!("no cluster of {size} nodes forms"));
                }
                self.ask_leaders(&Request::Member(MemberCommand::Add {
                    name: name(size - 1),
                    address: None,
                    promotion: Promotion::CaughtUp,
                }));
                self.run_for(REQUEST_INTERVAL_US);
            }
        }
    }

    pub(super) fn config(&self, slot: usize) -> NodeConfig {
        let home = self.hosts[slot].home;
        let peer = |other| (name(other), address(if other == home { slot } else { other }));
        let (listed, joined) = match self.flags {
            _ if self.hosts[slot].role == Role::Recovered => (0, 0),
            Flags::Manual(founders) if home < founders => (founders, 0),
            Flags::Manual(_) => (0, 1),
            Flags::Kubeadm => (0, slot),
            Flags::Chart(_) => (self.deployed, 0),
        };
        let flags = self.hosts[slot].flags.clone().unwrap_or_else(|| OwnFlags {
            peers: (0..listed).collect(),
            join: (0..joined).collect(),
        });
        let join = Vec::from_iter(flags.join.into_iter().map(|other| address(other).to_string()));
        let mut config = config(slot, self.identity(slot));
        (config.introduction.name, config.introduction.peers) =
            (name(home), flags.peers.into_iter().map(peer).collect());
        config.join = (!join.is_empty()).then(|| join.join(",").as_str().into());
        config
    }

    /// Starts a node, unless it runs.
    pub(super) fn start(&mut self, slot: usize) {
        if self.cluster.is_up(slot) {
            return;
        }
        self.note_start(slot);
        self.cluster.reconfigure(slot, self.config(slot));
        let contacts = self.hosts[slot].former.clone();
        self.cluster.start_with(slot, |start| {
            (start.settings.contacts, start.settings.founding_wait) = (contacts, FOUNDING_WAIT);
        });
        self.observe();
    }

    pub(super) fn kill(&mut self, slot: usize) {
        if self.cluster.is_up(slot) {
            self.cluster.kill(slot);
            self.note_end(slot);
        }
    }

    fn note_end(&mut self, slot: usize) {
        self.hosts[slot].killed_at = self.now();
        self.checks.note_fault(self.now());
        self.checks.note_silence(slot, true);
    }

    /// Kills a node and empties its directory. `server etcd` keeps the former one.
    pub(super) fn wipe(&mut self, slot: usize, keeps_directory: bool) {
        self.kill(slot);
        self.note(
            Some(slot),
            Traced::Stop,
            format!("wiped, keeps its directory: {keeps_directory}"),
        );
        self.note_loss(slot);
        self.hosts[slot].former.retain(|_| keeps_directory);
        self.hosts[slot].has_left = false;
        self.cluster.wipe(slot);
    }

    fn note_loss(&mut self, slot: usize) {
        let members = self.addresses(slot);
        self.checks.note_silence(slot, false);
        self.hosts[slot].former.extend(members);
    }

    /// Cuts the links between these machines and the others, and restores all other links.
    pub(super) fn cut_off(&mut self, slots: &[usize]) {
        self.note(None, Traced::Lose, format!("links of the slots {slots:?}"));
        let others = || (0..MACHINES).filter(|other| !slots.contains(other));
        let pairs = slots.iter().flat_map(|slot| others().map(|other| [*slot, other]));
        self.cluster.set_apart(&Vec::from_iter(pairs));
        self.checks.note_network(self.now(), slots.is_empty());
    }

    /// Runs until the time has passed, or an invariant is broken.
    pub(super) fn run_for(&mut self, duration: Micros) {
        let end = self.now() + duration;
        while self.checks.violation.is_none() {
            if self
                .cluster
                .step(Time(end.min(self.next_request).max(self.now())))
            {
                self.observe();
            } else if self.next_request <= self.now() {
                self.next_request = self.now() + REQUEST_INTERVAL_US;
                self.write(&Command::Put {
                    key: b"k",
                    value: b"v",
                    condition: Condition::Always,
                    ttl_ms: None,
                });
            } else {
                return;
            }
        }
    }

    /// Lets time pass, in which no process runs.
    pub(super) fn pause(&mut self, duration: Micros) {
        self.cluster.sleep(0..MACHINES, Duration::from_micros(duration));
        self.observe();
    }

    /// Begins or ends a stall of a disk.
    pub(super) fn stall(&mut self, slot: usize, stalls: bool) {
        self.note(Some(slot), Traced::Step, format!("its disk stalls: {stalls}"));
        match stalls {
            true => self.cluster.stall_disk(slot),
            false => self.cluster.resume_disk(slot),
        }
    }

    pub(super) fn leaders(&self) -> impl Iterator<Item = (usize, Term)> {
        let rafts = (0..self.hosts.len()).filter_map(|slot| Some((slot, self.cluster.raft(slot)?)));
        rafts
            .filter(|(_, raft)| raft.role() == RoleName::Leader)
            .map(|(slot, raft)| (slot, raft.term()))
    }

    pub(super) fn leader(&self) -> Option<(usize, Term)> {
        self.leaders().max_by_key(|(_, term)| *term)
    }

    pub(super) fn write(&mut self, command: &Command<'_>) {
        let command = CheckedCommand::new(command, &Limits::default()).expect("it is small");
        self.ask_leaders(&Request::Write(command));
    }

    /// Sends a request to one node, which does not forward it. `None`: there was no answer within a second.
    pub(super) fn call(&mut self, slot: usize, request: Request) -> Option<Response> {
        let token = self
            .cluster
            .enqueue(slot, request, Hop::Last, Duration::from_secs(1));
        self.call = Some((token, None));
        self.cluster.settle(slot);
        self.observe();
        for _ in 0..50 {
            if matches!(self.call, Some((_, None))) {
                self.run_for(SECOND / 50);
            }
        }
        self.call.take()?.1
    }

    fn ask_leaders(&mut self, request: &Request) {
        for (slot, _) in Vec::from_iter(self.leaders()) {
            let token = self
                .cluster
                .enqueue(slot, request.clone(), Hop::Last, Duration::from_secs(1));
            if matches!(request, Request::Write(_)) {
                self.writes.insert(token, (slot, self.now()));
            }
            self.cluster.settle(slot);
        }
        self.observe();
    }

    /// Checks what has happened, and restarts the nodes that ask for it.
    fn observe(&mut self) {
        for membership in std::mem::take(&mut self.cluster.founded) {
            // The first entry of a restored cluster has no founders, and lists the former members as removed.
            if self.clusters.insert(membership.cluster) && membership.removed.is_empty() {
                self.check_founding(&membership);
            }
        }
        for (token, response) in std::mem::take(&mut self.cluster.answers) {
            if let (Some((slot, asked_at)), Ok(answer)) = (self.writes.remove(&token), &response.outcome) {
                self.note_lease(slot, answer, asked_at);
                self.check_revision(slot, &response.header);
                self.check_write(slot, response.header.cluster, asked_at);
            }
            if let Some((_, answer)) = self.call.as_mut().filter(|(called, _)| *called == token) {
                *answer = Some(response);
            }
        }
        for slot in 0..self.hosts.len() {
            match self.node(slot).map(|node| node.mode().votes) {
                Some(true) => self.check_voter(slot),
                Some(false) => self.checks.note_silence(slot, true),
                None => {}
            }
            self.check_lease(slot);
            if self.cluster.restart_wanted(slot).is_some() {
                self.cluster.leave(slot);
                self.note_end(slot);
                self.note_loss(slot);
                self.hosts[slot].has_left = true;
                self.start(slot);
            }
        }
    }
}

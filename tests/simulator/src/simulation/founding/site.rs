//! Machines with their flags and logs, and the network between them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use fastrand::Rng;
use raftkv_core::internal::{
    FOUNDING_WAIT, Found, Input, Output, ReadOptions, Replica, ReplicaSettings, Start, Stop,
};
use raftkv_core::membership::Membership;
use raftkv_core::replica::{
    DamagedFiles, DataLoss, Hop, NodeConfig, Restored, RestoredLog, RetentionConfig, ScrubConfig, Token,
};
use raftkv_core::store::{StoreConfig, StoreNumber};
use raftkv_protocol::internal::Message;
use raftkv_protocol::{
    Address, CheckedCommand, ClusterId, Command, Condition, Introduction, Limits, MemberCommand, NodeId,
    NodeName, Promotion, Request,
};
use raftkv_raft::{self as raft, Entry, EntryKind, HardState, RoleName, Term, Time};

use super::SECOND;
use super::checks::Checks;
use crate::simulation::queue::Micros;
use crate::simulation::random::mix_bytes;
use crate::simulation::trace::{Trace, Traced};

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
}

#[derive(Default)]
pub(super) struct Machine {
    pub(super) identity: u64,
    /// The slot at which its directory was made, which gives it its name.
    pub(super) home: usize,
    /// The first entry is the bootstrap entry.
    pub(super) log: Option<(HardState, Vec<Entry>)>,
    /// The members in the directories that it has moved aside.
    pub(super) former: Vec<Address>,
    pub(super) loss: Option<DataLoss>,
    pub(super) stop: Option<Stop>,
    pub(super) role: Role,
    pub(super) node: Option<Replica>,
    pub(super) killed_at: Micros,
    is_cut_off: bool,
    /// The writes that wait for its disk; `None`: that does not stall.
    stalled: Option<Vec<raft::Write>>,
    /// Each message that it sends is late by up to this time.
    pub(super) lag_us: Micros,
}

pub(super) struct Site {
    pub(super) flags: Flags,
    pub(super) machines: Vec<Machine>,
    pub(super) now: Micros,
    pub(super) loss_percent: u8,
    pub(super) checks: Checks,
    pub(super) trace: Trace,
    rng: Rng,
    /// All links have it, so they keep the order of messages unless their sender lags.
    pub(super) delay_us: Micros,
    /// Number of nodes that are deployed.
    deployed: usize,
    in_flight: BTreeMap<(Micros, u64), (usize, Input)>,
    sequence: u64,
    next_request: Micros,
    /// The pending writes, and their beginning.
    writes: BTreeMap<Token, Micros>,
    clusters: BTreeSet<ClusterId>,
}

pub(super) fn address(slot: usize) -> Address {
    Address::from(format!("10.0.0.{}:7000", slot + 1).as_str())
}

fn name(slot: usize) -> NodeName {
    NodeName::from(format!("node{}", slot + 1).as_str())
}

impl Machine {
    pub(super) fn membership(&self) -> Option<Membership> {
        let mut entries = self.log.as_ref()?.1.iter();
        let last = entries.rfind(|entry| entry.kind == EntryKind::Configuration)?;
        Membership::decode(&last.payload).ok()
    }

    /// The addresses of the members at the end of its log.
    pub(super) fn members(&self) -> Vec<Address> {
        let members = self.membership().into_iter().flat_map(|all| all.members);
        members.map(|member| member.address).collect()
    }

    fn restored(&self) -> Option<Restored> {
        let (hard_state, entries) = self.log.as_ref()?;
        let mut term_runs: Vec<_> = entries[1..]
            .iter()
            .map(|entry| (entry.id.index, entry.id.term))
            .collect();
        term_runs.dedup_by_key(|(_, term)| *term);
        let mut log_times: Vec<_> = entries
            .iter()
            .map(|entry| (entry.id.index, entry.stamp.log_time_us))
            .collect();
        log_times.dedup_by(|(_, later), (_, earlier)| later <= earlier);
        let configurations = entries
            .iter()
            .filter(|entry| entry.kind == EntryKind::Configuration);
        Some(Restored {
            log: RestoredLog {
                hard_state: *hard_state,
                base: entries[0].id,
                term_runs,
                last: entries.last()?.id,
                configurations: configurations.cloned().collect(),
                log_times,
            },
            store: StoreNumber::FIRST,
            state: None,
            quarantine: None,
        })
    }
}

impl Site {
    pub(super) fn new(flags: Flags, size: usize, mut rng: Rng, out: Option<Box<dyn Write>>) -> Site {
        let machine = |home| Machine {
            home,
            identity: rng.u64(1..),
            ..Machine::default()
        };
        let mut site = Site {
            flags,
            machines: (0..size).map(machine).collect(),
            now: 0,
            loss_percent: [0, 0, 0, 5][rng.usize(..4)],
            checks: Checks::default(),
            trace: Trace::new(out),
            delay_us: rng.u64(100..30_000),
            rng,
            deployed: flags.founders(),
            in_flight: BTreeMap::new(),
            sequence: 0,
            next_request: 0,
            writes: BTreeMap::new(),
            clusters: BTreeSet::new(),
        };
        site.cut_off(&[]);
        site
    }

    pub(super) fn note(&mut self, slot: Option<usize>, what: Traced, text: String) {
        let words = [mix_bytes(0, text.as_bytes()), 0];
        self.trace.note(self.now, slot, what, words, || text);
    }

    /// Founds the first cluster, and adds the other nodes one by one.
    pub(super) fn grow(&mut self) {
        for size in self.flags.founders()..=self.machines.len() {
            self.deployed = size;
            (0..size).for_each(|slot| self.start(slot));
            let is_whole = |machine: &Machine| {
                let members = machine.membership().into_iter().flat_map(|all| all.members);
                members.filter(|member| member.voter).count() == size
            };
            let end = self.now + 60 * SECOND;
            while !self.machines[..size].iter().all(is_whole) {
                if self.now >= end || self.checks.violation.is_some() {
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

    fn settings(&self, slot: usize) -> ReplicaSettings {
        let home = self.machines[slot].home;
        let peer = |other| (name(other), address(if other == home { slot } else { other }));
        let (listed, joined) = match self.flags {
            _ if self.machines[slot].role == Role::Recovered => (0, 0),
            Flags::Manual(founders) if home < founders => (founders, 0),
            Flags::Manual(_) => (0, 1),
            Flags::Kubeadm => (0, slot),
            Flags::Chart(_) => (self.deployed, 0),
        };
        let join: Vec<_> = (0..joined).map(|other| address(other).to_string()).collect();
        let config = NodeConfig {
            introduction: Introduction {
                name: name(home),
                identity: NodeId(self.machines[slot].identity),
                address: address(slot),
                http: None,
                peers: (0..listed).map(peer).collect(),
                heard: Vec::new(),
                formed: None,
            },
            join: (joined > 0).then(|| join.join(",").as_str().into()),
            raft: raft::Config::default(),
            limits: Limits::default(),
            max_pending_requests: 100,
            page_readers: 1,
            leader_wait: Duration::from_secs(1),
            store: StoreConfig::default(),
            retention: RetentionConfig::default(),
            scrub: ScrubConfig::default(),
            version: "simulated".to_owned(),
        };
        ReplicaSettings {
            contacts: self.machines[slot].former.clone(),
            founding_wait: FOUNDING_WAIT,
            ..config.into()
        }
    }

    /// Starts a node, unless it runs.
    pub(super) fn start(&mut self, slot: usize) {
        let machine = &self.machines[slot];
        if machine.node.is_some() {
            return;
        }
        let node = Replica::new(Start {
            settings: self.settings(slot),
            restored: machine.restored(),
            found: Found {
                loss: machine.loss.clone(),
                stop: machine.stop.clone(),
                ..Found::default()
            },
            seed: self.rng.u64(..),
            now: Time(self.now),
        });
        self.note(
            Some(slot),
            Traced::Start,
            format!("members {:?}", self.machines[slot].members()),
        );
        self.note_start(slot);
        self.machines[slot].node = Some(node.expect("its log is intact"));
        self.poll(slot);
    }

    pub(super) fn kill(&mut self, slot: usize) {
        if self.machines[slot].node.take().is_none() {
            return;
        }
        self.note(Some(slot), Traced::Stop, "killed".to_owned());
        self.machines[slot].killed_at = self.now;
        self.machines[slot].stalled.iter_mut().for_each(Vec::clear);
        self.checks.note_fault(self.now);
        self.checks.note_silence(slot, true);
        for other in (0..self.machines.len()).filter(|other| *other != slot) {
            self.transmit(slot, other, Input::PeerReset(address(slot)));
        }
    }

    /// Kills a node and empties its directory. `server etcd` keeps the former one.
    pub(super) fn wipe(&mut self, slot: usize, keeps_directory: bool) {
        self.kill(slot);
        self.note(
            Some(slot),
            Traced::Stop,
            format!("wiped, keeps its directory: {keeps_directory}"),
        );
        self.checks.note_silence(slot, false);
        let machine = &mut self.machines[slot];
        machine.former.extend(machine.members());
        machine.former.retain(|_| keeps_directory);
        machine.stop = None;
        (machine.identity, machine.log, machine.loss) = (self.rng.u64(1..), None, None);
    }

    /// Cuts the links between these machines and the others, and restores all other links.
    pub(super) fn cut_off(&mut self, slots: &[usize]) {
        self.note(None, Traced::Lose, format!("links of the slots {slots:?}"));
        for (slot, machine) in self.machines.iter_mut().enumerate() {
            machine.is_cut_off = slots.contains(&slot);
        }
        self.checks.note_network(self.now, slots.is_empty());
    }

    /// Runs until the time has passed, or the invariant is broken.
    pub(super) fn run_for(&mut self, duration: Micros) {
        let end = self.now + duration;
        while self.checks.violation.is_none() {
            let deadline =
                |(slot, one): (usize, &Machine)| Some((one.node.as_ref()?.next_deadline().0, slot));
            let timer = self.machines.iter().enumerate().filter_map(deadline).min();
            let arrival = self.in_flight.first_key_value().map(|((at, _), _)| *at);
            let times = [arrival, timer.map(|(at, _)| at), Some(self.next_request)];
            self.now = times.into_iter().flatten().fold(end, Ord::min).max(self.now);
            if arrival.is_some_and(|at| at <= self.now) {
                let (_, (to, input)) = self.in_flight.pop_first().expect("it has an arrival");
                self.handle(to, input);
            } else if let Some((_, slot)) = timer.filter(|(at, _)| *at <= self.now) {
                self.poll(slot);
            } else if self.next_request <= self.now {
                self.next_request = self.now + REQUEST_INTERVAL_US;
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

    /// Begins or ends a stall of a disk.
    pub(super) fn stall(&mut self, slot: usize, stalls: bool) {
        self.note(Some(slot), Traced::Step, format!("its disk stalls: {stalls}"));
        for write in
            std::mem::replace(&mut self.machines[slot].stalled, stalls.then(Vec::new)).unwrap_or_default()
        {
            if let Some(result) = self.carry_out(slot, Output::Write(write)) {
                self.sequence += 1;
                self.in_flight.insert((self.now, self.sequence), (slot, result));
            }
        }
    }

    pub(super) fn leader(&self) -> Option<(usize, Term)> {
        let leads = |(slot, machine): (usize, &Machine)| {
            let raft = machine.node.as_ref()?.raft()?;
            (raft.role() == RoleName::Leader).then(|| (slot, raft.term()))
        };
        self.machines
            .iter()
            .enumerate()
            .filter_map(leads)
            .max_by_key(|(_, term)| *term)
    }

    pub(super) fn write(&mut self, command: &Command<'_>) {
        let command = CheckedCommand::new(command, &Limits::default()).expect("it is small");
        self.ask_leaders(&Request::Write(command));
    }

    fn ask_leaders(&mut self, request: &Request) {
        for slot in 0..self.machines.len() {
            let raft = self.machines[slot].node.as_ref().and_then(Replica::raft);
            if raft.is_some_and(|raft| raft.role() == RoleName::Leader) {
                self.sequence += 1;
                let token = Token(self.sequence);
                if matches!(request, Request::Write(_)) {
                    self.writes.insert(token, self.now);
                }
                let event = Input::Request {
                    token,
                    request: request.clone(),
                    hop: Hop::Last,
                    deadline: Time(self.now + SECOND),
                    read: ReadOptions::default(),
                };
                self.handle(slot, event);
            }
        }
    }

    fn handle(&mut self, slot: usize, input: Input) {
        if let Some(node) = &mut self.machines[slot].node {
            node.handle(Time(self.now), input);
            self.poll(slot);
        }
    }

    fn poll(&mut self, slot: usize) {
        let (Some(node), mut outputs) = (&mut self.machines[slot].node, Vec::new()) else {
            return;
        };
        node.poll(Time(self.now), &mut outputs);
        if !node.mode().votes {
            self.checks.note_silence(slot, true);
        } else {
            self.check_voter(slot);
        }
        self.check_lease(slot);
        let mut results = Vec::new();
        for output in outputs {
            match output {
                Output::SendNode { to, message } => self.send(slot, &to, Message::Node(message)),
                Output::Restart(reason) => {
                    self.wipe(slot, true);
                    let loss = DataLoss::new(format!("{reason:?}"), DamagedFiles::Aside, Vec::new());
                    self.machines[slot].loss = Some(loss);
                    return self.start(slot);
                }
                output => results.extend(self.carry_out(slot, output)),
            }
        }
        let identity = self.machines[slot].identity;
        for result in results {
            if self.machines[slot].identity == identity {
                self.handle(slot, result);
            }
        }
    }

    /// Carries out an effect. The disk answers at once unless it stalls, and no run is long enough for a flush.
    fn carry_out(&mut self, slot: usize, effect: Output) -> Option<Input> {
        match effect {
            Output::Send { to, message } => self.send(slot, &to, Message::Peer(message)),
            Output::CreateLog {
                membership,
                bootstrap,
                hard_state,
            } => {
                if self.clusters.insert(membership.cluster) {
                    self.check_founding(&membership);
                }
                self.machines[slot].log = Some((hard_state, vec![bootstrap]));
                return Some(Input::LogCreated);
            }
            Output::Write(write) => {
                if let Some(waiting) = &mut self.machines[slot].stalled {
                    waiting.push(write);
                    return None;
                }
                let (hard_state, entries) = self.machines[slot].log.as_mut()?;
                *hard_state = write.hard_state;
                entries.retain(|entry| write.truncate_from.is_none_or(|from| entry.id.index < from));
                entries.extend(write.entries.iter().cloned());
                return Some(Input::Persisted(write.number));
            }
            Output::Fetch(fetch) => {
                let entries = self.machines[slot].log.as_ref()?.1.iter();
                let wanted = entries.filter(|entry| (fetch.from..=fetch.to).contains(&entry.id.index));
                let entries = wanted.cloned().collect();
                return Some(Input::Fetched { fetch, entries });
            }
            Output::Answer { token, response } => {
                let (asked_at, answer) = self.writes.remove(&token).zip(response.outcome.as_ref().ok())?;
                self.note_lease(slot, answer, asked_at);
                self.check_revision(slot, &response.header);
                self.check_write(slot, response.header.cluster, asked_at);
            }
            Output::RecordStop(stop) => self.machines[slot].stop = Some(*stop),
            Output::LogEvent(event) => self.note(Some(slot), Traced::LogEvent, format!("{event:?}")),
            _ => {}
        }
        None
    }

    fn send(&mut self, from: usize, to: &Address, message: Message) {
        let to = (0..self.machines.len()).find(|slot| address(*slot) == *to);
        self.transmit(
            from,
            to.expect("all addresses are those of machines"),
            message.into(),
        );
    }

    fn transmit(&mut self, from: usize, to: usize, input: Input) {
        let is_cut = self.machines[from].is_cut_off != self.machines[to].is_cut_off;
        if !is_cut && self.rng.u8(..100) >= self.loss_percent {
            self.sequence += 1;
            let lag_us = match self.machines[from].lag_us {
                0 => 0,
                most => self.rng.u64(..most),
            };
            let arrival = self.now + self.delay_us + lag_us;
            self.in_flight.insert((arrival, self.sequence), (to, input));
        }
    }
}

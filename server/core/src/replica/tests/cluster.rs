//! Test cluster in one thread: a network with loss and partitions, and disks that are durable at once or
//! stall.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use raftkv_protocol::internal::Message;
use raftkv_protocol::{Address, Command, Request, Response, decode_command};
use raftkv_raft::{self as raft, Entry, EntryId, EntryKind, HardState, Index, RoleName, Term, Time, Write};

use crate::cold_files::FilesChecked;
use crate::data_directory::{origin, stop};
use crate::internal::{Found, Handled, ReadOptions, Replica, Restart, Start};
use crate::jobs::Part;
use crate::membership::Membership;
use crate::recovery::configuration_at;
use crate::replica::{ForwardOutcome, Hop, Input, LogEvent, NodeConfig, Output, Token};
use crate::store::BaseRecords;
use crate::store::base::{Base, Row};
use crate::store::history::HistoryStatistics;

mod disk;
mod distant;
mod network;
mod pages;
mod requests;
mod restores;

use self::disk::Disk;
pub(super) use self::distant::Distant;
pub(super) use self::requests::{address, code, config, delete, found, get, name, put, put_if, put_with_ttl};

struct Machine {
    config: NodeConfig,
    node: Option<Replica>,
    /// The outputs that this cluster does not carry out.
    unanswered: Vec<Output>,
    disk: Disk,
    /// Whether writes are kept back without a report, as on a stalled disk.
    stalled: bool,
    /// Whether `CreateLog` is ignored.
    holds_creation: bool,
    unwritten: Vec<Write>,
    seed: u64,
}

/// Kind of damage to a stored record.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rot {
    Lost,
    Changed,
}

enum Delivery {
    Input(Input),

    /// Forwarded request: origin, its token there, the request, and its deadline.
    Forwarded(usize, Token, Request, Time),
}

/// The nodes, their network, and the answers.
pub(super) struct Cluster {
    pub(super) now: Time,
    machines: Vec<Machine>,
    in_flight: BTreeMap<(Time, u64), (usize, Delivery)>,
    sequence: u64,
    rng: fastrand::Rng,
    /// Fraction of peer messages that are lost.
    pub(super) loss: f64,
    /// Time that a peer message takes, and the senders of all of them so far.
    pub(super) distance: Duration,
    pub(super) senders: Vec<usize>,
    /// The machines of a second site, and the further time that a message between the sites takes.
    pub(super) far: (Vec<usize>, Duration),
    /// Pairs of machines that do not hear each other.
    pub(super) apart: Vec<[usize; 2]>,
    /// Machines with a released build, which exchanges no messages about versions.
    pub(super) old_builds: Vec<usize>,
    pub(super) history_defaults: crate::replica::HistoryDefaults,
    /// A machine that receives nothing.
    pub(super) deaf: Option<usize>,
    /// Machines that neither send nor receive.
    isolated: BTreeSet<usize>,
    /// Whether forwarding connections break right after they have delivered a request.
    pub(super) breaks_forwards: bool,
    /// Whether forwarding connections fail.
    pub(super) refuses_forwards: bool,
    answers: BTreeMap<Token, Response>,
    /// Origin and original token of each forwarded request.
    forwarded: BTreeMap<Token, (usize, Token)>,
    /// Number of times that each request was forwarded.
    pub(super) forwards: BTreeMap<Token, usize>,
    pub(super) log_events: Vec<(usize, LogEvent)>,
    /// Number of lookups in LSM stores.
    pub(super) lookups: usize,
    /// Machine whose LSM store does not answer, with the delayed answers.
    silent_base: Option<usize>,
    /// Machine whose process does not run, with the events that wait for it.
    asleep: Option<usize>,
    postponed: Vec<Delivery>,
    unreported: Vec<Input>,
    /// Machines that were asked to hash records, with the first key.
    pub(super) scrubs: Vec<(usize, Bytes)>,
    /// Number of snapshot parts that were read.
    pub(super) parts: usize,
    /// Number of log writes of each machine.
    pub(super) syncs: BTreeMap<usize, usize>,
    next_token: u64,
    /// The options of the next request.
    next_read: ReadOptions,
}

const DELAY: Duration = Duration::from_micros(200);

impl Cluster {
    /// Creates machines with these settings, all of them off.
    pub(super) fn new(configs: Vec<NodeConfig>, seed: u64) -> Cluster {
        let machine = |(number, config)| Machine {
            config,
            node: None,
            unanswered: Vec::new(),
            disk: Disk::default(),
            stalled: false,
            holds_creation: false,
            unwritten: Vec::new(),
            seed: seed * 1000 + number as u64,
        };
        Cluster {
            now: Time(1_000_000),
            machines: configs.into_iter().enumerate().map(machine).collect(),
            in_flight: BTreeMap::new(),
            old_builds: Vec::new(),
            history_defaults: Default::default(),
            sequence: 0,
            rng: fastrand::Rng::with_seed(seed),
            loss: 0.0,
            distance: DELAY,
            far: Default::default(),
            apart: Vec::new(),
            senders: Vec::new(),
            deaf: None,
            isolated: BTreeSet::new(),
            breaks_forwards: false,
            refuses_forwards: false,
            answers: BTreeMap::new(),
            forwarded: BTreeMap::new(),
            forwards: BTreeMap::new(),
            log_events: Vec::new(),
            lookups: 0,
            silent_base: None,
            asleep: None,
            postponed: Vec::new(),
            unreported: Vec::new(),
            scrubs: Vec::new(),
            parts: 0,
            syncs: BTreeMap::new(),
            next_token: 1,
            next_read: ReadOptions::default(),
        }
    }

    /// Three nodes of one cluster that have elected a leader.
    pub(super) fn ready(seed: u64) -> Cluster {
        let mut cluster = Cluster::new((1..=3).map(|number| config(number, &[1, 2, 3])).collect(), seed);
        for machine in 0..3 {
            cluster.start(machine);
        }
        cluster.run_until("all nodes are ready", |cluster| cluster.all_ready());
        cluster
    }

    pub(super) fn start(&mut self, machine: usize) {
        self.start_with(machine, |_| {});
    }

    pub(super) fn start_with(&mut self, machine: usize, prepare: impl FnOnce(&mut Start)) {
        let m = &mut self.machines[machine];
        m.seed += 1_000_000;
        let mut start = Start {
            settings: m.config.clone().into(),
            restored: m.disk.restored(),
            found: Found {
                origin: origin::load(&m.disk.files.disk).unwrap(),
                stop: stop::load(&m.disk.files.disk).unwrap(),
                ..Found::default()
            },
            seed: m.seed,
            now: self.now,
        };
        start.settings.history_defaults = self.history_defaults;
        prepare(&mut start);
        m.node = Some(Replica::new(start).unwrap());
        self.settle(machine);
    }

    /// Kills the process: its unanswered requests are lost, and forwarded requests break off.
    pub(super) fn kill(&mut self, machine: usize) {
        self.machines[machine].node = None;
        self.machines[machine].unwritten.clear();
        self.in_flight.retain(|_, (to, delivery)| {
            *to != machine || matches!(delivery, Delivery::Input(Input::Peer(_) | Input::Message(_)))
        });
        let lost: Vec<_> = self
            .forwarded
            .keys()
            .copied()
            .filter(|token| !self.answers.contains_key(token))
            .collect();
        for token in lost {
            if self.at(token) == machine
                && let Some((origin, origin_token)) = self.forwarded.remove(&token)
            {
                let outcome = ForwardOutcome::Lost;
                self.deliver_soon(
                    origin,
                    Delivery::Input(Input::Forwarded {
                        token: origin_token,
                        outcome,
                    }),
                );
            }
        }
        for other in 0..self.machines.len() {
            if other != machine {
                let reset = Input::PeerReset(self.machines[machine].config.introduction.address.clone());
                self.deliver_soon(other, Delivery::Input(reset));
            }
        }
    }

    /// Replaces the data directory by an empty one, with a new identity.
    pub(super) fn wipe(&mut self, machine: usize) {
        self.kill(machine);
        self.machines[machine].disk = Disk::default();
        self.machines[machine].config.introduction.identity.0 += 1000;
    }

    /// Replaces the data directory by one whose log holds only this configuration.
    pub(super) fn make_log(&mut self, machine: usize, membership: &Membership) {
        let id = EntryId {
            term: Term(1),
            index: Index::FIRST,
        };
        let hard_state = HardState {
            term: id.term,
            vote: None,
            commit: id.index,
        };
        self.machines[machine].disk.log = Some((hard_state, vec![configuration_at(id, membership)]));
    }

    /// Removes the log and keeps the identity.
    pub(super) fn lose_log(&mut self, machine: usize) {
        self.kill(machine);
        self.machines[machine].disk = Disk::default();
    }

    /// Copies another machine's data directory, including name and identity.
    pub(super) fn copy_directory(&mut self, from: usize, to: usize) {
        self.machines[to].disk.log = self.machines[from].disk.log.clone();
        let original = self.machines[from].config.introduction.clone();
        let copy = &mut self.machines[to].config.introduction;
        (copy.name, copy.identity) = (original.name, original.identity);
    }

    pub(super) fn settings(&self, machine: usize) -> &NodeConfig {
        &self.machines[machine].config
    }

    pub(super) fn reconfigure(&mut self, machine: usize, config: NodeConfig) {
        self.machines[machine].config = config;
    }

    pub(super) fn isolate(&mut self, machine: usize) {
        self.isolated.insert(machine);
    }

    pub(super) fn rejoin(&mut self, machine: usize) {
        self.isolated.remove(&machine);
    }

    pub(super) fn stall_disk(&mut self, machine: usize) {
        self.machines[machine].stalled = true;
    }

    /// Lets a stalled disk carry out everything that it was asked for.
    pub(super) fn resume_disk(&mut self, machine: usize) {
        let m = &mut self.machines[machine];
        m.stalled = false;
        for write in std::mem::take(&mut m.unwritten) {
            self.machines[machine].disk.write(&write);
            self.deliver_soon(machine, Delivery::Input(Input::Persisted(write.number)));
        }
    }

    /// Suspends the machine's process while all others run.
    pub(super) fn sleep(&mut self, machine: usize, duration: Duration) {
        self.asleep = Some(machine);
        self.run_for(duration);
        self.asleep = None;
        for delivery in std::mem::take(&mut self.postponed) {
            self.deliver(machine, delivery);
        }
    }

    /// Keeps back all answers to lookups and page reads in the machine's LSM store.
    pub(super) fn silence_base(&mut self, machine: usize) {
        self.silent_base = Some(machine);
    }

    /// Delivers the answers that were kept back.
    pub(super) fn end_silence_of_base(&mut self) {
        let machine = self.silent_base.take().expect("one is silent");
        for event in std::mem::take(&mut self.unreported) {
            self.deliver_soon(machine, Delivery::Input(event));
        }
    }

    /// Prevents that the node's log is created: the process will die before.
    pub(super) fn hold_creation(&mut self, machine: usize, holds: bool) {
        self.machines[machine].holds_creation = holds;
    }

    pub(super) fn advertise(&mut self, machine: usize, urls: raftkv_protocol::Urls) {
        self.machines[machine]
            .node
            .as_mut()
            .unwrap()
            .change_settings(|settings| settings.urls = urls);
    }

    pub(super) fn shut_down(&mut self, machine: usize) {
        self.handle(machine, Input::Shutdown);
    }

    pub(super) fn node(&self, machine: usize) -> &Replica {
        self.machines[machine].node.as_ref().expect("the node is up")
    }

    pub(super) fn node_mut(&mut self, machine: usize) -> &mut Replica {
        self.machines[machine].node.as_mut().expect("a running node")
    }

    /// Calls the released interface of a machine's replica.
    #[allow(deprecated)]
    pub(super) fn as_released<T>(
        &mut self,
        machine: usize,
        call: impl FnOnce(&mut crate::replica::Node) -> T,
    ) -> T {
        let replica = self.machines[machine].node.take().expect("a running node");
        let mut node = crate::replica::Node::around(replica, self.now);
        let result = call(&mut node);
        self.machines[machine].node = Some(node.replica);
        result
    }

    pub(super) fn into_replica(mut self, machine: usize) -> Replica {
        self.machines[machine].node.take().expect("a running node")
    }

    /// Kills the node, and deletes its file `stopped`.
    pub(super) fn release(&mut self, machine: usize) {
        self.kill(machine);
        stop::remove(&self.machines[machine].disk.files.disk).unwrap();
    }

    /// The last configuration and the last entry in a machine's log.
    pub(super) fn remains(&self, machine: usize) -> crate::internal::Remains {
        let (_, entries) = self.machines[machine].disk.log.as_ref().expect("a log");
        let last = entries.last().unwrap().id;
        let configuration = entries
            .iter()
            .rfind(|entry| entry.kind == EntryKind::Configuration)
            .unwrap();
        crate::internal::Remains {
            is_state_trusted: true,
            membership: Membership::decode(&configuration.payload).unwrap(),
            last: (last.term.0, last.index.get()),
        }
    }

    pub(super) fn take_unanswered(&mut self, machine: usize) -> Vec<Output> {
        std::mem::take(&mut self.machines[machine].unanswered)
    }

    /// Returns whether the node cannot continue with its directory, for another reason than its removal.
    pub(super) fn is_superseded(&self, machine: usize) -> bool {
        self.node(machine)
            .restart()
            .is_some_and(|restart| restart != Restart::Removed)
    }

    pub(super) fn damage_state(&mut self, machine: usize) {
        let (now, cause) = (self.now, "a bad file".to_owned());
        assert_eq!(
            self.node_mut(machine).handle(now, Input::StateDamaged { cause }),
            Handled::Accepted
        );
    }

    pub(super) fn is_up(&self, machine: usize) -> bool {
        self.machines[machine].node.is_some()
    }

    pub(super) fn is_formed(&self, machine: usize) -> bool {
        self.is_up(machine) && self.node(machine).raft().is_some()
    }

    pub(super) fn membership(&self, machine: usize) -> Option<Membership> {
        let (_, entries) = self.machines[machine].disk.log.as_ref()?;
        Some(Membership::decode(&entries[0].payload).unwrap())
    }

    pub(super) fn all_ready(&self) -> bool {
        (0..self.machines.len())
            .all(|machine| self.is_up(machine) && self.node(machine).status(self.now).ready)
    }

    /// The leader that a majority follows.
    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |machine: &usize| {
            let raft = self.machines[*machine].node.as_ref().and_then(Replica::raft);
            raft.is_some_and(|raft| raft.role() == RoleName::Leader && raft.has_committed_in_term())
        };
        let leaders = (0..self.machines.len()).filter(|machine| !self.isolated.contains(machine));
        leaders
            .filter(leads)
            .max_by_key(|machine| self.node(*machine).raft().map(raft::Raft::term))
    }

    pub(super) fn follower(&self) -> usize {
        let leader = self.leader();
        (0..self.machines.len())
            .find(|machine| {
                self.is_up(*machine) && Some(*machine) != leader && !self.isolated.contains(machine)
            })
            .expect("a follower is up")
    }

    /// Sends a request to a node; the answer comes later.
    pub(super) fn ask(&mut self, machine: usize, request: Request) -> Token {
        self.ask_within(machine, request, Duration::from_secs(5))
    }

    pub(super) fn ask_within(&mut self, machine: usize, request: Request, patience: Duration) -> Token {
        let token = self.enqueue(machine, request, Hop::First, patience);
        self.settle(machine);
        token
    }

    /// Sends a request as a node that forwards it.
    pub(super) fn ask_last_hop(&mut self, machine: usize, request: Request) -> Token {
        let token = self.enqueue(machine, request, Hop::Last, Duration::from_secs(5));
        self.settle(machine);
        token
    }

    /// Hands a request to a node without polling it: several of them become one batch.
    pub(super) fn enqueue(
        &mut self,
        machine: usize,
        request: Request,
        hop: Hop,
        patience: Duration,
    ) -> Token {
        let token = Token(self.next_token * 16 + machine as u64);
        self.next_token += 1;
        let deadline = self.now.after(patience);
        let event = Input::Request {
            token,
            request,
            hop,
            deadline,
            read: std::mem::take(&mut self.next_read),
        };
        let now = self.now;
        if let Some(node) = &mut self.machines[machine].node {
            node.handle(now, event);
        }
        token
    }

    /// The machine that received the request of this token.
    fn at(&self, token: Token) -> usize {
        (token.0 % 16) as usize
    }

    pub(super) fn answer(&self, token: Token) -> Option<&Response> {
        self.answers.get(&token)
    }

    /// Sends a request and waits for the answer.
    pub(super) fn call(&mut self, machine: usize, request: Request) -> Response {
        let token = self.ask(machine, request);
        self.wait(token)
    }

    pub(super) fn wait(&mut self, token: Token) -> Response {
        self.run_until("the request is answered", |cluster| {
            cluster.answers.contains_key(&token)
        });
        self.answers[&token].clone()
    }

    /// Runs until `holds`, for at most 30 seconds of virtual time.
    pub(super) fn run_until(&mut self, what: &str, holds: impl Fn(&Cluster) -> bool) {
        let end = self.now.after(Duration::from_secs(30));
        while !holds(self) {
            assert!(self.now < end, "30 s passed and not yet: {what}");
            self.step(end);
        }
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        let end = self.now.after(duration);
        while self.now < end {
            self.step(end);
        }
    }

    /// Handles the next delivery or the next deadline of a node, whichever is first.
    fn step(&mut self, end: Time) {
        let delivery = self.in_flight.keys().next().map_or(Time::NEVER, |(at, _)| *at);
        let awake = (0..self.machines.len()).filter(|machine| Some(*machine) != self.asleep);
        let deadlines = awake.filter_map(|machine| {
            let node = self.machines[machine].node.as_ref()?;
            Some((node.next_deadline(), machine))
        });
        let (deadline, machine) = deadlines.min().unwrap_or((Time::NEVER, 0));
        if end < delivery.min(deadline) {
            self.now = end;
        } else if delivery <= deadline {
            self.now = self.now.max(delivery);
            if let Some((_, (to, delivery))) = self.in_flight.pop_first() {
                self.deliver(to, delivery);
            }
        } else {
            self.now = self.now.max(deadline);
            self.settle(machine);
            let next = self.machines[machine].node.as_ref().map(Replica::next_deadline);
            assert!(
                next.is_none_or(|next| next > self.now),
                "a node that has acted must not ask to be called at once"
            );
        }
    }

    fn deliver(&mut self, to: usize, delivery: Delivery) {
        if self.asleep == Some(to) {
            return self.postponed.push(delivery);
        }
        match delivery {
            Delivery::Input(event) => self.handle(to, event),

            Delivery::Forwarded(origin, origin_token, request, deadline) => {
                let patience = deadline.since(self.now);
                let token = self.enqueue(to, request, Hop::Last, patience);
                self.forwarded.insert(token, (origin, origin_token));
                if self.breaks_forwards {
                    self.forwarded.remove(&token);
                    let outcome = ForwardOutcome::Lost;
                    let event = Input::Forwarded {
                        token: origin_token,
                        outcome,
                    };
                    self.deliver_soon(origin, Delivery::Input(event));
                }
                self.settle(to);
            }
        }
    }

    fn handle(&mut self, machine: usize, event: Input) {
        let now = self.now;
        if let Some(node) = &mut self.machines[machine].node {
            node.handle(now, event);
            self.settle(machine);
        }
    }

    /// Polls a node and carries out its effects.
    pub(super) fn settle(&mut self, machine: usize) {
        let now = self.now;
        let mut effects = Vec::new();
        if let Some(node) = &mut self.machines[machine].node {
            node.poll(now, &mut effects);
            if node.next_deadline() > now {
                let (all, is_ready) = (effects.len(), node.status(now).ready);
                node.poll(now, &mut effects);
                assert!(
                    effects.len() == all && node.status(now).ready == is_ready,
                    "what a poll leaves undone waits for the next event, whenever that comes: {:?}",
                    &effects[all..]
                );
            }
        }
        for effect in effects {
            self.carry_out(machine, effect);
        }
    }

    fn carry_out(&mut self, machine: usize, effect: Output) {
        match effect {
            Output::SendNode { to, message } => self.send(machine, &to, Message::Node(message)),
            Output::Send { to, message } => self.send(machine, &to, Message::Peer(message)),
            Output::Write(write) => {
                *self.syncs.entry(machine).or_default() += 1;
                if self.machines[machine].stalled {
                    self.machines[machine].unwritten.push(write);
                    return;
                }
                self.machines[machine].disk.write(&write);
                self.deliver_soon(machine, Delivery::Input(Input::Persisted(write.number)));
            }
            Output::Fetch(fetch) => {
                let entries = self.machines[machine].disk.read(fetch);
                self.deliver_soon(machine, Delivery::Input(Input::Fetched { fetch, entries }));
            }
            Output::CreateLog {
                bootstrap,
                hard_state,
                ..
            } => {
                if !self.machines[machine].holds_creation {
                    assert!(self.machines[machine].disk.log.is_none(), "a log is made once");
                    self.machines[machine].disk.log = Some((hard_state, vec![bootstrap]));
                    self.deliver_soon(machine, Delivery::Input(Input::LogCreated));
                }
            }
            Output::Answer { token, response } => self.take_answer(token, response),
            Output::Forward {
                token,
                to,
                request,
                deadline,
            } => {
                *self.forwards.entry(token).or_default() += 1;
                match self
                    .machine_at(&to)
                    .filter(|to| self.is_up(*to) && !self.refuses_forwards)
                {
                    Some(to) => self.deliver_soon(to, Delivery::Forwarded(machine, token, request, deadline)),
                    None => {
                        let outcome = ForwardOutcome::NotSent;
                        self.deliver_soon(machine, Delivery::Input(Input::Forwarded { token, outcome }));
                    }
                }
            }
            Output::LogEvent(log_event) => self.log_events.push((machine, log_event)),
            Output::Quarantine(quarantine) => {
                crate::data_directory::quarantine::store(&self.machines[machine].disk.files.disk, &quarantine)
                    .unwrap()
            }
            Output::Lookup { .. }
            | Output::ReadPage { .. }
            | Output::Scrub { .. }
            | Output::CheckFiles
            | Output::ReleaseState(_)
            | Output::Record(_)
            | Output::Seal { .. }
            | Output::FlushMemtable { .. }
            | Output::TrimHistory { .. }
            | Output::CutLog { .. }
            | Output::Discard(_) => self.carry_out_for_store(machine, effect),
            Output::SendBulk { to, message } => self.send(machine, &to, Message::Peer(message)),
            Output::OpenSnapshot(_)
            | Output::ReadPart { .. }
            | Output::CloseSnapshot(_)
            | Output::TakePart { .. }
            | Output::AbandonSnapshot
            | Output::Mend(_)
            | Output::Install { .. } => self.carry_out_for_snapshot(machine, effect),
            Output::RecordOrigin(moved) => {
                origin::store(&self.machines[machine].disk.files.disk, moved).unwrap()
            }
            Output::RecordStop(verdict) => {
                stop::store(&self.machines[machine].disk.files.disk, &verdict).unwrap()
            }
            other => self.machines[machine].unanswered.push(other),
        }
    }

    /// Number of snapshot views that a machine keeps between pages.
    pub(super) fn kept_states(&self, machine: usize) -> usize {
        self.machines[machine].disk.pages.kept()
    }

    fn carry_out_for_snapshot(&mut self, machine: usize, effect: Output) {
        let reserve_bytes = self.settings(machine).retention.reserve_bytes;
        let disk = &mut self.machines[machine].disk;
        let incidents = &mut Vec::new();
        let event = match effect {
            Output::OpenSnapshot(snapshot) => disk
                .outgoing
                .open(snapshot, disk.files.clone(), incidents)
                .unwrap(),
            Output::ReadPart { snapshot, position } => {
                self.parts += 1;
                disk.outgoing.read(snapshot, &position, incidents).unwrap()
            }
            Output::CloseSnapshot(snapshot) => return disk.outgoing.close(snapshot).unwrap(),
            Output::TakePart {
                from,
                snapshot,
                last,
                part: bytes,
            } => {
                let part = Part {
                    from,
                    snapshot,
                    last,
                    bytes,
                };
                disk.incoming
                    .take(&part, Some(&disk.files), reserve_bytes, incidents)
                    .unwrap()
            }
            Output::Mend(job) => match disk.incoming.mend(*job, &disk.files, reserve_bytes).unwrap() {
                Some(result) => result,
                None => return,
            },
            Output::AbandonSnapshot => return disk.incoming.give_up(),
            Output::Install { install, store } => {
                disk.install(&install, store);
                Input::Persisted(install.number)
            }
            other => unreachable!("not about snapshots: {other:?}"),
        };
        self.deliver_soon(machine, Delivery::Input(event));
    }

    fn carry_out_for_store(&mut self, machine: usize, effect: Output) {
        let disk = &mut self.machines[machine].disk;
        let event = match effect {
            Output::Lookup { lookup, keys, ranges } => {
                let found = BaseRecords::read(&disk.files.base.view().unwrap(), &keys, ranges).unwrap();
                self.lookups += 1;
                let event = Input::LookedUp { lookup, found };
                if self.silent_base == Some(machine) {
                    return self.unreported.push(event);
                }
                event
            }
            Output::ReadPage { store, job } => {
                assert_eq!(store, disk.files.number, "pages are read from the current store");
                let event = disk.files.read_page(&disk.pages, *job).unwrap();
                if self.silent_base == Some(machine) {
                    return self.unreported.push(event);
                }
                event
            }
            Output::Scrub { store, job } => {
                assert_eq!(
                    store, disk.files.number,
                    "records are read from the current store"
                );
                self.scrubs.push((machine, job.wanted.from.clone()));
                disk.files.scrub(*job).unwrap()
            }
            Output::CheckFiles => Input::FilesChecked {
                checked: disk.checked.clone(),
                of_log: None,
            },
            Output::ReleaseState(number) => return disk.pages.release(number),
            Output::Record(events) => return disk.files.history.push(events),
            Output::Seal { memtable, .. } => disk.files.seal(memtable).unwrap(),
            Output::FlushMemtable {
                immutable,
                most_image_bytes,
                ..
            } => disk
                .files
                .flush(&immutable, most_image_bytes, &mut |_| {}, &mut Vec::new())
                .unwrap(),
            Output::TrimHistory { oldest_kept } => return disk.files.history.trim(oldest_kept).unwrap(),
            Output::CutLog { keep_from } => match disk.cut(keep_from) {
                Some(base) => Input::LogCut { base },
                None => return,
            },
            Output::Discard(_) => return,
            other => unreachable!("not for the store: {other:?}"),
        };
        self.deliver_soon(machine, Delivery::Input(event));
    }

    /// Last entry that was cut from the node's log, and the extent of its history.
    pub(super) fn kept(&self, machine: usize) -> (EntryId, HistoryStatistics) {
        let disk = &self.machines[machine].disk;
        let (_, entries) = disk.log.as_ref().expect("a formed node has a log");
        (entries[0].id, disk.files.history.statistics())
    }

    /// Makes the node's state deviate from its log.
    pub(super) fn corrupt(&mut self, machine: usize) {
        let node = self.machines[machine].node.as_mut().expect("the node is up");
        node.corrupt_state();
    }

    /// Sets the result of all later checks of the machine's immutable files.
    pub(super) fn cold_files_hold(&mut self, machine: usize, checked: FilesChecked) {
        self.machines[machine].disk.checked = checked;
    }

    /// Removes a key's record from the machine's LSM store, or changes its value (`Rot::Changed`).
    pub(super) fn rot(&mut self, machine: usize, key: &str, rot: Rot) {
        let base = &self.machines[machine].disk.files.base;
        let stored = crate::store::record_in(&base.view().unwrap(), key.as_bytes()).unwrap();
        let mut value = Vec::new();
        stored.expect("it is stored").borrowed().encode(&mut value);
        let key: Bytes = [b"\x01", key.as_bytes()].concat().into();
        let value = match rot {
            Rot::Lost => None,
            Rot::Changed => Some([&value[..value.len() - 1], b"?"].concat().into()),
        };
        base.ingest(&mut std::iter::once(Ok(Row { key, value }))).unwrap();
    }

    /// Number of commands of a kind in a machine's log.
    pub(super) fn logged(&self, machine: usize, is_it: impl Fn(&Command<'_>) -> bool) -> usize {
        let (_, entries) = self.machines[machine].disk.log.as_ref().expect("a log");
        let commands = entries.iter().filter(|entry| entry.kind == EntryKind::Command);
        let is_it = |entry: &&Entry| is_it(&decode_command(&entry.payload).unwrap());
        commands.filter(is_it).count()
    }

    /// Delivers an event to a node.
    pub(super) fn tell(&mut self, machine: usize, event: Input) {
        self.handle(machine, event);
    }

    /// Reports damage in its log to a node.
    pub(super) fn damage_log(&mut self, machine: usize, damage: crate::log::LogDamage) {
        let (checked, of_log) = (FilesChecked::default(), Some(damage));
        self.handle(machine, Input::FilesChecked { checked, of_log });
    }

    /// Reports the free disk space to a node.
    pub(super) fn measure(&mut self, machine: usize, bytes: u64) {
        self.handle(machine, Input::FreeSpace { bytes, for_merges: 0 });
    }

    fn take_answer(&mut self, token: Token, response: Response) {
        if let Some((origin, origin_token)) = self.forwarded.remove(&token) {
            let outcome = ForwardOutcome::Answered(response.clone());
            let event = Input::Forwarded {
                token: origin_token,
                outcome,
            };
            self.deliver_soon(origin, Delivery::Input(event));
        }
        let former = self.answers.insert(token, response);
        assert!(
            former.is_none(),
            "a request is answered once, {token:?} was answered twice"
        );
    }

    fn deliver_soon(&mut self, to: usize, delivery: Delivery) {
        self.deliver_after(DELAY + self.slowness(to, &delivery), to, delivery);
    }

    fn deliver_after(&mut self, delay: Duration, to: usize, delivery: Delivery) {
        self.sequence += 1;
        self.in_flight
            .insert((self.now.after(delay), self.sequence), (to, delivery));
    }

    fn machine_at(&self, address: &Address) -> Option<usize> {
        let is_there = |machine: &Machine| machine.config.introduction.address == *address;
        self.machines.iter().position(is_there)
    }
}

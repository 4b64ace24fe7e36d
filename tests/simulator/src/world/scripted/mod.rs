//! The world under the control of a script, for the scenario tests.
//!
//! Machines, disks, workers and links are those of every run. The script replaces the schedule, the clients and the
//! operators: nothing happens unless it asks for it. Clocks are exact, and links have fixed delays. A script can lose a
//! majority or make a second cluster, so the observer watches no machine. The checks that
//! concern a single machine stay on.
//!
//! A scenario that fails prints its last messages. With `TRACE=1` it prints every event.
//!
//! ```text
//! hooks.rs   what the script sees of the world, and holds back
//! faults.rs  faults of processes, links and workers
//! files.rs   data directories: lost, copied, restored, inspected
//! ```

mod faults;
mod files;
mod hooks;

use std::collections::BTreeSet;
use std::io::Write;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use raftkv_node::startup::Purpose;
use raftkv_protocol::{Announcement, Request, Response};
use raftkv_raft::{Raft, RoleName, Time};
use raftkv_replica::{
    Hop, Input, Output, Patience, ReadOptions, Replica, ReplicaSettings, Restart, Start, Token,
};

pub use self::faults::Results;
pub use self::files::Rot;
pub use self::hooks::Script;
use super::World;
pub use super::copies::DirectoryCopy;
use super::machine::{Process, Waiting};
use crate::clock::{Clock, TRUE_RATE_PPM};
use crate::plan::{Plan, StorePlan};
use crate::schedule::Scenario;

/// Time of a message, and of a sync of the log, in microseconds.
const DELAY_US: u64 = 200;

/// The tokens of a script lie above those that a process draws.
const FIRST_TOKEN: u64 = 1 << 32;

/// Machines that a script drives. It gives access to the fields of its [`Script`].
pub struct Cluster {
    world: World,
    /// Machines that neither send nor receive.
    isolated: BTreeSet<usize>,
    /// Further links that are cut, each from one machine to another.
    cuts: Vec<[usize; 2]>,
    next_token: u64,
}

impl Deref for Cluster {
    type Target = Script;

    fn deref(&self) -> &Script {
        self.world.script.as_ref().expect("this world has one")
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Script {
        self.world.script.as_mut().expect("this world has one")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("The last messages, until {:?}:", self.now);
            for (at, from, to, message) in &self.recent {
                println!("{at:>12} us  {from} -> {to}  {:.300}", format!("{message:?}"));
            }
        }
    }
}

fn micros(time: Duration) -> u64 {
    time.as_micros() as u64
}

impl Cluster {
    /// Creates machines with these settings, all of them off.
    #[must_use]
    pub fn new(configs: Vec<ReplicaSettings>, seed: u64) -> Cluster {
        let out = std::env::var_os("TRACE").map(|_| Box::new(std::io::stdout()) as Box<dyn Write>);
        let mut plan = Plan::healthy(seed);
        (plan.nodes, plan.length_us, plan.gather_us) = (configs.len(), u64::MAX, 0);
        (plan.network.delay_us, plan.network.jitter_us) = (DELAY_US, 0);
        (plan.disk.sync_us, plan.disk.jitter_us, plan.scrub.read_us) = (DELAY_US, 0, 0);
        // The log is cut by whole segments.
        if configs
            .iter()
            .any(|config| config.retention.log_tail_entries < 1000)
        {
            plan.disk.segment_size_bytes = 4096;
        }
        plan.store = StorePlan {
            seal_us: 100,
            flush_us: 100,
            lookup_us: 0,
            reserve_bytes: 0,
            freeze_log_bytes: 0,
            ..StorePlan::default()
        };
        let mut world = World::idle(
            Scenario {
                plan,
                steps: Vec::new(),
            },
            out,
        );
        world.now = 1_000_000;
        world.script = Some(Box::new(Script::new(configs.len(), Time(world.now))));
        let mut cluster = Cluster {
            world,
            isolated: BTreeSet::new(),
            cuts: Vec::new(),
            next_token: FIRST_TOKEN,
        };
        for (machine, config) in configs.into_iter().enumerate() {
            cluster.world.machines[machine].clock = Clock::new(0, TRUE_RATE_PPM);
            cluster.reconfigure(machine, config);
        }
        cluster
    }

    /// The settings of a machine's next start.
    #[must_use]
    pub fn settings(&self, machine: usize) -> &ReplicaSettings {
        self.world.machines[machine]
            .config
            .as_ref()
            .expect("a script has given them")
    }

    /// Replaces them. Only an empty directory takes their identity.
    pub fn reconfigure(&mut self, machine: usize, config: ReplicaSettings) {
        let (machine, node) = (&mut self.world.machines[machine], config.introduction.clone());
        (machine.name, machine.address, machine.identity) = (node.name, node.address, node.identity);
        machine.config = Some(config);
    }

    /// Starts a process.
    pub fn start(&mut self, machine: usize) {
        self.start_with(machine, |_| {});
    }

    /// Like [`Cluster::start`], but `prepare` can change the settings, and what the start has found.
    pub fn start_with(&mut self, machine: usize, prepare: impl FnOnce(&mut Start)) {
        self.kill(machine);
        let opened = self.open(machine, Purpose::RepairOrRejoin);
        let defaults = self.history_defaults;
        self.world.machines[machine].life += 1;
        self.world.run_process(machine, opened, |start| {
            start.settings.history_defaults = defaults;
            prepare(start);
        });
        self.machines[machine].restart = None;
        self.settle(machine);
    }

    fn process(&self, machine: usize) -> &Process {
        self.world.machines[machine]
            .process
            .as_ref()
            .expect("the node is up")
    }

    /// The replica of a running process.
    #[must_use]
    pub fn node(&self, machine: usize) -> &Replica {
        &self.process(machine).node
    }

    /// Likewise. The world does not see the outputs of a poll through this reference.
    pub fn node_mut(&mut self, machine: usize) -> &mut Replica {
        &mut self.world.machines[machine]
            .process
            .as_mut()
            .expect("the node is up")
            .node
    }

    /// Lends the replica of a process by value.
    pub fn lend(&mut self, machine: usize, call: impl FnOnce(Replica) -> Replica) {
        let slot = &mut self.world.machines[machine].process;
        let mut process = slot.take().expect("the node is up");
        process.node = call(process.node);
        *slot = Some(process);
    }

    /// Takes the replica of a process out of the world.
    #[must_use]
    pub fn into_replica(mut self, machine: usize) -> Replica {
        self.world.machines[machine]
            .process
            .take()
            .expect("the node is up")
            .node
    }

    /// Returns whether a process runs.
    #[must_use]
    pub fn is_up(&self, machine: usize) -> bool {
        self.world.machines[machine].process.is_some()
    }

    /// Returns whether it also has a log.
    #[must_use]
    pub fn is_initialized(&self, machine: usize) -> bool {
        self.raft(machine).is_some()
    }

    pub(crate) fn raft(&self, machine: usize) -> Option<&Raft> {
        self.world.machines[machine].process.as_ref()?.node.raft()
    }

    /// Returns whether all machines run, and are ready.
    #[must_use]
    pub fn all_ready(&self) -> bool {
        (0..self.machines.len())
            .all(|machine| self.is_up(machine) && self.node(machine).status(self.now).ready)
    }

    /// The leader that a majority follows.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let reached = (0..self.machines.len()).filter(|machine| !self.isolated.contains(machine));
        let rafts = reached.filter_map(|machine| Some((machine, self.raft(machine)?)));
        let leaders =
            rafts.filter(|(_, raft)| raft.role() == RoleName::Leader && raft.has_committed_in_term());
        Some(leaders.max_by_key(|(_, raft)| raft.term())?.0)
    }

    /// The first other machine that runs, and is not isolated.
    #[must_use]
    pub fn follower(&self) -> usize {
        let follows =
            |one: &usize| self.is_up(*one) && Some(*one) != self.leader() && !self.isolated.contains(one);
        (0..self.machines.len()).find(follows).expect("a follower is up")
    }

    /// The last announcement of a machine.
    #[must_use]
    pub fn announcement(&self, machine: usize) -> &Announcement {
        self.machines[machine]
            .announcement
            .as_ref()
            .expect("it has announced itself")
    }

    /// The reason for which a process has asked to start again. It continues until the script does that.
    #[must_use]
    pub fn restart_wanted(&self, machine: usize) -> Option<Restart> {
        self.machines[machine].restart.filter(|_| self.is_up(machine))
    }

    /// Returns whether the node cannot continue with its directory, for another reason than its removal.
    #[must_use]
    pub fn is_superseded(&self, machine: usize) -> bool {
        self.restart_wanted(machine)
            .is_some_and(|restart| restart != Restart::Removed)
    }

    /// Takes the outputs that the world has not carried out.
    pub fn take_unanswered(&mut self, machine: usize) -> Vec<Output> {
        std::mem::take(&mut self.machines[machine].unanswered)
    }

    /// Gives an input to a process, if one runs, and polls it.
    pub fn tell(&mut self, machine: usize, input: Input) {
        self.give(machine, input);
        self.settle(machine);
    }

    fn give(&mut self, machine: usize, input: Input) {
        if let Some(id) = self.world.machines[machine].process_id() {
            self.world.deliver(id, input);
        }
    }

    /// Polls a process, and carries out its outputs.
    pub fn settle(&mut self, machine: usize) {
        if let Some(id) = self.world.machines[machine].process_id() {
            self.world.poll(id);
        }
        self.assert_no_violation();
    }

    fn assert_no_violation(&self) {
        if let Some(violation) = self.world.observer.violations().first() {
            panic!("{violation}");
        }
    }

    /// Hands a request to a node without polling it, so that several become one batch.
    pub fn enqueue_with(
        &mut self,
        machine: usize,
        request: Request,
        way: (Hop, Duration),
        read: ReadOptions,
    ) -> Token {
        self.enqueue_as(machine, request, way, (Patience::Election, read))
    }

    /// Sends a request that waits for a leader until its time-out, as those of the etcd API do.
    pub fn ask_patiently(&mut self, machine: usize, request: Request, timeout: Duration) -> Token {
        let options = (Patience::Deadline, ReadOptions::default());
        let token = self.enqueue_as(machine, request, (Hop::First, timeout), options);
        self.settle(machine);
        token
    }

    fn enqueue_as(
        &mut self,
        machine: usize,
        request: Request,
        way: (Hop, Duration),
        (patience, read): (Patience, ReadOptions),
    ) -> Token {
        self.next_token += 1;
        let (token, hop, deadline) = (Token(self.next_token), way.0, self.now.after(way.1));
        if let Some(process) = &mut self.world.machines[machine].process {
            process.waiting.insert(token, Waiting::Script);
        }
        self.give(
            machine,
            Input::Request {
                token,
                request,
                hop,
                deadline,
                patience,
                read,
            },
        );
        token
    }

    /// Like [`Cluster::enqueue_with`], without options.
    pub fn enqueue(&mut self, machine: usize, request: Request, hop: Hop, patience: Duration) -> Token {
        self.enqueue_with(machine, request, (hop, patience), ReadOptions::default())
    }

    /// Sends a request to a node; the answer comes later.
    pub fn ask(&mut self, machine: usize, request: Request) -> Token {
        self.ask_within(machine, request, Duration::from_secs(5))
    }

    /// Likewise, with its own time-out.
    pub fn ask_within(&mut self, machine: usize, request: Request, patience: Duration) -> Token {
        let token = self.enqueue(machine, request, Hop::First, patience);
        self.settle(machine);
        token
    }

    /// The answer to a request, if it has come.
    #[must_use]
    pub fn answer(&self, token: Token) -> Option<&Response> {
        self.answers.get(&token)
    }

    /// Sends a request and waits for the answer.
    pub fn call(&mut self, machine: usize, request: Request) -> Response {
        let token = self.ask(machine, request);
        self.wait(token)
    }

    /// Runs until a request is answered.
    pub fn wait(&mut self, token: Token) -> Response {
        self.run_until("the request is answered", |cluster| {
            cluster.answers.contains_key(&token)
        });
        self.answers[&token].clone()
    }

    /// Runs until `holds`.
    ///
    /// # Panics
    /// After 30 seconds of virtual time.
    #[track_caller]
    pub fn run_until(&mut self, what: &str, holds: impl Fn(&Cluster) -> bool) {
        let end = self.now.after(Duration::from_secs(30));
        while !holds(self) {
            assert!(self.now < end, "30 s passed and not yet: {what}");
            self.step(end);
        }
    }

    /// Lets virtual time pass.
    pub fn run_for(&mut self, duration: Duration) {
        let end = self.now.after(duration);
        while self.step(end) {}
    }

    /// Carries out all events of the next moment. Returns `false` if there is none until `end`, which it then is.
    pub fn step(&mut self, end: Time) -> bool {
        let next = self.world.queue.next_time().filter(|at| *at <= end.0);
        self.world.now = next.unwrap_or(end.0);
        self.now = Time(self.world.now);
        while next.is_some() && self.world.queue.next_time() == next {
            self.world.advance();
        }
        self.assert_no_violation();
        next.is_some()
    }
}

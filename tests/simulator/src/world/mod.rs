//! How does a simulated cluster proceed from event to event?
//!
//! The world holds machines, a network, clients, and a queue of future events in virtual time. It carries out
//! each event, and passes the results to the observer.
//!
//! # Files
//! ```text
//! machine.rs        one machine: disk, clock, process
//! starts.rs         the start of a process
//! directory.rs      its data directory, for the real loop of a start
//! carry_out.rs      execution of a poll's effects
//! storage.rs        the disk executor of the log
//! store.rs          flushes, lookups and trims of the store
//! snapshots.rs      sending and installing snapshots
//! workers.rs        worker threads, which run in steps
//! coroutine.rs      suspension of a worker at each file operation
//! scans.rs          scans held open, historical reads
//! clients.rs        clients with single-key operations
//! connections.rs    clients that hold a connection, and move only as the gate says
//! ranges.rs         clients that list ranges
//! tenants/          transactions, leases, sessions
//! watchers.rs       clients that watch keys
//! visitors.rs       clients with limited rights, and their admission
//! floods.rs         a client that floods the cluster, and a quiet one
//! watch_threads.rs  the watch thread of a process
//! backups.rs        backups, restored and checked
//! jobs/             readers of history, archivers, replays
//! requests.rs       delivery of requests to a node
//! forwarding.rs     requests forwarded to the leader
//! operators.rs      changes of members and of the leader
//! member_table.rs   changes of members by public id
//! upgrades.rs       mixed builds, and raises of the cluster version
//! promises.rs       which faults may combine
//! disasters.rs      actions on whole directories; further machines
//! copies.rs         copies of directories, and their use
//! recovery.rs       recoveries and restores
//! discovery.rs      who may found a cluster, take part, or be fenced
//! lost_writes.rs    the rest of a run in which a copy may have cost writes
//! rejoins.rs        nodes that return without their data
//! faults.rs         execution of the schedule
//! strikes.rs        faults that wait for a coverage mark
//! volume.rs         the size of a disk, and another program that fills it
//! excuses.rs        the active faults of a disk, and the errors that they excuse
//! hangs.rs          threads that hang for good
//! cold_damage.rs    damaged history and log, which a node gives up
//! damage.rs         damaged states and their repair
//! beyond_repair.rs  damage that no member can cure
//! quarantine.rs     a node reported as diverged
//! crash_points.rs   boundaries of a crash-point sweep
//! service/          what each node owes its clients during the run
//! settle.rs         the cluster must come to rest
//! poor_leaders.rs   what it must do under a leader that keeps its faults
//! scripted/         the same world, driven by a script
//! wire.rs           encoding and hashing of messages
//! ```

mod backups;
mod beyond_repair;
mod carry_out;
mod clients;
mod cold_damage;
mod connections;
mod copies;
mod coroutine;
mod crash_points;
mod damage;
mod directory;
mod disasters;
mod discovery;
mod excuses;
mod faults;
mod floods;
mod forwarding;
mod hangs;
mod jobs;
mod losses;
mod lost_writes;
mod machine;
mod member_table;
mod operators;
mod poor_leaders;
mod promises;
mod quarantine;
mod ranges;
mod recovery;
mod rejoins;
mod requests;
mod scans;
pub(crate) mod scripted;
mod service;
mod settle;
mod snapshots;
pub(crate) mod starts;
mod storage;
mod store;
mod strikes;
mod tenants;
mod upgrades;
mod visitors;
mod volume;
mod watch_threads;
mod watchers;
mod wire;
mod workers;

use std::collections::BTreeMap;
use std::io::Write as Out;

use raftkv_log::membership::Membership;
use raftkv_protocol::PeerMessage;
use raftkv_raft::simulation::mark;
use raftkv_raft::{Entry, Fetch, HardState};
use raftkv_replica::{ForwardOutcome, Input, Output, Token};

use self::backups::{BackupStep, Backups};
use self::clients::{Clients, Reply};
use self::crash_points::Crossed;
use self::disasters::{DisasterStep, Disasters};
use self::floods::Floods;
use self::forwarding::ForwardedRequest;
use self::jobs::{Job, JobStep};
use self::machine::Machine;
use self::operators::Operators;
use self::scripted::Script;
use self::service::Service;
pub use self::service::ServiceCoverage;
use self::settle::Settling;
use self::store::StoreStep;
use self::strikes::Strikes;
use self::tenants::{TenantStep, Tenants};
use self::upgrades::Upgrades;
use self::visitors::{VisitStep, Visitors};
use self::watchers::{WatchStep, Watchers};
use self::wire::fingerprint;
use super::disasters::MAX_MACHINES;
use super::end::End;
use super::network::{Arrival, Network};
use super::observer::{AppendLimits, Attempt, Observer, Observers, Timekeeping};
use super::plan::{Accusation, CALM_AFTER_US, Ending};
use super::queue::{Micros, Queue};
use super::schedule::{Action, NodeSet, Scenario};
use super::trace::{Trace, Traced};

/// Maximum number of events in a run. Runs of the swarm stay below a tenth of it.
const MAX_EVENTS: u64 = 20_000_000;

/// Incarnation of a machine's process. It grows with each start, so an event for a dead process does not
/// reach the next one.
pub(crate) type Life = u32;

/// One incarnation of a machine's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProcessId {
    pub(crate) slot: usize,
    pub(crate) life: Life,
}

/// Arguments of `Effect::CreateLog`.
#[derive(Debug)]
pub(crate) struct LogRequest {
    membership: Membership,
    bootstrap: Entry,
    hard_state: HardState,
}

/// Event in the queue.
#[derive(Debug)]
enum Happening {
    /// A step of the schedule begins.
    Step(usize),
    /// A scheduled fault with a duration ends.
    StepEnds(usize),
    /// The strike of this step begins, because its mark was passed.
    Strike {
        number: usize,
        passer: Option<usize>,
    },
    /// A process is polled.
    Poll(ProcessId),
    /// The deadline that a process set is reached.
    Timer(ProcessId),
    /// An input that a script has delayed reaches its process.
    Late(ProcessId, Box<Input>),
    /// A message arrives at a machine.
    Message {
        to: usize,
        message: Box<PeerMessage>,
    },
    /// A machine notices that its connections to another one broke.
    Reset {
        at: usize,
        of: usize,
    },
    /// A disk completes the sync of earlier writes.
    Synced(ProcessId),
    /// A batch may need a mark that proves it complete.
    MarkDue(ProcessId),
    /// A disk completes a read.
    Read(ProcessId, Fetch),
    /// A disk reaches a step that the state machine requested.
    Store(ProcessId, StoreStep),

    /// A disk is about to create a log.
    MakeLog(ProcessId, Box<LogRequest>),
    /// The operator restarts the machine's process.
    Start {
        slot: usize,
        after: Life,
    },
    /// A forwarded request arrives.
    Forwarded(Box<ForwardedRequest>),
    /// The result of a forwarded request arrives at its origin.
    ForwardEnds {
        at: ProcessId,
        token: Token,
        outcome: Box<ForwardOutcome>,
    },
    /// A client's request arrives at a machine.
    Request {
        to: usize,
        client: usize,
        attempt: Attempt,
    },
    /// A client's cancellation of a write arrives at a machine.
    Cancel {
        to: usize,
        client: usize,
        attempt: Attempt,
    },
    /// A client receives a reply.
    Reply {
        client: usize,
        attempt: Attempt,
        reply: Box<Reply>,
    },
    /// A client's request times out.
    ClientTimeout {
        client: usize,
        attempt: Attempt,
    },
    /// A client retries.
    ClientRetry {
        client: usize,
        attempt: Attempt,
    },
    /// A lagging leader loses its outgoing messages.
    LagGoesMute {
        leader: NodeSet,
        others: NodeSet,
        for_us: Micros,
    },
    /// A stalled link delivers its messages, and the other direction stalls. `elections` is their number at its
    /// start.
    StallEnds {
        from: usize,
        to: usize,
        back_us: Micros,
        elections: u64,
    },
    /// A slow clock returns to its normal rate.
    ClockIsTrue {
        node: usize,
    },
    /// The faults of a lagging leader end.
    LagEnds {
        leader: NodeSet,
        others: NodeSet,
    },
    /// An event of disasters.
    Disaster(DisasterStep),
    /// A disk is corrupted, if this is allowed now.
    Rot {
        slot: usize,
        tries: u32,
    },
    /// A node is reported as the diverged replica, if this is possible now.
    Accuse {
        slot: usize,
        tries: u32,
    },
    /// A second process asks for the place of a member.
    Pose,
    /// An event of watches.
    Watch(WatchStep),
    /// An event of visitors.
    Visit(VisitStep),
    /// The clients of a flood send their next requests.
    Flood,
    /// An event of tenants.
    Tenant(TenantStep),
    /// An event of backups.
    Backup(BackupStep),
    /// An event of jobs.
    Job(JobStep),
    /// The operator replaces a program, or raises the cluster version.
    Upgrade,
    /// The range of a crash-point sweep begins or ends.
    SweepBegins,
    SweepEnds,
    /// Faults end; in a calm run, the first election must be over.
    Settle,
    /// The world checks whether the cluster has come to rest.
    CheckRest,
}

impl Happening {
    /// Returns the machine whose process must run for this event. A paused machine handles the event when it
    /// resumes.
    fn needs_running(&self) -> Option<usize> {
        match self {
            Happening::Poll(process)
            | Happening::Timer(process)
            | Happening::Late(process, _)
            | Happening::Synced(process)
            | Happening::MarkDue(process)
            | Happening::Read(process, _)
            | Happening::Store(process, _)
            | Happening::MakeLog(process, _)
            | Happening::ForwardEnds { at: process, .. } => Some(process.slot),
            Happening::Message { to, .. }
            | Happening::Visit(VisitStep::Arrives(to))
            | Happening::Request { to, .. }
            | Happening::Cancel { to, .. }
            | Happening::Reset { at: to, .. } => Some(*to),
            Happening::Forwarded(request) => Some(request.to),
            Happening::Watch(step) => step.needs_running(),
            Happening::Tenant(step) => step.needs_running(),
            Happening::Backup(step) => step.needs_running(),
            Happening::Job(step) => step.needs_running(),
            Happening::Step(_)
            | Happening::StepEnds(_)
            | Happening::Strike { .. }
            | Happening::LagGoesMute { .. }
            | Happening::LagEnds { .. }
            | Happening::StallEnds { .. }
            | Happening::ClockIsTrue { .. }
            | Happening::Rot { .. }
            | Happening::Accuse { .. }
            | Happening::Pose
            | Happening::Disaster(_)
            | Happening::Start { .. }
            | Happening::Reply { .. }
            | Happening::ClientTimeout { .. }
            | Happening::ClientRetry { .. }
            | Happening::Visit(VisitStep::Next)
            | Happening::Flood
            | Happening::Upgrade
            | Happening::SweepBegins
            | Happening::SweepEnds
            | Happening::Settle
            | Happening::CheckRest => None,
        }
    }
}

/// Simulated world of one run.
pub(crate) struct World {
    scenario: Scenario,
    /// `None`: the schedule of the scenario drives the world.
    script: Option<Box<Script>>,
    now: Micros,
    queue: Queue<Happening>,
    machines: Vec<Machine>,
    network: Network,
    clients: Clients,
    tenants: Tenants,
    watchers: Watchers,
    visitors: Visitors,
    floods: Floods,
    backups: Backups,
    jobs: Vec<Job>,
    upgrades: Upgrades,
    operators: Operators,
    disasters: Disasters,
    pub(crate) observer: Observers,
    pub(crate) trace: Trace,
    pub(crate) strikes: Strikes,
    /// Number of effects carried out by all nodes together.
    effects: u64,
    crossed: Crossed,
    /// Active faults of the schedule, by the number of their step.
    lasting: BTreeMap<usize, Action>,
    settling: Option<Settling>,
    /// State of a run without faults after its first election.
    calm: Option<Settling>,
    is_over: bool,
    /// The result of the final check.
    end: Option<End>,
    /// The first help that the cluster has needed to pass it.
    help: Option<End>,
    service: Service,
    arrivals: Vec<Arrival>,
    outputs_buffer: Vec<Output>,
    happened: u64,
}

impl World {
    pub(crate) fn new(scenario: Scenario, out: Option<Box<dyn Out>>) -> World {
        let mut world = World::idle(scenario, out);
        world.arrange();
        world
    }

    /// A world without events.
    fn idle(scenario: Scenario, out: Option<Box<dyn Out>>) -> World {
        let plan = &scenario.plan;
        World {
            script: None,
            now: 0,
            queue: Queue::new(),
            machines: (0..plan.nodes).map(|slot| Machine::new(plan, slot)).collect(),
            network: Network::new(plan),
            clients: Clients::new(plan),
            tenants: Tenants::new(plan),
            watchers: Watchers::new(plan),
            visitors: Visitors::new(plan),
            floods: Floods::new(plan),
            backups: Backups::new(plan),
            jobs: jobs::jobs_of(plan),
            upgrades: Upgrades::new(plan),
            operators: Operators::default(),
            disasters: Disasters::default(),
            observer: Observers::new(
                Observer::new(
                    plan.nodes.max(MAX_MACHINES),
                    AppendLimits {
                        entries: plan.raft.max_append_entries,
                        bytes: plan.raft.max_append_bytes,
                    },
                    Timekeeping::of(&scenario),
                )
                .reporting_only(plan.only_invariant.clone()),
            ),
            trace: Trace::new(out),
            strikes: Strikes::default(),
            effects: 0,
            crossed: Crossed::default(),
            lasting: BTreeMap::new(),
            settling: None,
            calm: None,
            is_over: false,
            end: None,
            help: None,
            service: Service::new(plan),
            arrivals: Vec::new(),
            outputs_buffer: Vec::new(),
            happened: 0,
            scenario,
        }
    }

    fn arrange(&mut self) {
        for (number, step) in self.scenario.steps.iter().enumerate() {
            self.queue.push(step.at_us, Happening::Step(number));
        }
        let settle_at = match self.scenario.plan.ending {
            Ending::Abrupt | Ending::Settled | Ending::Whole => self.scenario.plan.length_us,
            Ending::Calm => self.scenario.plan.length_us.min(CALM_AFTER_US),
        };
        self.queue.push(settle_at, Happening::Settle);
        for slot in 0..self.machines.len() {
            self.queue.push(0, Happening::Start { slot, after: 0 });
        }
        if let Some(Accusation { node, at_us }) = self.scenario.plan.scrub.accused {
            let (slot, tries) = (node.min(self.machines.len() - 1), 0);
            self.queue.push(at_us, Happening::Accuse { slot, tries });
        }
        self.arrange_impostor();
        self.begin_watchers();
        self.arrange_visit();
        self.arrange_flood();
        self.begin_backups();
        self.begin_jobs();
        self.arrange_upgrade();
        self.arrange_sweep();
    }

    /// Processes events until the end of the run or the first violation.
    pub(crate) fn run(&mut self) {
        while !self.is_over && self.observer.violations().is_empty() && self.queue.next_time().is_some() {
            self.advance();
        }
    }

    /// Processes the next event, unless it has to wait.
    fn advance(&mut self) {
        let (at, happening) = self.queue.pop().expect("there is one");
        self.now = at;
        if let Some(slot) = happening.needs_running()
            && self.machines[slot].paused_until > at
        {
            return self.queue.push(self.machines[slot].paused_until, happening);
        }
        let Some(happening) = self
            .unless_hanging(happening)
            .and_then(|one| self.unless_held(one))
            .filter(|one| self.still_happens(one))
        else {
            return;
        };
        self.observer.set_now(at);
        self.happened += 1;
        if self.happened > MAX_EVENTS {
            let what = format!("more than {MAX_EVENTS} events in one run: messages multiply without end");
            self.observer.violate("I19", None, what);
        }
        let passer = match happening {
            Happening::Start { slot, .. } => Some(slot),
            _ => happening.needs_running(),
        };
        let may_begin_fault = match happening {
            Happening::Step(number) => !self.scenario.steps[number].action.is_asked(),
            Happening::Strike { .. } | Happening::LagGoesMute { .. } => true,
            _ => false,
        };
        self.happen(happening);
        // A fault can be over before the next check.
        if may_begin_fault {
            self.follow_faults();
        }
        self.check_service();
        // A script reads the marks itself.
        if self.script.is_none() {
            self.pass_marks(passer);
        }
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Step(number) => self.step(number),
            Happening::StepEnds(number) => self.step_ends(number),
            Happening::Strike { number, passer } => self.strike(number, passer),
            Happening::Poll(process) => self.poll(process),
            Happening::Timer(process) => self.timer(process),
            Happening::Late(process, input) => self.deliver(process, *input),
            Happening::Message { to, message } => self.receive(to, *message),
            Happening::Reset { at, of } => self.connection_reset(at, of),
            Happening::Synced(process) => self.synced(process),
            Happening::MarkDue(process) => self.mark_due(process),
            Happening::Read(process, fetch) => self.read(process, fetch),
            Happening::Store(process, step) => self.store_step(process, step),

            Happening::MakeLog(process, request) => self.make_log(process, &request),
            // A script starts each process itself.
            Happening::Start { .. } if self.script.is_some() => {}
            Happening::Start { slot, after } => self.start(slot, after),
            Happening::Forwarded(request) => self.forward_arrives(*request),
            Happening::ForwardEnds { at, token, outcome } => self.forward_ends(at, token, *outcome),
            Happening::Request { to, client, attempt } => self.request_arrives(to, client, attempt),
            Happening::Cancel { to, client, attempt } => {
                self.cancel(to, machine::Waiting::Client { client, attempt })
            }
            Happening::Reply {
                client,
                attempt,
                reply,
            } => self.reply_arrives(client, attempt, *reply),
            Happening::ClientTimeout { client, attempt } => self.client_times_out(client, attempt),
            Happening::ClientRetry { client, attempt } => self.client_retries(client, attempt),
            Happening::LagGoesMute {
                leader,
                others,
                for_us,
            } => self.lag_goes_mute(leader, others, for_us),
            Happening::LagEnds { leader, others } => self.lag_ends(leader, others),
            Happening::StallEnds {
                from,
                to,
                back_us,
                elections,
            } => self.stall_ends((from, to), back_us, elections),
            Happening::ClockIsTrue { node } => self.clock_is_true(node),
            Happening::Rot { slot, tries } => self.rot_when_proven(slot, tries),
            Happening::Accuse { slot, tries } => self.accuse(slot, tries),
            Happening::Pose => self.pose_as_member(),
            Happening::Disaster(step) => self.disaster_step(step),
            Happening::Watch(step) => self.watch_step(step),
            Happening::Visit(step) => self.visit_step(&step),
            Happening::Flood => self.flood_step(),
            Happening::Tenant(step) => self.tenant_step(step),
            Happening::Backup(step) => self.backup_step(step),
            Happening::Job(step) => self.job_step(step),
            Happening::Upgrade => self.upgrade_step(),
            Happening::SweepBegins => self.sweep_begins(),
            Happening::SweepEnds => self.sweep_ends(),
            Happening::Settle => self.settle(),
            Happening::CheckRest => self.check_rest(),
        }
    }

    /// Passes an input to a process, if this incarnation still runs.
    fn handle(&mut self, id: ProcessId, input: Input) {
        if let Some(input) = self.show_input(id, input) {
            self.deliver(id, input);
        }
    }

    /// Like [`World::handle`], but no script delays the input.
    fn deliver(&mut self, id: ProcessId, input: Input) {
        let machine = &mut self.machines[id.slot];
        let local = machine.clock.local(self.now);
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        self.service.note_input(self.now, (id.slot, local), &input);
        let committed = self.observer.of(id.slot).committed_for(id.slot);
        let verdict = process.conduct.handle(&mut process.node, local, input, committed);
        self.observer.judge(id.slot, verdict);
        self.wants_poll(id);
    }

    fn wants_poll(&mut self, id: ProcessId) {
        let at = self.now + self.scenario.plan.gather_us;
        let Some(process) = self.machines[id.slot].process_of(id.life) else {
            return;
        };
        if !process.is_poll_arranged {
            process.is_poll_arranged = true;
            self.queue.push(at, Happening::Poll(id));
        }
    }

    fn timer(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        let clock = machine.clock;
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        // A newer timer has replaced this one.
        if process.timer_at.is_none_or(|at| at > self.now) {
            return;
        }
        process.timer_at = None;
        // Deadlines move while messages arrive. Only a deadline that has been reached needs a poll.
        if process.node.next_deadline() <= clock.local(self.now) {
            self.poll(id);
        } else {
            self.arrange_timer(id);
        }
    }

    fn arrange_timer(&mut self, id: ProcessId) {
        let machine = &mut self.machines[id.slot];
        let clock = machine.clock;
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        let deadline = process.node.next_deadline();
        if deadline == raftkv_raft::Time::NEVER {
            return;
        }
        let at = clock.world(deadline, self.now + 1);
        if process.timer_at.is_none_or(|arranged| arranged > at) {
            process.timer_at = Some(at);
            self.queue.push(at, Happening::Timer(id));
        }
    }

    fn receive(&mut self, to: usize, message: PeerMessage) {
        let Some(id) = self.machines[to].process_id() else {
            return;
        };
        self.trace
            .note(self.now, Some(to), Traced::Receive, fingerprint(&message), || {
                format!("{message:?}")
            });
        self.note_heard(id, &message);
        self.handle(id, Input::Peer(message));
    }

    fn connection_reset(&mut self, at: usize, of: usize) {
        let Some(id) = self.machines[at].process_id() else {
            return;
        };
        let address = self.machines[of].address.clone();
        self.trace
            .note(self.now, Some(at), Traced::Reset, [of as u64, 0], || {
                format!("by node{}", of + 1)
            });
        self.service.health.note_link_fault((of, at), self.now);
        self.handle(id, Input::PeerReset(address));
    }

    /// Returns the number of events, for the measurement of speed.
    pub(crate) fn happened(&self) -> u64 {
        self.happened
    }

    /// Returns the number of effects carried out, for sweeps.
    pub(crate) fn effects_carried_out(&self) -> u64 {
        self.effects
    }

    /// Returns the boundaries crossed within the range of the sweep.
    pub(crate) fn crossed(&self) -> &Crossed {
        &self.crossed
    }

    /// Returns the part of the run in which nodes had to serve.
    pub(crate) fn service_coverage(&self) -> ServiceCoverage {
        self.service.coverage
    }

    /// Returns the virtual time.
    pub(crate) fn now(&self) -> Micros {
        self.now
    }

    /// Returns the numbers of completed and failed operations, and of those with an unknown outcome.
    pub(crate) fn operations(&self) -> clients::Counts {
        self.clients.counts
    }

    pub(crate) fn history(&self) -> raftkv_linearizability::History {
        self.clients.recorder.history()
    }

    /// Returns the slot of the machine that a connection to this address reaches. A node refuses its own ones.
    fn reached(&self, from: usize, address: &raftkv_protocol::Address) -> Option<usize> {
        let named = self.slot_of(address)?;
        let faults = self.lasting.values().filter(|_| self.settling.is_none());
        let reached = faults.fold(named, |slot, fault| match *fault {
            Action::CrossAddresses { node, other, .. } if slot == node => other,
            Action::CrossAddresses { node, other, .. } if slot == other => node,
            _ => slot,
        });
        if reached != named {
            mark("links: a message reached another machine than its address names");
        }
        (reached != from).then_some(reached)
    }

    /// Returns whether the messages for a machine reach another one.
    fn is_crossed(&self, slot: usize) -> bool {
        let crosses = |fault: &Action| matches!(*fault, Action::CrossAddresses { node, other, .. } if slot == node || slot == other);
        self.settling.is_none() && self.lasting.values().any(crosses)
    }

    /// Returns the slot of the machine with this address.
    fn slot_of(&self, address: &raftkv_protocol::Address) -> Option<usize> {
        self.machines
            .iter()
            .position(|machine| machine.address == *address && machine.displaced_by.is_none())
    }
}

/// The pattern of the events that belong to the process of one node.
macro_rules! of_a_process {
    () => {
        Happening::Poll(_)
            | Happening::Timer(_)
            | Happening::Reset { .. }
            | Happening::Synced(_)
            | Happening::MarkDue(_)
            | Happening::Read(..)
            | Happening::Store(..)
            | Happening::MakeLog(..)
            | Happening::Start { .. }
            | Happening::Forwarded(_)
            | Happening::ForwardEnds { .. }
    };
}
use of_a_process;

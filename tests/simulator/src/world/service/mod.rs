//! Does each node give its clients what it owes them, at every moment of a run?
//!
//! These checks only observe. They send no request and arrange no event, so an idle cluster stays idle.
//!
//! ```text
//! health.rs     which nodes and links have faults, as the world knows it
//! elections.rs  a healthy quorum without a leader campaigns (I65)
//! serving.rs    a healthy node that is connected to a healthy quorum serves (I65)
//! refusing.rs   a node that cannot serve sends its clients away (I66)
//! watches.rs    a watch gets what its node has applied (I67)
//! ```

mod elections;
mod health;
mod refusing;
mod serving;
mod watches;

use std::collections::BTreeMap;

use raftkv_protocol::{Consistency, Lane, Request};
use raftkv_raft::Time;
use raftkv_replica::{Hop, Input, Output, Patience, Token};

use self::elections::Elections;
use self::health::Health;
use self::refusing::Refusing;
use self::serving::{Leadership, Serving, Timing};
use self::watches::Deliveries;
use super::{Micros, ProcessId, World};
use crate::disasters::MAX_MACHINES;
use crate::plan::Plan;

/// Minimum interval between two rounds of checks.
const CHECK_EVERY_US: Micros = 20_000;

/// The state of all checks of service.
pub(super) struct Service {
    pub(super) health: Health,
    elections: Elections,
    leadership: Option<Leadership>,
    /// For each machine, the records of its present or last process.
    nodes: Vec<NodeRecords>,
    checked_at: Micros,
    pub(super) coverage: ServiceCoverage,
}

/// The part of a run, or of a search, in which nodes had to serve (I65).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServiceCoverage {
    /// Time for which members have run, summed over the members, in microseconds.
    pub running_us: u64,
    /// The part of it in which they were healthy, and connected to a leader with a healthy quorum.
    pub connected_us: u64,
    /// The part of that in which they were not allowed to refuse any client.
    pub established_us: u64,
    /// Number of the calls that have reached a node.
    pub calls: u64,
    /// Number of those that had to be answered in time.
    pub timed_calls: u64,
}

impl ServiceCoverage {
    pub(crate) fn add(&mut self, other: &ServiceCoverage) {
        self.running_us += other.running_us;
        self.connected_us += other.connected_us;
        self.established_us += other.established_us;
        self.calls += other.calls;
        self.timed_calls += other.timed_calls;
    }
}

/// What the checks know about one process.
#[derive(Default)]
struct NodeRecords {
    calls: BTreeMap<Token, Call>,
    serving: Serving,
    refusing: Refusing,
    deliveries: Deliveries,
}

/// A call of a client that the node has not answered yet.
#[derive(Debug)]
struct Call {
    kind: CallKind,
    patience: Patience,
    arrived: Time,
    deadline: Time,
    /// Whether it may have reached a log, so that the node cannot refuse it any more.
    may_be_proposed: bool,
    /// `None`: a fault excuses any delay.
    timing: Option<Timing>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallKind {
    Write,
    Renewal,
    LinearizableGet,
    OtherRead,
    Watch,
}

impl CallKind {
    /// Returns `None` for the requests of operators and for backups, which can take any time.
    fn of(request: &Request) -> Option<CallKind> {
        Some(match request {
            Request::Write(write) if write.effort().lane == Lane::Renewals => CallKind::Renewal,
            Request::Write(_) => CallKind::Write,
            Request::Get {
                consistency: Consistency::Linearizable,
                ..
            } => CallKind::LinearizableGet,
            Request::Get { .. }
            | Request::Range(_)
            | Request::History(_)
            | Request::Lease(_)
            | Request::LeaseKeys { .. } => CallKind::OtherRead,
            Request::Watch(_) => CallKind::Watch,
            _ => return None,
        })
    }
}

impl Service {
    pub(super) fn new(plan: &Plan) -> Service {
        let machines = plan.nodes.max(MAX_MACHINES);
        Service {
            health: Health::new(plan, machines),
            elections: Elections::default(),
            leadership: None,
            nodes: (0..machines).map(|_| NodeRecords::default()).collect(),
            checked_at: 0,
            coverage: ServiceCoverage::default(),
        }
    }

    /// Forgets the former process of a machine.
    pub(super) fn note_start(&mut self, now: Micros, slot: usize) {
        self.nodes[slot] = NodeRecords::default();
        self.health.note_start(now, slot);
    }

    /// Notes an input that a process is about to handle, at this time of its clock.
    pub(super) fn note_input(&mut self, now: Micros, (slot, local): (usize, Time), input: &Input) {
        self.health.note_input(now, slot, input);
        let records = &mut self.nodes[slot];
        records.refusing.note_input(input);
        match input {
            Input::Request {
                token,
                request,
                hop: Hop::First,
                deadline,
                patience,
                ..
            } => {
                let Some(kind) = CallKind::of(request) else { return };
                let call = Call {
                    kind,
                    patience: *patience,
                    arrived: local,
                    deadline: *deadline,
                    may_be_proposed: false,
                    timing: records.serving.begin_timing(),
                };
                self.coverage.calls += 1;
                self.coverage.timed_calls += u64::from(call.timing.is_some());
                records.calls.insert(*token, call);
            }
            Input::Cancelled(tokens) => records.calls.retain(|token, _| !tokens.contains(token)),
            _ => {}
        }
    }
}

impl World {
    /// Notes the outputs of a poll.
    pub(super) fn note_service(&mut self, id: ProcessId, outputs: &[Output]) {
        if !self.checks_service() {
            return;
        }
        let machine = &self.machines[id.slot];
        let Some(process) = machine.process.as_ref() else {
            return;
        };
        let (local, records) = (machine.clock.local(self.now), &mut self.service.nodes[id.slot]);
        let leader_wait = process.node.settings().leader_wait;
        for output in outputs {
            match output {
                Output::Answer { token, response } => {
                    if let Some(call) = records.calls.remove(token) {
                        records.serving.note_answer(local, leader_wait, &call, response);
                    }
                }
                Output::BeginWatch(begin) => drop(records.calls.remove(&begin.token)),
                Output::EndWatches(failure) => records.serving.note_end_of_watches(failure),
                _ => {}
            }
        }
        records
            .refusing
            .note_proposals(process, outputs, &mut records.calls);
        let verdict = records.refusing.check_leaderless(process, local);
        self.observer.judge(id.slot, verdict);
        self.check_version_of_service(id.slot);
    }

    /// A script has checks of its own, and a run that may have lost writes has no clients any more.
    fn checks_service(&self) -> bool {
        self.script.is_none() && !self.may_lose_writes()
    }

    /// Runs the checks, if they are due.
    pub(super) fn check_service(&mut self) {
        if self.now < self.service.checked_at + CHECK_EVERY_US || !self.checks_service() || self.is_over {
            return;
        }
        let previous = std::mem::replace(&mut self.service.checked_at, self.now);
        self.follow_faults();
        for slot in 0..self.machines.len() {
            self.check_closed_gate(slot);
            self.check_deliveries(slot);
        }
        self.check_serving(previous);
        self.check_elections();
    }
}

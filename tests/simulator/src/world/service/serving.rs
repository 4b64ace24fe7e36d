//! Checks that a healthy node serves while it is connected to a leader with a healthy quorum (I65).
//!
//! Such a node first gets some election timeouts to catch up, to open its gate and to become ready. It is then
//! *established*: it must not turn any client away, and must answer each call within about one election timeout.
//!
//! A plan can have disks so slow, or limits so small, that a healthy cluster cannot keep up with its load. So these limits
//! count only *idle time*, in which neither the node nor its leader reads or flushes its state, or works off a backlog.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{ErrorCode, Failure, Response};
use raftkv_raft::{Configuration, Index, NodeId, Raft, Term, Time};
use raftkv_replica::{Gate, Replica};

use super::{Call, CallKind, NodeRecords};
use crate::plan::Plan;
use crate::schedule::NodeSet;
use crate::world::promises::is_quorum;
use crate::world::settle::round_trip_us;
use crate::world::{Micros, World};

/// Number of election timeouts after which a node has given up all that it sent during a fault.
const RECOVERS_WITHIN: u64 = 2;

/// Time after which a lost announcement, or a lost part of a snapshot, is sent again.
const REPEATED_AFTER_US: Micros = 500_000;

/// The leader of the highest term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    slot: usize,
    term: Term,
    since: Micros,
}

/// The service of one process.
#[derive(Default)]
pub(super) struct Serving {
    /// `None`: the node owes no service.
    duty: Option<Duty>,
    /// The end of its log and its applied entry, and the time of their last change.
    progress: (Option<Index>, Option<Index>),
    progressed_at: Micros,
    /// Whether it had no work at the last check.
    was_idle: bool,
}

/// A period in which a node has been healthy and connected.
#[derive(Default)]
struct Duty {
    since: Micros,
    idle_us: Micros,
    /// The idle time at which it last served, and the entry that was committed then.
    served_at_us: Micros,
    next_index: u64,
    is_established: bool,
    /// Whether the leader and a quorum are established too.
    must_answer: bool,
    /// A refusal since the last check. It is a violation unless a fault has begun in that time.
    refusal: Option<String>,
}

/// The start of a call that must be answered in time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    idle_us: Micros,
}

impl Serving {
    pub(super) fn begin_timing(&self) -> Option<Timing> {
        let duty = self.duty.as_ref().filter(|duty| duty.must_answer)?;
        Some(Timing {
            idle_us: duty.idle_us,
        })
    }

    /// Notes the answer to a call. One that has timed out is judged by its idle time, while it still waits.
    pub(super) fn note_answer(&mut self, now: Time, leader_wait: Duration, call: &Call, response: &Response) {
        let (Some(duty), Some(_), Err(failure)) = (&mut self.duty, call.timing, &response.outcome) else {
            return;
        };
        let is_early = now.since(call.arrived) < call.deadline.since(call.arrived).min(leader_wait) / 2;
        let denies_service = match failure.code {
            ErrorCode::NoLeader | ErrorCode::NotLeader | ErrorCode::OutcomeUnknown => true,
            // The state machine gives a write this code too, for example during an import.
            ErrorCode::NotServing => !matches!(call.kind, CallKind::Write | CallKind::Renewal),
            _ => false,
        };
        if is_early && denies_service {
            duty.refusal = Some(format!("fails a {:?}: {failure}", call.kind));
        }
    }

    pub(super) fn note_end_of_watches(&mut self, failure: &Failure) {
        if let Some(duty) = self.duty.as_mut().filter(|duty| duty.is_established) {
            duty.refusal = Some(format!("ends its watches: {failure}"));
        }
    }
}

/// Returns the longest election timeout that any node is configured with.
pub(super) fn longest_timeout_us(plan: &Plan) -> Micros {
    let factor = if plan.raft.doubled_timeouts == NodeSet(0) {
        1
    } else {
        2
    };
    factor * plan.raft.election_timeout_us
}

/// Returns the idle time within which a call must be answered.
fn call_limit_us(plan: &Plan) -> Micros {
    longest_timeout_us(plan) + 4 * round_trip_us(plan)
}

/// Returns the idle time within which a node must serve.
fn recovery_limit_us(plan: &Plan) -> Micros {
    RECOVERS_WITHIN * longest_timeout_us(plan) + 2 * REPEATED_AFTER_US + call_limit_us(plan)
}

/// Returns what a node lacks to serve. Whether a learner is ready depends on the changes of the members (I50).
fn shortcoming(
    node: &Replica,
    now: Time,
    in_force: &[Arc<Configuration>],
    next_index: u64,
) -> Option<String> {
    let (gate, applied) = (node.gate(), applied_by(node).map_or(0, Index::get));
    if gate != Gate::Open {
        return Some(format!("keeps its gate closed: {gate:?}"));
    }
    if applied < next_index {
        return Some(format!(
            "has applied entry {applied}, and not the committed entry {next_index}"
        ));
    }
    if node.is_starting() {
        return Some("accepts no connection".to_owned());
    }
    let votes =
        |known: &Arc<Configuration>| known.outgoing.is_none() && known.is_voter(NodeId(node.identity().0));
    let status = in_force.iter().all(votes).then(|| node.status(now))?;
    (!status.ready).then(|| format!("is not ready: {:?}", status.not_ready_because))
}

fn applied_by(node: &Replica) -> Option<Index> {
    node.store()?.applied()
}

impl World {
    /// `previous` is the time of the last check.
    pub(super) fn check_serving(&mut self, previous: Micros) {
        let in_force = self.observer.configurations_in_force();
        let is_member = |slot: &usize| {
            let machine = &self.machines[*slot];
            let is_in = |known: &Arc<Configuration>| known.is_member(NodeId(machine.identity.0));
            machine.process.is_some() && !in_force.is_empty() && in_force.iter().all(is_in)
        };
        let members = Vec::from_iter((0..self.machines.len()).filter(is_member));
        self.service.coverage.running_us += members.len() as Micros * (self.now - previous);
        self.follow_leadership();
        let connected = self.connected_members(&members, &in_force, previous);
        for (slot, records) in self.service.nodes.iter_mut().enumerate() {
            let since = connected
                .iter()
                .find(|(one, _)| *one == slot)
                .map(|(_, since)| *since);
            if since != records.serving.duty.as_ref().map(|duty| duty.since) {
                records.begin_duty(since, self.observer.decided_entries());
            }
        }
        let Some(leadership) = self.service.leadership else {
            return;
        };
        let connected = Vec::from_iter(connected.into_iter().map(|(slot, _)| slot));
        self.count_idle_time(leadership.slot, &connected, self.now - previous);
        for &slot in &connected {
            if let Some(what) = self.judge_duty(slot, &in_force) {
                let what = format!(
                    "is healthy and connected to the leader node{}, but {what}",
                    leadership.slot + 1
                );
                self.observer.violate("I65", Some(slot), what);
            }
        }
        self.follow_established(leadership.slot, &connected, &in_force, self.now - previous);
    }

    fn raft_at(&self, slot: usize) -> Option<&Raft> {
        self.machines[slot].process.as_ref()?.node.raft()
    }

    /// A leader accepts no write during a transfer, so it counts as a new leader if that fails.
    fn follow_leadership(&mut self) {
        let leading = self.leader().and_then(|slot| Some((slot, self.raft_at(slot)?)));
        let steady = leading.filter(|(_, raft)| raft.transfer_target().is_none());
        self.service.leadership = steady.map(|(slot, raft)| {
            let (term, since) = (raft.term(), self.now);
            let same = self
                .service
                .leadership
                .filter(|known| (known.slot, known.term) == (slot, term));
            same.unwrap_or(Leadership { slot, term, since })
        });
    }

    fn are_a_quorum(&self, slots: impl Iterator<Item = usize>, in_force: &[Arc<Configuration>]) -> bool {
        let nodes = BTreeSet::from_iter(slots.map(|slot| NodeId(self.machines[slot].identity.0)));
        in_force.iter().all(|known| is_quorum(known, &nodes, 0))
    }

    /// Returns the members that have been connected to the leader since before the `previous` check, together with one
    /// and the same quorum. Each comes with the start of that period.
    fn connected_members(
        &self,
        members: &[usize],
        in_force: &[Arc<Configuration>],
        previous: Micros,
    ) -> Vec<(usize, Micros)> {
        let Some(leadership) = self.service.leadership.filter(|it| members.contains(&it.slot)) else {
            return Vec::new();
        };
        let since = |slot: usize| {
            self.service
                .health
                .apart_until(slot, leadership.slot)
                .max(leadership.since)
        };
        let has_quorum_since = |start: &Micros| {
            self.are_a_quorum(
                members.iter().copied().filter(|slot| since(*slot) <= *start),
                in_force,
            )
        };
        let quorum_since = members
            .iter()
            .map(|slot| since(*slot))
            .filter(has_quorum_since)
            .min();
        let periods = members
            .iter()
            .filter_map(|slot| Some((*slot, since(*slot).max(quorum_since?))));
        periods.filter(|(_, since)| *since <= previous).collect()
    }

    /// Adds the time since the last check to the idle time of the nodes that had no work then, and have none now.
    fn count_idle_time(&mut self, leader: usize, connected: &[usize], passed_us: Micros) {
        let Some((last, commit)) = self
            .raft_at(leader)
            .map(|raft| (raft.last().index, raft.commit()))
        else {
            return;
        };
        let round_trip_us = round_trip_us(&self.scenario.plan);
        let mut working = Vec::new();
        for &slot in connected {
            let applied = self.machines[slot]
                .process
                .as_ref()
                .and_then(|process| applied_by(&process.node));
            let progress = (self.raft_at(slot).map(|raft| raft.last().index), applied);
            let (busy_until, serving) = (
                self.service.health.busy_until(slot),
                &mut self.service.nodes[slot].serving,
            );
            if std::mem::replace(&mut serving.progress, progress) != progress {
                serving.progressed_at = self.now;
            }
            let catches_up =
                applied < Some(last) && self.now <= serving.progressed_at.max(busy_until) + round_trip_us;
            // The next job begins with the poll that takes the result of the last one.
            if catches_up || busy_until + self.scenario.plan.gather_us >= self.now {
                working.push(slot);
            }
        }
        // Any follower can be the one that the next commit waits for.
        let do_all_wait = working.contains(&leader) || commit < last && !working.is_empty();
        for &slot in connected {
            let serving = &mut self.service.nodes[slot].serving;
            let is_idle = !do_all_wait && !working.contains(&slot);
            let was_idle = std::mem::replace(&mut serving.was_idle, is_idle);
            if let Some(duty) = serving.duty.as_mut().filter(|_| was_idle && is_idle) {
                duty.idle_us += passed_us;
            }
        }
    }

    /// Returns what a connected node has done wrong.
    fn judge_duty(&mut self, slot: usize, in_force: &[Arc<Configuration>]) -> Option<String> {
        let (machine, plan) = (&self.machines[slot], &self.scenario.plan);
        let NodeRecords { calls, serving, .. } = &mut self.service.nodes[slot];
        let (node, duty) = (&machine.process.as_ref()?.node, serving.duty.as_mut()?);
        if let Some(refusal) = duty.refusal.take() {
            return Some(refusal);
        }
        let waited_us = duty.idle_us - duty.served_at_us;
        match shortcoming(node, machine.clock.local(self.now), in_force, duty.next_index) {
            Some(what) if waited_us > recovery_limit_us(plan) => {
                return Some(format!("for {waited_us} us of idle time it {what}"));
            }
            Some(_) => {}
            None => {
                (duty.served_at_us, duty.next_index) = (duty.idle_us, self.observer.decided_entries());
                duty.is_established |= self.now >= duty.since + RECOVERS_WITHIN * longest_timeout_us(plan);
            }
        }
        calls.iter().find_map(|(token, call)| {
            let waited_us = duty.idle_us - call.timing?.idle_us;
            let kind = call.kind;
            (waited_us > call_limit_us(plan))
                .then(|| format!("lets the {kind:?} {token:?} wait for {waited_us} us of idle time"))
        })
    }

    /// Decides which nodes must answer their calls in time from now on.
    fn follow_established(
        &mut self,
        leader: usize,
        connected: &[usize],
        in_force: &[Arc<Configuration>],
        passed_us: Micros,
    ) {
        let is_established = |slot: &usize| {
            let duty = self.service.nodes[*slot].serving.duty.as_ref();
            duty.is_some_and(|duty| duty.is_established)
        };
        let established = Vec::from_iter(connected.iter().copied().filter(is_established));
        let has_quorum =
            established.contains(&leader) && self.are_a_quorum(established.iter().copied(), in_force);
        self.service.coverage.connected_us += connected.len() as Micros * passed_us;
        self.service.coverage.established_us += established.len() as Micros * passed_us;
        for slot in established {
            let records = &mut self.service.nodes[slot];
            records
                .serving
                .duty
                .iter_mut()
                .for_each(|duty| duty.must_answer = has_quorum);
            if !has_quorum {
                records.excuse_calls();
            }
        }
    }
}

impl NodeRecords {
    /// Ends the present duty. Another one begins if the node is connected.
    fn begin_duty(&mut self, connected_since: Option<Micros>, next_index: u64) {
        self.excuse_calls();
        self.serving.was_idle = false;
        self.serving.duty = connected_since.map(|since| Duty {
            since,
            next_index,
            ..Duty::default()
        });
    }

    fn excuse_calls(&mut self) {
        self.calls.values_mut().for_each(|call| call.timing = None);
    }
}

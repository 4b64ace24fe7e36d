//! The rest of a run in which a copy of a directory may have cost acknowledged writes (I68).
//!
//! No model can say any more what clients should see, so clients and operators stop, and each leader gets plain writes
//! instead. The faults of processes, links and clocks go on. At the end all machines are healed, and the promises that
//! remain within the limits of docs/internals/rules.md must hold:
//!
//! - A node keeps the entries that it knows to be committed, and is fenced only for a cause. `observer/branches.rs` checks
//!   that all the time.
//! - If the leader lacks such an entry, that node warns, and so do the members once the node is fenced.
//! - The nodes that serve have one state, and no two of them have one identity.
//! - A quorum that has one history serves, and each other member joins it, unless it has taken itself out.

use raftkv_node::data_directory::fence;
use raftkv_protocol::FenceCause;
use raftkv_raft::simulation::mark;
use raftkv_raft::{RoleName, Term};
use raftkv_replica::{Output, WarningKind};

use super::copies::Provenance;
use super::disasters::DisasterStep;
use super::machine::{Machine, Waiting};
use super::promises::is_quorum;
use super::starts::WORLD_BEGINS_US;
use super::{Happening, Micros, ProcessId, World, of_a_process};
use crate::end::End;
use crate::observer::Branches;
use crate::schedule::Action;
use crate::trace::Traced;

/// Interval between the writes while the faults last, and between the checks after that.
const WRITE_EVERY_US: Micros = 20_000;
const LOOK_EVERY_US: Micros = 100_000;

/// Least time for which the faults and the writes go on, so that a second history can outgrow its first moments.
const BRANCHES_US: Micros = 2_000_000;

/// Time for the steps that only a copy causes, such as a move, a fence and a rejoin, each after a late message.
const SORTING_OUT_US: Micros = 60_000_000;

/// A raised term counts the time of day in this unit.
const TERM_US: Micros = 100_000;

/// The part of such a run.
#[derive(Clone, Copy, Debug)]
pub(super) enum Phase {
    /// Faults strike until this time. The cluster then has `rest_us` to keep its promises.
    Faults {
        until: Micros,
        rest_us: Micros,
    },
    Healed {
        until: Micros,
    },
}

/// Returns whether an action needs no judgement of what the cluster survives.
fn is_always_survived(action: &Action) -> bool {
    match action {
        Action::Strike(strike) => is_always_survived(&strike.action),
        Action::Crash { .. }
        | Action::CrashAtEffect { .. }
        | Action::CrashInDisk { .. }
        | Action::CrashInFlush { .. }
        | Action::PowerFailure { .. }
        | Action::Pause { .. }
        | Action::ClockJump { .. }
        | Action::ClockRate { .. }
        | Action::ResetConnections { .. }
        | Action::Cut { .. }
        | Action::Split { .. }
        | Action::SlowLink { .. }
        | Action::Clog { .. }
        | Action::StallLink { .. }
        | Action::Leader { .. }
        | Action::DiskStall { .. }
        | Action::DiskSlow { .. } => true,
        _ => false,
    }
}

impl Machine {
    fn is_ready(&self, now: Micros) -> bool {
        self.node()
            .is_some_and(|node| node.status(self.clock.local(now)).ready)
    }

    pub(super) fn fence_cause(&self) -> Option<FenceCause> {
        self.fenced_in?;
        Some(fence::load(&self.disk).ok()??.cause)
    }
}

impl World {
    pub(super) fn may_lose_writes(&self) -> bool {
        self.disasters.phase.is_some()
    }

    /// Begins this part of the run, in the middle of a poll or between two events.
    pub(super) fn allow_lost_writes(&mut self, cause: &str) {
        mark("disasters: a run continued after a copy may have cost writes");
        self.trace
            .note(self.now, None, Traced::Settle, [0, 3], || cause.to_owned());
        // No rule covers two independent mistakes.
        for slot in 0..self.machines.len() {
            if !self.observer.has_chosen_id(slot) && !self.machines[slot].is_given_up {
                self.retire(slot);
            }
        }
        let copies = self.machines.iter().filter(|machine| machine.runs_a_copy());
        self.disasters.copied = copies.map(|machine| machine.identity).collect();
        let until = match self.settling.take() {
            Some(_) => self.now,
            None => self.scenario.plan.length_us.max(self.now + BRANCHES_US),
        };
        let rest_us = self.rest_bound() + SORTING_OUT_US;
        self.disasters.phase = Some(Phase::Faults { until, rest_us });
        self.observer.follow_only_branches();
        self.send_clients_away();
        self.arrange_disaster_step(0, DisasterStep::Branches);
    }

    /// Lets nobody wait for the answers to the pending requests.
    fn send_clients_away(&mut self) {
        self.begin_operators_anew();
        let nobody = Waiting::Operator(self.next_operation_id());
        for machine in &mut self.machines {
            machine.is_left_out = true;
            machine
                .process
                .iter_mut()
                .for_each(|process| process.conduct.allow_lost_writes());
            let pending = machine
                .process
                .iter_mut()
                .flat_map(|process| process.waiting.values_mut());
            for waiting in pending.filter(|waiting| !matches!(waiting, Waiting::Node { .. })) {
                *waiting = nobody;
            }
        }
    }

    /// Returns whether an event takes place. Once writes may be lost, those are the events of the nodes, and some faults.
    pub(super) fn still_happens(&self, happening: &Happening) -> bool {
        let Some(phase) = self.disasters.phase else {
            return true;
        };
        let has_faults = matches!(phase, Phase::Faults { .. });
        match happening {
            of_a_process!() | Happening::Message { .. } | Happening::Disaster(DisasterStep::Branches) => true,
            Happening::Step(number) | Happening::Strike { number, .. } => {
                has_faults && is_always_survived(&self.scenario.steps[*number].action)
            }
            Happening::StepEnds(_)
            | Happening::LagGoesMute { .. }
            | Happening::LagEnds { .. }
            | Happening::StallEnds { .. }
            | Happening::ClockIsTrue { .. } => has_faults,
            _ => false,
        }
    }

    /// Checks the log of a node after a poll.
    pub(super) fn check_branches(&mut self, id: ProcessId, outputs: &[Output]) {
        let Some((branches, node)) = self.observer.branches.as_mut().zip(self.machines[id.slot].node())
        else {
            return;
        };
        if let Some(what) = branches.polled(id.slot, node, outputs) {
            self.observer.violate("I68", Some(id.slot), what);
        } else if let Some(term) = branches.repeated_term() {
            self.judge_repeated_term(id.slot, term);
        }
    }

    /// A copy that has heard no leader since its start must raise its term to the time of day. Any other election can repeat a
    /// term, and then nothing is promised (docs/internals/rules.md).
    fn judge_repeated_term(&mut self, slot: usize, term: Term) {
        let machine = &self.machines[slot];
        let is_first_election = machine.process.as_ref().is_some_and(|process| {
            process
                .node
                .raft()
                .is_some_and(|raft| raft.term() == term && raft.role() == RoleName::Leader)
                && !process.heard.has_heard_a_leader
        });
        let min = (WORLD_BEGINS_US + self.disasters.rolled_back_at) / TERM_US;
        if machine.provenance == Provenance::RolledBack && is_first_election && term.0 < min {
            let what = format!("has not raised its term, and leads the term {term} of the lost writes");
            return self.observer.violate("I68", Some(slot), what);
        }
        self.end_at_limit(slot, "a term of the lost writes has a second leader");
    }

    fn branches(&self) -> &Branches {
        self.observer.branches.as_ref().expect("writes may be lost")
    }

    /// Returns whether a node may fence itself (I52). Copies that have changed their members can take its move for outdated.
    pub(super) fn has_cause_among_branches(&self, slot: usize, cause: FenceCause) -> bool {
        let machine = &self.machines[slot];
        match cause {
            FenceCause::Superseded => false,
            FenceCause::Outdated => self.disasters.copied.contains(&machine.identity) || machine.moves > 0,
            FenceCause::OtherHistory => self.branches().has_rival(slot),
        }
    }

    pub(super) fn step_among_branches(&mut self) {
        let again_us = match self.disasters.phase.expect("writes may be lost") {
            Phase::Faults { until, .. } if self.now < until => {
                self.write_without_clients();
                WRITE_EVERY_US
            }
            Phase::Faults { rest_us, .. } => {
                let stalls = self.machines.iter().map(|machine| machine.stalled_until);
                let until = stalls.fold(self.now, Ord::max) + rest_us;
                self.disasters.phase = Some(Phase::Healed { until });
                self.heal_all();
                LOOK_EVERY_US
            }
            Phase::Healed { until } => {
                match self.broken_promise() {
                    None => (self.end, self.is_over) = (Some(End::WritesAtRisk), true),
                    Some((slot, what)) if self.now >= until => {
                        self.observer.violate("I68", Some(slot), what.to_owned());
                    }
                    Some(_) => {}
                }
                LOOK_EVERY_US
            }
        };
        self.arrange_disaster_step(again_us, DisasterStep::Branches);
    }

    /// Ends all faults, and starts all machines that have not been switched off for good.
    fn heal_all(&mut self) {
        let nodes = self.scenario.plan.nodes;
        let is_used = |slot: &usize| *slot < nodes || !self.machines[*slot].is_given_up;
        let used = Vec::from_iter((0..self.machines.len()).filter(is_used));
        self.trace
            .note(self.now, None, Traced::Settle, [used.len() as u64, 0], || {
                format!("heals {used:?}")
            });
        self.lasting.clear();
        self.end_hangs();
        self.machines.iter_mut().for_each(|machine| machine.damage.undo());
        self.heal(&used);
    }

    /// Returns a machine that has yet to keep a promise, and the complaint.
    fn broken_promise(&self) -> Option<(usize, &'static str)> {
        let mut sound = self
            .machines
            .iter()
            .filter(|one| !one.is_rotten && !one.is_given_up);
        let is_starting = |one: &&Machine| match one.node() {
            Some(node) => node.is_state_damaged() && node.quarantine().is_none(),
            None => true,
        };
        if let Some(machine) = sound.clone().find(is_starting) {
            return Some((machine.slot, "does not run on its intact files"));
        }
        let running = self.machines.iter().filter(|one| one.process.is_some());
        let nodes = Vec::from_iter(running.filter(|one| self.branches().has_log(one.slot)));
        let leads = |one: &&&Machine| {
            let raft = one.node().and_then(|node| node.raft());
            one.votes() && raft.is_some_and(|raft| raft.role() == RoleName::Leader)
        };
        let Some(leader) = nodes.iter().find(leads) else {
            let newest = self.newest_with_a_quorum(&nodes)?;
            return Some((newest, "has a quorum with its history, but no leader"));
        };
        sound.find_map(|machine| Some((machine.slot, self.broken_beside(machine, leader, &nodes)?)))
    }

    /// Returns the voting node with the newest log, if a quorum of its members could follow it.
    fn newest_with_a_quorum(&self, nodes: &[&Machine]) -> Option<usize> {
        let voting = nodes.iter().filter(|one| one.votes());
        let voting = Vec::from_iter(voting.filter_map(|one| Some((one.slot, one.node()?.raft()?))));
        let (newest, raft) = voting.iter().max_by_key(|(_, raft)| raft.last())?;
        let following = voting.iter().filter(|(slot, _)| {
            !(self.machines[*slot].is_rotten || self.branches().has_entries_beyond(*slot, *newest))
        });
        let following = following.map(|(_, raft)| raft.id()).collect();
        // The only voter can wait for its peers (R164).
        (raft.configuration().voters.len() > 1 && is_quorum(raft.configuration(), &following, 0))
            .then_some(*newest)
    }

    /// Returns what a machine has yet to do beside this leader. `nodes` are those with a log of the cluster.
    fn broken_beside(&self, machine: &Machine, leader: &Machine, nodes: &[&Machine]) -> Option<&'static str> {
        let (node, cause) = (machine.node()?, machine.fence_cause());
        let has_log = self.branches().has_log(machine.slot);
        let is_twin = |other: &&Machine| other.slot != machine.slot && other.identity == machine.identity;
        // A copy learns what it is only from other nodes. If all that it lists have moved, it can only wait for a leader.
        let takes_part = |one: &Machine| {
            let meets = |other: &&Machine| other.slot != one.slot && (one.lists(other) || other.lists(one));
            one.votes() && (one.is_ready(self.now) || nodes.iter().any(meets))
        };
        if takes_part(machine) && nodes.iter().any(|other| is_twin(other) && takes_part(other)) {
            return Some("takes part beside another process with its identity");
        }
        let mut members = nodes
            .iter()
            .filter(|one| one.is_ready(self.now) && (machine.lists(one) || one.lists(machine)));
        let is_member = leader
            .members()
            .iter()
            .any(|one| one.identity == machine.identity);
        let state = |one: &Machine| {
            one.node()?
                .store()
                .map(|store| (store.applied(), store.state_hash()))
        };
        match cause {
            _ if node.is_removed() || node.quarantine().is_some() => None,
            Some(FenceCause::OtherHistory) => members
                .any(|member| !member.warns(self.now, WarningKind::LostWrites))
                .then_some("is fenced for its history, but a member does not warn of lost writes"),
            Some(_) => (is_member
                && members.any(|member| !member.warns(self.now, WarningKind::CopiedDirectory)))
            .then_some("is fenced as outdated, but a member does not warn of the copy"),
            None if has_log && self.branches().has_entries_beyond(machine.slot, leader.slot) => {
                (machine.is_ready(self.now) || !machine.warns(self.now, WarningKind::LostWrites))
                    .then_some("has committed entries that the leader lacks, and serves or does not warn")
            }
            None if has_log && machine.is_ready(self.now) => {
                (state(machine) != state(leader)).then_some("serves another state than the leader")
            }
            // Of two processes with one identity, one stays suspended.
            None if nodes.iter().any(is_twin) && !machine.votes() => None,
            None => (leader.lists(machine) && (has_log || node.raft().is_none()))
                .then_some("has the place of a member, and does not become ready"),
        }
    }
}

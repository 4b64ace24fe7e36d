//! Checks of who may take part: when a cluster may be founded (I42), what a copy of a directory may do (I43), and when a node
//! may or must take itself out (I52). They follow docs/operations/emergencies.md.
//!
//! Some promises there end when a copy has taken a further step, such as a change of the members. The run then continues
//! with those that remain (`lost_writes.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_log::membership::Membership;
use raftkv_node::data_directory::fence;
use raftkv_protocol::{
    Address, ClusterVersion, FenceCause, Introduction, Member, MembershipMessage, MembershipStatus, NodeId,
    NodeMessage, Occasion, PeerMessage, RaftBody, VotingState,
};
use raftkv_raft::Time;
use raftkv_replica::{BOOTSTRAP_WAIT, Fence, LogEvent, Output, Replica, WarningKind};

use super::copies::Provenance;
use super::disasters::DisasterStep;
use super::machine::{Machine, node_config};
use super::{Micros, ProcessId, World};
use crate::trace::Traced;

/// Time for which a call certainly holds up a founder.
const CALL_COUNTS: Duration = Duration::from_secs(4);

/// Time for which a late message can pass for the answer of a former member that it is empty (docs/internals/rules.md).
const LATE_ANSWER_COUNTS: Duration = Duration::from_secs(5);

/// Time until an operator looks at a new cluster that does not begin.
const LOOKS_AFTER_US: Micros = 500_000;

/// What a process has learned about other processes.
#[derive(Debug, Default)]
pub(super) struct Heard {
    pub(super) started_at: Time,
    /// The incarnation in its own announcements.
    incarnation: Option<u64>,
    /// Whether its original has answered it.
    is_known_copy: bool,
    /// The addresses of processes that have told it that they are copies, and the number of its polls since. The first one can
    /// still have the replies to earlier announcements.
    copies: BTreeMap<Address, u32>,
    /// The members that have called it while it had no log, with their last call.
    callers: BTreeMap<Address, (NodeId, Time)>,
    /// Likewise the nodes that wait beside damaged files.
    damaged_callers: BTreeMap<Address, Time>,
    /// The last late message without a log from each address: of a former identity, or of a member that had no log then.
    late_empty: BTreeMap<Address, Time>,
    /// Whether it runs on an older copy, and has had a message of a leader.
    pub(super) has_heard_a_leader: bool,
    /// The first round of heartbeats in which its leader has shown that it has lost acknowledged entries.
    behind_since: Option<u64>,
}

impl Heard {
    fn is_reply_after_the_loss(&self, body: &RaftBody) -> bool {
        let is_later = |round: u64| self.behind_since.is_some_and(|since| round > since);
        matches!(body, RaftBody::HeartbeatReply { round, .. } if is_later(*round))
    }
}

impl Machine {
    pub(super) fn node(&self) -> Option<&Replica> {
        Some(&self.process.as_ref()?.node)
    }

    /// The members in the last configuration of its running node.
    pub(super) fn members(&self) -> Vec<Member> {
        self.node()
            .map(|node| node.status(Time(0)).members)
            .unwrap_or_default()
    }

    /// Returns whether its running node has a member with the name and the address of another machine.
    pub(super) fn lists(&self, other: &Machine) -> bool {
        self.members().iter().any(|member| other.has_place_of(member))
    }

    fn has_place_of(&self, member: &Member) -> bool {
        member.name == self.name && member.address == self.address
    }

    pub(super) fn votes(&self) -> bool {
        self.node().is_some_and(|node| node.mode().votes)
    }

    /// Returns whether its running node raises this warning.
    pub(super) fn warns(&self, now: Micros, kind: WarningKind) -> bool {
        let warnings = self.node().map(|node| node.warnings(self.clock.local(now)));
        warnings.iter().flatten().any(|warning| warning.kind == kind)
    }

    /// Returns a complaint if its node takes part, and must not.
    fn forbidden_part(&self) -> Option<&'static str> {
        let process = self.process.as_ref()?;
        let raft = process.node.raft()?;
        match self.provenance {
            _ if self.fenced_in.is_some() && self.votes() => Some("takes part, although it is fenced"),
            Provenance::FormerMachine if raft.leader().is_some() => {
                Some("takes part, although its member has moved")
            }
            Provenance::Copy if process.heard.is_known_copy && self.votes() => {
                Some("takes part, although it has run beside its original")
            }
            _ => None,
        }
    }
}

impl World {
    /// Notes a message that a process is about to handle.
    pub(super) fn note_heard(&mut self, id: ProcessId, message: &PeerMessage) {
        let asker = match message {
            PeerMessage::Introduce(asker) => Some(asker),
            PeerMessage::Membership(MembershipMessage::JoinRequest(it)) => Some(&it.introduction),
            _ => None,
        };
        let is_empty = |asker: &Introduction, one: &Machine| {
            one.identity == asker.identity && !self.observer.of(one.slot).is_initialized(one.slot)
        };
        let late_empty = asker.filter(|asker| {
            asker.initialized.is_none() && !self.machines.iter().any(|one| is_empty(asker, one))
        });
        let machine = &mut self.machines[id.slot];
        let (local, provenance) = (machine.clock.local(self.now), machine.provenance);
        let Some(process) = machine.process_of(id.life) else {
            return;
        };
        let (node, heard) = (&process.node, &mut process.heard);
        heard
            .late_empty
            .extend(late_empty.map(|asker| (asker.address.clone(), local)));
        if let PeerMessage::Node(NodeMessage::NodeReport(node_report)) = message
            && node_report.account.condition == VotingState::Damaged
            && let Occasion::Introduces { introduction, .. } | Occasion::AsksToJoin(introduction) =
                &node_report.occasion
        {
            heard.damaged_callers.insert(introduction.address.clone(), local);
        }
        match message {
            PeerMessage::Node(NodeMessage::Original { copy, .. }) => {
                // Members that have just started can welcome a copy before its original answers. They then decide between the two.
                heard.is_known_copy |= heard.incarnation == Some(*copy) && !node.mode().votes;
            }
            PeerMessage::Node(NodeMessage::Copy(copy)) if node.mode().votes => {
                heard.copies.entry(copy.address.clone()).or_default();
            }
            PeerMessage::Node(NodeMessage::NodeReport(node_report)) => match &node_report.occasion {
                Occasion::Announces(caller) if node.raft().is_none() => {
                    heard
                        .callers
                        .insert(caller.address.clone(), (caller.identity, local));
                }
                Occasion::Announces(caller)
                    if provenance == Provenance::Restored
                        && self.observer.has_superseded(id.slot, caller.cluster.0)
                        && node_report.account.term_start.is_some()
                        && !node.mode().votes =>
                {
                    self.arrange_disaster_step(LOOKS_AFTER_US, DisasterStep::Waits(id));
                }
                _ => {}
            },
            PeerMessage::Raft(message) if provenance == Provenance::RolledBack => {
                heard.has_heard_a_leader |= matches!(
                    message.body,
                    RaftBody::Append { .. } | RaftBody::Heartbeat { .. } | RaftBody::SnapshotPart { .. }
                );
                if let (RaftBody::Heartbeat { commit, round, .. }, Some(raft)) = (&message.body, node.raft())
                {
                    let is_from_its_leader = raft.leader().is_some_and(|leader| leader.0 == message.from.0)
                        && (message.to.0, message.term) == (raft.id().0, raft.term().0);
                    if is_from_its_leader && *round > 0 && *commit > Some(raft.last().index.get()) {
                        heard.behind_since.get_or_insert(*round);
                    }
                }
            }
            _ => {}
        }
    }

    /// Checks a message that a process sends.
    pub(super) fn check_sent(&mut self, (from, to): (usize, usize), message: &PeerMessage) {
        let is_to_a_copy = self.machines[to].provenance == Provenance::Copy;
        let receiver = is_to_a_copy.then(|| self.machines[to].address.clone());
        let Some(heard) = self.machines[from]
            .process
            .as_mut()
            .map(|process| &mut process.heard)
        else {
            return;
        };
        let what = match message {
            PeerMessage::Node(NodeMessage::NodeReport(node_report)) => {
                if let Occasion::Announces(announcement) = &node_report.occasion {
                    heard.incarnation = Some(announcement.incarnation);
                }
                return;
            }
            PeerMessage::Membership(MembershipMessage::MembershipStatus(reply))
                if reply.membership_status == MembershipStatus::Welcome
                    && receiver.is_some_and(|address| heard.copies.get(&address) > Some(&1)) =>
            {
                "welcomes a copy that has run beside its original"
            }
            PeerMessage::Membership(MembershipMessage::MembershipStatus(reply))
                if reply.membership_status == MembershipStatus::Removed && self.script.is_none() =>
            {
                return self
                    .observer
                    .at(from)
                    .tells_removed(from, raftkv_raft::NodeId(reply.to.0));
            }
            PeerMessage::Raft(message) if heard.is_reply_after_the_loss(&message.body) => {
                "keeps its identity with an older directory, although its leader has shown the loss"
            }
            _ => return,
        };
        self.observer.violate("I43", Some(from), what.to_owned());
    }

    /// Checks the part that a node takes after a poll. Returns whether its outputs are to be carried out.
    pub(super) fn check_standing(&mut self, id: ProcessId, outputs: &[Output]) -> bool {
        if let Some(process) = self.machines[id.slot].process_of(id.life) {
            process.heard.copies.values_mut().for_each(|polls| *polls += 1);
        }
        if let Some(what) = self.machines[id.slot].forbidden_part() {
            self.observer.violate("I43", Some(id.slot), what.to_owned());
            return false;
        }
        if let Some(step) = self.step_of_a_copy(id.slot, outputs) {
            // It belongs to a cluster that has been replaced since. The operator retires it, as the manual says.
            if !self.observer.has_chosen_id(id.slot) {
                self.retire(id.slot);
                return false;
            }
            self.allow_lost_writes(step);
        }
        self.check_branches(id, outputs);
        true
    }

    /// Returns the step, if any, by which a copy has just left what the observer of a single log can follow.
    fn step_of_a_copy(&self, slot: usize, outputs: &[Output]) -> Option<&'static str> {
        let (machine, observer) = (&self.machines[slot], self.observer.of(slot));
        // The first message of its leader can make it give up its identity, within the same batch.
        let takes_part = || {
            machine.votes()
                || outputs
                    .iter()
                    .any(|output| matches!(output, Output::LogEvent(LogEvent::TakesPart)))
        };
        if machine.provenance == Provenance::Copy && !self.may_lose_writes() && takes_part() {
            return Some("a copy that has not reached its original counts as a move");
        }
        let raft = machine.node()?.raft().filter(|_| observer.is_fork())?;
        let follows = raft.leader().is_some_and(|leader| leader != raft.id());
        if follows && !observer.has_committed_here(slot) {
            return Some("an older copy follows the leader before it has stored a commit of its own");
        }
        outputs.iter().find_map(|output| match output {
            Output::Install { .. } => Some("a snapshot replaces the history of an older copy"),
            Output::Write(write) if write.entries.iter().any(|entry| entry.configuration.is_some()) => {
                Some("an older copy changes its members, and can look newer")
            }
            _ => None,
        })
    }

    /// Ends a run in which the manual promises nothing more.
    pub(super) fn end_at_limit(&mut self, slot: usize, limit: &str) {
        self.trace
            .note(self.now, Some(slot), Traced::Settle, [0, 2], || limit.to_owned());
        self.is_over = true;
    }

    /// Checks that a node has a cause for its fence, and stores it.
    pub(super) fn record_fence(&mut self, id: ProcessId, fence: &Fence) {
        let machine = &self.machines[id.slot];
        let has_cause = match fence.cause {
            cause if self.may_lose_writes() => self.has_cause_among_branches(id.slot, cause),
            FenceCause::Superseded => self.observer.is_superseded(id.slot),
            FenceCause::Outdated => machine.runs_a_copy(),
            FenceCause::OtherHistory => self.observer.of(id.slot).is_fork(),
        };
        let is_watched = self.script.is_none();
        // The entry of its move was lost with the leader, so it can be fenced as outdated, and an operator replaces it.
        let lacks_its_move = || self.observer.of(id.slot).has_lost_configuration(id.slot);
        let is_moving = machine.is_moving && is_watched && !self.may_lose_writes();
        if is_moving && lacks_its_move() && fence.cause == FenceCause::Outdated {
            self.end_at_limit(id.slot, "the entry of a move was lost");
        } else if is_watched && !has_cause {
            let what = format!("is fenced without a cause: {}", fence.explanation);
            self.observer.violate("I52", Some(id.slot), what);
        }
        if self
            .survives(id, fence::store(&self.machines[id.slot].disk, fence))
            .is_some()
            && is_watched
        {
            self.machines[id.slot].fenced_in = Some(id.life);
        }
    }

    /// Checks a node that creates a log. Returns whether all that it can know of allows a new cluster with these members.
    pub(super) fn check_founding(&mut self, slot: usize, founders: &Membership) -> bool {
        let machine = &self.machines[slot];
        let is_founder = !self.observer.knows(founders.cluster.0);
        let peers = node_config(&self.scenario.plan, &self.machines, slot)
            .introduction
            .peers;
        if is_founder && founders.members.len() < peers.len() && self.script.is_none() {
            let what = "founds a cluster without all of its peers".to_owned();
            self.observer.violate("I42", Some(slot), what);
        }
        let Some(process) = machine
            .process
            .as_ref()
            .filter(|_| is_founder && machine.wipes > 0 && self.observer.decided_entries() > 0)
        else {
            return false;
        };
        let (local, heard) = (machine.clock.local(self.now), &process.heard);
        // A copy can have the same identity at another address.
        let with_log = |identity: NodeId, address: &Address| {
            let there = self.slot_of(address).map(|other| &self.machines[other]);
            there.filter(|other| {
                other.identity == identity && self.observer.of(other.slot).is_initialized(other.slot)
            })
        };
        let counts = |at: Time| local.since(at) < CALL_COUNTS;
        let mut callers = heard.callers.iter().filter(|(_, (_, at))| counts(*at));
        let mut former = machine.former_members.iter();
        let is_still_there = |member: &Member| {
            let late = heard.late_empty.get(&member.address);
            with_log(member.identity, &member.address).is_some()
                && late.is_none_or(|at| local.since(*at) >= LATE_ANSWER_COUNTS)
        };
        // A joint configuration also names the members that leave. A removed or fenced node claims no other one.
        let keeps_its_place = |caller: &Machine| {
            let identity = raftkv_raft::NodeId(caller.identity.0);
            let is_out = caller.fenced_in.is_some() || self.observer.of(caller.slot).was_removed(identity);
            let staying = caller
                .node()
                .filter(|_| !is_out)
                .and_then(Replica::raft)
                .map(|raft| raft.configuration());
            let stays = |id| staying.is_some_and(|it| it.voters.contains(&id) || it.learners.contains(&id));
            let mut members = caller.members().into_iter();
            members
                .any(|member| machine.has_place_of(&member) && stays(raftkv_raft::NodeId(member.identity.0)))
        };
        let still_waits = |(address, at): (&Address, &Time)| {
            let caller = self.slot_of(address).map(|slot| &self.machines[slot]);
            counts(*at) && caller.is_some_and(|caller| caller.refused_identity.is_some())
        };
        let objection = if local.since(heard.started_at) < BOOTSTRAP_WAIT {
            Some("without listening for one")
        } else if callers
            .any(|(address, (caller, _))| with_log(*caller, address).is_some_and(keeps_its_place))
        {
            Some("although a member of another one calls it")
        } else if heard.damaged_callers.iter().any(still_waits) {
            Some("although a node with damaged files calls it")
        } else {
            former
                .any(is_still_there)
                .then_some("although a member of its former directory has one")
        };
        if let Some(objection) = objection.filter(|_| self.script.is_none()) {
            self.observer
                .violate("I42", Some(slot), format!("founds a cluster {objection}"));
        }
        founders.members.len() == peers.len().max(1)
    }

    /// Returns the machines outside of the chosen cluster, which it must meet in the final phase. An operator stops a copy
    /// that has not reached its original, because the two can suspend each other.
    pub(super) fn bystanders(&mut self) -> Vec<usize> {
        let is_unknown_copy = |machine: &Machine| {
            let is_known = machine
                .process
                .as_ref()
                .is_some_and(|process| process.heard.is_known_copy);
            machine.provenance == Provenance::Copy && !is_known
        };
        if let Some(copy) = self.machines.iter().position(is_unknown_copy) {
            self.switch_off(copy);
        }
        let left_out = self
            .machines
            .iter()
            .filter(|machine| machine.is_left_out && !machine.is_given_up);
        left_out.map(|machine| machine.slot).collect()
    }

    /// Returns the machines whose nodes still run, although their members have been removed.
    pub(super) fn running_after_removal(&self) -> Vec<usize> {
        let has_log = |machine: &&Machine| machine.node().is_some_and(|node| node.raft().is_some());
        let running = self
            .machines
            .iter()
            .filter(has_log)
            .filter(|machine| !machine.is_left_out);
        running
            .map(|machine| machine.slot)
            .filter(|slot| !self.is_member(*slot))
            .collect()
    }

    /// Returns a complaint if a removed node reaches a member, and still takes clients. Its stale reads would get ever older.
    pub(super) fn serves_after_removal(&self, core: &[usize]) -> Option<(&'static str, String)> {
        let reaches = |slot: usize, member: usize| {
            self.is_member(member)
                && self.machines[slot].lists(&self.machines[member])
                && !(self.network.is_cut(slot, member) || self.network.is_cut(member, slot))
        };
        let serves = |slot: &usize| {
            self.machines[*slot]
                .node()
                .is_some_and(|node| node.gate().admits_clients())
                && core.iter().any(|member| reaches(*slot, *member))
        };
        let slot = self.running_after_removal().into_iter().find(serves)?;
        Some((
            "R63",
            format!("node{} has been removed, and still takes clients", slot + 1),
        ))
    }

    /// Returns a rule that a healed machine outside of the cluster, or a member beside it, has yet to follow.
    pub(super) fn unmet_rule(&self, core: &[usize]) -> Option<(&'static str, String)> {
        let is_whole = |machine: &Machine| {
            machine
                .process
                .as_ref()
                .is_none_or(|process| process.hang.is_none())
        };
        let others = self
            .machines
            .iter()
            .filter(|other| other.is_left_out && !other.is_given_up);
        let mut pairs = others.filter(|other| is_whole(other)).flat_map(|other| {
            let is_linked = move |slot: &&usize| {
                !(self.network.is_cut(**slot, other.slot) || self.network.is_cut(other.slot, **slot))
            };
            core.iter()
                .filter(is_linked)
                .map(move |slot| (other, &self.machines[*slot]))
        });
        pairs.find_map(|(other, member)| {
            let (invariant, what) = self.unmet_between(other, member)?;
            let what = format!(
                "node{} {what} node{} of the healed core",
                other.slot + 1,
                member.slot + 1
            );
            Some((invariant, what))
        })
    }

    fn unmet_between(&self, other: &Machine, member: &Machine) -> Option<(&'static str, &'static str)> {
        if other.process.is_none() && other.has_intact_files() {
            return Some(("I20", "does not start beside"));
        }
        // Older versions lack some of the rules.
        let is_present = |machine: &Machine| {
            let version = machine.node().and_then(|node| node.info().cluster_version);
            machine.votes() && version >= Some(ClusterVersion::LOWEST_SERVING)
        };
        let has_lost_writes =
            other.fence_cause() == Some(FenceCause::OtherHistory) && self.observer.has_chosen_id(other.slot);
        if has_lost_writes
            && is_present(member)
            && member.lists(other)
            && !member.warns(self.now, WarningKind::LostWrites)
        {
            return Some(("I68", "is fenced for its history, and causes no warning at"));
        }
        // A node with nothing but the bootstrap entry has never served.
        let has_data = self.observer.of(other.slot).durable_entries(other.slot) > 1;
        if !(has_data && is_present(other) && is_present(member)) || member.is_left_out {
            return None;
        }
        let warns = |machine: &Machine| machine.warns(self.now, WarningKind::OtherCluster);
        let is_its_member = |it: &Member| it.identity == other.identity;
        let is_at_a_known_address = other.members().iter().any(|it| it.address == member.address);
        let is_lone_founder =
            other.provenance == Provenance::Own && self.observer.of(other.slot).is_lone_founder();
        match other.provenance {
            _ if self.observer.is_superseded_by_chosen(other.slot) => {
                is_at_a_known_address.then_some(("I42", "is not fenced by its successor at"))
            }
            Provenance::FormerMachine if self.observer.is_chosen(other.slot) => other
                .lists(member)
                .then_some(("I43", "has moved, and is not fenced by")),
            Provenance::RolledBack => {
                let is_called = member.members().iter().any(is_its_member);
                is_called.then_some(("I43", "is an older copy, and is not fenced by"))
            }
            _ if is_lone_founder && member.lists(other) => {
                Some(("I42", "is a lone founder, and serves beside"))
            }
            _ if member.lists(other) && !warns(other) => Some(("I42", "does not warn of the cluster of")),
            _ if other.lists(member) && other.members().iter().any(is_its_member) && !warns(member) => {
                Some(("I42", "causes no warning at"))
            }
            _ => None,
        }
    }

    /// Returns the additional time that the cluster may need after its disasters.
    pub(super) fn aftermath_us(&self) -> Micros {
        // A member hears out a late message of the old leader or of a copy, which a link can repeat for ten seconds.
        let has_second_processes =
            self.disasters.has_run_a_copy || self.machines.iter().any(|one| one.is_left_out);
        20_000_000 * Micros::from(self.disasters.has_replaced || has_second_processes)
    }
}

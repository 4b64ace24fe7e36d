//! Execution of the actions on whole directories, and the further machines on which they start second processes.
//!
//! A machine that runs no member of the chosen cluster is *left out*: clients do not use it, as the manual demands. It gets a
//! write now and then if it leads, so that its observer has entries to check.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use raftkv_node::data_directory::fence;
use raftkv_protocol::{CheckedCommand, ClusterVersion, Command, Condition, Limits, NodeId, Request};
use raftkv_raft::RoleName;
use raftkv_raft::simulation::mark;

use super::copies::{KeptCopy, Provenance};
use super::lost_writes::Phase;
use super::machine::{self, Machine, Waiting};
use super::operators::REFIT_US;
use super::promises::Risk;
use super::{Happening, Micros, ProcessId, World};
use crate::disasters::{Disaster, MAX_MACHINES, Source};
use crate::observer::Inheritance;
use crate::schedule::{NodeSet, Remains};
use crate::trace::Traced;

/// Interval and maximum number of attempts at an action that is not possible yet.
const AGAIN_US: Micros = 13_000;
const TRIES: u32 = 200;

/// Interval between the writes to clusters without clients.
const WRITE_EVERY_US: Micros = 400_000;

/// What the disasters of a run have left.
#[derive(Default)]
pub(super) struct Disasters {
    /// The last copy of each machine's directory.
    pub(super) copies: BTreeMap<usize, Rc<KeptCopy>>,
    /// The file of the last complete backup, and its entries.
    pub(super) backup: Option<(Vec<u8>, Inheritance)>,
    /// Number of recoveries and restores.
    pub(super) new_clusters: u64,
    /// Whether one of them has taken over the clients.
    pub(super) has_replaced: bool,
    /// Whether the chosen cluster has lost more disks than it survives.
    pub(super) has_lost_majority: bool,
    pub(super) has_run_a_copy: bool,
    /// The time of the last rollback.
    pub(super) rolled_back_at: Micros,
    /// Set once a copy may have cost acknowledged writes.
    pub(super) phase: Option<Phase>,
    /// The identities that have had a second directory then.
    pub(super) copied: BTreeSet<NodeId>,
    are_writes_arranged: bool,
}

/// Events of disasters.
#[derive(Clone, Copy, Debug)]
pub(super) enum DisasterStep {
    /// Another attempt at an action.
    Again { disaster: Disaster, tries: u32 },
    /// A machine ends its use with this number. A further one is switched off, and one that a recovery has left out joins.
    Ends { slot: usize, uses: u32 },
    /// An operator finds that a new cluster waits, because a leader of the old one has called it.
    Waits(ProcessId),
    /// The leaders of the other clusters get a write.
    Writes,
    /// The next step of a run that may have lost writes.
    Branches,
}

impl World {
    pub(super) fn disaster_step(&mut self, step: DisasterStep) {
        match step {
            DisasterStep::Waits(process) => self.restart_successor(process),
            DisasterStep::Writes => {
                self.write_without_clients();
                self.arrange_disaster_step(WRITE_EVERY_US, DisasterStep::Writes);
            }
            DisasterStep::Branches => self.step_among_branches(),
            _ if self.settling.is_some() => {}
            DisasterStep::Again { disaster, tries } => self.try_disaster(disaster, tries),
            DisasterStep::Ends { slot, uses } if self.machines[slot].uses != uses => {}
            // Its disk was empty already, and it has joined.
            DisasterStep::Ends { slot, .. } if self.is_good_member(slot) => {}
            DisasterStep::Ends { slot, .. } => self.retire(slot),
        }
    }

    /// Ends the use of a directory that is left out.
    pub(super) fn retire(&mut self, slot: usize) {
        match slot < self.scenario.plan.nodes {
            true => self.join_new_cluster(slot),
            false => self.switch_off(slot),
        }
    }

    pub(super) fn arrange_disaster_step(&mut self, after_us: Micros, step: DisasterStep) {
        self.queue.push(self.now + after_us, Happening::Disaster(step));
    }

    /// Carries out an action as soon as a cluster exists and survives it.
    pub(super) fn try_disaster(&mut self, disaster: Disaster, tries: u32) {
        if self.observer.decided_configuration().is_some() && self.bring_about(disaster).is_some() {
            let what = || format!("takes place: {disaster:?}");
            self.trace
                .note(self.now, None, Traced::Step, [tries.into(), 1], what);
        } else if tries < TRIES {
            let tries = tries + 1;
            self.arrange_disaster_step(AGAIN_US, DisasterStep::Again { disaster, tries });
        }
    }

    /// Returns `None` if the action is not possible now.
    fn bring_about(&mut self, disaster: Disaster) -> Option<()> {
        let nodes = self.scenario.plan.nodes;
        let slot = |node: usize| (node < nodes).then_some(node);
        match disaster {
            Disaster::Copy { node } => self.keep_copy(slot(node)?)?,
            Disaster::Backup => self.take_backup()?,
            Disaster::RollBack { node } => self.roll_back(slot(node)?)?,
            Disaster::RollBackAnyway { nodes } => self.roll_back_anyway(nodes)?,
            Disaster::CopyInTwoPasses { node } => self.copy_in_two_passes(slot(node)?)?,
            Disaster::Relocate { node } => self.relocate(slot(node)?)?,
            Disaster::RunCopy { node, on, for_us } => self.run_copy(slot(node)?, on, for_us)?,
            Disaster::LoseDisks {
                nodes,
                knows_members,
                down_us,
            } => self.lose_disks(nodes, knows_members, down_us),
            Disaster::Replace(replacement) => {
                slot(replacement.node).and_then(|_| self.replace_cluster(replacement))?
            }
            Disaster::TestRestore {
                node,
                on,
                source,
                in_place,
                with_peers,
                for_us,
            } => self.test_restore((slot(node)?, on), source, (in_place, with_peers), for_us)?,
            Disaster::OtherCluster { node, on, for_us } => {
                self.found_other_cluster(slot(node)?, on, for_us)?
            }
            Disaster::Resume { on } => self.lift_fence(on)?,
        }
        Some(())
    }

    fn lose_disks(&mut self, nodes: NodeSet, knows_members: bool, down_us: Micros) {
        let slots = Vec::from_iter((0..self.scenario.plan.nodes).filter(|slot| nodes.contains(*slot)));
        self.disasters.has_lost_majority |= !self.may_risk(Risk::Loss(&slots));
        for slot in slots {
            self.kill(slot, Remains::Synced, down_us);
            let machine = &mut self.machines[slot];
            let members = machine.known_members.take().filter(|_| knows_members);
            machine.replace_disk(&self.scenario.plan);
            machine.former_members = members.map(|known| known.members).unwrap_or_default();
            self.start_after(slot, down_us);
        }
    }

    /// Starts a machine later, also if it was down for good.
    pub(super) fn start_after(&mut self, slot: usize, down_us: Micros) {
        let machine = &mut self.machines[slot];
        machine.is_given_up = false;
        let after = machine.life;
        self.queue
            .push(self.now + down_us, Happening::Start { slot, after });
    }

    /// Gives a further machine an empty disk and an address that is new. It starts soon, and is switched off after `for_us`.
    pub(super) fn take_further_machine(&mut self, slot: usize, for_us: Micros) -> Option<&mut Machine> {
        (self.scenario.plan.nodes..MAX_MACHINES)
            .contains(&slot)
            .then_some(())?;
        while self.machines.len() <= slot {
            let mut machine = Machine::new(&self.scenario.plan, self.machines.len());
            (machine.is_given_up, machine.is_left_out) = (true, true);
            self.machines.push(machine);
        }
        self.switch_off(slot);
        self.start_after(slot, REFIT_US);
        let uses = self.machines[slot].uses;
        self.arrange_disaster_step(for_us, DisasterStep::Ends { slot, uses });
        let machine = &mut self.machines[slot];
        (machine.peers, machine.joins) = (Some(NodeSet(0)), None);
        Some(machine)
    }

    /// Switches a further machine off for good. The node whose address it had starts again.
    pub(super) fn switch_off(&mut self, slot: usize) {
        self.kill(slot, Remains::Synced, 0);
        // Its next use has another address, at which these messages cannot arrive.
        let is_lost = |one: &Happening| matches!(one, Happening::Message { to, .. } if *to == slot);
        self.queue.retain(|one| !is_lost(one));
        let machine = &mut self.machines[slot];
        machine.replace_disk(&self.scenario.plan);
        (machine.is_given_up, machine.is_left_out) = (true, true);
        machine.moves += 1;
        (machine.name, machine.address) = (machine::name(slot), machine::address(slot, machine.moves));
        let identity = machine.identity;
        self.observer.identity_drawn(slot, identity.0);
        if let Some(node) = self
            .machines
            .iter()
            .position(|node| node.displaced_by == Some(slot))
        {
            self.machines[node].displaced_by = None;
            self.start_after(node, REFIT_US);
        }
    }

    /// Returns whether the cluster can do without this member, for good.
    fn may_displace(&self, node: usize) -> bool {
        self.is_good_member(node) && !self.machines[node].is_moving && self.may_risk(Risk::Loss(&[node]))
    }

    /// Stops a member, and gives its address to a further machine.
    fn displace(&mut self, node: usize, on: usize) {
        self.kill(node, Remains::PageCache, 0);
        self.machines[node].displaced_by = Some(on);
        self.machines[on].address = self.machines[node].address.clone();
    }

    fn test_restore(
        &mut self,
        (node, on): (usize, usize),
        source: Source,
        (in_place, with_peers): (bool, bool),
        for_us: Micros,
    ) -> Option<()> {
        let copy = match source {
            Source::Directory => Some(
                self.disasters
                    .copies
                    .get(&node)
                    .filter(|copy| copy.is_recoverable)?
                    .clone(),
            ),
            Source::Backup => self.disasters.backup.as_ref().and(Some(None))?,
        };
        (!in_place || self.may_displace(node)).then_some(())?;
        let (name, nodes) = (self.machines[node].name.clone(), self.scenario.plan.nodes);
        let machine = self.take_further_machine(on, for_us)?;
        machine.name = name;
        if with_peers {
            let others = (0..nodes).filter(|other| *other != node);
            machine.peers = Some(NodeSet::of(&Vec::from_iter(others.chain([on]))));
        }
        if let Some(copy) = &copy {
            machine.put_copy(copy, Provenance::Copy);
            self.observer.put_copy(on, &copy.view);
        }
        if in_place {
            mark("disasters: a test restore ran at the address of a member");
            self.displace(node, on);
        }
        self.make_new_cluster(on, source, false);
        Some(())
    }

    fn found_other_cluster(&mut self, node: usize, on: NodeSet, for_us: Micros) -> Option<()> {
        let slots =
            Vec::from_iter((self.scenario.plan.nodes..MAX_MACHINES).filter(|slot| on.contains(*slot)));
        // An empty node without peers would take the place of the member, as it should.
        // So would any empty node in a cluster of an older version, whose calls do not tell its addresses.
        let version = self.machines[node].process.as_ref()?.node.info().cluster_version;
        (slots.len() > 1 && version >= Some(ClusterVersion::LOWEST_SERVING) && self.may_displace(node))
            .then_some(())?;
        for slot in &slots {
            let for_us = if *slot == slots[0] {
                for_us
            } else {
                self.scenario.plan.length_us
            };
            self.take_further_machine(*slot, for_us)?.peers = Some(NodeSet::of(&slots));
        }
        self.machines[slots[0]].name = self.machines[node].name.clone();
        self.displace(node, slots[0]);
        Some(())
    }

    /// Lifts a fence, as `raftkv resume` does. The command refuses the former machine of a moved node.
    fn lift_fence(&mut self, slot: usize) -> Option<()> {
        let machine = self.machines.get(slot)?;
        machine
            .fenced_in
            .filter(|_| machine.provenance != Provenance::FormerMachine)?;
        mark("disasters: a fenced node was resumed");
        self.kill(slot, Remains::PageCache, REFIT_US);
        let machine = &mut self.machines[slot];
        // If the disk fails, the operator cannot know whether the fence is still there.
        drop(fence::remove(&machine.disk));
        machine.fenced_in = None;
        Some(())
    }

    /// Notes whether clients use a machine, after it has started or has got a log.
    pub(super) fn locate(&mut self, slot: usize) {
        let is_left_out =
            slot >= self.scenario.plan.nodes || !self.observer.is_chosen(slot) || self.may_lose_writes();
        self.machines[slot].is_left_out = is_left_out;
        if is_left_out && !std::mem::replace(&mut self.disasters.are_writes_arranged, true) {
            self.arrange_disaster_step(WRITE_EVERY_US, DisasterStep::Writes);
        }
    }

    /// Gives about half of the leaders that are left out a write.
    pub(super) fn write_without_clients(&mut self) {
        let put = Command::Put {
            key: b"other",
            value: b"v",
            condition: Condition::Always,
            ttl_ms: None,
        };
        let put = CheckedCommand::new(&put, &Limits::default()).expect("it is small");
        for slot in 0..self.machines.len() {
            let machine = &self.machines[slot];
            let raft = machine.process.as_ref().and_then(|process| process.node.raft());
            let leads = raft.is_some_and(|raft| raft.role() == RoleName::Leader);
            // A founder without keys behaves differently from one with keys.
            if machine.is_left_out
                && leads
                && machine.paused_until <= self.now
                && self.machines[slot].rng.bool()
            {
                let waiting = Waiting::Operator(self.next_operation_id());
                self.hand(slot, waiting, Request::Write(put.clone()), WRITE_EVERY_US);
            }
        }
    }
}

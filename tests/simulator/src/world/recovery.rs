//! Recoveries and restores, by the code of `raftkv recover` and `raftkv restore`.
//!
//! When a new cluster replaces the chosen one, all machines fail at once. One gets the new cluster, and the others get empty
//! disks. Some of them first return with their old data, and run as members of the old cluster. They receive no requests, but
//! their observer still watches them. Clients start again from nothing, because the answers they received, and their leases
//! and sessions, may be lost.

use std::error::Error;

use raftkv_log::disk::SimulatedDisk;
use raftkv_log::membership::{Membership, cluster_version_in};
use raftkv_node::data_directory::{fence, origin};
use raftkv_node::recovery::{
    self, Moment, RecoveryError, StateFiles, Succession, Successor, configuration_at,
};
use raftkv_node::startup::Purpose;
use raftkv_protocol::{ClusterId, ClusterVersion};
use raftkv_raft::simulation::mark;
use raftkv_raft::{Entry, EntryId, Index, Term};
use raftkv_store::base::Base;
use raftkv_store::checkpoint_in;
use raftkv_store::history::History;

use super::backups::restore;
use super::copies::Provenance;
use super::disasters::DisasterStep;
use super::machine::identity;
use super::operators::REFIT_US;
use super::promises::Risk;
use super::starts::WORLD_BEGINS_US;
use super::{Happening, ProcessId, World, of_a_process};
use crate::disasters::{LISTENS_US, Replacement, Source};
use crate::observer::{Inheritance, Recovery};
use crate::random::{Stream, mix_bytes, seed_of};
use crate::schedule::{NodeSet, Remains};
use crate::trace::Traced;

/// The data of a new cluster, in the LSM store of its machine.
struct Data {
    history: History<SimulatedDisk>,
    log: Inheritance,
    /// The hash of the backup, if it comes from one.
    backup: Option<u64>,
}

impl World {
    /// Replaces the chosen cluster; `None`: that is not possible now.
    pub(super) fn replace_cluster(&mut self, replacement: Replacement) -> Option<()> {
        let (Replacement { node, source, .. }, nodes) = (replacement, self.scenario.plan.nodes);
        match source {
            Source::Directory => self.may_risk(Risk::Recovery(node)).then_some(())?,
            Source::Backup => drop(self.disasters.backup.as_ref()?),
        }
        (nodes..self.machines.len()).for_each(|slot| self.switch_off(slot));
        (0..nodes).for_each(|slot| self.kill(slot, Remains::Synced, 0));
        match source {
            Source::Directory if !self.holds_a_member(node) => return Some(()),
            Source::Directory => {}
            Source::Backup => self.machines[node].replace_disk(&self.scenario.plan),
        }
        (self.disasters.has_replaced, self.disasters.has_lost_majority) = (true, false);
        self.queue.retain(outlives_recovery);
        self.clients.begin_anew();
        self.tenants.begin_anew();
        self.watchers.begin_anew(&self.scenario.plan);
        self.begin_watchers();
        self.begin_backups();
        self.begin_jobs();
        self.begin_operators_anew();
        self.make_new_cluster(node, source, replacement.supersedes);
        let all = NodeSet::of(&Vec::from_iter(0..nodes));
        let peers = Some(if replacement.with_peers { all } else { NodeSet(0) });
        for slot in 0..nodes {
            let machine = &mut self.machines[slot];
            if slot != node && replacement.left_out.contains(slot) && !replacement.with_peers {
                (machine.is_left_out, machine.uses) = (true, machine.uses + 1);
                let (uses, for_us) = (machine.uses, replacement.down_us + replacement.for_us);
                self.start_after(slot, REFIT_US + replacement.down_us);
                self.arrange_disaster_step(for_us, DisasterStep::Ends { slot, uses });
                continue;
            }
            if slot != node {
                machine.replace_disk(&self.scenario.plan);
            }
            (machine.peers, machine.joins) =
                (peers, (slot != node && !replacement.with_peers).then_some(node));
            self.start_after(slot, REFIT_US);
        }
        Some(())
    }

    /// Returns whether the directory holds a configuration in which its node is a member. The directory of a
    /// removed node is refused, and all machines continue as before.
    fn holds_a_member(&mut self, node: usize) -> bool {
        self.repair_machine(node);
        let opened = self.open_directory(node, Purpose::Repair);
        let (restored, machine) = (
            opened.ok().and_then(|opened| opened.restored),
            &self.machines[node],
        );
        restored.is_none_or(|restored| recovery::is_of_a_member(&restored, &machine.name) != Ok(false))
    }

    /// Ends the faults of a disk. The commands name a lack of space, and the operator frees some.
    fn repair_machine(&mut self, slot: usize) {
        let machine = &mut self.machines[slot];
        (machine.crash_in_disk, machine.crash_in_flush) = (None, None);
        machine.disk.heal();
        machine.make_room();
        machine.base.heal();
    }

    /// Returns whether a recovery or a restore has replaced the first cluster.
    pub(crate) fn was_recovered(&self) -> bool {
        self.disasters.has_replaced
    }

    /// Makes a new cluster on a stopped machine, from its directory or from the backup. On a further machine it is a test.
    pub(super) fn make_new_cluster(&mut self, slot: usize, source: Source, supersedes: bool) {
        self.repair_machine(slot);
        self.upgrades.use_new_build(slot);
        let data = match source {
            Source::Directory => self.fold_log(slot),
            Source::Backup => self.load_backup(slot),
        };
        if let Err(refusal) = data.and_then(|data| self.begin_cluster(slot, &data, supersedes)) {
            let what = format!("no cluster was made from an intact {source:?}: {refusal}");
            self.observer.violate("I27", Some(slot), what);
        }
    }

    fn fold_log(&mut self, slot: usize) -> Result<Data, Box<dyn Error>> {
        let opened = self.open_directory(slot, Purpose::Repair)?;
        let (restored, log, history) = (opened.restored, opened.log, opened.history);
        self.observer.started(slot, restored.as_ref(), false);
        let (restored, log) = restored.zip(log).ok_or(RecoveryError::Nothing)?;
        let files = StateFiles {
            base: &self.machines[slot].base,
            history: &history,
            store: self.scenario.plan.store.config(),
        };
        recovery::fold_log_into_base(&log.reader(), restored, &files)?;
        let (log, backup) = (self.observer.log_at(slot), None);
        Ok(Data { history, log, backup })
    }

    fn load_backup(&mut self, slot: usize) -> Result<Data, Box<dyn Error>> {
        mark("disasters: a cluster was restored from a backup");
        let (file, log) = self.disasters.backup.clone().ok_or(RecoveryError::Nothing)?;
        let machine = &mut self.machines[slot];
        let received = restore(&file, &machine.disk)?;
        machine
            .directory
            .bases()
            .insert(received.store, received.base.clone());
        machine.base = received.base;
        let (history, backup) = (received.history, Some(mix_bytes(0, &file)));
        Ok(Data { history, log, backup })
    }

    fn begin_cluster(&mut self, slot: usize, data: &Data, supersedes: bool) -> Result<(), Box<dyn Error>> {
        let (plan, config) = (&self.scenario.plan, self.log_config());
        let machine = &mut self.machines[slot];
        machine.wipes += 1;
        let successor = Successor {
            cluster: ClusterId(
                seed_of(
                    plan.seed,
                    Stream::Identity,
                    u64::MAX - self.disasters.new_clusters,
                ) | 1,
            ),
            identity: identity(plan, slot, machine.wipes),
        };
        self.disasters.new_clusters += 1;
        let moment = Moment {
            now_us: Some(WORLD_BEGINS_US + self.now),
            is_recovery: data.backup.is_none(),
            succession: [Succession::Independent, Succession::Superseding][usize::from(supersedes)],
        };
        let history_from = data.history.view().first_event().0 - 1;
        let revision_before = checkpoint_in(&machine.base.view()?)?.map_or(0, |flushed| flushed.revision.0);
        let state = (&machine.base, &data.history);
        let begun =
            recovery::begin_anew_at((&machine.disk, config), state, &machine.name, (successor, moment))?
                .begun;
        origin::store(&machine.disk, begun.origin(data.backup))?;
        fence::remove(&machine.disk)?;
        machine.forget_files();
        (machine.identity, machine.provenance) = (begun.membership.members[0].identity, Provenance::Restored);
        (machine.has_run_with_identity, machine.left) = (true, None);
        let words = [begun.base.index.get(), begun.revision.0];
        self.trace.note(self.now, Some(slot), Traced::Recover, words, || {
            format!("{begun:?}")
        });
        let flushed = checkpoint_in(&machine.base.view()?)?;
        let stored = flushed
            .and_then(|flushed| flushed.bootstrap)
            .ok_or(RecoveryError::Nothing)?;
        let (_, member_table) = Membership::decode_with_member_table(&stored.payload)?;
        if !supersedes && !member_table.superseded().is_empty() {
            let what = format!(
                "supersedes {:?}, against the operator's choice",
                member_table.superseded()
            );
            self.observer.violate("I52", Some(slot), what);
        }
        let entry_at = |term, index| Entry {
            payload: stored.payload.clone(),
            ..configuration_at(EntryId { term, index }, &begun.membership)
        };
        let recovery = Recovery {
            identity: machine.identity.0,
            base: begun.base,
            revision: begun.revision.0,
            names_from: begun.names_from,
            history_from,
            // Data of cluster version 1 always makes an independent cluster, because it has no member table.
            supersedes: supersedes && cluster_version_in(&stored.payload) > ClusterVersion::V1,
            bootstrap: &entry_at(Term(1), Index::FIRST),
            configuration: &entry_at(begun.base.term.next(), begun.base.index.next()),
        };
        let is_chosen = slot < plan.nodes;
        self.observer.recovered(slot, &data.log, &recovery, is_chosen);
        if is_chosen {
            // Watches continue from slightly below the revision gap.
            self.watchers.go_on_from(revision_before.saturating_sub(3).max(2));
        }
        self.locate(slot);
        Ok(())
    }

    /// Gives a machine of another cluster an empty disk, and lets it join the chosen one.
    pub(super) fn join_new_cluster(&mut self, slot: usize) {
        if self.machines[slot].process.is_some() {
            mark("operators: a node that a recovery left out ran beside the new cluster");
        }
        self.kill(slot, Remains::Synced, REFIT_US);
        let home = (0..self.scenario.plan.nodes).find(|other| self.is_good_member(*other));
        let machine = &mut self.machines[slot];
        machine.replace_disk(&self.scenario.plan);
        machine.joins = home.or(machine.joins);
        self.start_after(slot, REFIT_US);
    }

    /// Follows the manual for a new cluster that an old leader has called: stops the old nodes, and restarts the new one. The
    /// old nodes get power again when it has begun.
    pub(super) fn restart_successor(&mut self, id: ProcessId) {
        let process = self.machines[id.slot].process_of(id.life);
        if process.is_none_or(|process| process.node.mode().votes) || !self.observer.is_chosen(id.slot) {
            return;
        }
        for slot in 0..self.machines.len() {
            if self.observer.is_superseded_by_chosen(slot) {
                self.kill(slot, Remains::PageCache, LISTENS_US + REFIT_US);
            }
        }
        self.kill(id.slot, Remains::PageCache, REFIT_US);
    }

    /// Returns whether a new cluster will admit this machine without a command, and waits for it before it begins.
    pub(super) fn is_awaited(&self, slot: usize) -> bool {
        let lists_it = |first: &super::Machine| {
            first.provenance == Provenance::Restored && first.peers.is_some_and(|peers| peers.contains(slot))
        };
        let mut machines = self.machines.iter().filter(|machine| !machine.is_left_out);
        machines.any(lists_it) && self.machines[slot].good_identity().is_some()
    }
}

/// Returns whether an event survives a recovery. Faults and network messages do; events for or from a process
/// do not.
fn outlives_recovery(happening: &Happening) -> bool {
    match happening {
        Happening::Step(_)
        | Happening::StepEnds(_)
        | Happening::Strike { .. }
        | Happening::Message { .. }
        | Happening::LagGoesMute { .. }
        | Happening::LagEnds { .. }
        | Happening::StallEnds { .. }
        | Happening::ClockIsTrue { .. }
        | Happening::Accuse { .. }
        | Happening::Pose
        | Happening::Disaster(_)
        | Happening::Visit(_)
        | Happening::Flood
        | Happening::Upgrade
        | Happening::SweepBegins
        | Happening::SweepEnds
        | Happening::Settle
        | Happening::CheckRest => true,
        of_a_process!()
        | Happening::Late(..)
        | Happening::Request { .. }
        | Happening::Cancel { .. }
        | Happening::Reply { .. }
        | Happening::ClientTimeout { .. }
        | Happening::ClientRetry { .. }
        | Happening::Rot { .. }
        | Happening::Watch(_)
        | Happening::Tenant(_)
        | Happening::Job(_)
        | Happening::Backup(_) => false,
    }
}

//! Copies of data directories: snapshots of volumes, the former machines of moved nodes, and copies beside their original.

use std::collections::BTreeMap;

use fastrand::Rng;
use raftkv_log::disk::SimulatedDisk;
use raftkv_log::disk::simulated::{DurableImage, UnsyncedSectors};
use raftkv_log::is_segment;
use raftkv_node::startup::{Directory, SimulatedDirectory};
use raftkv_protocol::{Address, ClusterVersion, NodeId, Revision};
use raftkv_raft::simulation::mark;
use raftkv_store::StoreNumber;
use raftkv_store::base::TwinBase;

use super::machine::{Machine, Process};
use super::operators::REFIT_US;
use super::promises::Risk;
use super::volume::Volume;
use super::{Micros, World};
use crate::observer::CopiedView;
use crate::schedule::{NodeSet, Remains};

/// The files of a data directory.
pub struct DirectoryCopy {
    image: DurableImage,
    bases: BTreeMap<StoreNumber, TwinBase>,
}

/// A copy of a member's directory, with what the world knew about it.
pub(super) struct KeptCopy {
    files: DirectoryCopy,
    pub(super) view: CopiedView,
    pub(super) version: ClusterVersion,
    identity: NodeId,
    address: Address,
    given_up: Revision,
    /// Whether a new cluster can be made from it.
    pub(super) is_recoverable: bool,
}

/// The way in which a machine has got its directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Provenance {
    /// Its node has written it.
    #[default]
    Own,
    /// It is an older copy of the machine's own directory.
    RolledBack,
    /// It has stayed behind when its node moved.
    FormerMachine,
    /// It is a copy of the directory of another machine, at a new address.
    Copy,
    /// A recovery or a restore has made it.
    Restored,
}

impl DirectoryCopy {
    fn of(image: DurableImage, bases: &BTreeMap<StoreNumber, TwinBase>) -> DirectoryCopy {
        let scratch = SimulatedDirectory::new(SimulatedDisk::new(0));
        let fork = |(store, base): (&StoreNumber, _)| {
            let fork = scratch.fork_base(base, *store);
            (*store, fork.expect("the value files have no faults"))
        };
        let bases = bases.iter().map(fork).collect();
        DirectoryCopy { image, bases }
    }

    fn again(&self) -> DirectoryCopy {
        DirectoryCopy::of(self.image.clone(), &self.bases)
    }

    /// Puts this copy on top of an earlier one, with a tool that takes some segments of the log for unchanged. A segment that
    /// the earlier copy lacks can have been copied while it was still being written, and then ends early.
    fn on_top_of(mut self, earlier: &DirectoryCopy, rng: &mut Rng) -> DirectoryCopy {
        let mut files = self.image.files.iter_mut();
        if let Some((_, newest)) = files
            .rfind(|(name, _)| is_segment(name))
            .filter(|_| rng.u8(..4) > 0)
        {
            let written = newest.iter().rposition(|byte| *byte != 0).unwrap_or(0);
            newest[rng.usize(..=written).max(1).next_multiple_of(4096)..].fill(0);
        }
        let stale = earlier.image.files.iter();
        let stale = stale.filter(|(name, _)| is_segment(name) && rng.u8(..4) > 0);
        let stale = stale.map(|(name, bytes)| (name.clone(), bytes.clone()));
        self.image.files.extend(stale);
        self
    }
}

impl Machine {
    /// Copies the files. Of a running node, these are the durable ones.
    pub(super) fn copy_files(&self) -> DirectoryCopy {
        if self.process.is_none() {
            self.disk.set_unsynced(UnsyncedSectors::Kept);
            self.disk.power_lost();
            self.disk.set_unsynced(UnsyncedSectors::Mixed);
        }
        DirectoryCopy::of(self.disk.durable_image(), &self.directory.bases())
    }

    /// Replaces the files, on a large disk. The process must not be running.
    pub(super) fn put_files(&mut self, files: DirectoryCopy) {
        self.disk = SimulatedDisk::with_image(self.disk_rng.u64(..), files.image);
        self.volume = Volume::of(&self.disk, None);
        self.directory = SimulatedDirectory::new(self.disk.clone());
        *self.directory.bases() = files.bases;
        (self.has_run_with_identity, self.left) = (true, None);
    }

    /// Replaces the files by a copy that the world has kept.
    pub(super) fn put_copy(&mut self, copy: &KeptCopy, provenance: Provenance) {
        self.forget_files();
        self.put_files(copy.files.again());
        (self.identity, self.provenance) = (copy.identity, provenance);
        self.is_left_out = provenance != Provenance::RolledBack;
        self.given_up = self.given_up.max(copy.given_up);
    }

    /// Returns whether no fault has damaged the present files, or taken the node out of service.
    pub(super) fn has_intact_files(&self) -> bool {
        !(self.is_obsolete || self.has_damaged_files() || self.damage.has_struck())
            && self.quarantined_in.is_none()
    }

    /// Returns whether the directory shares its identity with a newer one, present or past.
    pub(super) fn runs_a_copy(&self) -> bool {
        !matches!(self.provenance, Provenance::Own | Provenance::Restored)
    }
}

/// Each of these actions returns `None` if it is not possible now.
impl World {
    /// Keeps a copy of the directory of a running node.
    pub(super) fn keep_copy(&mut self, slot: usize) -> Option<()> {
        let machine = &self.machines[slot];
        let is_fit = machine.has_intact_files() && !machine.is_left_out && !machine.is_moving;
        let process = machine.process.as_ref().filter(|_| is_fit)?;
        let copy = KeptCopy {
            view: self.observer.copy(slot)?,
            version: process.node.info().cluster_version?,
            files: machine.copy_files(),
            identity: machine.identity,
            address: machine.address.clone(),
            given_up: machine.given_up,
            is_recoverable: self.may_risk(Risk::Recovery(slot)) && self.is_good_member(slot),
        };
        self.disasters.copies.insert(slot, copy.into());
        Some(())
    }

    pub(super) fn roll_back(&mut self, slot: usize) -> Option<()> {
        let copy = self.disasters.copies.get(&slot)?.clone();
        let is_own = self.machines[slot].identity == copy.identity && self.machines[slot].process.is_some();
        (is_own && self.may_risk(Risk::RollBack(slot, &copy))).then_some(())?;
        mark("disasters: a node was rolled back");
        self.restart_from(slot, &copy);
        self.observer.roll_back(slot, &copy.view);
        Some(())
    }

    pub(super) fn roll_back_anyway(&mut self, nodes: NodeSet) -> Option<()> {
        let mut copies = self.disasters.copies.clone();
        copies.retain(|slot, copy| {
            nodes.contains(*slot)
                && self.machines[*slot].identity == copy.identity
                && self.may_risk(Risk::RollBackAnyway(copy))
        });
        (!copies.is_empty()).then_some(())?;
        mark("disasters: nodes were rolled back, whatever the others had");
        for (slot, copy) in copies {
            self.restart_from(slot, &copy);
        }
        self.allow_lost_writes("nodes are rolled back, whatever the others have");
        Some(())
    }

    fn restart_from(&mut self, slot: usize, copy: &KeptCopy) {
        self.kill(slot, Remains::Synced, REFIT_US);
        self.machines[slot].put_copy(copy, Provenance::RolledBack);
        self.machines[slot].is_obsolete = true;
        self.disasters.rolled_back_at = self.now;
        self.start_after(slot, REFIT_US);
    }

    /// The node must notice that its log is not whole (R107). Its last batch is proven, as for a flipped bit.
    pub(super) fn copy_in_two_passes(&mut self, slot: usize) -> Option<()> {
        let (copy, machine) = (self.disasters.copies.get(&slot)?.clone(), &self.machines[slot]);
        let is_at_rest = machine.process.as_ref().is_some_and(Process::is_at_rest);
        (is_at_rest && machine.identity == copy.identity && self.may_risk(Risk::Loss(&[slot])))
            .then_some(())?;
        mark("disasters: a directory was copied in two passes");
        self.kill(slot, Remains::PageCache, REFIT_US);
        let machine = &mut self.machines[slot];
        let files = machine.copy_files().on_top_of(&copy.files, &mut machine.disk_rng);
        machine.put_files(files);
        machine.is_rotten = true;
        Some(())
    }

    pub(super) fn relocate(&mut self, slot: usize) -> Option<()> {
        self.may_risk(Risk::Move(slot)).then_some(())?;
        self.keep_copy(slot)?;
        self.move_to_another_address(slot);
        Some(())
    }

    pub(super) fn run_copy(&mut self, slot: usize, on: usize, for_us: Micros) -> Option<()> {
        let copy = self.disasters.copies.get(&slot)?.clone();
        // A node that has lost its disk may have done so before the cluster stored its move.
        let has_moved = self.slot_of(&copy.address).is_none()
            && (self.machines[slot].identity == copy.identity
                || self.observer.was_removed(raftkv_raft::NodeId(copy.identity.0)));
        let is_in_place = self.machines[slot].address == copy.address;
        ((has_moved || is_in_place) && self.may_risk(Risk::SecondProcess(&copy))).then_some(())?;
        let name = self.machines[slot].name.clone();
        let machine = self.take_further_machine(on, for_us)?;
        machine.name = name;
        if has_moved {
            mark("disasters: the former machine of a moved node ran");
            machine.put_copy(&copy, Provenance::FormerMachine);
            machine.address = copy.address.clone();
        } else {
            mark("disasters: a copy ran beside its original");
            machine.put_copy(&copy, Provenance::Copy);
            self.disasters.has_run_a_copy = true;
        }
        self.observer.put_copy(on, &copy.view);
        Some(())
    }
}

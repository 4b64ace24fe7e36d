//! The data directory of a machine, on which the real loop of a start runs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::rc::Rc;

use raftkv_core::disk::{Disk, Folders, SimulatedDisk};
use raftkv_core::life::{self, Directory, Fault, Opened, Purpose, base_directory, store_of_base};
use raftkv_core::store::base::{Base, TwinBase};
use raftkv_core::store::{FlushMetadata, StoreError, StoreNumber, flush_metadata_in};
use raftkv_protocol::NodeId;

use super::World;
use super::damage::CAUSE;
use super::machine::{Machine, identity, node_config};

/// A disk with its LSM stores. A store that moves into a folder is forgotten, because no start reads it there.
#[derive(Clone)]
pub(super) struct MachineDirectory {
    disk: SimulatedDisk,
    bases: Rc<RefCell<BTreeMap<StoreNumber, TwinBase>>>,
    /// The store that cannot be opened.
    damaged: Option<StoreNumber>,
}

impl MachineDirectory {
    fn forget(&self, store: StoreNumber) -> io::Result<()> {
        // This call fails if the process has crashed.
        self.disk.list()?;
        self.bases.borrow_mut().remove(&store);
        Ok(())
    }
}

impl Directory for MachineDirectory {
    type Disk = SimulatedDisk;
    type Base = TwinBase;

    fn disk(&self) -> &SimulatedDisk {
        &self.disk
    }

    fn path(&self) -> &Path {
        Path::new("data")
    }

    fn within(&self, disk: SimulatedDisk) -> MachineDirectory {
        MachineDirectory {
            disk,
            bases: Rc::default(),
            damaged: None,
        }
    }

    fn survey_base(&self, store: StoreNumber) -> Result<Option<FlushMetadata>, Fault> {
        let Some(base) = self.bases.borrow().get(&store).cloned() else {
            return Ok(None);
        };
        if self.damaged == Some(store) {
            let (file, offset, what) = (base_directory(store), 0, CAUSE.to_owned());
            return Err(StoreError::Damaged { file, offset, what }.into());
        }
        base.check_files(&mut |_| ControlFlow::Continue(()))?;
        Ok(flush_metadata_in(&base.view()?)?)
    }

    fn open_base(&self, store: StoreNumber) -> Result<TwinBase, StoreError> {
        Ok(self.bases.borrow_mut().entry(store).or_default().clone())
    }

    fn entries(&self) -> io::Result<Vec<String>> {
        let mut names = self.disk.list()?;
        names.extend(self.bases.borrow().keys().copied().map(base_directory));
        Ok(names)
    }

    fn move_entry(&self, name: &str, folder: &str) -> io::Result<()> {
        match store_of_base(name) {
            Some(store) => self.forget(store),
            None => self.disk.rename(name, &format!("{folder}/{name}")),
        }
    }

    fn remove_entry(&self, name: &str) -> io::Result<()> {
        match store_of_base(name) {
            Some(store) => self.forget(store),
            None => self.disk.remove_all(name),
        }
    }
}

impl World {
    /// Opens the directory of a machine as a server does.
    pub(super) fn open_directory(
        &mut self,
        slot: usize,
        purpose: Purpose,
    ) -> Result<Opened<MachineDirectory>, Fault> {
        let (plan, log) = (&self.scenario.plan, self.log_config());
        let flags = node_config(plan, &self.machines, slot);
        let has_contacts = flags.join.is_some() || flags.introduction.peers.len() > 1;
        let machine = &mut self.machines[slot];
        let fresh = match machine.has_run_with_identity {
            true => identity(plan, slot, machine.wipes + 1),
            false => machine.identity,
        };
        let settings = life::Settings {
            name: machine.name.clone(),
            log,
            purpose,
            has_contacts,
        };
        let opened = machine.open(&settings, fresh);
        // A crash within the repair of history can leave a part of the loss.
        let has_discarded = opened
            .as_ref()
            .map(|opened| opened.found.discarded_history.is_some());
        if machine.is_rotten || machine.has_cold_damage {
            if has_discarded.unwrap_or(true) {
                let flushed = machine.bases.values().filter_map(super::cold_damage::flushed);
                machine.given_up = flushed
                    .map(|flushed| flushed.revision)
                    .fold(machine.given_up, Ord::max);
            }
        } else if has_discarded.unwrap_or(false) {
            let what = "its start gives up history on an intact disk".to_owned();
            self.observer.violate("I20", Some(slot), what);
        }
        let opened = opened?;
        machine.base = opened.base.clone();
        machine.lost_history_before = machine.lost_history_before.or(opened.history_lost_before);
        Ok(opened)
    }
}

impl Machine {
    fn open(&mut self, settings: &life::Settings, fresh: NodeId) -> Result<Opened<MachineDirectory>, Fault> {
        let directory = MachineDirectory {
            disk: self.disk.clone(),
            bases: Rc::new(RefCell::new(std::mem::take(&mut self.bases))),
            damaged: self
                .damage
                .prevents_start()
                .filter(|_| settings.purpose == Purpose::RepairOrRejoin),
        };
        let opened = life::start(&directory, settings, self.left.take(), fresh);
        self.bases = directory.bases.take();
        opened
    }
}

//! A data directory in memory.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raftkv_log::disk::{Disk, Folders, SimulatedDisk};
use raftkv_store::base::{Base, TwinBase};
use raftkv_store::snapshot::{Stores, TwinStores};
use raftkv_store::survey::verify_state;
use raftkv_store::{Checkpoint, StoreError, StoreNumber, checkpoint_in};

use super::{Directory, Fault, base_directory, store_of_base};

/// A disk with its LSM stores. A store that moves into a folder is forgotten, because no start reads it there.
#[derive(Clone)]
pub struct SimulatedDirectory {
    disk: SimulatedDisk,
    bases: Arc<Mutex<BTreeMap<StoreNumber, TwinBase>>>,
    /// The store that a survey cannot read, and the cause.
    damaged: Option<(StoreNumber, String)>,
}

impl SimulatedDirectory {
    /// The files of this disk, without an LSM store.
    #[must_use]
    pub fn new(disk: SimulatedDisk) -> SimulatedDirectory {
        SimulatedDirectory {
            disk,
            bases: Arc::default(),
            damaged: None,
        }
    }

    /// The same directory, as a survey sees it while a store is unreadable for some cause.
    #[must_use]
    pub fn with_damage(&self, damaged: Option<(StoreNumber, String)>) -> SimulatedDirectory {
        SimulatedDirectory {
            damaged,
            ..self.clone()
        }
    }

    /// Its LSM stores.
    pub fn bases(&self) -> MutexGuard<'_, BTreeMap<StoreNumber, TwinBase>> {
        self.bases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn base(&self, store: StoreNumber) -> Option<TwinBase> {
        self.bases().get(&store).cloned()
    }

    fn forget(&self, store: StoreNumber) -> io::Result<()> {
        // This call fails if the process has crashed.
        self.disk.list()?;
        self.bases().remove(&store);
        Ok(())
    }
}

impl Directory for SimulatedDirectory {
    type Disk = SimulatedDisk;
    type Base = TwinBase;

    fn disk(&self) -> &SimulatedDisk {
        &self.disk
    }

    fn path(&self) -> &Path {
        Path::new("data")
    }

    fn within(&self, disk: SimulatedDisk) -> SimulatedDirectory {
        SimulatedDirectory::new(disk)
    }

    fn survey_base(&self, store: StoreNumber) -> Result<Option<Checkpoint>, Fault> {
        let Some(base) = self.base(store) else {
            return Ok(None);
        };
        if let Some((_, what)) = self.damaged.clone().filter(|(damaged, _)| *damaged == store) {
            let (file, offset) = (base_directory(store), 0);
            return Err(StoreError::Damaged { file, offset, what }.into());
        }
        base.check_files(&mut |_| ControlFlow::Continue(()))?;
        Ok(checkpoint_in(&base.view()?)?)
    }

    fn open_base(&self, store: StoreNumber) -> Result<TwinBase, StoreError> {
        let base = self.bases().entry(store).or_default().clone();
        base.place_on(&self.disk, None);
        Ok(base)
    }

    fn fork_base(&self, current: &TwinBase, store: StoreNumber) -> Result<TwinBase, StoreError> {
        let stores = TwinStores {
            current: current.clone(),
            disk: self.disk.clone(),
        };
        let fork = stores.fork(store)?;
        fork.place_on(&self.disk, Some(current));
        self.bases().insert(store, fork.clone());
        Ok(fork)
    }

    fn verify_base(self, store: StoreNumber) -> Result<(), StoreError> {
        self.base(store)
            .map_or(Ok(()), |base| verify_state(&base.view()?))
    }

    fn release_views(_: &TwinBase) -> Result<(), StoreError> {
        Ok(())
    }

    fn entries(&self) -> io::Result<Vec<String>> {
        let mut names = self.disk.list()?;
        names.extend(self.bases().keys().copied().map(base_directory));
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

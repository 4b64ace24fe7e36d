//! A data directory as a start sees it: a disk with folders, and the LSM stores on it.

use std::io;
use std::path::{Path, PathBuf};

use raftkv_log::disk::{Disk, Folders, RealDisk};
use raftkv_raft::simulation::planted;
use raftkv_store::base::{Base, BaseConfig, LsmBase};
use raftkv_store::survey::Surveyed;
use raftkv_store::{Checkpoint, StoreError, StoreNumber};

use super::Fault;
use super::files::base_directory;

/// A locked data directory. An entry is a file or a folder; each LSM store is a folder.
pub trait Directory: Clone {
    /// Its disk.
    type Disk: Folders;
    /// Its LSM stores.
    type Base: Base;

    /// The disk.
    fn disk(&self) -> &Self::Disk;
    /// The path, for messages.
    fn path(&self) -> &Path;
    /// A directory of the same kind in one of its folders.
    #[must_use]
    fn within(&self, folder: Self::Disk) -> Self;
    /// Reads the checkpoint of a store, and changes nothing; `None`: the store is missing or empty.
    fn survey_base(&self, store: StoreNumber) -> Result<Option<Checkpoint>, Fault>;
    /// Opens or creates a store. That deletes the files which its list does not name.
    fn open_base(&self, store: StoreNumber) -> Result<Self::Base, StoreError>;

    /// Creates a store with the rows of `current`, without the disk space for a copy.
    fn fork_base(&self, current: &Self::Base, store: StoreNumber) -> Result<Self::Base, StoreError>;
    /// Reads a whole store that is not open. That can take minutes, so it does not keep the lock of the directory.
    fn verify_base(self, store: StoreNumber) -> Result<(), StoreError>;
    /// Frees the files that only closed views of a store have needed.
    fn release_views(base: &Self::Base) -> Result<(), StoreError>;

    /// The folder of a store, if its files can be read without the engine.
    fn base_path(&self, _store: StoreNumber) -> Option<PathBuf> {
        None
    }
    /// The names of all entries.
    fn entries(&self) -> io::Result<Vec<String>> {
        self.disk().list()
    }
    /// Moves an entry into a folder. Durable only after a sync of both.
    fn move_entry(&self, name: &str, folder: &str) -> io::Result<()> {
        self.disk().rename(name, &format!("{folder}/{name}"))
    }
    /// Removes an entry. Durable only after a sync.
    fn remove_entry(&self, name: &str) -> io::Result<()> {
        self.disk().remove_all(name)
    }
}

/// A data directory of the file system.
#[derive(Clone)]
pub struct RealDirectory {
    /// The locked directory.
    pub disk: RealDisk,
    /// The settings of its LSM stores.
    pub base: BaseConfig,
}

impl Directory for RealDirectory {
    type Disk = RealDisk;
    type Base = LsmBase;

    fn disk(&self) -> &RealDisk {
        &self.disk
    }

    fn path(&self) -> &Path {
        self.disk.path()
    }

    fn within(&self, folder: RealDisk) -> RealDirectory {
        RealDirectory {
            disk: folder,
            base: self.base.clone(),
        }
    }

    fn survey_base(&self, store: StoreNumber) -> Result<Option<Checkpoint>, Fault> {
        let directory = self.path().join(base_directory(store));
        planted!("survey_opens_the_engine" if directory.join("current").exists() => drop(self.open_base(store)));
        match LsmBase::survey(&directory)? {
            Surveyed::NoStore | Surveyed::Empty => Ok(None),
            Surveyed::TablesWithoutList => Err(Fault::TablesWithoutList { directory }),
            Surveyed::Flushed { checkpoint, .. } => Ok(Some(*checkpoint)),
        }
    }

    fn open_base(&self, store: StoreNumber) -> Result<LsmBase, StoreError> {
        LsmBase::open(&self.path().join(base_directory(store)), &self.base)
    }

    fn fork_base(&self, current: &LsmBase, store: StoreNumber) -> Result<LsmBase, StoreError> {
        current.fork(&self.path().join(base_directory(store)), &self.base)
    }

    fn verify_base(self, store: StoreNumber) -> Result<(), StoreError> {
        let path = self.path().join(base_directory(store));
        drop(self);
        LsmBase::verify(&path)
    }

    fn base_path(&self, store: StoreNumber) -> Option<PathBuf> {
        Some(self.path().join(base_directory(store)))
    }

    fn release_views(base: &LsmBase) -> Result<(), StoreError> {
        base.let_go().map(drop)
    }
}

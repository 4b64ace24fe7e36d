//! A simulated disk that loses unsynced data on request.
//!
//! It is deterministic: all randomness comes from the seed, in the order of the operations. All clones are
//! the same disk.
//!
//! # The model
//! Files consist of 512-byte sectors, and the disk of physical blocks of 4096 bytes. A write goes to the page
//! cache and makes its sectors dirty; [`DiskFile::sync_data`] makes the dirty sectors of that file (and its
//! length) durable. Names have a cache of their own: creations, renames and removals become durable with
//! [`Disk::sync_directory`], in order.
//!
//! * [`SimulatedDisk::process_crashed`]: the process has ended, the page cache remains (`kill -9`).
//! * [`SimulatedDisk::power_lost`]: each dirty sector is lost, kept or torn, independently of all others, as
//!   set by [`UnsyncedSectors`]. A prefix of the unsynced directory changes is kept. A physical block with
//!   dirty sectors can be destroyed as a whole, including sectors in it that were synced before.
//! * [`SimulatedDisk::durable_image`]: the minimum that would survive a power loss at this moment.
//!
//! A sector written several times between two syncs is kept in its last version or not at all. That loses no
//! generality, because the formats write each byte only once.
//!
//! # Crash points
//! Every operation of [`Disk`] and [`DiskFile`] counts. [`SimulatedDisk::crash_after`] lets the process crash
//! in the middle of one: a write or a sync is performed in part, and every later operation returns
//! [`SimulatedCrash`], until [`SimulatedDisk::process_crashed`] or [`SimulatedDisk::power_lost`] decides what
//! remains. A sweep runs a scenario once, reads [`SimulatedDisk::operations`], and repeats it for each
//! smaller number.
//!
//! # Faults
//! Reads, writes and syncs can be made to fail once. A failed sync behaves as on Linux: the sectors that are
//! not durable count as clean, so that a second sync reports success. Writes can be lost or misdirected while
//! they report success; bits can flip; the disk can fill up in the middle of a write, and be wiped.

mod directory;
mod inode;
mod state;
pub mod steps;
#[cfg(test)]
mod tests;
mod volume;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fastrand::Rng;
use thiserror::Error;

use self::directory::InodeId;
use self::state::{Countdown, Faults, State};
use self::steps::{Step, pause};
pub use self::volume::Tables;
use super::{Disk, DiskFile, Folders, Operation};

/// A hidden file, by which an empty folder exists.
const FOLDER_MARK: &str = ".";

/// Error of operations at and after the simulated crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the simulated process has crashed")]
pub struct SimulatedCrash;

impl From<SimulatedCrash> for io::Error {
    fn from(crash: SimulatedCrash) -> io::Error {
        io::Error::other(crash)
    }
}

/// Effect of a power loss on unsynced sectors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnsyncedSectors {
    /// No sector and no directory change is kept.
    Lost,
    /// All sectors and all directory changes are kept.
    Kept,
    /// Only the first bytes of each sector are kept.
    Torn,
    /// No sector is kept, and each physical block with unsynced sectors is destroyed.
    Destroyed,
    /// Each sector is randomly lost, kept or torn, and some physical blocks are destroyed.
    Mixed,
}

impl UnsyncedSectors {
    /// Draws the effect on one sector.
    fn draw(self, rng: &mut Rng) -> UnsyncedSectors {
        match self {
            UnsyncedSectors::Mixed => match rng.u8(..5) {
                0 | 1 => UnsyncedSectors::Lost,
                2 | 3 => UnsyncedSectors::Kept,
                _ => UnsyncedSectors::Torn,
            },
            UnsyncedSectors::Lost
            | UnsyncedSectors::Kept
            | UnsyncedSectors::Torn
            | UnsyncedSectors::Destroyed => self,
        }
    }

    /// Is a physical block with unsynced sectors destroyed?
    fn destroys(self, rng: &mut Rng) -> bool {
        match self {
            UnsyncedSectors::Destroyed => true,
            UnsyncedSectors::Mixed => rng.u8(..6) == 0,
            UnsyncedSectors::Lost | UnsyncedSectors::Kept | UnsyncedSectors::Torn => false,
        }
    }
}

/// Faults of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteFault {
    /// Reports an input/output error after some sectors were written.
    Error,
    /// Reports success, but writes nothing.
    Lost,
    /// Reports success, but writes to another place.
    Misdirected {
        /// The file that is overwritten.
        file: String,
        /// The offset in that file.
        offset: u64,
    },
}

/// Durable files of a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DurableImage {
    /// Content by file name.
    pub files: BTreeMap<String, Vec<u8>>,
}

/// A simulated disk; see the [module](self).
#[derive(Clone, Debug)]
pub struct SimulatedDisk {
    state: Arc<Mutex<State>>,
    /// Start of the names in this folder; empty for the disk itself.
    prefix: Arc<str>,
}

/// An open file of a [`SimulatedDisk`].
#[derive(Debug)]
pub struct SimulatedFile {
    disk: SimulatedDisk,
    inode: InodeId,
    life: u64,
}

impl SimulatedDisk {
    /// Creates an empty disk.
    #[must_use]
    pub fn new(seed: u64) -> SimulatedDisk {
        SimulatedDisk::with_image(seed, DurableImage::default())
    }

    /// Creates a disk with these durable files, so that an image can be read by the regular code.
    #[must_use]
    pub fn with_image(seed: u64, image: DurableImage) -> SimulatedDisk {
        SimulatedDisk {
            state: Arc::new(Mutex::new(State::new(seed, image))),
            prefix: Arc::from(""),
        }
    }

    /// Ends the process while the machine keeps running: all writes remain, synced or not. New operations
    /// work again, but not with files opened before.
    pub fn process_crashed(&self) {
        self.state().end_process();
    }

    /// Restarts the machine after a power loss; [`SimulatedDisk::set_unsynced`] determines what remains.
    pub fn power_lost(&self) {
        let mut state = self.state();
        state.end_process();
        state.lose_power();
    }

    /// Sets the effect of a power loss on unsynced sectors; [`UnsyncedSectors::Mixed`] by default.
    pub fn set_unsynced(&self, policy: UnsyncedSectors) {
        self.state().policy = policy;
    }

    /// The minimum that would survive a power loss at this moment.
    #[must_use]
    pub fn durable_image(&self) -> DurableImage {
        self.state().durable_image()
    }

    /// Number of operations so far, over all simulated processes.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.state().operations
    }

    /// Number of bytes read so far, over all simulated processes.
    #[must_use]
    pub fn read_bytes(&self) -> u64 {
        self.state().read_bytes
    }

    /// Lets the process crash in the middle of an operation, after `operations` successful ones.
    pub fn crash_after(&self, operations: u64) {
        self.state().faults.crash = Countdown::after(operations);
    }

    /// Has the process crashed without a restart since?
    #[must_use]
    pub fn has_crashed(&self) -> bool {
        self.state().has_crashed
    }

    /// Lets one read fail, after `reads` successful ones.
    pub fn fail_read_after(&self, reads: u64) {
        self.state().faults.read = Countdown::after(reads);
    }

    /// Lets one write fail, after `writes` successful ones.
    pub fn fail_write_after(&self, writes: u64) {
        self.spoil_write_after(writes, WriteFault::Error);
    }

    /// Applies this fault to one write, after `writes` successful ones.
    pub fn spoil_write_after(&self, writes: u64, fault: WriteFault) {
        let mut state = self.state();
        state.faults.write = Countdown::after(writes);
        state.faults.write_fault = Some(fault);
    }

    /// Lets one sync (of a file or the directory) fail, after `syncs` successful ones. The [module](self)
    /// describes the consequences.
    pub fn fail_sync_after(&self, syncs: u64) {
        self.state().faults.sync = Countdown::after(syncs);
    }

    /// Limits the total growth of all files from now on; `None`: no limit.
    pub fn limit_free_bytes(&self, free_bytes: Option<u64>) {
        self.state().faults.free_bytes = free_bytes;
    }

    /// Gives the disk a size, of which another program has taken a part.
    pub fn set_volume(&self, size_bytes: u64, taken_bytes: u64) {
        let volume = &mut self.state().volume;
        (volume.size_bytes, volume.taken_bytes) = (Some(size_bytes), taken_bytes);
    }

    /// The free space. Unlike [`Disk::free_bytes`], this is no operation of the simulated process.
    #[must_use]
    pub fn room_bytes(&self) -> u64 {
        self.state().free_bytes().unwrap_or(1 << 40)
    }

    /// Counts the tables of an LSM store towards the used space. A fork names its `origin`.
    #[must_use]
    pub fn add_tables(&self, origin: Option<&Arc<Tables>>) -> Arc<Tables> {
        self.state().volume.add_tables(origin)
    }

    /// The operations that injected faults have failed in the present process, oldest first.
    #[must_use]
    pub fn failures(&self) -> Vec<Operation> {
        self.state().failures.clone()
    }

    /// The first selected file whose name or content a power loss could change.
    pub fn first_unsynced(&self, is_selected: impl Fn(&str) -> bool) -> Option<String> {
        self.state().first_unsynced(is_selected)
    }

    /// Cancels all faults that have not happened yet, including the crash point and the limit of space.
    pub fn heal(&self) {
        self.state().faults = Faults::default();
    }

    /// Flips a bit, in the cache and durably. Offsets beyond the end of the file are ignored.
    ///
    /// # Errors
    /// `NotFound` when there is no such file.
    pub fn flip_bit(&self, file: &str, offset: u64, bit: u8) -> io::Result<()> {
        let mut state = self.state();
        let inode = state.directory.find(file)?;
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        state.inode(inode)?.flip(offset, bit);
        Ok(())
    }

    /// Flips a random durable bit and returns its position; `None` for an empty disk.
    pub fn flip_durable_bit(&self, rng: &mut Rng) -> Option<String> {
        let image = self.durable_image();
        let total: usize = image.files.values().map(Vec::len).sum();
        if total == 0 {
            return None;
        }
        let mut offset = rng.usize(..total);
        let (name, _) = image.files.iter().find(|(_, bytes)| {
            let is_here = offset < bytes.len();
            if !is_here {
                offset -= bytes.len();
            }
            is_here
        })?;
        let bit = rng.u8(..8);
        self.flip_bit(name, offset as u64, bit).ok()?;
        Some(format!("bit {bit} of byte {offset} of {name}"))
    }

    /// Replaces the disk by an empty one. Pending faults remain.
    pub fn wipe(&self) {
        let mut state = self.state();
        state.end_process();
        state.directory = directory::Directory::default();
        state.inodes.clear();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // The lock is used even after a panic in a test's thread, which is reported anyway.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path_of(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn file(&self, inode: InodeId, life: u64) -> SimulatedFile {
        SimulatedFile {
            disk: self.clone(),
            inode,
            life,
        }
    }
}

impl Disk for SimulatedDisk {
    type File = SimulatedFile;

    fn list(&self) -> io::Result<Vec<String>> {
        Operation::Inspect.run(|| {
            self.state().change_directory(|state| {
                let within = state
                    .directory
                    .cached()
                    .keys()
                    .filter_map(|path| path.strip_prefix(&*self.prefix));
                let names = within.map(|path| path.split_once('/').map_or(path, |(folder, _)| folder));
                let mut names: Vec<_> = names
                    .filter(|name| *name != FOLDER_MARK)
                    .map(str::to_owned)
                    .collect();
                names.dedup();
                Ok(names)
            })
        })
    }

    fn open(&self, name: &str) -> io::Result<SimulatedFile> {
        Operation::Inspect.run(|| {
            let mut state = self.state();
            let inode = state.change_directory(|state| state.directory.find(&self.path_of(name)))?;
            Ok(self.file(inode, state.life))
        })
    }

    fn create(&self, name: &str) -> io::Result<SimulatedFile> {
        Operation::Write.run(|| {
            pause(Step::Name);
            let mut state = self.state();
            let inode = state.change_directory(|state| {
                let inode = state.add_inode();
                state.directory.create(&self.path_of(name), inode).map(|()| inode)
            })?;
            Ok(self.file(inode, state.life))
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Operation::Write.run(|| {
            pause(Step::Name);
            self.state()
                .change_directory(|state| state.directory.rename(&self.path_of(from), &self.path_of(to)))
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        Operation::Write.run(|| {
            pause(Step::Name);
            self.state()
                .change_directory(|state| state.remove(&self.path_of(name)))
        })
    }

    fn sync_directory(&self) -> io::Result<()> {
        Operation::Sync.run(|| {
            pause(Step::Sync);
            self.state().sync_directory()
        })
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.state().change_directory(|_| Ok(()))?;
        Ok(self.room_bytes())
    }
}

impl Folders for SimulatedDisk {
    fn folder(&self, name: &str) -> io::Result<SimulatedDisk> {
        Operation::Inspect.run(|| {
            self.open(&format!("{name}/{FOLDER_MARK}"))?;
            Ok(SimulatedDisk {
                state: self.state.clone(),
                prefix: Arc::from(self.path_of(name) + "/"),
            })
        })
    }

    fn create_folder(&self, name: &str) -> io::Result<SimulatedDisk> {
        Operation::Write.run(|| {
            match self.create(&format!("{name}/{FOLDER_MARK}")) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                Ok(_) | Err(_) => self.sync_directory()?,
            }
            self.folder(name)
        })
    }

    fn remove_all(&self, name: &str) -> io::Result<()> {
        Operation::Write.run(|| {
            let paths = self.state().directory.paths_at(&self.path_of(name));
            // The mark of the folder goes last.
            paths
                .iter()
                .rev()
                .try_for_each(|path| self.remove(&path[self.prefix.len()..]))
        })
    }
}

impl SimulatedFile {
    /// State of the disk, for files of the current process only.
    fn state(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.disk.state();
        if state.life != self.life {
            return Err(SimulatedCrash.into());
        }
        Ok(state)
    }
}

impl DiskFile for SimulatedFile {
    fn len(&self) -> io::Result<u64> {
        Operation::Inspect.run(|| {
            let mut state = self.state()?;
            state.change_directory(|state| state.inode(self.inode).map(|inode| inode.cached().len() as u64))
        })
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        Operation::Read.run(|| self.state()?.read(self.inode, buffer, offset))
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        Operation::Write.run(|| {
            pause(Step::Write);
            self.state()?.write(self.inode, bytes, offset)
        })
    }

    fn shrink(&self, length: u64) -> io::Result<()> {
        Operation::Write.run(|| {
            pause(Step::Write);
            let mut state = self.state()?;
            state.change_directory(|state| state.shrink(self.inode, length))
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        Operation::Sync.run(|| {
            pause(Step::Sync);
            self.state()?.sync(self.inode)
        })
    }
}

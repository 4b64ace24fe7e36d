//! Interface of a disk, as small as the on-disk formats allow. `real.rs` has the real one. The simulator has
//! a twin that loses unsynced writes, tears them at sector boundaries, flips bits, fills up and fails.

#[cfg(any(test, feature = "simulation"))]
pub mod simulated;

mod aligned;
mod anchor;
// Hooks for the unit tests of the server. They exist only in debug builds; a feature would compile both
// crates once more.
pub mod crash;
mod file_times;
pub mod hang;
mod operation;
mod real;
mod small_file;

use std::io;

pub use aligned::AlignedBuffer;
pub use anchor::Anchor;
pub use operation::{Operation, errno_of};
pub use real::{DataDirectoryError, RealDisk, RealFile};
pub use real::{LOCK_FILE, create_private_directory, free_bytes_of};
pub use small_file::SmallFileError;
pub use small_file::{MAX_TEXT_BYTES, SmallFile};

#[cfg(any(test, feature = "simulation"))]
pub use simulated::{
    DurableImage, SimulatedCrash, SimulatedDisk, SimulatedFile, UnsyncedSectors, WriteFault,
};

/// Returns whether the disk is full or the quota is used up.
pub fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Advice after a write that has failed for lack of space although the volume has enough.
pub const OTHER_LIMITS: &str = "Check the inodes of the volume (df -i), its quotas, and its thin pool";

/// Explains a write that has failed for lack of space; `None`: so little is free that this is the likely cause.
pub fn other_limit(free_bytes: u64) -> Option<String> {
    const MUCH_FREE_BYTES: u64 = 64 << 20;
    let free = match free_bytes {
        ..MUCH_FREE_BYTES => return None,
        u64::MAX => "the volume reports no limit".to_owned(),
        _ => format!("{} MiB are free", free_bytes >> 20),
    };
    Some(format!(
        "a write has failed for lack of space although {free}. {OTHER_LIMITS}"
    ))
}

/// A directory of files without subdirectories, one for each data directory. File names have no separators.
pub trait Disk: Clone + Send + Sync + 'static {
    /// An open file.
    type File: DiskFile;

    /// Names of all files, in no particular order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens an existing file to read and write it.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Opens an existing file that is no longer written. It may need fewer file descriptors than
    /// [`Disk::open`].
    fn open_to_read(&self, name: &str) -> io::Result<Self::File> {
        self.open(name)
    }
    /// Creates an empty file; an existing one is an error (`AlreadyExists`). Durable only after
    /// [`Disk::sync_directory`].
    fn create(&self, name: &str) -> io::Result<Self::File>;
    /// Renames a file, replacing `to` if it exists. Durable only after [`Disk::sync_directory`].
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. Durable only after [`Disk::sync_directory`].
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes creations, renames and removals durable.
    fn sync_directory(&self) -> io::Result<()>;
    /// Free space in bytes; [`u64::MAX`]: unknown.
    fn free_bytes(&self) -> io::Result<u64>;
    /// Size of the volume in bytes; [`u64::MAX`]: unknown.
    fn volume_bytes(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }
}

/// A disk with subdirectories, for the code that moves files aside.
///
/// [`Disk::list`] also names the folders. [`Disk::rename`] also renames a folder, and accepts the target `FOLDER/NAME`.
pub trait Folders: Disk {
    /// Opens an existing folder.
    fn folder(&self, name: &str) -> io::Result<Self>;
    /// Opens a folder, and durably creates it if it is missing.
    fn create_folder(&self, name: &str) -> io::Result<Self>;
    /// Removes a file, or a folder with its content, if it exists. Durable only after [`Disk::sync_directory`].
    fn remove_all(&self, name: &str) -> io::Result<()>;
}

/// An open file. Several threads can use it, for reads in parallel to writes.
#[allow(clippy::len_without_is_empty)]
pub trait DiskFile: Send + Sync + 'static {
    /// Current length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Fills `buffer` with the bytes from `offset` on.
    ///
    /// # Errors
    /// `UnexpectedEof` when the file ends before the buffer is full.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `bytes` at `offset` and extends the file if necessary. Not durable before
    /// [`DiskFile::sync_data`].
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Truncates the file to `length` bytes and frees the space. It may or may not be durable before
    /// [`DiskFile::sync_data`].
    fn shrink(&self, length: u64) -> io::Result<()>;
    /// Makes everything written to this file durable, and its length (fdatasync).
    fn sync_data(&self) -> io::Result<()>;
    /// Fails if the file has been deleted. Writes and syncs of such a file succeed, but it ends with the process.
    fn check_exists(&self) -> io::Result<()> {
        Ok(())
    }
    /// Writes like [`DiskFile::write_all_at`], for data that is written once and seldom read. If the system
    /// supports it, bytes of an [`AlignedBuffer`] that begin and end at a multiple of 512 go to the disk
    /// without a copy in the page cache. They are nevertheless not durable before [`DiskFile::sync_data`],
    /// because the disk may have a cache of its own.
    ///
    /// # Errors
    /// When the disk fails; a part may have been written.
    fn write_around_cache(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }
}

//! Temporary files of calls. They have no names, so they end with the process.

use std::fs::File;
use std::io;
use std::path::PathBuf;

/// Free space that temporary files leave above the reserve of the disk, in bytes. It exceeds the largest write.
const MARGIN_BYTES: u64 = 16 << 20;

/// The place for temporary files. Its methods block.
#[derive(Clone, Debug)]
pub(crate) struct Scratch {
    pub(crate) directory: PathBuf,
    pub(crate) reserve_bytes: u64,
}

impl Scratch {
    pub(crate) fn create(&self) -> io::Result<File> {
        tempfile::tempfile_in(&self.directory)
    }

    /// Fails if another write could use the reserve of the disk.
    pub(crate) fn check_room(&self) -> io::Result<()> {
        let disk = rustix::fs::statvfs(&self.directory)?;
        let needed_bytes = self.reserve_bytes.saturating_add(MARGIN_BYTES);
        // A file system without blocks has no limit of its own.
        match disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < needed_bytes {
            true => Err(io::Error::other("its disk is nearly full")),
            false => Ok(()),
        }
    }
}

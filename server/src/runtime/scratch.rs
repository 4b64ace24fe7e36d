//! Temporary files of calls. They have no names, so they end with the process.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use raftkv_log::disk::{free_bytes_of, is_full, other_limit};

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
        tempfile::tempfile_in(&self.directory).map_err(|error| self.explain(error))
    }

    pub(crate) fn free_bytes(&self) -> io::Result<u64> {
        Ok(free_bytes_of(&rustix::fs::statvfs(&self.directory)?))
    }

    /// Fails if another write could use the reserve of the disk.
    pub(crate) fn check_room(&self) -> io::Result<()> {
        match self.free_bytes()? < self.reserve_bytes.saturating_add(MARGIN_BYTES) {
            true => Err(io::Error::other("its disk is nearly full")),
            false => Ok(()),
        }
    }

    /// Adds the likely causes to a lack of space on a volume that has much of it.
    pub(crate) fn explain(&self, error: io::Error) -> io::Error {
        match is_full(&error)
            .then(|| other_limit(self.free_bytes().ok()?))
            .flatten()
        {
            Some(cause) => io::Error::new(error.kind(), cause),
            None => error,
        }
    }
}

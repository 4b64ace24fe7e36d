//! Makes the files of a stopped node look changed to programs that copy only changed files.
//!
//! `rsync` skips a file whose size and time in whole seconds are those of an earlier copy. Log segments have a fixed size,
//! and so have several small files. A write in the second of that copy would never arrive (R107).

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use super::RealDisk;

/// The coarsest times of a file system.
const RESOLUTION: Duration = Duration::from_secs(2);

impl RealDisk {
    /// Advances the times of all files whose content can change at the same size. Tables and value files only grow, so
    /// the folders in a store are left out.
    pub fn advance_file_times(&self) -> io::Result<()> {
        advance_in(self.path(), true)
    }
}

fn advance_in(directory: &Path, is_top: bool) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let advance = || {
            let metadata = entry.metadata()?;
            if metadata.is_file() {
                let time = SystemTime::now().max(metadata.modified()? + RESOLUTION);
                File::open(entry.path())?.set_modified(time)
            } else if is_top
                && metadata.is_dir()
                && entry.file_name().as_encoded_bytes().starts_with(b"base-")
            {
                advance_in(&entry.path(), false)
            } else {
                Ok(())
            }
        };
        // A file of the operator can belong to another user, and a former store can vanish meanwhile.
        match advance() {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied
                ) => {}
            done => done?,
        }
    }
    Ok(())
}

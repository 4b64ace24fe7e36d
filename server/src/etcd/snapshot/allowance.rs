//! The disk space that the sorted copy of a snapshot may take.

use std::io;

use crate::replica::DiskStatistics;
use crate::runtime::Scratch;

/// The space of one temporary file.
#[derive(Debug)]
pub(super) struct Allowance {
    scratch: Scratch,
    /// The space that must stay free.
    kept_bytes: u64,
    taken_bytes: u64,
}

impl Allowance {
    /// The file must not worsen the state of the disk. So it leaves the reserve free, or on a low disk a quarter of it,
    /// which is above the floor.
    pub(super) fn new(scratch: Scratch, disk: Option<DiskStatistics>) -> Allowance {
        let kept_bytes = match disk {
            Some(disk) if disk.is_low => disk.reserve_bytes / 4,
            Some(disk) => disk.reserve_bytes,
            None => scratch.reserve_bytes,
        };
        Allowance {
            scratch,
            kept_bytes,
            taken_bytes: 0,
        }
    }

    /// Counts the next write. Fails like a full disk if it does not fit.
    pub(super) fn take(&mut self, bytes: u64) -> io::Result<()> {
        let free_bytes = self.scratch.free_bytes()?;
        if free_bytes < self.kept_bytes.saturating_add(bytes) {
            let problem = format!(
                "its temporary file needs at least {} MiB, but only {} MiB are free, and {} MiB must stay free",
                (self.taken_bytes + bytes).div_ceil(1 << 20),
                (free_bytes + self.taken_bytes) >> 20,
                self.kept_bytes.div_ceil(1 << 20)
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, problem));
        }
        self.taken_bytes += bytes;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_file_uses_the_reserve_only_if_the_disk_is_low_already() {
        let scratch = Scratch {
            directory: std::env::temp_dir(),
            reserve_bytes: 0,
        };
        let eighth = scratch.free_bytes().unwrap() / 8;
        let fits = |is_low, eighths| {
            let disk = DiskStatistics {
                free_bytes: None,
                reserve_bytes: 6 * eighth,
                is_low,
            };
            let mut allowance = Allowance::new(scratch.clone(), Some(disk));
            allowance.take(eighths * eighth).is_ok()
        };
        assert_eq!([fits(false, 1), fits(false, 3)], [true, false]);
        assert_eq!([fits(true, 5), fits(true, 8)], [true, false]);
    }
}

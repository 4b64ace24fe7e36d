//! The disk space that the sorted copy of a snapshot may take.

use std::io;

use raftkv_replica::DiskStatistics;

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
    /// The file must not worsen the state of the disk. So it leaves the reserve free. On a low disk it leaves half of it,
    /// below which a follower refuses puts, and if less than that is free, a quarter, which is above the floor.
    pub(super) fn new(scratch: Scratch, disk: Option<DiskStatistics>) -> Allowance {
        let kept_bytes = match disk {
            Some(disk) if disk.is_low && disk.free_bytes > Some(disk.reserve_bytes / 2) => {
                disk.reserve_bytes / 2
            }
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
                "its temporary file takes about as much space as all keys and values, but only {} MiB are free, and {} MiB must \
                 stay free",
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
        let fits = |reserve, eighths| {
            let disk = DiskStatistics {
                free_bytes: Some(8 * eighth),
                reserve_bytes: reserve * eighth,
                is_low: reserve > 8,
            };
            let mut allowance = Allowance::new(scratch.clone(), Some(disk));
            allowance.take(eighths * eighth).is_ok()
        };
        assert_eq!([fits(6, 1), fits(6, 3)], [true, false]);
        assert_eq!(
            [fits(12, 1), fits(12, 3)],
            [true, false],
            "a follower would be full"
        );
        assert_eq!([fits(20, 2), fits(20, 4)], [true, false]);
    }
}

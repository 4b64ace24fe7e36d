//! A measurement of the disk of the data directory.

use std::time::Duration;

/// A measurement of the disk, in bytes. [`u64::MAX`] stands for a size that is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measurement {
    /// The free space.
    pub free_bytes: u64,
    /// The size of the volume.
    pub volume_bytes: u64,
    /// The space that merges of the tables can need.
    pub merge_bytes: u64,
}

impl Measurement {
    /// A measurement that knows only the free space.
    #[must_use]
    pub fn of_free(free_bytes: u64) -> Measurement {
        Measurement {
            free_bytes,
            volume_bytes: u64::MAX,
            merge_bytes: 0,
        }
    }

    /// Time until the next measurement: as long as a very fast writer needs to reach the reserve, from 100 ms to 1 s.
    #[must_use]
    pub fn lasts(&self, reserve_bytes: u64) -> Duration {
        let spare_bytes = self
            .free_bytes
            .saturating_sub(reserve_bytes.saturating_add(self.merge_bytes));
        Duration::from_millis((spare_bytes / FASTEST_BYTES_PER_MS).clamp(100, 1_000))
    }
}

/// The speed at which other programs are assumed to fill the volume at most, about 4 GiB a second.
const FASTEST_BYTES_PER_MS: u64 = 4 << 20;

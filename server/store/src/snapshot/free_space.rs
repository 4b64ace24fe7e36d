//! Disk space for a snapshot that is being received.

use std::fmt;

use raftkv_log::disk::{Disk, OTHER_LIMITS};

use crate::StoreError;

/// Free space on `disk`; the maximum if it cannot be measured. A write then finds out.
pub(super) fn free_bytes(disk: &impl Disk) -> u64 {
    disk.free_bytes().unwrap_or(u64::MAX)
}

/// Fails like a full disk unless a write of `bytes` leaves `floor_bytes` free.
pub(super) fn check(disk: &impl Disk, floor_bytes: u64, bytes: u64) -> Result<(), StoreError> {
    match free_bytes(disk) >= floor_bytes.saturating_add(bytes) {
        true => Ok(()),
        false => Err(lacking()),
    }
}

/// The error of a full disk.
pub(super) fn lacking() -> StoreError {
    StoreError::BaseFull {
        action: "receiving a snapshot",
    }
}

/// Explanation for the operator of a node whose disk has no free space for a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// The free space of the disk.
    pub free_bytes: u64,
    /// The part of it that must stay free.
    pub reserve_bytes: u64,
    /// Size of the snapshot, if its sender has announced it.
    pub size_bytes: Option<u64>,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "this node cannot catch up, because a snapshot does not fit on its disk: {} MiB are free, and it needs ",
            self.free_bytes >> 20
        )?;
        match self.size_bytes {
            Some(size_bytes) => write!(f, "up to {} MiB", size_bytes.div_ceil(1 << 20))?,
            None => f.write_str("up to the size of the leader's data")?,
        }
        let spare_bytes = self.free_bytes.saturating_sub(self.reserve_bytes);
        let advice = match self.size_bytes.is_some_and(|size_bytes| size_bytes < spare_bytes) {
            true => OTHER_LIMITS,
            false => "Free disk space or raise the quota",
        };
        write!(
            f,
            " besides the reserve of {} MiB. {advice}; the node keeps voting, and continues by itself",
            self.reserve_bytes >> 20
        )
    }
}

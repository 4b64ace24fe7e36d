//! The free space of a file system.

use std::path::Path;

/// What is left on a file system.
pub(super) struct Volume {
    pub(super) free_bytes: u64,
    /// `None`: it has no fixed number of them.
    pub(super) free_inodes: Option<u64>,
}

/// Measures the file system of a path; `None` if the system cannot.
#[cfg(unix)]
pub(super) fn volume_of(path: &Path) -> Option<Volume> {
    let volume = rustix::fs::statvfs(path).ok()?;
    Some(Volume {
        free_bytes: volume.f_bavail.saturating_mul(volume.f_frsize),
        free_inodes: (volume.f_files > 0).then_some(volume.f_favail),
    })
}

#[cfg(not(unix))]
pub(super) fn volume_of(_: &Path) -> Option<Volume> {
    None
}

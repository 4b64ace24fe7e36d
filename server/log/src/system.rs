//! The differences between operating systems that concern this crate. Each function uses what Linux offers, and has a
//! fallback for macOS.
//!
//! Syncs need no function here. On macOS, `fsync` leaves the data in the cache of the drive, but `File::sync_all` and
//! `File::sync_data` call `fcntl(F_FULLFSYNC)` there. `clippy.toml` forbids the other ways to sync.

#![cfg_attr(
    not(target_os = "linux"),
    expect(unused_variables, reason = "the fallbacks ignore their arguments")
)]

use std::fs::File;
use std::path::Path;
use std::sync::LazyLock;

use rustix::io::Errno;

/// Returns whether to use the features of Linux. With the variable `PORTABLE_FALLBACKS`, a debug build runs the
/// fallbacks on Linux too, so that tests reach them.
#[must_use]
pub fn uses_linux_features() -> bool {
    static IS_SWITCHED_OFF: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("PORTABLE_FALLBACKS").is_some());
    cfg!(target_os = "linux") && !(cfg!(debug_assertions) && *IS_SWITCHED_OFF)
}

/// Opens a file for writes that bypass the page cache; `None` if the system or the file system has none.
pub(crate) fn open_for_direct_writes(path: &Path) -> Option<File> {
    #[cfg(target_os = "linux")]
    if uses_linux_features() {
        use std::os::unix::fs::OpenOptionsExt;
        let flags = rustix::fs::OFlags::DIRECT.bits().cast_signed();
        return File::options().write(true).custom_flags(flags).open(path).ok();
    }
    None
}

/// Asks the system to start writing these dirty pages. It is only a hint, and makes nothing durable.
pub(crate) fn start_writeback(file: &File, offset: u64, length: u64) {
    #[cfg(target_os = "linux")]
    if uses_linux_features() {
        let length = std::num::NonZeroU64::new(length);
        let _hint = rustix::fs::fadvise(file, offset, length, rustix::fs::Advice::DontNeed);
    }
}

/// The errors by which a file system reports wrong data or metadata. ext4 and XFS use both.
pub const CORRUPTION_ERRORS: &[Errno] = &[
    Errno::BADMSG,
    #[cfg(target_os = "linux")]
    Errno::UCLEAN,
];

//! The differences between Linux and other operating systems. Each function has a fallback for those.

#![cfg_attr(
    not(target_os = "linux"),
    expect(unused_variables, reason = "the fallbacks ignore their arguments")
)]

use std::fs::File;
use std::io;
use std::path::Path;

/// With the variable `PORTABLE_FALLBACKS`, a debug build runs the fallbacks on Linux too, as the server does.
fn uses_linux_features() -> bool {
    let is_switched_off = cfg!(debug_assertions) && std::env::var_os("PORTABLE_FALLBACKS").is_some();
    cfg!(target_os = "linux") && !is_switched_off
}

/// The name of this machine, if the kernel has it in a file.
pub(crate) fn host_name() -> Option<String> {
    uses_linux_features().then(|| std::fs::read_to_string("/proc/sys/kernel/hostname").ok())?
}

/// Syncs the whole file system of an open file; `None` if the system cannot.
pub(crate) fn sync_volume(file: &File) -> Option<io::Result<()>> {
    #[cfg(target_os = "linux")]
    if uses_linux_features() {
        return Some(rustix::fs::syncfs(file).map_err(io::Error::from));
    }
    None
}

/// Creates a file that can get its name later; `None` if the system or the file system cannot.
pub(crate) fn create_nameless(directory: &Path) -> Option<File> {
    #[cfg(target_os = "linux")]
    if uses_linux_features() {
        use rustix::fs::{Mode, OFlags, open};
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        let file = open(directory, flags, Mode::RUSR | Mode::WUSR).ok();
        return file.map(File::from).filter(|file| in_proc(file).exists());
    }
    None
}

/// Gives a name to a file of [`create_nameless`].
pub(crate) fn link_nameless(file: &File, path: &Path) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if uses_linux_features() {
        use rustix::fs::{AtFlags, CWD, linkat};
        return Ok(linkat(CWD, in_proc(file), CWD, path, AtFlags::SYMLINK_FOLLOW)?);
    }
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_os = "linux")]
fn in_proc(file: &File) -> std::path::PathBuf {
    format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(file)).into()
}

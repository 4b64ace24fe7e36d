//! Subcommands of `server` that work on a data directory and then end.

use std::path::Path;
use std::process::Command;

use super::{Binaries, Printed};

/// Runs `server restore FILE` with these flags in `directory`.
///
/// # Panics
/// Panics if the server cannot be run.
#[must_use]
pub fn restore(directory: &Path, file: impl AsRef<Path>, flags: &[&str]) -> Printed {
    restore_with(Command::new(&Binaries::get().server), directory, file, flags)
}

/// Like [`restore`], with the program and the environment of `server`.
///
/// # Panics
/// Panics if the server cannot be run.
#[must_use]
pub fn restore_with(
    mut server: Command,
    directory: &Path,
    file: impl AsRef<Path>,
    flags: &[&str],
) -> Printed {
    server.arg("restore").arg(file.as_ref()).args(flags);
    server
        .current_dir(directory)
        .output()
        .expect("the server runs")
        .into()
}

/// Runs `server recover` with these flags on a data directory.
///
/// # Panics
/// Panics if the server cannot be run.
#[must_use]
pub fn recover(data_directory: &Path, flags: &[&str]) -> Printed {
    let mut server = Command::new(&Binaries::get().server);
    server
        .args(["recover", "--data-dir"])
        .arg(data_directory)
        .args(flags);
    server.output().expect("the server runs").into()
}

/// Runs `server resume` on a data directory.
///
/// # Panics
/// Panics if the server cannot be run.
#[must_use]
pub fn resume(data_directory: &Path) -> Printed {
    let mut server = Command::new(&Binaries::get().server);
    server.args(["resume", "--data-dir"]).arg(data_directory);
    server.output().expect("the server runs").into()
}

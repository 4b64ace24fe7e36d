//! Lets the syncs of a server hang, in one thread or in all. A preloaded library holds them.

use std::path::{Path, PathBuf};
use std::process::Command;

use raftkv_harness::Binaries;

/// The switch for the syncs of one server.
#[derive(Debug)]
pub struct HangingSyncs {
    library: PathBuf,
    switch: PathBuf,
}

impl HangingSyncs {
    /// Prepares a switch with this name, and compiles the library into `directory` unless it is there.
    ///
    /// # Panics
    /// Panics without a C compiler.
    #[must_use]
    pub fn new(directory: &Path, name: &str) -> HangingSyncs {
        let (source, library) = (directory.join("hang.c"), directory.join("hang.so"));
        if !library.exists() {
            std::fs::write(&source, include_str!("hanging_syncs.c")).expect("a file");
            let compiled = Command::new("cc")
                .args(["-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o"])
                .args([&library, &source])
                .status();
            assert!(compiled.expect("a C compiler").success());
        }
        let switch = directory.join(format!("hangs-{name}"));
        HangingSyncs { library, switch }
    }

    /// The command for a server in which the switch affects the threads whose names contain `thread`.
    #[must_use]
    pub fn server(&self, thread: &str) -> Command {
        let mut server = Command::new(&Binaries::get().server);
        server.env("LD_PRELOAD", &self.library);
        server.env("HANGING_THREAD", thread);
        server.env("HANGING_SWITCH", &self.switch);
        server
    }

    /// Holds each sync from now on.
    ///
    /// # Panics
    /// Panics if the directory is gone.
    pub fn hold(&self) {
        std::fs::write(&self.switch, "").expect("a file");
    }

    /// Lets the syncs continue.
    ///
    /// # Panics
    /// Panics if they are not held.
    pub fn release(&self) {
        std::fs::remove_file(&self.switch).expect("it exists");
    }
}

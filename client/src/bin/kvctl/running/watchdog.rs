//! Kills a command when kvctl dies.
//!
//! SIGKILL lets no code of kvctl run, so another process has to do that. It reads from a pipe that only kvctl can
//! write to, and so sees the end of kvctl as the end of its input. It is a shell and not a second kvctl, which
//! `killall kvctl` would hit too.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

const SHELL: &str = "/bin/sh";

/// A service manager sends its signals to all processes of the service, and kvctl survives these three.
const SCRIPT: &str = r#"trap '' HUP INT TERM; read -r target && { read -r _; kill -KILL "$target"; }"#;

/// The process that waits for the end of kvctl. Dropping it leaves the command alone.
pub(super) struct Watchdog(Child);

impl Watchdog {
    /// Starts the process. Without it the command still runs, so a failure is only a warning.
    pub(super) fn start() -> Option<Watchdog> {
        let started = Command::new(SHELL)
            .args(["-c", SCRIPT])
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // A signal for the group of kvctl must not reach it.
            .process_group(0)
            .spawn();
        started.inspect_err(warn).ok().map(Watchdog)
    }

    /// Names the process whose group is to be killed.
    pub(super) fn watch(&mut self, pid: u32) {
        let line = format!("-{pid}\n");
        let input = self.0.stdin.as_mut().expect("standard input is a pipe");
        if let Err(error) = input.write_all(line.as_bytes()) {
            warn(&error);
        }
    }
}

fn warn(error: &io::Error) {
    eprintln!(
        "kvctl: the command will keep running if kvctl is killed, because {SHELL} does not run: {error}"
    );
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // The signal precedes the end of the input. An error means that the process has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

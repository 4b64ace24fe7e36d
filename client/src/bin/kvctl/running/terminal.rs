//! Job control for a command that runs in a process group of its own.
//!
//! A terminal sends Ctrl-C and Ctrl-Z to one group, its foreground group, and stops any other group that reads from
//! it or configures it. The group of kvctl stays in the foreground as long as possible, because it can contain the
//! calling script and the rest of a pipeline; kvctl passes both keys on. Only when the command is stopped for using
//! the terminal, kvctl lends it the foreground. A shell sees only kvctl, so kvctl stops whenever its command is
//! suspended.

use std::convert::Infallible;
use std::ffi::c_int;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::atomic::{AtomicI32, Ordering};

use libc::{SIG_DFL, SIG_IGN, sighandler_t};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpgrp, kill_current_process_group, kill_process_group, waitid,
};
use tokio::signal::unix::{self, SignalKind};

/// The group to which [`pass_suspension_on`] sends. Only one command runs at a time.
static COMMAND_GROUP: AtomicI32 = AtomicI32::new(0);

/// The controlling terminal of kvctl, while a command runs.
pub(super) struct Terminal {
    device: File,
    /// The command, which leads its group.
    command: Pid,
    child_changes: unix::Signal,
    /// Present while the command has the foreground. kvctl must keep renewing its lock then, even if another
    /// program of its pipeline is stopped for using the terminal.
    loan: Option<[Disposition; 2]>,
    /// True if the command is stopped, and is to be continued.
    is_suspended: bool,
    _ctrl_z: Disposition,
}

impl Terminal {
    /// Returns `None` if kvctl has no controlling terminal.
    pub(super) fn share_with(command: Pid) -> io::Result<Option<Terminal>> {
        let Ok(device) = File::open("/dev/tty") else {
            return Ok(None);
        };
        COMMAND_GROUP.store(command.as_raw_pid(), Ordering::SeqCst);
        Ok(Some(Terminal {
            device,
            command,
            child_changes: unix::signal(SignalKind::child())?,
            loan: None,
            is_suspended: false,
            _ctrl_z: Disposition::set(Signal::TSTP, pass_suspension_on as *const () as sighandler_t),
        }))
    }

    /// Reacts to each stop of the command. The future never ends, and can be dropped at any time.
    pub(super) async fn follow(&mut self) -> Infallible {
        loop {
            if self.is_suspended {
                // The lock can have expired meanwhile. The caller must notice that before the command works on.
                tokio::task::yield_now().await;
                self.is_suspended = false;
                self.send(Signal::CONT);
            }
            let stop = waitid(
                WaitId::Pid(self.command),
                WaitIdOptions::STOPPED | WaitIdOptions::NOHANG,
            );
            let signal = stop.ok().flatten().and_then(|status| status.stopping_signal());
            match signal.and_then(Signal::from_named_raw) {
                Some(signal) if [Signal::TTIN, Signal::TTOU].contains(&signal) => self.lend(),
                // Whoever has sent this signal will continue the command. Editors also use it to suspend themselves.
                Some(signal) if signal == Signal::STOP && self.loan.is_none() => {}
                Some(_) => self.suspend(),
                None => self.child_changes.recv().await.unwrap_or_default(),
            }
        }
    }

    /// Lets the calling script have a Ctrl-C that has reached only the command.
    pub(super) fn pass_back(&self, status: ExitStatus) {
        if self.loan.is_some() && status.signal() == Some(Signal::INT.as_raw()) {
            let _ = kill_current_process_group(Signal::INT);
        }
    }

    fn lend(&mut self) {
        // If kvctl is a background job, the kernel stops it in this call until a shell brings it to the foreground.
        match self.set_foreground(self.command) {
            Ok(()) => {
                self.loan.get_or_insert_with(|| {
                    [Signal::TTIN, Signal::TTOU].map(|signal| Disposition::set(signal, SIG_IGN))
                });
            }
            // No shell is left that could do so.
            Err(_) => self.send(Signal::HUP),
        }
        self.is_suspended = true;
    }

    fn take_back(&mut self) {
        if let Some(_loan) = self.loan.take() {
            // A terminal that was hung up has no foreground.
            let _ = self.set_foreground(getpgrp());
            let _ = kill_current_process_group(Signal::CONT);
        }
    }

    /// Stops the job of kvctl, and returns when it is continued. Without a shell for that, the kernel does not stop it.
    fn suspend(&mut self) {
        self.take_back();
        let _stops = Disposition::set(Signal::TSTP, SIG_DFL);
        let _ = kill_current_process_group(Signal::TSTP);
        self.is_suspended = true;
    }

    fn set_foreground(&self, group: Pid) -> io::Result<()> {
        // SAFETY: the call takes only numbers, and the descriptor is open.
        match unsafe { libc::tcsetpgrp(self.device.as_raw_fd(), group.as_raw_pid()) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    fn send(&self, signal: Signal) {
        // A command that has ended needs no signal.
        let _ = kill_process_group(self.command, signal);
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
    }
}

/// Handler of Ctrl-Z. kvctl stops only after its command, so that no command runs under a lock that nobody renews.
/// tokio cannot remove a handler, and kvctl has to stop by this signal.
extern "C" fn pass_suspension_on(_: c_int) {
    if let Some(group) = Pid::from_raw(COMMAND_GROUP.load(Ordering::SeqCst)) {
        let _ = kill_process_group(group, Signal::TSTP);
    }
}

/// The reaction to a signal, until this value is dropped.
struct Disposition {
    signal: Signal,
    before: sighandler_t,
}

impl Disposition {
    fn set(signal: Signal, handler: sighandler_t) -> Disposition {
        // SAFETY: the only handler of this module reads an atomic and calls `kill`, which is async-signal-safe.
        let before = unsafe { libc::signal(signal.as_raw(), handler) };
        Disposition { signal, before }
    }
}

impl Drop for Disposition {
    fn drop(&mut self) {
        // SAFETY: `before` is what the system has returned for this signal.
        unsafe { libc::signal(self.signal.as_raw(), self.before) };
    }
}

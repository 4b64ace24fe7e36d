//! Signals. On systems other than Unix only an interrupt is received, and a command can only be killed.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::process::Child;

/// Signal that this program received, or that it sends to its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asked {
    Interrupt,
    HangUp,
    Terminate,
    Kill,
}

impl Asked {
    /// Returns the exit code by which a shell reports that this signal ended a program.
    pub(crate) fn exit_code(self) -> u8 {
        match self {
            Asked::HangUp => 129,
            Asked::Interrupt => 130,
            Asked::Kill => 137,
            Asked::Terminate => 143,
        }
    }
}

/// Whether the command handles interrupts. Like the handler itself, this holds until the process ends.
static HANDLES_INTERRUPT: AtomicBool = AtomicBool::new(false);

/// Waits for an interrupt, which no longer ends the program.
pub(crate) async fn interrupt() -> io::Result<()> {
    HANDLES_INTERRUPT.store(true, Ordering::SeqCst);
    tokio::signal::ctrl_c().await
}

#[cfg(unix)]
pub(crate) use unix::{Signals, end_like_any_process, group, send};

#[cfg(unix)]
mod unix {
    use rustix::process::{Pid, Signal, kill_process_group};
    use tokio::signal::unix::{self, SignalKind};

    use super::{Asked, AtomicBool, Child, HANDLES_INTERRUPT, Ordering, io};

    /// Whether the command has [`Signals`].
    static HANDLES_ALL: AtomicBool = AtomicBool::new(false);

    /// Lets the signals that the command does not handle end process 1, as in a container. The kernel drops them.
    pub(crate) fn end_like_any_process() -> io::Result<()> {
        if std::process::id() != 1 {
            return Ok(());
        }
        // The command can block its own thread, for example while it reads its input.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()?;
        let mut signals = runtime.block_on(async { Signals::register() })?;
        let follow = move || loop {
            let asked = runtime.block_on(signals.next());
            let is_handled = HANDLES_ALL.load(Ordering::SeqCst)
                || (asked == Asked::Interrupt && HANDLES_INTERRUPT.load(Ordering::SeqCst));
            if !is_handled {
                std::process::exit(asked.exit_code().into());
            }
        };
        std::thread::Builder::new()
            .name("signals".into())
            .spawn::<_, ()>(follow)
            .map(drop)
    }

    /// Signals that would otherwise end this program before it could release its lock or leadership.
    pub(crate) struct Signals {
        interrupt: unix::Signal,
        hang_up: unix::Signal,
        terminate: unix::Signal,
    }

    impl Signals {
        pub(crate) fn listen() -> io::Result<Signals> {
            let signals = Signals::register()?;
            HANDLES_ALL.store(true, Ordering::SeqCst);
            Ok(signals)
        }

        fn register() -> io::Result<Signals> {
            Ok(Signals {
                interrupt: unix::signal(SignalKind::interrupt())?,
                hang_up: unix::signal(SignalKind::hangup())?,
                terminate: unix::signal(SignalKind::terminate())?,
            })
        }

        pub(crate) async fn next(&mut self) -> Asked {
            tokio::select! {
                _ = self.interrupt.recv() => Asked::Interrupt,
                _ = self.hang_up.recv() => Asked::HangUp,
                _ = self.terminate.recv() => Asked::Terminate,
            }
        }
    }

    /// Returns the process group that a child with this id leads.
    pub(crate) fn group(pid: Option<u32>) -> Option<Pid> {
        Pid::from_raw(pid?.cast_signed())
    }

    /// Sends a signal to the group of a child process.
    pub(crate) fn send(pid: Option<u32>, asked: Asked, _child: &mut Child) {
        let signal = match asked {
            Asked::Interrupt => Signal::INT,
            Asked::HangUp => Signal::HUP,
            Asked::Terminate => Signal::TERM,
            Asked::Kill => Signal::KILL,
        };
        if let Some(group) = group(pid) {
            // A group that has ended already needs no signal.
            let _ = kill_process_group(group, signal);
        }
    }
}

#[cfg(not(unix))]
pub(crate) use elsewhere::{Signals, send};

#[cfg(not(unix))]
mod elsewhere {
    use super::{Asked, Child, io};

    pub(crate) struct Signals;

    impl Signals {
        pub(crate) fn listen() -> io::Result<Signals> {
            Ok(Signals)
        }

        pub(crate) async fn next(&mut self) -> Asked {
            // Without a handler no interrupt can be received.
            match tokio::signal::ctrl_c().await {
                Ok(()) => Asked::Interrupt,
                Err(_) => std::future::pending().await,
            }
        }
    }

    pub(crate) fn send(_pid: Option<u32>, _asked: Asked, child: &mut Child) {
        let _ = child.start_kill();
    }
}

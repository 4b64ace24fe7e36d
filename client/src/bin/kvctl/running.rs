//! Running the commands of `kvctl lock` and `kvctl watch`.

use std::ffi::OsString;
use std::process::ExitStatus;
use std::time::Duration;

use raftkv_client::LockGuard;
use raftkv_client::command_line::ENDPOINTS_VARIABLE;
use tokio::process::{Child, Command};

use crate::connection::Options;
use crate::input::guard::{KEY_VARIABLE, TOKEN_VARIABLE};
use crate::outcome::CommandError;
use crate::output;
use crate::running::signals::{Asked, Signals};

pub(crate) mod signals;
#[cfg(unix)]
mod terminal;
#[cfg(unix)]
mod watchdog;

/// End of a command.
#[derive(Debug)]
pub(crate) enum End {
    /// The command ended on its own.
    Exited(ExitStatus),
    /// The command was stopped because the lock was lost.
    LockLost,
}

/// Returns the command for a program and its arguments. If it is kvctl, it connects to the same servers.
pub(crate) fn command(line: &[OsString], options: &Options) -> Command {
    let (program, arguments) = line.split_first().expect("the command line asks for one");
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env(ENDPOINTS_VARIABLE, options.endpoints().join(","))
        .envs(options.tls.environment())
        .envs(options.login.environment());
    command
}

/// Runs the command, with the lock's key and fencing token in its environment. It receives SIGTERM `notice`
/// before another client can get the lock, and is killed if it still runs at that time, or if kvctl dies.
pub(crate) async fn run_while_held(
    mut command: Command,
    guard: &LockGuard,
    notice: Duration,
    signals: &mut Signals,
) -> Result<End, CommandError> {
    let token = guard.token();
    command
        .env(KEY_VARIABLE, output::as_argument(token.key()))
        .env(TOKEN_VARIABLE, token.revision().to_string());
    #[cfg(unix)]
    let mut watchdog = watchdog::Watchdog::start();
    let mut running = Running::start(command)?;
    #[cfg(unix)]
    if let (Some(watchdog), Some(pid)) = (&mut watchdog, running.pid) {
        watchdog.watch(pid);
    }
    let mut is_stopped = false;
    loop {
        tokio::select! {
            // A suspended command is not continued if the lock was lost meanwhile.
            biased;
            () = guard.lost_within(notice) => break,
            ended = running.wait() => {
                let status = ended?;
                if is_stopped || status.code().is_none() {
                    // A signal ends a shell before its children, which would work on beside the next holder.
                    running.pass_on(Asked::Kill);
                }
                return Ok(End::Exited(status));
            }
            asked = signals.next() => {
                is_stopped = true;
                running.pass_on(asked);
            }
        }
    }
    running.pass_on(Asked::Terminate);
    tokio::select! {
        _ended = running.child.wait() => {}
        () = guard.lost() => {}
    }
    // Processes that the command started may still run.
    running.pass_on(Asked::Kill);
    running.child.wait().await.map_err(CommandError::Runtime)?;
    Ok(End::LockLost)
}

/// Command that was started, in a process group of its own, so that signals reach its children too. It is killed
/// when this value is dropped.
pub(crate) struct Running {
    pub(crate) child: Child,
    pid: Option<u32>,
    #[cfg(unix)]
    terminal: Option<terminal::Terminal>,
}

impl Running {
    pub(crate) fn start(mut command: Command) -> Result<Running, CommandError> {
        command.kill_on_drop(true);
        #[cfg(unix)]
        command.process_group(0);
        let child = command.spawn().map_err(|source| CommandError::Command {
            command: command.as_std().get_program().to_owned(),
            source,
        })?;
        let pid = child.id();
        Ok(Running {
            child,
            pid,
            #[cfg(unix)]
            terminal: signals::group(pid)
                .map_or(Ok(None), terminal::Terminal::share_with)
                .map_err(CommandError::Runtime)?,
        })
    }

    /// Waits for the end of the command, and shares the terminal with it meanwhile.
    pub(crate) async fn wait(&mut self) -> Result<ExitStatus, CommandError> {
        #[cfg(unix)]
        if let Some(terminal) = &mut self.terminal {
            let status = tokio::select! {
                ended = self.child.wait() => ended.map_err(CommandError::Runtime)?,
                never = terminal.follow() => match never {},
            };
            terminal.pass_back(status);
            return Ok(status);
        }
        self.child.wait().await.map_err(CommandError::Runtime)
    }

    /// Sends a signal to the command and its children. It has no effect if they have just ended.
    pub(crate) fn pass_on(&mut self, asked: Asked) {
        signals::send(self.pid, asked, &mut self.child);
    }
}

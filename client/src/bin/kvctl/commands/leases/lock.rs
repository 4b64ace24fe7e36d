//! `kvctl lock`

use std::ffi::OsString;
use std::process::ExitStatus;
use std::time::Duration;

use clap::Args;
use raftkv_client::command_line::parse_duration;
use raftkv_client::{Error, LockGuard};

use crate::connection::Options;
use crate::outcome::{CommandError, Outcome};
use crate::output;
use crate::running::signals::{Asked, Signals};
use crate::running::{self, End, run_while_held};

/// Fraction of the time to live that a command has for cleaning up between SIGTERM and the loss of the lock.
/// It is less than the time that remains at a renewal in normal operation.
const NOTICE_PART: u32 = 4;

/// Run a command while holding a lock
///
/// kvctl waits for the lock, runs the command and returns its exit code. Waiting clients get the lock in the
/// order of their requests.
///
/// The environment of the command has RAFTKV_LOCK_KEY, the key that represents the lock, and
/// RAFTKV_LOCK_TOKEN, the fencing token, which grows with every holder. With --guarded the commands kvctl
/// set, increment and txn are refused once the lock is lost.
///
/// If the lock can not be renewed in time, the command receives SIGTERM, and is killed before another client
/// can get the lock. If the lock's lease is revoked or kvctl itself is killed, the command is killed at once.
/// Interrupts and SIGTERM are passed on to the command. All these signals reach its children too, unless they
/// leave its process group. Ctrl-Z suspends the command and kvctl, and the lock expires after --ttl then. kvctl
/// prints nothing of its own on standard output.
///
/// Example: kvctl lock nightly -- ./report.sh --all
#[derive(Args, Debug)]
pub(crate) struct Lock {
    /// Name of the lock. Its keys are NAME/ followed by the id of a lease
    pub(crate) name: OsString,
    /// Time until the lock is released if kvctl crashes or can not reach the cluster
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "10s")]
    pub(crate) ttl: Duration,
    /// Maximum time to wait for the lock. Default: no limit
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
    /// Fail at once if another client holds the lock
    #[arg(long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
    /// Command to run, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

impl Lock {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let mut signals = Signals::listen().map_err(CommandError::Runtime)?;
        let guard = match self.acquire(options, &mut signals).await? {
            Ok(guard) => guard,
            Err(asked) => return Ok(Outcome::CommandEnded(asked.exit_code())),
        };
        let notice = self.ttl / NOTICE_PART;
        match run_while_held(
            running::command(&self.command, options),
            &guard,
            notice,
            &mut signals,
        )
        .await
        {
            Ok(End::Exited(status)) => {
                if let Err(error) = guard.release().await {
                    eprintln!(
                        "kvctl: the lock could not be released and is held until its time to live ends: {error}"
                    );
                }
                Ok(Outcome::CommandEnded(code(status)))
            }
            Ok(End::LockLost) => Err(CommandError::LockLost),
            Err(error) => {
                // The first error is the one to report.
                let _ = guard.release().await;
                Err(error)
            }
        }
    }

    /// Waits for the lock. Returns the signal if one arrives first.
    async fn acquire(
        &self,
        options: &Options,
        signals: &mut Signals,
    ) -> Result<Result<LockGuard, Asked>, CommandError> {
        let client = match self.no_wait {
            true => options.client()?,
            false => options.lasting_client()?,
        };
        let lock = client
            .lock(output::argument_bytes(&self.name))
            .ttl(self.ttl)
            .owner(owner());
        if self.no_wait {
            let after = Duration::ZERO;
            return Ok(Ok(lock
                .try_acquire()
                .await?
                .ok_or(Error::NotAcquired { after })?));
        }
        let mut asked = None;
        let given_up = async { asked = Some(signals.next().await) };
        let guard = match self.wait {
            Some(wait) => lock.acquire_within_unless(wait, given_up).await?,
            None => lock.acquire_unless(given_up).await?,
        };
        Ok(guard.ok_or_else(|| asked.expect("only a signal ends the wait without an error")))
    }
}

/// Describes this process, as in `pid 26445 of alice on web1`. Unknown parts are left out.
fn owner() -> String {
    let user = ["USER", "LOGNAME", "USERNAME"].map(std::env::var);
    let host = ["HOSTNAME", "COMPUTERNAME"].map(std::env::var);
    let kernel_host = crate::system::host_name();
    let part =
        |word, name: Option<String>| name.map_or(String::new(), |name| format!(" {word} {}", name.trim()));
    let user = part("of", user.into_iter().flatten().next());
    let host = part("on", kernel_host.or(host.into_iter().flatten().next()));
    format!("pid {}{user}{host}", std::process::id())
}

fn code(status: ExitStatus) -> u8 {
    let code = status
        .code()
        .or_else(|| signal(status).map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

#[cfg(unix)]
fn signal(status: ExitStatus) -> Option<i32> {
    std::os::unix::process::ExitStatusExt::signal(&status)
}

#[cfg(not(unix))]
fn signal(_status: ExitStatus) -> Option<i32> {
    None
}

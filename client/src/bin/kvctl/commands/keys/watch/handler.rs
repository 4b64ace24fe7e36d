//! The command of `kvctl watch KEY -- COMMAND`, which runs once for each change.

use std::ffi::OsString;
use std::process::{ExitStatus, Stdio};

use bytes::Bytes;
use tokio::io::AsyncWriteExt;

use super::changes::{Change, Changes};
use super::items::Items;
use crate::connection::Options;
use crate::outcome::{CommandError, Outcome};
use crate::output;
use crate::output::escape::escaped;
use crate::running::signals::Signals;
use crate::running::{self, Running};

/// Runs the command for one change after the other. A signal is passed on to the command, and ends the watch
/// when the command has ended.
pub(super) async fn run(
    mut watch: Items,
    line: &[OsString],
    options: &Options,
) -> Result<Outcome, CommandError> {
    let mut signals = Signals::listen().map_err(CommandError::Runtime)?;
    let (mut changes, mut waiting) = (Changes::default(), Vec::new().into_iter());
    loop {
        let Some(Change { key, revision, value }) = waiting.next() else {
            let item = tokio::select! {
                biased;
                _ = signals.next() => break,
                item = watch.next() => item.transpose()?,
            };
            let Some(item) = item else { break };
            waiting = changes.of(item).into_iter();
            continue;
        };
        let event = if value.is_some() { "put" } else { "delete" };
        let mut command = running::command(line, options);
        command
            .env("RAFTKV_WATCH_EVENT", event)
            .env("RAFTKV_WATCH_KEY", output::as_argument(&variable(key)))
            .env("RAFTKV_WATCH_REVISION", revision.to_string())
            .stdin(Stdio::piped());
        let mut running = Running::start(command)?;
        let mut input = running.child.stdin.take().expect("standard input is a pipe");
        // The command need not read its input, so the result of the write is ignored.
        let writing = tokio::spawn(async move { input.write_all(&value.unwrap_or_default()).await });
        let ended = wait(&mut running, &mut signals).await?;
        writing.abort();
        let Some(status) = ended else { break };
        if !status.success() {
            eprintln!("kvctl: the command failed for revision {revision} ({status}); the watch continues");
        }
    }
    Ok(Outcome::Done)
}

/// Waits for the end of the command, and passes signals on to it. Returns `None` if a signal has come.
pub(super) async fn wait(
    running: &mut Running,
    signals: &mut Signals,
) -> Result<Option<ExitStatus>, CommandError> {
    let mut is_stopping = false;
    loop {
        tokio::select! {
            ended = running.wait() => return Ok(Some(ended?).filter(|_| !is_stopping)),
            asked = signals.next() => {
                running.pass_on(asked);
                is_stopping = true;
            }
        }
    }
}

/// Returns the key as the value of an environment variable, which can not contain a zero byte.
fn variable(key: Bytes) -> Bytes {
    match key.contains(&0) {
        true => escaped(&key).to_string().into(),
        false => key,
    }
}

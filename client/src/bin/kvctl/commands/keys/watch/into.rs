//! `kvctl watch --into`: writes the states of a mirror into a directory, and runs the command for each.
//!
//! The directory does not switch while the command runs. The mirror follows the cluster meanwhile.

use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use raftkv_client::{Mirror, MirrorView, Revision};
use tokio::time::sleep;

use super::directory::Directory;
use super::layout::without_locks;
use super::{Watch, handler};
use crate::connection::Options;
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::escaped;
use crate::output::file_names;
use crate::running::signals::Signals;
use crate::running::{self, Running};

/// The values may be secrets. An edit of a file would stay in the following states, which link to it.
const DEFAULT_MODE: u32 = 0o400;

/// The pause before a failed command is repeated doubles from the first to the longest one.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

struct Run<'a> {
    watch: &'a Watch,
    options: &'a Options,
    prefix: &'a [u8],
    path: &'a Path,
    directory: Directory,
    /// The revision of the files.
    revision: Revision,
}

pub(super) async fn run(
    watch: &Watch,
    prefix: &[u8],
    path: &Path,
    options: &Options,
) -> Result<Outcome, CommandError> {
    file_names::require_folder(prefix)?;
    let mirror = options.client()?.mirror(prefix).await?;
    let view = mirror.current()?;
    if watch.once && view.records().is_empty() {
        eprintln!(
            "kvctl: no key has the prefix {}; the directory was not changed",
            escaped(prefix)
        );
        return Ok(Outcome::NotFound);
    }
    let directory = Directory::open(path, watch.mode.unwrap_or(DEFAULT_MODE));
    let mut run = Run {
        watch,
        options,
        prefix,
        path,
        directory: directory.map_err(unwritable(path))?,
        revision: view.revision(),
    };
    let mut signals = Signals::listen().map_err(CommandError::Runtime)?;
    run.publish(&view)?;
    drop(view);
    match watch.once {
        true => run.finish(&mut signals).await,
        false => run.follow(mirror, &mut signals).await.map(|()| Outcome::Done),
    }
}

impl Run<'_> {
    /// Writes a state, and reports the keys that are newly left out. Returns whether the files have changed.
    fn publish(&mut self, view: &MirrorView) -> Result<bool, CommandError> {
        let reported = self.directory.left_out();
        let records = without_locks(view.records());
        let values = records.map(|(key, record)| (key.slice(self.prefix.len()..), record.value.clone()));
        let published = self.directory.publish(values, view.revision());
        let is_new = published.map_err(unwritable(self.path))?;
        for (path, reason) in self.directory.left_out().difference(&reported) {
            eprintln!(
                "kvctl: left out {}{}: {reason}",
                escaped(self.prefix),
                escaped(path)
            );
        }
        if is_new && view.records().is_empty() {
            eprintln!(
                "kvctl: no key has the prefix {}, so the directory has no files",
                escaped(self.prefix)
            );
        }
        if is_new {
            self.revision = view.revision();
        }
        Ok(is_new)
    }

    /// Ends `--once`. The command runs only if the directory has all keys.
    async fn finish(&self, signals: &mut Signals) -> Result<Outcome, CommandError> {
        if !self.directory.left_out().is_empty() {
            return Ok(Outcome::ConditionFailed);
        }
        let code = self.run_command(signals).await?.and_then(|status| status.code());
        Ok(Outcome::CommandEnded(
            code.and_then(|code| code.try_into().ok()).unwrap_or(1),
        ))
    }

    /// Runs the command for the published state, and for each later one, until a signal comes.
    async fn follow(&mut self, mut mirror: Mirror, signals: &mut Signals) -> Result<(), CommandError> {
        let mut pause = FIRST_PAUSE;
        while let Some(status) = self.run_command(signals).await? {
            if !status.success() {
                let revision = self.revision;
                eprintln!(
                    "kvctl: the command failed for revision {revision} ({status}); it will be repeated"
                );
            }
            tokio::select! {
                biased;
                _ = signals.next() => break,
                switched = self.next_switch(&mut mirror) => pause = switched.map(|()| FIRST_PAUSE)?,
                () = sleep(pause), if !status.success() => pause = LONGEST_PAUSE.min(2 * pause),
            }
        }
        Ok(())
    }

    /// Waits until the files have changed. Dropping the future loses nothing.
    async fn next_switch(&mut self, mirror: &mut Mirror) -> Result<(), CommandError> {
        while !self.publish(&mirror.changed().await?)? {}
        Ok(())
    }

    /// Runs the command, if there is one. Returns `None` if a signal has come meanwhile.
    async fn run_command(&self, signals: &mut Signals) -> Result<Option<ExitStatus>, CommandError> {
        if self.watch.command.is_empty() {
            return Ok(Some(ExitStatus::default()));
        }
        let mut command = running::command(&self.watch.command, self.options);
        command
            .env("RAFTKV_WATCH_REVISION", self.revision.to_string())
            .stdin(Stdio::null());
        handler::wait(&mut Running::start(command)?, signals).await
    }
}

fn unwritable(path: &Path) -> impl FnOnce(std::io::Error) -> CommandError {
    move |source| CommandError::WriteFile {
        path: path.to_owned(),
        source,
    }
}

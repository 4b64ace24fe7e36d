//! `kvctl undo`

mod advice;
mod plan_file;
mod totals;

use std::path::PathBuf;
use std::pin::pin;

use clap::{ArgGroup, Args};
use raftkv_client::{
    Applied, Client, Difference, ErrorCode, KeySpan, Lifetime, Revision, UndoAction, UndoPage,
};
use raftkv_protocol::internal::shell_word;
use serde_json::json;

use super::diff::Compared;
use super::format::{self, Report};
use super::values;
use crate::connection::Options;
use crate::input::confirm;
use crate::outcome::{Outcome, Trouble};
use crate::output::escape::escaped;
use crate::output::{self, Format, progress};
use crate::running::signals::{Asked, Signals};
use plan_file::PlanFile;
use totals::Totals;

/// Put keys back to their state at an earlier revision
///
/// For a single key without --to and --ago, this takes back its last change.
///
/// Without --apply this is a dry run: it prints the changes that it would make, and the command that makes
/// them. Keys that have changed again after --until, and keys of leases, are skipped, and the exit code is 4.
/// Values whose time to live has passed are skipped too.
///
/// All older values are read into a plan before the first write. Then up to 1,000 keys or 1 MiB are written in
/// one transaction. An undo that stops prints the command that completes it; a complete one prints the command
/// that takes it back.
///
/// Example: kvctl undo --prefix app/ --to 41
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("older").args(["to", "ago"])))]
pub(crate) struct Undo {
    #[command(flatten)]
    compared: Compared,
    /// Revision whose state is restored
    #[arg(long, value_name = "REVISION")]
    to: Option<u64>,
    /// Last revision to take back. Default: the latest
    #[arg(long, value_name = "REVISION")]
    until: Option<u64>,
    /// Write the keys. Default: a dry run
    #[arg(long)]
    apply: bool,
    /// Also overwrite keys that have changed again after --until
    #[arg(long)]
    force: bool,
    /// Confirm the undo of all keys, when the prefix is empty
    #[arg(long)]
    all: bool,
    /// Keep the plan in this file until the undo is complete, or use the plan that it contains. Default: a new
    /// file kvctl-undo-* in $TMPDIR
    #[arg(long, value_name = "FILE", requires = "apply")]
    plan: Option<PathBuf>,
}

/// State of one run of the command.
struct Run<'a> {
    arguments: &'a Undo,
    client: &'a Client,
    /// Revisions of `--to` and `--until`.
    revisions: (Option<u64>, Option<u64>),
    format: Format,
    report: Report,
    totals: Totals,
}

impl Undo {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, Trouble> {
        // With a session, the writes survive a change of leader.
        let client = match self.apply {
            true => options.lasting_client()?,
            false => options.client()?,
        };
        let Some(revisions) = self.revisions(&client).await? else {
            return Ok(Outcome::NotFound);
        };
        let mut run = Run {
            arguments: self,
            client: &client,
            revisions,
            format: options.output,
            report: Report::new(options.output, "keys", &["KEY", "ACTION", "VALUE"]),
            totals: Totals::default(),
        };
        match self.apply {
            true => run.apply().await?,
            false => run.preview().await?,
        }
        run.finish().await
    }

    /// Returns the revisions of the flags, or those around the last change of the key; `None` if history has none.
    async fn revisions(&self, client: &Client) -> Result<Option<(Option<u64>, Option<u64>)>, Trouble> {
        let (Some(key), None, None) = (&self.compared.key, self.to, self.compared.ago) else {
            return Ok(Some((self.to, self.until)));
        };
        let mut history = client.history(self.compared.span()?.from).page_size(1);
        if let Some(until) = self.until {
            history = history.until(Revision(until));
        }
        let page = history.next_page().await?.expect("a history has a first page");
        let last = page.changes.first().map(|change| change.revision);
        let last = last.filter(|last| *last > page.oldest);
        if last.is_none() {
            eprintln!(
                "kvctl: the key {key:?} has not changed since revision {}, where history begins",
                page.oldest
            );
        }
        Ok(last.map(|last| (Some(last.0 - 1), Some(last.0))))
    }

    /// The command for the same keys with these revisions and further flags.
    fn command(&self, (to, until): (u64, u64), flags: &str) -> String {
        let start = advice::program(std::env::args_os()) + " undo";
        let all = if self.all { " --all" } else { "" };
        let flags = format!("--to {to} --until {until}{all}{flags}");
        let Compared { key, prefix, .. } = &self.compared;
        let word = key.as_deref().or(prefix.as_deref()).unwrap_or_default();
        match (key, word.as_encoded_bytes().starts_with(b"-"), shell_word(word)) {
            (Some(_), false, key) => format!("{start} {key} {flags}"),
            (Some(_), true, key) => format!("{start} {flags} -- {key}"),
            (None, false, prefix) => format!("{start} --prefix {prefix} {flags}"),
            (None, true, prefix) => format!("{start} --prefix={prefix} {flags}"),
        }
    }

    fn writing_flags(&self) -> &'static str {
        if self.force {
            " --force --apply"
        } else {
            " --apply"
        }
    }
}

impl<'a> Run<'a> {
    fn dry_run(&self, revisions: (Option<u64>, Option<u64>)) -> Result<raftkv_client::Undo<'a>, Trouble> {
        let diff = self.arguments.compared.diff(self.client, revisions)?;
        Ok(diff.undo().all().force(self.arguments.force))
    }

    async fn preview(&mut self) -> Result<(), Trouble> {
        let mut undo = self.dry_run(self.revisions)?;
        let bar = progress::keys(None);
        let shows_values = self.format == Format::Text && !self.arguments.compared.keys_only;
        while let Some(page) = undo.next_page().await? {
            self.totals.add(&page);
            for (difference, action) in &page.keys {
                let is_forced = page.forced.binary_search(&difference.key).is_ok();
                let lines = match shows_values && action.is_write() {
                    true => self.changed_lines(difference, is_forced).await?,
                    false => String::new(),
                };
                self.add(&page, (difference, *action), &lines);
                // The size of a page does not limit the values that were read for it.
                if is_forced {
                    bar.suspend(|| self.report.write())?;
                }
            }
            bar.inc(page.keys.len() as u64);
            bar.suspend(|| self.report.write())?;
        }
        Ok(())
    }

    /// Formats the change from the current state of a key to its older one.
    async fn changed_lines(&self, difference: &Difference, is_forced: bool) -> Result<String, Trouble> {
        let (mut current, mut remaining_ms) =
            (difference.change.record.clone(), difference.change.remaining_ms);
        if is_forced {
            let range = self.client.range(KeySpan::one(&difference.key)).with_lifetimes();
            let (kv, lifetime) = range.stream().next_with_lifetime().await.transpose()?.unzip();
            current = kv.map(|kv| kv.record);
            remaining_ms = match lifetime {
                Some(Lifetime::Remaining(time)) => time.as_millis().try_into().ok(),
                _ => None,
            };
        }
        let before = difference.before.as_ref();
        let lifetimes = before.map(|_| format::lifetimes(remaining_ms, difference.before_remaining_ms));
        Ok(values::difference(current.as_ref(), before) + &lifetimes.unwrap_or_default())
    }

    /// Asks before an undo of all keys. Returns the revisions for which the answer holds.
    async fn confirm(&self) -> Result<(Option<u64>, Option<u64>), Trouble> {
        let Undo {
            compared, all, plan, ..
        } = self.arguments;
        let is_continued = plan
            .as_ref()
            .is_some_and(|plan| plan.metadata().is_ok_and(|file| file.len() > 0));
        if *all || is_continued || !compared.span()?.from.is_empty() {
            return Ok(self.revisions);
        }
        let (mut undo, mut totals) = (self.dry_run(self.revisions)?, Totals::default());
        let bar = progress::keys(None);
        while let Some(page) = undo.next_page().await? {
            totals.add(&page);
            bar.inc(page.keys.len() as u64);
        }
        drop(bar);
        confirm::wide_write(&format!(
            "this undo of all keys {}",
            totals.effect("restores", "deletes")
        ))?;
        Ok((Some(totals.interval.0), Some(totals.interval.1)))
    }

    async fn apply(&mut self) -> Result<(), Trouble> {
        let mut undo = self.dry_run(self.confirm().await?)?.apply(true);
        let mut signals = Signals::listen().map_err(Trouble::Runtime)?;
        let opened = match (&self.arguments.plan, &self.arguments.compared.key) {
            (Some(path), _) => Some(PlanFile::open(path)?),
            (None, None) => PlanFile::temporary(),
            // One key is one transaction.
            (None, Some(_)) => None,
        };
        let (mut plan, file) = opened.unzip();
        if let Some(file) = file {
            undo = undo.plan_file(file);
        }
        let keys = tokio::select! {
            keys = self.plan(&mut undo) => keys?,
            () = interruption(&mut signals) => return Err(Trouble::Usage("interrupted; nothing was changed")),
        };
        let Err(source) = self.write(&mut undo, keys, &mut signals).await else {
            if let Some(plan) = &mut plan {
                plan.is_needed = false;
            }
            return Ok(());
        };
        let is_refused = matches!(&source, Trouble::Client(error) if error.applied() == Applied::No);
        if is_refused && self.totals.written.is_none() {
            return Err(source);
        }
        let mut flags = self.arguments.writing_flags().to_owned();
        if let Some(plan) = &mut plan {
            plan.is_needed = true;
            flags += &format!(" --plan {}", shell_word(&plan.path));
        }
        Err(Trouble::UndoStopped {
            keys: self.totals.effect("restoring", "deleting"),
            flags: self.arguments.command(self.totals.interval, &flags),
            source: Box::new(source),
        })
    }

    /// Completes the plan, and returns its number of keys.
    async fn plan(&mut self, undo: &mut raftkv_client::Undo<'_>) -> Result<u64, Trouble> {
        let bar = progress::keys(None);
        while let Some(page) = undo.plan_page().await? {
            self.totals.interval = (page.from.0, page.to.0);
            bar.inc(page.differences.len() as u64);
        }
        Ok(bar.position())
    }

    async fn write(
        &mut self,
        undo: &mut raftkv_client::Undo<'_>,
        keys: u64,
        signals: &mut Signals,
    ) -> Result<(), Trouble> {
        let bar = progress::keys(Some(keys));
        loop {
            // An interrupted page is completed, so that the totals are exact.
            let mut next = pin!(undo.next_page());
            let (page, is_interrupted) = tokio::select! {
                page = &mut next => (page, false),
                () = interruption(signals) => (next.await, true),
            };
            let Some(page) = page? else { return Ok(()) };
            self.totals.add(&page);
            for (difference, action) in &page.keys {
                self.add(&page, (difference, *action), "");
            }
            bar.inc(page.keys.len() as u64);
            // The undo continues if the reader closes the pipe.
            bar.suspend(|| self.report.write())?;
            if is_interrupted && bar.position() < keys {
                return Err(Trouble::Usage("interrupted"));
            }
        }
    }

    fn add(&mut self, page: &UndoPage, (difference, action): (&Difference, UndoAction), lines: &str) {
        let key = escaped(&difference.key);
        let text = || match action {
            UndoAction::None => format!("skip {key}: it is already as it was\n"),
            UndoAction::Conflict => format!("skip {key}: it has changed again\n"),
            UndoAction::Leased => format!("skip {key}: it belongs to a lease\n"),
            UndoAction::Expired => format!("skip {key}: its time to live has passed\n"),
            _ => format!("{action} {key}\n{lines}"),
        };
        let row = || {
            vec![
                key.to_string(),
                action.to_string(),
                format::cell(difference.before.as_ref()),
            ]
        };
        let json = || {
            let mut fields = json!({ "action": action.to_string() });
            if page.forced.binary_search(&difference.key).is_ok() {
                fields["forced"] = true.into();
            }
            format::with_key(&difference.key, fields)
        };
        self.report.add(text, row, json);
    }

    async fn finish(mut self) -> Result<Outcome, Trouble> {
        let (arguments, (to, until)) = (self.arguments, self.totals.interval);
        let written = self.totals.written.filter(|_| arguments.apply);
        let mut fields = json!({
            "applied": arguments.apply,
            "to_revision": to,
            "until_revision": until,
            "revision": self.totals.revision,
            "restored": self.totals.restored,
            "deleted": self.totals.deleted,
        });
        if let Some((to, until)) = written {
            fields["take_back"] = json!({ "to_revision": to, "until_revision": until });
        }
        self.report.finish(&fields).map_err(|trouble| match trouble {
            Trouble::Write(error) if written.is_some() => Trouble::WriteAfterChange(error),
            other => other,
        })?;
        match self.totals.written {
            _ if self.format == Format::Json => {}
            None => eprintln!("kvctl: nothing was changed"),
            Some(written) if arguments.apply => {
                eprintln!(
                    "kvctl: {}, revision {}",
                    self.totals.effect("restored", "deleted"),
                    written.1
                );
                eprintln!("kvctl: {}", self.way_back(written).await?);
            }
            Some(_) => {
                let command = arguments.command((to, until), arguments.writing_flags());
                eprintln!(
                    "kvctl: dry run; to {}, use {command}",
                    self.totals.effect("restore", "delete")
                );
            }
        }
        let Totals {
            conflicts, leased, ..
        } = self.totals;
        if conflicts > 0 {
            let keys = output::number_of_keys(conflicts);
            eprintln!(
                "kvctl: skipped {keys} that changed after revision {until}; --force overwrites such keys"
            );
        }
        if leased > 0 {
            eprintln!("kvctl: skipped {} of leases", output::number_of_keys(leased));
        }
        Ok(match conflicts + leased {
            0 => Outcome::Done,
            _ => Outcome::ConditionFailed,
        })
    }

    /// Says how the writes between these revisions are taken back.
    async fn way_back(&self, written: (u64, u64)) -> Result<String, Trouble> {
        let mut probe = self
            .arguments
            .compared
            .diff(self.client, (Some(written.0), Some(written.0)))?;
        Ok(match probe.next_page().await {
            Err(error) if error.code() == Some(ErrorCode::Compacted) => {
                format!("this cannot be taken back: {error}")
            }
            _ if self.totals.is_interleaved => format!(
                "other clients wrote meanwhile; for a dry run that takes back their changes and these, use {}",
                self.arguments.command(written, "")
            ),
            _ => format!(
                "to take this back, use {}",
                self.arguments.command(written, " --apply")
            ),
        })
    }
}

/// Waits for a signal that stops the undo. The loss of the terminal is no reason to stop halfway.
async fn interruption(signals: &mut Signals) {
    while signals.next().await == Asked::HangUp {}
}

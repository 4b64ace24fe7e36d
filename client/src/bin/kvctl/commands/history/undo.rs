//! `kvctl undo`

mod plan_file;
mod summary;
mod totals;

use std::path::PathBuf;
use std::pin::pin;

use clap::{ArgGroup, Args};
use raftkv_client::{
    Applied, Client, Difference, ErrorCode, KeySpan, Lifetime, Revision, Revisions, UndoAction, UndoPage,
};
use raftkv_protocol::shell_word;
use serde_json::json;

use super::diff::Compared;
use super::format::{self, Report};
use super::values;
use crate::connection::Options;
use crate::input::confirm;
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::escaped;
use crate::output::{Format, advice, progress};
use crate::running::signals::{Asked, Signals};
use plan_file::PlanFile;
use totals::Totals;

/// Take back changes, or put keys back to an earlier state
///
/// --revision takes back what these revisions have changed, and nothing else. --to and --ago take back all later changes
/// of a key or prefix. With only a key, this takes back the last write that has changed it.
///
/// Without --apply this is a dry run: it prints the changes that it would make, and the command that makes them. It
/// skips keys that have changed again since, keys of leases, and values whose time to live has passed. The exit code
/// is 4 if that leaves a client's change in place.
///
/// An undo of up to about 25,000 keys or 8 MiB writes one revision. A larger one first reads all older values into a plan.
/// An undo that stops prints the command that completes it; a complete one prints the command that takes it back.
///
/// Example: kvctl undo --revision 42
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("keys").args(["key", "prefix"])))]
#[command(group(ArgGroup::new("older").args(["revision", "to", "ago"])))]
#[command(group(ArgGroup::new("what").args(["key", "prefix", "revision"]).required(true).multiple(true)))]
pub(crate) struct Undo {
    #[command(flatten)]
    compared: Compared,
    /// Take back the changes of this revision, or of a list such as 7,9-12. Without a key or prefix: in all keys that you
    /// may read and write
    #[arg(long, value_name = "REVISIONS", conflicts_with = "until", value_parser = parse_revisions)]
    revision: Option<Revisions>,
    /// Revision whose state is restored
    #[arg(long, value_name = "REVISION", requires = "keys")]
    to: Option<u64>,
    /// Last revision to take back. Default: the latest
    #[arg(long, value_name = "REVISION")]
    until: Option<u64>,
    /// Write the keys. Default: a dry run
    #[arg(long)]
    apply: bool,
    /// Also overwrite keys that have changed again since
    #[arg(long)]
    force: bool,
    /// Confirm --to or --ago for all keys, when the prefix is empty
    #[arg(long)]
    all: bool,
    /// Keep the plan in this file until the undo is complete, or use the plan that it contains. Default: a new
    /// file kvctl-undo-* in $TMPDIR
    #[arg(long, value_name = "FILE", requires = "apply")]
    plan: Option<PathBuf>,
}

/// The changes that an undo takes back.
#[derive(Clone)]
enum Changes {
    Listed(Revisions),
    /// The revisions of `--to` and `--until`. Without the first one, `--ago` was given.
    Between(Option<u64>, Option<u64>),
}

/// State of one run of the command.
struct Run<'a> {
    arguments: &'a Undo,
    client: &'a Client,
    changes: Changes,
    format: Format,
    report: Report,
    totals: Totals,
}

impl Undo {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        // With a session, the writes survive a change of leader.
        let client = match self.apply {
            true => options.lasting_client()?,
            false => options.client()?,
        };
        let mut run = Run {
            arguments: self,
            client: &client,
            changes: self.changes(&client).await?,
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

    /// Returns the changes that the flags name, or else the last change of the key.
    async fn changes(&self, client: &Client) -> Result<Changes, CommandError> {
        if let Some(revisions) = &self.revision {
            return Ok(Changes::Listed(revisions.clone()));
        }
        if self.to.is_some() || self.compared.ago.is_some() {
            return Ok(Changes::Between(self.to, self.until));
        }
        let key = self.compared.span()?.from;
        let last = client.last_change(key.clone(), self.until.map(Revision)).await;
        if key.ends_with(b"/")
            && last
                .as_ref()
                .is_err_and(|error| error.code() == Some(ErrorCode::KeyNotFound))
        {
            eprintln!("kvctl: for a folder, use --prefix, together with --revision, --ago or --to");
        }
        Ok(Changes::Listed(last?.into()))
    }

    /// The command for the same keys with these changes and further flags.
    fn command(&self, changes: &Changes, flags: &str) -> String {
        let start = advice::program() + " undo";
        let flags = match changes {
            Changes::Listed(revisions) => format!("--revision {revisions}{flags}"),
            Changes::Between(to, until) => {
                let [to, until] = [to, until].map(|revision| revision.expect("the first page has fixed it"));
                let all = if self.all { " --all" } else { "" };
                format!("--to {to} --until {until}{all}{flags}")
            }
        };
        let Compared { key, prefix, .. } = &self.compared;
        let Some(word) = key.as_deref().or(prefix.as_deref()) else {
            return format!("{start} {flags}");
        };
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
    fn dry_run(&self) -> Result<raftkv_client::Undo<'a>, CommandError> {
        let compared = &self.arguments.compared;
        let undo = match &self.changes {
            Changes::Listed(revisions) => self.client.undo(compared.span()?, revisions.clone()),
            Changes::Between(to, until) => compared.diff(self.client, (*to, *until))?.undo().all(),
        };
        Ok(undo.force(self.arguments.force))
    }

    async fn preview(&mut self) -> Result<(), CommandError> {
        let mut undo = self.dry_run()?;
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
    async fn changed_lines(&self, difference: &Difference, is_forced: bool) -> Result<String, CommandError> {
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

    /// Asks before an undo of all keys. It then keeps to the revisions for which the answer holds.
    async fn confirm(&mut self) -> Result<(), CommandError> {
        let Undo {
            compared, all, plan, ..
        } = self.arguments;
        let is_continued = plan
            .as_ref()
            .is_some_and(|plan| plan.metadata().is_ok_and(|file| file.len() > 0));
        let is_listed = matches!(self.changes, Changes::Listed(_));
        if *all || is_continued || is_listed || !compared.span()?.from.is_empty() {
            return Ok(());
        }
        let (mut undo, mut totals) = (self.dry_run()?, Totals::default());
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
        self.changes = Changes::Between(Some(totals.interval.0), Some(totals.interval.1));
        Ok(())
    }

    async fn apply(&mut self) -> Result<(), CommandError> {
        self.confirm().await?;
        let mut undo = self.dry_run()?.apply(true);
        let mut signals = Signals::listen().map_err(CommandError::Runtime)?;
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
            () = interruption(&mut signals) => return Err(CommandError::Usage("interrupted; nothing was changed")),
        };
        let outcome = self.write(&mut undo, keys, &mut signals).await;
        self.totals.written = undo.written().clone();
        let Err(source) = outcome else {
            if let Some(plan) = &mut plan {
                plan.is_needed = false;
            }
            return Ok(());
        };
        let is_refused = matches!(&source, CommandError::Client(error) if error.applied() == Applied::No);
        if is_refused && self.totals.written.is_empty() {
            return Err(source);
        }
        advice::way_back(&self.totals.written);
        let mut flags = self.arguments.writing_flags().to_owned();
        if let Some(plan) = &mut plan {
            plan.is_needed = true;
            flags += &format!(" --plan {}", shell_word(&plan.path));
        }
        Err(CommandError::UndoStopped {
            keys: self.totals.effect("restoring", "deleting"),
            flags: self.arguments.command(&self.fixed_changes(), &flags),
            source: Box::new(source),
        })
    }

    /// Completes the plan, and returns its number of keys.
    async fn plan(&mut self, undo: &mut raftkv_client::Undo<'_>) -> Result<u64, CommandError> {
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
    ) -> Result<(), CommandError> {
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
                return Err(CommandError::Usage("interrupted"));
            }
        }
    }

    fn add(&mut self, page: &UndoPage, (difference, action): (&Difference, UndoAction), lines: &str) {
        let key = escaped(&difference.key);
        let is_unrestored = page.unrestored.binary_search(&difference.key).is_ok();
        let text = || match action {
            UndoAction::None => format!("skip {key}: it is already as it was\n"),
            UndoAction::Conflict => format!("skip {key}: it has changed again\n"),
            UndoAction::Leased if is_unrestored => format!("skip {key}: it belongs to a lease\n"),
            UndoAction::Leased => format!("skip {key}: it came or went with its lease\n"),
            UndoAction::Expired if is_unrestored => format!("skip {key}: its time to live has passed\n"),
            UndoAction::Expired => format!("skip {key}: it has expired by itself\n"),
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
            if is_unrestored {
                fields["unrestored"] = true.into();
            }
            format::with_key(&difference.key, fields)
        };
        self.report.add(text, row, json);
    }
}

fn parse_revisions(text: &str) -> Result<Revisions, String> {
    text.parse::<Revisions>().map_err(|failure| failure.message)
}

/// Waits for a signal that stops the undo. The loss of the terminal is no reason to stop halfway.
async fn interruption(signals: &mut Signals) {
    while signals.next().await == Asked::HangUp {}
}

//! `kvctl undo`

use clap::{ArgGroup, Args};
use raftkv_client::{Difference, UndoAction};
use serde_json::json;

use super::diff::Compared;
use super::format::{self, Report};
use crate::arguments::{Format, Options};
use crate::escape::escaped;
use crate::outcome::{Outcome, Trouble};

/// Put keys back to their state at an earlier revision
///
/// Without --apply this is a dry run: it prints the changes that it would make, and the flags that make exactly
/// these changes. Keys that have changed again after --until are skipped, and the exit code is 4. Keys of leases
/// and values whose time to live has passed are always skipped.
///
/// Up to 1,000 keys or 1 MiB are written in one transaction. An undo can be repeated, and can itself be undone.
///
/// Example: kvctl undo --prefix app/ --to 41
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("older").args(["to", "ago"]).required(true)))]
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
}

/// Totals of the pages so far.
#[derive(Default)]
struct Totals {
    to: u64,
    until: u64,
    revision: u64,
    written: u64,
    conflicts: u64,
}

impl Undo {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, Trouble> {
        let mut totals = Totals::default();
        let ended = self.run_pages(options, &mut totals).await;
        let flags = format!("--to {} --until {} --apply", totals.to, totals.until);
        let keys = format::keys(totals.written);
        match ended {
            Err(source) if self.apply && totals.written > 0 => {
                let source = Box::new(source);
                return Err(Trouble::UndoStopped { keys, flags, source });
            }
            Err(trouble) => return Err(trouble),
            Ok(()) if options.output == Format::Json => {}
            Ok(()) if totals.written == 0 => eprintln!("kvctl: nothing was changed"),
            Ok(()) if self.apply => eprintln!("kvctl: {keys} put back, revision {}", totals.revision),
            Ok(()) => eprintln!("kvctl: dry run; to put back {keys}, use {flags}"),
        }
        if totals.conflicts == 0 {
            return Ok(Outcome::Done);
        }
        let (keys, until) = (format::keys(totals.conflicts), totals.until);
        eprintln!("kvctl: skipped {keys} that changed after revision {until}; --force overwrites such keys");
        Ok(Outcome::ConditionFailed)
    }

    async fn run_pages(&self, options: &Options, totals: &mut Totals) -> Result<(), Trouble> {
        // With a session, the writes survive a change of leader.
        let client = match self.apply {
            true => options.lasting_client()?,
            false => options.client()?,
        };
        let diff = self.compared.diff(&client, (self.to, self.until))?;
        let mut undo = diff.undo().apply(self.apply).force(self.force);
        let mut report = Report::new(options.output, "keys", &["KEY", "ACTION", "VALUE"]);
        while let Some(page) = undo.next_page().await? {
            (totals.to, totals.until, totals.revision) = (page.to.0, page.until.0, page.revision.0);
            for (difference, action) in &page.keys {
                totals.written += u64::from(matches!(action, UndoAction::Restore | UndoAction::Delete));
                totals.conflicts += u64::from(*action == UndoAction::Conflict);
                self.add(&mut report, difference, *action);
            }
            // The undo continues if the reader closes the pipe.
            report.write()?;
        }
        report.finish(&json!({
            "applied": self.apply,
            "to_revision": totals.to,
            "until_revision": totals.until,
            "revision": totals.revision,
        }))
    }

    fn add(&self, report: &mut Report, difference: &Difference, action: UndoAction) {
        let key = escaped(&difference.key);
        let (before, after) = (difference.before.as_ref(), difference.change.record.as_ref());
        let text = || match action {
            UndoAction::None => format!("skip {key}: it is already as it was\n"),
            UndoAction::Conflict => format!("skip {key}: it has changed again\n"),
            UndoAction::Leased => format!("skip {key}: it belongs to a lease\n"),
            UndoAction::Expired => format!("skip {key}: its time to live has passed\n"),
            _ if self.apply || self.compared.keys_only => format!("{action} {key}\n"),
            _ => format!("{action} {key}\n{}", format::difference(after, before)),
        };
        let row = || vec![key.to_string(), action.to_string(), format::cell(before)];
        let json = || format::with_key(&difference.key, json!({ "action": action.to_string() }));
        report.add(text, row, json);
    }
}

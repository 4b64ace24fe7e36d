//! `kvctl diff`

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgGroup, Args};
use raftkv_client::command_line::parse_duration;
use raftkv_client::{Client, DiffPage, Difference, ErrorCode, KeySpan, Revision};
use serde_json::json;

use super::format::{self, Report};
use super::values;
use crate::connection::Options;
use crate::input::confirm;
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::escaped;
use crate::output::{self, Format, Reader};

/// Attempts to start at the oldest revision, which can be trimmed at any moment.
const OLDEST_ATTEMPTS: usize = 3;

/// Show the keys that differ between two revisions
///
/// Prints each key that was created, changed or deleted, with the revision, time (UTC) and author of its last
/// change, and the lines that were removed (-) and added (+). If history has discarded changes that --ago
/// covers, the diff needs --force, and starts at the oldest revision.
///
/// Example: kvctl diff --prefix app/ --ago 10m
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("keys").args(["key", "prefix"]).required(true)))]
#[command(group(ArgGroup::new("older").args(["from", "ago"]).required(true)))]
pub(crate) struct Diff {
    #[command(flatten)]
    compared: Compared,
    /// Older revision
    #[arg(long, value_name = "REVISION")]
    from: Option<u64>,
    /// Newer revision. Default: the latest
    #[arg(long, value_name = "REVISION")]
    to: Option<u64>,
    /// Start at the oldest revision if history does not reach back as far as --ago
    #[arg(long, conflicts_with = "from")]
    force: bool,
}

/// Arguments that `diff` and `undo` share.
#[derive(Args, Debug)]
pub(super) struct Compared {
    /// A single key; put -- before a key that begins with a dash
    #[arg(allow_negative_numbers = true)]
    pub(super) key: Option<OsString>,
    /// All keys with this prefix; "" selects all keys
    #[arg(short, long, value_name = "PREFIX", requires = "older")]
    pub(super) prefix: Option<OsString>,
    /// Instead of the older revision: the state of this long ago, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "keys")]
    pub(super) ago: Option<Duration>,
    /// In text output, print one line per key without its values
    #[arg(long)]
    pub(super) keys_only: bool,
}

impl Compared {
    pub(super) fn span(&self) -> Result<KeySpan, CommandError> {
        Ok(match &self.key {
            Some(key) if key.is_empty() => return Err(CommandError::EmptyKey),
            Some(key) => KeySpan::one(&output::argument_bytes(key)),
            None => KeySpan::prefix(&output::argument_bytes(
                self.prefix.as_deref().unwrap_or_default(),
            )),
        })
    }

    /// Returns the diff between two revisions. Without the older one, `--ago` was given.
    pub(super) fn diff<'a>(
        &self,
        client: &'a Client,
        (older, newer): (Option<u64>, Option<u64>),
    ) -> Result<raftkv_client::Diff<'a>, CommandError> {
        let span = self.span()?;
        let diff = match older {
            Some(older) => client.diff(span, Revision(older)),
            None => client.diff_ago(span, self.ago.unwrap_or_default()),
        };
        Ok(match newer {
            Some(newer) => diff.until(Revision(newer)),
            None => diff,
        })
    }
}

impl Diff {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let client = options.client()?;
        let (mut diff, mut next) = self.start(&client, options).await?;
        let header = ["KEY", "CHANGE", "REVISION", "TIME", "AUTHOR", "LEASE", "VALUE"];
        let mut report = Report::new(options.output, "differences", &header);
        let (mut from, mut to) = (0, 0);
        while let Some(page) = next {
            (from, to) = (page.from.0, page.to.0);
            for difference in &page.differences {
                self.add(&mut report, difference);
            }
            if report.write()? == Reader::Gone {
                return Ok(Outcome::Done);
            }
            next = diff.next_page().await?;
        }
        report.finish(&json!({ "from_revision": from, "to_revision": to }))?;
        if options.output != Format::Json {
            eprintln!(
                "kvctl: {} changed from revision {from} to {to}",
                output::number_of_keys(report.count())
            );
        }
        Ok(Outcome::Done)
    }

    /// Starts the diff, and reads its first page.
    async fn start<'a>(
        &self,
        client: &'a Client,
        options: &Options,
    ) -> Result<(raftkv_client::Diff<'a>, Option<DiffPage>), CommandError> {
        let (mut oldest, mut attempts) = (None, 0..OLDEST_ATTEMPTS);
        loop {
            let diff = self.compared.diff(client, (self.from.or(oldest), self.to))?;
            let mut diff = diff.consistency(options.consistency.into());
            let page = diff.next_page().await;
            let is_too_old = page
                .as_ref()
                .is_err_and(|error| error.code() == Some(ErrorCode::Compacted));
            if !is_too_old || self.from.is_some() || attempts.next().is_none() {
                if let (Ok(_), Some(oldest)) = (&page, oldest) {
                    // At revision 1 the store was empty, so no change is missing.
                    if oldest > 1 && !self.force {
                        confirm::doubtful_change(&format!(
                            "history begins at revision {oldest}, so the diff would lack the older changes"
                        ))?;
                    }
                    eprintln!(
                        "kvctl: history does not reach back that far; the diff starts at the oldest revision, {oldest}"
                    );
                }
                return Ok((diff, page?));
            }
            // The history of any key names the oldest revision, and the client may read the first of the range.
            let key = self.compared.span()?.from.max("\0".into());
            let mut history = client
                .history(key)
                .page_size(1)
                .consistency(options.consistency.into());
            oldest = history
                .next_page()
                .await?
                .map(|page| page.oldest.0.min(self.to.unwrap_or(u64::MAX)));
        }
    }

    fn add(&self, report: &mut Report, difference: &Difference) {
        let (key, change) = (escaped(&difference.key), &difference.change);
        let (before, after) = (difference.before.as_ref(), change.record.as_ref());
        let kind = format::kind(before.is_some(), after.is_some());
        let text = || {
            let lines = (!self.compared.keys_only).then(|| {
                let lifetimes = before
                    .and(after)
                    .map(|_| format::lifetimes(difference.before_remaining_ms, change.remaining_ms));
                values::difference(before, after) + &lifetimes.unwrap_or_default()
            });
            format!(
                "{kind} {key} at {}\n{}",
                format::origin(change),
                lines.unwrap_or_default()
            )
        };
        let row = || {
            let first = vec![key.to_string(), kind.to_owned()];
            [first, format::cells(change), vec![format::cell(after)]].concat()
        };
        report.add(text, row, || format::difference_json(difference));
    }
}

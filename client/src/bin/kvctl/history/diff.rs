//! `kvctl diff`

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgGroup, Args};
use raftkv_client::command_line::parse_duration;
use raftkv_client::{Client, Difference, KeySpan, Revision};
use serde_json::json;

use super::format::{self, Report};
use crate::arguments::{Format, Options};
use crate::escape::escaped;
use crate::outcome::{Outcome, Trouble};
use crate::output::{self, Reader};

/// Show the keys that differ between two revisions
///
/// Prints each key that was created, changed or deleted, with the revision, time (UTC) and author of its last
/// change, and the lines that were removed (-) and added (+).
///
/// Example: kvctl diff --prefix app/ --ago 10m
#[derive(Args, Debug)]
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
}

/// Arguments that `diff` and `undo` share.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("keys").args(["key", "prefix"]).required(true)))]
pub(super) struct Compared {
    /// A single key; put -- before a key that begins with a dash
    #[arg(allow_negative_numbers = true)]
    key: Option<OsString>,
    /// All keys with this prefix; "" selects all keys
    #[arg(short, long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// Instead of the older revision: the state of this long ago, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    ago: Option<Duration>,
    /// In text output, print one line per key without its values
    #[arg(long)]
    pub(super) keys_only: bool,
}

impl Compared {
    /// Returns the diff between two revisions. Without the older one, `--ago` was given.
    pub(super) fn diff<'a>(
        &self,
        client: &'a Client,
        (older, newer): (Option<u64>, Option<u64>),
    ) -> Result<raftkv_client::Diff<'a>, Trouble> {
        let span = match &self.key {
            Some(key) if key.is_empty() => return Err(Trouble::EmptyKey),
            Some(key) => KeySpan::one(&output::argument_bytes(key)),
            None => KeySpan::prefix(&output::argument_bytes(
                self.prefix.as_deref().unwrap_or_default(),
            )),
        };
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
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, Trouble> {
        let client = options.client()?;
        let diff = self.compared.diff(&client, (self.from, self.to))?;
        let mut diff = diff.consistency(options.consistency.into());
        let header = ["KEY", "CHANGE", "REVISION", "TIME", "AUTHOR", "LEASE", "VALUE"];
        let mut report = Report::new(options.output, "differences", &header);
        let (mut from, mut to) = (0, 0);
        while let Some(page) = diff.next_page().await? {
            (from, to) = (page.from.0, page.to.0);
            for difference in &page.differences {
                self.add(&mut report, difference);
            }
            if report.write()? == Reader::Gone {
                return Ok(Outcome::Done);
            }
        }
        report.finish(&json!({ "from_revision": from, "to_revision": to }))?;
        if options.output != Format::Json {
            eprintln!(
                "kvctl: {} changed from revision {from} to {to}",
                format::keys(report.count())
            );
        }
        Ok(Outcome::Done)
    }

    fn add(&self, report: &mut Report, difference: &Difference) {
        let (key, change) = (escaped(&difference.key), &difference.change);
        let (before, after) = (difference.before.as_ref(), change.record.as_ref());
        let kind = format::kind(before.is_some(), after.is_some());
        let text = || {
            let lines = (!self.compared.keys_only).then(|| format::difference(before, after));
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

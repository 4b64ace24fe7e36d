//! `kvctl history`. The submodules are `kvctl diff`, `kvctl undo`, and the output of all three.

mod diff;
mod format;
mod undo;

use std::ffi::OsString;

use clap::{ArgGroup, Args};
use raftkv_client::{Change, Difference, ErrorCode, KeySpan, Revision};
use serde_json::json;

use crate::connection::Options;
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::escaped;
use crate::output::{self, Format, Reader, values};
pub(crate) use diff::Diff;
use format::Report;
pub(crate) use undo::Undo;

/// Show the changes of a key or a prefix
///
/// Prints each change, newest first: its revision, time (UTC), author and lease, and the lines that it removed
/// (-) and added (+). Authors are recorded if authentication is enabled. History is kept for one hour
/// by default.
///
/// Example: kvctl history app/config --limit 5
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("keys").args(["key", "prefix"]).required(true)))]
pub(crate) struct History {
    /// Key to show; put -- before a key that begins with a dash
    #[arg(allow_negative_numbers = true)]
    key: Option<OsString>,
    /// Show the changes of all keys with this prefix; "" selects all keys
    #[arg(short, long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// Maximum number of changes. Default: no limit
    #[arg(short = 'n', long, value_name = "CHANGES", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Newest revision to show. Default: the latest
    #[arg(long, value_name = "REVISION")]
    until: Option<u64>,
    /// Print whole values instead of differences
    #[arg(long)]
    values: bool,
}

impl History {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        match &self.key {
            Some(key) => self.of_key(key, options).await,
            None => self.of_prefix(options).await,
        }
    }

    async fn of_prefix(&self, options: &Options) -> Result<Outcome, CommandError> {
        let client = options.client()?;
        let prefix = self.prefix.as_deref().unwrap_or_default();
        let changes = client.changes(KeySpan::prefix(prefix.as_encoded_bytes()));
        let changes = changes.page_size(self.limit.unwrap_or(u32::MAX));
        let mut changes = changes.consistency(options.consistency.into());
        if let Some(until) = self.until {
            changes = changes.until(Revision(until));
        }
        let limit = self.limit.map_or(u64::MAX, u64::from);
        let header = ["KEY", "REVISION", "TIME", "AUTHOR", "LEASE", "CHANGE", "VALUE"];
        let mut report = Report::new(options.output, "changes", &header);
        let (mut oldest, mut last_shown) = (None, None);
        while report.count() < limit {
            let page = match changes.next_page().await {
                Ok(Some(page)) => page,
                Ok(None) => break,
                // The rest of history was trimmed while the newer changes were read, so it begins later now.
                Err(error) if last_shown.is_some() && error.code() == Some(ErrorCode::Compacted) => {
                    oldest = last_shown;
                    break;
                }
                Err(error) => return Err(error.into()),
            };
            oldest = Some(page.from.0);
            for difference in &page.differences {
                if report.count() < limit {
                    self.add_with_key(&mut report, difference);
                    last_shown = Some(difference.change.revision.0);
                }
            }
            if report.write()? == Reader::Gone {
                return Ok(Outcome::Done);
            }
        }
        report.finish(&json!({ "oldest_revision": oldest }))?;
        let oldest = oldest.unwrap_or(1);
        match (report.count(), options.output) {
            (_, Format::Json) => {}
            (0, _) => {
                eprintln!("kvctl: no key with the prefix {prefix:?} has changed since revision {oldest}")
            }
            (count, _) if count < limit && oldest > 1 => {
                eprintln!("kvctl: older changes are not kept; history begins at revision {oldest}");
            }
            _ => {}
        }
        Ok(Outcome::Done)
    }

    fn add_with_key(&self, report: &mut Report, difference: &Difference) {
        let (key, change) = (escaped(&difference.key), &difference.change);
        let (before, record) = (difference.before.as_ref(), change.record.as_ref());
        let kind = format::kind(before.is_some(), record.is_some());
        let text = || {
            let lines = match self.values {
                true => values::whole(record),
                false => values::difference(before, record),
            };
            format!("{kind} {key} at {}\n{lines}", format::origin(change))
        };
        let row = || {
            let last = vec![kind.to_owned(), format::cell(record)];
            [vec![key.to_string()], format::cells(change), last].concat()
        };
        report.add(text, row, || {
            format::with_key(&difference.key, format::change_json(change))
        });
    }

    async fn of_key(&self, typed: &OsString, options: &Options) -> Result<Outcome, CommandError> {
        let client = options.client()?;
        let key = output::argument_bytes(typed);
        let limit = self.limit.unwrap_or(u32::MAX);
        // The difference of the last change needs the one before it.
        let history = client.history(key.clone()).page_size(limit.saturating_add(1));
        let mut history = history.consistency(options.consistency.into());
        if let Some(until) = self.until {
            history = history.until(Revision(until));
        }
        let header = ["REVISION", "TIME", "AUTHOR", "LEASE", "CHANGE", "VALUE"];
        let mut report = Report::new(options.output, "changes", &header);
        let (mut newer, mut oldest) = (None, Revision(1));
        'pages: while let Some(page) = history.next_page().await? {
            oldest = page.oldest;
            for change in page.changes {
                if let Some(newer) = newer.take() {
                    self.add(&mut report, &newer, Some(&change));
                }
                if report.count() == u64::from(limit) {
                    break 'pages;
                }
                newer = Some(change);
            }
            if report.write()? == Reader::Gone {
                return Ok(Outcome::Done);
            }
        }
        if let Some(first) = &newer {
            self.add(&mut report, first, None);
        }
        let fields = format::with_key(&key, json!({ "oldest_revision": oldest.0 }));
        report.finish(&fields)?;
        let is_cut = newer.is_some_and(|first| !format::is_creation(&first));
        match (report.count(), options.output) {
            (_, Format::Json) => {}
            (0, _) => eprintln!("kvctl: the key {typed:?} has not existed since revision {oldest}"),
            _ if is_cut => {
                eprintln!("kvctl: older changes are not kept; history begins at revision {oldest}")
            }
            _ => {}
        }
        Ok(if report.count() == 0 {
            Outcome::NotFound
        } else {
            Outcome::Done
        })
    }

    fn add(&self, report: &mut Report, change: &Change, older: Option<&Change>) {
        let record = change.record.as_ref();
        let kind = format::kind(!format::is_creation(change), record.is_some());
        let text = || {
            let is_comparable = older.is_some() || format::is_creation(change);
            let lines = match is_comparable && !self.values {
                true => values::difference(older.and_then(|older| older.record.as_ref()), record),
                false => values::whole(record),
            };
            format!("{kind} at {}\n{lines}", format::origin(change))
        };
        let row = || [format::cells(change), vec![kind.to_owned(), format::cell(record)]].concat();
        report.add(text, row, || format::change_json(change));
    }
}

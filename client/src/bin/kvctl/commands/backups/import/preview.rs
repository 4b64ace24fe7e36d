//! `kvctl import --dry-run`: compares records with the cluster, and prints the keys that would change.

use futures_util::{StreamExt, TryStreamExt, stream};
use raftkv_client::{Client, Error, KeySpan, Lifetime, Shape};
use serde_json::{Map, json};

use super::record::Record;
use super::writer::Counts;
use crate::outcome::CommandError;
use crate::output::escape::{escaped, json_text};
use crate::output::{self, Format, Printed, Reader};

/// Number of keys that are read at the same time. It bounds the memory for their values.
const READS_AT_ONCE: usize = 32;

const JSON_START: &str = r#"{"dry_run":true,"changes":["#;

/// Effect of a record on its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    New,
    Value,
    /// The value stays, but the key gets or loses a time to live or a lease.
    Lifetime,
    Unchanged,
    /// The key exists, and `--if-absent` keeps it.
    Skipped,
}

impl Change {
    const ALL: [Change; 5] = [
        Change::New,
        Change::Value,
        Change::Lifetime,
        Change::Unchanged,
        Change::Skipped,
    ];

    fn name(self) -> &'static str {
        match self {
            Change::New => "new",
            Change::Value => "changed",
            Change::Lifetime => "lifetime",
            Change::Unchanged => "unchanged",
            Change::Skipped => "skipped",
        }
    }
}

/// Returns the effect of each record. A transaction could compare them all at once, but it would enter the log.
pub(super) async fn compare(
    client: &Client,
    records: &[Record],
    if_absent: bool,
) -> Result<Vec<Change>, Error> {
    let changes = stream::iter(records).map(|record| change(client, record, if_absent));
    changes.buffered(READS_AT_ONCE).try_collect().await
}

async fn change(client: &Client, record: &Record, if_absent: bool) -> Result<Change, Error> {
    let shape = if if_absent {
        Shape::KeysOnly
    } else {
        Shape::Records
    };
    let mut found = client
        .range(KeySpan::one(&record.key))
        .shape(shape)
        .with_lifetimes()
        .stream();
    let Some((stored, lifetime)) = found.next_with_lifetime().await.transpose()? else {
        return Ok(Change::New);
    };
    // An import ends a time to live, or starts it again.
    let has_ttl = record.ttl.is_some() || matches!(lifetime, Lifetime::Remaining(_));
    Ok(if if_absent {
        Change::Skipped
    } else if stored.record.value != record.value {
        Change::Value
    } else if has_ttl || stored.record.lease != record.lease {
        Change::Lifetime
    } else {
        Change::Unchanged
    })
}

/// Output of a dry run. It is written in parts, because it may be larger than memory.
pub(super) struct Preview {
    format: Format,
    /// Number of keys for each of [`Change::ALL`].
    totals: [u64; Change::ALL.len()],
    has_listed: bool,
    pub(super) reader: Reader,
}

impl Preview {
    pub(super) fn new(format: Format) -> Preview {
        Preview {
            format,
            totals: Default::default(),
            has_listed: false,
            reader: Reader::Reads,
        }
    }

    /// Counts the records, and prints the keys that would change.
    pub(super) fn print(&mut self, records: &[Record], changes: Vec<Change>) -> Result<(), CommandError> {
        let mut printed = Printed::default();
        for (record, change) in records.iter().zip(changes) {
            self.totals[change as usize] += 1;
            if matches!(change, Change::Unchanged | Change::Skipped) {
                continue;
            }
            let line = match self.format {
                Format::Text | Format::Table => format!("{}\t{}\n", change.name(), escaped(&record.key)),
                Format::Json => {
                    let mut object = Map::from_iter([("change".to_owned(), json!(change.name()))]);
                    output::insert_bytes(&mut object, "key", &record.key);
                    let before = if self.has_listed { "," } else { JSON_START };
                    format!("{before}{}", json_text(&object.into()))
                }
            };
            printed.push(line.as_bytes());
            self.has_listed = true;
        }
        self.reader = printed.write()?;
        Ok(())
    }

    /// Formats the totals, which end the output.
    pub(super) fn end(&self, counts: &Counts) -> String {
        let left_out = counts.expired + counts.without_lease;
        if self.format == Format::Json {
            let totals =
                Change::ALL.map(|change| format!(r#""{}":{}"#, change.name(), self.totals[change as usize]));
            let start = if self.has_listed { "" } else { JSON_START };
            return format!("{start}],{},\"left_out\":{left_out}}}\n", totals.join(","));
        }
        let [new, changed, lifetime, unchanged, skipped] = self.totals;
        let rare = [
            (lifetime, "with another lifetime"),
            (skipped, "skipped"),
            (left_out, "left out"),
        ];
        let rare = rare.iter().filter(|(count, _)| *count > 0);
        let rare = Vec::from_iter(rare.map(|(count, name)| format!(", {count} {name}"))).concat();
        format!("dry run: {new} new, {changed} changed, {unchanged} unchanged{rare}; nothing was written\n")
    }
}

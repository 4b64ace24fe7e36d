//! Output of changes and differences. The JSON documents have the fields of the HTTP API.

use std::time::Duration;

use raftkv_client::{Change, Difference, Record};
use serde_json::{Map, Value, json};
use similar::TextDiff;
use time::OffsetDateTime;

use crate::arguments::Format;
use crate::escape::escaped;
use crate::outcome::Trouble;
use crate::output::{Printed, Reader, insert_bytes};
use crate::table::Table;

/// Number of unchanged lines that are shown around a change.
const CONTEXT_LINES: usize = 3;

/// Time limit for the search for the shortest difference of two values. After it, a longer one is printed.
const DIFF_TIME: Duration = Duration::from_secs(1);

/// A list in one of the output formats. It is written in parts, because it may be larger than memory.
pub(super) struct Report {
    format: Format,
    table: Table,
    printed: Printed,
    count: u64,
}

impl Report {
    /// Starts a list with this name in JSON, and these columns in a table.
    pub(super) fn new(format: Format, name: &str, header: &[&str]) -> Report {
        let mut printed = Printed::default();
        if format == Format::Json {
            printed.push(format!("{{\"{name}\":[").as_bytes());
        }
        Report {
            format,
            table: Table::new(header),
            printed,
            count: 0,
        }
    }

    /// Number of items so far.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Adds an item, in the one of its three forms that is needed.
    pub(super) fn add(
        &mut self,
        text: impl FnOnce() -> String,
        row: impl FnOnce() -> Vec<String>,
        json: impl FnOnce() -> Value,
    ) {
        let comma = if self.count == 0 { "" } else { "," };
        match self.format {
            Format::Text => self.printed.push(text().as_bytes()),
            Format::Table => self.table.push(row()),
            Format::Json => self.printed.push(format!("{comma}{}", json()).as_bytes()),
        }
        self.count += 1;
    }

    /// Writes the items so far.
    pub(super) fn write(&mut self) -> Result<Reader, Trouble> {
        self.printed.push(&self.table.take_full());
        self.printed.write()
    }

    /// Writes the rest. In JSON, the fields of the object `fields` follow the list.
    pub(super) fn finish(&mut self, fields: &Value) -> Result<(), Trouble> {
        self.printed.push(&self.table.take_rows());
        if self.format == Format::Json {
            let end = format!("{fields}\n").replacen('{', "],", 1);
            self.printed.push(end.as_bytes());
        }
        self.printed.write().map(drop)
    }
}

/// Formats a number of keys.
pub(super) fn keys(count: u64) -> String {
    format!("{count} key{}", if count == 1 { "" } else { "s" })
}

pub(super) fn is_creation(change: &Change) -> bool {
    change.record.as_ref().is_some_and(|record| record.version == 1)
}

/// Names a change by the existence of the key before and after it.
pub(super) fn kind(existed: bool, exists: bool) -> &'static str {
    match (existed, exists) {
        (_, false) => "deleted",
        (false, true) => "created",
        (true, true) => "changed",
    }
}

/// Time of a change as in RFC 3339, with milliseconds.
fn time(change: &Change) -> Option<String> {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(change.time_us?) * 1000).ok()?;
    let (hour, minute, second, ms) = time.to_hms_milli();
    Some(format!(
        "{}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z",
        time.date()
    ))
}

fn author(change: &Change) -> Option<String> {
    Some(escaped(change.author.as_ref()?.as_bytes()).to_string())
}

fn lease(change: &Change) -> Option<String> {
    Some(change.record.as_ref()?.lease?.to_string())
}

/// Formats revision, time, author and lifetime of a change, as far as they exist.
pub(super) fn origin(change: &Change) -> String {
    let parts = [
        Some(format!("revision {}", change.revision)),
        time(change),
        author(change).map(|author| format!("by {author}")),
        lease(change).map(|lease| format!("lease {lease}")),
        change.remaining_ms.map(|_| "with a time to live".to_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Returns revision, time, author and lease of a change as cells of a table.
pub(super) fn cells(change: &Change) -> Vec<String> {
    let cells = [
        Some(change.revision.to_string()),
        time(change),
        author(change),
        lease(change),
    ];
    cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())).into()
}

/// Returns a value as a cell of a table.
pub(super) fn cell(record: Option<&Record>) -> String {
    record.map_or_else(String::new, |record| escaped(&record.value).to_string())
}

/// The escaped lines of a value. A final newline is followed by an empty line, so that it can differ too.
fn lines(record: Option<&Record>) -> Vec<String> {
    let lines = record
        .into_iter()
        .flat_map(|record| record.value.split(|byte| *byte == b'\n'));
    lines.map(|line| escaped(line).to_string()).collect()
}

/// Formats a whole value, indented.
pub(super) fn whole(record: Option<&Record>) -> String {
    lines(record)
        .iter()
        .flat_map(|line| ["    ", line, "\n"])
        .collect()
}

/// Formats the lines in which two values differ, with some lines around them.
pub(super) fn difference(old: Option<&Record>, new: Option<&Record>) -> String {
    let (old, new) = (lines(old), lines(new));
    let [old, new] = [&old, &new].map(|lines| lines.iter().map(String::as_str).collect::<Vec<_>>());
    let diff = TextDiff::configure().timeout(DIFF_TIME).diff_slices(&old, &new);
    let mut text = String::new();
    for group in diff.grouped_ops(CONTEXT_LINES) {
        let skipped = group.first().map_or(0, |first| first.new_range().start);
        if skipped > 0 {
            text += &format!("  @ line {}\n", skipped + 1);
        }
        for line in group.iter().flat_map(|op| diff.iter_changes(op)) {
            text += &format!("  {} {}\n", line.tag(), line.value());
        }
    }
    text
}

/// Adds the field of a key to a JSON object.
pub(super) fn with_key(key: &[u8], mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        insert_bytes(fields, "key", key);
    }
    object
}

fn record_fields(record: &Record) -> Map<String, Value> {
    let mut fields = Map::new();
    insert_bytes(&mut fields, "value", &record.value);
    fields.insert("create_revision".to_owned(), record.create_revision.0.into());
    fields.insert("version".to_owned(), record.version.into());
    if let Some(lease) = record.lease {
        fields.insert("lease".to_owned(), lease.to_string().into());
    }
    fields
}

pub(super) fn change_json(change: &Change) -> Value {
    let mut fields = change.record.as_ref().map(record_fields).unwrap_or_default();
    let remaining = change.remaining_ms.map(|ms| ms as f64 / 1000.0);
    for (name, value) in [
        ("revision", json!(change.revision.0)),
        ("time", json!(time(change))),
        ("author", json!(change.author)),
        ("deleted", json!(change.record.is_none())),
        ("remaining_seconds", json!(remaining)),
    ] {
        if !value.is_null() {
            fields.insert(name.to_owned(), value);
        }
    }
    fields.into()
}

pub(super) fn difference_json(difference: &Difference) -> Value {
    let before = difference.before.as_ref().map(|record| {
        let mut fields = record_fields(record);
        fields.insert("mod_revision".to_owned(), record.mod_revision.0.into());
        fields
    });
    let change = change_json(&difference.change);
    with_key(&difference.key, json!({ "before": before, "change": change }))
}

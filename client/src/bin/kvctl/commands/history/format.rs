//! Output of changes and differences. The JSON documents have the fields of the HTTP API.

use raftkv_client::{Change, Difference, Record};
use raftkv_protocol::format_utc;
use serde_json::{Map, Value, json};

use crate::output::escape::escaped;
use crate::output::insert_bytes;
pub(super) use crate::output::report::Report;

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
    change.time_us.map(format_utc)
}

fn author(change: &Change) -> Option<String> {
    Some(escaped(change.author.as_ref()?.as_bytes()).to_string())
}

fn lease(change: &Change) -> Option<String> {
    Some(change.record.as_ref()?.lease?.to_string())
}

/// Formats the rest of a time to live, rounded to a unit.
fn remaining(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
    let (unit_ms, unit) = units
        .into_iter()
        .find(|(unit_ms, _)| ms >= 3 * unit_ms)
        .unwrap_or((1, "ms"));
    match ms {
        0 => "passed".to_owned(),
        _ => format!("{}{unit} left", ms.saturating_add(unit_ms / 2) / unit_ms),
    }
}

/// Formats the change of a time to live as a line, or as nothing if it stays about the same.
pub(super) fn lifetimes(old_ms: Option<u64>, new_ms: Option<u64>) -> String {
    match [old_ms, new_ms].map(|ms| ms.map_or("none".to_owned(), remaining)) {
        [old, new] if old == new => String::new(),
        [old, new] => format!("  @ time to live: {old} -> {new}\n"),
    }
}

/// Formats revision, time, author and lifetime of a change, as far as they exist.
pub(super) fn origin(change: &Change) -> String {
    let parts = [
        Some(format!("revision {}", change.revision)),
        time(change),
        author(change).map(|author| format!("by {author}")),
        lease(change).map(|lease| format!("lease {lease}")),
        change
            .remaining_ms
            .map(|ms| format!("time to live: {}", remaining(ms))),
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

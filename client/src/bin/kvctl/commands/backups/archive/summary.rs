//! The output of `kvctl archive status` and `verify`.

use indicatif::HumanBytes;
use raftkv_archive::{KeyPeriod, Point, Setback, Summary, describe_keys};
use raftkv_protocol::{Revision, format_utc};
use serde_json::{Value, json};

use crate::outcome::{CommandError, counted};
use crate::output::{self, Format};

/// Prints the restorable times and the unusable files, and then returns the verdict.
pub(super) fn print(summary: Summary, format: Format) -> Result<(), CommandError> {
    output::write(&match format {
        Format::Json => output::document(&document(&summary)),
        Format::Text | Format::Table => text(&summary).into_bytes(),
    })?;
    Ok(summary.verdict?)
}

/// Prints the result for the intact file of a backup or an extract.
pub(super) fn print_file(revision: Revision, keys: u64, format: Format) -> Result<(), CommandError> {
    output::write(&match format {
        Format::Json => output::document(&json!({ "revision": revision.0, "keys": keys })),
        Format::Text | Format::Table => {
            format!("intact: {} at revision {revision}\n", counted(keys, "key")).into_bytes()
        }
    })
}

fn text(summary: &Summary) -> String {
    let mut lines = Vec::new();
    if let Some(source) = summary.source {
        lines.push(format!(
            "cluster     {}, history epoch {}",
            source.cluster, source.epoch
        ));
    }
    for (number, (from, to)) in summary.restorable.iter().copied().enumerate() {
        lines.extend((number > 0).then(|| "gap".to_owned()));
        lines.push(format!("restorable  {from} to {to}"));
    }
    lines.extend(
        summary
            .ends_in_gap
            .then(|| "gap         until the next full backup".to_owned()),
    );
    lines.extend(
        summary
            .setbacks
            .iter()
            .map(|setback| format!("clock       {setback}")),
    );
    for KeyPeriod {
        from,
        previous_until,
        set,
        keys,
    } in &summary.key_periods
    {
        lines.extend(
            previous_until.map(|until| format!("both        after {until}: the keys above and those below")),
        );
        lines.push(match (set, keys) {
            (Some(set), Some(keys)) => {
                format!("encrypted   from {from}, key set {set}: {}", describe_keys(keys))
            }
            (Some(set), None) => format!("encrypted   from {from}, key set {set}"),
            (None, _) => format!("clear       from {from}"),
        });
    }
    if let Some((point, size_bytes)) = summary.full_backups.last() {
        lines.push(format!("last full   {}, {}", point, HumanBytes(*size_bytes)));
    }
    let (backups, segments) = (summary.full_backups.len(), summary.change_files);
    let size = HumanBytes(summary.size_bytes);
    lines.push(format!(
        "files       {backups} full, {segments} of changes, {size}"
    ));
    let problems = summary.unusable.iter();
    lines.extend(problems.map(|(name, reason)| format!("unusable    {name}: {reason}")));
    lines.join("\n") + "\n"
}

fn document(summary: &Summary) -> Value {
    let point = |point: Point| json!({ "time": format_utc(point.time_us), "revision": point.revision.0 });
    let restorable = summary.restorable.iter().copied();
    let problems = summary.unusable.iter();
    let period = |period: &KeyPeriod| {
        json!({
            "from": point(period.from),
            "both_after": period.previous_until.map(point),
            "key_set": period.set,
            "public_keys": period.keys,
        })
    };
    let setback = |setback: &Setback| {
        let (from, to) = (format_utc(setback.latest_us()), format_utc(setback.next_us()));
        json!({ "from": from, "to": to, "revision": setback.revision().0 })
    };
    let source = summary.source;
    json!({
        "cluster_id": source.map(|source| source.cluster.to_string()),
        "epoch": source.map(|source| source.epoch.0),
        "restorable": Vec::from_iter(restorable.map(|(from, to)| json!({ "from": point(from), "to": point(to) }))),
        "ends_in_gap": summary.ends_in_gap,
        "clock_setbacks": Vec::from_iter(summary.setbacks.iter().map(setback)),
        "full_backups": Vec::from_iter(summary.full_backups.iter().map(|(at, _)| point(*at))),
        "encryption": Vec::from_iter(summary.key_periods.iter().map(period)),
        "change_files": summary.change_files,
        "bytes": summary.size_bytes,
        "unusable": Vec::from_iter(problems.map(|(name, reason)| json!({ "file": name, "reason": reason }))),
    })
}

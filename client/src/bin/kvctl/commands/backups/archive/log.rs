//! The output of `kvctl archive log`.

use std::ops::ControlFlow;

use raftkv_archive::{Archive, Log, LogEntry};
use raftkv_protocol::archive::ArchivedChange;
use raftkv_protocol::format_utc;
use serde_json::{Map, json};

use crate::outcome::CommandError;
use crate::output::escape::escaped;
use crate::output::table::Table;
use crate::output::{self, Format, Printed, Reader};

const COLUMNS: [&str; 6] = ["REVISION", "TIME", "AUTHOR", "CHANGE", "KEY", "VALUE"];

/// Prints the changes, also those before a failure.
pub(super) async fn print(archive: &Archive, log: &Log<'_>, format: Format) -> Result<(), CommandError> {
    let (mut printed, mut table) = (Printed::default(), Table::new(&COLUMNS));
    let print = |entry: LogEntry<'_>| -> Result<_, CommandError> {
        match entry {
            LogEntry::Change(change) => match format {
                Format::Json => printed.push(&document(change)),
                Format::Text => printed.push((row(change).join("\t") + "\n").as_bytes()),
                Format::Table => table.push(row(change)),
            },
            LogEntry::Setback(setback) => {
                printed.write()?;
                eprintln!("kvctl: the leader's clock {setback}");
            }
            LogEntry::Gap(from_us, to_us) => {
                printed.write()?;
                let (from, to) = (format_utc(from_us), format_utc(to_us));
                eprintln!("kvctl: the archive lacks changes between {from} and {to}");
            }
        }
        printed.push(&table.take_full());
        Ok(match printed.write_full()? == Reader::Gone {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        })
    };
    let outcome = archive.log(log, print).await;
    printed.push(&table.take_rows());
    printed.write()?;
    outcome
}

fn kind(change: &ArchivedChange) -> &'static str {
    change.put.as_ref().map_or("delete", |_| "put")
}

fn row(change: &ArchivedChange) -> Vec<String> {
    let author = change.author.as_deref().unwrap_or("-");
    let value = change.put.as_ref().map_or(&[][..], |put| &put.value);
    vec![
        change.revision.to_string(),
        format_utc(change.moment.time_us),
        escaped(author.as_bytes()).to_string(),
        kind(change).to_owned(),
        escaped(&change.key).to_string(),
        escaped(value).to_string(),
    ]
}

fn document(change: &ArchivedChange) -> Vec<u8> {
    let mut object = Map::new();
    object.insert("event".to_owned(), json!(kind(change)));
    object.insert("revision".to_owned(), json!(change.revision.0));
    object.insert("time".to_owned(), json!(format_utc(change.moment.time_us)));
    object.extend(
        change
            .author
            .iter()
            .map(|author| ("author".to_owned(), json!(author))),
    );
    output::insert_bytes(&mut object, "key", &change.key);
    if let Some(put) = &change.put {
        output::insert_bytes(&mut object, "value", &put.value);
        object.extend(
            put.lease
                .map(|lease| ("lease".to_owned(), json!(lease.to_string()))),
        );
    }
    output::document(&object.into())
}

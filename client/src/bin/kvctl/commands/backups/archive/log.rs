//! `kvctl archive log`

use std::ops::RangeInclusive;

use raftkv_protocol::archive::ArchivedChange;
use raftkv_protocol::format_utc;
use raftkv_tls::encryption::SecretKeys;
use serde_json::{Map, json};

use super::catalog::{Catalog, MISSING, Problems};
use super::clock::{Clock, Interval};
use super::error::{ArchiveError, lock_in};
use super::files::Segments;
use super::format::{Folder, Header};
use super::plan::{Scope, Target};
use super::storage::Storage;
use crate::outcome::Trouble;
use crate::output::escape::escaped;
use crate::output::table::Table;
use crate::output::{self, Format, Printed, Reader};

const COLUMNS: [&str; 6] = ["REVISION", "TIME", "AUTHOR", "CHANGE", "KEY", "VALUE"];

/// A request for changes.
#[derive(Clone, Debug)]
pub(super) struct Log<'a> {
    pub(super) prefix: &'a [u8],
    /// Times in microseconds since 1970.
    pub(super) times_us: RangeInclusive<u64>,
    pub(super) format: Format,
    pub(super) keys: &'a SecretKeys,
}

impl Log<'_> {
    /// Prints the changes, oldest first. It continues after gaps and unusable files, and fails at the end if there
    /// were such files.
    pub(super) async fn run(&self, storage: &impl Storage) -> Result<(), Trouble> {
        let near = Target::Time(self.times_us.start().saturating_sub(1));
        let catalog = Catalog::open(storage, Scope::From(near), Problems::default()).await?;
        let mut segments = Segments::new(storage, &catalog.segments, self.keys);
        let (mut printed, mut table) = (Printed::default(), Table::new(&COLUMNS));
        let (mut problems, mut last) = (Problems::default(), None::<Header>);
        let (mut clock, until_us) = (Clock::default(), *self.times_us.end());
        while let Some(segment) = segments.next().await {
            if clock.has_passed(until_us, &catalog.setbacks)
                && (clock.has_run_past(until_us) || segment.is_err())
            {
                break;
            }
            if lock_in(&segment).is_some() {
                printed.push(&table.take_rows());
                printed.write()?;
            }
            let Some(segment) = problems.note(segment)? else {
                continue;
            };
            for setback in clock.take(&segment).into_iter().filter_map(Interval::setback) {
                if setback.follows(*self.times_us.start()) && setback.0.to.time_us <= until_us {
                    printed.write()?;
                    eprintln!("kvctl: the leader's clock {setback}");
                }
            }
            let header = segment.header;
            if let Some(last) = last
                .replace(header)
                .filter(|last| header.time_us.max(last.time_us) >= *self.times_us.start())
                .filter(|last| header.time_us.min(last.time_us) <= until_us)
            {
                if last.through != header.after {
                    printed.write()?;
                    let (from, to) = (format_utc(last.time_us), format_utc(header.time_us));
                    eprintln!("kvctl: the archive lacks changes between {from} and {to}");
                }
                if last.number + 1 < header.number {
                    let name = Folder::Changes.file(last.number + 1);
                    problems.0.entry(name).or_insert(MISSING);
                }
            }
            for change in segment.body.changes.iter().filter(|change| self.wants(change)) {
                match self.format {
                    Format::Json => printed.push(&document(change)),
                    Format::Text => printed.push((row(change).join("\t") + "\n").as_bytes()),
                    Format::Table => table.push(row(change)),
                }
                printed.push(&table.take_full());
                if printed.write_full()? == Reader::Gone {
                    return Ok(());
                }
            }
        }
        printed.push(&table.take_rows());
        printed.write()?;
        match problems.0.pop_first() {
            Some((name, reason)) => Err(ArchiveError::Damaged { name, reason }.into()),
            None => Ok(()),
        }
    }

    fn wants(&self, change: &ArchivedChange) -> bool {
        change.key.starts_with(self.prefix) && self.times_us.contains(&change.moment.time_us)
    }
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

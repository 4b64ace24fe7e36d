//! Lists the changes in an archive.

use std::ops::{ControlFlow, RangeInclusive};

use raftkv_protocol::archive::ArchivedChange;
use raftkv_tls::encryption::SecretKeys;

use super::catalog::{Catalog, MISSING, Problems};
use super::clock::{Clock, Interval, Setback};
use super::error::ArchiveError;
use super::files::Segments;
use super::format::{Folder, Header};
use super::plan::{Scope, Target};
use super::storage::Storage;

/// A request for changes.
#[derive(Clone, Debug)]
pub struct Log<'a> {
    /// Only the keys with this prefix are wanted.
    pub prefix: &'a [u8],
    /// Times in microseconds since 1970.
    pub times_us: RangeInclusive<u64>,
    /// The keys that open encrypted files.
    pub keys: &'a SecretKeys,
}

/// An item in the list of changes.
#[derive(Clone, Copy, Debug)]
pub enum LogEntry<'a> {
    /// A wanted change.
    Change(&'a ArchivedChange),
    /// The leader's clock went back here.
    Setback(Setback),
    /// The archive lacks the changes between these two times, in microseconds since 1970.
    Gap(u64, u64),
}

impl Log<'_> {
    pub(crate) async fn run<E: From<ArchiveError>>(
        &self,
        storage: &impl Storage,
        mut take: impl FnMut(LogEntry<'_>) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        let near = Target::Time(self.times_us.start().saturating_sub(1));
        let catalog = Catalog::open(storage, Scope::From(near), Problems::default()).await?;
        let mut segments = Segments::new(storage, &catalog.segments, self.keys);
        let (mut problems, mut last) = (Problems::default(), None::<Header>);
        let (mut clock, until_us) = (Clock::default(), *self.times_us.end());
        while let Some(segment) = segments.next().await {
            if clock.has_passed(until_us, &catalog.setbacks)
                && (clock.has_run_past(until_us) || segment.is_err())
            {
                break;
            }
            let Some(segment) = problems.note(segment)? else {
                continue;
            };
            let mut entries = Vec::new();
            for setback in clock.take(&segment).into_iter().filter_map(Interval::setback) {
                if setback.follows(*self.times_us.start()) && setback.next_us() <= until_us {
                    entries.push(LogEntry::Setback(setback));
                }
            }
            let header = segment.header;
            if let Some(last) = last
                .replace(header)
                .filter(|last| header.time_us.max(last.time_us) >= *self.times_us.start())
                .filter(|last| header.time_us.min(last.time_us) <= until_us)
            {
                if last.through != header.after {
                    entries.push(LogEntry::Gap(last.time_us, header.time_us));
                }
                if last.number + 1 < header.number {
                    let name = Folder::Changes.file(last.number + 1);
                    problems.0.entry(name).or_insert(MISSING);
                }
            }
            let changes = segment.body.changes.iter().filter(|change| self.wants(change));
            for entry in entries.into_iter().chain(changes.map(LogEntry::Change)) {
                if take(entry)?.is_break() {
                    return Ok(());
                }
            }
        }
        match problems.0.pop_first() {
            Some((name, reason)) => Err(ArchiveError::Damaged { name, reason }.into()),
            None => Ok(()),
        }
    }

    fn wants(&self, change: &ArchivedChange) -> bool {
        change.key.starts_with(self.prefix) && self.times_us.contains(&change.moment.time_us)
    }
}

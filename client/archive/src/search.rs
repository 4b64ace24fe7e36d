//! Reads the segments in which the clocks of the leaders can have passed a time.
//!
//! Usually that is one place, which a binary search of the headers finds. After a setback across the time, each part of
//! the archive between two setbacks gets a search of its own.

use std::collections::BTreeSet;

use raftkv_tls::encryption::SecretKeys;

use super::catalog::{Catalog, Problems};
use super::clock::Clock;
use super::error::{ArchiveError, lock_in};
use super::files::{Segments, read_header};
use super::format::{Folder, Name};
use super::passes::Passes;
use super::plan::{Pass, Scope, Target};
use super::storage::{Listed, Storage};

/// Largest amount by which the time of a header precedes the last reading of its segment, in microseconds.
const ROUNDING_US: u64 = 1000;

/// The place of a time.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) pass: Pass,
    pub(crate) warning: Option<String>,
    /// The catalog that the search has used.
    pub(crate) catalog: Catalog,
}

/// Finds the state of a time. The search begins with this scope of it.
pub(crate) async fn find(
    storage: &impl Storage,
    keys: &SecretKeys,
    time_us: u64,
    scope: fn(Target) -> Scope,
) -> Result<Found, ArchiveError> {
    let target = Target::Time(time_us);
    let mut catalog = Catalog::open(storage, scope(target), Problems::default()).await?;
    let mut search = Search {
        storage,
        keys,
        time_us,
        passes: Passes::new(time_us, &catalog.setbacks),
        problems: Problems::default(),
        locked: None,
    };
    let is_doubtful = unknown_setbacks(&catalog).next().is_some()
        || catalog.setbacks.iter().any(|setback| setback.covers(time_us));
    if !is_doubtful {
        search.part(&catalog.segments, catalog.segments.len()).await?;
        if search.passes.is_only_skipped() {
            // The jump can be the return from a setback that an older archiver has not recorded.
            search.scan(&catalog.segments, 1).await?;
        }
    }
    if is_doubtful || !search.passes.is_plain() && !catalog.setbacks.is_empty() {
        catalog = Catalog::open(storage, Scope::All, Problems::default()).await?;
        search.passes = Passes::new(time_us, &catalog.setbacks);
        search.all_parts(&catalog).await?;
    }
    let unclear = match search.passes.decide() {
        Ok((pass, warning)) => {
            return Ok(Found {
                pass,
                warning,
                catalog,
            });
        }
        Err(unclear) => unclear,
    };
    if unclear.revisions.is_empty() {
        let catalog = Catalog::open(storage, Scope::All, search.problems).await?;
        catalog.choose(target).map_err(ArchiveError::Unusable)?;
    }
    let is_hidden = unclear.revisions.is_empty() || search.passes.is_partial;
    Err(search
        .locked
        .filter(|_| is_hidden)
        .unwrap_or(ArchiveError::Unclear(unclear)))
}

/// The segments at or shortly before which the clock went back by an unknown amount: the record is unusable, or an older
/// archiver wrote none, and only the times of its full backups show it.
fn unknown_setbacks(catalog: &Catalog) -> impl Iterator<Item = u64> {
    let unusable = catalog.problems.0.keys().filter_map(|name| match name {
        Name::Numbered(Folder::Clock, number) => Some(*number),
        _ => None,
    });
    let unrecorded = catalog.backups.windows(2).filter(|pair| {
        let between = pair[0].number..=pair[1].number;
        let is_recorded = catalog
            .setbacks
            .iter()
            .any(|setback| between.contains(&setback.0.segment));
        pair[1].time_us < pair[0].time_us && !is_recorded
    });
    unusable.chain(unrecorded.map(|pair| pair[1].number))
}

struct Search<'a, S> {
    storage: &'a S,
    keys: &'a SecretKeys,
    time_us: u64,
    passes: Passes,
    problems: Problems,
    /// The first file that lacked its key.
    locked: Option<ArchiveError>,
}

impl<S: Storage> Search<'_, S> {
    async fn all_parts(&mut self, catalog: &Catalog) -> Result<(), ArchiveError> {
        let (files, time_us) = (&catalog.segments[..], self.time_us);
        let recorded = catalog.setbacks.iter().map(|setback| setback.0.segment);
        let mut start = 0;
        for number in BTreeSet::from_iter(recorded.chain(unknown_setbacks(catalog))) {
            let setbacks = catalog
                .setbacks
                .iter()
                .filter(|setback| setback.0.segment == number);
            let at = files.partition_point(|file| file.number < number);
            let end = files.len().min(at + 1);
            if setbacks.clone().count() == 0 || setbacks.clone().any(|setback| setback.follows(time_us)) {
                self.part(&files[start..end], at - start).await?;
            }
            let is_complete = self.scan(&files[at.saturating_sub(1)..end], 2).await?;
            self.passes.is_partial |= !is_complete && setbacks.clone().any(|setback| setback.covers(time_us));
            start = at;
        }
        self.part(&files[start..], files.len() - start).await
    }

    /// Searches `files`, of which the first `ascending` have ascending times in their headers.
    async fn part(&mut self, files: &[Listed], ascending: usize) -> Result<(), ArchiveError> {
        let (before, count) = (self.last_before(&files[..ascending]).await?, self.passes.count());
        let is_complete = self.scan(&files[before.unwrap_or(0)..], 1).await?;
        self.passes.is_partial |= before.is_some() && !is_complete && self.passes.count() == count;
        Ok(())
    }

    /// Binary search for the last usable file that ends before the time.
    async fn last_before(&mut self, files: &[Listed]) -> Result<Option<usize>, ArchiveError> {
        let (mut found, mut end) = (None, files.len());
        loop {
            let start = found.map_or(0, |at| at + 1);
            if start >= end {
                return Ok(found);
            }
            // Cold storage can have thousands of consecutive files, so the distance doubles.
            let (middle, mut distance) = (start.midpoint(end), 0);
            (found, end) = loop {
                let at = middle + distance;
                if at >= end {
                    break (found, middle);
                }
                match self.problems.note(read_header(self.storage, files[at]).await)? {
                    Some(header) if header.time_us.saturating_add(ROUNDING_US) <= self.time_us => {
                        break (Some(at), end);
                    }
                    Some(_) => break (found, at),
                    None => distance = (distance * 2).max(1),
                }
            };
        }
    }

    /// Reads at least `min` files, and on until the clock has passed the time. Returns whether all were usable.
    async fn scan(&mut self, files: &[Listed], min: usize) -> Result<bool, ArchiveError> {
        let (mut segments, mut clock) = (Segments::new(self.storage, files, self.keys), Clock::default());
        let (mut count, mut is_complete) = (0, true);
        while let Some(segment) = segments.next().await {
            count += 1;
            let segment = match lock_in(&segment) {
                Some((name, reason)) => {
                    self.locked.get_or_insert(ArchiveError::Locked { name, reason });
                    None
                }
                None => self.problems.note(segment)?,
            };
            is_complete &= segment.is_some();
            // The first file precedes the time, so the next one can have all that is needed.
            let is_done = segment.map_or(count > 1, |segment| self.passes.take(&mut clock, &segment));
            if is_done && count >= min {
                break;
            }
        }
        Ok(is_complete)
    }
}

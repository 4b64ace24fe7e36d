//! Lists and checks the files of an archive.

use std::collections::BTreeMap;
use std::path::Path;

use raftkv_protocol::Revision;
use raftkv_protocol::archive::Source;
use raftkv_tls::encryption::{Locked, SecretKeys};

use super::backup_file;
use super::catalog::{Catalog, Problems, WITHHELD};
use super::clock::{Clock, Interval, Setback};
use super::error::{ArchiveError, lock_in};
use super::files::{Records, Segments, read_header};
use super::format::{Name, Trailer};
use super::key_sets;
use super::observer::{Observer, Work};
use super::plan::{Point, Scope, Target, intervals};
use super::storage::Storage;

/// Reads the catalog of the whole archive.
pub(crate) async fn status(storage: &impl Storage, observer: &dyn Observer) -> Result<Catalog, ArchiveError> {
    let _shown = observer.progress(Work::Activity("listing the archive"));
    Catalog::open(storage, Scope::All, Problems::default()).await
}

/// Reads and checks every file. Returns the catalog without the unusable ones, and with the setbacks of the clock
/// that have no record.
pub(crate) async fn verify(
    storage: &impl Storage,
    keys: &SecretKeys,
    observer: &dyn Observer,
) -> Result<Catalog, ArchiveError> {
    let catalog = status(storage, observer).await?;
    let bar = observer.progress(Work::Task("checking", size_bytes(&catalog)));
    let mut problems = catalog.problems.clone();
    let (mut segments, mut locked) = (Segments::new(storage, &catalog.segments, keys), BTreeMap::new());
    let (mut clock, mut setbacks) = (Clock::default(), catalog.setbacks.clone());
    while let Some(segment) = segments.next().await {
        if let Ok(segment) = &segment {
            let found = clock.take(segment).into_iter().filter_map(Interval::setback);
            let is_recorded = |setback: &Setback| setback.0.segment == segment.header.number;
            setbacks.extend(found.filter(|_| !catalog.setbacks.iter().any(is_recorded)));
        }
        problems.note(unless_locked(segment.map(drop), (), &mut locked))?;
        bar.set_position(segments.read_bytes);
    }
    for backup in &catalog.backups {
        let (mut records, before) = (Records::new(storage, *backup, keys), bar.position());
        while let Some(Some(_)) =
            problems.note(unless_locked(records.next().await, Some(Vec::new()), &mut locked))?
        {
            bar.set_position(before + records.read_bytes);
        }
    }
    bar.finish_and_clear();
    let catalog = match problems == catalog.problems {
        true => catalog,
        false => Catalog::open(storage, Scope::All, problems).await?,
    };
    setbacks.sort_by_key(|setback| setback.0.segment);
    Ok(Catalog {
        setbacks,
        locked,
        ..catalog
    })
}

/// Notes a block whose checksum is right and whose key is missing, and returns `empty` for it.
fn unless_locked<T>(
    read: Result<T, ArchiveError>,
    empty: T,
    locked: &mut BTreeMap<Name, Locked>,
) -> Result<T, ArchiveError> {
    let lock = lock_in(&read);
    locked.extend(lock);
    lock.map_or(read, |_| Ok(empty))
}

/// The time in which one set of keys is used.
#[derive(Debug)]
pub struct KeyPeriod {
    /// Its first full backup.
    pub from: Point,
    /// The last point that the previous set alone opens. Those from there until `from` need both.
    pub previous_until: Option<Point>,
    /// The id of the set; `None`: the files are clear.
    pub set: Option<String>,
    /// `None` if the archive does not list them.
    pub keys: Option<Vec<String>>,
}

/// Empty if no full backup is encrypted.
async fn key_periods(storage: &impl Storage, catalog: &Catalog) -> Vec<KeyPeriod> {
    let set_of = |backup: &Trailer| backup.seal.map(|seal| seal.keys);
    let (mut periods, mut previous) = (Vec::new(), None);
    if catalog.backups.iter().all(|backup| backup.seal.is_none()) {
        return periods;
    }
    for backups in catalog.backups.chunk_by(|one, next| set_of(one) == set_of(next)) {
        let (id, from) = (set_of(&backups[0]), backups[0].point());
        let keys = match id {
            Some(id) => key_sets::read(storage, id).await,
            None => None,
        };
        let previous_until = match std::mem::replace(&mut previous, backups.last()) {
            Some(last) => Some(last_with_its_keys(storage, catalog, last, backups[0].number).await),
            None => None,
        };
        let set = id.map(|id| format!("{id:016x}"));
        periods.push(KeyPeriod {
            from,
            previous_until,
            set,
            keys,
        });
    }
    periods
}

/// Searches the last point before the segment `end` that the keys of `backup` open. An unreadable segment counts as one with
/// other keys.
async fn last_with_its_keys(storage: &impl Storage, catalog: &Catalog, backup: &Trailer, end: u64) -> Point {
    let place = |number| catalog.segments.partition_point(|file| file.number < number);
    let (mut files, mut last) = (
        &catalog.segments[place(backup.number)..place(end)],
        backup.point(),
    );
    while !files.is_empty() {
        let middle = files.len() / 2;
        match read_header(storage, files[middle]).await {
            Ok(header) if header.seal.map(|seal| seal.keys) == backup.seal.map(|seal| seal.keys) => {
                if header.time_us > last.time_us {
                    (last.revision, last.time_us) = (header.through.revision, header.time_us);
                }
                files = &files[middle + 1..];
            }
            _ => files = &files[..middle],
        }
    }
    last
}

fn size_bytes(catalog: &Catalog) -> u64 {
    let backups = catalog.backups.iter().map(|backup| backup.size_bytes);
    backups
        .chain(catalog.segments.iter().map(|file| file.size_bytes))
        .sum()
}

/// What an archive contains.
#[derive(Debug)]
pub struct Summary {
    /// The archived history; `None` without a full backup.
    pub source: Option<Source>,
    /// The first and the last point of each restorable interval, ascending.
    pub restorable: Vec<(Point, Point)>,
    /// True if files follow the last restorable point.
    pub ends_in_gap: bool,
    /// The places at which a leader's clock went back.
    pub setbacks: Vec<Setback>,
    /// The point of each full backup, and its size in bytes.
    pub full_backups: Vec<(Point, u64)>,
    /// Empty if no full backup is encrypted.
    pub key_periods: Vec<KeyPeriod>,
    /// Number of files with changes.
    pub change_files: usize,
    /// Size of all files, in bytes.
    pub size_bytes: u64,
    /// The name of each unusable file, and the reason.
    pub unusable: Vec<(String, &'static str)>,
    /// An error if nothing is restorable, or if a file is unusable.
    pub verdict: Result<(), ArchiveError>,
}

pub(crate) async fn summary(storage: &impl Storage, catalog: &Catalog) -> Summary {
    let (backups, problems) = (catalog.backups.iter(), catalog.problems.0.iter());
    Summary {
        source: catalog.backups.last().map(|backup| backup.source),
        restorable: intervals(&catalog.chains),
        ends_in_gap: ends_in_gap(catalog),
        setbacks: catalog.setbacks.clone(),
        full_backups: backups
            .map(|backup| (backup.point(), backup.size_bytes))
            .collect(),
        key_periods: key_periods(storage, catalog).await,
        change_files: catalog.segments.len(),
        size_bytes: size_bytes(catalog),
        unusable: problems
            .map(|(name, reason)| (name.to_string(), *reason))
            .collect(),
        verdict: verdict(catalog),
    }
}

/// Turns the withheld files that the newest state does not need into a warning. Cold storage has them on purpose.
pub(crate) fn excuse_withheld(catalog: &mut Catalog, observer: &dyn Observer) {
    let Ok(newest) = catalog.choose(Target::Newest) else {
        return;
    };
    let is_old = |name: &Name| matches!(name, Name::Numbered(_, number) if *number < newest.backup.number);
    let before = catalog.problems.0.len();
    catalog
        .problems
        .0
        .retain(|name, reason| !is_old(name) || *reason != WITHHELD);
    if catalog.problems.0.len() < before {
        observer.say("warning: the storage refuses to read old files; the newest state does not need them");
    }
}

/// Fails if nothing is restorable, or if a file is unusable.
pub(crate) fn verdict(catalog: &Catalog) -> Result<(), ArchiveError> {
    match (catalog.problems.0.is_empty(), catalog.chains.is_empty()) {
        (false, false) => Err(ArchiveError::HasProblems),
        (false, true) => Err(ArchiveError::NothingLeft),
        (true, true) => Err(ArchiveError::NothingRestorable),
        (true, false) => catalog
            .locked
            .first_key_value()
            .map_or(Ok(()), |(&name, &reason)| {
                let count = catalog.locked.len();
                Err(ArchiveError::Unchecked { count, name, reason })
            }),
    }
}

/// Returns whether files follow the last restorable point.
fn ends_in_gap(catalog: &Catalog) -> bool {
    catalog
        .chains
        .last()
        .is_some_and(|chain| chain.last.number < catalog.newest)
}

/// Checks a file of `kvctl backup` or `kvctl archive extract`. Returns its revision, and the number of its keys.
///
/// # Errors
/// If the file is unusable.
pub fn verify_file(
    path: &Path,
    keys: &SecretKeys,
    observer: &dyn Observer,
) -> Result<(Revision, u64), ArchiveError> {
    let mut count = 0;
    let state = backup_file::read(path, keys, observer, |_| {
        count += 1;
        Ok(())
    });
    Ok((state?.revision, count))
}

//! `kvctl archive status` and `verify`

use std::collections::BTreeMap;
use std::path::Path;

use indicatif::HumanBytes;
use raftkv_protocol::format_utc;
use raftkv_tls::encryption::{Locked, SecretKeys};
use serde_json::{Value, json};

use super::backup_file;
use super::catalog::{Catalog, Problems, WITHHELD};
use super::clock::{Clock, Interval, Setback};
use super::error::{ArchiveError, lock_in};
use super::files::{Records, Segments, read_header};
use super::format::{Name, Trailer};
use super::key_sets;
use super::plan::{Point, Scope, Target, intervals};
use super::storage::Storage;
use crate::outcome::{Trouble, counted};
use crate::output::{self, Format, progress};

/// Reads the catalog of the whole archive.
pub(super) async fn status(storage: &impl Storage) -> Result<Catalog, Trouble> {
    let _shown = progress::activity("listing the archive");
    Catalog::open(storage, Scope::All, Problems::default()).await
}

/// Reads and checks every file. Returns the catalog without the unusable ones, and with the setbacks of the clock
/// that have no record.
pub(super) async fn verify(storage: &impl Storage, keys: &SecretKeys) -> Result<Catalog, Trouble> {
    let catalog = status(storage).await?;
    let bar = progress::task("checking", size_bytes(&catalog));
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
    read: Result<T, Trouble>,
    empty: T,
    locked: &mut BTreeMap<Name, Locked>,
) -> Result<T, Trouble> {
    let lock = lock_in(&read);
    locked.extend(lock);
    lock.map_or(read, |_| Ok(empty))
}

/// The time in which one set of keys is used.
struct KeyPeriod {
    /// Its first full backup.
    from: Point,
    /// The last point that the previous set alone opens. Those from there until `from` need both.
    previous_until: Option<Point>,
    /// The id of the set; `None`: the files are clear.
    set: Option<String>,
    /// `None` if the archive does not list them.
    keys: Option<Vec<String>>,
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

/// Prints the restorable times, and the unusable files.
pub(super) async fn print(storage: &impl Storage, catalog: &Catalog, format: Format) -> Result<(), Trouble> {
    let periods = key_periods(storage, catalog).await;
    output::write(&match format {
        Format::Json => output::document(&document(catalog, &periods)),
        Format::Text | Format::Table => text(catalog, &periods).into_bytes(),
    })
}

/// Turns the withheld files that the newest state does not need into a warning. Cold storage has them on purpose.
pub(super) fn excuse_withheld(catalog: &mut Catalog) {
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
        eprintln!(
            "kvctl: warning: the storage refuses to read old files; the newest state does not need them"
        );
    }
}

/// Fails if nothing is restorable, or if a file is unusable.
pub(super) fn verdict(catalog: &Catalog) -> Result<(), ArchiveError> {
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

fn text(catalog: &Catalog, periods: &[KeyPeriod]) -> String {
    let mut lines = Vec::new();
    if let Some(source) = catalog.backups.last().map(|backup| backup.source) {
        lines.push(format!(
            "cluster     {}, history epoch {}",
            source.cluster, source.epoch
        ));
    }
    for (number, (from, to)) in intervals(&catalog.chains).into_iter().enumerate() {
        lines.extend((number > 0).then(|| "gap".to_owned()));
        lines.push(format!("restorable  {from} to {to}"));
    }
    lines.extend(ends_in_gap(catalog).then(|| "gap         until the next full backup".to_owned()));
    lines.extend(
        catalog
            .setbacks
            .iter()
            .map(|setback| format!("clock       {setback}")),
    );
    for KeyPeriod {
        from,
        previous_until,
        set,
        keys,
    } in periods
    {
        lines.extend(
            previous_until.map(|until| format!("both        after {until}: the keys above and those below")),
        );
        lines.push(match (set, keys) {
            (Some(set), Some(keys)) => {
                format!("encrypted   from {from}, key set {set}: {}", key_sets::text(keys))
            }
            (Some(set), None) => format!("encrypted   from {from}, key set {set}"),
            (None, _) => format!("clear       from {from}"),
        });
    }
    if let Some(last) = catalog.backups.last() {
        lines.push(format!(
            "last full   {}, {}",
            last.point(),
            HumanBytes(last.size_bytes)
        ));
    }
    let (backups, segments) = (catalog.backups.len(), catalog.segments.len());
    let size = HumanBytes(size_bytes(catalog));
    lines.push(format!(
        "files       {backups} full, {segments} of changes, {size}"
    ));
    let problems = catalog.problems.0.iter();
    lines.extend(problems.map(|(name, reason)| format!("unusable    {name}: {reason}")));
    lines.join("\n") + "\n"
}

fn document(catalog: &Catalog, periods: &[KeyPeriod]) -> Value {
    let point = |point: Point| json!({ "time": format_utc(point.time_us), "revision": point.revision.0 });
    let restorable = intervals(&catalog.chains).into_iter();
    let problems = catalog.problems.0.iter();
    let period = |period: &KeyPeriod| {
        json!({
            "from": point(period.from),
            "both_after": period.previous_until.map(point),
            "key_set": period.set,
            "public_keys": period.keys,
        })
    };
    let setback = |setback: &Setback| {
        let (from, to) = (format_utc(setback.latest_us()), format_utc(setback.0.to.time_us));
        json!({ "from": from, "to": to, "revision": setback.0.revision.0 })
    };
    let source = catalog.backups.last().map(|backup| backup.source);
    json!({
        "cluster_id": source.map(|source| source.cluster.to_string()),
        "epoch": source.map(|source| source.epoch.0),
        "restorable": Vec::from_iter(restorable.map(|(from, to)| json!({ "from": point(from), "to": point(to) }))),
        "ends_in_gap": ends_in_gap(catalog),
        "clock_setbacks": Vec::from_iter(catalog.setbacks.iter().map(setback)),
        "full_backups": Vec::from_iter(catalog.backups.iter().map(|backup| point(backup.point()))),
        "encryption": Vec::from_iter(periods.iter().map(period)),
        "change_files": catalog.segments.len(),
        "bytes": size_bytes(catalog),
        "unusable": Vec::from_iter(problems.map(|(name, reason)| json!({ "file": name.to_string(), "reason": reason }))),
    })
}

/// Checks a file of `kvctl backup` or `kvctl archive extract`, and prints its revision.
pub(super) fn verify_file(path: &Path, keys: &SecretKeys, format: Format) -> Result<(), Trouble> {
    let mut count = 0_u64;
    let state = backup_file::read(path, keys, |_| {
        count += 1;
        Ok(())
    });
    let revision = state?.revision;
    output::write(&match format {
        Format::Json => output::document(&json!({ "revision": revision.0, "keys": count })),
        Format::Text | Format::Table => {
            format!("intact: {} at revision {revision}\n", counted(count, "key")).into_bytes()
        }
    })
}

//! Finds the restorable points of an archive from its listings, the trailers of its backups and a few headers.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;

use raftkv_tls::encryption::Locked;

use super::clock::Setback;
use super::error::{ArchiveError, damage_in, failed};
use super::files::{check_restorable, read_header, read_identity, read_setbacks, read_trailer};
use super::format::{Folder, Header, Name, Trailer};
use super::plan::{self, Chain, Scope, Target, Unusable};
use super::storage::{ALL, Listed, Storage};

/// Missing and damaged files, with the reasons.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Problems(pub(crate) BTreeMap<Name, &'static str>);

impl Problems {
    /// Returns the content of a file; `None` if the file is unusable, which is then noted.
    pub(crate) fn note<T>(&mut self, read: Result<T, ArchiveError>) -> Result<Option<T>, ArchiveError> {
        match damage_in(&read) {
            Some((name, reason)) => {
                self.0.insert(name, reason);
                Ok(None)
            }
            None => read.map(Some),
        }
    }

    fn has(&self, name: Name) -> bool {
        self.0.contains_key(&name)
    }
}

/// The files of an archive at one moment.
#[derive(Debug)]
pub(crate) struct Catalog {
    /// The full backups that are not known to be damaged, ascending.
    pub(crate) backups: Vec<Trailer>,
    pub(crate) segments: Vec<Listed>,
    pub(crate) chains: Vec<Chain>,
    /// The setbacks of the clock, in the order of their segments.
    pub(crate) setbacks: Vec<Setback>,
    /// The highest number of a file up to the end of the scope; 0 if there is none.
    pub(crate) newest: u64,
    pub(crate) problems: Problems,
    /// The files that a check could not decrypt.
    pub(crate) locked: BTreeMap<Name, Locked>,
}

impl Catalog {
    /// Reads the catalog of a scope, and leaves out the files with known `problems`.
    pub(crate) async fn read(
        storage: &impl Storage,
        scope: Scope,
        mut problems: Problems,
    ) -> Result<Catalog, ArchiveError> {
        // In this order, the segments of each listed backup exist.
        let mut files = list(storage, Folder::Full, ALL.start).await?;
        let backups = read_backups(storage, &files, &mut problems).await?;
        let setbacks = recorded_setbacks(storage, &mut problems).await?;
        let numbers = scope.numbers(&backups, &setbacks);
        let segments = listed(storage, Folder::Changes, numbers.clone()).await?;
        files.retain(|file| file.number < numbers.end);
        let last = |files: &[Listed]| files.last().map_or(0, |file| file.number);
        let mut catalog = Catalog {
            newest: last(&files).max(last(&segments)),
            backups,
            segments,
            chains: Vec::new(),
            setbacks,
            problems,
            locked: BTreeMap::new(),
        };
        catalog.note_missing(numbers.start);
        for backup in catalog
            .backups
            .clone()
            .into_iter()
            .filter(|backup| numbers.contains(&backup.number))
        {
            let Some(last) = catalog.last_after(storage, &backup).await? else {
                continue;
            };
            if catalog.is_foreign(storage, &backup, &last).await? {
                catalog.backups.retain(|other| *other != backup);
                let name = Folder::Full.file(backup.number);
                catalog.problems.0.insert(name, FOREIGN);
            } else {
                catalog.chains.extend(Chain::new(backup, last, &catalog.setbacks));
            }
        }
        if let Some(first) = files.first() {
            // Retention deletes older files, also while they are being read.
            let is_kept = |name: &Name| !matches!(name, Name::Numbered(_, number) if *number < first.number);
            catalog.problems.0.retain(|name, _| is_kept(name));
        }
        Ok(catalog)
    }

    /// Like [`Catalog::read`], for an archive that must exist.
    pub(crate) async fn open(
        storage: &impl Storage,
        scope: Scope,
        mut problems: Problems,
    ) -> Result<Catalog, ArchiveError> {
        // Each file names its cluster and format too, so a reader can do without the identity.
        let is_absent = problems.note(read_identity(storage).await)? == Some(None);
        let mut catalog = Catalog::read(storage, scope, problems).await?;
        match (is_absent, catalog.newest) {
            (true, 0) => return Err(ArchiveError::NoArchive),
            (true, _) => drop(catalog.problems.0.insert(Name::Identity, MISSING)),
            (false, _) => {}
        }
        Ok(catalog)
    }

    /// Notes the first segment of each hole after the first backup.
    fn note_missing(&mut self, start: u64) {
        let Some(first) = self.backups.iter().find(|backup| backup.number >= start) else {
            return;
        };
        let mut expected = first.number;
        let numbers = self.segments_from(expected).iter().map(|file| file.number);
        for number in numbers.chain([self.newest + 1]).collect::<Vec<_>>() {
            let reason = match number - expected {
                0 => None,
                1 => Some(MISSING),
                _ => Some("it is missing, like the next files"),
            };
            let name = Folder::Changes.file(expected);
            self.problems.0.extend(reason.map(|reason| (name, reason)));
            expected = number + 1;
        }
    }

    /// The listed segments from this number on.
    pub(crate) fn segments_from(&self, number: u64) -> &[Listed] {
        &self.segments[self.segments.partition_point(|file| file.number < number)..]
    }

    /// The segments from this number up to the first that is missing or known to be damaged.
    pub(crate) fn unbroken_from(&self, number: u64) -> &[Listed] {
        let files = self.segments_from(number);
        let is_usable = |(file, number): &(&Listed, u64)| {
            file.number == *number && !self.problems.has(Folder::Changes.file(*number))
        };
        &files[..files.iter().zip(number..).take_while(is_usable).count()]
    }

    /// The header of the last segment that continues a backup.
    async fn last_after(
        &mut self,
        storage: &impl Storage,
        backup: &Trailer,
    ) -> Result<Option<Header>, ArchiveError> {
        let known = self.chains.last().map(|chain| chain.last);
        if let Some(last) = known.filter(|last| last.number >= backup.number) {
            return Ok(Some(last).filter(|last| last.source == backup.source));
        }
        // Each damaged header shortens the files for the next search.
        loop {
            let found = last_of_span(storage, self.unbroken_from(backup.number), backup).await;
            if let Some(last) = self.problems.note(found)? {
                return Ok(last);
            }
        }
    }

    /// Returns whether a backup fits neither its first nor its `last` segment. If it fits one, the other one is wrong.
    async fn is_foreign(
        &self,
        storage: &impl Storage,
        backup: &Trailer,
        last: &Header,
    ) -> Result<bool, ArchiveError> {
        let fits = backup.seal.map(|seal| seal.series) == last.seal.map(|seal| seal.series);
        let Some(first) = self.unbroken_from(backup.number).first().filter(|_| !fits) else {
            return Ok(false);
        };
        let first = Problems::default().note(read_header(storage, *first).await)?;
        Ok(first.is_some_and(|first| first.seal != backup.seal))
    }

    /// Selects the chain for a target.
    pub(crate) fn choose(&self, target: Target) -> Result<Chain, Box<Unusable>> {
        plan::choose(&self.chains, target, self.newest).map_err(|mut unusable| {
            let before = self
                .chains
                .iter()
                .rfind(|chain| Some(chain.end()) == unusable.before);
            let after = self
                .chains
                .iter()
                .find(|chain| Some(chain.backup.point()) == unusable.after);
            let between = before.map_or(0, |chain| chain.last.number + 1)
                ..after.map_or(u64::MAX, |chain| chain.backup.number);
            let mut problems = self.problems.0.iter().map(|(name, reason)| (*name, *reason));
            unusable.cause = problems
                .find(|(name, _)| matches!(name, Name::Numbered(_, number) if between.contains(number)));
            unusable
        })
    }
}

pub(crate) const MISSING: &str = "it is missing";
pub(crate) const FOREIGN: &str = "it belongs to another archive";
pub(crate) const WITHHELD: &str = "the storage refuses to read it (cold storage, or a missing permission)";

/// Lists the files from a number on.
pub(crate) async fn list(
    storage: &impl Storage,
    folder: Folder,
    from: u64,
) -> Result<Vec<Listed>, ArchiveError> {
    listed(storage, folder, from..ALL.end).await
}

/// Lists the files with these numbers.
pub(crate) async fn listed(
    storage: &impl Storage,
    folder: Folder,
    numbers: Range<u64>,
) -> Result<Vec<Listed>, ArchiveError> {
    let files = storage.list(folder, numbers).await;
    files.map_err(failed("list", folder.name()))
}

async fn read_backups(
    storage: &impl Storage,
    files: &[Listed],
    problems: &mut Problems,
) -> Result<Vec<Trailer>, ArchiveError> {
    let mut backups = Vec::new();
    for file in files {
        if !problems.has(Folder::Full.file(file.number)) {
            backups.extend(problems.note(read_trailer(storage, *file).await)?);
        }
    }
    Ok(backups)
}

pub(crate) async fn recorded_setbacks(
    storage: &impl Storage,
    problems: &mut Problems,
) -> Result<Vec<Setback>, ArchiveError> {
    let mut setbacks = Vec::new();
    for file in list(storage, Folder::Clock, ALL.start).await? {
        setbacks.extend(
            problems
                .note(read_setbacks(storage, file).await)?
                .unwrap_or_default(),
        );
    }
    Ok(setbacks)
}

/// Binary search for the last of `files` in the span of a backup. It tries the last file first.
async fn last_of_span(
    storage: &impl Storage,
    mut files: &[Listed],
    backup: &Trailer,
) -> Result<Option<Header>, ArchiveError> {
    let (mut last, mut at) = (None, files.len().saturating_sub(1));
    while let Some(file) = files.get(at) {
        let header = read_header(storage, *file).await?;
        match (header.source, header.span) == (backup.source, backup.span) {
            true => (last, files) = (Some(header), &files[at + 1..]),
            false => files = &files[..at],
        }
        at = files.len() / 2;
    }
    Ok(last)
}

/// Deletes the files that no time from `keep_from_us` on needs, and returns their number. Backups go first, so that
/// an interruption leaves none without its segments.
///
/// A backup replaces the older ones only after it was read to its end. The damage that this finds goes to `problems`.
pub(crate) async fn expire(
    storage: &impl Storage,
    setbacks: &[Setback],
    (keep_from_us, present_us): (u64, u64),
    problems: &mut Problems,
) -> Result<usize, ArchiveError> {
    let files = list(storage, Folder::Full, ALL.start).await?;
    let mut backups = read_backups(storage, &files, &mut Problems::default()).await?;
    let kept = loop {
        let kept = plan::first_kept((&backups, setbacks), keep_from_us, present_us);
        let Some(place) = backups.iter().position(|backup| Some(backup.number) == kept) else {
            return Ok(0);
        };
        let backup = backups.remove(place);
        let is_oldest = files.first().is_some_and(|file| file.number == backup.number);
        if is_oldest || problems.note(check_restorable(storage, backup).await)?.is_some() {
            break backup.number;
        }
    };
    let (backups, mut needed) = (delete_before(storage, Folder::Full, kept).await, kept);
    if backups.is_err() {
        // A bucket can lock its younger files. The older ones still go.
        let left = list(storage, Folder::Full, ALL.start).await?;
        needed = left.first().map_or(ALL.start, |file| file.number.min(kept));
    }
    // A bucket lists all segments for this range. The newest one in it goes last, so without it nothing is left.
    let newest = storage.read(Folder::Changes.file(needed - 1), 0..1).await;
    if matches!(backups, Ok(0)) && newest.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        return Ok(0);
    }
    let segments = delete_before(storage, Folder::Changes, needed).await;
    Ok(backups? + segments? + delete_before(storage, Folder::Clock, needed).await?)
}

async fn delete_before(storage: &impl Storage, folder: Folder, end: u64) -> Result<usize, ArchiveError> {
    let files = listed(storage, folder, ALL.start..end).await?;
    let numbers = files.iter().map(|file| file.number).collect();
    let outcome = storage.delete(folder, numbers).await;
    outcome.map_err(failed("delete files in", folder.name()))?;
    Ok(files.len())
}

//! Checks of the engine's files that the engine itself uses without verification.
//!
//! A file `v<N>` lists the tables of version N. The file `current` names the valid version and contains the
//! checksum of its list (lsm-tree 3.1.10, `version/persist.rs`):
//! ```text
//! version: u64   checksum: u128   type of the checksum: u8, 0 is XXH3   (little-endian)
//! ```
//! The engine writes this checksum but never verifies it. It also deletes every table that the list does not
//! name, so a single wrong bit in the list would delete data. [`check_list`] therefore runs first. The engine
//! verifies the checksums of table blocks, but allocates memory according to a table's contents before it
//! verifies them: see [`Contents`].

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use raftkv_log::disk::Operation;
use xxhash_rust::xxh3::xxh3_128;

use super::engine::TABLES;
use super::value_folder;
use crate::error::{StoreError, fs_error};

/// File that names the valid list.
pub(super) const CURRENT: &str = "current";
const CURRENT_BYTES: usize = 8 + 16 + 1;
const XXH3: u8 = 0;
const MISSING: &str = "it is missing";

/// Prefixes of files that network file systems (NFS) or FUSE create when an open file is deleted.
const KEPT_WHILE_OPEN: [&str; 2] = [".nfs", ".fuse_hidden"];
/// Prefixes of files created by macOS; the engine ignores them.
const PASSED_OVER: [&str; 2] = [".DS_Store", "._"];

/// Content of the file `current`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Current {
    version: u64,
    checksum: u128,
}

impl Current {
    /// Reads the file; `None` if it does not exist, because the store is new.
    fn read(directory: &Path) -> Result<Option<Current>, StoreError> {
        let bytes = match fs::read(directory.join(CURRENT)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(fs_error(Operation::Read, "reading", &path_of(directory, CURRENT)))?,
        };
        let current = Current::decode(&bytes);
        current
            .map(Some)
            .ok_or_else(|| damaged(directory, CURRENT, "it does not name a list of tables"))
    }

    fn decode(bytes: &[u8]) -> Option<Current> {
        let mut rest = bytes;
        let current = Current {
            version: u64::from_le_bytes(take(&mut rest)?),
            checksum: u128::from_le_bytes(take(&mut rest)?),
        };
        (rest == [XXH3]).then_some(current)
    }
}

fn path_of(directory: &Path, file: &str) -> String {
    directory.join(file).display().to_string()
}

fn damaged(directory: &Path, file: &str, what: &str) -> StoreError {
    StoreError::Damaged {
        file: path_of(directory, file),
        offset: 0,
        what: format!("{what}; nothing was changed"),
    }
}

/// Content of a file `current` that names this list of tables.
pub(super) fn naming(version: u64, list: &[u8]) -> Vec<u8> {
    [&version.to_le_bytes()[..], &xxh3_128(list).to_le_bytes(), &[XXH3]].concat()
}

/// The version that `current` names; `None` if the file does not exist.
pub(super) fn version_on_disk(directory: &Path) -> Result<Option<u64>, StoreError> {
    Ok(Current::read(directory)?.map(|current| current.version))
}

/// Verifies the checksum of the valid list of tables. Returns the number of bytes read. The engine may
/// replace the list at the same time.
///
/// # Errors
/// [`StoreError::Damaged`], or an error of the file system.
pub(super) fn check_list(directory: &Path) -> Result<u64, StoreError> {
    loop {
        let Some(current) = Current::read(directory)? else {
            return Ok(0);
        };
        let list = format!("v{}", current.version);
        let found = match fs::read(directory.join(&list)) {
            Ok(bytes) if xxh3_128(&bytes) == current.checksum => {
                return Ok((CURRENT_BYTES + bytes.len()) as u64);
            }
            Ok(_) => damaged(directory, &list, "its checksum differs from the one in `current`"),
            Err(error) if error.kind() == io::ErrorKind::NotFound => damaged(directory, &list, MISSING),
            Err(error) => {
                return Err(fs_error(Operation::Read, "reading", &path_of(directory, &list))(
                    error,
                ));
            }
        };
        // The engine deletes a list only after `current` names a newer one.
        if Current::read(directory)? == Some(current) {
            return Err(found);
        }
    }
}

/// Sections of one of the engine's files, listed at the end of the file (crate sfa 1.0.0):
/// ```text
/// contents   "TOC!"   sections: u32   for each: position: u64   length: u64   length of its name: u16   name
/// trailer    "SFA!"   1: u8   0: u8   XXH3 of the contents: u128   their position: u64   their length: u64
/// ```
/// The engine allocates memory for the announced number of sections before it verifies the checksum.
pub(super) struct Contents(Vec<u8>);

impl Contents {
    const TRAILER: &[u8; 6] = b"SFA!\x01\x00";
    const TRAILER_BYTES: usize = 6 + 16 + 8 + 8;

    /// Reads the sections; `None` if they are damaged.
    pub(super) fn read(file: &File) -> io::Result<Option<Contents>> {
        let mut trailer = [0; Self::TRAILER_BYTES];
        let Some(end) = file.metadata()?.len().checked_sub(trailer.len() as u64) else {
            return Ok(None);
        };
        file.read_exact_at(&mut trailer, end)?;
        let mut rest = &trailer[..];
        let begins = take(&mut rest) == Some(*Self::TRAILER);
        let checksum = take(&mut rest).map(u128::from_le_bytes);
        let position = take(&mut rest).map_or(0, u64::from_le_bytes);
        let length = take(&mut rest).map_or(0, u64::from_le_bytes);
        if !begins || position.checked_add(length) != Some(end) {
            return Ok(None);
        }
        let mut contents = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
        file.read_exact_at(&mut contents, position)?;
        Ok((Some(xxh3_128(&contents)) == checksum).then_some(Contents(contents)))
    }

    /// Position and length of a section.
    pub(super) fn section(&self, name: &[u8]) -> Option<(u64, u64)> {
        let mut rest = self.0.get(8..)?;
        loop {
            let position = u64::from_le_bytes(take(&mut rest)?);
            let length = u64::from_le_bytes(take(&mut rest)?);
            let name_length = u16::from_le_bytes(take(&mut rest)?);
            let (found, others) = rest.split_at_checked(name_length.into())?;
            if found == name {
                return Some((position, length));
            }
            rest = others;
        }
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*taken)
}

/// The numbers in the names with this prefix, ascending.
pub(super) fn numbers_in(directory: &Path, prefix: &str) -> Result<Vec<u64>, StoreError> {
    let failed = |error| fs_error(Operation::Inspect, "listing", &directory.display().to_string())(error);
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed)?,
    };
    let mut numbers = Vec::new();
    for entry in entries {
        let name = entry.map_err(failed)?.file_name();
        numbers.extend(
            name.to_str()
                .and_then(|name| name.strip_prefix(prefix)?.parse::<u64>().ok()),
        );
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// Returns whether there is a table or a value file.
pub(super) fn has_data(directory: &Path) -> Result<bool, StoreError> {
    let has_tables = !numbers_in(&directory.join(TABLES), "")?.is_empty();
    Ok(has_tables || !value_folder::numbers_in(directory)?.is_empty())
}

/// A list which proves that `current` once named a later version than `version`. The next list proves nothing: it
/// is written before its commit.
pub(super) fn outdating(directory: &Path, version: u64) -> Result<Option<u64>, StoreError> {
    let newest = numbers_in(directory, "v")?.pop();
    Ok(newest.filter(|newest| newest.saturating_sub(version) > 1))
}

/// Numbers of the tables in the valid list.
fn listed(directory: &Path) -> Result<BTreeSet<u64>, StoreError> {
    let Some(version) = version_on_disk(directory)? else {
        // A new store would delete the data.
        if has_data(directory)? {
            return Err(damaged(directory, CURRENT, MISSING));
        }
        return Ok(BTreeSet::new());
    };
    if let Some(newer) = outdating(directory, version)? {
        let what = format!("it is an older copy: it names the list v{version}, but v{newer} exists");
        return Err(damaged(directory, CURRENT, &what));
    }
    let entries = entries_of(directory, version)?;
    Ok(entries.iter().filter_map(|entry| entry.number).collect())
}

/// Size of a table's entry in a list.
pub(super) const ENTRY_BYTES: usize = 8 + 1 + 16 + 8;

/// A table in a list.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listed {
    /// `None`: a damaged list has an entry that matches no file.
    pub(super) number: Option<u64>,
    /// Position of its run, from new to old.
    pub(super) run: usize,
    /// Sequence number of its ingestion, if it is in level 0.
    pub(super) ingestion: Option<u64>,
    /// Its checksum; `None`: the list is damaged, so the table was found by its checksum.
    pub(super) checksum: Option<u128>,
}

/// The entry of a table in an intact list.
#[derive(Clone, Copy, Debug)]
pub(super) struct Named {
    pub(super) number: u64,
    /// XXH3 of the whole file.
    pub(super) checksum: u128,
    pub(super) sequence_number: u64,
}

/// The runs of each level, from new to old.
type Levels = Vec<Vec<Vec<Named>>>;

/// The tables in a list whose checksum is verified, from new to old.
pub(super) fn entries_of(directory: &Path, version: u64) -> Result<Vec<Listed>, StoreError> {
    let levels = levels_of(directory, version)?.into_iter().enumerate();
    let runs = levels.flat_map(|(level, runs)| runs.into_iter().map(move |tables| (level, tables)));
    let entries = runs.enumerate().flat_map(|(run, (level, tables))| {
        tables.into_iter().map(move |table| Listed {
            number: Some(table.number),
            run,
            ingestion: (level == 0).then_some(table.sequence_number),
            checksum: Some(table.checksum),
        })
    });
    Ok(entries.collect())
}

/// Like [`entries_of`], but by level and run.
pub(super) fn levels_of(directory: &Path, version: u64) -> Result<Levels, StoreError> {
    let list = format!("v{version}");
    let read = || {
        let file = File::open(directory.join(&list))?;
        let Some((position, length)) =
            Contents::read(&file)?.and_then(|contents| contents.section(b"tables"))
        else {
            return Ok(None);
        };
        let mut tables = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
        file.read_exact_at(&mut tables, position)?;
        Ok(levels(&tables))
    };
    let levels = read().map_err(fs_error(Operation::Read, "reading", &path_of(directory, &list)))?;
    levels.ok_or_else(|| damaged(directory, &list, "it has no list of tables"))
}

/// The tables in a section `tables`:
/// ```text
/// levels: u8   for each: runs: u8   for each: tables: u32
///     for each: number: u64   0: u8   checksum: u128   sequence number: u64
/// ```
fn levels(mut section: &[u8]) -> Option<Levels> {
    let table = |rest: &mut &[u8]| {
        let number = u64::from_le_bytes(take(rest)?);
        take::<1>(rest)?;
        Some(Named {
            number,
            checksum: u128::from_le_bytes(take(rest)?),
            sequence_number: u64::from_le_bytes(take(rest)?),
        })
    };
    let run = |rest: &mut &[u8]| -> Option<Vec<_>> {
        (0..u32::from_le_bytes(take(rest)?))
            .map(|_| table(rest))
            .collect()
    };
    let level =
        |rest: &mut &[u8]| -> Option<Vec<_>> { (0..take::<1>(rest)?[0]).map(|_| run(rest)).collect() };
    let rest = &mut section;
    (0..take::<1>(rest)?[0]).map(|_| level(rest)).collect()
}

/// Checks the list, and that all its tables exist and end with valid bytes. Returns the files that file systems
/// keep for deleted open tables. Rejects any other file that is not a table; the engine would reject it
/// without naming it. Unlisted tables are ignored here, because the engine deletes them.
///
/// # Errors
/// [`StoreError::Damaged`], [`StoreError::UnexpectedFile`], or an error of the file system.
pub(super) fn check_files(directory: &Path) -> Result<Vec<PathBuf>, StoreError> {
    check_list(directory)?;
    let (mut missing, mut leftovers) = (listed(directory)?, Vec::new());
    let tables = directory.join(TABLES);
    let listing = |error| fs_error(Operation::Inspect, "listing", &tables.display().to_string())(error);
    let entries = match fs::read_dir(&tables) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        entries => Some(entries.map_err(listing)?),
    };
    for entry in entries.into_iter().flatten() {
        let entry = entry.map_err(listing)?;
        let (name, path) = (entry.file_name(), entry.path().display().to_string());
        let name = name.to_string_lossy();
        let is_file = !entry.file_type().map_err(listing)?.is_dir();
        let begins_with = |beginnings: &[&str]| beginnings.iter().any(|begin| name.starts_with(begin));
        if is_file && begins_with(&KEPT_WHILE_OPEN) {
            leftovers.push(entry.path());
        } else if is_file && let Ok(number) = name.parse::<u64>() {
            let contents = || Contents::read(&File::open(entry.path())?);
            if missing.remove(&number)
                && contents()
                    .map_err(fs_error(Operation::Read, "reading", &path))?
                    .is_none()
            {
                return Err(damaged(&tables, &name, "it does not end like a table"));
            }
        } else if !(is_file && begins_with(&PASSED_OVER)) {
            return Err(StoreError::UnexpectedFile { file: path });
        }
    }
    match missing.first() {
        Some(number) => Err(damaged(&tables, &number.to_string(), MISSING)),
        None => Ok(leftovers),
    }
}

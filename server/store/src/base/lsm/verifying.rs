//! Verification of whole tables against their checksums in the list (R101).
//!
//! The checksum of a block covers neither its file nor its position. So a reader accepts a valid block in the wrong
//! place, and only the checksum of the whole file shows it. A pointer has the checksum of its value, so value files
//! need no such check.

use std::fs::File;
use std::io::{self, Read as _};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use lsm_tree::compaction::{Choice, CompactionStrategy};
use lsm_tree::{AbstractTree, AnyTree, Table};
use raftkv_raft::simulation::planted;
use xxhash_rust::xxh3::Xxh3Default;

use super::engine::{LsmBase, TABLES};
use super::tables::{file_bytes, table_error};
use super::view::Held;
use super::{checksums, list};
use crate::error::StoreError;

/// Size of the tables that a start verifies before any read, in bytes.
const BYTES_AT_A_START: u64 = 128 << 20;
/// Size of one read, in bytes.
const READ_BYTES: u64 = 1 << 20;

/// Called between two reads with their size; it can end the verification.
pub(super) type Rest<'r> = &'r mut dyn FnMut(u64) -> ControlFlow<()>;

/// An open table with the checksum that its list has.
pub(super) struct Unverified {
    file: File,
    path: PathBuf,
    checksum: u128,
}

impl Unverified {
    pub(super) fn open(path: &Path, checksum: u128) -> Result<Unverified, StoreError> {
        Ok(Unverified {
            file: File::open(path).map_err(|error| table_error(path, error.into()))?,
            path: path.to_owned(),
            checksum,
        })
    }

    pub(super) fn of(table: &Table) -> Result<Unverified, StoreError> {
        Unverified::open(&table.path, table.checksum().into_u128())
    }

    /// Reads the whole file.
    pub(super) fn verify(self) -> Result<(), StoreError> {
        self.verify_resting(&mut |_| ControlFlow::Continue(())).map(drop)
    }

    /// Returns the true checksum.
    fn verify_resting(&self, rest: Rest<'_>) -> Result<ControlFlow<(), u128>, StoreError> {
        let (mut hash, mut buffer) = (Xxh3Default::new(), Vec::with_capacity(READ_BYTES as usize));
        loop {
            buffer.clear();
            let read = (&self.file).take(READ_BYTES).read_to_end(&mut buffer);
            read.map_err(|error| self.unreadable(error))?;
            hash.update(&buffer);
            if (buffer.len() as u64) < READ_BYTES {
                break;
            }
            if rest(READ_BYTES).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        if checksums::is_listed(&self.path, self.checksum, hash.digest128()) {
            return Ok(ControlFlow::Continue(hash.digest128()));
        }
        Err(StoreError::Damaged {
            file: self.path.display().to_string(),
            offset: 0,
            what: "the checksum of the whole file differs from the one in the list of tables".to_owned(),
        })
    }

    fn unreadable(&self, error: io::Error) -> StoreError {
        table_error(&self.path, error.into())
    }

    /// Verifies the table, and notes its true checksum if it needs that.
    fn verify_and_note(&self, needs_note: bool, rest: Rest<'_>) -> Result<ControlFlow<()>, StoreError> {
        let ControlFlow::Continue(found) = self.verify_resting(rest)? else {
            return Ok(ControlFlow::Break(()));
        };
        if needs_note && let Err(error) = checksums::note(&self.path, self.checksum, found) {
            tracing::debug!(%error, file = %self.path.display(), "the checksum of a table is not noted");
        }
        Ok(ControlFlow::Continue(()))
    }
}

fn needs_note(table: &Table) -> bool {
    file_bytes(table) >= checksums::BUFFER_BYTES
        && checksums::noted(&table.path, table.checksum().into_u128()).is_none()
}

/// Verifies as many tables of a store that is not open as a start has time for, from new to old.
pub(super) fn verify_at_a_start(directory: &Path) -> Result<(), StoreError> {
    planted!("table_not_verified_at_a_start" => return Ok(()));
    let Some(version) = list::version_on_disk(directory)? else {
        return Ok(());
    };
    let mut left_bytes = BYTES_AT_A_START;
    for named in list::levels_of(directory, version)?.iter().flatten().flatten() {
        let table = Unverified::open(
            &directory.join(TABLES).join(named.number.to_string()),
            named.checksum,
        )?;
        let metadata = table.file.metadata().map_err(|error| table.unreadable(error))?;
        if let Some(left) = left_bytes.checked_sub(metadata.len()) {
            left_bytes = left;
            table.verify()?;
        }
    }
    Ok(())
}

/// The tables that the next compaction would merge; without a strategy, all. It would give their rows new checksums.
pub(super) fn inputs(tree: &AnyTree, strategy: Option<&dyn CompactionStrategy>) -> Vec<Table> {
    planted!("table_not_verified_before_a_merge" => return Vec::new());
    let version = tree.current_version();
    let tables = version.iter_tables().cloned();
    // Only one compaction runs at a time, so the engine's state is the default one.
    match strategy.map(|strategy| strategy.choose(&version, tree.tree_config(), &Default::default())) {
        None => tables.collect(),
        Some(Choice::Merge(input)) => tables.filter(|it| input.table_ids.contains(&it.id())).collect(),
        Some(Choice::DoNothing | Choice::Move(_) | Choice::Drop(_)) => Vec::new(),
    }
}

/// Verifies tables that no other thread deletes.
pub(super) fn verify_all(tables: &[Table], rest: Rest<'_>) -> Result<ControlFlow<()>, StoreError> {
    for table in tables {
        if Unverified::of(table)?.verify_resting(rest)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Reads back the large tables that are not among those from `before`, and notes their true checksums. The change has
/// committed, so a failure is left to the next verification of the table.
pub(super) fn note_new_tables(newest: &Held, before: &[u64]) {
    let numbers = newest.tables().iter().flatten();
    let new = numbers.filter(|number| !before.contains(number));
    for table in new
        .filter_map(|number| newest.table(*number))
        .filter(|table| needs_note(table))
    {
        let mut go_on = |_| ControlFlow::Continue(());
        if let Err(error) = Unverified::of(table).and_then(|table| table.verify_and_note(true, &mut go_on)) {
            tracing::warn!("a new table was not verified: {}", error.damage());
        }
    }
}

impl LsmBase {
    /// Verifies all present tables against their checksums in the list, from new to old. Calls `rest` with the number
    /// of bytes between two reads; the call can end the check. Only one replaced table stays on disk for it.
    ///
    /// # Errors
    /// Damage, or an error of the file system.
    pub fn check_tables(&self, rest: &mut dyn FnMut(u64) -> ControlFlow<()>) -> Result<(), StoreError> {
        let numbers = self.newest().tables().concat();
        for number in numbers {
            // A table that is gone was verified by its compaction.
            let open = |table: &Table| Unverified::of(table).map(|open| (open, needs_note(table)));
            let Some((table, needs_note)) = self.newest().table(number).map(open).transpose()? else {
                continue;
            };
            if table.verify_and_note(needs_note, rest)?.is_break() {
                break;
            }
        }
        Ok(())
    }
}

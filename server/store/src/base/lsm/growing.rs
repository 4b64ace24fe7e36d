//! Syncs tables while they are being written.
//!
//! The engine writes a table through the page cache and syncs it once at the end. Tens of megabytes then
//! reach the disk at once, and each sync of the log, also of other nodes on the same disk, has to wait for
//! them. Here the file is synced separately after each megabyte, which keeps these waits short.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::engine::TABLES;

/// Amount of data between two syncs, in bytes.
pub(super) const BYTES_A_SYNC: usize = 1 << 20;

/// Tables created since this value was created.
pub(super) struct GrowingTables {
    directory: PathBuf,
    /// The last table that existed before.
    last_before: Option<u64>,
    /// Length of each newer table at its last sync.
    synced: BTreeMap<u64, u64>,
    unsynced_bytes: usize,
}

impl GrowingTables {
    /// Creates the value for the engine in `directory`.
    pub(super) fn new(directory: &Path) -> io::Result<GrowingTables> {
        let directory = directory.join(TABLES);
        let last_before = numbers(&directory)?.into_iter().max();
        Ok(GrowingTables {
            directory,
            last_before,
            synced: BTreeMap::new(),
            unsynced_bytes: 0,
        })
    }

    /// Records that `bytes` more were passed to the engine, and syncs if necessary.
    pub(super) fn wrote(&mut self, bytes: usize) -> io::Result<()> {
        self.unsynced_bytes += bytes;
        // A single sync of a table took 20 to 26 ms and delayed all logs on the disk. With 1 million keys and
        // 256 clients, syncs in steps reduce the 99.9th percentile of puts from 50 to 20 ms.
        if self.unsynced_bytes < BYTES_A_SYNC {
            return Ok(());
        }
        self.unsynced_bytes = 0;
        self.sync()
    }

    fn sync(&mut self) -> io::Result<()> {
        for number in numbers(&self.directory)? {
            if Some(number) <= self.last_before {
                continue;
            }
            match self.sync_table(number) {
                // The table was merged or deleted after it was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                done => done?,
            }
        }
        Ok(())
    }

    /// Syncs a table if it has grown. Otherwise it is complete, and the engine has synced it.
    fn sync_table(&mut self, number: u64) -> io::Result<()> {
        let path = self.directory.join(number.to_string());
        let length = fs::metadata(&path)?.len();
        if self.synced.insert(number, length) != Some(length) && length > 0 {
            File::open(path)?.sync_data()?;
        }
        Ok(())
    }
}

fn numbers(directory: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory)? {
        numbers.extend(
            entry?
                .file_name()
                .to_str()
                .and_then(|name| name.parse::<u64>().ok()),
        );
    }
    Ok(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_grows_is_synced_a_piece_at_a_time_and_what_was_there_is_left_alone() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let table = |number: u64| directory.path().join(TABLES).join(number.to_string());
        let write = |number, bytes| fs::write(table(number), vec![1; bytes]).expect("it can be written");
        fs::create_dir(directory.path().join(TABLES)).expect("it is new");
        write(4, 100);
        let mut tables = GrowingTables::new(directory.path()).expect("there are tables");
        write(4, 200);
        write(5, 300);
        tables.wrote(BYTES_A_SYNC - 1).expect("no need to look");
        assert_eq!(tables.synced, BTreeMap::new());
        tables.wrote(1).expect("both are there");
        assert_eq!(tables.synced, BTreeMap::from([(5, 300)]));
        write(5, 400);
        write(6, 10);
        tables.wrote(BYTES_A_SYNC).expect("all are there");
        assert_eq!(tables.synced, BTreeMap::from([(5, 400), (6, 10)]));
        fs::remove_file(table(5)).expect("it is there");
        tables.wrote(BYTES_A_SYNC).expect("a deleted table is skipped");
    }
}

//! A second LSM store that starts with the files of the first, through hard links.
//!
//! Tables and value files never change once a version names them, and each store deletes only its own names. So
//! the stores are independent, and the fork takes space only for its later changes.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use raftkv_log::disk::Operation;

use super::config::BaseConfig;
use super::engine::{LsmBase, TABLES};
use super::list::{CURRENT, naming};
use super::value_folder::VALUE_FILES;
use super::version::Version;
use super::view::Held;
use crate::error::{StoreError, fs_error, io_error};

impl LsmBase {
    /// Creates an LSM store with the present rows of this one in `directory`, which must not exist and must be
    /// on the same file system. Ingestions and compactions continue.
    ///
    /// # Errors
    /// If the file system fails or has no hard links. The caller must then remove `directory`.
    pub fn fork(&self, directory: &Path, config: &BaseConfig) -> Result<LsmBase, StoreError> {
        let name = directory.display().to_string();
        // The view keeps its files from being deleted.
        let (held, list) = self.newest_with_list()?;
        link(self.directory(), directory, &held, &list).map_err(io_error("linking files into", &name))?;
        let fork = LsmBase::open(directory, config)?;
        // The checksum of the list was computed from what was read, so it proves nothing.
        if fork.newest().tables() != held.tables() {
            return Err(StoreError::Engine {
                action: "forking",
                what: "the list of tables on disk differs from the one in use".to_owned(),
            });
        }
        Ok(fork)
    }

    /// The newest version, and the content of its list of tables.
    fn newest_with_list(&self) -> Result<(Arc<Held>, Vec<u8>), StoreError> {
        loop {
            let held = self.current()?;
            let name = format!("v{}", held.version());
            match fs::read(self.directory().join(&name)) {
                Ok(list) => return Ok((held, list)),
                // The engine deletes a list once there is a newer one.
                Err(_) if self.current()?.version() != held.version() => {}
                Err(error) => return Err(fs_error(Operation::Read, "reading", &name)(error)),
            }
        }
    }
}

/// Fills `to` with the files of a version, durably.
fn link(from: &Path, to: &Path, held: &Held, list: &[u8]) -> io::Result<()> {
    raftkv_log::disk::create_private_directory(to)?;
    let tables: Vec<&u64> = held.tables().iter().flatten().collect();
    for (kind, numbers) in [
        (TABLES, tables),
        (VALUE_FILES, held.value_files().keys().collect()),
    ] {
        // Builds of cluster version 1 know no directory for value files.
        if kind == VALUE_FILES && numbers.is_empty() {
            continue;
        }
        let (from, to) = (from.join(kind), to.join(kind));
        fs::create_dir(&to)?;
        for name in numbers.iter().map(ToString::to_string) {
            fs::hard_link(from.join(&name), to.join(&name))?;
        }
        File::open(to)?.sync_all()?;
    }
    let current = naming(held.version(), list);
    for (name, content) in [
        (format!("v{}", held.version()), list),
        (CURRENT.to_owned(), &current),
    ] {
        let mut file = File::create_new(to.join(name))?;
        file.write_all(content)?;
        file.sync_all()?;
    }
    File::open(to)?.sync_all()
}

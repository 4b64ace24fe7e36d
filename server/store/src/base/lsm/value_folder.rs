//! File operations on the value files of one LSM store. The simulator replaces them, and runs all code above them.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lsm_tree::{DescriptorTable, TreeId};
use raftkv_log::disk::Operation;

use crate::error::{StoreError, fs_error};

/// Directory with the value files, below the engine's main directory. It is created with the first file.
pub(super) const VALUE_FILES: &str = "values";

/// Files that have numbers as names.
pub(in crate::base) trait Folder {
    /// A file that is being written.
    type File;

    /// Name of a file, for messages.
    fn name(&self, number: u64) -> String;
    /// Numbers of all files.
    fn numbers(&self) -> Result<Vec<u64>, StoreError>;
    /// Creates an empty file. Its name is durable after [`Folder::sync`].
    fn create(&self, number: u64) -> io::Result<Self::File>;
    /// Appends `bytes` and makes them durable.
    fn append(&self, file: &mut Self::File, bytes: &[u8]) -> io::Result<()>;
    /// Makes the names of the files durable, and that of their directory.
    fn sync(&self) -> io::Result<()>;
    /// Fills `buffer` from `offset` on.
    fn read_at(&self, number: u64, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Length of a file, in bytes.
    fn length(&self, number: u64) -> io::Result<u64>;
    /// Deletes a file.
    fn remove(&self, number: u64) -> io::Result<()>;
}

/// The directory [`VALUE_FILES`] of an engine.
pub(in crate::base) struct RealFolder {
    /// The engine's main directory.
    pub(super) parent: PathBuf,
    pub(super) tree: TreeId,
    /// Open files. The limit is shared with the tables.
    pub(super) descriptors: Arc<DescriptorTable>,
}

impl RealFolder {
    fn path_of(&self, number: u64) -> PathBuf {
        self.parent.join(VALUE_FILES).join(number.to_string())
    }

    fn open(&self, number: u64) -> io::Result<Arc<File>> {
        let id = (self.tree, number).into();
        if let Some(file) = self.descriptors.access_for_blob_file(&id) {
            return Ok(file);
        }
        let file = Arc::new(File::open(self.path_of(number))?);
        self.descriptors.insert_for_blob_file(id, Arc::clone(&file));
        Ok(file)
    }
}

impl Folder for RealFolder {
    type File = File;

    fn name(&self, number: u64) -> String {
        self.path_of(number).display().to_string()
    }

    fn numbers(&self) -> Result<Vec<u64>, StoreError> {
        numbers_in(&self.parent)
    }

    fn create(&self, number: u64) -> io::Result<File> {
        match fs::create_dir(self.parent.join(VALUE_FILES)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => created?,
        }
        File::create_new(self.path_of(number))
    }

    fn append(&self, file: &mut File, bytes: &[u8]) -> io::Result<()> {
        file.write_all(bytes)?;
        file.sync_data()
    }

    fn sync(&self) -> io::Result<()> {
        File::open(self.parent.join(VALUE_FILES))?.sync_all()?;
        File::open(&self.parent)?.sync_all()
    }

    fn read_at(&self, number: u64, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.open(number)?.read_exact_at(buffer, offset)
    }

    fn length(&self, number: u64) -> io::Result<u64> {
        Ok(fs::metadata(self.path_of(number))?.len())
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        self.descriptors.remove_for_blob_file(&(self.tree, number).into());
        fs::remove_file(self.path_of(number))
    }
}

/// Numbers of the value files of the engine in `directory`.
pub(super) fn numbers_in(directory: &Path) -> Result<Vec<u64>, StoreError> {
    let list = || -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(directory.join(VALUE_FILES))? {
            let name = entry?.file_name();
            numbers.extend(name.to_str().and_then(|name| name.parse::<u64>().ok()));
        }
        Ok(numbers)
    };
    match list() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(fs_error(Operation::Inspect, "listing", VALUE_FILES)),
    }
}

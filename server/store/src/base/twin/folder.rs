//! Value files on a simulated disk.

use std::io;

use raftkv_log::disk::{Disk, DiskFile, SimulatedDisk, SimulatedFile};

use crate::base::lsm::value_folder::Folder;
use crate::error::{StoreError, io_error};

impl Folder for SimulatedDisk {
    type File = SimulatedFile;

    fn name(&self, number: u64) -> String {
        format!("values/{number}")
    }

    fn numbers(&self) -> Result<Vec<u64>, StoreError> {
        let names = self.list().map_err(io_error("listing", "values"))?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    fn create(&self, number: u64) -> io::Result<SimulatedFile> {
        Disk::create(self, &number.to_string())
    }

    fn append(&self, file: &mut SimulatedFile, bytes: &[u8]) -> io::Result<()> {
        file.write_all_at(bytes, file.len()?)?;
        file.sync_data()
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_directory()
    }

    fn read_at(&self, number: u64, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.open(&number.to_string())?.read_exact_at(buffer, offset)
    }

    fn length(&self, number: u64) -> io::Result<u64> {
        self.open(&number.to_string())?.len()
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        Disk::remove(self, &number.to_string())
    }
}

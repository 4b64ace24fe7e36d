//! Small files with a checksum, which are always replaced as a whole.
//!
//! ```text
//! offset  size
//!      0     8  magic
//!      8     2  format version; missing in files without versions
//!               fields, each of fixed length
//!               text, UTF-8, up to the checksum; most files have none
//!            4  CRC-32C of everything before
//! ```
//! All numbers are little-endian. Each user of this module defines its fields as a struct.

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::{Disk, DiskFile};

const CHECKSUM_BYTES: usize = 4;
/// Maximum size of a file; a larger one is damaged, and no memory is allocated for it.
const MAX_FILE_BYTES: usize = 4096;
/// Maximum length of the text, with space for all other parts.
pub const MAX_TEXT_BYTES: usize = 4000;

/// Errors of a small file.
#[derive(Debug, Error)]
pub enum SmallFileError {
    /// Reading or writing failed.
    #[error("{action} the file {file} failed: {source}")]
    Io {
        /// The failed action.
        action: &'static str,
        /// Name of the file.
        file: &'static str,
        /// Error of the system.
        source: io::Error,
    },
    /// The content is invalid.
    #[error("the file {file} is damaged ({what}): {remedy}")]
    Damaged {
        /// Name of the file.
        file: &'static str,
        /// Description of the damage.
        what: &'static str,
        /// Advice for the operator.
        remedy: &'static str,
    },
    /// The file was written by a newer version of the program.
    #[error(
        "the file {file} has format version {found}, this program reads up to {supported}: start the newer program"
    )]
    NewerFormat {
        /// Name of the file.
        file: &'static str,
        /// Format version of the file.
        found: u16,
        /// The latest format version that this program reads.
        supported: u16,
    },
}

/// Name and format of a small file.
pub struct SmallFile {
    /// Name in the data directory.
    pub name: &'static str,
    /// Name of the new file until it is durable.
    pub temporary_name: &'static str,
    /// First bytes of the file.
    pub magic: &'static [u8; 8],
    /// `None`: the file has no version field.
    pub version: Option<u16>,
    /// Advice for the operator if the file is damaged.
    pub remedy: &'static str,
}

impl SmallFile {
    /// Reads fields and text; `None`: the file does not exist.
    pub fn read<T: DeserializeOwned>(&self, disk: &impl Disk) -> Result<Option<(T, String)>, SmallFileError> {
        let Some(bytes) = self.bytes(disk)? else {
            return Ok(None);
        };
        // The file may exist only in the page cache, if a process died between rename and sync (R36).
        disk.sync_directory()
            .map_err(self.failed("syncing the directory of"))?;
        self.decode(&bytes).map(Some)
    }

    /// Like [`SmallFile::read`], for a file that this process has read or written before. It makes no sync.
    pub fn read_again<T: DeserializeOwned>(
        &self,
        disk: &impl Disk,
    ) -> Result<Option<(T, String)>, SmallFileError> {
        self.bytes(disk)?.map(|bytes| self.decode(&bytes)).transpose()
    }

    fn bytes(&self, disk: &impl Disk) -> Result<Option<Vec<u8>>, SmallFileError> {
        let file = match disk.open(self.name) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.failed("opening")(error)),
        };
        let length = file.len().map_err(self.failed("measuring"))?;
        let mut bytes = vec![0; length.min(MAX_FILE_BYTES as u64 + 1) as usize];
        file.read_exact_at(&mut bytes, 0)
            .map_err(self.failed("reading"))?;
        Ok(Some(bytes))
    }

    /// Durably replaces the file. A crash at any point leaves the old file or the new one. The temporary file
    /// of an earlier attempt is removed.
    ///
    /// # Errors
    /// When the disk fails; then either file may be in place.
    pub fn replace(
        &self,
        disk: &impl Disk,
        fields: &impl Serialize,
        text: &str,
    ) -> Result<(), SmallFileError> {
        match disk.remove(self.temporary_name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(self.failed("removing an unfinished copy of")(error));
            }
            Ok(()) | Err(_) => {}
        }
        let file = disk
            .create(self.temporary_name)
            .map_err(self.failed("creating"))?;
        file.write_all_at(&self.encode(fields, text), 0)
            .map_err(self.failed("writing"))?;
        file.sync_data().map_err(self.failed("syncing"))?;
        disk.rename(self.temporary_name, self.name)
            .map_err(self.failed("renaming"))?;
        disk.sync_directory()
            .map_err(self.failed("syncing the directory of"))
    }

    /// Durably removes the file, if it exists.
    pub fn remove(&self, disk: &impl Disk) -> Result<(), SmallFileError> {
        match disk.remove(self.name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(self.failed("removing")(error));
            }
            Ok(()) | Err(_) => {}
        }
        disk.sync_directory()
            .map_err(self.failed("syncing the directory of"))
    }

    /// Error for a failed action on the file.
    pub fn failed(&self, action: &'static str) -> impl Fn(io::Error) -> SmallFileError + use<> {
        let file = self.name;
        move |source| SmallFileError::Io { action, file, source }
    }

    /// Error for invalid content.
    pub fn damaged(&self, what: &'static str) -> SmallFileError {
        let (file, remedy) = (self.name, self.remedy);
        SmallFileError::Damaged { file, what, remedy }
    }

    /// Encodes the whole file.
    pub fn encode(&self, fields: &impl Serialize, text: &str) -> Vec<u8> {
        let mut bytes = self.magic.to_vec();
        bytes.extend(self.version.into_iter().flat_map(u16::to_le_bytes));
        bytes = postcard::to_extend(fields, bytes).expect("plain fields always encode");
        bytes.extend_from_slice(text.as_bytes());
        bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// Decodes fields and text.
    pub fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<(T, String), SmallFileError> {
        if bytes.len() > MAX_FILE_BYTES {
            return Err(self.damaged("it is too long"));
        }
        let short = || self.damaged("it is too short");
        let (body, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or_else(short)?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
            return Err(self.damaged("its checksum does not match"));
        }
        let mut rest = body
            .strip_prefix(self.magic)
            .ok_or_else(|| self.damaged("it is a file of another kind"))?;
        if let Some(supported) = self.version {
            let (version, fields) = rest.split_first_chunk().ok_or_else(short)?;
            let found = u16::from_le_bytes(*version);
            if found != supported {
                let file = self.name;
                return Err(SmallFileError::NewerFormat {
                    file,
                    found,
                    supported,
                });
            }
            rest = fields;
        }
        let (fields, text) = postcard::take_from_bytes(rest).map_err(|_| short())?;
        let text = std::str::from_utf8(text).map_err(|_| self.damaged("its text is not UTF-8"))?;
        Ok((fields, text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{RealDisk, SimulatedDisk};

    const FILE: SmallFile = SmallFile {
        name: "file",
        temporary_name: "file.new",
        magic: b"RAFTKV__",
        version: Some(1),
        remedy: "replace it",
    };

    fn read(disk: &impl Disk) -> Option<(u8, String)> {
        FILE.read(disk).unwrap()
    }

    #[test]
    fn a_file_is_replaced_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        disk.create(FILE.temporary_name).unwrap();
        assert_eq!(read(&disk), None, "the temporary file does not count");
        for fields in [1, 2_u8] {
            FILE.replace(&disk, &fields, "text").unwrap();
            assert_eq!(read(&disk), Some((fields, "text".to_owned())));
        }
        FILE.remove(&disk).unwrap();
        FILE.remove(&disk).unwrap();
        assert_eq!(read(&disk), None);
    }

    #[test]
    fn a_crash_leaves_all_of_it_or_nothing() {
        for calls in 0..10_u64 {
            let disk = SimulatedDisk::new(calls);
            disk.crash_after(calls);
            let replaced = FILE.replace(&disk, &1_u8, "text");
            disk.power_lost();
            let found = read(&disk);
            assert!(found.is_some() || replaced.is_err(), "call {calls}");
            assert!(
                found.is_none_or(|found| found == (1, "text".to_owned())),
                "call {calls}"
            );
        }
    }

    #[test]
    fn d05_every_flipped_bit_is_found() {
        let is_refused = |bytes: &[u8]| FILE.decode::<u8>(bytes).is_err();
        let bytes = FILE.encode(&1_u8, "text");
        assert!(!is_refused(&bytes));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(is_refused(&damaged), "bit {bit}");
        }
        for length in 0..bytes.len() {
            assert!(is_refused(&bytes[..length]), "cut to {length} bytes");
        }
        assert!(is_refused(&[0; MAX_FILE_BYTES + 1]), "too long");
    }
}

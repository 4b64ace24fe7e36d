//! Value files: the values of the key space [`VALUES`], which compactions of the tree do not copy.
//!
//! The row of such a value in the tree is a [`Pointer`]. A file is written once, and is durable before the
//! ingestion that points to it commits. All numbers are little-endian.
//! ```text
//! values/<N>   magic "raftkvVF"   format version: u64   N: u64   values, one after the other
//! pointer      N: u64   offset: u32   stored length: u32   length: u32   CRC-32C of the stored bytes: u32
//! ```
//! A value whose stored length is less than its length is a block of LZ4. The tree also has a row with the
//! [`FileState`] of each file, in the key space [`FILE_STATES`]. Files without such a row are leftovers.
//!
//! [`VALUES`]: crate::base::VALUES

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::{Buf, BufMut, Bytes};
use raftkv_log::disk::Operation;
use raftkv_raft::simulation::planted;
use serde::{Deserialize, Serialize};

use super::failures::{Work, engine_error};
use super::growing::BYTES_A_SYNC;
use super::value_folder::{Folder, VALUE_FILES};
use crate::compression::{Compressor, decompress};
use crate::error::{StoreError, fs_error};

/// Key space of the states of the files, by number (big-endian). Views do not show it.
pub(in crate::base) const FILE_STATES: u8 = 255;

const MAGIC: &[u8; 8] = b"raftkvVF";
const FORMAT_VERSION: u64 = 1;
const HEADER_BYTES: usize = 24;
const POINTER_BYTES: usize = 24;

/// Position and checksum of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::base) struct Pointer {
    pub(super) file: u64,
    offset: u32,
    pub(super) stored_bytes: u32,
    plain_bytes: u32,
    checksum: u32,
}

impl Pointer {
    pub(super) fn encode(self) -> Bytes {
        let mut row = Vec::with_capacity(POINTER_BYTES);
        row.put_u64_le(self.file);
        for number in [self.offset, self.stored_bytes, self.plain_bytes, self.checksum] {
            row.put_u32_le(number);
        }
        row.into()
    }

    pub(super) fn decode(mut row: &[u8]) -> Result<Pointer, StoreError> {
        if row.len() != POINTER_BYTES {
            return Err(inconsistent("a pointer to a value has the wrong length"));
        }
        Ok(Pointer {
            file: row.get_u64_le(),
            offset: row.get_u32_le(),
            stored_bytes: row.get_u32_le(),
            plain_bytes: row.get_u32_le(),
            checksum: row.get_u32_le(),
        })
    }
}

/// Error for rows of the tree that do not match the value files.
pub(super) fn inconsistent(what: &str) -> StoreError {
    StoreError::Engine {
        action: "reading its list of value files",
        what: what.to_owned(),
    }
}

/// Content of a value file in one version of the tree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::base) struct FileState {
    /// Size of all values in the file, in bytes.
    pub(super) bytes: u64,
    /// Number and size of the values that rows point to.
    pub(super) live_values: u64,
    pub(super) live_bytes: u64,
    /// Keys of the first and the last value.
    pub(super) first: Bytes,
    pub(super) last: Bytes,
}

impl FileState {
    pub(super) fn key(file: u64) -> Bytes {
        [&[FILE_STATES][..], &file.to_be_bytes()].concat().into()
    }

    pub(super) fn encode(&self) -> Bytes {
        let encoded = postcard::to_allocvec(self);
        encoded.expect("numbers and bytes always encode").into()
    }

    /// Decodes a row, and returns the number of the file with its state.
    pub(super) fn decode(key: &[u8], value: &[u8]) -> Result<(u64, FileState), StoreError> {
        let number = key[1..].try_into().ok().map(u64::from_be_bytes);
        let state = number.zip(postcard::from_bytes(value).ok());
        state.ok_or_else(|| inconsistent("the state of a file cannot be decoded"))
    }

    /// Length of the file, in bytes.
    pub(super) fn file_bytes(&self) -> u64 {
        HEADER_BYTES as u64 + self.bytes
    }
}

/// The value files of an LSM store.
pub(in crate::base) struct ValueDirectory<F> {
    folder: F,
    next_number: AtomicU64,
    /// Size at which a file is complete, in bytes.
    pub(super) file_bytes: u64,
}

impl<F: Folder> ValueDirectory<F> {
    /// Opens the value files in `folder`.
    pub(in crate::base) fn open(folder: F, file_bytes: u64) -> Result<ValueDirectory<F>, StoreError> {
        let highest = folder.numbers()?.into_iter().max();
        Ok(ValueDirectory {
            folder,
            next_number: AtomicU64::new(highest.map_or(0, |highest| highest + 1)),
            // Offsets have 32 bits.
            file_bytes: file_bytes.min(1 << 30),
        })
    }

    /// Deletes the files for which `is_used` returns false. No file may be written at the same time.
    pub(in crate::base) fn remove_unused(&self, is_used: impl Fn(u64) -> bool) -> Result<(), StoreError> {
        for number in self.folder.numbers()? {
            if is_used(number) {
                continue;
            }
            match self.folder.remove(number) {
                // The last view of the file was dropped after the listing.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.map_err(fs_error(
                    Operation::Write,
                    "removing unused files from",
                    VALUE_FILES,
                ))?,
            }
        }
        Ok(())
    }

    fn create(&self) -> io::Result<(u64, F::File)> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        Ok((number, self.folder.create(number)?))
    }
}

fn header(number: u64) -> Vec<u8> {
    [*MAGIC, FORMAT_VERSION.to_le_bytes(), number.to_le_bytes()].concat()
}

/// A complete value file, shared by all views that point to it.
pub(in crate::base) struct ValueFile<F: Folder> {
    number: u64,
    directory: Arc<ValueDirectory<F>>,
    /// Set when the newest version no longer has the file. The last view then deletes it.
    is_obsolete: AtomicBool,
}

impl<F: Folder> ValueFile<F> {
    pub(super) fn new(number: u64, directory: &Arc<ValueDirectory<F>>) -> ValueFile<F> {
        ValueFile {
            number,
            directory: Arc::clone(directory),
            is_obsolete: AtomicBool::new(false),
        }
    }

    pub(super) fn mark_obsolete(&self) {
        self.is_obsolete.store(true, Ordering::Release);
    }

    pub(super) fn name(&self) -> String {
        self.directory.folder.name(self.number)
    }

    fn damaged(&self, offset: u64, what: &str) -> StoreError {
        StoreError::Damaged {
            file: self.name(),
            offset,
            what: what.to_owned(),
        }
    }

    fn read_at(&self, offset: u64, length: usize) -> Result<Vec<u8>, StoreError> {
        let mut bytes = vec![0; length];
        let read = self.directory.folder.read_at(self.number, &mut bytes, offset);
        read.map_err(|error| self.unreadable(offset, error))?;
        Ok(bytes)
    }

    fn unreadable(&self, offset: u64, error: io::Error) -> StoreError {
        match error.kind() {
            io::ErrorKind::NotFound => self.damaged(0, "it is missing"),
            io::ErrorKind::UnexpectedEof => self.damaged(offset, "it is truncated"),
            _ => fs_error(Operation::Read, "reading", &self.name())(error),
        }
    }

    /// Checks the length of the file, without reading it.
    pub(super) fn check_length(&self, state: &FileState) -> Result<(), StoreError> {
        let last = state.file_bytes() - 1;
        match self.directory.folder.length(self.number) {
            Ok(length) if length > last => Ok(()),
            Ok(_) => Err(self.unreadable(last, io::ErrorKind::UnexpectedEof.into())),
            Err(error) => Err(self.unreadable(last, error)),
        }
    }

    /// Checks the header and the length of the file.
    pub(super) fn check(&self, state: &FileState) -> Result<(), StoreError> {
        if self.read_at(0, HEADER_BYTES)? != header(self.number) {
            return Err(self.damaged(0, "the header is wrong"));
        }
        self.check_length(state)
    }

    /// Reads and verifies a value in its stored form.
    pub(super) fn read_stored(&self, pointer: Pointer) -> Result<Vec<u8>, StoreError> {
        let stored = self.read_at(pointer.offset.into(), pointer.stored_bytes as usize)?;
        if crc32c::crc32c(&stored) != pointer.checksum {
            return Err(self.damaged(pointer.offset.into(), "a value's checksum is wrong"));
        }
        Ok(stored)
    }

    /// Reads and verifies a value.
    pub(super) fn read(&self, pointer: Pointer) -> Result<Bytes, StoreError> {
        let stored = self.read_stored(pointer)?;
        if pointer.stored_bytes == pointer.plain_bytes {
            return Ok(stored.into());
        }
        let plain = decompress(&stored, pointer.plain_bytes as usize);
        plain.map_err(|what| self.damaged(pointer.offset.into(), what))
    }
}

impl<F: Folder> Drop for ValueFile<F> {
    fn drop(&mut self) {
        if !*self.is_obsolete.get_mut() {
            return;
        }
        if let Err(error) = self.directory.folder.remove(self.number)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(file = self.name(), %error, "an unused value file stays until the next start");
        }
    }
}

/// Writes values to new files, in ascending order of their keys.
pub(super) struct ValueWriter<F: Folder> {
    directory: Arc<ValueDirectory<F>>,
    open: Option<(u64, F::File)>,
    /// Data that is not in the open file yet.
    buffer: Vec<u8>,
    compressor: Compressor,
    written: BTreeMap<u64, FileState>,
}

fn writing_failed(error: io::Error) -> StoreError {
    engine_error(Work::Write, "writing values")(error.into())
}

impl<F: Folder> ValueWriter<F> {
    pub(super) fn new(directory: &Arc<ValueDirectory<F>>) -> ValueWriter<F> {
        ValueWriter {
            directory: Arc::clone(directory),
            open: None,
            buffer: Vec::new(),
            compressor: Compressor::default(),
            written: BTreeMap::new(),
        }
    }

    /// Adds a value, compressed if that saves space. `compressed` is that form, if the caller has it.
    pub(super) fn add(
        &mut self,
        key: &Bytes,
        value: &[u8],
        compressed: Option<&[u8]>,
    ) -> Result<Pointer, StoreError> {
        let mut compressor = std::mem::take(&mut self.compressor);
        let compressed = compressed.filter(|compressed| compressed.len() < value.len());
        let stored = compressed.or_else(|| compressor.compress(value)).unwrap_or(value);
        let added = self.append(key, stored, short(value.len()), crc32c::crc32c(stored));
        self.compressor = compressor;
        added.map_err(writing_failed)
    }

    /// Adds a value of another file, in its stored form.
    pub(super) fn copy(&mut self, key: &Bytes, stored: &[u8], from: Pointer) -> Result<Pointer, StoreError> {
        self.append(key, stored, from.plain_bytes, from.checksum)
            .map_err(writing_failed)
    }

    fn append(&mut self, key: &Bytes, stored: &[u8], plain_bytes: u32, checksum: u32) -> io::Result<Pointer> {
        let file = match &self.open {
            Some((number, _)) => *number,
            None => {
                let number = self.open.insert(self.directory.create()?).0;
                self.buffer.extend_from_slice(&header(number));
                number
            }
        };
        let state = self.written.entry(file).or_insert_with(|| FileState {
            first: key.clone(),
            ..FileState::default()
        });
        let pointer = Pointer {
            file,
            offset: short(state.file_bytes() as usize),
            stored_bytes: short(stored.len()),
            plain_bytes,
            checksum,
        };
        state.bytes += stored.len() as u64;
        state.live_bytes = state.bytes;
        state.live_values += 1;
        state.last = key.clone();
        let is_complete = state.bytes >= self.directory.file_bytes;
        self.buffer.extend_from_slice(stored);
        if is_complete || self.buffer.len() >= BYTES_A_SYNC {
            self.write()?;
        }
        if is_complete {
            self.open = None;
        }
        Ok(pointer)
    }

    /// Writes and syncs the buffer. Small portions do not delay the syncs of the log (`growing.rs`).
    fn write(&mut self) -> io::Result<()> {
        if let Some((_, file)) = &mut self.open {
            self.directory.folder.append(file, &self.buffer)?;
            self.buffer.clear();
        }
        Ok(())
    }

    /// Makes the files durable, and returns their states.
    pub(super) fn finish(mut self) -> Result<BTreeMap<u64, FileState>, StoreError> {
        if !self.written.is_empty() {
            self.write().map_err(writing_failed)?;
            planted!("value_file_not_durable_before_the_ingest" => return Ok(self.written));
            self.directory.folder.sync().map_err(writing_failed)?;
        }
        Ok(self.written)
    }
}

fn short(length: usize) -> u32 {
    u32::try_from(length).expect("values and value files are far below 4 GiB")
}

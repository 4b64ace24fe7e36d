//! History files in a snapshot for another node. The sender reads them in chunks; the receiver writes the
//! chunks and changes the store number in the file.

use std::ops::ControlFlow;
use std::sync::Arc;

use raftkv_log::disk::{Disk, DiskFile};
use raftkv_protocol::Revision;

use super::file::Sealed;
use super::format::{Bad, FOOTER_BYTES, Footer, HEADER_BYTES, check_header, put_header};
use super::names::FileId;
use super::repair::empty_file;
use crate::error::io_error;
use crate::{StoreError, StoreNumber};

/// A sealed history file. A trim does not affect its content while this value exists.
#[derive(Debug)]
pub struct HistoryFile<F> {
    sealed: Arc<Sealed<F>>,
}

impl<F: DiskFile> HistoryFile<F> {
    pub(super) fn of(sealed: Arc<Sealed<F>>) -> HistoryFile<F> {
        HistoryFile { sealed }
    }

    /// Name of the file.
    #[must_use]
    pub fn name(&self) -> String {
        self.sealed.blocks.id.name()
    }

    /// Size of the file, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.sealed.footer.file_bytes()
    }

    /// Reads the whole file and verifies all checksums, so that damage is not copied to another node.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] or an error of the disk.
    pub fn verify(&self) -> Result<(), StoreError> {
        self.check(&mut |_| ControlFlow::Continue(()))
    }

    /// Like [`HistoryFile::verify`], but calls `after` with the size of each block; the call can end the
    /// check.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] or an error of the disk.
    pub fn check(&self, after: &mut dyn FnMut(u64) -> ControlFlow<()>) -> Result<(), StoreError> {
        self.sealed.verify(after)
    }

    /// The content of an empty file for the same memtable. It ends at the same revision and replaces a
    /// damaged file in a snapshot.
    #[must_use]
    pub fn emptied(&self) -> Vec<u8> {
        let span = self.sealed.footer.span;
        empty_file(self.sealed.blocks.id, span.last, span.last_log_time_us)
    }

    /// Reads a chunk of the file.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), StoreError> {
        let read = self.sealed.blocks.file.read_exact_at(buffer, offset);
        read.map_err(io_error("reading", &self.name()))
    }

    /// Like [`HistoryFile::read`], without the values that changes before `oldest_kept` have replaced.
    pub(crate) fn read_kept(
        &self,
        offset: u64,
        buffer: &mut [u8],
        oldest_kept: Revision,
    ) -> Result<(), StoreError> {
        self.read(offset, buffer)?;
        self.sealed
            .erase(offset, buffer, Revision(oldest_kept.0.saturating_sub(1)))
    }

    /// The last revision of its memtable.
    pub(crate) fn last_revision(&self) -> Revision {
        self.sealed.footer.span.last
    }
}

/// A history file that is being received.
#[derive(Debug)]
pub struct IncomingFile<F> {
    file: F,
    /// Identity of the file at the sender and on this node.
    from: FileId,
    to: FileId,
}

impl<F: DiskFile> IncomingFile<F> {
    /// Creates the file; `None` if `name` is not the name of a history file.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create<D: Disk<File = F>>(
        disk: &D,
        name: &str,
        store: StoreNumber,
    ) -> Result<Option<IncomingFile<F>>, StoreError> {
        let Some(from) = FileId::parse(name) else {
            return Ok(None);
        };
        let to = FileId { store, ..from };
        let file = disk
            .create(&to.name())
            .map_err(io_error("creating", &to.name()))?;
        Ok(Some(IncomingFile { file, from, to }))
    }

    /// Writes a chunk.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), StoreError> {
        let written = self.file.write_all_at(bytes, offset);
        written.map_err(io_error("writing", &self.to.name()))
    }

    /// Completes the file after its last chunk: changes its store number and makes its content durable, but
    /// not its name.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if the content does not match the name, or an error of the disk.
    pub fn finish(self) -> Result<(), StoreError> {
        let name = self.to.name();
        let failed = |action: &'static str| io_error(action, &name);
        let length = self.file.len().map_err(failed("measuring"))?;
        let footer_start = length.saturating_sub(FOOTER_BYTES as u64);
        let mut header = vec![0; HEADER_BYTES];
        let mut footer = vec![0; FOOTER_BYTES];
        self.file
            .read_exact_at(&mut header, 0)
            .map_err(failed("reading"))?;
        self.file
            .read_exact_at(&mut footer, footer_start)
            .map_err(failed("reading"))?;
        check_header(&header, self.from).map_err(|bad| self.bad(0, bad))?;
        let read = Footer::decode(&footer, self.from).map_err(|bad| self.bad(footer_start, bad))?;
        header.clear();
        footer.clear();
        put_header(&mut header, self.to);
        read.encode(&mut footer, self.to);
        self.file.write_all_at(&header, 0).map_err(failed("writing"))?;
        self.file
            .write_all_at(&footer, footer_start)
            .map_err(failed("writing"))?;
        self.file.sync_data().map_err(failed("syncing"))
    }

    fn bad(&self, offset: u64, bad: Bad) -> StoreError {
        super::file::bad_file(self.to, offset, bad)
    }
}

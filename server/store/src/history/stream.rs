//! Sequential writes to a history file. They bypass the page cache, because these files are rarely read.

use std::sync::Arc;

use raftkv_log::disk::{AlignedBuffer, Disk, DiskFile};

use super::file::Blocks;
use super::format::{PAGE_BYTES, put_header};
use super::names::FileId;
use crate::StoreError;
use crate::error::io_error;

/// A history file that is being written. Data is written in whole pages: an incomplete last page is padded
/// with zeros, and written again when more data follows.
#[derive(Debug)]
pub(super) struct Stream<F> {
    id: FileId,
    file: Arc<F>,
    /// Data from the last page boundary on.
    buffer: AlignedBuffer,
    /// Position of `buffer` in the file.
    start: u64,
    /// Number of bytes of the buffer that are already in the file.
    written: usize,
}

impl<F: DiskFile> Stream<F> {
    /// Creates the file with its header in the buffer. Replaces a file left by an earlier attempt.
    pub(super) fn create<D: Disk<File = F>>(disk: &D, id: FileId) -> Result<Stream<F>, StoreError> {
        let name = id.name();
        let file = match disk.create(&name) {
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                disk.remove(&name).map_err(io_error("removing", &name))?;
                disk.create(&name)
            }
            created => created,
        };
        let mut header = Vec::new();
        put_header(&mut header, id);
        let mut buffer = AlignedBuffer::default();
        buffer.extend_from_slice(&header);
        Ok(Stream {
            id,
            file: Arc::new(file.map_err(io_error("creating", &name))?),
            buffer,
            start: 0,
            written: 0,
        })
    }

    /// Takes the stream with its memory for a write. A copy stays, so that a failed write can begin again at this position.
    pub(super) fn take(&mut self) -> Stream<F> {
        let mut buffer = AlignedBuffer::default();
        buffer.extend_from_slice(&self.buffer);
        let file = Arc::clone(&self.file);
        let copy = Stream {
            buffer,
            file,
            ..*self
        };
        std::mem::replace(self, copy)
    }

    /// Position of the next byte.
    pub(super) fn end(&self) -> u64 {
        self.start + self.buffer.len() as u64
    }

    /// Number of bytes that are not in the file yet.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.buffer.len() - self.written
    }

    /// Appends `bytes`. The next [`Stream::write`] writes them to the file.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Reserves memory for `bytes` more.
    pub(super) fn reserve(&mut self, bytes: usize) {
        self.buffer.reserve(bytes + PAGE_BYTES);
    }

    /// Writes the buffered data.
    pub(super) fn write(&mut self) -> Result<(), StoreError> {
        if self.waiting_bytes() == 0 {
            return Ok(());
        }
        let length = self.buffer.len();
        self.buffer.resize(length.next_multiple_of(PAGE_BYTES));
        let written = self.file.write_around_cache(&self.buffer, self.start);
        written.map_err(io_error("writing", &self.id.name()))?;
        let whole_pages = length / PAGE_BYTES * PAGE_BYTES;
        self.buffer.resize(length);
        self.buffer.remove_front(whole_pages);
        self.start += whole_pages as u64;
        self.written = self.buffer.len();
        Ok(())
    }

    /// Writes the buffered data and removes the padding after it.
    pub(super) fn finish(&mut self) -> Result<(), StoreError> {
        self.write()?;
        let cut = self.file.shrink(self.end());
        cut.map_err(io_error("cutting the end of", &self.id.name()))
    }

    /// The written part of the file, for readers.
    pub(super) fn blocks(&self) -> Blocks<F> {
        Blocks {
            id: self.id,
            file: Arc::clone(&self.file),
            end: self.start + self.written as u64,
            span: None,
        }
    }
}

//! One history file: reading its blocks, sealing it, and opening it again.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use raftkv_log::disk::{Disk, DiskFile};
use raftkv_protocol::Revision;
use raftkv_raft::simulation::planted;
use xxhash_rust::xxh3::xxh3_64;

use super::bookmarks::Bookmarks;
use super::cache::Cache;
use super::format::{
    AUTHOR_REVISION, BLOCK_HEADER_BYTES, Bad, BlockHeader, ENTRY_HEADER_BYTES, Entry, FOOTER_BYTES,
    FORMAT_VERSION, Footer, HEADER_BYTES, PAGE_BYTES, PAGE_ENTRIES, STRIDE_BYTES, Span, Stride, check_header,
    key_hash,
};
use super::index::{Page, Pointer, last_in, partition, put_page};
use super::names::{Content, FileId};
use super::search::Indexed;
use super::stream::Stream;
use crate::StoreError;
use crate::error::io_error;

/// Size of the first read for an entry, in bytes. Longer entries need a second read.
const FIRST_READ_BYTES: u64 = 512;
/// Size of the writes for the index, in bytes.
const WRITE_BYTES: usize = 1 << 20;

/// The blocks in a file so far.
#[derive(Debug)]
pub(super) struct Blocks<F> {
    pub(super) id: FileId,
    pub(super) file: Arc<F>,
    pub(super) end: u64,
    /// The revisions of the file, once it is sealed.
    pub(super) span: Option<Span>,
}

impl<F> Clone for Blocks<F> {
    fn clone(&self) -> Self {
        Blocks {
            file: Arc::clone(&self.file),
            ..*self
        }
    }
}

impl<F: DiskFile> Blocks<F> {
    /// Reads the entry at `offset` and verifies it.
    pub(super) fn entry(&self, offset: u64) -> Result<Entry, StoreError> {
        let left = self.end.saturating_sub(offset);
        if left < ENTRY_HEADER_BYTES as u64 {
            return Err(self.bad(offset, Bad::Damaged("an entry is truncated")));
        }
        let mut bytes = self.read(offset, left.min(FIRST_READ_BYTES))?;
        let length = Entry::length(&bytes).map_err(|bad| self.bad(offset, bad))?;
        if length as u64 > left {
            return Err(self.bad(offset, Bad::Damaged("an entry is truncated")));
        }
        if length > bytes.len() {
            bytes = self.read(offset, length as u64)?;
        }
        bytes.truncate(length);
        self.own_entry(bytes.into()).map_err(|bad| self.bad(offset, bad))
    }

    /// Decodes an entry. No other file of its kind has the same revisions (R101).
    fn own_entry(&self, bytes: Bytes) -> Result<Entry, Bad> {
        let entry = Entry::decode(bytes)?;
        let is_foreign = |span: Span| entry.revision <= span.before || span.last < entry.revision;
        planted!("history_accepts_entries_of_other_files" => return Ok(entry));
        match entry.revision != AUTHOR_REVISION && self.span.is_some_and(is_foreign) {
            true => Err(Bad::Damaged("an entry belongs to another file")),
            false => Ok(entry),
        }
    }

    fn own_header(&self, bytes: &[u8]) -> Result<BlockHeader, Bad> {
        let header = BlockHeader::decode(bytes)?;
        match header.memtable == self.id.memtable {
            true => Ok(header),
            false => Err(Bad::Damaged("a block belongs to another file")),
        }
    }

    /// Last revision of the last block with a log time of at most `log_time_us`; `None` if all blocks are
    /// later. Uses a binary search over the strides, because log times never decrease.
    pub(super) fn newest_by(
        &self,
        strides: &[Stride],
        log_time_us: u64,
    ) -> Result<Option<Revision>, StoreError> {
        let (mut low, mut high) = (0, strides.len());
        while low < high {
            let middle = low + (high - low) / 2;
            let offset = strides[middle].offset;
            let header = self.read(offset, BLOCK_HEADER_BYTES as u64)?;
            let header = self.own_header(&header).map_err(|bad| self.bad(offset, bad))?;
            match header.log_time_us <= log_time_us {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        let stride = low.checked_sub(1).and_then(|at| strides.get(at));
        let start = stride.map_or(HEADER_BYTES as u64, |stride| stride.offset);
        let mut scan = Scan::file(self.clone(), start, self.end);
        let mut newest = None;
        while !scan.is_at_end() {
            let header = scan.peek_header()?;
            if header.log_time_us > log_time_us {
                break;
            }
            newest = Some(header.last);
            scan.skip(BLOCK_HEADER_BYTES as u64 + u64::from(header.body_bytes));
        }
        Ok(newest)
    }

    pub(super) fn read(&self, offset: u64, length: u64) -> Result<Vec<u8>, StoreError> {
        let mut bytes = vec![0; length as usize];
        self.file
            .read_exact_at(&mut bytes, offset)
            .map_err(|source| io_error("reading", &self.id.name())(source))?;
        Ok(bytes)
    }

    /// Error for damaged data at `offset`.
    pub(super) fn bad(&self, offset: u64, bad: Bad) -> StoreError {
        bad_file(self.id, offset, bad)
    }
}

pub(super) fn bad_file(id: FileId, offset: u64, bad: Bad) -> StoreError {
    match bad {
        Bad::Damaged(what) => StoreError::Damaged {
            file: id.name(),
            offset,
            what: what.to_owned(),
        },
        Bad::NewerFormat(found) => StoreError::NewerFormat {
            file: id.name(),
            found,
            supported: FORMAT_VERSION,
        },
    }
}

/// A complete file. Uses 4 bytes of memory for every 511 entries, and 16 for each stride.
#[derive(Debug)]
pub(super) struct Sealed<F> {
    pub(super) blocks: Blocks<F>,
    pub(super) footer: Footer,
    pub(super) strides: Vec<Stride>,
    first_hashes: Vec<u32>,
    pub(super) bookmarks: Bookmarks,
}

/// Syncs a file and its name.
fn make_durable<D: Disk>(disk: &D, file: &D::File, name: &str) -> Result<(), StoreError> {
    planted!("history_not_synced_before_ingest" => return Ok(()));
    file.sync_data().map_err(io_error("syncing", name))?;
    disk.sync_directory()
        .map_err(io_error("syncing the directory of", name))
}

impl<F: DiskFile> Sealed<F> {
    /// Writes index and footer after the blocks, and makes the file and its name durable.
    pub(super) fn finish<D: Disk<File = F>>(
        disk: &D,
        mut stream: Stream<F>,
        strides: Vec<Stride>,
        pointers: &[Pointer],
        (span, apart_bytes): (Span, u64),
    ) -> Result<Sealed<F>, StoreError> {
        let blocks_end = stream.end();
        let mut out = Vec::new();
        for page in pointers.chunks(PAGE_ENTRIES) {
            out.clear();
            put_page(&mut out, page);
            stream.push(&out);
            if stream.waiting_bytes() >= WRITE_BYTES {
                stream.write()?;
            }
        }
        let first_hashes: Vec<u32> = pointers.chunks(PAGE_ENTRIES).map(|page| page[0].hash()).collect();
        out.clear();
        put_tail(&mut out, &first_hashes, &strides);
        let footer = Footer {
            entries: pointers.len() as u64,
            span,
            blocks_end,
            strides: strides.len() as u64,
            tail_checksum: crc32c::crc32c(&out),
            apart_bytes,
        };
        let mut blocks = stream.blocks();
        (blocks.end, blocks.span) = (blocks_end, Some(span));
        footer.encode(&mut out, blocks.id);
        stream.push(&out);
        stream.finish()?;
        let name = blocks.id.name();
        assert_eq!(
            stream.end(),
            footer.file_bytes(),
            "the footer contains the length of {name}"
        );
        make_durable(disk, &*blocks.file, &name)?;
        // The file is never written again.
        let file = disk.open_to_read(&name).map_err(io_error("opening", &name))?;
        blocks.file = Arc::new(file);
        Ok(Sealed {
            blocks,
            footer,
            strides,
            first_hashes,
            bookmarks: Bookmarks::default(),
        })
    }

    /// Opens a sealed file; an incomplete one counts as damaged.
    pub(super) fn open<D: Disk<File = F>>(disk: &D, id: FileId) -> Result<Sealed<F>, StoreError> {
        let name = id.name();
        let file = disk.open_to_read(&name).map_err(io_error("opening", &name))?;
        Sealed::of_file(Arc::new(file), id)
    }

    fn of_file(file: Arc<F>, id: FileId) -> Result<Sealed<F>, StoreError> {
        let length = file.len().map_err(io_error("measuring", &id.name()))?;
        let mut blocks = Blocks {
            id,
            file,
            end: 0,
            span: None,
        };
        let footer_start = length.saturating_sub(FOOTER_BYTES as u64);
        if footer_start < HEADER_BYTES as u64 {
            return Err(blocks.bad(length, Bad::Damaged("the file is truncated")));
        }
        let header = blocks.read(0, HEADER_BYTES as u64)?;
        check_header(&header, id).map_err(|bad| blocks.bad(0, bad))?;
        let footer = blocks.read(footer_start, FOOTER_BYTES as u64)?;
        let footer = Footer::decode(&footer, id).map_err(|bad| blocks.bad(footer_start, bad))?;
        if footer.file_bytes() != length || footer.blocks_end < HEADER_BYTES as u64 {
            return Err(blocks.bad(
                footer_start,
                Bad::Damaged("the footer contains a different file length"),
            ));
        }
        (blocks.end, blocks.span) = (footer.blocks_end, Some(footer.span));
        let tail = blocks.read(footer.tail_start(), footer.tail_bytes())?;
        if crc32c::crc32c(&tail) != footer.tail_checksum {
            let bad = Bad::Damaged("the checksum of first hashes and strides is wrong");
            return Err(blocks.bad(footer.tail_start(), bad));
        }
        let (first_hashes, strides) = get_tail(&tail, footer.pages() as usize);
        Ok(Sealed {
            blocks,
            footer,
            strides,
            first_hashes,
            bookmarks: Bookmarks::default(),
        })
    }

    /// Reads the whole file, verifies all checksums, and checks that each entry is where its block and the index have
    /// it (R101). Calls `after` with the size of each block; the call can end the check.
    pub(super) fn verify(&self, after: &mut dyn FnMut(u64) -> ControlFlow<()>) -> Result<(), StoreError> {
        let now = Sealed::of_file(Arc::clone(&self.blocks.file), self.blocks.id)?;
        let mut scan = Scan::file(now.blocks.clone(), HEADER_BYTES as u64, now.blocks.end);
        let (mut unindexed, mut latest) = (0_u64, Revision(0));
        while !scan.is_at_end() {
            let header = scan.peek_header()?;
            scan.skip(BLOCK_HEADER_BYTES as u64);
            for _ in 0..header.entries {
                let (offset, entry) = (scan.at, scan.entry()?);
                if entry.revision == AUTHOR_REVISION {
                    continue;
                }
                if !(header.first.max(latest)..=header.last).contains(&entry.revision) {
                    let bad = Bad::Damaged("an entry belongs to another place");
                    return Err(now.blocks.bad(offset, bad));
                }
                if now.blocks.id.content == Content::Events {
                    latest = entry.revision;
                }
                unindexed = unindexed.wrapping_add(fingerprint(key_hash(&entry.key), offset));
            }
            if after(u64::from(header.body_bytes)).is_break() {
                return Ok(());
            }
        }
        for number in 0..now.first_hashes.len() {
            for pointer in now.read_page(number)?.0 {
                unindexed = unindexed.wrapping_sub(fingerprint(pointer.hash(), pointer.offset()));
            }
        }
        if unindexed != 0 {
            let bad = Bad::Damaged("the index does not match the entries");
            return Err(now.blocks.bad(now.blocks.end, bad));
        }
        Ok(())
    }

    /// Reads a page of the index and verifies it.
    fn read_page(&self, number: usize) -> Result<Page, StoreError> {
        let offset = self.blocks.end + (number * PAGE_BYTES) as u64;
        let bytes = self.blocks.read(offset, PAGE_BYTES as u64)?;
        let bad = |what| self.blocks.bad(offset, Bad::Damaged(what));
        let pointers = PAGE_ENTRIES.min(self.footer.entries as usize - number * PAGE_ENTRIES);
        let page = Page::decode(&bytes, pointers).ok_or_else(|| bad("an index page's checksum is wrong"))?;
        match self.first_hashes[number] == page.0[0].hash() {
            true => Ok(page),
            false => Err(bad("an index page belongs to another place")),
        }
    }

    /// The file for searches, which keep the pages of its index in `cache`.
    pub(super) fn indexed<'a>(&'a self, cache: &'a Cache) -> Paged<'a, F> {
        Paged { sealed: self, cache }
    }
}

/// A hash of the place of a key. Equal sets of places have equal sums.
fn fingerprint(key_hash: u32, offset: u64) -> u64 {
    xxh3_64(&(u64::from(key_hash) << 32 | offset).to_le_bytes())
}

/// Offset of the last stride that begins before `revision`. All events from this revision on are after this
/// offset.
pub(super) fn stride_before(strides: &[Stride], revision: Revision) -> u64 {
    let after = strides.partition_point(|stride| stride.first < revision);
    let stride = after.checked_sub(1).and_then(|at| strides.get(at));
    stride.map_or(HEADER_BYTES as u64, |stride| stride.offset)
}

fn put_tail(out: &mut Vec<u8>, first_hashes: &[u32], strides: &[Stride]) {
    for hash in first_hashes {
        out.put_u32_le(*hash);
    }
    for stride in strides {
        out.put_u64_le(stride.first.0);
        out.put_u64_le(stride.offset);
    }
}

fn get_tail(tail: &[u8], pages: usize) -> (Vec<u32>, Vec<Stride>) {
    let (hashes, strides) = tail.split_at(pages * 4);
    let hashes = hashes.chunks_exact(4).map(|mut bytes| bytes.get_u32_le());
    let strides = strides.chunks_exact(STRIDE_BYTES).map(|mut bytes| Stride {
        first: Revision(bytes.get_u64_le()),
        offset: bytes.get_u64_le(),
    });
    (hashes.collect(), strides.collect())
}

/// A sealed file with the cache for its index.
pub(super) struct Paged<'a, F> {
    sealed: &'a Sealed<F>,
    cache: &'a Cache,
}

impl<F: DiskFile> Paged<'_, F> {
    fn page(&self, number: usize) -> Result<Arc<Page>, StoreError> {
        let id = self.sealed.blocks.id;
        let read = || self.sealed.read_page(number);
        self.cache
            .pages
            .get_or_read((id.memtable, id.content, number), read)
    }
}

impl<F: DiskFile> Indexed for Paged<'_, F> {
    fn last_in(&self, hash: u32, offsets: Range<u64>) -> Result<Option<u64>, StoreError> {
        let (hashes, end) = (&self.sealed.first_hashes, Pointer::end_of(hash, &offsets));
        let lower = hashes.partition_point(|first| *first < hash);
        let equal = hashes[lower..].partition_point(|first| *first == hash);
        let begun = partition(lower..lower + equal, |number| Ok(self.page(number)?.0[0] < end))?;
        match begun.checked_sub(1) {
            Some(number) => Ok(last_in(&self.page(number)?.0, hash, &offsets)),
            None => Ok(None),
        }
    }

    fn entry(&self, offset: u64) -> Result<Entry, StoreError> {
        self.sealed.blocks.entry(offset)
    }
}

/// The blocks from one stride to the next, or one pending block. No revision is in two segments.
pub(super) struct Segment<F> {
    /// The first and the last revision.
    pub(super) revisions: (Revision, Revision),
    pub(super) scan: Scan<F>,
}

impl<F: DiskFile> Segment<F> {
    /// The segment with `revision` in a file of events, which has the revisions `first` to `last`.
    pub(super) fn of_file(
        blocks: &Blocks<F>,
        strides: &[Stride],
        (first, last): (Revision, Revision),
        revision: Revision,
    ) -> Segment<F> {
        let (begun, later) = strides.split_at(strides.partition_point(|stride| stride.first <= revision));
        let (first, start) = match begun.last() {
            Some(stride) => (stride.first, stride.offset),
            None => (first, HEADER_BYTES as u64),
        };
        let (last, end) = match later.first() {
            Some(next) => (Revision(next.first.0 - 1), next.offset),
            None => (last, blocks.end),
        };
        Segment {
            revisions: (first, last),
            scan: Scan::file(blocks.clone(), start, end),
        }
    }
}

/// Reads blocks sequentially in chunks, from a file or from memory.
pub(super) struct Scan<F> {
    blocks: Option<Blocks<F>>,
    /// The current chunk and its start in the file.
    piece: Bytes,
    start: u64,
    pub(super) at: u64,
    end: u64,
}

/// Size of a chunk, in bytes. An iterator uses this much memory, or that of one larger entry.
const PIECE_BYTES: u64 = 64 << 10;

impl<F: DiskFile> Scan<F> {
    pub(super) fn file(blocks: Blocks<F>, at: u64, end: u64) -> Scan<F> {
        Scan {
            blocks: Some(blocks),
            piece: Bytes::new(),
            start: at,
            at,
            end,
        }
    }

    pub(super) fn memory(block: Bytes) -> Scan<F> {
        Scan {
            end: block.len() as u64,
            blocks: None,
            piece: block,
            start: 0,
            at: 0,
        }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.at >= self.end
    }

    /// Reads a first chunk that is only as large as a usual entry.
    pub(super) fn read_little(&mut self) -> Result<(), StoreError> {
        if let Some(blocks) = self.blocks.as_ref().filter(|_| !self.is_at_end()) {
            let piece = blocks.read(self.at, FIRST_READ_BYTES.min(self.end - self.at))?;
            (self.piece, self.start) = (piece.into(), self.at);
        }
        Ok(())
    }

    /// The next `length` bytes, without consuming them.
    pub(super) fn peek(&mut self, length: usize) -> Result<Bytes, StoreError> {
        let from = (self.at - self.start) as usize;
        if let Some(end) = from.checked_add(length).filter(|end| *end <= self.piece.len()) {
            return Ok(self.piece.slice(from..end));
        }
        let left = self.end.saturating_sub(self.at);
        if length as u64 > left {
            return Err(self.bad(Bad::Damaged("a block or an entry is truncated")));
        }
        let blocks = self.blocks.as_ref().expect("a block in memory is complete");
        let piece = blocks.read(self.at, PIECE_BYTES.max(length as u64).min(left))?;
        (self.piece, self.start) = (piece.into(), self.at);
        Ok(self.piece.slice(..length))
    }

    pub(super) fn skip(&mut self, length: u64) {
        self.at = self.at.saturating_add(length);
        if self.at > self.start + self.piece.len() as u64 {
            (self.piece, self.start) = (Bytes::new(), self.at);
        }
    }

    /// Reads the header of the next block, without consuming it.
    pub(super) fn peek_header(&mut self) -> Result<BlockHeader, StoreError> {
        let bytes = self.peek(BLOCK_HEADER_BYTES)?;
        let header = match &self.blocks {
            Some(blocks) => blocks.own_header(&bytes),
            None => BlockHeader::decode(&bytes),
        };
        header.map_err(|bad| self.bad(bad))
    }

    /// Reads the next entry.
    pub(super) fn entry(&mut self) -> Result<Entry, StoreError> {
        let header = self.peek(ENTRY_HEADER_BYTES)?;
        let length = Entry::length(&header).map_err(|bad| self.bad(bad))?;
        let bytes = self.peek(length)?;
        let entry = match &self.blocks {
            Some(blocks) => blocks.own_entry(bytes),
            None => Entry::decode(bytes),
        };
        let entry = entry.map_err(|bad| self.bad(bad))?;
        self.skip(length as u64);
        Ok(entry)
    }

    pub(super) fn bad(&self, bad: Bad) -> StoreError {
        match &self.blocks {
            Some(blocks) => blocks.bad(self.at, bad),
            None => panic!("a block in memory is invalid: {bad:?} at {}", self.at),
        }
    }
}

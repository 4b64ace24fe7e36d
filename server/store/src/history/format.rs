//! Format of history files, version 1. All numbers are little-endian; checksums are CRC-32C. "Generation" is
//! the number of a memtable.
//!
//! # Files
//! ```text
//! SSSS-GGGGGGGGGGGGGGGG.events    changes in memtable G of store S, in revision order
//! SSSS-GGGGGGGGGGGGGGGG.images    before-images: earlier state of each key that it changed, in key order
//! ```
//! Both kinds have the same structure:
//! ```text
//! | header | block | block | ... | page | page | ... | first hashes | strides | footer |
//!                                  the index: entries by hash of the key
//! ```
//! # Header, 64 bytes
//! ```text
//!   0  magic "raftkvHE" events,       8      16  store                                   8
//!            "raftkvHI" images               24  generation                              8
//!   8  format version                 2      32  zeros                                  32
//!  10  zeros                          2
//!  12  checksum of these 64 bytes,    4
//!      taken with this field as 0
//! ```
//! # Block: the events of one applied batch, or about 32 KiB of before-images
//! ```text
//!   0  magic "RKVH"                   4      24  last revision                           8
//!   4  checksum of bytes 8..48        4      32  log time, microseconds (images: 0)      8
//!   8  generation                     8      40  bytes of the entries                    4
//!  16  first revision (images: of     8      44  number of entries                       4
//!      the entries, lowest, highest)         48  entries, one after the other
//! ```
//! # Entry
//! ```text
//!   0  checksum of the rest           4      12  revision                                8
//!   4  length of the whole            4      20  key
//!   8  length of the key              3       .  author
//!  11  length of the author           1       .  record (`store/records/record.rs`), to the end
//! ```
//! For events, `revision` is that of the event, and a delete has a tombstone as its record. For
//! before-images, it is the revision of the memtable's first change of the key, and the record is empty if
//! the key did not exist. From cluster version 2 on, the value of an event can be compressed, and that of a
//! before-image can be stored apart.
//!
//! At cluster version 1 the length of the author is always 0. Instead, the key of an entry with revision 0 is the
//! author of the following events of its block, or empty if they have none. Such an entry is no event, and is not
//! in the index. raftkv 0.1 skips it, like all entries below the revision that it searches.
//!
//! # Index page, 4096 bytes
//! ```text
//!   0  checksum of the rest           4       8  511 times: CRC-32C of the key           4
//!   4  entries in use                 4                     where its entry begins       4
//! ```
//! Sorted by (hash, position) over all pages; unused entries are zero. The "first hashes" are the first hash
//! of each page, 4 bytes each. They are the only part of the index that is kept in memory. Blocks end within
//! the first 4 GiB of the file.
//!
//! # Stride, 16 bytes: a position where reading can begin
//! ```text
//!   0  first revision of a block      8       8  where it begins                         8
//! ```
//! For events, the first block after every 64 KiB; for before-images, every block. The blocks from one stride to the
//! next are a *segment*.
//!
//! # Footer, the last 128 bytes
//! ```text
//!   0  magic "raftkvHF"               8      48  last revision                           8
//!   8  format version                 2      56  first log time, microseconds            8
//!  10  zeros                          2      64  last log time                           8
//!  12  checksum of these 128 bytes,   4      72  where the blocks end                    8
//!      taken with this field as 0            80  number of strides                       8
//!  16  store                          8      88  checksum of first hashes and strides    4
//!  24  generation                     8      92  bytes of values stored apart            8
//!  32  number of entries              8     100  zeros                                  28
//!  40  revision before the first      8
//! ```
//! Both files contain the revisions and log times of the memtable. If it has no changes, the revision before
//! the first is equal to the last revision. Magic, version and checksum have the same position in every later
//! version.
//!
//! # Limits of the format
//! * A file without a footer cannot be read: its memtable is replayed from the log.
//! * Entries and pages are verified when they are read, not at startup.

use bytes::{Buf, BufMut, Bytes};
use raftkv_protocol::Revision;

use super::names::{Content, FileId};
use crate::{MemtableNumber, StoreNumber};

/// Format version that this program writes, and the newest one that it can read.
pub(super) const FORMAT_VERSION: u16 = 1;
pub(super) const HEADER_BYTES: usize = 64;
pub(super) const BLOCK_HEADER_BYTES: usize = 48;
pub(super) const ENTRY_HEADER_BYTES: usize = 20;
pub(super) const PAGE_BYTES: usize = 4096;
pub(super) const PAGE_ENTRIES: usize = (PAGE_BYTES - 8) / 8;
pub(super) const STRIDE_BYTES: usize = 16;
pub(super) const FOOTER_BYTES: usize = 128;

const _: () = assert!(PAGE_ENTRIES == 511, "entries fill a page except for its header");

/// Distance between two strides of events, in bytes. Needs 256 KiB of memory for 1 GiB of events.
pub(super) const EVENT_STRIDE_BYTES: u64 = 64 << 10;

/// Revision of an entry that names an author.
pub(super) const AUTHOR_REVISION: Revision = Revision(0);

const EVENTS_MAGIC: &[u8; 8] = b"raftkvHE";
const IMAGES_MAGIC: &[u8; 8] = b"raftkvHI";
const FOOTER_MAGIC: &[u8; 8] = b"raftkvHF";
const BLOCK_MAGIC: &[u8; 4] = b"RKVH";

/// Reason why data is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bad {
    Damaged(&'static str),
    NewerFormat(u16),
}

/// Hash of a key in the index. Part of the format.
pub(super) fn key_hash(key: &[u8]) -> u32 {
    crc32c::crc32c(key)
}

fn put_checksum(bytes: &mut [u8], at: usize, checksum: u32) {
    bytes[at..at + 4].copy_from_slice(&checksum.to_le_bytes());
}

/// Checks magic, checksum (at offset 12, taken as 0) and version, in this order.
fn check_frame(bytes: &[u8], magic: &[u8; 8], what: &'static str) -> Result<(), Bad> {
    if &bytes[..8] != magic {
        return Err(Bad::Damaged(what));
    }
    let mut fields = &bytes[8..16];
    let (version, _, checksum) = (fields.get_u16_le(), fields.get_u16_le(), fields.get_u32_le());
    let unsigned = crc32c::crc32c_append(crc32c::crc32c(&bytes[..12]), &[0; 4]);
    if crc32c::crc32c_append(unsigned, &bytes[16..]) != checksum {
        return Err(Bad::Damaged(what));
    }
    if version != FORMAT_VERSION {
        return Err(Bad::NewerFormat(version));
    }
    Ok(())
}

fn begin_frame(out: &mut Vec<u8>, magic: &[u8; 8], id: FileId) {
    out.put_slice(magic);
    out.put_u16_le(FORMAT_VERSION);
    out.put_bytes(0, 6);
    out.put_u64_le(id.store.0);
    out.put_u64_le(id.memtable.0);
}

fn end_frame(out: &mut Vec<u8>, start: usize, length: usize) {
    out.resize(start + length, 0);
    let checksum = crc32c::crc32c(&out[start..]);
    put_checksum(&mut out[start..], 12, checksum);
}

fn magic_of(content: Content) -> &'static [u8; 8] {
    match content {
        Content::Events => EVENTS_MAGIC,
        Content::Images => IMAGES_MAGIC,
    }
}

/// Appends a file's header.
pub(super) fn put_header(out: &mut Vec<u8>, id: FileId) {
    let start = out.len();
    begin_frame(out, magic_of(id.content), id);
    end_frame(out, start, HEADER_BYTES);
}

/// Checks that this is the header of file `id`.
pub(super) fn check_header(bytes: &[u8], id: FileId) -> Result<(), Bad> {
    check_frame(bytes, magic_of(id.content), "the header is wrong")?;
    check_owner(&bytes[16..], id)
}

fn check_owner(mut bytes: &[u8], id: FileId) -> Result<(), Bad> {
    let store = StoreNumber(bytes.get_u64_le());
    let memtable = MemtableNumber(bytes.get_u64_le());
    if (store, memtable) != (id.store, id.memtable) {
        return Err(Bad::Damaged("the file belongs to another store or memtable"));
    }
    Ok(())
}

/// Revisions and log times of a memtable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Span {
    /// Revision before the memtable's first change.
    pub(super) before: Revision,
    /// Revision of the memtable's last change; equal to `before` if there was none.
    pub(super) last: Revision,
    pub(super) first_log_time_us: u64,
    pub(super) last_log_time_us: u64,
}

/// Footer of a file. See the module documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Footer {
    pub(super) entries: u64,
    pub(super) span: Span,
    pub(super) blocks_end: u64,
    pub(super) strides: u64,
    pub(super) tail_checksum: u32,
    /// Size of the values that before-images refer to (`store/values/`), in bytes.
    pub(super) apart_bytes: u64,
}

impl Footer {
    pub(super) fn encode(&self, out: &mut Vec<u8>, id: FileId) {
        let start = out.len();
        begin_frame(out, FOOTER_MAGIC, id);
        out.put_u64_le(self.entries);
        out.put_u64_le(self.span.before.0);
        out.put_u64_le(self.span.last.0);
        out.put_u64_le(self.span.first_log_time_us);
        out.put_u64_le(self.span.last_log_time_us);
        out.put_u64_le(self.blocks_end);
        out.put_u64_le(self.strides);
        out.put_u32_le(self.tail_checksum);
        out.put_u64_le(self.apart_bytes);
        end_frame(out, start, FOOTER_BYTES);
    }

    pub(super) fn decode(bytes: &[u8], id: FileId) -> Result<Footer, Bad> {
        check_frame(bytes, FOOTER_MAGIC, "the footer is missing or wrong")?;
        check_owner(&bytes[16..], id)?;
        let mut fields = &bytes[32..];
        Ok(Footer {
            entries: fields.get_u64_le(),
            span: Span {
                before: Revision(fields.get_u64_le()),
                last: Revision(fields.get_u64_le()),
                first_log_time_us: fields.get_u64_le(),
                last_log_time_us: fields.get_u64_le(),
            },
            blocks_end: fields.get_u64_le(),
            strides: fields.get_u64_le(),
            tail_checksum: fields.get_u32_le(),
            apart_bytes: fields.get_u64_le(),
        })
    }

    pub(super) fn pages(&self) -> u64 {
        self.entries.div_ceil(PAGE_ENTRIES as u64)
    }

    /// Start of the part after the pages, which is loaded into memory.
    pub(super) fn tail_start(&self) -> u64 {
        let pages = self.pages().saturating_mul(PAGE_BYTES as u64);
        self.blocks_end.saturating_add(pages)
    }

    pub(super) fn tail_bytes(&self) -> u64 {
        let strides = self.strides.saturating_mul(STRIDE_BYTES as u64);
        self.pages().saturating_mul(4).saturating_add(strides)
    }

    /// Length of the whole file, in bytes.
    pub(super) fn file_bytes(&self) -> u64 {
        let tail_end = self.tail_start().saturating_add(self.tail_bytes());
        tail_end.saturating_add(FOOTER_BYTES as u64)
    }
}

/// Header of a block. See the module documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockHeader {
    pub(super) memtable: MemtableNumber,
    pub(super) first: Revision,
    pub(super) last: Revision,
    pub(super) log_time_us: u64,
    pub(super) body_bytes: u32,
    pub(super) entries: u32,
}

impl BlockHeader {
    /// Writes the header to the first bytes of `block`.
    pub(super) fn write(&self, block: &mut [u8]) {
        let header = &mut block[..BLOCK_HEADER_BYTES];
        header[..4].copy_from_slice(BLOCK_MAGIC);
        let mut out = &mut header[8..];
        out.put_u64_le(self.memtable.0);
        out.put_u64_le(self.first.0);
        out.put_u64_le(self.last.0);
        out.put_u64_le(self.log_time_us);
        out.put_u32_le(self.body_bytes);
        out.put_u32_le(self.entries);
        let checksum = crc32c::crc32c(&header[8..]);
        put_checksum(header, 4, checksum);
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<BlockHeader, Bad> {
        let (mut checksum, mut fields) = (&bytes[4..8], &bytes[8..BLOCK_HEADER_BYTES]);
        if &bytes[..4] != BLOCK_MAGIC || crc32c::crc32c(fields) != checksum.get_u32_le() {
            return Err(Bad::Damaged("a block's header is wrong"));
        }
        Ok(BlockHeader {
            memtable: MemtableNumber(fields.get_u64_le()),
            first: Revision(fields.get_u64_le()),
            last: Revision(fields.get_u64_le()),
            log_time_us: fields.get_u64_le(),
            body_bytes: fields.get_u32_le(),
            entries: fields.get_u32_le(),
        })
    }
}

/// A position where reading can begin. See the module documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stride {
    pub(super) first: Revision,
    pub(super) offset: u64,
}

/// An entry. Key and record are slices of the data that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) revision: Revision,
    pub(super) key: Bytes,
    /// Empty: none.
    pub(super) author: Bytes,
    pub(super) record: Bytes,
}

impl Entry {
    /// Revision of the entry that `bytes` begins with. The entry is not verified.
    pub(super) fn revision_of(bytes: &[u8]) -> Revision {
        Revision((&bytes[12..]).get_u64_le())
    }

    /// Size of the record in the entry that `bytes` begins with. The entry is not verified.
    pub(super) fn record_bytes_of(bytes: &[u8]) -> usize {
        let mut fields = &bytes[4..ENTRY_HEADER_BYTES];
        let (length, key_bytes) = (fields.get_u32_le() as usize, fields.get_uint_le(3) as usize);
        length - ENTRY_HEADER_BYTES - key_bytes - usize::from(fields.get_u8())
    }

    /// Appends an entry. `record` writes its record, which must be `record_bytes` long.
    pub(super) fn put(
        out: &mut Vec<u8>,
        revision: Revision,
        key: &[u8],
        author: &str,
        record_bytes: usize,
        record: impl FnOnce(&mut Vec<u8>),
    ) {
        let start = out.len();
        let length = ENTRY_HEADER_BYTES + key.len() + author.len() + record_bytes;
        out.reserve(length);
        let mut header = [0; ENTRY_HEADER_BYTES];
        header[4..8].copy_from_slice(&short(length).to_le_bytes());
        header[8..12].copy_from_slice(&short(key.len()).to_le_bytes());
        assert_eq!(header[11], 0, "keys are limited far below 16 MiB");
        header[11] = u8::try_from(author.len()).expect("an author has at most 255 bytes");
        header[12..].copy_from_slice(&revision.0.to_le_bytes());
        out.extend_from_slice(&header);
        out.extend_from_slice(key);
        out.extend_from_slice(author.as_bytes());
        record(out);
        assert_eq!(out.len(), start + length, "a record has the announced length");
        let checksum = crc32c::crc32c(&out[start + 4..]);
        put_checksum(&mut out[start..], 0, checksum);
    }

    /// Length of an entry, according to its header.
    pub(super) fn length(header: &[u8]) -> Result<usize, Bad> {
        let length = (&header[4..8]).get_u32_le() as usize;
        if length < ENTRY_HEADER_BYTES {
            return Err(Bad::Damaged("an entry's header is wrong"));
        }
        Ok(length)
    }

    /// Decodes an entry from exactly its bytes.
    pub(super) fn decode(bytes: Bytes) -> Result<Entry, Bad> {
        if crc32c::crc32c(&bytes[4..]) != (&bytes[..4]).get_u32_le() {
            return Err(Bad::Damaged("an entry's checksum is wrong"));
        }
        Entry::split(bytes)
    }

    /// Like [`Entry::decode`], without a check of the checksum.
    pub(super) fn split(mut bytes: Bytes) -> Result<Entry, Bad> {
        let mut fields = &bytes[8..ENTRY_HEADER_BYTES];
        let (key_bytes, author_bytes) = (fields.get_uint_le(3) as usize, usize::from(fields.get_u8()));
        let revision = Revision(fields.get_u64_le());
        bytes.advance(ENTRY_HEADER_BYTES);
        if key_bytes + author_bytes > bytes.len() {
            return Err(Bad::Damaged("an entry's key is longer than the entry"));
        }
        let key = bytes.split_to(key_bytes);
        Ok(Entry {
            revision,
            key,
            author: bytes.split_to(author_bytes),
            record: bytes,
        })
    }
}

/// Converts a length to the 32 bits used in the format.
pub(super) fn short(length: usize) -> u32 {
    u32::try_from(length).expect("requests are limited far below 4 GiB")
}

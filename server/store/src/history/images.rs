//! Before-images: the state of each key in the LSM store before a memtable's flush changed it.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use raftkv_log::disk::{Disk, DiskFile};
use raftkv_protocol::{KeySpan, Order, Revision};
use raftkv_raft::simulation::{mark, planted};

use super::compressing::CompressedValues;
use super::file::{Scan, Sealed};
use super::format::{BLOCK_HEADER_BYTES, Bad, BlockHeader, Entry, Span, Stride, key_hash, short};
use super::handle::begin_after;
use super::index::Pointer;
use super::memtable::MemtableHistory;
use super::names::Content;
use super::shared::Shared;
use super::stream::Stream;
use super::window::effort_of;
use crate::{LazyRecord, Slot, StoreError, Value};

/// Size at which a block is complete, in bytes. A scan reads one block at a time.
const BLOCK_BYTES: usize = 32 << 10;
/// Amount of complete blocks that triggers a write, in bytes.
const WRITE_BYTES: usize = 512 << 10;

/// Writes the before-images of one memtable during its flush, in ascending order of keys. If it is dropped
/// before [`ImageWriter::finish`], the file is ignored.
///
/// If the before-images exceed their limit they are dropped, and history before the end of the memtable
/// becomes unreadable. Otherwise, on a nearly full disk, a memtable that replaces large values with small
/// ones would use up all space.
///
/// A value that is stored apart is on the disk already, so it does not count towards that limit. It counts
/// towards the size of history, because the before-image keeps its space in use.
///
/// Memory use: the data that waits to be written, and 8 bytes for each key.
pub struct ImageWriter<D: Disk> {
    pub(super) shared: Arc<Shared<D>>,
    memtable: Arc<MemtableHistory<D::File>>,
    /// Revisions and log times of the memtable, which is sealed.
    span: Span,
    stream: Stream<D::File>,
    strides: Vec<Stride>,
    pointers: Vec<Pointer>,
    block: Vec<u8>,
    entries: u32,
    revisions: Option<(Revision, Revision)>,
    last_key: Vec<u8>,
    /// Maximum size of the before-images, in bytes; `None`: no limit.
    max_bytes: Option<u64>,
    /// Size of the values that are stored apart, in bytes.
    apart_bytes: u64,
    fate: Fate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Kept,
    GivenUp,
}

impl<D: Disk> ImageWriter<D> {
    pub(super) fn begin(
        shared: Arc<Shared<D>>,
        memtable: Arc<MemtableHistory<D::File>>,
        max_bytes: Option<u64>,
    ) -> Result<ImageWriter<D>, StoreError> {
        let stream = Stream::create(&shared.disk, memtable.file_id(Content::Images))?;
        Ok(ImageWriter {
            span: memtable.span(),
            shared,
            memtable,
            stream,
            strides: Vec::new(),
            pointers: Vec::new(),
            block: vec![0; BLOCK_HEADER_BYTES],
            entries: 0,
            revisions: None,
            last_key: Vec::new(),
            max_bytes,
            apart_bytes: 0,
            fate: Fate::Kept,
        })
    }

    /// The oldest revision that history can currently read.
    #[must_use]
    pub fn oldest_kept(&self) -> Revision {
        self.shared.read(|kept| kept.oldest_kept)
    }

    /// Takes the values of the memtable that were compressed for its events.
    pub(crate) fn take_compressed_values(&self) -> CompressedValues {
        std::mem::take(&mut self.memtable.compressed_values())
    }

    /// Adds the state of `key` in the LSM store; `first_revision` is the memtable's first change of the key.
    /// The lineage of the record must be resolved.
    ///
    /// # Errors
    /// If the disk fails. The store then accepts no more writes.
    ///
    /// # Panics
    /// If the keys are not ascending, or if `first_revision` does not belong to the memtable.
    pub fn push(
        &mut self,
        key: &[u8],
        first_revision: Revision,
        image: Option<&LazyRecord>,
    ) -> Result<(), StoreError> {
        assert!(
            self.pointers.is_empty() || *self.last_key < *key,
            "before-images are written in ascending order of keys"
        );
        let span = self.span;
        assert!(
            span.before < first_revision && first_revision <= span.last,
            "a before-image at revision {first_revision} of a memtable from {} to {}",
            span.before,
            span.last
        );
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        planted!("before_image_missing" if key_hash(key).is_multiple_of(3) => return Ok(()));
        if self.fate == Fate::GivenUp {
            return Ok(());
        }
        let hash = key_hash(key);
        let place = self.stream.end() + self.block.len() as u64;
        let place = u32::try_from(place).expect("a memtable's before-images are smaller than 4 GiB");
        self.pointers.push(Pointer::new(hash, place));
        put_image(&mut self.block, key, first_revision, image);
        if let Some(apart @ Value::Apart(_)) = image.map(|image| &image.value) {
            self.apart_bytes += apart.len() as u64;
        }
        self.entries += 1;
        let (lowest, highest) = self.revisions.unwrap_or((first_revision, first_revision));
        self.revisions = Some((lowest.min(first_revision), highest.max(first_revision)));
        if self.block.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        Ok(())
    }

    fn end_block(&mut self) -> Result<(), StoreError> {
        self.shared.check_running()?;
        let Some((first, last)) = self.revisions.take() else {
            return Ok(());
        };
        let header = BlockHeader {
            memtable: self.memtable.number,
            first,
            last,
            log_time_us: 0,
            body_bytes: short(self.block.len() - BLOCK_HEADER_BYTES),
            entries: std::mem::take(&mut self.entries),
        };
        header.write(&mut self.block);
        self.strides.push(Stride {
            first,
            offset: self.stream.end(),
        });
        self.stream.push(&self.block);
        self.block.truncate(BLOCK_HEADER_BYTES);
        if self.max_bytes.is_some_and(|max| self.stream.end() > max) {
            return self.give_up();
        }
        if self.stream.waiting_bytes() < WRITE_BYTES {
            return Ok(());
        }
        let written = self.stream.write();
        self.shared.stop_unless_full(written)
    }

    /// Drops all before-images written so far.
    fn give_up(&mut self) -> Result<(), StoreError> {
        mark("history: images given up");
        self.fate = Fate::GivenUp;
        (self.strides, self.pointers, self.apart_bytes) = (Vec::new(), Vec::new(), 0);
        let begun = Stream::create(&self.shared.disk, self.memtable.file_id(Content::Images));
        self.stream = self.shared.stop_unless_full(begun)?;
        Ok(())
    }

    /// Makes the before-images durable and visible to readers. Must be called before the ingest. If they were
    /// dropped, returns the oldest revision that this node can still read.
    ///
    /// # Errors
    /// If the disk fails. The store then accepts no more writes.
    pub fn finish(mut self) -> Result<Option<Revision>, StoreError> {
        self.end_block()?;
        self.shared.check_running()?;
        self.pointers.sort_unstable();
        let span = match self.fate {
            Fate::GivenUp => given_up(self.span),
            Fate::Kept => self.span,
        };
        planted!("images_given_up_without_a_word" => let span = self.span);
        let sealed = Sealed::finish(
            &self.shared.disk,
            self.stream,
            self.strides,
            &self.pointers,
            (span, self.apart_bytes),
        );
        let sealed = self.shared.stop_unless_full(sealed)?;
        if self.fate == Fate::GivenUp {
            let ends = (self.memtable.number, self.span.last);
            self.shared
                .change(|kept| begin_after(kept, self.shared.store, ends));
        }
        self.memtable.set_images(sealed);
        mark("history: images finished");
        Ok((self.fate == Fate::GivenUp).then_some(self.span.last))
    }
}

/// Revisions stored with dropped before-images: an empty range, because they cannot be used for any revision.
pub(super) fn given_up(memtable: Span) -> Span {
    Span {
        before: memtable.last,
        ..memtable
    }
}

fn put_image(out: &mut Vec<u8>, key: &[u8], first_revision: Revision, image: Option<&LazyRecord>) {
    let record_bytes = image.map_or(0, LazyRecord::encoded_len);
    Entry::put(out, first_revision, key, "", record_bytes, |out| {
        if let Some(image) = image {
            image.encode(out);
        }
    });
}

/// Decodes the record of a before-image; `None` if the key did not exist.
pub(super) fn decode_image(record: Bytes) -> Result<Option<LazyRecord>, &'static str> {
    if !record.has_remaining() {
        return Ok(None);
    }
    match Slot::decode_lazy(record)? {
        Slot::Live(stored) => Ok(Some(stored)),
        Slot::Deleted(_) => Err("a before-image is a tombstone"),
    }
}

/// A copy that does not keep a block of before-images in memory.
pub(super) fn owned(record: LazyRecord) -> LazyRecord {
    record.map(|value| match value {
        Value::Inline(value) => Value::Inline(Bytes::copy_from_slice(&value)),
        apart @ Value::Apart(_) => apart,
    })
}

/// State of a key before a memtable changed it.
#[derive(Clone, Debug)]
pub(crate) struct Image {
    pub(crate) key: Bytes,
    /// Revision of the memtable's first change of the key.
    pub(crate) first_revision: Revision,
    /// The record; `None` if the key did not exist.
    pub(crate) stored: Option<LazyRecord>,
}

/// Iterator over the before-images of a memtable in key order. Keeps one block in memory.
pub(crate) struct Images<F> {
    sealed: Arc<Sealed<F>>,
    range: KeySpan,
    direction: Order,
    /// Blocks that were not read yet, as positions in `strides`.
    left: std::ops::Range<usize>,
    images: VecDeque<Image>,
}

impl<F: DiskFile> Images<F> {
    pub(super) fn new(
        sealed: Arc<Sealed<F>>,
        range: KeySpan,
        direction: Order,
    ) -> Result<Images<F>, StoreError> {
        let first = blocks_before(&sealed, |key| *key <= range.from)?.saturating_sub(1);
        let end = match &range.to {
            Some(to) => blocks_before(&sealed, |key| key < to)?,
            None => sealed.strides.len(),
        };
        Ok(Images {
            left: first..end.max(first),
            sealed,
            range,
            direction,
            images: VecDeque::new(),
        })
    }

    /// An estimate of the effort of reading the remaining blocks, in small entries.
    pub(crate) fn effort(&self) -> usize {
        let all_blocks = self.sealed.strides.len().max(1);
        let entries = self.sealed.footer.entries as usize * self.left.len() / all_blocks;
        let bytes = self.start_of(self.left.end) - self.start_of(self.left.start);
        effort_of(entries, bytes as usize)
    }

    /// Offset of a block, or of the end of the last one.
    fn start_of(&self, block: usize) -> u64 {
        let stride = self.sealed.strides.get(block);
        stride.map_or(self.sealed.blocks.end, |stride| stride.offset)
    }

    fn load(&mut self, at: usize) -> Result<(), StoreError> {
        let mut scan = Scan::file(
            self.sealed.blocks.clone(),
            self.start_of(at),
            self.start_of(at + 1),
        );
        scan.peek_header()?;
        scan.skip(BLOCK_HEADER_BYTES as u64);
        while !scan.is_at_end() {
            let entry = scan.entry()?;
            if self.range.contains(&entry.key) {
                let stored = decode_image(entry.record).map_err(|what| scan.bad(Bad::Damaged(what)))?;
                self.images.push_back(Image {
                    key: entry.key,
                    first_revision: entry.revision,
                    stored,
                });
            }
        }
        Ok(())
    }

    fn advance(&mut self) -> Result<Option<Image>, StoreError> {
        loop {
            let image = match self.direction {
                Order::Ascending => self.images.pop_front(),
                Order::Descending => self.images.pop_back(),
            };
            if image.is_some() {
                return Ok(image);
            }
            let block = match self.direction {
                Order::Ascending => self.left.next(),
                Order::Descending => self.left.next_back(),
            };
            match block {
                Some(block) => self.load(block)?,
                None => return Ok(None),
            }
        }
    }
}

impl<F: DiskFile> Iterator for Images<F> {
    type Item = Result<Image, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().transpose()
    }
}

/// Number of blocks whose first key satisfies `holds`. The condition must hold for a prefix of the blocks.
fn blocks_before<F: DiskFile>(
    sealed: &Sealed<F>,
    holds: impl Fn(&Bytes) -> bool,
) -> Result<usize, StoreError> {
    let (mut start, mut end) = (0, sealed.strides.len());
    while start < end {
        let middle = start + (end - start) / 2;
        let first = sealed
            .blocks
            .entry(sealed.strides[middle].offset + BLOCK_HEADER_BYTES as u64)?;
        if holds(&first.key) {
            start = middle + 1;
        } else {
            end = middle;
        }
    }
    Ok(start)
}

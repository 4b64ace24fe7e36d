//! The readable blocks and the holes of one table.
//!
//! Data blocks are contiguous from the start of the file. Each has a header with its type and length, and both
//! have checksums. So the index, the filter and the end of a table are needed only if a data block is damaged too.

use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use lsm_tree::SeqNo;
use lsm_tree::coding::Decode as _;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::filter::standard_bloom::{Builder, StandardBloomFilterReader};
use lsm_tree::table::{Block, BlockHandle, BlockOffset, DataBlock, IndexBlock};
use raftkv_log::disk::Operation;
use raftkv_protocol::KeySpan;

use super::super::rereading::read_block;
use crate::base::VALUES;
use crate::base::lsm::list::Contents;
use crate::base::lsm::sparse::key_of;
use crate::error::{StoreError, fs_error};

/// Distance between the blocks at which a read can begin, in bytes.
const STRIDE_BYTES: u64 = 256 << 10;

/// A key with its value; `None`: a tombstone.
pub(super) type TableRow = (Bytes, Option<Bytes>);

#[derive(Default)]
pub(super) struct ReadableTable {
    pub(super) path: PathBuf,
    /// The sequences of intact data blocks.
    extents: Vec<Range<u64>>,
    /// First key and position of some intact blocks.
    strides: Vec<(Bytes, u64)>,
    /// Last key and position of the blocks with pointers to values.
    pointer_blocks: Vec<(Bytes, u64)>,
    /// Ranges of the keys that damaged blocks can have, ascending.
    pub(super) holes: Vec<KeySpan>,
    /// Only kept if there are holes.
    filter: Option<Block>,
    /// The lowest and the highest readable key.
    pub(super) first_key: Option<Bytes>,
    pub(super) last_key: Option<Bytes>,
    /// Position of a damaged block in an existing file.
    pub(super) damaged_at: Option<u64>,
}

impl ReadableTable {
    /// A table of which nothing is known.
    pub(super) fn missing() -> ReadableTable {
        ReadableTable {
            holes: vec![KeySpan::all()],
            ..ReadableTable::default()
        }
    }

    /// Verifies every block. A failed read counts as damage.
    pub(super) fn survey(path: &Path) -> Result<ReadableTable, StoreError> {
        let file = match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(ReadableTable::missing()),
            opened => opened.map_err(fs_error(
                Operation::Inspect,
                "opening",
                &path.display().to_string(),
            ))?,
        };
        let contents = Contents::read(&file).ok().flatten();
        let place = |name: &[u8]| contents.as_ref()?.section(name);
        let section = |name: &[u8]| block_at(&file, place(name)?.0).map(|(block, _)| block);
        let (index, filter, meta) = (section(b"tli"), section(b"filter"), section(b"meta"));
        let sections = [(&b"tli"[..], &index), (b"filter", &filter), (b"meta", &meta)];
        let mut unreadable = sections.iter().filter(|(_, block)| block.is_none());
        let damaged_at = match contents {
            Some(_) => unreadable.find_map(|(name, _)| Some(place(name)?.0)),
            None => Some(file.metadata().map_or(0, |metadata| metadata.len())),
        };
        let mut table = ReadableTable {
            path: path.to_owned(),
            damaged_at,
            ..ReadableTable::default()
        };
        let data_end = place(b"data").map(|(position, length)| position + length);
        table.walk(&file, data_end, &index.map(blocks_in).unwrap_or_default());
        if table.holes.is_empty() {
            return Ok(table);
        }
        table.filter = filter;
        let meta = meta.map(DataBlock::new);
        let bound = |name: &[u8]| Some(Bytes::from(meta.as_ref()?.point_read(name, SeqNo::MAX)?.value));
        for hole in &mut table.holes {
            hole.from = hole.from.clone().max(bound(b"key#min").unwrap_or_default());
            hole.to = hole.to.take().or_else(|| Some(key_after(&bound(b"key#max")?)));
        }
        Ok(table)
    }

    /// Reads the data blocks. `index` has the range and the last key of each.
    fn walk(&mut self, file: &File, data_end: Option<u64>, index: &[(Range<u64>, Bytes)]) {
        let mut offset = 0;
        while data_end.is_none_or(|end| offset < end) {
            let header = header_at(file, offset);
            if header.is_some_and(|header| header.block_type != BlockType::Data) {
                return;
            }
            if let Some((block, end)) = block_at(file, offset) {
                self.add_block(&DataBlock::new(block), offset..end);
                offset = end;
                continue;
            }
            self.damaged_at = Some(self.damaged_at.map_or(offset, |earlier| earlier.min(offset)));
            let indexed = index.binary_search_by_key(&offset, |(place, _)| place.start);
            let indexed = indexed.ok().map(|at| &index[at]);
            let to = indexed.map(|(_, last)| key_after(last));
            let is_after_hole = offset > self.extents.last().map_or(0, |extent| extent.end);
            match self.holes.last_mut().filter(|_| is_after_hole) {
                Some(hole) => hole.to = to,
                None => {
                    let from = self
                        .last_key
                        .as_ref()
                        .map_or_else(Bytes::new, |last| key_after(last));
                    self.holes.push(KeySpan { from, to });
                }
            }
            offset = match (indexed, header) {
                (Some((place, _)), _) => place.end,
                (None, Some(header)) => offset + block_bytes(header),
                (None, None) => return,
            };
        }
    }

    fn add_block(&mut self, block: &DataBlock, place: Range<u64>) {
        let key = |item| Bytes::copy_from_slice(&key_of(block, &item));
        let Some((first, last)) = block
            .iter()
            .next()
            .map(key)
            .zip(block.iter().next_back().map(key))
        else {
            return;
        };
        // The versions of a key can span two blocks, so the hole includes this key.
        if let Some(hole) = self.holes.last_mut() {
            hole.to.get_or_insert_with(|| key_after(&first));
        }
        if self
            .strides
            .last()
            .is_none_or(|(_, at)| at + STRIDE_BYTES <= place.start)
        {
            self.strides.push((first.clone(), place.start));
        }
        if last[0] >= VALUES {
            self.pointer_blocks.push((last.clone(), place.start));
        }
        match self.extents.last_mut().filter(|extent| extent.end == place.start) {
            Some(extent) => extent.end = place.end,
            None => self.extents.push(place),
        }
        self.first_key.get_or_insert(first);
        self.last_key = Some(last);
    }

    /// Returns whether a hole can have a row with this key.
    pub(super) fn may_hide(&self, key: &[u8]) -> bool {
        let begun = &self.holes[..self.holes.partition_point(|hole| hole.from <= key)];
        let excludes = |filter: &Block| {
            let filter = StandardBloomFilterReader::new(&filter.data);
            filter.is_ok_and(|filter| !filter.contains_hash(Builder::get_hash(key)))
        };
        begun.last().is_some_and(|hole| hole.contains(key)) && !self.filter.as_ref().is_some_and(excludes)
    }

    /// Reads a block that the survey has found intact. The file is not kept open, because all tables are read at
    /// the same time.
    fn read(&self, offset: u64) -> Result<(DataBlock, u64), StoreError> {
        let name = || self.path.display().to_string();
        let file = File::open(&self.path)
            .map_err(|error| fs_error(Operation::Inspect, "opening", &name())(error))?;
        let (block, end) = block_at(&file, offset).ok_or_else(|| StoreError::Damaged {
            file: name(),
            offset,
            what: "the block was readable a moment ago; copy the directory to another disk".to_owned(),
        })?;
        Ok((DataBlock::new(block), end))
    }

    /// The readable pointer of a large value.
    pub(super) fn pointer(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let at = self.pointer_blocks.partition_point(|(last, _)| *last < *key);
        let has_begun = self.first_key.as_ref().is_some_and(|first| *first <= *key);
        let Some((_, offset)) = self.pointer_blocks.get(at).filter(|_| has_begun) else {
            return Ok(None);
        };
        let row = self.read(*offset)?.0.point_read(key, SeqNo::MAX);
        Ok(row.filter(|row| !row.is_tombstone()).map(|row| row.value.into()))
    }

    /// The readable rows from the start of a span on, if any can be within it.
    pub(super) fn rows(&self, span: &KeySpan) -> Cursor<'_> {
        let is_before_end = |first: &Bytes| span.to.as_ref().is_none_or(|to| first < to);
        let overlaps =
            self.first_key.as_ref().is_some_and(is_before_end) && self.last_key.as_ref() >= Some(&span.from);
        let stride = self.strides.partition_point(|(first, _)| *first < span.from);
        let stride = self.strides.get(stride.saturating_sub(1)).filter(|_| overlaps);
        Cursor {
            table: self,
            from: span.from.clone(),
            offset: stride.map_or(u64::MAX, |(_, offset)| *offset),
            rows: Vec::new().into_iter(),
        }
    }
}

/// A position in a table.
pub(super) struct Cursor<'t> {
    table: &'t ReadableTable,
    from: Bytes,
    /// The end of the current block, and its remaining rows.
    offset: u64,
    rows: std::vec::IntoIter<TableRow>,
}

impl Cursor<'_> {
    pub(super) fn next(&mut self) -> Result<Option<TableRow>, StoreError> {
        loop {
            if let Some(row) = self.rows.find(|(key, _)| *key >= self.from) {
                return Ok(Some(row));
            }
            let extents = &self.table.extents;
            let Some(extent) = extents.get(extents.partition_point(|extent| extent.end <= self.offset))
            else {
                return Ok(None);
            };
            let (block, end) = self.table.read(self.offset.max(extent.start))?;
            let rows = block.iter().map(|item| {
                let value = item.value.as_ref().map_or(0..0, |value| value.0..value.1);
                let value = Bytes::copy_from_slice(&block.as_slice()[value]);
                let key = Bytes::copy_from_slice(&key_of(&block, &item));
                (key, (!item.value_type.is_tombstone()).then_some(value))
            });
            (self.offset, self.rows) = (end, rows.collect::<Vec<_>>().into_iter());
        }
    }
}

pub(super) fn key_after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

fn header_at(file: &File, offset: u64) -> Option<Header> {
    let mut bytes = [0; Header::serialized_len()];
    file.read_exact_at(&mut bytes, offset).ok()?;
    Header::decode_from(&mut &bytes[..]).ok()
}

fn block_bytes(header: Header) -> u64 {
    Header::serialized_len() as u64 + u64::from(header.data_length)
}

/// The block at `offset` with its end, if it is intact.
pub(super) fn block_at(file: &File, offset: u64) -> Option<(Block, u64)> {
    let bytes = block_bytes(header_at(file, offset)?);
    let handle = BlockHandle::new(BlockOffset(offset), bytes.try_into().ok()?);
    let block = read_block(file, handle).ok()?;
    Some((block, offset + bytes))
}

/// The range and the last key of each block in an index.
pub(super) fn blocks_in(index: Block) -> Vec<(Range<u64>, Bytes)> {
    let index = IndexBlock::new(index);
    let blocks = index.iter().map(|item| {
        let last = Bytes::copy_from_slice(&index.as_slice()[item.end_key.0..item.end_key.1]);
        (*item.offset..*item.offset + u64::from(item.size), last)
    });
    blocks.collect()
}

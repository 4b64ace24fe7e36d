//! Tables whose index does not fit in memory.
//!
//! For each block, memory holds its position and eight bytes of its last key. For some blocks it holds the
//! complete last key, as many as fit in [`KEY_BYTES_A_BLOCK`] for each block. The last keys between two
//! complete ones start with the common prefix of these two, and the eight bytes are the ones after this
//! prefix. A lookup therefore reads one block, or a few more if the eight bytes are equal too, whatever the
//! keys are. The index takes 16 bytes of memory for each block of 4 KiB.
//!
//! The filter is in memory only if it is small compared with the data, which is the case for long keys.
//! Blocks are read through the engine's cache.

use std::collections::VecDeque;
use std::fs::File;
use std::ops::{Bound, Range, RangeBounds as _};
use std::sync::{Arc, OnceLock};

use lsm_tree::table::data_block::DataBlockParsedItem;
use lsm_tree::table::filter::standard_bloom::StandardBloomFilterReader;
use lsm_tree::table::{Block, BlockHandle, BlockOffset, DataBlock, IndexBlock};
use lsm_tree::{GlobalTableId, InternalValue, SeqNo, Slice, Table};

use super::rereading::read_block;
use super::rows::Bounds;
use super::tables::Shared;

/// Memory for complete keys, in bytes per block.
const KEY_BYTES_A_BLOCK: usize = 4;
/// Maximum size of a filter in memory, in bytes per block.
const FILTER_BYTES_A_BLOCK: u64 = 8;

/// A table without its complete index in memory.
pub(super) struct SparseTable {
    table: Table,
    id: GlobalTableId,
    shared: Arc<Shared>,
    /// Created by the first reader, which has to read the complete index.
    index: OnceLock<SparseIndex>,
}

impl SparseTable {
    pub(super) fn new(table: Table, shared: Arc<Shared>) -> SparseTable {
        SparseTable {
            id: (shared.tree, table.id()).into(),
            table,
            shared,
            index: OnceLock::new(),
        }
    }

    /// Returns whether the complete index can be in memory for a short time.
    pub(super) fn is_small(&self) -> bool {
        self.shared.is_small(&self.table)
    }

    /// Memory use of the index, in bytes; 0 before the first read.
    pub(super) fn index_bytes(&self) -> u64 {
        self.index.get().map_or(0, SparseIndex::bytes)
    }

    /// The sparse index; created on the first call.
    fn index(&self) -> lsm_tree::Result<&SparseIndex> {
        if let Some(index) = self.index.get() {
            return Ok(index);
        }
        let regions = &self.table.regions;
        // This store never writes partitioned indexes. The engine could read them, this code cannot.
        if regions.index.is_some() {
            return Err(lsm_tree::Error::InvalidHeader("PartitionedTable"));
        }
        let read = |handle| read_block(&*self.file()?, handle);
        let mut index = SparseIndex::new(
            &IndexBlock::new(read(regions.tli)?),
            self.table.metadata.key_range.min(),
        )?;
        let filter_bytes = index.block_count() as u64 * FILTER_BYTES_A_BLOCK;
        if u64::from(self.table.filter_size()) <= filter_bytes {
            index.filter = regions.filter.map(read).transpose()?;
        }
        Ok(self.index.get_or_init(|| index))
    }

    fn file(&self) -> lsm_tree::Result<Arc<File>> {
        let descriptors = &self.shared.caches.files;
        if let Some(file) = descriptors.access_for_table(&self.id) {
            return Ok(file);
        }
        let file = Arc::new(File::open(&*self.table.path)?);
        descriptors.insert_for_table(self.id, Arc::clone(&file));
        Ok(file)
    }

    /// Reads a block through the cache.
    pub(super) fn block(&self, at: usize) -> lsm_tree::Result<DataBlock> {
        let (offset, size) = self.index()?.place(at);
        let cache = &self.shared.caches.blocks;
        if let Some(block) = cache.get_block(self.id, offset) {
            return Ok(DataBlock::new(block));
        }
        let block = read_block(&*self.file()?, BlockHandle::new(offset, size))?;
        cache.insert_block(self.id, offset, block.clone());
        Ok(DataBlock::new(block))
    }

    /// The first block that does not end before `key`, with its number.
    fn find(&self, key: &[u8]) -> lsm_tree::Result<Option<(usize, DataBlock)>> {
        let Some(Range { mut start, end }) = self.index()?.candidates(key) else {
            return Ok(None);
        };
        let mut last = end - 1;
        let mut found = None;
        while start < last {
            let middle = usize::midpoint(start, last);
            let block = self.block(middle)?;
            if ends_before(&block, key) {
                start = middle + 1;
            } else {
                last = middle;
                found = Some(block);
            }
        }
        let block = found.map_or_else(|| self.block(last), Ok)?;
        Ok(Some((last, block)))
    }

    /// The blocks that do not end before `key`.
    pub(super) fn blocks_from(&self, key: &[u8]) -> lsm_tree::Result<Range<usize>> {
        blocks_within(self, &(Bound::Included(key.into()), Bound::Unbounded))
    }

    /// Row of `key`; `hash` is the hash of the key.
    pub(super) fn get(&self, key: &[u8], hash: u64) -> lsm_tree::Result<Option<InternalValue>> {
        if let Some(filter) = &self.index()?.filter
            && !StandardBloomFilterReader::new(&filter.data)?.contains_hash(hash)
        {
            return Ok(None);
        }
        let found = self.find(key)?;
        Ok(found.and_then(|(_, block)| block.point_read(key, SeqNo::MAX)))
    }

    fn rows_of(&self, at: usize) -> lsm_tree::Result<VecDeque<InternalValue>> {
        let block = self.block(at)?;
        let rows = block.iter().map(|item| {
            let bytes = block.as_slice();
            let value = item.value.as_ref().map(|value| bytes.slice(value.0..value.1));
            InternalValue::from_components(
                key_of(&block, &item),
                value.unwrap_or_else(Slice::empty),
                item.seqno + self.table.global_seqno(),
                item.value_type,
            )
        });
        Ok(rows.collect())
    }
}

pub(super) fn key_of(block: &DataBlock, item: &DataBlockParsedItem) -> Slice {
    let bytes = block.as_slice();
    match &item.prefix {
        Some(prefix) => Slice::fused(&bytes[prefix.0..prefix.1], &bytes[item.key.0..item.key.1]),
        None => bytes.slice(item.key.0..item.key.1),
    }
}

fn ends_before(block: &DataBlock, key: &[u8]) -> bool {
    let last = block.iter().next_back();
    last.is_none_or(|last| *key_of(block, &last) < *key)
}

struct SparseIndex {
    /// Start of each block, followed by the end of the last one.
    offsets: Vec<u32>,
    /// For each block, eight bytes of its last key after the common prefix of its group.
    marks: Vec<u64>,
    /// Number of blocks in a group.
    stride: usize,
    groups: Vec<Group>,
    /// The last keys of the groups, concatenated.
    keys: Vec<u8>,
    filter: Option<Block>,
}

struct Group {
    /// End of the group's last key in `keys`.
    key_end: u32,
    /// Length of the common prefix of all keys that are above the previous group's last key and not above
    /// this group's last key.
    common: u32,
}

impl SparseIndex {
    /// Creates the sparse index of a table whose first key is `first`.
    fn new(block: &IndexBlock, first: &[u8]) -> lsm_tree::Result<SparseIndex> {
        let (bytes, count) = (block.as_slice(), block.len());
        let damaged = || lsm_tree::Error::InvalidHeader("IndexBlock");
        let mut offsets = Vec::with_capacity(count + 1);
        offsets.push(0);
        let mut last_keys = Vec::with_capacity(count);
        for item in block.iter() {
            // Blocks are contiguous from the start of the file, and a table is much smaller than 4 GiB.
            let begin = u32::try_from(*item.offset).map_err(|_| damaged())?;
            // The engine writes the keys of an index without prefix compression.
            if offsets.last() != Some(&begin) || item.prefix.is_some() {
                return Err(damaged());
            }
            offsets.push(begin.checked_add(item.size).ok_or_else(damaged)?);
            last_keys.push(&bytes[item.end_key.0..item.end_key.1]);
        }
        let stride = bytes.len() / (KEY_BYTES_A_BLOCK * count.max(1)) + 1;
        let mut index = SparseIndex {
            offsets,
            marks: Vec::with_capacity(count),
            stride,
            groups: Vec::with_capacity(count.div_ceil(stride)),
            keys: Vec::new(),
            filter: None,
        };
        let mut before = first;
        for group in last_keys.chunks(stride) {
            let last = group[group.len() - 1];
            let common = before
                .iter()
                .zip(last)
                .take_while(|(one, other)| one == other)
                .count();
            index.marks.extend(group.iter().map(|key| mark(key, common)));
            index.keys.extend_from_slice(last);
            index.groups.push(Group {
                // Fits, because the index block is smaller than 4 GiB.
                key_end: index.keys.len() as u32,
                common: common as u32,
            });
            before = last;
        }
        index.keys.shrink_to_fit();
        Ok(index)
    }

    fn bytes(&self) -> u64 {
        let blocks = size_of_val(&self.offsets[..]) + size_of_val(&self.marks[..]);
        let filter = self.filter.as_ref().map_or(0, |filter| filter.data.len());
        (blocks + size_of_val(&self.groups[..]) + self.keys.capacity() + filter) as u64
    }

    fn block_count(&self) -> usize {
        self.marks.len()
    }

    fn place(&self, at: usize) -> (BlockOffset, u32) {
        let (begin, end) = (self.offsets[at], self.offsets[at + 1]);
        (BlockOffset(begin.into()), end - begin)
    }

    fn last_key(&self, group: usize) -> &[u8] {
        let begin = group
            .checked_sub(1)
            .map_or(0, |before| self.groups[before].key_end);
        &self.keys[begin as usize..self.groups[group].key_end as usize]
    }

    /// Blocks that can be the first one not ending before `key`; `None` if all blocks end before it. `key`
    /// must not be below the table's first key.
    fn candidates(&self, key: &[u8]) -> Option<Range<usize>> {
        let (mut group, mut beyond) = (0, self.groups.len());
        while group < beyond {
            let middle = usize::midpoint(group, beyond);
            if self.last_key(middle) < key {
                group = middle + 1;
            } else {
                beyond = middle;
            }
        }
        let common = self.groups.get(group)?.common as usize;
        let begin = group * self.stride;
        let marks = &self.marks[begin..self.marks.len().min(begin + self.stride)];
        let wanted = mark(key, common);
        let first = marks.partition_point(|mark| *mark < wanted);
        let same = marks[first..].partition_point(|mark| *mark == wanted);
        // The block after those with an equal mark ends with a higher key; the group's last key is not below
        // `key`.
        Some(begin + first..begin + marks.len().min(first + same + 1))
    }
}

/// Eight bytes of `key` after the first `common` ones, as a number with the same order.
fn mark(key: &[u8], common: usize) -> u64 {
    let mut bytes = [0; 8];
    let rest = key.get(common..).unwrap_or_default();
    let length = rest.len().min(bytes.len());
    bytes[..length].copy_from_slice(&rest[..length]);
    u64::from_be_bytes(bytes)
}

/// Rows of a [`SparseTable`] within bounds; iterates from both ends.
pub(super) struct SparseRows {
    table: Arc<SparseTable>,
    bounds: Bounds,
    /// Blocks with rows within the bounds; `None` before the first row is requested.
    blocks: Option<Range<usize>>,
    /// Blocks that were not read yet.
    unread: Range<usize>,
    front: VecDeque<InternalValue>,
    back: VecDeque<InternalValue>,
}

impl SparseRows {
    pub(super) fn new(table: Arc<SparseTable>, bounds: Bounds) -> SparseRows {
        SparseRows {
            table,
            bounds,
            blocks: None,
            unread: 0..0,
            front: VecDeque::new(),
            back: VecDeque::new(),
        }
    }

    /// Reads the block that `choose` takes from the unread ones.
    fn read(
        &mut self,
        choose: fn(&mut Range<usize>) -> Option<usize>,
    ) -> lsm_tree::Result<Option<VecDeque<InternalValue>>> {
        let blocks = match &self.blocks {
            Some(blocks) => blocks,
            None => {
                self.unread = blocks_within(&self.table, &self.bounds)?;
                self.blocks.insert(self.unread.clone())
            }
        };
        let Some(at) = choose(&mut self.unread) else {
            return Ok(None);
        };
        let mut rows = self.table.rows_of(at)?;
        // Blocks between the first and the last one are completely within the bounds.
        if at == blocks.start || at + 1 == blocks.end {
            rows.retain(|row| self.bounds.contains(&row.key.user_key));
        }
        Ok(Some(rows))
    }
}

fn blocks_within(table: &SparseTable, bounds: &Bounds) -> lsm_tree::Result<Range<usize>> {
    let count = table.index()?.block_count();
    let block_of = |key: &Slice| match key < table.table.metadata.key_range.min() {
        true => Ok(Some(0)),
        false => Ok::<_, lsm_tree::Error>(table.find(key)?.map(|(at, _)| at)),
    };
    let first = match &bounds.0 {
        Bound::Included(from) | Bound::Excluded(from) => block_of(from)?.unwrap_or(count),
        Bound::Unbounded => 0,
    };
    let end = match &bounds.1 {
        Bound::Included(to) | Bound::Excluded(to) => block_of(to)?.map_or(count, |at| at + 1),
        Bound::Unbounded => count,
    };
    Ok(first..end)
}

impl Iterator for SparseRows {
    type Item = lsm_tree::Result<InternalValue>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(row) = self.front.pop_front() {
                return Some(Ok(row));
            }
            match self.read(Range::next) {
                Ok(Some(rows)) => self.front = rows,
                Ok(None) => return self.back.pop_front().map(Ok),
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

impl DoubleEndedIterator for SparseRows {
    fn next_back(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(row) = self.back.pop_back() {
                return Some(Ok(row));
            }
            match self.read(Range::next_back) {
                Ok(Some(rows)) => self.back = rows,
                Ok(None) => return self.front.pop_back().map(Ok),
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

/// Position in a [`SparseTable`] for lookups of ascending keys.
pub(super) struct SparseWalk {
    table: Arc<SparseTable>,
    here: Option<(usize, DataBlock)>,
}

impl SparseWalk {
    pub(super) fn new(table: &Arc<SparseTable>) -> SparseWalk {
        SparseWalk {
            table: Arc::clone(table),
            here: None,
        }
    }

    /// Looks up `key`, which must be higher than all keys before.
    pub(super) fn look_up(&mut self, key: &[u8]) -> lsm_tree::Result<Option<InternalValue>> {
        if let Some((at, block)) = &self.here
            && ends_before(block, key)
        {
            // The key is usually in the next block.
            let next = at + 1;
            self.here = None;
            if next < self.table.index()?.block_count() {
                let block = self.table.block(next)?;
                self.here = (!ends_before(&block, key)).then_some((next, block));
            }
        }
        if self.here.is_none() {
            self.here = self.table.find(key)?;
        }
        let block = self.here.as_ref().map(|(_, block)| block);
        Ok(block.and_then(|block| block.point_read(key, SeqNo::MAX)))
    }
}

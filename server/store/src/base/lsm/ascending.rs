//! Lookups of many ascending keys by walking through the tables in key order.
//!
//! A lookup through the engine's cache costs about 3 us for a row that is not cached, mostly to find the
//! block, read it, and make space for it in the cache. A flush looks up the old rows in key order and each
//! row once. A walk keeps its position in each table's index, reads a block once for all keys in it, reads
//! ahead where most blocks are needed, uses the filters in memory, and leaves the cache to other readers. A
//! scan of the merged rows would cost time for each row passed in each run, and is slower as soon as runs
//! overlap (`bench/storage.md`).

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use bytes::Bytes;
use lsm_tree::table::filter::standard_bloom::{self, StandardBloomFilterReader};
use lsm_tree::table::{Block, BlockHandle, BlockOffset, DataBlock, IndexBlock};
use lsm_tree::{CompressionType, InternalValue, SeqNo, Table};

use super::rereading::read_block;
use super::sparse::SparseWalk;
use super::tables::{Access, ReadTable, Run};

/// Maximum size of a read-ahead, in bytes.
const MAX_AHEAD_BYTES: u64 = 64 << 10;

/// Number of consecutive hits after which the next keys are looked up without the filter, until the first
/// miss. Most old rows of a flush are in one large run, whose filter is the largest and always answers
/// "perhaps".
const THERE_IN_A_ROW: u32 = 16;

/// A walk through all runs of a version, from lower to higher keys.
pub(super) struct Walk {
    runs: Vec<RunWalk>,
    /// The last key that was looked up.
    last: Vec<u8>,
}

impl Walk {
    /// Creates a walk that starts before all keys. `runs` must be ordered from new to old.
    pub(super) fn new(runs: &[Run]) -> Walk {
        let walk = |run: &Run| RunWalk {
            tables: run.clone(),
            at: 0,
            open: None,
        };
        Walk {
            runs: runs.iter().map(walk).collect(),
            last: Vec::new(),
        }
    }

    /// Returns whether the walk has not yet reached `key`.
    pub(super) fn is_before(&self, key: &[u8]) -> bool {
        self.last[..] < *key
    }

    /// Looks up `key`, which must be higher than all keys before.
    pub(super) fn look_up(&mut self, key: &[u8]) -> lsm_tree::Result<Option<Bytes>> {
        let hash = standard_bloom::Builder::get_hash(key);
        self.last.clear();
        self.last.extend_from_slice(key);
        for run in &mut self.runs {
            if let Some(row) = run.look_up(key, hash)? {
                return Ok((!row.is_tombstone()).then(|| row.value.into()));
            }
        }
        Ok(None)
    }
}

/// A walk through the tables of a run, which do not overlap.
struct RunWalk {
    tables: Run,
    at: usize,
    open: Option<OpenTable>,
}

/// The current table of a walk.
enum OpenTable {
    /// A table with its complete index in memory.
    Whole(TableWalk),
    /// A table whose index is too large for memory.
    Sparse(SparseWalk),
}

impl OpenTable {
    fn new(table: &ReadTable) -> lsm_tree::Result<OpenTable> {
        match table.access() {
            Access::Sparse(sparse) if !sparse.is_small() => Ok(OpenTable::Sparse(SparseWalk::new(sparse))),
            Access::Sparse(_) => TableWalk::open(table.table()).map(OpenTable::Whole),
            Access::Whole(whole) => TableWalk::open(whole).map(OpenTable::Whole),
        }
    }

    fn look_up(&mut self, key: &[u8], hash: u64) -> lsm_tree::Result<Option<InternalValue>> {
        match self {
            OpenTable::Whole(walk) => walk.look_up(key, hash),
            OpenTable::Sparse(walk) => walk.look_up(key),
        }
    }
}

impl RunWalk {
    fn look_up(&mut self, key: &[u8], hash: u64) -> lsm_tree::Result<Option<InternalValue>> {
        while let Some(table) = self.tables.get(self.at) {
            if table.last_key() < key {
                self.at += 1;
                self.open = None;
                continue;
            }
            if table.first_key() > key {
                return Ok(None);
            }
            let open = match &mut self.open {
                Some(open) => open,
                closed => closed.insert(OpenTable::new(table)?),
            };
            return open.look_up(key, hash);
        }
        Ok(None)
    }
}

/// A position in a table.
struct TableWalk {
    table: Table,
    file: File,
    /// Filter of the table; `None`: the table already has it in memory, or has none.
    filter: Option<Block>,
    index: Index,
    /// Number of consecutive hits.
    there: u32,
    /// The block at the position of `index`, if it was needed.
    block: Option<DataBlock>,
    ahead: ReadAhead,
}

impl TableWalk {
    fn open(table: &Table) -> lsm_tree::Result<TableWalk> {
        let regions = &table.regions;
        // This store never writes partitioned indexes or filters. The engine could read them, this code
        // cannot.
        if regions.index.is_some() || regions.filter_tli.is_some() {
            return Err(lsm_tree::Error::InvalidHeader("PartitionedTable"));
        }
        let file = File::open(&*table.path)?;
        let block = |handle| read_block(&file, handle);
        let filter = match table.pinned_filter_block {
            Some(_) => None,
            None => regions.filter.map(block).transpose()?,
        };
        let index = Index::new(&IndexBlock::new(block(regions.tli)?));
        Ok(TableWalk {
            table: table.clone(),
            filter,
            index,
            there: 0,
            block: None,
            ahead: ReadAhead::default(),
            file,
        })
    }

    fn may_hold(&self, hash: u64) -> lsm_tree::Result<bool> {
        if let Some(memory) = &self.table.pinned_filter_block {
            return memory.maybe_contains_hash(hash);
        }
        match &self.filter {
            Some(filter) => Ok(StandardBloomFilterReader::new(&filter.data)?.contains_hash(hash)),
            None => Ok(true),
        }
    }

    fn look_up(&mut self, key: &[u8], hash: u64) -> lsm_tree::Result<Option<InternalValue>> {
        if self.there < THERE_IN_A_ROW && !self.may_hold(hash)? {
            self.there = 0;
            return Ok(None);
        }
        if self.index.seek(key) {
            self.block = None;
        }
        let wanted = self.index.here_and_after();
        if wanted.is_empty() {
            return Ok(None);
        }
        let block = match &mut self.block {
            Some(block) => block,
            none => none.insert(DataBlock::new(self.ahead.block(&self.file, wanted)?)),
        };
        let row = block.point_read(key, SeqNo::MAX);
        self.there = if row.is_some() {
            self.there.saturating_add(1)
        } else {
            0
        };
        Ok(row)
    }
}

/// Decoded index of a table: the last key and the file position of each block.
struct Index {
    /// The last keys of all blocks, concatenated.
    keys: Vec<u8>,
    blocks: Vec<IndexedBlock>,
    at: usize,
}

struct IndexedBlock {
    key_begins: u32,
    size: u32,
    offset: u64,
}

impl IndexedBlock {
    fn end(&self) -> u64 {
        self.offset + u64::from(self.size)
    }
}

impl Index {
    fn new(block: &IndexBlock) -> Index {
        let bytes = block.as_slice();
        let mut index = Index {
            keys: Vec::with_capacity(bytes.len()),
            blocks: Vec::with_capacity(block.len()),
            at: 0,
        };
        for item in block.iter() {
            // An index block is smaller than 4 GiB, and so are the keys in it.
            let key_begins = index.keys.len() as u32;
            if let Some(prefix) = &item.prefix {
                index.keys.extend_from_slice(&bytes[prefix.0..prefix.1]);
            }
            index
                .keys
                .extend_from_slice(&bytes[item.end_key.0..item.end_key.1]);
            index.blocks.push(IndexedBlock {
                key_begins,
                size: item.size,
                offset: *item.offset,
            });
        }
        index
    }

    fn ends_before(&self, block: usize, key: &[u8]) -> bool {
        let begins = self.blocks[block].key_begins as usize;
        let ends = self
            .blocks
            .get(block + 1)
            .map_or(self.keys.len(), |next| next.key_begins as usize);
        self.keys[begins..ends] < *key
    }

    /// Moves to the first block that does not end before `key`. Returns whether this is a different block
    /// than before.
    fn seek(&mut self, key: &[u8]) -> bool {
        let from = self.at;
        // The block is probably near: search in growing steps, then bisect.
        let mut step = 1;
        while self.at < self.blocks.len() && self.ends_before(self.at, key) {
            let beyond = (self.at + step).min(self.blocks.len());
            if beyond < self.blocks.len() && self.ends_before(beyond, key) {
                self.at = beyond;
                step *= 2;
                continue;
            }
            let (mut low, mut high) = (self.at + 1, beyond);
            while low < high {
                let middle = usize::midpoint(low, high);
                if self.ends_before(middle, key) {
                    low = middle + 1;
                } else {
                    high = middle;
                }
            }
            self.at = low;
            break;
        }
        self.at != from
    }

    /// The current block and all later ones.
    fn here_and_after(&self) -> &[IndexedBlock] {
        &self.blocks[self.at..]
    }
}

/// Reads blocks, several at a time while most of them are needed. Reading a block in vain costs about as much
/// as a separate read of a needed one.
struct ReadAhead {
    /// Data of the last read, if it contained more than one block.
    bytes: Vec<u8>,
    begins: u64,
    /// Number of bytes in `bytes` that belonged to needed blocks.
    wanted_bytes: usize,
    /// Number of blocks in the next read.
    blocks: usize,
    /// End of the last needed block in the file.
    last_end: u64,
}

impl Default for ReadAhead {
    fn default() -> ReadAhead {
        ReadAhead {
            bytes: Vec::new(),
            begins: 0,
            wanted_bytes: 0,
            blocks: 1,
            last_end: 0,
        }
    }
}

impl ReadAhead {
    /// Reads the first block of `wanted`, which contains all later blocks of the file. Each block is needed
    /// at most once.
    fn block(&mut self, file: &File, wanted: &[IndexedBlock]) -> lsm_tree::Result<Block> {
        let (offset, size) = (wanted[0].offset, wanted[0].size as usize);
        let is_next = offset == std::mem::replace(&mut self.last_end, wanted[0].end());
        if self.held(offset, size).is_none() {
            self.learn(is_next);
            let last = self.last_of(wanted);
            if last == 0 {
                self.bytes.clear();
                let handle = BlockHandle::new(BlockOffset(offset), wanted[0].size);
                return read_block(file, handle);
            }
            self.fill(file, offset, wanted[last].end())?;
        }
        self.wanted_bytes += size;
        // If the file ends before the block does, it is damaged, and the reader returns an error.
        let block = self.held(offset, size).unwrap_or(&self.bytes);
        Block::from_reader(&mut &*block, CompressionType::None)
    }

    /// Doubles the read-ahead if consecutive blocks were needed and most of the last read was used; halves it
    /// if most was not.
    fn learn(&mut self, is_next: bool) {
        let most_were_wanted = self.bytes.is_empty() || self.wanted_bytes > self.bytes.len() / 2;
        if !most_were_wanted {
            self.blocks = (self.blocks / 2).max(1);
        } else if is_next {
            self.blocks *= 2;
        }
    }

    /// Index of the last block in `wanted` to read together with the first.
    fn last_of(&mut self, wanted: &[IndexedBlock]) -> usize {
        let max = wanted[0].offset + MAX_AHEAD_BYTES;
        let fit = wanted
            .iter()
            .take(self.blocks)
            .take_while(|block| block.end() <= max);
        // A block larger than the maximum is read alone.
        self.blocks = fit.count().max(1);
        self.blocks - 1
    }

    fn held(&self, offset: u64, size: usize) -> Option<&[u8]> {
        let begin = usize::try_from(offset.checked_sub(self.begins)?).ok()?;
        self.bytes.get(begin..begin.checked_add(size)?)
    }

    fn fill(&mut self, file: &File, offset: u64, end: u64) -> lsm_tree::Result<()> {
        self.begins = offset;
        self.wanted_bytes = 0;
        self.bytes
            .resize(usize::try_from(end - offset).unwrap_or(usize::MAX), 0);
        let mut filled = 0;
        while filled < self.bytes.len() {
            match file.read_at(&mut self.bytes[filled..], offset + filled as u64)? {
                0 => break,
                count => filled += count,
            }
        }
        self.bytes.truncate(filled);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use lsm_tree::table::block::BlockType;

    use super::*;

    /// A file with blocks of the given lengths, each filled with its number, and the positions of the blocks.
    fn file_of(lengths: &[usize]) -> (File, Vec<IndexedBlock>) {
        let mut bytes = Vec::new();
        let mut blocks = Vec::new();
        for (at, length) in lengths.iter().enumerate() {
            let offset = bytes.len();
            let body = vec![at as u8; *length];
            Block::write_into(&mut bytes, &body, BlockType::Data, CompressionType::None)
                .expect("memory takes it");
            blocks.push(IndexedBlock {
                key_begins: 0,
                size: (bytes.len() - offset) as u32,
                offset: offset as u64,
            });
        }
        let mut file = tempfile::tempfile().expect("a temporary file");
        std::io::Write::write_all(&mut file, &bytes).expect("it can be written");
        (file, blocks)
    }

    fn read(ahead: &mut ReadAhead, file: &File, blocks: &[IndexedBlock], at: usize) {
        let block = ahead.block(file, &blocks[at..]).expect("it is whole");
        assert!(
            block.data.iter().all(|byte| *byte == at as u8),
            "another block than {at}"
        );
        assert!(ahead.bytes.len() as u64 <= MAX_AHEAD_BYTES, "too much at once");
    }

    #[test]
    fn reads_ahead_while_most_of_it_is_wanted_and_block_by_block_where_it_is_not() {
        let lengths: Vec<_> = (0..200).map(|at| 4_200 + at % 50).collect();
        let (file, blocks) = file_of(&lengths);
        let mut ahead = ReadAhead::default();
        for at in 0..60 {
            read(&mut ahead, &file, &blocks, at);
        }
        assert_eq!(ahead.blocks, 15, "as many as fit");
        for at in (60..120).filter(|at| at % 4 != 0) {
            read(&mut ahead, &file, &blocks, at);
        }
        assert_eq!(ahead.blocks, 15, "three of four are needed, which is most");
        for at in (120..180).step_by(3) {
            read(&mut ahead, &file, &blocks, at);
        }
        assert_eq!(
            (ahead.blocks, ahead.bytes.len()),
            (1, 0),
            "one of three is needed, which is not most"
        );
        for at in 180..200 {
            read(&mut ahead, &file, &blocks, at);
        }
        assert!(ahead.blocks > 1, "the read-ahead grows again");
    }

    #[test]
    fn a_block_that_is_larger_than_what_is_read_ahead_is_read_alone() {
        let (file, blocks) = file_of(&[4_000, 4_000, 4_000, 100_000, 4_000, 4_000]);
        let mut ahead = ReadAhead::default();
        for at in 0..blocks.len() {
            read(&mut ahead, &file, &blocks, at);
        }
    }

    #[test]
    fn a_file_that_ends_too_early_is_an_error() {
        let (file, mut blocks) = file_of(&[4_000, 4_000]);
        blocks.push(IndexedBlock {
            key_begins: 0,
            size: 4_000,
            offset: blocks[1].end(),
        });
        let mut ahead = ReadAhead::default();
        read(&mut ahead, &file, &blocks, 0);
        read(&mut ahead, &file, &blocks, 1);
        assert!(ahead.block(&file, &blocks[2..]).is_err());
    }
}

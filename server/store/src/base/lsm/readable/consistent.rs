//! The check of a table whose checksum a short write can have falsified (`checksums.rs`).

use std::fs::File;
use std::path::Path;

use lsm_tree::table::DataBlock;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::standard_bloom::{Builder, StandardBloomFilterReader};
use lsm_tree::{SeqNo, Slice};

use super::table::{block_at, blocks_in};
use crate::base::lsm::checksums::BUFFER_BYTES;
use crate::base::lsm::list::Contents;
use crate::base::lsm::sparse::key_of;

/// Returns whether a table has a block that bypasses the engine's buffer, and all blocks are intact and fit together:
/// the keys ascend, and the index, the filter, the number of rows and the name of the file agree with them.
pub(in crate::base::lsm) fn is_consistent(path: &Path) -> bool {
    check(path) == Some(true)
}

fn check(path: &Path) -> Option<bool> {
    let file = File::open(path).ok()?;
    let contents = Contents::read(&file).ok()??;
    let mut largest = 0;
    let mut block = |offset: u64, kind: BlockType| {
        let (block, end) = block_at(&file, offset).filter(|(block, _)| block.header.block_type == kind)?;
        largest = largest.max(end - offset);
        Some((block, end))
    };
    let mut section = |name: &[u8], kind| Some(block(contents.section(name)?.0, kind)?.0);
    let index = blocks_in(section(b"tli", BlockType::Index)?);
    let filter = section(b"filter", BlockType::Filter)?;
    let filter = StandardBloomFilterReader::new(&filter.data).ok()?;
    let meta = DataBlock::new(section(b"meta", BlockType::Meta)?);
    let number = |name: &[u8]| {
        Some(u64::from_le_bytes(
            *meta.point_read(name, SeqNo::MAX)?.value.first_chunk()?,
        ))
    };
    let (mut offset, mut rows, mut last) = (0, 0, Slice::from(&b""[..]));
    for (place, indexed) in index {
        let (data, end) = block(offset, BlockType::Data)?;
        let data = DataBlock::new(data);
        for key in data.iter().map(|item| key_of(&data, &item)) {
            if key < last || !filter.contains_hash(Builder::get_hash(&key)) {
                return Some(false);
            }
            (last, rows) = (key, rows + 1);
        }
        if place != (offset..end) || indexed[..] != last[..] {
            return Some(false);
        }
        offset = end;
    }
    let name: u64 = path.file_name()?.to_str()?.parse().ok()?;
    Some(largest >= BUFFER_BYTES && (number(b"item_count")?, number(b"table_id")?) == (rows, name))
}

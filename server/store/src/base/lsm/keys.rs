//! A scan of keys that borrows them from their blocks.
//!
//! The engine's iterators allocate each key and count references to each value, which is most of the time of a
//! count. This scan keeps one key for each run, and allocates nothing for a row.

use std::cmp::Ordering;
use std::ops::{ControlFlow, Range};

use lsm_tree::table::DataBlock;
use lsm_tree::table::data_block::DataBlockParsedItem;

use super::tables::Run;
use crate::base::KeyVisitor;

/// A position in a run.
struct Cursor<'r> {
    run: &'r Run,
    table: usize,
    /// Blocks of the table after the current one.
    blocks: Range<usize>,
    block: Option<DataBlock>,
    /// Rows of the block after the current one, the last first.
    rows: Vec<DataBlockParsedItem>,
    key: Vec<u8>,
    /// Length of the current value; `None`: the row is a tombstone.
    value_bytes: Option<usize>,
}

impl<'r> Cursor<'r> {
    /// The first row that is not below `from`; `None` if the run has none.
    fn at(run: &'r Run, from: &[u8]) -> lsm_tree::Result<Option<Cursor<'r>>> {
        let table = run.partition_point(|table| table.last_key() < from);
        let Some(first) = run.get(table) else {
            return Ok(None);
        };
        let mut cursor = Cursor {
            run,
            table,
            blocks: first.sparse().blocks_from(from)?,
            block: None,
            rows: Vec::new(),
            key: Vec::new(),
            value_bytes: None,
        };
        while cursor.advance()? {
            if cursor.key[..] >= *from {
                return Ok(Some(cursor));
            }
        }
        Ok(None)
    }

    /// Moves to the next row, and returns whether it exists.
    fn advance(&mut self) -> lsm_tree::Result<bool> {
        loop {
            if let Some((block, row)) = self.block.as_ref().zip(self.rows.pop()) {
                let bytes = block.as_slice();
                self.key.clear();
                if let Some(prefix) = &row.prefix {
                    self.key.extend_from_slice(&bytes[prefix.0..prefix.1]);
                }
                self.key.extend_from_slice(&bytes[row.key.0..row.key.1]);
                let length = row.value.as_ref().map_or(0, |value| value.1 - value.0);
                self.value_bytes = (!row.value_type.is_tombstone()).then_some(length);
                return Ok(true);
            }
            if let Some(at) = self.blocks.next() {
                let block = self.run[self.table].sparse().block(at)?;
                self.rows.extend(block.iter());
                self.rows.reverse();
                self.block = Some(block);
                continue;
            }
            self.table += 1;
            let Some(table) = self.run.get(self.table) else {
                return Ok(false);
            };
            self.blocks = table.sparse().blocks_from(&[])?;
        }
    }

    /// Moves past the rows of `key`, at the first of which it stands. Returns whether another row follows.
    fn pass(&mut self, key: &[u8]) -> lsm_tree::Result<bool> {
        while self.advance()? {
            if self.key != key {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Visits the newest row of each key in `from..to`. `runs` must be ordered from new to old.
pub(super) fn visit_keys(
    runs: &[Run],
    from: &[u8],
    to: &[u8],
    visit: KeyVisitor<'_>,
) -> lsm_tree::Result<()> {
    let mut cursors = Vec::with_capacity(runs.len());
    for run in runs {
        cursors.extend(Cursor::at(run, from)?);
    }
    // The lowest key, and the cursors that stand at it.
    let (mut key, mut lowest) = (Vec::new(), Vec::new());
    while !cursors.is_empty() {
        lowest.clear();
        lowest.push(0);
        for (at, cursor) in cursors.iter().enumerate().skip(1) {
            match cursor.key.cmp(&cursors[lowest[0]].key) {
                Ordering::Less => lowest.clear(),
                Ordering::Equal => {}
                Ordering::Greater => continue,
            }
            lowest.push(at);
        }
        let newest = &mut cursors[lowest[0]];
        std::mem::swap(&mut key, &mut newest.key);
        if key[..] >= *to || visit(&key, newest.value_bytes) == ControlFlow::Break(()) {
            break;
        }
        for &at in lowest.iter().rev() {
            if !cursors[at].pass(&key)? {
                cursors.remove(at);
            }
        }
    }
    Ok(())
}

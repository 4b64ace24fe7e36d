//! Index of the events that wait to be written.
//!
//! A quiet node keeps thousands of small blocks in memory. Readers index them when they first need them, so that
//! writes do not pay for it. The offsets are those that the blocks would have in a file of their own.

use std::collections::VecDeque;
use std::sync::Arc;

use raftkv_protocol::Revision;

use super::buffer::EventBlock;
use super::format::{Entry, Stride};
use super::index::Runs;

/// The first pending blocks of a memtable, with their index.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingIndex {
    blocks: Vec<Arc<EventBlock>>,
    /// One for each block.
    strides: Vec<Stride>,
    runs: Runs,
    end: u64,
}

impl PendingIndex {
    /// The blocks up to revision `through` that the index lacks. `None`: its own blocks have been written since.
    pub(super) fn missing(
        &self,
        pending: &VecDeque<Arc<EventBlock>>,
        through: Revision,
    ) -> Option<Vec<Arc<EventBlock>>> {
        let is_first = |own| pending.front().is_some_and(|first| Arc::ptr_eq(own, first));
        self.blocks.first().is_none_or(is_first).then(|| {
            let later = pending.range(self.blocks.len()..);
            let needed = later.take_while(|block| block.header.first <= through);
            needed.cloned().collect()
        })
    }

    /// Adds the blocks that follow.
    pub(super) fn extend(&mut self, blocks: Vec<Arc<EventBlock>>) {
        let mut pointers = Vec::new();
        for block in blocks {
            let (first, offset) = (block.header.first, self.end);
            pointers.extend(block.pointers.iter().map(|pointer| pointer.moved(offset)));
            self.strides.push(Stride { first, offset });
            self.end += block.size_bytes();
            self.blocks.push(block);
        }
        self.runs.add(pointers);
    }

    pub(super) fn strides(&self) -> &[Stride] {
        &self.strides
    }

    pub(super) fn runs(&self) -> &Runs {
        &self.runs
    }

    /// The entry at an offset from the index.
    pub(super) fn entry(&self, offset: u64) -> Entry {
        let number = self.strides.partition_point(|stride| stride.offset <= offset) - 1;
        let bytes = &self.blocks[number].bytes;
        let start = (offset - self.strides[number].offset) as usize;
        let length = Entry::length(&bytes[start..]).expect("apply wrote it");
        Entry::decode(bytes.slice(start..start + length)).expect("apply wrote it")
    }
}

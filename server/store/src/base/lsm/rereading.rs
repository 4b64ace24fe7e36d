//! Repetition of the engine's reads (R120).
//!
//! The engine reads a block with one call, and fails if that is short or interrupted. A file that really ends too early
//! fails each attempt.

use std::fs::File;
use std::io::ErrorKind::{Interrupted, UnexpectedEof};

use lsm_tree::table::{Block, BlockHandle};
use lsm_tree::{CompressionType, InternalValue};

/// Number of the repetitions of one read.
const REPETITIONS: usize = 16;

fn is_incomplete<T>(read: &lsm_tree::Result<T>) -> bool {
    matches!(read, Err(lsm_tree::Error::Io(error)) if matches!(error.kind(), Interrupted | UnexpectedEof))
}

/// The result of a call that only reads.
pub(super) fn repeated<T>(mut read: impl FnMut() -> lsm_tree::Result<T>) -> lsm_tree::Result<T> {
    let mut results = std::iter::repeat_with(&mut read).take(REPETITIONS);
    results.find(|result| !is_incomplete(result)).unwrap_or_else(read)
}

pub(super) fn read_block(file: &File, handle: BlockHandle) -> lsm_tree::Result<Block> {
    repeated(|| Block::from_file(file, handle, CompressionType::None))
}

/// The rows of a table. After an incomplete read it opens the iterator again, and skips what it has returned.
pub(super) struct Resuming<I, F> {
    rows: I,
    open: F,
    /// Numbers of the rows that were taken from the front and from the back.
    taken: [usize; 2],
}

type Row = lsm_tree::Result<InternalValue>;

impl<I: DoubleEndedIterator<Item = Row>, F: Fn() -> I> Resuming<I, F> {
    pub(super) fn new(open: F) -> Resuming<I, F> {
        Resuming {
            rows: open(),
            open,
            taken: [0, 0],
        }
    }

    fn take_from(&mut self, end: usize, step: fn(&mut I) -> Option<Row>) -> Option<Row> {
        let mut row = step(&mut self.rows).transpose();
        if is_incomplete(&row) {
            row = repeated(|| {
                self.rows = (self.open)();
                let [front, back] = self.taken;
                self.rows.by_ref().take(front).try_for_each(|row| row.map(drop))?;
                self.rows
                    .by_ref()
                    .rev()
                    .take(back)
                    .try_for_each(|row| row.map(drop))?;
                step(&mut self.rows).transpose()
            });
        }
        self.taken[end] += 1;
        row.transpose()
    }
}

impl<I: DoubleEndedIterator<Item = Row>, F: Fn() -> I> Iterator for Resuming<I, F> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        self.take_from(0, I::next)
    }
}

impl<I: DoubleEndedIterator<Item = Row>, F: Fn() -> I> DoubleEndedIterator for Resuming<I, F> {
    fn next_back(&mut self) -> Option<Row> {
        self.take_from(1, I::next_back)
    }
}

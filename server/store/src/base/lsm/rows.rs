//! Rows of a range, merged from all runs of a version.

use std::ops::{Bound, Range};
use std::sync::Arc;

use lsm_tree::merge::Merger;
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::{BoxedIterator, InternalValue, Slice};

use super::tables::Run;

/// Bounds of a key range.
pub(super) type Bounds = (Bound<Slice>, Bound<Slice>);

/// The newest row of each key within `bounds`, including tombstones.
pub(super) fn merged(
    runs: &[Run],
    bounds: &Bounds,
) -> impl DoubleEndedIterator<Item = lsm_tree::Result<InternalValue>> + Send + use<> {
    let runs = runs.iter().filter_map(|run| RunRows::new(run, bounds));
    MvccStream::new(Merger::new(runs.collect()))
}

/// Rows of a run. Tables are opened when the iteration reaches them.
struct RunRows {
    run: Run,
    bounds: Bounds,
    unopened: Range<usize>,
    front: Option<BoxedIterator<'static>>,
    back: Option<BoxedIterator<'static>>,
}

impl RunRows {
    /// Creates the iterator; `None` if the run has no table within `bounds`.
    fn new(run: &Run, bounds: &Bounds) -> Option<RunRows> {
        let first = match &bounds.0 {
            Bound::Included(from) | Bound::Excluded(from) => {
                run.partition_point(|table| *table.last_key() < **from)
            }
            Bound::Unbounded => 0,
        };
        let end = match &bounds.1 {
            Bound::Included(to) | Bound::Excluded(to) => {
                run.partition_point(|table| *table.first_key() <= **to)
            }
            Bound::Unbounded => run.len(),
        };
        (first < end).then(|| RunRows {
            run: Arc::clone(run),
            bounds: bounds.clone(),
            unopened: first..end,
            front: None,
            back: None,
        })
    }
}

impl Iterator for RunRows {
    type Item = lsm_tree::Result<InternalValue>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(row) = self.front.as_mut().and_then(Iterator::next) {
                return Some(row);
            }
            let Some(at) = self.unopened.next() else {
                return self.back.as_mut()?.next();
            };
            self.front = Some(self.run[at].rows(&self.bounds));
        }
    }
}

impl DoubleEndedIterator for RunRows {
    fn next_back(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(row) = self.back.as_mut().and_then(DoubleEndedIterator::next_back) {
                return Some(row);
            }
            let Some(at) = self.unopened.next_back() else {
                return self.front.as_mut()?.next_back();
            };
            self.back = Some(self.run[at].rows(&self.bounds));
        }
    }
}

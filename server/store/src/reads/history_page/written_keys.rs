//! The keys of a range that were written between two revisions, in ascending order.
//!
//! Each memtable lists its keys in order: in its before-images if it is flushed, and otherwise in its rows. The lists
//! also have the keys that it changed at other revisions. So for a short interval it is cheaper to read the events.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::Bytes;
use raftkv_log::disk::DiskFile;
use raftkv_protocol::{KeySpan, Revision};

use crate::base::BaseView;
use crate::error::StoreError;
use crate::history::{BeforeChange, HistoryView};
use crate::memory::layer::SortedRows;
use crate::reads::state::State;
use crate::records::record::LazyRecord;

/// One in this many rows of a memtable is listed even if it has no change in the interval. Otherwise each page could
/// pass all remaining rows in search of the next change.
const LISTED_ROW_INTERVAL: usize = 256;

/// A memtable's first change of a key.
#[derive(Debug)]
pub(super) struct FirstChange {
    pub(super) revision: Revision,
    replaced: Replaced,
}

#[derive(Debug)]
enum Replaced {
    /// The before-image of a flushed memtable.
    Image(Option<LazyRecord>),
    /// The record is in the layers below this one.
    BelowLayer(usize),
}

impl FirstChange {
    /// The record that the change has replaced.
    pub(super) fn before<V: BaseView>(
        &self,
        key: &[u8],
        state: &State<V>,
    ) -> Result<BeforeChange, StoreError> {
        let record = match &self.replaced {
            Replaced::Image(record) => record.clone(),
            Replaced::BelowLayer(layer) => state.record_below(*layer, key)?,
        };
        let revision = self.revision;
        Ok(BeforeChange { revision, record })
    }
}

/// Keys in ascending order, each with the first change by the list's memtable if that is known.
type List<'a> = Box<dyn Iterator<Item = Result<(Bytes, Option<FirstChange>), StoreError>> + 'a>;

/// The lists of all memtables that have revisions of an interval, oldest first. None has been read yet.
pub(super) struct Lists<'a> {
    lists: Vec<List<'a>>,
    /// An estimate of the effort of reading them, in small entries.
    pub(super) effort: usize,
}

impl<'a> Lists<'a> {
    pub(super) fn of<F: DiskFile, V: BaseView>(
        state: &'a State<V>,
        view: &'a HistoryView<F>,
        range: &KeySpan,
        (from, to): (Revision, Revision),
    ) -> Result<Lists<'a>, StoreError> {
        let (mut lists, mut effort): (Vec<List<'a>>, usize) = (Vec::new(), 0);
        for images in view.flushed_images(range, (from, to.min(state.flushed())))? {
            effort += images.effort();
            lists.push(Box::new(images.map(|image| {
                let image = image?;
                let (revision, replaced) = (image.first_revision, Replaced::Image(image.stored));
                Ok((image.key, Some(FirstChange { revision, replaced })))
            })));
        }
        let after = view.before_memtable_after(from).max(state.flushed());
        for (layer, rows) in state.rows_of_memtables(range, (after, view.end_of_memtable(to))) {
            effort += rows.len();
            lists.push(listed_rows(layer, rows, (from, to)));
        }
        Ok(Lists { lists, effort })
    }

    pub(super) fn merged(self) -> Result<WrittenKeys<'a>, StoreError> {
        WrittenKeys::of_lists(self.lists)
    }
}

fn listed_rows(layer: usize, rows: SortedRows<'_>, (from, to): (Revision, Revision)) -> List<'_> {
    let listed = (1_usize..).zip(rows).filter(move |(number, row)| {
        (row.held.slot.mod_revision() > from && row.held.first_revision <= to)
            || number.is_multiple_of(LISTED_ROW_INTERVAL)
    });
    Box::new(listed.map(move |(_, row)| {
        let (revision, replaced) = (row.held.first_revision, Replaced::BelowLayer(layer));
        let key = Bytes::copy_from_slice(row.key.as_bytes());
        Ok((key, Some(FirstChange { revision, replaced })))
    }))
}

/// All keys of a range that were written within an interval, and possibly others; ascending and without duplicates.
pub(super) struct WrittenKeys<'a> {
    lists: Vec<List<'a>>,
    /// The next key of each list, with the position of the list.
    heads: BinaryHeap<Reverse<(Bytes, usize)>>,
    /// The first changes of these keys, by the position of the list.
    changes: Vec<Option<FirstChange>>,
}

impl<'a> WrittenKeys<'a> {
    /// Keys that are sorted already, and whose first changes are unknown.
    pub(super) fn of_keys(keys: impl Iterator<Item = Bytes> + 'a) -> Result<WrittenKeys<'a>, StoreError> {
        WrittenKeys::of_lists(vec![Box::new(keys.map(|key| Ok((key, None))))])
    }

    fn of_lists(lists: Vec<List<'a>>) -> Result<WrittenKeys<'a>, StoreError> {
        let mut keys = WrittenKeys {
            changes: lists.iter().map(|_| None).collect(),
            heads: BinaryHeap::new(),
            lists,
        };
        (0..keys.lists.len()).try_for_each(|list| keys.advance(list))?;
        Ok(keys)
    }

    fn advance(&mut self, list: usize) -> Result<(), StoreError> {
        if let Some((key, change)) = self.lists[list].next().transpose()? {
            self.heads.push(Reverse((key, list)));
            self.changes[list] = change;
        }
        Ok(())
    }

    /// The next key. If its first changes are known, they include that of each memtable that has changed the key within the
    /// interval, oldest first.
    pub(super) fn next(&mut self) -> Result<Option<(Bytes, Vec<FirstChange>)>, StoreError> {
        let mut changes = Vec::new();
        while let Some(Reverse((key, list))) = self.heads.pop() {
            changes.extend(self.changes[list].take());
            self.advance(list)?;
            if self.heads.peek().is_none_or(|Reverse((next, _))| *next != key) {
                // A key from a before-image would keep its block in memory.
                return Ok(Some((Bytes::copy_from_slice(&key), changes)));
            }
        }
        Ok(None)
    }
}

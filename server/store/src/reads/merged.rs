//! Merging iterator over a key range of a snapshot view; iterates from both ends.

use bytes::Bytes;
use raftkv_protocol::{Order, Revision};

use crate::base::RowAndTombstoneIter;
use crate::error::StoreError;
use crate::history::{Known, Layers};
use crate::memory::held_rows::HeldRow;
use crate::memory::layer::SortedRows;
use crate::memory::memtable::Held;
use crate::records::reading::record_of_row;
use crate::records::record::{LazyRecord, Stored};
use crate::records::rows;

/// An iterator that can peek at both ends.
struct Ends<I: Iterator> {
    inner: I,
    front: Option<I::Item>,
    back: Option<I::Item>,
}

/// End of an iterator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Front,
    Back,
}

impl Side {
    pub(super) fn of(direction: Order) -> Side {
        match direction {
            Order::Ascending => Side::Front,
            Order::Descending => Side::Back,
        }
    }
}

impl<I: DoubleEndedIterator> Ends<I> {
    fn new(inner: I) -> Ends<I> {
        Ends {
            inner,
            front: None,
            back: None,
        }
    }

    /// Peeks at the next item of a side. When the inner iterator is exhausted, takes the item peeked at the
    /// other side.
    fn peek(&mut self, side: Side) -> Option<&I::Item> {
        match side {
            Side::Front => {
                if self.front.is_none() {
                    self.front = self.inner.next().or_else(|| self.back.take());
                }
                self.front.as_ref()
            }
            Side::Back => {
                if self.back.is_none() {
                    self.back = self.inner.next_back().or_else(|| self.front.take());
                }
                self.back.as_ref()
            }
        }
    }

    fn take(&mut self, side: Side) -> Option<I::Item> {
        self.peek(side)?;
        match side {
            Side::Front => self.front.take(),
            Side::Back => self.back.take(),
        }
    }
}

/// Merging iterator over the layers of a snapshot view.
pub(super) struct Merged<'s> {
    /// Runs of all memtables, oldest memtable first. Each key is in at most one run of a memtable.
    runs: Vec<Ends<SortedRows<'s>>>,
    base: Ends<RowAndTombstoneIter>,
}

impl<'s> Merged<'s> {
    /// Creates the iterator; `runs` must begin with the oldest memtable.
    pub(super) fn new(runs: Vec<SortedRows<'s>>, base: RowAndTombstoneIter) -> Merged<'s> {
        Merged {
            runs: runs.into_iter().map(Ends::new).collect(),
            base: Ends::new(base),
        }
    }

    /// The next key of a side over all layers.
    fn nearest(&mut self, side: Side) -> Result<Option<Bytes>, StoreError> {
        let of_base = match self.base.peek(side) {
            Some(Ok((row, _))) => Some(rows::key_of_row(row)),
            Some(Err(_)) => match self.base.take(side) {
                Some(Err(error)) => return Err(error),
                Some(Ok(_)) | None => unreachable!("peek and take return the same item"),
            },
            None => None,
        };
        let of_runs = self
            .runs
            .iter_mut()
            .filter_map(|run| run.peek(side).map(|row| row.key.as_bytes()));
        let of_runs = match side {
            Side::Front => of_runs.min(),
            Side::Back => of_runs.max(),
        };
        let is_nearer = |key: &[u8], other: &[u8]| match side {
            Side::Front => key < other,
            Side::Back => key > other,
        };
        Ok(match (of_runs, of_base) {
            (Some(key), Some(of_base)) if !is_nearer(key, &of_base) => Some(of_base),
            (Some(key), _) => Some(Bytes::copy_from_slice(key)),
            (None, of_base) => of_base,
        })
    }

    /// Removes `key` from all layers that are positioned at it. Combines its states with `base` for the LSM
    /// store and then `on` for each memtable, oldest first.
    fn take_key<T>(
        &mut self,
        side: Side,
        key: &Bytes,
        base: impl FnOnce(Option<LazyRecord>) -> T,
        on: impl Fn(T, &Held) -> T,
    ) -> Result<T, StoreError> {
        let is_in_base = matches!(self.base.peek(side), Some(Ok((row, _))) if row[1..] == key[..]);
        let mut stored = None;
        if is_in_base && let Some(row) = self.base.take(side) {
            stored = row?.1.map(record_of_row).transpose()?;
        }
        let mut state = base(stored);
        let is_key = |row: &&HeldRow| row.key.as_bytes() == &key[..];
        for run in &mut self.runs {
            if run.peek(side).is_some_and(is_key)
                && let Some(HeldRow { held, .. }) = run.take(side)
            {
                state = on(state, held);
            }
        }
        Ok(state)
    }

    /// The next key with its record, or with `None` if it was deleted.
    pub(super) fn next(&mut self, side: Side) -> Option<Result<(Bytes, Option<LazyRecord>), StoreError>> {
        let key = match self.nearest(side) {
            Ok(key) => key?,
            Err(error) => return Some(Err(error)),
        };
        let state = self.take_key(
            side,
            &key,
            |base| base,
            |beneath, held| held.slot.on_top_of(beneath),
        );
        Some(state.map(|state| (key, state)))
    }

    /// The next key with its state at revision `at`, as far as the layers determine it.
    pub(super) fn next_at(&mut self, side: Side, at: Revision) -> Option<Result<(Bytes, Known), StoreError>> {
        let key = match self.nearest(side) {
            Ok(key) => key?,
            Err(error) => return Some(Err(error)),
        };
        let of_base = |base: Option<LazyRecord>| match base {
            Some(stored) if stored.mod_revision > at => Known::Unknown,
            Some(stored) => Known::Record(stored),
            None => Known::Absent,
        };
        let on_top = |replaced: Option<LazyRecord>, held: &Held| match held.slot.mod_revision() > at {
            true => Known::Changed {
                first_revision: held.first_revision,
                replaced,
            },
            false => Known::from(held.slot.on_top_of(replaced)),
        };
        let on = |beneath, held: &Held| match beneath {
            // The memtable changed the key after this revision, so the older layers have the state.
            beneath if held.first_revision > at => beneath,
            Known::Changed { .. } | Known::Unknown => Known::Unknown,
            Known::Record(stored) => on_top(Some(stored), held),
            Known::Absent => on_top(None, held),
        };
        let known = self.take_key(side, &key, of_base, on);
        Some(known.map(|known| (key, known)))
    }
}

/// Live records of a range in key order; iterates from both ends.
pub struct Records<'s> {
    pub(super) merged: Merged<'s>,
    pub(super) layers: &'s dyn Layers,
}

impl Records<'_> {
    fn step(&mut self, side: Side) -> Option<Result<(Bytes, Stored), StoreError>> {
        loop {
            match self.merged.next(side)? {
                Ok((key, Some(record))) => {
                    return Some(self.layers.load(&key, record).map(|stored| (key, stored)));
                }
                Ok((_, None)) => {}
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

impl Iterator for Records<'_> {
    type Item = Result<(Bytes, Stored), StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step(Side::Front)
    }
}

impl DoubleEndedIterator for Records<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.step(Side::Back)
    }
}

impl std::fmt::Debug for Records<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Records")
            .field("runs", &self.merged.runs.len())
            .finish()
    }
}

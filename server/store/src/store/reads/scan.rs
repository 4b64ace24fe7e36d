//! Scan of a snapshot view in one direction. It reports tombstones, so that the caller can limit the work,
//! and skips ranges that are known to be empty.

use bytes::Bytes;

use super::merged::{Merged, Side};
use super::state::State;
use crate::store::base::BaseView;
use crate::store::error::StoreError;
use crate::store::history::{Direction, KeyRange};
use crate::store::records::record::LazyRecord;

/// A step of a scan.
pub(in crate::store) enum Scanned {
    /// The next key with its record.
    Live(Bytes, LazyRecord),
    /// A tombstone.
    Deleted(Bytes),
    /// An empty range was skipped.
    Jumped,
}

/// See the module documentation.
pub(in crate::store) struct Scan<'s, V> {
    state: &'s State<V>,
    direction: Direction,
    /// Rest of the range that is not opened yet.
    rest: Option<KeyRange>,
    open: Option<Merged<'s>>,
}

impl<V: BaseView> State<V> {
    /// Scans `range`.
    pub(in crate::store) fn scan(&self, range: &KeyRange, direction: Direction) -> Scan<'_, V> {
        Scan {
            state: self,
            direction,
            rest: Some(range.clone()),
            open: None,
        }
    }
}

impl<'s, V: BaseView> Scan<'s, V> {
    /// Opens the part before the next empty range, or skips that range. `None`: the scan is complete.
    fn go_on(&mut self) -> Option<Option<Merged<'s>>> {
        let rest = self.rest.take()?;
        let open = |range: &KeyRange| self.state.merged(&range.from, range.to.as_deref());
        let Some(empty) = self.state.empty_ranges().next_in(&rest, self.direction) else {
            return Some(Some(open(&rest)));
        };
        let (near, far) = match self.direction {
            Direction::Ascending if empty.from <= rest.from => {
                self.rest = empty.to.clone().map(|from| KeyRange { from, to: rest.to });
                return Some(None);
            }
            Direction::Ascending => rest.cut_at(empty.from.clone()),
            Direction::Descending => match &empty.to {
                Some(to) if rest.to.as_ref().is_none_or(|end| to < end) => {
                    let (before, after) = rest.cut_at(to.clone());
                    (after, before)
                }
                Some(_) | None => {
                    let to = Some(empty.from.clone());
                    self.rest = (rest.from < empty.from).then_some(KeyRange { from: rest.from, to });
                    return Some(None);
                }
            },
        };
        self.rest = Some(far);
        Some(Some(open(&near)))
    }
}

impl<V: BaseView> Iterator for Scan<'_, V> {
    type Item = Result<Scanned, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(merged) = &mut self.open {
                match merged.next(Side::of(self.direction)) {
                    Some(Ok((key, Some(stored)))) => return Some(Ok(Scanned::Live(key, stored))),
                    Some(Ok((key, None))) => return Some(Ok(Scanned::Deleted(key))),
                    Some(Err(error)) => return Some(Err(error)),
                    None => self.open = None,
                }
            }
            match self.go_on()? {
                None => return Some(Ok(Scanned::Jumped)),
                open => self.open = open,
            }
        }
    }
}

//! Scan of a snapshot view in one direction. It reports tombstones, so that the caller can limit the work,
//! and skips ranges that are known to be empty.

use bytes::Bytes;
use raftkv_protocol::{KeySpan, Order};

use super::merged::{Merged, Side};
use super::state::State;
use crate::base::BaseView;
use crate::error::StoreError;
use crate::records::record::LazyRecord;

/// A step of a scan.
pub(crate) enum Scanned {
    /// The next key with its record.
    Live(Bytes, LazyRecord),
    /// A tombstone.
    Deleted(Bytes),
    /// An empty range was skipped.
    Jumped,
}

/// See the module documentation.
pub(crate) struct Scan<'s, V> {
    state: &'s State<V>,
    direction: Order,
    /// Rest of the range that is not opened yet.
    rest: Option<KeySpan>,
    open: Option<Merged<'s>>,
}

impl<V: BaseView> State<V> {
    /// Scans `range`.
    pub(crate) fn scan(&self, range: &KeySpan, direction: Order) -> Scan<'_, V> {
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
        let open = |range: &KeySpan| self.state.merged(&range.from, range.to.as_deref());
        let Some(empty) = self.state.empty_ranges().next_in(&rest, self.direction) else {
            return Some(Some(open(&rest)));
        };
        let (near, far) = match self.direction {
            Order::Ascending if empty.from <= rest.from => {
                self.rest = empty.to.clone().map(|from| KeySpan { from, to: rest.to });
                return Some(None);
            }
            Order::Ascending => rest.cut_at(empty.from.clone()),
            Order::Descending => match &empty.to {
                Some(to) if rest.to.as_ref().is_none_or(|end| to < end) => {
                    let (before, after) = rest.cut_at(to.clone());
                    (after, before)
                }
                Some(_) | None => {
                    let to = Some(empty.from.clone());
                    self.rest = (rest.from < empty.from).then_some(KeySpan { from: rest.from, to });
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

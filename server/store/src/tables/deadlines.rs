//! Index of the keys that expire next, ordered by deadline.
//!
//! Memory holds only the first deadlines, up to a horizon. The others are in the rows of the LSM store, or in the
//! records of the memtables. An entry that reaches the horizon waits for a lookup of the next ones. The horizon differs
//! between nodes, and has no effect on the state (R132).

use std::collections::BTreeSet;

use raftkv_raft::simulation::buggify;

use super::{ChangedRows, SHORT_KEY, Table};
use crate::base::BaseView;
use crate::error::StoreError;
use crate::records::key::Key;
use crate::records::reading::damaged;
use crate::records::rows;

/// Memory of the hints from which the last ones are dropped, in bytes. Lower in tests, which have few keys.
const MAX_BYTES: usize = if cfg!(test) { 2 << 10 } else { 32 << 20 };

/// Memory of the hints of one lookup, in bytes.
const LOOKUP_BYTES: usize = if cfg!(test) { 16 << 10 } else { MAX_BYTES / 2 };

/// Maximum number of hints that one new hint displaces. They outweigh the longest key.
const MAX_DISPLACED: usize = 128;

/// Approximate memory of a hint, in bytes.
fn size_bytes(key: &[u8]) -> usize {
    64 + key.len()
}

/// Deadlines as (deadline, key) hints. Every record with a deadline before the horizon has a hint, but a hint can be
/// outdated, because the key may have changed since. Check the record before expiring its key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Deadlines {
    due: BTreeSet<(u64, Key)>,
    bytes: usize,
    /// The first hint that memory may lack; `None`: it has all. It follows those in `due`.
    horizon: Option<(u64, Key)>,
}

impl Deadlines {
    /// Returns whether memory has no hint.
    pub(crate) fn is_empty(&self) -> bool {
        self.due.is_empty()
    }

    pub(crate) fn add(&mut self, deadline_us: u64, key: &[u8]) {
        let max_bytes = match buggify("few deadlines in memory") {
            true => 0,
            false => MAX_BYTES,
        };
        self.add_within(max_bytes, deadline_us, key);
    }

    fn add_within(&mut self, max_bytes: usize, deadline_us: u64, key: &[u8]) {
        let is_beyond =
            |(horizon_us, first): &(u64, Key)| (deadline_us, key) >= (*horizon_us, first.as_bytes());
        if self.horizon.as_ref().is_some_and(is_beyond) || !self.due.insert((deadline_us, key.into())) {
            return;
        }
        self.bytes += size_bytes(key);
        for _ in 0..MAX_DISPLACED {
            let Some(last) = (self.bytes > max_bytes).then(|| self.due.pop_last()).flatten() else {
                break;
            };
            self.bytes -= size_bytes(last.1.as_bytes());
            self.horizon = Some(last);
        }
    }

    pub(crate) fn remove(&mut self, deadline_us: u64, key: &[u8]) {
        if self.due.remove(&(deadline_us, key.into())) {
            self.bytes -= size_bytes(key);
        }
    }

    pub(crate) fn horizon(&self) -> Option<&(u64, Key)> {
        self.horizon.as_ref()
    }

    /// Returns whether memory has all hints up to this log time.
    pub(crate) fn reaches(&self, log_time_us: u64) -> bool {
        self.horizon
            .as_ref()
            .is_none_or(|(horizon_us, _)| log_time_us < *horizon_us)
    }

    /// Reads the hints from a horizon on. `unflushed` has the deadlines that `view` lacks.
    ///
    /// # Errors
    /// If the LSM store fails or a row is damaged.
    pub(crate) fn read_from<'k>(
        (from_us, from): &(u64, Key),
        view: &impl BaseView,
        unflushed: impl Iterator<Item = (u64, &'k [u8])>,
    ) -> Result<Deadlines, StoreError> {
        let (mut next, from) = (Deadlines::default(), (*from_us, from.as_bytes()));
        let mut stored = view.range(&rows::deadline_row(from.0, from.1), Some(&[rows::DEADLINES + 1]));
        while next.horizon.is_none()
            && let Some((row, _)) = stored.next().transpose()?
        {
            let (deadline_us, key) = rows::deadline_of_row(&row).ok_or_else(|| damaged(SHORT_KEY))?;
            next.add_within(LOOKUP_BYTES, deadline_us, key.as_bytes());
        }
        for (deadline_us, key) in unflushed {
            if (deadline_us, key) >= from {
                next.add_within(LOOKUP_BYTES, deadline_us, key);
            }
        }
        Ok(next)
    }

    /// Adds the hints that were read from the present horizon on.
    pub(crate) fn extend(&mut self, mut next: Deadlines) {
        self.due.append(&mut next.due);
        (self.bytes, self.horizon) = (self.bytes + next.bytes, next.horizon);
    }

    /// Hints with a deadline at or before `log_time_us`, in order.
    pub(crate) fn due(&self, log_time_us: u64) -> impl Iterator<Item = (u64, &Key)> {
        self.due
            .iter()
            .map(|(deadline_us, key)| (*deadline_us, key))
            .take_while(move |(deadline_us, _)| *deadline_us <= log_time_us)
    }

    /// Removes and returns the first hint with a deadline at or before `log_time_us`.
    pub(crate) fn take_due(&mut self, log_time_us: u64) -> Option<(u64, Key)> {
        self.due(log_time_us).next()?;
        let first = self.due.pop_first()?;
        self.bytes -= size_bytes(first.1.as_bytes());
        Some(first)
    }

    /// Lower bound of the first deadline, in microseconds of log time.
    pub(crate) fn next_us(&self) -> Option<u64> {
        let first = self.due.first().or(self.horizon.as_ref());
        first.map(|(deadline_us, _)| *deadline_us)
    }
}

impl Table for Deadlines {
    fn key_spaces(&self) -> &'static [u8] {
        &[rows::DEADLINES]
    }

    fn restore(&mut self, key: &[u8], _: &[u8]) -> Result<(), &'static str> {
        let (deadline_us, key) = rows::deadline_of_row(key).ok_or(SHORT_KEY)?;
        self.add_within(MAX_BYTES, deadline_us, key.as_bytes());
        Ok(())
    }

    fn changed_bytes(&self) -> u64 {
        0
    }

    /// No rows: a flush derives them from the records.
    fn take_changed(&mut self) -> Box<dyn ChangedRows> {
        Box::new(Vec::new())
    }
}

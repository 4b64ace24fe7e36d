//! Summary of the log that needs no reads: its first and last entry, and the terms in between.

use raftkv_raft::{EntryId, Index, Term};

/// Range and terms of the log. Invariants: `term_runs` are ascending in index and term, the first begins
/// right after `base`, and none begins after `last`. `last` is `None` only before the bootstrap entry is
/// written, which is then `base`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Outline {
    base: EntryId,
    last: Option<EntryId>,
    term_runs: Vec<(Index, Term)>,
}

impl Outline {
    pub(super) fn new(base: EntryId, last: Option<EntryId>) -> Outline {
        Outline {
            base,
            last,
            term_runs: Vec::new(),
        }
    }

    pub(super) fn base(&self) -> EntryId {
        self.base
    }

    pub(super) fn last(&self) -> Option<EntryId> {
        self.last
    }

    pub(super) fn term_runs(&self) -> &[(Index, Term)] {
        &self.term_runs
    }

    /// Id of the entry at `index`; `None` outside the log.
    pub(super) fn entry_id(&self, index: Index) -> Option<EntryId> {
        let last = self.last?;
        if index < self.base.index || index > last.index {
            return None;
        }
        let runs = self.term_runs.partition_point(|(first, _)| *first <= index);
        let term = runs
            .checked_sub(1)
            .map_or(self.base.term, |run| self.term_runs[run].1);
        Some(EntryId { term, index })
    }

    /// Adds the next entry. Returns the reason if it does not follow the last one.
    pub(super) fn push(&mut self, id: EntryId) -> Result<(), String> {
        let Some(last) = self.last else {
            if id != self.base {
                return Err(format!(
                    "the first entry is {id}, expected the bootstrap entry {}",
                    self.base
                ));
            }
            self.last = Some(id);
            return Ok(());
        };
        if id.index != last.index.next() || id.term < last.term {
            return Err(format!("entry {id} follows entry {last}"));
        }
        if id.term > last.term || last == self.base {
            self.term_runs.push((id.index, id.term));
        }
        self.last = Some(id);
        Ok(())
    }

    /// Removes every entry after `left`. Returns the reason if the log does not contain `left`. It may be
    /// before the base if its segment was compacted; then it becomes the new base.
    pub(super) fn cut_after(&mut self, left: EntryId) -> Result<(), String> {
        if left.index < self.base.index {
            self.base = left;
        } else if self.entry_id(left.index) != Some(left) {
            return Err(format!(
                "a truncation refers to entry {left}, which is not in the log"
            ));
        }
        let kept = self.term_runs.partition_point(|(first, _)| *first <= left.index);
        self.term_runs.truncate(kept);
        self.last = Some(left);
        Ok(())
    }

    /// Removes the entries up to `base`, which must be in the log.
    pub(super) fn compact(&mut self, base: EntryId) {
        assert_eq!(
            self.entry_id(base.index),
            Some(base),
            "the new base is in the log"
        );
        let begun = self
            .term_runs
            .partition_point(|(first, _)| *first <= base.index.next());
        let term_after = self.entry_id(base.index.next()).map(|id| id.term);
        self.term_runs.drain(..begun);
        if let Some(term) = term_after {
            self.term_runs.insert(0, (base.index.next(), term));
        }
        self.base = base;
    }
}

//! The readable entries of several logs of one cluster, as one log.
//!
//! The log with the newest entry leads, as in an election: it has every committed entry that any of them has. Another
//! log fills its gaps as far as the two are known to agree. That holds up to the last entry of a term that both have,
//! and up to the flush of the other node, whose entries are committed.

use std::collections::BTreeMap;

use raftkv_log::disk::Disk;
use raftkv_log::{LogError, ReadableLog};
use raftkv_raft::{Entry, Index, Term};

/// The logs, each with the last index at which it counts. The first one leads.
pub(super) struct Logs<'l, D>(Vec<(&'l ReadableLog<D>, u64)>);

/// The last readable index of each term.
fn term_ends(log: &ReadableLog<impl Disk>) -> Result<BTreeMap<Term, u64>, LogError> {
    let mut ends = BTreeMap::new();
    for piece in &log.pieces {
        let entries = log.entries(piece, Index::FIRST)?;
        ends.extend(entries.iter().map(|entry| (entry.id.term, entry.id.index.get())));
    }
    Ok(ends)
}

impl<'l, D: Disk> Logs<'l, D> {
    /// Takes at least one log. Each comes with the last entry that its node has flushed, or 0.
    pub(super) fn of(logs: &[(&'l ReadableLog<D>, u64)]) -> Result<Logs<'l, D>, LogError> {
        if let [(only, _)] = *logs {
            return Ok(Logs(vec![(only, u64::MAX)]));
        }
        let read = |&(log, flushed): &(&'l ReadableLog<D>, u64)| Ok((term_ends(log)?, log, flushed));
        let mut logs = logs.iter().map(read).collect::<Result<Vec<_>, LogError>>()?;
        logs.sort_by_key(|(ends, log, _)| {
            let last = ends.last_key_value().map(|(term, index)| (*term, *index));
            std::cmp::Reverse((last, log.lost_at_end == 0))
        });
        let leading = &logs[0].0;
        let agreeing = logs.iter().map(|(ends, log, flushed)| {
            let common = ends
                .iter()
                .filter_map(|(term, end)| Some(*end.min(leading.get(term)?)));
            (*log, common.max().unwrap_or(0).max(*flushed))
        });
        Ok(Logs(agreeing.collect()))
    }

    pub(super) fn leading(&self) -> &'l ReadableLog<D> {
        self.0[0].0
    }

    /// The place of the first readable entry after `after`: its log, the number of its piece, and the range of indexes.
    fn place_after(&self, after: u64) -> Option<(&'l ReadableLog<D>, usize, u64, u64)> {
        let places = self.0.iter().filter_map(|(log, last)| {
            let at = log.pieces.partition_point(|piece| piece.last <= after);
            let piece = log.pieces.get(at)?;
            let (first, last) = (piece.first.max(after + 1), piece.last.min(*last));
            (first <= last).then_some((*log, at, first, last))
        });
        places.min_by_key(|(_, _, first, _)| *first)
    }

    /// The next readable entries, and the number of damaged batches before them; `None` at the end.
    pub(super) fn after(&self, after: Index) -> Result<Option<(Vec<Entry>, u64)>, LogError> {
        let Some((log, at, _, last)) = self.place_after(after.get()) else {
            return Ok(None);
        };
        let mut entries = log.entries(&log.pieces[at], after)?;
        entries.retain(|entry| entry.id.index.get() <= last);
        Ok((!entries.is_empty()).then_some((entries, log.pieces[at].lost_before)))
    }

    /// Number of the unreadable entries between `after` and the last readable one.
    pub(super) fn missing_after(&self, mut after: u64) -> u64 {
        let mut missing = 0;
        while let Some((_, _, first, last)) = self.place_after(after) {
            (missing, after) = (missing + first - after - 1, last);
        }
        missing
    }
}

//! Has a watch missed a change that history no longer has?
//!
//! From cluster version 2 on, each flush adds its keys to a [`Summary`] in the LSM store, so restarts, snapshots
//! and backups keep it, and writes do not wait for it. Members flush at different times: their summaries differ,
//! and are no part of the replicated state. The changes after the last flush are always in the files of history.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_log::disk::DiskFile;
use raftkv_protocol::{KeySpan, Revision};
use raftkv_raft::simulation::planted;

use super::summary::{KeyChanges, Summary};
use crate::base::{BaseView, Row};
use crate::error::StoreError;
use crate::history::HistoryView;
use crate::memory::memtables::ImmutableMemtable;
use crate::records::reading::{checkpoint_in, damaged, lazy_record_in, record_of_row};
use crate::records::record::MemtableNumber;
use crate::records::rows;
use crate::tables::compactions::Compactions;

/// Maximum number and size of the rows that are read to clear one watch that the summary cannot clear.
const SCANNED_ROWS: usize = 1000;
const SCANNED_BYTES: usize = 1 << 20;

/// Number of keys from history that are added to a summary at once.
const KEYS_AT_ONCE: usize = 50_000;

/// The summary of a version of the LSM store whose last revision is `flushed`. The stored one does not count if it
/// ends earlier, as after a restore: clients may know changes that were lost.
fn summary_in(view: &impl BaseView, flushed: Revision) -> Result<Summary, StoreError> {
    let row = view.get(rows::SUMMARY_ROW)?;
    let stored = row
        .map(|row| Summary::decode(&row).map_err(damaged))
        .transpose()?;
    let current = stored.filter(|summary| summary.through() == flushed);
    Ok(current.unwrap_or_else(|| Summary::after(flushed)))
}

/// The row of the summary for the flush of `immutable` over `view`; `None`: the row stays as it is.
pub(crate) fn summary_row(
    immutable: &ImmutableMemtable,
    view: &impl BaseView,
) -> Result<Option<Row>, StoreError> {
    let metadata = immutable.checkpoint();
    if !metadata.rules().resumes_watches {
        return Ok(None);
    }
    let flushed = checkpoint_in(view)?.map_or(Revision(1), |earlier| earlier.revision);
    if flushed == metadata.revision {
        return Ok(None);
    }
    let earlier = summary_in(view, flushed)?;
    let changes = immutable.layer().whole().map(|row| KeyChanges {
        key: row.key.as_bytes(),
        first: row.held.first_revision,
        last: row.held.slot.mod_revision(),
        is_deleted: row.held.slot.live().is_none(),
    });
    Ok(Some(Row {
        key: Bytes::from_static(rows::SUMMARY_ROW),
        value: Some(
            earlier
                .extended(changes, metadata.revision, metadata.oldest_kept)
                .encode(),
        ),
    }))
}

/// Reader of the changes that history no longer has. It caches what many resuming watches need.
#[derive(Debug, Default)]
pub(crate) struct TrimmedChanges(Option<AfterFlush>);

/// The cached facts while `memtable` is the last flushed one.
#[derive(Debug)]
struct AfterFlush {
    memtable: Option<MemtableNumber>,
    /// See [`Compactions::floor`].
    floor: Revision,
    flushed: Summary,
    /// The later changes, as far as a watch has needed them.
    unflushed: Summary,
}

impl TrimmedChanges {
    fn of(&mut self, base: &impl BaseView) -> Result<&mut AfterFlush, StoreError> {
        let metadata = checkpoint_in(base)?;
        let memtable = metadata.as_ref().map(|metadata| metadata.memtable);
        let known = match self.0.take() {
            Some(known) if known.memtable == memtable => known,
            Some(_) | None => {
                let revision = metadata.map_or(Revision(1), |metadata| metadata.revision);
                AfterFlush {
                    memtable,
                    floor: Compactions::stored_in(base)?.floor(),
                    flushed: summary_in(base, revision)?,
                    unflushed: Summary::after(revision),
                }
            }
        };
        Ok(self.0.insert(known))
    }

    /// A revision from `from` on, before which no key of `span` has changed, as far as the LSM store shows.
    /// Records are read only if the summary yields none from `oldest_kept` on.
    pub(crate) fn next_flushed_change(
        &mut self,
        base: &impl BaseView,
        span: &KeySpan,
        (from, oldest_kept): (Revision, Revision),
    ) -> Result<Revision, StoreError> {
        let AfterFlush { floor, flushed, .. } = self.of(base)?;
        if from < *floor {
            return Ok(from);
        }
        // Revision 1 is the empty store.
        let from = from.max(Revision(2));
        let next = flushed.next_change(span, from);
        planted!("watch_resumed_past_a_change" if flushed.covers(from) => let next = Revision(flushed.through().0 + 1));
        if next < oldest_kept && flushed.covers(next) && has_only_older_records(base, flushed, span, from)? {
            return Ok(Revision(flushed.through().0 + 1));
        }
        Ok(next)
    }

    /// Like [`TrimmedChanges::next_flushed_change`], but includes the later changes before `oldest_kept`. The
    /// caller has checked `from` against the floor of the applied state. `history` must be older than `base`.
    pub(crate) fn next_change<F: DiskFile>(
        &mut self,
        (base, history): (&impl BaseView, &HistoryView<F>),
        span: &KeySpan,
        (from, oldest_kept): (Revision, Revision),
    ) -> Result<Revision, StoreError> {
        let next = self.next_flushed_change(base, span, (from, oldest_kept))?;
        let AfterFlush {
            flushed, unflushed, ..
        } = self.of(base)?;
        if next >= oldest_kept
            || next <= flushed.through()
            || history.first_event().0 > flushed.through().0 + 1
        {
            return Ok(next);
        }
        let last = Revision(oldest_kept.0 - 1);
        if let Some(key) = span.only_key() {
            let missed = history.newest_event_after(&key, Revision(next.0 - 1), last)?;
            return Ok(missed.map_or(oldest_kept, |_| next));
        }
        extend(unflushed, history, last)?;
        Ok(unflushed.next_change(span, next))
    }
}

/// Returns whether the records of `span` prove that it has not changed from `from` on. This clears a quiet key or
/// a small range within a busy prefix, where the summary is coarse.
fn has_only_older_records(
    base: &impl BaseView,
    summary: &Summary,
    span: &KeySpan,
    from: Revision,
) -> Result<bool, StoreError> {
    if let Some(key) = span.only_key()
        && let Some(record) = lazy_record_in(base, &key)?
    {
        return Ok(record.mod_revision < from);
    }
    if summary.has_deletion(span, from) {
        return Ok(false);
    }
    let end = span.to.as_ref().map(|to| rows::record_row(to));
    let end = end.as_deref().unwrap_or(rows::RECORDS_END);
    let mut bytes = 0;
    for (count, row) in (1..).zip(base.range_with_tombstones(&rows::record_row(&span.from), Some(end))) {
        let (key, value) = row?;
        bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        let record = value.map(record_of_row).transpose()?;
        if count > SCANNED_ROWS
            || bytes > SCANNED_BYTES
            || record.is_some_and(|record| record.mod_revision >= from)
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Adds the events up to revision `last` to a summary.
fn extend<F: DiskFile>(
    summary: &mut Summary,
    history: &HistoryView<F>,
    last: Revision,
) -> Result<(), StoreError> {
    if summary.through() >= last {
        return Ok(());
    }
    let mut events = history.stored_events(summary.through(), last).peekable();
    // A portion can end within a revision, so only the complete result replaces the summary.
    let mut extended = summary.clone();
    while events.peek().is_some() {
        let mut keys = BTreeMap::new();
        for event in events.by_ref().take(KEYS_AT_ONCE) {
            let event = event?;
            keys.insert(event.key.to_vec(), (event.revision, event.slot.live().is_none()));
        }
        // All of them have left history, so the first change of a key does not matter.
        let changes = keys.iter().map(|(key, &(last, is_deleted))| KeyChanges {
            key,
            first: last,
            last,
            is_deleted,
        });
        extended = extended.extended(changes, last, Revision(last.0 + 1));
    }
    *summary = extended;
    Ok(())
}

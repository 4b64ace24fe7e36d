//! The intact rows of a flushed state, for a node that lacks them (R123).
//!
//! Nodes flush at different entries. History bridges that for records: of two nodes, the one with the later flush knows
//! which keys have changed in between. The other replicated rows have no history, so their table must be equal in
//! both flushes (`snapshot/digests.rs`).

use std::iter::Peekable;

use bytes::Bytes;
use raftkv_log::disk::DiskFile;
use raftkv_protocol::{Flush, FoundRows, KeySpan, Revision, WantedRows, key_after};
use raftkv_raft::simulation::planted;

use super::spans::{self, is_record};
use crate::base::{BaseView, ReadableBase, ReadableRow};
use crate::error::StoreError;
use crate::history::{HistoryView, SortedKeys};
use crate::records::checkpoint::Checkpoint;
use crate::records::reading::{damaged, record_of_row};
use crate::records::record::{LazyRecord, Slot, Stored, Value};
use crate::records::rows;
use crate::values::{record_of_value_row, value_key};

/// Size of the rows after which an answer ends, in bytes. Lower in tests, which have few rows.
const ANSWER_BYTES: usize = if cfg!(test) { 200 } else { 1 << 20 };

type Rows<'r> = Box<dyn Iterator<Item = Result<ReadableRow, StoreError>> + 'r>;

/// An LSM store whose rows can be unknown in places.
pub enum Readable<'b, V> {
    /// It fails where a table is damaged.
    Open(&'b V),
    /// The readable tables of a store that cannot be opened.
    Unopened(&'b ReadableBase),
}

impl<V: BaseView> Readable<'_, V> {
    pub(super) fn rows(&self, span: &KeySpan) -> Result<Rows<'_>, StoreError> {
        Ok(match self {
            Readable::Unopened(base) => Box::new(base.rows_in(span.clone())?),
            Readable::Open(view) => {
                let rows = view.range(&span.from, span.to.as_deref());
                Box::new(rows.map(|row| {
                    row.map(|(key, value)| ReadableRow {
                        key,
                        value: Some(value),
                        is_certain: true,
                    })
                }))
            }
        })
    }

    pub(super) fn holes(&self) -> Vec<KeySpan> {
        match self {
            Readable::Open(_) => Vec::new(),
            Readable::Unopened(base) => KeySpan::joined(base.holes().cloned().collect()),
        }
    }

    /// A record with its value; `None` if that is lost.
    pub(super) fn load(&self, key: &[u8], record: LazyRecord) -> Result<Option<Stored>, StoreError> {
        let Value::Apart(reference) = record.value else {
            return Ok(record.into_inline());
        };
        let row = match self {
            Readable::Unopened(base) => base.value(&value_key(reference.number))?,
            Readable::Open(view) => match view.get(&value_key(reference.number)) {
                Err(error) if error.is_damage() => None,
                row => row?,
            },
        };
        let found = row.map(record_of_value_row).transpose()?;
        let own = found.filter(|(owner, stored)| owner == key && stored.mod_revision == record.mod_revision);
        Ok(own.map(|(_, stored)| stored))
    }
}

/// A flushed state.
pub struct Flushed<'b, V, F> {
    /// Its rows.
    pub base: Readable<'b, V>,
    /// `None`: it cannot be read.
    pub history: Option<HistoryView<F>>,
    /// The checkpoint of the flush.
    pub metadata: &'b Checkpoint,
    /// Empty if they were not stored.
    pub digests: Vec<Option<u128>>,
}

/// A key that the store has, or that has changed since some revision.
pub(super) struct Met {
    pub(super) key: Bytes,
    pub(super) row: Option<ReadableRow>,
    pub(super) is_changed: bool,
}

/// The state of a row. `None`: it is unknown; `Some(None)`: the row does not exist.
pub(super) type State = Option<Option<Bytes>>;

impl<V: BaseView, F: DiskFile> Flushed<'_, V, F> {
    pub(super) fn flush(&self) -> Flush {
        Flush {
            index: self.metadata.applied.index.get(),
            digests: self.digests.clone(),
        }
    }

    /// The first intact rows in the wanted ranges.
    pub fn read(&self, wanted: &WantedRows) -> Result<FoundRows, StoreError> {
        let revision = self.metadata.revision.min(wanted.revision);
        let found = self.read_with(wanted, self.knows_changes_after(revision));
        // Unchanged records need no history.
        let found = found.or_else(|_| self.read_with(wanted, revision == self.metadata.revision))?;
        if let (Readable::Open(view), Some(first)) = (&self.base, wanted.spans.first()) {
            view.doubt_tables();
            for span in spans::within(&wanted.spans, &spans::between(&first.from, &found.next)) {
                view.verify_tables(&span.from, span.to.as_deref())?;
            }
        }
        Ok(found)
    }

    fn read_with(&self, wanted: &WantedRows, knows_changes: bool) -> Result<FoundRows, StoreError> {
        let mut found = FoundRows {
            flush: self.flush(),
            revision: self.metadata.revision.min(wanted.revision),
            rows: Vec::new(),
            complete: Vec::new(),
            next: wanted
                .spans
                .last()
                .and_then(|last| last.to.clone())
                .unwrap_or_default(),
        };
        let since = if knows_changes {
            found.revision
        } else {
            self.metadata.revision
        };
        let (kinds, holes) = (spans::shared(&found.flush, &wanted.flush), self.base.holes());
        let mut bytes = 0;
        for mut span in kinds.iter().flat_map(|kind| spans::within(&wanted.spans, kind)) {
            let mut unknown = Vec::from_iter(spans::within(&holes, &span));
            for met in self.meet(&span, since)? {
                let met = met?;
                if bytes >= ANSWER_BYTES {
                    (span.to, found.next) = (Some(met.key.clone()), met.key);
                    break;
                }
                let key = met.key.clone();
                let state = self.state_of(met, found.revision, knows_changes)?;
                bytes += key.len() + state.iter().flatten().map(Bytes::len).sum::<usize>();
                match state {
                    Some(row) => found.rows.push((key, row)),
                    None => unknown.push(KeySpan::one(&key)),
                }
            }
            let is_last = span.to.as_ref() == Some(&found.next);
            if knows_changes || !is_record(&span.from) {
                found
                    .complete
                    .extend(spans::without(&[span], &KeySpan::joined(unknown)));
            }
            if is_last {
                break;
            }
        }
        Ok(found)
    }

    fn state_of(&self, met: Met, at: Revision, knows_changes: bool) -> Result<State, StoreError> {
        if met.is_changed {
            return self.past(&met.key, at);
        }
        match met.row.filter(|row| row.is_certain).map(|row| row.value) {
            Some(Some(row)) if is_record(&met.key) => {
                let record = Some(record_of_row(row)?).filter(|record| record.mod_revision <= at);
                record.map_or(Ok(None), |record| self.row_with_value(&met.key, record))
            }
            Some(None) if is_record(&met.key) && !knows_changes => Ok(None),
            state => Ok(state),
        }
    }

    /// Returns whether history has all changes after this revision.
    pub(super) fn knows_changes_after(&self, revision: Revision) -> bool {
        let reaches = |history: &HistoryView<F>| {
            history.oldest_kept() <= revision && history.first_event().0 <= revision.0 + 1
        };
        planted!("pieces_of_any_revision_fit" => return true);
        revision == self.metadata.revision
            || (revision < self.metadata.revision && self.history.as_ref().is_some_and(reaches))
    }

    /// The state of a record at a revision, if history has a change of it.
    pub(super) fn past(&self, row_key: &Bytes, at: Revision) -> Result<State, StoreError> {
        let (key, Some(history)) = (rows::key_of_row(row_key), &self.history) else {
            return Ok(None);
        };
        let before = |at| {
            history
                .explained(&key, at)?
                .ok_or_else(|| damaged("history lacks a changed key"))
        };
        match before(at)? {
            Some(Slot::Live(record)) => self.row_with_value(row_key, record.resolved_by(before)?),
            Some(Slot::Deleted(_)) | None => Ok(Some(None)),
        }
    }

    fn row_with_value(&self, row_key: &Bytes, record: LazyRecord) -> Result<State, StoreError> {
        let stored = self.base.load(&rows::key_of_row(row_key), record)?;
        Ok(stored.map(|stored| Some(encoded(&stored))))
    }

    /// The keys in a span of one kind that the store has, or that can have changed after a revision, ascending.
    pub(super) fn meet(
        &self,
        span: &KeySpan,
        since: Revision,
    ) -> Result<impl Iterator<Item = Result<Met, StoreError>> + use<'_, V, F>, StoreError> {
        let revisions = (since, self.metadata.revision);
        let changed = match self
            .history
            .as_ref()
            .filter(|_| is_record(&span.from) && since < revisions.1)
        {
            Some(history) => history.flushed_keys(&spans::keys_in(span), revisions)?,
            None => Vec::new(),
        };
        let mut merge = Merge {
            rows: self.base.rows(span)?.peekable(),
            changed: changed.into_iter().map(Iterator::peekable).collect(),
        };
        Ok(std::iter::from_fn(move || merge.advance().transpose()))
    }
}

pub(super) fn encoded(record: &Stored) -> Bytes {
    let mut row = Vec::with_capacity(record.borrowed().encoded_len());
    record.borrowed().encode(&mut row);
    row.into()
}

/// The span from the first to the last key of an answer.
pub(super) fn extent(found: &FoundRows) -> Option<KeySpan> {
    let rows = found.rows.first().zip(found.rows.last());
    let rows = rows.map(|(first, last)| (first.0.clone(), key_after(&last.0)));
    let complete = found.complete.first().zip(found.complete.last());
    let complete = complete.and_then(|(first, last)| Some((first.from.clone(), last.to.clone()?)));
    let both = rows.into_iter().chain(complete);
    let (from, to) = both.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)))?;
    Some(KeySpan { from, to: Some(to) })
}

/// Rows, and the changed keys of each memtable.
struct Merge<'m> {
    rows: Peekable<Rows<'m>>,
    changed: Vec<Peekable<SortedKeys<'m>>>,
}

impl Merge<'_> {
    fn advance(&mut self) -> Result<Option<Met>, StoreError> {
        self.rows.next_if(Result::is_err).transpose()?;
        for keys in &mut self.changed {
            keys.next_if(Result::is_err).transpose()?;
        }
        let changed = self
            .changed
            .iter_mut()
            .filter_map(|keys| keys.peek()?.as_ref().ok());
        let changed = changed.min().map(|key| rows::record_row(key));
        let stored = self
            .rows
            .peek()
            .and_then(|row| Some(row.as_ref().ok()?.key.clone()));
        let Some(key) = stored.into_iter().chain(changed.clone()).min() else {
            return Ok(None);
        };
        for keys in &mut self.changed {
            keys.next_if(|next| next.as_ref().is_ok_and(|next| next[..] == key[1..]));
        }
        let row = self
            .rows
            .next_if(|row| row.as_ref().is_ok_and(|row| row.key == key));
        Ok(Some(Met {
            row: row.transpose()?,
            is_changed: changed.as_ref() == Some(&key),
            key,
        }))
    }
}

//! The part of a flush that stores large values apart, and deletes those that history no longer needs.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use raftkv_protocol::Revision;
use raftkv_raft::simulation::buggify;

use super::{Phase, Progress, REPLACED, is_large, replaced_in, value_key, value_row};
use crate::base::{BaseView, Row};
use crate::error::StoreError;
use crate::records::checkpoint::Checkpoint;
use crate::records::reading::checkpoint_in;
use crate::records::record::{LazyRecord, REFERENCE_BYTES, SlotRef, Value, ValueRef};

/// Maximum number of replaced values in one row.
const REPLACED_A_ROW: usize = if cfg!(test) { 3 } else { 256 };

/// Size from which the values that the oldest change in history has replaced are deleted, in bytes. Smaller ones
/// are worth less than the previous records of a watch. Lower in tests, which have small values.
const WORTH_FREEING_BYTES: usize = if cfg!(test) { 80 } else { 1 << 20 };

/// The values that one flush adds and replaces.
pub(crate) struct Separation<'m> {
    before: Progress,
    progress: Progress,
    /// New values with their numbers, ascending.
    added: Vec<(u64, &'m [u8], SlotRef<'m>)>,
    /// Numbers of replaced values, after the revision of the change.
    replaced: Vec<(Revision, u64)>,
    /// The last revisions of the previous memtable and of this one.
    ends: [Option<Revision>; 2],
}

impl<'m> Separation<'m> {
    /// Prepares a flush over `view`; `None`: older builds must still be able to read it.
    pub(crate) fn of(flush: &Checkpoint, view: &impl BaseView) -> Result<Option<Separation<'m>>, StoreError> {
        if !flush.rules().stores_values_apart {
            return Ok(None);
        }
        let before = Progress::of(view)?;
        let mut progress = before.clone();
        let flushed = checkpoint_in(view)?.map(|flushed| flushed.revision);
        if flushed.is_none() {
            progress.phase = Phase::Done;
        }
        Ok(Some(Separation {
            before,
            progress,
            added: Vec::new(),
            replaced: Vec::new(),
            ends: [flushed, Some(flush.revision)],
        }))
    }

    /// Size of a new record without a large value, in bytes.
    pub(crate) fn record_bytes(key: &[u8], record: SlotRef<'_>) -> usize {
        match record {
            SlotRef::Live { value, .. } if is_large(key, value) => {
                record.encoded_len() - value.len() + REFERENCE_BYTES
            }
            SlotRef::Live { .. } | SlotRef::Deleted(_) => record.encoded_len(),
        }
    }

    /// Takes the value of a new record if it is large.
    pub(crate) fn add(&mut self, key: &'m [u8], record: SlotRef<'m>) -> Option<ValueRef> {
        let reference = match record {
            SlotRef::Live { value, .. }
                if is_large(key, value) || buggify("a small value is stored apart") =>
            {
                self.progress.assign(value)
            }
            SlotRef::Live { .. } | SlotRef::Deleted(_) => return None,
        };
        self.added.push((reference.number, key, record));
        Some(reference)
    }

    /// Records that the change at `revision` has replaced or deleted `old`.
    pub(crate) fn replace(&mut self, old: &LazyRecord, revision: Revision) {
        if let Value::Apart(reference) = old.value {
            self.replaced.push((revision, reference.number));
        }
    }

    /// The last rows of the flush, ascending. History has no changes before `oldest_change`.
    pub(crate) fn into_rows<V: BaseView>(
        mut self,
        view: &V,
        oldest_change: Revision,
    ) -> Result<Box<dyn Iterator<Item = Row> + 'm>, StoreError> {
        let mut lists = BTreeMap::new();
        // Snapshots omit the memtable of a change without its values, so no later change may be in it.
        let may_free = self.ends.contains(&Some(oldest_change));
        let untouched = Revision(oldest_change.0 + u64::from(may_free));
        for row in view.range(&REPLACED, Some(&list_key((untouched, 0)))) {
            let (key, value) = row?;
            self.replaced.extend(replaced_in(&key, &value)?);
            lists.insert(key, None);
        }
        self.replaced.sort_unstable();
        let before = |revision| self.replaced.partition_point(|(at, _)| *at < revision);
        let oldest = before(oldest_change)..before(untouched);
        let (unneeded, needed) = match is_worth_freeing(view, &self.replaced[oldest.clone()]) {
            true => {
                let mark = &self.replaced[oldest.start..=oldest.start];
                (oldest.end, [mark, &self.replaced[oldest.end..]].concat())
            }
            false => (oldest.start, self.replaced.split_off(oldest.start)),
        };
        for list in needed.chunks(REPLACED_A_ROW) {
            lists.insert(list_key(list[0]), Some(encode_list(list)));
        }
        let unneeded = self.replaced[..unneeded].iter();
        let mut deleted: Vec<u64> = unneeded.map(|(_, number)| *number).collect();
        deleted.sort_unstable();

        let progress = (self.progress != self.before).then(|| self.progress.row());
        let lists = lists.into_iter().map(|(key, value)| Row { key, value });
        let deleted = deleted.into_iter().map(|number| Row {
            key: Bytes::copy_from_slice(&value_key(number)),
            value: None,
        });
        let added = self.added.into_iter();
        let added = added.map(|(number, key, record)| value_row(number, key, record));
        Ok(Box::new(
            progress.into_iter().chain(lists).chain(deleted).chain(added),
        ))
    }
}

/// Returns whether these values take at least [`WORTH_FREEING_BYTES`]. Reads little more than that.
fn is_worth_freeing(view: &impl BaseView, values: &[(Revision, u64)]) -> bool {
    let mut bytes = 0;
    values.iter().any(|(_, number)| {
        // A value that cannot be read is of no use.
        let row = view.get(&value_key(*number));
        bytes += row.map_or(WORTH_FREEING_BYTES, |row| row.map_or(0, |row| row.len()));
        bytes >= WORTH_FREEING_BYTES
    })
}

pub(super) fn list_key((revision, number): (Revision, u64)) -> Bytes {
    let parts = [&REPLACED[..], &revision.0.to_be_bytes(), &number.to_be_bytes()];
    parts.concat().into()
}

pub(super) fn encode_list(list: &[(Revision, u64)]) -> Bytes {
    let mut row = Vec::with_capacity(16 * list.len());
    for (revision, number) in list {
        row.put_u64_le(revision.0);
        row.put_u64_le(*number);
    }
    row.into()
}

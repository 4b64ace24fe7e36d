//! What a damaged state lacks, and which rows of other nodes may take its place (R123).
//!
//! A flushed state holds only committed entries (R45), so the states of all members lie on one sequence. The sender says in which
//! ranges its answer is complete, so a row that it lacks too is not taken for a deleted one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_log::disk::{Disk, DiskFile};
use raftkv_protocol::{FoundRows, KeySpan, WantedRows};
use raftkv_raft::simulation::{buggify, mark, mutant};

use super::flushed::{Flushed, Readable, encoded, extent};
use super::spans::{self, is_record};
use crate::base::{Base, BaseView, LsmView, ReadableBase, Row};
use crate::error::StoreError;
use crate::records::checkpoint::Checkpoint;
use crate::records::reading::{damaged, record_of_row};
use crate::records::record::{LazyRecord, Stored};
use crate::records::rows::{self, ATTACHED, DEADLINES};
use crate::snapshot::{Builder, digests};
use crate::values::{value_key, value_row};

/// Memory for the rows of other nodes, in bytes.
const MAX_BYTES: usize = 512 << 20;
/// Memory that a row takes besides its key and value, in bytes.
const ROW_BYTES: usize = 160;
/// Maximum number of ranges in a request. Lower in tests, which have few.
const SPANS_A_REQUEST: usize = if cfg!(test) { 3 } else { 256 };
/// Maximum number of keys and ranges in a description.
const NAMED: usize = 10;

/// The unknown parts of a flushed state, and the rows that were found for them.
#[derive(Debug, Default)]
pub struct Lacks {
    /// The ranges in which replicated rows can be unknown.
    holes: Vec<KeySpan>,
    /// The rows of records whose values are lost, and not found yet.
    lost: BTreeMap<Bytes, LazyRecord>,
    /// The records whose values are found.
    cured: Vec<(Bytes, LazyRecord)>,
    found: BTreeMap<Bytes, Option<Bytes>>,
    bytes: usize,
    /// Whether [`MAX_BYTES`] has left something out.
    is_too_much: bool,
}

impl Lacks {
    /// Finds the holes of a state, and the lost values among `suspects`, or without them among all. Takes those that its
    /// own history has.
    pub fn of<V: BaseView, F: DiskFile>(
        own: &Flushed<'_, V, F>,
        suspects: Option<&BTreeSet<Bytes>>,
    ) -> Result<Lacks, StoreError> {
        let holes = own.base.holes();
        let mut lacks = Lacks::default();
        spans::replicated().for_each(|kind| lacks.holes.extend(spans::within(&holes, &kind)));
        lacks.take_whole_tables(own);
        for row in own.base.rows(&spans::records())? {
            let row = row?;
            let Some(record) = row
                .value
                .filter(|_| row.is_certain)
                .map(record_of_row)
                .transpose()?
            else {
                continue;
            };
            let is_suspect =
                |number| suspects.is_none_or(|suspects| suspects.contains(&value_key(number)[..]));
            if record
                .reference()
                .is_some_and(|reference| is_suspect(reference.number))
                && own.base.load(&row.key[1..], record.clone())?.is_none()
                && lacks.reserve(row.key.len() + record.value.len())
            {
                let (key, revision) = (Bytes::copy_from_slice(&row.key), record.mod_revision);
                lacks.lost.insert(key.clone(), record);
                let event = own
                    .history
                    .as_ref()
                    .and_then(|history| history.newest_event(&key[1..], revision).ok()?);
                if let Some(event) = event
                    .as_ref()
                    .and_then(|event| event.live())
                    .filter(|it| it.mod_revision == revision && !buggify("history lacks a damaged value"))
                {
                    mark("mend: value taken from the own history");
                    lacks.cure(key, event.value.clone());
                }
            }
        }
        Ok(lacks)
    }

    /// Closes the holes that hide no current row of their table: its certain rows have its digest.
    fn take_whole_tables<V: BaseView, F: DiskFile>(&mut self, own: &Flushed<'_, V, F>) {
        for (table, digest) in digests::tables().zip(&own.digests) {
            let is_doubtful = digest.is_some() && spans::within(&self.holes, &table).next().is_some();
            let Some(Ok(rows)) = is_doubtful.then(|| own.base.rows(&table)) else {
                continue;
            };
            let certain = rows
                .flatten()
                .filter(|row| row.is_certain)
                .filter_map(|row| Some((row.key, row.value?)));
            if digests::of_rows(certain.map(Some)) == *digest {
                let found = FoundRows {
                    flush: own.flush(),
                    revision: own.metadata.revision,
                    rows: Vec::new(),
                    complete: vec![table],
                    next: Bytes::new(),
                };
                self.take(own, &found);
            }
        }
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        self.bytes += bytes + ROW_BYTES;
        self.is_too_much |= self.bytes > MAX_BYTES;
        !self.is_too_much
    }

    fn cure(&mut self, key: Bytes, value: Bytes) {
        if let Some(record) = self.lost.remove(&key) {
            self.found
                .insert(key.clone(), Some(encoded(&record.clone().map(|_| value))));
            self.cured.push((key, record));
        }
    }

    /// Fails if the damage is larger than the memory for it.
    pub fn check_size(&self) -> Result<(), String> {
        match self.is_too_much {
            true => Err(format!("it lacks more than {} MiB", MAX_BYTES >> 20)),
            false => Ok(()),
        }
    }

    /// Number of the unknown ranges and values.
    pub fn count(&self) -> usize {
        self.holes.len() + self.lost.len() + usize::from(self.is_too_much)
    }

    /// Returns whether no value was lost.
    pub fn has_lost_no_value(&self) -> bool {
        self.lost.is_empty() && self.cured.is_empty()
    }

    /// The first unknown keys and ranges, for an operator.
    pub fn names(&self) -> String {
        let quoted = |key: &[u8]| format!("\"{}\"", key.escape_ascii());
        let keys = self.lost.keys().map(|key| format!("key {}", quoted(&key[1..])));
        let ranges =
            self.holes
                .iter()
                .map(|hole| match is_record(&hole.from).then(|| spans::keys_in(hole)) {
                    Some(KeySpan { from, to: Some(to) }) => {
                        format!("the keys from {} below {}", quoted(&from), quoted(&to))
                    }
                    Some(KeySpan { from, to: None }) => format!("the keys from {} on", quoted(&from)),
                    None => "leases, users, sessions or idempotency keys".to_owned(),
                });
        let mut names: Vec<String> = keys.chain(ranges).take(NAMED).collect();
        names.dedup();
        names.join(", ") + if self.count() > NAMED { ", and more" } else { "" }
    }

    /// The request for the first unknown rows from the key `from` on; `None` if there are none.
    pub fn wanted<V: BaseView, F: DiskFile>(
        &self,
        own: &Flushed<'_, V, F>,
        from: &Bytes,
    ) -> Option<WantedRows> {
        let rest = KeySpan {
            from: from.clone(),
            to: None,
        };
        let values = self.lost.range(from.clone()..).map(|(key, _)| KeySpan::one(key));
        let holes = spans::within(&self.holes, &rest).take(SPANS_A_REQUEST);
        let mut spans: Vec<KeySpan> = holes.chain(values.take(SPANS_A_REQUEST)).collect();
        spans.sort_by(|one, other| one.from.cmp(&other.from));
        spans.truncate(SPANS_A_REQUEST);
        (!spans.is_empty()).then(|| WantedRows {
            flush: own.flush(),
            revision: own.metadata.revision,
            spans: KeySpan::joined(spans),
        })
    }

    /// Takes the rows of another node of the same cluster, as far as they are those of this state.
    pub fn take<V: BaseView, F: DiskFile>(&mut self, own: &Flushed<'_, V, F>, found: &FoundRows) {
        for (key, row) in &found.rows {
            let theirs = row.clone().and_then(|row| record_of_row(row).ok()?.into_inline());
            if let Some((ours, theirs)) = self.lost.get(key).zip(theirs)
                && is_same_write(ours, &theirs)
            {
                mark("mend: value taken from another node");
                self.cure(key.clone(), theirs.value);
            }
        }
        let shared = spans::shared(&own.flush(), &found.flush);
        let fits = |hole: &KeySpan| {
            spans::contains(&shared, &hole.from)
                && (!is_record(&hole.from) || own.knows_changes_after(found.revision))
        };
        let Some(extent) = extent(found) else { return };
        for hole in Vec::from_iter(spans::within(&self.holes, &extent).filter(fits)) {
            // A hole stays if this node's history is damaged too.
            if let Ok(filled) = self.fill(own, &hole, found)
                && !self.is_too_much
            {
                self.holes = spans::without(&self.holes, &filled);
            }
        }
    }

    /// Takes the rows in a hole, and returns the parts of it in which all are known now.
    fn fill<V: BaseView, F: DiskFile>(
        &mut self,
        own: &Flushed<'_, V, F>,
        hole: &KeySpan,
        found: &FoundRows,
    ) -> Result<Vec<KeySpan>, StoreError> {
        let theirs = found.rows.iter().filter(|(key, _)| hole.contains(key));
        let mut theirs: BTreeMap<Bytes, Option<Bytes>> = theirs.cloned().collect();
        let mut filled = Vec::from_iter(spans::within(&found.complete, hole));
        let gaps = spans::without(std::slice::from_ref(hole), &filled);
        for met in own.meet(hole, found.revision)? {
            let met = met?;
            let their_row = theirs.remove(&met.key);
            if !met.row.is_some_and(|row| row.is_certain) {
                let state = match their_row {
                    _ if met.is_changed => Some(
                        own.past(&met.key, own.metadata.revision)?
                            .ok_or_else(lost_value)?,
                    ),
                    None => spans::contains(&found.complete, &met.key).then_some(None),
                    state => state,
                };
                let Some(row) = state else { continue };
                self.add(&met.key, row.as_deref());
            }
            // The other node can lack just this record.
            let one = KeySpan::one(&met.key);
            filled.extend(gaps.contains(&one).then_some(one));
        }
        theirs.iter().for_each(|(key, row)| self.add(key, row.as_deref()));
        let is_found = |gap: &KeySpan| gap.only_key().is_some_and(|key| self.found.contains_key(&key));
        filled.extend(gaps.into_iter().filter(is_found));
        Ok(KeySpan::joined(filled))
    }

    /// Copies a row, so that it keeps no message in memory.
    fn add(&mut self, key: &[u8], row: Option<&[u8]>) {
        if !self.found.contains_key(key) && self.reserve(key.len() + row.map_or(0, <[u8]>::len)) {
            self.found
                .insert(Bytes::copy_from_slice(key), row.map(Bytes::copy_from_slice));
        }
    }

    /// Replaces the damaged values of an open store by those that were found, and reads them back.
    pub fn patch(self, base: &impl Base) -> Result<(), StoreError> {
        let _alone = base.lock_for_update();
        let (view, mut values) = (base.view()?, BTreeMap::new());
        for (key, record) in &self.cured {
            let found = self
                .found
                .get(key)
                .cloned()
                .flatten()
                .map(record_of_row)
                .transpose()?;
            let (reference, found) =
                (record.reference().zip(found.and_then(LazyRecord::into_inline))).ok_or_else(lost_value)?;
            let Row { key, value } = value_row(reference.number, &key[1..], found.borrowed());
            // A flush can have deleted the value meanwhile.
            if view.get(&key).is_err() {
                values.insert(key, value);
            }
        }
        let rows = values.clone().into_iter();
        base.ingest(&mut rows.map(|(key, value)| Ok(Row { key, value })))?;
        let view = base.view()?;
        for (key, value) in values {
            if view.get(&key)? != value {
                return Err(lost_value());
            }
        }
        Ok(())
    }

    /// Lets a damaged store show the rows that were found.
    pub fn apply_to(self, base: &mut ReadableBase) {
        let mut left = self.holes;
        // The hints tell when unknown keys expire.
        if left.iter().any(|hole| is_record(&hole.from)) {
            left.extend([DEADLINES, ATTACHED].map(|space| KeySpan::prefix(&[space])));
        }
        let left = KeySpan::joined(left);
        base.fill_holes(self.found, |hole| spans::within(&left, hole).collect());
    }
}

fn lost_value() -> StoreError {
    damaged("a value is lost")
}

/// Fills an empty store with the exact state of one that lacks nothing any more. It has no history.
pub fn rebuild(
    old: &ReadableBase,
    metadata: &Checkpoint,
    mut builder: Builder<impl Base, impl Disk>,
) -> Result<(), StoreError> {
    let old = Readable::<LsmView>::Unopened(old);
    for span in spans::replicated() {
        for row in old.rows(&span)? {
            let row = row?;
            match row.value {
                _ if !row.is_certain => return Err(damaged("a row is unknown")),
                Some(value) if is_record(&row.key) => {
                    let key = rows::key_of_row(&row.key);
                    builder.put(
                        &key,
                        &old.load(&key, record_of_row(value)?)?.ok_or_else(lost_value)?,
                    )?;
                }
                Some(value) => builder.set(&row.key, Some(&value))?,
                None => {}
            }
        }
    }
    builder.finish(metadata)
}

/// Returns whether two records of a key have one value: a key and a revision determine it.
fn is_same_write(ours: &LazyRecord, theirs: &Stored) -> bool {
    let has_same_revision = ours.clone().map(drop) == theirs.clone().map(drop);
    ours.value.len() == theirs.value.len() && (has_same_revision || mutant("mend_takes_another_revision"))
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::Revision;

    use super::*;
    use crate::records::record::Lineage;

    #[test]
    fn r123_a_lost_value_is_taken_only_from_the_same_write() {
        let record = |value: &'static str, revision| Stored {
            value: Bytes::from(value),
            mod_revision: Revision(revision),
            lineage: Lineage::Known {
                create_revision: Revision(2),
                version: revision - 1,
            },
            deadline_us: None,
            lease: None,
        };
        let ours = record("???", 5).into();
        let theirs = [record("new", 5), record("old", 4), record("longer", 5)];
        assert_eq!(
            theirs.map(|theirs| is_same_write(&ours, &theirs)),
            [true, false, false]
        );
    }
}

//! Moves the large values that were flushed at cluster version 1 out of the rows of their keys.
//!
//! Each step is one atomic ingest with some records, their values and the progress. It changes no record, so a
//! crash at any point loses nothing, and the next start continues after the last step.

use bytes::{Bytes, BytesMut};
use raftkv_raft::simulation::{mark, planted};

use super::{Phase, Progress, is_large, value_row};
use crate::base::{Base, BaseView, Row};
use crate::error::StoreError;
use crate::records::reading::{checkpoint_in, record_of_row};
use crate::records::rows;

/// Amount of rows that one step reads, in bytes. Lower in tests, which have few rows.
const STEP_BYTES: usize = if cfg!(test) { 300 } else { 16 << 20 };
/// Minimum that each row counts, so that many small rows do not make a step long.
const MIN_ROW_BYTES: usize = 128;

/// Result of [`ValueMigration::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MigrationStep {
    /// No flush at cluster version 2 has happened yet, so older builds can still open the store.
    TooEarly,
    /// Some records were passed, and more follow.
    Continues,
    /// Nothing was changed, because the disk has too little space.
    NoFreeSpace,
    /// All values are moved. A merge of all tables frees their old space; [`ValueMigration::merged`] follows it.
    NeedsMerge,
    /// Nothing is left to do.
    Done,
}

/// The migration of one store. A step and a flush wait for each other.
#[derive(Debug, Default)]
pub struct ValueMigration {
    /// The records below this key have no large values. It is stored only with moved values.
    passed_below: Bytes,
    /// See [`ValueMigration::with_steps_of`].
    small_step_bytes: Option<usize>,
}

impl ValueMigration {
    /// Sets a smaller size of steps and moves small values too, for simulations.
    #[must_use]
    pub fn with_steps_of(mut self, bytes: usize) -> ValueMigration {
        self.small_step_bytes = Some(bytes.max(1));
        self
    }

    /// Moves the next values. Before it writes any, it passes the size of those moved earlier to `has_room`.
    ///
    /// # Errors
    /// If the LSM store fails.
    pub fn step<B: Base>(
        &mut self,
        base: &B,
        has_room: impl FnOnce(u64) -> bool,
    ) -> Result<MigrationStep, StoreError> {
        if let Some(pause) = pause_in(&base.view()?)? {
            return Ok(pause);
        }
        planted!("values_moved_beside_a_flush" => return self.move_next_rows(base, has_room));
        let _alone = base.lock_for_update();
        self.move_next_rows(base, has_room)
    }

    fn move_next_rows<B: Base>(
        &mut self,
        base: &B,
        has_room: impl FnOnce(u64) -> bool,
    ) -> Result<MigrationStep, StoreError> {
        let view = base.view()?;
        let mut progress = Progress::of(&view)?;
        let moved_bytes = progress.moved_bytes;
        progress.moved_below = progress.moved_below.max(self.passed_below.clone());
        let (records, values) = next_rows(&view, &mut progress, self.small_step_bytes)?;
        drop(view);
        if !values.is_empty() && !has_room(moved_bytes) {
            return Ok(MigrationStep::NoFreeSpace);
        }
        if !values.is_empty() || progress.phase != Phase::Moving {
            let rows = records.into_iter().chain([progress.row()]).chain(values);
            base.ingest(&mut rows.map(Ok))?;
            mark("values: step of the migration stored");
        }
        self.passed_below = progress.moved_below;
        Ok(MigrationStep::Continues)
    }

    /// Ends the migration, after the merge that [`MigrationStep::NeedsMerge`] asks for.
    ///
    /// # Errors
    /// If the LSM store fails.
    pub fn merged<B: Base>(&self, base: &B) -> Result<(), StoreError> {
        let _alone = base.lock_for_update();
        let mut progress = Progress::of(&base.view()?)?;
        assert_eq!(progress.phase, Phase::Merging, "the merge follows the last move");
        progress.phase = Phase::Done;
        mark("values: migration ended after its merge");
        base.ingest(&mut std::iter::once(Ok(progress.row())))
    }
}

/// The reason why there is nothing to move; `None`: there may be something. No flush ends that state.
fn pause_in(view: &impl BaseView) -> Result<Option<MigrationStep>, StoreError> {
    let may_move = checkpoint_in(view)?.is_some_and(|metadata| metadata.rules().stores_values_apart);
    Ok(match Progress::of(view)?.phase {
        _ if !may_move => Some(MigrationStep::TooEarly),
        Phase::Moving => None,
        Phase::Merging => Some(MigrationStep::NeedsMerge),
        Phase::Done => Some(MigrationStep::Done),
    })
}

/// The rows of the next records with large values, and the rows of these values.
fn next_rows(
    view: &impl BaseView,
    progress: &mut Progress,
    small_step_bytes: Option<usize>,
) -> Result<(Vec<Row>, Vec<Row>), StoreError> {
    let (mut records, mut values) = (Vec::new(), Vec::new());
    let mut bytes = 0;
    let from = rows::record_row(&progress.moved_below);
    for row in view.range_with_tombstones(&from, Some(rows::RECORDS_END)) {
        let (row_key, row) = row?;
        let key = rows::key_of_row(&row_key);
        if bytes >= small_step_bytes.unwrap_or(STEP_BYTES) {
            progress.moved_below = Bytes::copy_from_slice(&key);
            return Ok((records, values));
        }
        bytes += MIN_ROW_BYTES.max(key.len() + row.as_ref().map_or(0, Bytes::len));
        let record = row.map(record_of_row).transpose()?;
        let inline = record.and_then(|record| record.into_inline());
        let Some(stored) =
            inline.filter(|stored| is_large(&key, &stored.value) || small_step_bytes.is_some())
        else {
            continue;
        };
        let reference = progress.assign(&stored.value);
        progress.moved_bytes += u64::from(reference.bytes);
        let mut record = BytesMut::new();
        stored.borrowed().encode_apart(reference, &mut record);
        records.push(Row {
            key: rows::record_row(&key),
            value: Some(record.freeze()),
        });
        values.push(value_row(reference.number, &key, stored.borrowed()));
    }
    progress.moved_below = Bytes::new();
    progress.phase = match progress.moved_bytes {
        0 => Phase::Done,
        _ => Phase::Merging,
    };
    Ok((records, values))
}

//! Reads of single rows from a version of the LSM store.

use bytes::Bytes;

use super::checkpoint::{self, Checkpoint};
use super::record::{LazyRecord, Lineage, Slot, Stored};
use super::rows;
use crate::base::BaseView;
use crate::error::StoreError;

/// Checkpoint in a version of the LSM store; `None` before the first flush.
///
/// # Errors
/// If the LSM store fails or the row is damaged.
pub fn checkpoint_in(view: &impl BaseView) -> Result<Option<Checkpoint>, StoreError> {
    let row = view.get(checkpoint::ROW_KEY)?;
    row.map(|row| Checkpoint::decode(&row).map_err(damaged))
        .transpose()
}

/// Like [`record_in`](crate::record_in), but does not read a value that is stored apart.
///
/// # Errors
/// If the LSM store fails or the row is damaged.
pub fn lazy_record_in(view: &impl BaseView, key: &[u8]) -> Result<Option<LazyRecord>, StoreError> {
    view.get(&rows::record_row(key))?.map(record_of_row).transpose()
}

/// Decodes a live record from its row.
pub(crate) fn record_of_row(value: Bytes) -> Result<LazyRecord, StoreError> {
    match Slot::decode_lazy(value).map_err(damaged)? {
        Slot::Live(stored) if matches!(stored.lineage, Lineage::Known { .. }) => Ok(stored),
        Slot::Live(_) | Slot::Deleted(_) => Err(damaged("a row of the LSM store has no complete record")),
    }
}

pub(crate) fn damaged(what: &'static str) -> StoreError {
    StoreError::Damaged {
        file: "the LSM store's data".to_owned(),
        offset: 0,
        what: what.to_owned(),
    }
}

/// A copy that does not keep a block of the LSM store in memory.
pub(crate) fn owned(stored: &Stored) -> Stored {
    Stored {
        value: Bytes::copy_from_slice(&stored.value),
        ..stored.clone()
    }
}

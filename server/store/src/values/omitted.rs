//! Replaced values that a snapshot leaves out, although no flush has deleted them yet (R121).

use std::collections::BTreeSet;

use bytes::Bytes;
use raftkv_protocol::Revision;

use super::separation::{encode_list, list_key};
use super::{REPLACED, replaced_in};
use crate::base::{BaseView, VALUES};
use crate::error::StoreError;
use crate::records::rows;

/// The numbers of these values.
#[derive(Debug)]
pub(crate) struct OmittedValues(BTreeSet<u64>);

impl OmittedValues {
    /// The values that changes before the revision `first` have replaced.
    pub(crate) fn before(view: &impl BaseView, first: Revision) -> Result<OmittedValues, StoreError> {
        let mut numbers = BTreeSet::new();
        for row in view.range(&REPLACED, Some(&list_key((first, 0)))) {
            let (key, list) = row?;
            let list = replaced_in(&key, &list)?.into_iter();
            numbers.extend(list.filter(|(at, _)| *at < first).map(|(_, number)| number));
        }
        Ok(OmittedValues(numbers))
    }

    /// The row as a store without these values has it; `None` if it has no such row.
    pub(crate) fn filter(&self, key: Bytes, row: Bytes) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        if key.starts_with(&REPLACED) {
            let mut list = replaced_in(&key, &row)?;
            list.retain(|(_, number)| !self.0.contains(number));
            // Lists overlap, so the key of the first remaining entry could belong after the next row.
            return Ok((!list.is_empty()).then(|| (key, encode_list(&list))));
        }
        let number = rows::number_of_row(&key).filter(|_| key[0] == VALUES);
        Ok(number
            .is_none_or(|number| !self.0.contains(&number))
            .then_some((key, row)))
    }
}

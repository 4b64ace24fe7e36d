//! Replaced values that are damaged: which change needs one, and how are they deleted before a trim?

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::Revision;

use super::separation::{encode_list, list_key};
use super::{REPLACED, replaced_in, value_key};
use crate::base::{Base, BaseView, Row, VALUES};
use crate::error::StoreError;

/// The change that has replaced the damaged value at this file and offset; `None`: no replaced value is there. Reads
/// all replaced values at most.
pub(crate) fn replaced_at(view: &impl BaseView, place: &(String, u64)) -> Option<Revision> {
    let is_it = |(_, number): &(Revision, u64)| match view.get(&value_key(*number)) {
        Err(StoreError::Damaged { file, offset, .. }) => (file, offset) == *place,
        Ok(_) | Err(_) => false,
    };
    let lists = view.range(&REPLACED, Some(&[VALUES]));
    let lists = lists.map_while(|row| row.and_then(|(key, list)| replaced_in(&key, &list)).ok());
    lists.flatten().find(is_it).map(|(at, _)| at)
}

/// Deletes the values that the changes up to revision `last` have replaced, without reading them.
pub(crate) fn delete_replaced(base: &impl Base, last: Revision) -> Result<(), StoreError> {
    let _alone = base.lock_for_update();
    let mut rows = BTreeMap::new();
    for row in base
        .view()?
        .range(&REPLACED, Some(&list_key((Revision(last.0 + 1), 0))))
    {
        let (key, list) = row?;
        let list = replaced_in(&key, &list)?;
        let (unneeded, needed) = list.split_at(list.partition_point(|(at, _)| *at <= last));
        let values = unneeded
            .iter()
            .map(|(_, number)| Bytes::copy_from_slice(&value_key(*number)));
        rows.extend(values.chain([key]).map(|key| (key, None)));
        rows.extend(
            needed
                .first()
                .map(|first| (list_key(*first), Some(encode_list(needed)))),
        );
    }
    if rows.is_empty() {
        return Ok(());
    }
    base.ingest(&mut rows.into_iter().map(|(key, value)| Ok(Row { key, value })))
}

//! Copies the certain rows of a damaged LSM store to an empty one.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_log::disk::Disk;
use raftkv_protocol::{KeySpan, Keys, LeaseId, Revision};

use super::doubts::{Doubts, Users, overlap};
use super::flushed::Readable;
use crate::base::{Base, LsmView, ReadableBase};
use crate::error::StoreError;
use crate::records::reading::record_of_row;
use crate::records::record::LazyRecord;
use crate::records::rows::{
    self, ATTACHED, AUTH, BATCHES, CACHED_RESPONSES, DEADLINES, HOLD, LEASES, RECORDS, REMEMBERED, SESSIONS,
};
use crate::snapshot::Builder;
use crate::tables::auth::SETTINGS_ROW;
use crate::tables::hold::HOLD_ROW;
use crate::tables::leases::StoredLease;

/// The value of a record of the damaged store; `None` if it is lost.
pub(super) fn value_of(
    old: &ReadableBase,
    key: &[u8],
    record: &LazyRecord,
) -> Result<Option<Bytes>, StoreError> {
    let stored = Readable::<LsmView>::Unopened(old).load(key, record.clone())?;
    Ok(stored.map(|stored| stored.value))
}

/// Copies all certain rows, except the checkpoint. Values are stored in their records, like those of an
/// extract. Returns the doubts and the highest revision of a readable record.
pub(super) fn copy(
    old: &ReadableBase,
    builder: &mut Builder<impl Base, impl Disk>,
    keeps_retries: bool,
) -> Result<(Doubts, Revision), StoreError> {
    let mut doubts = doubts_of_holes(old)?;
    let leases = copy_tables(old, builder, &mut doubts, keeps_retries)?;
    builder.ingest()?;
    let mut highest = Revision(1);
    for row in old.rows(&[RECORDS])? {
        let row = row?;
        if row.key[0] != RECORDS {
            break;
        }
        let Some(record) = row.value.map(record_of_row).transpose()? else {
            continue;
        };
        let key = rows::key_of_row(&row.key);
        highest = highest.max(record.mod_revision);
        if !row.is_certain {
            continue;
        }
        if record.lease.is_some_and(|id| !leases.contains_key(&id)) {
            doubts.forget(Keys::One(&key));
            doubts.expiry_us = Some(0);
            continue;
        }
        let value = value_of(old, &key, &record)?.unwrap_or_else(|| {
            doubts.lose_value(&key);
            vec![0; record.value.len()].into()
        });
        builder.put(&key, &record.map(|_| value))?;
    }
    builder.ingest()?;
    Ok((doubts, highest))
}

fn has_hole_in(old: &ReadableBase, space: u8) -> bool {
    old.holes().any(|hole| overlap(hole, &KeySpan::prefix(&[space])))
}

/// The doubts that follow from the ranges of the holes.
fn doubts_of_holes(old: &ReadableBase) -> Result<Doubts, StoreError> {
    let of_records = old
        .holes()
        .filter(|hole| overlap(hole, &KeySpan::prefix(&[RECORDS])));
    let user_key = |row: &Bytes| (row.first() == Some(&RECORDS)).then(|| rows::key_of_row(row));
    let spans = of_records.map(|hole| KeySpan {
        from: user_key(&hole.from).unwrap_or_default(),
        to: hole.to.as_ref().and_then(user_key),
    });
    let mut doubts = Doubts::with_holes(KeySpan::joined(spans.collect()));
    let has_lost_hints =
        !doubts.holes.is_empty() && (has_hole_in(old, DEADLINES) || has_hole_in(old, ATTACHED));
    doubts.expiry_us = has_lost_hints.then_some(0);
    doubts.has_lost_leases = has_lost_hints || has_hole_in(old, LEASES);
    doubts.has_lost_sessions = has_hole_in(old, SESSIONS);
    doubts.has_lost_once = (BATCHES..=CACHED_RESPONSES)
        .chain([REMEMBERED])
        .any(|space| has_hole_in(old, space));
    doubts.has_lost_hold = !old.row(HOLD_ROW)?.is_certain;
    doubts.has_lost_rows = doubts.has_lost_once || (LEASES..=HOLD).any(|space| has_hole_in(old, space));
    let settings = old.row(SETTINGS_ROW)?;
    doubts.users = match settings.value {
        _ if !settings.is_certain => Users::Unknown,
        Some(_) if has_hole_in(old, AUTH) => Users::Some,
        Some(_) | None => Users::All,
    };
    Ok(doubts)
}

/// Copies the replicated tables, and notes when hidden keys can expire. Returns the deadlines of the leases.
fn copy_tables(
    old: &ReadableBase,
    builder: &mut Builder<impl Base, impl Disk>,
    doubts: &mut Doubts,
    keeps_retries: bool,
) -> Result<BTreeMap<LeaseId, u64>, StoreError> {
    let mut leases = BTreeMap::new();
    let has_all_parts = !has_hole_in(old, HOLD);
    for row in old.rows(&[DEADLINES])? {
        let row = row?;
        let (space, Some(value)) = (row.key[0], row.value) else {
            continue;
        };
        let is_kept = match space {
            DEADLINES | ATTACHED => {
                let hint = rows::deadline_of_row(&row.key);
                let hidden = hint.filter(|(_, key)| old.may_hide(&rows::record_row(key.as_bytes())));
                let expiry_us = hidden.map(|(number, _)| match space {
                    DEADLINES => number,
                    _ => {
                        doubts.leases.insert(LeaseId(number));
                        leases.get(&LeaseId(number)).copied().unwrap_or(0)
                    }
                });
                doubts.expiry_us = doubts.expiry_us.into_iter().chain(expiry_us).min();
                false
            }
            LEASES => {
                let lease = rows::number_of_row(&row.key).zip(StoredLease::decode(&value).ok());
                leases.extend(
                    lease
                        .filter(|_| row.is_certain)
                        .map(|(id, lease)| (LeaseId(id), lease.deadline_us)),
                );
                true
            }
            SESSIONS | REMEMBERED => keeps_retries,
            BATCHES..=CACHED_RESPONSES => keeps_retries && !doubts.has_lost_once,
            AUTH => true,
            HOLD => has_all_parts || row.key == HOLD_ROW,
            rows::VALUE_LISTS.. => break,
            _ => row.key == rows::COMPACTIONS_ROW,
        };
        if is_kept && row.is_certain {
            builder.set(&row.key, Some(&value))?;
        }
    }
    Ok(leases)
}

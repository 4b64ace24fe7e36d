//! Reads of several keys at one revision; see `ReadOptions::further_keys`.
//!
//! Such a read waits for at most one lookup that succeeds. Its answer ends at the size of a page, or before the first
//! record that is still missing in memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::{Answer, Consistency, KeyValue, MAX_PAGE_BYTES, RangePage, Record};
use raftkv_store::{Looked, Store};

use super::Lookups;
use crate::LookupNumber;
use crate::reading::queue::{PendingRead, Wanted};
use crate::state::outbox::Outbox;
use crate::state::shared::SharedState;

/// Limit of the keys in all lookups, without the first one of each read.
const MAX_FURTHER_KEYS: usize = 128;

/// The purpose of a get. Only two levels read further keys, because a page reports no basis here.
pub(crate) fn wanted(key: Bytes, further: Option<Box<[Bytes]>>, level: Consistency) -> Wanted {
    match (further, level) {
        (Some(further), Consistency::Linearizable | Consistency::Stale) => {
            Wanted::Records(std::iter::once(key).chain(further).collect())
        }
        _ => Wanted::Record(key),
    }
}

/// The part of [`MAX_FURTHER_KEYS`] that each lookup in progress holds.
#[derive(Debug, Default)]
pub(super) struct Allowance(BTreeMap<LookupNumber, usize>);

impl Allowance {
    /// Adds keys of a read that are missing in memory to a lookup, and at least one key.
    pub(super) fn select(
        &mut self,
        store: &Store,
        (lookup, keys): (LookupNumber, &mut Vec<Bytes>),
        wanted: &[Bytes],
    ) {
        let mut missing = wanted
            .iter()
            .filter(|key| matches!(store.look(key), Looked::Unknown));
        keys.extend(missing.next().or(wanted.first()).cloned());
        let (before, room) = (keys.len(), MAX_FURTHER_KEYS - self.0.values().sum::<usize>());
        keys.extend(missing.take(room).cloned());
        if keys.len() > before {
            *self.0.entry(lookup).or_default() += keys.len() - before;
        }
    }

    pub(super) fn give_back(&mut self, lookup: LookupNumber) {
        self.0.remove(&lookup);
    }
}

impl Lookups {
    /// Answers a read, or adds it to the next lookup. `looked_up` has the current records of its last one, by key.
    pub(super) fn answer_several(
        &mut self,
        shared: &SharedState,
        read: PendingRead,
        looked_up: Option<&[(Bytes, Option<Record>)]>,
        out: &mut Outbox,
    ) {
        let Wanted::Records(keys) = &read.wanted else {
            unreachable!("the callers have checked the kind");
        };
        let found = looked_up.unwrap_or_default();
        let (mut kvs, mut count, mut bytes) = (Vec::with_capacity(keys.len()), 0, 0);
        for key in keys {
            let record = match found.binary_search_by(|(found, _)| found.cmp(key)) {
                Ok(place) => found[place].1.clone(),
                Err(_) => match shared.store.look(key) {
                    Looked::Found(record) => Some(record),
                    Looked::Absent => None,
                    Looked::Unknown if looked_up.is_some() && count > 0 => break,
                    Looked::Unknown if looked_up.is_some() => return self.postponed.push(read),
                    Looked::Unknown => return self.push(read),
                },
            };
            count += 1;
            if let Some(record) = record {
                bytes += record.value.len();
                let key = key.clone();
                kvs.push(KeyValue { key, record });
            }
            if bytes >= MAX_PAGE_BYTES as usize {
                break;
            }
        }
        let page = RangePage {
            at: shared.store.revision(),
            kvs,
            count,
            cursor: None,
            basis: None,
            as_of_us: None,
            remaining_ms: None,
            usage: None,
        };
        out.answer(read.ticket, shared.respond(Ok(Answer::Range(page))));
    }
}

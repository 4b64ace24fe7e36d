//! Copy of all keys that an etcd client maintains from listings and events, and the rules for both.
//!
//! Each write of a workload changes one key. So a watch of all keys must receive one event per revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_etcd::messages::{Event, EventType, KeyValue, RangeResponse, WatchResponse};

use super::etcd_interface::revision_in;
use crate::linearizability::{Action, History};

#[derive(Debug)]
pub(super) struct Cache {
    /// Revision at which the store had these records.
    pub(super) revision: i64,
    pub(super) records: BTreeMap<Bytes, KeyValue>,
    /// Received events by revision. Each listing leaves a gap.
    pub(super) events: BTreeMap<i64, Event>,
    pub(super) listings: usize,
    /// Revisions whose event omitted the previous record. Only a compaction at that revision permits this.
    pub(super) without_previous: Vec<i64>,
}

impl Cache {
    /// Returns the state of a new store.
    pub(super) fn new() -> Cache {
        Cache {
            revision: 1,
            records: BTreeMap::new(),
            events: BTreeMap::new(),
            listings: 0,
            without_previous: Vec::new(),
        }
    }

    pub(super) fn replace(&mut self, listing: RangeResponse) {
        let revision = revision_in(listing.header.as_ref());
        assert!(
            revision >= self.revision,
            "a listing at {revision} after the event {}",
            self.revision
        );
        self.revision = revision;
        self.records = listing.kvs.into_iter().map(|kv| (kv.key.clone(), kv)).collect();
        self.listings += 1;
    }

    pub(super) fn receive(&mut self, response: &WatchResponse) {
        let header = revision_in(response.header.as_ref());
        response.events.iter().for_each(|event| self.apply(event));
        let at = self.revision;
        if response.canceled {
            assert!(
                response.compact_revision > at + 1,
                "a needless end after {at}: {response:?}"
            );
        } else if !response.events.is_empty() {
            assert!(header >= at, "events are newer than their header: {response:?}");
        } else if !response.created {
            // Clients resume after this revision: a lower one repeats events, and a higher one loses some.
            assert_eq!(header, at, "the progress differs from the last event");
        }
    }

    fn apply(&mut self, event: &Event) {
        let kv = event.kv.as_ref().expect("an event has a key");
        self.revision += 1;
        assert_eq!(kv.mod_revision, self.revision, "a lost or repeated event");
        let previous = self.records.remove(&kv.key);
        if event.prev_kv != previous {
            assert_eq!(event.prev_kv, None, "{kv:?} replaced {previous:?}");
            self.without_previous.push(self.revision);
        }
        if event.kind == EventType::Put as i32 {
            let expected = previous
                .as_ref()
                .map_or((self.revision, 1), |old| (old.create_revision, old.version + 1));
            assert_eq!((kv.create_revision, kv.version), expected, "{event:?}");
            self.records.insert(kv.key.clone(), kv.clone());
        }
        let complete = Event {
            prev_kv: previous,
            ..event.clone()
        };
        self.events.insert(self.revision, complete);
    }

    /// Checks that the events show the acknowledged changes, no refused put, and no put twice.
    pub(super) fn assert_explained_by(&self, history: &History) {
        let mut possible_puts = BTreeSet::new();
        for operation in history.operations() {
            let value = match &operation.action {
                Action::Put { value, .. } => Some(value),
                Action::Get | Action::Delete { .. } => None,
            };
            let written = (&operation.key, value);
            if let Some(event) = operation
                .change()
                .and_then(|at| self.events.get(&at.0.cast_signed()))
            {
                assert_eq!(change_in(event), written, "a wrong event for {operation:?}");
            }
            if operation.change().is_some() || operation.outcome().is_none() {
                possible_puts.insert(written);
            }
        }
        for put in self
            .events
            .values()
            .map(change_in)
            .filter(|(_, value)| value.is_some())
        {
            assert!(
                possible_puts.remove(&put),
                "a refused or repeated put took effect: {put:?}"
            );
        }
    }
}

/// Returns the key, and the value unless the key was deleted.
fn change_in(event: &Event) -> (&Bytes, Option<&Bytes>) {
    let kv = event.kv.as_ref().expect("an event has a key");
    (
        &kv.key,
        (event.kind == EventType::Put as i32).then_some(&kv.value),
    )
}

#[cfg(test)]
mod tests {
    use raftkv_etcd::messages::ResponseHeader;

    use super::*;

    fn progress(revision: i64) -> WatchResponse {
        WatchResponse {
            header: Some(ResponseHeader {
                revision,
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    fn creation(revision: i64) -> WatchResponse {
        let kv = KeyValue {
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            ..Default::default()
        };
        WatchResponse {
            events: vec![Event {
                kv: Some(kv),
                ..Default::default()
            }],
            ..progress(revision)
        }
    }

    fn compacted(compact_revision: i64) -> WatchResponse {
        WatchResponse {
            canceled: true,
            compact_revision,
            ..progress(9)
        }
    }

    fn at_revision_2() -> Cache {
        let mut cache = Cache::new();
        cache.receive(&creation(2));
        cache
    }

    #[test]
    fn only_responses_that_continue_the_watch_are_accepted() {
        for right in [progress(2), compacted(4)] {
            at_revision_2().receive(&right);
        }
        for wrong in [
            creation(2),
            creation(3),
            creation(4),
            progress(1),
            progress(3),
            compacted(3),
        ] {
            let checked = std::panic::catch_unwind(|| at_revision_2().receive(&wrong));
            assert!(checked.is_err(), "{wrong:?}");
        }
    }

    #[test]
    #[should_panic(expected = "a refused or repeated put")]
    fn event_without_a_write_is_detected() {
        at_revision_2().assert_explained_by(&History::default());
    }
}

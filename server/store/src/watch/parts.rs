//! Creates the parts of a group from events: filtered, conflated if requested, and limited in size.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;

use raftkv_protocol::{EventFilter, KeyValue, PartKind, Previous, Record, Revision, WatchEvent, WatchPart};

use super::reader::Records;
use crate::history::{Event, HistoryError};
use crate::{Lineage, Slot};

/// Maximum size of an event in a message without its keys and values, in bytes.
pub(super) const EVENT_OVERHEAD_BYTES: u64 = 96;

/// Are events omitted if a later one has the same key?
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Conflation {
    Off,
    On,
}

/// A part and its size.
#[derive(Clone, Debug)]
pub(super) struct Made {
    pub(super) part: WatchPart,
    /// Revision of the first event.
    pub(super) first: Revision,
    /// Bytes of keys and values, which are deducted from the credit of a watch.
    pub(super) credit_bytes: u64,
    /// Maximum size of the message, in bytes.
    pub(super) size_bytes: u64,
}

impl Made {
    fn beginning_with(kind: PartKind, event: WatchEvent) -> Made {
        let mut made = Made {
            part: WatchPart {
                kind,
                through: event.revision(),
                events: Vec::new(),
            },
            first: event.revision(),
            credit_bytes: 0,
            size_bytes: EVENT_OVERHEAD_BYTES,
        };
        made.push(event);
        made
    }

    fn takes(&self, event: &WatchEvent, part_bytes: u64) -> bool {
        self.part.through == event.revision() || self.credit_bytes + event.credit_bytes() <= part_bytes
    }

    fn push(&mut self, event: WatchEvent) {
        self.credit_bytes += event.credit_bytes();
        self.size_bytes += event.credit_bytes() + EVENT_OVERHEAD_BYTES;
        self.part.through = event.revision();
        self.part.events.push(event);
    }
}

/// Events in order, with the records read for them: each at most once, however many watches need it, as long as
/// they fit into one message.
pub(super) struct Looked<'a, R> {
    pub(super) events: &'a [Event],
    records: &'a R,
    known: Vec<Known>,
    /// Size of the previous values that can still be kept, in bytes.
    room_bytes: Cell<u64>,
}

#[derive(Default)]
struct Known {
    record: OnceCell<Record>,
    previous: OnceCell<Option<Record>>,
}

impl<'a, R: Records> Looked<'a, R> {
    pub(super) fn new(events: &'a [Event], records: &'a R, message_bytes: u64) -> Looked<'a, R> {
        Looked {
            events,
            records,
            known: events.iter().map(|_| Known::default()).collect(),
            room_bytes: Cell::new(message_bytes),
        }
    }

    fn event(&self, index: u32, previous: Previous) -> Result<WatchEvent, HistoryError> {
        let (event, known) = (&self.events[index as usize], &self.known[index as usize]);
        let previous = match previous {
            Previous::Unwanted => None,
            Previous::Wanted => match known.previous.get() {
                Some(previous) => previous.clone(),
                None => {
                    let found = self.records.before(&event.key, event.revision)?;
                    let bytes = found.as_ref().map_or(0, |record| record.value.len() as u64);
                    if let Some(left) = self.room_bytes.get().checked_sub(bytes) {
                        self.room_bytes.set(left);
                        known.previous.get_or_init(|| found.clone());
                    }
                    found
                }
            },
        };
        let Slot::Live(stored) = &event.slot else {
            return Ok(WatchEvent::Delete {
                key: event.key.clone(),
                revision: event.revision,
                previous,
            });
        };
        let record = match (stored.record(), known.record.get()) {
            (Some(record), _) => record,
            (None, Some(record)) => record.clone(),
            (None, None) => {
                let resolved = match (stored.lineage, known.previous.get()) {
                    // The previous record is the one that this blind put did not read.
                    (Lineage::Over { first, writes }, Some(previous)) if first == event.revision => Record {
                        value: stored.value.clone(),
                        create_revision: previous.as_ref().map_or(first, |record| record.create_revision),
                        mod_revision: first,
                        version: previous.as_ref().map_or(0, |record| record.version) + writes,
                        lease: stored.lease,
                    },
                    _ => self.records.resolved(&event.key, stored)?,
                };
                known.record.get_or_init(|| resolved).clone()
            }
        };
        Ok(WatchEvent::Put {
            kv: KeyValue {
                key: event.key.clone(),
                record,
            },
            previous,
        })
    }

    /// Do more than `max` of the events at `indices` need a read for their previous record?
    pub(super) fn lacks_previous(&self, filter: EventFilter, indices: &[u32], max: usize) -> bool {
        let events = indices.iter().map(|index| &self.events[*index as usize]);
        let mut lacking =
            events.filter(|event| passes(filter, &event.slot) && !self.records.has_previous(event));
        indices.len() > max && lacking.nth(max).is_some()
    }

    /// Creates the parts of the events at `indices`, each when it is needed. The last part is complete up to
    /// `through`. Returns none if the filter removes all events. A part that exceeds `max_bytes` is incomplete, and
    /// must end its watches.
    pub(super) fn parts(
        &self,
        (filter, previous): (EventFilter, Previous),
        indices: &[u32],
        conflation: Conflation,
        bounds: Bounds,
    ) -> impl Iterator<Item = Result<Made, HistoryError>> {
        let wanted = indices
            .iter()
            .copied()
            .filter(|index| passes(filter, &self.events[*index as usize].slot));
        let wanted: Vec<u32> = wanted.collect();
        let kept = match conflation {
            Conflation::Off => wanted.clone(),
            Conflation::On => self.latest_of_each_key(&wanted),
        };
        let kind = match kept.len() < wanted.len() {
            true => PartKind::Conflated,
            false => PartKind::Changes,
        };
        let mut events = kept.into_iter().map(move |index| self.event(index, previous));
        // The event that did not fit into the last part.
        let mut ahead = None;
        std::iter::from_fn(move || {
            let first = ahead.take().map(Ok).or_else(|| events.next())?;
            Some(first.and_then(|first| {
                let mut made = Made::beginning_with(kind, first);
                for event in events.by_ref() {
                    let event = event?;
                    if !made.takes(&event, bounds.part_bytes) {
                        ahead = Some(event);
                        return Ok(made);
                    }
                    made.push(event);
                    if made.size_bytes > bounds.max_bytes {
                        return Ok(made);
                    }
                }
                made.part.through = bounds.through;
                Ok(made)
            }))
        })
    }

    fn latest_of_each_key(&self, indices: &[u32]) -> Vec<u32> {
        let mut seen = BTreeSet::new();
        let mut latest: Vec<u32> = indices
            .iter()
            .rev()
            .copied()
            .filter(|index| seen.insert(&self.events[*index as usize].key))
            .collect();
        latest.reverse();
        latest
    }
}

/// Properties of all parts of some events.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// Last revision covered by the last part.
    pub(super) through: Revision,
    /// Size in bytes at which a part ends, with the next revision.
    pub(super) part_bytes: u64,
    /// Size of the largest message that one of the watches takes, in bytes.
    pub(super) max_bytes: u64,
}

pub(super) fn passes(filter: EventFilter, slot: &Slot) -> bool {
    match (filter, slot) {
        (EventFilter::All, _)
        | (EventFilter::Puts, Slot::Live(_))
        | (EventFilter::Deletes, Slot::Deleted(_)) => true,
        (EventFilter::Puts, Slot::Deleted(_)) | (EventFilter::Deletes, Slot::Live(_)) => false,
    }
}

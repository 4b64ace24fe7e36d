//! Test setup: a list as history, and clients that compare everything they receive with it.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::{
    EventFilter, Failure, KeySpan, KeyValue, PartKind, Previous, Record, Revision, WatchEvent, WatchPart,
    WatchRequest, WhenSlow,
};
use raftkv_raft::Time;

use crate::history::{Event, HistoryError};
use crate::watch::{
    Begin, ConnectionId, Effect, Hub, HubSettings, Output, Page, PageParams, Records, Start, WatchId, Window,
    WindowRead, shared_charge,
};
use crate::{Lineage, Slot, Stored};

/// All events by revision.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) events: Vec<Event>,
    /// Records of each key, by the revision that created them.
    records: BTreeMap<Bytes, BTreeMap<u64, Option<Record>>>,
    pub(super) head: u64,
    pub(super) oldest_kept: u64,
}

impl History {
    fn new() -> History {
        History {
            head: 1,
            oldest_kept: 1,
            ..History::default()
        }
    }

    pub(super) fn at(&self, key: &[u8], at: u64) -> Option<Record> {
        let versions = self.records.get(key)?;
        versions.range(..=at).next_back()?.1.clone()
    }

    /// Commits a transaction: each key is set to its value, or deleted if it exists. Returns the events.
    pub(super) fn commit(&mut self, changes: &[(Bytes, Option<Bytes>)]) -> Vec<Event> {
        let revision = Revision(self.head + 1);
        let mut made = Vec::new();
        for (key, value) in changes {
            let old = self.at(key, self.head);
            if value.is_none() && old.is_none() {
                continue;
            }
            let record = value.as_ref().map(|value| Record {
                value: value.clone(),
                create_revision: old.as_ref().map_or(revision, |old| old.create_revision),
                mod_revision: revision,
                version: old.as_ref().map_or(0, |old| old.version) + 1,
                lease: None,
            });
            // Without a previous read: the record must be resolved on demand.
            let slot = match &record {
                None => Slot::Deleted(revision),
                Some(record) => Slot::Live(Stored {
                    value: record.value.clone(),
                    mod_revision: revision,
                    lineage: Lineage::Over {
                        first: revision,
                        writes: 1,
                    },
                    deadline_us: None,
                    lease: None,
                }),
            };
            self.records
                .entry(key.clone())
                .or_default()
                .insert(revision.0, record);
            made.push(Event {
                revision,
                key: key.clone(),
                slot,
                log_time_us: 0,
            });
        }
        if !made.is_empty() {
            self.head = revision.0;
            self.events.extend(made.iter().cloned());
        }
        made
    }

    /// The form in which a watch receives an event.
    fn reported(&self, event: &Event, previous: Previous) -> WatchEvent {
        let previous = match previous {
            Previous::Unwanted => None,
            Previous::Wanted => self.at(&event.key, event.revision.0 - 1),
        };
        let key = event.key.clone();
        match self.at(&event.key, event.revision.0) {
            Some(record) => WatchEvent::Put {
                kv: KeyValue { key, record },
                previous,
            },
            None => WatchEvent::Delete {
                key,
                revision: event.revision,
                previous,
            },
        }
    }

    /// Events that a watch must receive for the revisions `from..=to`.
    pub(super) fn expected(&self, request: &WatchRequest, from: u64, to: u64) -> Vec<WatchEvent> {
        let within = self
            .events
            .iter()
            .filter(|event| (from..=to).contains(&event.revision.0));
        within
            .filter(|event| request.span.contains(&event.key))
            .filter(|event| match (request.filter, &event.slot) {
                (EventFilter::All, _) => true,
                (EventFilter::Puts, slot) => slot.live().is_some(),
                (EventFilter::Deletes, slot) => slot.live().is_none(),
            })
            .map(|event| self.reported(event, request.previous))
            .collect()
    }

    pub(super) fn read(&self, window: Window, max: usize) -> WindowRead {
        if window.from.0 < self.oldest_kept {
            let oldest_kept = Revision(self.oldest_kept);
            return WindowRead::Compacted { oldest_kept };
        }
        let (mut events, mut through) = (Vec::new(), window.to);
        for event in &self.events {
            if event.revision < window.from || event.revision > window.to {
                continue;
            }
            let last = events.last().map(|event: &Event| event.revision);
            if events.len() >= max && last.is_some_and(|last| last < event.revision) {
                through = last.unwrap();
                break;
            }
            events.push(event.clone());
        }
        WindowRead::Events { events, through }
    }

    pub(super) fn page(&self, wanted: &PageParams, at: u64, max: usize) -> Page {
        let mut kvs: Vec<KeyValue> = self
            .records
            .keys()
            .filter(|key| wanted.span.contains(key) && wanted.after.as_ref().is_none_or(|after| *key > after))
            .filter_map(|key| {
                let record = self.at(key, at)?;
                Some(KeyValue {
                    key: key.clone(),
                    record,
                })
            })
            .collect();
        let is_last = kvs.len() <= max;
        kvs.truncate(max);
        Page { kvs, is_last }
    }
}

impl Records for History {
    fn resolved(&self, key: &[u8], stored: &Stored) -> Result<Record, HistoryError> {
        Ok(self.at(key, stored.mod_revision.0).expect("it was set there"))
    }

    fn before(&self, key: &[u8], revision: Revision) -> Result<Option<Record>, HistoryError> {
        Ok(self.at(key, revision.0 - 1))
    }

    fn has_previous(&self, event: &Event) -> bool {
        event.revision.0.is_multiple_of(3)
    }
}

/// A client that checks what it receives.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) request: WatchRequest,
    pub(super) connection: ConnectionId,
    pub(super) start: Start,
    /// Every earlier revision was received.
    pub(super) next: u64,
    /// Records of a snapshot until it is complete.
    snapshot: Option<Vec<KeyValue>>,
    pub(super) events: u64,
    pub(super) parts: Vec<PartKind>,
    pub(super) ended: Option<Option<Failure>>,
}

/// The hub, its history and its clients.
pub(super) struct World {
    pub(super) hub: Hub,
    pub(super) history: History,
    pub(super) clients: BTreeMap<WatchId, Client>,
    pub(super) now: Time,
    /// Content of each connection's queue, with its accounted size.
    pub(super) queued: BTreeMap<ConnectionId, u64>,
    pub(super) window: Option<Window>,
    pub(super) page: Option<PageParams>,
    /// Maximum number of events and keys in one read.
    pub(super) max: usize,
    /// The connections share their parts.
    pub(super) shares: bool,
}

impl World {
    pub(super) fn new(settings: HubSettings) -> World {
        World {
            hub: Hub::new(settings),
            history: History::new(),
            clients: BTreeMap::new(),
            now: Time(1),
            queued: BTreeMap::new(),
            window: None,
            page: None,
            max: 1000,
            shares: false,
        }
    }

    pub(super) fn begin(&mut self, connection: u64, request: WatchRequest, start: Start) -> WatchId {
        let connection = ConnectionId(connection);
        let begin = Begin {
            request: request.clone(),
            start,
            head: Revision(self.history.head),
            connection,
        };
        let mut out = Output::new();
        let id = self.hub.begin(self.now, &begin, &mut out);
        if self.shares {
            self.hub.share_parts(id);
        }
        let next = match start {
            Start::From(from) => from.0,
            Start::Snapshot(at) => at.0 + 1,
        };
        let client = Client {
            request,
            connection,
            start,
            next,
            snapshot: matches!(start, Start::Snapshot(_)).then(Vec::new),
            events: 0,
            parts: Vec::new(),
            ended: None,
        };
        assert!(
            self.clients.insert(id, client).is_none(),
            "names are never used twice"
        );
        self.carry_out(out);
        id
    }

    /// Applies transactions as one batch.
    pub(super) fn apply(&mut self, transactions: &[Vec<(Bytes, Option<Bytes>)>]) {
        let first = Revision(self.history.head + 1);
        let mut events = Vec::new();
        for changes in transactions {
            events.extend(self.history.commit(changes));
        }
        let last = Revision(self.history.head);
        if last < first {
            return;
        }
        let mut out = Output::new();
        let done = self
            .hub
            .applied(self.now, (first, last), &events, &self.history, &mut out);
        done.expect("nothing fails here");
        self.carry_out(out);
    }

    pub(super) fn set(&mut self, key: &str, value: &str) {
        let change = (
            Bytes::copy_from_slice(key.as_bytes()),
            Some(Bytes::copy_from_slice(value.as_bytes())),
        );
        self.apply(&[vec![change]]);
    }

    /// Performs one read, if any is requested.
    pub(super) fn read(&mut self) -> bool {
        let mut out = Output::new();
        self.window = self.window.or_else(|| self.hub.next_window());
        let mut did = false;
        if let Some(window) = self.window.take() {
            did = true;
            let read = self.history.read(window, self.max);
            let done = self.hub.window_read(self.now, read, &self.history, &mut out);
            done.expect("nothing fails here");
        }
        if let Some(wanted) = self.page.take().or_else(|| self.hub.next_page()) {
            did = true;
            let at = match self.clients[&wanted.watch].start {
                Start::Snapshot(at) => at.0,
                Start::From(_) => panic!("a page for a watch without snapshot"),
            };
            let page = self.history.page(&wanted, at, self.max);
            self.hub.page_read(self.now, wanted.watch, page, &mut out);
        }
        self.carry_out(out);
        did
    }

    pub(super) fn read_all(&mut self) {
        for _ in 0..100_000 {
            if !self.read() {
                return;
            }
        }
        panic!("reading never ends");
    }

    pub(super) fn write_out(&mut self, connection: ConnectionId) {
        let bytes = self.queued.insert(connection, 0).unwrap_or(0);
        self.hub.written(connection, bytes);
        if self.shares {
            self.hub.set_held_bytes(self.queued.values().sum());
        }
    }

    pub(super) fn act(&mut self, act: impl FnOnce(&mut Hub, Time, &mut Output)) {
        let mut out = Output::new();
        act(&mut self.hub, self.now, &mut out);
        self.carry_out(out);
    }

    fn carry_out(&mut self, out: Output) {
        for effect in out {
            match effect {
                Effect::Send { to, part, charged } => {
                    let mut receivers = BTreeMap::<_, usize>::new();
                    for id in to {
                        *receivers.entry(self.clients[&id].connection).or_default() += 1;
                        self.reported(id, &part);
                    }
                    for (connection, count) in receivers {
                        *self.queued.entry(connection).or_default() += match self.shares {
                            true => shared_charge(charged, count),
                            false => charged * count as u64,
                        };
                    }
                }
                Effect::Release(_) => {}
                Effect::End { watch, failure } => {
                    let client = self.clients.get_mut(&watch).expect("a watch of ours");
                    assert_eq!(client.ended, None, "a watch ends once");
                    client.ended = Some(failure);
                }
            }
        }
    }

    fn reported(&mut self, id: WatchId, part: &WatchPart) {
        let client = self.clients.get_mut(&id).expect("a watch of ours");
        assert_eq!(client.ended, None, "a watch receives nothing after its end");
        client.parts.push(part.kind);
        match part.kind {
            PartKind::Snapshot | PartKind::SnapshotEnd => {
                let Start::Snapshot(at) = client.start else {
                    panic!("a snapshot that nobody asked for");
                };
                let snapshot = client.snapshot.as_mut().expect("it was not whole");
                for event in &part.events {
                    let WatchEvent::Put { kv, .. } = event else {
                        panic!("a snapshot is made of records");
                    };
                    snapshot.push(kv.clone());
                }
                if part.kind == PartKind::SnapshotEnd {
                    assert_eq!(part.through, at);
                    let reported = client.snapshot.take().expect("it was not whole");
                    let wanted = PageParams {
                        watch: id,
                        span: client.request.span.clone(),
                        after: None,
                        bytes: 0,
                    };
                    assert_eq!(reported, self.history.page(&wanted, at.0, usize::MAX).kvs);
                }
                return;
            }
            PartKind::Progress => assert!(part.events.is_empty()),
            PartKind::Changes | PartKind::Conflated => assert!(!part.events.is_empty()),
        }
        assert!(client.snapshot.is_none(), "changes follow the snapshot");
        let (from, to) = (client.next, part.through.0);
        assert!(to + 1 >= from, "{part:?} repeats revisions before {from}");
        if to < from {
            return;
        }
        assert!(
            to <= self.history.head,
            "{part:?} is ahead of {}",
            self.history.head
        );
        let expected = self.history.expected(&client.request, from, to);
        if part.kind == PartKind::Conflated {
            assert_eq!(client.request.when_slow, WhenSlow::LatestPerKey);
            check_conflated(&part.events, &expected);
        } else {
            assert_eq!(
                part.events, expected,
                "{id:?} {:?} from {from} to {to}",
                client.request
            );
        }
        client.events += part.events.len() as u64;
        client.next = to + 1;
    }
}

/// Checks that each event happened, in order, and that for each changed key the last change is included, or
/// follows in a later part.
fn check_conflated(reported: &[WatchEvent], expected: &[WatchEvent]) {
    let mut rest = expected.iter();
    for event in reported {
        assert!(
            rest.any(|other| other == event),
            "{event:?} did not happen, or not in this order"
        );
    }
    let last = |events: &[WatchEvent]| {
        let keyed = events.iter().map(|event| (event.key().clone(), event.clone()));
        keyed.collect::<BTreeMap<_, _>>()
    };
    let (reported, expected) = (last(reported), last(expected));
    for (key, event) in &expected {
        assert!(
            reported
                .get(key)
                .is_none_or(|reported| reported.revision() <= event.revision())
        );
    }
}

pub(super) fn request(span: KeySpan) -> WatchRequest {
    WatchRequest::new(span)
}

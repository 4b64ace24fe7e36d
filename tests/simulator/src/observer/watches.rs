//! Checks of watch events (I23): a watcher receives exactly the changes that the log made to its keys, in
//! order.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_protocol::{
    ErrorCode, EventFilter, Failure, KeyValue, PartKind, Previous, WatchEvent, WatchPart, WatchRequest,
};

use super::Observer;

/// State of a watcher, with the data needed to check its events.
#[derive(Debug)]
pub(crate) struct WatchView {
    pub(crate) wish: WatchRequest,
    /// Revision below which all events have arrived; `None`: the watch has not begun, or its snapshot is
    /// incomplete.
    pub(crate) next: Option<u64>,
    /// Highest revision that completed operations had shown when the watch was requested.
    floor: u64,
    /// Records of the snapshot received so far.
    snapshot: Vec<KeyValue>,
    /// Whether the next part is the first one of an attempt.
    is_first: bool,
    /// Keys whose last change was omitted in favour of a later one that must still arrive.
    owed: BTreeMap<Bytes, u64>,
    owed_by: OwedBy,
}

/// Node that omitted the changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OwedBy {
    /// The current node.
    ThisNode,
    /// An earlier node. It can have known only entries committed up to `through`.
    Another { through: u64 },
}

impl WatchView {
    pub(crate) fn new(wish: WatchRequest) -> WatchView {
        WatchView {
            wish,
            next: None,
            floor: 0,
            snapshot: Vec::new(),
            is_first: true,
            owed: BTreeMap::new(),
            owed_by: OwedBy::ThisNode,
        }
    }

    /// Starts a request to a node, first or repeated.
    pub(crate) fn asks(&mut self, floor: u64) {
        self.floor = floor;
        self.snapshot.clear();
        self.is_first = true;
    }

    /// Discards everything received so far: the watch restarts.
    pub(crate) fn begins_anew(&mut self) {
        self.next = None;
        self.owed.clear();
    }
}

impl Observer {
    /// Checks a part that a watcher received.
    pub(crate) fn watch_received(&mut self, slot: usize, view: &mut WatchView, part: &WatchPart) {
        let is_first = std::mem::replace(&mut view.is_first, false);
        // A watch of a future revision is confirmed with the one before that.
        let is_news = view.next != Some(part.through.0 + 1);
        let reported = match part.kind {
            PartKind::Snapshot | PartKind::SnapshotEnd => self.snapshot_received(view, part),
            PartKind::Progress if is_first && view.next.is_none() => {
                let is_old = part.through.0 < view.floor;
                view.next = Some(part.through.0 + 1);
                match is_old {
                    true => Err(format!(
                        "it begins after {}, others saw {}",
                        part.through, view.floor
                    )),
                    false => Ok(()),
                }
            }
            PartKind::Changes | PartKind::Conflated | PartKind::Progress => {
                self.changes_received(view, part, is_first)
            }
        };
        let is_ahead = is_news && part.through.0 > self.model.revision();
        let reported = match is_ahead {
            true => Err(format!("committed is {}", self.model.revision())),
            false => reported,
        };
        if let Err(what) = reported {
            let what = format!("{:?} received {part:?}: {what}", view.wish);
            self.violate("I23", Some(slot), what);
        }
    }

    /// Checks the end of a watch. A node with damaged history that is not flushed yet may also end a watch of
    /// later changes (docs/operations/repair.md).
    pub(crate) fn watch_ended(
        &mut self,
        slot: usize,
        view: &WatchView,
        failure: &Failure,
        has_unflushed_damage: bool,
    ) {
        if failure.code != ErrorCode::Compacted {
            return;
        }
        // The change that created the oldest state is discarded together with those before it.
        let oldest_kept = self.model.oldest_watched().max(self.past_given_up + 1);
        if view
            .next
            .is_none_or(|next| next >= oldest_kept && !has_unflushed_damage)
        {
            let what = format!(
                "{:?} requested {:?} and received {failure}, the oldest kept is {oldest_kept}",
                view.wish, view.next
            );
            self.violate("I23", Some(slot), what);
        }
        // The summary of changes is exact for so few keys. A node without space for before-images can lack events.
        let is_refusal = view.is_first && self.past_given_up == 0;
        if let Some(next) = view
            .next
            .filter(|next| is_refusal && self.model.must_resume(&view.wish.span, *next))
        {
            let what = format!(
                "{:?} has missed no change from {next} on, and received {failure}",
                view.wish
            );
            self.violate("I23", Some(slot), what);
        }
    }

    fn snapshot_received(&mut self, view: &mut WatchView, part: &WatchPart) -> Result<(), String> {
        for event in &part.events {
            let WatchEvent::Put { kv, previous: None } = event else {
                return Err("a snapshot contains only records".to_owned());
            };
            view.snapshot.push(kv.clone());
        }
        if part.kind == PartKind::Snapshot {
            return Ok(());
        }
        let at = part.through.0;
        let reported = std::mem::take(&mut view.snapshot);
        view.next = Some(at + 1);
        if at < view.floor {
            return Err(format!("it is of revision {at}, others saw {}", view.floor));
        }
        let expected = self.model.state_at(at);
        let expected = expected.filter(|(key, ..)| view.wish.span.contains(key));
        let mut expected = expected.map(|(key, record, _)| (key, record));
        let mut reported = reported.iter().map(|kv| (&kv.key, &kv.record));
        match expected.by_ref().eq(reported.by_ref()) {
            true => Ok(()),
            false => Err(format!("the state at {at} differs")),
        }
    }

    fn changes_received(
        &mut self,
        view: &mut WatchView,
        part: &WatchPart,
        is_first: bool,
    ) -> Result<(), String> {
        if is_first && !view.owed.is_empty() {
            let through = self.model.revision();
            view.owed_by = OwedBy::Another { through };
        }
        let Some(from) = view.next else {
            return Err("changes come after the snapshot".to_owned());
        };
        let to = part.through.0;
        if to + 1 < from {
            return Err(format!("everything below {from} had arrived"));
        }
        let expected = self.expected(&view.wish, from, to);
        view.next = Some(to + 1);
        if part.kind == PartKind::Conflated {
            if view.owed.is_empty() {
                view.owed_by = OwedBy::ThisNode;
            }
            return conflated(view, &part.events, &expected);
        }
        if sorted(&part.events) != expected {
            return Err(format!("expected from {from} on: {expected:?}"));
        }
        for event in &part.events {
            view.owed.remove(event.key());
        }
        // The node that omitted a change knew the change that follows it. Another node may have to apply that
        // one first.
        let knows = match view.owed_by {
            OwedBy::ThisNode => !is_first,
            OwedBy::Another { through } => to >= through,
        };
        match part.kind == PartKind::Progress && knows && !view.owed.is_empty() {
            true => Err(format!(
                "changes were omitted without a later one: {:?}",
                view.owed
            )),
            false => Ok(()),
        }
    }

    /// Returns the events that a watch must receive for a range of revisions, by revision and key.
    pub(crate) fn expected(&self, wish: &WatchRequest, from: u64, to: u64) -> Vec<WatchEvent> {
        let changes = self.model.changes_of(&wish.span, from, to);
        let mut events: Vec<WatchEvent> = changes
            .filter(|(_, _, record)| match wish.filter {
                EventFilter::All => true,
                EventFilter::Puts => record.is_some(),
                EventFilter::Deletes => record.is_none(),
            })
            .map(|(key, revision, record)| {
                let previous = match wish.previous {
                    Previous::Unwanted => None,
                    Previous::Wanted => self.model.record_at(key, revision - 1),
                };
                let key = key.clone();
                match record {
                    Some(record) => WatchEvent::Put {
                        kv: KeyValue {
                            key,
                            record: record.clone(),
                        },
                        previous,
                    },
                    None => WatchEvent::Delete {
                        key,
                        revision: raftkv_protocol::Revision(revision),
                        previous,
                    },
                }
            })
            .collect();
        events.sort_by(|one, other| place(one).cmp(&place(other)));
        events
    }
}

fn place(event: &WatchEvent) -> (u64, &Bytes) {
    (event.revision().0, event.key())
}

/// Returns events in their order of arrival, but those of one revision sorted by key: the order within a
/// revision is not checked.
fn sorted(events: &[WatchEvent]) -> Vec<WatchEvent> {
    let mut sorted = events.to_vec();
    let is_ascending = events.is_sorted_by_key(WatchEvent::revision);
    if is_ascending {
        sorted.sort_by(|one, other| place(one).cmp(&place(other)));
    }
    sorted
}

/// Checks the events of a conflated watch. Each event happened, in this order. An omitted change stays
/// pending until a later change of its key arrives.
fn conflated(view: &mut WatchView, reported: &[WatchEvent], expected: &[WatchEvent]) -> Result<(), String> {
    let reported = sorted(reported);
    let mut rest = expected.iter();
    if let Some(event) = reported.iter().find(|event| !rest.any(|other| other == *event)) {
        return Err(format!("{event:?} did not happen, or not in this order"));
    }
    for event in expected {
        view.owed.insert(event.key().clone(), event.revision().0);
    }
    for event in &reported {
        let owed = view.owed.get(event.key());
        if owed.is_some_and(|owed| *owed <= event.revision().0) {
            view.owed.remove(event.key());
        }
    }
    Ok(())
}

//! Requests and events of one watch in both forms.

use raftkv_etcd::messages::{Event, EventType, FilterType, KeyValue, WatchCreateRequest, WatchResponse};
use raftkv_protocol::{self as native, EventFilter, Revision, WatchEvent, WatchRequest, WatchStart};

use crate::config::LimitFlags;
use crate::etcd::records;

/// Size of the events in a fragment, so that the response stays within 2 MiB.
const FRAGMENT_BYTES: usize = (2 << 20) - 1024;

/// Upper bound of the size of an event without its keys and values.
const EVENT_OVERHEAD_BYTES: usize = 128;

/// Returns whether events with keys and values of this size certainly fit into one fragment.
pub(super) fn is_one_fragment(events: usize, content_bytes: u64) -> bool {
    // The key appears again in the previous record.
    2 * content_bytes + (events * EVENT_OVERHEAD_BYTES) as u64 <= FRAGMENT_BYTES as u64
}

pub(super) fn omits(create: &WatchCreateRequest, filter: FilterType) -> bool {
    create.filters.contains(&(filter as i32))
}

/// Translates a request. If it omits both kinds of events, the caller must drop the deletes.
pub(super) fn request(create: &WatchCreateRequest, flags: &LimitFlags) -> WatchRequest {
    let key = if create.key.is_empty() {
        &[0][..]
    } else {
        &create.key
    };
    let progress_ms = u32::try_from(flags.watch_progress_notify_interval).unwrap_or(u32::MAX);
    WatchRequest {
        start: records::past(create.start_revision).map_or(WatchStart::Now, WatchStart::Revision),
        previous: records::previous(create.prev_kv),
        filter: match (
            omits(create, FilterType::NoPut),
            omits(create, FilterType::NoDelete),
        ) {
            (true, _) => EventFilter::Deletes,
            (false, true) => EventFilter::Puts,
            (false, false) => EventFilter::All,
        },
        progress_ms: create.progress_notify.then_some(progress_ms),
        ..WatchRequest::new(records::span(key, &create.range_end))
    }
}

/// Translates an event. At the `compacted` revision it has no previous record.
pub(super) fn event(event: WatchEvent, compacted: Option<Revision>) -> Event {
    let has_previous = Some(event.revision()) != compacted;
    let (kind, kv, previous) = match event {
        WatchEvent::Put { kv, previous } => (EventType::Put, records::key_value(kv), previous),
        WatchEvent::Delete {
            key,
            revision,
            previous,
        } => (
            EventType::Delete,
            KeyValue {
                key,
                mod_revision: revision.0.cast_signed(),
                ..KeyValue::default()
            },
            previous,
        ),
    };
    let previous = previous.filter(|_| has_previous).map(|record| native::KeyValue {
        key: kv.key.clone(),
        record,
    });
    Event {
        kind: kind as i32,
        kv: Some(kv),
        prev_kv: previous.map(records::key_value),
    }
}

/// Divides a response with events. All fragments but the last one are marked.
pub(super) fn fragments(mut whole: WatchResponse) -> impl Iterator<Item = WatchResponse> {
    let pieces = records::split(std::mem::take(&mut whole.events), FRAGMENT_BYTES);
    let count = pieces.len();
    (1..).zip(pieces).map(move |(number, events)| WatchResponse {
        events,
        fragment: number < count,
        ..whole.clone()
    })
}

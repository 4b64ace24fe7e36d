//! Messages of the service `Watch`.

use super::{Empty, KeyValue, ResponseHeader};

enums! {
    /// Kind of a change.
    EventType { Put "PUT", Delete "DELETE" }
    /// Kind of events to omit.
    FilterType { NoPut "NOPUT", NoDelete "NODELETE" }
}

messages! {
    /// Message of the client on a stream of watches; one field is set.
    WatchRequest: OneOf {
        WatchCreateRequest create_request = 1;
        WatchCancelRequest cancel_request = 2;
        Empty progress_request = 3;
    }
    /// Adds a watch to the stream. With `watch_id` 0 the server chooses the id.
    WatchCreateRequest {
        bytes key = 1;
        bytes range_end = 2;
        int64 start_revision = 3;
        bool progress_notify = 4;
        repeated enum FilterType filters = 5;
        bool prev_kv = 6;
        int64 watch_id = 7;
        bool fragment = 8;
    }
    /// Ends one watch of the stream.
    WatchCancelRequest {
        int64 watch_id = 1;
    }
    /// Start, events, progress or end of a watch.
    WatchResponse {
        ResponseHeader header = 1;
        int64 watch_id = 2;
        bool created = 3;
        bool canceled = 4;
        int64 compact_revision = 5;
        string cancel_reason = 6;
        bool fragment = 7;
        repeated Event events = 11;
    }
    /// Change of one key. A delete has only key and `mod_revision` in `kv`.
    Event {
        enum EventType kind = 1 as "type";
        KeyValue kv = 2;
        KeyValue prev_kv = 3;
    }
}

//! `GET /v1/watch`: the changes of some keys as server-sent events.
//!
//! ```text
//! event: put            data: {"key","value","create_revision","mod_revision","version", optional "lease","previous"}
//! event: delete         data: {"key","mod_revision", optional "previous"}
//! event: snapshot_end   data: {"revision"}     the puts before it are the state at this revision; all later changes follow
//! event: progress       data: {"revision"}     all changes up to this revision were sent; the first one gives the start
//! event: gap            data: {}               events were skipped; the next ones are the latest of their keys
//! event: error          data: an error as JSON; the stream ends
//! ```
//! `id` is history epoch and revision, such as `4716528137460213.17`. Only the last event of a revision has
//! one, so a client that reconnects with `Last-Event-ID` gets exactly what it missed, or `compacted` if the
//! history has changed. Comments keep idle connections open.
//!
//! A watch has no regular end, and all revisions before its `error` are whole. Only an error within the snapshot also
//! fails the transfer.

mod snapshot;

use std::fmt::Write;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::Frame;
use raftkv_log::membership::FIRST_EPOCH;
use raftkv_node::rights::Need;
use raftkv_protocol::{
    ErrorCode, EventFilter, Failure, Header, HistoryEpoch, KeySpan, Limits, PartKind, Request, Revision,
    Shape, WatchEvent, WatchPart, WatchRequest, WatchStart, WhenSlow,
};
use tokio::time::{Instant, Sleep, sleep};

use self::snapshot::{Continued, Rest};
use super::activity::ClientEnd;
use super::answer::header_fields;
use super::api::{Api, Outcome, Shared};
use super::documents::{Event, Octets, Record};
use super::error::HttpError;
use super::list;
use super::parameter::{self, Parameter};
use super::query::{Query, refused};
use super::read::previous;
use super::tag::Tag;
use crate::metrics::RequestKind;
use crate::permits::Permit;
use crate::runtime::{WatchSet, stopping};
use crate::workers::{Form, SharedPart};

/// Idle time after which a comment is sent, so that proxies keep the connection open.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Interval of comments after the client has shut down its sending side. Only a write shows whether the
/// client still reads or is gone.
const CLIENT_CHECK: Duration = Duration::from_secs(1);

/// Default interval of progress events. They keep the id current with which an idle client would reconnect.
const PROGRESS_MS: u32 = 60_000;

/// Limit of unsent events per connection, in bytes of keys and values.
const CREDIT_BYTES: u32 = 256 << 10;

/// `GET /v1/watch`
pub(super) async fn watch(Extension(api): Shared, uri: Uri, headers: HeaderMap) -> Response {
    let begun = begin(&api, &uri, &headers).await;
    begun.unwrap_or_else(|error| refusal(&headers, error))
}

/// The path of this call.
pub(super) const PATH: &str = "/v1/watch";

/// The answer if a watch cannot begin.
///
/// A browser's `EventSource` never reconnects after a status other than 200. So it gets temporary errors as
/// an event of a stream that ends; then it reconnects automatically, with the id of its last event.
pub(super) fn refusal(headers: &HeaderMap, error: HttpError) -> Response {
    let mut accepted = headers.get_all(header::ACCEPT).iter();
    let takes_events = accepted.any(|value| value.as_bytes() == EVENT_STREAM.as_bytes());
    if !(takes_events && error.is_passing()) {
        return error.into_response();
    }
    let mut text = String::new();
    write_event(&mut text, "error", None, &error.json());
    let (mut parts, _) = error.into_response().into_parts();
    parts.status = StatusCode::OK;
    parts.headers.insert(header::CONTENT_TYPE, EVENT_STREAM);
    Response::from_parts(parts, text.into())
}

const EVENT_STREAM: HeaderValue = HeaderValue::from_static("text/event-stream");

/// Begins a watch and returns its stream.
async fn begin(api: &Arc<Api>, uri: &Uri, headers: &HeaderMap) -> Outcome {
    let request = parse(uri.query(), headers, &api.limits)?;
    // `NodeHandle::watch` does not check the rights of the client.
    api.admitted(Request::Watch(request.clone()))?;
    let need = Extension(Need::Read(request.span.clone()));
    let refusing = |failure| HttpError::refusing(RequestKind::Watch, failure);
    let place = api.watches.try_acquire(api.node_handle.client().share());
    let place = place.ok_or_else(|| {
        let message = "limit of watches over HTTP reached: use another node, or the native protocol";
        refusing(Failure::new(ErrorCode::Overloaded, message))
    })?;
    let snapshot = (request.start == WatchStart::Snapshot).then(|| Rest::new(api.clone(), request.clone()));
    let mut set = api
        .node_handle
        .watch(request, api.request_timeout)
        .map_err(refusing)?;
    let first = set.next_part().await.ok_or_else(|| HttpError::from(stopping()))?;
    let fields = header_fields(&first.header);
    let part = first
        .outcome
        .map_err(|failure| HttpError::from(*failure).given_by(first.header))?;
    let client = ClientEnd::default();
    let stream = Events {
        set,
        client: client.clone(),
        unsent: Some((first.header, part)),
        snapshot,
        continued: None,
        owed_bytes: 0,
        keep_alive: Box::pin(sleep(KEEP_ALIVE)),
        is_client_checked: false,
        end: None,
        _place: place,
    };
    let kind = [(header::CONTENT_TYPE, EVENT_STREAM)];
    Ok((fields, kind, Extension(client), need, Body::new(stream)).into_response())
}

static KEY: Parameter = Parameter {
    about: "The key. Instead of it, prefix or from and to can name the keys.",
    necessity: parameter::Necessity::Optional,
    ..parameter::KEY
};

/// The events, for the description of the API.
pub(super) const EVENTS: &str = "Server-sent events, whose data is JSON. put: key, value, create_revision, mod_revision, \
    version, and optionally lease and previous. delete: key, mod_revision, and optionally previous. snapshot_end: the \
    revision of the state that the puts before it have shown. progress: the revision up to which all changes were sent. \
    gap: no fields; changes were skipped. error: an Error object; the stream ends. The last event of a revision or snapshot \
    has an id, after which Last-Event-ID continues.";

/// The parameters of `/v1/watch`.
pub(super) static WATCH: [&Parameter; 11] = [
    &KEY,
    &parameter::PREFIX,
    &parameter::FROM,
    &parameter::TO,
    &parameter::START_REVISION,
    &parameter::SNAPSHOT,
    &parameter::PREVIOUS,
    &parameter::FILTER,
    &parameter::WHEN_SLOW,
    &parameter::EPOCH,
    &parameter::PROGRESS_MS,
];

/// Reads the request from the query and `Last-Event-ID`.
fn parse(text: Option<&str>, headers: &HeaderMap, limits: &Limits) -> Result<WatchRequest, HttpError> {
    let query = Query::parse(text, &WATCH)?;
    let progress_ms = query.whole(&parameter::PROGRESS_MS)?;
    let progress_ms = progress_ms.map_or(PROGRESS_MS, |every_ms| {
        u32::try_from(every_ms).unwrap_or(u32::MAX)
    });
    let last = last_event(headers)?;
    let epoch = query.whole(&parameter::EPOCH)?.map(HistoryEpoch);
    let request = WatchRequest {
        credit_bytes: CREDIT_BYTES,
        progress_ms: Some(progress_ms),
        previous: previous(query.is_set(&parameter::PREVIOUS)?),
        filter: filter(&query)?,
        when_slow: when_slow(&query)?,
        epoch: last
            .map(|last| last.epoch.or(epoch).unwrap_or(FIRST_EPOCH))
            .or(epoch),
        start: start(&query, last)?,
        ..WatchRequest::new(span(&query, limits)?)
    };
    request.check(limits)?;
    Ok(request)
}

fn filter(query: &Query<'_>) -> Result<EventFilter, HttpError> {
    match query.get(&parameter::FILTER) {
        None => Ok(EventFilter::default()),
        Some(b"puts") => Ok(EventFilter::Puts),
        Some(b"deletes") => Ok(EventFilter::Deletes),
        Some(_) => Err(refused(&parameter::FILTER, "must be puts or deletes")),
    }
}

fn when_slow(query: &Query<'_>) -> Result<WhenSlow, HttpError> {
    match query.get(&parameter::WHEN_SLOW) {
        None => Ok(WhenSlow::default()),
        Some(b"every") => Ok(WhenSlow::EveryEvent),
        Some(b"latest") => Ok(WhenSlow::LatestPerKey),
        Some(b"drop") => Ok(WhenSlow::Drop),
        Some(_) => Err(refused(&parameter::WHEN_SLOW, "must be every, latest or drop")),
    }
}

/// The last event that a reconnecting client has received.
fn last_event(headers: &HeaderMap) -> Result<Option<Tag>, HttpError> {
    let Some(last) = headers.get("last-event-id").filter(|last| !last.is_empty()) else {
        return Ok(None);
    };
    let place = last.to_str().ok().and_then(|text| text.trim().parse().ok());
    let wrong = || {
        HttpError::bad_request(
            "the header field Last-Event-ID is not the id of an event, such as 4716528137460213.42",
        )
    };
    place.map(Some).ok_or_else(wrong)
}

/// The start of the watch. A reconnecting client continues after its last event, whatever the query says.
fn start(query: &Query<'_>, last: Option<Tag>) -> Result<WatchStart, HttpError> {
    let from = query.whole(&parameter::START_REVISION)?;
    let is_snapshot = query.is_set(&parameter::SNAPSHOT)?;
    if let Some(last) = last {
        return Ok(WatchStart::Revision(Revision(last.revision.0.saturating_add(1))));
    }
    match (from, is_snapshot) {
        (None, false) => Ok(WatchStart::default()),
        (None, true) => Ok(WatchStart::Snapshot),
        (Some(from), false) => Ok(WatchStart::Revision(Revision(from))),
        (Some(_), true) => Err(HttpError::bad_request(
            "start_revision and snapshot exclude each other: give one",
        )),
    }
}

fn span(query: &Query<'_>, limits: &Limits) -> Result<KeySpan, HttpError> {
    match (query.get(&KEY), list::span(query)?) {
        (Some(key), None) => {
            limits.check_key(key)?;
            Ok(KeySpan::one(key))
        }
        (None, Some(span)) => Ok(span),
        _ => Err(HttpError::bad_request(
            "missing keys: use ?key=K, or ?prefix=P (empty: all keys), or ?from=A&to=B",
        )),
    }
}

/// The body of the answer. It takes the next part of the watch when the previous one is written.
struct Events {
    set: WatchSet,
    unsent: Option<(Header, Arc<SharedPart>)>,
    /// What is left of the snapshot, while the watch sends it.
    snapshot: Option<Rest>,
    /// The next page of a snapshot that the watch has given up.
    continued: Option<BoxFuture<'static, Result<Continued, HttpError>>>,
    /// Bytes that were written but not yet returned as credit.
    owed_bytes: u64,
    keep_alive: Pin<Box<Sleep>>,
    client: ClientEnd,
    /// The client has shut down its sending side, and comments are sent more often.
    is_client_checked: bool,
    end: Option<End>,
    _place: Permit,
}

/// What follows the event `error`.
#[derive(Clone, Copy)]
enum End {
    Regular,
    Broken,
}

impl HttpBody for Events {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.end {
            Some(End::Regular) => return Poll::Ready(None),
            Some(End::Broken) => {
                return Poll::Ready(Some(Err(io::Error::other("the snapshot is incomplete"))));
            }
            None => {}
        }
        self.give_credit();
        if self.client.has_come() && !self.is_client_checked {
            self.is_client_checked = true;
            self.keep_alive.as_mut().reset(Instant::now());
        }
        let text = match self.poll_text(context) {
            Poll::Ready(text) => text,
            Poll::Pending => {
                std::task::ready!(self.keep_alive.as_mut().poll(context));
                Bytes::from_static(b": alive\n\n")
            }
        };
        let pause = if self.is_client_checked {
            CLIENT_CHECK
        } else {
            KEEP_ALIVE
        };
        self.keep_alive.as_mut().reset(Instant::now() + pause);
        Poll::Ready(Some(Ok(Frame::data(text))))
    }
}

impl Events {
    fn poll_text(&mut self, context: &mut Context<'_>) -> Poll<Bytes> {
        if let Some((header, part)) = self.unsent.take() {
            return Poll::Ready(self.text_of(header, &part));
        }
        if let Some(continued) = &mut self.continued {
            let outcome = std::task::ready!(continued.as_mut().poll(context));
            return Poll::Ready(self.text_of_page(outcome));
        }
        let Some(received) = std::task::ready!(self.set.poll_part(context)) else {
            return Poll::Ready(self.end_with(&HttpError::from(stopping())));
        };
        let failure = match received.outcome {
            Ok(part) => return Poll::Ready(self.text_of(received.header, &part)),
            Err(failure) => *failure,
        };
        match self.snapshot.take_if(|rest| rest.continues_after(&failure)) {
            Some(rest) => {
                self.continued = Some(Box::pin(rest.next_page()));
                self.poll_text(context)
            }
            None => Poll::Ready(self.end_with(&HttpError::from(failure))),
        }
    }

    fn text_of_page(&mut self, outcome: Result<Continued, HttpError>) -> Bytes {
        let Continued { epoch, part, next } = match outcome {
            Ok(continued) => continued,
            Err(error) => return self.end_with(&error),
        };
        match next {
            snapshot::Next::Page(rest) => self.continued = Some(Box::pin(rest.next_page())),
            snapshot::Next::Changes(set) => (self.set, self.continued, self.owed_bytes) = (set, None, 0),
        }
        let mut text = String::new();
        write_part(&mut text, epoch, &part);
        text.into()
    }

    /// Returns credit for the data written, so that the same amount can follow.
    fn give_credit(&mut self) {
        if self.owed_bytes * 2 >= u64::from(CREDIT_BYTES) {
            let bytes = u32::try_from(std::mem::take(&mut self.owed_bytes)).unwrap_or(u32::MAX);
            self.set.give_credit(bytes);
        }
    }

    /// The text of a part, which all its receivers share.
    fn text_of(&mut self, header: Header, shared: &SharedPart) -> Bytes {
        self.snapshot.take_if(|_| shared.part.kind != PartKind::Snapshot);
        if let Some(rest) = &mut self.snapshot {
            rest.note_sent(&header, &shared.part);
        }
        self.owed_bytes += shared.credit_bytes;
        let encoded = shared.encoded(Form::EventStream, || {
            let mut text = String::new();
            write_part(&mut text, header.epoch, &shared.part);
            (text.into(), 0)
        });
        encoded.message.clone()
    }

    fn end_with(&mut self, error: &HttpError) -> Bytes {
        let is_in_snapshot = self.snapshot.is_some() || self.continued.is_some();
        self.end = Some(if is_in_snapshot { End::Broken } else { End::Regular });
        let mut text = String::new();
        write_event(&mut text, "error", None, &error.json());
        text.into()
    }
}

fn write_part(text: &mut String, epoch: HistoryEpoch, part: &WatchPart) {
    let place = |revision| Tag {
        epoch: Some(epoch),
        revision,
    };
    let is_snapshot = matches!(part.kind, PartKind::Snapshot | PartKind::SnapshotEnd);
    if part.kind == PartKind::Conflated {
        write_event(text, "gap", None, "{}");
    }
    for (at, event) in part.events.iter().enumerate() {
        let next = part.events.get(at + 1).map(WatchEvent::revision);
        // A client cannot resume within a revision or a snapshot.
        let id = (next != Some(event.revision()) && !is_snapshot).then(|| place(event.revision()));
        let name = match event {
            WatchEvent::Put { .. } => "put",
            WatchEvent::Delete { .. } => "delete",
        };
        let body = serde_json::to_string(&document(event)).expect("plain data");
        write_event(text, name, id, &body);
    }
    let name = match part.kind {
        PartKind::SnapshotEnd => "snapshot_end",
        PartKind::Progress => "progress",
        PartKind::Snapshot | PartKind::Changes | PartKind::Conflated => return,
    };
    let body = format!("{{\"revision\":{}}}", part.through);
    write_event(text, name, Some(place(part.through)), &body);
}

fn write_event(text: &mut String, name: &str, id: Option<Tag>, body: &str) {
    if let Some(id) = id {
        // Writing to a string never fails.
        let _ = writeln!(text, "id: {id}");
    }
    let _ = write!(text, "event: {name}\ndata: {body}\n\n");
}

/// An event as JSON.
fn document(event: &WatchEvent) -> Event<'_> {
    let (record, previous) = match event {
        WatchEvent::Put { kv, previous } => (Some(Record::without_key(&kv.record, Shape::Records)), previous),
        WatchEvent::Delete { previous, .. } => (None, previous),
    };
    let previous = previous
        .as_ref()
        .map(|record| Record::without_key(record, Shape::Records));
    Event {
        key: Octets::of(event.key()),
        create_revision: record.as_ref().map(|record| record.create_revision),
        mod_revision: event.revision().0,
        version: record.as_ref().map(|record| record.version),
        lease: record.as_ref().and_then(|record| record.lease),
        value: record.and_then(|record| record.value),
        previous,
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{KeyValue, Record};

    use super::*;

    fn put(key: &'static [u8], revision: u64) -> WatchEvent {
        WatchEvent::Put {
            kv: KeyValue {
                key: Bytes::from_static(key),
                record: Record {
                    value: Bytes::from_static(b"a\nb"),
                    create_revision: Revision(2),
                    mod_revision: Revision(revision),
                    version: 1,
                    lease: None,
                },
            },
            previous: None,
        }
    }

    #[test]
    fn the_id_stands_on_the_last_event_of_a_revision_alone() {
        let part = WatchPart {
            kind: PartKind::Changes,
            through: Revision(9),
            events: vec![put(b"a", 5), put(b"\xff", 5), put(b"c", 7)],
        };
        let mut text = String::new();
        write_part(&mut text, HistoryEpoch(3), &part);
        let expected = "event: put\ndata: {\"key\":\"a\",\"value\":\"a\\nb\",\"create_revision\":2,\"mod_revision\":5,\"version\":1}\n\n\
            id: 3.5\nevent: put\ndata: {\"key_base64\":\"/w==\",\"value\":\"a\\nb\",\"create_revision\":2,\"mod_revision\":5,\"version\":1}\n\n\
            id: 3.7\nevent: put\ndata: {\"key\":\"c\",\"value\":\"a\\nb\",\"create_revision\":2,\"mod_revision\":7,\"version\":1}\n\n";
        assert_eq!(text, expected);
    }

    #[test]
    fn a_snapshot_has_an_id_at_its_end_only() {
        let part = WatchPart {
            kind: PartKind::SnapshotEnd,
            through: Revision(9),
            events: vec![put(b"a", 5)],
        };
        let mut text = String::new();
        write_part(&mut text, HistoryEpoch(3), &part);
        assert!(text.ends_with("\n\nid: 3.9\nevent: snapshot_end\ndata: {\"revision\":9}\n\n"));
        assert!(text.starts_with("event: put\n"));
    }

    #[test]
    fn a_query_says_which_keys_and_from_when_on() {
        let limits = Limits::default();
        let none = HeaderMap::new();
        let request = |query| parse(Some(query), &none, &limits);
        assert_eq!(request("key=a").unwrap().span, KeySpan::one(b"a"));
        assert_eq!(request("prefix=").unwrap().span, KeySpan::all());
        let range = request("from=a&to=b&start_revision=7&when_slow=latest&filter=puts").unwrap();
        assert_eq!(range.start, WatchStart::Revision(Revision(7)));
        assert!(range.span.contains(b"a") && !range.span.contains(b"b"));
        for wrong in [
            "",
            "key=a&prefix=b",
            "key=",
            "key=a&start_revision=x",
            "key=a&filter=some",
            "keys=a",
            "key=a&snapshot=perhaps",
            "key=a&key=b",
            "key=a&snapshot&start_revision=7",
        ] {
            assert!(request(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn who_comes_back_says_of_which_history_the_last_event_was() {
        let resumed = |id: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert("last-event-id", HeaderValue::from_static(id));
            parse(
                Some("prefix=a&snapshot=true&epoch=2"),
                &headers,
                &Limits::default(),
            )
        };
        for (id, epoch) in [("3.41", 3), ("41", 2)] {
            let request = resumed(id).unwrap();
            assert_eq!(request.start, WatchStart::Revision(Revision(42)), "{id}");
            assert_eq!(request.epoch, Some(HistoryEpoch(epoch)), "{id}");
        }
        for wrong in ["x", "3.", ".41", "3.4.1", "-1"] {
            assert!(resumed(wrong).is_err(), "{wrong}");
        }
    }
}

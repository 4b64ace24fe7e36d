//! Ranges of keys: `GET /v1/kv` and `GET /v1/kv/{key}?prefix` list them, `DELETE /v1/kv` deletes them.
//!
//! With `limit` or `cursor` the answer is one page with the cursor of the next. Otherwise the whole range is
//! streamed ([`super::listing`]). A range is deleted in one transaction, so the limits of transactions apply.

pub(super) mod usage;

use std::sync::Arc;

use axum::Extension;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use raftkv_node::rights::Need;
use raftkv_protocol::{
    Answer, Command, Header, KeySpan, Keys, MAX_PAGE_BYTES, Op, OpResult, Order, Previous, RangePage,
    RangeRequest, Request, Shape, Txn,
};

use super::answer;
use super::api::{Api, Outcome, Shared, unexpected};
use super::documents::{DeletedRange, Record};
use super::error::HttpError;
use super::idempotency::IdempotencyKey;
use super::listing::{Encoder, Format, STREAMED_PAGE_BYTES, streamed};
use super::parameter::{self, Parameter};
use super::query::{Query, refused};
use super::read::{ReadOf, previous, shape};
use super::read_state::ReadState;

/// The parameters of `GET /v1/kv`.
pub(super) static LIST: [&Parameter; 13] = [
    &parameter::PREFIX,
    &parameter::FROM,
    &parameter::TO,
    &parameter::LIMIT,
    &parameter::CURSOR,
    &parameter::REVERSE,
    &parameter::KEYS_ONLY,
    &parameter::COUNT_ONLY,
    &parameter::CONSISTENCY,
    &parameter::MAX_STALENESS_MS,
    &parameter::REVISION,
    &parameter::AGO,
    &parameter::WITH_TTL,
];

/// The parameters of `DELETE /v1/kv`.
pub(super) static DELETE: [&Parameter; 5] = [
    &parameter::PREFIX,
    &parameter::FROM,
    &parameter::TO,
    &parameter::ALL,
    &parameter::PREVIOUS,
];

/// `GET /v1/kv`
pub(super) async fn list(Extension(api): Shared, uri: Uri, headers: HeaderMap) -> Outcome {
    let query = Query::parse(uri.query(), &LIST)?;
    let span = span(&query)?.unwrap_or_else(KeySpan::all);
    answer(api, &query, span, &headers).await
}

/// `DELETE /v1/kv`
pub(super) async fn delete(Extension(api): Shared, uri: Uri, headers: HeaderMap) -> Outcome {
    let query = Query::parse(uri.query(), &DELETE)?;
    let span = span(&query)?.ok_or_else(|| {
        HttpError::bad_request("missing keys: use ?prefix=P, or ?from=A&to=B; nothing was deleted")
    })?;
    let start = query.get(&parameter::PREFIX).or(query.get(&parameter::FROM));
    check_start(start, Some(query.is_set(&parameter::ALL)?)).map_err(HttpError::bad_request)?;
    delete_span(&api, &query, &span, &headers).await
}

/// Refuses to change a range whose `prefix` or `from` is empty, unless `all` confirms it. That is what an unset
/// variable leaves behind.
pub(super) fn check_start(start: Option<&[u8]>, all: Option<bool>) -> Result<(), &'static str> {
    match (start, all) {
        (Some([]), None | Some(false)) => Err(
            "an empty prefix or from selects all keys, or all up to the end of the range; nothing was changed. \
             If you mean that, set all to true",
        ),
        _ => Ok(()),
    }
}

/// The range in a query. `None`: the query has none.
pub(super) fn span(query: &Query<'_>) -> Result<Option<KeySpan>, HttpError> {
    let (from, to) = (query.bytes(&parameter::FROM), query.bytes(&parameter::TO));
    match (query.get(&parameter::PREFIX), from, to) {
        (None, None, None) => Ok(None),
        (Some(prefix), None, None) => Ok(Some(KeySpan::prefix(prefix))),
        (None, from, to) => Ok(Some(KeySpan {
            from: from.unwrap_or_default(),
            to,
        })),
        (Some(_), _, _) => Err(HttpError::bad_request(
            "prefix and from/to exclude each other: give one",
        )),
    }
}

/// Extent of the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extent {
    /// One page, with the cursor of the next.
    Page,
    /// The whole range.
    Whole,
}

/// Lists `span` with the options of the query.
pub(super) async fn answer(api: Arc<Api>, query: &Query<'_>, span: KeySpan, headers: &HeaderMap) -> Outcome {
    let (request, extent) = range(query, span)?;
    request.check(&api.limits)?;
    let format = Format::of(headers);
    let (header, page) = api.page(request.clone()).await?;
    let (basis, at) = (page.basis, ReadState::of(&page));
    let response = match (request.shape, extent) {
        (Shape::CountOnly, Extent::Whole) => count(&api, &header, request, page).await?,
        (_, Extent::Page) => one_page(&header, format, request.shape, &page),
        (_, Extent::Whole) => {
            let fields = (answer::header_fields(&header), format.fields());
            let need = Extension(Need::Read(request.span.clone()));
            let encoder = Encoder::new(format, request.shape);
            let body = streamed(api, request, page, encoder);
            (fields.0, fields.1, need, body).into_response()
        }
    };
    Ok(answer::with_state(response, basis, Some(at)))
}

/// The request for the first page.
fn range(query: &Query<'_>, span: KeySpan) -> Result<(RangeRequest, Extent), HttpError> {
    let keys_only = query.is_set(&parameter::KEYS_ONLY)?;
    let shape = shape(keys_only, query.is_set(&parameter::COUNT_ONLY)?).map_err(HttpError::bad_request)?;
    let limit = query.whole(&parameter::LIMIT)?;
    let limit = limit.map(|limit| u32::try_from(limit).unwrap_or(u32::MAX));
    let cursor = query.get(&parameter::CURSOR).map(cursor_of).transpose()?;
    let extent = match limit.is_some() || cursor.is_some() {
        true => Extent::Page,
        false => Extent::Whole,
    };
    let ReadOf {
        at,
        consistency,
        with_ttl,
    } = ReadOf::parse(query)?;
    let request = RangeRequest {
        span,
        order: match query.is_set(&parameter::REVERSE)? {
            true => Order::Descending,
            false => Order::Ascending,
        },
        shape,
        at,
        limit,
        max_bytes: match extent {
            Extent::Page => MAX_PAGE_BYTES,
            Extent::Whole => STREAMED_PAGE_BYTES,
        },
        consistency,
        cursor,
        with_lifetimes: with_ttl,
        usage_below: None,
    };
    Ok((request, extent))
}

/// Decodes a cursor from URL-safe base64.
pub(super) fn cursor_of(text: &[u8]) -> Result<Bytes, HttpError> {
    let cursor = URL_SAFE_NO_PAD.decode(text);
    cursor.map(Bytes::from).map_err(|_| no_cursor())
}

/// The error for an invalid cursor.
pub(super) fn no_cursor() -> HttpError {
    refused(&parameter::CURSOR, "is not the cursor of a page")
}

/// Encodes a cursor for URLs and JSON.
pub(super) fn cursor_text(cursor: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(cursor)
}

fn one_page(header: &Header, format: Format, shape: Shape, page: &RangePage) -> Response {
    let mut encoder = Encoder::new(format, shape);
    let mut out = Vec::with_capacity(answer::records_bytes(&page.kvs, answer::text_bytes) + 512);
    encoder.page(&mut out, page);
    encoder.end(&mut out, page);
    let mut fields = format.fields();
    if let Some(cursor) = &page.cursor {
        let cursor = HeaderValue::try_from(cursor_text(cursor)).expect("base64 is a header value");
        fields.insert(HeaderName::from_static("raftkv-cursor"), cursor);
    }
    (answer::header_fields(header), fields, out).into_response()
}

/// Counts the keys of a range. Each page holds only its number of keys.
async fn count(
    api: &Api,
    header: &Header,
    mut request: RangeRequest,
    mut whole: RangePage,
) -> Result<Response, HttpError> {
    while let Some(cursor) = whole.cursor.take() {
        request.cursor = Some(cursor);
        let (_, page) = api.page(request.clone()).await?;
        whole.count += page.count;
        whole.cursor = page.cursor;
    }
    Ok(one_page(header, Format::Json, Shape::CountOnly, &whole))
}

impl Api {
    /// Requests one page.
    pub(super) async fn page(&self, request: RangeRequest) -> Result<(Header, RangePage), HttpError> {
        match self.ask(Request::Range(request)).await? {
            (header, Answer::Range(page)) => Ok((header, page)),
            (_, other) => Err(unexpected(&other)),
        }
    }
}

/// Deletes a range in one transaction.
async fn delete_span(api: &Api, query: &Query<'_>, span: &KeySpan, headers: &HeaderMap) -> Outcome {
    let previous = previous(query.is_set(&parameter::PREVIOUS)?);
    let keys = Keys::Range {
        from: &span.from,
        to: span.to.as_deref(),
    };
    let txn = Txn {
        then: vec![Op::Delete { keys, previous }],
        ..Txn::default()
    };
    let once = IdempotencyKey::of(headers)?;
    let (header, answer) = api.write(&Command::Txn(txn), once.as_ref()).await?;
    let Answer::Txn(result) = answer else {
        return Err(unexpected(&answer));
    };
    let Some(OpResult::Deleted { count, previous: kvs }) = result.results.first() else {
        return Err(unexpected(&Answer::Txn(result)));
    };
    let room = api.room_for_results(&result.results).await?;
    let body = DeletedRange {
        deleted: *count,
        revision: result.revision.0,
        previous: (previous == Previous::Wanted).then(|| Record::list(kvs, Shape::Records)),
    };
    Ok(answer::json_within(&header, &body, Some(room)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<(RangeRequest, Extent)> {
        let query = Query::parse(Some(text), &LIST).expect(text);
        let span = span(&query).ok()?.unwrap_or_else(KeySpan::all);
        range(&query, span).ok()
    }

    #[test]
    fn a_query_names_a_range() {
        let span = |text| read(text).map(|(request, _)| request.span);
        assert_eq!(span(""), Some(KeySpan::all()));
        assert_eq!(span("prefix="), Some(KeySpan::all()));
        assert_eq!(span("prefix=a%2f"), Some(KeySpan::prefix(b"a/")));
        let from = KeySpan {
            from: "a".into(),
            to: None,
        };
        assert_eq!(span("from=a"), Some(from));
        assert_eq!(span("prefix=a&from=b"), None);
    }

    #[test]
    fn a_page_is_what_is_limited() {
        let extent = |text| read(text).map(|(_, extent)| extent);
        assert_eq!(extent("reverse&keys_only"), Some(Extent::Whole));
        assert_eq!(extent("limit=5"), Some(Extent::Page));
        assert_eq!(extent("cursor=AQ"), Some(Extent::Page));
        for wrong in [
            "limit=x",
            "cursor=%ff",
            "cursor=A=",
            "keys_only&count_only",
            "reverse=1",
        ] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
        let cursor = Bytes::from_static(b"\x01\xff\0");
        assert_eq!(cursor_of(cursor_text(&cursor).as_bytes()).ok(), Some(cursor));
    }
}

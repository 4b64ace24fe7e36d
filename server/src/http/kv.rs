//! `/v1/kv/{key}`: one key, its value as the plain body.
//!
//! The key is the rest of the path, percent-decoded to bytes; it may hold slashes. HTTP clients resolve
//! segments `.` and `..` before they send a path, so keys with such segments need the calls that take the key
//! in the query or the body, and a prefix is deleted only by query ([`list`]): `DELETE /v1/kv/home/.?prefix`
//! would arrive as `/v1/kv/home/?prefix`.
//!
//! `ETag` names the revision that last changed the key (see `tag.rs`): `If-None-Match` on a read answers 304
//! where the client has that state already, `If-Match` refuses a read of another state; `If-Match` and
//! `If-None-Match: *` make a write conditional. A condition in the header that does not hold is answered 412,
//! as RFC 9110 demands; one in a body or query 409. The body is the same, with the current revision.

use axum::extract::{Extension, Request as HttpRequest};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use raftkv_protocol::{
    Condition, Header, HistoryEpoch, KeySpan, Keys, Lifetime, MAX_TTL_MS, Op, Record, Revision,
};

use super::answer;
use super::api::{Api, Outcome, Shared};
use super::error::HttpError;
use super::idempotency::IdempotencyKey;
use super::list;
use super::number::{Seconds, whole_ms};
use super::parameter::{self, Parameter};
use super::query::{Query, decode_path, refused};
use super::read::{ReadOf, Reading, previous};
use super::tag::Tag;
use super::write::Precondition;

/// A revision that no key has: a condition with it does not hold, and the answer contains the current state.
const NEVER: Revision = Revision(u64::MAX);

/// The prefix of paths that end in a key.
pub(super) const ROOT: &str = "/v1/kv/";

/// The parameters of `GET`: the first five for a key, all for a prefix.
pub(super) static READ: [&Parameter; 11] = [
    &parameter::CONSISTENCY,
    &parameter::MAX_STALENESS_MS,
    &parameter::REVISION,
    &parameter::AGO,
    &parameter::WITH_TTL,
    &parameter::IS_PREFIX,
    &parameter::LIMIT,
    &parameter::CURSOR,
    &parameter::REVERSE,
    &parameter::KEYS_ONLY,
    &parameter::COUNT_ONLY,
];

/// The parameters of `PUT`.
pub(super) static PUT: [&Parameter; 5] = [
    &parameter::TTL,
    &parameter::TTL_SECONDS,
    &parameter::LEASE,
    &parameter::KEEP_LIFETIME,
    &parameter::PREVIOUS,
];

/// The parameters of `DELETE`.
pub(super) static DELETE: [&Parameter; 1] = [&parameter::PREVIOUS];

/// The parameters of `DELETE` with `prefix`, which is refused with a separate message.
static DELETE_OR_PREFIX: [&Parameter; 2] = [&parameter::PREVIOUS, &parameter::IS_PREFIX];

/// `GET` and `HEAD`.
pub(super) async fn read(Extension(api): Shared, uri: Uri, headers: HeaderMap) -> Outcome {
    let query = Query::parse(uri.query(), &READ)?;
    let key = key(&uri)?;
    if query.is_set(&parameter::IS_PREFIX)? {
        return list::answer(api, &query, KeySpan::prefix(&key), &headers).await;
    }
    if let Some(other) = query.first_of(&READ[6..]) {
        return Err(refused(
            other,
            "is only supported with ?prefix, because a single key is not a list",
        ));
    }
    let wanted = Tags::of(&headers, &header::IF_MATCH)?;
    let known = Tags::of(&headers, &header::IF_NONE_MATCH)?;
    let reading = api.read(&key, ReadOf::parse(&query)?).await?;
    let revision = reading.record.as_ref().map(|record| record.mod_revision);
    match revision {
        // `If-Match` comes before `If-None-Match`, and is ignored if the key does not exist (RFC 9110, 13.2).
        Some(revision) if wanted != Tags::Unnamed && !wanted.hold(reading.header.epoch, revision) => {
            Err(HttpError::revision_mismatch(reading.header, Some(revision)).of_header_field())
        }
        Some(_) | None => Ok(respond(reading, &known)),
    }
}

/// `PUT`
pub(super) async fn put(Extension(api): Shared, request: HttpRequest) -> Outcome {
    let (parts, body) = request.into_parts();
    let key = key(&parts.uri)?;
    let query = Query::parse(parts.uri.query(), &PUT)?;
    let once = IdempotencyKey::of(&parts.headers)?;
    let precondition = precondition(&api, &parts.headers).await?;
    let (lifetime, previous) = (lifetime(&query)?, previous(query.is_set(&parameter::PREVIOUS)?));
    let value = api.read_body(&parts.headers, body).await?;
    let put = Op::Put {
        key: &key,
        value: &value,
        lifetime,
        previous,
    };
    let written = api.write_key(&key, precondition, put, once.as_ref()).await;
    let (header, written) = written.map_err(HttpError::of_header_field)?;
    let tag = Tag::of(header.epoch, written.revision);
    let mut response = answer::put(&header, &key, written, previous);
    response.headers_mut().insert(header::ETAG, tag.into());
    Ok(response)
}

/// `DELETE`
pub(super) async fn delete(Extension(api): Shared, request: HttpRequest) -> Outcome {
    let (parts, _) = request.into_parts();
    let key = key(&parts.uri)?;
    let query = Query::parse(parts.uri.query(), &DELETE_OR_PREFIX)?;
    if query.is_set(&parameter::IS_PREFIX)? {
        return Err(HttpError::bad_request(
            "a prefix can not be deleted by its path, because HTTP clients shorten paths such as home/. \
             before they send them; nothing was deleted. Use DELETE /v1/kv?prefix=P",
        ));
    }
    let once = IdempotencyKey::of(&parts.headers)?;
    let precondition = precondition(&api, &parts.headers).await?;
    let previous = previous(query.is_set(&parameter::PREVIOUS)?);
    let keys = Keys::One(&key);
    let delete = Op::Delete { keys, previous };
    let written = api.write_key(&key, precondition, delete, once.as_ref()).await;
    let (header, written) = written.map_err(HttpError::of_header_field)?;
    Ok(answer::deleted(&header, &key, written, previous))
}

/// The key in the path, decoded from the original text of the path.
fn key(uri: &Uri) -> Result<Bytes, HttpError> {
    let rest = uri.path().strip_prefix(ROOT).unwrap_or_default();
    Ok(Bytes::from(decode_path(rest)?.into_owned()))
}

fn lifetime(query: &Query<'_>) -> Result<Lifetime, HttpError> {
    let ttl_ms = match (
        query.duration_ms(&parameter::TTL)?,
        query.get(&parameter::TTL_SECONDS),
    ) {
        (Some(_), Some(_)) => {
            return Err(HttpError::bad_request(
                "ttl and ttl_seconds exclude each other: give one",
            ));
        }
        (None, Some(seconds)) => Some(seconds_ms(seconds)?),
        (ttl_ms, None) => ttl_ms,
    };
    let lease = query.lease(&parameter::LEASE)?;
    match (ttl_ms, lease, query.is_set(&parameter::KEEP_LIFETIME)?) {
        (None, None, true) => Ok(Lifetime::Kept),
        (None, None, false) => Ok(Lifetime::Unlimited),
        (None, Some(lease), false) => Ok(Lifetime::Lease(lease)),
        (Some(ttl_ms), None, false) if (1..=MAX_TTL_MS).contains(&ttl_ms) => Ok(Lifetime::Ttl { ttl_ms }),
        (Some(_), None, false) => Err(HttpError::bad_request(
            "the time to live must be between a millisecond and a hundred years",
        )),
        _ => Err(HttpError::bad_request(
            "a time to live, a lease and keep_lifetime exclude each other: give one",
        )),
    }
}

fn seconds_ms(text: &[u8]) -> Result<u64, HttpError> {
    let seconds = std::str::from_utf8(text)
        .ok()
        .and_then(|text| text.parse::<f64>().ok());
    seconds.and_then(whole_ms).ok_or_else(|| {
        refused(
            &parameter::TTL_SECONDS,
            "is not a number of seconds, at least 0.001",
        )
    })
}

/// The entity tags of a header field.
#[derive(Debug, PartialEq, Eq)]
enum Tags {
    /// The header field is missing.
    Unnamed,
    /// `*`
    Any,
    /// A list of tags. Those that no revision has are left out.
    These(Vec<Tag>),
}

impl Tags {
    /// Reads a header field. An invalid tag refuses the request; ignoring it would drop the condition.
    fn of(headers: &HeaderMap, name: &HeaderName) -> Result<Tags, HttpError> {
        let mut tags = Vec::new();
        for value in headers.get_all(name) {
            for tag in value.as_bytes().split(|byte| *byte == b',') {
                match tag.trim_ascii() {
                    b"*" => return Ok(Tags::Any),
                    b"" => {}
                    tag => tags.push(Tag::parse(tag).ok_or_else(|| no_tag(name))?),
                }
            }
        }
        Ok(match headers.contains_key(name) {
            true => Tags::These(tags),
            false => Tags::Unnamed,
        })
    }

    fn hold(&self, epoch: HistoryEpoch, revision: Revision) -> bool {
        match self {
            Tags::Unnamed => false,
            Tags::Any => true,
            Tags::These(tags) => tags.iter().any(|tag| tag.is_of(epoch, revision)),
        }
    }
}

fn no_tag(name: &HeaderName) -> HttpError {
    HttpError::bad_request(format!(
        "{name} contains an ETag that this server has not sent: use the unchanged ETag of an answer, a \
         revision in double quotes such as \"7\", or *"
    ))
}

/// `If-Match` and `If-None-Match` of a write.
async fn precondition(api: &Api, headers: &HeaderMap) -> Result<Precondition, HttpError> {
    match wanted_before(headers)? {
        Before::Tag(tag @ Tag { epoch: Some(_), .. }) => {
            let (header, _) = api.status().await?;
            let revision = match tag.is_of(header.epoch, tag.revision) {
                true => tag.revision,
                false => NEVER,
            };
            Ok(Precondition::Plain(Condition::ModRevision(revision)))
        }
        Before::Tag(tag) => Ok(Precondition::Plain(Condition::ModRevision(tag.revision))),
        Before::Other(precondition) => Ok(precondition),
    }
}

/// The condition in the headers of a write.
#[derive(Debug, PartialEq, Eq)]
enum Before {
    /// The key is in the state with this tag.
    Tag(Tag),
    Other(Precondition),
}

fn wanted_before(headers: &HeaderMap) -> Result<Before, HttpError> {
    let matching = Tags::of(headers, &header::IF_MATCH)?;
    match (&matching, Tags::of(headers, &header::IF_NONE_MATCH)?) {
        (Tags::Unnamed, Tags::Unnamed) => Ok(Before::Other(Precondition::Plain(Condition::Always))),
        (Tags::Unnamed, Tags::Any) => Ok(Before::Other(Precondition::Plain(Condition::Absent))),
        (Tags::Any, Tags::Unnamed) => Ok(Before::Other(Precondition::Exists)),
        (Tags::These(tags), Tags::Unnamed) => match tags[..] {
            // No key has revision 0. In `if_revision` it means "absent", but not in a tag.
            [tag] if tag.revision.0 > 0 => Ok(Before::Tag(tag)),
            _ => Err(HttpError::bad_request(
                "If-Match of a write must be exactly one ETag, or *; if the key must not exist, use \
                 If-None-Match: *",
            )),
        },
        (_, Tags::These(_)) => Err(HttpError::bad_request(
            "If-None-Match of a write must be *, which means that the key must not exist; to replace a known \
             state use If-Match",
        )),
        (_, Tags::Any) => Err(HttpError::bad_request(
            "If-Match and If-None-Match exclude each other: give one",
        )),
    }
}

/// The answer of a read: the value as the body, the rest of the record as header fields.
fn respond(reading: Reading, known: &Tags) -> Response {
    let Reading {
        header,
        record,
        remaining,
        basis,
        at,
    } = reading;
    let response = match record {
        None => HttpError::key_not_found(header).into_response(),
        Some(record) => {
            let is_known = known.hold(header.epoch, record.mod_revision);
            let fields = (
                answer::header_fields(&header),
                record_fields(&header, &record, remaining),
            );
            match is_known {
                true => (StatusCode::NOT_MODIFIED, fields.0, fields.1).into_response(),
                false => (fields.0, fields.1, record.value).into_response(),
            }
        }
    };
    answer::with_state(response, basis, at)
}

fn record_fields(header: &Header, record: &Record, remaining: Option<Seconds>) -> HeaderMap {
    let mut fields = HeaderMap::with_capacity(8);
    let octets = HeaderValue::from_static("application/octet-stream");
    fields.insert(header::CONTENT_TYPE, octets);
    // A cache may store it, but must revalidate it before each use.
    fields.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    fields.insert(header::ETAG, Tag::of(header.epoch, record.mod_revision).into());
    for (name, number) in [
        ("raftkv-create-revision", record.create_revision.0),
        ("raftkv-mod-revision", record.mod_revision.0),
        ("raftkv-version", record.version),
    ] {
        fields.insert(HeaderName::from_static(name), HeaderValue::from(number));
    }
    if let Some(lease) = record.lease {
        let lease = HeaderValue::try_from(lease.to_string()).expect("digits are a header value");
        fields.insert(HeaderName::from_static("raftkv-lease"), lease);
    }
    if let Some(remaining) = remaining {
        let seconds = serde_json::to_string(&remaining).expect("a number is plain data");
        let seconds = HeaderValue::try_from(seconds).expect("digits are a header value");
        fields.insert(HeaderName::from_static("raftkv-remaining-seconds"), seconds);
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(fields: &[(&'static str, &'static str)]) -> HeaderMap {
        let field = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        fields.iter().map(field).collect()
    }

    #[test]
    fn a_key_is_the_rest_of_the_path_to_the_byte() {
        for (path, expected) in [
            ("/v1/kv/a", &b"a"[..]),
            ("/v1/kv/a/b//c/", b"a/b//c/"),
            ("/v1/kv//", b"/"),
            ("/v1/kv/a%2Fb+c", b"a/b+c"),
            ("/v1/kv/../x", b"../x"),
            ("/v1/kv/%ff%00", b"\xff\0"),
            ("/v1/kv/", b""),
        ] {
            let uri: Uri = path.parse().expect(path);
            assert_eq!(key(&uri).expect(path), expected, "{path}");
        }
        assert!(key(&"/v1/kv/100%".parse().expect("a path")).is_err());
    }

    #[test]
    fn a_write_is_conditional_on_what_stands_in_the_headers() {
        let read = |fields| wanted_before(&headers(fields)).ok();
        let plain = |condition| Some(Before::Other(Precondition::Plain(condition)));
        assert_eq!(read(&[]), plain(Condition::Always));
        assert_eq!(
            read(&[("if-match", "\"7\"")]),
            Tag::parse(b"\"7\"").map(Before::Tag)
        );
        assert_eq!(
            read(&[("if-match", "*")]),
            Some(Before::Other(Precondition::Exists))
        );
        assert_eq!(read(&[("if-none-match", "*")]), plain(Condition::Absent));
        for wrong in [
            &[("if-match", "7")][..],
            &[("if-match", "\"x\"")],
            &[("if-match", "")],
            &[("if-match", "\"0\"")],
            &[("if-match", "\"1\", \"2\"")],
            &[("if-none-match", "\"7\"")],
            &[("if-match", "*"), ("if-none-match", "*")],
        ] {
            assert_eq!(read(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn a_read_knows_what_the_client_has() {
        let holds = |value| {
            Tags::of(&headers(&[("if-none-match", value)]), &header::IF_NONE_MATCH)
                .map(|tags| tags.hold(HistoryEpoch(1), Revision(7)))
        };
        assert_eq!(holds("\"7\"").ok(), Some(true));
        assert_eq!(holds("\"5\", W/\"7\"").ok(), Some(true));
        assert_eq!(holds("*").ok(), Some(true));
        assert_eq!(holds("\"70\"").ok(), Some(false));
        assert!(holds("seven").is_err());
    }

    #[test]
    fn a_key_lives_as_long_as_requested() {
        let read = |text| lifetime(&Query::parse(Some(text), &PUT).expect(text)).ok();
        assert_eq!(read(""), Some(Lifetime::Unlimited));
        assert_eq!(read("ttl=30s"), Some(Lifetime::Ttl { ttl_ms: 30_000 }));
        assert_eq!(read("ttl_seconds=1.5"), Some(Lifetime::Ttl { ttl_ms: 1500 }));
        assert_eq!(read("keep_lifetime"), Some(Lifetime::Kept));
        for wrong in [
            "ttl=0s",
            "ttl=5",
            "ttl=40000d",
            "ttl_seconds=0",
            "ttl_seconds=-1",
            "ttl_seconds=NaN",
            "ttl_seconds=inf",
            "ttl=1s&ttl_seconds=1",
            "ttl=1s&lease=5",
            "lease=5&keep_lifetime",
        ] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}

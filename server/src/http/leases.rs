//! `/v1/leases`. A lease lasts as long as it is renewed; the keys attached to it are deleted with it.
//!
//! The id of a lease is a string of sixteen hexadecimal digits, because some JSON parsers round numbers of 64
//! bits.

use axum::extract::{Extension, Request as HttpRequest};
use axum::http::Uri;
use bytes::Bytes;
use futures_util::future::try_join_all;
use raftkv_protocol::{
    Answer, Command, ErrorCode, Header, LeaseId, LeaseQuery, LeaseState, MAX_PAGE_LEASES, Request,
};

use super::answer;
use super::api::{Api, Outcome, Shared, unexpected};
use super::documents::{Grant, Key, Lease, LeaseTtl, Leases, Nullable, Octets, Revoked, Text};
use super::error::HttpError;
use super::json::Parse;
use super::list;
use super::number::Seconds;
use super::parameter::{self, Parameter};
use super::query::Query;

/// The parameters of `GET /v1/leases`.
pub(super) static LIST: [&Parameter; 2] = [&parameter::CURSOR, &parameter::WITH_KEYS];

/// Maximum number of leases in a page with keys. Each takes a read of its own.
const LEASES_WITH_KEYS: usize = 100;

/// Maximum number of keys of each lease in such a page.
const FIRST_KEYS: u32 = 3;

/// A correct body, for error messages.
const GRANT_EXAMPLE: &str = r#"{"ttl_seconds":30}"#;

/// `POST /v1/leases`
pub(super) async fn grant(Extension(api): Shared, request: HttpRequest) -> Outcome {
    let (node, once) = api.read_json(request, GRANT_EXAMPLE).await?;
    let Grant { ttl_seconds, id } = Grant::parse(&node, &api.limits)?;
    let ttl_ms = ttl_seconds.0;
    let command = Command::GrantLease { id, ttl_ms };
    match api.write(&command, once.as_ref()).await? {
        (header, Answer::LeaseGranted { id, ttl_ms }) => Ok(answer::json(&header, &lease_ttl(id, ttl_ms))),
        (_, other) => Err(unexpected(&other)),
    }
}

/// `GET /v1/leases`
pub(super) async fn list(Extension(api): Shared, uri: Uri) -> Outcome {
    let query = Query::parse(uri.query(), &LIST)?;
    let after = query.get(&parameter::CURSOR).map(cursor_of).transpose()?;
    let with_keys = query.is_set(&parameter::WITH_KEYS)?;
    let (header, mut leases) = page(&api, after.unwrap_or(LeaseId(0))).await?;
    if with_keys {
        let has_more = leases.len() > LEASES_WITH_KEYS;
        leases.truncate(LEASES_WITH_KEYS);
        let cursor = leases.last().filter(|_| has_more).map(|last| last.id);
        let read = try_join_all(leases.iter().map(|lease| with_first_keys(&api, lease.id))).await?;
        let leases: Vec<LeaseState> = read.into_iter().flatten().collect();
        return Ok(answer::json(&header, &one_page(&leases, lease_with_keys, cursor)));
    }
    let mut cursor = leases.last().map(|last| last.id);
    // A full page can be the last one. Only the next page shows it.
    if let Some(last) = cursor
        && (leases.len() < MAX_PAGE_LEASES || page(&api, last).await?.1.is_empty())
    {
        cursor = None;
    }
    Ok(answer::json(&header, &one_page(&leases, lease, cursor)))
}

/// The page of leases after `after`.
async fn page(api: &Api, after: LeaseId) -> Result<(Header, Vec<LeaseState>), HttpError> {
    match api.ask(Request::Lease(LeaseQuery::After(after))).await? {
        (header, Answer::Leases(leases)) => Ok((header, leases)),
        (_, other) => Err(unexpected(&other)),
    }
}

/// Reads a lease with its first keys; `None`: it has ended.
async fn with_first_keys(api: &Api, id: LeaseId) -> Result<Option<LeaseState>, HttpError> {
    let (from, limit) = (Bytes::new(), FIRST_KEYS);
    match api.ask(Request::LeaseKeys { id, from, limit }).await? {
        (_, Answer::Lease(state)) => Ok(state),
        (_, other) => Err(unexpected(&other)),
    }
}

/// `GET /v1/leases/{id}`
pub(super) async fn one(Extension(api): Shared, uri: Uri) -> Outcome {
    Query::parse(uri.query(), &[])?;
    let id = id(&uri)?;
    match api.ask(Request::Lease(LeaseQuery::One(id))).await? {
        (header, Answer::Lease(Some(state))) => Ok(answer::json(&header, &lease_with_keys(&state))),
        (header, Answer::Lease(None)) => Err(not_found(header, id)),
        (_, other) => Err(unexpected(&other)),
    }
}

/// `POST /v1/leases/{id}/renew`
pub(super) async fn renew(Extension(api): Shared, uri: Uri) -> Outcome {
    Query::parse(uri.query(), &[])?;
    let id = id(&uri)?;
    let command = Command::RenewLeases { ids: vec![id] };
    match api.write(&command, None).await? {
        (header, Answer::LeasesRenewed(renewed)) => match renewed[..] {
            [Some(ttl_ms)] => Ok(answer::json(&header, &lease_ttl(id, ttl_ms))),
            _ => Err(not_found(header, id)),
        },
        (_, other) => Err(unexpected(&other)),
    }
}

/// `DELETE /v1/leases/{id}`
pub(super) async fn revoke(Extension(api): Shared, uri: Uri) -> Outcome {
    Query::parse(uri.query(), &[])?;
    let id = id(&uri)?;
    match api.write(&Command::RevokeLease { id }, None).await? {
        (header, Answer::LeaseRevoked { deleted, revision }) => {
            let body = Revoked {
                id: Text(id),
                deleted,
                revision: revision.0,
            };
            Ok(answer::json(&header, &body))
        }
        (_, other) => Err(unexpected(&other)),
    }
}

fn not_found(header: Header, id: LeaseId) -> HttpError {
    let message = format!("the lease {id} does not exist; it may have expired");
    HttpError::from_code(ErrorCode::LeaseNotFound, message).given_by(header)
}

/// The id in `/v1/leases/{id}` and `/v1/leases/{id}/renew`.
fn id(uri: &Uri) -> Result<LeaseId, HttpError> {
    let text = uri.path().split('/').nth(3).unwrap_or_default();
    text.parse().map_err(|_| {
        HttpError::bad_request(format!(
            "{text:?} is not the id of a lease, which consists of hexadecimal digits"
        ))
    })
}

/// Decodes a cursor: the last lease of the previous page, encoded so that clients treat it as opaque.
fn cursor_of(text: &[u8]) -> Result<LeaseId, HttpError> {
    let bytes = list::cursor_of(text)?;
    let id = <[u8; 8]>::try_from(&bytes[..]).map_err(|_| list::no_cursor())?;
    Ok(LeaseId(u64::from_be_bytes(id)))
}

fn lease_ttl(id: LeaseId, ttl_ms: u64) -> LeaseTtl {
    LeaseTtl {
        id: Text(id),
        ttl_seconds: Seconds(ttl_ms),
    }
}

/// A lease without its keys.
fn lease(state: &LeaseState) -> Lease<'_> {
    Lease {
        id: Text(state.id),
        ttl_seconds: Seconds(state.ttl_ms),
        remaining_seconds: Seconds(state.remaining_ms),
        key_count: state.key_count,
        keys: None,
    }
}

fn lease_with_keys(state: &LeaseState) -> Lease<'_> {
    let keys = state.keys.iter().map(|key| Key { key: Octets::of(key) });
    Lease {
        keys: Some(keys.collect()),
        ..lease(state)
    }
}

/// A page of leases. `last`: its last lease, if there is a next page.
fn one_page(
    leases: &[LeaseState],
    document: fn(&LeaseState) -> Lease<'_>,
    last: Option<LeaseId>,
) -> Leases<'_> {
    Leases {
        leases: leases.iter().map(document).collect(),
        cursor: Nullable(last.map(|id| list::cursor_text(&id.0.to_be_bytes()))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::documents::tests::json;
    use super::*;

    #[test]
    fn a_page_contains_the_cursor_of_the_next() {
        let state = LeaseState {
            id: LeaseId(255),
            ttl_ms: 30_000,
            remaining_ms: 29_500,
            key_count: 2,
            keys: Vec::new(),
        };
        assert_eq!(
            json(&one_page(&[state], lease, None)),
            r#"{"leases":[{"id":"00000000000000ff","ttl_seconds":30,"remaining_seconds":29.5,"key_count":2}],"cursor":null}"#
        );
        let Nullable(cursor) = one_page(&[], lease, Some(LeaseId(u64::MAX))).cursor;
        let cursor = cursor.expect("a cursor");
        assert_eq!(cursor_of(cursor.as_bytes()).ok(), Some(LeaseId(u64::MAX)));
        assert!(cursor_of(b"AQ").is_err());
    }

    #[test]
    fn the_path_names_a_lease() {
        let read = |path: &str| id(&path.parse().expect(path)).ok();
        assert_eq!(read("/v1/leases/ff"), Some(LeaseId(255)));
        assert_eq!(read("/v1/leases/ff/renew"), Some(LeaseId(255)));
        for wrong in ["/v1/leases/x", "/v1/leases/%66", "/v1/leases/11112222333344445"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}

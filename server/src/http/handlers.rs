//! The short calls `/get`, `/set` and `/delete`, and the calls about the state of the node.

use std::time::Duration;

use axum::extract::{Extension, MatchedPath, Request as HttpRequest};
use axum::http::{HeaderValue, Method, Uri, header};
use axum::response::{IntoResponse, Response};
use raftkv_protocol::{Answer, ErrorCode, Keys, Op, Previous, Request};

use super::api::{Outcome, Shared, unexpected};
use super::documents::{Healthy, Set};
use super::error::HttpError;
use super::idempotency::IdempotencyKey;
use super::json::Parse;
use super::parameter::{self, Parameter};
use super::query::Query;
use super::read::ReadOf;
use super::txn_body::lifetime;
use super::write::Precondition;
use super::{answer, calls, watch};
use crate::metrics;
use crate::runtime::discard;

/// Limits for the discarded body of a request above the connection limit, in size and time: these connections
/// are for health checks.
const UNHEARD_BYTES: usize = 1 << 20;
const UNHEARD_TIME: Duration = Duration::from_millis(100);

/// A correct body of `/set`, for error messages.
const SET_EXAMPLE: &str = r#"{"key":"k","value":"v"}"#;

/// The parameters of `/get`.
pub(super) static GET: [&Parameter; 6] = [
    &parameter::KEY,
    &parameter::CONSISTENCY,
    &parameter::MAX_STALENESS_MS,
    &parameter::REVISION,
    &parameter::AGO,
    &parameter::WITH_TTL,
];

/// The parameters of `/delete`.
pub(super) static DELETE: [&Parameter; 2] = [&parameter::KEY, &parameter::IF_REVISION];

pub(super) async fn get_key(Extension(api): Shared, uri: Uri) -> Outcome {
    let query = Query::parse(uri.query(), &GET)?;
    let key = query.required(&parameter::KEY)?;
    let reading = api.read(&key, ReadOf::parse(&query)?).await?;
    let response = match &reading.record {
        Some(record) => answer::found(&reading.header, &key, record, reading.remaining),
        None => HttpError::key_not_found(reading.header).into_response(),
    };
    Ok(answer::with_state(response, reading.basis, reading.at))
}

pub(super) async fn set_key(Extension(api): Shared, request: HttpRequest) -> Outcome {
    let (node, once) = api.read_json(request, SET_EXAMPLE).await?;
    let set = Set::parse(&node, &api.limits)?;
    let put = Op::Put {
        key: &set.key,
        value: &set.value,
        lifetime: lifetime(set.ttl_seconds, set.lease, set.keep_lifetime)?,
        previous: Previous::Unwanted,
    };
    let condition = Precondition::of(set.if_revision);
    let (header, written) = api.write_key(&set.key, condition, put, once.as_ref()).await?;
    Ok(answer::put(&header, &set.key, written, Previous::Unwanted))
}

pub(super) async fn delete_key(Extension(api): Shared, request: HttpRequest) -> Outcome {
    let (parts, _) = request.into_parts();
    let query = Query::parse(parts.uri.query(), &DELETE)?;
    let key = query.required(&parameter::KEY)?;
    let condition = Precondition::of(query.whole(&parameter::IF_REVISION)?);
    let delete = Op::Delete {
        keys: Keys::One(&key),
        previous: Previous::Unwanted,
    };
    let once = IdempotencyKey::of(&parts.headers)?;
    let (header, written) = api.write_key(&key, condition, delete, once.as_ref()).await?;
    Ok(answer::deleted(&header, &key, written, Previous::Unwanted))
}

pub(super) async fn status(Extension(api): Shared) -> Outcome {
    let (header, status) = api.status().await?;
    match api.ask(Request::NodeInfo).await? {
        (_, Answer::NodeInfo(info)) => Ok(answer::status(&header, &status, &info)),
        (_, other) => Err(unexpected(&other)),
    }
}

pub(super) async fn ready(Extension(api): Shared) -> Outcome {
    let (header, status) = api.probe().await?;
    if status.ready {
        return Ok(answer::ready(&header, status.not_ready_because.as_deref()));
    }
    let reason = status
        .not_ready_because
        .unwrap_or_else(|| "the node is not ready yet".to_owned());
    Err(HttpError::not_ready(header, reason))
}

/// Liveness: the process and its threads run. It does not involve the node, so it needs no quorum and no
/// disk.
pub(super) async fn healthy(Extension(api): Shared) -> Outcome {
    if api.node_handle.is_open() {
        let body = answer::json_bytes(&Healthy { healthy: true });
        Ok(([(header::CONTENT_TYPE, answer::JSON)], body).into_response())
    } else {
        Err(HttpError::from_code(ErrorCode::NoLeader, "the node is stopping"))
    }
}

/// Metrics. They only need the node's thread, no quorum and no disk.
pub(super) async fn metrics(Extension(api): Shared) -> Outcome {
    let text = api.metrics().await?;
    let plain = HeaderValue::from_static(metrics::CONTENT_TYPE);
    Ok(([(header::CONTENT_TYPE, plain)], text).into_response())
}

/// `GET /openapi.json`
pub(super) async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, answer::JSON)], calls::description()).into_response()
}

/// The answer to requests on a connection above the limit.
pub(super) async fn no_slot(request: HttpRequest) -> Response {
    let (parts, mut body) = request.into_parts();
    // The answer does not depend on the result.
    let _ = tokio::time::timeout(UNHEARD_TIME, discard(&mut body, UNHEARD_BYTES)).await;
    let message =
        "connection limit reached; the request was not processed. Try again later, or use another node";
    let error = HttpError::from_code(ErrorCode::Overloaded, message);
    match parts.uri.path() {
        watch::PATH => watch::refusal(&parts.headers, error),
        _ => error.into_response(),
    }
}

pub(super) async fn wrong_method(method: Method, uri: Uri, route: MatchedPath) -> HttpError {
    HttpError::wrong_method(method.as_str(), uri.path(), &calls::methods(route.as_str()))
}

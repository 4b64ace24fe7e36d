//! `/v1/limits`: lists, sets and removes rate limits.

use axum::extract::{Extension, Request as HttpRequest};
use axum::http::Uri;
use bytes::Bytes;
use raftkv_protocol::{
    AdminCommand, Answer, AuthAnswer, AuthError, AuthRequest, ErrorCode, Header, LimitScope, RateLimit,
};

use super::answer;
use super::api::{Api, Outcome, Shared, unexpected};
use super::documents::limits::{Limit, LimitList, SetLimit};
use super::documents::{Octets, Text};
use super::error::HttpError;
use super::json::{self, Parse};
use super::number::Seconds;
use super::parameter::{self, Parameter};
use super::query::Query;
use crate::access::Login;
use crate::metrics::RequestKind;

/// The path of the calls.
pub(super) const PATH: &str = "/v1/limits";

/// The parameters of `DELETE`.
pub(super) static REMOVE: [&Parameter; 3] =
    [&parameter::USER, &parameter::ADDRESS, &parameter::LIMITED_PREFIX];

/// A correct body, for error messages.
const SET_EXAMPLE: &str = r#"{"user":"alice","rate":100}"#;

/// `GET`
pub(super) async fn list(Extension(api): Shared, Extension(login): Extension<Login>, uri: Uri) -> Outcome {
    Query::parse(uri.query(), &[])?;
    api.list_limits(&login).await
}

/// `POST`
pub(super) async fn set(
    Extension(api): Shared,
    Extension(login): Extension<Login>,
    request: HttpRequest,
) -> Outcome {
    let (parts, body) = request.into_parts();
    Query::parse(parts.uri.query(), &[])?;
    let node = json::parse(&api.read_body(&parts.headers, body).await?, SET_EXAMPLE)?;
    let body = SetLimit::parse(&node, &api.limits)?;
    let (user, address) = (body.user.map(str::as_bytes), body.address.map(str::as_bytes));
    let mut limit = RateLimit::new(scope(user, address, body.prefix.as_deref())?);
    (limit.calls_per_second, limit.bytes_per_second) = (body.rate, body.bytes);
    limit.duration_ms = body.for_seconds.map(|seconds| seconds.0);
    api.manage(&login, AuthRequest::Change(AdminCommand::SetLimit(limit)))
        .await?;
    api.list_limits(&login).await
}

/// `DELETE`
pub(super) async fn remove(Extension(api): Shared, Extension(login): Extension<Login>, uri: Uri) -> Outcome {
    let query = Query::parse(uri.query(), &REMOVE)?;
    let [user, address, prefix] = REMOVE.map(|parameter| query.get(parameter));
    let command = AdminCommand::RemoveLimit(scope(user, address, prefix)?);
    api.manage(&login, AuthRequest::Change(command)).await?;
    api.list_limits(&login).await
}

impl Api {
    /// Serves a request about users or limits. A refusal becomes an error.
    pub(super) async fn manage(
        &self,
        login: &Login,
        request: AuthRequest,
    ) -> Result<(Header, AuthAnswer), HttpError> {
        let node = self.node_handle.with_timeout(self.request_timeout);
        let served = login.manage(&node, request).await;
        match served.map_err(|failure| HttpError::refusing(RequestKind::Status, failure))? {
            (header, AuthAnswer::Refused(error)) => {
                let code = match error {
                    AuthError::LimitNotFound
                    | AuthError::SizeLimitNotFound
                    | AuthError::UserNotFound
                    | AuthError::TokenNotFound => ErrorCode::KeyNotFound,
                    _ => ErrorCode::BadRequest,
                };
                Err(HttpError::from_code(code, error.to_string()).given_by(header))
            }
            served => Ok(served),
        }
    }

    async fn list_limits(&self, login: &Login) -> Outcome {
        match self.manage(login, AuthRequest::Limits).await? {
            (header, AuthAnswer::Limits(limits)) => {
                let limits = limits.iter().map(document).collect();
                Ok(answer::json(&header, &LimitList { limits }))
            }
            (_, other) => Err(unexpected(&Answer::Auth(Box::new(other)))),
        }
    }
}

fn scope(
    user: Option<&[u8]>,
    address: Option<&[u8]>,
    prefix: Option<&[u8]>,
) -> Result<LimitScope, HttpError> {
    match (user, address, prefix) {
        (Some(user), None, None) => String::from_utf8(user.to_vec())
            .map(LimitScope::User)
            .map_err(|_| HttpError::bad_request("the name of the user is not UTF-8")),
        (None, Some(address), None) => String::from_utf8_lossy(address)
            .parse()
            .map(LimitScope::Address)
            .map_err(|error| HttpError::bad_request(format!("invalid address: {error}"))),
        (None, None, Some(prefix)) => Ok(LimitScope::Prefix(Bytes::copy_from_slice(prefix))),
        _ => Err(HttpError::bad_request(
            "give exactly one of user, address and prefix",
        )),
    }
}

fn document(limit: &RateLimit) -> Limit<'_> {
    let mut document = Limit {
        user: None,
        address: None,
        prefix: None,
        rate: limit.calls_per_second,
        bytes: limit.bytes_per_second,
        remaining_seconds: limit.duration_ms.map(Seconds),
    };
    match &limit.scope {
        LimitScope::User(name) => document.user = Some(name),
        LimitScope::Address(network) => document.address = Some(Text(*network)),
        LimitScope::Prefix(prefix) => document.prefix = Some(Octets::of(prefix)),
        _ => {}
    }
    document
}

//! `/v1/size-limits`: lists, sets and removes the size limits of prefixes.

use axum::extract::{Extension, Request as HttpRequest};
use axum::http::Uri;
use bytes::Bytes;
use raftkv_protocol::{AdminCommand, Answer, AuthAnswer, AuthRequest, PrefixSize};

use super::answer;
use super::api::{Api, Outcome, Shared, unexpected};
use super::documents::Octets;
use super::documents::limits::{SetSizeLimit, SizeLimit, SizeLimitList};
use super::error::HttpError;
use super::json::{self, Parse};
use super::parameter::{self, Parameter};
use super::query::Query;
use crate::access::Login;

/// The path of the calls.
pub(super) const PATH: &str = "/v1/size-limits";

/// The parameters of `DELETE`.
pub(super) static REMOVE: [&Parameter; 1] = [&parameter::LIMITED_PREFIX];

/// A correct body, for error messages.
const SET_EXAMPLE: &str = r#"{"prefix":"shop/","max_bytes":104857600}"#;

/// `GET`
pub(super) async fn list(Extension(api): Shared, Extension(login): Extension<Login>, uri: Uri) -> Outcome {
    Query::parse(uri.query(), &[])?;
    api.list_size_limits(&login).await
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
    let body = SetSizeLimit::parse(&node, &api.limits)?;
    let limit = raftkv_protocol::SizeLimit::new(body.prefix.to_vec(), body.max_bytes);
    api.manage(&login, AuthRequest::Change(AdminCommand::SetSizeLimit(limit)))
        .await?;
    api.list_size_limits(&login).await
}

/// `DELETE`
pub(super) async fn remove(Extension(api): Shared, Extension(login): Extension<Login>, uri: Uri) -> Outcome {
    let query = Query::parse(uri.query(), &REMOVE)?;
    let prefix = query.get(&parameter::LIMITED_PREFIX);
    let prefix = prefix.ok_or_else(|| HttpError::bad_request("give the parameter prefix"))?;
    let command = AdminCommand::RemoveSizeLimit(Bytes::copy_from_slice(prefix));
    api.manage(&login, AuthRequest::Change(command)).await?;
    api.list_size_limits(&login).await
}

impl Api {
    async fn list_size_limits(&self, login: &Login) -> Outcome {
        match self.manage(login, AuthRequest::SizeLimits).await? {
            (header, AuthAnswer::SizeLimits(sizes)) => {
                let size_limits = sizes.iter().map(document).collect();
                Ok(answer::json(&header, &SizeLimitList { size_limits }))
            }
            (_, other) => Err(unexpected(&Answer::Auth(Box::new(other)))),
        }
    }
}

fn document(size: &PrefixSize) -> SizeLimit<'_> {
    SizeLimit {
        prefix: Octets::of(&size.limit.prefix),
        max_bytes: size.limit.max_bytes,
        bytes: size.bytes,
    }
}

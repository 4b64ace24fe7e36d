//! `POST /v1/login` and its renewal: logins by password that end soon after their client has gone.

use std::time::Duration;

use axum::extract::{Extension, Request};
use axum::http::header;
use axum::response::IntoResponse;
use raftkv_protocol::{AuthAnswer, AuthRequest, Secret};

use super::answer::{JSON, json_bytes};
use super::api::{Outcome, Shared};
use super::documents::Nullable;
use super::documents::users::{LogIn, LoginTokens, RenewLogin};
use super::error::HttpError;
use super::json::Parse;
use super::number::Seconds;
use super::users::{read, wrong};
use crate::access::{BriefLogin, Login, LoginError};

pub(super) const LOGIN: &str = "/v1/login";
pub(super) const RENEWAL: &str = "/v1/login/renew";

/// `POST /v1/login`
pub(super) async fn log_in(
    Extension(api): Shared,
    Extension(client): Extension<Login>,
    request: Request,
) -> Outcome {
    let node = read(&api, request, r#"{"user":"alice","password":"secret"}"#).await?;
    let body = LogIn::parse(&node, &api.limits)?;
    let ttl = ttl(body.ttl_seconds)?;
    let (name, password) = (body.user.to_owned(), Secret(body.password.to_owned()));
    match api.manage(&client, AuthRequest::Login { name, password }).await? {
        (_, AuthAnswer::LoginToken(token)) => answer(client.caller().users.shorten_login(token, ttl)),
        (_, other) => Err(wrong(other)),
    }
}

/// `POST /v1/login/renew`
pub(super) async fn renew(Extension(api): Shared, request: Request) -> Outcome {
    let node = read(&api, request, r#"{"renewal_token":"rkl_..."}"#).await?;
    let body = RenewLogin::parse(&node, &api.limits)?;
    let ttl = ttl(body.ttl_seconds)?;
    let users = &api.node_handle.state().users;
    users
        .catch_up(&api.node_handle.with_timeout(api.request_timeout))
        .await?;
    answer(users.renew_login(body.renewal_token, ttl))
}

fn ttl(wanted: Option<Seconds>) -> Result<Duration, HttpError> {
    let ttl = wanted.map_or(BriefLogin::TTL, |ttl| Duration::from_millis(ttl.0));
    match ttl <= BriefLogin::TTL {
        true => Ok(ttl),
        false => Err(HttpError::bad_request(format!(
            "ttl_seconds can be at most {}: renew the login, or use a token of `kvctl token issue`",
            BriefLogin::TTL.as_secs()
        ))),
    }
}

fn answer(login: Result<BriefLogin, LoginError>) -> Outcome {
    let ended =
        |_| HttpError::unauthenticated("the login has expired or was revoked: log in again".to_owned());
    let login = login.map_err(ended)?;
    let tokens = LoginTokens {
        token: &login.token.0,
        renewal_token: Nullable(login.renewal_token.map(|token| token.0)),
    };
    Ok(([(header::CONTENT_TYPE, JSON)], json_bytes(&tokens)).into_response())
}

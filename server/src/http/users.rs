//! The calls about users that etcd's gateway (`/v3/auth`) lacks: whole lists, passwords, and named tokens.

use std::time::{Duration, UNIX_EPOCH};

use axum::extract::{Extension, Request as HttpRequest};
use axum::http::Uri;
use raftkv_protocol::{
    AdminCommand, Answer, AuthAnswer, AuthRequest, ErrorCode, Header, Secret, StoredToken,
};
use raftkv_tls::token::{Expiry, Token, TokenHash};

use super::answer;
use super::api::{Api, Outcome, Shared, unexpected};
use super::documents::users::{self as doc, ChangePassword, IssueToken, SetPassword};
use super::documents::{Nullable, Octets};
use super::error::HttpError;
use super::json::{self, Node, Parse};
use super::parameter::{self, Parameter};
use super::query::Query;
use crate::access::Login;

pub(super) const OWN_PASSWORD: &str = "/v1/password";
pub(super) const USERS: &str = "/v1/users";
pub(super) const ANY_PASSWORD: &str = "/v1/users/password";
pub(super) const ROLES: &str = "/v1/roles";
pub(super) const TOKENS: &str = "/v1/tokens";

/// The paths of the calls, which need the [`Login`] of their client.
pub(super) const PATHS: [&str; 6] = [
    super::login::LOGIN,
    OWN_PASSWORD,
    USERS,
    ANY_PASSWORD,
    ROLES,
    TOKENS,
];

/// The parameters of `DELETE /v1/tokens`. A name such as `..` could not be part of a path.
pub(super) static REVOKE: [&Parameter; 1] = [&parameter::TOKEN_NAME];

type LoggedIn = Extension<Login>;

/// `POST /v1/password`
pub(super) async fn change_password(
    Extension(api): Shared,
    Extension(login): LoggedIn,
    request: HttpRequest,
) -> Outcome {
    let node = read(
        &api,
        request,
        r#"{"current_password":"old","new_password":"new"}"#,
    )
    .await?;
    let body = ChangePassword::parse(&node, &api.limits)?;
    let (current, new) = (secret(body.current_password), secret(body.new_password));
    changed(
        api.manage(&login, AuthRequest::ChangePassword { current, new })
            .await?,
    )
}

/// `POST /v1/users/password`. Unlike etcd's call, it gives a password also to a user who was added without one.
pub(super) async fn set_password(
    Extension(api): Shared,
    Extension(login): LoggedIn,
    request: HttpRequest,
) -> Outcome {
    let node = read(&api, request, r#"{"user":"alice","password":"new"}"#).await?;
    let SetPassword { user, password } = SetPassword::parse(&node, &api.limits)?;
    if password.0 == Some("") {
        return Err(HttpError::bad_request(
            "the new password is empty: send one, or null for a user without a password",
        ));
    }
    let (name, password) = (user.to_owned(), password.0.map(secret));
    changed(
        api.manage(&login, AuthRequest::SetPassword { name, password })
            .await?,
    )
}

/// `GET /v1/users`
pub(super) async fn list_users(Extension(api): Shared, Extension(login): LoggedIn, uri: Uri) -> Outcome {
    Query::parse(uri.query(), &[])?;
    let (header, users) = match api.manage(&login, AuthRequest::Users).await? {
        (header, AuthAnswer::Users(users)) => (header, users),
        (_, other) => return Err(wrong(other)),
    };
    let users = users.iter().map(|user| doc::User {
        name: &user.name,
        roles: &user.roles,
        has_password: user.has_password,
    });
    Ok(answer::json(
        &header,
        &doc::UserList {
            users: users.collect(),
        },
    ))
}

/// `GET /v1/roles`
pub(super) async fn list_roles(Extension(api): Shared, Extension(login): LoggedIn, uri: Uri) -> Outcome {
    Query::parse(uri.query(), &[])?;
    let (header, roles) = match api.manage(&login, AuthRequest::Roles).await? {
        (header, AuthAnswer::Roles(roles)) => (header, roles),
        (_, other) => return Err(wrong(other)),
    };
    let roles = roles.iter().map(|role| {
        let permissions = role.permissions.iter().map(|permission| doc::Permission {
            read: permission.reads(),
            write: permission.writes(),
            key: Octets::of(&permission.key),
            range_end: Octets::of(&permission.end),
        });
        doc::Role {
            name: &role.name,
            permissions: permissions.collect(),
        }
    });
    Ok(answer::json(
        &header,
        &doc::RoleList {
            roles: roles.collect(),
        },
    ))
}

/// `GET /v1/tokens`
pub(super) async fn list_tokens(Extension(api): Shared, Extension(login): LoggedIn, uri: Uri) -> Outcome {
    Query::parse(uri.query(), &[])?;
    let (header, tokens) = match api.manage(&login, AuthRequest::Tokens).await? {
        (header, AuthAnswer::Tokens(tokens)) => (header, tokens),
        (_, other) => return Err(wrong(other)),
    };
    let tokens = tokens.iter().map(|token| doc::Token {
        name: &token.name,
        user: &token.user,
        created: time(Some(token.created)),
        expires: time(token.expires),
    });
    Ok(answer::json(
        &header,
        &doc::TokenList {
            tokens: tokens.collect(),
        },
    ))
}

/// `POST /v1/tokens`
pub(super) async fn issue_token(
    Extension(api): Shared,
    Extension(login): LoggedIn,
    request: HttpRequest,
) -> Outcome {
    let node = read(&api, request, r#"{"user":"alice","name":"laptop"}"#).await?;
    let body = IssueToken::parse(&node, &api.limits)?;
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let (token, stored) = new_token(&body, now)?;
    let request = AuthRequest::Change(AdminCommand::AddToken(stored.clone()));
    let (header, _) = api.manage(&login, request).await?;
    let issued = doc::IssuedToken {
        name: &stored.name,
        user: &stored.user,
        token: token.secret(),
        expires: time(stored.expires),
    };
    Ok(answer::json(&header, &issued))
}

/// `DELETE /v1/tokens`
pub(super) async fn revoke_token(Extension(api): Shared, Extension(login): LoggedIn, uri: Uri) -> Outcome {
    let name = Query::parse(uri.query(), &REVOKE)?.required(&parameter::TOKEN_NAME)?;
    let name = String::from_utf8(name.into())
        .map_err(|_| HttpError::bad_request("the name of the token is not UTF-8"))?;
    changed(
        api.manage(&login, AuthRequest::Change(AdminCommand::RevokeToken(name)))
            .await?,
    )
}

/// Generates a token, and its record. `now` is the time since 1970.
fn new_token(wanted: &IssueToken<'_>, now: Duration) -> Result<(Token, StoredToken), HttpError> {
    let token =
        Token::generate().map_err(|error| HttpError::from_code(ErrorCode::NotServing, error.to_string()))?;
    let random_name = || format!("{}-{:08x}", wanted.user, fastrand::u32(..));
    let end = wanted.ttl_seconds.map(|ttl| now + Duration::from_millis(ttl.0));
    let stored = StoredToken {
        name: wanted.name.map_or_else(random_name, str::to_owned),
        user: wanted.user.to_owned(),
        hash: TokenHash::of(token.secret().as_bytes()).to_bytes(),
        created: now.as_secs(),
        expires: end.map(|end| end.as_secs() + u64::from(end.subsec_nanos() > 0)),
    };
    Ok((token, stored))
}

/// Reads a JSON body. `example` is a correct one, for error messages.
pub(super) async fn read(api: &Api, request: HttpRequest, example: &str) -> Result<Node, HttpError> {
    let (parts, body) = request.into_parts();
    Query::parse(parts.uri.query(), &[])?;
    json::parse(&api.read_body(&parts.headers, body).await?, example)
}

fn changed((header, answer): (Header, AuthAnswer)) -> Outcome {
    match answer {
        AuthAnswer::Changed { revision } => Ok(answer::json(
            &header,
            &doc::AuthChanged {
                auth_revision: revision,
            },
        )),
        other => Err(wrong(other)),
    }
}

pub(super) fn wrong(answer: AuthAnswer) -> HttpError {
    unexpected(&Answer::Auth(Box::new(answer)))
}

fn secret(password: &str) -> Secret {
    Secret(password.to_owned())
}

/// Formats seconds since 1970. A time beyond the year 9999 is none.
fn time(seconds: Option<u64>) -> Nullable<String> {
    let time = seconds.and_then(|seconds| UNIX_EPOCH.checked_add(Duration::from_secs(seconds)));
    Nullable(
        time.and_then(|time| Expiry::at(time).ok())
            .map(|time| time.to_string()),
    )
}

#[cfg(test)]
mod tests {
    use super::super::number::Seconds;
    use super::*;

    #[test]
    fn a_token_lasts_at_least_its_time() {
        let wanted = IssueToken {
            user: "alice",
            name: None,
            ttl_seconds: Some(Seconds(60_000)),
        };
        let now = Duration::from_millis(1_000_500);
        let (_, stored) = new_token(&wanted, now).expect("a token");
        assert_eq!((stored.created, stored.expires), (1000, Some(1061)));
        assert!(stored.name.starts_with("alice-"), "{}", stored.name);
        assert_eq!(time(Some(u64::MAX)).0, None);
    }
}

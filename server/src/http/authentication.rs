//! Tokens in the header field `Authorization`, the status 401, and `GET /v1/whoami`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::Extension;
use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse, FusedFuture};
use hyper::body::Frame;
use raftkv_tls::token::TOKEN_PREFIX;

use super::answer::{JSON, json_bytes};
use super::documents::{Identity, Nullable};
use super::error::HttpError;
use crate::access::{Credentials, Grants, Login};

const USAGE: &str =
    "send one header field `Authorization: Bearer TOKEN`, or the token as the password of Basic";

/// Identifies the client of a request.
///
/// # Errors
/// The reason for the status 401.
pub(super) fn log_in(credentials: &Credentials, path: &str, fields: &HeaderMap) -> Result<Login, String> {
    // The console must load to ask for a new token, even if the browser still sends an old one.
    let is_console = path == "/ui" || path.starts_with("/ui/");
    let token = match token(fields) {
        _ if is_console || !fields.contains_key(header::AUTHORIZATION) => None,
        Some(token) if token.starts_with(TOKEN_PREFIX.as_bytes()) => Some(token),
        // A proxy may pass on the passwords of its own users.
        _ if !credentials.has_tokens() => None,
        Some(token) => Some(token),
        None => return Err(format!("the header field Authorization is invalid: {USAGE}")),
    };
    credentials
        .log_in(token.as_deref())
        .map_err(|error| error.to_string())
}

/// Returns the token of `Bearer` (RFC 6750) or the password of `Basic` (RFC 7617).
fn token(fields: &HeaderMap) -> Option<Vec<u8>> {
    let mut values = fields.get_all(header::AUTHORIZATION).iter();
    let only = values.next().filter(|_| values.next().is_none())?;
    let (scheme, rest) = only.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        Some(rest.trim().into())
    } else if scheme.eq_ignore_ascii_case("basic") {
        let mut pair = STANDARD.decode(rest.trim()).ok()?;
        let colon = pair.iter().position(|byte| *byte == b':')?;
        Some(pair.split_off(colon + 1))
    } else {
        None
    }
}

/// The schemes that an answer with status 401 offers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Challenge {
    offers_basic: bool,
}

impl Challenge {
    /// `Basic` makes a browser ask for a password. That must not interrupt a script that handles tokens itself,
    /// nor invite a token onto an unencrypted network.
    pub(super) fn new(credentials: &Credentials, fields: &HeaderMap) -> Challenge {
        let is_script = fields
            .get("sec-fetch-mode")
            .is_some_and(|mode| mode != "navigate");
        Challenge {
            offers_basic: credentials.is_private && !is_script,
        }
    }

    pub(super) fn refuse(self, reason: String) -> Response {
        let mut response = HttpError::unauthenticated(reason).into_response();
        let basic = self.offers_basic.then_some(r#"Basic realm="raftkv""#);
        for scheme in basic.into_iter().chain([r#"Bearer realm="raftkv""#]) {
            response
                .headers_mut()
                .append(header::WWW_AUTHENTICATE, HeaderValue::from_static(scheme));
        }
        response
    }
}

/// Completes an answer: a refused anonymous client is asked to log in, and a stream ends with its login.
pub(super) fn complete(response: Response, login: Login, challenge: Challenge) -> Response {
    if response.status() == StatusCode::FORBIDDEN
        && login.name().is_none()
        && login.credentials().has_tokens()
    {
        return challenge.refuse(format!("this request needs a token: {USAGE}"));
    }
    if login.grants().is_none() || response.body().size_hint().exact().is_some() {
        return response;
    }
    // A task that has used up its budget would skip the check, and still send data.
    let ended = tokio::task::unconstrained(login.ended()).boxed().fuse();
    response.map(|body| Body::new(WhileLoggedIn { body, ended }))
}

/// A stream that breaks off when the login ends. A regular end would make a listing or backup look complete.
struct WhileLoggedIn {
    body: Body,
    ended: Fuse<BoxFuture<'static, ()>>,
}

impl HttpBody for WhileLoggedIn {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.ended.is_terminated() || self.ended.poll_unpin(context).is_ready() {
            let error = io::Error::other("the client's token or permissions have ended");
            return Poll::Ready(Some(Err(axum::Error::new(error))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }
}

/// Path of [`whoami`].
pub(super) const WHOAMI: &str = "/v1/whoami";

/// `GET /v1/whoami`
pub(super) async fn whoami(Extension(login): Extension<Login>) -> Response {
    let credentials = login.credentials();
    let limited = login.grants().filter(|grants| !grants.is_administrator());
    let prefixes = |granted: fn(&Grants) -> Vec<Bytes>| match limited {
        Some(grants) => granted(grants)
            .iter()
            .filter_map(|prefix| String::from_utf8(prefix.to_vec()).ok())
            .collect(),
        None => vec![String::new()],
    };
    let identity = Identity {
        name: Nullable(login.name().map(str::to_owned)),
        method: match (login.is_by_token(), &credentials.certificate) {
            (true, _) => "token",
            (false, Some(_)) => "certificate",
            (false, None) => "none",
        },
        access_control: credentials.has_rules(),
        tokens: credentials.has_tokens(),
        admin: limited.is_none(),
        read: prefixes(Grants::read_prefixes),
        write: prefixes(Grants::write_prefixes),
        expires: Nullable(login.expires().map(|expiry| expiry.to_string())),
    };
    ([(header::CONTENT_TYPE, JSON)], json_bytes(&identity)).into_response()
}

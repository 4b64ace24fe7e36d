//! Tokens and passwords in the header field `Authorization`, the status 401, and `GET /v1/whoami`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::Extension;
use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::{BoxFuture, Fuse, FusedFuture};
use futures_util::{FutureExt, stream};
use hyper::body::Frame;
use raftkv_node::rights::Need;
use raftkv_protocol::{AuthError, Failure, KeySpan, LoginMethod, RuleSource};
use raftkv_tls::token::TOKEN_PREFIX;

use super::answer::{JSON, json_bytes};
use super::api::Shared;
use super::documents::{Identity, KeyRange, Nullable, Octets};
use super::error::{HttpError, Refused};
use crate::access::{Caller, Grants, Login, NodeAccess, audit};
use crate::runtime::Revocable;

const USAGE: &str =
    "send one header field `Authorization: Bearer TOKEN`, or the token as the password of Basic";

/// Reason why a request is not served.
pub(super) enum Refusal {
    /// Status 401, with this message.
    Unauthenticated(String),
    /// The node cannot decide at present.
    Undecided(Failure),
}

/// The proof of a name in a request.
enum Offered {
    Token(Option<Vec<u8>>),
    Password { name: String, password: Vec<u8> },
}

/// Identifies the client of a request, if that succeeds without a wait.
pub(super) fn log_in_at_once(caller: &Caller, path: &str, fields: &HeaderMap) -> Option<Login> {
    match offered(caller, path, fields)? {
        Offered::Token(token) => caller.log_in(token.as_deref()).ok(),
        Offered::Password { .. } => None,
    }
}

/// Identifies the client of a request. Before a refusal, the node catches up with the changes of users.
pub(super) async fn log_in(
    caller: &Caller,
    node: &impl NodeAccess,
    path: &str,
    fields: &HeaderMap,
) -> Result<Login, Refusal> {
    let generation = caller.users.generation();
    let mut login = attempt(caller, path, fields).await;
    if matches!(login, Err(Refusal::Unauthenticated(_))) {
        caller.users.catch_up(node).await.map_err(Refusal::Undecided)?;
        if caller.users.generation() != generation {
            login = attempt(caller, path, fields).await;
        }
    }
    if let Err(Refusal::Unauthenticated(reason) | Refusal::Undecided(Failure { message: reason, .. })) =
        &login
    {
        let name = secret(fields).and_then(|(name, _)| name);
        audit::failed_login(caller, name.as_deref(), reason);
    }
    login
}

async fn attempt(caller: &Caller, path: &str, fields: &HeaderMap) -> Result<Login, Refusal> {
    let invalid = || Refusal::Unauthenticated(format!("the header field Authorization is invalid: {USAGE}"));
    let token = match offered(caller, path, fields).ok_or_else(invalid)? {
        Offered::Token(token) => token,
        Offered::Password { name, password } => {
            let token = caller
                .exchange(&name, &password)
                .await
                .map_err(Refusal::Undecided)?;
            let refused = |_| Refusal::Unauthenticated(AuthError::LoginFailed.to_string());
            Some(token.map_err(refused)?.0.into_bytes())
        }
    };
    let login = caller
        .log_in(token.as_deref())
        .inspect_err(|_| caller.note_refused());
    login.map_err(|error| Refusal::Unauthenticated(caller.explain(error)))
}

/// Reads the field `Authorization`; `None`: it is invalid.
fn offered(caller: &Caller, path: &str, fields: &HeaderMap) -> Option<Offered> {
    // The console must load to ask for a new token, even if the browser still sends an old one.
    if path == "/ui" || path.starts_with("/ui/") || !fields.contains_key(header::AUTHORIZATION) {
        return Some(Offered::Token(None));
    }
    let is_token =
        |secret: &[u8]| secret.starts_with(TOKEN_PREFIX.as_bytes()) || caller.is_token_of_cluster(secret);
    match secret(fields) {
        Some((_, token)) if is_token(&token) => Some(Offered::Token(Some(token))),
        // A proxy may pass on the passwords of its own users.
        _ if !caller.has_tokens() => Some(Offered::Token(None)),
        Some((Some(name), password)) if caller.rules() == RuleSource::Users => {
            Some(Offered::Password { name, password })
        }
        Some((_, token)) => Some(Offered::Token(Some(token))),
        None => None,
    }
}

/// Returns the token of `Bearer` (RFC 6750), or the name and password of `Basic` (RFC 7617).
fn secret(fields: &HeaderMap) -> Option<(Option<String>, Vec<u8>)> {
    let mut values = fields.get_all(header::AUTHORIZATION).iter();
    let only = values.next().filter(|_| values.next().is_none())?;
    let (scheme, rest) = only.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        Some((None, rest.trim().into()))
    } else if scheme.eq_ignore_ascii_case("basic") {
        let mut pair = STANDARD.decode(rest.trim()).ok()?;
        let colon = pair.iter().position(|byte| *byte == b':')?;
        let password = pair.split_off(colon + 1);
        Some((
            Some(String::from_utf8_lossy(&pair[..colon]).into_owned()),
            password,
        ))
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
    /// `Basic` makes a browser ask for a password. That must not interrupt a script that handles tokens itself.
    pub(super) fn new(fields: &HeaderMap) -> Challenge {
        let is_script = fields
            .get("sec-fetch-mode")
            .is_some_and(|mode| mode != "navigate");
        Challenge {
            offers_basic: !is_script,
        }
    }

    pub(super) fn refuse(self, refusal: Refusal) -> Response {
        let reason = match refusal {
            Refusal::Unauthenticated(reason) => reason,
            Refusal::Undecided(failure) => return HttpError::from(failure).into_response(),
        };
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

/// Completes an answer: a refused anonymous client is asked to log in, and a stream ends with its login or
/// with the [`Need`] among its extensions.
pub(super) fn complete(mut response: Response, login: &Login, challenge: Challenge) -> Response {
    // The node has counted the calls that it has answered.
    let is_error =
        response.status() >= StatusCode::BAD_REQUEST || response.extensions().get::<Refused>().is_some();
    if is_error && !response.headers().contains_key("raftkv-node-id") {
        login.caller().users.load.refused(&login.client());
    }
    if response.status() == StatusCode::FORBIDDEN && login.name().is_none() && login.caller().has_tokens() {
        let reason = match login.rules() {
            RuleSource::Users => "this request needs a login: send a name and password with Basic, or `Authorization: Bearer TOKEN`".to_owned(),
            _ => format!("this request needs a token: {USAGE}"),
        };
        let mut refusal = challenge.refuse(Refusal::Unauthenticated(reason));
        *refusal.extensions_mut() = std::mem::take(response.extensions_mut());
        return refusal;
    }
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    let need = response.extensions_mut().remove::<Need>();
    let ended = || match need.clone() {
        Some(need) => login
            .clone()
            .lasts_while(move |login| login.continues(&need))
            .boxed(),
        None => login.clone().ended().boxed(),
    };
    response.map(|body| Body::new(WhileLoggedIn::new(body, ended)))
}

/// A stream that breaks off when the login ends. A regular end would make a listing or backup look complete.
struct WhileLoggedIn {
    body: Revocable<Body>,
    ended: Fuse<BoxFuture<'static, ()>>,
}

impl WhileLoggedIn {
    fn new(body: Body, ended: impl Fn() -> BoxFuture<'static, ()>) -> WhileLoggedIn {
        let broken = |()| Body::from_stream(stream::iter([Err::<Bytes, _>(login_has_ended())]));
        WhileLoggedIn {
            body: Revocable::new(body, ended().map(broken)),
            ended: ended().fuse(),
        }
    }
}

fn login_has_ended() -> io::Error {
    io::Error::other("the client's token or permissions have ended")
}

impl HttpBody for WhileLoggedIn {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        // The check comes last, so that it sees each change of the rules that precedes the frame.
        let frame = Pin::new(&mut *self.body.lock()).poll_frame(context);
        if self.ended.is_terminated() || self.ended.poll_unpin(context).is_ready() {
            return Poll::Ready(Some(Err(axum::Error::new(login_has_ended()))));
        }
        frame
    }
}

/// Path of [`whoami`].
pub(super) const WHOAMI: &str = "/v1/whoami";

/// `GET /v1/whoami`
pub(super) async fn whoami(Extension(api): Shared, Extension(login): Extension<Login>) -> Response {
    let node = api.node_handle.with_timeout(api.request_timeout);
    if let Err(failure) = login.confirm_rules(&node).await {
        return HttpError::from(failure).into_response();
    }
    let known = login.identity();
    let limited = login.grants().filter(|grants| !grants.is_administrator());
    let prefixes = |granted: fn(&Grants) -> Vec<Bytes>| match limited {
        Some(grants) => granted(grants)
            .iter()
            .filter_map(|prefix| String::from_utf8(prefix.to_vec()).ok())
            .collect(),
        None => vec![String::new()],
    };
    let all = [KeySpan::all()];
    let (reads, writes) = limited.map_or((&all[..], &all[..]), |grants| grants.spans());
    let identity = Identity {
        name: Nullable(login.name().map(str::to_owned)),
        method: match known.method {
            LoginMethod::Password => "password",
            LoginMethod::Token => "token",
            LoginMethod::Certificate => "certificate",
            _ => "none",
        },
        access_control: known.rules != RuleSource::None,
        tokens: login.caller().has_tokens(),
        users: known.rules == RuleSource::Users,
        roles: known.roles,
        admin: limited.is_none(),
        read: prefixes(Grants::read_prefixes),
        write: prefixes(Grants::write_prefixes),
        read_ranges: reads.iter().map(key_range).collect(),
        write_ranges: writes.iter().map(key_range).collect(),
        expires: Nullable(login.expires().map(|expiry| expiry.to_string())),
    };
    ([(header::CONTENT_TYPE, JSON)], json_bytes(&identity)).into_response()
}

fn key_range(span: &KeySpan) -> KeyRange<'_> {
    KeyRange {
        from: Octets::of(&span.from),
        to: span.to.as_deref().map(Octets::of),
    }
}

//! The table of all calls. Both the router and the description (`/openapi.json`) are made from it, so they
//! always agree.
//!
//! * this file: the type of a call, and the router;
//! * [`table`]: the calls;
//! * [`openapi`]: the description.

mod openapi;
mod table;

use axum::Router;
use axum::extract::Request;
use axum::http::{self, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, options};
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::Schema;

use super::console;
use super::documents::Schemas;
use super::error::HttpError;
use super::handlers;
use super::parameter::Parameter;

/// One call.
struct Call {
    /// The tag and the id of its operation, after which generators name modules and functions. They never change.
    group: &'static str,
    name: &'static str,
    method: Method,
    /// The path as the router reads it: `{*key}` matches the rest of the path.
    path: &'static str,
    /// The description, a sentence.
    about: &'static str,
    parameters: &'static [&'static Parameter],
    /// The request header fields that the call reads.
    headers: &'static [&'static RequestHeader],
    takes: Content,
    answers: Content,
    handler: fn() -> MethodRouter,
}

/// The HTTP methods of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    Get,
    Post,
    Put,
    Delete,
}

/// A header field of a request.
#[derive(Debug)]
struct RequestHeader {
    name: &'static str,
    about: &'static str,
}

/// The content of a body.
#[derive(Clone, Copy, Debug)]
enum Content {
    Nothing,
    /// Any bytes.
    Octets,
    /// Plain text.
    Text,
    /// A stream of server-sent events.
    Events,
    Json(Describe),
    /// JSON, or one object of its list per line, depending on `Accept`.
    JsonOrLines(Describe),
    /// A value, or with `prefix` a listing.
    OctetsOrListing(Describe),
}

/// Adds the schema of a document, and returns a reference to it.
type Describe = fn(&str, &mut Schemas) -> RefOr<Schema>;

/// The calls that a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Served {
    All,
    /// Health checks and metrics, which reveal nothing of the stored data.
    Probes,
    /// Health checks and metrics on connections above the limit, where other calls are refused as overloaded.
    ProbesWhenFull,
}

pub(super) const PROBES: [&str; 3] = ["/healthz", "/readyz", "/metrics"];

impl Served {
    fn calls(self) -> impl Iterator<Item = &'static Call> {
        let is_served = move |call: &&Call| self == Served::All || PROBES.contains(&call.path);
        table::CALLS.iter().filter(is_served)
    }

    /// The paths of these calls, each once.
    fn paths(self) -> Vec<&'static str> {
        let mut paths: Vec<&str> = self.calls().map(|call| call.path).collect();
        paths.dedup();
        paths
    }
}

/// The router of all calls of a port. Each request needs the context of its client as an extension.
pub(super) fn router(served: Served) -> Router {
    let routed = |router: Router, call: &Call| router.route(call.path, (call.handler)());
    let pages = match served {
        Served::All => console::add_routes(Router::new()),
        Served::Probes | Served::ProbesWhenFull => Router::new(),
    };
    let calls = served.calls().fold(pages, routed);
    let with_options = |router: Router, path: &'static str| {
        let allowed = methods(path) + ", OPTIONS";
        router.route(path, options(async move || allow(&allowed)))
    };
    served
        .paths()
        .into_iter()
        .fold(calls, with_options)
        .fallback(
            async move |request: Request| match (request.uri().path(), served) {
                // Request about the server as a whole, which proxies use as a health check.
                ("/" | "*", _) if request.method() == http::Method::OPTIONS => allow(ALL_METHODS),
                ("/", Served::All) if console::is_navigation(&request) => console::redirect(),
                (path, Served::All | Served::Probes) => HttpError::unknown_path(path, served).into_response(),
                (_, Served::ProbesWhenFull) => handlers::no_slot(request).await,
            },
        )
        .method_not_allowed_fallback(handlers::wrong_method)
}

const ALL_METHODS: &str = "GET, HEAD, POST, PUT, DELETE, OPTIONS";

/// The answer to `OPTIONS`.
fn allow(methods: &str) -> Response {
    let methods = HeaderValue::try_from(methods).expect("names of methods are a header value");
    [(header::ALLOW, methods)].into_response()
}

/// The methods of a path, without `OPTIONS`.
pub(super) fn methods(path: &str) -> String {
    let calls = table::CALLS.iter().filter(|call| call.path == path);
    let methods = calls.map(|call| match call.method {
        Method::Get => "GET, HEAD",
        Method::Post => "POST",
        Method::Put => "PUT",
        Method::Delete => "DELETE",
    });
    methods.collect::<Vec<&str>>().join(", ")
}

/// The paths of a port, for the message about an unknown path.
pub(super) fn paths(served: Served) -> String {
    let mut paths = served.paths();
    paths.extend((served == Served::All).then_some("and the console at /ui"));
    paths.join(", ").replace("{*key}", "{key}")
}

/// A call as a test sends it.
#[cfg(test)]
pub(super) struct Sample {
    pub(super) method: &'static str,
    /// Path and query, with the required parameters.
    pub(super) target: String,
    pub(super) takes_body: bool,
    pub(super) takes_json: bool,
}

#[cfg(test)]
pub(super) fn samples() -> impl Iterator<Item = Sample> {
    table::CALLS.iter().map(|call| {
        let keys = call.parameters.iter().find(|parameter| {
            parameter.necessity == super::parameter::Necessity::Required
                || **parameter == &super::parameter::PREFIX
        });
        let query = keys.map(|parameter| format!("?{}={}", parameter.name, parameter.example));
        let path = call
            .path
            .replace("{*key}", "k")
            .replace("{id}", "1f")
            .replace("{name}", "n4");
        Sample {
            method: match call.method {
                Method::Get => "GET",
                Method::Post => "POST",
                Method::Put => "PUT",
                Method::Delete => "DELETE",
            },
            target: path + &query.unwrap_or_default(),
            takes_body: !matches!(call.takes, Content::Nothing),
            takes_json: matches!(call.takes, Content::Json(_)),
        }
    })
}

pub(super) use openapi::description;

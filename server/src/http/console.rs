//! `/ui`: the files of the console, which are part of the program. They contain no data and need no
//! permission. The console is a client of the HTTP API like any other; its source is in `server/console`.

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{MethodRouter, get};

use super::error::HttpError;

/// The page can load only its own files and connect only to its own node. Trusted Types without a policy
/// disable all functions that turn text into markup or code.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

/// A file of the console.
struct File {
    name: &'static str,
    content: &'static str,
}

macro_rules! files {
    ($($name:literal,)*) => {
        &[$(File { name: $name, content: include_str!(concat!("../../console/", $name)) },)*]
    };
}

static FILES: &[File] = files![
    "account.js",
    "api.js",
    "bytes.js",
    "cautions.js",
    "dialog.js",
    "diff.js",
    "dom.js",
    "follow.js",
    "format.js",
    "health.js",
    "icon.svg",
    "index.html",
    "log.js",
    "main.js",
    "metrics.js",
    "monitor.js",
    "poll.js",
    "search.js",
    "style.css",
    "value.js",
    "views/changes.js",
    "views/cluster.js",
    "views/compare.js",
    "views/differences.js",
    "views/editor.js",
    "views/folder.js",
    "views/history.js",
    "views/key.js",
    "views/keys.js",
    "views/leases.js",
    "views/live.js",
    "views/locks.js",
    "views/log.js",
    "views/members.js",
    "views/own.js",
    "views/people.js",
    "views/roles.js",
    "views/scope.js",
    "views/tokens.js",
    "views/top.js",
    "views/undo.js",
    "views/user_dialogs.js",
    "views/users.js",
];

/// Adds the routes of the console.
pub(super) fn add_routes<S: Clone + Send + Sync + 'static>(router: Router<S>) -> Router<S> {
    let router = router.route("/ui", only_get(get(async || redirect())));
    FILES.iter().fold(router, |router, file| {
        let path = format!("/ui/{}", file.name.trim_end_matches("index.html"));
        let handler = get(async move |request: HeaderMap| file.answer(&request));
        router.route(&path, only_get(handler))
    })
}

fn only_get<S: Clone + Send + Sync + 'static>(handler: MethodRouter<S>) -> MethodRouter<S> {
    handler
        .options(async || [(header::ALLOW, "GET, HEAD, OPTIONS")])
        .fallback(async |method: Method| HttpError::wrong_method(method.as_str(), "/ui", "GET, HEAD"))
}

/// Returns whether a browser opens a page with this request.
pub(super) fn is_navigation(request: &Request) -> bool {
    let accepted = request
        .headers()
        .get(header::ACCEPT)
        .and_then(|types| types.to_str().ok());
    matches!(*request.method(), Method::GET | Method::HEAD)
        && accepted.is_some_and(|types| types.contains("text/html"))
}

/// Leads from `/` or `/ui` to the console. The target is relative, because a proxy can serve the API below a path.
pub(super) fn redirect() -> Response {
    Redirect::temporary("ui/").into_response()
}

impl File {
    fn answer(&self, request: &HeaderMap) -> Response {
        let tag = format!("\"{:08x}\"", crc32c::crc32c(self.content.as_bytes()));
        let fields = [
            (header::CONTENT_TYPE, self.content_type()),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            // Browsers ask each time, so an upgrade of the server takes effect at once.
            (header::CACHE_CONTROL, "no-cache"),
            (header::ETAG, &tag),
        ];
        match request.get(header::IF_NONE_MATCH) {
            Some(known) if *known == tag => (StatusCode::NOT_MODIFIED, fields).into_response(),
            _ => (fields, self.content).into_response(),
        }
    }

    fn content_type(&self) -> &'static str {
        match self.name.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "text/plain; charset=utf-8",
        }
    }
}

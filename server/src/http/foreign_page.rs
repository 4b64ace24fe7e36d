//! Protection against cross-site requests. A browser sends a simple `POST` of any web page to any address,
//! local networks included, and only hides the answer from the page. So requests of pages of another origin
//! are refused if they can change something.
//!
//! Programs do not send the header fields that this checks. It does not help against DNS rebinding, where the
//! owner of a page lets its host name resolve to this node's address; [`host`](super::host) does.

use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use raftkv_protocol::ErrorCode;

use super::error::HttpError;

/// Refuses a request that can change something and comes from a page of another origin.
pub(super) fn refuse_change(method: &Method, headers: &HeaderMap) -> Result<(), HttpError> {
    match *method {
        Method::GET | Method::HEAD | Method::OPTIONS => Ok(()),
        _ => refuse(headers),
    }
}

/// Refuses any request of a page of another origin.
pub(super) fn refuse(headers: &HeaderMap) -> Result<(), HttpError> {
    let refused = |message: String| Err(HttpError::from_code(ErrorCode::PermissionDenied, message));
    // Browsers send this field over TLS and to the local machine, otherwise only `Origin`.
    if let Some(site) = headers.get(const { HeaderName::from_static("sec-fetch-site") }) {
        if site == "same-origin" || site == "none" {
            return Ok(());
        }
        return refused(
            "a web page of another origin caused this request, which is refused (see Sec-Fetch-Site); \
             programs do not send that header field"
                .to_owned(),
        );
    }
    let Some(origin) = headers.get(header::ORIGIN) else {
        return Ok(());
    };
    let host = headers.get(header::HOST).map_or(&b""[..], HeaderValue::as_bytes);
    if is_origin_of(origin.as_bytes(), host) {
        return Ok(());
    }
    refused(format!(
        "a web page of {} caused this request to {}, and requests of other origins are refused. A proxy in \
         between must forward the header field Host (nginx: proxy_set_header Host $http_host; Apache: \
         ProxyPreserveHost On); programs do not send Origin",
        String::from_utf8_lossy(origin.as_bytes()),
        String::from_utf8_lossy(host),
    ))
}

/// Is `origin` the origin of pages of `host`, the value of that header field? `null`, an opaque origin, never
/// is.
fn is_origin_of(origin: &[u8], host: &[u8]) -> bool {
    let of_scheme = |scheme: &[u8], port: &[u8]| {
        let from = origin.strip_prefix(scheme)?;
        // Some proxies add the default port, which an origin leaves out.
        let host = host.strip_suffix(port).unwrap_or(host);
        Some(from.eq_ignore_ascii_case(host))
    };
    let is_own = of_scheme(b"http://", b":80").or_else(|| of_scheme(b"https://", b":443"));
    is_own.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_refused(method: &Method, fields: &[(&'static str, &'static str)]) -> bool {
        let field = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        refuse_change(method, &fields.iter().map(field).collect()).is_err()
    }

    #[test]
    fn programs_are_not_concerned() {
        assert!(!is_refused(&Method::POST, &[]));
        assert!(!is_refused(&Method::DELETE, &[("host", "localhost:8080")]));
    }

    #[test]
    fn what_the_browser_says_of_the_page_counts() {
        for (site, refused) in [
            ("same-origin", false),
            ("none", false),
            ("same-site", true),
            ("cross-site", true),
        ] {
            let fields = [("sec-fetch-site", site), ("origin", "http://a"), ("host", "b")];
            assert_eq!(is_refused(&Method::POST, &fields), refused, "{site}");
            assert!(!is_refused(&Method::GET, &fields), "{site}");
        }
    }

    #[test]
    fn else_the_origin_must_be_the_host_that_is_asked() {
        for (origin, refused) in [
            ("http://node1:8080", false),
            ("https://Node1:8080", false),
            ("http://node1:808", true),
            ("http://node1:3000", true),
            ("http://evil.example", true),
            ("null", true),
        ] {
            let fields = [("origin", origin), ("host", "node1:8080")];
            assert_eq!(is_refused(&Method::PUT, &fields), refused, "{origin}");
        }
        assert!(is_refused(&Method::POST, &[("origin", "http://a")]), "no host");
        for (origin, host, refused) in [
            ("https://kv.example", "kv.example", false),
            ("https://kv.example", "kv.example:443", false),
            ("http://kv.example", "kv.example:443", true),
        ] {
            let fields = [("origin", origin), ("host", host)];
            assert_eq!(is_refused(&Method::PUT, &fields), refused, "{origin} {host}");
        }
    }

    #[test]
    fn a_refusal_through_a_proxy_names_the_header_field_and_the_setting() {
        let fields = [("origin", "https://kv.example"), ("host", "127.0.0.1:8080")];
        let fields =
            fields.map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        let error = refuse(&HeaderMap::from_iter(fields)).expect_err("is refused");
        for part in [
            "https://kv.example",
            "127.0.0.1:8080",
            "Host",
            "proxy_set_header Host $http_host",
        ] {
            assert!(error.message().contains(part), "{part}: {}", error.message());
        }
    }
}

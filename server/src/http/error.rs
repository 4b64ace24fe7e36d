//! Errors as HTTP answers: a status and `{"error","code"}`.

use axum::Extension;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use raftkv_protocol::{ErrorCode, Failure, Header, Revision};

use super::answer::{JSON, header_fields, json_bytes};
use super::calls::{self, Served};
use super::documents;
use crate::metrics::RequestKind;

/// Seconds until a retry: the smallest value that the header field can have.
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("1");

/// The only accepted coding of a body.
const PLAIN: HeaderValue = HeaderValue::from_static("identity");

/// This code exists only in HTTP; the native protocol refuses the handshake.
pub(super) const UNAUTHENTICATED: (StatusCode, &str) = (StatusCode::UNAUTHORIZED, "unauthenticated");

/// An error answer.
#[derive(Debug)]
pub(super) struct HttpError {
    status: StatusCode,
    /// Boxed, because errors are rare and their size would be part of every result.
    body: Box<documents::Error>,
    header: Option<Header>,
    /// `None`: the node has answered and counted the request, or it is no call of the API.
    refused: Option<Refused>,
}

/// Marks the response to a request that has not reached the node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refused(pub(super) RequestKind, pub(super) ErrorCode);

impl HttpError {
    pub(super) fn bad_request(message: impl Into<String>) -> HttpError {
        HttpError::from_code(ErrorCode::BadRequest, message)
    }

    /// The request has no valid token.
    pub(super) fn unauthenticated(message: String) -> HttpError {
        let mut error = HttpError::from_code(ErrorCode::PermissionDenied, message);
        (error.status, error.body.code) = UNAUTHENTICATED;
        error
    }

    /// The path does not exist.
    pub(super) fn unknown_path(path: &str, served: Served) -> HttpError {
        let mut error = HttpError::bad_request(format!(
            "unknown path {path}; this port serves {}",
            calls::paths(served)
        ));
        error.status = StatusCode::NOT_FOUND;
        error.refused = None;
        error
    }

    /// The path exists, with other methods: `allowed`. The router adds `Allow`.
    pub(super) fn wrong_method(method: &str, path: &str, allowed: &str) -> HttpError {
        let mut error = HttpError::bad_request(format!("{path} does not support {method}: use {allowed}"));
        error.status = StatusCode::METHOD_NOT_ALLOWED;
        error
    }

    /// The body is compressed or otherwise encoded, which this server does not support.
    pub(super) fn unsupported_coding(coding: &str) -> HttpError {
        let mut error = HttpError::bad_request(format!(
            "the body is compressed or otherwise encoded ({coding}), which this server does not support; the \
             request was not processed. Send it unencoded, without Content-Encoding"
        ));
        error.status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        error
    }

    pub(super) fn from_code(code: ErrorCode, message: impl Into<String>) -> HttpError {
        let refused = Some(Refused(RequestKind::Unread, code));
        let (status, code) = status_and_code(code);
        HttpError {
            status,
            body: Box::new(documents::Error {
                error: message.into(),
                code,
                revision: None,
                leader: None,
                ready: None,
            }),
            header: None,
            refused,
        }
    }

    /// The key of a read does not exist.
    pub(super) fn key_not_found(header: Header) -> HttpError {
        HttpError::from_code(ErrorCode::KeyNotFound, "the key does not exist").given_by(header)
    }

    /// A condition did not hold; `current` is the key's current revision.
    pub(super) fn revision_mismatch(header: Header, current: Option<Revision>) -> HttpError {
        let message = match current {
            Some(revision) => {
                format!("the condition did not hold: the key was last changed by revision {revision}")
            }
            None => "the condition did not hold: the key does not exist".to_owned(),
        };
        let mut error = HttpError::from_code(ErrorCode::RevisionMismatch, message).given_by(header);
        error.body.revision = Some(current.map_or(0, |revision| revision.0));
        error
    }

    /// Sets status 412 if the error is about a condition: for calls with conditions in header fields (RFC
    /// 9110, 13.1).
    pub(super) fn of_header_field(mut self) -> HttpError {
        if self.body.code == ErrorCode::RevisionMismatch.name() {
            self.status = StatusCode::PRECONDITION_FAILED;
        }
        self
    }

    /// The node runs, but is not ready to serve.
    pub(super) fn not_ready(header: Header, reason: String) -> HttpError {
        let mut error = HttpError::from_code(ErrorCode::NoLeader, reason).given_by(header);
        error.body.ready = Some(false);
        error
    }

    /// Adds the header fields of the node.
    pub(super) fn given_by(mut self, header: Header) -> HttpError {
        self.header = Some(header);
        self.refused = None;
        self
    }

    /// The refusal of a request of this kind.
    pub(super) fn refusing(kind: RequestKind, failure: Failure) -> HttpError {
        HttpError {
            refused: Some(Refused(kind, failure.code)),
            ..failure.into()
        }
    }

    /// Does the client lack a right?
    pub(super) fn is_denial(&self) -> bool {
        self.body.code == ErrorCode::PermissionDenied.name()
    }

    /// Can the same request succeed soon, and is it known that it was not executed?
    pub(super) fn is_passing(&self) -> bool {
        matches!(
            self.status,
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
        )
    }

    /// The body as JSON, to be embedded in a stream or listing.
    pub(super) fn json(&self) -> String {
        serde_json::to_string(&self.body).expect("plain data")
    }

    #[cfg(test)]
    pub(super) fn message(&self) -> &str {
        &self.body.error
    }

    #[cfg(test)]
    pub(super) fn status(&self) -> StatusCode {
        self.status
    }
}

impl From<Failure> for HttpError {
    fn from(failure: Failure) -> HttpError {
        let mut error = HttpError::from_code(failure.code, failure.message);
        if error.status == StatusCode::SERVICE_UNAVAILABLE {
            error.body.leader = failure.leader.as_ref().map(documents::Leader::from);
        }
        error
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let mut fields = self
            .header
            .map(|header| header_fields(&header))
            .unwrap_or_default();
        fields.insert(header::CONTENT_TYPE, JSON);
        fields.extend(match self.status {
            StatusCode::TOO_MANY_REQUESTS => Some((header::RETRY_AFTER, RETRY_AFTER)),
            StatusCode::UNSUPPORTED_MEDIA_TYPE => Some((header::ACCEPT_ENCODING, PLAIN)),
            _ => None,
        });
        let refused = self.refused.map(Extension);
        (self.status, fields, refused, json_bytes(&self.body)).into_response()
    }
}

/// Status and name of a code, as the protocol defines them. `NotLeader` and `NotServing` are meant for nodes
/// and the client library; here they are answered as `NoLeader`.
pub(super) fn status_and_code(code: ErrorCode) -> (StatusCode, &'static str) {
    let code = match code {
        ErrorCode::NotLeader | ErrorCode::NotServing => ErrorCode::NoLeader,
        other => other,
    };
    let status = StatusCode::from_u16(code.http_status()).expect("the protocol's table holds HTTP statuses");
    (status, code.name())
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::{HistoryEpoch, LeaderHint, NodeId};

    use super::*;

    const HEADER: Header = Header {
        cluster: None,
        node: NodeId(7),
        term: 3,
        revision: Revision(9),
        epoch: HistoryEpoch(1),
    };

    fn failure(code: ErrorCode) -> Failure {
        Failure {
            code,
            message: "why".into(),
            leader: Some(LeaderHint {
                name: "n2".into(),
                address: "h:1".into(),
                http: None,
            }),
        }
    }

    fn json(error: &HttpError) -> String {
        serde_json::to_string(&error.body).expect("plain data")
    }

    #[test]
    fn every_code_has_its_status_and_name() {
        for (code, status, name) in [
            (ErrorCode::BadRequest, 400, "bad_request"),
            (ErrorCode::KeyNotFound, 404, "key_not_found"),
            (ErrorCode::RevisionMismatch, 409, "revision_mismatch"),
            (ErrorCode::TooLarge, 413, "too_large"),
            (ErrorCode::Overloaded, 429, "overloaded"),
            (ErrorCode::NoLeader, 503, "no_leader"),
            (ErrorCode::NotLeader, 503, "no_leader"),
            (ErrorCode::NoSpace, 503, "no_space"),
            (ErrorCode::OutcomeUnknown, 504, "outcome_unknown"),
            (ErrorCode::Compacted, 400, "compacted"),
            (ErrorCode::SessionExpired, 409, "session_expired"),
            (ErrorCode::NotServing, 503, "no_leader"),
            (ErrorCode::MembershipRefused, 409, "membership_refused"),
        ] {
            let error = HttpError::from(failure(code));
            assert_eq!((error.status.as_u16(), error.body.code), (status, name));
            assert_eq!(json(&error).contains("leader"), status == 503, "{name}");
        }
    }

    #[test]
    fn overloaded_says_when_to_come_back() {
        let response = HttpError::from(failure(ErrorCode::Overloaded)).into_response();
        assert_eq!(response.headers()[header::RETRY_AFTER], "1");
        let response = HttpError::from(failure(ErrorCode::NoLeader)).into_response();
        assert!(!response.headers().contains_key(header::RETRY_AFTER));
    }

    #[test]
    fn a_failed_condition_reports_the_revision_now() {
        let error = HttpError::revision_mismatch(HEADER, Some(Revision(5)));
        assert!(
            json(&error).ends_with(r#""code":"revision_mismatch","revision":5}"#),
            "{}",
            json(&error)
        );
        let absent = HttpError::revision_mismatch(HEADER, None);
        assert!(json(&absent).ends_with(r#""revision":0}"#), "{}", json(&absent));
    }

    #[test]
    fn only_a_condition_in_a_header_field_is_answered_412() {
        let mismatch = || HttpError::revision_mismatch(HEADER, None);
        assert_eq!(mismatch().status(), StatusCode::CONFLICT);
        assert_eq!(
            mismatch().of_header_field().status(),
            StatusCode::PRECONDITION_FAILED
        );
        let other = HttpError::from(failure(ErrorCode::IdempotencyConflict)).of_header_field();
        assert_eq!(other.status(), StatusCode::CONFLICT);
    }

    #[test]
    fn a_plain_error_has_two_fields() {
        assert_eq!(
            json(&HttpError::bad_request("no")),
            r#"{"error":"no","code":"bad_request"}"#
        );
    }
}

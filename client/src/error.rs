//! Error type of the crate. Each error says whether the request may have been applied.

use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{ErrorCode, Failure, Reason, RejectionCode, Revision};
use raftkv_tls::TlsError;
use thiserror::Error;

use crate::connection::ConnectionError;
use crate::coordination::FencingToken;
use crate::url::Url;

/// Effect of a failed write. Errors of reads always have [`Applied::No`], because reads change nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    /// The write was not applied, and never will be.
    No,
    /// The write may have been applied, or may still be. If it has an idempotency key, repeat it with the same
    /// key. Otherwise read the key, or write again under a condition.
    Unknown,
}

/// Reason why a request failed. [`Error::applied`] reports whether a write may have been applied.
#[derive(Clone, Debug, Error)]
pub enum Error {
    /// The client was built without an endpoint.
    #[error("no endpoint was given: configure at least one server as host:port")]
    NoEndpoints,
    /// An endpoint is neither `host:port` nor a URL whose scheme agrees with the setting of TLS.
    #[error("the endpoint {endpoint:?} {}", describe_endpoint(.endpoint))]
    InvalidEndpoint {
        /// Configured endpoint.
        endpoint: String,
    },
    /// A certificate file can not be used.
    #[error("{0}")]
    Tls(Arc<TlsError>),
    /// The request was rejected, by the server or by this library before sending. The same request will be
    /// rejected again, unless the message says what must change first (`no_space`).
    #[error("{}", .0.message)]
    Rejected(Failure),
    /// The condition of a write did not hold.
    #[error("the condition does not hold: {}", describe_current(.current))]
    ConditionFailed {
        /// Current `mod_revision` of the key; `None` if the key does not exist.
        current: Option<Revision>,
    },
    /// The lock, permit or leadership that guards a write is no longer held, or a position in a queue was
    /// lost. Nothing was changed.
    #[error(
        "{token} is no longer held: its lease has ended or was revoked, and another client may hold the lock now; nothing was changed; acquire the lock again before writing"
    )]
    NotHeld {
        /// Fencing token that is no longer valid.
        token: FencingToken,
    },
    /// The lock, permit or leadership was not acquired within the allowed time.
    /// The client has left the queue.
    #[error("held by another client{}", describe_wait(.after))]
    NotAcquired {
        /// Duration of the wait; zero if the client did not wait.
        after: Duration,
    },
    /// No server that was asked knew a leader, within the allowed time and attempts.
    #[error("{}: {}", describe_unserved(.0), .0.message)]
    NoLeader(Failure),
    /// The servers repeatedly rejected the request without processing it, because their queues are full.
    #[error("the cluster is overloaded: {}; send fewer requests at the same time, or try again later", .0.message)]
    Overloaded(Failure),
    /// No endpoint accepted the request.
    #[error("no endpoint can be reached: {0}; check --endpoints, and that the servers are running")]
    Unreachable(Arc<ConnectionError>),
    /// The time-out passed before the request was sent, or before a read was answered.
    #[error("no answer within {after:?}; nothing was changed by this request")]
    TimedOut {
        /// Time-out of the request.
        after: Duration,
    },
    /// The write was sent, and may or may not have been applied.
    #[error("the outcome of the write is unknown ({reason}){}", advise_on(.reason))]
    OutcomeUnknown {
        /// Reason why there is no answer.
        reason: UnknownReason,
    },
    /// The connection of a read was lost or violated the protocol, also in all further attempts.
    #[error("the read was not answered: {0}")]
    Unanswered(Arc<ConnectionError>),
    /// The server sent an answer of the wrong kind, because client and server have different versions.
    #[error(
        "unexpected answer from the server: expected {expected}, received {got}; use a client with the version of the server"
    )]
    UnexpectedAnswer {
        /// Expected kind of answer.
        expected: &'static str,
        /// Received kind of answer.
        got: &'static str,
        /// Effect of the request: [`Applied::Unknown`] for a write.
        applied: Applied,
    },
    /// The runtime of the request has ended.
    #[error("the request was not answered: its runtime has ended")]
    Closed,
}

/// Reason why the answer to a write is missing.
#[derive(Clone, Debug, Error)]
pub enum UnknownReason {
    /// The time-out passed after the write was sent.
    #[error("no answer within {after:?}")]
    TimedOut {
        /// Time-out of the request.
        after: Duration,
    },
    /// The connection ended before the answer arrived.
    #[error("{0}")]
    ConnectionLost(Arc<ConnectionError>),
    /// The runtime of the write ended before the answer arrived.
    #[error("its runtime has ended")]
    Closed,
    /// The server itself does not know the outcome.
    #[error("{}", .0.message)]
    Server(Failure),
}

impl Error {
    /// Returns whether the server has a release that this library does not talk to.
    pub(crate) fn is_of_another_release(&self) -> bool {
        matches!(self, Error::Unreachable(cause) if matches!(&**cause,
            ConnectionError::Rejected { rejection, .. } if rejection.code == RejectionCode::UnsupportedVersion))
    }

    /// Reports whether the write may have been applied.
    #[must_use]
    pub fn applied(&self) -> Applied {
        match self {
            Error::OutcomeUnknown { .. } => Applied::Unknown,
            Error::UnexpectedAnswer { applied, .. } => *applied,
            Error::NoEndpoints
            | Error::InvalidEndpoint { .. }
            | Error::Tls(_)
            | Error::Rejected(_)
            | Error::ConditionFailed { .. }
            | Error::NotHeld { .. }
            | Error::NotAcquired { .. }
            | Error::NoLeader(_)
            | Error::Overloaded(_)
            | Error::Unreachable(_)
            | Error::TimedOut { .. }
            | Error::Unanswered(_)
            | Error::Closed => Applied::No,
        }
    }

    /// Returns the error code of the server's answer, which is the same as in the HTTP API,
    /// or `None` if no server answered.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Error::Rejected(failure)
            | Error::NoLeader(failure)
            | Error::Overloaded(failure)
            | Error::OutcomeUnknown {
                reason: UnknownReason::Server(failure),
            } => Some(failure.code),
            Error::ConditionFailed { .. } => Some(ErrorCode::RevisionMismatch),
            Error::NoEndpoints
            | Error::InvalidEndpoint { .. }
            | Error::Tls(_)
            | Error::NotHeld { .. }
            | Error::NotAcquired { .. }
            | Error::Unreachable(_)
            | Error::TimedOut { .. }
            | Error::OutcomeUnknown { .. }
            | Error::Unanswered(_)
            | Error::UnexpectedAnswer { .. }
            | Error::Closed => None,
        }
    }

    /// The error for a request that this library does not send.
    pub(crate) fn bad_request(message: impl Into<String>) -> Error {
        Error::Rejected(Failure::new(ErrorCode::BadRequest, message))
    }

    /// Converts the server's error code to a variant. No other code does this.
    pub(crate) fn from_failure(failure: Failure) -> Error {
        match failure.code {
            ErrorCode::Overloaded => Error::Overloaded(failure),
            ErrorCode::NoLeader | ErrorCode::NotLeader | ErrorCode::NotServing => Error::NoLeader(failure),
            ErrorCode::OutcomeUnknown => Error::OutcomeUnknown {
                reason: UnknownReason::Server(failure),
            },
            ErrorCode::BadRequest
            | ErrorCode::KeyNotFound
            | ErrorCode::RevisionMismatch
            | ErrorCode::TooLarge
            | ErrorCode::NoSpace
            | ErrorCode::Compacted
            | ErrorCode::SessionExpired
            | ErrorCode::MembershipRefused
            | ErrorCode::LeaseNotFound
            | ErrorCode::LeaseExists
            | ErrorCode::NotANumber
            | ErrorCode::IdempotencyConflict
            | ErrorCode::FutureRevision
            | ErrorCode::WatchTooSlow
            | ErrorCode::PermissionDenied => Error::Rejected(failure),
        }
    }
}

fn advise_on(reason: &UnknownReason) -> &'static str {
    match reason {
        // A repetition would get the same answer, which has its own advice.
        UnknownReason::Server(failure) if Reason::of(failure) == Some(Reason::ResultNotKept) => "",
        _ => {
            ": if it has an idempotency key, repeat it with the same key; otherwise read the keys, or list the \
             members, before you retry"
        }
    }
}

fn describe_endpoint(endpoint: &str) -> &'static str {
    match Url::parse(endpoint) {
        Some(url) => url.tls_mismatch(),
        None if endpoint.contains('@') => "contains a login: remove it, and use --user or a token",
        None => {
            "is not of the form host:port, such as 127.0.0.1:7001, or a URL such as http://127.0.0.1:8080"
        }
    }
}

fn describe_unserved(failure: &Failure) -> &'static str {
    match failure.code {
        ErrorCode::NotServing => "no node served the request",
        ErrorCode::NoLeader if failure.leader.is_some() => "the request was not served",
        _ => "the node that answered has no leader",
    }
}

fn describe_wait(after: &Duration) -> String {
    match after.is_zero() {
        true => " (not waiting)".to_owned(),
        false => format!(": not acquired within {after:?}"),
    }
}

fn describe_current(current: &Option<Revision>) -> String {
    match current {
        Some(revision) => format!("the key was last changed by revision {revision}"),
        None => "the key does not exist".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_endpoint_is_explained() {
        let message = |endpoint: &str| {
            let endpoint = endpoint.to_owned();
            Error::InvalidEndpoint { endpoint }.to_string()
        };
        assert!(message("https://a:1").contains("--tls-ca FILE"));
        assert!(message("a").contains("such as 127.0.0.1:7001"));
    }

    #[test]
    fn a_node_that_does_not_serve_is_not_reported_as_a_missing_leader() {
        let message = |code| Error::from_failure(Failure::new(code, "why")).to_string();
        assert_eq!(message(ErrorCode::NotServing), "no node served the request: why");
        assert_eq!(
            message(ErrorCode::NoLeader),
            "the node that answered has no leader: why"
        );
        let mut failure = Failure::new(ErrorCode::NoLeader, "why");
        failure.leader = Some(raftkv_protocol::LeaderHint {
            name: "n1".into(),
            address: "a:1".into(),
            http: None,
        });
        assert_eq!(
            Error::from_failure(failure).to_string(),
            "the request was not served: why"
        );
    }

    #[test]
    fn a_write_with_an_idempotency_key_is_repeated_unless_its_result_is_gone() {
        let advises_repetition = |failure| Error::from_failure(failure).to_string().contains("the same key");
        assert!(advises_repetition(Failure::new(ErrorCode::OutcomeUnknown, "why")));
        assert!(!advises_repetition(Reason::result_not_kept(Revision(7))));
    }

    #[test]
    fn a_client_that_did_not_wait_gets_no_duration() {
        let message = |after| Error::NotAcquired { after }.to_string();
        assert_eq!(message(Duration::ZERO), "held by another client (not waiting)");
        assert_eq!(
            message(Duration::from_millis(200)),
            "held by another client: not acquired within 200ms"
        );
    }
}

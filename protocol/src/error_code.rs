//! Error codes that clients see, each with an HTTP status and a rule for retries.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Complete list of error codes, shared by the native protocol and HTTP. A released client ends the connection
/// at a code that it does not know, so a new code needs a feature bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ErrorCode {
    /// The request is invalid and will always be refused. HTTP 400.
    BadRequest,
    /// The key does not exist. HTTP 404.
    KeyNotFound,
    /// A condition of the write was not met. HTTP 409.
    RevisionMismatch,
    /// A limit was exceeded: the size of a key, value, range bound, request or event, the number of leases or
    /// operations in a request, or the records that a transaction reads or returns. Nothing was changed. HTTP
    /// 413.
    TooLarge,
    /// The node is overloaded; nothing was proposed. Retry later. HTTP 429.
    Overloaded,
    /// No leader is known, or this node cannot serve (not part of a cluster yet, or replaced); nothing was
    /// proposed. HTTP 503.
    NoLeader,
    /// The disk is nearly full; nothing was proposed. HTTP 503.
    NoSpace,
    /// The write may have been applied, or may still be applied. HTTP 504.
    OutcomeUnknown,
    /// The requested revision is no longer in history. HTTP 400.
    Compacted,
    /// The session has expired; the write was not applied. HTTP 409.
    SessionExpired,
    /// Sent only to a node that forwards requests: the receiver is not the leader; nothing was proposed. HTTP
    /// 503.
    NotLeader,
    /// The node serves no clients: it is shutting down or no longer a member. Nothing was proposed; send the
    /// request to another node. HTTP 503.
    NotServing,
    /// The membership change would harm the cluster or does not fit its current state; nothing was changed.
    /// HTTP 409.
    MembershipRefused,
    /// The lease does not exist or has expired; nothing was changed. HTTP 404.
    LeaseNotFound,
    /// A lease with this id already exists. HTTP 409.
    LeaseExists,
    /// The value to increment is not a number, or the result does not fit in 64 bits; nothing was changed.
    /// HTTP 409.
    NotANumber,
    /// A different request was executed under the same idempotency key; this one was not. HTTP 409.
    IdempotencyConflict,
    /// The store has not reached the requested revision yet. HTTP 400.
    FutureRevision,
    /// The watch did not keep up, and its request asked to end it in that case. HTTP 429.
    WatchTooSlow,
    /// The client lacks the permission; nothing was done. HTTP 403.
    PermissionDenied,
}

/// Effect of sending the same request again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Safe to retry: the request was not applied and never will be. It may succeed later or on another node.
    Safe,
    /// Unsafe to retry: the request may have been applied, and a retry could apply it twice.
    Unsafe,
    /// Useless to retry: the request was not applied, and would be refused again.
    Never,
}

impl ErrorCode {
    /// All error codes.
    pub const ALL: [ErrorCode; 20] = [
        ErrorCode::BadRequest,
        ErrorCode::KeyNotFound,
        ErrorCode::RevisionMismatch,
        ErrorCode::TooLarge,
        ErrorCode::Overloaded,
        ErrorCode::NoLeader,
        ErrorCode::NoSpace,
        ErrorCode::OutcomeUnknown,
        ErrorCode::Compacted,
        ErrorCode::SessionExpired,
        ErrorCode::NotLeader,
        ErrorCode::NotServing,
        ErrorCode::MembershipRefused,
        ErrorCode::LeaseNotFound,
        ErrorCode::LeaseExists,
        ErrorCode::NotANumber,
        ErrorCode::IdempotencyConflict,
        ErrorCode::FutureRevision,
        ErrorCode::WatchTooSlow,
        ErrorCode::PermissionDenied,
    ];

    /// HTTP status of the code. 4xx and 503 guarantee that the request was not applied and never will be.
    #[must_use]
    pub const fn http_status(self) -> u16 {
        match self {
            ErrorCode::BadRequest | ErrorCode::Compacted | ErrorCode::FutureRevision => 400,
            ErrorCode::PermissionDenied => 403,
            ErrorCode::KeyNotFound | ErrorCode::LeaseNotFound => 404,
            ErrorCode::RevisionMismatch
            | ErrorCode::SessionExpired
            | ErrorCode::MembershipRefused
            | ErrorCode::LeaseExists
            | ErrorCode::NotANumber
            | ErrorCode::IdempotencyConflict => 409,
            ErrorCode::TooLarge => 413,
            ErrorCode::Overloaded | ErrorCode::WatchTooSlow => 429,
            ErrorCode::NoLeader | ErrorCode::NoSpace | ErrorCode::NotLeader | ErrorCode::NotServing => 503,
            ErrorCode::OutcomeUnknown => 504,
        }
    }

    /// Stable name of the code, used as `code` in HTTP errors.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            ErrorCode::BadRequest => "bad_request",
            ErrorCode::KeyNotFound => "key_not_found",
            ErrorCode::RevisionMismatch => "revision_mismatch",
            ErrorCode::TooLarge => "too_large",
            ErrorCode::Overloaded => "overloaded",
            ErrorCode::NoLeader => "no_leader",
            ErrorCode::NoSpace => "no_space",
            ErrorCode::OutcomeUnknown => "outcome_unknown",
            ErrorCode::Compacted => "compacted",
            ErrorCode::SessionExpired => "session_expired",
            ErrorCode::NotLeader => "not_leader",
            ErrorCode::NotServing => "not_serving",
            ErrorCode::MembershipRefused => "membership_refused",
            ErrorCode::LeaseNotFound => "lease_not_found",
            ErrorCode::LeaseExists => "lease_exists",
            ErrorCode::NotANumber => "not_a_number",
            ErrorCode::IdempotencyConflict => "idempotency_conflict",
            ErrorCode::FutureRevision => "future_revision",
            ErrorCode::WatchTooSlow => "watch_too_slow",
            ErrorCode::PermissionDenied => "permission_denied",
        }
    }

    /// Effect of sending the same request again after this error.
    #[must_use]
    pub const fn retry(self) -> Retry {
        match self {
            ErrorCode::Overloaded
            | ErrorCode::NoLeader
            | ErrorCode::NoSpace
            | ErrorCode::NotLeader
            | ErrorCode::NotServing => Retry::Safe,
            ErrorCode::OutcomeUnknown => Retry::Unsafe,
            ErrorCode::BadRequest
            | ErrorCode::KeyNotFound
            | ErrorCode::RevisionMismatch
            | ErrorCode::TooLarge
            | ErrorCode::Compacted
            | ErrorCode::SessionExpired
            | ErrorCode::MembershipRefused
            | ErrorCode::LeaseNotFound
            | ErrorCode::LeaseExists
            | ErrorCode::NotANumber
            | ErrorCode::IdempotencyConflict
            | ErrorCode::FutureRevision
            | ErrorCode::WatchTooSlow
            | ErrorCode::PermissionDenied => Retry::Never,
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_code_has_its_name_status_and_meaning_for_retry() {
        let expected = [
            (ErrorCode::BadRequest, "bad_request", 400, Retry::Never),
            (ErrorCode::KeyNotFound, "key_not_found", 404, Retry::Never),
            (
                ErrorCode::RevisionMismatch,
                "revision_mismatch",
                409,
                Retry::Never,
            ),
            (ErrorCode::TooLarge, "too_large", 413, Retry::Never),
            (ErrorCode::Overloaded, "overloaded", 429, Retry::Safe),
            (ErrorCode::NoLeader, "no_leader", 503, Retry::Safe),
            (ErrorCode::NoSpace, "no_space", 503, Retry::Safe),
            (ErrorCode::OutcomeUnknown, "outcome_unknown", 504, Retry::Unsafe),
            (ErrorCode::Compacted, "compacted", 400, Retry::Never),
            (ErrorCode::SessionExpired, "session_expired", 409, Retry::Never),
            (ErrorCode::NotLeader, "not_leader", 503, Retry::Safe),
            (ErrorCode::NotServing, "not_serving", 503, Retry::Safe),
            (
                ErrorCode::MembershipRefused,
                "membership_refused",
                409,
                Retry::Never,
            ),
            (ErrorCode::LeaseNotFound, "lease_not_found", 404, Retry::Never),
            (ErrorCode::LeaseExists, "lease_exists", 409, Retry::Never),
            (ErrorCode::NotANumber, "not_a_number", 409, Retry::Never),
            (
                ErrorCode::IdempotencyConflict,
                "idempotency_conflict",
                409,
                Retry::Never,
            ),
            (ErrorCode::FutureRevision, "future_revision", 400, Retry::Never),
            (ErrorCode::WatchTooSlow, "watch_too_slow", 429, Retry::Never),
            (
                ErrorCode::PermissionDenied,
                "permission_denied",
                403,
                Retry::Never,
            ),
        ];
        let actual = ErrorCode::ALL.map(|code| (code, code.name(), code.http_status(), code.retry()));
        assert_eq!(actual, expected);
    }

    #[test]
    fn only_an_unknown_outcome_is_unsafe_to_retry_and_only_it_is_a_504() {
        for code in ErrorCode::ALL {
            assert_eq!(code.retry() == Retry::Unsafe, code.http_status() == 504, "{code}");
        }
    }
}

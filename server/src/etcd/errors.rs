//! Errors as etcd reports them. Clients recognize the exact texts.

pub(super) use raftkv_etcd::COMPACTED;
use raftkv_etcd::{Code, Status};
use raftkv_protocol::{Answer, ErrorCode, Failure, Reason};

macro_rules! errors {
    ($($name:ident: $code:ident $text:literal;)*) => {
        $(pub(super) const $name: Status = Status::fixed(Code::$code, concat!("etcdserver: ", $text));)*
    };
}

errors! {
    EMPTY_KEY: InvalidArgument "key is not provided";
    KEY_NOT_FOUND: InvalidArgument "key not found";
    VALUE_PROVIDED: InvalidArgument "value is provided";
    LEASE_PROVIDED: InvalidArgument "lease is provided";
    TOO_MANY_OPS: InvalidArgument "too many operations in txn request";
    DUPLICATE_KEY: InvalidArgument "duplicate key given in txn request";
    INVALID_SORT: InvalidArgument "invalid sort option";
    TOO_LARGE: InvalidArgument "request is too large";
    USER_EMPTY: InvalidArgument "user name is empty";
    AUTH_FAILED: InvalidArgument "authentication failed, invalid user ID or password";
    OLD_AUTH_REVISION: InvalidArgument "revision of auth store is old";
    LEASE_NOT_FOUND: NotFound "requested lease not found";
    PERMISSION_DENIED: PermissionDenied "permission denied";
    NO_SPACE: ResourceExhausted "mvcc: database space exceeded";
    TOO_MANY_REQUESTS: ResourceExhausted "too many requests";
    LEASE_EXISTS: FailedPrecondition "lease already exists";
    NOT_LEADER: FailedPrecondition "not leader";
    BAD_TRANSFEREE: FailedPrecondition "bad leader transferee";
    AUTH_NOT_ENABLED: FailedPrecondition "authentication is not enabled";
    FUTURE_REVISION: OutOfRange "mvcc: required revision is a future revision";
    TTL_TOO_LARGE: OutOfRange "too large lease TTL";
    NO_LEADER: Unavailable "no leader";
    TIMED_OUT: Unavailable "request timed out";
    STOPPED: Unavailable "server stopped";
    INVALID_TOKEN: Unauthenticated "invalid auth token";
}

/// Translates the failure of a request that changes nothing.
pub(super) fn of_read(failure: Failure) -> Status {
    let reason = Reason::of(&failure);
    match failure.code {
        _ if reason == Some(Reason::WrittenTwice) => DUPLICATE_KEY,
        _ if reason == Some(Reason::RateLimit) => Status::new(
            TOO_MANY_REQUESTS.code,
            format!("{TOO_MANY_REQUESTS}: {}", failure.message),
        ),
        // With etcd's text alone, an operator would look for a full disk.
        _ if reason == Some(Reason::SizeLimit) => {
            Status::new(NO_SPACE.code, format!("{NO_SPACE}: {}", failure.message))
        }
        _ if reason == Some(Reason::ResultNotKept) => own(Code::Unknown, &failure.message),
        // Clients repeat reads only after `Unavailable`.
        ErrorCode::Overloaded | ErrorCode::OutcomeUnknown | ErrorCode::WatchTooSlow => TIMED_OUT,
        ErrorCode::TooLarge => too_large(&failure.message),
        ErrorCode::NoLeader | ErrorCode::NotLeader => NO_LEADER,
        ErrorCode::NoSpace => NO_SPACE,
        ErrorCode::Compacted => COMPACTED,
        ErrorCode::FutureRevision => FUTURE_REVISION,
        ErrorCode::NotServing => STOPPED,
        ErrorCode::LeaseNotFound => LEASE_NOT_FOUND,
        ErrorCode::LeaseExists => LEASE_EXISTS,
        ErrorCode::PermissionDenied => PERMISSION_DENIED,
        ErrorCode::KeyNotFound => KEY_NOT_FOUND,
        ErrorCode::BadRequest => own(Code::InvalidArgument, &failure.message),
        ErrorCode::MembershipRefused
        | ErrorCode::RevisionMismatch
        | ErrorCode::SessionExpired
        | ErrorCode::NotANumber
        | ErrorCode::IdempotencyConflict => Status::new(Code::FailedPrecondition, failure.message),
    }
}

/// Translates the failure of a write.
pub(super) fn of_write(failure: Failure) -> Status {
    match failure.code {
        ErrorCode::Overloaded if Reason::of(&failure) != Some(Reason::RateLimit) => TOO_MANY_REQUESTS,
        _ => of_read(failure),
    }
}

/// The explanation in the refusal of a rate limit. Clients recognize only the exact text of [`TOO_MANY_REQUESTS`],
/// so a response has it in a field of its own.
pub(super) fn rate_limit_in(status: &Status) -> Option<&str> {
    status
        .message
        .strip_prefix(&*TOO_MANY_REQUESTS.message)?
        .strip_prefix(": ")
}

/// Reports a limit that etcd does not have. Its own limit keeps the exact text of [`TOO_LARGE`].
pub(super) fn too_large(limit: &str) -> Status {
    Status::new(TOO_LARGE.code, format!("{TOO_LARGE}: {limit}"))
}

/// The end of a call at its client's deadline, and of a write that no leader has got. Go's client repeats even a write after this
/// error, if its own deadline has not passed. So a write whose outcome is unknown gets [`TIMED_OUT`] at the node's time-out.
pub(super) const DEADLINE_EXCEEDED: Status =
    Status::fixed(Code::DeadlineExceeded, "context deadline exceeded");

/// Returns whether the same request can succeed later on this node.
pub(super) fn is_transient(status: &Status) -> bool {
    [NO_LEADER, TIMED_OUT, DEADLINE_EXCEEDED, TOO_MANY_REQUESTS].contains(status)
}

/// Creates an error that etcd does not have.
pub(super) fn own(code: Code, message: &str) -> Status {
    Status::new(code, format!("raftkv: {message}"))
}

/// Reports an answer of the wrong type.
pub(super) fn unexpected(answer: &Answer) -> Status {
    tracing::error!(?answer, "the node returned an answer of the wrong type");
    defect()
}

pub(super) fn defect() -> Status {
    own(
        Code::Internal,
        "the node's answer does not fit the request; please report this defect",
    )
}

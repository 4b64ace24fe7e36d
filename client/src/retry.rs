//! Decision after an attempt: whether the request is done or is repeated.
//!
//! A write without a sequence number is repeated only if the last attempt is known not to have been applied.
//! One with a sequence number keeps it, and its session (R76).
//! A read changes nothing, so it can always be repeated; it is not repeated if the server violated the
//! protocol, because it would do so again.

use std::sync::Arc;
use std::time::Duration;

use raftkv_protocol::{
    Address, Answer, AuthRequest, ErrorCode, Failure, Reason, Request, Response, ScrubCommand,
};
use tokio::time::Instant;

use crate::call::{Delivery, Undelivered};
use crate::connection::ConnectionError;
use crate::endpoints::Preference;
use crate::error::{Error, UnknownReason};

/// Kind of a request, which determines how it is repeated and which server is preferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Write that goes through the log.
    Write,
    /// Write with a sequence number in a session: it can be sent again and is applied once.
    NumberedWrite,
    /// Linearizable read.
    Read,
    /// Request about the node that answers: a stale read or a status.
    Local,
}

impl Kind {
    pub(crate) fn of(request: &Request) -> Kind {
        match request {
            Request::Write(command) if command.once().is_some() => Kind::NumberedWrite,
            // Like a write, a membership change may have been applied although there was no answer.
            Request::Write(_)
            | Request::Member(_)
            | Request::RaiseClusterVersion
            | Request::Scrub(ScrubCommand::Start) => Kind::Write,
            Request::Auth(auth) if auth.is_change() => Kind::Write,
            Request::Auth(auth) if matches!(**auth, AuthRequest::WhoAmI | AuthRequest::Top(_)) => Kind::Local,
            Request::Auth(_) => Kind::Read,
            Request::MemberTable(member_table) if member_table.is_change() => Kind::Write,
            Request::Get { consistency, .. } if consistency.is_local() => Kind::Local,
            Request::Get { .. } => Kind::Read,
            Request::Range(range) if range.consistency.is_local() => Kind::Local,
            Request::History(history) if history.consistency.is_local() => Kind::Local,
            Request::Range(_) | Request::History(_) | Request::Lease(_) | Request::LeaseKeys { .. } => {
                Kind::Read
            }
            Request::Watch(_)
            | Request::WatchControl(_)
            | Request::Status
            | Request::NodeInfo
            | Request::MemberTable(_)
            | Request::Backup(_)
            | Request::Scrub(ScrubCommand::Status) => Kind::Local,
        }
    }

    pub(crate) fn preference(self) -> Preference {
        match self {
            Kind::Write | Kind::NumberedWrite | Kind::Read => Preference::Leader,
            Kind::Local => Preference::AsGiven,
        }
    }

    /// Returns the part of the remaining time that one attempt may use. Reads and numbered writes leave some
    /// of it for another node, because the first may hang. A server that waits for a leader says so after half
    /// of the default time-out, so an attempt lasts a little longer than that. Other writes are not repeated
    /// once they were sent, so they use all of it.
    pub(crate) fn attempt_time(self, left: Duration) -> Duration {
        match self {
            Kind::Write => left,
            Kind::NumberedWrite | Kind::Read | Kind::Local => left * 3 / 5,
        }
    }

    /// Latest start of a further attempt. A write that is sent in the last moments and not answered would have
    /// an unknown outcome, although the attempts before it were refused.
    pub(crate) fn last_start(self, deadline: Instant, timeout: Duration) -> Instant {
        match self {
            Kind::Write => deadline.checked_sub(timeout / 10).unwrap_or(deadline),
            Kind::NumberedWrite | Kind::Read | Kind::Local => deadline,
        }
    }

    fn is_write(self) -> bool {
        matches!(self, Kind::Write | Kind::NumberedWrite)
    }
}

/// Decision after an attempt.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// The request is done.
    Done(Result<Response, Error>),
    /// The request was not applied, or can be repeated safely.
    Again(Again),
}

/// Further attempt.
#[derive(Debug)]
pub(crate) struct Again {
    /// Error to return if there is no time or attempt left.
    pub(crate) error: Error,
    /// Server to ask.
    pub(crate) whom: Whom,
}

/// Server for a further attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Whom {
    /// Another server, at once, because the last one failed.
    Another,
    /// The leader that the last server named, at once.
    Leader(Address),
    /// Any server, after a pause, because the cluster can not serve requests now.
    AnyoneLater,
}

/// Decides what follows an attempt; `timeout` is the time-out of the whole request.
pub(crate) fn judge(kind: Kind, delivery: Delivery, timeout: Duration) -> Verdict {
    match delivery {
        Ok(Response {
            header: _,
            outcome: Err(failure),
        }) => judge_failure(kind, failure),
        Ok(response) => Verdict::Done(Ok(response)),
        Err(Undelivered::Refused(failure)) => Verdict::Done(Err(Error::Rejected(failure))),
        Err(Undelivered::Abandoned) if kind.is_write() => unknown(UnknownReason::Closed),
        Err(Undelivered::Closed | Undelivered::Abandoned) => Verdict::Done(Err(Error::Closed)),
        Err(Undelivered::NotSent(error)) => again(Error::Unreachable(error), Whom::Another),
        Err(Undelivered::ExpiredUnsent) => again(Error::TimedOut { after: timeout }, Whom::Another),
        Err(Undelivered::ExpiredSent) => match kind {
            Kind::Write => unknown(UnknownReason::TimedOut { after: timeout }),
            Kind::NumberedWrite => again_if_unknown(UnknownReason::TimedOut { after: timeout }),
            Kind::Read | Kind::Local => again(Error::TimedOut { after: timeout }, Whom::Another),
        },
        Err(Undelivered::Unanswered(error)) => judge_unanswered(kind, error),
    }
}

fn judge_failure(kind: Kind, failure: Failure) -> Verdict {
    let whom = match failure.code {
        ErrorCode::Overloaded | ErrorCode::NoLeader => Whom::AnyoneLater,
        ErrorCode::NotLeader => match &failure.leader {
            Some(leader) => Whom::Leader(leader.address.clone()),
            None => Whom::AnyoneLater,
        },
        // The server is avoided from now on, so the next choice is another one.
        ErrorCode::NotServing => match &failure.leader {
            Some(leader) if kind != Kind::Local => Whom::Leader(leader.address.clone()),
            Some(_) | None => Whom::Another,
        },
        // A read changes nothing even if the server lost track of it, and a numbered write is
        // recognised when it is sent again.
        ErrorCode::OutcomeUnknown if kind != Kind::Write => Whom::AnyoneLater,
        ErrorCode::OutcomeUnknown
        | ErrorCode::BadRequest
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
        | ErrorCode::PermissionDenied => return Verdict::Done(Err(Error::from_failure(failure))),
    };
    match (failure.code, kind) {
        (ErrorCode::OutcomeUnknown, Kind::Read | Kind::Local) => again(Error::NoLeader(failure), whom),
        _ => again(Error::from_failure(failure), whom),
    }
}

fn judge_unanswered(kind: Kind, error: Arc<ConnectionError>) -> Verdict {
    match kind {
        Kind::Write => unknown(UnknownReason::ConnectionLost(error)),
        Kind::NumberedWrite if error.is_protocol_violation() => unknown(UnknownReason::ConnectionLost(error)),
        Kind::NumberedWrite => again_if_unknown(UnknownReason::ConnectionLost(error)),
        Kind::Read | Kind::Local if error.is_protocol_violation() => {
            Verdict::Done(Err(Error::Unanswered(error)))
        }
        Kind::Read | Kind::Local => again(Error::Unanswered(error), Whom::Another),
    }
}

fn again(error: Error, whom: Whom) -> Verdict {
    Verdict::Again(Again { error, whom })
}

fn again_if_unknown(reason: UnknownReason) -> Verdict {
    again(Error::OutcomeUnknown { reason }, Whom::Another)
}

/// Returns the error for a numbered write that an earlier attempt may have applied. An error from the state
/// machine is the result of the write, however often it was sent. An error from an earlier stage has no
/// information about earlier attempts, so the outcome stays unknown.
pub(crate) fn after_unknown(error: Error, unknown: Error) -> Error {
    let is_of_state_machine = match &error {
        Error::ConditionFailed { .. } => true,
        Error::Rejected(failure) if Reason::of(failure) == Some(Reason::SizeLimit) => true,
        Error::Rejected(failure) => matches!(
            failure.code,
            ErrorCode::LeaseNotFound
                | ErrorCode::LeaseExists
                | ErrorCode::NotANumber
                | ErrorCode::RevisionMismatch
                | ErrorCode::IdempotencyConflict
        ),
        _ => false,
    };
    match is_of_state_machine {
        true => error,
        false => unknown,
    }
}

fn unknown(reason: UnknownReason) -> Verdict {
    Verdict::Done(Err(Error::OutcomeUnknown { reason }))
}

/// Returns a description of an answer, for errors about unexpected ones.
pub(crate) fn name(answer: &Answer) -> &'static str {
    match answer {
        Answer::Found(_) => "a record",
        Answer::NotFound => "'not found'",
        Answer::Put { .. } => "the revision of a put",
        Answer::Deleted { .. } => "the result of a delete",
        Answer::ConditionFailed { .. } => "'condition failed'",
        Answer::Status(_) => "a status",
        Answer::Members(_) => "the members",
        Answer::Read { .. } => "a read with its basis",
        Answer::Txn(_) => "the result of a transaction",
        Answer::Range(_) => "a page of a range",
        Answer::History(_) => "the changes of a key",
        Answer::Diff(_) => "differences",
        Answer::LeaseGranted { .. } => "a granted lease",
        Answer::LeasesRenewed(_) => "renewed leases",
        Answer::LeaseRevoked { .. } => "a revoked lease",
        Answer::Lease(_) => "a lease",
        Answer::Leases(_) => "leases",
        Answer::SessionOpened { .. } => "an open session",
        Answer::SessionDone => "the end of a session's command",
        Answer::Watch(_) => "an event of a watch",
        Answer::NodeInfo(_) => "the versions of a node",
        Answer::Auth(_) => "an answer about users",
        Answer::MemberTable(_) => "the members and reservations",
        Answer::Scrub(_) => "the state of the scrub",
        Answer::Backup(_) => "a piece of a backup",
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::Applied;
    use raftkv_protocol::{Header, HistoryEpoch, NodeId, Revision};

    const KINDS: [Kind; 4] = [Kind::Write, Kind::NumberedWrite, Kind::Read, Kind::Local];

    fn lost() -> Arc<ConnectionError> {
        let source = io::Error::from(io::ErrorKind::ConnectionReset);
        Arc::new(ConnectionError::Lost {
            address: Address::from("a:1"),
            source,
        })
    }

    fn failed(code: ErrorCode) -> Delivery {
        let header = Header {
            cluster: None,
            node: NodeId(1),
            term: 1,
            revision: Revision(1),
            epoch: HistoryEpoch(1),
        };
        Ok(Response {
            header,
            outcome: Err(Failure::new(code, "because")),
        })
    }

    fn verdict(kind: Kind, delivery: Delivery) -> Verdict {
        judge(kind, delivery, Duration::from_secs(1))
    }

    #[test]
    fn a_write_is_tried_again_exactly_when_the_failure_promises_that_it_was_not_applied_and_later_may_help() {
        for code in ErrorCode::ALL {
            let again = matches!(verdict(Kind::Write, failed(code)), Verdict::Again(_));
            let helps = [
                ErrorCode::Overloaded,
                ErrorCode::NoLeader,
                ErrorCode::NotLeader,
                ErrorCode::NotServing,
            ]
            .contains(&code);
            assert_eq!(again, helps, "{code:?}");
        }
    }

    #[test]
    fn only_a_write_that_can_become_unknown_is_not_sent_in_the_last_moments() {
        let (now, timeout) = (Instant::now(), Duration::from_secs(5));
        let deadline = now + timeout;
        for kind in KINDS {
            let rest = deadline - kind.last_start(deadline, timeout);
            assert_eq!(rest > Duration::ZERO, kind == Kind::Write, "{kind:?}: {rest:?}");
        }
    }

    #[test]
    fn a_write_that_was_sent_and_not_answered_has_an_unknown_outcome() {
        let unknown = [
            Err(Undelivered::Unanswered(lost())),
            Err(Undelivered::ExpiredSent),
            Err(Undelivered::Abandoned),
            failed(ErrorCode::OutcomeUnknown),
        ];
        for delivery in unknown {
            match verdict(Kind::Write, delivery) {
                Verdict::Done(Err(error)) => assert_eq!(error.applied(), Applied::Unknown, "{error}"),
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn a_numbered_write_is_sent_again_and_stays_unknown_until_the_state_machine_says() {
        for delivery in [
            Err(Undelivered::Unanswered(lost())),
            Err(Undelivered::ExpiredSent),
            failed(ErrorCode::OutcomeUnknown),
        ] {
            let unknown = match verdict(Kind::NumberedWrite, delivery) {
                Verdict::Again(again) => again.error,
                Verdict::Done(outcome) => panic!("{outcome:?}"),
            };
            assert_eq!(unknown.applied(), Applied::Unknown);
            let then = |code| {
                after_unknown(
                    Error::from_failure(Failure::new(code, "because")),
                    unknown.clone(),
                )
            };
            assert_eq!(then(ErrorCode::NotANumber).applied(), Applied::No);
            for code in [
                ErrorCode::NoSpace,
                ErrorCode::Overloaded,
                ErrorCode::SessionExpired,
                ErrorCode::NoLeader,
            ] {
                assert_eq!(then(code).applied(), Applied::Unknown, "{code:?}");
            }
        }
    }

    #[test]
    fn what_was_not_sent_is_tried_again_elsewhere_and_ends_as_not_applied() {
        for kind in KINDS {
            for delivery in [Err(Undelivered::NotSent(lost())), Err(Undelivered::ExpiredUnsent)] {
                match verdict(kind, delivery) {
                    Verdict::Again(again) => {
                        assert_eq!((again.error.applied(), again.whom), (Applied::No, Whom::Another));
                    }
                    Verdict::Done(outcome) => panic!("{outcome:?}"),
                }
            }
        }
    }

    #[test]
    fn reads_are_tried_again_whatever_happened_to_them_and_never_end_as_unknown() {
        let lost = [
            Err(Undelivered::Unanswered(lost())),
            Err(Undelivered::ExpiredSent),
            failed(ErrorCode::OutcomeUnknown),
        ];
        for delivery in lost {
            for kind in [Kind::Read, Kind::Local] {
                match verdict(kind, delivery.clone()) {
                    Verdict::Again(again) => assert_eq!(again.error.applied(), Applied::No),
                    Verdict::Done(outcome) => panic!("{outcome:?}"),
                }
            }
        }
    }
}

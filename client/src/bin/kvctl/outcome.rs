//! Results of a command: exit codes, and messages on standard error.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

pub(crate) use raftkv_cli::counted;
use raftkv_client::{Applied, AuthError, AuthFailure, Error, ErrorCode, LeaseId, UnknownReason};
use raftkv_tls::mint::MintError;
use raftkv_tls::text::TextError;
use raftkv_tls::token::TokenError;
use thiserror::Error;

/// Result of a command that did its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    /// The key does not exist. This is an answer, not an error, but scripts need to recognise it.
    NotFound,
    /// The conditions of a transaction do not hold. This is an answer, not an error.
    ConditionFailed,
    /// The command run by `kvctl lock` ended with this exit code.
    CommandEnded(u8),
}

/// Failure of a command.
#[derive(Debug, Error)]
pub(crate) enum CommandError {
    #[error(transparent)]
    Client(#[from] Error),
    #[error(transparent)]
    Auth(#[from] AuthFailure),
    #[error("the user was added, but lacks a role: {0}; grant it with kvctl user grant")]
    UserWithoutRoles(AuthFailure),
    /// An error type of one command. The command chooses the exit code in its `impl From`.
    #[error("{error}")]
    Specific {
        error: Box<dyn std::error::Error + Send + Sync>,
        exit: Exit,
    },
    #[error("no value: give it as an argument, on standard input with -, or in a file with --file PATH")]
    NoValue,
    #[error("no value: standard input is empty; to set an empty value, give \"\" or -")]
    EmptyInput,
    #[error("this range contains all keys: to delete all of them, add --all")]
    DeletesAll,
    #[error("{effect}; nothing was changed; add {flag} if that is intended")]
    Unconfirmed { effect: String, flag: &'static str },
    #[error("nothing was changed; {flag} skips this question")]
    Declined { flag: &'static str },
    #[error("{0}")]
    Usage(&'static str),
    #[error("the deletion stopped after {}, because the next portion failed: {source}; run it again to delete the rest", counted(*deleted, "key"))]
    DeletedPart { deleted: u64, source: Error },
    #[error("the editor {editor:?} failed ({status}); nothing was written")]
    Editor { editor: OsString, status: ExitStatus },
    #[error("{source}; the edited value is in {}", path.display())]
    NotSaved {
        path: PathBuf,
        source: Box<CommandError>,
    },
    #[error("the cluster is not ready after {after:?}: {reason}")]
    NotReady { after: Duration, reason: String },
    #[error("the outcome of the change is unknown ({0}): run kvctl member list before you retry")]
    MembersUnknown(UnknownReason),
    #[error("the key is empty")]
    EmptyKey,
    #[error("--to must be greater than --from: there is no key between them")]
    NothingBetween,
    #[error("cannot read the value from {}: {source}", path.display())]
    ReadFile { path: PathBuf, source: io::Error },
    #[error("cannot read the value from standard input: {0}")]
    ReadInput(io::Error),
    #[error("cannot write the answer to standard output: {0}")]
    Write(io::Error),
    #[error("the copy is incomplete: {}", copy_reason(.0))]
    Copy(io::Error),
    #[error(
        "the write was applied, but cannot write its answer to standard output: {0}; read the key before writing again"
    )]
    WriteAfterChange(io::Error),
    #[error("cannot start: {0}; the system is out of file descriptors or memory")]
    Runtime(io::Error),
    #[error("cannot read {}: {source}", path.display())]
    ReadLines { path: PathBuf, source: io::Error },
    #[error("cannot write {}: {source}", path.display())]
    WriteFile { path: PathBuf, source: io::Error },
    #[error("{0}")]
    Mint(#[from] MintError),
    #[error("{0}")]
    Token(#[from] TokenError),
    #[error("no transaction: give a file, or the text on standard input; see kvctl txn --help")]
    NoTransaction,
    #[error("cannot read the transaction: {0}")]
    Encoding(TextError),
    #[error("{source}; use --in-portions to delete them in several steps, each at its own revision")]
    TooManyKeys { source: Error },
    #[error("you may not read all of these keys, and an export leaves none out; you can export {prefixes}")]
    PartlyReadable { prefixes: String },
    #[error("nothing to import: give a file, or lines on standard input")]
    NoLines,
    #[error(
        "the import stopped before line {line}: {source}; it has written {}, and can be run again",
        counted(*imported, "key")
    )]
    Import { line: u64, imported: u64, source: Error },
    #[error("the undo stopped after {keys}: {source}; to complete it, use {flags}")]
    UndoStopped {
        keys: String,
        flags: String,
        source: Box<CommandError>,
    },
    #[error("the backup failed before it was complete: {source}; run it again")]
    BackupBroken { source: Error },
    #[error(
        "--guarded needs RAFTKV_LOCK_KEY and RAFTKV_LOCK_TOKEN in the environment: run the command with kvctl lock NAME -- COMMAND"
    )]
    NoGuard,
    #[error("cannot run {command:?}: {source}")]
    Command { command: OsString, source: io::Error },
    #[error(
        "the lock was lost while the command ran, so the command was ended: another client may hold the lock now"
    )]
    LockLost,
    #[error("leadership was lost: another candidate may lead now")]
    LeadershipLost,
    #[error("lease {lease} could not be renewed in time and may have expired")]
    LeaseLost { lease: LeaseId },
    #[error("no server can be reached: check --endpoints, and that the servers are running")]
    NobodyAnswers,
}

impl CommandError {
    /// The error in [`CommandError::Specific`], if it has this type.
    pub(crate) fn specific<E: std::error::Error + 'static>(&self) -> Option<&E> {
        match self {
            CommandError::Specific { error, .. } => error.downcast_ref(),
            _ => None,
        }
    }
}

fn copy_reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::BrokenPipe => "the program that reads it closed the pipe early".to_owned(),
        _ => format!("cannot write to standard output: {error}"),
    }
}

/// Exit codes, as documented by `--help`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Done = 0,
    NotFound = 1,
    Usage = 2,
    Unavailable = 3,
    ConditionFailed = 4,
    OutcomeUnknown = 5,
}

pub(crate) fn exit_code(outcome: &Result<Outcome, CommandError>) -> ExitCode {
    match outcome {
        Ok(Outcome::CommandEnded(code)) => ExitCode::from(*code),
        outcome => ExitCode::from(exit(outcome) as u8),
    }
}

fn exit(outcome: &Result<Outcome, CommandError>) -> Exit {
    match outcome {
        Ok(Outcome::Done | Outcome::CommandEnded(_)) => Exit::Done,
        Ok(Outcome::NotFound) => Exit::NotFound,
        Ok(Outcome::ConditionFailed) => Exit::ConditionFailed,
        // Exit code 3 promises that nothing was changed.
        Err(CommandError::Import {
            source,
            imported: 1..,
            ..
        }) if exit_of(source) == Exit::Unavailable => Exit::OutcomeUnknown,
        Err(CommandError::Client(error) | CommandError::Import { source: error, .. }) => exit_of(error),
        Err(CommandError::Auth(AuthFailure::Request(error))) => exit_of(error),
        Err(CommandError::Auth(AuthFailure::Refused(error))) => exit_of_refusal(error),
        Err(CommandError::Auth(_)) => Exit::Usage,
        Err(CommandError::UserWithoutRoles(_) | CommandError::MembersUnknown(_)) => Exit::OutcomeUnknown,
        Err(CommandError::Specific { exit, .. }) => *exit,
        Err(CommandError::NotSaved { source, .. }) => match &**source {
            CommandError::Client(error) => exit_of(error),
            _ => Exit::Usage,
        },
        Err(
            CommandError::NoValue
            | CommandError::EmptyInput
            | CommandError::DeletesAll
            | CommandError::Unconfirmed { .. }
            | CommandError::Declined { .. }
            | CommandError::Usage(_)
            | CommandError::Editor { .. }
            | CommandError::EmptyKey
            | CommandError::NothingBetween
            | CommandError::ReadFile { .. }
            | CommandError::ReadLines { .. }
            | CommandError::WriteFile { .. }
            | CommandError::Mint(_)
            | CommandError::Token(_)
            | CommandError::NoTransaction
            | CommandError::Encoding(_)
            | CommandError::TooManyKeys { .. }
            | CommandError::PartlyReadable { .. }
            | CommandError::NoLines
            | CommandError::NoGuard
            | CommandError::Command { .. }
            | CommandError::ReadInput(_),
        ) => Exit::Usage,
        // The write was applied, so exit code 3, which promises that nothing was changed, would be wrong.
        Err(
            CommandError::WriteAfterChange(_)
            | CommandError::UndoStopped { .. }
            | CommandError::DeletedPart { .. },
        ) => Exit::OutcomeUnknown,
        // The work done under the lock may be complete or not.
        Err(CommandError::LockLost | CommandError::LeadershipLost) => Exit::OutcomeUnknown,
        Err(
            CommandError::BackupBroken { .. }
            | CommandError::LeaseLost { .. }
            | CommandError::Write(_)
            | CommandError::NotReady { .. }
            | CommandError::Copy(_)
            | CommandError::Runtime(_)
            | CommandError::NobodyAnswers,
        ) => Exit::Unavailable,
    }
}

fn exit_of(error: &Error) -> Exit {
    match error {
        Error::NoEndpoints | Error::InvalidEndpoint { .. } | Error::Tls(_) => Exit::Usage,
        Error::Rejected(failure) => exit_of_code(failure.code),
        Error::ConditionFailed { .. } | Error::NotHeld { .. } | Error::NotAcquired { .. } => {
            Exit::ConditionFailed
        }
        Error::OutcomeUnknown { .. }
        | Error::UnexpectedAnswer {
            applied: Applied::Unknown,
            ..
        } => Exit::OutcomeUnknown,
        Error::NoLeader(_)
        | Error::Overloaded(_)
        | Error::Unreachable(_)
        | Error::TimedOut { .. }
        | Error::Unanswered(_)
        | Error::UnexpectedAnswer {
            applied: Applied::No, ..
        }
        | Error::Closed => Exit::Unavailable,
    }
}

fn exit_of_refusal(error: &AuthError) -> Exit {
    match error {
        AuthError::UserNotFound
        | AuthError::RoleNotFound
        | AuthError::TokenNotFound
        | AuthError::LimitNotFound
        | AuthError::SizeLimitNotFound => Exit::NotFound,
        AuthError::UserExists
        | AuthError::RoleExists
        | AuthError::TokenExists
        | AuthError::RoleNotGranted
        | AuthError::PermissionNotGranted
        | AuthError::RootUserMissing
        | AuthError::RootRoleMissing
        | AuthError::RootNeeded => Exit::ConditionFailed,
        _ => Exit::Usage,
    }
}

fn exit_of_code(code: ErrorCode) -> Exit {
    match code {
        ErrorCode::PermissionDenied
        | ErrorCode::BadRequest
        | ErrorCode::TooLarge
        | ErrorCode::Compacted
        | ErrorCode::FutureRevision => Exit::Usage,
        ErrorCode::KeyNotFound | ErrorCode::LeaseNotFound => Exit::NotFound,
        ErrorCode::RevisionMismatch
        | ErrorCode::MembershipRefused
        | ErrorCode::LeaseExists
        | ErrorCode::NotANumber
        | ErrorCode::IdempotencyConflict => Exit::ConditionFailed,
        ErrorCode::OutcomeUnknown => Exit::OutcomeUnknown,
        ErrorCode::Overloaded
        | ErrorCode::WatchTooSlow
        | ErrorCode::NoLeader
        | ErrorCode::NoSpace
        | ErrorCode::SessionExpired
        | ErrorCode::NotLeader
        | ErrorCode::NotServing => Exit::Unavailable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftkv_client::{Failure, UnknownReason};

    #[test]
    fn each_kind_of_end_has_the_exit_code_that_the_help_documents() {
        let after = Duration::from_secs(1);
        let rejected = |code| Error::Rejected(Failure::new(code, "because"));
        let cases = [
            (Error::NoEndpoints, 2),
            (rejected(ErrorCode::TooLarge), 2),
            (rejected(ErrorCode::BadRequest), 2),
            (rejected(ErrorCode::NoSpace), 3),
            (rejected(ErrorCode::MembershipRefused), 4),
            (Error::NoLeader(Failure::new(ErrorCode::NoLeader, "because")), 3),
            (Error::TimedOut { after }, 3),
            (Error::ConditionFailed { current: None }, 4),
            (
                Error::OutcomeUnknown {
                    reason: UnknownReason::TimedOut { after },
                },
                5,
            ),
            (
                Error::UnexpectedAnswer {
                    expected: "a",
                    got: "b",
                    applied: Applied::Unknown,
                },
                5,
            ),
            (
                Error::UnexpectedAnswer {
                    expected: "a",
                    got: "b",
                    applied: Applied::No,
                },
                3,
            ),
        ];
        for (error, expected) in cases {
            let described = format!("{error}");
            assert_eq!(
                exit(&Err(CommandError::Client(error))) as u8,
                expected,
                "{described}"
            );
        }
        let import = |imported| CommandError::Import {
            line: 9,
            imported,
            source: rejected(ErrorCode::NoSpace),
        };
        assert_eq!([0, 8].map(|imported| exit(&Err(import(imported))) as u8), [3, 5]);
        assert_eq!(exit(&Ok(Outcome::Done)) as u8, 0);
        assert_eq!(exit(&Ok(Outcome::NotFound)) as u8, 1);
        assert_eq!(exit(&Err(CommandError::NoValue)) as u8, 2);
        let full = || io::Error::from(io::ErrorKind::StorageFull);
        assert_eq!(exit(&Err(CommandError::Write(full()))) as u8, 3);
        assert_eq!(exit(&Err(CommandError::WriteAfterChange(full()))) as u8, 5);
    }
}

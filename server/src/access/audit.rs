//! The audit trail: log lines about administration, logins and denied calls.
//!
//! The node of the client writes the line of a change, because only that node knows the client's address. The leader
//! writes those of changes that nobody has requested.

mod actions;
mod logins;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Instant;

use raftkv_log::membership::Membership;
use raftkv_protocol::{
    Answer, AuthAnswer, ErrorCode, Failure, MemberCommand, NodeName, RateLimit, Request, Response,
};
use raftkv_replica::Hop;
use raftkv_store::client::Client;
use tracing::{info, warn};

use super::admission::Observer;
use super::caller::Proof;
use super::{Admitted, Caller, Login, Users};
use crate::logging::{BoundedLines, excerpt};
use actions::Action;
pub(super) use logins::KnownLogins;

static LOGINS: BoundedLines = BoundedLines::new("logins");
static FAILED_LOGINS: BoundedLines = BoundedLines::new("failed logins");
static DENIED_CALLS: BoundedLines = BoundedLines::new("denied calls");

/// The fields `caller` and `address`. They are empty for an anonymous client, and for a Unix socket.
pub(super) fn origin(client: &Client) -> (String, String) {
    let address = client.address.map(|address| address.to_string());
    (
        excerpt(client.user.as_deref().unwrap_or_default()),
        address.unwrap_or_default(),
    )
}

/// Logs that the rules have accepted the name of a client, unless the same login has a recent line.
pub(super) fn login(login: &Login) {
    if login.name().is_none() || login.grants().is_none() {
        return;
    }
    let (method, hash) = match login.proof() {
        None => ("certificate", None),
        Some(Proof::Login(_)) => ("password", None),
        Some(Proof::Named(hash)) => ("token", Some(hash.to_bytes())),
        Some(Proof::Refused) => return,
    };
    let (client, users) = (login.client(), &login.caller().users);
    let key = (&client.user, client.address, method, hash);
    if users
        .known_logins
        .admit(Instant::now(), key, || LOGINS.admits(client.key()))
    {
        let ((caller, address), applied) = (origin(&client), users.applied());
        let token = hash.and_then(|hash| Some(excerpt(&applied.state().token(&hash)?.name)));
        info!(caller, address, method, token, "audit: login");
    }
}

/// Logs the refusal of a password or token. `name` is the one that the client has sent.
pub(crate) fn failed_login(from: &Caller, name: Option<&str>, reason: &str) {
    let client = Client::new(None, from.address);
    if FAILED_LOGINS.admits(client.key()) {
        // Another name can be a password in the wrong field.
        let user = name.filter(|name| from.users.applied().state().user(name).is_some());
        let (caller, address) = origin(&Client::new(user.map(Arc::from), from.address));
        warn!(caller, address, reason, "audit: a login has failed");
    }
}

/// Logs a failure if it is a missing permission.
pub(crate) fn note_denial(client: &Client, failure: &Failure) {
    if failure.code == ErrorCode::PermissionDenied {
        denied_call(client, super::admission::without_advice(&failure.message));
    }
}

/// Logs a call for which the client lacks a permission.
pub(crate) fn denied_call(client: &Client, reason: &str) {
    if DENIED_CALLS.admits(client.key()) {
        let ((caller, address), reason) = (origin(client), excerpt(reason));
        warn!(caller, address, reason, "audit: a call was denied");
    }
}

/// Logs the end of a limit whose time has passed.
pub(super) fn limit_expired(limit: &RateLimit) {
    automatic(&Action::of_limit("remove limit", &limit.scope));
}

fn automatic(Action { action, name, detail }: &Action) {
    info!(action, name, detail, "audit: automatic change");
}

/// The member that a request changes; `None`: it names one by its id.
type Subject = Option<NodeName>;

/// The pending requests that change members, also forwarded ones.
#[derive(Debug, Default)]
pub(crate) struct MemberRequests(Mutex<Vec<Weak<Subject>>>);

impl MemberRequests {
    /// Notes a request until the result is dropped.
    fn note(&self, request: &Request) -> Option<Arc<Subject>> {
        let subject = Arc::new(match request {
            Request::Member(
                MemberCommand::Add { name, .. }
                | MemberCommand::Promote { name, .. }
                | MemberCommand::Remove { name, .. }
                | MemberCommand::Replace { name, .. },
            ) => Some(name.clone()),
            Request::MemberTable(_) => None,
            _ => return None,
        });
        self.pending().push(Arc::downgrade(&subject));
        Some(subject)
    }

    fn pending(&self) -> MutexGuard<'_, Vec<Weak<Subject>>> {
        let mut pending = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pending.retain(|subject| subject.strong_count() > 0);
        pending
    }

    /// Logs the parts of a completed change that no pending request has asked for. For the leader.
    pub(crate) fn log_others(&self, before: &Membership, after: &Membership) {
        let subjects: Vec<_> = self.pending().iter().filter_map(Weak::upgrade).collect();
        for (name, action) in actions::between(before, after) {
            if !subjects
                .iter()
                .any(|subject| (**subject).as_ref().is_none_or(|own| own == name))
            {
                automatic(&action);
            }
        }
    }
}

/// A line that waits for the outcome of its request.
#[derive(Debug)]
pub(crate) struct Entry {
    action: Action,
    /// `None`: another node has forwarded the request, and writes the line.
    client: Option<Client>,
    _member: Option<Arc<Subject>>,
}

impl Admitted {
    /// Arranges the line for a request that changes users, limits, members or the version, compacts the
    /// history, or begins a backup.
    #[inline]
    pub(crate) fn audited(self, client: &Client, hop: Hop, users: &Users) -> Admitted {
        match &self.request {
            Request::Get { .. } | Request::Range(_) => self,
            // This saves the decoding of larger transactions.
            Request::Write(command) if command.effort().steps > 1 => self,
            _ if self.is_observed() => self,
            request => match Action::of(request) {
                None => self,
                Some(action) => {
                    let entry = Entry {
                        action,
                        client: (hop == Hop::First).then(|| client.clone()),
                        _member: users.member_requests.note(request),
                    };
                    self.observed_by(Observer::Audit(entry))
                }
            },
        }
    }
}

impl Entry {
    /// Writes the line, unless the request had no effect.
    pub(super) fn answered(self, response: &Response) {
        let outcome = match &response.outcome {
            Ok(Answer::Auth(answer)) if matches!(**answer, AuthAnswer::Refused(_)) => return,
            Ok(Answer::MemberTable(answer)) if answer.is_err() => return,
            Ok(_) => "done",
            Err(failure) if failure.code == ErrorCode::OutcomeUnknown => "unknown",
            Err(_) => return,
        };
        if let Some((caller, address)) = self.client.as_ref().map(origin) {
            let Action { action, name, detail } = self.action;
            info!(action, name, detail, caller, address, outcome, "audit: request");
        }
    }
}
